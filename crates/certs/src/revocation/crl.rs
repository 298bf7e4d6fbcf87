//! Verifies a downloaded CRL (RFC 5280, sections 5 and 6.3) and looks up serial numbers in it.
//!
//! Entries are read in place: a tenant can have the gateway download any list, and parsers that collect the entries
//! need many times its size.

use std::collections::{HashMap, HashSet};

use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, CertificateRevocationListDer};
use x509_cert::der::asn1::{AnyRef, ObjectIdentifier};
use x509_cert::der::{self, Decode, Encode, Reader, SliceReader, Tag, TagNumber, Tagged};
use x509_cert::ext::pkix::IssuingDistributionPoint;
use x509_cert::ext::pkix::name::{DistributionPointName, GeneralName};
use x509_cert::time::Time;
use x509_parser::prelude::{FromDer, X509Certificate, X509Name};

use super::Revocation;
use crate::keys::NameId;
use crate::ocsp::signed::{SignatureFault, Signed, contents};

const REASON_CODE: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.5.29.21");
const DELTA_CRL_INDICATOR: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.5.29.27");
const ISSUING_DISTRIBUTION_POINT: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.5.29.28");
/// The `CRLReason` of an entry whose hold was released.
const REMOVE_FROM_CRL: u8 = 8;
/// Tolerance for `thisUpdate`, in seconds.
const CLOCK_SKEW: i64 = 300;
/// For the name of the issuer, and the extensions of the list or of one entry, in bytes.
const MAX_PART: usize = 16 * 1024;

/// The list that a certificate refers to. Certificates with equal scopes share a download.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Scope {
    /// As written in the certificate.
    pub url: String,
    pub issuer: CertificateDer<'static>,
    /// The other names of the same distribution point, in DER.
    pub aliases: Vec<Vec<u8>>,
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
    let next_update = seconds(
        fields
            .decode::<Option<Time>>()?
            .ok_or(CrlError::NoNextUpdate)?,
    );
    let entries = optional(&mut fields, Tag::Sequence)?.unwrap_or_default();
    let extensions = optional(
        &mut fields,
        Tag::ContextSpecific {
            constructed: true,
            number: TagNumber::N0,
        },
    )?;
    check_extensions(fields.finish(extensions)?.unwrap_or_default(), scope)?;
    if this_update > now.saturating_add(CLOCK_SKEW) {
        return Err(CrlError::NotYetValid);
    }
    if next_update <= now {
        return Err(CrlError::Expired);
    }
    Ok(Excerpt {
        this_update,
        next_update,
        revoked: find(entries, serials)?,
    })
}

fn check_issuer(name: &[u8], scope: &Scope) -> Result<(), CrlError> {
    if name.len() > MAX_PART {
        return Err(CrlError::Malformed);
    }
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

fn check_extensions(der: &[u8], scope: &Scope) -> Result<(), CrlError> {
    let mut extensions = extensions(der)?;
    while let Some(Extension {
        id,
        is_critical,
        value,
    }) = Extension::read(&mut extensions)?
    {
        if id == ISSUING_DISTRIBUTION_POINT.as_bytes() {
            if !covers(&IssuingDistributionPoint::from_der(value)?, scope) {
                return Err(CrlError::WrongScope);
            }
        } else if is_critical || id == DELTA_CRL_INDICATOR.as_bytes() {
            return Err(CrlError::Unsupported);
        }
    }
    Ok(())
}

/// CAs shard their lists. Another shard has a valid signature too, and would hide the revocation.
fn covers(point: &IssuingDistributionPoint, scope: &Scope) -> bool {
    let is_of_scope = |name: &GeneralName| match name {
        GeneralName::UniformResourceIdentifier(url) if url.as_str() == scope.url => true,
        other => other.to_der().is_ok_and(|der| scope.aliases.contains(&der)),
    };
    let is_named = match &point.distribution_point {
        Some(DistributionPointName::FullName(names)) => names.iter().any(is_of_scope),
        Some(DistributionPointName::NameRelativeToCRLIssuer(_)) => false,
        None => true,
    };
    let is_for_others = point.only_contains_ca_certs || point.only_contains_attribute_certs;
    is_named && !is_for_others && !point.indirect_crl && point.only_some_reasons.is_none()
}

fn find(
    entries: &[u8],
    serials: &HashSet<Box<[u8]>>,
) -> Result<HashMap<Box<[u8]>, Revocation>, CrlError> {
    let mut entries = SliceReader::new(entries)?;
    let mut revoked = HashMap::new();
    while !entries.is_finished() {
        let mut entry = SliceReader::new(required(&mut entries, Tag::Sequence)?)?;
        let serial = required(&mut entry, Tag::Integer)?;
        let time = entry.tlv_bytes()?;
        let reason = reason(entry.read_slice(entry.remaining_len())?)?;
        if let Some(serial) = serials.get(serial).filter(|_| reason != REMOVE_FROM_CRL) {
            revoked.insert(
                serial.clone(),
                Revocation {
                    at: seconds(Time::from_der(time)?),
                    reason,
                },
            );
        }
    }
    Ok(revoked)
}

/// An unknown critical extension of one entry invalidates the whole list (section 5.3).
fn reason(der: &[u8]) -> Result<u8, CrlError> {
    let mut extensions = extensions(der)?;
    let mut reason = None;
    while let Some(Extension {
        id,
        is_critical,
        value,
    }) = Extension::read(&mut extensions)?
    {
        if id == REASON_CODE.as_bytes() {
            reason = value.last().copied();
        } else if is_critical {
            return Err(CrlError::Unsupported);
        }
    }
    Ok(reason.unwrap_or(0))
}

fn extensions(der: &[u8]) -> Result<SliceReader<'_>, CrlError> {
    match der.len() {
        0 => Ok(SliceReader::new(der)?),
        1..=MAX_PART => Ok(SliceReader::new(contents(der, Tag::Sequence)?)?),
        _ => Err(CrlError::Malformed),
    }
}

struct Extension<'a> {
    id: &'a [u8],
    is_critical: bool,
    value: &'a [u8],
}

impl<'a> Extension<'a> {
    /// `None` after the last one.
    fn read(extensions: &mut SliceReader<'a>) -> der::Result<Option<Self>> {
        if extensions.is_finished() {
            return Ok(None);
        }
        let mut fields = SliceReader::new(required(extensions, Tag::Sequence)?)?;
        let id = required(&mut fields, Tag::ObjectIdentifier)?;
        let is_critical = optional(&mut fields, Tag::Boolean)?.is_some_and(|flag| flag != [0]);
        Ok(Some(Self {
            id,
            is_critical,
            value: required(&mut fields, Tag::OctetString)?,
        }))
    }
}

/// The contents of the next element.
fn required<'a>(reader: &mut SliceReader<'a>, tag: Tag) -> der::Result<&'a [u8]> {
    let element: AnyRef<'a> = reader.decode()?;
    element.tag().assert_eq(tag)?;
    Ok(element.value())
}

fn optional<'a>(reader: &mut SliceReader<'a>, tag: Tag) -> der::Result<Option<&'a [u8]>> {
    (reader.peek_byte() == Some(tag.octet()))
        .then(|| required(reader, tag))
        .transpose()
}

fn seconds(time: Time) -> i64 {
    i64::try_from(time.to_unix_duration().as_secs()).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests;
