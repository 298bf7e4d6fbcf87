//! Describes each stage of a dry run.

mod access;
mod addresses;
mod backend;
mod handshake;
mod list;

use std::net::IpAddr;
use std::sync::Arc;

use http::StatusCode;
use portcullis_base::diagnostics::{ObjectRef, Short};
use portcullis_base::names::HostPattern;
use portcullis_base::names::kind::Kind;
use portcullis_compile::report::ReportSubject;
use portcullis_proxy::dry_run::{Forwarding, LocalResponse, RefusedBy, Routing};
use portcullis_snapshot::backends::clusters::ClusterMap;
use portcullis_snapshot::routing::gateways::Listener;
use portcullis_snapshot::routing::hosts::Route;
use portcullis_snapshot::routing::solvers::Http01Token;
use portcullis_telemetry::reasons::Reason;
use serde::{Deserialize, Serialize};

use super::question::ExplainRequest;
use crate::api::routes::condition_names;
use crate::monitor::checks::HostChecks;
use crate::monitor::health_report::{HealthReport, HostVerdict};
use crate::monitor::hosts::{BackendShare, ServedRoute, describe_backend};
use crate::monitor::problem::{Instructions, ServingProblem, ServingState, sentence};

const NAMED_PATHS: usize = 10;
const NAMED_BACKENDS: usize = 16;

/// One line of an explanation.
#[derive(Clone, Serialize, Deserialize)]
pub struct ExplainStep {
    pub stage: ExplainStage,
    pub state: StepState,
    pub text: String,
    pub object: Option<String>,
    /// The certificate file that `object` stands for.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub file: Option<String>,
    pub repair: Option<Instructions>,
}

/// The result of a step, ordered from worst to best.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum StepState {
    Fails,
    Degraded,
    /// The step depends on credentials, which a dry run does not verify.
    Unchecked,
    #[default]
    Works,
}

impl From<ServingState> for StepState {
    fn from(state: ServingState) -> Self {
        match state {
            ServingState::Fails => Self::Fails,
            ServingState::Degraded => Self::Degraded,
            ServingState::Works => Self::Works,
        }
    }
}

#[derive(Clone, Copy, Serialize, Deserialize)]
pub enum ExplainStage {
    #[serde(rename = "TLS")]
    Tls,
    Route,
    Access,
    Rewrite,
    Backend,
    Response,
}

/// Collects the steps of an explanation, in the order in which a request passes them.
///
/// A dry run contacts no server. If the monitor knows that a server would fail, the method for that
/// stage adds the response as the last step and returns its status.
pub struct Steps<'a> {
    pub list: Vec<ExplainStep>,
    pub host: Option<&'a HostPattern>,
    pub status: Option<StatusCode>,
    /// The client's next request, after a redirect to HTTPS on the same host.
    pub redirected: Option<ExplainRequest>,
    question: &'a ExplainRequest,
    survey: &'a HealthReport,
    /// The monitor's verdict on the host that serves the name.
    verdict: Option<&'a HostVerdict>,
    listener: &'a Listener,
    checks: HostChecks<'a>,
    /// The gateway does not read the requests, so there is no status.
    is_relayed: bool,
    /// The addresses that access rules check. Behind a proxy, they come from a header.
    addresses: Vec<IpAddr>,
}

impl<'a> Steps<'a> {
    pub fn new(
        question: &'a ExplainRequest,
        survey: &'a HealthReport,
        host: Option<&'a HostPattern>,
        listener: &'a Listener,
    ) -> Self {
        let verdict = host.and_then(|host| survey.find(host));
        let checks = HostChecks::new(&survey.configuration, survey.at);
        Self {
            is_relayed: false,
            addresses: Vec::new(),
            list: Vec::new(),
            host,
            status: None,
            redirected: None,
            question,
            survey,
            verdict,
            listener,
            checks,
        }
    }

    /// Reports the mistake that has removed the name's own host. The next steps show who answers
    /// in its place.
    pub fn explain_removal(&mut self) {
        self.add_problem(ExplainStage::Route, self.removal());
    }

