//! The gRPC method. The caller authenticates each node before it passes a call on.

use std::sync::Arc;
use std::time::Duration;

use http::header::CONTENT_TYPE;
use http::{HeaderValue, Response};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;
use tonic::body::Body;
use tonic::{Code, Status};

use crate::nodes::{MAX_STREAMS_PER_NODE, NodeRegistry, NodeState};
use crate::session::{MAX_REASON_LENGTH, TableReceiver, XdsSession};
use crate::subscription::only_ztunnel;
use crate::table::{Name, Table};
use crate::wire::{QueuedMessage, RequestReader, XdsResponseBody};

const PACKAGE: &str = "/envoy.service.";
const METHOD: &str =
    "/envoy.service.discovery.v3.AggregatedDiscoveryService/DeltaAggregatedResources";

/// Streams end after a random time in this range, in seconds. The node then proves its identity
/// again, and the nodes spread over new replicas.
const LIFETIME: std::ops::Range<u64> = 25 * 60..35 * 60;

/// A refusal is reported for this long. ztunnel retries several times meanwhile.
const REFUSAL_LIFETIME: Duration = Duration::from_secs(60);

/// Publishes tables to a [`XdsServer`]. `None` ends all streams and refuses new ones, so that the nodes
/// keep what they have, or try another replica.
pub type TableSender = watch::Sender<Option<Arc<Table>>>;

/// The delta xDS server. Clones share the table and the list of nodes.
#[derive(Clone, Debug)]
pub struct XdsServer {
    tables: TableReceiver,
    nodes: NodeRegistry,
    refusal: Arc<Mutex<Option<(String, Instant)>>>,
}

impl XdsServer {
    pub fn new(tables: &TableSender) -> Self {
        Self {
            tables: tables.subscribe(),
            nodes: NodeRegistry::default(),
            refusal: Arc::default(),
        }
    }

    /// Returns whether `path` is a method of any xDS service.
    pub fn is_for_xds(path: &str) -> bool {
        path.starts_with(PACKAGE)
    }

    /// Refuses the methods that other proxies use.
    pub fn check_method(path: &str) -> Result<(), Status> {
        if path == METHOD {
            Ok(())
        } else {
            Err(only_ztunnel())
        }
    }

    /// Returns the state of each open stream.
    pub fn nodes(&self) -> Vec<NodeState> {
        self.nodes.all()
    }

    /// Records why the caller has refused a client. Any client can cause a refusal, so the reason
    /// is truncated, and is replaced at most twice per `REFUSAL_LIFETIME`.
    pub fn record_refusal(&self, status: &Status) {
        let mut refusal = self.refusal.lock();
        if refusal
            .as_ref()
            .is_none_or(|(_, time)| time.elapsed() >= REFUSAL_LIFETIME / 2)
        {
            let reason = status.message().chars().take(MAX_REASON_LENGTH).collect();
            *refusal = Some((reason, Instant::now()));
        }
    }

    /// Returns the reason for a recent refusal.
    pub fn refusal(&self) -> Option<String> {
        let refusal = self.refusal.lock();
        let (reason, time) = refusal.as_ref()?;
        (time.elapsed() < REFUSAL_LIFETIME).then(|| reason.clone())
    }

    /// Starts the stream of `node` in a new task. It ends with OK when `closing` completes, after
    /// which ztunnel reconnects without a delay.
    pub fn call(
        &self,
        node: Name,
        requests: Body,
        closing: impl Future<Output = ()> + Send + 'static,
    ) -> Result<Response<Body>, Status> {
        let Some(registration) = self.nodes.register(node.clone()) else {
            let message = format!("the node {node} already has {MAX_STREAMS_PER_NODE} streams");
            return Err(Status::resource_exhausted(message));
        };

        let (responses, body) = XdsResponseBody::channel();
        let requests = RequestReader::new(requests);
        let session = XdsSession::new(node.clone(), requests, responses.clone(), registration);
        let tables = self.tables.clone();
        tokio::spawn(async move {
            tracing::info!(%node, "ztunnel connected");
            let status = tokio::select! {
                Err(status) = session.run(tables) => status,
                () = closing => Status::ok(""),
                // A limited lifetime makes the node authenticate again, and spreads nodes over new
                // replicas.
                () = tokio::time::sleep(Duration::from_secs(fastrand::u64(LIFETIME))) => Status::ok(""),
            };

            if status.code() == Code::Ok {
                tracing::info!(%node, "ztunnel disconnected");
            } else {
                tracing::warn!(%node, reason = status.message(), "xDS stream ended");
            }
            // This fails if the node has disconnected.
            let _ = responses.send(QueuedMessage::End(status));
        });

        let mut response = Response::new(Body::new(body));
        let grpc = HeaderValue::from_static("application/grpc");
        response.headers_mut().insert(CONTENT_TYPE, grpc);
        Ok(response)
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_refusal_is_short_changes_rarely_and_expires() {
        let server = XdsServer::new(&TableSender::new(None));
        server.record_refusal(&Status::unauthenticated("ü".repeat(1000)));
        server.record_refusal(&Status::unauthenticated("second"));
        assert_eq!(server.refusal(), Some("ü".repeat(MAX_REASON_LENGTH)));

        sleep(REFUSAL_LIFETIME / 2).await;
        server.record_refusal(&Status::unauthenticated("third"));
        assert_eq!(server.refusal().as_deref(), Some("third"));

        sleep(REFUSAL_LIFETIME).await;
        assert_eq!(server.refusal(), None);
    }
}
