//! The parsed content of the `istio-ca-secret` Secret, and changes to it.

use std::sync::Arc;

use time::OffsetDateTime;

use super::{RootError, RootOptions, is_due, self_sign};
use crate::authority::{Authority, BACKDATE, CaMaterialError};
use crate::bundle::RootBundle;
use crate::certificate::ParsedCertificate;
use crate::clock;
use crate::key::CaPrivateKey;
use crate::plugged_in::GENERATED_MARKER;
use crate::profile;
use crate::store::RawSecret;

pub const CA_CERT: &str = "ca-cert.pem";
pub const CA_KEY: &str = "ca-key.pem";
pub const CERT_CHAIN: &str = "cert-chain.pem";
pub const KEY: &str = "key.pem";
pub const ROOT_CERT: &str = "root-cert.pem";

/// The next root and its key, in the first phase of a rotation.
const NEXT_CERT: &str = "next-ca-cert.pem";
const NEXT_KEY: &str = "next-ca-key.pem";

/// A root that starts further in the future than this was probably signed under a wrong clock. For
/// a smaller gap, the CA suspects the current time and waits.
const MAX_WAIT_FOR_ROOT: time::Duration = time::Duration::days(365);

/// The parsed Secret of a self-signed root.
///
/// The key matches the certificate; the validity period is not checked.
#[derive(Clone, Debug)]
pub struct RootMaterial {
    pub certificate: ParsedCertificate,
    pub key: Arc<CaPrivateKey>,
    /// `certificate`, followed by the content of `root-cert.pem`: its other versions, and the roots
    /// that Citadel or a restored CA should trust.
    pub roots: RootBundle,
    /// The Secret as it was read. Unknown keys and annotations are preserved.
    pub secret: RawSecret,
}

impl RootMaterial {
    pub fn parse(secret: RawSecret) -> Result<Self, RootError> {
        let refused = |reason| RootError::Refused {
            secret: secret.name.clone(),
            reason,
        };
        let (certificate, key) = pair_in(&secret, CA_CERT, CA_KEY).map_err(refused)?;
        let stored = ParsedCertificate::from_pem(secret.bytes(ROOT_CERT))
            .map_err(|error| refused(CaMaterialError::Certificate(ROOT_CERT, error)))?;

        Ok(Self {
            roots: RootBundle::new(std::iter::once(certificate.clone()).chain(stored)),
            certificate,
            key: Arc::new(key),
            secret,
        })
    }

    /// Returns the root that signs at `now`: `ca-cert.pem`, or another version of it while that one
    /// is not valid.
    fn signer_at(&self, now: OffsetDateTime) -> &ParsedCertificate {
        if self.certificate.is_valid_at(now) {
            return &self.certificate;
        }

        self.versions()
            .filter(|root| root.is_valid_at(now))
            .max_by_key(|root| root.not_after)
            .unwrap_or(&self.certificate)
    }

    fn versions(&self) -> impl Iterator<Item = &ParsedCertificate> {
        self.roots
            .iter()
            .filter(|root| root.is_version_of(&self.certificate))
    }

    /// Builds the authority for `now`, which trusts only the versions of this root.
    pub fn authority(&self, now: OffsetDateTime) -> Result<Authority, RootError> {
        let signer = self.signer_at(now).clone();
        let mut roots = RootBundle::new([signer.clone()]);
        for root in self.versions() {
            // While a stand-in signs, workloads with the right time still need `ca-cert.pem`.
            let is_needed = *root == self.certificate && root.not_before <= now;
            if root.is_valid_at(now) || is_needed {
                roots.insert(root.clone());
            }
        }

        let secret = self.secret.name.clone();
        let key = Arc::clone(&self.key);
        Authority::new(signer, key, Vec::new(), roots, Vec::new(), now).map_err(|reason| {
            match reason {
                CaMaterialError::NotYetValid(start) => RootError::NotYetValid { secret, start },
                reason => RootError::Refused { secret, reason },
            }
        })
    }

    /// Returns the Secret's data keys that have no effect.
    pub fn ignored(&self) -> Vec<String> {
        let known = [
            CA_CERT,
            CA_KEY,
            CERT_CHAIN,
            KEY,
            ROOT_CERT,
            NEXT_CERT,
            NEXT_KEY,
            GENERATED_MARKER,
        ];
        let keys = self.secret.data.keys();
        keys.filter(|key| !known.contains(&key.as_str()))
            .cloned()
            .collect()
    }

    pub fn is_due(&self, options: &RootOptions, now: OffsetDateTime) -> bool {
        is_due(self.signer_at(now), options.grace_percent, now)
    }

    /// Returns whether the root has expired, or starts so late that waiting for it is pointless.
    pub fn is_out_of_date(&self, now: OffsetDateTime) -> bool {
        let root = self.signer_at(now);
        root.not_after < now
            || (clock::is_plausible(now) && root.not_before - now > MAX_WAIT_FOR_ROOT)
    }

