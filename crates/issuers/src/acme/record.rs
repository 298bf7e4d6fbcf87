//! The shared state of one name, and its transitions.

use std::rc::Rc;

use serde::{Deserialize, Serialize};

use super::certificate::{Certificate, Confidential};
use super::setback::{Cause, Setback};

pub const HOUR: i64 = 3600;
pub const DAY: i64 = 24 * HOUR;
pub const WEEK: i64 = 7 * DAY;

/// In seconds. The holder extends it while it works.
pub const LEASE: i64 = 30;
/// Seconds after consecutive failures. Let's Encrypt allows five failed validations per name and hour.
const RETRY_DELAYS: [i64; 7] = [5, 60, 600, 1800, HOUR, 3 * HOUR, 6 * HOUR];
/// Let's Encrypt issues five certificates per name and week. One is the regular one, and one stays in reserve.
pub const EARLY_PER_WEEK: usize = 3;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Record {
    /// Increases with each change.
    pub revision: u64,
    /// Time of the last change. All delays are on the clock of that writer.
    pub written: i64,
    #[serde(skip_serializing_if = "is_default")]
    pub lease: Option<Lease>,
    /// Response to the pending challenge (RFC 8555, section 8.1). It is public.
    #[serde(skip_serializing_if = "is_default")]
    pub key_authorization: Option<String>,
    /// Selects the challenge type. It advances with each failed validation, so renewals use the type that worked.
    #[serde(skip_serializing_if = "is_default")]
    pub challenge_turn: usize,
    #[serde(skip_serializing_if = "is_default")]
    pub is_renewal_requested: bool,
    /// When `acme-ask-url` first approved the name as a customer domain.
    #[serde(skip_serializing_if = "is_default")]
    pub approved: Option<i64>,
    /// One for each CA. That of the newest certificate comes last.
    pub entries: Vec<Entry>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Entry {
    /// Empty for the failure of an earlier release, which did not record the CA.
    pub directory: Rc<str>,
    #[serde(skip_serializing_if = "is_default")]
    pub certificate: Option<Certificate>,
    #[serde(skip_serializing_if = "is_default")]
    pub order: Option<PendingOrder>,
    #[serde(skip_serializing_if = "is_default")]
    pub failure: Option<Failure>,
    #[serde(skip_serializing_if = "is_default")]
    pub brake: Option<Brake>,
}

pub fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// A start and a duration instead of a deadline, so that a reader with another clock can still observe it.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct Delay {
    pub from: i64,
    pub seconds: i64,
}

impl Delay {
    pub fn end(self) -> i64 {
        self.from.saturating_add(self.seconds)
    }
}

/// The exclusive right of one process to order for a name.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Lease {
    pub holder: String,
    pub term: Delay,
}

/// All that another process needs to complete an order.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct PendingOrder {
    pub url: String,
    /// ID of the account that owns the order.
    pub account: String,
    /// Private key of the certificate, in PEM.
    pub key: Confidential,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Failure {
    pub count: usize,
    /// How many of the last failures were interruptions, since the start of the order if there is one.
    pub interruptions: usize,
    pub retry: Delay,
    /// The CA set the delay, so nothing shortens it.
    pub is_retry_after: bool,
    pub message: String,
}

/// Limits successful orders, whatever causes them. Times after the present stem from a wrong clock: they hold
/// nothing back, but count as recent at the next certificate.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Brake {
    /// When the last certificate was issued.
    pub last: i64,
    /// A certificate is early if it follows within these seconds: a third of the lifetime.
    pub gap: i64,
    /// When the early certificates of the last week were issued.
    #[serde(skip_serializing_if = "is_default")]
    pub early: Vec<i64>,
}

impl Brake {
    /// The time until which another certificate is early, if that is after `now`.
    pub fn early_until(&self, now: i64) -> Option<i64> {
        Some(self.last.saturating_add(self.gap)).filter(|end| (self.last..*end).contains(&now))
    }

