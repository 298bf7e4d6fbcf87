//! The decision for one name: whether a certificate is due, from which CA, and when.

mod status;

use std::ops::Range;
use std::rc::Rc;

use portcullis_base::clock::Timestamp;

pub use self::status::CustomerOrder;
use super::DataArrival;
use super::issuer::{AccountQueues, ClockLead, JobKind, Lane, QueueTicket};
use crate::acme::certificate::{StoredCertificate, StoredFingerprint};
use crate::acme::failure::OrderFailure;
use crate::acme::record::{AcmeRecord, CLOCK_SKEW, CaEntry, DAY, StoredFailure, WEEK};
use crate::acme::renewal::{RenewalSchedule, Suggestion};
use crate::acme::subject::{AcmeCertificateRequest, AcmeSubject};

/// A restart often follows a fix, so it shortens the backoff after a failure to this many seconds.
const RETRY_AFTER_RESTART: i64 = 60;
/// Seconds that an urgent order waits for its first CA before it goes to the fallback.
const FALLBACK_AFTER: i64 = 10;
/// Seconds for which a renewal request for an unwanted name is kept, so that replicas that do want
/// the name can see it.
const REQUEST_TERM: i64 = 3;
/// A timestamp that is always in the past.
const AT_ONCE: Timestamp = Timestamp::MIN;

/// The planner's state for one name that is wanted or stored.
#[derive(Default)]
pub struct NameState {
    /// `None` if the name is not wanted.
    pub request: Option<AcmeCertificateRequest>,
    /// Set if the name is ordered before its cover ends, because it is part of a large handover.
    pub early_start: Option<Timestamp>,
    /// Indexes of the name's accounts: the primary CA first, then the fallback CA.
    issuers: Vec<usize>,
    pub record: Option<Rc<AcmeRecord>>,
    /// Seconds by which the local clock is ahead of the process that wrote `record`.
    pub skew: i64,
    /// Like `skew`, for the process that last updated the order throttle. It is 0 unless this
    /// process saw that order finish.
    throttle_skew: i64,
    /// When `record` was read, if it was written before this process started.
    restored_at: Option<Timestamp>,
    /// Whether the process has restarted or its clock was set since the last failure.
    retries_soon: bool,
    /// The renewal schedule of the current certificate.
    renewal: Option<RenewalSchedule>,
    /// Certificates that are revoked or damaged.
    rejected: Vec<StoredFingerprint>,
    /// A certificate that disappeared from the storage stays in use until it is replaced.
    vanished: Option<StoredCertificate>,
    /// How often a certificate has disappeared.
    losses: usize,
    pub deferred: Option<Deferral>,
    /// A job for the name is running.
    pub is_busy: bool,
    pub ticket: Option<QueueTicket>,
    pub wake_at: Option<Timestamp>,
}

/// Postpones the jobs for a name, because the storage did not accept the last one.
pub struct Deferral {
    pub until: Timestamp,
    /// The storage error, if it must be reported to the user.
    pub storage_error: Option<String>,
}

impl Deferral {
    pub fn until(until: Timestamp) -> Self {
        Self {
            until,
            storage_error: None,
        }
    }
}

/// The job that a name needs now, and when to decide again.
#[derive(Default)]
pub struct NameDecision {
    pub step: Option<NextJob>,
    pub wake_at: Option<Timestamp>,
    /// The issuer whose outage would change the decision.
    pub depends_on: Option<usize>,
    pub is_due: bool,
}

/// The next job for a name.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum NextJob {
    /// Wait in a queue for a request to a CA.
    Enqueue(QueueTicket),
    Evict,
}

impl NameDecision {
    fn wait(until: Timestamp) -> Self {
        Self {
            wake_at: Some(until),
            ..Self::default()
        }
    }

    fn wake_by(&mut self, at: Timestamp, now: Timestamp) {
        if at > now && self.wake_at.is_none_or(|planned| at < planned) {
            self.wake_at = Some(at);
        }
    }
}