    fn removal(&self) -> Option<ServingProblem> {
        let name = HostPattern::Exact(self.question.host.clone());
        let verdict = match self.survey.find(&name) {
            None if self.host.is_none() => self.survey.find(&name.wildcard()?),
            exact => exact,
        };
        let problem = self.checks.check_removed(&verdict?.host);
        problem.filter(|problem| problem.state == ServingState::Fails)
    }

    /// Describes everything after the handshake. Returns the status, if the gateway determines it.
    pub fn explain_request(&mut self, routing: &Routing) -> Option<StatusCode> {
        if routing.is_for_solver
            && let (Some(route), Ok(forwarding)) = (&routing.route, &routing.outcome)
        {
            return self.explain_solver(route, forwarding);
        }

        self.explain_blocked_challenge();
        self.is_relayed = routing.is_relayed;
        self.addresses.clone_from(&routing.addresses);
        let status = self.explain_stages(routing);

        // Whatever the response is, a wrong credential would get another one.
        if self
            .list
            .iter()
            .any(|step| step.state == StepState::Unchecked)
            && let Some(response) = self.list.last_mut()
        {
            response.state = response.state.min(StepState::Unchecked);
            response.text.insert_str(
                0,
                "The credentials were not checked. If they are accepted: ",
            );
        }
        if routing.is_relayed { None } else { status }
    }

    /// Reports that the request fails after its redirect to `url`. `failure` is the first step that
    /// fails there.
    pub fn explain_failed_redirect(&mut self, url: &str, failure: ExplainStep) {
        self.list.push(ExplainStep {
            stage: ExplainStage::Response,
            text: format!("The request for {url} then fails. {}", failure.text),
            ..failure
        });
    }

    pub fn explain_redirect_loop(&mut self, url: &str) {
        let text = format!(
            "{url} redirects to itself. Limit the redirect to HTTP listeners with sectionName."
        );
        self.add(ExplainStage::Response, StepState::Fails, text);
    }

    /// Explains why an ACME challenge is routed like any other request although the host has a
    /// solver.
    fn explain_blocked_challenge(&mut self) {
        if Http01Token::of_path(self.question.request.uri().path()).is_none() {
            return;
        }

        let subject = ReportSubject::Solvers(HostPattern::Exact(self.question.host.clone()));
        for diagnostic in self.survey.configuration.report.about(&subject) {
            let text = sentence(&diagnostic.message());
            let object = diagnostic.object.as_ref().map(ToString::to_string);
            self.add(ExplainStage::Route, StepState::Fails, text).object = object;
        }
    }

    /// Describes an ACME challenge that goes to a cert-manager solver, which is not one of the
    /// host's routes.
    fn explain_solver(&mut self, route: &Route, forwarding: &Forwarding) -> Option<StatusCode> {
        let object = ObjectRef::new(route.kind, &route.owner);
        let text = format!("The ACME solver for {}{} matches.", route.host, route.path);
        self.add_about(ExplainStage::Route, text, Some(object.to_string()));
        self.add_rule(
            "No guard applies to a challenge. Only a key authorization is returned; any other \
             response becomes 502.",
        );

        let cluster = &forwarding.cluster;
        if cluster.endpoints.is_empty() {
            let text = format!(
                "Service {} has no ready endpoint. Check the solver pod.",
                cluster.key
            );
            self.add(ExplainStage::Backend, StepState::Fails, text);
        }
        let failure = self.explain_backend(forwarding, &[]);
        self.explain_backend_response(forwarding, failure)
    }

