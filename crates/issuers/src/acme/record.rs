//! The shared state of one name, and its transitions.

use std::rc::Rc;

use portcullis_base::clock::Timestamp;
use serde::{Deserialize, Serialize};

use super::certificate::{Confidential, StoredCertificate};
use super::failure::{OrderFailure, OrderFailureKind};

pub const HOUR: i64 = 3600;
pub const DAY: i64 = 24 * HOUR;
pub const WEEK: i64 = 7 * DAY;

/// Seconds by which two clocks may differ before one of them counts as wrong.
pub const CLOCK_SKEW: i64 = 300;
/// The duration of a lease, in seconds. The holder extends it while it works.
pub const LEASE: i64 = 30;
/// The backoff in seconds after consecutive failures. Let's Encrypt allows five failed validations
/// per name and hour.
const RETRY_DELAYS: [i64; 7] = [5, 60, 600, 1800, HOUR, 3 * HOUR, 6 * HOUR];
/// The maximum number of early renewals per week. Let's Encrypt issues five certificates per name
/// and week: one is the regular renewal, and one stays in reserve.
pub const EARLY_PER_WEEK: usize = 3;
/// The placeholder directory for a failure in a legacy record, which does not name the CA.
pub const UNKNOWN_CA: &str = "";

/// The state of one name that all replicas share.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct AcmeRecord {
    /// Increases with each change.
    pub revision: u64,
    /// The time of the last change. All delays in the record are on that writer's clock.
    pub written: Timestamp,
    #[serde(skip_serializing_if = "is_default")]
    pub lease: Option<OrderLease>,
    /// Response to the pending challenge (RFC 8555, section 8.1). It is public.
    #[serde(skip_serializing_if = "is_default")]
    pub key_authorization: Option<String>,
    /// Selects the challenge type. It advances with each failed validation, so renewals use the
    /// type that worked.
    #[serde(skip_serializing_if = "is_default")]
    pub challenge_turn: usize,
    #[serde(skip_serializing_if = "is_default")]
    pub is_renewal_requested: bool,
    /// An operator forced an order although another certificate covered the name. That certificate
    /// no longer counts.
    #[serde(skip_serializing_if = "is_default")]
    pub is_taken_over: bool,
    /// When `acme-ask-url` first approved the name as a customer domain.
    #[serde(skip_serializing_if = "is_default")]
    pub approved: Option<Timestamp>,
    /// One entry for each CA. The entry with the newest certificate comes last.
    pub entries: Vec<CaEntry>,
}

/// The state of a name at one CA.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct CaEntry {
    /// The URL of the CA's directory, or [`UNKNOWN_CA`].
    pub directory: Rc<str>,
    #[serde(skip_serializing_if = "is_default")]
    pub certificate: Option<StoredCertificate>,
    #[serde(skip_serializing_if = "is_default")]
    pub order: Option<PendingOrder>,
    #[serde(skip_serializing_if = "is_default")]
    pub failure: Option<StoredFailure>,
    #[serde(skip_serializing_if = "is_default")]
    pub brake: Option<OrderThrottle>,
}

pub fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// A waiting period. It has a start and a duration instead of a deadline, so that a reader with a
/// different clock can still honor it.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct StoredDelay {
    pub from: Timestamp,
    pub seconds: i64,
}

impl StoredDelay {
    pub fn end(self) -> Timestamp {
        self.from + self.seconds
    }
}

/// The exclusive right of one process to order for a name.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct OrderLease {
    pub holder: String,
    pub term: StoredDelay,
}

/// Everything that another process needs to complete an order.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct PendingOrder {
    pub url: String,
    /// ID of the account that owns the order.
    pub account: String,
    /// The certificate's private key, in PEM.
    pub key: Confidential,
}

/// A name's consecutive failures at one CA, with the last error message.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct StoredFailure {
    pub count: usize,
    /// How many of the recent failures were interruptions, counted from the start of the pending
    /// order if there is one.
    pub interruptions: usize,
    pub retry: StoredDelay,
    /// The CA set the delay, so nothing shortens it.
    pub is_retry_after: bool,
    pub message: String,
}

/// Throttles successful orders, whatever causes them. Times in the future come from a wrong clock:
/// they delay nothing, but count as recent when the next certificate is issued.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct OrderThrottle {
    /// When the last certificate was issued.
    pub last: Timestamp,
    /// A certificate is early if it follows `last` within this many seconds, a third of the
    /// lifetime.
    pub gap: i64,
    /// When the early certificates of the last week were issued.
    #[serde(skip_serializing_if = "is_default")]
    pub early: Vec<Timestamp>,
}

