//! Problems of TCP and UDP ports.

use portcullis_base::diagnostics::{Diagnostic, ObjectRef, Reason};
use portcullis_base::names::kind::Kind;
use portcullis_snapshot::backends::clusters::Cluster;
use portcullis_snapshot::backends::endpoint_health::Moment;
use portcullis_snapshot::routing::hosts::RouteAction;
use portcullis_store::routes::streams::entry_field;

use super::backends::last_failure;
use super::{CLOSED_CONNECTION, HostChecks, is_error};
use crate::monitor::problem::{ServingProblem, ServingState};
use crate::monitor::relays::{PortTransport, RelayBackend, RelayedPort};

impl HostChecks<'_> {
    /// Returns the problems of a port, its route and its backends.
    pub fn check_relay(&self, relay: &RelayedPort) -> Vec<ServingProblem> {
        let symptom = match relay.port.transport {
            PortTransport::Tcp => CLOSED_CONNECTION,
            PortTransport::Udp => "Lost datagrams",
        };
        let mut problems: Vec<_> = self.port_problem(relay).into_iter().collect();

        // The owner is the ConfigMap or route that defines the backends. A listener without a route
        // has none.
        if let Some(owner) = &relay.owner {
            problems.extend(self.closed_relay(relay));
            let found: Vec<_> = relay
                .backends
                .iter()
                .filter_map(|backend| self.relay_backend(relay, owner, backend))
                .collect();
            // While another backend serves its share, the port is only degraded.
            let is_partial = found
                .iter()
                .filter(|problem| problem.state == ServingState::Fails)
                .count()
                < relay.backends.len();
            problems.extend(found.into_iter().map(|problem| match problem.state {
                ServingState::Fails if is_partial => ServingProblem {
                    state: ServingState::Degraded,
                    symptom: "Backend lost",
                    ..problem
                },
                _ => problem,
            }));
        }

        // Clients of a port get no status code, so all failures look the same to them.
        for problem in &mut problems {
            if problem.state == ServingState::Fails {
                problem.symptom = symptom;
            }
        }
        problems
    }

    /// Reports that the port is not open, or that its listener is invalid.
    fn port_problem(&self, relay: &RelayedPort) -> Option<ServingProblem> {
        let error = match &relay.listener {
            Some(id) => self.configuration.listener_error(id),
            None => self
                .about_entry(relay)
                .find(|error| error.reason == Reason::PortUnavailable),
        }?;
        Some(self.object_problem(error, error.object.as_ref()?, ""))
    }

    fn closed_relay(&self, relay: &RelayedPort) -> Option<ServingProblem> {
        let passthrough = relay.route.as_ref()?;
        let closure = passthrough
            .closed_by
            .as_ref()
            .or(passthrough.route.action.closure());
        closure
            .map(|closure| self.closed(closure))
            .or_else(|| self.check_settings())
    }

    /// Returns the worst problem of one of a port's backends. The caller sets the symptom of a
    /// failure.
    fn relay_backend(
        &self,
        relay: &RelayedPort,
        owner: &ObjectRef,
        backend: &RelayBackend,
    ) -> Option<ServingProblem> {
        let Some(key) = &backend.key else {
            // The backend reference is invalid. If that makes the whole route fail closed,
            // `closed_relay` has already reported it. Otherwise the problem has no Services to
            // name, and an empty symptom for the caller to fill in.
            let is_closed = relay
                .route
                .as_ref()
                .is_some_and(|relayed| matches!(relayed.route.action, RouteAction::Refuse(_)));
            return (!is_closed).then(|| self.without_backend(owner, &[], ""));
        };

        let transport = relay.port.transport;
        let Some(cluster) = backend
            .cluster
            .as_ref()
            .filter(|cluster| !cluster.endpoints.is_empty())
        else {
            // For UDP, the compiler reports on the ConfigMap entry, not on the backend. Only an
            // error that stops the traffic can explain the missing endpoints.
            let diagnostic = match transport {
                PortTransport::Tcp => self.about_cluster(key),
                PortTransport::Udp => self.about_entry(relay).find(|error| error.effect.closes()),
            };
            return Some(self.without_endpoints(owner, key, diagnostic));
        };

        // No client address is given, so only a policy that denies every client counts.
        let problems = self
            .denied(cluster, relay.link(), None)
            .into_iter()
            .chain(self.unhealthy(cluster, Some(transport)))
            .chain(self.dropping(cluster));
        // States are ordered worst first.
        problems.min_by_key(|problem| problem.state)
    }

    /// Reports endpoints that accept relayed connections, and then close them.
    pub(super) fn dropping(&self, cluster: &Cluster) -> Option<ServingProblem> {
        let cluster = &*cluster.live();
        let dropping: Vec<_> = cluster.dropping_endpoints(Moment::now()).collect();
        let endpoint = dropping.first()?;
        let service = &cluster.key.service;
        Some(ServingProblem {
            state: if dropping.len() == cluster.endpoints.len() {
                ServingState::Fails
            } else {
                ServingState::Degraded
            },
            reason: Reason::EndpointUnhealthy,
            symptom: CLOSED_CONNECTION,
            object: Some(ObjectRef::new(Kind::Service, service)),
            message: format!(
                "Endpoint {endpoint} of Service {service} closes connections without responding.{}",
                last_failure(cluster, endpoint)
            ),
            repair: self.repairs.dropping(service, endpoint),
            since: self.now,
            port: None,
        })
    }

    /// Returns the errors of the port's ConfigMap entry.
    fn about_entry(&self, relay: &RelayedPort) -> impl Iterator<Item = &Diagnostic> {
        let field = entry_field(&relay.port.number.to_string());
        let all = relay
            .owner
            .as_ref()
            .map(|owner| self.configuration.about(owner));
        all.into_iter()
            .flatten()
            .filter(move |diagnostic| diagnostic.field == field && is_error(diagnostic))
    }
}
