//! Selection of the certificate for each host: from `spec.tls` of its route sets, otherwise from
//! PEM files.
//!
//! Pure functions; for unchanged input they return the previous `Arc`. A host never loses a working
//! certificate because of a new problem, such as a missing Secret, a renewal that the
//! [`RenewalGate`] holds, or a younger Ingress. Only deleting the Secret removes it, after a grace
//! period.

mod claims;
mod entries;
pub mod gate;
mod handover;
pub(crate) mod leftovers;
mod predecessors;
mod preview;
mod rejected;
pub mod renewal_warnings;
mod repairs;
mod served;
#[cfg(test)]
mod tests;
mod validity;
mod verification;
mod waits;
pub(crate) mod withdrawals;

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;

use claims::{Claim, ClaimResolver, Claimant};
pub use entries::TlsEntries;
pub use gate::RenewalGate;
use handover::Handover;
pub(crate) use handover::wants_issued;
use portcullis_base::clock::Timestamp;
use portcullis_base::diagnostics::{
    Diagnostic, Effect, Finding, ObjectRef, Reason, Repair, Severity,
};
use portcullis_base::names::HostPattern;
use portcullis_base::names::object::ObjectName;
use portcullis_certs::gate::Flaw;
use portcullis_certs::keys::KeyPair;
use portcullis_certs::map::{Binding, CertificateMap, HostCertificates};
use portcullis_settings::certificate_folders::allows_all;
use portcullis_store::Store;
use portcullis_store::objects::Kind;
use portcullis_store::routes::{RouteSet, TlsBinding, TlsSecret};
pub(crate) use predecessors::Predecessors;
pub use preview::preview;
pub use repairs::can_be_file;
pub(crate) use validity::{date, root_validity_at, validity_at};

use super::issued::issued_secret;
use super::mounted::{self, FileAccess};

/// The certificates that were selected for a host or for a reference of a listener.
#[derive(Debug, Default)]
pub struct Outcome {
    /// `None` if the host has no certificate of its own. Clients then get that of a wildcard, or
    /// the default one.
    pub certificates: Option<Arc<HostCertificates>>,
    pub diagnostics: Vec<Diagnostic>,
    /// When the result can change without a new event.
    pub recheck_at: Option<Timestamp>,
}

/// Like [`Outcome`], for the default certificate, which always exists.
#[derive(Debug)]
pub struct DefaultOutcome {
    pub certificates: Arc<HostCertificates>,
    pub diagnostics: Vec<Diagnostic>,
    pub recheck_at: Option<Timestamp>,
}

/// Selects the certificates of `host`. The catch-all host always uses the default certificate.
///
/// `sets` are the relevant route sets, the oldest first. The oldest one with a valid certificate
/// wins; if there is none, the oldest one with an expired or not yet valid certificate. PEM files
/// are used only if no Ingress provides a valid certificate. `previous` is the last result, and
/// `served` has those of the other names.
pub fn compile_host_certificates(
    gate: &RenewalGate<'_>,
    host: &HostPattern,
    (sets, entries): (&[&Arc<RouteSet>], &mut TlsEntries),
    previous: Option<&Arc<HostCertificates>>,
    served: &CertificateMap,
) -> Outcome {
    if *host == HostPattern::Any {
        return Outcome::default();
    }

    let mut select_after = |previous: Option<&Arc<HostCertificates>>| {
        let resolver = ClaimResolver::new(gate, Some(host), previous).among(sets);
        select(host, sets, entries, served, resolver)
    };
    let (mut outcome, alternatives) = select_after(previous);

    // A new replica gets all claims at once. It decides as if the working ones had come first.
    if let Some(alternatives) = alternatives {
        let (second, still_rejected) = select_after(Some(&alternatives));
        if still_rejected.is_none() {
            outcome = second;
        }
    }

    let has_lost_secret = previous
        .is_some_and(|previous| previous.iter().any(|before| !has_secret(&outcome, before)));
    if !has_lost_secret {
        return outcome;
    }

    // Select again without the certificate that was replaced, so that diagnostics do not depend
    // on it.
    select_after(outcome.certificates.as_ref()).0
}

fn has_secret(outcome: &Outcome, binding: &Binding) -> bool {
    let mut left = outcome
        .certificates
        .iter()
        .flat_map(|certificates| certificates.iter());
    left.any(|left| left.certificate.secret == binding.certificate.secret)
}