/// The newest certificate from the CAs that are configured for the name. Certificates from other
/// CAs are left alone, because a replica with other settings may depend on them.
struct CurrentIssuance<'a> {
    issuer: usize,
    entry: &'a CaEntry,
    certificate: &'a StoredCertificate,
}

impl NameState {
    pub fn new(issuers: Vec<usize>) -> Self {
        Self {
            issuers,
            ..Self::default()
        }
    }

    /// Replaces the record, and starts a new renewal schedule if its certificate has changed.
    ///
    /// A `Restored` record came with this process's first read, and may be of any age. A `Live` one
    /// was written just now.
    pub fn observe(
        &mut self,
        record: Option<Rc<AcmeRecord>>,
        arrival: DataArrival,
        issuers: &[AccountQueues],
        now: Timestamp,
    ) {
        let before = std::mem::replace(&mut self.record, record);
        let written = self.record.as_ref().map(|record| record.written);

        // A new write time reveals how far the writer's clock differs from the local one.
        if written != before.as_ref().map(|record| record.written) {
            self.skew = now - written.unwrap_or(now);
            self.restored_at = (arrival == DataArrival::Restored).then_some(now);
            self.estimate_restored_skew();
        }

        // A restart often follows a fix, so it shortens the backoff after a failure.
        self.retries_soon = arrival == DataArrival::Restored;
        self.deferred = None;

        let Some(CurrentIssuance { certificate, .. }) =
            self.current_in(self.record.as_deref(), issuers)
        else {
            // A certificate that disappears from the storage is served until it is replaced.
            if let Some(lost) = self.current_in(before.as_deref(), issuers) {
                self.vanished = Some(lost.certificate.clone());
                self.losses += 1;
            }
            self.renewal = None;
            return;
        };

        let is_scheduled = self
            .renewal
            .as_ref()
            .is_some_and(|renewal| renewal.fingerprint == certificate.fingerprint);
        if !is_scheduled {
            // A preceding lease proves that the certificate was just ordered. Otherwise it may come
            // from a backup of any age.
            let was_ordered = before.is_some_and(|record| record.lease.is_some());
            self.throttle_skew = if was_ordered { self.skew } else { 0 };
            self.renewal = Some(match arrival {
                DataArrival::Restored => RenewalSchedule::restored(certificate, now),
                DataArrival::Live => RenewalSchedule::newly_issued(certificate, now),
            });

            // Forget the rejected certificates that are no longer stored.
            let stored = || self.record.iter().flat_map(|record| record.certificates());
            self.rejected
                .retain(|rejected| stored().any(|(_, kept)| kept.fingerprint == *rejected));
            self.vanished = None;
        }
    }

    /// Marks certificates for replacement. Returns whether any of them was not marked before.
    pub fn reject(&mut self, is_rejected: impl Fn(&StoredFingerprint) -> bool) -> bool {
        let known = self.rejected.len();
        let stored = self
            .record
            .iter()
            .flat_map(|record| record.certificates())
            .map(|(_, certificate)| certificate);
        for StoredCertificate { fingerprint, .. } in stored.chain(&self.vanished) {
            if is_rejected(fingerprint) && !self.rejected.contains(fingerprint) {
                self.rejected.push(*fingerprint);
            }
        }
        self.rejected.len() > known
    }

    /// Applies the result of a request for renewal information, unless `certificate` has been
    /// replaced in the meantime.
    pub fn record_check(
        &mut self,
        certificate: &StoredCertificate,
        outcome: Result<Suggestion, OrderFailure>,
        now: Timestamp,
    ) {
        let Some(renewal) = self
            .renewal
            .as_mut()
            .filter(|renewal| renewal.fingerprint == certificate.fingerprint)
        else {
            return;
        };
        match outcome {
            Ok(suggestion) => renewal.follow(certificate, suggestion, now),
            Err(failure) => renewal.check_failed(certificate, failure.retry_after, now),
        }
    }

