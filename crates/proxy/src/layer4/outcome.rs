//! Tells an endpoint's health whether a relayed connection works, without knowing its protocol.

use std::sync::Arc;
use std::time::{Duration, Instant};

use portcullis_snapshot::backends::endpoint_health::{EndpointHealth, Moment};

/// Some servers, such as those for logs, never answer. They work if they keep a connection open.
const KEPT_OPEN: Duration = Duration::from_secs(2);

/// What a connection has done so far.
pub struct Progress {
    pub started: Instant,
    pub client_has_sent: bool,
    pub client_has_closed: bool,
    pub backend_has_sent: bool,
    pub backend_has_closed: bool,
    pub is_reset: bool,
}

pub struct Outcome {
    health: Arc<EndpointHealth>,
    /// `None` until it is known. A load balancer's probe sends nothing, and ends like this.
    works: Option<bool>,
}

impl Outcome {
    pub fn new(health: Arc<EndpointHealth>) -> Self {
        Self {
            health,
            works: None,
        }
    }

    pub fn observe(&mut self, progress: &Progress) {
        if self.works.is_some() {
            return;
        }

        self.works = progress.works();
        match self.works {
            Some(true) => self.health.relayed.start_working(),
            Some(false) => self.health.relayed.dropped(Moment::now()),
            None => {}
        }
    }
}

impl Drop for Outcome {
    fn drop(&mut self) {
        if self.works == Some(true) {
            self.health.relayed.end_working(Moment::now());
        }
    }
}

impl Progress {
    fn works(&self) -> Option<bool> {
        if self.backend_has_sent {
            return Some(true);
        }

        // A server that closes with unread data resets the connection.
        let is_dropped = self.backend_has_closed || self.is_reset && self.client_has_sent;
        if is_dropped && !self.client_has_closed {
            return Some(false);
        }

        let is_taken =
            self.client_has_sent && (self.client_has_closed || self.started.elapsed() >= KEPT_OPEN);
        is_taken.then_some(true)
    }
}
