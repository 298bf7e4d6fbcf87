//! The gate: decides whether a certificate may replace the ones that a name serves
//! (`docs/adr/0069-one-gate.md`).
//!
//! The gate is pure and independent of where certificates come from. It cannot know which CAs
//! clients trust, so it compares the candidate with the certificates that they accept today.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::keys::{IssuerKind, KeyPair, Lineage};
use portcullis_base::clock::Timestamp;
use portcullis_base::diagnostics::Reason;

/// With fewer seconds left than this, an older certificate does not replace a newer one.
const LAST_DAY: i64 = 24 * 3600;

/// Why clients may reject a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Flaw {
    Expired,
    NotYetValid,
    Revoked,
    NotForServers,
    /// A certificate that the gateway presents to backends lacks `clientAuth`.
    NotForClients,
    Precertificate,
    /// A Merkle Tree Certificate, which only a client that asks for its CA can verify.
    MerkleTree,
    Staging,
    Temporary,
    IntermediateMissing,
    /// The chain is from a public CA but reaches no root that the gateway knows.
    UnknownPublicRoot,
    /// The chain fails path validation, regardless of its root.
    InvalidChain,
    /// The operator has named the certificate in `reject-certificate`.
    Rejected,
    // The remaining flaws may be intended by the operator.
    /// The chain has the same new root as a certificate that the operator has rejected.
    RejectedRoot,
    /// The certificate is older than its predecessor, and about to expire.
    Outdated,
    /// A CA in the accompanying `ca.crt` issued the previous chain, but not this one.
    OutsideOwnCa,
    PublicTrustLost,
    /// The chain is only a leaf, and its issuer could be a new intermediate or a new root.
    UnknownIssuer,
    OtherRoot,
    SelfSigned,
    KeyTypeLost,
    OnlyCommonName,
}

/// A renewal that the operator has rejected. Its Secret may have another one by now.
///
/// Replicas and generations exchange it, so its field names must not change.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Rejection {
    pub serial: Box<str>,
    lineage: Lineage,
}

impl Rejection {
    pub fn of(pair: &KeyPair) -> Arc<Self> {
        Arc::new(Self {
            serial: (*pair.serial).into(),
            lineage: pair.lineage.clone(),
        })
    }

    /// Whether `next` leaves the CA of `previous` for the same one as the rejected renewal.
    pub fn is_repeated(&self, previous: &KeyPair, next: &KeyPair) -> bool {
        next.lineage.shares_ca_with(&self.lineage)
            && !next.lineage.shares_ca_with(&previous.lineage)
    }
}

/// The gate's decision about a candidate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GateDecision {
    /// The candidate is served, possibly with a warning.
    Serve(Option<Flaw>),
    /// The serving certificates stay until the last of them expires.
    Hold { flaw: Flaw, until: Timestamp },
}

/// A certificate that would replace the ones in service.
#[derive(Clone, Copy)]
pub struct GateCandidate<'a> {
    pub pair: &'a KeyPair,
    pub is_revoked: bool,
}

/// What happens to a renewal that only some clients would reject.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Strictness {
    /// It is served with a warning, unless it [looks like an accident](Flaw::looks_like_accident).
    Lenient,
    /// It is held.
    Strict,
}

/// Decides whether `candidate` is served or held.
///
/// `serving` are the certificates that stay if the candidate is held. They must be valid and not
/// revoked.
pub fn choose(
    serving: &[&KeyPair],
    candidate: GateCandidate<'_>,
    strictness: Strictness,
    now: Timestamp,
) -> GateDecision {
    // A first certificate is never held, because there is nothing to fall back to.
    let Some(until) = serving.iter().map(|old| old.accepted_until).max() else {
        return GateDecision::Serve(None);
    };

    // The candidate is already in service, so nothing changes for clients.
    if serving
        .iter()
        .any(|old| old.digest == candidate.pair.digest)
    {
        return GateDecision::Serve(None);
    }

    if let Some(flaw) = rejected_by_all_clients(serving, candidate, now) {
        return GateDecision::Hold { flaw, until };
    }

    // The remaining changes, such as a new private root, can be intended.
    match change_for_clients(serving, candidate.pair) {
        Some(flaw) if strictness == Strictness::Strict || flaw.looks_like_accident() => {
            GateDecision::Hold { flaw, until }
        }
        warning => GateDecision::Serve(warning),
    }
}

