//! Graceful shutdown of a generation.

use std::time::Duration;

use portcullis_net::drain::Closing;

use super::{Control, webhook};
use crate::supervisor::messages::FromGeneration;

/// Interval of reporting the open connections to the supervisor.
const DRAIN_REPORT: Duration = Duration::from_millis(500);

impl Control {
    /// Drains the connections. The supervisor enforces the timeout.
    pub(super) async fn drain(&mut self, closing: Closing) {
        tracing::info!(generation = self.handover.generation, "draining connections");
        self.handover.draining = true;
        // Nothing is compiled any more, and the next generation writes the on-disk cache.
        if let Some(source) = self.source_task.take() {
            source.abort();
        }
        let last = closing == Closing::All;
        if last {
            // The admin port reports the drain until it is over.
            self.publish_view();
        } else {
            // The gateway stays ready, so probes that still reach this generation must succeed.
            self.admin.stop();
        }
        let (ca, cluster) = (self.ca.take(), self.cluster.take());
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
            tokio::join!(reviews, ca_ended, cluster_ended, issuers.stop(), self.workers.drain(closing));
            self.admin.drain().await;
        });
        loop {
            link.send(&FromGeneration::Draining { connections: connections() });
            if tokio::time::timeout(DRAIN_REPORT, &mut drained).await.is_ok() {
                return;
            }
        }
    }
}
