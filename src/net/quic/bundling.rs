//! Lets acknowledgments and stream credit wait for the first response to new requests, which saves a packet. They wait
//! only if the client does not need them to continue.

use std::time::Duration;

/// Below `max_ack_delay`, after which the client would repeat its packet.
pub const MAX_WAIT: Duration = Duration::from_millis(20);
/// In bytes. A datagram with PATH_CHALLENGE is at least this long, and must be answered at once (RFC 9000, section
/// 8.2.2). It is also far below the congestion window of the client.
const MAX_RECEIVED: usize = 1200;

/// Counts what happened since packets were last sent.
#[derive(Default)]
pub struct Bundling {
    /// In bytes.
    pub received: usize,
    /// Streams that the client counts against its limit.
    used_streams: usize,
    /// Streams were accepted since the last decision, and nothing was written since.
    expects_response: bool,
}

impl Bundling {
    pub fn accepted(&mut self) {
        self.used_streams += 1;
        self.expects_response = true;
    }

    pub fn written(&mut self) {
        self.expects_response = false;
    }

    /// `has_data`: a stream has unacknowledged data, of which more may fit into the congestion window now.
    pub fn may_wait(&mut self, has_data: bool, stream_limit: u64) -> bool {
        std::mem::take(&mut self.expects_response)
            && !has_data
            && self.received < MAX_RECEIVED
            && self.used_streams as u64 <= stream_limit / 2
    }

    pub fn sent(&mut self, open_streams: usize) {
        *self = Self { used_streams: open_streams, ..Self::default() };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after_requests(count: usize, received: usize) -> Bundling {
        let mut bundling = Bundling { received, ..Bundling::default() };
        (0..count).for_each(|_| bundling.accepted());
        bundling
    }

    #[test]
    fn waits_once_after_a_few_small_requests() {
        let mut bundling = after_requests(10, 500);
        assert!(bundling.may_wait(false, 128));
        assert!(!bundling.may_wait(false, 128));
    }

    #[test]
    fn does_not_wait_if_either_side_may_be_blocked() {
        assert!(!after_requests(1, 50).may_wait(true, 128));
        assert!(!after_requests(1, 1200).may_wait(false, 128));
        let mut near_limit = Bundling::default();
        near_limit.sent(64);
        near_limit.accepted();
        assert!(!near_limit.may_wait(false, 128));
        let mut with_frame = after_requests(1, 50);
        with_frame.written();
        assert!(!with_frame.may_wait(false, 128));
    }
}
