//! Finds a host's problems from its clients' point of view.

mod backends;
mod causes;
pub mod certificates;
pub mod clock;
pub mod issuance;
mod limits;
pub mod lost_successes;
mod names;
pub mod policies;
mod providers;
pub mod reach;
mod relays;
pub mod rotations;
mod traffic;

use std::sync::Arc;

use ahash::HashMap;
use portcullis_audit::probe::Prober;
use portcullis_base::clock::Timestamp;
use portcullis_base::diagnostics::{Diagnostic, Finding, ObjectRef, Reason, Severity};
use portcullis_base::names::object::ObjectName;
use portcullis_compile::report::ReportSubject;
use portcullis_snapshot::backends::clusters::ClusterKey;
use portcullis_snapshot::mesh::edge::BackendLink;
use portcullis_snapshot::routing::fail_closed::{FailClosed, FailClosedCause};
use portcullis_snapshot::routing::hosts::RouteAction;
use portcullis_snapshot::tls::client_auth::ClientAuth;

use super::configuration::Configuration;
use super::hosts::{BackendShare, ServedHost, ServedRoute};
use super::problem::{ServingProblem, ServingState, sentence};
use super::repairs::Repairs;

pub(super) const NO_RESPONSE: &str = "No response";
const CLOSED_CONNECTION: &str = "Closed connection";

/// Checks hosts against one configuration at one point in time. Each submodule adds the checks for
/// one topic.
pub struct HostChecks<'a> {
    pub(super) configuration: &'a Configuration,
    repairs: Repairs<'a>,
    prober: Prober,
    now: Timestamp,
    /// The error for a file or folder that cannot be read.
    unreadable: Option<&'a Diagnostic>,
    /// Cached results, because many hosts can share a backend with many endpoints. The flag is set
    /// for routes without TLS to the backend.
    backends: HashMap<(Arc<ClusterKey>, BackendLink, bool), Option<ServingProblem>>,
}

impl<'a> HostChecks<'a> {
    pub fn new(configuration: &'a Configuration, now: Timestamp) -> Self {
        Self {
            configuration,
            repairs: Repairs(configuration),
            prober: Prober::new(configuration.snapshot.clone()),
            now,
            unreadable: configuration.unreadable(),
            backends: HashMap::default(),
        }
    }

    /// Reports the mistake that has removed the host, or some of its routes.
    pub fn check_removed(&self, host: &ServedHost) -> Option<ServingProblem> {
        let found = host.removed_by.as_deref()?;
        let object = found.object.as_ref()?;
        Some(if host.routes.is_empty() {
            self.object_problem(found, object, "Not served")
        } else {
            self.problem_from(found, object, ServingState::Degraded, "Partly served")
        })
    }

    /// Returns the problems that clients encounter after the handshake.
    pub fn check_requests(&mut self, host: &ServedHost) -> Vec<ServingProblem> {
        let mut problems: Vec<_> = self
            .check_settings()
            .into_iter()
            .chain(self.check_host(host))
            .collect();

        // Each chunk is one rule with its backends.
        let mut previous = None;
        for shares in host.routes.chunk_by(|a, b| Arc::ptr_eq(&a.rule, &b.rule)) {
            // The backends of a rule share its access rules, so the first one stands for all.
            if let Some(first) = shares.first() {
                problems.extend(self.check_provider(first));
                problems.extend(self.check_limit_server(first));
            }
            problems.extend(shares.iter().find_map(|served| self.dns_outage(served)));

            // An object's paths often have the same backend, and so the same problem. Such repeats
            // are skipped. Only rules with a single backend are compared, because with several the
            // problem also depends on the others.
            if let [
                ServedRoute {
                    route,
                    share: BackendShare::Main,
                    ..
                },
            ] = shares
            {
                let causes = (
                    route.kind,
                    &route.owner,
                    &route.action,
                    &route.fallback,
                    &route.policy.auth_filters,
                );
                if previous.replace(causes) == Some(causes) {
                    continue;
                }
            }

            problems.extend(self.check_rule(host, shares));
        }
        problems
    }

