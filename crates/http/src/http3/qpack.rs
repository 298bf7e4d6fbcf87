//! Header compression (RFC 9204) with the static table only. Without a dynamic table, streams never
//! block each other.

mod recent;
pub(super) mod static_table;

use http::StatusCode;
use portcullis_base::fields::Fields;
pub use recent::RecentFields;

use super::error::{ErrorCode, Http3Violation};
use crate::http2::hpack::{decode_integer, encode_integer, huffman};

const INVALID: Http3Violation =
    ErrorCode::DecompressionFailed.because("invalid QPACK header block");
/// Indexed field line of `:status: 200`.
const STATUS_200: u8 = 0xc0 | 25;
/// The leading bits of a literal field line with a static table name or a literal name, each with
/// and without the bit that forbids indexing (RFC 9204, sections 4.5.4 and 4.5.6).
const STATIC_NAME: u8 = 0x50;
const STATIC_NAME_NEVER_INDEXED: u8 = 0x70;
const LITERAL_NAME: u8 = 0x20;
const LITERAL_NAME_NEVER_INDEXED: u8 = 0x30;

/// Name and value.
type RawFieldLine<'a> = (&'a [u8], &'a [u8]);

/// Reads the field lines of one header block.
pub struct QpackDecoder<'a> {
    rest: &'a [u8],
    /// Buffers for Huffman-coded text.
    name: Vec<u8>,
    value: Vec<u8>,
}

impl<'a> QpackDecoder<'a> {
    pub fn new(block: &'a [u8]) -> Result<Self, Http3Violation> {
        // Required Insert Count is 0, and Base is not negative (RFC 9204, section 4.5.1).
        let [0, 0..0x80, ..] = block else {
            return Err(INVALID);
        };
        let mut rest = &block[1..];
        integer(&mut rest, 7)?;
        Ok(Self {
            rest,
            name: Vec::new(),
            value: Vec::new(),
        })
    }

    pub fn next_field(&mut self) -> Result<Option<RawFieldLine<'_>>, Http3Violation> {
        let Self { rest, name, value } = self;
        let Some(first) = rest.first() else {
            return Ok(None);
        };

        // The first bits select an entry of the static table, only its name, or a literal name (RFC
        // 9204, sections 4.5.2, 4.5.4 and 4.5.6).
        let name = match first >> 4 {
            0b1100.. => return entry(rest, 6).map(Some),
            0b0101 | 0b0111 => entry(rest, 4)?.0,
            0b0010 | 0b0011 => string(rest, 3, name)?,
            // The other forms refer to the dynamic table, which has a capacity of 0.
            _ => return Err(INVALID),
        };
        Ok(Some((name, string(rest, 7, value)?)))
    }
}

fn integer(rest: &mut &[u8], prefix: u32) -> Result<usize, Http3Violation> {
    decode_integer(rest, *rest.first().ok_or(INVALID)?, prefix).map_err(|_| INVALID)
}

fn entry(rest: &mut &[u8], prefix: u32) -> Result<RawFieldLine<'static>, Http3Violation> {
    let (name, value) = static_table::FIELDS
        .get(integer(rest, prefix)?)
        .ok_or(INVALID)?;
    Ok((name.as_bytes(), value.as_bytes()))
}

fn string<'a, 'b: 'a>(
    rest: &mut &'b [u8],
    prefix: u32,
    buffer: &'a mut Vec<u8>,
) -> Result<&'a [u8], Http3Violation> {
    let is_huffman = rest.first().is_some_and(|first| first & 1 << prefix != 0);
    let length = integer(rest, prefix)?;
    let text = rest.split_off(..length).ok_or(INVALID)?;
    if !is_huffman {
        return Ok(text);
    }
    buffer.clear();
    huffman::decode(text, buffer).ok_or(INVALID)?;
    Ok(buffer)
}

/// Appends the block of a response head or, without a status, of trailers.
pub fn encode(status: Option<StatusCode>, headers: &Fields, output: &mut Vec<u8>) {
    // Required Insert Count and Base are 0 (RFC 9204, section 4.5.1).
    output.extend([0, 0]);
    match status {
        Some(StatusCode::OK) => output.push(STATUS_200),
        Some(status) => encode_field(
            ":status",
            status.as_str().as_bytes(),
            Indexing::Allowed,
            output,
        ),
        None => {}
    }
    for (name, value) in headers.iter() {
        let indexing = if value.is_sensitive() {
            Indexing::Never
        } else {
            Indexing::Allowed
        };
        encode_field(name.as_str(), value.as_bytes(), indexing, output);
    }
}

/// Whether intermediaries may add a field to their dynamic table (RFC 9204, section 7.1.3).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Indexing {
    Allowed,
    Never,
}

/// Appends a literal field line.
pub fn encode_field(name: &str, value: &[u8], indexing: Indexing, output: &mut Vec<u8>) {
    match static_table::index_of(name) {
        Some(index) => {
            let form = if indexing == Indexing::Never {
                STATIC_NAME_NEVER_INDEXED
            } else {
                STATIC_NAME
            };
            encode_integer(form, 4, index, output);
        }
        None => {
            let form = if indexing == Indexing::Never {
                LITERAL_NAME_NEVER_INDEXED
            } else {
                LITERAL_NAME
            };
            encode_integer(form, 3, name.len(), output);
            output.extend_from_slice(name.as_bytes());
        }
    }

    encode_integer(0, 7, value.len(), output);
    output.extend_from_slice(value);
}
