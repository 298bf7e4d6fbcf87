//! The receive window of a connection. It grows with the streams whose data is not read at once, so
//! that they block no other stream. QUIC cannot take credit back, so it does not shrink.

use std::cell::Cell;
use std::rc::Rc;

use super::limits::TransportLimits;
use crate::buffers;

/// Total growth of the connections of an endpoint, in bytes. Beyond it, their streams share the
/// windows that they have.
const MAX_GROWTH: u64 = 256 << 20;

/// The growth of all connections of an endpoint.
pub type TotalGrowth = Rc<Cell<u64>>;

/// The flow-control window of a connection. Dropping it returns its growth to the endpoint.
pub struct ReceiveWindow {
    initial: u64,
    stream_window: u64,
    growth: u64,
    total: TotalGrowth,
    /// Streams that may hold a full window.
    holders: u64,
}

impl ReceiveWindow {
    pub fn new(limits: &TransportLimits, total: TotalGrowth) -> Self {
        let initial = limits.connection_window.into();
        let stream_window = limits.stream_window.into();
        Self {
            initial,
            stream_window,
            growth: 0,
            total,
            holders: 0,
        }
    }

    /// Returns the new size if the window must grow.
    pub fn add_holder(&mut self) -> Option<u64> {
        self.holders += 1;
        // One more for new streams. An eighth of the window is credit that is not yet returned.
        let needed = (self.holders + 1) * self.stream_window * 8 / 7;
        let room = if buffers::are_small() {
            0
        } else {
            MAX_GROWTH - self.total.get()
        };
        let growth = needed.saturating_sub(self.initial + self.growth).min(room);

        self.growth += growth;
        self.total.set(self.total.get() + growth);
        (growth > 0).then_some(self.initial + self.growth)
    }

    /// The most that the streams can hold if `empty` of them have no data.
    pub fn reserved(&self, empty: u64) -> u64 {
        (self.holders.saturating_sub(empty) * self.stream_window).min(self.initial + self.growth)
    }

    /// The window does not shrink: its growth is returned when the connection is dropped.
    pub fn remove_holder(&mut self) {
        self.holders -= 1;
    }
}

impl Drop for ReceiveWindow {
    fn drop(&mut self) {
        self.total.set(self.total.get() - self.growth);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const LIMITS: TransportLimits = TransportLimits {
        bidirectional_streams: 128,
        unidirectional_streams: 8,
        stream_window: 256 << 10,
        connection_window: 1 << 20,
        idle_timeout: Duration::ZERO,
    };

    #[test]
    fn windows_grow_up_to_a_total() {
        let total = TotalGrowth::default();
        let with_holders = |holders| {
            let mut window = ReceiveWindow::new(&LIMITS, total.clone());
            let size = (0..holders).filter_map(|_| window.add_holder()).last();
            (window, size.map(|size| size >> 20))
        };
        let ordinary: Vec<_> = (0..10_000).map(|_| with_holders(2)).collect();
        assert!(ordinary.iter().all(|(_, size)| size.is_none()));
        let mut full: Vec<_> = (0..9).map(|_| with_holders(128)).collect();
        let sizes: Vec<_> = full.iter().map(|(_, size)| size.unwrap_or(1)).collect();
        assert_eq!(sizes, [36, 36, 36, 36, 36, 36, 36, 6, 1]);
        full.remove(0);
        assert_eq!(with_holders(128).1, Some(36));
    }
}
