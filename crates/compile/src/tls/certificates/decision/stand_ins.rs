//! The previous certificates that stay in service when a candidate fails, or when no candidate is
//! left.

use portcullis_base::names::HostPattern;
use portcullis_base::names::object::ObjectName;
use portcullis_certs::gate::{Flaw, Rejection};
use portcullis_certs::map::{CertificateBinding, Hold};
use portcullis_tls::path::PeerRole;

use super::{Decider, SkipReason, SkippedCertificate, is_self_signed, key_algorithm};
use crate::tls::certificates::configured::{
    CandidateKind, CandidateSource, ConfiguredCertificate, Unusable,
};
use crate::tls::certificates::gate::{RECHECK, RenewalGate};
use crate::tls::certificates::history::CertificateHistory;
use crate::tls::certificates::verdict::{CertificateChange, GateVerdict, KeyTypeChange, Usability};
use crate::tls::certificates::verification::ChangeCause;

/// A certificate from the history that the name may keep.
pub(super) struct PreviousCertificate {
    pub binding: CertificateBinding,
    /// Whether no source provides its Secret any more.
    is_dropped: bool,
    /// The binding to serve if it stays without a candidate to stand in for.
    as_leftover: Option<CertificateBinding>,
}

impl PreviousCertificate {
    /// Returns `None` if the name could not keep `old`, which then must not hold back anything.
    pub fn new(
        old: &CertificateBinding,
        sources: &[CandidateSource<'_>],
        still_needed: impl Fn(&CertificateBinding) -> Option<CertificateBinding>,
    ) -> Option<Self> {
        let is_dropped = !sources.iter().any(|source| source.still_provides(old));
        let previous = Self {
            binding: old.clone(),
            is_dropped,
            as_leftover: if is_dropped { still_needed(old) } else { None },
        };

        let can_stand_in = |source: &CandidateSource<'_>| {
            let mut candidates = source.candidates.iter();
            candidates.any(|candidate| previous.stands_in_for(source, candidate))
        };
        let may_stay =
            !is_dropped || previous.as_leftover.is_some() || sources.iter().any(can_stand_in);
        may_stay.then_some(previous)
    }

    /// Returns whether this certificate stays in service if the candidate fails.
    fn stands_in_for(
        &self,
        source: &CandidateSource<'_>,
        candidate: &ConfiguredCertificate,
    ) -> bool {
        let old = &self.binding;
        if !source.shares_owner_with(old) {
            return false;
        }

        // While its own Secret is still configured, it stands in only for that Secret.
        if !self.is_dropped || candidate.is_source_of(old) {
            return candidate.is_source_of(old);
        }

        match source.kind {
            // A file or the default certificate is replaced by its own successor instead. An issued
            // certificate has none, because the name no longer requests it.
            CandidateKind::Ingress(_) => {
                old.ingress.is_some() || is_issued(old) && self.as_leftover.is_some()
            }
            // A direct reference replaces whatever the name served before.
            CandidateKind::References | CandidateKind::ForBackends => true,
            // A new file takes the place of a deleted one.
            CandidateKind::Files => {
                candidate.certificate.is_ok()
                    && old.ingress.is_none()
                    && old.missing_since.is_some()
            }
            // A fallback's holds are decided under its own name.
            CandidateKind::Fallback => false,
        }
    }
}