/// Tries the sources of certificates in their order: Ingresses, PEM files, then leftovers.
///
/// If clients reject one of the result, it also returns the working certificates of all claims.
fn select(
    host: &HostPattern,
    sets: &[&Arc<RouteSet>],
    entries: &mut TlsEntries,
    served: &CertificateMap,
    mut resolver: ClaimResolver<'_>,
) -> (Outcome, Option<Arc<HostCertificates>>) {
    let now = resolver.gate.now;
    let offers: Vec<_> = sets
        .iter()
        .map(|set| offer_of(set, host, entries, &mut resolver))
        .collect();
    let winner = winner(&offers, now);

    let mut bindings = Vec::new();
    if let Some(winner) = winner {
        report_duplicates(
            resolver.gate.store,
            winner,
            host,
            now,
            &mut resolver.diagnostics,
        );
        if !winner.wants_default {
            bindings.extend_from_slice(&winner.bindings);
            bindings.extend(for_older_clients(winner, host, entries, &mut resolver));
        }
    }

    // A PEM file for exactly this host takes precedence over the default certificate, and over an
    // expired one. Issued certificates are among the files.
    let handover = Handover { host, sets };
    if !bindings.iter().any(|binding| resolver.is_valid(binding))
        || handover.is_due(&bindings, &issued_secret(host), &mut resolver)
    {
        bindings.extend(pem_pairs(host, &mut resolver));
    }

    if let Some(successor) = handover.retire(&mut bindings, served, &mut resolver) {
        report_replaced(&offers, &successor, host, &mut resolver.diagnostics);
    } else if let Some(winner) = winner {
        report_conflicts(&offers, winner, host, &mut resolver);
    }
    report_unused_files(
        resolver.gate.store,
        &bindings,
        host,
        &mut resolver.diagnostics,
    );

    // Nothing provides a certificate any more, but the host may still need its previous one.
    if bindings.is_empty() {
        let requesting = || sets.iter().copied().find(|set| wants_issued(set, host));
        let requester = winner.map(|winner| winner.set).or_else(requesting);
        bindings = leftovers::keep(&mut resolver, host, requester, served);
    }
    if bindings.is_empty() && winner.is_none() {
        report_unmatched(&offers, host, &mut resolver.diagnostics);
    }

    let alternatives = alternatives(resolver.gate, &bindings, &offers);
    let mut bindings = bindings.into_iter();
    let certificates = bindings
        .next()
        .map(|first| resolver.combine(first, bindings));
    let outcome = Outcome {
        certificates,
        diagnostics: resolver.diagnostics,
        recheck_at: resolver.recheck_at,
    };
    (outcome, alternatives)
}

fn alternatives(
    gate: &RenewalGate<'_>,
    selected: &[Binding],
    offers: &[Offer<'_>],
) -> Option<Arc<HostCertificates>> {
    if selected
        .iter()
        .all(|binding| gate.rejection(binding).is_none())
    {
        return None;
    }

    let offered = offers.iter().flat_map(|offer| &offer.bindings);
    let mut working = selected
        .iter()
        .chain(offered)
        .filter(|binding| gate.works(binding))
        .cloned();
    Some(HostCertificates::new(working.next()?, working).into())
}

/// Selects the default certificate: that of the setting, otherwise `generated`. A certificate from
/// a Secret stays in use until there is a better one, or until that Secret is deleted.
pub fn compile_default_certificate(
    gate: &RenewalGate<'_>,
    generated: &Arc<KeyPair>,
    previous: Option<&Arc<HostCertificates>>,
) -> DefaultOutcome {
    // Every namespace gets the default certificate, so a mounted file must be for all of them.
    let is_restricted =
        |name: &ObjectName| name.is_path() && !allows_all(&gate.settings.certificate_folders, name);
    let previous = previous.filter(|all| {
        !all.iter()
            .filter_map(|binding| binding.certificate.secret.as_ref())
            .any(is_restricted)
    });

    let mut resolver = ClaimResolver::new(gate, None, previous);
    let bindings = match &gate.settings.default_ssl_certificate {
        Some(file) if is_restricted(file) => resolver.refuse_as_default(&Claim::direct(file)),
        Some(secret) => resolver.resolve(&Claim::direct(secret)),
        None => Vec::new(),
    };

    let mut bindings = bindings.into_iter();
    let first = bindings
        .next()
        .unwrap_or_else(|| resolver.generated(generated));
    let certificates = resolver.combine(first, bindings);
    DefaultOutcome {
        certificates,
        diagnostics: resolver.diagnostics,
        recheck_at: resolver.recheck_at,
    }
}

/// Like the default certificate, for one reference of a listener. The diagnostics are only those
/// about `secret` as a replacement of `previous`.
pub(crate) fn compile_reference(
    gate: &RenewalGate<'_>,
    secret: &ObjectName,
    previous: Option<&Arc<HostCertificates>>,
) -> Outcome {
    let mut resolver = ClaimResolver::new(gate, None, previous);
    let mut bindings = resolver.resolve(&Claim::direct(secret)).into_iter();

    // The diagnostics are taken before `combine` adds those about the validity period.
    let diagnostics = std::mem::take(&mut resolver.diagnostics);
    let certificates = bindings
        .next()
        .map(|first| resolver.combine(first, bindings));
    Outcome {
        certificates,
        diagnostics,
        recheck_at: resolver.recheck_at,
    }
}

/// Certificates of one route set for the host.
struct Offer<'a> {
    set: &'a Arc<RouteSet>,
    bindings: Vec<Binding>,
    /// The entry for the host has no `secretName`: it requests the default certificate.
    wants_default: bool,
    /// No entry has this host, and no certificate covers it.
    unmatched: bool,
}