    /// Returns the problems of the backends that share one rule's requests.
    fn check_rule(
        &mut self,
        host: &ServedHost,
        shares: &[ServedRoute],
    ) -> impl Iterator<Item = ServingProblem> {
        let mut found = Vec::new();
        for served in shares {
            let route_problem = self.check_route_over(served, host.link_of(served));

            // A connection that is relayed as bytes has one more way to fail: its endpoints can
            // drop the traffic.
            if let Some(problem) = route_problem.or_else(|| self.check_relayed(host, served)) {
                found.push((served, problem));
            }
        }

        let is_relayed = shares.iter().any(|served| host.relays(served));
        let failing = found
            .iter()
            .filter(|(_, problem)| problem.state == ServingState::Fails)
            .count();

        // A resting backend, such as one with weight 0, gets no requests and may have no endpoints.
        // But the main backend gets the share of a failing canary, so it is needed if all backends
        // fail.
        found.retain(|(served, problem)| {
            let is_needed = served.share == BackendShare::Main && failing == shares.len();
            problem.reason != Reason::NoEndpoints || !served.is_resting() || is_needed
        });

        for (served, problem) in &mut found {
            // An invalid listener makes its rules fail although they have no error of their own, so
            // it is the cause.
            if problem.reason == Reason::InvalidBackend
                && let Some(cause) = self.closed_listener(host)
            {
                *problem = cause;
            }

            if served.share != BackendShare::Main && failing < shares.len() {
                // This is a canary or one backend of a weighted split, and another backend of the
                // rule still serves its share.
                problem.state = ServingState::Degraded;
                problem.symptom = "Backend lost";
            } else if problem.state == ServingState::Fails && is_relayed {
                // A relayed connection gets no HTTP status.
                problem.symptom = CLOSED_CONNECTION;
            }
        }
        found.into_iter().map(|(_, problem)| problem)
    }

    pub fn check_route(&mut self, served: &ServedRoute) -> Option<ServingProblem> {
        self.check_route_over(served, BackendLink::of_route(&served.route))
    }

    fn check_route_over(
        &mut self,
        served: &ServedRoute,
        link: BackendLink,
    ) -> Option<ServingProblem> {
        let snippet = served.route.policy.snippet.as_ref();
        match &served.route.action {
            // A snippet that always responds never uses the backend.
            RouteAction::Forward(_) if snippet.is_some_and(|snippet| snippet.always_responds()) => {
                None
            }
            RouteAction::Forward(key) => self
                .check_auth_services(served)
                .or_else(|| self.check_backend(served, key, link)),
            RouteAction::Refuse(closure) => Some(self.closed(closure)),
            RouteAction::Fail => {
                Some(self.without_backend(&served.owner(), &served.rule.withheld, "500 response"))
            }
            RouteAction::NotFound => {
                Some(self.without_backend(&served.owner(), &[], "404 response"))
            }
            RouteAction::Redirect(_) | RouteAction::Respond(_) | RouteAction::Split(_) => None,
        }
    }

    fn check_relayed(&self, host: &ServedHost, served: &ServedRoute) -> Option<ServingProblem> {
        let key = served.backend().filter(|_| host.relays(served))?;
        self.dropping(self.configuration.snapshot.clusters.get(key)?)
    }

    pub fn check_settings(&self) -> Option<ServingProblem> {
        let key = self
            .configuration
            .snapshot
            .settings
            .unenforced_restrictions
            .first()?;
        Some(ServingProblem {
            state: ServingState::Fails,
            reason: Reason::UnenforcedRestriction,
            symptom: "503 response",
            object: None,
            message: format!(
                "All routes are closed: the {key} setting restricts access, but is invalid or not \
                 supported."
            ),
            repair: self.repairs.setting(key),
            since: self.now,
            port: None,
        })
    }