    /// The time until which no order may start, if that is after `now`.
    pub fn holds_until(&self, now: i64) -> Option<i64> {
        let oldest = self.early.iter().rev().nth(EARLY_PER_WEEK - 1)?;
        Some(self.early_until(now)?.min(oldest.saturating_add(WEEK))).filter(|end| *end > now)
    }

    fn count(&mut self, lifetime: i64, now: i64) {
        self.early.retain(|at| *at >= now - WEEK);
        self.early.iter_mut().for_each(|at| *at = now.min(*at));
        self.early
            .extend((now < self.last.saturating_add(self.gap)).then_some(now));
        self.early
            .drain(..self.early.len().saturating_sub(EARLY_PER_WEEK));
        (self.last, self.gap) = (now, lifetime / 3);
    }
}

/// The delay after `count` failures.
pub fn retry_delay(count: usize) -> i64 {
    RETRY_DELAYS[count.clamp(1, RETRY_DELAYS.len()) - 1]
}

impl Record {
    pub fn entry(&self, directory: &str) -> Option<&Entry> {
        self.entries
            .iter()
            .find(|entry| &*entry.directory == directory)
    }

    pub fn failure(&self, directory: &str) -> Option<&Failure> {
        let of = |directory| self.entry(directory)?.failure.as_ref();
        of(directory).or_else(|| of(""))
    }

    /// The newest comes last.
    pub fn certificates(&self) -> impl DoubleEndedIterator<Item = (&Entry, &Certificate)> {
        self.entries
            .iter()
            .filter_map(|entry| Some((entry, entry.certificate.as_ref()?)))
    }

    pub fn newest(&self) -> Option<&Certificate> {
        self.certificates()
            .next_back()
            .map(|(_, certificate)| certificate)
    }

    /// The upper limit of all retry delays: four attempts fit into the last tenth of the lifetime.
    pub fn longest_delay(&self, now: i64) -> i64 {
        let valid = self
            .certificates()
            .filter(|(_, certificate)| certificate.not_after > now);
        valid
            .map(|(_, it)| (it.lifetime() / 40).max(RETRY_DELAYS[0]))
            .min()
            .unwrap_or(i64::MAX)
    }

    pub fn is_held_by(&self, holder: &str) -> bool {
        self.lease
            .as_ref()
            .is_some_and(|lease| lease.holder == holder)
    }

    pub fn is_leased(&self, now: i64) -> bool {
        self.lease
            .as_ref()
            .is_some_and(|lease| lease.term.end() > now)
    }

    pub fn is_empty(&self) -> bool {
        self.lease.is_none() && self.entries.is_empty()
    }

    /// Takes the lease. `skew` is the lead of this clock over that of the last writer.
    pub fn acquire(&mut self, holder: &str, skew: i64, now: i64) {
        self.failures()
            .for_each(|failure| failure.retry.from = failure.retry.from.saturating_add(skew));
        self.lease = Some(Lease {
            holder: holder.to_owned(),
            term: Delay {
                from: now,
                seconds: LEASE,
            },
        });
        self.touch(now);
    }

    /// Extends the lease and applies `change`. Returns `false` if another process has the lease.
    pub fn advance(&mut self, holder: &str, now: i64, change: impl FnOnce(&mut Self)) -> bool {
        let is_held = self.is_held_by(holder);
        if is_held {
            change(self);
            self.acquire(holder, 0, now);
        }
        is_held
    }

    pub fn begin(&mut self, directory: &str, order: PendingOrder) {
        let mut entry = self.take(directory);
        entry.1.order = Some(order);
        entry
            .1
            .failure
            .iter_mut()
            .for_each(|failure| failure.interruptions = 0);
        self.restore(entry);
    }

    /// Returns whether `holder` had the lease.
    pub fn release(&mut self, holder: &str, now: i64) -> bool {
        let was_held = self.lease.take_if(|lease| lease.holder == holder).is_some();
        if was_held {
            self.touch(now);
        }
        was_held
    }

