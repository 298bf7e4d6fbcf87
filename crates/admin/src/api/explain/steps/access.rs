//! The steps for the guards of a Gateway, of a covering rule and of the route.

use http::StatusCode;
use http::header::CONTENT_LENGTH;
use portcullis_base::diagnostics::ObjectRef;
use portcullis_proxy::dry_run::{Admission, LocalResponse};
use portcullis_snapshot::access::auth_filter::AuthService;
use portcullis_snapshot::access::authentication::AuthRule;
use portcullis_snapshot::routing::hosts::{Route, RoutePolicy};
use portcullis_snippets::access_rules::Satisfy;
use portcullis_telemetry::reasons::Reason;

use super::{ExplainStage, StepState, Steps};
use crate::api::access::describe_rule;
use crate::api::explain::limits;
use crate::monitor::hosts::ServedRoute;
use crate::monitor::problem::plural;

impl Steps<'_> {
    /// Describes the Gateway's guards, which are the access rules that apply to all its routes.
    /// Returns the status if they refuse the request. `admission` is their result, and `None` if an
    /// address rule or a fail-closed rule ended the request first.
    pub(super) fn explain_gateway(
        &mut self,
        admission: Option<&Admission>,
        response: Option<&LocalResponse>,
    ) -> Option<StatusCode> {
        let guards = self.listener.guards.as_ref()?;
        let object = ObjectRef::new(guards.kind, &guards.owner).to_string();
        let first = self.list.len();

        // An invalid guard annotation makes the Gateway fail closed.
        if let Some(cause) = guards.action.cause() {
            let text = format!(
                "The {} annotation closes all routes. portcullis problems says why.",
                cause.name()
            );
            self.add(ExplainStage::Access, StepState::Fails, text);
        } else if admission.is_some()
            || response.is_some_and(|response| response.reason == Reason::SourceDenied)
        {
            // The guards are only listed if the request has reached them, or their address rules
            // have denied it.
            self.explain_access_rules(&guards.policy, admission.unwrap_or(&Admission::default()));
        }

        // The steps that were just added come from the Gateway, not from a route.
        for step in self.list.iter_mut().skip(first) {
            step.object = Some(object.clone());
        }

        let admission = admission?;

        // Without the identity provider's keys, no token can be verified.
        if self.lacks_keys(admission) {
            return Some(self.fail(Reason::ProviderUnavailable));
        }
        let refusal = admission.refusal.as_ref()?;
        Some(self.explain_local_response(&[], refusal))
    }

    /// Describes the guards of a rule whose path another route forwards. Returns the status if they
    /// refuse the request.
    pub(super) fn explain_covering(
        &mut self,
        rule: &Route,
        admission: &Admission,
    ) -> Option<StatusCode> {
        self.name_other_rule(rule);
        if let Some(status) = self.explain_admission(&rule.policy, None, admission) {
            return Some(status);
        }
        let refusal = admission.refusal.as_ref()?;
        Some(self.explain_local_response(&[], refusal))
    }

    pub(super) fn name_other_rule(&mut self, rule: &Route) {
        let text = format!(
            "The guards of {}{} apply too, because the backend could take the request for that \
             path.",
            rule.host, rule.path
        );
        let object = ObjectRef::new(rule.kind, &rule.owner);
        self.add_about(ExplainStage::Access, text, Some(object.to_string()));
    }

    /// Describes the `access` stage. Returns the status if the body size or an unavailable server
    /// decides it.
    pub(super) fn explain_admission(
        &mut self,
        policy: &RoutePolicy,
        served: Option<&ServedRoute>,
        admission: &Admission,
    ) -> Option<StatusCode> {
        // A relayed connection is forwarded as bytes, so it has no request body to limit.
        if !self.is_relayed
            && let Some(status) = self.explain_body_limit(policy)
        {
            return Some(status);
        }

        self.explain_access_rules(policy, admission);

        // `served` is the health monitor's record of the route, which the checks for outages need.
        if let Some(served) = served {
            self.explain_rate_limits(served);

            // An identity provider's outage does not affect a client that need not authenticate.
            if admission.authenticates {
                self.add_problem(ExplainStage::Access, self.checks.check_provider(served));
            }
        }

        // Without the identity provider's keys, no token can be verified.
        if self.lacks_keys(admission) {
            return Some(self.fail(Reason::ProviderUnavailable));
        }

        let filters = policy.auth_filters.as_deref();
        if admission.refusal.is_none() {
            return self.explain_filters("rule", filters);
        }

        // A refused request never reaches the filters, so their state does not matter.
        for filter in filters.unwrap_or_default() {
            self.name_filter("rule", filter, StepState::Works);
        }
        None
    }

    /// Whether the request needs an identity provider whose keys have never been fetched
    /// successfully.
    fn lacks_keys(&self, admission: &Admission) -> bool {
        admission
            .providers
            .iter()
            .any(|provider| self.checks.lacks_keys(provider))
    }

    /// Describes the body size limit. Returns the status if the request's `Content-Length` exceeds
    /// it.
    fn explain_body_limit(&mut self, policy: &RoutePolicy) -> Option<StatusCode> {
        let limit = policy.max_body?;
        let request = &self.question.request;
        let length = request
            .headers()
            .get(CONTENT_LENGTH)
            .and_then(|value| value.to_str().ok()?.parse::<u64>().ok());

        let text = format!(
            "A body above {} gets 413 (proxy-body-size).",
            plural(limit as usize, "byte")
        );
        if length.is_none_or(|length| length <= limit) {
            // Safe methods usually have no body, so the limit is not worth a step.
            if !request.method().is_safe() {
                self.add(ExplainStage::Access, StepState::Works, text);
            }
            return None;
        }
        self.add(ExplainStage::Access, StepState::Fails, text);
        Some(self.fail(Reason::BodyTooLarge))
    }

    /// Lists what `policy` requires of this client.
    fn explain_access_rules(&mut self, policy: &RoutePolicy, admission: &Admission) {
        let authenticates = admission.authenticates;
        if authenticates && policy.satisfy == Satisfy::Any {
            self.add_rule("One way to authenticate is enough (satisfy: any).");
        }
        if let Some(sources) = &policy.sources {
            self.explain_address_list(sources, authenticates);
        }
        if policy.limits.is_some() {
            self.add_rule("The client must be within its rate and connection limits.");
        }

        if !authenticates {
            return;
        }

        let state = if admission.is_unchecked {
            StepState::Unchecked
        } else {
            StepState::Works
        };
        for rule in policy.authentication.rules() {
            let (more, object) = match rule {
                AuthRule::ApiKey(auth) => (
                    format!(" The backend gets its name in {}.", auth.name_field),
                    Some(format!("Secret {}", auth.secret)),
                ),
                AuthRule::Password(auth) if auth.digest_realm.is_some() => {
                    (" Only digest authentication is accepted.".into(), None)
                }
                AuthRule::Oidc(_) => (" Browsers are redirected to it.".into(), None),
                _ => (String::new(), None),
            };
            let text = describe_rule(rule) + &more;
            self.add(ExplainStage::Access, state, text).object = object;
        }
    }

    fn explain_rate_limits(&mut self, served: &ServedRoute) {
        let Some(stated) = &served.route.policy.limits else {
            return;
        };
        let outage = self.checks.check_limit_server(served);
        let settings = &self.survey.configuration.snapshot.settings;
        let has_server = settings.rate_limit_server.is_some() && outage.is_none();
        for text in limits::describe(stated, has_server) {
            self.add_rule(text);
        }
        self.add_problem(ExplainStage::Access, outage);
    }

    fn name_filter(&mut self, owner: &str, filter: &AuthService<RoutePolicy>, state: StepState) {
        let text = format!("The ExternalAuth filter of the {owner} must allow the request.");
        let service = Some(format!("Service {}", filter.cluster));
        self.add(ExplainStage::Access, state, text).object = service;
    }

    /// Describes the `ExternalAuth` filters that the request reaches. Returns the status if one has
    /// no endpoint.
    pub(super) fn explain_filters(
        &mut self,
        owner: &str,
        filters: Option<&[AuthService<RoutePolicy>]>,
    ) -> Option<StatusCode> {
        for filter in filters? {
            let cluster = &filter.cluster;
            let known = self.survey.configuration.snapshot.clusters.get(cluster);
            if known.is_none_or(|cluster| cluster.endpoints.is_empty()) {
                self.name_filter(owner, filter, StepState::Works);
                self.add(
                    ExplainStage::Access,
                    StepState::Fails,
                    format!("Service {cluster} has no ready endpoint."),
                );
                return Some(self.fail(Reason::AuthFilterUnavailable));
            }
            self.name_filter(owner, filter, StepState::Unchecked);
        }
        None
    }
}
