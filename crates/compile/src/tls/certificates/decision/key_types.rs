//! Tracks which clients get which certificate. A name has one certificate per key type, and a
//! client gets the first that it supports. So a change to one key type can affect the clients of
//! another.

use portcullis_certs::keys::{IssuerKind, KeyPairAlgorithm};
use portcullis_certs::map::{CertificateBinding, Hold};
use portcullis_tls::path::PeerRole;

use super::{
    AdmittedCertificate, Decider, SkipReason, SkippedCertificate, is_among, key_algorithm,
};
use crate::tls::certificates::configured::{CandidateKind, CandidateSource, ConfiguredCertificate};
use crate::tls::certificates::verdict::{CertificateChange, GateVerdict, KeyTypeChange};
use crate::tls::certificates::verification::ChangeCause;

impl<'a> Decider<'a, '_> {
    /// Returns the previous certificates that can hold back the candidates of `source`. A hold
    /// never crosses owners.
    pub(super) fn predecessors(
        &self,
        source: &CandidateSource<'_>,
    ) -> impl Iterator<Item = &CertificateBinding> + Clone {
        let all = self.previous.iter().map(|previous| &previous.binding);
        all.filter(|old| self.gate.is_good(old) && source.shares_owner_with(old))
    }

    /// Returns the working previous certificates whose clients would get `next` instead. There are
    /// none if `next` is already served, or only reaches clients that had no certificate.
    pub(super) fn displaced_by(
        &self,
        source: &CandidateSource<'_>,
        candidate: &ConfiguredCertificate,
        next: &CertificateBinding,
    ) -> Vec<CertificateBinding> {
        let digest = next.certificate.pair.digest;
        if self
            .history
            .iter()
            .any(|old| old.certificate.pair.digest == digest)
        {
            return Vec::new();
        }

        // A certificate loses its clients if its key type has no successor, or if the candidate
        // comes before that successor. A candidate that lists the host also displaces a supplement,
        // which merely covers it.
        let loses_clients = |old: &&CertificateBinding| match source.successor_of(old) {
            Some(successor) => {
                successor.is_supplement && !candidate.is_supplement
                    || source.prefers(candidate, old, self.order(next) < self.order(old))
            }
            None => true,
        };

        // Clients that support only this key type got the previous certificate of the same type.
        // All others got the first one.
        let predecessors = self.predecessors(source);
        let same_type = predecessors
            .clone()
            .find(|old| key_algorithm(old) == key_algorithm(next));
        let first = predecessors
            .take(1)
            .find(|old| key_algorithm(old) != key_algorithm(next));
        same_type
            .into_iter()
            .chain(first.filter(loses_clients))
            .cloned()
            .collect()
    }

    /// Returns the key by which a name's certificates are offered, lowest first. Clients announce the
    /// key types that they support, but not the CAs that they trust, so trust comes first.
    pub(super) fn order(&self, binding: &CertificateBinding) -> (bool, bool, KeyPairAlgorithm) {
        let pair = &binding.certificate.pair;
        let is_public = pair.lineage.origin == IssuerKind::Public || self.gate.is_public(pair);
        (pair.is_merkle_tree, !is_public, pair.algorithm)
    }

    /// Records the candidates that no client gets in spite of their preferred key type.
    pub(super) fn report_outranked(
        &mut self,
        admitted: &[AdmittedCertificate<'a>],
        served: &[CertificateBinding],
    ) {
        let [first, others @ ..] = served else { return };
        for AdmittedCertificate {
            source,
            candidate,
            binding,
        } in admitted
        {
            if !source.keeps_order()
                && is_among(others, binding)
                && key_algorithm(binding) < key_algorithm(first)
            {
                let reason = SkipReason::Outranked;
                self.decision.skipped.push(SkippedCertificate {
                    source,
                    candidate,
                    reason,
                    kept: Vec::new(),
                });
            }
        }
    }

    /// Returns whether a fallback has an acceptable certificate with the key type of `old`. A
    /// handshake uses it for clients that support no other key type.
    pub(super) fn has_fallback_like(&self, old: &CertificateBinding) -> bool {
        let fallbacks = self
            .sources
            .iter()
            .filter(|it| matches!(it.kind, CandidateKind::Fallback));
        let mut offered = fallbacks.flat_map(CandidateSource::certificates);
        let Some(next) = offered.find(|it| key_algorithm(it) == key_algorithm(old)) else {
            return false;
        };

        let verdict = self.gate.judge(CertificateChange {
            previous: old,
            next,
            cause: ChangeCause::Replacement,
            purpose: PeerRole::Server,
            key_type: KeyTypeChange::Kept,
            waiting_since: None,
        });
        !matches!(verdict, GateVerdict::Hold(_))
    }

    /// Judges the loss of each previous key type that `certificates` lack, and adds the previous
    /// certificate back if the renewal gate holds back that loss. Its clients would otherwise get
    /// another certificate, or none.
    pub(super) fn check_lost_key_types(
        &mut self,
        source: &'a CandidateSource<'a>,
        certificates: &mut Vec<CertificateBinding>,
    ) {
        // A source without certificates replaces nothing.
        let Some(successor) = certificates.first().cloned() else {
            return;
        };

        // A hold is attributed to the candidate that provides the first certificate. If that is a
        // previous certificate that no candidate provides, the first candidate is used.
        let own = source
            .candidates
            .iter()
            .find(|it| it.is_source_of(&successor));
        let Some(candidate) = own.or(source.candidates.first()) else {
            return;
        };

        // A withdrawn key, whose Secret was deleted and whose grace period is over, must leave
        // service. A key type that a fallback (the wildcard or the default certificate) provides is
        // not lost.
        let is_lost = |old: &&CertificateBinding| {
            !self.gate.is_withdrawn(old)
                && !self.has_fallback_like(old)
                && certificates
                    .iter()
                    .all(|it| key_algorithm(it) != key_algorithm(old))
        };
        let lost: Vec<_> = self.predecessors(source).filter(is_lost).cloned().collect();

        for old in lost {
            let cause = self.change_cause(&old, (source, candidate), &successor);

            // The previous certificate was only borrowed while the name's own was unusable, so it
            // says nothing about which key types the name's clients need.
            if cause == ChangeCause::AfterStandIn {
                continue;
            }

            // Clients that support all key types got the first certificate.
            let was_preferred = self
                .history
                .iter()
                .next()
                .is_some_and(|it| it.is_same(&old));
            let position = if was_preferred { 0 } else { certificates.len() };

            // The key type is not given up if its renewal is only held back for a flaw. The
            // previous certificate then stays under that same hold.
            let mut skipped = self.decision.skipped.iter_mut();
            let has_key_type = |it: &ConfiguredCertificate| {
                it.pair()
                    .is_some_and(|it| it.algorithm == key_algorithm(&old))
            };
            if let Some(failed) = skipped.find(|it| has_key_type(it.candidate))
                && let SkipReason::Held(flaw) = failed.reason
            {
                let old = old.held(Hold::Replacement(flaw.reason()));
                failed.kept.push(old.clone());
                certificates.insert(position, old);
                continue;
            }

            // A later source still offers the previous certificate, and will win.
            if self.needs_no_hold(&old, source, &successor) {
                continue;
            }

            // The clients of the first certificate move to the successor, so the full gate applies.
            // Any other certificate only served clients that cannot use the successor.
            let verdict = if was_preferred {
                self.gate.judge(CertificateChange {
                    previous: &old,
                    next: &successor,
                    cause,
                    purpose: source.purpose(),
                    key_type: KeyTypeChange::Lost,
                    waiting_since: None,
                })
            } else {
                self.gate.judge_lost_key_type(&successor, cause)
            };

            match verdict {
                // `Wait` cannot occur, because no wait is requested above.
                GateVerdict::Serve | GateVerdict::Wait(_) => {}
                GateVerdict::Warn(flaw) => self.warnings.push((flaw, old, successor.clone())),
                GateVerdict::Hold(flaw) => {
                    let mut old = old.held(Hold::Replacement(flaw.reason()));
                    source.adopt(&mut old, candidate);
                    certificates.insert(position, old.clone());
                    self.record_skipped(source, candidate, SkipReason::Held(flaw), vec![old]);
                }
            }
        }
    }
}

impl CandidateSource<'_> {
    /// Returns the candidate that provides the key type of `old`, or an unusable one that keeps
    /// `old` itself in service.
    pub(super) fn successor_of(&self, old: &CertificateBinding) -> Option<&ConfiguredCertificate> {
        self.candidates
            .iter()
            .find(|candidate| match candidate.pair() {
                Some(pair) => pair.algorithm == key_algorithm(old),
                None => candidate.is_source_of(old) && old.missing_since.is_none(),
            })
    }

    /// Returns whether certificates are presented in the order of their references, as on
    /// listeners, rather than by key type.
    pub(super) fn keeps_order(&self) -> bool {
        matches!(self.kind, CandidateKind::References)
    }

    /// Returns whether a client that supports both key types gets the candidate instead of `old`.
    /// `ranks_first` is the answer for a source that is sorted.
    fn prefers(
        &self,
        candidate: &ConfiguredCertificate,
        old: &CertificateBinding,
        ranks_first: bool,
    ) -> bool {
        if !self.keeps_order() {
            return ranks_first;
        }
        let other = self.successor_of(old);
        other.is_some_and(|other| candidate.position < other.position)
    }
}
