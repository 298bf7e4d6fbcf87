//! Finds the problems of a host from the point of view of its clients.

mod backends;
pub mod certificates;
mod limits;
mod names;
pub mod policies;
mod providers;
mod relays;
pub mod rotations;
mod traffic;

use std::sync::Arc;

use ahash::HashMap;
use portcullis_base::diagnostics::{Diagnostic, ObjectRef, Reason, Severity};
use portcullis_compile::report::Subject;
use portcullis_snapshot::backends::clusters::ClusterKey;
use portcullis_snapshot::routing::closure::{Cause, Closure};
use portcullis_snapshot::routing::hosts::RouteAction;

use super::configuration::Configuration;
use super::hosts::{ServedHost, ServedRoute, Share};
use super::problem::{Problem, State, sentence};
use super::repairs::Repairs;

const CLOSED_CONNECTION: &str = "Closed connection";

pub struct Checks<'a> {
    configuration: &'a Configuration,
    repairs: Repairs<'a>,
    now: i64,
    /// Many hosts can share a backend with many endpoints.
    backends: HashMap<Arc<ClusterKey>, Option<Problem>>,
}

impl<'a> Checks<'a> {
    pub fn new(configuration: &'a Configuration, now: i64) -> Self {
        Self {
            configuration,
            repairs: Repairs(configuration),
            now,
            backends: HashMap::default(),
        }
    }

