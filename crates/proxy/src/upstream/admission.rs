//! Authorizes the client for an endpoint, counts the exchange at its backend, and selects the
//! transport.

use std::net::SocketAddr;
use std::sync::Arc;

use portcullis_snapshot::Snapshot;
use portcullis_snapshot::backends::clusters::{Cluster, Endpoint};
use portcullis_snapshot::mesh::edge::{BackendLink, EdgeIdentity};
use portcullis_tls::hbone_client::{HboneClient, TunnelTls};

use super::MeshTransport;
use super::error::{FailureReason, UpstreamError};
use crate::exchange::guards::{ExchangeGuard, MeshDenial};
use crate::exchange::worker_state::WorkerState;

/// Applies the mesh policies of `endpoint` to the client, and takes a slot at the backend.
///
/// ExternalName endpoints are authorized by the policies of the Service's namespace, as addresses
/// without a pod; if the name resolves to a pod, connecting fails.
pub fn admit(
    worker: &WorkerState,
    guard: &ExchangeGuard,
    cluster: &Cluster,
    link: BackendLink,
    endpoint: &Endpoint,
) -> Result<MeshTransport, UpstreamError> {
    let address = endpoint.policy_address();
    let denied = |denial: MeshDenial| {
        tracing::debug!(%endpoint, ?denial, "denied by policy");
        FailureReason::Denied(denial.reason)
    };

    worker.with_snapshot(|snapshot| {
        if snapshot.workloads.may_have_policies(&cluster.key.service) {
            guard.set_routed_to(&cluster.key);
        }

        let namespace = &cluster.key.service.namespace;
        let edge = guard.edge_hop(snapshot, link, address.ip(), namespace);
        let decision = guard.authorize(snapshot, address, namespace, edge);
        // An endpoint from a DNS name or a Unix socket is logged by its name, even if the client is
        // denied.
        match endpoint {
            Endpoint::Address(_) => {}
            Endpoint::Resolved(resolved) => guard.set_named(resolved.name()),
            Endpoint::Name { .. } | Endpoint::Unix(_) | Endpoint::Folder(_) => {
                guard.set_named(endpoint.clone())
            }
        }
        decision.map_err(denied)?;

        take_slot(worker, snapshot, guard, cluster)?;

        let edge = edge.map(|hop| hop.identity);
        Ok(transport(snapshot, link, edge, address))
    })
}

/// Returns how the mesh requires `address` to be reached. `edge` is the edge identity, if it stands
/// for the client.
#[inline]
pub fn transport(
    snapshot: &Snapshot,
    link: BackendLink,
    edge: Option<&Arc<EdgeIdentity>>,
    address: SocketAddr,
) -> MeshTransport {
    match link {
        BackendLink::Plain => {
            // Without the edge identity, a tunnel presents the gateway's own.
            let client = match edge {
                Some(edge) => Some(&edge.tunnels),
                None => snapshot.hbone_client.as_ref(),
            };
            MeshTransport {
                tunnel: client.and_then(|client| tunnel(snapshot, client, address)),
                ..MeshTransport::default()
            }
        }
        // With `backend-mtls`, the backend must present the identity of the workload at its
        // address, if that is unambiguous.
        BackendLink::MeshTls => MeshTransport {
            tunnel: None,
            identity: snapshot.workloads.only_at(address.ip()).cloned(),
            edge: edge.cloned(),
        },
        // The route's own TLS and UDP use neither a tunnel nor a mesh certificate.
        BackendLink::Direct => MeshTransport::default(),
    }
}

/// Counts the exchange at its backend, unless it is counted already.
#[inline]
pub fn take_slot(
    worker: &WorkerState,
    snapshot: &Snapshot,
    guard: &ExchangeGuard,
    cluster: &Cluster,
) -> Result<(), FailureReason> {
    let max_connections = snapshot.settings.max_connections;
    guard
        .hold(|| worker.budgets.admit(&cluster.key, max_connections))
        .map_err(FailureReason::Exhausted)
}

/// Returns a tunnel that uses the `client` credentials, if the workload accepts HBONE.
pub fn tunnel(
    snapshot: &Snapshot,
    client: &Arc<HboneClient>,
    address: SocketAddr,
) -> Option<TunnelTls> {
    let peer = snapshot.workloads.tunnel_to(address.ip())?;
    Some(TunnelTls {
        client: client.clone(),
        peer: peer.clone(),
    })
}
