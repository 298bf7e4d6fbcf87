//! Backends without endpoints, and endpoints that fail.

use std::sync::Arc;

use portcullis_base::diagnostics::{Diagnostic, ObjectRef, Reason, Repair};
use portcullis_base::names::kind::Kind;
use portcullis_compile::report::ReportSubject;
use portcullis_snapshot::backends::clusters::{Cluster, ClusterKey, Endpoint};
use portcullis_snapshot::backends::connect_history::ConnectFault;
use portcullis_snapshot::backends::endpoint_health::FailureKind;
use portcullis_snapshot::mesh::edge::BackendLink;
use portcullis_snapshot::routing::hosts::BackendProtocol;

use super::{HostChecks, NO_RESPONSE};
use crate::monitor::hosts::ServedRoute;
use crate::monitor::problem::{ServingProblem, ServingState, date, plural, sentence};
use crate::monitor::relays::PortTransport;
use crate::monitor::repairs::Repairs;

/// The maximum number of further ejected endpoints that a message names.
const MAX_NAMED: usize = 20;

impl HostChecks<'_> {
    /// Returns a backend's worst problem: it has no endpoints, policies deny clients, or endpoints
    /// fail.
    pub(super) fn check_backend(
        &mut self,
        served: &ServedRoute,
        key: &Arc<ClusterKey>,
        link: BackendLink,
    ) -> Option<ServingProblem> {
        let clusters = &self.configuration.snapshot.clusters;
        let usable = |key: &ClusterKey| {
            clusters
                .get(key)
                .filter(|cluster| !cluster.endpoints.is_empty())
        };
        let Some(cluster) = usable(key) else {
            let problem = self.without_endpoints(&served.owner(), key, self.about_cluster(key));
            return Some(match served.route.fallback.as_deref().and_then(usable) {
                // The default backend serves the requests instead.
                Some(_) => ServingProblem {
                    state: ServingState::Degraded,
                    symptom: "Default backend",
                    ..problem
                },
                None => problem,
            });
        };

        if let Some(standby) = served.route.fallback.as_deref().and_then(usable)
            && served.route.prefers_standby(cluster, standby)
        {
            return self.unhealthy(cluster, None).map(|problem| ServingProblem {
                state: ServingState::Degraded,
                symptom: "Default backend",
                ..problem
            });
        }

        let is_plain = matches!(
            served.route.policy.protocol,
            BackendProtocol::Http1 | BackendProtocol::H2c
        );
        let cache_key = (key.clone(), link, is_plain);
        if let Some(known) = self.backends.get(&cache_key) {
            return known.clone();
        }

        // Failed TLS handshakes come from another route to this backend, and do not affect a plain
        // HTTP route.
        let unhealthy = self
            .unhealthy(cluster, None)
            .filter(|_| !(is_plain && fails_only_tls(cluster)));
        let problems = self
            .denied(cluster, link, None)
            .into_iter()
            .chain(unhealthy);
        let worst = problems.min_by_key(|problem| problem.state);
        // A single endpoint is quick to check again, so it is not cached.
        if cluster.endpoints.len() > 1 {
            self.backends.insert(cache_key, worst.clone());
        }
        worst
    }

    /// Reports the first `ExternalAuth` filter whose Service has no endpoints.
    pub(super) fn check_auth_services(&self, served: &ServedRoute) -> Option<ServingProblem> {
        let clusters = &self.configuration.snapshot.clusters;
        let mut keys = served
            .route
            .policy
            .auth_filters
            .as_deref()?
            .iter()
            .map(|service| &service.cluster);
        let key = keys.find(|key| {
            clusters
                .get(key)
                .is_none_or(|cluster| cluster.endpoints.is_empty())
        })?;
        Some(ServingProblem {
            symptom: "500 response",
            ..self.without_endpoints(&served.owner(), key, self.about_cluster(key))
        })
    }

    pub(super) fn about_cluster(&self, key: &ClusterKey) -> Option<&Diagnostic> {
        let diagnostics = self
            .configuration
            .report
            .about(&ReportSubject::Cluster(key.clone().into()));
        // Diagnostics about the Service itself concern its health check.
        diagnostics.iter().find(|diagnostic| {
            diagnostic
                .object
                .as_ref()
                .is_none_or(|object| object.kind != Kind::Service)
        })
    }

    /// Returns the problem of a backend without a ready endpoint. `owner` refers to the backend,
    /// and `diagnostic` is the compiler's explanation, such as a missing Service.
    pub(super) fn without_endpoints(
        &self,
        owner: &ObjectRef,
        key: &ClusterKey,
        diagnostic: Option<&Diagnostic>,
    ) -> ServingProblem {
        let service = &key.service;
        let reason = diagnostic.map_or(Reason::NoEndpoints, |found| found.reason);

        // Endpoints that exist but are not ready are a more specific cause than any diagnostic.
        let not_ready = self.configuration.inventory.not_ready(key).len();
        let message = match (not_ready, diagnostic) {
            // Only the detail is used, because the diagnostic's effect can refer to another route
            // with this backend.
            (0, Some(diagnostic)) => sentence(&diagnostic.detail.to_string()),
            (0, None) => format!("Service {service} has no endpoint."),
            (count, _) => format!(
                "Service {service} has {}, but none is ready.",
                plural(count, "endpoint")
            ),
        };

        let repair = match diagnostic {
            None => self.repairs.endpoints(service),
            // The generic advice to correct the value is replaced with a more specific one.
            Some(found) if found.repair == Repair::Correct => self.repairs.edit(
                owner,
                &format!("Provide Service {key}, or correct the backend"),
            ),
            Some(found) => self.repairs.of(found, owner),
        };
        let object = Some(ObjectRef::new(Kind::Service, service));
        ServingProblem {
            state: ServingState::Fails,
            reason,
            symptom: "503 response",
            object,
            message,
            repair,
            since: self.now,
            port: None,
        }
    }

    /// Describes the endpoint that most recently started failing. `relayed` is `None` for HTTP.
    pub fn unhealthy(
        &self,
        cluster: &Cluster,
        relayed: Option<PortTransport>,
    ) -> Option<ServingProblem> {
        // A DNS name that does not resolve has no addresses whose health could be reported.
        if let Some(problem) = self.unresolved(cluster) {
            return Some(problem);
        }

        let cluster = &*cluster.live();
        let Some((endpoint, failure)) = cluster.failing().max_by_key(|(_, failure)| failure.since)
        else {
            // Only HTTP requires a response, so a silent endpoint is no problem for relayed
            // traffic.
            return match relayed {
                None => self.unresponsive(cluster),
                Some(_) => None,
            };
        };
        let service = &cluster.key.service;
        if let Endpoint::Folder(path) = endpoint {
            let fault = cluster.health(0)?.folder_fault.load_full()?;
            return Some(ServingProblem {
                state: ServingState::Fails,
                reason: Reason::FolderUnusable,
                symptom: "503 response",
                object: Some(ObjectRef::new(Kind::Service, service)),
                message: format!("The folder {path} {fault}."),
                repair: Repairs::unreadable(path),
                since: failure.since,
                port: None,
            });
        }

        let all = cluster.endpoints.len();
        let fault = match failure.kind {
            // UDP has no connections, so this failure means that the endpoint has refused a
            // datagram.
            FailureKind::Connect if relayed == Some(PortTransport::Udp) => "refuses datagrams",
            FailureKind::Connect => "accepts no connections",
            FailureKind::Check => "fails its health check",
            FailureKind::Ejected => "is ejected: it fails requests that other endpoints serve",
        };

        let none_left = if all > 1 {
            format!(" All {all} endpoints are unhealthy.")
        } else {
            String::new()
        };

        // With no healthy endpoint left, only failed connections are certain to cause a 502.
        // Endpoints that fail otherwise can still respond.
        let (state, symptom, health) = match all.saturating_sub(cluster.failing().count()) {
            0 if failure.kind == FailureKind::Connect => {
                (ServingState::Fails, "502 response", none_left)
            }
            0 => (ServingState::Fails, "Unhealthy backend", none_left),
            left => (
                ServingState::Degraded,
                "Endpoint lost",
                format!(" Healthy endpoints: {left} of {all}."),
            ),
        };

        // Requests can only move to other zones while some endpoint is healthy, which `Degraded`
        // implies.
        let zone = if state == ServingState::Degraded && cluster.has_lost_zone() {
            " None is in this replica's zone, so requests go to other zones."
        } else {
            ""
        };
        let ejected = cluster
            .failing()
            .filter(|(other, failure)| failure.kind == FailureKind::Ejected && *other != endpoint);
        let others = also_ejected(ejected.map(|(other, _)| other));

        // UDP has no connection history that could explain the failure.
        let how = if failure.kind == FailureKind::Connect && relayed != Some(PortTransport::Udp) {
            connect_fault(cluster, endpoint)
        } else {
            None
        };
        let hint = how.map_or("", describe_connect_fault);

        let known = cluster.health(cluster.position(endpoint)?)?;
        let (evidence, repair) = match (failure.kind, &cluster.check) {
            (FailureKind::Check, Some(check)) => {
                let (path, failed) = (check.path.path(), known.failed_check.load_full());
                let evidence = match failed.as_ref().and_then(|failed| failed.status) {
                    Some(status) => format!(" It responds to {path} with {}.", status.as_u16()),
                    None => format!(" It does not respond to {path}; the log has the error."),
                };
                (
                    evidence,
                    Repairs::health_check(endpoint, check, failed.as_deref()),
                )
            }
            (FailureKind::Ejected, _) => (
                last_failure(cluster, endpoint),
                self.repairs.ejected(service, endpoint),
            ),
            _ => (
                last_failure(cluster, endpoint),
                self.repairs.connection(service, endpoint, relayed, how),
            ),
        };
        Some(ServingProblem {
            state,
            reason: Reason::EndpointUnhealthy,
            symptom,
            object: Some(ObjectRef::new(Kind::Service, service)),
            message: format!(
                "Endpoint {endpoint} of {} {fault}.{others}{health}{zone}{hint}{evidence}",
                self.repairs.name_of(service)
            ),
            repair,
            since: failure.since,
            port: Some(cluster.key.port.clone()),
        })
    }

    /// Reports an endpoint whose clients give up before it responds.
    fn unresponsive(&self, cluster: &Cluster) -> Option<ServingProblem> {
        let endpoint = cluster.unresponsive_endpoints().next()?;
        let service = &cluster.key.service;
        let hangs = |at| {
            cluster
                .health(at)
                .is_some_and(|health| health.abandoned_requests.is_suspicious())
        };
        // A dual-stack pod gets its requests at only one of its two addresses.
        let all_hang =
            (0..cluster.endpoints.len()).all(|at| hangs(at) || cluster.twin(at).is_some_and(hangs));

        Some(ServingProblem {
            state: if all_hang {
                ServingState::Fails
            } else {
                ServingState::Degraded
            },
            reason: Reason::EndpointUnhealthy,
            symptom: NO_RESPONSE,
            object: Some(ObjectRef::new(Kind::Service, service)),
            message: format!(
                "Endpoint {endpoint} of {} does not respond before its clients \
                 give up. It can be ejected only if proxy-read-timeout is shorter than their \
                 timeout. Only another request can show that it works again.{}",
                self.repairs.name_of(service),
                last_failure(cluster, endpoint)
            ),
            repair: self.repairs.ejected(service, endpoint),
            since: self.now,
            port: Some(cluster.key.port.clone()),
        })
    }
}

