//! A worker is a thread with its own runtime, listeners and backend connections. It shares only the snapshot and
//! atomic counters with other threads, so that it continues to serve the last snapshot if the control plane fails.

mod accept;
mod connection;
mod datagrams;
mod housekeeping;
mod listeners;
mod mesh_services;
mod quic;
mod shared;
#[cfg(test)]
mod tests;

use std::io;
use std::rc::Rc;
use std::sync::Arc;

use tokio::sync::mpsc::UnboundedReceiver;
use tokio::task::spawn_local;

pub use self::connection::ListenerKind;
use self::housekeeping::{Housekeeping, follow_snapshots};
use self::listeners::listen;
pub use self::listeners::{Command, WorkerListener};
use self::shared::Worker;
use super::exchange::journal::Journal;
use super::exchange::limiter::Limiter;
use super::exchange::password_cache::PasswordCache;
use super::exchange::worker_state::WorkerState;
use super::pipeline::shared::Pipeline;
use super::upstream::Upstream;
use super::upstream::pool::PoolLimits;
pub use super::upstream::resolver::ApiServerAddresses;
use crate::net::connections::Connections;
use crate::net::deadlines::{Deadlines, TICK};
use crate::net::drain::Drain;
use crate::net::handshakes::Handshakes;
use crate::snapshot::shared::Shared;
use crate::telemetry::access_log::AccessLog;
use crate::telemetry::untrusted_peers::UntrustedPeers;
use crate::telemetry::worker_stats::WorkerStats;
use crate::tls::client::{ClientTls, MeshTls};

pub struct WorkerParts {
    /// Must start with the sockets to listen on.
    pub commands: UnboundedReceiver<Command>,
    pub shared: Shared,
    pub stats: Arc<WorkerStats>,
    pub access_log: AccessLog,
    /// Shared by all workers.
    pub limiter: Arc<Limiter>,
    /// Shared by all workers.
    pub password_cache: Arc<PasswordCache>,
    pub untrusted_peers: Arc<UntrustedPeers>,
    pub upstream_tls: ClientTls,
    /// For workloads of the mesh.
    pub mesh_tls: MeshTls,
    /// `None` outside a cluster.
    pub api_server: Option<Arc<ApiServerAddresses>>,
}

/// Runs until the worker has drained or its shutdown timeout has passed.
///
/// # Errors
/// The runtime or its sockets could not be created.
pub fn run(parts: WorkerParts) -> io::Result<()> {
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().build_local(Default::default())?;
    runtime.block_on(serve(parts))
}

async fn serve(parts: WorkerParts) -> io::Result<()> {
    let WorkerParts { commands, shared, stats, access_log, .. } = parts;
    let WorkerParts { limiter, password_cache, untrusted_peers, upstream_tls, mesh_tls, api_server, .. } =
        parts;
    let deadlines = Deadlines::new();
    let snapshot = shared.load();
    // Called after each DNS lookup, which is rare. Loads the snapshot instead of keeping it.
    let newest = shared.clone();
    let is_protected = move |address| {
        let snapshot = newest.load();
        snapshot.workloads.may_guard(address, &snapshot.settings.mesh_root_namespace)
    };
    let journal = Journal::new(stats, access_log, deadlines.clone(), &snapshot.settings);
    let upstream = Upstream::new(PoolLimits::new(&snapshot.settings), upstream_tls, deadlines.clone())
        .with_mesh(mesh_tls)
        .in_cluster(api_server)
        .protecting_addresses(is_protected);
    let state = WorkerState::new(shared.reader(), deadlines.clone(), journal);
    let worker = Rc::new(Worker {
        pipeline: Pipeline::new(state.clone(), upstream, limiter, password_cache, untrusted_peers),
        state,
        handshakes: Handshakes::default(),
        connections: Connections::default(),
        drain: Drain::default(),
    });
    drop(snapshot);
    spawn_local(follow_snapshots(worker.clone(), shared.published()));
    let housekeeping = Housekeeping::new(worker.clone());
    spawn_local(async move { deadlines.run(|| housekeeping.tick()).await });
    listen(&worker, commands).await?;
    drain(&worker).await;
    Ok(())
}

/// Waits for open connections, up to `worker-shutdown-timeout`.
async fn drain(worker: &Rc<Worker>) {
    worker.drain.start();
    let limit = worker.state.settings().worker_shutdown_timeout;
    let started = worker.state.deadlines.now();
    while worker.stats().connections.get() > 0 && worker.state.deadlines.now().since(started) < limit {
        tokio::time::sleep(TICK / 4).await;
    }
    worker.state.journal.flush();
    // The runtime drops the remaining requests.
    worker.state.journal.abort_all("shutdown_timeout");
}
