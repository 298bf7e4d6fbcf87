//! What an operator should know about a bundle before any peer connects.

use super::bundle::Trusted;
use super::search::Search;
use super::{ChainError, Purpose, Refusal, RevocationList, Trust};

/// Certificates of one bundle that are examined. A longer one is public, and has only anchors.
const MAX_EXAMINED: usize = 64;

/// Each string describes a certificate.
#[derive(Debug, PartialEq, Eq)]
pub enum Finding {
    /// It is no CA, so it vouches only for itself.
    Pinned(String),
    /// No certificate of this CA is valid.
    Unusable(String, Refusal),
    /// The constraints of its issuer on names or policies apply to its certificates too.
    Constrained(String),
    /// Lists are required, but none covers this intermediate, so its own revocation would go unnoticed.
    Unlisted(String),
    /// The issuer of a list, and why it is not used.
    UnusedList(String, &'static str),
    /// All lists of this issuer are only for certificates that name their distribution point.
    ScopedLists(String),
}

impl Trust {
    /// `now` is in Unix seconds. The expiry of a certificate or list is no finding, except for the CAs below it.
    pub fn findings(&self, purpose: Purpose, now: u64) -> Vec<Finding> {
        let current = self
            .bundle
            .iter()
            .filter(|it| it.certificate.check_time(now).is_ok())
            .take(MAX_EXAMINED);
        let of_certificates = current.flat_map(|it| self.findings_about(it, purpose, now));
        let lists = self.lists.iter().take(MAX_EXAMINED);
        let mut found: Vec<_> = of_certificates
            .chain(lists.filter_map(|it| self.finding_about_list(it, now)))
            .collect();
        found.dedup();
        found
    }

    fn finding_about_list(&self, list: &RevocationList, now: u64) -> Option<Finding> {
        let issuer = || list.issuer_text.clone();
        let of_issuer = || {
            self.lists
                .iter()
                .filter(|it| it.issuer == list.issuer && !it.is_delta)
        };
        match list.fault_in(&self.bundle) {
            Some(fault) => Some(Finding::UnusedList(issuer(), fault)),
            None if !self.needs_lists || list.is_delta => None,
            None if !of_issuer().any(|it| it.has_started(now)) => {
                Some(Finding::UnusedList(issuer(), "it starts in the future"))
            }
            None => of_issuer()
                .all(|it| it.has_point())
                .then(|| Finding::ScopedLists(issuer())),
        }
    }

    fn findings_about(&self, trusted: &Trusted, purpose: Purpose, now: u64) -> Vec<Finding> {
        let certificate = &trusted.certificate;
        let name = || trusted.certificate.describe();
        if !certificate.is_ca() && !certificate.may_sign_certificates(trusted.is_anchor()) {
            return vec![Finding::Pinned(name())];
        }
        let has_twin = || {
            self.bundle
                .named(&certificate.subject)
                .any(|it| it.is_anchor() && it.certificate.key == certificate.key)
        };
        if !trusted.is_anchor() && has_twin() {
            return Vec::new();
        }
        match Search::new(self, &[], purpose, now).of_authority(trusted) {
            Err(refusal) if refusal.error != ChainError::TooComplex => {
                return vec![Finding::Unusable(name(), refusal)];
            }
            _ if trusted.is_anchor() => return Vec::new(),
            _ => {}
        }
        let constrains = |issuer: &Trusted| {
            let extensions = &issuer.certificate.extensions;
            extensions.constraints.is_some()
                || !issuer.is_anchor() && extensions.policies.require_explicit.is_some()
        };
        let is_constrained = self.bundle.issuers(trusted).any(constrains)
            || certificate.extensions.policies.require_explicit.is_some();
        let is_listed = self
            .lists
            .iter()
            .any(|list| list.issuer == certificate.issuer && list.covers(certificate));
        let constrained = is_constrained.then(|| Finding::Constrained(name()));
        let unlisted = (self.needs_lists && !self.lists.is_empty() && !is_listed)
            .then(|| Finding::Unlisted(name()));
        constrained.into_iter().chain(unlisted).collect()
    }
}