/// Not every repair can be noticed without a client, so the age of the evidence matters.
pub(super) fn last_failure(cluster: &Cluster, endpoint: &Endpoint) -> String {
    let Some(at) = cluster.position(endpoint) else {
        return String::new();
    };
    // A dual-stack pod may have failed at its other address.
    let addresses = [at].into_iter().chain(cluster.twin(at));
    let times = addresses.filter_map(|at| Some(cluster.health(at)?.last_failed()));
    format!(" Last failure: {}.", date(times.max().unwrap_or_default()))
}

fn fails_only_tls(cluster: &Cluster) -> bool {
    let cluster = &*cluster.live();
    let all = (0..cluster.endpoints.len()).filter_map(|at| cluster.health(at));
    let mut failing = all
        .filter_map(|health| Some((health.failure()?.kind, health.connects.fault())))
        .peekable();
    failing.peek().is_some()
        && failing.all(|how| how == (FailureKind::Connect, Some(ConnectFault::NoHandshake)))
}

fn connect_fault(cluster: &Cluster, endpoint: &Endpoint) -> Option<ConnectFault> {
    if matches!(endpoint, Endpoint::Unix(_)) {
        return None;
    }
    let at = cluster
        .endpoints
        .iter()
        .position(|known| **known == *endpoint)?;
    cluster.health(at)?.connects.fault()
}

