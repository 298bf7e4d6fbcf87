//! Verifies a renewal against the trust under which its predecessor verifies (ADR 98).

use std::cell::RefCell;
use std::hash::Hash;

use ahash::HashMap;
use portcullis_base::digests::ChainDigest;
use portcullis_base::names::object::ObjectName;
use portcullis_base::pem;
use portcullis_certs::gate::Flaw;
use portcullis_certs::keys::{KeyPair, Origin};
use portcullis_certs::map::Binding;
use portcullis_tls::path::{ChainRefusal, own_chain};

use super::RenewalGate;

type Verdict = Result<(), ChainRefusal>;
type Cache<K, V> = RefCell<HashMap<K, V>>;

/// The results of one compile, because thousands of hosts can share a chain.
#[derive(Default)]
pub(super) struct Verified {
    is_public: Cache<ChainDigest, bool>,
    is_for_cdn: Cache<ChainDigest, bool>,
    in_itself: Cache<ChainDigest, Verdict>,
    against_ca: Cache<(ChainDigest, ObjectName), Option<Verdict>>,
}

impl RenewalGate<'_> {
    /// Why clients that verify one of `serving` would reject `next`, which is from `secret`.
    pub(super) fn verify(
        &self,
        serving: &[Binding],
        secret: &ObjectName,
        next: &KeyPair,
    ) -> Option<Flaw> {
        let before: Vec<_> = serving.iter().map(|old| &*old.certificate.pair).collect();
        let is_served = before.iter().any(|old| old.digest == next.digest);
        if is_served || self.accepts(secret, next) || self.is_public(next) {
            return None;
        }

        // A hold only helps if clients accept the predecessor.
        let works = |old: &&KeyPair| {
            let is_placeholder = Flaw::inherent(old).is_some()
                || old.lineage.origin == Origin::SelfSigned
                    && next.lineage.origin != Origin::SelfSigned;
            !is_placeholder && (self.is_public(old) || self.defect(secret, old).is_none())
        };
        if self.defect(secret, next).is_some() && before.iter().any(works) {
            return Some(Flaw::InvalidChain);
        }

        // A `ca.crt` may be that of clients. Only the predecessor shows that it names the issuer.
        let is_within_ca = |pair: &&KeyPair| self.against_ca(secret, pair) == Some(Ok(()));
        let flaw = if !is_within_ca(&next) && before.iter().any(is_within_ca) {
            Flaw::OutsideOwnCa
        } else if self.settings.keep_public_trust && before.iter().any(|old| self.is_public(old)) {
            Flaw::PublicTrustLost
        } else {
            return None;
        };
        (!self.is_for_cdn(next)).then_some(flaw)
    }

    /// What is wrong with a chain, other than that its root is unknown.
    pub(super) fn defect(&self, secret: &ObjectName, pair: &KeyPair) -> Option<ChainRefusal> {
        match self.against_ca(secret, pair) {
            Some(Ok(())) => None,
            Some(Err(refusal)) if !refusal.error.is_unknown_authority() => Some(refusal),
            _ => cached(&self.verified.in_itself, pair.digest, || {
                own_chain::verify_in_itself(pair, self.now)
            })
            .err(),
        }
    }

    pub(super) fn is_for_cdn(&self, pair: &KeyPair) -> bool {
        cached(&self.verified.is_for_cdn, pair.digest, || pair.is_for_cdn())
    }

    fn is_public(&self, pair: &KeyPair) -> bool {
        let roots = self.previous.and_then(|it| it.public_roots.as_deref());
        cached(&self.verified.is_public, pair.digest, || match roots {
            Some(roots) => own_chain::verify_against(pair, roots, self.now).is_ok(),
            None => own_chain::is_public(pair, self.now),
        })
    }

    /// `None` if `secret` has no readable `ca.crt`.
    fn against_ca(&self, secret: &ObjectName, pair: &KeyPair) -> Option<Verdict> {
        let bundle = self.store.secret(secret)?.client_ca.as_ref()?;
        cached(
            &self.verified.against_ca,
            (pair.digest, secret.clone()),
            || {
                let authorities = pem::parse_saved_file(bundle.certificates()).ok()?;
                Some(own_chain::verify_against(pair, &authorities, self.now))
            },
        )
    }
}

fn cached<K: Eq + Hash, V: Clone>(cache: &Cache<K, V>, key: K, compute: impl FnOnce() -> V) -> V {
    cache
        .borrow_mut()
        .entry(key)
        .or_insert_with(compute)
        .clone()
}
