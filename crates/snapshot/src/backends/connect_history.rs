//! An endpoint's connection history, which distinguishes a wrong port from a stopped backend.

use std::sync::atomic::AtomicU8;
use std::sync::atomic::Ordering::Relaxed;

// The next generation inherits these bits, so their meaning must never change.
const HAS_CONNECTED: u8 = 1;
const REFUSED: u8 = 2;
const UNANSWERED: u8 = 4;
const TLS_UNANSWERED: u8 = 8;

/// Whether the gateway has ever connected to an endpoint, and how the last attempt failed.
#[derive(Debug, Default)]
pub struct ConnectHistory(AtomicU8);

/// Why an endpoint accepts no connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConnectFault {
    /// The machine has refused every connection.
    NeverListened,
    /// The machine used to accept connections and now refuses them.
    StoppedListening,
    /// The machine does not answer.
    Unreachable,
    /// The endpoint accepts connections but does not answer the TLS handshake. Routes without TLS
    /// may work.
    NoHandshake,
}

impl ConnectHistory {
    pub fn connected(&self) {
        // All workers read this cache line, so a healthy endpoint is written only once.
        if self.0.load(Relaxed) != HAS_CONNECTED {
            self.0.store(HAS_CONNECTED, Relaxed);
        }
    }

    pub fn refused(&self) {
        self.failed(REFUSED);
    }

    pub fn unanswered(&self) {
        self.failed(UNANSWERED);
    }

    pub fn tls_unanswered(&self) {
        self.failed(TLS_UNANSWERED);
    }

    pub(super) fn save_state(&self) -> u8 {
        self.0.load(Relaxed)
    }

    pub(super) fn restore_state(&self, bits: u8) {
        self.0.store(bits, Relaxed);
    }

    fn failed(&self, how: u8) {
        _ = self
            .0
            .try_update(Relaxed, Relaxed, |bits| Some((bits & HAS_CONNECTED) | how));
    }

    /// Returns `None` unless the last attempt failed.
    pub fn fault(&self) -> Option<ConnectFault> {
        match self.0.load(Relaxed) {
            REFUSED => Some(ConnectFault::NeverListened),
            bits if bits & REFUSED != 0 => Some(ConnectFault::StoppedListening),
            bits if bits & UNANSWERED != 0 => Some(ConnectFault::Unreachable),
            bits if bits & TLS_UNANSWERED != 0 => Some(ConnectFault::NoHandshake),
            _ => None,
        }
    }
}