impl Offer<'_> {
    fn is_valid(&self, now: Timestamp) -> bool {
        self.wants_default
            || self
                .bindings
                .iter()
                .any(|binding| binding.certificate.pair.is_accepted_at(now))
    }
}

/// Entries with exactly this host take precedence. Without a valid certificate from them, all
/// entries whose certificate covers the host are used.
fn offer_of<'a>(
    set: &'a Arc<RouteSet>,
    host: &HostPattern,
    entries: &mut TlsEntries,
    resolver: &mut ClaimResolver<'_>,
) -> Offer<'a> {
    let explicit: Vec<_> = set
        .tls
        .naming(host)
        .filter_map(|entry| claim_of(set, entry))
        .collect();
    let wants_default = explicit.is_empty() && set.tls.naming(host).next().is_some();

    let mut bindings: Vec<_> = explicit
        .iter()
        .flat_map(|claim| resolver.resolve(claim))
        .collect();
    let mut unmatched = explicit.is_empty() && !wants_issued(set, host);

    if !wants_default && !bindings.iter().any(|binding| resolver.is_valid(binding)) {
        let candidates = entries.candidates(resolver.gate.store, set, host, resolver.previous);
        for entry in candidates.into_iter().filter(|entry| !entry.names(host)) {
            let Some(claim) = claim_of(set, entry) else {
                continue;
            };
            let is_intended = entry.implies(host);
            if resolver.applies(&claim, is_intended) {
                unmatched = false;
                bindings.extend(resolver.resolve(&claim));
            }
        }
    }

    Offer {
        set,
        bindings,
        wants_default,
        unmatched,
    }
}

/// Certificates of other entries that cover the host and have a less preferred key, such as an RSA
/// wildcard beside an ECDSA certificate. Only clients that support none of the keys of `offer` get
/// them.
fn for_older_clients(
    offer: &Offer<'_>,
    host: &HostPattern,
    entries: &mut TlsEntries,
    resolver: &mut ClaimResolver<'_>,
) -> Vec<Binding> {
    if offer.set.tls.len() == 1 || !offer.is_valid(resolver.gate.now) {
        return Vec::new();
    }

    let least_preferred = offer
        .bindings
        .iter()
        .map(|binding| binding.certificate.pair.algorithm)
        .max();

    let candidates = entries.candidates(resolver.gate.store, offer.set, host, resolver.previous);
    let mut bindings = Vec::new();
    for entry in candidates {
        if !entry.names(host)
            && let Some(claim) = claim_of(offer.set, entry)
            && resolver.algorithm_for(&claim, host) > least_preferred
        {
            bindings.extend(resolver.resolve(&claim));
        }
    }
    bindings
}