    pub fn shift_clock(&mut self, seconds: i64) {
        if let Some(renewal) = &mut self.renewal {
            renewal.shift_clock(seconds);
        }
        if let Some(deferral) = &mut self.deferred {
            deferral.until += seconds;
        }
        self.skew = self.skew.saturating_add(seconds);
        // A resume from suspend also looks like a jump, and then the throttle has really expired.
        self.throttle_skew = 0;
        self.restored_at = self.restored_at.map(|at| at + seconds);
        self.estimate_restored_skew();
    }

    /// Estimates the skew of a restored record. The record may be old, so only a write time in the
    /// future shows that the clocks differ.
    fn estimate_restored_skew(&mut self) {
        if let (Some(restored_at), Some(record)) = (self.restored_at, &self.record) {
            self.skew = (restored_at - record.written).min(0);
        }
    }

    /// Shortens the delays that the CA has not set, as a restart does.
    pub fn end_backoff(&mut self, now: Timestamp) {
        self.retries_soon = true;
        if let Some(renewal) = &mut self.renewal {
            renewal.end_backoff(now);
        }
    }

    /// Decides between waiting, an eviction, a request for renewal information and an order.
    pub fn decide(
        &self,
        subject: &AcmeSubject,
        issuers: &[AccountQueues],
        now: Timestamp,
    ) -> NameDecision {
        // No job starts while a process holds the lease to order the name, or during the pause
        // after the storage has refused a job (a deferral).
        if let Some(until) = self.blocked_until()
            && until > now
        {
            return NameDecision::wait(until);
        }

        // The name is no longer wanted, or no account covers it, so its record can only be evicted.
        if self.request.is_none() || self.issuers.is_empty() {
            return self.decide_eviction(now);
        }

        let current = self.current(issuers);
        let mut due_at = self.due_at(issuers, now);

        // The CA's clock says that an order is premature. Wait until it is due there, or until the
        // difference must be measured again.
        if let Some((due_at_ca, lead)) = self.due_at_ca(issuers, now)
            && now < lead.valid_until
        {
            due_at = due_at.max(due_at_ca.min(lead.valid_until));
        }
        let urgent_at = self.urgent_at(current.as_ref());
        let mut decision = NameDecision {
            is_due: due_at <= now,
            ..NameDecision::default()
        };
        decision.wake_by(due_at, now);
        // Another certificate covers the name until the handover. From then on, a rate limit that
        // delays an early order becomes a problem to report.
        if let Some(handover) = self.covered_until(now) {
            decision.wake_by(handover, now);
        }

        if let (Some(current), Some(renewal)) = (&current, &self.renewal) {
            // ARI must not be requested for an expired certificate (RFC 9773, section 4.3).
            let is_check_due = current.certificate.not_after > now && renewal.check_at <= now;
            let check = |lane| {
                NextJob::Enqueue(QueueTicket {
                    issuer: current.issuer,
                    work: JobKind::Check,
                    lane,
                })
            };
            if !decision.is_due {
                // No order is due, so the regular request for renewal information (ARI) is all
                // there is to do. It cannot be urgent, so it waits in the routine lane.
                if is_check_due {
                    decision.step = Some(check(Lane::Routine));
                    return decision;
                }
                decision.wake_by(renewal.check_at, now);
            } else if is_check_due {
                // The CA may have moved the renewal, so it is asked first if the order can wait. It
                // cannot if it is due for another reason than age (`AT_ONCE`), such as a
                // revocation, or is urgent: in the last sixth of the lifetime. Nor does it wait
                // while this CA's checks are paused after a failure (`checks_from`).
                let can_wait = due_at != AT_ONCE && now < urgent_at;
                if can_wait && issuers[current.issuer].checks_from() <= now {
                    decision.step = Some(check(Lane::Renewal));
                    decision.depends_on = Some(current.issuer);
                    decision.wake_at = Some(urgent_at);
                    return decision;
                }
            }
        }

        self.choose_issuer(&mut decision, subject, urgent_at, issuers, now);
        decision
    }