fn describe_connect_fault(fault: ConnectFault) -> &'static str {
    match fault {
        ConnectFault::NeverListened => {
            " It has refused every connection: the port is wrong, or the backend has not started."
        }
        ConnectFault::StoppedListening => {
            " It accepted connections earlier: the backend has stopped."
        }
        ConnectFault::NoHandshake => " Its port is open, but does not answer TLS handshakes.",
        ConnectFault::Unreachable => " Its address does not answer at all.",
    }
}

fn also_ejected<'a>(mut endpoints: impl Iterator<Item = &'a Endpoint>) -> String {
    let named = endpoints
        .by_ref()
        .take(MAX_NAMED)
        .map(Endpoint::to_string)
        .collect::<Vec<_>>()
        .join(", ");
    match endpoints.count() {
        _ if named.is_empty() => named,
        0 => format!(" Also ejected: {named}."),
        more => format!(" Also ejected: {named} and {more} more."),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn further_ejected_endpoints_are_named() {
        let all: Vec<_> = (1..=23_u8)
            .map(|at| Endpoint::Address(([192, 0, 2, at], 80).into()))
            .collect();
        assert_eq!(also_ejected(all.iter().take(0)), "");
        assert_eq!(
            also_ejected(all.iter().take(2)),
            " Also ejected: 192.0.2.1:80, 192.0.2.2:80."
        );
        assert!(also_ejected(all.iter()).ends_with(", 192.0.2.20:80 and 3 more."));
    }
}