impl OrderThrottle {
    /// Returns the time until which another certificate would be early, if that is after `now`.
    pub fn early_until(&self, now: Timestamp) -> Option<Timestamp> {
        let end = self.last + self.gap;
        (self.last..end).contains(&now).then_some(end)
    }

    /// Returns the time until which no order may start, if that is after `now`.
    pub fn blocks_until(&self, now: Timestamp) -> Option<Timestamp> {
        let oldest = self.early.iter().rev().nth(EARLY_PER_WEEK - 1)?;
        let end = self.early_until(now)?.min(*oldest + WEEK);
        (end > now).then_some(end)
    }

    /// Counts a certificate that was issued at `now`.
    fn count(&mut self, lifetime: i64, now: Timestamp) {
        self.early.retain(|at| *at >= now - WEEK);
        for at in &mut self.early {
            *at = now.min(*at);
        }

        let is_early = now < self.last + self.gap;
        if is_early {
            self.early.push(now);
        }
        let excess = self.early.len().saturating_sub(EARLY_PER_WEEK);
        self.early.drain(..excess);

        self.last = now;
        self.gap = lifetime / 3;
    }
}

/// Returns the backoff in seconds after `count` failures.
pub fn retry_delay(count: usize) -> i64 {
    RETRY_DELAYS[count.clamp(1, RETRY_DELAYS.len()) - 1]
}

impl AcmeRecord {
    pub fn entry(&self, directory: &str) -> Option<&CaEntry> {
        self.entries
            .iter()
            .find(|entry| &*entry.directory == directory)
    }

    pub fn failure(&self, directory: &str) -> Option<&StoredFailure> {
        let of = |directory| self.entry(directory)?.failure.as_ref();
        of(directory).or_else(|| of(UNKNOWN_CA))
    }

    /// Returns the stored certificates, with the newest last.
    pub fn certificates(&self) -> impl DoubleEndedIterator<Item = (&CaEntry, &StoredCertificate)> {
        self.entries
            .iter()
            .filter_map(|entry| Some((entry, entry.certificate.as_ref()?)))
    }

    pub fn newest(&self) -> Option<&StoredCertificate> {
        self.certificates()
            .next_back()
            .map(|(_, certificate)| certificate)
    }

    /// Returns when the last stored certificate expires.
    pub fn expiry(&self) -> Option<Timestamp> {
        self.certificates()
            .map(|(_, certificate)| certificate.not_after)
            .max()
    }

    /// Returns the newest certificate's start time, which has certainly passed, whatever the local
    /// clock says.
    pub fn issued_at(&self) -> Option<Timestamp> {
        self.newest().map(|newest| newest.not_before)
    }

    /// Returns the cap on retry delays, chosen so that four attempts fit into the last tenth of the
    /// lifetime.
    pub fn longest_delay(&self, now: Timestamp) -> i64 {
        // The expiry makes an order more urgent. Only a week later does the name seem abandoned.
        self.certificates()
            .filter(|(_, certificate)| certificate.not_after + 7 * DAY > now)
            .map(|(_, certificate)| (certificate.lifetime() / 40).max(RETRY_DELAYS[0]))
            .min()
            .unwrap_or(i64::MAX)
    }

    pub fn is_held_by(&self, holder: &str) -> bool {
        self.lease
            .as_ref()
            .is_some_and(|lease| lease.holder == holder)
    }

    pub fn is_leased(&self, now: Timestamp) -> bool {
        self.lease
            .as_ref()
            .is_some_and(|lease| lease.term.end() > now)
    }

    pub fn is_empty(&self) -> bool {
        self.lease.is_none() && self.entries.is_empty() && !self.is_renewal_requested
    }

    /// Returns whether the name is ordered even while another certificate covers it.
    pub fn ignores_cover(&self) -> bool {
        self.is_renewal_requested || self.is_taken_over
    }

    /// Takes the lease. `skew` is how far the local clock is ahead of the last writer's.
    pub fn acquire(&mut self, holder: &str, skew: i64, now: Timestamp) {
        for failure in self.failures() {
            failure.retry.from += skew;
        }
        self.lease = Some(OrderLease {
            holder: holder.to_owned(),
            term: StoredDelay {
                from: now,
                seconds: LEASE,
            },
        });
        self.touch(now);
    }