    /// Stores a certificate even without the lease: it cannot be ordered again for free.
    pub fn succeed(&mut self, holder: &str, directory: &str, certificate: Certificate, now: i64) {
        let (_, mut entry) = self.take(directory);
        if entry
            .certificate
            .as_ref()
            .is_none_or(|known| known.fingerprint != certificate.fingerprint)
        {
            entry
                .brake
                .get_or_insert_default()
                .count(certificate.lifetime(), now);
        }
        for other in &mut self.entries {
            other
                .certificate
                .take_if(|certificate| certificate.not_after <= now);
            other
                .failure
                .take_if(|failure| !failure.is_retry_after || failure.retry.end() <= now);
            other.brake.take_if(|brake| brake.last < now - WEEK);
        }
        self.entries.retain(|other| !other.is_empty());
        self.entries.push(Entry {
            certificate: Some(certificate),
            order: None,
            failure: None,
            ..entry
        });
        (self.key_authorization, self.is_renewal_requested) = (None, false);
        self.lease.take_if(|lease| lease.holder == holder);
        self.touch(now);
    }

    /// Returns `false` if another process has taken over.
    pub fn fail(&mut self, holder: &str, directory: &str, setback: &Setback, now: i64) -> bool {
        if !self.release(holder, now) {
            return false;
        }
        if setback.concerns_all_names() {
            return true;
        }
        let (count, interruptions) = self
            .failure(directory)
            .map_or((0, 0), |it| (it.count, it.interruptions));
        let longest = self.longest_delay(now);
        let lifetime = self.newest().map_or(90 * DAY, Certificate::lifetime);
        self.take("");
        let (position, mut entry) = self.take(directory);

        let resumptions = setback.cause.resumptions();
        let is_stuck =
            entry.order.is_some() && resumptions.is_some_and(|limit| interruptions >= limit);
        // A new order takes over the attempt of a stuck one, so the host keeps its schedule.
        let count = count.saturating_add((!is_stuck).into());
        let backoff = if is_stuck {
            0
        } else {
            retry_delay(count).min(longest)
        };
        let mut interruptions = interruptions.saturating_add(resumptions.is_some().into());
        if is_stuck
            || matches!(
                setback.cause,
                Cause::Refused | Cause::Validation | Cause::Unusable
            )
        {
            (entry.order, self.key_authorization, interruptions) = (None, None, 0);
        }
        if is_stuck || setback.cause == Cause::Validation {
            self.challenge_turn = self.challenge_turn.wrapping_add(1);
        }
        if setback.cause == Cause::Unusable {
            entry.brake.get_or_insert_default().count(lifetime, now);
        }
        entry.failure = Some(Failure {
            count,
            interruptions,
            retry: Delay {
                from: now,
                seconds: backoff.max(setback.retry_after.unwrap_or(0)),
            },
            is_retry_after: setback.retry_after.is_some(),
            message: setback.message.clone(),
        });
        self.restore((position, entry));
        true
    }

    pub fn request_renewal(&mut self, now: i64) {
        self.is_renewal_requested = true;
        self.failures()
            .filter(|failure| !failure.is_retry_after)
            .for_each(|it| it.retry.seconds = 0);
        self.touch(now);
    }

    pub fn failures(&mut self) -> impl Iterator<Item = &mut Failure> {
        self.entries
            .iter_mut()
            .filter_map(|entry| entry.failure.as_mut())
    }

    /// Removes the entry of `directory`, or creates one. Also returns its position.
    pub fn take(&mut self, directory: &str) -> (usize, Entry) {
        match self
            .entries
            .iter()
            .position(|entry| &*entry.directory == directory)
        {
            Some(position) => (position, self.entries.remove(position)),
            None => (
                0,
                Entry {
                    directory: directory.into(),
                    ..Entry::default()
                },
            ),
        }
    }

    fn restore(&mut self, (position, entry): (usize, Entry)) {
        self.entries.insert(position, entry);
    }

