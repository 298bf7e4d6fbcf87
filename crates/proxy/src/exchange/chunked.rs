//! Decoder for chunked bodies (RFC 9112, section 7.1) of requests and responses. Data is not
//! copied, and extensions are dropped.
//!
//! The decoder is strict, because different interpretations of a chunk size allow request
//! smuggling.

use bytes::{Buf, Bytes, BytesMut};
use http::header::{HeaderMap, HeaderName, HeaderValue};
use memchr::{memchr, memchr_iter};

use super::tolerant_http;

/// The most bytes in a chunk size line, including its extensions.
const MAX_SIZE_LINE: usize = 4 * 1024;
/// The most bytes of extensions in one body.
const MAX_EXTENSIONS: usize = 16 * 1024;
const MAX_TRAILERS: usize = 16 * 1024;
const MAX_TRAILER_FIELDS: usize = 256;
/// Larger chunks are rejected, so that the sum cannot overflow.
const MAX_CHUNK: u64 = 1 << 60;
const MAX_DIGITS: usize = 16;

/// Decodes one chunked body from input that arrives in arbitrary pieces.
#[derive(Debug, Default)]
pub struct ChunkDecoder {
    state: ChunkState,
    /// Allows whitespace after a chunk size, which some backends send.
    padded: bool,
    /// Drops [sloppy] trailers.
    is_tolerant: bool,
    extensions: usize,
    /// Bytes of the trailer section that were already searched for its end.
    searched: usize,
    /// Fields that `Connection` names. They are removed from the trailers (RFC 9110, section
    /// 7.6.1).
    hop_by_hop: Box<[HeaderName]>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum ChunkState {
    #[default]
    Size,
    Data(u64),
    /// CRLF after the data of a chunk.
    DataEnd,
    Trailers,
    End,
}

/// The next part of a chunked body.
#[derive(Debug, PartialEq, Eq)]
pub enum DecodedPart {
    Data(Bytes),
    /// The body is complete. Remaining input belongs to the next message.
    End(Option<HeaderMap>),
}

/// Invalid encoding. The connection cannot be reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ChunkError(pub &'static str);

impl ChunkDecoder {
    /// Returns a decoder for requests. It allows no whitespace after a chunk size, because a
    /// backend could interpret that differently.
    pub fn of_request() -> Self {
        Self::default()
    }

    pub fn of_response(is_tolerant: bool) -> Self {
        Self {
            padded: true,
            is_tolerant,
            ..Self::of_request()
        }
    }

    pub fn without(self, hop_by_hop: Box<[HeaderName]>) -> Self {
        Self { hop_by_hop, ..self }
    }

    /// Decodes the next part of the body, or returns `None` if more input is needed.
    pub fn decode(&mut self, input: &mut BytesMut) -> Result<Option<DecodedPart>, ChunkError> {
        if let Some(trailers) = self.decode_end(input)? {
            return Ok(Some(DecodedPart::End(trailers)));
        }

        match self.state {
            ChunkState::Data(left) if !input.is_empty() => {
                let length = usize::try_from(left).unwrap_or(usize::MAX).min(input.len());
                self.state = match left - length as u64 {
                    0 => ChunkState::DataEnd,
                    left => ChunkState::Data(left),
                };
                Ok(Some(DecodedPart::Data(input.split_to(length).freeze())))
            }
            _ => Ok(None),
        }
    }

    /// Consumes chunk framing until it reaches data or the end of the body. Returns `Some` with the
    /// trailers, if any, at the end, and otherwise `None`. Data stays in `input`.
    pub fn decode_end(
        &mut self,
        input: &mut BytesMut,
    ) -> Result<Option<Option<HeaderMap>>, ChunkError> {
        loop {
            match self.state {
                ChunkState::Size => {
                    let Some(size) = self.take_size(input)? else {
                        return Ok(None);
                    };
                    self.state = if size == 0 {
                        ChunkState::Trailers
                    } else {
                        ChunkState::Data(size)
                    };
                }

                ChunkState::Data(_) => return Ok(None),
                ChunkState::DataEnd => match &**input {
                    [b'\r', b'\n', ..] => {
                        input.advance(2);
                        self.state = ChunkState::Size;
                    }
                    [] | [b'\r'] => return Ok(None),
                    _ => return Err(ChunkError("chunk longer than its size")),
                },

                ChunkState::Trailers => {
                    let Some(mut trailers) = self.take_trailers(input)? else {
                        return Ok(None);
                    };

                    // Fields that `Connection` names are hop-by-hop, even in trailers (RFC 9110,
                    // section 7.6.1).
                    for name in std::mem::take(&mut self.hop_by_hop) {
                        trailers.remove(name);
                    }
                    self.state = ChunkState::End;
                    return Ok(Some((!trailers.is_empty()).then_some(trailers)));
                }

                ChunkState::End => return Ok(Some(None)),
            }
        }
    }

