//! Exchanges shared rate limit counts with the rate limit server, on a dedicated thread
//! (`docs/adr/0062-shared-rate-limits.md`). Workers never wait for it.

mod connection;
mod error;
mod node;

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use portcullis_base::clock::{self, Timestamp};
use portcullis_base::counter::Counter;
use portcullis_snapshot::access::limit_server::{ConfiguredServer, LimitServer};
use tokio::sync::{oneshot, watch};
use tokio::time::timeout;

use self::connection::LimitServerConnection;
use self::error::ServerError;
use self::node::NodeAddress;
use crate::exchange::limiter::Limiter;
use crate::exchange::limiter::pending::UsageBatch;

/// The pause between two batches.
const PAUSE: Duration = Duration::from_millis(100);
/// The pause between two attempts to connect, and between two checks of the server while there is
/// nothing to count.
const LONG_PAUSE: Duration = Duration::from_secs(1);
/// How long the last batch may delay the exit.
const LAST_BATCH: Duration = Duration::from_secs(1);

/// Whether the last exchange with the server succeeded.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum LimitServerHealth {
    /// There is no server, or no result yet.
    #[default]
    Unknown,
    Up,
    Down {
        message: String,
        since: Timestamp,
    },
}

/// The state of the exchange. A request counts once for each of its shared limits.
#[derive(Default)]
pub struct SharingStatus {
    pub health: watch::Sender<LimitServerHealth>,
    pub shared: Counter,
    /// Requests in batches whose exchange failed.
    pub failed: Counter,
    /// Requests that were left out because their batch was full.
    pub overflow: Counter,
}

/// The control loop's handle to the thread that shares the counts.
#[derive(Default)]
pub struct LimitSharing {
    pub status: Arc<SharingStatus>,
    server: watch::Sender<ConfiguredServer>,
    /// Set once the thread has started. Resolves when the thread exits.
    thread: Option<oneshot::Receiver<()>>,
}

impl LimitSharing {
    /// Switches to `server`. The first configured server starts the thread, which
    /// keeps using that call's `limiter`.
    ///
    /// # Errors
    /// The thread could not be started.
    pub fn configure(
        &mut self,
        limiter: &Arc<Limiter>,
        server: &ConfiguredServer,
    ) -> io::Result<()> {
        if *self.server.borrow() != *server {
            self.server.send_replace(server.clone());
        }

        if self.thread.is_none() && *server != ConfiguredServer::None {
            let task = SharingTask {
                limiter: limiter.clone(),
                status: self.status.clone(),
                servers: self.server.subscribe(),
            };
            self.thread = Some(task.start()?);
        }

        limiter
            .pending
            .set_enabled(matches!(server, ConfiguredServer::Usable(_)));
        Ok(())
    }

    /// Sends the last counts.
    pub async fn finish(self) {
        drop(self.server);
        if let Some(ended) = self.thread {
            _ = timeout(LAST_BATCH, ended).await;
        }
    }
}

struct SharingTask {
    limiter: Arc<Limiter>,
    status: Arc<SharingStatus>,
    servers: watch::Receiver<ConfiguredServer>,
}

impl SharingTask {
    fn start(self) -> io::Result<oneshot::Receiver<()>> {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?;
        let (running, ended) = oneshot::channel();
        std::thread::Builder::new()
            .name("limit-sharing".into())
            .spawn(move || {
                runtime.block_on(self.run());
                _ = running.send(());
            })?;
        Ok(ended)
    }

    /// Follows the configured server until the `LimitSharing` handle is dropped.
    async fn run(mut self) {
        loop {
            let configured = self.servers.borrow_and_update().clone();
            let changed = match configured {
                ConfiguredServer::Usable(server) => self.follow(&server).await,
                ConfiguredServer::UnusableSecret(name) => {
                    self.report_outage(format!(
                        "Secret {name} of rate-limit-server-secret cannot be used"
                    ));
                    self.servers.changed().await
                }
                ConfiguredServer::None => {
                    self.status.health.send_replace(LimitServerHealth::Unknown);
                    self.servers.changed().await
                }
            };
            if changed.is_err() {
                return;
            }
        }
    }

    /// Sends batches to `server` until the configuration changes or its sender is dropped.
    async fn follow(&mut self, server: &Arc<LimitServer>) -> Result<(), watch::error::RecvError> {
        let mut connection = None;
        let mut peers = Vec::new();
        let mut checked = Instant::now();
        loop {
            let batch = self.limiter.pending.take();

            // An empty batch is sent only to connect, or as a periodic health check.
            if connection.is_none()
                || !batch.namespaces.is_empty()
                || checked.elapsed() >= LONG_PAUSE
            {
                connection = self.send(server, connection, &mut peers, &batch).await;
                checked = Instant::now();
            }

            // Without a connection, the server is down, so the next attempt waits longer.
            let pause = if connection.is_some() {
                PAUSE
            } else {
                LONG_PAUSE
            };
            if let Ok(changed) = timeout(pause, self.servers.changed()).await {
                // The old server still receives the counts from the last pause.
                if connection.is_some() {
                    self.send(server, connection, &mut peers, &self.limiter.pending.take())
                        .await;
                }
                return changed;
            }
        }
    }

    /// Sends `batch`, connecting first if necessary, and updates the health of the server.
    ///
    /// Returns the connection unless it failed. A batch is never sent again: the server may have
    /// counted it, and after an outage clients would have to pay back all that the replicas have
    /// allowed on their own.
    async fn send(
        &self,
        server: &Arc<LimitServer>,
        connection: Option<LimitServerConnection>,
        peers: &mut Vec<NodeAddress>,
        batch: &UsageBatch,
    ) -> Option<LimitServerConnection> {
        let exchange = async {
            let mut connection = match connection {
                Some(connection) => connection,
                None => LimitServerConnection::open(server, peers, &self.limiter).await?,
            };
            connection.add(batch, &self.limiter).await?;
            Ok::<_, ServerError>(connection)
        };
        let result = timeout(server.timeout, exchange)
            .await
            .unwrap_or(Err(ServerError::Timeout));

        self.status.overflow.add(batch.overflow);
        match &result {
            Ok(_) => {
                self.status.shared.add(batch.requests());

                // Only the change to `Up` is logged, not every batch.
                if *self.status.health.borrow() != LimitServerHealth::Up {
                    tracing::info!(server = %server.url, "sharing rate limits with the other replicas");
                    self.status.health.send_replace(LimitServerHealth::Up);
                }
            }
            Err(error) => {
                self.status.failed.add(batch.requests());
                self.report_outage(format!(
                    "The rate limit server {} is unavailable: {error}",
                    server.url
                ));
            }
        }
        result.ok()
    }

    fn report_outage(&self, cause: String) {
        let message = cause + ". Each instance counts alone, and allows the full rate.";
        self.status.health.send_if_modified(|health| {
            let since = match &*health {
                LimitServerHealth::Down { message: known, .. } if *known == message => {
                    return false;
                }
                LimitServerHealth::Down { since, .. } => *since,
                LimitServerHealth::Unknown | LimitServerHealth::Up => clock::now(),
            };
            *health = LimitServerHealth::Down { message, since };
            true
        });
    }
}
