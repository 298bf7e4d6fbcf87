//! Detects endpoints that accept relayed connections only to drop them, like a port forwarder whose
//! server is down. A client can provoke a drop by sending garbage, so drops never eject an
//! endpoint, and count only while no connection works.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU32, AtomicU64};
use std::time::Duration;

use super::moment::Moment;

/// The number of consecutive drops at which the endpoint is reported.
const REPORT_THRESHOLD: u32 = 10;
/// How long a connection's outcome counts for its endpoint. This covers a client that connects once
/// a minute.
const RECENT: Duration = Duration::from_secs(75);

#[derive(Debug, Default)]
pub struct RelayOutcomes {
    open_and_working: AtomicU32,
    drops: AtomicU32,
    works_until: AtomicU64,
    drops_until: AtomicU64,
}

impl RelayOutcomes {
    pub fn start_working(&self) {
        self.open_and_working.fetch_add(1, Relaxed);
    }

    pub fn end_working(&self, now: Moment) {
        self.works_until.store(now.after(RECENT).millis(), Relaxed);
        self.drops.store(0, Relaxed);
        self.open_and_working.fetch_sub(1, Relaxed);
    }

    pub fn dropped(&self, now: Moment) {
        self.drops_until.store(now.after(RECENT).millis(), Relaxed);
        _ = self
            .drops
            .try_update(Relaxed, Relaxed, |count| count.checked_add(1));
    }

    pub(super) fn restore_drops(&self, now: Moment) {
        self.drops.store(REPORT_THRESHOLD, Relaxed);
        self.dropped(now);
    }

    pub fn drops_all(&self, now: Moment) -> bool {
        let only_drops = self.works_until.load(Relaxed)..self.drops_until.load(Relaxed);
        self.drops.load(Relaxed) >= REPORT_THRESHOLD
            && self.open_and_working.load(Relaxed) == 0
            && only_drops.contains(&now.millis())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn drops_all_after(outcomes: &RelayOutcomes, drops: u32, now: Moment) -> bool {
        for _ in 0..drops {
            outcomes.dropped(now);
        }
        outcomes.drops_all(now)
    }

    #[test]
    fn ten_drops_are_reported_until_clients_stop_trying() {
        let outcomes = RelayOutcomes::default();
        assert!(!drops_all_after(&outcomes, 9, Moment(0)));
        assert!(drops_all_after(&outcomes, 1, Moment(0)));
        assert!(!outcomes.drops_all(Moment(75_000)));
    }

    #[test]
    fn one_working_connection_outweighs_any_number_of_drops() {
        let outcomes = RelayOutcomes::default();
        outcomes.start_working();
        assert!(!drops_all_after(&outcomes, 1000, Moment(900_000)));
        outcomes.end_working(Moment(900_000));
        assert!(!drops_all_after(&outcomes, 1000, Moment(960_000)));
        assert!(outcomes.drops_all(Moment(975_000)));
    }
}
