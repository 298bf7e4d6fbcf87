//! The transport parameters that depend on settings.

use std::time::Duration;

/// Limits for a client. Windows are in bytes.
#[derive(Clone, Copy, Debug)]
pub struct TransportLimits {
    pub bidirectional_streams: u32,
    pub unidirectional_streams: u32,
    pub stream_window: u32,
    /// Grows with the streams that reserve a part of it.
    pub connection_window: u32,
    pub idle_timeout: Duration,
}