    /// No delay starts after `written`, so none lasts longer than its duration for any reader.
    fn touch(&mut self, now: i64) {
        (self.revision, self.written) = (self.revision.wrapping_add(1), now);
        self.failures()
            .for_each(|failure| failure.retry.from = failure.retry.from.min(now));
        self.lease
            .iter_mut()
            .for_each(|lease| lease.term.from = lease.term.from.min(now));
    }
}

impl Entry {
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
    use crate::acme::setback::Scope;
    use crate::acme::testing::{CA, certificate, order};

    fn fail(record: &mut Record, cause: Cause, now: i64) -> i64 {
        record.acquire("a", 0, now);
        assert!(record.fail("a", CA, &Setback::new(cause, ""), now));
        record
            .failure(CA)
            .map_or(now, |failure| failure.retry.end())
    }

    #[test]
    fn failed_validations_keep_the_certificate_and_stay_within_five_per_hour() {
        for lifetime in [DAY, 90 * DAY] {
            let mut record = Record::default();
            record.succeed("a", CA, certificate(0, lifetime), 0);
            let times = std::iter::successors(Some(0), |now| {
                Some(fail(&mut record, Cause::Validation, *now))
            });
            let times: Vec<_> = times.take(12).collect();
            assert!(times.windows(6).all(|six| six[5] - six[0] > HOUR));
            assert_eq!(times[11] - times[10], (6 * HOUR).min(lifetime / 40));
            assert!(record.newest().is_some());
        }
    }

    #[test]
    fn only_a_refusal_ends_an_order_and_only_a_validation_changes_the_challenge() {
        for (cause, is_kept, turn) in [
            (Cause::Outage, true, 0),
            (Cause::Limit(Scope::Account), true, 0),
            (Cause::Limit(Scope::Name), true, 0),
            (Cause::Processing, true, 0),
            (Cause::Interrupted, true, 0),
            (Cause::Unreadable, true, 0),
            (Cause::Refused, false, 0),
            (Cause::Validation, false, 1),
        ] {
            let mut record = Record::default();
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
            (Cause::Unreadable, &[0, 5, 65, 665][..]),
            (Cause::Interrupted, &[0, 665, 665 + 1800 + 4 * HOUR]),
            (Cause::Processing, &[0, 665 + 1800 + 22 * HOUR]),
        ] {
            let (mut record, mut now, mut orders) = (Record::default(), 0, Vec::new());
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
    fn interruptions_without_an_order_keep_their_delay_and_do_not_count_against_the_next_one() {
        let mut record = Record::default();
        for count in 1..6 {
            assert_eq!(fail(&mut record, Cause::Unreadable, 0), retry_delay(count));
        }
        record.begin(CA, order());
        fail(&mut record, Cause::Unreadable, 0);
        assert!(record.entries[0].order.is_some());
    }

    #[test]
    fn a_process_without_the_lease_can_store_only_a_certificate() {
        let mut record = Record::default();
        record.acquire("b", 0, 0);
        assert!(!record.advance("a", 0, |record| record.begin(CA, order())));
        assert!(
            !record.fail("a", CA, &Setback::new(Cause::Refused, ""), 0)
                && record.entries.is_empty()
        );
        record.succeed("a", CA, certificate(0, DAY), 0);
        assert!(record.newest().is_some() && record.is_held_by("b"));
    }

    #[test]
    fn the_brake_holds_early_certificates_only() {
        let mut brake = Brake::default();
        for now in (0..30).map(|renewal| renewal * DAY / 2) {
            assert_eq!(
                brake.holds_until(now),
                None,
                "certificates of a day, renewed at half of it"
            );
            brake.count(DAY, now);
        }
        let start = 100 * DAY;
        for now in start..start + 4 {
            assert_eq!(brake.holds_until(now), None);
            brake.count(90 * DAY, now);
        }
        assert_eq!(brake.holds_until(start + 4), Some(start + 1 + WEEK));
        assert_eq!(brake.holds_until(start - DAY), None, "the clock was ahead");
    }
}
