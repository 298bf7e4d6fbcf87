//! The effect of a certificate that is expired or not yet valid. A handshake prefers any valid one
//! for the name, so it is known only after all certificates are selected.

use portcullis_base::clock::Timestamp;
use portcullis_base::diagnostics::{Diagnostic, Effect, Reason};
use portcullis_base::names::HostPattern;
use portcullis_certs::keys::ClientKeys;
use portcullis_certs::map::{CertificateMap, Fallback};

use crate::Output;
use crate::report::Report;

pub(crate) fn is_about_dates(found: &Diagnostic) -> bool {
    matches!(
        found.reason,
        Reason::CertificateExpired | Reason::CertificateNotYetValid
    ) && !found.hosts.is_empty()
}

/// `recertified` are the hosts whose certificates have changed since `before`.
pub(crate) fn set_effects(
    recertified: &[HostPattern],
    before: &Report,
    now: Timestamp,
    out: &mut Output<'_>,
) {
    let has_new_fallback = recertified
        .iter()
        .any(|host| !matches!(host, HostPattern::Exact(_)));
    let has_new_problem = out.report.changes_since(before).any(|(subject, found)| {
        found
            .iter()
            .chain(before.about(subject))
            .any(is_about_dates)
    });
    if !has_new_fallback && !has_new_problem {
        return;
    }

    let map = &out.snapshot.certificates;
    out.report.revise_certificates(|found| {
        if !is_about_dates(found) {
            return found.effect;
        }

        // The certificates of listeners are not in the map, and have no such fallback.
        let mut verdicts = found
            .hosts
            .iter()
            .filter_map(|host| gets_valid(map, host, now))
            .peekable();
        if verdicts.peek().is_some() && verdicts.all(|is_valid| is_valid) {
            Effect::Ignored
        } else {
            Effect::UntrustedCertificate
        }
    });
}

/// `None` if the map has no entry for `host`.
fn gets_valid(map: &CertificateMap, host: &HostPattern, now: Timestamp) -> Option<bool> {
    let own = &map.get(host)?.first().certificate;
    let name = host.to_string();
    let presented = map.valid_or_fallback(own, Some(&name), ClientKeys::ALL, Fallback::Any, now);
    Some(presented.pair.is_accepted_at(now))
}
