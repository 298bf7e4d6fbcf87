//! Selection of the certificate for each host: from `spec.tls` of its route sets, otherwise from PEM files.
//!
//! Pure functions; for unchanged input they return the previous `Arc`. A host never loses a working certificate
//! because of a new problem, such as a missing Secret, a renewal that the [`Gate`] holds, or a younger Ingress. Only deleting the
//! Secret removes it, after a grace period.

mod claims;
pub mod doubts;
mod entries;
pub(crate) mod gate;
pub(crate) mod leftovers;
mod predecessors;
mod preview;
#[cfg(test)]
mod tests;
mod validity;
mod waits;

use std::collections::BTreeSet;
use std::sync::Arc;

use claims::{Claim, Claimant, Resolver};
pub use entries::TlsEntries;
pub use gate::Gate;
use portcullis_base::diagnostics::{Diagnostic, ObjectRef, Reason, Severity};
use portcullis_base::names::HostPattern;
use portcullis_base::names::object::ObjectName;
use portcullis_certs::keys::KeyPair;
use portcullis_certs::map::{Binding, CertificateMap, HostCertificates};
use portcullis_store::objects::Kind;
use portcullis_store::routes::{RouteSet, TlsBinding, TlsSecret};
pub use preview::preview;
pub(crate) use validity::{date, validity_at};

#[derive(Debug, Default)]
pub struct Outcome {
    /// `None` if the host has no certificate of its own. Clients then get that of a wildcard, or the default one.
    pub certificates: Option<Arc<HostCertificates>>,
    pub diagnostics: Vec<Diagnostic>,
    /// When the result can change without a new event, in seconds since the Unix epoch.
    pub recheck_at: Option<i64>,
}

#[derive(Debug)]
pub struct DefaultOutcome {
    pub certificates: Arc<HostCertificates>,
    pub diagnostics: Vec<Diagnostic>,
    pub recheck_at: Option<i64>,
}

/// Selects the certificates of `host`. The catch-all host always uses the default certificate.
///
/// `sets` are the relevant route sets, the oldest first. The oldest one with a valid certificate wins; if there is
/// none, the oldest one with an expired or not yet valid certificate. PEM files are used only if no Ingress provides a
/// valid certificate. `previous` is the last result, and `served` has those of the other names.
pub fn compile_host_certificates(
    gate: &Gate<'_>,
    host: &HostPattern,
    (sets, entries): (&[&Arc<RouteSet>], &mut TlsEntries),
    previous: Option<&Arc<HostCertificates>>,
    served: &CertificateMap,
) -> Outcome {
    if *host == HostPattern::Any {
        return Outcome::default();
    }
    let mut outcome_after = |previous| {
        outcome_of(
            host,
            sets,
            entries,
            served,
            Resolver::new(gate, Some(host), previous).among(sets),
        )
    };
    let outcome = outcome_after(previous);
    let lost = previous
        .is_some_and(|previous| previous.iter().any(|before| !has_secret(&outcome, before)));
    // Compile again without the certificate that was replaced, so that diagnostics do not depend on it.
    if lost {
        outcome_after(outcome.certificates.as_ref())
    } else {
        outcome
    }
}

fn has_secret(outcome: &Outcome, binding: &Binding) -> bool {
    let mut left = outcome
        .certificates
        .iter()
        .flat_map(|certificates| certificates.iter());
    left.any(|left| left.certificate.secret == binding.certificate.secret)
}

fn outcome_of(
    host: &HostPattern,
    sets: &[&Arc<RouteSet>],
    entries: &mut TlsEntries,
    served: &CertificateMap,
    mut resolver: Resolver<'_>,
) -> Outcome {
    let now = resolver.gate.now;
    let offers: Vec<_> = sets
        .iter()
        .map(|set| offer_of(set, host, entries, &mut resolver))
        .collect();
    let winner = winner(&offers, now);
    let mut bindings = Vec::new();
    if let Some(winner) = winner {
        report_conflicts(&offers, winner, host, &mut resolver.diagnostics);
        report_duplicates(winner, host, now, &mut resolver.diagnostics);
    }
    if let Some(winner) = winner.filter(|winner| !winner.wants_default) {
        bindings = [
            winner.bindings.clone(),
            for_older_clients(winner, host, entries, &mut resolver),
        ]
        .concat();
    }
    // A PEM file for exactly this host takes precedence over the default certificate, and over an expired one.
    if !bindings.iter().any(|binding| resolver.is_valid(binding)) {
        bindings.extend(pem_pairs(host, &mut resolver));
    }
    if bindings.is_empty() {
        bindings = leftovers::keep(&mut resolver, host, winner.map(|winner| winner.set), served);
    }
    if bindings.is_empty() && winner.is_none() {
        report_unmatched(&offers, host, &mut resolver.diagnostics);
    }
    let mut bindings = bindings.into_iter();
    let certificates = bindings
        .next()
        .map(|first| resolver.settle(first, bindings));
    Outcome {
        certificates,
        diagnostics: resolver.diagnostics,
        recheck_at: resolver.recheck_at,
    }
}