    /// Signs a new root with the key, subject and key identifier of the old one, so that
    /// certificates verify against both.
    pub fn renew(&mut self, options: &RootOptions, now: OffsetDateTime) -> Result<(), RootError> {
        let old = &self.certificate;
        let key_id = old.subject_key_id.as_deref();
        let root = self_sign(&self.key, &old.subject, key_id, options, BACKDATE, now)?;

        // A running CA renews its root long before expiry, so an expired root suggests a wrong
        // clock.
        if self.signer_at(now).not_after < now {
            self.add_stand_in(root, now);
        } else {
            // A root is only deleted one renewal after its expiry, so a single clock jump cannot
            // delete it.
            let last_renewal = self.certificate.not_before.min(now);
            self.roots = self.roots.clone().without_expired(last_renewal);
            self.set_certificate(root);
        }
        Ok(())
    }

    /// Adds a root that signs in place of the expired `ca-cert.pem`, which is kept in case the
    /// clock is wrong. Earlier stand-ins are removed once they have expired.
    fn add_stand_in(&mut self, root: ParsedCertificate, now: OffsetDateTime) {
        let is_former_stand_in = |other: &ParsedCertificate| {
            other.is_version_of(&self.certificate)
                && other.not_after > self.certificate.not_after
                && other.not_after < now
        };
        let kept = self.roots.iter().filter(|other| !is_former_stand_in(other));
        self.set_roots(RootBundle::new(kept.cloned().chain([root])));
    }

    /// Returns the Secret as it will be once its next key signs, if it has a next key.
    pub fn next_key(&self) -> Option<Self> {
        let (certificate, key) = pair_in(&self.secret, NEXT_CERT, NEXT_KEY).ok()?;

        let mut next = self.clone();
        next.set_next_key(None);
        next.set(CA_KEY, &key.to_pem());
        next.key = Arc::new(key);
        next.set_certificate(certificate);
        Some(next)
    }

    /// Stores the root and key from `next` as the next pair, or removes that pair if `next` is
    /// `None`.
    pub(crate) fn set_next_key(&mut self, next: Option<&Self>) {
        match next {
            Some(next) => self.set_next_pair(&next.certificate, &next.key),
            None => self
                .secret
                .data
                .retain(|name, _| name != NEXT_CERT && name != NEXT_KEY),
        }
    }

    /// Generates the next key and returns its root, which has the current subject and algorithm
    /// unless the options override them.
    pub(crate) fn generate_next_key(
        &mut self,
        options: &RootOptions,
        now: OffsetDateTime,
    ) -> Result<ParsedCertificate, RootError> {
        let key = CaPrivateKey::generate(options.next.key.unwrap_or(self.key.algorithm()))?;
        let name = match &options.next.organization {
            Some(organization) => profile::organization_name(organization)?,
            None => self.certificate.subject.clone(),
        };

        let root = self_sign(&key, &name, None, options, BACKDATE, now)?;
        self.set_next_pair(&root, &key);
        Ok(root)
    }

    /// Replaces the roots that have other keys with those in `trusted`.
    pub(crate) fn set_other_roots(&mut self, trusted: &RootBundle) {
        let is_own = |root: &&ParsedCertificate| root.has_key_of(&self.certificate);
        let own = self.roots.iter().filter(is_own);
        let others = trusted.iter().filter(|root| !is_own(root));

        // Citadel's Secret has an empty `root-cert.pem`, and is not rewritten unless the roots
        // differ.
        let roots = RootBundle::new(own.chain(others).cloned());
        if !roots.same_as(&self.roots) {
            self.set_roots(roots);
        }
    }

    fn set_next_pair(&mut self, root: &ParsedCertificate, key: &CaPrivateKey) {
        self.set(NEXT_CERT, &root.to_pem());
        self.set(NEXT_KEY, &key.to_pem());
    }

    fn set_certificate(&mut self, root: ParsedCertificate) {
        self.set(CA_CERT, &root.to_pem());
        self.set_roots(RootBundle::new([root.clone()]).union(&self.roots));
        self.certificate = root;
    }

    fn set_roots(&mut self, roots: RootBundle) {
        self.set(ROOT_CERT, &roots.to_pem());
        self.roots = roots;
    }

    fn set(&mut self, key: &str, text: &str) {
        self.secret.data.insert(key.to_owned(), text.into());
    }
}

/// Parses a certificate and its matching private key from two entries of the Secret.
fn pair_in(
    secret: &RawSecret,
    certificate: &'static str,
    key: &'static str,
) -> Result<(ParsedCertificate, CaPrivateKey), CaMaterialError> {
    let certificate = ParsedCertificate::first_from_pem(secret.bytes(certificate))
        .map_err(|error| CaMaterialError::Certificate(certificate, error))?;
    let key = CaPrivateKey::from_pem(secret.bytes(key))
        .map_err(|error| CaMaterialError::Key(key, error))?;
    if certificate.public_key_info != key.public_key_info() {
        return Err(CaMaterialError::KeyMismatch);
    }
    Ok((certificate, key))
}
