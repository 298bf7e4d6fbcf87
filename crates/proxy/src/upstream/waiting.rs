//! Queues requests while their backend restarts (`wait-for-backend`, ADR 115).
//!
//! Each backend has one queue. While the backend is down, one request leaves the queue every
//! [`PROBE_INTERVAL`] for an ordinary attempt, and returns if that fails. When one has got
//! through, the others follow.

use std::sync::Arc;
use std::time::Duration;

use portcullis_snapshot::backends::clusters::Cluster;
use portcullis_snapshot::backends::clusters::resolution::LiveCluster;
use portcullis_snapshot::backends::endpoint_health::Moment;
use portcullis_snapshot::routing::hosts::RoutePolicy;
use tokio::time::sleep;

use super::error::{RetrySafety, UpstreamError};
use super::pool::PoolProtocol;
use super::replay::Replay;
use super::retries::RetryLimits;
use super::{Admit, Upstream};
use crate::exchange::attempts::AttemptNotes;
use crate::exchange::body_error::RequestBodyError;
use crate::exchange::upload_body::UploadBody;

const PROBE_INTERVAL: Duration = Duration::from_millis(50);
/// The longest pause of a request whose connection was lost.
const MAX_PAUSE: Duration = Duration::from_secs(1);
/// Requests return to a backend in batches, because all at once would overflow its accept queue.
const BATCH: u64 = 32;
const BATCH_INTERVAL: Duration = Duration::from_millis(10);
/// How often a request with an unread body checks that its client is still connected.
const CLIENT_INTERVAL: Duration = Duration::from_secs(1);

impl Upstream {
    /// Like [`Self::live`], but the request may wait for a name that does not resolve.
    pub(super) async fn live_or_wait<'a, B: UploadBody>(
        &self,
        configured: &'a Cluster,
        policy: &RoutePolicy,
        notes: Option<&AttemptNotes>,
        admit: &Admit<'_>,
        body: &Replay<B>,
    ) -> Result<LiveCluster<'a>, UpstreamError> {
        let error = match self.live(configured, policy.connect_timeout, admit).await {
            Ok(live) => return Ok(live),
            Err(error) => error,
        };
        Box::pin(self.wait(configured, policy, notes, admit, body, error)).await
    }

    /// Waits until a request that has failed with `error` may try again, and returns the endpoints
    /// for that attempt. Returns the error if the request may not wait or has run out of time.
    pub(super) async fn wait<'a, B: UploadBody>(
        &self,
        configured: &'a Cluster,
        policy: &RoutePolicy,
        notes: Option<&AttemptNotes>,
        admit: &Admit<'_>,
        body: &Replay<B>,
        mut error: UpstreamError,
    ) -> Result<LiveCluster<'a>, UpstreamError> {
        // Only requests on a route have notes. Mirrors and error pages must not wait. Waiting
        // only helps if a backend restart would explain the error, and if the whole body can still
        // be sent again (`is_possible`).
        while let Some(notes) = notes
            && error.may_be_restart()
            && body.is_possible()
        {
            // The standby is the better use for the last delivery of a request that was dropped.
            let is_delivered = error.retry == RetrySafety::Allowed;
            if is_delivered && notes.has_standby {
                break;
            }

            let elapsed = notes.elapsed();
            let remaining =
                policy
                    .backend_wait
                    .remaining(elapsed, &configured.outage, Moment::now());
            if remaining.is_zero() {
                break;
            }

            let turn = async {
                if is_delivered {
                    self.hold_back(configured, policy, admit, notes).await;
                }
                self.take_turn(configured, &error, elapsed).await;
            };

            // A request that runs out of time is still sent if the port is open.
            notes.set_wait(error.name());
            let may_try = tokio::select! {
                turn = self.deadlines.timeout(remaining, turn) => turn.is_ok() || self.seems_up(configured),
                () = client_disconnects(body) => false,
            };

            // The client has left, so the error is its own rather than the backend's.
            if body.is_abandoned() {
                return Err(RequestBodyError::Closed.into());
            }
            notes.set_wait("");
            if !may_try {
                break;
            }

            let Some(newest) = (self.find_cluster)(&configured.key) else {
                // No route uses the backend any more, so its endpoints stay as they were.
                return self.live(configured, policy.connect_timeout, admit).await;
            };
            match self.live(&newest, policy.connect_timeout, admit).await {
                Ok(LiveCluster::Newer(addresses)) => return Ok(LiveCluster::Newer(addresses)),
                // The cluster has no name to resolve. `Configured` only borrows `newest`, so an
                // owned reference is returned instead.
                Ok(LiveCluster::Configured(_)) => {
                    return Ok(LiveCluster::Newer(Arc::clone(&newest)));
                }
                // The name does not resolve, so the loop decides again with that error.
                Err(unresolved) => error = unresolved,
            }
        }
        Err(error)
    }

    /// Keeps a request that was dropped from using up its deliveries while nothing has changed: the
    /// port stays open, no other request gets a response, and the endpoints are the same.
    async fn hold_back(
        &self,
        configured: &Cluster,
        policy: &RoutePolicy,
        admit: &Admit<'_>,
        notes: &AttemptNotes,
    ) {
        let newest = || (self.find_cluster)(&configured.key);
        let before = newest();
        let cluster = before.as_deref().unwrap_or(configured);

        // If this finds the port closed, attempts are free until it opens again.
        let once = RetryLimits {
            tries: 1,
            ..RetryLimits::default()
        };
        let timeout = policy.connect_timeout;
        _ = self
            .open_stream(cluster, PoolProtocol::Http1, None, timeout, once, admit)
            .await;

        while self.seems_up(configured)
            && !configured.outage.is_over()
            && newest().is_none_or(|newest| newest.endpoints == cluster.endpoints)
        {
            sleep(pause_after(notes.elapsed())).await;
        }
    }

    /// Waits for the request's turn in the backend's queue. Sleeping with the lock held paces the
    /// requests behind it.
    async fn take_turn(&self, configured: &Cluster, error: &UpstreamError, elapsed: Duration) {
        // A working backend may close only this request's handshakes, so they get rarer.
        if error.is_connection_lost() && error.retry == RetrySafety::Safe {
            sleep(pause_after(elapsed)).await;
        }

        let mut released = configured.outage.queue.lock().await;

        // A port forwarder accepts connections for a server that is down, so after a lost connection
        // only a response shows that the server is back.
        let awaits_response = error.is_connection_lost() && !configured.outage.is_over();
        if awaits_response || !self.seems_up(configured) {
            sleep(PROBE_INTERVAL).await;
            return;
        }

        *released += 1;
        if released.is_multiple_of(BATCH) {
            sleep(BATCH_INTERVAL).await;
        }
    }

    /// Whether an endpoint is new, or has accepted the last connection to it.
    fn seems_up(&self, configured: &Cluster) -> bool {
        let newest = (self.find_cluster)(&configured.key);
        let live = newest.as_deref().unwrap_or(configured).live();
        (0..live.endpoints.len())
            .filter_map(|at| live.health(at))
            .any(|health| health.connects.fault().is_none())
    }
}

fn pause_after(elapsed: Duration) -> Duration {
    (elapsed / 4).clamp(PROBE_INTERVAL, MAX_PAUSE)
}

/// Completes when the client disconnects during its upload. The HTTP servers drop a request whose
/// client disconnects, but the HTTP/1 server notices that only after the body.
async fn client_disconnects<B: UploadBody>(body: &Replay<B>) {
    if body.has_arrived() {
        return std::future::pending().await;
    }
    while !body.is_abandoned() {
        sleep(CLIENT_INTERVAL).await;
    }
}
