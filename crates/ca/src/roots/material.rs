//! Parsed content of the Secret `istio-ca-secret`, and its changes by rotation.

use std::sync::Arc;
use std::time::Duration;

use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use super::{RootError, RootOptions, SelfSignedRoot};
use crate::authority::{Authority, CaMaterialError};
use crate::bundle::{Edition, RootBundle};
use crate::certificate::ParsedCertificate;
use crate::key::PrivateKey;
use crate::plugged_in::GENERATED_MARKER;
use crate::pod_certificates::timestamp;
use crate::store::RawSecret;

pub const CA_CERT: &str = "ca-cert.pem";
pub const CA_KEY: &str = "ca-key.pem";
pub const CERT_CHAIN: &str = "cert-chain.pem";
pub const KEY: &str = "key.pem";
pub const ROOT_CERT: &str = "root-cert.pem";

/// Next root and key, in the trust phase only.
const NEXT_CERT: &str = "next-ca-cert.pem";
const NEXT_KEY: &str = "next-ca-key.pem";

const PHASE: &str = "ca.portcullis.dev/rollover-phase";
const TRUST_PHASE: &str = "trust";
const SIGN_PHASE: &str = "sign";
const SINCE: &str = "ca.portcullis.dev/rollover-since";
/// The annotation with the digest of the replaced key, in the sign phase only.
const OLD_KEY: &str = "ca.portcullis.dev/rollover-old-key";
/// The annotation with the longest TTL that a CSR service has allowed, in seconds.
const MAX_WORKLOAD_TTL: &str = "ca.portcullis.dev/longest-life";
/// The annotation with the fingerprints of the roots from `ca trust`, separated by spaces.
const FOREIGN_ROOTS: &str = "ca.portcullis.dev/foreign-roots";

/// Phases of a CA key replacement; see [`super::rollover`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RolloverState {
    /// No replacement in progress.
    Steady,
    /// The old key signs; the next root is distributed as trusted.
    Trust {
        since: OffsetDateTime,
        next: Box<ParsedCertificate>,
    },
    /// The new key signs; the old root is still trusted.
    Sign { since: OffsetDateTime },
}

/// The parsed Secret of a self-signed root.
///
/// The key matches the certificate; the validity period is not checked.
#[derive(Debug)]
pub struct RootMaterial {
    pub certificate: ParsedCertificate,
    pub key: PrivateKey,
    /// The signing root first, then old and next ones.
    pub roots: RootBundle,
    pub rollover: RolloverState,
    /// As read; unknown keys and annotations are preserved.
    pub secret: RawSecret,
}

impl RootMaterial {
    pub fn from_secret(secret: RawSecret) -> Result<Self, CaMaterialError> {
        let (certificate, key) = pair_in(&secret, CA_CERT, CA_KEY)?;
        let stored = ParsedCertificate::from_pem(secret.bytes(ROOT_CERT))
            .map_err(|error| CaMaterialError::Certificate(ROOT_CERT, error))?;
        let roots = RootBundle::new(std::iter::once(certificate.clone()).chain(stored));
        let rollover = rollover_state(&secret)?;
        Ok(Self {
            certificate,
            key,
            roots,
            rollover,
            secret,
        })
    }

    /// The root that signs at `now`: `ca-cert.pem`, or another version of it while that is not
    /// valid.
    pub(super) fn signer_at(&self, now: OffsetDateTime) -> &ParsedCertificate {
        if self.certificate.is_valid_at(now) {
            return &self.certificate;
        }

        self.roots
            .iter()
            .filter(|root| root.is_version_of(&self.certificate) && root.is_valid_at(now))
            .max_by_key(|root| root.not_after)
            .unwrap_or(&self.certificate)
    }

    /// The stored and configured roots that workloads get at `now`, the signing one first.
    pub(super) fn trusted_at(&self, options: &RootOptions, now: OffsetDateTime) -> RootBundle {
        let mut trusted = RootBundle::new([self.signer_at(now).clone()]);
        for root in self.roots.iter().chain(options.extra_roots.iter()) {
            // While a stand-in signs, workloads with the right time still need `ca-cert.pem`.
            let has_ended = root.not_after < now && *root != self.certificate;
            let is_from_future = root.not_before > now && root.is_version_of(&self.certificate);
            if !has_ended && !is_from_future {
                trusted.insert(root.clone());
            }
        }
        trusted
    }

