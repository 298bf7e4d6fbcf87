//! Certification path validation (RFC 5280, section 6) for client certificates and mesh peers.
//!
//! webpki builds and validates the path. This module adds support for revocation lists without extensions, and for name
//! constraints on e-mail addresses, URIs and directory names, which webpki lacks.

mod der;
mod name_constraints;
mod revocation;
mod verifier;

#[cfg(test)]
mod tests;

use std::borrow::Cow;
use std::time::Duration;

use rustls_pki_types::{
    AlgorithmIdentifier, CertificateDer, InvalidSignature, SignatureVerificationAlgorithm, TrustAnchor,
    UnixTime,
};
use webpki::{
    EndEntityCert, Error, ExpirationPolicy, KeyUsage, RevocationCheckDepth, RevocationOptionsBuilder,
    UnknownStatusPolicy, VerifiedPath,
};

use name_constraints::Constraints;
pub use name_constraints::{check_issued, permitted_uri_host};
pub use revocation::{ListError, Listed, RevocationLists};
pub use verifier::PathVerifier;

/// Rules for revocation checks, if there are revocation lists.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Revocation {
    /// Every issuer on the path needs a list that has not expired.
    Required,
    /// An issuer may have no list, and an expired list still revokes what it contains.
    IfListed,
}

/// Trust anchors and rules for a path.
pub struct Validation<'a> {
    pub anchors: &'a [TrustAnchor<'a>],
    pub usage: KeyUsage,
    pub lists: &'a RevocationLists,
    pub revocation: Revocation,
    /// In Unix seconds.
    pub now: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ValidPath {
    /// Index of the trust anchor.
    pub anchor: usize,
    /// Number of certificates between the leaf and the anchor.
    pub intermediates: usize,
}

impl Validation<'_> {
    /// Finds a valid path from `leaf` over certificates in `above` to a trust anchor.
    pub fn validate(
        &self,
        leaf: &CertificateDer<'_>,
        above: &[CertificateDer<'_>],
    ) -> Result<ValidPath, Error> {
        self.validate_with(leaf, above, |_| Ok(()))
    }

    /// Like [`validate`](Self::validate), but only for anchors whose index `accept` accepts.
    pub fn validate_with(
        &self,
        leaf: &CertificateDer<'_>,
        above: &[CertificateDer<'_>],
        accept: impl Fn(usize) -> Result<(), Error>,
    ) -> Result<ValidPath, Error> {
        let certificate = EndEntityCert::try_from(leaf)?;
        let time = UnixTime::since_unix_epoch(Duration::from_secs(self.now));
        let anchors = mask_anchors(self.anchors);
        let masked: Vec<_> = above.iter().filter_map(Masked::new).collect();
        let replaced: Vec<_> = above.iter().map(|certificate| replace(certificate, &masked)).collect();
        let restoring = webpki::ALL_VERIFICATION_ALGS.iter().filter(|_| !masked.is_empty());
        let restoring: Vec<_> =
            restoring.map(|&algorithm| Restoring { algorithm, masked: &masked }).collect();
        let restoring: Vec<_> =
            restoring.iter().map(|algorithm| algorithm as &dyn SignatureVerificationAlgorithm).collect();
        let algorithms = if masked.is_empty() { webpki::ALL_VERIFICATION_ALGS } else { &restoring };

        let lists: Vec<_> = self.lists.extended.iter().collect();
        // webpki does not know the lists without extensions, so `check_plain` detects missing lists if there are any.
        let required = self.revocation == Revocation::Required;
        let missing = if required && !self.lists.has_plain() {
            UnknownStatusPolicy::Deny
        } else {
            UnknownStatusPolicy::Allow
        };
        let expired = if required { ExpirationPolicy::Enforce } else { ExpirationPolicy::Ignore };
        let revocation = RevocationOptionsBuilder::new(&lists).ok().map(|options| {
            options
                .with_depth(RevocationCheckDepth::Chain)
                .with_status_policy(missing)
                .with_expiration_policy(expired)
                .build()
        });
        let anchor_of = |path: &VerifiedPath<'_>| {
            let anchor = anchors.iter().position(|anchor| std::ptr::eq(anchor, path.anchor()));
            anchor.ok_or(Error::UnknownIssuer)
        };
        let check = |path: &VerifiedPath<'_>| {
            let anchor = anchor_of(path)?;
            let constraints = self.anchors.get(anchor).and_then(|it| it.name_constraints.as_deref());
            check_names(leaf, path, constraints, &masked)?;
            self.lists.check_plain(path, self.revocation, self.now)?;
            accept(anchor)
        };
        let path = certificate.verify_for_usage(
            algorithms,
            &anchors,
            &replaced,
            time,
            self.usage,
            revocation,
            Some(&check),
        )?;
        Ok(ValidPath { anchor: anchor_of(&path)?, intermediates: path.intermediate_certificates().count() })
    }
}

