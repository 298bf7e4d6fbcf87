//! Authorizes the client for an endpoint, counts the exchange at its backend, and selects the
//! transport.

use std::net::SocketAddr;

use portcullis_snapshot::Snapshot;
use portcullis_snapshot::backends::clusters::{Cluster, Endpoint};
use portcullis_tls::hbone_client::TunnelTls;

use super::Transport;
use super::error::{FailureReason, UpstreamError};
use crate::exchange::guards::{Denial, ExchangeGuard};
use crate::exchange::worker_state::WorkerState;

/// [`admit`] for bytes or datagrams that are relayed. Only HTTP routes can require `mtls`.
#[inline]
pub fn admit_relayed(
    worker: &WorkerState,
    guard: &ExchangeGuard,
    cluster: &Cluster,
    endpoint: &Endpoint,
) -> Result<Transport, UpstreamError> {
    let mtls = false;
    admit(worker, guard, cluster, mtls, endpoint)
}

/// Applies the mesh policies of `endpoint` to the client, and takes a slot at the backend.
///
/// ExternalName endpoints are authorized by the policies of the Service's namespace, as addresses
/// without a pod; if the name resolves to a pod, connecting fails. `mtls` requires the identity of
/// the workload in its certificate.
pub fn admit(
    worker: &WorkerState,
    guard: &ExchangeGuard,
    cluster: &Cluster,
    mtls: bool,
    endpoint: &Endpoint,
) -> Result<Transport, UpstreamError> {
    let address = endpoint.policy_address();
    let denied = |denial: Denial| {
        tracing::debug!(%endpoint, ?denial, "denied by policy");
        FailureReason::Denied(denial.reason)
    };

    worker.with_snapshot(|snapshot| {
        guard
            .check_waypoint(snapshot, &cluster.key.service)
            .map_err(denied)?;

        let decision = guard.authorize(snapshot, address, &cluster.key.service.namespace);
        // The guard learns the name of the endpoint even if the client is denied.
        match endpoint {
            Endpoint::Address(_) => {}
            Endpoint::Resolved(resolved) => guard.set_named(resolved.name()),
            Endpoint::Name { .. } | Endpoint::Unix(_) => guard.set_named(endpoint.clone()),
        }
        decision.map_err(denied)?;

        let max_connections = snapshot.settings.max_connections;
        guard
            .hold(|| worker.budgets.admit(&cluster.key, max_connections))
            .map_err(FailureReason::Exhausted)?;

        let workload = if mtls {
            snapshot.workloads.only_at(address.ip())
        } else {
            None
        };
        Ok(Transport {
            tunnel: tunnel(snapshot, address),
            identity: workload.cloned(),
        })
    })
}

/// Returns the tunnel if the workload accepts HBONE and the gateway has an identity.
pub fn tunnel(snapshot: &Snapshot, address: SocketAddr) -> Option<TunnelTls> {
    let client = snapshot.hbone_client.as_ref()?;
    let peer = snapshot.workloads.tunnel_to(address.ip())?;
    Some(TunnelTls {
        client: client.clone(),
        peer: peer.clone(),
    })
}
