//! Distinguishes a peer that reads slowly from one that does not read.
//!
//! A write can block for a long time although the peer reads steadily: the kernel reports free
//! space in large steps, and a stream may be waiting for its turn. So the timeout samples the
//! peer's progress during the wait.

use std::task::{Context, Poll, ready};
use std::time::Duration;

use super::deadlines::{Deadline, Deadlines, Tick};

/// Bytes that a peer must read per timeout period.
pub const MIN_PROGRESS: u64 = 1024;
/// The pause between samples grows from one tick to this.
const MAX_PAUSE: Duration = Duration::from_secs(1);

/// Timeout for a wait without progress. It starts with the first poll.
pub struct Stall {
    limit: Duration,
    wait: Option<Box<StallWait>>,
}

struct StallWait {
    next_sample: Deadline,
    started: Tick,
    /// The last sample that showed progress.
    last_progress: Option<ProgressSample>,
}

#[derive(Clone, Copy)]
struct ProgressSample {
    position: u64,
    at: Tick,
}

impl Stall {
    pub fn new(limit: Duration) -> Self {
        Self { limit, wait: None }
    }

    /// Raises the limit to `limit`, unless it is longer already.
    pub fn allow(&mut self, limit: Duration) {
        self.limit = self.limit.max(limit);
    }

    /// Ends the current wait.
    pub fn reset(&mut self) {
        self.wait = None;
    }

    /// Ready when `progress`, a position in bytes, has stopped growing. Wakes the task for each
    /// sample.
    pub fn poll(
        &mut self,
        cx: &mut Context<'_>,
        deadlines: &Deadlines,
        progress: impl FnOnce() -> u64,
    ) -> Poll<()> {
        let wait = self.wait.get_or_insert_with(|| {
            Box::new(StallWait {
                next_sample: deadlines.deadline(Duration::ZERO),
                started: deadlines.now(),
                last_progress: None,
            })
        });
        ready!(wait.next_sample.poll_passed(cx));

        // A few bytes do not count as progress, or a peer could keep the connection alive at no
        // cost.
        let position = progress();
        let now = deadlines.now();
        let last_progress = match wait.last_progress {
            Some(last) if position < last.position.saturating_add(MIN_PROGRESS) => last.at,
            _ => {
                wait.last_progress = Some(ProgressSample { position, at: now });
                now
            }
        };
        let left = self.limit.saturating_sub(now.since(last_progress));
        if left.is_zero() {
            return Poll::Ready(());
        }

        // The longer the wait has lasted, the rarer the samples become.
        let pause = (now.since(wait.started) / 2).min(MAX_PAUSE);
        wait.next_sample.reset(pause.min(left));
        wait.next_sample.poll_passed(cx)
    }
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use super::*;

    /// Returns the second in which a wait of up to ten minutes ends.
    fn stalls_after(position: impl Fn(u64) -> u64) -> Option<u64> {
        let (deadlines, mut stall) = (Deadlines::new(), Stall::new(Duration::from_secs(60)));
        let ended = (0..6000).find(|tick| {
            deadlines.advance(1);
            stall
                .poll(&mut Context::from_waker(Waker::noop()), &deadlines, || {
                    position(tick / 10)
                })
                .is_ready()
        });
        ended.map(|tick| tick / 10)
    }

    #[test]
    fn only_a_wait_without_progress_ends() {
        assert_eq!(stalls_after(|_| 5000), Some(60));
        assert_eq!(stalls_after(|second| second * 10), Some(60));
        assert_eq!(stalls_after(|second| second * 20), None);
        assert_eq!(stalls_after(|second| second / 50 * 65_536), None);
        assert!(matches!(
            stalls_after(|second| second.min(100) * 2000),
            Some(160..=161)
        ));
    }
}