    /// Extends the lease and applies `change`. Returns `false` if another process has the lease.
    pub fn advance(
        &mut self,
        holder: &str,
        now: Timestamp,
        change: impl FnOnce(&mut Self),
    ) -> bool {
        let is_held = self.is_held_by(holder);
        if is_held {
            change(self);
            self.acquire(holder, 0, now);
        }
        is_held
    }

    /// Stores an order that the CA has just created.
    pub fn begin(&mut self, directory: &str, order: PendingOrder) {
        let (position, mut entry) = self.take_entry(directory);
        entry.order = Some(order);
        if let Some(failure) = &mut entry.failure {
            failure.interruptions = 0;
        }
        self.entries.insert(position, entry);
    }

    /// Releases the lease. Returns whether `holder` had it.
    pub fn release(&mut self, holder: &str, now: Timestamp) -> bool {
        let was_held = self.lease.take_if(|lease| lease.holder == holder).is_some();
        if was_held {
            self.touch(now);
        }
        was_held
    }

    /// Stores an issued certificate, even if the lease was lost: ordering it again would count
    /// against the CA's rate limits.
    pub fn succeed(
        &mut self,
        holder: &str,
        directory: &str,
        certificate: StoredCertificate,
        now: Timestamp,
    ) {
        let (_, mut entry) = self.take_entry(directory);

        // Two processes can complete the same order, and its certificate must count only once
        // against the order throttle (`brake`).
        let is_new = entry
            .certificate
            .as_ref()
            .is_none_or(|known| known.fingerprint != certificate.fingerprint);
        if is_new {
            entry
                .brake
                .get_or_insert_default()
                .count(certificate.lifetime(), now);
        }

        // The local clock may be ahead, so an entry is obsolete only if the CA's clock agrees.
        for other in &mut self.entries {
            other.drop_obsolete(now.min(certificate.not_before));
        }
        self.entries.retain(|other| !other.is_empty());
        self.entries.push(CaEntry {
            certificate: Some(certificate),
            order: None,
            failure: None,
            ..entry
        });

        self.key_authorization = None;
        self.is_renewal_requested = false;
        self.lease.take_if(|lease| lease.holder == holder);
        self.touch(now);
    }

    /// Records a failed attempt, and whether its order is resumed or replaced. Returns `false` if
    /// another process has taken over.
    pub fn fail(
        &mut self,
        holder: &str,
        directory: &str,
        failure: &OrderFailure,
        now: Timestamp,
    ) -> bool {
        if !self.release(holder, now) {
            return false;
        }
        // An outage does not count against the name. The planner delays the whole account.
        if failure.concerns_all_names() {
            return true;
        }

        let previous = self.failure(directory);
        let mut count = previous.map_or(0, |failure| failure.count);
        let mut interruptions = previous.map_or(0, |failure| failure.interruptions);
        let longest = self.longest_delay(now);

        // The throttle needs a lifetime. Without a certificate, the usual 90 days are assumed.
        let lifetime = self.newest().map_or(90 * DAY, StoredCertificate::lifetime);

        // The new failure replaces one from a legacy record.
        self.take_entry(UNKNOWN_CA);
        let (position, mut entry) = self.take_entry(directory);

        // An order is stuck if it was resumed too often. A new order replaces it without backoff,
        // as part of the same attempt, so the host keeps its retry schedule.
        let resumptions = failure.cause.resumptions();
        let is_stuck =
            entry.order.is_some() && resumptions.is_some_and(|limit| interruptions >= limit);
        let mut backoff = 0;
        if !is_stuck {
            count = count.saturating_add(1);
            backoff = retry_delay(count).min(longest);
        }

        // An order that the CA has refused or invalidated, or whose certificate is unusable, cannot
        // be resumed. Outages and rate limits (no `resumptions`) say nothing about the order, so
        // they do not count as interruptions.
        if is_stuck || failure.cause.ends_order() {
            entry.order = None;
            self.key_authorization = None;
            interruptions = 0;
        } else if resumptions.is_some() {
            interruptions = interruptions.saturating_add(1);
        }

        // The next order tries another type of challenge, because this one has failed, or may be
        // why the order is stuck.
        if is_stuck || failure.cause == OrderFailureKind::Validation {
            self.challenge_turn = self.challenge_turn.wrapping_add(1);
        }
        // The CA's limits also count a certificate that cannot be served.
        if failure.cause == OrderFailureKind::Unusable {
            entry.brake.get_or_insert_default().count(lifetime, now);
        }

        entry.failure = Some(StoredFailure {
            count,
            interruptions,
            retry: StoredDelay {
                from: now,
                seconds: backoff.max(failure.retry_after.unwrap_or(0)),
            },
            is_retry_after: failure.retry_after.is_some(),
            message: failure.message.clone(),
        });
        self.entries.insert(position, entry);
        true
    }

