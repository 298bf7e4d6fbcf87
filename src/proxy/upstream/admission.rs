//! Authorizes the client for an endpoint, and selects the transport.

use std::net::{Ipv4Addr, SocketAddr};

use super::Transport;
use super::error::{FailureReason, UpstreamError};
use crate::proxy::exchange::guards::{Denial, ExchangeGuard};
use crate::proxy::exchange::worker_state::WorkerState;
use crate::snapshot::Snapshot;
use crate::snapshot::clusters::{Cluster, Endpoint};
use crate::tls::hbone_client::Via;

/// ExternalName endpoints are authorized by the policies of the Service's namespace, as addresses without a pod; if
/// the name resolves to a pod, connecting fails. `mtls` requires the identity of the workload in its certificate.
pub fn admit(
    worker: &WorkerState,
    guard: &ExchangeGuard,
    cluster: &Cluster,
    mtls: bool,
    endpoint: &Endpoint,
) -> Result<Transport, UpstreamError> {
    let address = match endpoint {
        Endpoint::Address(address) => *address,
        Endpoint::Name { port, .. } => SocketAddr::from((Ipv4Addr::UNSPECIFIED, *port)),
    };
    let decided = worker.with_snapshot(|snapshot| {
        guard.authorize(snapshot, address, &cluster.key.service.namespace)?;
        let workload = mtls.then(|| snapshot.workloads.only_at(address.ip())).flatten();
        Ok(Transport { tunnel: tunnel(snapshot, address), identity: workload.cloned() })
    });
    decided.map_err(|denial: Denial| {
        tracing::debug!(%endpoint, ?denial, "denied by policy");
        FailureReason::Denied(denial.reason).into()
    })
}

/// Returns the tunnel if the workload accepts HBONE and the gateway has an identity.
pub fn tunnel(snapshot: &Snapshot, address: SocketAddr) -> Option<Via> {
    let client = snapshot.hbone_client.as_ref()?;
    let peer = snapshot.workloads.tunnel_to(address.ip())?;
    Some(Via { client: client.clone(), peer: peer.clone() })
}
