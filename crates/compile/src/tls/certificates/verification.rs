//! Verifies a renewal against the trust anchors that verify its predecessor (ADR 69).

use std::cell::RefCell;
use std::hash::Hash;
use std::rc::Rc;

use ahash::HashMap;
use portcullis_base::clock::Timestamp;
use portcullis_base::digests::ChainDigest;
use portcullis_base::names::object::ObjectName;
use portcullis_base::pem;
use portcullis_certs::gate::Flaw;
use portcullis_certs::keys::{IssuerKind, KeyPair, KeyPairWarning};
use portcullis_tls::path::{ChainRefusal, PeerRole, own_chain};
use rustls_pki_types::CertificateDer;

use super::RenewalGate;

type ChainResult = Result<(), ChainRefusal>;
type VerifyMemo<K, V> = RefCell<HashMap<K, V>>;

/// Why a name changes its certificate. A repair may change the CA and the key type.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ChangeCause {
    Replacement,
    /// The name gets its own certificate after a stand-in, which says nothing about what its
    /// clients trust. A change to or from a spare is treated the same way.
    AfterStandIn,
    /// The name has served the next certificate before.
    Rollback,
}

/// Caches verification results for one compile, because thousands of hosts can share a chain.
#[derive(Default)]
pub(super) struct VerificationCache {
    is_public: VerifyMemo<(ChainDigest, Timestamp), bool>,
    is_for_cdn: VerifyMemo<ChainDigest, bool>,
    in_itself: VerifyMemo<ChainDigest, ChainResult>,
    against_ca: VerifyMemo<(ChainDigest, ObjectName), Option<ChainResult>>,
    issuer_keys: VerifyMemo<(ChainDigest, ObjectName), Rc<[String]>>,
}