    /// Returns the end of the lease or of the deferral, whichever is later.
    fn blocked_until(&self) -> Option<Timestamp> {
        let lease = self
            .record
            .as_ref()
            .and_then(|record| record.lease.as_ref());
        let leased_until = lease.map(|lease| self.local(lease.term.end()));
        leased_until.max(self.deferred.as_ref().map(|deferral| deferral.until))
    }

    /// Decides when to evict the record of a name that is not wanted, or that no account covers.
    fn decide_eviction(&self, now: Timestamp) -> NameDecision {
        let Some(record) = &self.record else {
            return NameDecision::default();
        };
        let until = self.useful_until(record);
        if until > now {
            return NameDecision::wait(until);
        }
        NameDecision {
            step: Some(NextJob::Evict),
            ..NameDecision::default()
        }
    }

    /// Selects the CA for the next order, and writes the job or the wake-up time to `decision`. A
    /// due certificate is ordered from the primary CA, or from the fallback CA if it is urgent and
    /// the primary is unavailable. A stored order is always completed, because its certificate may
    /// already be issued.
    fn choose_issuer(
        &self,
        decision: &mut NameDecision,
        subject: &AcmeSubject,
        urgent_at: Timestamp,
        issuers: &[AccountQueues],
        now: Timestamp,
    ) {
        let has_order = |issuer: usize| {
            self.entry(&issuers[issuer])
                .is_some_and(|entry| entry.order.is_some())
        };
        let ready_at = |issuer: usize| self.ready_at(subject, &issuers[issuer], now);

        let first = self.issuers[0];

        // The primary CA comes first, and any second one is the fallback. An urgent order still
        // waits `FALLBACK_AFTER` seconds for the primary, so that a short delay does not change the
        // CA.
        let has_fallback = decision.is_due && self.issuers.len() > 1;
        let falls_back = has_fallback && urgent_at <= now && ready_at(first) > now + FALLBACK_AFTER;
        let is_due = decision.is_due;
        let candidates = self.issuers.iter().copied();
        let candidates = candidates
            .filter(|issuer| falls_back || (is_due && *issuer == first) || has_order(*issuer));
        // The CA that is ready first wins. On a tie, a stored order is preferred to a new one.
        let best = candidates
            .clone()
            .min_by_key(|issuer| (ready_at(*issuer), !has_order(*issuer)));
        let Some(issuer) = best else { return };

        // The choice can change when the order becomes urgent, the CA fails, or the other recovers.
        if has_fallback {
            decision.wake_by(urgent_at, now);

            // An outage of the chosen CA only changes the choice if the other one is a candidate.
            // The fallback is one once the order is urgent, and the primary is one for any due
            // order.
            decision.depends_on = (urgent_at <= now || issuer != first).then_some(issuer);
            for other in candidates.filter(|other| *other != issuer) {
                decision.wake_by(ready_at(other), now);
            }
        }

        // The throttle, a rate limit or the backoff after a failure delays the order.
        if let Some((until, _)) = self.obstacle(subject, &issuers[issuer], now) {
            decision.wake_by(until, now);
            return;
        }

        // Separate lanes keep failing and new names from delaying renewals. A spare renews another
        // tool's certificate, and often comes with many others, which must not delay a new name.
        let is_spare = self.request.as_ref().is_some_and(|it| it.is_spare);
        let lane = match self.failure(&issuers[issuer]) {
            Some(_) => Lane::Retry,
            None if self.renewal.is_some() || is_spare => Lane::Renewal,
            None => Lane::Routine,
        };
        decision.step = Some(NextJob::Enqueue(QueueTicket {
            issuer,
            work: JobKind::Order,
            lane,
        }));
    }