/// Applies the name constraints of each authority on the path to all certificates below it.
fn check_names(
    leaf: &CertificateDer<'_>,
    path: &VerifiedPath<'_>,
    of_anchor: Option<&[u8]>,
    masked: &[Masked<'_>],
) -> Result<(), Error> {
    let intermediates: Vec<_> = path.intermediate_certificates().map(|it| it.der()).collect();
    let of_intermediates = intermediates.iter().map(|certificate| {
        // Compares the signed part only, because the bytes around it are not verified.
        let signed = to_be_signed(certificate);
        let original = masked.iter().find(|masked| signed == to_be_signed(&masked.copy));
        name_constraints::extension_of(original.map_or(certificate, |masked| masked.original))
    });
    for (above, extension) in of_intermediates.chain([of_anchor]).enumerate() {
        let Some(constraints) = extension.and_then(Constraints::read) else { continue };
        constraints.check(leaf, true)?;
        for certificate in intermediates.iter().take(above) {
            constraints.check(certificate, false)?;
        }
    }
    Ok(())
}

/// The signed part of a certificate.
fn to_be_signed(certificate: &[u8]) -> Option<&[u8]> {
    der::elements(der::contents(certificate)?).next()
}

/// An intermediate whose name constraints are hidden from webpki, with the modified copy that webpki gets.
#[derive(Debug)]
struct Masked<'a> {
    original: &'a CertificateDer<'a>,
    copy: CertificateDer<'static>,
}

impl<'a> Masked<'a> {
    fn new(original: &'a CertificateDer<'a>) -> Option<Self> {
        let extension = name_constraints::extension_of(original)?;
        Some(Self { original, copy: name_constraints::masked(original, extension)?.into() })
    }
}

fn replace<'a>(certificate: &'a CertificateDer<'a>, masked: &'a [Masked<'_>]) -> CertificateDer<'a> {
    let copy = masked.iter().find(|masked| masked.original == certificate).map(|masked| &masked.copy);
    CertificateDer::from(&**copy.unwrap_or(certificate))
}

fn mask_anchors<'a>(anchors: &'a [TrustAnchor<'a>]) -> Cow<'a, [TrustAnchor<'a>]> {
    let mut copy = Cow::Borrowed(anchors);
    for (at, anchor) in anchors.iter().enumerate() {
        let extension = anchor.name_constraints.as_deref();
        if let Some(masked) = extension.and_then(|extension| name_constraints::masked(extension, extension))
            && let Some(anchor) = copy.to_mut().get_mut(at)
        {
            anchor.name_constraints = Some(masked.into());
        }
    }
    copy
}

/// Verifies the signature of a modified copy over the original certificate.
#[derive(Debug)]
struct Restoring<'a> {
    algorithm: &'static dyn SignatureVerificationAlgorithm,
    masked: &'a [Masked<'a>],
}

impl SignatureVerificationAlgorithm for Restoring<'_> {
    fn verify_signature(&self, key: &[u8], message: &[u8], signature: &[u8]) -> Result<(), InvalidSignature> {
        let masked = self.masked.iter().find(|masked| to_be_signed(&masked.copy) == Some(message));
        let message = masked.and_then(|masked| to_be_signed(masked.original)).unwrap_or(message);
        self.algorithm.verify_signature(key, message, signature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.algorithm.public_key_alg_id()
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.algorithm.signature_alg_id()
    }
}