/// Selects the default certificate: that of the setting, otherwise `generated`. A certificate from a Secret stays in use
/// until there is a better one.
pub fn compile_default_certificate(
    gate: &Gate<'_>,
    generated: &Arc<KeyPair>,
    previous: Option<&Arc<HostCertificates>>,
) -> DefaultOutcome {
    let mut resolver = Resolver::new(gate, None, previous);
    let secret = gate.settings.default_ssl_certificate.clone();
    let claim = secret.is_some().then_some(Claim {
        claimant: Claimant::Default,
        secret,
    });
    let mut bindings = claim
        .map(|claim| resolver.resolve(&claim))
        .unwrap_or_default()
        .into_iter();
    let first = bindings
        .next()
        .unwrap_or_else(|| resolver.generated(generated));
    let certificates = resolver.settle(first, bindings);
    DefaultOutcome {
        certificates,
        diagnostics: resolver.diagnostics,
        recheck_at: resolver.recheck_at,
    }
}

/// Like the default certificate, for one reference of a listener. The diagnostics are only those about `secret` as a
/// replacement of `previous`.
pub(crate) fn compile_reference(
    gate: &Gate<'_>,
    secret: &ObjectName,
    previous: Option<&Arc<HostCertificates>>,
) -> Outcome {
    let mut resolver = Resolver::new(gate, None, previous);
    let claim = Claim {
        claimant: Claimant::Default,
        secret: Some(secret.clone()),
    };
    let mut bindings = resolver.resolve(&claim).into_iter();
    let diagnostics = std::mem::take(&mut resolver.diagnostics);
    let certificates = bindings
        .next()
        .map(|first| resolver.settle(first, bindings));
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
    fn is_valid(&self, now: i64) -> bool {
        self.wants_default
            || self
                .bindings
                .iter()
                .any(|b| b.certificate.pair.is_accepted_at(now))
    }
}

/// Entries with exactly this host take precedence. Without a valid certificate from them, all entries whose certificate
/// covers the host are used.
fn offer_of<'a>(
    set: &'a Arc<RouteSet>,
    host: &HostPattern,
    entries: &mut TlsEntries,
    resolver: &mut Resolver<'_>,
) -> Offer<'a> {
    let textual: Vec<_> = set
        .tls
        .naming(host)
        .filter_map(|entry| claim_of(set, entry))
        .collect();
    let wants_default = textual.is_empty() && set.tls.naming(host).next().is_some();

    let mut bindings: Vec<_> = textual
        .iter()
        .flat_map(|claim| resolver.resolve(claim))
        .collect();
    let mut unmatched = textual.is_empty() && !set.requests_certificate(host);
    if !wants_default && !bindings.iter().any(|binding| resolver.is_valid(binding)) {
        let fitting = |entry: &TlsBinding| {
            claim_of(set, entry).filter(|claim| resolver.fits(claim, entry.implies(host)))
        };
        let candidates = entries.candidates(resolver.gate.store, set, host, resolver.previous);
        let fitting: Vec<_> = candidates
            .into_iter()
            .filter(|entry| !entry.names(host))
            .filter_map(fitting)
            .collect();
        unmatched &= fitting.is_empty();
        bindings.extend(fitting.iter().flat_map(|claim| resolver.resolve(claim)));
    }
    Offer {
        set,
        bindings,
        wants_default,
        unmatched,
    }
}

