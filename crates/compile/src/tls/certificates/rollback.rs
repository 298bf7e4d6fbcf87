//! Remembers the certificates that a name has served, so that it can roll back to them without a
//! hold.
//!
//! The gate compares a candidate with its predecessor. After a wrong certificate has passed, the
//! right one would therefore look like a change of CA.
//!
//! It also remembers which Secrets had a public certificate, because a stand-in hides that.

use std::collections::BTreeMap;
use std::sync::Arc;

use portcullis_base::clock::Timestamp;
use portcullis_base::digests::Fingerprint;
use portcullis_base::names::HostPattern;
use portcullis_base::names::object::ObjectName;
use portcullis_certs::keys::IssuerKind;
use portcullis_certs::map::CertificateBinding;
use serde::{Deserialize, Serialize};

use super::gate::RenewalGate;

/// How many seconds a leaf is remembered.
const DURATION: i64 = 90 * 24 * 3600;
/// How many leaves are remembered for one name.
const MAX_LEAVES: usize = 16;

/// The earlier leaf certificates of each name, oldest first, with the time when each was replaced.
/// The key of a Secret, such as `Secret shop/tls`, has a public leaf that the Secret has lost.
///
/// It is passed between generations, so its format must not change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EarlierLeaves(BTreeMap<String, Vec<(Fingerprint, Timestamp)>>);

impl EarlierLeaves {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    fn contains(&self, name: &HostPattern, leaf: Fingerprint, now: Timestamp) -> bool {
        let mut leaves = self.0.get(&name.to_string()).into_iter().flatten();
        leaves.any(|(known, since)| *known == leaf && now < *since + DURATION)
    }

    fn had_public(&self, secret: &ObjectName, now: Timestamp) -> bool {
        let mut leaves = self.0.get(&secret.as_source()).into_iter().flatten();
        leaves.any(|(_, since)| now < *since + DURATION)
    }
}

impl RenewalGate<'_> {
    /// Returns whether `name` has served the leaf of `next` before.
    pub(super) fn has_served(&self, name: &HostPattern, next: &CertificateBinding) -> bool {
        let leaf = next.certificate.pair.fingerprint;
        self.previous
            .is_some_and(|it| it.earlier_leaves.contains(name, leaf, self.now))
    }

    /// Remembers `old` if a rollback to it from `served` could be held. An ordinary renewal is not
    /// remembered, so it writes no state.
    pub(super) fn remember(
        &self,
        name: &HostPattern,
        old: &CertificateBinding,
        served: &[CertificateBinding],
    ) {
        let pair = &old.certificate.pair;
        let is_like_old = |new: &CertificateBinding| match pair.lineage.origin {
            IssuerKind::Public => new.certificate.pair.algorithm == pair.algorithm,
            _ => new.certificate.pair.lineage == pair.lineage,
        };
        // A deleted certificate is always remembered, because it leaves the history when its grace
        // period ends.
        if old.missing_since.is_none() && served.iter().any(is_like_old) {
            return;
        }

        // A self-signed certificate is a placeholder, which Helm charts regenerate often.
        let is_placeholder = old.is_stand_in || pair.lineage.origin == IssuerKind::SelfSigned;
        if !is_placeholder && self.own_flaw(pair).is_none() {
            let mut replaced = self.replaced.borrow_mut();
            replaced.push((name.to_string(), pair.fingerprint));
        }
    }

    /// Returns whether `next` is not publicly trusted, unlike an earlier certificate in its Secret.
    pub(super) fn has_lost_public_trust(&self, next: &CertificateBinding) -> bool {
        let mut secret = next.certificate.secret.iter();
        secret.any(|secret| self.had_public(secret)) && !self.is_public(&next.certificate.pair)
    }

    fn had_public(&self, secret: &ObjectName) -> bool {
        self.previous
            .is_some_and(|it| it.earlier_leaves.had_public(secret, self.now))
    }

    /// Remembers that the Secret of `old` had a public certificate, unless its current one is
    /// `served`. An ordinary renewal thus writes no state.
    pub(super) fn remember_public_trust(
        &self,
        old: &CertificateBinding,
        served: &[CertificateBinding],
    ) {
        let (pair, Some(secret)) = (&old.certificate.pair, &old.certificate.secret) else {
            return;
        };
        let is_current = |new: &CertificateBinding| {
            new.certificate.secret == old.certificate.secret
                && new.hold.is_none()
                && new.missing_since.is_none()
        };
        if served.iter().any(is_current) || old.is_stand_in || secret.is_issued() {
            return;
        }

        let last_valid = self.now.min(pair.accepted_until);
        if !self.had_public(secret)
            && (pair.lineage.origin == IssuerKind::Public || self.is_public_at(pair, last_valid))
        {
            let mut replaced = self.replaced.borrow_mut();
            replaced.push((secret.as_source(), pair.fingerprint));
        }
    }

    /// Adds the leaves that this compile has replaced, and forgets the old ones.
    pub(crate) fn update_earlier_leaves(&self, earlier: &mut Arc<EarlierLeaves>) {
        let replaced = self.replaced.take();
        if replaced.is_empty() {
            return;
        }

        let EarlierLeaves(by_name) = Arc::make_mut(earlier);
        for (name, leaf) in replaced {
            let leaves = by_name.entry(name).or_default();
            leaves.retain(|(known, _)| *known != leaf);
            leaves.push((leaf, self.now));
            if leaves.len() > MAX_LEAVES {
                leaves.remove(0);
            }
        }
        by_name.retain(|_, leaves| leaves.iter().any(|(_, since)| self.now < *since + DURATION));
    }
}
