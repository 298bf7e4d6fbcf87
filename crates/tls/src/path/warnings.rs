//! Warnings about a bundle, which an operator can see before any peer connects.

use portcullis_base::clock::Timestamp;

use super::bundle::BundleCertificate;
use super::search::PathSearch;
use super::{ChainError, ChainRefusal, PeerRole, RevocationList, Trust};

/// The maximum number of certificates examined in one bundle. A longer bundle is a list of public
/// roots, and has only anchors.
const MAX_EXAMINED: usize = 64;

/// A property of a bundle that may surprise its operator. Each string describes a certificate.
#[derive(Debug, PartialEq, Eq)]
pub enum BundleWarning {
    /// The certificate is not a CA, so it vouches only for itself.
    Pinned(String),
    /// No certificate that this CA issues can be valid.
    Unusable(String, ChainRefusal),
    /// The name or policy constraints of this CA's issuer apply to its certificates too.
    Constrained(String),
    /// Lists are required, but none covers this intermediate, so its own revocation would go
    /// unnoticed.
    Unlisted(String),
    /// The issuer of a list, and why it is not used.
    UnusedList(String, &'static str),
    /// All lists from this issuer apply only to certificates that name their distribution point.
    ScopedLists(String),
}

impl Trust {
    /// Returns the warnings about the bundle and its lists. An expired certificate or list causes
    /// no warning itself, except for the CAs below it.
    pub fn findings(&self, purpose: PeerRole, now: Timestamp) -> Vec<BundleWarning> {
        let current = self
            .bundle
            .iter()
            .filter(|trusted| trusted.certificate.check_time(now).is_ok())
            .take(MAX_EXAMINED);
        let certificate_warnings =
            current.flat_map(|trusted| self.warnings_for(trusted, purpose, now));
        let lists = self.lists.iter().take(MAX_EXAMINED);
        let mut found: Vec<_> = certificate_warnings
            .chain(lists.filter_map(|list| self.list_warning(list, now)))
            .collect();
        found.dedup();
        found
    }

    fn list_warning(&self, list: &RevocationList, now: Timestamp) -> Option<BundleWarning> {
        let issuer = || list.issuer_text.clone();
        if let Some(fault) = list.fault_in(&self.bundle) {
            return Some(BundleWarning::UnusedList(issuer(), fault));
        }

        // The remaining warnings are about clients that no list covers. That only matters if lists
        // are required, and a delta list never covers any.
        if !self.needs_current_lists() || list.is_delta {
            return None;
        }

        // Another complete list of the same issuer can make up for this one.
        let mut siblings = self
            .lists
            .iter()
            .filter(|other| other.issuer == list.issuer && !other.is_delta);
        if !siblings.clone().any(|other| other.has_started(now)) {
            return Some(BundleWarning::UnusedList(
                issuer(),
                "it starts in the future",
            ));
        }
        if siblings.all(|other| other.has_point()) {
            return Some(BundleWarning::ScopedLists(issuer()));
        }
        None
    }

    /// Finds the reasons why a certificate in the bundle may not work as its operator expects.
    fn warnings_for(
        &self,
        trusted: &BundleCertificate,
        purpose: PeerRole,
        now: Timestamp,
    ) -> Vec<BundleWarning> {
        let certificate = &trusted.certificate;
        let name = || trusted.certificate.describe();

        // A certificate that cannot issue others is only accepted as the peer's own certificate,
        // which is called pinned. An old root without basic constraints is not marked as a CA, but
        // may still issue.
        if !certificate.is_ca() && !certificate.may_sign_certificates(trusted.is_anchor()) {
            return vec![BundleWarning::Pinned(name())];
        }

        // Paths can end at the anchor, so the problems of its cross-signed copy do not matter.
        if self.is_cross_signed_anchor(trusted) {
            return Vec::new();
        }

        // A search that ran out of its budget has not shown that there is no valid path.
        if let Err(refusal) = PathSearch::new(self, &[], purpose, now).validate_authority(trusted)
            && refusal.error != ChainError::TooComplex
        {
            return vec![BundleWarning::Unusable(name(), refusal)];
        }

        // The remaining warnings are about an issuer, which an anchor does not have.
        if trusted.is_anchor() {
            return Vec::new();
        }

        let mut warnings = Vec::new();

        // The issuer's name or policy constraints also apply to this intermediate's leaves,
        // although the operator has listed it as trusted.
        if self.is_constrained(trusted) {
            warnings.push(BundleWarning::Constrained(name()));
        }
        let is_listed = self
            .lists
            .iter()
            .any(|list| list.issuer == certificate.issuer && list.covers(certificate));
        // This warns that the intermediate's own revocation would go unnoticed. If lists are
        // required and there is none at all, no download has succeeded yet, which is no reason to
        // warn.
        if self.needs_lists && !self.lists.is_empty() && !is_listed {
            warnings.push(BundleWarning::Unlisted(name()));
        }
        warnings
    }

    /// Whether `trusted` is an intermediate with the name and the key of an anchor.
    fn is_cross_signed_anchor(&self, trusted: &BundleCertificate) -> bool {
        let certificate = &trusted.certificate;
        let mut named = self.bundle.named(&certificate.subject);
        !trusted.is_anchor()
            && named.any(|other| other.is_anchor() && other.certificate.key == certificate.key)
    }

    /// Whether the leaves of `intermediate` need a policy, or names that its issuer permits.
    fn is_constrained(&self, intermediate: &BundleCertificate) -> bool {
        // The policies of an anchor do not count, but its name constraints do.
        let requires_policy = |ca: &BundleCertificate| {
            let policies = &ca.certificate.extensions.policies;
            !ca.is_anchor() && policies.require_explicit.is_some()
        };
        requires_policy(intermediate)
            || self.bundle.issuers(intermediate).any(|issuer| {
                issuer.certificate.extensions.constraints.is_some() || requires_policy(issuer)
            })
    }
}
