//! A backend's current endpoints: the addresses of its DNS name, or the endpoints in a newer
//! snapshot.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use portcullis_base::names::object::ObjectName;
use portcullis_snapshot::backends::clusters::resolution::LiveCluster;
use portcullis_snapshot::backends::clusters::{Cluster, ClusterKey, Endpoint};
use portcullis_snapshot::mesh::policies;

use super::choice::AttemptHistory;
use super::error::{FailureReason, UpstreamError, connect_timeout};
use super::{Admit, MeshTransport, Upstream};
use crate::upstream::resolver::{FailingEndpoints, LOOKUP_TIMEOUT};

/// Finds a backend in the newest snapshot.
pub type FindCluster = dyn Fn(&Arc<ClusterKey>) -> Option<Arc<Cluster>>;

impl Upstream {
    /// Returns the backend for a URL that `owner` configures.
    pub fn backend_of(
        &self,
        owner: &ObjectName,
        endpoint: &Endpoint,
        failing: FailingEndpoints,
    ) -> Cluster {
        self.connector.resolver.backend_of(owner, endpoint, failing)
    }

    /// Returns `cluster` with its current endpoints, resolving its DNS name if it has one. A lookup
    /// counts as an attempt to connect to the name.
    pub async fn live<'a>(
        &self,
        cluster: &'a Cluster,
        timeout: Duration,
        admit: &Admit<'_>,
    ) -> Result<LiveCluster<'a>, UpstreamError> {
        let resolver = &self.connector.resolver;

        // `current` returns the addresses of a name that needs no lookup now.
        if let Some(current) = resolver.current(cluster) {
            return Ok(LiveCluster::Newer(current));
        }

        // A cluster of fixed addresses has nothing to resolve.
        if cluster.name().is_none() {
            return Ok(LiveCluster::Configured(cluster));
        }

        // Until it is resolved, the name itself is the cluster's endpoint. A lookup has no HTTP
        // outcome, so it is selected as for a relayed connection.
        let Some(choice) = AttemptHistory::relayed().next(cluster, None) else {
            return Ok(LiveCluster::Configured(cluster));
        };

        // A client that is denied must not trigger a lookup.
        admit(choice.endpoint)?;

        let lookup = async {
            let dial = choice.dial(&self.deadlines, timeout);
            dial.conclude(resolver.resolve(cluster).await)
        };
        // The connect timeout is too short here: one lost query would use it up, although the
        // lookup can still succeed.
        let resolved = self.deadlines.timeout(LOOKUP_TIMEOUT, lookup).await;
        resolved
            .unwrap_or_else(|_| Err(connect_timeout()))
            .map(LiveCluster::Newer)
    }

    /// Returns the current endpoints of `configured`, or `None` if they are unknown.
    fn newest(&self, configured: &Cluster) -> Option<Arc<Cluster>> {
        let newest = (self.find_cluster)(&configured.key);
        match newest.as_deref().unwrap_or(configured) {
            named if named.name().is_some() => self.connector.resolver.current(named),
            _ => newest,
        }
    }

    /// Whether `endpoint` has been removed from `configured`.
    pub(super) fn is_removed(&self, configured: &Cluster, endpoint: &Endpoint) -> bool {
        self.newest(configured)
            .is_some_and(|newest| newest.position(endpoint).is_none())
    }

    /// Whether `used` is the newest version of its backend for sessions at terminating endpoints.
    pub(super) fn serves_terminating(&self, used: &Cluster) -> bool {
        let newest = (self.find_cluster)(&used.key);
        let all = newest
            .as_ref()
            .and_then(|newest| newest.with_terminating.as_ref());
        all.is_some_and(|all| all.endpoints == used.endpoints)
    }

    /// Returns the newest version of `configured` for a retry, if its endpoints differ from `used`.
    /// The positions in `tried` then refer to that version.
    pub(super) fn follow_endpoints(
        &self,
        configured: &Cluster,
        used: &Cluster,
        tried: &mut AttemptHistory,
    ) -> Option<Arc<Cluster>> {
        let newest = self.newest(configured)?;
        if newest.endpoints == used.endpoints {
            return None;
        }

        tried.move_positions(used, &newest);
        Some(newest)
    }

    /// Returns all addresses of the server in `cluster`, including ones that the gateway may not
    /// connect to.
    pub async fn look_up(
        &self,
        cluster: &Cluster,
        timeout: Duration,
    ) -> Result<Vec<SocketAddr>, UpstreamError> {
        let Some(endpoint) = cluster.endpoints.first() else {
            return Ok(Vec::new());
        };
        self.resolve_addresses(
            &cluster.key.service,
            &Endpoint::clone(endpoint).of_operator(),
            timeout,
        )
        .await
    }

    /// Resolves a tenant's `host` for one of the gateway's own requests, and omits the addresses
    /// that mesh policies may protect. The caller applies the timeout.
    ///
    /// Returns `None` outside a cluster, where the author of a URL owns the machine.
    pub async fn permitted_addresses(
        &self,
        host: &str,
        port: u16,
        namespace: &Arc<str>,
    ) -> Option<Result<Vec<SocketAddr>, UpstreamError>> {
        let resolver = &self.connector.resolver;
        let is_in_cluster = resolver.api_server.is_some();
        if !is_in_cluster {
            return None;
        }

        let owner = ObjectName::new(namespace.clone(), host);
        let endpoint = Endpoint::Name {
            host: host.into(),
            port,
        };
        let mut addresses = match self
            .resolve_addresses(&owner, &endpoint, Duration::MAX)
            .await
        {
            Ok(addresses) => addresses,
            Err(error) => return Some(Err(error)),
        };

        // Such a request is not authorized as a client's would be, so it must not reach a workload
        // with policies.
        addresses.retain(|address| !(resolver.is_protected)(address.ip()));
        if addresses.is_empty() {
            let denial = FailureReason::Denied(policies::DecisionReason::Undecidable);
            return Some(Err(denial.into()));
        }
        Some(Ok(addresses))
    }

    async fn resolve_addresses(
        &self,
        owner: &ObjectName,
        endpoint: &Endpoint,
        timeout: Duration,
    ) -> Result<Vec<SocketAddr>, UpstreamError> {
        let cluster = self.backend_of(owner, endpoint, FailingEndpoints::Eject);
        let live = self
            .live(&cluster, timeout, &|_| Ok(MeshTransport::default()))
            .await?;
        Ok(live
            .endpoints
            .iter()
            .flat_map(|endpoint| endpoint.addresses())
            .collect())
    }
}