/// Returns `None` if the entry has no `secretName`. An invalid name is still a claim.
fn claim_of<'a>(set: &'a Arc<RouteSet>, entry: &TlsBinding) -> Option<Claim<'a>> {
    let claimant = Claimant::Routes {
        set,
        entry: entry.index,
    };
    (entry.secret != TlsSecret::Default).then(|| Claim {
        claimant,
        secret: entry.secret.name().cloned(),
    })
}

/// The oldest valid offer, otherwise the oldest one with any certificate.
fn winner<'o, 'a>(offers: &'o [Offer<'a>], now: Timestamp) -> Option<&'o Offer<'a>> {
    let valid = offers.iter().find(|offer| offer.is_valid(now));
    valid.or_else(|| offers.iter().find(|offer| !offer.bindings.is_empty()))
}

/// Reports Ingresses whose certificates are not used because of another Ingress.
fn report_conflicts(
    offers: &[Offer<'_>],
    winner: &Offer<'_>,
    host: &HostPattern,
    resolver: &mut ClaimResolver<'_>,
) {
    let has_issuer = resolver.gate.settings.issues_certificates();
    let digests = |offer: &Offer<'_>| {
        offer
            .bindings
            .iter()
            .map(|binding| binding.certificate.pair.digest)
            .collect::<Vec<_>>()
    };
    let served = digests(winner);

    for loser in offers {
        let loses_default = loser.wants_default && !winner.wants_default;
        if !loses_default && digests(loser).iter().all(|digest| served.contains(digest)) {
            continue;
        }

        let by = winner.set.name();
        let message = match (winner.wants_default, loses_default) {
            (true, _) if has_issuer => format!(
                "Ingress {by} requests an automatic certificate for {host}, which replaces the \
                 one in secretName"
            ),
            (true, _) => format!(
                "{host} uses the default certificate because of Ingress {by}, not the one in \
                 secretName"
            ),
            (false, true) if has_issuer => format!(
                "{host} uses the certificate of Ingress {by}, and an automatic one only if that \
                 is not renewed"
            ),
            (false, true) => {
                format!("{host} uses the certificate of Ingress {by}, not the default certificate")
            }
            (false, false) => {
                format!("{host} uses the certificate of Ingress {by}, not the one in secretName")
            }
        };
        resolver.diagnostics.push(
            loser
                .set
                .warning("spec.tls", Reason::HostConflict, message)
                .with_effect(Effect::Ignored)
                .with_hosts([host]),
        );
    }
}

/// Reports Ingresses that still name a Secret after the handover to `successor`.
fn report_replaced(
    offers: &[Offer<'_>],
    successor: &ObjectName,
    host: &HostPattern,
    diagnostics: &mut Vec<Diagnostic>,
) {
    for offer in offers.iter().filter(|offer| !offer.bindings.is_empty()) {
        let message = format!(
            "{host} uses {successor}, not the certificate in secretName: remove secretName, \
             unless another host needs it"
        );
        diagnostics.push(
            offer
                .set
                .warning("spec.tls", Reason::HostConflict, message)
                .with_effect(Effect::Ignored)
                .with_hosts([host]),
        );
    }
}

/// Reports entries of the winning Ingress that are not used: only the first certificate for each
/// key algorithm is.
fn report_duplicates(
    store: &Store,
    winner: &Offer<'_>,
    host: &HostPattern,
    now: Timestamp,
    diagnostics: &mut Vec<Diagnostic>,
) {
    let is_valid = |binding: &&Binding| binding.certificate.pair.is_accepted_at(now);
    let any_valid = winner.bindings.iter().any(|binding| is_valid(&binding));
    let usable: Vec<_> = winner
        .bindings
        .iter()
        .filter(|binding| !any_valid || is_valid(binding))
        .collect();

    for (first, loser) in duplicates(&usable).collect::<BTreeSet<_>>() {
        let is_meant = |entry: &&TlsBinding| entry.secret.name() == Some(loser);
        // Entries without this host are for other hosts of their certificate.
        let Some(entry) = winner.set.tls.naming(host).find(is_meant) else {
            continue;
        };

        let field = format!("spec.tls[{}].secretName", entry.index);
        let message = format!(
            "{host} uses the certificate of {}, which comes first and has the same key algorithm",
            store.source_of(first)
        );
        diagnostics.push(
            winner
                .set
                .warning(field, Reason::HostConflict, message)
                .with_effect(Effect::Ignored)
                .with_hosts([host]),
        );
    }
}

/// Pairs `(used, unused)` of Secrets with different certificates for the same key algorithm.
fn duplicates<'b>(
    bindings: &'b [&Binding],
) -> impl Iterator<Item = (&'b ObjectName, &'b ObjectName)> {
    bindings.iter().enumerate().filter_map(|(position, loser)| {
        let pair = &loser.certificate.pair;
        let mut before = bindings
            .iter()
            .take(position)
            .map(|binding| &binding.certificate);
        let first = before.find(|first| first.pair.algorithm == pair.algorithm)?;
        if first.pair.digest == pair.digest {
            return None;
        }
        Some((first.secret.as_ref()?, loser.certificate.secret.as_ref()?))
    })
}

