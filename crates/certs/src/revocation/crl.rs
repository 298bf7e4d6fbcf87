//! Verifies a downloaded CRL (RFC 5280, sections 5 and 6.3) and looks up serial numbers in it.
//!
//! Entries are read in place: a tenant can have the gateway download any list, and parsers that collect the entries
//! need many times its size.

use std::collections::{HashMap, HashSet};

use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, CertificateRevocationListDer};
use x509_cert::der::asn1::{AnyRef, ObjectIdentifier};
use x509_cert::der::{self, Decode, Reader, SliceReader, Tag, TagNumber, Tagged};
use x509_cert::ext::Extensions;
use x509_cert::ext::pkix::IssuingDistributionPoint;
use x509_cert::ext::pkix::name::{DistributionPointName, GeneralName};
use x509_cert::time::Time;
use x509_parser::prelude::{FromDer, X509Certificate};

use super::Revocation;
use crate::ocsp::signed::{SignatureFault, Signed, contents};

const REASON_CODE: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.5.29.21");
const DELTA_CRL_INDICATOR: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.5.29.27");
const ISSUING_DISTRIBUTION_POINT: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.5.29.28");
/// The `CRLReason` of an entry whose hold was released.
const REMOVE_FROM_CRL: u8 = 8;
/// Tolerance for `thisUpdate`, in seconds.
const CLOCK_SKEW: i64 = 300;
/// For the extensions of the list or of one entry, in bytes.
const MAX_EXTENSIONS: usize = 16 * 1024;

/// The list that a certificate refers to. Certificates with equal scopes share a download.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Scope {
    /// As written in the certificate.
    pub url: String,
    pub issuer: CertificateDer<'static>,
    /// The issuer field of the certificate, whose encoding may differ from the subject of `issuer`.
    pub issuer_name: Box<[u8]>,
}

/// The part of a valid list that concerns the requested serial numbers. Times are in Unix seconds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Excerpt {
    pub this_update: i64,
    pub next_update: i64,
    pub revoked: HashMap<Box<[u8]>, Revocation>,
}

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

/// `body` is in DER, or in PEM as some private CAs serve it. `serials` are the contents of DER INTEGERs.
pub fn verify(
    body: &[u8],
    scope: &Scope,
    serials: &HashSet<Box<[u8]>>,
    now: i64,
) -> Result<Excerpt, CrlError> {
    let der = match body.first() {
        Some(0x30) => CertificateRevocationListDer::from(body),
        _ => CertificateRevocationListDer::from_pem_slice(body).map_err(|_| CrlError::Malformed)?,
    };
    let signed = Signed::read(&der)?;
    signed.verify(&scope.issuer).map_err(|fault| match fault {
        SignatureFault::Unsupported => CrlError::Algorithm,
        SignatureFault::BadSigner | SignatureFault::Mismatch => CrlError::WrongIssuer,
    })?;
    read(signed.message, scope, serials, now)
}

/// Reads a `TBSCertList`, whose signature the caller has verified.
pub(crate) fn read(
    message: &[u8],
    scope: &Scope,
    serials: &HashSet<Box<[u8]>>,
    now: i64,
) -> Result<Excerpt, CrlError> {
    let mut fields = SliceReader::new(contents(message, Tag::Sequence)?)?;
    let _version = optional(&mut fields, Tag::Integer)?;
    let _algorithm = fields.tlv_bytes()?;
    check_issuer(fields.tlv_bytes()?, scope)?;
    let this_update = seconds(fields.decode()?);
    let next_update = seconds(fields.decode::<Option<Time>>()?.ok_or(CrlError::NoNextUpdate)?);
    let entries = optional(&mut fields, Tag::Sequence)?.unwrap_or_default();
    let extensions =
        optional(&mut fields, Tag::ContextSpecific { constructed: true, number: TagNumber::N0 })?;
    check_extensions(fields.finish(extensions)?.unwrap_or_default(), &scope.url)?;
    if this_update > now.saturating_add(CLOCK_SKEW) {
        return Err(CrlError::NotYetValid);
    }
    if next_update <= now {
        return Err(CrlError::Expired);
    }
    Ok(Excerpt { this_update, next_update, revoked: find(entries, serials)? })
}

