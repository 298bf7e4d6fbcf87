//! The one place that decides which certificates a name serves. Start reading at [`decide`].

mod change_causes;
mod key_types;
mod stand_ins;
mod undo;

use std::sync::Arc;

use portcullis_base::clock::Timestamp;
use portcullis_base::names::HostPattern;
use portcullis_base::names::object::ObjectName;
use portcullis_certs::gate::Flaw;
use portcullis_certs::keys::{IssuerKind, KeyPairAlgorithm};
use portcullis_certs::map::{AwaitedCertificate, CertificateBinding, Hold, HostCertificates};
use portcullis_tls::path::PeerRole;

use self::stand_ins::PreviousCertificate;
use super::configured::{CandidateKind, CandidateSource, ConfiguredCertificate, Unusable};
use super::gate::{RECHECK, RenewalGate};
use super::history::CertificateHistory;
use super::verdict::{CertificateChange, GateVerdict, KeyTypeChange, Usability};
use crate::rechecks::earliest;

/// The certificates that a name serves, and why other candidates were skipped.
#[derive(Default)]
pub(crate) struct CertificateDecision<'a> {
    /// The served certificates, in order of preference. Empty if no certificate covers the name.
    pub served: Vec<CertificateBinding>,
    /// The winning source. `None` if the served certificates are only leftovers from the history.
    pub source: Option<&'a CandidateSource<'a>>,
    pub skipped: Vec<SkippedCertificate<'a>>,
    /// Certificates that are not served, but whose revocation status or issuer must be fetched.
    awaited: Vec<AwaitedCertificate>,
    /// When the decision can change without a new event.
    pub recheck_at: Option<Timestamp>,
}

/// A candidate that is not served, although it precedes those that are.
pub(crate) struct SkippedCertificate<'a> {
    pub source: &'a CandidateSource<'a>,
    pub candidate: &'a ConfiguredCertificate,
    pub reason: SkipReason,
    /// The previous certificates that stay in its place.
    pub kept: Vec<CertificateBinding>,
}

/// Why a candidate is not served.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SkipReason {
    Unusable(Unusable),
    /// The candidate is worse than its predecessor.
    Held(Flaw),
    /// The candidate waits for its first checks, at most until this time.
    Waiting(Timestamp),
    /// A later candidate is better, regardless of the history.
    Shadowed(Usability),
    /// The candidate has the preferred key type, but comes after a publicly trusted certificate.
    Outranked,
}

/// Decides which certificates one name serves.
///
/// `sources` are in order of precedence. The winner is the first one whose certificates work and
/// are no worse than those in the `history`. Where a candidate fails, its predecessor stays in
/// service.
///
/// `still_needed` is called for a previous certificate that no source provides any more, and
/// returns it if the name may keep it.
pub(crate) fn decide<'a>(
    gate: &RenewalGate<'_>,
    name: &HostPattern,
    history: &CertificateHistory,
    sources: &'a [CandidateSource<'a>],
    still_needed: impl Fn(&CertificateBinding) -> Option<CertificateBinding>,
) -> CertificateDecision<'a> {
    let mut history = history.map(|old| stand_ins::renewed(gate, name, old, sources));
    let waiting = undo::restore_predecessors(gate, name, &mut history, sources);
    if let Some(stand_in) = stand_ins::after_lost_predecessor(gate, &history, sources) {
        history.restore(stand_in);
    }

    let mut decider = Decider::new(gate, name, &history, sources, still_needed);
    for (predecessor, until) in waiting {
        decider.decision.awaited.push(predecessor);
        decider.recheck(until);
    }

    let mut best = SourceSelection::default();
    for source in sources {
        let selection = decider.select(source);
        if selection.is_better_than(&best) {
            best = selection;
        }
        if best.usability == Some(Usability::Works) {
            break;
        }
    }

    // No source has a certificate, for example after a move to an issuer that has not issued one
    // yet.
    if best.certificates.is_empty() {
        best.certificates = decider.leftovers();
    }
    decider.finish(best)
}

/// The certificates that a name would get from one source.
#[derive(Default)]
struct SourceSelection<'a> {
    source: Option<&'a CandidateSource<'a>>,
    certificates: Vec<CertificateBinding>,
    /// The usability of the best certificate. `None` if there are no certificates.
    usability: Option<Usability>,
}

