//! Graceful shutdown of a generation.

use std::time::Duration;

use portcullis_net::drain::Closing;
use tokio::time::{Instant, interval};

use super::lingering::{LONG_REQUEST, LingerStep, Lingering};
use crate::app::Control;
use crate::supervisor::link::Messages;
use crate::supervisor::messages::FromGeneration;

/// How often a draining generation reports its number of open connections to the supervisor.
const DRAIN_REPORT: Duration = Duration::from_millis(500);

impl Control {
    /// Whether to keep accepting connections after `SIGTERM`. With `share-ports`, another pod
    /// accepts them.
    pub(crate) fn should_linger(&self) -> bool {
        self.settings.accept_while_draining && !self.settings.share_ports && self.handover.serving
    }

    pub(crate) fn start_lingering(&mut self) {
        if self.handover.lingering.is_some() {
            return;
        }

        tracing::info!("accepting connections until the long requests have ended");
        self.handover.lingering = Some(Lingering::new(Instant::now()));
        self.handover.draining = true;
        self.publish_view();
    }

    /// Takes the next step of lingering. Returns `false` if the ports must close now.
    pub(crate) async fn linger(&mut self) -> bool {
        let Some(lingering) = &mut self.handover.lingering else {
            return false;
        };

        let has_long_request = self.workers.is_any_busy_for(LONG_REQUEST).await;
        let step = lingering.step(
            has_long_request,
            self.settings.worker_shutdown_timeout,
            Instant::now(),
        );

        if step == LingerStep::Retire {
            self.workers.retire_connections();
        }
        step != LingerStep::Close
    }

    /// Drains the connections, while their requests still get new endpoints and lose removed
    /// credentials. The supervisor enforces the timeout.
    pub(crate) async fn drain(&mut self, closing: Closing, supervisor: &Messages) {
        tracing::info!(
            generation = self.handover.generation,
            "draining connections"
        );
        self.handover.draining = true;

        // The stored state belongs to the next generation from here on.
        self.inputs.stop_caching.send_replace(());
        self.certificates.stapler.stop();
        self.certificates.fallbacks.stop();

        // `Closing::All` means that no generation follows. Unless `share-ports` is set, this
        // process is then alone on the admin port.
        if closing == Closing::All && !self.settings.share_ports {
            // The admin port reports the drain until it is over.
            self.publish_view();
        } else {
            // Another generation or pod shares the port, and probes for it must not be answered by
            // a draining process.
            self.reporting.admin.stop();
        }

        let mut stopped = std::pin::pin!(self.stop_all(closing));
        let mut reports = interval(DRAIN_REPORT);
        let mut is_orphan = false;
        loop {
            tokio::select! {
                () = &mut stopped => break,
                // Without a supervisor, the gateway counts as stopped, and its next start needs the
                // admin port.
                message = supervisor.next(), if !is_orphan => {
                    is_orphan = message.is_none();
                    if is_orphan {
                        self.reporting.admin.stop();
                    }
                }
                _ = reports.tick() => self.report_connections(),
                Some(batch) = self.inputs.batches.recv() => self.publish_while_draining(batch),
                Some(review) = self.ports.webhook.next() => {
                    self.ports.webhook.review(review, &mut self.config, &self.settings);
                }
            }
        }

        self.report_connections();
        self.reporting.admin.drain().await;
    }

    /// Reports the number of open connections, which the supervisor shows in its status.
    fn report_connections(&self) {
        let workers = self.workers.stats.iter();
        let connections = workers.map(|worker| worker.connections.get()).sum();
        self.handover
            .link
            .send(&FromGeneration::Draining { connections });
    }

    /// Stops the workers and the background tasks that write. The result completes when all have
    /// ended.
    fn stop_all(&mut self, closing: Closing) -> impl Future<Output = ()> + use<> {
        // If all ports close, no generation follows. Only then may the Ingress status be cleared.
        let is_last_generation = closing == Closing::All;

        // With `accept-while-draining`, the ports have stayed open for a while after `SIGTERM`
        // (lingering). That time counts against `worker-shutdown-timeout`.
        let lingered = self
            .handover
            .lingering
            .as_ref()
            .map(Lingering::elapsed)
            .unwrap_or_default();
        let time_left = self
            .settings
            .worker_shutdown_timeout
            .saturating_sub(lingered);

        let issuers = std::mem::take(&mut self.certificates.issuers);
        let webhook = self.ports.webhook.drain();
        let ca = self.certificates.ca.take();
        let ca = async move {
            if let Some(ca) = ca {
                ca.end().await;
            }
        };
        let cluster = self.cluster.take();
        let cluster = async move {
            if let Some(cluster) = cluster {
                cluster.outbox.end(is_last_generation).await;
            }
        };
        let workers = self.workers.drain(closing, time_left);

        // They stop in parallel, so that an unresponsive API server does not delay the workers.
        async move {
            tokio::join!(webhook, ca, cluster, issuers.stop(), workers);
        }
    }
}
