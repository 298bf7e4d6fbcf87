//! Limits of an HTTP/2 connection.

use crate::http2::{Config, ReceiveLimits};
use crate::settings::Settings;

/// Flow-control window of a stream, in bytes.
pub const STREAM_WINDOW: u32 = 256 * 1024;
/// Taken from the settings when the connection starts.
#[derive(Clone, Copy, Debug)]
pub struct Http2Limits {
    pub streams: u32,
    pub header_bytes: u32,
    pub extended_connect: bool,
}

impl Http2Limits {
    pub fn new(settings: &Settings) -> Self {
        Self {
            streams: settings.http2_max_concurrent_streams,
            header_bytes: u32::try_from(settings.client_max_header_bytes).unwrap_or(u32::MAX),
            extended_connect: settings.use_extended_connect,
        }
    }

    /// `connection_window` is in bytes.
    pub fn config(&self, connection_window: u32) -> Config {
        let limits = ReceiveLimits { streams: self.streams, header_bytes: self.header_bytes };
        Config {
            limits,
            stream_window: STREAM_WINDOW,
            connection_window,
            extended_connect: self.extended_connect,
        }
    }
}
