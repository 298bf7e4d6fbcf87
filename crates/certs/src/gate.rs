//! The gate: decides whether a certificate may replace those that a name serves (`docs/adr/0069-one-gate.md`).
//!
//! It is pure and knows no sources. Which CAs clients trust is not known either, so it compares the candidate with what
//! they accept today.

use serde::{Deserialize, Serialize};

use crate::keys::{KeyPair, Lineage, Origin};
use portcullis_base::diagnostics::Reason;

/// Why clients may reject a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Flaw {
    Expired,
    NotYetValid,
    Revoked,
    NotForServers,
    Precertificate,
    Staging,
    Temporary,
    IntermediateMissing,
    // An operator may intend the following ones.
    /// A leaf alone, whose issuer is either a new intermediate or a new root.
    UnknownIssuer,
    OtherRoot,
    SelfSigned,
    KeyTypeLost,
    OnlyCommonName,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Choice {
    Serve(Option<Flaw>),
    /// Until the last of the serving certificates expires, in Unix seconds.
    Hold {
        flaw: Flaw,
        until: i64,
    },
}

#[derive(Clone, Copy)]
pub struct Candidate<'a> {
    pub pair: &'a KeyPair,
    pub is_revoked: bool,
}

/// `serving` are the certificates that stay if the candidate is held. They must be valid and not revoked. `now` is in
/// Unix seconds.
pub fn choose(serving: &[&KeyPair], candidate: Candidate<'_>, is_strict: bool, now: i64) -> Choice {
    let Candidate { pair, is_revoked } = candidate;
    let until = serving.iter().map(|it| it.accepted_until).max();
    let Some(until) = until.filter(|_| serving.iter().all(|it| it.digest != pair.digest)) else {
        return Choice::Serve(None);
    };
    let is_new = |flaw: &Flaw| {
        serving
            .iter()
            .any(|it| Flaw::inherent(it).is_none() && flaw.matters_after(it))
    };
    let lost_intermediate = serving
        .iter()
        .any(|it| pair.lineage.lacks_intermediate_of(&it.lineage));
    let certain = (now > pair.accepted_until)
        .then_some(Flaw::Expired)
        .or((now < pair.accepted_from).then_some(Flaw::NotYetValid))
        .or(is_revoked.then_some(Flaw::Revoked))
        .or(Flaw::inherent(pair).filter(is_new))
        .or(lost_intermediate.then_some(Flaw::IntermediateMissing));
    if let Some(flaw) = certain {
        return Choice::Hold { flaw, until };
    }
    // One predecessor that is like the candidate shows that clients accept it.
    let changes: Option<Vec<_>> = serving
        .iter()
        .map(|it| Flaw::between(&it.lineage, &pair.lineage))
        .collect();
    match changes.and_then(|all| all.first().copied()) {
        Some(flaw) if is_strict => Choice::Hold { flaw, until },
        flaw => Choice::Serve(flaw),
    }
}

impl Flaw {
    pub const ALL: [Self; 13] = [
        Self::Expired,
        Self::NotYetValid,
        Self::Revoked,
        Self::NotForServers,
        Self::Precertificate,
        Self::Staging,
        Self::Temporary,
        Self::IntermediateMissing,
        Self::UnknownIssuer,
        Self::OtherRoot,
        Self::SelfSigned,
        Self::KeyTypeLost,
        Self::OnlyCommonName,
    ];

    /// What a certificate shows by itself, except for its dates.
    pub fn inherent(pair: &KeyPair) -> Option<Self> {
        match pair.lineage.origin {
            _ if pair.lacks_server_auth => Some(Self::NotForServers),
            _ if pair.is_precertificate => Some(Self::Precertificate),
            Origin::Staging => Some(Self::Staging),
            Origin::Temporary => Some(Self::Temporary),
            // Public roots sign no leaves.
            Origin::Public if pair.lineage.is_bare() => Some(Self::IntermediateMissing),
            Origin::Public | Origin::Private | Origin::SelfSigned => None,
        }
    }

    /// A self-signed certificate is a placeholder, and no better than an untrusted one.
    fn matters_after(self, serving: &KeyPair) -> bool {
        matches!(self, Self::NotForServers | Self::Precertificate)
            || serving.lineage.origin != Origin::SelfSigned
    }

    /// What changes for clients that accept `before`.
    pub fn between(before: &Lineage, after: &Lineage) -> Option<Self> {
        if !matches!(before.origin, Origin::Public | Origin::Private) {
            return None;
        }
        match after.origin {
            Origin::SelfSigned => Some(Self::SelfSigned),
            Origin::Private
                if !after.meets(before) && after.is_bare() && before.has_intermediate() =>
            {
                Some(Self::UnknownIssuer)
            }
            Origin::Private if !after.meets(before) => Some(Self::OtherRoot),
            _ if after.has_only_common_name && !before.has_only_common_name => {
                Some(Self::OnlyCommonName)
            }
            _ => {
                (before.algorithm.family() != after.algorithm.family()).then_some(Self::KeyTypeLost)
            }
        }
    }

    /// CamelCase reason for diagnostics.
    pub fn reason(self) -> Reason {
        match self {
            Self::Expired => Reason::CandidateExpired,
            Self::NotYetValid => Reason::CandidateNotYetValid,
            Self::Revoked => Reason::CandidateRevoked,
            Self::NotForServers => Reason::ServerAuthUsageMissing,
            Self::Precertificate => Reason::Precertificate,
            Self::Staging => Reason::StagingCertificate,
            Self::Temporary => Reason::TemporaryCertificate,
            Self::IntermediateMissing | Self::UnknownIssuer => Reason::IntermediateMissing,
            Self::OtherRoot => Reason::RootChanged,
            Self::SelfSigned => Reason::SelfSignedCertificate,
            Self::KeyTypeLost => Reason::KeyTypeLost,
            Self::OnlyCommonName => Reason::AlternativeNamesMissing,
        }
    }

    /// Completes a sentence whose subject is the certificate.
    pub fn predicate(self) -> &'static str {
        match self {
            Self::Expired => "has expired",
            Self::NotYetValid => "is not valid yet",
            Self::Revoked => "is revoked",
            Self::NotForServers => "lacks serverAuth in its extended key usage",
            Self::Precertificate => {
                "is a precertificate from a transparency log, which no client accepts"
            }
            Self::Staging => "is from a staging CA, which no client trusts",
            Self::Temporary => "is a temporary one of cert-manager",
            Self::IntermediateMissing => "lacks the intermediate certificate that issued it",
            Self::UnknownIssuer => {
                "lacks its intermediate certificate, or has another root than its predecessor"
            }
            Self::OtherRoot => {
                "leads to another root than its predecessor, and that is not a public one"
            }
            Self::SelfSigned => "is self-signed, unlike its predecessor",
            Self::KeyTypeLost => "has another key type than its predecessor",
            Self::OnlyCommonName => "has no subject alternative name, which browsers require",
        }
    }
}

#[cfg(test)]
mod tests;
