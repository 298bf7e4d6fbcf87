//! Renewal rules for certificates in Secrets, shared by `accounts` and `hosts`.

use std::time::Duration;

use aws_lc_rs::digest::{SHA256, digest};
use portcullis_base::names::object::ObjectName;
use time::OffsetDateTime;

use super::authority::{Authority, BACKDATE};
use super::bundle::RootBundle;
use super::certificate::Certificate;
use super::key::PrivateKey;
use super::ownership::{OtherWriter, Ownership};

/// Without it, a grace period that covers the whole lifetime would renew a certificate in a loop.
const MIN_AGE: time::Duration = time::Duration::MINUTE;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RenewalAction {
    /// No action before `until` unless an object changes; `None` if no renewal is due.
    Keep {
        until: Option<OffsetDateTime>,
    },
    Issue(IssueReason),
    /// Update `root-cert.pem` only.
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
    pub fn restricted(self, ownership: impl FnOnce() -> Ownership) -> Self {
        // A Secret that is only due has the expected key and names, so every writer accepts its renewal.
        if matches!(self, Self::Keep { .. } | Self::Unmanaged | Self::Issue(IssueReason::Due)) {
            return self;
        }
        match ownership() {
            Ownership::Own => self,
            Ownership::Contested(other) if self != Self::Delete => Self::Contested(other),
            Ownership::Contested(_) | Ownership::Assigned => Self::Keep { until: None },
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IssueReason {
    Missing,
    /// The certificate or key does not parse, or they do not match.
    Unusable,
    NamesChanged,
    /// Not signed by the current signing key.
    SignerChanged,
    /// The account was deleted and re-created with the same name.
    AccountReplaced,
    /// In the grace period, or expired.
    Due,
}

/// The time before expiry in which certificates are renewed.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct GracePeriod {
    /// Fraction of the lifetime, from 0 to 1.
    pub ratio: f64,
    /// Applies if it is longer than `ratio` of the lifetime.
    pub minimum: Duration,
    /// Fraction of the lifetime by which renewals start earlier, to spread those of certificates issued together.
    pub jitter: f64,
}

#[derive(Clone, Copy, Debug, PartialEq, thiserror::Error)]
#[error("invalid grace period ratio {0}: expected a number from 0 to 1")]
pub struct RatioError(pub f64);

impl GracePeriod {
    pub fn check(&self) -> Result<(), RatioError> {
        if (0.0..=1.0).contains(&self.ratio) { Ok(()) } else { Err(RatioError(self.ratio)) }
    }
}

impl Default for GracePeriod {
    fn default() -> Self {
        Self { ratio: 0.5, minimum: Duration::from_secs(600), jitter: 0.05 }
    }
}

/// The first certificate of the PEM `chain`, if `key` matches.
pub fn usable_leaf(chain: &[u8], key: &[u8]) -> Option<Certificate> {
    let leaf = Certificate::first_from_pem(chain).ok()?;
    let key = PrivateKey::from_pem(key).ok()?;
    (leaf.public_key_info == key.public_key_info()).then_some(leaf)
}

/// Decides for a certificate with the expected key and names; `roots` is the PEM bundle in the same Secret.
pub fn plan_current(
    leaf: &Certificate,
    roots: &[u8],
    name: &ObjectName,
    authority: &Authority,
    grace: &GracePeriod,
    now: OffsetDateTime,
) -> RenewalAction {
    if !is_signed_with(leaf, authority) {
        return RenewalAction::Issue(IssueReason::SignerChanged);
    }
    let due = due_at(leaf, name, grace);
    // If the signing certificate expires first, a new certificate would not be valid for longer.
    let renewable = authority.expires_at() > leaf.not_after;
    if renewable && now >= due {
        return RenewalAction::Issue(IssueReason::Due);
    }
    let roots = RootBundle::from_pem_lossy(roots);
    if roots.same_as(authority.roots()) {
        RenewalAction::Keep { until: renewable.then_some(due) }
    } else {
        RenewalAction::UpdateRoots
    }
}

/// Whether the current signing key signed `leaf`; a renewed signing certificate keeps its key.
pub fn is_signed_with(leaf: &Certificate, authority: &Authority) -> bool {
    let signer = authority.signer();
    leaf.issuer == signer.subject
        && match (&leaf.authority_key_id, &signer.subject_key_id) {
            (Some(of_leaf), Some(of_signer)) => of_leaf == of_signer,
            // Different keys may have the same name, so without key identifiers the signature decides.
            _ => leaf.is_signed_by(signer),
        }
}

/// Start of the grace period: `max(ratio × lifetime, minimum)` before expiry, and up to `jitter × lifetime` earlier.
/// The jitter is constant for each certificate.
pub fn due_at(leaf: &Certificate, name: &ObjectName, grace: &GracePeriod) -> OffsetDateTime {
    let lifetime = (leaf.not_after - leaf.not_before).as_seconds_f64();
    let before = (lifetime * grace.ratio).max(grace.minimum.as_secs_f64());
    let early = lifetime * grace.jitter * fraction(name, &leaf.serial);
    let issued = leaf.not_before.saturating_add(BACKDATE).min(leaf.not_after);
    let earliest = issued + MIN_AGE.min((leaf.not_after - issued) / 2);
    leaf.not_after.saturating_sub(time::Duration::saturating_seconds_f64(before + early)).max(earliest)
}

/// A uniformly distributed number from 0 to 1, constant for each certificate.
fn fraction(name: &ObjectName, serial: &str) -> f64 {
    let hash = digest(&SHA256, format!("{name}/{serial}").as_bytes());
    let number = hash.as_ref().iter().take(4).fold(0_u32, |number, byte| number << 8 | u32::from(*byte));
    f64::from(number) / f64::from(u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{HOUR, NOW, TestCa, ca_params};

    #[test]
    fn without_key_identifiers_the_signature_identifies_the_signer() {
        // Two keys with the same name.
        let (ca, other) = (TestCa::root(ca_params("root")), TestCa::root(ca_params("root")));
        let mut params = rcgen::CertificateParams::default();
        (params.not_before, params.not_after) = (NOW, NOW + HOUR);
        let leaf = ca.below(params).signer().clone();
        assert_eq!(leaf.authority_key_id, None);
        let is_of = |ca: &TestCa| {
            let (signer, key) = (ca.signer().clone(), ca.key());
            let made = Authority::new(signer, key, Vec::new(), ca.root_bundle(), Vec::new(), NOW);
            is_signed_with(&leaf, &made.unwrap())
        };
        assert!(is_of(&ca) && !is_of(&other));
    }
}
