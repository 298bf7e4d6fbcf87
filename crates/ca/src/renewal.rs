//! Renewal rules for certificates in Secrets, shared by `accounts` and `hosts`.

use std::time::Duration;

use aws_lc_rs::digest::{SHA256, digest};
use portcullis_base::names::object::ObjectName;
use portcullis_tls::path::PeerRole;
use time::OffsetDateTime;

use super::authority::{Authority, BACKDATE, verify};
use super::bundle::RootBundle;
use super::certificate::ParsedCertificate;
use super::key::CaPrivateKey;
use super::ownership::{ObjectOwnership, OtherWriter};

/// Without a minimum age, a grace period that covers the whole lifetime would renew a certificate
/// in a loop.
const MIN_AGE: time::Duration = time::Duration::MINUTE;

/// The planned action for one Secret.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RenewalAction {
    /// No action before `until` unless an object changes; `None` if no renewal is due.
    Keep {
        until: Option<OffsetDateTime>,
    },
    Issue(IssueReason),
    /// Update the roots and metadata, and keep the certificate.
    UpdateRoots,
    Delete,
    /// A Secret of another type has this name; the CA leaves it unchanged.
    Unmanaged,
    /// Another CA writes the Secret too; this one leaves it unchanged.
    Contested(OtherWriter),
}

impl RenewalAction {
    /// Restricts an action on an existing Secret to what its ownership allows.
    #[must_use]
    pub fn restricted(self, ownership: impl FnOnce() -> ObjectOwnership) -> Self {
        // A Secret that is merely due has the expected key and names, so every writer accepts its
        // renewal.
        if matches!(
            self,
            Self::Keep { .. } | Self::Unmanaged | Self::Issue(IssueReason::Due)
        ) {
            return self;
        }
        match ownership() {
            ObjectOwnership::Own => self,
            ObjectOwnership::Contested(other) if self != Self::Delete => Self::Contested(other),
            ObjectOwnership::Contested(_) | ObjectOwnership::Assigned => Self::Keep { until: None },
        }
    }
}

/// Why a Secret needs a new certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IssueReason {
    Missing,
    /// The certificate or key does not parse, or they do not match.
    Unusable,
    NamesChanged,
    /// Not signed by the current signing key, or with another chain above it.
    SignerChanged,
    /// Peers reject the certificate, for example after a revocation.
    Rejected,
    /// The account was deleted and re-created with the same name.
    AccountReplaced,
    /// The certificate is in its grace period, or has expired.
    Due,
}

/// The time before expiry in which certificates are renewed.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct GracePeriod {
    /// Fraction of the lifetime, from 0 to 1.
    pub ratio: f64,
    /// Applies if it is longer than `ratio` of the lifetime.
    pub minimum: Duration,
    /// The fraction of the lifetime by which a renewal may start earlier, to spread out
    /// certificates that were issued together.
    pub jitter: f64,
}

/// A [`GracePeriod::ratio`] that is out of range.
#[derive(Clone, Copy, Debug, PartialEq, thiserror::Error)]
#[error("invalid grace period ratio {0}: expected a number from 0 to 1")]
pub struct RatioError(pub f64);

impl GracePeriod {
    pub fn check(&self) -> Result<(), RatioError> {
        if (0.0..=1.0).contains(&self.ratio) {
            Ok(())
        } else {
            Err(RatioError(self.ratio))
        }
    }
}

impl Default for GracePeriod {
    fn default() -> Self {
        Self {
            ratio: 0.5,
            minimum: Duration::from_secs(600),
            jitter: 0.05,
        }
    }
}

/// The certificates in a Secret whose private key matches the leaf.
pub struct StoredChain {
    pub leaf: ParsedCertificate,
    /// Leaf first.
    chain: Vec<ParsedCertificate>,
    /// The bundle in the same Secret.
    roots: RootBundle,
}

impl StoredChain {
    /// Parses three PEM texts. Returns `None` unless the key matches the first certificate.
    pub fn read(chain: &[u8], key: &[u8], roots: &[u8]) -> Option<Self> {
        let chain = ParsedCertificate::from_pem(chain).ok()?;
        let key = CaPrivateKey::from_pem(key).ok()?;
        let leaf = chain
            .first()
            .filter(|leaf| leaf.public_key_info == key.public_key_info())?
            .clone();
        Some(Self {
            leaf,
            chain,
            roots: RootBundle::from_pem_lossy(roots),
        })
    }