    /// Builds the authority for the time `now`.
    pub fn into_self_signed(
        self,
        options: &RootOptions,
        now: OffsetDateTime,
    ) -> Result<SelfSignedRoot, RootError> {
        let refused = |reason| {
            let secret = options.secret_name();
            match reason {
                CaMaterialError::NotYetValid(start) => RootError::NotYetValid { secret, start },
                reason => RootError::Refused { secret, reason },
            }
        };
        let key = PrivateKey::from_pem(self.secret.bytes(CA_KEY))
            .map_err(|error| refused(CaMaterialError::Key(CA_KEY, error)))?;

        let authority = Authority::new(
            self.signer_at(now).clone(),
            key,
            Vec::new(),
            self.trusted_at(options, now),
            Vec::new(),
            now,
        )
        .map_err(refused)?
        .with_root_secret(self.secret.name.clone(), self.edition())
        .with_retiring(self.retiring_roots().without(&options.extra_roots));

        Ok(SelfSignedRoot {
            authority: Arc::new(authority),
            rollover: self.rollover.clone(),
            material: self,
        })
    }

    pub(crate) fn edition(&self) -> Edition {
        Edition::of(&self.certificate, &self.roots)
    }

    /// The keys of the Secret that have no effect.
    pub fn ignored(&self) -> Vec<&str> {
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
        self.secret
            .data
            .keys()
            .map(String::as_str)
            .filter(|key| !known.contains(key))
            .collect()
    }

    /// Adds a root that signs in place of the expired `ca-cert.pem`, which stays for the case that
    /// the clock is wrong. Earlier stand-ins are removed once they have expired.
    pub(super) fn add_stand_in(&mut self, root: ParsedCertificate, now: OffsetDateTime) {
        let is_former_stand_in = |other: &ParsedCertificate| {
            other.is_version_of(&self.certificate)
                && other.not_after > self.certificate.not_after
                && other.not_after < now
        };
        let kept = self.roots.iter().filter(|other| !is_former_stand_in(other));
        self.set_roots(RootBundle::new(kept.cloned().chain([root])));
    }

    /// `key` is `None` if the key stays the same.
    pub(super) fn set_signer(
        &mut self,
        root: ParsedCertificate,
        key: Option<&PrivateKey>,
        now: OffsetDateTime,
    ) {
        // A root is deleted one renewal after its expiry, which a single jump cannot reach.
        let last_renewal = self.certificate.not_before.min(now);
        let previous = self.roots.clone().without_expired(last_renewal);

        self.certificate = root.clone();
        self.set(CA_CERT, root.to_pem());
        if let Some(key) = key {
            self.set(CA_KEY, key.to_pem().to_string());
        }
        self.set_roots(RootBundle::new(
            std::iter::once(root).chain(previous.iter().cloned()),
        ));
    }

    /// The highest maximum TTL that a CSR service had so far.
    pub fn max_workload_ttl(&self) -> Option<Duration> {
        let seconds = self
            .secret
            .annotations
            .get(MAX_WORKLOAD_TTL)?
            .parse()
            .ok()?;
        Some(Duration::from_secs(seconds))
    }

    /// Stores `lifetime` if it is higher than the stored value; returns whether it is.
    pub(super) fn record_max_workload_ttl(&mut self, lifetime: Option<Duration>) -> bool {
        let Some(lifetime) = lifetime else {
            return false;
        };
        if self
            .max_workload_ttl()
            .is_some_and(|recorded| recorded >= lifetime)
        {
            return false;
        }

        self.secret
            .annotations
            .insert(MAX_WORKLOAD_TTL.to_owned(), lifetime.as_secs().to_string());
        true
    }

    pub(crate) fn set_roots(&mut self, roots: RootBundle) {
        self.set(ROOT_CERT, roots.to_pem());
        self.roots = roots;
    }

    /// Adds and removes roots of other CAs. The added ones outlast a replacement of the key.
    pub(super) fn change_foreign_roots(&mut self, added: &RootBundle, removed: &RootBundle) {
        let mut foreign = self.foreign_roots().without(removed);
        for root in added.iter() {
            // A bundle often has the CA's own roots too, and those must still retire.
            if !self.needs_key_of(root) && !self.may_have_old_key(root) {
                foreign.insert(root.clone());
            }
        }
        self.set_roots(self.roots.without(removed).union(added));

        let fingerprints: Vec<_> = foreign
            .iter()
            .map(|root| root.fingerprint().to_string())
            .collect();
        let annotations = &mut self.secret.annotations;
        if fingerprints.is_empty() {
            annotations.remove(FOREIGN_ROOTS);
        } else {
            annotations.insert(FOREIGN_ROOTS.to_owned(), fingerprints.join(" "));
        }
    }

    fn foreign_roots(&self) -> RootBundle {
        let Some(fingerprints) = self.secret.annotations.get(FOREIGN_ROOTS) else {
            return RootBundle::default();
        };
        let listed = self
            .roots
            .iter()
            .filter(|root| fingerprints.contains(&root.fingerprint().to_string()));
        RootBundle::new(listed.cloned())
    }

    fn may_have_old_key(&self, root: &ParsedCertificate) -> bool {
        let RolloverState::Sign { .. } = self.rollover else {
            return false;
        };
        match self.secret.annotations.get(OLD_KEY) {
            Some(digest) => *digest == root.key_digest(),
            // An earlier release started this phase. Keeping the old key by mistake would undo the
            // replacement, so every root counts as old.
            None => true,
        }
    }

