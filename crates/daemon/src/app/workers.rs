//! Worker threads of the data plane.

use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use anyhow::Context;
use futures_util::future::join_all;
use portcullis_base::diagnostics::{Diagnostic, Reason, Severity};
use portcullis_compile::Compiled;
use portcullis_net::drain::Closing;
use portcullis_net::files::FileLimit;
use portcullis_net::quic::EndpointSocket;
use portcullis_net::scheduler::shorten_time_slice;
use portcullis_proxy::exchange::last_addresses::LastAddresses;
use portcullis_proxy::exchange::limiter::Limiter;
use portcullis_proxy::exchange::password_cache::PasswordCache;
use portcullis_proxy::exchange::providers::IdentityProviders;
use portcullis_proxy::exchange::spool::Spool;
use portcullis_proxy::limit_sharing::{LimitServerHealth, LimitSharing};
use portcullis_proxy::worker::{
    self, ApiServerAddresses, ListenerKind, ProcessPools, WorkerCommand, WorkerListener,
    WorkerParts, meter,
};
use portcullis_snapshot::shared::SharedSnapshot;
use portcullis_telemetry::access_log::AccessLogs;
use portcullis_telemetry::route_stats;
use portcullis_telemetry::untrusted_peers::UntrustedPeers;
use portcullis_telemetry::worker_stats::WorkerStats;
use portcullis_tls::client::{ClientTls, MeshTls};
use tokio::sync::{mpsc, oneshot};

use crate::app::ports::sockets;

/// The control loop's handle to the worker threads, and the state that they share.
pub(crate) struct WorkerPool {
    /// Each worker's sockets. Empty once the workers have started.
    listeners: Vec<Vec<WorkerListener>>,
    pub shared: SharedSnapshot,
    pub mesh_tls: MeshTls,
    /// Set in a cluster, before the workers start.
    pub api_server: Option<Arc<ApiServerAddresses>>,
    pub stats: Vec<Arc<WorkerStats>>,
    pub access_logs: Arc<AccessLogs>,
    /// Restored from the previous generation before the workers start.
    pub limiter: Arc<Limiter>,
    pub limit_sharing: LimitSharing,
    pub password_cache: Arc<PasswordCache>,
    pub last_addresses: Arc<LastAddresses>,
    pub providers: Arc<IdentityProviders>,
    pub untrusted_peers: Arc<UntrustedPeers>,
    threads: Vec<JoinHandle<()>>,
    commands: Vec<mpsc::UnboundedSender<WorkerCommand>>,
    /// Receives the names of workers that exited.
    pub ended: mpsc::UnboundedReceiver<String>,
    end: mpsc::UnboundedSender<String>,
}

impl WorkerPool {
    /// Prepares one worker for each list of `listeners`. None runs before [`Self::start`].
    pub fn new(
        listeners: Vec<Vec<WorkerListener>>,
        shared: SharedSnapshot,
        mesh_tls: MeshTls,
    ) -> anyhow::Result<Self> {
        let (end, ended) = mpsc::unbounded_channel();
        Ok(Self {
            stats: listeners.iter().map(|_| Arc::default()).collect(),
            listeners,
            shared,
            mesh_tls,
            api_server: None,
            access_logs: Arc::new(AccessLogs::standard()?),
            limiter: Arc::default(),
            limit_sharing: LimitSharing::default(),
            password_cache: Arc::default(),
            last_addresses: Arc::default(),
            providers: Arc::default(),
            untrusted_peers: Arc::default(),
            threads: Vec::new(),
            commands: Vec::new(),
            ended,
            end,
        })
    }

    pub fn is_running(&self) -> bool {
        !self.threads.is_empty()
    }

    /// Starts listening, and spawns the worker threads. Later calls do nothing. `quic` has, for
    /// each address, one socket per worker.
    pub fn start(&mut self, mut quic: Vec<Vec<EndpointSocket>>) -> anyhow::Result<()> {
        // The first call takes the listeners.
        if self.listeners.is_empty() {
            return Ok(());
        }

        let memory = meter::start(self.shared.clone(), self.stats.clone())?;
        let files = FileLimit::of_process().of_worker(self.stats.len());
        let pools = ProcessPools::new(files, self.stats.len());

        // All sockets listen before the first worker starts, so that connections to any of them are
        // accepted soon.
        for listeners in &self.listeners {
            sockets::start(listeners)?;
        }

        let spool = Arc::new(Spool::default());
        for (index, (listeners, stats)) in self.listeners.drain(..).zip(&self.stats).enumerate() {
            let (sender, commands) = mpsc::unbounded_channel();
            for listener in listeners {
                // Fails only if the receiver is gone.
                let _ = sender.send(WorkerCommand::Listen(listener));
            }

            // Each worker takes one socket for every HTTP/3 address.
            for socket in quic.iter_mut().filter_map(Vec::pop) {
                let _ = sender.send(WorkerCommand::ListenQuic(socket, self.shared.clone()));
            }
            self.commands.push(sender);

            let parts = WorkerParts {
                commands,
                shared: self.shared.clone(),
                stats: stats.clone(),
                access_log: self.access_logs.for_worker(),
                files,
                pools: pools.clone(),
                memory: memory.clone(),
                limiter: self.limiter.clone(),
                password_cache: self.password_cache.clone(),
                last_addresses: self.last_addresses.clone(),
                providers: self.providers.clone(),
                untrusted_peers: self.untrusted_peers.clone(),
                spool: spool.clone(),
                // As in ingress-nginx, backend certificates are only verified if an annotation
                // requires it.
                upstream_tls: ClientTls::unverified(),
                mesh_tls: self.mesh_tls.clone(),
                api_server: self.api_server.clone(),
            };

            let name = format!("worker-{index}");
            let exit_notice = ExitNotice {
                name: name.clone(),
                sender: self.end.clone(),
            };
            let thread = thread::Builder::new().name(name).spawn(move || {
                route_stats::set_worker(index);
                if let Err(error) = shorten_time_slice() {
                    tracing::debug!(%error, "cannot shorten the worker's time slice");
                }
                if let Err(error) = worker::run(parts) {
                    tracing::error!(%error, worker = exit_notice.name, "worker failed");
                }

                // Dropping the notice reports the exit to the control loop, even after a panic.
                drop(exit_notice);
            });
            let failure =
                "cannot start a worker thread (lower the workers setting, or allow more processes)";
            self.threads.push(thread.context(failure)?);
        }
        Ok(())
    }

