//! Parses certificate revocation lists (RFC 5280, section 5). A list may lack extensions and `nextUpdate`.

use std::ops::Range;

use aws_lc_rs::digest::{SHA256, digest};
use portcullis_certs::lifetime::{self, Dated};
use x509_parser::prelude::{ASN1Time, FromDer, X509Name};

use super::bundle::Bundle;
use super::der::{self, Element, Extension, INTEGER, SEQUENCE};
use super::names::{GeneralName, Name};
use super::signature::{Signatures, SignedBytes};
use super::{Certificate, ChainError};

/// The reason of an entry in a delta CRL that ends a hold, as an ENUMERATED.
const REMOVE_FROM_CRL: &[u8] = &[0x0a, 1, 8];
/// Seconds by which the clock of a CA may be ahead.
const MAX_SKEW: u64 = 300;
/// CAs of one name that are tried as the signer of a list.
const MAX_SIGNERS: usize = 8;

pub struct RevocationList {
    pub(super) signed: SignedBytes,
    /// SHA-256 of the list.
    pub id: [u8; 32],
    pub(super) issuer: Name,
    /// For messages.
    pub(super) issuer_text: String,
    pub(super) issuer_key_id: Option<Box<[u8]>>,
    /// In Unix seconds.
    pub this_update: u64,
    pub next_update: Option<u64>,
    number: Box<[u8]>,
    /// It only has the changes since a complete list.
    pub is_delta: bool,
    scope: Scope,
    /// It has a critical extension that is not supported, or is an indirect list.
    pub(super) is_unsupported: bool,
    revoked: Serials,
    /// Those whose hold has ended since the complete list.
    released: Serials,
}

/// Where the DER of a list has serial numbers, sorted by those.
#[derive(Default)]
struct Serials(Box<[Range<u32>]>);

impl Serials {
    /// `serials` are slices of `der`.
    fn new(mut serials: Vec<&[u8]>, der: &[u8]) -> Option<Self> {
        serials.sort_unstable();
        let place = |serial: &[u8]| {
            let start = serial.as_ptr().addr().checked_sub(der.as_ptr().addr())?;
            Some(u32::try_from(start).ok()?..u32::try_from(start + serial.len()).ok()?)
        };
        serials
            .into_iter()
            .map(place)
            .collect::<Option<_>>()
            .map(Self)
    }

    fn contains(&self, serial: &[u8], der: &[u8]) -> bool {
        self.0
            .binary_search_by_key(&Some(serial), |place| {
                der.get(place.start as usize..place.end as usize)
            })
            .is_ok()
    }
}

/// The extension `issuingDistributionPoint`.
#[derive(Default, PartialEq, Eq)]
struct Scope {
    point: Option<Vec<GeneralName>>,
    only_leaves: bool,
    only_authorities: bool,
    /// It is only for some reasons, or for attribute certificates.
    rest: Vec<u8>,
}

impl RevocationList {
    pub fn parse(der: &[u8]) -> Option<Self> {
        let [body, algorithm, _] = *Element::read(der)?.sequence()? else {
            return None;
        };
        let mut fields = body.sequence()?.into_iter().peekable();
        let version = fields.next_if(|it| it.tag == INTEGER);
        if version.is_some_and(|it| !matches!(it.count(), Some(0 | 1)))
            || fields.next()?.whole != algorithm.whole
        {
            return None;
        }
        let issuer = fields.next()?.whole;
        let this_update = time(fields.next()?)?;
        let next_update = fields.next_if(|it| matches!(it.tag, 0x17 | 0x18));
        let mut list = Self {
            signed: SignedBytes::new(der),
            id: digest(&SHA256, der).as_ref().try_into().ok()?,
            issuer: Name::read(issuer)?,
            issuer_text: lifetime::short(&X509Name::from_der(issuer).ok()?.1),
            issuer_key_id: None,
            this_update,
            next_update: match next_update {
                Some(field) => Some(time(field)?),
                None => None,
            },
            number: Box::default(),
            is_delta: false,
            scope: Scope::default(),
            is_unsupported: false,
            revoked: Serials::default(),
            released: Serials::default(),
        };
        if let Some(entries) = fields.next_if(|it| it.tag == SEQUENCE) {
            list.read_entries(entries, der)?;
        }
        if let Some(extensions) = fields.next_if(|it| it.tag == 0xa0) {
            Extension::all(Element::read(extensions.contents)?)?
                .iter()
                .try_for_each(|it| list.read_extension(it))?;
        }
        fields.next().is_none().then_some(list)
    }

    fn read_entries(&mut self, entries: Element<'_>, der: &[u8]) -> Option<()> {
        let mut revoked = Vec::new();
        let mut released = Vec::new();
        for entry in entries.children()? {
            let (serial, extensions) = match *entry.sequence()? {
                [serial, _] => (serial, Vec::new()),
                [serial, _, extensions] => (serial, Extension::all(extensions)?),
                _ => return None,
            };
            // The reason, the instruction for a hold, and the date of invalidity.
            self.is_unsupported |= extensions
                .iter()
                .any(|it| it.is_critical && !matches!(it.standard(), Some(21 | 23 | 24)));
            let is_released = extensions
                .iter()
                .any(|it| it.standard() == Some(21) && it.value == REMOVE_FROM_CRL);
            if is_released {
                &mut released
            } else {
                &mut revoked
            }
            .push(serial.integer()?);
        }
        (self.revoked, self.released) = (Serials::new(revoked, der)?, Serials::new(released, der)?);
        Some(())
    }

