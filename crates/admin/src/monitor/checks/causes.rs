//! A gateway with outdated information sees faults in healthy backends. These checks name the real
//! cause: the API server, a folder or DNS. See ADR 89.

use portcullis_base::clock::Timestamp;
use portcullis_base::diagnostics::{ObjectRef, Reason};
use portcullis_base::names::kind::Kind;

use super::HostChecks;
use crate::monitor::hosts::ServedHost;
use crate::monitor::problem::{ServingProblem, sentence};
use crate::monitor::repairs::Repairs;

/// How many seconds a symptom can precede its cause, because a silent watch is noticed late.
const DETECTION_DELAY: i64 = 90;

impl HostChecks<'_> {
    /// Adds the faults that can explain `problems`. The symptoms stay, because they may be real.
    /// `host` is `None` for a port, and `onset` returns when a problem was first seen.
    pub fn add_causes(
        &self,
        host: Option<&ServedHost>,
        problems: &mut Vec<ServingProblem>,
        onset: impl Fn(&ServingProblem) -> Timestamp,
    ) {
        let response_problem = problems.iter().find(|problem| problem.is_from_responses());
        let mut causes = Vec::new();
        for symptom in &*problems {
            let candidates = [
                self.lost_watch(symptom),
                self.unreadable_path(symptom),
                host.and_then(|host| self.outdated_addresses(host, symptom)),
            ];
            for mut cause in candidates.into_iter().flatten() {
                // A cause is as bad as its worst effect, so that it is listed first.
                if let Some(effect) = response_problem {
                    cause.state = cause.state.min(effect.state);
                }

                // A fault that started well after the symptom cannot be its cause.
                if onset(&cause) <= onset(symptom) + DETECTION_DELAY {
                    causes.push(cause);
                }
            }
        }
        problems.extend(causes);
    }

    /// Reports a failing watch whose missed updates could have resolved `symptom`.
    fn lost_watch(&self, symptom: &ServingProblem) -> Option<ServingProblem> {
        let kind = match symptom.reason {
            Reason::EndpointUnhealthy | Reason::NoEndpoints => "endpointslices",
            Reason::ServiceNotFound => "services",
            Reason::SecretNotFound | Reason::CertificateExpired => "secrets",
            _ => return None,
        };
        // A watch covers a whole kind, one namespace, or one object.
        let object = symptom.object.as_ref()?;
        let namespace = &object.namespace;
        let name = &object.name;
        let covers = |watch: &str| {
            watch == kind
                || watch == format!("{kind} of {namespace}")
                || watch == format!("{kind}/{namespace}/{name}")
        };
        let source = self
            .configuration
            .sources
            .iter()
            .find(|source| source.last_error.is_some() && covers(&source.name))?;

        let name = &source.name;
        let error = source.last_error.as_ref()?;
        Some(ServingProblem {
            // `stale_since` is set while the objects come from the on-disk cache.
            reason: if source.stale_since.is_some() {
                Reason::StaleObjects
            } else {
                Reason::NotWatched
            },
            object: None,
            message: sentence(&format!(
                "This replica is not receiving updates to {name} from the API server, so its \
                 copies may be outdated: {error}"
            )),
            repair: Repairs::api_server(),
            since: source.since.0,
            port: None,
            ..*symptom
        })
    }

    /// Reports an unreadable file or folder that may contain the missing object behind `symptom`,
    /// or its new version.
    fn unreadable_path(&self, symptom: &ServingProblem) -> Option<ServingProblem> {
        if !matches!(
            symptom.reason,
            Reason::ServiceNotFound
                | Reason::SecretNotFound
                | Reason::NoEndpoints
                | Reason::EndpointUnhealthy
                | Reason::CertificateExpired
        ) {
            return None;
        }

        let diagnostic = self.unreadable?;
        let path = diagnostic.file.as_ref()?.to_string_lossy();
        let why = sentence(&diagnostic.message());
        Some(ServingProblem {
            reason: Reason::Unreadable,
            object: None,
            message: format!("Objects from {path} may be missing or outdated. {why}"),
            repair: Repairs::unreadable(&path),
            since: self.now,
            port: None,
            ..*symptom
        })
    }

    /// Reports a DNS outage that keeps an unhealthy backend at its last known addresses.
    fn outdated_addresses(
        &self,
        host: &ServedHost,
        symptom: &ServingProblem,
    ) -> Option<ServingProblem> {
        if symptom.reason != Reason::EndpointUnhealthy {
            return None;
        }

        let clusters = &self.configuration.snapshot.clusters;
        let outage = host.routes.iter().find_map(|served| {
            let key = served.backend()?;
            if symptom.object != Some(ObjectRef::new(Kind::Service, &key.service)) {
                return None;
            }
            self.name_outage(served, clusters.get(key)?.endpoints.first()?)
        })?;
        Some(ServingProblem {
            state: symptom.state,
            symptom: symptom.symptom,
            ..outage
        })
    }
}
