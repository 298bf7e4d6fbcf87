//! Certificate revocation lists (RFC 5280, section 5).
//!
//! webpki rejects lists without extensions: version 1, or version 2 without CRL number and authority key identifier.
//! `openssl ca -gencrl` creates such lists unless `crlnumber` is configured. [`PlainList`] applies the same rules to
//! them: signature of the issuer, `cRLSign`, `nextUpdate` and serial numbers.

use std::collections::HashSet;

use portcullis_certs::ocsp::signed::{SignatureFault, Signed};
use rustls_pki_types::{CertificateDer, CertificateRevocationListDer, SubjectPublicKeyInfoDer};
use webpki::{Cert, CertRevocationList, Error, OwnedCertRevocationList, VerifiedPath};
use x509_parser::prelude::{
    CertificateRevocationList, FromDer, ParsedExtension, X509Certificate, X509Version,
};
use x509_parser::x509::X509Name;

use super::{Revocation, der};

/// Revocation lists of a set of authorities.
#[derive(Debug, Default)]
pub struct RevocationLists {
    /// Lists that webpki checks.
    pub(super) extended: Vec<CertRevocationList<'static>>,
    plain: Vec<PlainList>,
    /// Earliest `nextUpdate`, in Unix seconds.
    next_update: Option<u64>,
}

/// A list without extensions, which covers all certificates of its issuer.
#[derive(Debug)]
struct PlainList {
    der: CertificateRevocationListDer<'static>,
    /// Contents of the issuer's `Name`, for comparison with those of webpki.
    issuer: Vec<u8>,
    next_update: u64,
    /// Contents of the INTEGERs.
    serials: HashSet<Vec<u8>>,
}

/// Why a revocation list is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ListError {
    #[error("malformed")]
    Malformed,
    #[error("it has no nextUpdate")]
    NoNextUpdate,
    #[error("it has a critical extension that is not supported")]
    CriticalExtension,
    #[error("its issuer may not sign revocation lists")]
    IssuerNotCrlSigner,
    #[error("its issuer did not sign it")]
    BadSignature,
    #[error("its signature algorithm is not supported")]
    Algorithm,
    #[error(transparent)]
    Unsupported(#[from] Error),
}

/// Status of a certificate according to the lists of its issuer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Listed {
    /// The issuer has no list.
    NoList,
    NotRevoked,
    Revoked,
}

impl RevocationLists {
    /// Parses `lists`. If the issuer of a list is in `known`, its signature is verified now, otherwise when a path
    /// contains the issuer.
    pub fn new(
        lists: &[CertificateRevocationListDer<'static>],
        known: &[CertificateDer<'_>],
    ) -> Result<Self, ListError> {
        let mut read = Self::default();
        for der in lists {
            let (rest, parsed) =
                CertificateRevocationList::from_der(der).map_err(|_| ListError::Malformed)?;
            if !rest.is_empty() {
                return Err(ListError::Malformed);
            }
            check_signature(&parsed, known)?;
            let next_update = parsed.next_update().ok_or(ListError::NoNextUpdate)?.timestamp();
            let next_update = u64::try_from(next_update).unwrap_or(0);
            read.next_update = Some(read.next_update.map_or(next_update, |first| first.min(next_update)));
            if parsed.extensions().is_empty() {
                read.plain.push(PlainList::new(der, &parsed, next_update)?)
            } else {
                read.extended.push(OwnedCertRevocationList::from_der(der)?.into())
            }
        }
        Ok(read)
    }

    pub fn is_empty(&self) -> bool {
        self.extended.is_empty() && self.plain.is_empty()
    }

    /// Whether there are lists that webpki cannot check.
    pub(super) fn has_plain(&self) -> bool {
        !self.plain.is_empty()
    }

    /// Earliest `nextUpdate` of all lists, in Unix seconds.
    pub fn next_update(&self) -> Option<u64> {
        self.next_update
    }

    /// Whether any list has expired at `now`.
    pub fn has_expired(&self, now: u64) -> bool {
        self.next_update.is_some_and(|end| now >= end)
    }

    /// Looks up a certificate whose path was validated before. Does not verify signatures.
    pub fn find(&self, certificate: &X509Certificate<'_>) -> Listed {
        let (issuer, serial) = (name_contents(certificate.issuer()), certificate.raw_serial());
        // An entry that cannot be parsed might be this certificate.
        let extended = self.extended.iter().filter(|list| list.issuer() == issuer);
        let extended = extended.map(|list| !matches!(list.find_serial(serial), Ok(None)));
        let plain = self.plain.iter().filter(|list| list.issuer == issuer);
        let plain = plain.map(|list| list.serials.contains(serial));
        extended.chain(plain).fold(Listed::NoList, |before, revoked| {
            if revoked {
                Listed::Revoked
            } else if before == Listed::NoList {
                Listed::NotRevoked
            } else {
                before
            }
        })
    }

    /// Checks a path against the lists without extensions. webpki has checked the others.
    pub(super) fn check_plain(
        &self,
        path: &VerifiedPath<'_>,
        policy: Revocation,
        now: u64,
    ) -> Result<(), Error> {
        if !self.has_plain() {
            return Ok(());
        }
        let issuers = path.intermediate_certificates();
        let keys = issuers.map(|issuer| (issuer.subject_public_key_info(), Some(issuer)));
        let anchor = (webpki::spki_for_anchor(path.anchor()), None);
        let certificates = std::iter::once(&**path.end_entity()).chain(path.intermediate_certificates());
        for (certificate, (key, issuer)) in certificates.zip(keys.chain([anchor])) {
            self.check_certificate(certificate, &key, issuer, policy, now)?;
        }
        Ok(())
    }

    fn check_certificate(
        &self,
        certificate: &Cert<'_>,
        issuer_key: &SubjectPublicKeyInfoDer<'_>,
        issuer: Option<&Cert<'_>>,
        policy: Revocation,
        now: u64,
    ) -> Result<(), Error> {
        let mut own = self.plain.iter().filter(|list| list.issuer == certificate.issuer()).peekable();
        if own.peek().is_none() {
            // A list with an issuing distribution point may not cover the certificate, and webpki does not report
            // whether it does.
            let covers = |list: &CertRevocationList<'_>| {
                list.issuer() == certificate.issuer() && list.issuing_distribution_point().is_none()
            };
            return if policy == Revocation::IfListed || self.extended.iter().any(covers) {
                Ok(())
            } else {
                Err(Error::UnknownRevocationStatus)
            };
        }
        // The key usage of a trust anchor was checked when the list was parsed.
        let may_sign = |issuer: &Cert<'_>| {
            X509Certificate::from_der(&issuer.der()).is_ok_and(|(_, issuer)| may_sign_lists(&issuer))
        };
        if !issuer.is_none_or(may_sign) {
            return Err(Error::IssuerNotCrlSigner);
        }
        let mut signed = own.filter(|list| list.is_signed_by(issuer_key)).peekable();
        if signed.peek().is_none() {
            return Err(Error::InvalidCrlSignatureForPublicKey);
        }
        for list in signed {
            if list.serials.contains(certificate.serial()) {
                return Err(Error::CertRevoked);
            }
            if policy == Revocation::Required && now >= list.next_update {
                let at = |seconds| {
                    rustls_pki_types::UnixTime::since_unix_epoch(std::time::Duration::from_secs(seconds))
                };
                return Err(Error::CrlExpired { time: at(now), next_update: at(list.next_update) });
            }
        }
        Ok(())
    }
}