/// Returns `old`, updated to its Secret's current certificate if no source provides it any more and
/// the renewal is flawless. Otherwise a key that was replaced after a leak would stay in service.
pub(super) fn renewed(
    gate: &RenewalGate<'_>,
    name: &HostPattern,
    old: &CertificateBinding,
    sources: &[CandidateSource<'_>],
) -> CertificateBinding {
    // A certificate that clients reject is not worth renewing, and one that is still configured
    // goes through the usual renewal checks.
    if !gate.is_good(old) || sources.iter().any(|source| source.still_provides(old)) {
        return old.clone();
    }

    let candidate = gate.read_candidate(
        old.certificate.secret.as_ref(),
        [&old.certificate].into_iter(),
    );

    // A missing or invalid Secret has no renewal to offer.
    let Ok(next) = &candidate.certificate else {
        return old.clone();
    };
    let pair = &next.certificate.pair;

    // The Secret is unchanged, or its certificate lacks the name. The default certificate, which
    // has the name `Any`, need not cover any name.
    if pair.digest == old.certificate.pair.digest
        || (*name != HostPattern::Any && !pair.covers(name))
    {
        return old.clone();
    }

    // No object requests this renewal, so it must not cost the name a single client. Even a warning
    // or another key type rules it out.
    let verdict = gate.judge(CertificateChange {
        previous: old,
        next,
        cause: ChangeCause::Replacement,
        purpose: PeerRole::Server,
        key_type: KeyTypeChange::Kept,
        waiting_since: None,
    });
    if verdict != GateVerdict::Serve || key_algorithm(next) != key_algorithm(old) {
        return old.clone();
    }

    CertificateBinding {
        certificate: next.certificate.clone(),
        ..old.clone()
    }
}

/// Returns the certificate that continues a hold whose previous certificate has expired or was
/// revoked. Without it, the held candidate would pass as a first certificate, although a valid one
/// covers the name.
pub(super) fn after_lost_predecessor(
    gate: &RenewalGate<'_>,
    history: &CertificateHistory,
    sources: &[CandidateSource<'_>],
) -> Option<CertificateBinding> {
    if !history.had_hold || history.iter().any(|old| gate.is_good(old)) {
        return None;
    }

    // The first candidate is the held one. Another key type may be held too, and is not public.
    let candidates = sources.iter().flat_map(|source| &source.candidates);
    let others = candidates.skip(1).flat_map(|it| &it.certificate);
    let best = others
        .filter(|it| gate.usability(it) == Usability::Works && !is_self_signed(it))
        .min_by_key(|it| !gate.is_public(&it.certificate.pair))?;
    Some(CertificateBinding {
        is_stand_in: true,
        ..best.clone()
    })
}

impl Decider<'_, '_> {
    /// Returns the previous certificates that stay in service because the candidate is skipped,
    /// each with its hold, which records why it was not replaced.
    pub(super) fn keep_in_place_of(
        &self,
        source: &CandidateSource<'_>,
        candidate: &ConfiguredCertificate,
        reason: SkipReason,
    ) -> Vec<CertificateBinding> {
        let gate = self.gate;

        // By accepting the new certificate, the operator confirms that it drops this name.
        let is_accepted = |secret| gate.accepts_current(secret);
        if reason == SkipReason::Unusable(Unusable::OtherName)
            && candidate.secret.iter().any(is_accepted)
        {
            return Vec::new();
        }

        let mut kept = Vec::new();
        for previous in &self.previous {
            // A previous certificate that clients reject is only better than no certificate at all.
            let is_of_use =
                gate.is_good(&previous.binding) || matches!(reason, SkipReason::Unusable(_));
            // A previous certificate only replaces the candidate that succeeds it, and never
            // another owner's.
            if !is_of_use || !previous.stands_in_for(source, candidate) {
                continue;
            }

            let mut old = gate.pass_to_successor(&previous.binding, candidate);
            source.adopt(&mut old, candidate);
            // The final decision marks it as a stand-in again if it is borrowed.
            old.is_stand_in = false;

            // Its Secret was deleted and the grace period is over, so the key must leave service.
            if gate.is_withdrawn(&old) {
                continue;
            }

            if reason == SkipReason::Held(Flaw::Rejected) {
                old.rejection = candidate.pair().map(|pair| Rejection::of(pair));
            }
            old.hold = match reason {
                // Waiting for the first checks is not a hold.
                SkipReason::Waiting(_) => old.hold,
                // A deleted Secret has no replacement to hold back. Its grace period applies,
                // unless the Secret only seems to be missing because its file is unreadable. Once
                // `missing_since` is set, that period has already started.
                SkipReason::Unusable(Unusable::Missing) if candidate.is_source_of(&old) => old
                    .hold
                    .filter(|_| old.missing_since.is_none() && gate.is_unread(&old)),
                // A certificate that clients reject holds nothing back.
                _ if !gate.is_good(&old) => None,
                _ => gate
                    .diagnostic_reason(candidate, reason)
                    .map(Hold::Replacement),
            };
            kept.push(old);
        }
        kept
    }

    pub(super) fn leftovers(&mut self) -> Vec<CertificateBinding> {
        let all = self.previous.iter().flat_map(|it| &it.as_leftover);
        let may_stay =
            |old: &&CertificateBinding| self.gate.is_good(old) && !self.gate.is_withdrawn(old);
        let kept: Vec<_> = all.filter(may_stay).cloned().collect();

        // Routes decide whether a name is still needed, and their changes cause no event here.
        if kept.iter().any(CertificateBinding::is_leftover) {
            self.recheck(self.gate.now + RECHECK);
        }
        kept
    }
}

impl CandidateSource<'_> {
    /// Returns whether this source still provides `old`. A deleted file or fallback does not count:
    /// it is only listed for its grace period.
    pub(super) fn still_provides(&self, old: &CertificateBinding) -> bool {
        let is_deleted = |candidate: &ConfiguredCertificate| match &candidate.certificate {
            Ok(binding) => binding.missing_since.is_some(),
            Err(problem) => {
                *problem == Unusable::Missing && matches!(self.kind, CandidateKind::Files)
            }
        };
        let mut candidates = self.candidates.iter();
        self.shares_owner_with(old) && candidates.any(|it| it.is_source_of(old) && !is_deleted(it))
    }

    pub(super) fn shares_owner_with(&self, old: &CertificateBinding) -> bool {
        match (self.kind, &old.ingress) {
            (CandidateKind::Ingress(set), Some(ingress)) => {
                set.name().namespace == ingress.namespace
            }
            _ => true,
        }
    }

    /// Transfers a previous certificate to this source.
    pub(super) fn adopt(&self, old: &mut CertificateBinding, candidate: &ConfiguredCertificate) {
        old.was_listed |= candidate.is_listed;

        // An issued certificate is for this name alone, and is not withdrawn just because it is no
        // longer requested.
        let is_issued = is_issued(old);
        if let CandidateKind::Ingress(set) = self.kind
            && (old.ingress.is_some() || is_issued)
        {
            old.ingress = Some(set.name().clone());
            if is_issued {
                old.missing_since = None;
            }
        }
    }
}

impl SkippedCertificate<'_> {
    /// Records the certificates of a later candidate that stand in for this skipped one.
    ///
    /// A new process has no history and would prefer the skipped candidate. So the substitutes
    /// count as held, and are stored for that process.
    pub(super) fn find_substitute(&mut self, served: &mut [CertificateBinding]) {
        let (flaw, pair) = match (self.reason, self.candidate.pair()) {
            (SkipReason::Held(flaw), Some(pair)) => (flaw, pair),
            (SkipReason::Waiting(_), _) => return self.kept.extend_from_slice(served),
            _ => return,
        };

        let has_key_type = served.iter().any(|it| key_algorithm(it) == pair.algorithm);
        for binding in served {
            if has_key_type && key_algorithm(binding) != pair.algorithm {
                continue;
            }
            if binding.hold.is_none() {
                binding.hold = Some(Hold::Replacement(flaw.reason()));
            }
            self.kept.push(binding.clone());
        }
    }
}

fn is_issued(binding: &CertificateBinding) -> bool {
    let secret = binding.certificate.secret.as_ref();
    secret.is_some_and(ObjectName::is_issued)
}
