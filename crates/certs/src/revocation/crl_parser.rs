//! The syntax of certificate revocation lists (RFC 5280, section 5.1).
//!
//! The parser only splits a list into fields. Its callers decide what they mean:
//! [`crl`](super::crl) for the certificates that the gateway serves, and path validation for peer
//! certificates.
//!
//! Nothing is allocated. A tenant can make the gateway download any list, and parsers that collect
//! the entries need many times its size.

use std::iter;

use x509_cert::der::asn1::AnyRef;
use x509_cert::der::{Decode, Tag};

use crate::der::{
    BOOLEAN, DerElement, GENERALIZED_TIME, INTEGER, OCTET_STRING, OID, SEQUENCE, UTC_TIME,
};

/// The tag of `crlExtensions`.
const EXTENSIONS: u8 = 0xa0;

/// The input does not have the structure of a CRL.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MalformedCrl;

/// How closely the input must follow DER.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Encoding {
    /// Tags must be known, and lengths in their shortest form.
    Strict,
    /// Any tag and any form of a definite length is accepted.
    Lenient,
}

/// Reads a `TBSCertList` in three steps: [`start`](Self::start), [`dates`](Self::dates) and
/// [`finish`](Self::finish). A caller can reject the list after each of them.
pub struct CrlParser<'a>(SequenceReader<'a>);

/// The fields before the dates.
pub struct CrlHeader<'a> {
    pub version: Option<DerElement<'a>>,
    pub algorithm: DerElement<'a>,
    pub issuer: DerElement<'a>,
}

/// The validity period of a list, not yet decoded.
pub struct Dates<'a> {
    pub this_update: DerElement<'a>,
    pub next_update: Option<DerElement<'a>>,
}

/// The fields after the dates.
pub struct CrlBody<'a> {
    entries: SequenceReader<'a>,
    pub extensions: Option<CrlExtensions<'a>>,
}

/// An element of `revokedCertificates`.
pub struct CrlEntry<'a> {
    /// The contents of the INTEGER, as the CA wrote them.
    pub serial: &'a [u8],
    pub revoked_at: DerElement<'a>,
    pub extensions: CrlExtensions<'a>,
}

/// The extensions of a list or of an entry, not yet parsed.
#[derive(Clone, Copy)]
pub struct CrlExtensions<'a> {
    /// A SEQUENCE with its header, or nothing.
    pub der: &'a [u8],
    encoding: Encoding,
}

/// One extension of a list or of an entry.
pub struct Extension<'a> {
    pub oid: &'a [u8],
    pub is_critical: bool,
    pub value: &'a [u8],
    /// More bytes follow the value, which the RFC does not allow.
    pub has_trailing_data: bool,
}

/// Returns whether `der` has the structure of a signed list.
pub(super) fn is_crl(der: &[u8]) -> bool {
    let read = || {
        let message = SequenceReader::from_sequence(der, Encoding::Lenient)?.any()?;
        let (mut parser, _) = CrlParser::start(message.whole, Encoding::Lenient)?;
        let is_dated = matches!(parser.dates()?.this_update.tag, UTC_TIME | GENERALIZED_TIME);
        parser.finish().map(|_| is_dated)
    };
    read() == Ok(true)
}

impl<'a> CrlParser<'a> {
    /// Reads the header of `message`, the signed part of a list.
    pub fn start(
        message: &'a [u8],
        encoding: Encoding,
    ) -> Result<(Self, CrlHeader<'a>), MalformedCrl> {
        let mut fields = SequenceReader::from_sequence(message, encoding)?;
        let header = CrlHeader {
            version: fields.optional(&[INTEGER])?,
            algorithm: fields.any()?,
            issuer: fields.any()?,
        };
        Ok((Self(fields), header))
    }

    pub fn dates(&mut self) -> Result<Dates<'a>, MalformedCrl> {
        Ok(Dates {
            this_update: self.0.any()?,
            next_update: self.0.optional(&[UTC_TIME, GENERALIZED_TIME])?,
        })
    }

    pub fn finish(self) -> Result<CrlBody<'a>, MalformedCrl> {
        let Self(mut fields) = self;
        let entries = fields.optional(&[SEQUENCE])?;
        let extensions = fields.optional(&[EXTENSIONS])?;
        fields.expect_end()?;

        let encoding = fields.encoding;
        Ok(CrlBody {
            entries: SequenceReader::new(entries.map_or(&[], |field| field.contents), encoding),
            extensions: extensions.map(|field| CrlExtensions {
                der: field.contents,
                encoding,
            }),
        })
    }
}