    /// Returns the periods on the CA's clock in which an order is premature. Each ends a little
    /// early, so that ordinary clock skew delays nothing.
    pub fn premature_periods(
        &self,
        issuers: &[AccountQueues],
        now: Timestamp,
    ) -> Vec<Range<Timestamp>> {
        let covered = self
            .coverable_request()
            .into_iter()
            .flat_map(|request| &request.covered)
            .map(|period| period.start..self.order_time(period.end));
        // A throttle that is active on the local clock is left out. It already counts as an
        // obstacle, which the fallback CA can bypass.
        let skipped_throttle = self.current(issuers).and_then(|current| {
            let brake = current.entry.brake.as_ref()?;
            let period = brake.last..brake.blocks_until(brake.last)?;
            (!period.contains(&now)).then_some(period)
        });

        let periods = covered
            .chain(self.fresh_period(issuers))
            .chain(skipped_throttle);
        periods
            .map(|period| period.start..period.end - CLOCK_SKEW)
            .collect()
    }

    /// Returns the period from the certificate's start to its renewal, or `None` if a new one is
    /// due regardless of the time.
    fn fresh_period(&self, issuers: &[AccountQueues]) -> Option<Range<Timestamp>> {
        let is_requested = self
            .record
            .as_ref()
            .is_some_and(|record| record.is_renewal_requested);
        match (self.current(issuers), &self.renewal, &self.vanished) {
            (Some(current), Some(renewal), _)
                if !is_requested && !self.is_rejected(current.certificate) =>
            {
                Some(current.certificate.not_before..renewal.at)
            }
            // Another gateway with different names keeps evicting the certificate together with its
            // throttle, so do not order it again each time.
            (None, _, Some(lost)) if self.losses > 1 && !self.is_rejected(lost) => {
                Some(lost.not_before..lost.start_of_last(3))
            }
            _ => None,
        }
    }

    /// Returns the request, unless an operator has forced an order although another certificate
    /// covers the name.
    fn coverable_request(&self) -> Option<&AcmeCertificateRequest> {
        let request = self.request.as_ref()?;
        let is_overruled = match &self.record {
            // A host that names its Secret cannot be taken over, so the order was only a test.
            Some(record) if request.is_spare => record.is_renewal_requested,
            Some(record) => record.ignores_cover(),
            None => false,
        };
        (!is_overruled).then_some(request)
    }

    fn covered_until(&self, now: Timestamp) -> Option<Timestamp> {
        self.coverable_request()?.covered_until(now)
    }

    /// Returns when the order starts for a cover that ends at `handover`.
    fn order_time(&self, handover: Timestamp) -> Timestamp {
        self.early_start
            .map_or(handover, |early| early.min(handover))
    }

    /// Returns the time until which another certificate makes an order unnecessary, if that is
    /// after `now`.
    fn postponed_until(&self, now: Timestamp) -> Option<Timestamp> {
        let start = self.order_time(self.covered_until(now)?);
        (start > now).then_some(start)
    }

    /// Returns when the next certificate is due, or [`AT_ONCE`] if the reason is not the current
    /// one's age.
    fn due_at(&self, issuers: &[AccountQueues], now: Timestamp) -> Timestamp {
        let start = self.postponed_until(now).unwrap_or(AT_ONCE);
        self.renewal_at(issuers, now).max(start)
    }

    /// Like `due_at`, but ignores certificates from other sources.
    fn renewal_at(&self, issuers: &[AccountQueues], now: Timestamp) -> Timestamp {
        let Some(fresh) = self.fresh_period(issuers) else {
            return AT_ONCE;
        };
        let (Some(current), Some(renewal)) = (self.current(issuers), &self.renewal) else {
            return fresh.end;
        };

        // After a failure, the throttle may have counted a certificate that could not be used.
        let brake = match current.entry.failure {
            Some(_) => None,
            None => current.entry.brake.as_ref(),
        };
        renewal.due(current.certificate, brake, now)
    }