    pub fn request_renewal(&mut self, now: Timestamp) {
        self.is_renewal_requested = true;
        for failure in self.failures().filter(|failure| !failure.is_retry_after) {
            failure.retry.seconds = 0;
        }
        self.touch(now);
    }

    pub fn failures(&mut self) -> impl Iterator<Item = &mut StoredFailure> {
        self.entries
            .iter_mut()
            .filter_map(|entry| entry.failure.as_mut())
    }

    /// Removes the entry of `directory`, or creates one. Also returns its position.
    pub fn take_entry(&mut self, directory: &str) -> (usize, CaEntry) {
        let position = self
            .entries
            .iter()
            .position(|entry| &*entry.directory == directory);
        if let Some(position) = position {
            return (position, self.entries.remove(position));
        }

        let entry = CaEntry {
            directory: directory.into(),
            ..CaEntry::default()
        };
        (0, entry)
    }

    /// Marks the record as changed at `now`. No delay may start after `written`, so that none lasts
    /// longer than its duration for any reader.
    fn touch(&mut self, now: Timestamp) {
        self.revision = self.revision.wrapping_add(1);
        self.written = now;
        for failure in self.failures() {
            failure.retry.from = failure.retry.from.min(now);
        }
        if let Some(lease) = &mut self.lease {
            lease.term.from = lease.term.from.min(now);
        }
    }
}

