//! Undoes a renewal that the operator has rejected (ADR 119).
//!
//! The predecessor only returns to the name's history. The gate then holds the renewal as it would
//! have if it had seen the flaw itself.

use portcullis_base::clock::Timestamp;
use portcullis_base::names::HostPattern;
use portcullis_certs::gate::{Flaw, Rejection};
use portcullis_certs::map::{AwaitedCertificate, CertificateBinding};

use crate::tls::certificates::configured::{CandidateKind, CandidateSource};
use crate::tls::certificates::gate::RenewalGate;
use crate::tls::certificates::history::CertificateHistory;

/// Puts the predecessors of rejected certificates back into `history`. Returns those that must
/// first wait for their revocation check, each with the end of that wait.
pub(super) fn restore_predecessors(
    gate: &RenewalGate<'_>,
    name: &HostPattern,
    history: &mut CertificateHistory,
    sources: &[CandidateSource<'_>],
) -> Vec<(AwaitedCertificate, Timestamp)> {
    // A Secret's candidate counts only if the name has served nothing else from it. A fallback is
    // undone under its own name.
    let own_sources = sources
        .iter()
        .filter(|it| !matches!(it.kind, CandidateKind::Fallback));
    let has_served = |new: &&CertificateBinding| {
        let mut all = history.iter();
        all.any(|old| old.certificate.secret == new.certificate.secret)
    };
    let candidates = own_sources.flat_map(CandidateSource::certificates);
    let current = history
        .iter()
        .chain(candidates.filter(|new| !has_served(new)));
    let predecessors: Vec<_> = current
        .filter_map(|it| predecessor(gate, name, it))
        .collect();

    let is_for_backends = sources
        .iter()
        .any(|it| matches!(it.kind, CandidateKind::ForBackends));
    let mut waiting = Vec::new();
    for old in predecessors {
        // A leaked key is often revoked after its replacement, when nothing checks it any more.
        let since = history.waiting_since(gate, &old);
        match gate.rotation_delay(&old.certificate.pair) {
            Some(delay) if gate.now < since + delay && !is_for_backends => {
                let certificate = old.certificate;
                waiting.push((AwaitedCertificate { certificate, since }, since + delay));
            }
            _ => history.restore(old),
        }
    }
    waiting
}

/// Returns the certificate that `name` would serve instead of `current` if the operator's
/// rejections had been there from the start.
fn predecessor(
    gate: &RenewalGate<'_>,
    name: &HostPattern,
    current: &CertificateBinding,
) -> Option<CertificateBinding> {
    let earlier = gate
        .predecessors_in(current.certificate.secret.as_ref()?)
        .filter(|old| *name == HostPattern::Any || old.certificate.pair.covers(name));
    let mut versions = earlier
        .map(|old| CertificateBinding {
            certificate: old.certificate,
            hold: None,
            rejection: None,
            ..current.clone()
        })
        .skip_while(|old| !gate.is_good(old));

    let mut kept = versions.next()?;
    for next in versions.chain([current.clone()]) {
        match gate.rejection(&kept, &next) {
            Some(Flaw::Rejected) => kept.rejection = Some(Rejection::of(&next.certificate.pair)),
            Some(_) => {}
            None => kept = next,
        }
    }
    (kept.certificate.pair.digest != current.certificate.pair.digest).then_some(kept)
}