impl<'a> CrlBody<'a> {
    pub fn entries(&self) -> impl Iterator<Item = Result<CrlEntry<'a>, MalformedCrl>> {
        self.entries
            .clone()
            .sequences()
            .map(|fields| CrlEntry::read(fields?))
    }
}

impl<'a> CrlEntry<'a> {
    fn read(mut fields: SequenceReader<'a>) -> Result<Self, MalformedCrl> {
        Ok(Self {
            serial: fields.required(INTEGER)?,
            revoked_at: fields.any()?,
            extensions: CrlExtensions {
                der: fields.rest,
                encoding: fields.encoding,
            },
        })
    }
}

impl<'a> CrlExtensions<'a> {
    pub fn parse(
        self,
    ) -> Result<impl Iterator<Item = Result<Extension<'a>, MalformedCrl>>, MalformedCrl> {
        let list = match self.der {
            [] => SequenceReader::new(&[], self.encoding),
            der => SequenceReader::from_sequence(der, self.encoding)?,
        };
        Ok(list.sequences().map(|fields| Extension::read(fields?)))
    }
}

impl<'a> Extension<'a> {
    fn read(mut fields: SequenceReader<'a>) -> Result<Self, MalformedCrl> {
        let oid = fields.required(OID)?;
        let is_critical = match (fields.optional(&[BOOLEAN])?, fields.encoding) {
            (None, _) => false,
            // DER has only one way to write FALSE.
            (Some(flag), Encoding::Strict) => flag.contents != [0],
            (Some(flag), Encoding::Lenient) => flag.is_true(),
        };
        let value = fields.required(OCTET_STRING)?;

        Ok(Self {
            oid,
            is_critical,
            value,
            has_trailing_data: !fields.rest.is_empty(),
        })
    }
}

/// The elements of a SEQUENCE that have not been read yet.
#[derive(Clone)]
struct SequenceReader<'a> {
    rest: &'a [u8],
    encoding: Encoding,
}

impl<'a> SequenceReader<'a> {
    fn new(rest: &'a [u8], encoding: Encoding) -> Self {
        Self { rest, encoding }
    }

    /// Starts reading `der`, which must be exactly one SEQUENCE.
    fn from_sequence(der: &'a [u8], encoding: Encoding) -> Result<Self, MalformedCrl> {
        let mut outer = Self::new(der, encoding);
        let contents = outer.required(SEQUENCE)?;
        outer.expect_end()?;
        Ok(Self::new(contents, encoding))
    }

    /// Takes the next element, whatever its tag.
    fn any(&mut self) -> Result<DerElement<'a>, MalformedCrl> {
        let element = DerElement::first(self.rest).ok_or(MalformedCrl)?;
        if self.encoding == Encoding::Strict && AnyRef::from_der(element.whole).is_err() {
            return Err(MalformedCrl);
        }
        self.rest = &self.rest[element.whole.len()..];
        Ok(element)
    }

    /// Takes the next element, which must have `tag`, and returns its contents.
    fn required(&mut self, tag: u8) -> Result<&'a [u8], MalformedCrl> {
        self.any()?.expect(tag).ok_or(MalformedCrl)
    }

    /// Takes the next element if it has one of `tags`.
    fn optional(&mut self, tags: &[u8]) -> Result<Option<DerElement<'a>>, MalformedCrl> {
        match self.rest.first() {
            Some(tag) if tags.contains(tag) => self.any().map(Some),
            Some(&tag) if self.encoding == Encoding::Strict && Tag::try_from(tag).is_err() => {
                Err(MalformedCrl)
            }
            _ => Ok(None),
        }
    }

    fn expect_end(&self) -> Result<(), MalformedCrl> {
        match self.rest {
            [] => Ok(()),
            _ => Err(MalformedCrl),
        }
    }

    /// Reads each remaining element as a SEQUENCE. The iterator ends after its first error.
    fn sequences(mut self) -> impl Iterator<Item = Result<Self, MalformedCrl>> {
        iter::from_fn(move || {
            if self.rest.is_empty() {
                return None;
            }

            let contents = self.required(SEQUENCE);
            if contents.is_err() {
                self.rest = &[];
            }
            Some(contents.map(|contents| Self::new(contents, self.encoding)))
        })
    }
}
