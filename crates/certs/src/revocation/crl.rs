//! Verifies a downloaded CRL (RFC 5280, sections 5 and 6.3) and looks up serial numbers in it.

use std::collections::{HashMap, HashSet};

use portcullis_base::clock::Timestamp;
use portcullis_base::pem;
use rustls_pki_types::{CertificateDer, CertificateRevocationListDer};
use x509_cert::der::{self, Decode, Encode};
use x509_cert::ext::pkix::IssuingDistributionPoint;
use x509_cert::ext::pkix::name::{DistributionPointName, GeneralName};
use x509_cert::time::Time;
use x509_parser::prelude::{FromDer, X509Certificate, X509Name};

use super::CrlRevocation;
use super::crl_parser::{CrlBody, CrlExtensions, CrlParser, Encoding, MalformedCrl};
use crate::der::{DerElement, SEQUENCE, id_ce};
use crate::keys::NameId;
use crate::ocsp::signed::{SignatureFault, Signed};

/// The `CRLReason` of an entry without one.
const UNSPECIFIED: u8 = 0;
/// The `CRLReason` of an entry whose hold was released.
const REMOVE_FROM_CRL: u8 = 8;
/// Tolerance for `thisUpdate`, in seconds.
const CLOCK_SKEW: i64 = 300;
/// The maximum size of the issuer's name, and of the extensions of the list or an entry, in bytes.
const MAX_PART: usize = 16 * 1024;

/// The list that a certificate refers to. Certificates with equal scopes share a download.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct CrlScope {
    /// The URL as written in the certificate.
    pub url: String,
    pub issuer: CertificateDer<'static>,
    /// The other names of the same distribution point, in DER.
    pub aliases: Vec<Vec<u8>>,
}

/// The part of a valid list that concerns the requested serial numbers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CrlExcerpt {
    pub this_update: Timestamp,
    pub next_update: Timestamp,
    pub revoked: HashMap<Box<[u8]>, CrlRevocation>,
}

/// Why a downloaded list says nothing about a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CrlError {
    #[error("the response is not a well-formed CRL")]
    Malformed,
    #[error("the CRL is not signed by the issuer of the certificate")]
    WrongIssuer,
    #[error("the signature algorithm of the CRL is not supported")]
    Algorithm,
    #[error("the key usage of the issuer lacks cRLSign")]
    NotCrlSigner,
    #[error("the issuingDistributionPoint of the CRL does not cover the certificate")]
    WrongScope,
    #[error("the CRL is a delta CRL or has a critical extension that is not supported")]
    Unsupported,
    #[error("the CRL has no nextUpdate")]
    NoNextUpdate,
    #[error("the thisUpdate of the CRL is in the future: check the clock")]
    NotYetValid,
    #[error("the nextUpdate of the CRL has passed")]
    Expired,
}

impl From<der::Error> for CrlError {
    fn from(_: der::Error) -> Self {
        Self::Malformed
    }
}

impl From<MalformedCrl> for CrlError {
    fn from(_: MalformedCrl) -> Self {
        Self::Malformed
    }
}

/// Verifies a CRL and looks up `serials`, which are the contents of DER INTEGERs. `body` is in DER,
/// or in PEM as some private CAs serve it.
pub fn verify(
    body: &[u8],
    scope: &CrlScope,
    serials: &HashSet<Box<[u8]>>,
    now: Timestamp,
) -> Result<CrlExcerpt, CrlError> {
    let der = match body.first() {
        Some(&SEQUENCE) => CertificateRevocationListDer::from(body),
        _ => {
            let lists = pem::parse(body).unwrap_or_default();
            lists.into_iter().next().ok_or(CrlError::Malformed)?
        }
    };

    let signed = Signed::read(&der)?;
    signed.verify(&scope.issuer).map_err(|fault| match fault {
        SignatureFault::Unsupported => CrlError::Algorithm,
        SignatureFault::BadSigner | SignatureFault::Mismatch => CrlError::WrongIssuer,
    })?;
    read(signed.message, scope, serials, now)
}

/// Validates a `TBSCertList`, whose signature the caller has verified, and looks up `serials` in
/// it.
pub(crate) fn read(
    message: &[u8],
    scope: &CrlScope,
    serials: &HashSet<Box<[u8]>>,
    now: Timestamp,
) -> Result<CrlExcerpt, CrlError> {
    // `Strict` requires DER: known tags, and lengths in their shortest form.
    let (mut parser, header) = CrlParser::start(message, Encoding::Strict)?;
    check_issuer(header.issuer.whole, scope)?;

    let dates = parser.dates()?;
    let this_update = timestamp(dates.this_update)?;

    // RFC 5280 requires `nextUpdate`. Without it, an old list could be replayed forever.
    let next_update = timestamp(dates.next_update.ok_or(CrlError::NoNextUpdate)?)?;

    let body = parser.finish()?;
    if let Some(extensions) = body.extensions {
        check_extensions(extensions, scope)?;
    }

    // The CA's clock may be slightly ahead, so a list that was just issued gets a tolerance.
    if this_update > now + CLOCK_SKEW {
        return Err(CrlError::NotYetValid);
    }
    if next_update <= now {
        return Err(CrlError::Expired);
    }

    Ok(CrlExcerpt {
        this_update,
        next_update,
        revoked: find_revoked(&body, serials)?,
    })
}