impl SourceSelection<'_> {
    fn is_better_than(&self, other: &Self) -> bool {
        // A self-signed certificate is no improvement on a staging certificate, because clients
        // reject both.
        let is_placeholder = self.certificates.iter().all(is_self_signed);
        self.usability > other.usability
            && !(is_placeholder && other.usability == Some(Usability::Rejected))
    }
}

/// A candidate that has passed the gate.
struct AdmittedCertificate<'a> {
    source: &'a CandidateSource<'a>,
    candidate: &'a ConfiguredCertificate,
    binding: &'a CertificateBinding,
}

/// The state of one call of [`decide`].
struct Decider<'a, 'g> {
    gate: &'g RenewalGate<'g>,
    name: &'g HostPattern,
    history: &'g CertificateHistory,
    sources: &'a [CandidateSource<'a>],
    previous: Vec<PreviousCertificate>,
    admitted: Vec<AdmittedCertificate<'a>>,
    /// Each warning with the previous certificate and its successor.
    warnings: Vec<(Flaw, CertificateBinding, CertificateBinding)>,
    decision: CertificateDecision<'a>,
}

impl<'a, 'g> Decider<'a, 'g> {
    fn new(
        gate: &'g RenewalGate<'g>,
        name: &'g HostPattern,
        history: &'g CertificateHistory,
        sources: &'a [CandidateSource<'a>],
        still_needed: impl Fn(&CertificateBinding) -> Option<CertificateBinding>,
    ) -> Self {
        let previous = history
            .iter()
            .filter_map(|old| PreviousCertificate::new(old, sources, &still_needed));
        Self {
            gate,
            name,
            history,
            sources,
            previous: previous.collect(),
            admitted: Vec::new(),
            warnings: Vec::new(),
            decision: CertificateDecision::default(),
        }
    }

    /// Runs one source's candidates through the renewal gate, which holds back a certificate that
    /// would lose clients, and returns the certificates that the name would get from it: at most
    /// one per key type.
    ///
    /// Key types are ordered by preference, so a greater one is less preferred.
    fn select(&mut self, source: &'a CandidateSource<'a>) -> SourceSelection<'a> {
        let mut certificates = self.admit_candidates(source);
        self.keep_best_per_key_type(source, &mut certificates);
        self.check_lost_key_types(source, &mut certificates);

        // Certificates that are about to expire rank lower if an issued certificate or a spare is
        // ready, so that a later source can win.
        let mut usability = certificates.iter().map(|it| self.gate.usability(it)).max();
        if usability == Some(Usability::Works) && self.is_time_to_hand_over(source, &certificates) {
            usability = Some(Usability::Expiring);
        }
        SourceSelection {
            source: Some(source),
            certificates,
            usability,
        }
    }

    /// Returns the admitted candidates of `source`, and the previous certificates that stand in for
    /// the failed ones.
    fn admit_candidates(&mut self, source: &'a CandidateSource<'a>) -> Vec<CertificateBinding> {
        let mut certificates = Vec::new();
        let mut least_preferred = None;
        for candidate in &source.candidates {
            let key_type = self.current_key_type(candidate);

            // A supplement may only add a less preferred (greater) key type, for clients that
            // support none of the working certificates.
            let adds_clients = least_preferred.is_none() || key_type > least_preferred;
            if candidate.is_supplement && !adds_clients {
                continue;
            }

            // The first working candidate of each key type is served, so later ones are skipped.
            // Unusable candidates are still processed, to report them and keep their predecessors.
            if candidate.certificate.is_ok()
                && self.has_working_key_type(source, &certificates, key_type)
            {
                continue;
            }

            // A working candidate replaces a previous certificate of its key type that only stood
            // in for an earlier, failed candidate.
            let added = self.admit_or_hold(source, candidate);
            if self.has_working_key_type(source, &added, key_type) {
                certificates
                    .retain(|it| Some(key_algorithm(it)) != key_type || source.is_source_of(it));
            }
            certificates.extend(added);

            // Only candidates that list the host set that limit, so that one supplement does not
            // exclude another.
            if !candidate.is_supplement {
                let working = certificates.iter().filter(|it| self.works(it));
                least_preferred = working.map(key_algorithm).max();
            }
        }
        certificates
    }

    /// Returns whether one of `certificates` has `key_type`, works, and is configured in `source`.
    fn has_working_key_type(
        &self,
        source: &CandidateSource<'_>,
        certificates: &[CertificateBinding],
        key_type: Option<KeyPairAlgorithm>,
    ) -> bool {
        certificates
            .iter()
            .filter(|it| Some(key_algorithm(it)) == key_type && source.is_source_of(it))
            .any(|it| self.works(it))
    }

    fn works(&self, binding: &CertificateBinding) -> bool {
        self.gate.usability(binding) == Usability::Works
    }

    /// Returns the candidate's key type. An unusable candidate has the key type that it served
    /// before.
    fn current_key_type(&self, candidate: &ConfiguredCertificate) -> Option<KeyPairAlgorithm> {
        let previous = || self.history.iter().find(|old| candidate.is_source_of(old));
        candidate
            .certificate
            .as_ref()
            .ok()
            .or_else(previous)
            .map(key_algorithm)
    }

    /// Returns the candidate's certificate if it passes the gate, and otherwise the previous
    /// certificates that stay in its place.
    fn admit_or_hold(
        &mut self,
        source: &'a CandidateSource<'a>,
        candidate: &'a ConfiguredCertificate,
    ) -> Vec<CertificateBinding> {
        let reason = match &candidate.certificate {
            Err(problem) => SkipReason::Unusable(*problem),
            Ok(binding) => match self.admit(source, candidate, binding) {
                Ok(()) => return vec![binding.clone()],
                Err(reason) => reason,
            },
        };

        let kept = self.keep_in_place_of(source, candidate, reason);
        self.record_skipped(source, candidate, reason, kept.clone());
        kept
    }

    /// Compares a candidate with each previous certificate whose clients would receive it. Returns
    /// the reason if it must be held back in favor of that certificate, or must wait for its first
    /// revocation check or issuer download.
    fn admit(
        &mut self,
        source: &'a CandidateSource<'a>,
        candidate: &'a ConfiguredCertificate,
        next: &'a CertificateBinding,
    ) -> Result<(), SkipReason> {
        let pair = &next.certificate.pair;

        // The decision can change once the certificate becomes valid.
        if self.gate.now < pair.accepted_from {
            self.recheck(pair.accepted_from);
        }

        let mut displaced = self.displaced_by(source, candidate, next);
        displaced.retain(|old| !self.needs_no_hold(old, source, next));

        for previous in displaced {
            // The previous key type is not lost if this source or a fallback still provides it.
            let is_kept =
                source.successor_of(&previous).is_some() || self.has_fallback_like(&previous);
            let key_type = if is_kept {
                KeyTypeChange::Kept
            } else {
                KeyTypeChange::Lost
            };
            // A fallback is the certificate of the wildcard or the default one. It has already
            // waited for its checks under its own name.
            let waits = !matches!(source.kind, CandidateKind::Fallback);
            let verdict = self.gate.judge(CertificateChange {
                previous: &previous,
                next,
                cause: self.change_cause(&previous, (source, candidate), next),
                purpose: source.purpose(),
                key_type,
                waiting_since: waits.then(|| self.history.waiting_since(self.gate, next)),
            });

            match verdict {
                GateVerdict::Serve => {}
                GateVerdict::Warn(flaw) => self.warnings.push((flaw, previous, next.clone())),
                GateVerdict::Wait(until) => return Err(SkipReason::Waiting(until)),
                GateVerdict::Hold(flaw) => return Err(SkipReason::Held(flaw)),
            }
        }

        self.admitted.push(AdmittedCertificate {
            source,
            candidate,
            binding: next,
        });
        Ok(())
    }

    /// Returns whether even a new process would prefer `old`, or its renewal, to `next` from `source`.
    /// A hold is only for a certificate that would otherwise leave service.
    fn needs_no_hold(
        &self,
        old: &CertificateBinding,
        source: &CandidateSource<'_>,
        next: &CertificateBinding,
    ) -> bool {
        let (pair, now) = (&next.certificate.pair, self.gate.now);
        let is_rejected = !pair.is_accepted_at(now) || self.gate.is_rejected(next);

        // An overdue certificate is no renewal of the issued one that has taken over from it, and
        // ranks below it.
        let is_overdue = source.switch_time(pair).is_some_and(|at| at <= now);
        let has_taken_over = is_overdue && old.certificate.secret.iter().any(ObjectName::is_issued);
        if !is_rejected && !has_taken_over {
            return false;
        }

        let continues_old = |offered: &&CertificateBinding| {
            offered.certificate.pair.digest == old.certificate.pair.digest
                || offered.certificate.secret == old.certificate.secret
        };
        let configured = self.sources.iter().flat_map(CandidateSource::certificates);
        configured
            .filter(continues_old)
            .any(|it| self.works(it) && !is_self_signed(it))
    }

    /// Keeps the best certificate of each key type, and sorts them in the order in which clients
    /// are offered them.
    fn keep_best_per_key_type(
        &self,
        source: &CandidateSource<'_>,
        certificates: &mut Vec<CertificateBinding>,
    ) {
        let usability = |binding: &CertificateBinding| self.gate.usability(binding);
        let has_valid = certificates
            .iter()
            .any(|it| usability(it) > Usability::OutOfDate);
        let has_working = certificates
            .iter()
            .any(|it| usability(it) == Usability::Works && !is_self_signed(it));

        let mut algorithms = Vec::new();

        // A client gets the first key type that it supports, so a broken certificate of one type
        // would hide a working one of another.
        certificates.retain(|binding| {
            // A certificate that clients reject gives way only to one that they can verify, which
            // excludes self-signed ones.
            let is_shadowed = match usability(binding) {
                Usability::OutOfDate => has_valid,
                Usability::Rejected => has_working,
                Usability::Expiring | Usability::Works => false,
            };

            // Candidates are in order of preference, so only the first of each key type is kept.
            if is_shadowed || algorithms.contains(&key_algorithm(binding)) {
                return false;
            }
            algorithms.push(key_algorithm(binding));
            true
        });

        // A listener presents certificates in the order of its references. All other sources go by
        // trust and key type.
        if source.keeps_order() {
            // A held certificate, which stays in service because its replacement was rejected,
            // keeps the first place if it had it. It thus keeps its clients, wherever its successor
            // is listed.
            let first = self
                .history
                .iter()
                .next()
                .map(|old| old.certificate.pair.digest);
            let was_first = |it: &CertificateBinding| {
                it.hold.is_some() && Some(it.certificate.pair.digest) == first
            };
            certificates.sort_by_key(|binding| !was_first(binding));
        } else {
            certificates.sort_by_key(|binding| self.order(binding));
        }
    }

    /// Returns whether it is time to switch from `certificates` to an issued certificate or a
    /// spare. Switching only at expiry would be too late for clients whose clock is ahead.
    fn is_time_to_hand_over(
        &mut self,
        source: &CandidateSource<'_>,
        certificates: &[CertificateBinding],
    ) -> bool {
        let times = certificates
            .iter()
            .filter_map(|it| source.switch_time(&it.certificate.pair));
        let Some(at) = times.max() else {
            return false;
        };

        // The report about a missed renewal changes at the expiry.
        let expiries = certificates
            .iter()
            .map(|it| it.certificate.pair.accepted_until + 1);
        let now = self.gate.now;
        for time in expiries.chain([at]).filter(|time| now < *time) {
            self.recheck(time);
        }
        at <= self.gate.now
    }

    /// Records that a candidate is skipped, and schedules the checks that could change that. `kept`
    /// are the previous certificates that stay in its place.
    fn record_skipped(
        &mut self,
        source: &'a CandidateSource<'a>,
        candidate: &'a ConfiguredCertificate,
        reason: SkipReason,
        kept: Vec<CertificateBinding>,
    ) {
        match reason {
            SkipReason::Waiting(until) => self.recheck(until),
            // A certificate higher up in the chain may not be valid yet.
            SkipReason::Held(Flaw::InvalidChain) => self.recheck(self.gate.now + RECHECK),
            // An unusable file is in no index, so its deletion causes no event. It is polled once
            // per grace period, or each second if that is 0.
            SkipReason::Unusable(Unusable::Invalid)
                if matches!(source.kind, CandidateKind::Files) =>
            {
                self.recheck(self.gate.now + self.gate.grace().max(1));
            }
            // The other reasons change only with an event, or at a time that is scheduled
            // elsewhere.
            _ => {}
        }

        if let Ok(binding) = &candidate.certificate
            // A certificate's revocation status and issuer are fetched only while it is served or
            // awaited. So it is awaited if those results could change the reason for skipping it.
            && self.depends_on_checks(binding, reason)
        {
            self.decision.awaited.push(AwaitedCertificate {
                certificate: binding.certificate.clone(),
                since: self.history.waiting_since(self.gate, binding),
            });
        }

        self.decision.skipped.push(SkippedCertificate {
            source,
            candidate,
            reason,
            kept,
        });
    }

    /// Returns whether a skipped certificate must be awaited, which keeps its checks running.
    /// Otherwise its revocation or the end of its wait would be forgotten, and a missing issuer
    /// would never be downloaded.
    fn depends_on_checks(&self, binding: &CertificateBinding, reason: SkipReason) -> bool {
        let pair = &binding.certificate.pair;
        let flaw = match reason {
            SkipReason::Waiting(_) => return true,
            SkipReason::Held(flaw) => Some(flaw),
            SkipReason::Shadowed(Usability::Rejected) => self.gate.own_flaw(pair),
            SkipReason::Shadowed(_) | SkipReason::Unusable(_) | SkipReason::Outranked => None,
        };

        // These flaws come from a revocation check, or could be fixed by a downloaded issuer.
        matches!(
            flaw,
            Some(
                Flaw::Revoked
                    | Flaw::IntermediateMissing
                    | Flaw::UnknownPublicRoot
                    | Flaw::UnknownIssuer
                    | Flaw::InvalidChain
                    | Flaw::OutsideOwnCa
                    | Flaw::PublicTrustLost
            )
        )
    }

    /// Turns the winning selection into the decision: records what was skipped and why, marks
    /// stand-ins, and schedules rechecks.
    ///
    /// A stand-in is a borrowed certificate, such as the wildcard's, that is served only because
    /// the name's own has failed. A handover is the switch, shortly before expiry, to a certificate
    /// that the gateway has issued through ACME or its local CA. A hold keeps a previous
    /// certificate in service instead of a worse replacement.
    fn finish(mut self, best: SourceSelection<'a>) -> CertificateDecision<'a> {
        let mut served = best.certificates;
        let admitted = std::mem::take(&mut self.admitted);

        // A candidate that passed the renewal checks but lost to a better certificate is reported
        // as shadowed. A source that hands over ranks as `Expiring`, which must not count against
        // the winning source itself. A certificate that is served anyway has not lost.
        for admitted in &admitted {
            let usability = match self.gate.usability(admitted.binding) {
                Usability::Works if admitted.source.hands_over => Usability::Expiring,
                usability => usability,
            };
            let is_ending_winner = usability == Usability::Expiring
                && best
                    .source
                    .is_some_and(|it| std::ptr::eq(it, admitted.source));
            if Some(usability) < best.usability
                && !is_ending_winner
                && !is_among(&served, admitted.binding)
            {
                let reason = SkipReason::Shadowed(usability);
                self.record_skipped(admitted.source, admitted.candidate, reason, Vec::new());
            }
        }

        // A previous certificate counts as kept only if it is really served. Otherwise a later
        // candidate may be standing in.
        for skipped in &mut self.decision.skipped {
            skipped.kept.retain(|old| is_among(&served, old));
            if skipped.kept.is_empty() {
                skipped.find_substitute(&mut served);
            }
        }

        // Stand-ins are marked so that the name's own certificate can later replace them without a
        // hold.
        for binding in &mut served {
            let mut skipped = self.decision.skipped.iter();
            let is_stand_in = skipped.any(|it| self.is_stand_in(binding, it));
            binding.is_stand_in |= is_stand_in;
        }

        self.remember_replaced(&served);
        self.warn_about_expired_holds(&served);
        self.report_outranked(&admitted, &served);

        // Only certificates that are really served get a warning.
        for (flaw, previous, next) in &self.warnings {
            if is_among(&served, next) {
                let [previous, next] = [previous, next].map(|it| &*it.certificate.pair);
                self.gate.record_warning(*flaw, previous, next);
            }
        }

        // An expiry can change the decision only if there is something else to serve. A skipped
        // candidate counts even if it is the only one, because a previous certificate is then
        // served in its place.
        let candidates: usize = self.sources.iter().map(|it| it.candidates.len()).sum();
        let has_alternative = candidates > 1 || !self.decision.skipped.is_empty();
        for binding in &served {
            self.watch(binding, has_alternative);
        }

        CertificateDecision {
            served,
            source: best.source,
            ..self.decision
        }
    }

    /// Remembers what later decisions need to know about the certificates that are not `served`.
    fn remember_replaced(&self, served: &[CertificateBinding]) {
        for old in self.history.iter() {
            self.gate.remember(self.name, old, served);
            self.gate.remember_public_trust(old, served);

            // Deleting a Secret withdraws its key, unless it returns with a doubtful certificate.
            let has_warning = self.warnings.iter().any(|(_, previous, next)| {
                previous.certificate.pair.digest == old.certificate.pair.digest
                    && is_among(served, next)
            });
            if has_warning || !self.history.had_deletion {
                self.gate.remember_key(old, served, has_warning);
            }
        }

        // A new process has no history, but may find an expired public certificate in the Secret.
        for skipped in &self.decision.skipped {
            if let (SkipReason::Shadowed(_), Ok(own)) =
                (skipped.reason, &skipped.candidate.certificate)
            {
                self.gate.remember_public_trust(own, served);
            }
        }
    }

    /// Warns about a held certificate that is served now only because its predecessor has expired.
    fn warn_about_expired_holds(&self, served: &[CertificateBinding]) {
        for old in self.history.iter() {
            let before = &old.certificate.pair;
            let was_held = matches!(old.hold, Some(Hold::Replacement(_)));
            if !was_held || before.is_accepted_at(self.gate.now) || is_among(served, old) {
                continue;
            }

            let Some(next) = served.first().map(|it| &*it.certificate.pair) else {
                return;
            };
            if let Some(flaw) = Flaw::between(&before.lineage, &next.lineage) {
                self.gate.record_warning(flaw, before, next);
            }
        }
    }

    /// Schedules rechecks for the times at which a served certificate may have to be replaced.
    fn watch(&mut self, binding: &CertificateBinding, has_alternative: bool) {
        let gate = self.gate;
        let expiry = binding.certificate.pair.accepted_until;
        if gate.now <= expiry && (has_alternative || binding.hold.is_some()) {
            self.recheck(expiry + 1);
        }
        if let Some(end) = gate.end_of_grace(binding) {
            self.recheck(end);
        }

        // The deletion of a file that was never read causes no event.
        if binding.missing_since.is_none() && gate.is_unread(binding) {
            self.recheck(gate.now + RECHECK);
        }
    }

    fn recheck(&mut self, at: Timestamp) {
        self.decision.recheck_at = earliest(self.decision.recheck_at, Some(at));
    }
}