/// Finds a flaw that makes `candidate` worse than the certificates in service that it would replace
/// (`serving`), whichever CAs clients trust.
fn rejected_by_all_clients(
    serving: &[&KeyPair],
    candidate: GateCandidate<'_>,
    now: Timestamp,
) -> Option<Flaw> {
    let GateCandidate { pair, is_revoked } = candidate;

    // The certificates in service are valid and not revoked, so these flaws need no comparison.
    if now > pair.accepted_until {
        return Some(Flaw::Expired);
    }
    if now < pair.accepted_from {
        return Some(Flaw::NotYetValid);
    }
    if is_revoked {
        return Some(Flaw::Revoked);
    }

    // An inherent flaw, such as a staging CA, needs no comparison to be seen. Holding the candidate
    // back only helps if a predecessor is better: one staging certificate may replace another.
    if let Some(flaw) = Flaw::inherent(pair)
        && serving.iter().any(|old| flaw.is_regression_from(old))
    {
        return Some(flaw);
    }

    // Clients that got this intermediate from the old chain cannot build a path without it.
    let mut lineages = serving.iter().map(|old| &old.lineage);
    if lineages
        .clone()
        .any(|old| pair.lineage.lacks_intermediate_of(old))
    {
        return Some(Flaw::IntermediateMissing);
    }

    // A new public root is cross-signed for years, until clients have it, so a public chain should
    // reach a known root. The check applies only if a predecessor reached one, so an outdated root
    // list blocks at most one renewal.
    if pair.lineage.has_unknown_public_root && lineages.any(Lineage::has_known_public_root) {
        return Some(Flaw::UnknownPublicRoot);
    }

    // A restored backup or a stale copy in Git would take the name down within hours.
    let is_newer = |old: &&KeyPair| {
        old.not_before > pair.not_before && old.accepted_until > pair.accepted_until + LAST_DAY
    };
    let is_outdated = pair.accepted_until < now + LAST_DAY && serving.iter().any(is_newer);
    is_outdated.then_some(Flaw::Outdated)
}

/// Finds a difference from `serving` that some clients may not accept.
fn change_for_clients(serving: &[&KeyPair], candidate: &KeyPair) -> Option<Flaw> {
    let mut first_change = None;
    for old in serving {
        // If any predecessor is equivalent to the candidate, clients will accept the candidate too.
        let change = Flaw::between(&old.lineage, &candidate.lineage)?;
        first_change = first_change.or(Some(change));
    }
    first_change
}

impl Flaw {
    pub const ALL: [Self; 22] = [
        Self::Expired,
        Self::NotYetValid,
        Self::Revoked,
        Self::NotForServers,
        Self::NotForClients,
        Self::Precertificate,
        Self::MerkleTree,
        Self::Staging,
        Self::Temporary,
        Self::IntermediateMissing,
        Self::UnknownPublicRoot,
        Self::InvalidChain,
        Self::Rejected,
        Self::RejectedRoot,
        Self::Outdated,
        Self::OutsideOwnCa,
        Self::PublicTrustLost,
        Self::UnknownIssuer,
        Self::OtherRoot,
        Self::SelfSigned,
        Self::KeyTypeLost,
        Self::OnlyCommonName,
    ];

    /// Finds a flaw that is visible without a predecessor. Dates are not checked.
    pub fn inherent(pair: &KeyPair) -> Option<Self> {
        if pair.lacks_server_auth {
            return Some(Self::NotForServers);
        }
        if pair.is_precertificate {
            return Some(Self::Precertificate);
        }
        if pair.is_merkle_tree {
            return Some(Self::MerkleTree);
        }

        match pair.lineage.origin {
            IssuerKind::Staging => Some(Self::Staging),
            IssuerKind::Temporary => Some(Self::Temporary),
            // Public roots never sign leaves directly, so an intermediate must be missing.
            IssuerKind::Public if pair.lineage.is_bare() => Some(Self::IntermediateMissing),
            IssuerKind::Public | IssuerKind::Private | IssuerKind::SelfSigned => None,
        }
    }

    /// Finds a flaw that is visible without a predecessor, but that may not affect clients.
    pub fn suspected(pair: &KeyPair) -> Option<Self> {
        let is_cut_short = pair.lineage.has_unknown_public_root;
        is_cut_short.then_some(Self::UnknownPublicRoot)
    }

    /// Whether some clients could accept a certificate with this flaw. If none can, serving it only
    /// causes an outage.
    pub fn may_be_intended(self) -> bool {
        match self {
            Self::Expired
            | Self::NotYetValid
            | Self::Revoked
            | Self::NotForServers
            | Self::Precertificate
            | Self::MerkleTree
            | Self::Temporary
            | Self::InvalidChain
            | Self::Rejected
            | Self::IntermediateMissing => false,
            // Clients in a test environment may trust a staging CA.
            Self::Staging
            // Some backends do not check the extended key usage.
            | Self::NotForClients
            | Self::UnknownPublicRoot
            | Self::UnknownIssuer
            | Self::OtherRoot
            | Self::SelfSigned
            | Self::KeyTypeLost
            | Self::OutsideOwnCa
            | Self::PublicTrustLost
            | Self::RejectedRoot
            | Self::Outdated
            | Self::OnlyCommonName => true,
        }
    }

    /// Whether this change is far more often a mistake than a plan: a placeholder, or a chain that
    /// was cut to its leaf. A wrong hold costs one annotation, and a wrong release is an outage.
    pub fn looks_like_accident(self) -> bool {
        matches!(self, Self::SelfSigned | Self::UnknownIssuer)
    }