    /// Decides whether to renew a certificate whose names the caller has already checked.
    pub fn plan(
        &self,
        name: &ObjectName,
        authority: &Authority,
        grace: &GracePeriod,
        now: OffsetDateTime,
    ) -> RenewalAction {
        // If the signing certificate expires first, a new certificate would not be valid for
        // longer.
        let due =
            (authority.expires_at() > self.leaf.not_after).then(|| due_at(&self.leaf, name, grace));

        // The same key can be certified under another root, which the old chain does not lead to.
        let has_chain = authority
            .chain()
            .iter()
            .all(|link| self.chain.contains(link));
        // A certificate from another signer is replaced at once, without waiting until it is due.
        let reason = if !has_chain || !is_signed_with(&self.leaf, authority, now) {
            Some(IssueReason::SignerChanged)
        } else if due.is_some_and(|due| now >= due) {
            Some(IssueReason::Due)
        } else if !authority.accepts(&self.chain, now) {
            // The chain no longer verifies with the current roots and CRLs, for example because it
            // was revoked.
            Some(IssueReason::Rejected)
        } else {
            None
        };

        match reason {
            Some(reason) if authority.can_issue(now).is_ok() => RenewalAction::Issue(reason),
            // An expired or revoked signer has nothing better to offer.
            Some(_) => self.keep(authority, None),
            None => self.keep(authority, due),
        }
    }

    /// Plans for a certificate that will not be renewed. It is kept while it works, until its
    /// renewal would be due.
    pub fn plan_without_renewal(
        &self,
        name: &ObjectName,
        authority: &Authority,
        grace: &GracePeriod,
        now: OffsetDateTime,
    ) -> RenewalAction {
        let due = due_at(&self.leaf, name, grace);
        // A clock that is behind must not delete a key that cannot be replaced.
        let started = now.max(self.leaf.not_before.saturating_add(BACKDATE));
        if now < due && authority.accepts(&self.chain, started) {
            self.keep(authority, Some(due))
        } else {
            RenewalAction::Delete
        }
    }

    fn keep(&self, authority: &Authority, until: Option<OffsetDateTime>) -> RenewalAction {
        if self.roots.same_as(authority.roots()) {
            RenewalAction::Keep { until }
        } else {
            RenewalAction::UpdateRoots
        }
    }
}

/// Returns whether the current signing key signed `leaf`. A renewed signing certificate keeps its
/// key.
fn is_signed_with(leaf: &ParsedCertificate, authority: &Authority, now: OffsetDateTime) -> bool {
    let signer = authority.signer();
    if !leaf.is_issued_by(signer) {
        return false;
    }
    if leaf.authority_key_id.is_some() && signer.subject_key_id.is_some() {
        return true;
    }

    // Different keys may have the same name, so without key identifiers the signature decides.
    let anchor = RootBundle::new([signer.clone()]);
    verify(leaf.der(), &[], &anchor, PeerRole::Server, now).is_ok()
}

/// Returns the start of the grace period: `max(ratio × lifetime, minimum)` before expiry, and up to
/// `jitter × lifetime` earlier. The jitter is constant for each certificate.
pub fn due_at(leaf: &ParsedCertificate, name: &ObjectName, grace: &GracePeriod) -> OffsetDateTime {
    let lifetime = (leaf.not_after - leaf.not_before).as_seconds_f64();
    let grace_seconds = (lifetime * grace.ratio).max(grace.minimum.as_secs_f64());
    let jitter_seconds = lifetime * grace.jitter * fraction(name, &leaf.serial);

    let issued = leaf.not_before.saturating_add(BACKDATE).min(leaf.not_after);
    let earliest = issued + MIN_AGE.min((leaf.not_after - issued) / 2);
    leaf.not_after
        .saturating_sub(time::Duration::saturating_seconds_f64(
            grace_seconds + jitter_seconds,
        ))
        .max(earliest)
}

/// Returns a uniformly distributed number from 0 to 1 that is constant for each certificate.
fn fraction(name: &ObjectName, serial: &str) -> f64 {
    let hash = digest(&SHA256, format!("{name}/{serial}").as_bytes());
    let number = hash
        .as_ref()
        .iter()
        .take(4)
        .fold(0_u32, |number, byte| number << 8 | u32::from(*byte));
    f64::from(number) / f64::from(u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{HOUR, NOW, TestCa, ca_params};

    #[test]
    fn without_key_identifiers_the_signature_identifies_the_signer() {
        // The two keys have the same name.
        let (ca, other) = (
            TestCa::root(ca_params("root")),
            TestCa::root(ca_params("root")),
        );
        let mut params = rcgen::CertificateParams::default();
        (params.not_before, params.not_after) = (NOW, NOW + HOUR);
        let leaf = ca.below(params).signer().clone();
        assert_eq!(leaf.authority_key_id, None);
        let is_of = |ca: &TestCa| {
            let (signer, key) = (ca.signer().clone(), ca.key());
            let made = Authority::new(signer, key, Vec::new(), ca.root_bundle(), Vec::new(), NOW);
            is_signed_with(&leaf, &made.unwrap(), NOW)
        };
        assert!(is_of(&ca) && !is_of(&other));
    }
}
