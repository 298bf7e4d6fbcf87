//! Validates one path (RFC 5280, section 6.1). As in OpenSSL, the extensions and dates of the anchor count too, and an
//! extended key usage of a CA restricts its leaves.

use super::link::Link;
use super::names::GeneralName;
use super::signature::Signatures;
use super::{
    Certificate, ChainError, Profile, Purpose, Trust, ValidPath, name_constraints, policies,
    revocation,
};

pub struct Checks<'a> {
    pub trust: &'a Trust,
    pub purpose: Purpose,
    /// In Unix seconds.
    pub now: u64,
    /// Takes the place of `now` for the certificates of the peer.
    pub presented_at: u64,
    pub signatures: Signatures,
    /// How many names and policies may still be compared.
    pub comparisons: usize,
}

impl<'a> Checks<'a> {
    /// `path` ends with its anchor. An error comes with the certificate that causes it.
    pub fn check(&mut self, path: &[Link<'a>]) -> Result<ValidPath, (ChainError, &'a Certificate)> {
        for (child, issuer) in path.iter().zip(path.iter().skip(1)).rev() {
            self.check_signature(*child, *issuer)
                .map_err(|error| (error, child.certificate()))?;
        }
        let mut until = u64::MAX;
        for (at, link) in path.iter().enumerate().rev() {
            let below = path.get(..at).unwrap_or_default();
            let above = path.get(at + 1..).unwrap_or_default();
            let blame = |error| (error, link.certificate());
            self.check_certificate(*link, below).map_err(blame)?;
            self.check_names(*link, above).map_err(blame)?;
            until = until
                .min(link.certificate().not_after)
                .min(self.check_lists(*link, above).map_err(blame)?);
        }
        policies::check(path, &mut self.comparisons)?;
        Ok(ValidPath {
            intermediates: path
                .iter()
                .filter(|it| matches!(it, Link::Presented(_)))
                .count(),
            until,
        })
    }

    fn check_signature(&mut self, child: Link<'_>, issuer: Link<'_>) -> Result<(), ChainError> {
        let certificate = child.certificate();
        let signer = issuer.certificate();
        let is_in_bundle = || match child {
            Link::Trusted(child) => self
                .trust
                .bundle
                .issuers(child)
                .any(|it| std::ptr::eq(&it.certificate, signer)),
            _ => false,
        };
        match certificate.signed.verify(&signer.key, &mut self.signatures) {
            // The operator vouches for both, so an old algorithm allows no forgery.
            Err(ChainError::Algorithm | ChainError::KeySize) if is_in_bundle() => Ok(()),
            Err(_)
                if signer.is_identified_by(certificate.extensions.issuer_key_id.as_deref())
                    == Some(false) =>
            {
                Err(ChainError::UnknownIssuer)
            }
            result => result,
        }
    }

    fn check_certificate(&self, link: Link<'_>, below: &[Link<'_>]) -> Result<(), ChainError> {
        let certificate = link.certificate();
        certificate.extensions.defect.map_or(Ok(()), Err)?;
        certificate.check_time(if let Link::Trusted(_) = link {
            self.now
        } else {
            self.presented_at
        })?;
        if let Link::Leaf(_) = link {
            certificate.key.check_size()?;
            return if certificate.has_key_usage(self.purpose) {
                Ok(())
            } else {
                Err(ChainError::KeyUsage)
            };
        }
        let counts =
            |it: &&Link<'_>| !matches!(it, Link::Leaf(_)) && !it.certificate().is_self_issued();
        if !certificate.may_sign_certificates(link.is_anchor()) {
            Err(ChainError::NoCa)
        } else if !certificate.has_extended_usage(self.purpose) {
            Err(ChainError::Purpose)
        } else if certificate
            .extensions
            .path_length
            .is_some_and(|limit| below.iter().filter(counts).count() > limit)
        {
            Err(ChainError::PathLength)
        } else {
            Ok(())
        }
    }

    fn check_names(&mut self, link: Link<'_>, above: &[Link<'_>]) -> Result<(), ChainError> {
        let certificate = link.certificate();
        let is_leaf = matches!(link, Link::Leaf(_));
        let mut all = above
            .iter()
            .filter_map(|it| it.certificate().extensions.constraints.as_ref())
            .peekable();
        // A self-issued CA only renews a key.
        if all.peek().is_none() || certificate.is_self_issued() && !is_leaf {
            return Ok(());
        }
        let mut names = [
            certificate.emails_in_subject(),
            certificate.extensions.names.clone(),
        ]
        .concat();
        names.extend(
            (!certificate.subject.is_empty())
                .then(|| GeneralName::Directory(certificate.subject.clone())),
        );
        if is_leaf && self.trust.profile == Profile::Edge {
            names.extend(
                certificate
                    .common_names()
                    .into_iter()
                    .filter(name_constraints::is_like_host),
            );
        }
        all.try_for_each(|constraints| constraints.check(&names, &mut self.comparisons))
    }

    /// Returns the last second of the list that is required.
    fn check_lists(&mut self, link: Link<'_>, above: &[Link<'_>]) -> Result<u64, ChainError> {
        let certificate = link.certificate();
        if above.is_empty() || self.trust.lists.is_empty() && !self.trust.needs_lists {
            return Ok(u64::MAX);
        }
        // After a renewal of its key, a CA may sign all its lists with either one.
        let signers: Vec<_> = above
            .iter()
            .map(|it| it.certificate())
            .filter(|it| it.subject == certificate.issuer)
            .collect();
        match revocation::check(
            &self.trust.lists,
            certificate,
            &signers,
            self.now,
            &mut self.signatures,
        ) {
            Err(error @ (ChainError::Revoked | ChainError::BadList | ChainError::TooComplex)) => {
                Err(error)
            }
            _ if !self.trust.needs_lists => Ok(u64::MAX),
            // Many roots are offline, and their lists are not at hand.
            Err(ChainError::NoList | ChainError::ListScope)
                if matches!(link, Link::Trusted(_)) && !self.trust.awaits_list =>
            {
                Ok(u64::MAX)
            }
            result => result,
        }
    }
}