    pub fn is_end(&self) -> bool {
        self.state == ChunkState::End
    }

    /// Takes the line with a chunk size from `input`. Returns `None` if it is not complete yet.
    fn take_size(&mut self, input: &mut BytesMut) -> Result<Option<u64>, ChunkError> {
        let searched = input.get(..MAX_SIZE_LINE).unwrap_or(input);
        let Some(end) = memchr(b'\n', searched) else {
            if input.len() >= MAX_SIZE_LINE {
                return Err(ChunkError("chunk size line too long"));
            }
            return Ok(None);
        };
        let line = input.split_to(end + 1);

        // Servers disagree on whether a bare LF ends the line, which would allow request smuggling.
        let line = line
            .strip_suffix(b"\r\n")
            .ok_or(ChunkError("chunk size line without CR"))?;

        let digits = line
            .iter()
            .take_while(|byte| byte.is_ascii_hexdigit())
            .count();
        let (digits, extension) = line.split_at(digits);
        let size = parse_size(digits).ok_or(ChunkError("bad chunk size"))?;

        // Extensions are dropped, so without a total limit a peer could send endless input that no
        // body limit counts.
        self.extensions += extension.len();
        if self.extensions > MAX_EXTENSIONS {
            return Err(ChunkError("too many chunk extensions"));
        }

        // `padded` allows whitespace after the size, which some backends send.
        if !is_extension(extension, self.padded) {
            return Err(ChunkError("bad chunk extension"));
        }
        Ok(Some(size))
    }

    /// Takes the trailer section from `input`. Returns `None` until its empty line has arrived.
    fn take_trailers(&mut self, input: &mut BytesMut) -> Result<Option<HeaderMap>, ChunkError> {
        let section = input.get(..MAX_TRAILERS).unwrap_or(input);
        let unseen = section.get(self.searched..).unwrap_or_default();

        for end in memchr_iter(b'\n', unseen).map(|at| self.searched + at) {
            // httparse would accept a bare LF as a line end, so it is rejected here.
            let line = section
                .get(..end)
                .and_then(|before| before.strip_suffix(b"\r"));
            let line = line.ok_or(ChunkError("trailer without CR"))?;

            // An empty line ends the section. It is the first line if there are no trailers.
            if line.is_empty() || line.ends_with(b"\r\n") {
                let section = input.split_to(end + 1);
                return match parse_trailers(&section) {
                    Some(trailers) => Ok(Some(trailers)),
                    None => self.parse_sloppy(&section).map(Some),
                };
            }
        }

        self.searched = section.len();
        if self.searched == MAX_TRAILERS {
            return Err(ChunkError("trailers too large"));
        }
        Ok(None)
    }

    fn parse_sloppy(&self, section: &[u8]) -> Result<HeaderMap, ChunkError> {
        match tolerant_http::repaired_trailers(section).and_then(|section| parse_trailers(&section))
        {
            Some(trailers) if self.is_tolerant => Ok(trailers),
            Some(_) if self.padded => Err(ChunkError(
                "malformed trailers (tolerant-http accepts them)",
            )),
            _ => Err(ChunkError("malformed trailers")),
        }
    }
}

#[inline]
fn parse_size(digits: &[u8]) -> Option<u64> {
    if digits.len() > MAX_DIGITS {
        return None;
    }
    let size = u64::from_str_radix(str::from_utf8(digits).ok()?, 16).ok()?;
    (size < MAX_CHUNK).then_some(size)
}
/// Whether `rest` is a valid chunk extension. Whitespace is allowed before the `;` (RFC 9112,
/// section 7.1.1).
fn is_extension(rest: &[u8], padded: bool) -> bool {
    let is_clean = rest
        .iter()
        .all(|byte| *byte == b'\t' || (*byte >= b' ' && *byte != 0x7f));
    match rest.iter().find(|byte| !matches!(byte, b' ' | b'\t')) {
        Some(first) => *first == b';' && is_clean,
        None => rest.is_empty() || padded,
    }
}

fn parse_trailers(section: &[u8]) -> Option<HeaderMap> {
    let mut fields = [httparse::EMPTY_HEADER; MAX_TRAILER_FIELDS];
    let httparse::Status::Complete((_, fields)) =
        httparse::parse_headers(section, &mut fields).ok()?
    else {
        return None;
    };

    let mut trailers = HeaderMap::with_capacity(fields.len());
    for field in fields {
        let name = HeaderName::from_bytes(field.name.as_bytes()).ok()?;
        trailers.append(name, HeaderValue::from_bytes(field.value).ok()?);
    }
    Some(trailers)
}

#[cfg(test)]
mod tests;
