//! How often watches are renewed (`docs/adr/0088-a-budget-for-the-api-server.md`).
//!
//! Only the normal end of a silent watch proves that there were no changes: a proxy may keep a
//! connection alive while the API server behind it is gone. But each end costs a request. So the
//! watches of a group share one rate of renewals, and live longer the more there are.

use std::sync::Arc;
use std::time::Duration;

/// The average time between two renewals in one group.
const SPACING: Duration = Duration::from_secs(15);
/// The delay after a failure grows by its usual length for this many watches in a group.
const WATCHES_PER_DELAY: u32 = 200;

/// Watches that share a rate of renewals.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WatchGroup {
    /// The few whose objects go out of date although nobody edits a site, such as endpoints.
    Urgent,
    /// The default for a collection.
    Kinds,
    /// The default for one object.
    Objects,
    /// Those whose permission can be revoked, which only a renewal reveals.
    Revocable,
}

impl WatchGroup {
    /// Whether there can be thousands. They leave it to the others to notice a restore of etcd.
    pub(super) fn is_numerous(self) -> bool {
        matches!(self, Self::Objects | Self::Revocable)
    }

    fn average_lifetime(self, watches: u32) -> Duration {
        let (shortest, longest) = match self {
            Self::Urgent | Self::Kinds => (30, 600),
            Self::Objects => (60, 7200),
            Self::Revocable => (60, 220),
        };
        (SPACING * watches).clamp(Duration::from_secs(shortest), Duration::from_secs(longest))
    }
}

/// Counts the watches of each group, by the references to its entry.
#[derive(Default)]
pub(super) struct WatchCounts([Arc<()>; 4]);

impl WatchCounts {
    pub fn join(&self, group: WatchGroup) -> Membership {
        let [urgent, kinds, objects, revocable] = &self.0;
        let entry = match group {
            WatchGroup::Urgent => urgent,
            WatchGroup::Kinds => kinds,
            WatchGroup::Objects => objects,
            WatchGroup::Revocable => revocable,
        };
        Membership {
            group,
            entry: entry.clone(),
        }
    }
}

/// Makes a watch count in its group, until it is dropped.
pub(super) struct Membership {
    group: WatchGroup,
    entry: Arc<()>,
}

impl Membership {
    fn watches(&self) -> u32 {
        // One reference is that of `WatchCounts`.
        u32::try_from(Arc::strong_count(&self.entry) - 1).unwrap_or(u32::MAX)
    }

    /// Differs from the average by up to a sixth, so that watches do not end together.
    pub fn next_lifetime(&self) -> Duration {
        let average = self.group.average_lifetime(self.watches());
        average.mul_f64((5.0 + 2.0 * fastrand::f64()) / 6.0)
    }

    /// Keeps the sum of many failing watches bearable for a server that is just recovering.
    pub fn stretch(&self, delay: Duration) -> Duration {
        delay * (1 + self.watches() / WATCHES_PER_DELAY)
    }
}
