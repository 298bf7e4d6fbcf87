//! The decision for one name: whether a certificate is due, from which CA, and when.

use std::rc::Rc;

use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use super::Arrival;
use super::issuer::{Issuer, Lane, Ticket, Work};
use crate::acme::certificate::{Certificate, Fingerprint};
use crate::acme::record::{DAY, EARLY_PER_WEEK, Entry, Failure, Record, WEEK};
use crate::acme::renewal::{Renewal, Suggestion};
use crate::acme::setback::Setback;
use crate::acme::subject::{Request, Subject};

/// A restart often follows a correction, so it shortens the delay after a failure to this.
const RETRY_AFTER_RESTART: i64 = 60;
/// Seconds that an urgent order waits for its first CA before it goes to the fallback.
const PATIENCE: i64 = 10;

#[derive(Default)]
pub struct Name {
    pub request: Option<Request>,
    /// The first CA, then the fallback.
    issuers: Vec<usize>,
    pub record: Option<Rc<Record>>,
    /// The lead of this clock over that of the writer of `record`.
    pub skew: i64,
    is_restored: bool,
    /// Of the current certificate.
    renewal: Option<Renewal>,
    rejected: Vec<Fingerprint>,
    /// A certificate that disappeared from the storage stays in use until it is replaced.
    vanished: Option<Certificate>,
    losses: usize,
    /// No job starts before this time. With the reason, if the user must know it.
    pub deferred: Option<(i64, Option<String>)>,
    pub is_busy: bool,
    pub ticket: Option<Ticket>,
    pub wake_at: Option<i64>,
}

#[derive(Default)]
pub struct Decision {
    pub step: Option<Step>,
    pub wake_at: Option<i64>,
    /// The issuer whose outage would change the decision.
    pub depends_on: Option<usize>,
    pub is_due: bool,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Step {
    Contact(Ticket),
    Evict,
}

impl Decision {
    fn wait(until: i64) -> Self {
        Self {
            wake_at: Some(until),
            ..Self::default()
        }
    }

    fn wake_by(&mut self, at: i64, now: i64) {
        if at > now && self.wake_at.is_none_or(|planned| at < planned) {
            self.wake_at = Some(at);
        }
    }
}

/// The newest certificate of the CAs that are configured for the name. Those of other CAs are left alone, because a
/// replica with other settings may depend on them.
struct Current<'a> {
    issuer: usize,
    entry: &'a Entry,
    certificate: &'a Certificate,
}

impl Name {
    pub fn new(issuers: Vec<usize>) -> Self {
        Self {
            issuers,
            ..Self::default()
        }
    }

    pub fn observe(
        &mut self,
        record: Option<Rc<Record>>,
        arrival: Arrival,
        issuers: &[Issuer],
        now: i64,
    ) {
        let before = std::mem::replace(&mut self.record, record);
        let written = self.record.as_ref().map(|record| record.written);
        if written != before.as_ref().map(|record| record.written) {
            let age = now.saturating_sub(written.unwrap_or(now));
            self.skew = if arrival == Arrival::Live {
                age
            } else {
                age.min(0)
            };
        }
        (self.is_restored, self.deferred) = (arrival == Arrival::Restored, None);

        let Some(Current { certificate, .. }) = self.current_in(self.record.as_deref(), issuers)
        else {
            if let Some(lost) = self.current_in(before.as_deref(), issuers) {
                self.vanished = Some(lost.certificate.clone());
                self.losses += 1;
            }
            self.renewal = None;
            return;
        };
        if self
            .renewal
            .as_ref()
            .is_none_or(|renewal| renewal.of != certificate.fingerprint)
        {
            let schedule = if self.is_restored {
                Renewal::of_restored
            } else {
                Renewal::of_new
            };
            self.renewal = Some(schedule(certificate, now));
            let stored = || self.record.iter().flat_map(|record| record.certificates());
            self.rejected
                .retain(|rejected| stored().any(|(_, it)| it.fingerprint == *rejected));
            self.vanished = None;
        }
    }

    /// Returns whether that is news.
    pub fn reject(&mut self, is_rejected: impl Fn(&Fingerprint) -> bool) -> bool {
        let known = self.rejected.len();
        let stored = self
            .record
            .iter()
            .flat_map(|record| record.certificates())
            .map(|(_, it)| it);
        for Certificate { fingerprint, .. } in stored.chain(&self.vanished) {
            if is_rejected(fingerprint) && !self.rejected.contains(fingerprint) {
                self.rejected.push(*fingerprint);
            }
        }
        self.rejected.len() > known
    }

