//! Infers endpoint health from a relayed connection, without knowing its protocol.

use std::sync::Arc;
use std::time::{Duration, Instant};

use portcullis_base::clock;
use portcullis_snapshot::backends::endpoint_health::{EndpointHealth, Moment};

/// Some servers, such as log collectors, never respond. They count as working if they keep a
/// connection open for this long.
const KEPT_OPEN: Duration = Duration::from_secs(2);

/// The events on a connection so far.
pub struct RelayProgress {
    pub started: Instant,
    pub client_has_sent: bool,
    pub client_has_closed: bool,
    pub backend_has_sent: bool,
    pub backend_has_closed: bool,
    pub is_reset: bool,
}

/// Reports to an endpoint's health state whether one connection worked.
pub struct RelayOutcome {
    health: Arc<EndpointHealth>,
    state: RelayState,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum RelayState {
    /// There is no evidence either way. A load balancer's probe sends nothing, and ends in this
    /// state.
    Unknown,
    Working,
    Dropped,
}

impl RelayOutcome {
    pub fn new(health: Arc<EndpointHealth>) -> Self {
        Self {
            health,
            state: RelayState::Unknown,
        }
    }

    pub fn observe(&mut self, progress: &RelayProgress) {
        if self.state == RelayState::Working {
            return;
        }

        self.state = self.state.after(progress);
        if self.state == RelayState::Working {
            self.health.relayed.start_working();
        }
    }
}

impl Drop for RelayOutcome {
    fn drop(&mut self) {
        match self.state {
            RelayState::Working => self.health.relayed.end_working(Moment::now()),
            RelayState::Dropped => {
                self.health.relayed.dropped(Moment::now());
                self.health.set_last_failed(clock::now());
            }
            RelayState::Unknown => {}
        }
    }
}

impl RelayState {
    /// Returns the state that `progress` implies.
    fn after(self, progress: &RelayProgress) -> Self {
        if progress.backend_has_sent {
            return Self::Working;
        }

        // Before any data is sent, only a backend that closes first shows a failure.
        if !progress.client_has_sent {
            let has_closed_first = progress.backend_has_closed && !progress.client_has_closed;
            return if has_closed_first {
                Self::Dropped
            } else {
                self
            };
        }

        // A server that closes with unread data resets the connection. After a clean close, it may
        // have accepted a message that needs no response.
        if progress.is_reset {
            return Self::Dropped;
        }
        let is_taken = progress.client_has_closed || progress.started.elapsed() >= KEPT_OPEN;
        if is_taken && !progress.backend_has_closed {
            Self::Working
        } else {
            Self::Unknown
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dropped_only_if_backend_accepts_nothing() {
        for (events, expected) in [
            (&["close", "client close"][..], RelayState::Dropped),
            (&["request", "reset"], RelayState::Dropped),
            (&["client close", "close"], RelayState::Unknown),
            (&["reset"], RelayState::Unknown),
            (&["request", "close", "client close"], RelayState::Unknown),
            (&["close", "request", "client close"], RelayState::Unknown),
            (&["request", "client close", "close"], RelayState::Working),
            (&["request", "answer", "reset"], RelayState::Working),
        ] {
            let mut outcome = RelayOutcome::new(Arc::default());
            for end in 0..events.len() {
                let has = |event| events[..=end].contains(&event);
                outcome.observe(&RelayProgress {
                    started: Instant::now(),
                    client_has_sent: has("request"),
                    client_has_closed: has("client close"),
                    backend_has_sent: has("answer"),
                    backend_has_closed: has("close"),
                    is_reset: has("reset"),
                });
            }
            assert_eq!(outcome.state, expected, "{events:?}");
        }
    }
}