impl RenewalGate<'_> {
    /// Returns why clients that can verify `previous` would reject `next`, which is from `secret`.
    pub(super) fn verify(
        &self,
        previous: &KeyPair,
        secret: &ObjectName,
        next: &KeyPair,
        cause: ChangeCause,
    ) -> Option<Flaw> {
        // An unchanged chain loses no client, and all clients trust a public one.
        if previous.digest == next.digest || self.is_public(next) {
            return None;
        }

        // No name loses public trust without consent. The exception is a name that only borrowed
        // that trust, and now gets a certificate from its own CA. Only the CDN connects to an origin
        // certificate, and it trusts its own CA.
        let is_from_own_ca =
            cause == ChangeCause::AfterStandIn && next.lineage.origin != IssuerKind::SelfSigned;
        let loses_public_trust = self.settings.keep_public_trust
            && !is_from_own_ca
            && self.is_public(previous)
            && !self.is_for_cdn(next);
        let lost_trust = loses_public_trust.then_some(Flaw::PublicTrustLost);

        // Otherwise, a rollback only needs a chain that is valid in itself. It ignores the current
        // `ca.crt`, which may have come with the certificate that is being reverted.
        if cause == ChangeCause::Rollback && self.defect_in_itself(next).is_none() {
            return lost_trust;
        }

        // Keeping the predecessor only helps if clients accept it. They reject one with an inherent
        // flaw, such as a staging CA, and a self-signed one that precedes a CA's certificate is
        // only a placeholder.
        let is_placeholder = Flaw::inherent(previous).is_some()
            || previous.lineage.origin == IssuerKind::SelfSigned
                && next.lineage.origin != IssuerKind::SelfSigned;
        if self.defect(secret, next).is_some() && !is_placeholder && self.verifies(secret, previous)
        {
            return Some(Flaw::InvalidChain);
        }

        // A `ca.crt` may be meant for client certificates. It counts as the issuer only if it
        // verifies the predecessor. It is often a leftover, which says nothing against a chain that
        // has its own root.
        let is_within_ca = |pair| self.against_ca(secret, pair) == Some(Ok(()));
        let has_own_root =
            next.lineage.is_complete && next.lineage.origin != IssuerKind::SelfSigned;
        let leaves_ca = !has_own_root && !is_within_ca(next) && is_within_ca(previous);

        // `is_rollback` means that `next` undoes a change that caused a warning, so it returns to a
        // CA that clients accepted before.
        if leaves_ca && !self.is_rollback(previous, next) && !self.is_for_cdn(next) {
            return Some(Flaw::OutsideOwnCa);
        }
        lost_trust
    }

    /// Returns whether nothing explains a change that [looks like an accident](Flaw::looks_like_accident).
    /// `next` is from `secret`, and `was_public` describes its predecessor.
    pub(super) fn is_accident(
        &self,
        flaw: Flaw,
        was_public: bool,
        secret: &ObjectName,
        next: &KeyPair,
    ) -> bool {
        // The operator allows any private certificate after a public one.
        if was_public && !self.settings.keep_public_trust {
            return false;
        }

        // A root may sign leaves itself, as the local CA does.
        let is_whole_chain = flaw == Flaw::UnknownIssuer
            && (secret.is_issued()
                || self.against_ca(secret, next) == Some(Ok(()))
                || self.is_for_cdn(next));
        flaw.looks_like_accident() && !is_whole_chain && !self.is_public(next)
    }

    /// Returns whether the chain reaches no root although it came with additional certificates.
    /// Those were meant to complete it, like last year's bundle after the CA has changed its
    /// intermediate.
    pub(super) fn has_wrong_bundle(&self, pair: &KeyPair, cause: ChangeCause) -> bool {
        let is_cut_short = match cause {
            ChangeCause::Replacement => !pair.lineage.is_complete,
            // A different CA is expected here, so a missing root proves nothing.
            ChangeCause::AfterStandIn => pair.lineage.is_bare(),
            ChangeCause::Rollback => false,
        };
        let mut warnings = pair.warnings.iter();
        is_cut_short
            && warnings.any(|it| matches!(it, KeyPairWarning::UnrelatedCertificate { .. }))
            && !self.is_public(pair)
            && !self.is_for_cdn(pair)
    }

    /// Returns whether the workload CA has moved to another of its published roots, which it
    /// distributes before signing with them. A CA that was reset no longer has the previous root.
    pub(super) fn is_workload_ca_rotation(
        &self,
        previous: &KeyPair,
        secret: &ObjectName,
        next: &KeyPair,
    ) -> bool {
        let is_within_ca = |pair| self.against_ca(secret, pair) == Some(Ok(()));
        self.store
            .secret(secret)
            .is_some_and(|secret| secret.is_from_workload_ca())
            && is_within_ca(previous)
            && is_within_ca(next)
    }

    /// Returns whether clients that trust the chain's root accept it.
    pub(super) fn verifies(&self, secret: &ObjectName, pair: &KeyPair) -> bool {
        self.is_public(pair) || self.defect(secret, pair).is_none()
    }

    /// Returns what is wrong with a chain, other than an unknown root.
    pub(super) fn defect(&self, secret: &ObjectName, pair: &KeyPair) -> Option<ChainRefusal> {
        match self.against_ca(secret, pair) {
            Some(Ok(())) => None,
            // An accepted issuer takes the place of `ca.crt`, which may be out of date.
            Some(Err(refusal))
                if !refusal.error.is_unknown_authority() && !self.accepts_issuer(secret, pair) =>
            {
                Some(refusal)
            }
            _ => self.defect_in_itself(pair),
        }
    }

    fn defect_in_itself(&self, pair: &KeyPair) -> Option<ChainRefusal> {
        let verify = || own_chain::verify_in_itself(pair, PeerRole::Server, self.now);
        cached(&self.verified.in_itself, pair.digest, verify).err()
    }

    pub(super) fn is_for_cdn(&self, pair: &KeyPair) -> bool {
        cached(&self.verified.is_for_cdn, pair.digest, || pair.is_for_cdn())
    }

    pub fn is_public(&self, pair: &KeyPair) -> bool {
        self.is_public_at(pair, self.now)
    }

    pub(super) fn is_public_at(&self, pair: &KeyPair, time: Timestamp) -> bool {
        let roots = self.previous.and_then(|it| it.public_roots.as_deref());
        cached(
            &self.verified.is_public,
            (pair.digest, time),
            || match roots {
                Some(roots) => own_chain::verify_against(pair, roots, time).is_ok(),
                None => own_chain::is_public(pair, time),
            },
        )
    }

    /// Verifies `pair` against the `ca.crt` in `secret`. Returns `None` if there is no readable
    /// `ca.crt`.
    fn against_ca(&self, secret: &ObjectName, pair: &KeyPair) -> Option<ChainResult> {
        let key = (pair.digest, secret.clone());
        cached(&self.verified.against_ca, key, || {
            let authorities = self.ca_certificates(secret)?;
            Some(own_chain::verify_against(pair, &authorities, self.now))
        })
    }

    /// Returns the keys by which the operator can accept the issuer of `pair`. The topmost comes
    /// last.
    pub(super) fn issuer_keys(&self, secret: &ObjectName, pair: &KeyPair) -> Rc<[String]> {
        let key = (pair.digest, secret.clone());
        cached(&self.verified.issuer_keys, key, || {
            let authorities = self.ca_certificates(secret).unwrap_or_default();
            own_chain::issuer_keys(pair, &authorities, self.now).into()
        })
    }

    fn ca_certificates(&self, secret: &ObjectName) -> Option<Vec<CertificateDer<'static>>> {
        let bundle = self.store.secret(secret)?.client_ca.as_ref()?;
        pem::parse_saved_file(bundle.certificates()).ok()
    }
}

#[cfg(test)]
thread_local! {
    /// How many results were not in a cache.
    pub(crate) static VERIFICATIONS: std::cell::Cell<usize> = const { std::cell::Cell::new(0) };
}

fn cached<K: Eq + Hash, V: Clone>(
    cache: &VerifyMemo<K, V>,
    key: K,
    compute: impl FnOnce() -> V,
) -> V {
    #[cfg(test)]
    if !cache.borrow().contains_key(&key) {
        VERIFICATIONS.set(VERIFICATIONS.get() + 1);
    }

    cache
        .borrow_mut()
        .entry(key)
        .or_insert_with(compute)
        .clone()
}