    pub fn checked(
        &mut self,
        certificate: &Certificate,
        outcome: Result<Suggestion, Setback>,
        now: i64,
    ) {
        let Some(renewal) = self
            .renewal
            .as_mut()
            .filter(|it| it.of == certificate.fingerprint)
        else {
            return;
        };
        match outcome {
            Ok(suggestion) => renewal.follow(certificate, suggestion, now),
            Err(setback) => renewal.postpone(certificate, setback.retry_after, now),
        }
    }

    pub fn shift(&mut self, seconds: i64) {
        let check = self
            .renewal
            .iter_mut()
            .flat_map(|it| [&mut it.check_at, &mut it.earliest]);
        let deferred = self.deferred.iter_mut().map(|(until, _)| until);
        check
            .chain(deferred)
            .chain([&mut self.skew])
            .for_each(|at| *at = at.saturating_add(seconds));
    }

    pub fn decide(&self, subject: &Subject, issuers: &[Issuer], now: i64) -> Decision {
        let lease = self
            .record
            .as_ref()
            .and_then(|record| record.lease.as_ref());
        let leased = lease.map(|lease| self.local(lease.term.end()));
        if let Some(until) = leased.max(self.deferred.as_ref().map(|(until, _)| *until))
            && until > now
        {
            return Decision::wait(until);
        }
        if self.request.is_none() || self.issuers.is_empty() {
            return match self.record.as_ref().map(|record| self.useful_until(record)) {
                Some(until) if until > now => Decision::wait(until),
                until => Decision {
                    step: until.map(|_| Step::Evict),
                    ..Decision::default()
                },
            };
        }

        let current = self.current(issuers);
        let due_at = self.due_at(current.as_ref(), now);
        let urgent_at = self.urgent_at(current.as_ref());
        let mut decision = Decision {
            is_due: due_at <= now,
            ..Decision::default()
        };
        decision.wake_by(due_at, now);
        if let (Some(current), Some(renewal)) = (&current, &self.renewal) {
            let may_check = current.certificate.not_after > now;
            let check = |lane| {
                Some(Step::Contact(Ticket {
                    issuer: current.issuer,
                    work: Work::Check,
                    lane,
                }))
            };
            match (may_check && renewal.check_at <= now, decision.is_due) {
                (false, false) => decision.wake_by(renewal.check_at, now),
                (true, false) => {
                    return Decision {
                        step: check(Lane::Routine),
                        ..decision
                    };
                }
                // The CA may have moved the renewal.
                (true, true) if due_at > i64::MIN && now < urgent_at => {
                    if issuers[current.issuer].checks_from() <= now {
                        let step = check(Lane::Renewal);
                        let depends_on = Some(current.issuer);
                        return Decision {
                            step,
                            depends_on,
                            wake_at: Some(urgent_at),
                            ..decision
                        };
                    }
                }
                (_, true) => {}
            }
        }
        self.choose_issuer(&mut decision, subject, urgent_at, issuers, now);
        decision
    }

    /// A due certificate is ordered from the first CA, or from the fallback if it is urgent and the first CA is not
    /// available. A stored order is always completed, because its certificate may be issued already.
    fn choose_issuer(
        &self,
        decision: &mut Decision,
        subject: &Subject,
        urgent_at: i64,
        issuers: &[Issuer],
        now: i64,
    ) {
        let has_order = |issuer: usize| {
            self.entry(&issuers[issuer])
                .is_some_and(|it| it.order.is_some())
        };
        let ready_at = |issuer: usize| self.ready_at(subject, &issuers[issuer], now);
        let first = self.issuers[0];
        let has_fallback = decision.is_due && self.issuers.len() > 1;
        let falls_back = has_fallback && urgent_at <= now && ready_at(first) > now + PATIENCE;
        let is_due = decision.is_due;
        let candidates = self.issuers.iter().copied();
        let candidates =
            candidates.filter(|it| falls_back || (is_due && *it == first) || has_order(*it));
        let best = candidates
            .clone()
            .min_by_key(|issuer| (ready_at(*issuer), !has_order(*issuer)));
        let Some(issuer) = best else { return };

        if has_fallback {
            decision.wake_by(urgent_at, now);
            decision.depends_on = (urgent_at <= now || issuer != first).then_some(issuer);
            candidates
                .filter(|other| *other != issuer)
                .for_each(|it| decision.wake_by(ready_at(it), now));
        }
        if let Some((until, _)) = self.obstacle(subject, &issuers[issuer], now) {
            return decision.wake_by(until, now);
        }
        let lane = match self.failure(&issuers[issuer]) {
            Some(_) => Lane::Retry,
            None if self.renewal.is_some() => Lane::Renewal,
            None => Lane::Routine,
        };
        decision.step = Some(Step::Contact(Ticket {
            issuer,
            work: Work::Order,
            lane,
        }));
    }