impl CaEntry {
    /// Removes the state that no longer matters once another CA has issued a certificate.
    fn drop_obsolete(&mut self, now: Timestamp) {
        self.certificate
            .take_if(|certificate| certificate.not_after <= now);
        self.failure
            .take_if(|failure| !failure.is_retry_after || failure.retry.end() <= now);
        self.brake.take_if(|brake| brake.last < now - WEEK);
    }
    pub fn is_empty(&self) -> bool {
        self.certificate.is_none()
            && self.order.is_none()
            && self.failure.is_none()
            && self.brake.is_none()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::acme::failure::RateLimitScope;
    use crate::acme::testing::{CA, OTHER_CA, certificate, order};

    fn fail(record: &mut AcmeRecord, cause: OrderFailureKind, second: i64) -> i64 {
        let now = Timestamp::from_unix(second);
        record.acquire("a", 0, now);
        assert!(record.fail("a", CA, &OrderFailure::new(cause, ""), now));
        record
            .failure(CA)
            .map_or(now, |failure| failure.retry.end())
            .unix()
    }

    #[test]
    fn failed_validations_stay_within_five_per_hour() {
        for lifetime in [DAY, 90 * DAY] {
            let mut record = AcmeRecord::default();
            record.succeed(
                "a",
                CA,
                certificate(Timestamp::EPOCH, Timestamp::from_unix(lifetime)),
                Timestamp::EPOCH,
            );
            let times = std::iter::successors(Some(0), |now| {
                Some(fail(&mut record, OrderFailureKind::Validation, *now))
            });
            let times: Vec<_> = times.take(12).collect();
            assert!(times.windows(6).all(|six| six[5] - six[0] > HOUR));
            assert_eq!(times[11] - times[10], (6 * HOUR).min(lifetime / 40));
            assert!(record.newest().is_some());
        }
    }

    #[test]
    fn retries_stay_frequent_until_a_name_seems_abandoned() {
        let mut record = AcmeRecord::default();
        let short_lived = certificate(Timestamp::EPOCH, Timestamp::from_unix(DAY));
        record.succeed("a", CA, short_lived, Timestamp::EPOCH);
        for _ in RETRY_DELAYS {
            fail(&mut record, OrderFailureKind::Validation, 0);
        }

        for (now, delay) in [(2 * DAY, DAY / 40), (9 * DAY, 6 * HOUR)] {
            assert_eq!(
                fail(&mut record, OrderFailureKind::Validation, now),
                now + delay
            );
        }
    }

    #[test]
    fn an_unfinished_order_follows_only_a_short_hint() {
        for (hint, delay) in [(180, 180), (DAY, 600)] {
            let mut record = AcmeRecord::default();
            record.acquire("a", 0, Timestamp::EPOCH);
            record.begin(CA, order());
            let failure = OrderFailure::unfinished(OrderFailureKind::Interrupted, Some(hint));
            record.fail("a", CA, &failure, Timestamp::EPOCH);
            assert_eq!(record.failure(CA).unwrap().retry.seconds, delay);
        }
    }

    #[test]
    fn failure_cause_decides_the_next_order_and_challenge() {
        for (cause, is_kept, turn) in [
            (OrderFailureKind::Outage, true, 0),
            (OrderFailureKind::Limit(RateLimitScope::Account), true, 0),
            (OrderFailureKind::Limit(RateLimitScope::Name), true, 0),
            (OrderFailureKind::Processing, true, 0),
            (OrderFailureKind::Interrupted, true, 0),
            (OrderFailureKind::Unreadable, true, 0),
            (OrderFailureKind::Refused, false, 0),
            (OrderFailureKind::Validation, false, 1),
        ] {
            let mut record = AcmeRecord::default();
            record.begin(CA, order());
            fail(&mut record, cause.clone(), 0);
            assert_eq!(
                (record.entries[0].order.is_some(), record.challenge_turn),
                (is_kept, turn),
                "{cause:?}"
            );
        }
    }

    #[test]
    fn a_stuck_order_is_replaced_within_its_attempt() {
        for (cause, expected) in [
            (OrderFailureKind::Unreadable, &[0, 5, 65, 665][..]),
            (
                OrderFailureKind::Interrupted,
                &[0, 665, 665 + 1800 + 4 * HOUR],
            ),
            (OrderFailureKind::Processing, &[0, 665 + 1800 + 22 * HOUR]),
        ] {
            let (mut record, mut now, mut orders) = (AcmeRecord::default(), 0, Vec::new());
            for _ in 0..20 {
                if record.entry(CA).is_none_or(|entry| entry.order.is_none()) {
                    record.begin(CA, order());
                    orders.push(now);
                }
                now = fail(&mut record, cause.clone(), now);
            }
            assert!(orders.starts_with(expected), "{cause:?}: {orders:?}");
        }
    }

    #[test]
    fn earlier_interruptions_do_not_count_against_a_new_order() {
        let mut record = AcmeRecord::default();
        for count in 1..6 {
            assert_eq!(
                fail(&mut record, OrderFailureKind::Unreadable, 0),
                retry_delay(count)
            );
        }
        record.begin(CA, order());
        fail(&mut record, OrderFailureKind::Unreadable, 0);
        assert!(record.entries[0].order.is_some());
    }

    #[test]
    fn a_process_without_the_lease_can_store_only_a_certificate() {
        let mut record = AcmeRecord::default();
        record.acquire("b", 0, Timestamp::EPOCH);
        assert!(!record.advance("a", Timestamp::EPOCH, |record| record.begin(CA, order())));
        assert!(
            !record.fail(
                "a",
                CA,
                &OrderFailure::new(OrderFailureKind::Refused, ""),
                Timestamp::EPOCH
            ) && record.entries.is_empty()
        );
        record.succeed(
            "a",
            CA,
            certificate(Timestamp::EPOCH, Timestamp::from_unix(DAY)),
            Timestamp::EPOCH,
        );
        assert!(record.newest().is_some() && record.is_held_by("b"));
    }

    #[test]
    fn other_cas_certificate_is_dropped_only_when_expired() {
        let day = |number| Timestamp::from_unix(number * DAY);
        for (issued, kept) in [(89, 2), (90, 1)] {
            let mut record = AcmeRecord::default();
            record.succeed("a", OTHER_CA, certificate(day(0), day(90)), day(0));
            record.succeed("a", CA, certificate(day(issued), day(180)), day(4000));
            assert_eq!(record.certificates().count(), kept);
        }
    }

    #[test]
    fn throttle_delays_only_early_certificates() {
        let mut brake = OrderThrottle::default();
        for now in (0..30).map(|renewal| Timestamp::from_unix(renewal * DAY / 2)) {
            assert_eq!(
                brake.blocks_until(now),
                None,
                "certificates of a day, renewed at half of it"
            );
            brake.count(DAY, now);
        }
        let start = Timestamp::from_unix(100 * DAY);
        for now in (0..4).map(|seconds| start + seconds) {
            assert_eq!(brake.blocks_until(now), None);
            brake.count(90 * DAY, now);
        }
        assert_eq!(brake.blocks_until(start + 4), Some(start + 1 + WEEK));
        assert_eq!(brake.blocks_until(start - DAY), None, "the clock was ahead");
    }
}