impl CandidateSource<'_> {
    fn is_source_of(&self, binding: &CertificateBinding) -> bool {
        let mut candidates = self.candidates.iter();
        candidates.any(|candidate| candidate.is_source_of(binding))
    }

    fn purpose(&self) -> PeerRole {
        match self.kind {
            CandidateKind::ForBackends => PeerRole::Client,
            _ => PeerRole::Server,
        }
    }
}

impl CertificateDecision<'_> {
    /// Returns whether the served certificates work and no candidate was skipped.
    pub(super) fn is_settled(&self, gate: &RenewalGate<'_>) -> bool {
        let mut served = self.served.iter();
        self.skipped.is_empty() && served.all(|it| gate.usability(it) == Usability::Works)
    }

    /// Returns the name's entry for the certificate map, reusing `known` if it is equal. Returns
    /// `None` if the name needs no entry, because it has no certificate or a handshake would find
    /// the same ones in `wider`.
    pub fn entry(
        &self,
        wider: Option<&Arc<HostCertificates>>,
        known: Option<&Arc<HostCertificates>>,
    ) -> Option<Arc<HostCertificates>> {
        let is_in = |wider: &Arc<HostCertificates>| {
            let mut served = self.served.iter();
            served.all(|binding| wider.iter().any(|other| other.is_same(binding)))
        };
        let is_fallback = self
            .source
            .is_some_and(|source| matches!(source.kind, CandidateKind::Fallback));
        let has_hold = self.skipped.iter().any(|it| !it.kept.is_empty());

        // A hold or an awaited certificate is state of this name, which needs its own entry.
        if is_fallback && !has_hold && self.awaited.is_empty() && wider.is_some_and(is_in) {
            return None;
        }

        let (first, others) = self.served.split_first()?;
        let entry = HostCertificates::in_order(first.clone(), others.iter().cloned());
        let entry = entry.awaiting(self.awaited.clone());
        match known {
            Some(known) if known.is_same(&entry) => Some(known.clone()),
            _ => Some(Arc::new(entry)),
        }
    }
}

fn is_among(served: &[CertificateBinding], binding: &CertificateBinding) -> bool {
    let mut all = served.iter();
    all.any(|it| Arc::ptr_eq(&it.certificate, &binding.certificate))
}

fn key_algorithm(binding: &CertificateBinding) -> KeyPairAlgorithm {
    binding.certificate.pair.algorithm
}

fn is_self_signed(binding: &CertificateBinding) -> bool {
    binding.certificate.pair.lineage.origin == IssuerKind::SelfSigned
}