    /// `i64::MIN` if the reason is not the age of the certificate.
    fn due_at(&self, current: Option<&Current<'_>>, now: i64) -> i64 {
        let is_requested = self
            .record
            .as_ref()
            .is_some_and(|record| record.is_renewal_requested);
        match (current, &self.renewal, &self.vanished) {
            (Some(it), Some(renewal), _) if !is_requested && !self.is_rejected(it.certificate) => {
                // After a failure, the brake may have counted a certificate that could not be used.
                let brake = it
                    .entry
                    .brake
                    .as_ref()
                    .filter(|_| it.entry.failure.is_none());
                renewal.due(it.certificate, brake, now)
            }
            // Another gateway with other names keeps evicting it, and the brake with it.
            (None, _, Some(lost)) if self.losses > 1 && !self.is_rejected(lost) => lost.last(3),
            _ => i64::MIN,
        }
    }

    fn urgent_at(&self, current: Option<&Current<'_>>) -> i64 {
        let usable = current.filter(|current| !self.is_rejected(current.certificate));
        usable.map_or(i64::MIN, |current| current.certificate.last(6))
    }

    fn ready_at(&self, subject: &Subject, issuer: &Issuer, now: i64) -> i64 {
        self.obstacle(subject, issuer, now)
            .map_or(now, |(until, _)| until)
            .max(issuer.available_at(now))
    }

