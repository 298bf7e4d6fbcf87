//! Counts requests whose clients give up on an overdue response. See ADR 89.

use http::HeaderName;
use http::header::{ACCEPT, CONTENT_TYPE};
use portcullis_base::fields::Fields;
use portcullis_net::deadlines::{Deadlines, Tick};
use portcullis_snapshot::backends::abandoned_requests::MIN_WAIT;

use super::Choice;

/// Notes the silence of the endpoint if an attempt is dropped after a long wait.
pub struct AbandonmentGuard<'a, F: Fn() -> bool> {
    choice: &'a Choice<'a>,
    deadlines: &'a Deadlines,
    since: Tick,
    /// Whether the request itself explains why the attempt ends without a response.
    is_excused: F,
}

impl<'a, F: Fn() -> bool> AbandonmentGuard<'a, F> {
    #[inline]
    pub fn start(choice: &'a Choice<'a>, deadlines: &'a Deadlines, is_excused: F) -> Self {
        Self {
            choice,
            deadlines,
            since: deadlines.now(),
            is_excused,
        }
    }

    #[inline]
    pub fn end(self) {
        std::mem::forget(self);
    }
}

impl<F: Fn() -> bool> Drop for AbandonmentGuard<'_, F> {
    #[cold]
    fn drop(&mut self) {
        let wait = self.deadlines.now().since(self.since);
        if wait < MIN_WAIT || (self.is_excused)() {
            return;
        }

        if let Some(stats) = self.choice.stats {
            if stats.is_usual_wait(wait) {
                return;
            }
            stats.observe_abandoned();
        }
        if let Some(health) = self.choice.health() {
            health.abandoned_requests.abandoned();
        }
    }
}

/// Whether a request asks for server-sent events, or is a gRPC call without a deadline. Many
/// servers send the head of such a response only with its first message.
pub fn is_subscription(fields: &Fields) -> bool {
    let starts_with = |name: HeaderName, start: &[u8]| {
        fields
            .get(name)
            .is_some_and(|value| value.as_bytes().starts_with(start))
    };
    let has_deadline = fields.contains(HeaderName::from_static("grpc-timeout"));
    starts_with(ACCEPT, b"text/event-stream")
        || starts_with(CONTENT_TYPE, b"application/grpc") && !has_deadline
}