    /// Describes the stages after the handshake, up to the first that ends the request. Returns the
    /// status, unless a backend would choose it.
    fn explain_stages(&mut self, routing: &Routing) -> Option<StatusCode> {
        let Routing {
            of_gateway,
            covering,
            listener_filters,
            route,
            admission,
            outcome,
            ..
        } = routing;

        // The Gateway's and the listener's guards run before a route is selected.
        if let Some(status) = self.explain_gateway(of_gateway.as_ref(), outcome.as_ref().err()) {
            return Some(status);
        }
        let filters = listener_filters
            .as_ref()
            .and_then(|filters| filters.services.as_deref());
        if let Some(status) = self.explain_filters("listener", filters) {
            return Some(status);
        }

        let shares = route
            .as_ref()
            .map(|route| self.rule_backends(route))
            .unwrap_or_default();
        self.explain_match(&shares, outcome.as_ref().err());

        // Without an admission, the rule has denied the client's address, which `outcome` says.
        if let Some((rule, Some(admission))) = covering
            && let Some(status) = self.explain_covering(rule, admission)
        {
            return Some(status);
        }

        // There is no `admission` (the result of the route's access rules) if no route matches, or
        // if a redirect, an address rule or a fail-closed rule ends the request first. `outcome`
        // then has that response.
        if let (Some(route), Some(admission)) = (route, admission)
            && let Some(status) =
                self.explain_admission(&route.policy, shares.first().copied(), admission)
        {
            return Some(status);
        }

        // `refusal` is set if the request lacks credentials, whereas `outcome` is the result for a
        // client that has them.
        let refusal = admission
            .as_ref()
            .and_then(|admission| admission.refusal.as_ref());
        match (outcome, refusal) {
            (Ok(forwarding), None) => {
                let failure = self.explain_forwarding(&shares, forwarding);
                self.explain_backend_response(forwarding, failure)
            }
            (Ok(forwarding), Some(refusal)) => {
                // The user still learns where the request would go if it were allowed.
                self.explain_forwarding(&shares, forwarding);
                Some(self.explain_local_response(&shares, refusal))
            }
            // A guard runs first, so its refusal takes precedence over the route's own response.
            (Err(response), _) => {
                Some(self.explain_local_response(&shares, refusal.unwrap_or(response)))
            }
        }
    }

    /// Names the rule that matches, or says that none does. `response` is the gateway's own
    /// response, if any.
    fn explain_match(&mut self, shares: &[&ServedRoute], response: Option<&LocalResponse>) {
        match (shares.first(), response) {
            (Some(first), _) => {
                self.explain_route(first, shares);
                self.explain_defaults(first);
            }
            // The request is forwarded although no rule matches.
            (None, None) => self.explain_no_route(StepState::Degraded),
            (None, Some(response)) if response.reason == Reason::NoRoute => {
                self.explain_no_route(StepState::Fails)
            }
            // The gateway responds before it looks for a rule, so there is no match to report.
            (None, Some(_)) => {}
        }
    }

    /// Explains, for each option that has a Gateway default, whether the route uses or overrides
    /// it.
    fn explain_defaults(&mut self, served: &ServedRoute) {
        let Some(from) = &served.route.policy.from_gateway else {
            return;
        };

        for default in &from.defaults {
            let option = format!("{}: {}", default.annotation, Short(&default.value));
            let (text, object) = if default.is_overridden {
                (
                    format!("The route overrides {option} of its Gateway."),
                    served.owner(),
                )
            } else {
                (
                    format!("{option} is a default of the Gateway."),
                    ObjectRef::new(Kind::Gateway, &from.gateway),
                )
            };
            self.add_about(ExplainStage::Route, text, Some(object.to_string()));
        }
    }