    /// What holds back this name at `issuer`, and until when. Of several, the one that lasts longest.
    fn obstacle<'a>(
        &'a self,
        subject: &Subject,
        issuer: &'a Issuer,
        now: i64,
    ) -> Option<(i64, Obstacle<'a>)> {
        let entry = self.entry(issuer);
        let is_new = entry.is_none_or(|entry| entry.order.is_none());
        let is_first = is_new
            && self
                .valid_certificate(&issuer.account.directory, now)
                .is_none();
        let brake = entry
            .filter(|_| is_new)
            .and_then(|entry| entry.brake.as_ref()?.holds_until(now));
        let pause = issuer.pause_of_domain(subject, now).filter(|_| is_first);
        let obstacles = [
            brake.map(|until| (until, Obstacle::Brake)),
            pause.map(|pause| (pause.delay.end(), Obstacle::Reported(&pause.message))),
            self.failure(issuer)
                .map(|it| (self.retry_at(it), Obstacle::Reported(&it.message))),
        ];
        obstacles
            .into_iter()
            .flatten()
            .filter(|(until, _)| *until > now)
            .max_by_key(|(until, _)| *until)
    }

    fn retry_at(&self, failure: &Failure) -> i64 {
        let mut retry = failure.retry;
        if self.is_restored && !failure.is_retry_after {
            retry.seconds = retry.seconds.min(RETRY_AFTER_RESTART);
        }
        self.local(retry.end())
    }

    /// Certificates of deleted names stay until they expire, because CAs limit repeated orders.
    fn useful_until(&self, record: &Record) -> i64 {
        let after = |seconds| self.local(record.written.saturating_add(seconds));
        let of_entry = |entry: &Entry| {
            let failure = entry
                .failure
                .as_ref()
                .map(|it| after(DAY).max(self.local(it.retry.end())));
            let order = entry.order.as_ref().map(|_| after(WEEK));
            entry
                .certificate
                .as_ref()
                .map(|it| it.not_after)
                .max(failure)
                .max(order)
        };
        record
            .entries
            .iter()
            .filter_map(of_entry)
            .max()
            .unwrap_or(i64::MIN)
    }

    /// A certificate of a CA that is no longer configured is served until it is replaced.
    pub fn served(&self, issuers: &[Issuer], now: i64) -> Option<&Certificate> {
        let stored = self.record.iter().flat_map(|record| record.certificates());
        let stored = stored
            .map(|(entry, certificate)| (self.issuer_of(entry, issuers).is_some(), certificate));
        let all = self
            .vanished
            .iter()
            .map(|certificate| (true, certificate))
            .chain(stored);
        let best = all.max_by_key(|(is_configured, it)| {
            (it.not_after > now, *is_configured, !self.is_rejected(it))
        });
        best.map(|(_, certificate)| certificate)
    }

    pub fn problem(&self, subject: &Subject, issuers: &[Issuer], now: i64) -> Option<String> {
        self.request.as_ref()?;
        if self.issuers.is_empty() {
            return Some(
                "no ACME account covers it: set acme-email, or add its domain to acme-accounts"
                    .into(),
            );
        }
        let current = self.current(issuers);
        if self.due_at(current.as_ref(), now) > now {
            let Current {
                entry, certificate, ..
            } = current?;
            let issued = entry.brake.as_ref()?.last;
            return (certificate.last(3) <= issued && issued <= now)
                .then(|| "the new certificate is already due for renewal: check the clock".into());
        }
        if let Some((_, Some(reason))) = &self.deferred {
            return Some(reason.clone());
        }
        let of_issuer = |issuer: &usize| {
            let issuer = &issuers[*issuer];
            let reason = match self.obstacle(subject, issuer, now) {
                Some((_, Obstacle::Reported(message))) => message,
                Some((_, Obstacle::Brake)) => match self.failure(issuer) {
                    Some(failure) => &failure.message,
                    None => &format!(
                        "it was replaced early {EARLY_PER_WEEK} times within a week, and CAs limit that"
                    ),
                },
                None => issuer
                    .problem(now)
                    .or(self.failure(issuer).map(|failure| &*failure.message))?,
            };
            // The time stays after it has come, so that the message does not change while the attempt runs.
            let failure = self.failure(issuer).map(|failure| self.retry_at(failure));
            let obstacle = self.obstacle(subject, issuer, now).map(|(until, _)| until);
            let at = issuer
                .orders_from()
                .max(obstacle.max(failure).unwrap_or(i64::MIN));
            let at = OffsetDateTime::from_unix_timestamp(at)
                .ok()
                .and_then(|at| at.format(&Rfc3339).ok());
            Some(at.map_or_else(
                || reason.to_owned(),
                |at| format!("{reason}; next attempt at {at}"),
            ))
        };
        let first = of_issuer(&self.issuers[0])?;
        let fallback = self.issuers.get(1).and_then(of_issuer);
        Some(fallback.map_or_else(
            || first.clone(),
            |fallback| format!("{first}; fallback: {fallback}"),
        ))
    }

    pub fn valid_certificate(&self, directory: &str, now: i64) -> Option<&Certificate> {
        self.record
            .as_ref()?
            .entry(directory)?
            .certificate
            .as_ref()
            .filter(|it| it.not_after > now)
    }

    fn current(&self, issuers: &[Issuer]) -> Option<Current<'_>> {
        self.current_in(self.record.as_deref(), issuers)
    }

    fn current_in<'a>(
        &self,
        record: Option<&'a Record>,
        issuers: &[Issuer],
    ) -> Option<Current<'a>> {
        record?
            .certificates()
            .rev()
            .find_map(|(entry, certificate)| {
                Some(Current {
                    issuer: self.issuer_of(entry, issuers)?,
                    entry,
                    certificate,
                })
            })
    }

    fn issuer_of(&self, entry: &Entry, issuers: &[Issuer]) -> Option<usize> {
        self.issuers
            .iter()
            .copied()
            .find(|issuer| *issuers[*issuer].account.directory == *entry.directory)
    }

    fn entry(&self, issuer: &Issuer) -> Option<&Entry> {
        self.record.as_ref()?.entry(&issuer.account.directory)
    }

    fn failure(&self, issuer: &Issuer) -> Option<&Failure> {
        self.record.as_ref()?.failure(&issuer.account.directory)
    }

    fn is_rejected(&self, certificate: &Certificate) -> bool {
        self.rejected.contains(&certificate.fingerprint)
    }

    /// Converts a time of the record to this clock.
    fn local(&self, time: i64) -> i64 {
        time.saturating_add(self.skew)
    }
}

enum Obstacle<'a> {
    Brake,
    Reported(&'a str),
}
