//! Parses a request stream: one header block, data, and optional trailers (RFC 9114, section 4.1).

use std::mem;
use std::rc::Rc;

use bytes::Bytes;
use http::HeaderMap;

use super::error::{ErrorCode, Http3Error};
use super::frame::{self, DATA, FramePiece, FrameReader, HEADERS};
use super::quota::Quota;
use crate::http2::{BlockKind, FieldCollector, HeadFault, RequestHead};

const MALFORMED: Http3Error = Http3Error::Stream(ErrorCode::MessageError);

/// A part of a request, in the order of arrival.
pub enum RequestPart {
    /// After an error, the rest of the stream must not be read.
    Head(Result<RequestHead, HeadFault>),
    Data(Bytes),
    Trailers(HeaderMap),
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum ExpectedPart {
    Head,
    Body,
    End,
}

/// Turns the bytes of one request stream into its parts.
pub struct MessageReader {
    pub quota: Rc<Quota>,
    frames: FrameReader,
    expected: ExpectedPart,
    /// Start of a header block that arrives in pieces.
    block: Vec<u8>,
    /// Rest of the Content-Length.
    left: Option<u64>,
}

impl MessageReader {
    #[inline]
    pub fn new(quota: Rc<Quota>) -> Self {
        Self {
            quota,
            frames: FrameReader::default(),
            expected: ExpectedPart::Head,
            block: Vec::new(),
            left: None,
        }
    }

    /// Consumes frames from `input` until they yield a part of the request. Returns `None` at the
    /// end of `input`.
    pub fn read(&mut self, input: &mut Bytes) -> Result<Option<RequestPart>, Http3Error> {
        while let Some(piece) = self.frames.read(input) {
            let part = match piece {
                FramePiece::Start { kind, length } => self.start_frame(kind, length)?,
                FramePiece::Payload {
                    kind: HEADERS,
                    bytes,
                    is_last,
                } => self.collect_block(&bytes, is_last)?,
                FramePiece::Payload {
                    kind: DATA, bytes, ..
                } if !bytes.is_empty() => {
                    self.quota.budget.borrow_mut().add_data();
                    Some(RequestPart::Data(bytes))
                }
                // Empty DATA and unknown frames are ignored (RFC 9114, section 9). They spend the
                // budget for control frames, which ends a flood of them.
                FramePiece::Payload { bytes, .. } => {
                    self.quota.charge(bytes.len())?;
                    None
                }
            };
            if part.is_some() {
                return Ok(part);
            }
        }
        Ok(None)
    }

    /// Checks that the stream may end here.
    pub fn finish(&self) -> Result<(), Http3Error> {
        if self.frames.is_inside_frame() {
            return Err(ErrorCode::FrameError
                .because("the stream ends inside a frame")
                .into());
        }
        match (self.expected, self.left) {
            (ExpectedPart::Head, _) => Err(Http3Error::Stream(ErrorCode::RequestIncomplete)),
            (_, Some(1..)) => Err(MALFORMED),
            _ => Ok(()),
        }
    }

    /// Checks the type and length of a frame before its payload arrives.
    fn start_frame(&mut self, kind: u64, length: u64) -> Result<Option<RequestPart>, Http3Error> {
        let is_too_large = length > self.quota.header_bytes as u64;
        match (kind, self.expected) {
            // An oversized head is reported before its payload arrives, so that the caller can
            // respond with 431.
            (HEADERS, ExpectedPart::Head) => {
                Ok(is_too_large.then_some(RequestPart::Head(Err(HeadFault::TooLarge))))
            }
            (HEADERS, ExpectedPart::Body) if is_too_large => Err(MALFORMED),
            (HEADERS, ExpectedPart::Body) => Ok(None),
            (DATA, ExpectedPart::Body) => {
                if let Some(left) = &mut self.left {
                    *left = left.checked_sub(length).ok_or(MALFORMED)?;
                }
                Ok(None)
            }
            _ if frame::is_known(kind) => Err(ErrorCode::FrameUnexpected
                .because("unexpected frame on a request stream")
                .into()),
            _ => Ok(None),
        }
    }

    /// Collects the pieces of a header block, and decodes it after the last one.
    fn collect_block(
        &mut self,
        bytes: &[u8],
        is_last: bool,
    ) -> Result<Option<RequestPart>, Http3Error> {
        if !is_last {
            if !self.quota.reserve(bytes.len()) {
                return Err(Http3Error::Stream(match self.expected {
                    // The request has not started, so the client may send it again.
                    ExpectedPart::Head => ErrorCode::RequestRejected,
                    ExpectedPart::Body | ExpectedPart::End => ErrorCode::ExcessiveLoad,
                }));
            }
            self.block.extend_from_slice(bytes);
            return Ok(None);
        }

        // A block that arrives in one piece needs no copy.
        if self.block.is_empty() {
            return self.decode_block(bytes).map(Some);
        }
        let mut block = mem::take(&mut self.block);
        self.quota.release(block.len());
        block.extend_from_slice(bytes);
        self.decode_block(&block).map(Some)
    }

    /// Decodes a complete header block: the first is the head, and the second the trailers.
    fn decode_block(&mut self, block: &[u8]) -> Result<RequestPart, Http3Error> {
        let kind = if self.expected == ExpectedPart::Head {
            BlockKind::Request
        } else {
            BlockKind::Trailers
        };
        let mut fields = FieldCollector::new(kind, self.quota.header_bytes);
        self.quota.recent_fields.borrow_mut().decode(
            block,
            self.quota.header_bytes,
            |field, size| fields.add(field, size),
        )?;

        if kind == BlockKind::Trailers {
            self.expected = ExpectedPart::End;
            return fields
                .trailers()
                .map(RequestPart::Trailers)
                .map_err(|_| MALFORMED);
        }

        self.expected = ExpectedPart::Body;
        self.quota.budget.borrow_mut().add_request();
        let head = fields.request();
        match &head {
            Ok(head) => self.left = head.length,
            Err(HeadFault::Malformed) => return Err(MALFORMED),
            // The caller responds with 431 (RFC 9114, section 4.2.2).
            Err(HeadFault::TooLarge) => {}
        }
        Ok(RequestPart::Head(head))
    }
}

impl Drop for MessageReader {
    #[inline]
    fn drop(&mut self) {
        self.quota.release(self.block.len());
    }
}