    /// Whether `root` has the key that signs now, or the one that signs next.
    pub fn needs_key_of(&self, root: &ParsedCertificate) -> bool {
        if let RolloverState::Trust { next, .. } = &self.rollover
            && next.public_key_info == root.public_key_info
        {
            return true;
        }
        self.certificate.public_key_info == root.public_key_info
    }

    /// Adds `next` to the trusted roots, and stores its key for the sign phase.
    pub(super) fn enter_trust_phase(
        &mut self,
        next: &ParsedCertificate,
        key: &PrivateKey,
        now: OffsetDateTime,
    ) {
        self.set(NEXT_CERT, next.to_pem());
        self.set(NEXT_KEY, key.to_pem().to_string());

        let mut roots = self.roots.clone();
        roots.insert(next.clone());
        self.set_roots(roots);
        self.set_phase(TRUST_PHASE, now);
    }

    /// Makes the next root the signer. The old key is overwritten, but its roots stay trusted.
    pub(super) fn enter_sign_phase(&mut self, now: OffsetDateTime) -> Result<(), CaMaterialError> {
        let (next, key) = pair_in(&self.secret, NEXT_CERT, NEXT_KEY)?;
        self.secret.data.remove(NEXT_CERT);
        self.secret.data.remove(NEXT_KEY);

        let old_key = self.certificate.key_digest();
        self.secret.annotations.insert(OLD_KEY.to_owned(), old_key);
        self.set_signer(next, Some(&key), now);
        self.set_phase(SIGN_PHASE, now);
        Ok(())
    }

    /// The roots that the last phase of the current replacement removes.
    ///
    /// That includes those of unknown origin, which can be former roots of this CA.
    pub fn roots_to_drop(&self) -> RootBundle {
        let new_root = match &self.rollover {
            RolloverState::Steady => return RootBundle::default(),
            RolloverState::Trust { next, .. } => next,
            RolloverState::Sign { .. } => &self.certificate,
        };

        let others = self
            .roots
            .iter()
            .filter(|root| root.public_key_info != new_root.public_key_info);
        RootBundle::new(others.cloned()).without(&self.foreign_roots())
    }

    /// The roots to drop, once the new key signs.
    fn retiring_roots(&self) -> RootBundle {
        match self.rollover {
            RolloverState::Sign { .. } => self.roots_to_drop(),
            RolloverState::Steady | RolloverState::Trust { .. } => RootBundle::default(),
        }
    }

    /// Completes the replacement: the roots of the signing key and the foreign ones stay trusted.
    pub(super) fn drop_old_roots(&mut self) {
        self.set_roots(self.roots.without(&self.retiring_roots()));

        self.secret.annotations.remove(PHASE);
        self.secret.annotations.remove(SINCE);
        self.secret.annotations.remove(OLD_KEY);
    }

    fn set_phase(&mut self, phase: &str, now: OffsetDateTime) {
        let annotations = &mut self.secret.annotations;
        annotations.insert(PHASE.to_owned(), phase.to_owned());
        annotations.insert(SINCE.to_owned(), timestamp(now));
    }

    fn set(&mut self, key: &str, text: String) {
        self.secret.data.insert(key.to_owned(), text.into());
    }
}

fn rollover_state(secret: &RawSecret) -> Result<RolloverState, CaMaterialError> {
    let since = || {
        let text = secret.annotations.get(SINCE).map_or("", String::as_str);
        OffsetDateTime::parse(text, &Rfc3339).map_err(|_| CaMaterialError::Rollover(SINCE))
    };
    match secret.annotations.get(PHASE).map(String::as_str) {
        None => Ok(RolloverState::Steady),
        Some(TRUST_PHASE) => Ok(RolloverState::Trust {
            since: since()?,
            next: Box::new(pair_in(secret, NEXT_CERT, NEXT_KEY)?.0),
        }),
        Some(SIGN_PHASE) => Ok(RolloverState::Sign { since: since()? }),
        Some(_) => Err(CaMaterialError::Rollover(PHASE)),
    }
}

/// Parses a certificate and its matching private key from two entries of the Secret.
fn pair_in(
    secret: &RawSecret,
    certificate: &'static str,
    key: &'static str,
) -> Result<(ParsedCertificate, PrivateKey), CaMaterialError> {
    let certificate = ParsedCertificate::first_from_pem(secret.bytes(certificate))
        .map_err(|error| CaMaterialError::Certificate(certificate, error))?;
    let key = PrivateKey::from_pem(secret.bytes(key))
        .map_err(|error| CaMaterialError::Key(key, error))?;
    if certificate.public_key_info != key.public_key_info() {
        return Err(CaMaterialError::KeyMismatch);
    }
    Ok((certificate, key))
}