    /// Problems that clients meet after the handshake.
    pub fn requests(&mut self, host: &ServedHost) -> Vec<Problem> {
        let mut problems: Vec<_> = self.settings().into_iter().chain(self.host(host)).collect();
        let mut previous = None;
        for shares in host.routes.chunk_by(|a, b| Arc::ptr_eq(&a.rule, &b.rule)) {
            problems.extend(shares.first().and_then(|served| self.provider(served)));
            problems.extend(shares.first().and_then(|served| self.limit_server(served)));
            problems.extend(shares.iter().find_map(|served| self.dns_outage(served)));
            // The paths of an object often have the same backend, and so the same problem.
            if let [
                ServedRoute {
                    route,
                    share: Share::Main,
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
            let found: Vec<_> = shares
                .iter()
                .filter_map(|it| Some((it.share, self.route(it)?)))
                .collect();
            let is_relayed = shares.iter().any(|served| host.relays(served));
            let failing = found
                .iter()
                .filter(|(_, problem)| problem.state == State::Fails)
                .count();
            problems.extend(found.into_iter().map(|(share, problem)| match share {
                Share::Canary | Share::Weighted(_) if failing < shares.len() => Problem {
                    state: State::Degraded,
                    symptom: "Backend lost",
                    ..problem
                },
                _ if problem.state == State::Fails && is_relayed => Problem {
                    symptom: CLOSED_CONNECTION,
                    ..problem
                },
                _ => problem,
            }));
        }
        problems
    }

    pub fn route(&mut self, served: &ServedRoute) -> Option<Problem> {
        match &served.route.action {
            RouteAction::Forward(key) => self
                .auth_services(served)
                .or_else(|| self.backend(served, key)),
            RouteAction::Refuse(closure) => Some(self.closed(closure)),
            RouteAction::Fail => Some(self.without_backend(&served.owner(), "500 response")),
            RouteAction::NotFound => Some(self.without_backend(&served.owner(), "404 response")),
            RouteAction::Redirect(_) | RouteAction::Respond(_) | RouteAction::Split(_) => None,
        }
    }

    pub fn settings(&self) -> Option<Problem> {
        let key = self
            .configuration
            .snapshot
            .settings
            .unenforced_restrictions
            .first()?;
        Some(Problem {
            state: State::Fails,
            reason: Reason::UnenforcedRestriction,
            symptom: "503 response",
            object: None,
            message: format!(
                "All routes are closed: the setting {key} restricts access, but is invalid or not supported."
            ),
            repair: self.repairs.setting(key),
            since: self.now,
        })
    }

    /// Problems of all routes of a host.
    pub fn host(&self, host: &ServedHost) -> Option<Problem> {
        let configuration = self.configuration;
        let route = host.routes.first()?;
        if let Some(closure) = host
            .passthrough
            .as_ref()
            .and_then(|it| it.closed_by.as_ref())
        {
            return Some(Problem {
                symptom: CLOSED_CONNECTION,
                ..self.closed(closure)
            });
        }
        let auth = host.client_auth.as_ref()?;
        let listeners = host
            .tls_listeners
            .iter()
            .filter_map(|it| configuration.inventory.listener(&it.id));
        let of_listeners = listeners.flat_map(|listener| configuration.about(&listener.owner));
        let of_host = configuration
            .report
            .about(&Subject::Host(host.pattern.clone()));
        let mut all = of_host
            .iter()
            .chain(configuration.about(&route.owner()))
            .chain(of_listeners);
        let error = all.find(|it| {
            is_error(it)
                && (it
                    .annotation()
                    .is_some_and(|name| name.starts_with("auth-tls-"))
                    || [
                        Reason::InvalidCACertificateRef,
                        Reason::InvalidCACertificateKind,
                        Reason::NoValidCACertificate,
                    ]
                    .contains(&it.reason))
        });
        let fallback = (
            Reason::ClientCaMissing,
            "Client certificates cannot be verified.".into(),
        );
        let action = "Provide a valid CA for client certificates, or correct the reference to it";
        let problem =
            || self.of_object(&route.owner(), "Rejected clients", error, fallback, action);
        match auth.check() {
            None => Some(problem()),
            Some(_) => error.map(|_| Problem {
                state: State::Degraded,
                ..problem()
            }),
        }
    }

    fn closed(&self, Closure { cause, object }: &Closure) -> Problem {
        let error = self
            .configuration
            .about(object)
            .find(|it| cause.is_explained_by(it));
        let action = match cause {
            Cause::Object => "Correct the refused object".into(),
            Cause::RequiresHttp(name) => format!("Remove {name}"),
            Cause::Annotation(name) if name.ends_with('*') => {
                "Correct the name of the annotation".into()
            }
            Cause::Path | Cause::Annotation(_) | Cause::Setting(_) => {
                format!("Correct or remove {}", cause.name())
            }
        };
        let fallback = (
            Reason::RouteClosed,
            format!("The route is closed, because {cause}."),
        );
        let problem = self.of_object(object, "503 response", error, fallback, &action);
        if let Cause::Setting(key) = cause {
            Problem {
                repair: self.repairs.setting(key),
                ..problem
            }
        } else {
            problem
        }
    }

    fn without_backend(&self, owner: &ObjectRef, symptom: &'static str) -> Problem {
        let error = self.configuration.about(owner).find(|it| is_error(it));
        let fallback = (
            Reason::InvalidBackend,
            "A rule has no valid backend.".into(),
        );
        self.of_object(owner, symptom, error, fallback, "Correct the backend")
    }

    /// A failure with the reason and message of `diagnostic`, or else of `fallback`.
    fn of_object(
        &self,
        owner: &ObjectRef,
        symptom: &'static str,
        diagnostic: Option<&Diagnostic>,
        fallback: (Reason, String),
        action: &str,
    ) -> Problem {
        let object = diagnostic
            .and_then(|it| it.object.clone())
            .unwrap_or_else(|| owner.clone());
        let (reason, message) =
            diagnostic.map_or(fallback, |it| (it.reason, sentence(&it.message)));
        Problem {
            state: State::Fails,
            reason,
            symptom,
            message: format!("{object}: {message}"),
            repair: self.repairs.edit(&object, action),
            object: Some(object),
            since: self.now,
        }
    }
}

fn is_error(diagnostic: &Diagnostic) -> bool {
    diagnostic.severity == Severity::Error
}
