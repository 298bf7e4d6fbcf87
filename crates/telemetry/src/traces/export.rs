//! The queue of finished spans and the task that exports it. Workers never wait: a full queue drops spans.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use portcullis_base::causes::with_causes;
use portcullis_settings::Settings;
use prometheus_client::metrics::counter::Counter;
use tokio::sync::{Notify, mpsc, watch};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::collector::Collector;
use super::otlp::{ExportRequest, KeyValue, Span};

const RETRY_DELAY: Duration = Duration::from_secs(1);
const FLUSH_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub struct SpanQueue {
    sender: mpsc::UnboundedSender<Span>,
    /// Bounds the channel, with a limit that can change.
    length: AtomicUsize,
    has_batch: Notify,
    stopping: CancellationToken,
    pub exported: Counter,
    pub dropped: Counter,
}

struct Exporter {
    queue: Arc<SpanQueue>,
    spans: mpsc::UnboundedReceiver<Span>,
    settings: watch::Receiver<Arc<Settings>>,
    instance: String,
    collector: Collector,
    is_failing: bool,
}

impl SpanQueue {
    /// Starts the exporter on the local runtime. `instance` names this replica.
    pub fn start(settings: watch::Receiver<Arc<Settings>>, instance: String) -> Arc<Self> {
        let (sender, spans) = mpsc::unbounded_channel();
        let (length, has_batch, stopping, exported, dropped) = Default::default();
        let queue = Arc::new(Self { sender, length, has_batch, stopping, exported, dropped });
        let collector = Collector::default();
        let exporter =
            Exporter { queue: queue.clone(), spans, settings, instance, collector, is_failing: false };
        tokio::task::spawn_local(exporter.run());
        queue
    }

    pub fn push(&self, span: Span, settings: &Settings) {
        let length = self.length.fetch_add(1, Ordering::Relaxed) + 1;
        if length > settings.otel_max_queuesize || self.sender.send(span).is_err() {
            self.length.fetch_sub(1, Ordering::Relaxed);
            self.dropped.inc();
        } else if length == batch_size(settings) {
            self.has_batch.notify_one();
        }
    }

    /// Exports the remaining spans and stops the exporter.
    pub async fn flush(&self) {
        self.stopping.cancel();
        let _ = timeout(FLUSH_TIMEOUT, self.sender.closed()).await;
    }
}

fn batch_size(settings: &Settings) -> usize {
    settings.otel_max_export_batch_size.min(settings.otel_max_queuesize)
}

impl Exporter {
    async fn run(mut self) {
        while let Some(batch) = self.next_batch().await {
            let count = batch.len() as u64;
            let outcome = self.export(batch).await;
            match (&outcome, self.is_failing) {
                (Err(error), false) => tracing::warn!(
                    error = with_causes(error),
                    "cannot export spans: check otlp-collector-host and otlp-collector-port"
                ),
                (Ok(()), true) => tracing::info!("spans are exported again"),
                _ => {}
            }
            self.is_failing = outcome.is_err();
            let counter = if self.is_failing { &self.queue.dropped } else { &self.queue.exported };
            counter.inc_by(count);
        }
    }

    async fn next_batch(&mut self) -> Option<Vec<Span>> {
        let first = tokio::select! {
            biased;
            span = self.spans.recv() => span?,
            () = self.queue.stopping.cancelled() => self.spans.try_recv().ok()?,
        };
        let settings = self.settings.borrow().clone();
        let size = batch_size(&settings);
        if self.queue.length.load(Ordering::Relaxed) < size {
            tokio::select! {
                () = self.queue.has_batch.notified() => {}
                () = self.queue.stopping.cancelled() => {}
                () = sleep(Duration::from_millis(settings.otel_schedule_delay_millis.into())) => {}
            }
        }
        let others = std::iter::from_fn(|| self.spans.try_recv().ok());
        let batch: Vec<_> = [first].into_iter().chain(others).take(size).collect();
        self.queue.length.fetch_sub(batch.len(), Ordering::Relaxed);
        Some(batch)
    }

    /// Retries once, because collectors close connections when they restart.
    async fn export(&mut self, spans: Vec<Span>) -> anyhow::Result<()> {
        let settings = self.settings.borrow().clone();
        let Some(host) = &settings.otlp_collector_host else { anyhow::bail!("no collector is set") };
        let authority = format!("{host}:{}", settings.otlp_collector_port);
        let resource = vec![
            KeyValue::text("service.name", &settings.otel_service_name),
            KeyValue::text("service.version", env!("CARGO_PKG_VERSION")),
            KeyValue::text("service.instance.id", &self.instance),
        ];
        let request = ExportRequest::new(resource, spans);
        if self.collector.export(&authority, &request).await.is_ok() {
            return Ok(());
        }
        sleep(RETRY_DELAY).await;
        self.collector.export(&authority, &request).await.map_err(|error| error.context(authority))
    }
}