fn check_issuer(name: &[u8], scope: &Scope) -> Result<(), CrlError> {
    let (_, issuer) = X509Certificate::from_der(&scope.issuer).map_err(|_| CrlError::WrongIssuer)?;
    if name != issuer.subject().as_raw() && name != &*scope.issuer_name {
        return Err(CrlError::WrongIssuer);
    }
    let may_sign = issuer.key_usage().is_ok_and(|usage| usage.is_none_or(|usage| usage.value.crl_sign()));
    if may_sign { Ok(()) } else { Err(CrlError::NotCrlSigner) }
}

fn check_extensions(der: &[u8], url: &str) -> Result<(), CrlError> {
    for extension in extensions(der)? {
        if extension.extn_id == ISSUING_DISTRIBUTION_POINT {
            if !covers(&IssuingDistributionPoint::from_der(extension.extn_value.as_bytes())?, url) {
                return Err(CrlError::WrongScope);
            }
        } else if extension.critical || extension.extn_id == DELTA_CRL_INDICATOR {
            return Err(CrlError::Unsupported);
        }
    }
    Ok(())
}

/// CAs shard their lists. Another shard has a valid signature too, and would hide the revocation.
fn covers(point: &IssuingDistributionPoint, url: &str) -> bool {
    let is_url =
        |name: &GeneralName| matches!(name, GeneralName::UniformResourceIdentifier(it) if it.as_str() == url);
    let is_named = match &point.distribution_point {
        Some(DistributionPointName::FullName(names)) => names.iter().any(is_url),
        Some(DistributionPointName::NameRelativeToCRLIssuer(_)) => false,
        None => true,
    };
    let is_for_others = point.only_contains_ca_certs || point.only_contains_attribute_certs;
    is_named && !is_for_others && !point.indirect_crl && point.only_some_reasons.is_none()
}

fn find(entries: &[u8], serials: &HashSet<Box<[u8]>>) -> Result<HashMap<Box<[u8]>, Revocation>, CrlError> {
    let (mut entries, mut revoked) = (SliceReader::new(entries)?, HashMap::new());
    while !entries.is_finished() {
        let mut entry = SliceReader::new(required(&mut entries, Tag::Sequence)?)?;
        let Some(serial) = serials.get(required(&mut entry, Tag::Integer)?) else { continue };
        let at = seconds(entry.decode()?);
        let extensions = extensions(entry.read_slice(entry.remaining_len())?)?;
        let reason = extensions.iter().find(|extension| extension.extn_id == REASON_CODE);
        let reason = reason.and_then(|reason| reason.extn_value.as_bytes().last().copied()).unwrap_or(0);
        if reason != REMOVE_FROM_CRL {
            revoked.insert(serial.clone(), Revocation { at, reason });
        }
    }
    Ok(revoked)
}

fn extensions(der: &[u8]) -> Result<Extensions, CrlError> {
    match der.len() {
        0 => Ok(Extensions::new()),
        1..=MAX_EXTENSIONS => Ok(Extensions::from_der(der)?),
        _ => Err(CrlError::Malformed),
    }
}

/// The contents of the next element.
fn required<'a>(reader: &mut SliceReader<'a>, tag: Tag) -> der::Result<&'a [u8]> {
    let element: AnyRef<'a> = reader.decode()?;
    element.tag().assert_eq(tag)?;
    Ok(element.value())
}

fn optional<'a>(reader: &mut SliceReader<'a>, tag: Tag) -> der::Result<Option<&'a [u8]>> {
    (reader.peek_byte() == Some(tag.octet())).then(|| required(reader, tag)).transpose()
}

fn seconds(time: Time) -> i64 {
    i64::try_from(time.to_unix_duration().as_secs()).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests;