    /// Returns a problem that affects all routes of a host: its passthrough fails closed, or the CA
    /// for its client certificates is unusable.
    pub fn check_host(&self, host: &ServedHost) -> Option<ServingProblem> {
        // A host without routes serves nothing that could be affected.
        host.routes.first()?;
        if let Some(passthrough) = &host.passthrough
            && let Some(closure) = &passthrough.closed_by
        {
            return Some(ServingProblem {
                symptom: CLOSED_CONNECTION,
                ..self.closed(closure)
            });
        }

        // A host that requests no client certificates has nothing more to check. `auth.check()` is
        // the verifier, and `None` if the CA is unusable.
        let (route, auth) = client_rule_to_check(host)?;
        let mut error = self.first_error(host, route, is_about_client_ca);
        if error.is_none() && auth.check().is_none() {
            // On a listener, `SecretNotGranted` does not say what the Secret is for, so it only
            // counts if the CA is unusable (`check` is `None`).
            error = self.first_error(host, route, |found| {
                found.reason == Reason::SecretNotGranted
            });
        }
        let state = match (auth.check(), error) {
            (None, _) => ServingState::Fails,
            // Client certificates can still be verified despite the error.
            (Some(_), Some(_)) => ServingState::Degraded,
            (Some(_), None) => return None,
        };

        let symptom = "Rejected clients";
        let problem = match error {
            Some(error) => self.object_problem(error, &route.owner(), symptom),
            None => self.unexplained(
                &route.owner(),
                Reason::ClientCaMissing,
                "Client certificates cannot be verified.",
                symptom,
            ),
        };
        Some(ServingProblem { state, ..problem })
    }

