//! Session renewals, which all workers share.
//!
//! A provider can end a session whose refresh token is used twice. Requests with the same session
//! therefore wait for one renewal, and any that the browser sent before it had the new cookie get
//! the same result.

use std::collections::{HashMap, VecDeque};
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;

use parking_lot::Mutex;
use portcullis_base::clock::Timestamp;
use portcullis_base::digests::Sha256;
use tokio::sync::watch;

use super::own_cookies::SetCookies;

/// The seconds for which a result is kept. This also covers a browser that has missed the response
/// with the new cookie.
const RETENTION: u64 = 3600;
/// The pause in seconds after an attempt that did not reach the provider.
const RETRY: u64 = 15;
/// Enough for about 10,000 typical sessions. Beyond that, the oldest results are dropped.
const MAX_BYTES: usize = 16 << 20;
/// The memory overhead of an entry, in addition to its session.
const ENTRY_BYTES: usize = 512;

/// Receives the result of a renewal, which is `None` until the provider responds.
pub type PendingRenewal = watch::Receiver<Option<RenewalResult>>;

/// The result of asking a provider to renew a session.
#[derive(Clone, Debug, PartialEq)]
pub enum RenewalResult {
    /// The provider has renewed the session. Holds the new session, sealed.
    Granted(Arc<str>),
    Refused,
    /// The attempt at this time got no decision from the provider.
    Unreachable(Timestamp),
}

/// The cookies of a renewed session, which the response will set.
pub struct RenewedCookies {
    pub cookies: SetCookies,
    /// After this time, the browser may have a newer session, which a slow response must not
    /// replace.
    pub until: Timestamp,
}

/// The running renewals and the recent results, by session.
pub struct Renewals {
    /// Distinguishes this process from the other replicas.
    pub replica: u32,
    /// The seconds for which a result is kept.
    retention: u64,
    table: Mutex<RenewalTable>,
}

impl Default for Renewals {
    fn default() -> Self {
        Self::keeping(RETENTION)
    }
}

#[derive(Default)]
struct RenewalTable {
    /// Keyed by a digest of the session that is being renewed.
    entries: HashMap<Sha256, PendingRenewal>,
    /// One item for each entry, the oldest first.
    order: VecDeque<RenewalSlot>,
    bytes: usize,
}

/// When an entry was added, and the bytes that it counts for.
struct RenewalSlot {
    key: Sha256,
    since: Timestamp,
    size: usize,
}

impl Renewals {
    pub fn keeping(memory: u64) -> Self {
        Self {
            replica: RandomState::new().hash_one(()) as u32,
            retention: memory,
            table: Mutex::default(),
        }
    }

    /// Joins or starts the renewal of a session of `size` bytes. If a sender is returned, the
    /// caller must call the provider and send the result.
    pub fn join(
        &self,
        key: Sha256,
        size: usize,
        now: Timestamp,
    ) -> (PendingRenewal, Option<watch::Sender<Option<RenewalResult>>>) {
        let mut table = self.table.lock();
        table.prune(now, self.retention);

        let is_usable = |known: &&PendingRenewal| match *known.borrow() {
            // Concurrent and later requests reuse the provider's decision, so that one refresh
            // token is redeemed only once.
            Some(RenewalResult::Granted(_) | RenewalResult::Refused) => true,
            // An unreachable provider is tried again after a pause.
            Some(RenewalResult::Unreachable(at)) => now.abs_diff(at) < RETRY,
            // The channel is closed if the attempt was abandoned.
            None => known.has_changed().is_ok(),
        };
        if let Some(known) = table.entries.get(&key).filter(is_usable) {
            return (known.clone(), None);
        }

        let (sender, pending) = watch::channel(None);

        // An entry that replaces a failed attempt is already queued and counted.
        if table.entries.insert(key, pending.clone()).is_none() {
            let size = ENTRY_BYTES + size;
            table.order.push_back(RenewalSlot {
                key,
                since: now,
                size,
            });
            table.bytes += size;
        }
        (pending, Some(sender))
    }

    /// Records a logout.
    pub fn end(&self, login: Sha256, now: Timestamp) {
        if let (_, Some(sender)) = self.join(login, 0, now) {
            sender.send_replace(Some(RenewalResult::Refused));
        }
    }

    pub fn has_ended(&self, login: Sha256) -> bool {
        self.table.lock().entries.contains_key(&login)
    }
}

impl RenewalTable {
    fn prune(&mut self, now: Timestamp, memory: u64) {
        while let Some(&RenewalSlot { key, since, size }) = self.order.front()
            && (self.bytes > MAX_BYTES || now.abs_diff(since) >= memory)
        {
            self.order.pop_front();
            self.entries.remove(&key);
            self.bytes -= size;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn session_renews_once_unless_provider_unreachable() {
        let renewals = Renewals::default();
        let starts = |now: u64| {
            renewals
                .join(
                    Sha256([0; 32]),
                    100,
                    Timestamp::from_unix(now.cast_signed()),
                )
                .1
        };
        drop(starts(0).unwrap());
        let first = starts(0).expect("the attempt before was abandoned");
        assert!(starts(0).is_none());
        first.send_replace(Some(RenewalResult::Unreachable(Timestamp::from_unix(1))));
        assert!(starts(RETRY).is_none());
        starts(RETRY + 1)
            .unwrap()
            .send_replace(Some(RenewalResult::Granted("next".into())));
        let (known, sender) = renewals.join(
            Sha256([0; 32]),
            100,
            Timestamp::from_unix(RETENTION.cast_signed() - 1),
        );
        assert_eq!(
            (known.borrow().clone(), sender.is_none()),
            (Some(RenewalResult::Granted("next".into())), true)
        );
        assert!(starts(RETENTION).is_some());
    }

    #[test]
    fn holds_thousands_of_results_but_not_all() {
        let renewals = Renewals::default();
        let starts = |number: u32| {
            let mut key = [0; 32];
            key[..4].copy_from_slice(&number.to_be_bytes());
            renewals
                .join(Sha256(key), 1000, Timestamp::EPOCH)
                .1
                .map(|sender| sender.send_replace(Some(RenewalResult::Refused)))
                .is_some()
        };
        assert!((0..10_000).all(starts) && !(0..10_000).any(starts));
        assert!((10_000..12_000).all(starts) && starts(0));
    }
}