fn report_unmatched(offers: &[Offer<'_>], host: &HostPattern, diagnostics: &mut Vec<Diagnostic>) {
    for offer in offers.iter().filter(|offer| offer.unmatched) {
        let message = format!(
            "no entry has the host {host} and no certificate covers it, so it uses the default \
             certificate"
        );
        let mut finding = Finding::warning(Reason::HostMismatch, message)
            .with_effect(Effect::UntrustedCertificate);
        let implied = offer.set.tls.iter().find(|entry| entry.implies(host));
        if let Some(secret) = implied.and_then(|entry| entry.secret.name()) {
            finding.repair =
                Repair::CorrectOther(ObjectRef::new(Kind::Secret, secret), "data".into());
        }
        diagnostics.push(
            finding
                .at(offer.set.object(), "spec.tls")
                .with_hosts([host]),
        );
    }
}

/// The sort key of certificates that compete for one name. The best comes first: the newest of
/// those that clients accept.
pub fn rank(binding: &Binding, now: Timestamp) -> impl Ord + use<> {
    let pair = &binding.certificate.pair;
    (
        !pair.is_accepted_at(now),
        Flaw::inherent(pair).is_some(),
        binding.missing_since.is_some(),
        Flaw::suspected(pair).is_some(),
        Reverse(pair.not_before),
    )
}

/// PEM files with this host among their DNS names, by [`rank`] and then by name. Some ACME clients
/// write each renewal to new files.
fn pem_pairs(host: &HostPattern, resolver: &mut ClaimResolver<'_>) -> Vec<Binding> {
    let gate = resolver.gate;
    let access = FileAccess::of(gate.store, gate.settings, host);
    let present = access.files().map(|secret| secret.metadata.name.clone());
    // Deleted and unreadable files are no longer in the index.
    let before = resolver.previous_pem_pairs();
    let secrets: BTreeSet<_> = present.chain(before).collect();

    let mut bindings = Vec::new();
    for secret in secrets {
        let claim = Claim {
            claimant: Claimant::PemPair,
            secret: Some(secret),
        };
        // A file that is listed here names the host, or did so before.
        let is_intended = true;
        if resolver.applies(&claim, is_intended) {
            bindings.extend(resolver.resolve(&claim));
        }
    }

    // As in a handshake, a mounted wildcard gives way to a certificate for the exact name.
    let is_exact = |binding: &Binding| {
        mounted::file_of(binding).is_none() || binding.certificate.pair.names.contains(host)
    };
    let is_lasting = |binding: &Binding| {
        gate.is_good(binding)
            && gate.rejection(binding).is_none()
            && binding.missing_since.is_none()
    };
    if bindings
        .iter()
        .any(|binding| is_exact(binding) && is_lasting(binding))
    {
        bindings.retain(is_exact);
    }

    bindings.sort_by_key(|binding| rank(binding, resolver.gate.now));
    bindings
}

fn report_unused_files(
    store: &Store,
    bindings: &[Binding],
    host: &HostPattern,
    diagnostics: &mut Vec<Diagnostic>,
) {
    let files: Vec<_> = bindings
        .iter()
        .filter(|binding| binding.ingress.is_none())
        .collect();
    for (winner, loser) in duplicates(&files) {
        diagnostics.push(
            Diagnostic::new(
                Severity::Warning,
                ObjectRef::new(Kind::Secret, loser),
                "",
                Reason::HostConflict,
                format!(
                    "{host} uses the certificate of {}, not this one",
                    store.source_of(winner)
                ),
            )
            .with_effect(Effect::Ignored)
            .with_hosts([host]),
        );
    }
}
