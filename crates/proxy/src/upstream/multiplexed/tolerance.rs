//! Keeps a connection below the limits at which servers suspect an attack.
//!
//! A server sees the gateway as one client, and closes the connection with all of its streams (ADR
//! 92).

use std::time::Duration;

use portcullis_http::http2::frame::ErrorCode;
use portcullis_http::http2::settings;
use portcullis_net::deadlines::Tick;

/// The most resets in a connection's lifetime, even if all of its open streams are cancelled.
const MAX_RESETS: usize = 120;
/// With this many resets, a connection has too few streams left to be useful.
const RETIRING_RESETS: usize = 100;
/// The most cancellations in each [`BURST_INTERVAL`].
const BURST: usize = 16;
const BURST_INTERVAL: Duration = Duration::from_millis(400);

/// Tomcat numbers its PINGs, and sends the first one directly after the preface.
const TOMCAT_PING: [u8; 8] = 1u64.to_be_bytes();
/// Shorter DATA frames can raise Tomcat's overhead count, unless they end their stream.
const SMALL_DATA: usize = 64;

/// The server software, as far as a connection's first frames reveal it.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum ServerSoftware {
    #[default]
    Other,
    /// The SETTINGS look like Tomcat's. The first PING frame decides.
    Undecided,
    /// A single request can make Tomcat close the connection, so requests use it one at a time.
    Tomcat,
}

/// How many more streams and resets the peer of a connection tolerates.
#[derive(Default)]
pub struct Tolerance {
    server: ServerSoftware,
    /// Resets in both directions, because servers also count the ones they have to send.
    resets: usize,
    burst_start: Tick,
    /// Cancellations since `burst_start`.
    burst: usize,
    is_spent: bool,
}

impl Tolerance {
    /// Records the identifiers in the peer's first SETTINGS, which can match Tomcat's.
    pub fn record_settings(&mut self, identifiers: &[u16]) {
        if let [settings::MAX_CONCURRENT_STREAMS]
        | [
            settings::MAX_CONCURRENT_STREAMS,
            settings::INITIAL_WINDOW_SIZE,
        ]
        | [
            settings::INITIAL_WINDOW_SIZE,
            settings::MAX_CONCURRENT_STREAMS,
        ] = identifiers
        {
            self.server = ServerSoftware::Undecided;
        }
    }

    /// Records a PING from the peer, or its reply to one.
    pub fn record_ping(&mut self, payload: &[u8]) {
        if self.is_undecided() {
            self.server = if payload == TOMCAT_PING {
                ServerSoftware::Tomcat
            } else {
                ServerSoftware::Other
            };
        }
    }

    /// Whether it is still unknown if requests can share the connection.
    pub fn is_undecided(&self) -> bool {
        self.server == ServerSoftware::Undecided
    }

    /// Records a reset that was sent or received.
    pub fn record_reset(&mut self, code: ErrorCode) {
        // NO_ERROR only stops the upload after an early response (RFC 9113, section 8.1).
        if code != ErrorCode::NO_ERROR {
            self.resets = self.resets.saturating_add(1);
        }
        self.is_spent |= self.server == ServerSoftware::Tomcat || self.resets >= RETIRING_RESETS;
    }

    /// Records the length of a sent DATA frame that did not end its stream.
    pub fn record_data(&mut self, length: usize) {
        self.is_spent |= self.server == ServerSoftware::Tomcat && length < SMALL_DATA;
    }

    /// Returns whether a cancellation may be sent now, and counts it if so.
    pub fn admit_cancellation(&mut self, now: Tick) -> bool {
        if now.since(self.burst_start) >= BURST_INTERVAL {
            self.burst_start = now;
            self.burst = 0;
        }
        if self.burst == BURST {
            return false;
        }
        self.burst += 1;
        true
    }

    /// Returns how many streams can be open at once.
    pub fn max_streams(&self) -> usize {
        match self.server {
            ServerSoftware::Tomcat => 1,
            ServerSoftware::Other | ServerSoftware::Undecided => {
                MAX_RESETS.saturating_sub(self.resets)
            }
        }
    }

    /// Whether the connection must get no further streams.
    pub fn is_spent(&self) -> bool {
        self.is_spent
    }
}