    /// Returns all backends of the rule that `route` belongs to.
    fn rule_backends(&self, route: &Arc<Route>) -> Vec<&'a ServedRoute> {
        let all = self
            .survey
            .find(&route.host)
            .map_or(&[][..], |verdict| &verdict.host.routes);
        let found = all.iter().find(|served| served.stands_for(route));
        all.iter()
            .filter(|served| found.is_some_and(|found| Arc::ptr_eq(&found.rule, &served.rule)))
            .collect()
    }

    /// Names the matching rule, and how it splits requests if it has several backends.
    fn explain_route(&mut self, served: &ServedRoute, shares: &[&ServedRoute]) {
        let mut conditions = vec![served.path_type().to_owned()];
        conditions.extend(served.conditions().into_iter().flat_map(condition_names));
        let Route { host, path, .. } = &*served.route;
        let mut text = match served.route.owner.site() {
            Some(key) => format!("The site {key} matches."),
            None => format!(
                "The rule for {host}{path} ({}) matches.",
                conditions.join(", ")
            ),
        };

        if shares.len() > 1 {
            let named: Vec<_> = shares
                .iter()
                .take(NAMED_BACKENDS)
                .map(|served| describe_share(served, &self.survey.configuration.snapshot.clusters))
                .collect();
            text += &format!(
                " It sends {}. The next steps follow one backend.",
                named.join(", ")
            );
        }
        self.add_about(ExplainStage::Route, text, Some(served.owner().to_string()));
    }

    /// Explains why no rule matches: the host has no rules, has only other paths, or is unknown.
    fn explain_no_route(&mut self, state: StepState) {
        let ExplainRequest { host, request, .. } = self.question;
        let text = match self.verdict {
            Some(HostVerdict { host, .. }) if host.routes.is_empty() => {
                format!(
                    "{} has no rules: add a path or a default backend.",
                    host.pattern
                )
            }
            Some(HostVerdict { host, .. }) => {
                let rules = host.routes.iter().take(NAMED_PATHS);
                let mut paths: Vec<_> = rules
                    .map(|served| format!("{} ({})", served.route.path, served.path_type()))
                    .collect();
                // A rule has one entry for each of its backends, but its path is named once.
                paths.dedup();
                format!(
                    "No rule matches {}. Rules of {}: {}.",
                    request.uri().path(),
                    host.pattern,
                    paths.join(", ")
                )
            }
            None if self.removal().is_some() => format!("No other rule has the host {host}."),
            None if self.survey.configuration.has_only_sites() => format!(
                "No site has the host {host} on this port. Check its spelling. portcullis hosts \
                 lists the hosts that are served."
            ),
            None => format!(
                "No Ingress or route has the host {host} on this port. Check its spelling, and \
                 ingressClassName or parentRefs. portcullis hosts lists the hosts that are served."
            ),
        };
        self.add(ExplainStage::Route, state, text);
    }

    fn fail(&mut self, reason: Reason) -> StatusCode {
        self.explain_local_response(&[], &LocalResponse::new(reason.status(), reason))
    }

    /// Adds a step that explains why the gateway responds itself, if more than `reason` is known.
    fn explain_cause(&mut self, shares: &[&ServedRoute], response: &LocalResponse) {
        let matched = shares.first().map(|served| &*served.route);
        let route = match &response.refused_by {
            RefusedBy::OtherRoute(other) => Some(&**other),
            RefusedBy::MatchedRoute | RefusedBy::Guard(_) => matched,
        };
        if let RefusedBy::OtherRoute(other) = &response.refused_by
            && other.kind != Kind::Gateway
        {
            self.name_other_rule(other);
        }

        match response.reason {
            Reason::SourceDenied => self.explain_denied_address(route),
            Reason::UnsupportedProtection | Reason::ClientAuthUnavailable => {
                // The cause can be in the settings, the host or the route. The widest one is
                // reported.
                let problem = self
                    .checks
                    .check_settings()
                    .or_else(|| self.checks.check_host(&self.verdict?.host));
                let problem = problem.or_else(|| self.checks.check_route(shares.first()?));
                self.add_problem(ExplainStage::Access, problem);
            }
            Reason::InvalidBackend | Reason::NoBackend => {
                let problem = shares
                    .iter()
                    .find_map(|served| self.checks.check_route(served));
                self.add_problem(ExplainStage::Backend, problem);
            }
            _ => {}
        }
    }

    /// Describes a response that the gateway sends itself, and returns its status.
    fn explain_local_response(
        &mut self,
        shares: &[&ServedRoute],
        response: &LocalResponse,
    ) -> StatusCode {
        let LocalResponse {
            status,
            reason,
            location,
            ..
        } = response;
        self.explain_cause(shares, response);

        // A relayed connection is forwarded as bytes, and gets no HTTP response.
        if self.is_relayed {
            self.add(
                ExplainStage::Response,
                StepState::Fails,
                "The gateway closes the connection.",
            );
            return *status;
        }

        let location = location.as_ref();

        // The caller follows a redirect to HTTPS on the same host, to find loops and failures
        // there.
        self.redirected = location.and_then(|location| self.question.redirected(*status, location));
        let location = location.and_then(|location| location.to_str().ok());
        let location = location
            .map(|location| format!(" to {location}"))
            .unwrap_or_default();
        // A redirect, an authentication challenge and a configured response are not failures.
        let is_intended = status.as_u16() < 400
            || *status == StatusCode::UNAUTHORIZED
            || *reason == Reason::FixedResponse;
        let state = if is_intended {
            StepState::Works
        } else {
            StepState::Fails
        };
        let repair = reason
            .repair()
            .map(|repair| format!(" {repair}"))
            .unwrap_or_default();
        self.add(
            ExplainStage::Response,
            state,
            format!("{status}{location}. {}{repair}", reason.description()),
        );
        *status
    }

    /// Describes the rewrite and the backend. Returns the status if no endpoint would get the
    /// request.
    fn explain_forwarding(
        &mut self,
        shares: &[&ServedRoute],
        forwarding: &Forwarding,
    ) -> Option<StatusCode> {
        if let Some(target) = &forwarding.target
            && target != self.question.request.uri()
        {
            self.add(
                ExplainStage::Rewrite,
                StepState::Works,
                format!("The backend gets {target}"),
            );
        }
        self.explain_backend(forwarding, shares)
    }

    /// Adds the last step of a forwarded request. `failure` is the status if no endpoint would get
    /// it.
    fn explain_backend_response(
        &mut self,
        forwarding: &Forwarding,
        failure: Option<StatusCode>,
    ) -> Option<StatusCode> {
        if let Some(status) = failure {
            // A relayed connection has no request target, and gets no status.
            if forwarding.target.is_none() {
                self.add(
                    ExplainStage::Response,
                    StepState::Fails,
                    "The gateway closes the connection.",
                );
                return None;
            }
            let text = format!("{status}, until the backend is repaired.");
            self.add(ExplainStage::Response, StepState::Fails, text);
            return Some(status);
        }

        // The TLS step comes first. If it fails, the request is still forwarded for clients that
        // skip verification.
        let tls_fails = self
            .list
            .first()
            .is_some_and(|tls| tls.state == StepState::Fails);
        if tls_fails {
            let text = "Only clients that ignore the certificate get as far as an endpoint.";
            self.add(ExplainStage::Response, StepState::Degraded, text);
        } else if forwarding.cluster.is_folder {
            let text = "The gateway answers GET and HEAD from the folder. Whether the file exists, \
                        or has guards of its own as an index or a fallback, was not tested.";
            self.add(ExplainStage::Response, StepState::Works, text);
        } else {
            let action = match forwarding.target {
                None => "relays the connection",
                Some(_) => "forwards the request",
            };
            let text = format!(
                "The gateway {action} to an endpoint. Whether that responds was not tested."
            );
            self.add(ExplainStage::Response, StepState::Works, text);
        }
        None
    }
}

fn describe_share(served: &ServedRoute, clusters: &ClusterMap) -> String {
    let backend = served
        .backend()
        .map_or("no backend".into(), |key| describe_backend(key, clusters));
    let weight = served
        .weight
        .map(|weight| weight.to_string())
        .unwrap_or_default();
    match (served.share, served.canary_selectors().join(" or ")) {
        (BackendShare::Canary, selectors) if selectors.is_empty() => {
            format!("{weight} to the canary {backend}")
        }
        (BackendShare::Canary, selectors) => {
            format!("{weight} to the canary {backend}, unless {selectors} decides")
        }
        _ => format!("{weight} to {backend}"),
    }
}