    /// Whether clients that trust the issuer accept a certificate with this flaw.
    pub fn is_about_issuer(self) -> bool {
        matches!(
            self,
            Self::Staging
                | Self::UnknownPublicRoot
                | Self::UnknownIssuer
                | Self::OutsideOwnCa
                | Self::PublicTrustLost
                | Self::OtherRoot
                | Self::RejectedRoot
                | Self::SelfSigned
        )
    }

    /// Whether a certificate with this inherent flaw is worse than `serving`.
    fn is_regression_from(self, serving: &KeyPair) -> bool {
        // A predecessor with an inherent flaw of its own is no better.
        if Self::inherent(serving).is_some() {
            return false;
        }

        // A self-signed certificate is a placeholder, and no better than an untrusted one.
        matches!(
            self,
            Self::NotForServers | Self::Precertificate | Self::MerkleTree
        ) || serving.lineage.origin != IssuerKind::SelfSigned
    }

    /// Finds a reason why clients that accept `before` may reject `after`.
    pub fn between(before: &Lineage, after: &Lineage) -> Option<Self> {
        // A placeholder or test certificate says nothing about what clients accept.
        if !matches!(before.origin, IssuerKind::Public | IssuerKind::Private) {
            return None;
        }

        if after.origin == IssuerKind::SelfSigned {
            return Some(Self::SelfSigned);
        }

        // A move to a public CA is harmless, but clients may not have another private root.
        if after.origin == IssuerKind::Private && !after.shares_ca_with(before) {
            // A bare leaf does not show whether its issuer is a root or a missing intermediate.
            if after.is_bare() && before.has_intermediate() {
                return Some(Self::UnknownIssuer);
            }
            return Some(Self::OtherRoot);
        }

        if after.has_only_common_name && !before.has_only_common_name {
            return Some(Self::OnlyCommonName);
        }
        if before.algorithm.family() != after.algorithm.family() {
            return Some(Self::KeyTypeLost);
        }
        None
    }

    /// Returns the CamelCase reason for diagnostics.
    pub fn reason(self) -> Reason {
        match self {
            Self::Expired => Reason::CandidateExpired,
            Self::Outdated => Reason::CertificateExpiring,
            Self::NotYetValid => Reason::CandidateNotYetValid,
            Self::Revoked => Reason::CandidateRevoked,
            Self::NotForServers => Reason::ServerAuthUsageMissing,
            Self::NotForClients => Reason::ClientAuthUsageMissing,
            Self::Precertificate => Reason::Precertificate,
            Self::Staging => Reason::StagingCertificate,
            Self::Temporary => Reason::TemporaryCertificate,
            Self::IntermediateMissing | Self::UnknownPublicRoot | Self::UnknownIssuer => {
                Reason::IntermediateMissing
            }
            Self::InvalidChain | Self::OutsideOwnCa | Self::MerkleTree => Reason::InvalidChain,
            Self::PublicTrustLost => Reason::PublicTrustLost,
            Self::Rejected | Self::RejectedRoot => Reason::RenewalRejected,
            Self::OtherRoot => Reason::RootChanged,
            Self::SelfSigned => Reason::SelfSignedCertificate,
            Self::KeyTypeLost => Reason::KeyTypeLost,
            Self::OnlyCommonName => Reason::AlternativeNamesMissing,
        }
    }

    /// Describes the flaw, completing a sentence whose subject is the certificate.
    pub fn predicate(self) -> &'static str {
        match self {
            Self::Expired => "has expired",
            Self::Outdated => "is older than its predecessor, and expires within a day",
            Self::NotYetValid => "is not valid yet",
            Self::Revoked => "is revoked",
            Self::NotForServers => "lacks serverAuth in its extended key usage",
            Self::NotForClients => "lacks clientAuth in its extended key usage",
            Self::Precertificate => {
                "is a precertificate from a transparency log, which no client accepts"
            }
            Self::MerkleTree => {
                "is a Merkle Tree Certificate, which clients only accept if they ask for one"
            }
            Self::Staging => "is from a staging CA, which no client trusts",
            Self::Temporary => "is a temporary one of cert-manager",
            Self::IntermediateMissing => "lacks the intermediate certificate that issued it",
            Self::UnknownPublicRoot => {
                "is from a public CA, but its chain reaches no known root, so it probably lacks an \
                 intermediate certificate"
            }
            Self::UnknownIssuer => {
                "lacks its intermediate certificate, or has another root than its predecessor"
            }
            Self::OtherRoot => {
                "leads to another root than its predecessor, and that is not a public one"
            }
            Self::Rejected => "is marked with reject-certificate",
            Self::RejectedRoot => "has the same new root as the one that reject-certificate names",
            Self::InvalidChain => "has a chain that clients reject",
            Self::OutsideOwnCa => {
                "does not lead to a CA in its ca.crt, unlike its predecessor, so an intermediate \
                 is missing or ca.crt is out of date"
            }
            Self::PublicTrustLost => "is not publicly trusted, unlike its predecessor",
            Self::SelfSigned => "is self-signed, unlike its predecessor",
            Self::KeyTypeLost => "has another key type than its predecessor",
            Self::OnlyCommonName => "has no subject alternative name, which browsers require",
        }
    }
}

#[cfg(test)]
mod tests;