/// Certificates of other entries that cover the host and have a less preferred key, such as an RSA wildcard beside an
/// ECDSA certificate. Only clients that support none of the keys of `offer` get them.
fn for_older_clients(
    offer: &Offer<'_>,
    host: &HostPattern,
    entries: &mut TlsEntries,
    resolver: &mut Resolver<'_>,
) -> Vec<Binding> {
    if offer.set.tls.len() == 1 || !offer.is_valid(resolver.gate.now) {
        return Vec::new();
    }
    let last = offer
        .bindings
        .iter()
        .map(|binding| binding.certificate.pair.algorithm)
        .max();
    let candidates = entries.candidates(resolver.gate.store, offer.set, host, resolver.previous);
    let others = candidates.into_iter().filter(|entry| !entry.names(host));
    let claims = others.filter_map(|entry| claim_of(offer.set, entry));
    let claims: Vec<_> = claims
        .filter(|claim| resolver.algorithm_for(claim, host) > last)
        .collect();
    claims
        .iter()
        .flat_map(|claim| resolver.resolve(claim))
        .collect()
}

/// For an entry with a `secretName`, valid or not.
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

fn winner<'o, 'a>(offers: &'o [Offer<'a>], now: i64) -> Option<&'o Offer<'a>> {
    let valid = offers.iter().find(|offer| offer.is_valid(now));
    valid.or_else(|| offers.iter().find(|offer| !offer.bindings.is_empty()))
}

/// Reports Ingresses whose certificates are not used because of another Ingress.
fn report_conflicts(
    offers: &[Offer<'_>],
    winner: &Offer<'_>,
    host: &HostPattern,
    diagnostics: &mut Vec<Diagnostic>,
) {
    let digests = |offer: &Offer<'_>| {
        offer
            .bindings
            .iter()
            .map(|b| b.certificate.pair.digest)
            .collect::<Vec<_>>()
    };
    let served = digests(winner);
    for loser in offers {
        let loses_default = loser.wants_default && !winner.wants_default;
        if loses_default || !digests(loser).iter().all(|digest| served.contains(digest)) {
            let by = winner.set.name();
            let served = if winner.wants_default {
                format!("the default certificate because of Ingress {by}")
            } else {
                format!("the certificate of Ingress {by}")
            };
            let requested = if loses_default {
                "the default certificate"
            } else {
                "the one in secretName"
            };
            let message = format!("{host} uses {served}, not {requested}");
            diagnostics.push(loser.set.warning("spec.tls", Reason::HostConflict, message));
        }
    }
}

/// Reports entries of the winning Ingress that are not used: only the first certificate for each key algorithm is.
fn report_duplicates(
    winner: &Offer<'_>,
    host: &HostPattern,
    now: i64,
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
            "{host} uses the certificate of Secret {first}, which comes first and has the same key algorithm"
        );
        diagnostics.push(winner.set.warning(field, Reason::HostConflict, message));
    }
}

/// Secrets that are not used, each after the one that is used instead because it has the same key algorithm.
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
        let differs = first.pair.digest != pair.digest;
        first
            .secret
            .as_ref()
            .zip(loser.certificate.secret.as_ref())
            .filter(|_| differs)
    })
}

fn report_unmatched(offers: &[Offer<'_>], host: &HostPattern, diagnostics: &mut Vec<Diagnostic>) {
    for offer in offers.iter().filter(|offer| offer.unmatched) {
        let message = format!(
            "no entry has the host {host} and no certificate covers it, so it uses the default certificate"
        );
        diagnostics.push(offer.set.warning("spec.tls", Reason::HostMismatch, message));
    }
}

/// PEM files with this host among their DNS names: valid ones first, then sorted by name.
fn pem_pairs(host: &HostPattern, resolver: &mut Resolver<'_>) -> Vec<Binding> {
    let present = resolver
        .gate
        .store
        .pem_pairs_of(host)
        .map(|secret| secret.metadata.name.clone());
    // Deleted and unreadable files are no longer in the index.
    let before = resolver.previous_pem_pairs();
    let secrets: BTreeSet<_> = present.chain(before).collect();

    let mut bindings = Vec::new();
    for secret in secrets {
        let claim = Claim {
            claimant: Claimant::PemPair,
            secret: Some(secret),
        };
        if resolver.fits(&claim, true) {
            bindings.extend(resolver.resolve(&claim));
        }
    }
    bindings.sort_by_key(|b| (!resolver.is_valid(b), b.missing_since.is_some()));
    for (winner, loser) in duplicates(&bindings.iter().collect::<Vec<_>>()) {
        resolver.diagnostics.push(Diagnostic::new(
            Severity::Warning,
            ObjectRef::new(Kind::Secret, loser),
            "",
            Reason::HostConflict,
            format!("{host} uses the certificate of {winner}, not this one"),
        ));
    }
    bindings
}