    /// If an order is premature on the CA's clock, returns the local time at which it becomes due,
    /// and the measured clock difference.
    fn due_at_ca(
        &self,
        issuers: &[AccountQueues],
        now: Timestamp,
    ) -> Option<(Timestamp, ClockLead)> {
        let leads = self
            .issuers
            .iter()
            .filter_map(|issuer| issuers[*issuer].clock_lead);
        let due = leads.filter_map(|lead| {
            let mut periods = self.premature_periods(issuers, now).into_iter();
            let period = periods.find(|period| period.contains(&(now - lead.seconds)))?;
            Some((period.end + lead.seconds, lead))
        });
        due.max_by_key(|(_, lead)| lead.valid_until)
    }

    /// Returns when an order may go to the fallback CA: in the last sixth of the lifetime.
    fn urgent_at(&self, current: Option<&CurrentIssuance<'_>>) -> Timestamp {
        let usable = current.filter(|current| !self.is_rejected(current.certificate));
        usable.map_or(AT_ONCE, |current| current.certificate.start_of_last(6))
    }

    fn ready_at(&self, subject: &AcmeSubject, issuer: &AccountQueues, now: Timestamp) -> Timestamp {
        self.obstacle(subject, issuer, now)
            .map_or(now, |(until, _)| until)
            .max(issuer.available_at(now))
    }