    fn read_extension(&mut self, extension: &Extension<'_>) -> Option<()> {
        match extension.standard() {
            Some(20) => self.number = Element::read(extension.value)?.integer()?.into(),
            Some(27) => self.is_delta = true,
            Some(28) => {
                for field in Element::read(extension.value)?.sequence()? {
                    match field.tag {
                        0xa0 => {
                            self.scope.point =
                                Some(GeneralName::of_distribution_point(field, &self.issuer)?)
                        }
                        0x81 => self.scope.only_leaves = field.is_true(),
                        0x82 => self.scope.only_authorities = field.is_true(),
                        0x84 => self.is_unsupported |= field.is_true(),
                        0x85 if !field.is_true() => {}
                        _ => self.scope.rest.extend(field.whole),
                    }
                }
            }
            Some(35) => self.issuer_key_id = der::authority_key(extension.value),
            _ => self.is_unsupported |= extension.is_critical,
        }
        Some(())
    }

    /// `None` if it does not expire.
    pub fn dated(&self) -> Option<Dated> {
        let not_before = self.this_update.cast_signed();
        let not_after = self.next_update?.cast_signed();
        Some(Dated {
            subject: None,
            issuer: self.issuer_text.clone(),
            not_before,
            not_after,
        })
    }

    pub fn der(&self) -> &[u8] {
        self.signed.der()
    }

    pub fn is_empty(&self) -> bool {
        self.revoked.0.is_empty()
    }

    /// Whether its issuer has this name, in DER.
    pub fn is_of(&self, name: &[u8]) -> bool {
        Name::read(name).is_some_and(|name| name == self.issuer)
    }

    /// Whether it has the issuer and the serial number of `certificate`, whichever key has signed it.
    pub(super) fn names(&self, certificate: &Certificate) -> bool {
        self.issuer == certificate.issuer && self.revoked.contains(&certificate.serial, self.der())
    }

    /// Whether it overrules the entry of `other` for `certificate`, as after the end of a hold.
    pub(super) fn overrules(&self, other: &Self, certificate: &Certificate) -> bool {
        let releases =
            || self.released.contains(&certificate.serial, self.der()) && !self.is_unsupported;
        self.replaces(other)
            || self.is_same_series(other) && self.is_newer_than(other) && releases()
    }

    /// Whether it would have `certificate` of its issuer after any revocation.
    pub(super) fn covers(&self, certificate: &Certificate) -> bool {
        let Scope {
            point,
            only_leaves,
            only_authorities,
            rest,
        } = &self.scope;
        let is_named =
            |name: &GeneralName| certificate.extensions.distribution_points.contains(name);
        !(self.is_delta
            || self.is_unsupported
            || if certificate.is_ca() {
                *only_leaves
            } else {
                *only_authorities
            })
            && rest.is_empty()
            && point
                .as_ref()
                .is_none_or(|names| names.iter().any(is_named))
    }

    /// Whether it is only for certificates that name its distribution point.
    pub(super) fn has_point(&self) -> bool {
        self.scope.point.is_some()
    }

    /// `now` is in Unix seconds.
    pub fn has_started(&self, now: u64) -> bool {
        self.this_update <= now.saturating_add(MAX_SKEW)
    }

    pub fn is_newer_than(&self, other: &Self) -> bool {
        (self.this_update, self.number.len(), &self.number)
            > (other.this_update, other.number.len(), &other.number)
    }

    /// Whether it is a later version of `other`. As long as its signature has not been verified, the key identifier
    /// stands for the key.
    pub fn replaces(&self, other: &Self) -> bool {
        self.is_same_series(other)
            && self.is_newer_than(other)
            && !self.is_unsupported
            && (other.is_delta || !self.is_delta)
    }

    /// Whether both have the same issuer, key and scope.
    pub fn is_same_series(&self, other: &Self) -> bool {
        let has_same_key = match (self.signed.known_signer(), other.signed.known_signer()) {
            (None, None) => self.issuer_key_id == other.issuer_key_id,
            (own, other) => own == other,
        };
        self.issuer == other.issuer && has_same_key && self.scope == other.scope
    }

    /// Whether a verification has shown that `authority` signed it.
    pub(super) fn is_known_of(&self, authority: &Certificate) -> bool {
        self.issuer == authority.subject && self.signed.known_signer() == Some(&authority.key)
    }

    /// Why it is of no use with `bundle`. If its issuer is not there, a peer may still present that.
    pub(super) fn fault_in(&self, bundle: &Bundle) -> Option<&'static str> {
        if self.is_unsupported {
            return Some(
                "it is an indirect list, or has a critical extension that is not supported",
            );
        }
        let mut named: Vec<_> = bundle
            .named(&self.issuer)
            .map(|it| &it.certificate)
            .collect();
        named.sort_by_key(|it| it.is_identified_by(self.issuer_key_id.as_deref()) == Some(false));
        let mut fault = None;
        let mut signatures = Signatures(MAX_SIGNERS);
        for issuer in named {
            match self.signed.verify(&issuer.key, &mut signatures) {
                Ok(()) if issuer.may_sign_lists() => return None,
                Ok(()) => fault = Some("its issuer may not sign revocation lists"),
                Err(ChainError::Algorithm) => {
                    fault = fault.or(Some("its signature algorithm is not supported"))
                }
                Err(_) => fault = fault.or(Some("its issuer did not sign it")),
            }
        }
        fault
    }
}

impl std::fmt::Debug for RevocationList {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RevocationList")
            .field("issuer", &self.issuer_text)
            .finish_non_exhaustive()
    }
}

fn time(field: Element<'_>) -> Option<u64> {
    Some(u64::try_from(ASN1Time::from_der(field.whole).ok()?.1.timestamp()).unwrap_or(0))
}