    /// Shares rate limits with other replicas, if the settings name a server. The previous
    /// generation's limiter must be restored first.
    pub fn share_limits(&mut self, compiled: &Compiled) {
        if let Err(error) = self
            .limit_sharing
            .configure(&self.limiter, &compiled.limit_server)
        {
            tracing::error!(
                %error,
                "cannot start the thread for shared rate limits: this instance counts alone"
            );
        }
    }

    pub fn limit_server_outage(&self) -> Option<Diagnostic> {
        let health = self.limit_sharing.status.health.borrow().clone();
        let LimitServerHealth::Down { message, .. } = health else {
            return None;
        };

        Some(Diagnostic::general(
            Severity::Warning,
            "rate-limit-server",
            Reason::LimitServerUnavailable,
            message,
        ))
    }

    /// Starts accepting connections from additional sockets.
    pub fn add(&mut self, sockets: Vec<TcpListener>, kind: ListenerKind) -> anyhow::Result<()> {
        let distributed = sockets::distribute(sockets, self.stats.len())?;
        let distributed = distributed.into_iter().map(|sockets| {
            sockets
                .into_iter()
                .map(|socket| WorkerListener { socket, kind })
                .collect::<Vec<_>>()
        });

        // Until the workers start, the sockets wait with the others, because they must not listen
        // yet.
        if !self.is_running() {
            for (listeners, more) in self.listeners.iter_mut().zip(distributed) {
                listeners.extend(more);
            }
            return Ok(());
        }

        for (commands, listeners) in self.commands.iter().zip(distributed) {
            sockets::start(&listeners)?;
            for listener in listeners {
                // Fails if the worker has exited.
                let _ = commands.send(WorkerCommand::Listen(listener));
            }
        }
        Ok(())
    }

    /// Stops accepting connections at `address`.
    pub fn close(&mut self, address: SocketAddr) {
        let is_other =
            |listener: &WorkerListener| listener.socket.local_addr().ok() != Some(address);
        for listeners in &mut self.listeners {
            listeners.retain(is_other);
        }
        self.broadcast(|| WorkerCommand::Close(address));
    }

    /// Serves the UDP service of `port`, with one socket for each worker.
    pub fn add_udp(&self, sockets: Vec<UdpSocket>, port: u16) {
        for (commands, socket) in self.commands.iter().zip(sockets) {
            let _ = commands.send(WorkerCommand::ListenUdp(socket, port));
        }
    }

    pub fn close_udp(&self, address: SocketAddr) {
        self.broadcast(|| WorkerCommand::CloseUdp(address));
    }

    /// Whether a connection has been busy for `time`.
    pub async fn is_any_busy_for(&self, time: Duration) -> bool {
        let replies = self.commands.iter().map(|commands| {
            let (reply, replied) = oneshot::channel();
            let _ = commands.send(WorkerCommand::FindBusy(time, reply));
            replied
        });
        join_all(replies).await.contains(&Ok(true))
    }

    pub fn retire_connections(&self) {
        self.broadcast(|| WorkerCommand::Retire);
    }

    fn broadcast(&self, command: impl Fn() -> WorkerCommand) {
        for commands in &self.commands {
            // Fails if the worker has exited.
            let _ = commands.send(command());
        }
    }

    /// Stops all workers. Connections get at most `limit` to finish. The result completes when the
    /// workers have exited and their log lines are written.
    pub fn drain(&mut self, closing: Closing, limit: Duration) -> impl Future<Output = ()> + use<> {
        self.broadcast(|| WorkerCommand::Drain(closing.clone(), limit));
        let running = self.threads.len();
        let mut ended = std::mem::replace(&mut self.ended, mpsc::unbounded_channel().1);
        let logs = self.access_logs.clone();

        async move {
            for _ in 0..running {
                ended.recv().await;
            }
            // Fails only if the runtime is shutting down.
            let _ = tokio::task::spawn_blocking(move || logs.finish()).await;
        }
    }
}

/// Reports the exit of a worker on drop, even after a panic.
struct ExitNotice {
    name: String,
    sender: mpsc::UnboundedSender<String>,
}

impl Drop for ExitNotice {
    fn drop(&mut self) {
        // Fails if the process is exiting.
        let _ = self.sender.send(std::mem::take(&mut self.name));
    }
}
