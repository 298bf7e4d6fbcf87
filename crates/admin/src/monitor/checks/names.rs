//! Reports names of backends, `auth-url` servers and mirrors that DNS does not resolve.

use portcullis_base::diagnostics::{ObjectRef, Reason};
use portcullis_base::names::kind::Kind;
use portcullis_snapshot::access::authentication::AuthRule;
use portcullis_snapshot::backends::clusters::{Cluster, Endpoint};
use portcullis_snapshot::routing::subrequests::server::SubrequestHost;

use super::HostChecks;
use crate::monitor::hosts::ServedRoute;
use crate::monitor::problem::{ServingProblem, ServingState};

impl HostChecks<'_> {
    /// Reports the route's first name that no longer resolves, and whose last addresses are still
    /// used.
    pub(super) fn dns_outage(&self, served: &ServedRoute) -> Option<ServingProblem> {
        let route = &served.route;
        let clusters = &self.configuration.snapshot.clusters;

        // A backend with a DNS name has that name as its only endpoint.
        let backend = served
            .backend()
            .and_then(|key| clusters.get(key)?.endpoints.first());
        let auth_servers =
            route
                .policy
                .authentication
                .rules()
                .iter()
                .filter_map(|rule| match rule {
                    AuthRule::Service(auth) => Some(&auth.server),
                    // The other rules send no subrequest to a server of their own, and outages of
                    // identity providers are reported separately.
                    _ => None,
                });
        let mirror_servers = route
            .policy
            .mirror
            .iter()
            .flat_map(|mirror| &mirror.target)
            .map(|target| &target.server);
        let url_endpoints = auth_servers
            .chain(mirror_servers)
            .filter_map(|server| match server {
                SubrequestHost::Service(_, endpoint) | SubrequestHost::Name(endpoint) => {
                    Some(endpoint)
                }
                // A URL with variables has no fixed name to check.
                SubrequestHost::Variable => None,
            });

        let mut endpoints = backend
            .map(|endpoint| &**endpoint)
            .into_iter()
            .chain(url_endpoints);
        endpoints.find_map(|endpoint| self.name_outage(served, endpoint))
    }

    /// Reports `endpoint` if it is a DNS name that no longer resolves.
    pub(super) fn name_outage(
        &self,
        served: &ServedRoute,
        endpoint: &Endpoint,
    ) -> Option<ServingProblem> {
        let Endpoint::Name { host, port } = endpoint else {
            return None;
        };
        let outage = self
            .configuration
            .last_addresses
            .as_ref()?
            .outage(host, *port, self.now)?;

        Some(ServingProblem {
            state: ServingState::Degraded,
            reason: Reason::NameNotResolved,
            symptom: "DNS lost",
            object: Some(served.owner()),
            message: format!(
                "Cannot resolve {}: {}. Its last addresses stay in use.",
                host.for_lookup(),
                outage.error
            ),
            repair: self.repairs.name(host.for_lookup()),
            since: outage.since,
            port: None,
        })
    }

    /// Reports a backend whose name has no known address.
    pub(super) fn unresolved(&self, cluster: &Cluster) -> Option<ServingProblem> {
        let (host, ..) = cluster.name()?;
        let service = &cluster.key.service;
        let error = cluster.lookup_error()?;

        Some(ServingProblem {
            state: ServingState::Fails,
            reason: Reason::NameNotResolved,
            symptom: "502 response",
            object: Some(ObjectRef::new(Kind::Service, service)),
            message: format!(
                "Cannot resolve {}, the name of {}: {error}.",
                host.for_lookup(),
                self.repairs.name_of(service)
            ),
            repair: self.repairs.name(host.for_lookup()),
            since: cluster
                .failing()
                .next()
                .map_or(self.now, |(_, failure)| failure.since),
            port: None,
        })
    }
}