fn check_issuer(name: &[u8], scope: &CrlScope) -> Result<(), CrlError> {
    check_size(name)?;

    let (_, issuer) =
        X509Certificate::from_der(&scope.issuer).map_err(|_| CrlError::WrongIssuer)?;
    let name = X509Name::from_der(name).map_err(|_| CrlError::Malformed)?.1;
    if NameId::of(&name) != NameId::of(issuer.subject()) {
        return Err(CrlError::WrongIssuer);
    }

    let may_sign = issuer
        .key_usage()
        .is_ok_and(|usage| usage.is_none_or(|usage| usage.value.crl_sign()));
    if may_sign {
        Ok(())
    } else {
        Err(CrlError::NotCrlSigner)
    }
}

fn check_extensions(extensions: CrlExtensions<'_>, scope: &CrlScope) -> Result<(), CrlError> {
    check_size(extensions.der)?;

    for extension in extensions.parse()? {
        let extension = extension?;
        match id_ce::number_of(extension.oid) {
            Some(id_ce::ISSUING_DISTRIBUTION_POINT) => {
                let point = IssuingDistributionPoint::from_der(extension.value)?;
                if !covers(&point, scope) {
                    return Err(CrlError::WrongScope);
                }
            }
            // A delta list lacks the older revocations.
            Some(id_ce::DELTA_CRL_INDICATOR) => return Err(CrlError::Unsupported),
            _ if extension.is_critical => return Err(CrlError::Unsupported),
            _ => {}
        }
    }
    Ok(())
}

/// Whether the list is the complete CRL for `scope`. CAs shard their lists, and another shard would
/// have a valid signature too but hide the revocation.
fn covers(point: &IssuingDistributionPoint, scope: &CrlScope) -> bool {
    let is_in_scope = |name: &GeneralName| match name {
        GeneralName::UniformResourceIdentifier(url) if url.as_str() == scope.url => true,
        other => other.to_der().is_ok_and(|der| scope.aliases.contains(&der)),
    };
    let is_named = match &point.distribution_point {
        Some(DistributionPointName::FullName(names)) => names.iter().any(is_in_scope),
        Some(DistributionPointName::NameRelativeToCRLIssuer(_)) => false,
        None => true,
    };

    let is_for_others = point.only_contains_ca_certs || point.only_contains_attribute_certs;
    is_named && !is_for_others && !point.indirect_crl && point.only_some_reasons.is_none()
}

fn find_revoked(
    body: &CrlBody<'_>,
    serials: &HashSet<Box<[u8]>>,
) -> Result<HashMap<Box<[u8]>, CrlRevocation>, CrlError> {
    let mut revoked = HashMap::new();
    for entry in body.entries() {
        let entry = entry?;
        // The extensions of all entries are read, because an unknown critical one invalidates the
        // whole list (section 5.3).
        let reason = read_reason(entry.extensions)?;

        if reason != REMOVE_FROM_CRL
            && let Some(serial) = serials.get(entry.serial)
        {
            let at = timestamp(entry.revoked_at)?;
            revoked.insert(serial.clone(), CrlRevocation { at, reason });
        }
    }
    Ok(revoked)
}

fn read_reason(extensions: CrlExtensions<'_>) -> Result<u8, CrlError> {
    check_size(extensions.der)?;

    let mut reason = None;
    for extension in extensions.parse()? {
        let extension = extension?;
        if id_ce::number_of(extension.oid) == Some(id_ce::REASON_CODE) {
            reason = extension.value.last().copied();
        } else if extension.is_critical {
            return Err(CrlError::Unsupported);
        }
    }
    Ok(reason.unwrap_or(UNSPECIFIED))
}

fn check_size(part: &[u8]) -> Result<(), CrlError> {
    if part.len() > MAX_PART {
        return Err(CrlError::Malformed);
    }
    Ok(())
}

fn timestamp(time: DerElement<'_>) -> Result<Timestamp, CrlError> {
    let since_epoch = Time::from_der(time.whole)?.to_unix_duration();
    Ok(Timestamp::after_epoch(since_epoch))
}

#[cfg(test)]
mod tests;