impl PlainList {
    fn new(
        der: &CertificateRevocationListDer<'static>,
        parsed: &CertificateRevocationList<'_>,
        next_update: u64,
    ) -> Result<Self, ListError> {
        // Version 1 has no version field.
        if !matches!(parsed.version(), None | Some(X509Version::V2)) {
            return Err(Error::UnsupportedCrlVersion.into());
        }
        if parsed.tbs_cert_list.signature != parsed.signature_algorithm {
            return Err(Error::SignatureAlgorithmMismatch.into());
        }
        let mut serials = HashSet::new();
        for entry in parsed.iter_revoked_certificates() {
            // `certificateIssuer` is not supported: it makes an entry refer to a certificate of another issuer.
            let is_known = |extension: &ParsedExtension<'_>| {
                matches!(extension, ParsedExtension::ReasonCode(_) | ParsedExtension::InvalidityDate(_))
            };
            if entry.iter_extensions().any(|it| it.critical && !is_known(it.parsed_extension())) {
                return Err(ListError::CriticalExtension);
            }
            serials.insert(entry.raw_serial().to_vec());
        }
        let issuer = name_contents(parsed.issuer()).to_vec();
        Ok(Self { der: der.clone(), issuer, next_update, serials })
    }

    fn is_signed_by(&self, key: &SubjectPublicKeyInfoDer<'_>) -> bool {
        Signed::read(&self.der).is_ok_and(|signed| signed.verify_with_key(key).is_ok())
    }
}

/// The contents of a `Name`, as returned by webpki.
fn name_contents<'a>(name: &'a X509Name<'_>) -> &'a [u8] {
    der::contents(name.as_raw()).unwrap_or_default()
}

/// Verifies the signature if the issuer is known, and that it may sign revocation lists.
fn check_signature(
    list: &CertificateRevocationList<'_>,
    known: &[CertificateDer<'_>],
) -> Result<(), ListError> {
    let known = known.iter().filter_map(|issuer| X509Certificate::from_der(issuer).ok());
    let named = known.filter(|(_, issuer)| issuer.subject().as_raw() == list.issuer().as_raw());
    let signed = Signed::read(list.as_raw()).map_err(|_| ListError::Malformed)?;
    let mut result = Ok(());
    for (_, issuer) in named {
        let key = SubjectPublicKeyInfoDer::from(issuer.public_key().raw);
        match signed.verify_with_key(&key) {
            Ok(()) if may_sign_lists(&issuer) => return Ok(()),
            Ok(()) => result = Err(ListError::IssuerNotCrlSigner),
            Err(SignatureFault::Unsupported) if result.is_ok() => result = Err(ListError::Algorithm),
            Err(_) if result.is_ok() => result = Err(ListError::BadSignature),
            Err(_) => {}
        }
    }
    result
}

/// Whether the key usage of an issuer, if present, contains `cRLSign`.
fn may_sign_lists(issuer: &X509Certificate<'_>) -> bool {
    match issuer.key_usage() {
        Ok(usage) => usage.is_none_or(|usage| usage.value.crl_sign()),
        Err(_) => false,
    }
}
