//! Graceful shutdown of a generation.

use std::time::Duration;

use portcullis_net::drain::Closing;
use tokio::time::Instant;

use super::lingering::{LONG, Lingering, Step};
use crate::app::Control;
use crate::app::ports::webhook;
use crate::supervisor::messages::FromGeneration;

/// Interval of reporting the open connections to the supervisor.
const DRAIN_REPORT: Duration = Duration::from_millis(500);

impl Control {
    /// Returns `false` if the ports must close now.
    pub(crate) fn start_lingering(&mut self) -> bool {
        let lingers = self.settings.accept_while_draining
            && !self.settings.share_ports
            && self.handover.serving;
        if lingers && self.lingering.is_none() {
            tracing::info!("accepting connections until the long requests have ended");
            (self.lingering, self.handover.draining) = (Some(Lingering::new(Instant::now())), true);
            self.publish_view();
        }
        lingers
    }

    /// Returns `false` if the ports must close now.
    pub(crate) async fn linger(&mut self) -> bool {
        let Some(lingering) = &mut self.lingering else {
            return false;
        };
        let has_long_request = self.workers.is_any_busy_for(LONG).await;
        let step = lingering.step(
            has_long_request,
            self.settings.worker_shutdown_timeout,
            Instant::now(),
        );
        if step == Step::Retire {
            self.workers.retire_connections();
        }
        step != Step::Close
    }

    /// Drains the connections. The supervisor enforces the timeout.
    pub(crate) async fn drain(&mut self, closing: Closing) {
        tracing::info!(
            generation = self.handover.generation,
            "draining connections"
        );
        self.handover.draining = true;
        // Nothing is compiled any more, and the next generation writes the on-disk cache.
        if let Some(source) = self.source_task.take() {
            source.abort();
        }
        let last = closing == Closing::All;
        if last && !self.settings.share_ports {
            // The admin port reports the drain until it is over.
            self.publish_view();
        } else {
            // Another generation or pod has the port, and its probes must not fail here.
            self.admin.stop();
        }
        let spent = self
            .lingering
            .as_ref()
            .map(Lingering::elapsed)
            .unwrap_or_default();
        let limit = self.settings.worker_shutdown_timeout.saturating_sub(spent);
        let ca = self.ca.take();
        let cluster = self.cluster.take();
        let issuers = std::mem::take(&mut self.issuers);
        let stats = self.workers.stats.clone();
        let connections = || stats.iter().map(|worker| worker.connections.get()).sum();
        let link = &self.handover.link;
        let reviews = self.webhook.drain(|review| {
            webhook::answer(review, &mut self.store, &self.compiled, &self.settings);
        });
        let ca_ended = async {
            if let Some(ca) = ca {
                ca.end().await;
            }
        };
        let cluster_ended = async {
            if let Some(cluster) = cluster {
                cluster.outbox.end(last).await;
            }
        };
        let mut drained = std::pin::pin!(async {
            // In parallel: an unresponsive API server must not delay draining.
            tokio::join!(
                reviews,
                ca_ended,
                cluster_ended,
                issuers.stop(),
                self.workers.drain(closing, limit)
            );
            self.admin.drain().await;
        });
        loop {
            link.send(&FromGeneration::Draining {
                connections: connections(),
            });
            if tokio::time::timeout(DRAIN_REPORT, &mut drained)
                .await
                .is_ok()
            {
                return;
            }
        }
    }
}