    /// Returns the first relevant error on the host, the route or a listener.
    fn first_error(
        &self,
        host: &ServedHost,
        route: &ServedRoute,
        is_relevant: fn(&Diagnostic) -> bool,
    ) -> Option<&'a Diagnostic> {
        let configuration = self.configuration;
        let listeners = host
            .tls_listeners
            .iter()
            .filter_map(|listener| configuration.inventory.listener(&listener.id));
        let on_listeners = listeners.flat_map(|listener| configuration.about(&listener.owner));
        let on_host = configuration
            .report
            .about(&ReportSubject::Host(host.pattern.clone()));
        let mut all = on_host
            .iter()
            .chain(configuration.about(&route.owner()))
            .chain(on_listeners);
        all.find(|diagnostic| is_error(diagnostic) && is_relevant(diagnostic))
    }

    /// Returns the problem of a route that fails closed because of an error in its configuration.
    fn closed(&self, closure: &FailClosed) -> ServingProblem {
        let FailClosed { cause, object } = closure;

        // For a site file, the original mistake says more than the `GuardNotApplied` that results
        // from it.
        let is_consequence = |found: &&Diagnostic| {
            object.site().is_some() && found.reason == Reason::GuardNotApplied
        };
        let diagnostics = self.configuration.about(object);
        let errors = diagnostics.filter(|found| cause.is_explained_by(found));
        if let Some(error) = errors.min_by_key(is_consequence) {
            return self.object_problem(error, object, "503 response");
        }

        let message = format!("The route is closed, because {closure}.");
        let mut problem = self.unexplained(object, Reason::RouteClosed, &message, "503 response");
        match cause {
            FailClosedCause::Setting(key) => problem.repair = self.repairs.setting(key),
            FailClosedCause::RequiresHttp(name) => {
                problem.repair = self.repairs.edit(object, &format!("Remove {name}"))
            }
            FailClosedCause::Object
            | FailClosedCause::Path
            | FailClosedCause::Annotation(_)
            | FailClosedCause::Unenforced => {}
        }
        problem
    }

    /// Returns the error of the host's first listener that serves nothing.
    fn closed_listener(&self, host: &ServedHost) -> Option<ServingProblem> {
        let listeners = host.tls_listeners.iter().chain(&host.plain_listeners);
        // A listener that presents a certificate is open, even if it has an error.
        let error = listeners
            .filter(|listener| listener.certificates.is_empty())
            .find_map(|listener| self.configuration.listener_error(&listener.id))?;
        let gateway = error.object.as_ref()?;
        Some(self.problem_from(error, gateway, ServingState::Fails, "Closed listener"))
    }

    /// Returns the problem of a rule without a valid backend. `services` lists the Services that
    /// the rule names but does not forward to.
    fn without_backend(
        &self,
        owner: &ObjectRef,
        services: &[ObjectName],
        symptom: &'static str,
    ) -> ServingProblem {
        // The object can have unrelated errors, so one that makes routes fail closed is preferred.
        let error = self
            .configuration
            .about(owner)
            .find(|found| found.effect.closes())
            .or_else(|| self.configuration.tls_policy_error(services))
            .or_else(|| {
                self.configuration
                    .about(owner)
                    .find(|found| is_error(found))
            });
        match error {
            Some(error) => self.object_problem(error, owner, symptom),
            None => self.unexplained(
                owner,
                Reason::InvalidBackend,
                "A rule has no valid backend.",
                symptom,
            ),
        }
    }

    /// Converts the diagnostic `found` to a problem, with its reason, message and fix. `owner` is
    /// used if it has no object.
    fn problem_from(
        &self,
        found: &Diagnostic,
        owner: &ObjectRef,
        state: ServingState,
        symptom: &'static str,
    ) -> ServingProblem {
        let object = found.object.as_ref().unwrap_or(owner);
        ServingProblem {
            state,
            reason: found.reason,
            symptom,
            object: Some(object.clone()),
            message: sentence(&found.brief_message()),
            repair: self.repairs.of(found, object),
            since: self.now,
            port: None,
        }
    }

    /// Returns a failure that `found` explains. The message names its object.
    fn object_problem(
        &self,
        found: &Diagnostic,
        owner: &ObjectRef,
        symptom: &'static str,
    ) -> ServingProblem {
        let mut problem = self.problem_from(found, owner, ServingState::Fails, symptom);
        let object = found.object.as_ref().unwrap_or(owner);
        problem.message = format!("{object}: {}", problem.message);
        problem
    }

    /// Returns a failure for which no diagnostic was found. That can happen because the diagnostics
    /// of each object are limited.
    fn unexplained(
        &self,
        owner: &ObjectRef,
        reason: Reason,
        detail: &str,
        symptom: &'static str,
    ) -> ServingProblem {
        let found = Finding::error(reason, detail).at(owner.clone(), "");
        self.object_problem(&found, owner, symptom)
    }
}

/// Returns a client certificate rule of the host or one of its routes, preferably an invalid one.
fn client_rule_to_check(host: &ServedHost) -> Option<(&ServedRoute, &ClientAuth)> {
    let host_rule = host.routes.first().zip(host.client_auth.as_deref());
    let route_rules = host.routes.iter().flat_map(|served| {
        let rules = served.route.policy.client_rules.iter();
        rules
            .flat_map(|rules| &rules.0)
            .map(move |rule| (served, &**rule))
    });
    let all = host_rule.into_iter().chain(route_rules);
    all.min_by_key(|(_, rule)| rule.check().is_some())
}

fn is_about_client_ca(diagnostic: &Diagnostic) -> bool {
    diagnostic
        .annotation()
        .is_some_and(|name| name.starts_with("auth-tls-"))
        || matches!(
            diagnostic.reason,
            Reason::InvalidCACertificateRef
                | Reason::InvalidCACertificateKind
                | Reason::NoValidCACertificate
        )
}
fn is_error(diagnostic: &Diagnostic) -> bool {
    diagnostic.severity == Severity::Error
}
