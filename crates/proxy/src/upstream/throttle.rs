//! Limits the rate of response data (`limit-rate`).

use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use bytes::Bytes;
use portcullis_net::deadlines::{Deadline, Deadlines, TICK};
use portcullis_snapshot::access::limits::DownloadRate;

/// Releases the data of one response at its permitted rate.
pub struct Throttle {
    rate: DownloadRate,
    started: Instant,
    sent: u64,
    /// Received, but not yet sent.
    pub rest: Bytes,
    pause: Deadline,
    is_paused: bool,
}

impl Throttle {
    pub fn new(rate: DownloadRate, deadlines: &Deadlines) -> Self {
        let pause = deadlines.deadline(Duration::ZERO);
        Self {
            rate,
            started: Instant::now(),
            sent: 0,
            rest: Bytes::new(),
            pause,
            is_paused: false,
        }
    }

    /// Returns the part of `rest` that may be sent now.
    pub fn poll_data(&mut self, cx: &mut Context<'_>) -> Poll<Bytes> {
        loop {
            let allowed = self
                .rate
                .allowed_within(self.started.elapsed())
                .saturating_sub(self.sent);
            if allowed > 0 {
                let all = self.rest.len();
                let length = usize::try_from(allowed).map_or(all, |allowed| allowed.min(all));
                self.sent += length as u64;
                return Poll::Ready(self.rest.split_to(length));
            }

            if !self.is_paused {
                self.pause.reset(TICK);
                self.is_paused = true;
            }
            ready!(self.pause.poll_passed(cx));
            self.is_paused = false;
        }
    }
}