    /// Returns what delays this name's order at `issuer`, and until when. If there are several
    /// obstacles, the one that lasts longest wins.
    fn obstacle<'a>(
        &'a self,
        subject: &AcmeSubject,
        issuer: &'a AccountQueues,
        now: Timestamp,
    ) -> Option<(Timestamp, OrderObstacle<'a>)> {
        let entry = self.entry(issuer);
        let has_order = entry.is_some_and(|entry| entry.order.is_some());
        let is_renewal = self
            .valid_certificate(&issuer.account.directory, now)
            .is_some();

        // The throttle (`brake`) limits how often this name is issued, so it only delays new
        // orders. A domain's pause comes from a CA rate limit that only applies to first
        // certificates.
        let brake = if has_order {
            None
        } else {
            entry.and_then(|entry| {
                let brake = entry.brake.as_ref()?;

                // The throttle applies if it is active on the local clock or on its writer's clock.
                let by_writer = brake.blocks_until(now - self.throttle_skew);
                brake
                    .blocks_until(now)
                    .or(by_writer.map(|until| until + self.throttle_skew))
            })
        };
        let pause = if has_order || is_renewal {
            None
        } else {
            issuer.domain_pause(subject, now)
        };

        let obstacles = [
            brake.map(|until| (until, OrderObstacle::Throttle)),
            pause.map(|pause| (pause.delay.end(), OrderObstacle::Reported(&pause.message))),
            self.failure(issuer).map(|failure| {
                (
                    self.retry_at(failure),
                    OrderObstacle::Reported(&failure.message),
                )
            }),
        ];
        obstacles
            .into_iter()
            .flatten()
            .filter(|(until, _)| *until > now)
            .max_by_key(|(until, _)| *until)
    }

    fn retry_at(&self, failure: &StoredFailure) -> Timestamp {
        let mut retry = failure.retry;
        // A `Retry-After` dated in the future would start over at each restart.
        let is_from_future = self.restored_at.is_some() && self.skew < -CLOCK_SKEW;
        if is_from_future || (self.retries_soon && !failure.is_retry_after) {
            retry.seconds = retry.seconds.min(RETRY_AFTER_RESTART);
        }
        self.local(retry.end())
    }

    /// Returns when the record of an unwanted name may be evicted. Its certificates stay until they
    /// expire, because CAs limit repeated orders.
    fn useful_until(&self, record: &AcmeRecord) -> Timestamp {
        let after = |seconds: i64| self.local(record.written + seconds);
        let entry_useful_until = |entry: &CaEntry| {
            // A failure stays for at least a day, so that re-creating the name does not reset its
            // backoff.
            let failure = entry
                .failure
                .as_ref()
                .map(|failure| after(DAY).max(self.local(failure.retry.end())));
            // A pending order holds a private key. It also survives one day of uptime, which a
            // clock that is ahead at startup cannot skip.
            let grace = self.restored_at.map_or(AT_ONCE, |at| at + DAY);
            let order = entry.order.as_ref().map(|_| after(WEEK).max(grace));
            entry
                .certificate
                .as_ref()
                .map(|certificate| certificate.not_after)
                .max(failure)
                .max(order)
        };

        record
            .entries
            .iter()
            .filter_map(entry_useful_until)
            .max()
            .or(record.is_renewal_requested.then(|| after(REQUEST_TERM)))
            .unwrap_or(Timestamp::MIN)
    }

    /// Returns the best certificate to serve. One from a CA that is no longer configured is served
    /// until it is replaced.
    pub fn served(&self, issuers: &[AccountQueues], now: Timestamp) -> Option<&StoredCertificate> {
        let stored = self.record.iter().flat_map(|record| record.certificates());
        let stored = stored
            .map(|(entry, certificate)| (self.issuer_index(entry, issuers).is_some(), certificate));
        let all = self
            .vanished
            .iter()
            .map(|certificate| (true, certificate))
            .chain(stored);

        // Among equally good certificates the last one wins, which is the newest.
        let best = all.max_by_key(|(is_configured, certificate)| {
            (
                certificate.not_after > now,
                *is_configured,
                !self.is_rejected(certificate),
            )
        });
        best.map(|(_, certificate)| certificate)
    }

    /// Returns whether a configured CA has certified the name, or `None` if none has answered yet.
    pub fn is_certified(&self, issuers: &[AccountQueues]) -> Option<bool> {
        if self.current(issuers).is_some() || self.vanished.is_some() {
            return Some(true);
        }
        self.failure(&issuers[*self.issuers.first()?])
            .map(|_| false)
    }

    /// Returns when the last stored certificate expires.
    pub fn expiry(&self) -> Option<Timestamp> {
        self.record.as_ref()?.expiry()
    }

    pub fn valid_certificate(&self, directory: &str, now: Timestamp) -> Option<&StoredCertificate> {
        self.record
            .as_ref()?
            .entry(directory)?
            .certificate
            .as_ref()
            .filter(|certificate| certificate.not_after > now)
    }

    fn current(&self, issuers: &[AccountQueues]) -> Option<CurrentIssuance<'_>> {
        self.current_in(self.record.as_deref(), issuers)
    }

    fn current_in<'a>(
        &self,
        record: Option<&'a AcmeRecord>,
        issuers: &[AccountQueues],
    ) -> Option<CurrentIssuance<'a>> {
        record?
            .certificates()
            .rev()
            .find_map(|(entry, certificate)| {
                Some(CurrentIssuance {
                    issuer: self.issuer_index(entry, issuers)?,
                    entry,
                    certificate,
                })
            })
    }

    fn issuer_index(&self, entry: &CaEntry, issuers: &[AccountQueues]) -> Option<usize> {
        self.issuers
            .iter()
            .copied()
            .find(|issuer| *issuers[*issuer].account.directory == *entry.directory)
    }

    fn entry(&self, issuer: &AccountQueues) -> Option<&CaEntry> {
        self.record.as_ref()?.entry(&issuer.account.directory)
    }

    fn failure(&self, issuer: &AccountQueues) -> Option<&StoredFailure> {
        self.record.as_ref()?.failure(&issuer.account.directory)
    }

    fn is_rejected(&self, certificate: &StoredCertificate) -> bool {
        self.rejected.contains(&certificate.fingerprint)
    }

    /// Converts one of the record's timestamps to the local clock.
    fn local(&self, time: Timestamp) -> Timestamp {
        time + self.skew
    }
}

/// Why a name has to wait for its order.
enum OrderObstacle<'a> {
    Throttle,
    /// A failure or a pause, with its message.
    Reported(&'a str),
}
