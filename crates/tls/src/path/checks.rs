//! Validates one path (RFC 5280, section 6.1). As in OpenSSL, the anchor's extensions and dates
//! count too, and a CA's extended key usage restricts its leaves.

use portcullis_base::clock::Timestamp;

use super::link::PathLink;
use super::names::GeneralName;
use super::signature::SignatureBudget;
use super::{
    ChainError, PathCertificate, PeerRole, Profile, Trust, ValidPath, name_constraints, policies,
    revocation,
};

/// The expiry used where no revocation list is required.
const NO_EXPIRY: Timestamp = Timestamp::MAX;

/// The inputs of validation, and the remaining budget for all paths in one search.
pub struct PathValidator<'a> {
    pub trust: &'a Trust,
    pub purpose: PeerRole,
    pub now: Timestamp,
    /// The time at which the peer's certificates must be valid, instead of `now`.
    pub presented_at: Timestamp,
    pub signatures: SignatureBudget,
    /// How many names and policies may still be compared.
    pub comparisons: usize,
}

impl<'a> PathValidator<'a> {
    /// Checks the signatures, then each certificate, then the policies of a path that the search
    /// built.
    ///
    /// `path` ends with its anchor. An error comes with the certificate that causes it.
    pub fn check(
        &mut self,
        path: &[PathLink<'a>],
    ) -> Result<ValidPath, (ChainError, &'a PathCertificate)> {
        // Signatures are verified from the anchor down, so that no uncertified key is ever used.
        for (child, issuer) in path.iter().zip(path.iter().skip(1)).rev() {
            self.check_signature(*child, *issuer)
                .map_err(|error| (error, child.certificate()))?;
        }

        let mut until = Timestamp::MAX;
        for (at, link) in path.iter().enumerate().rev() {
            let below = path.get(..at).unwrap_or_default();
            let above = path.get(at + 1..).unwrap_or_default();
            let blame = |error| (error, link.certificate());

            self.check_certificate(*link, below).map_err(blame)?;
            self.check_names(*link, above).map_err(blame)?;
            let listed_until = self.check_lists(*link, above).map_err(blame)?;
            until = until.min(link.certificate().not_after).min(listed_until);
        }

        policies::check(path, &mut self.comparisons)?;

        // Only intermediates that the peer has sent are counted, not the ones in the trust bundle.
        let presented = path
            .iter()
            .filter(|link| matches!(link, PathLink::Presented(_)));
        Ok(ValidPath {
            intermediates: presented.count(),
            until,
        })
    }

    fn check_signature(
        &mut self,
        child: PathLink<'_>,
        issuer: PathLink<'_>,
    ) -> Result<(), ChainError> {
        let certificate = child.certificate();
        let signer = issuer.certificate();
        let key_id = certificate.extensions.issuer_key_id.as_deref();
        let is_in_bundle = || match child {
            PathLink::Trusted(child) => self
                .trust
                .bundle
                .issuers(child)
                .any(|known| std::ptr::eq(&known.certificate, signer)),
            _ => false,
        };

        match certificate.signed.verify(&signer.key, &mut self.signatures) {
            // The operator put both certificates in the bundle, so a weak algorithm allows no
            // forgery.
            Err(ChainError::Algorithm | ChainError::KeySize) if is_in_bundle() => Ok(()),
            // The certificate names another key, so the search has only tried the wrong issuer.
            Err(_) if signer.has_other_key_id(key_id) => Err(ChainError::UnknownIssuer),
            result => result,
        }
    }

    /// Checks that a certificate is well-formed, current, and fit for its place in the path.
    fn check_certificate(
        &self,
        link: PathLink<'_>,
        below: &[PathLink<'_>],
    ) -> Result<(), ChainError> {
        let certificate = link.certificate();
        if let Some(defect) = certificate.extensions.defect {
            return Err(defect);
        }

        let time = match link {
            PathLink::Trusted(_) => self.now,
            PathLink::Leaf(_) | PathLink::Presented(_) => self.presented_at,
        };
        certificate.check_time(time)?;

        match link {
            PathLink::Leaf(leaf) => self.check_leaf(leaf),
            PathLink::Presented(_) | PathLink::Trusted(_) => self.check_authority(link, below),
        }
    }

    #[inline]
    fn check_leaf(&self, leaf: &PathCertificate) -> Result<(), ChainError> {
        leaf.key.check_size()?;
        if !leaf.has_key_usage(self.purpose) {
            return Err(ChainError::KeyUsage);
        }
        Ok(())
    }

    #[inline]
    fn check_authority(
        &self,
        link: PathLink<'_>,
        below: &[PathLink<'_>],
    ) -> Result<(), ChainError> {
        let certificate = link.certificate();
        if !certificate.may_sign_certificates(link.is_anchor()) {
            return Err(ChainError::NoCa);
        }
        if !certificate.has_extended_usage(self.purpose) {
            return Err(ChainError::Purpose);
        }

        // Neither the leaf nor a self-issued CA counts (RFC 5280, section 4.2.1.9).
        let counted = below
            .iter()
            .filter(|link| !link.is_leaf() && !link.certificate().is_self_issued());
        if let Some(limit) = certificate.extensions.path_length
            && counted.count() > limit
        {
            return Err(ChainError::PathLength);
        }
        Ok(())
    }

    /// Checks the names of a certificate against the name constraints of all CAs above it.
    fn check_names(
        &mut self,
        link: PathLink<'_>,
        above: &[PathLink<'_>],
    ) -> Result<(), ChainError> {
        let certificate = link.certificate();
        let mut constraints = above
            .iter()
            .filter_map(|link| link.certificate().extensions.constraints.as_ref())
            .peekable();

        // A self-issued CA only renews a key, and is exempt. A leaf never is, or it could evade the
        // constraints by copying its issuer's name (RFC 5280, section 4.2.1.10).
        if constraints.peek().is_none() || (certificate.is_self_issued() && !link.is_leaf()) {
            return Ok(());
        }

        let mut names = [
            certificate.emails_in_subject(),
            certificate.extensions.names.clone(),
        ]
        .concat();

        // A certificate with only alternative names has an empty subject, to which no constraint
        // applies.
        if !certificate.subject.is_empty() {
            names.push(GeneralName::Directory(certificate.subject.clone()));
        }
        // Outside the mesh (`Edge`), a leaf's common name can stand for a DNS name, so one that
        // looks like a host must not evade the constraints. A CA's common name is only a label.
        if link.is_leaf() && self.trust.profile == Profile::Edge {
            let common_names = certificate.common_names().into_iter();
            names.extend(common_names.filter(name_constraints::is_like_host));
        }

        for constraint in constraints {
            constraint.check(&names, &mut self.comparisons)?;
        }
        Ok(())
    }

    /// Checks that a certificate is not revoked. Returns the last second in which the list that
    /// proves this is current.
    fn check_lists(
        &mut self,
        link: PathLink<'_>,
        above: &[PathLink<'_>],
    ) -> Result<Timestamp, ChainError> {
        let certificate = link.certificate();

        // An anchor has no issuer in the path that could revoke it. If lists are required, the
        // check runs even without any, so that it fails until one has been downloaded.
        let is_anchor = above.is_empty();
        let uses_lists = !self.trust.lists.is_empty() || self.trust.needs_lists;
        if is_anchor || !uses_lists {
            return Ok(NO_EXPIRY);
        }

        // After a key rollover, a CA may sign all its lists with either key.
        let signers: Vec<_> = above
            .iter()
            .map(|link| link.certificate())
            .filter(|signer| signer.subject == certificate.issuer)
            .collect();
        let status = revocation::check(
            &self.trust.lists,
            certificate,
            &signers,
            self.now,
            &mut self.signatures,
        );

        match status {
            // These errors count even where lists are optional, because the certificate is revoked,
            // or a damaged or unchecked list may say so.
            Err(error @ (ChainError::Revoked | ChainError::BadList | ChainError::TooComplex)) => {
                Err(error)
            }
            Err(ChainError::NoList) if !self.trust.needs_lists => Ok(NO_EXPIRY),
            _ if !self.trust.needs_current_lists() => Ok(NO_EXPIRY),
            // An intermediate in the bundle needs no list: many roots are offline, and their lists
            // are not available. No issuer is assumed to be offline while a configured list has not
            // been downloaded yet (`awaits_list`).
            Err(ChainError::NoList | ChainError::ListScope)
                if matches!(link, PathLink::Trusted(_)) && !self.trust.awaits_list =>
            {
                Ok(NO_EXPIRY)
            }
            result => result,
        }
    }
}
