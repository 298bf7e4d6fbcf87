//! A worker is a thread with its own runtime, listeners and backend connections. It shares only the
//! snapshot and atomic counters with other threads, so that it continues to serve the last snapshot
//! if the control plane fails.

mod accept;
mod connection;
mod datagrams;
mod debug_log;
mod handshake;
mod housekeeping;
mod listeners;
mod mesh_services;
pub mod meter;
mod plain_http;
mod postgres;
mod quic;
mod shared;
mod shedding;
#[cfg(test)]
mod tests;

use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use portcullis_net::deadlines::{Deadlines, TICK};
use portcullis_net::drain::Drain;
use portcullis_net::files::WorkerFiles;
use portcullis_net::pace::Pace;
use portcullis_net::windows;
use portcullis_snapshot::shared::SharedSnapshot;
use portcullis_telemetry::access_log::AccessLog;
use portcullis_telemetry::untrusted_peers::UntrustedPeers;
use portcullis_telemetry::worker_stats::WorkerStats;
use portcullis_tls::client::{ClientTls, MeshTls};
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::sync::watch;
use tokio::task::spawn_local;

pub use self::connection::ListenerKind;
use self::housekeeping::{Housekeeping, follow_snapshots};
use self::listeners::listen;
pub use self::listeners::{WorkerCommand, WorkerListener};
use self::shared::Worker;
pub use super::exchange::budgets::ProcessPools;
use super::exchange::budgets::memory::MemoryUsage;
use super::exchange::journal::Journal;
use super::exchange::last_addresses::LastAddresses;
use super::exchange::limiter::Limiter;
use super::exchange::password_cache::PasswordCache;
use super::exchange::providers::IdentityProviders;
use super::exchange::spool::Spool;
use super::exchange::worker_state::WorkerState;
use super::pipeline::shared::Pipeline;
use super::upstream::Upstream;
use super::upstream::pool::PoolLimits;
pub use super::upstream::resolver::{ApiServerAddresses, protected_by_mesh};

/// Everything that a worker receives from the thread that starts it.
pub struct WorkerParts {
    /// The first commands must provide the sockets to listen on.
    pub commands: UnboundedReceiver<WorkerCommand>,
    pub shared: SharedSnapshot,
    pub stats: Arc<WorkerStats>,
    pub access_log: AccessLog,
    pub files: WorkerFiles,
    pub pools: ProcessPools,
    /// Memory measurements from the thread that [`meter::start`] starts.
    pub memory: watch::Receiver<MemoryUsage>,
    /// Shared by all workers.
    pub limiter: Arc<Limiter>,
    /// Shared by all workers.
    pub password_cache: Arc<PasswordCache>,
    pub last_addresses: Arc<LastAddresses>,
    /// Shared by all workers.
    pub providers: Arc<IdentityProviders>,
    pub untrusted_peers: Arc<UntrustedPeers>,
    /// Shared by all workers.
    pub spool: Arc<Spool>,
    pub upstream_tls: ClientTls,
    /// The TLS client for backends that are mesh workloads.
    pub mesh_tls: MeshTls,
    /// `None` outside a cluster.
    pub api_server: Option<Arc<ApiServerAddresses>>,
}

/// Runs until the worker has drained or its shutdown timeout has passed.
///
/// # Errors
/// The runtime or its sockets could not be created.
pub fn run(parts: WorkerParts) -> io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build_local(Default::default())?;
    runtime.block_on(serve(parts))
}

/// Builds the state of a worker, starts its background tasks, and serves until it has drained.
async fn serve(parts: WorkerParts) -> io::Result<()> {
    let deadlines = Deadlines::new();
    let snapshot = parts.shared.load();
    let journal = Journal::new(
        parts.stats,
        parts.access_log,
        deadlines.clone(),
        &snapshot.settings,
    );

    // The callbacks load their own snapshot, because they can run while the worker is reading its
    // copy. Only DNS names and retries need them.
    let backends = parts.shared.clone();
    let is_protected = protected_by_mesh(parts.shared.clone());
    let limits = PoolLimits::new(&snapshot.settings);
    let upstream = Upstream::new(limits, parts.upstream_tls, deadlines.clone())
        .with_max_idle(parts.files.idle)
        .with_mesh(parts.mesh_tls)
        .in_cluster(parts.api_server)
        .remembering(parts.last_addresses)
        .protecting_addresses(is_protected)
        .following(move |key| backends.load().newest_cluster(key).cloned());

    windows::share_budget(parts.pools.window_growth.clone());
    let state = WorkerState::new(
        parts.shared.reader(),
        deadlines.clone(),
        journal,
        parts.pools,
    );
    let pipeline = Pipeline::new(
        state.clone(),
        upstream,
        parts.limiter,
        parts.password_cache,
        parts.providers,
        parts.untrusted_peers,
        parts.spool,
    );
    let worker = Rc::new(Worker {
        pipeline,
        state,
        pace: Pace::default(),
        drain: Drain::default(),
    });
    // This function runs as long as the worker, and must not keep the first snapshot alive.
    drop(snapshot);

    spawn_local(follow_snapshots(worker.clone(), parts.shared.published()));
    let housekeeping = Housekeeping::new(worker.clone());
    spawn_local(async move { deadlines.run(|| housekeeping.tick()).await });

    let serving = async {
        let limit = listen(&worker, parts.commands).await?;
        drain(&worker, limit).await;
        Ok(())
    };
    tokio::select! {
        biased;
        never = shedding::follow(&worker, parts.memory) => match never {},
        served = serving => served,
    }
}

/// Waits for open connections, up to `limit`.
async fn drain(worker: &Rc<Worker>, limit: Duration) {
    worker.drain.start();
    let started = worker.state.deadlines.now();
    while worker.stats().connections.get() > 0
        && worker.state.deadlines.now().since(started) < limit
    {
        tokio::time::sleep(TICK / 4).await;
    }

    worker.state.journal.flush();
    // The runtime drops the remaining requests.
    worker.state.journal.abort_all("shutdown_timeout");
}
