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
    state: State,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum State {
    /// A load balancer's probe sends nothing, and ends like this.
    Unknown,
    Working,
    Dropped,
}

impl Outcome {
    pub fn new(health: Arc<EndpointHealth>) -> Self {
        Self {
            health,
            state: State::Unknown,
        }
    }

    pub fn observe(&mut self, progress: &Progress) {
        if self.state == State::Working {
            return;
        }

        self.state = self.state.after(progress);
        if self.state == State::Working {
            self.health.relayed.start_working();
        }
    }
}

impl Drop for Outcome {
    fn drop(&mut self) {
        match self.state {
            State::Working => self.health.relayed.end_working(Moment::now()),
            State::Dropped => self.health.relayed.dropped(Moment::now()),
            State::Unknown => {}
        }
    }
}

impl State {
    fn after(self, progress: &Progress) -> Self {
        if progress.backend_has_sent {
            return Self::Working;
        }

        if !progress.client_has_sent {
            let has_closed_first = progress.backend_has_closed && !progress.client_has_closed;
            return if has_closed_first {
                Self::Dropped
            } else {
                self
            };
        }

        // A server that closes with unread data resets the connection. After an orderly close, it may
        // have taken a message that needs no answer.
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
    fn only_a_backend_that_takes_nothing_drops_a_connection() {
        for (events, expected) in [
            (&["close", "client close"][..], State::Dropped),
            (&["request", "reset"], State::Dropped),
            (&["client close", "close"], State::Unknown),
            (&["reset"], State::Unknown),
            (&["request", "close", "client close"], State::Unknown),
            (&["close", "request", "client close"], State::Unknown),
            (&["request", "client close", "close"], State::Working),
            (&["request", "answer", "reset"], State::Working),
        ] {
            let mut outcome = Outcome::new(Arc::default());
            for end in 0..events.len() {
                let has = |event| events[..=end].contains(&event);
                outcome.observe(&Progress {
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
