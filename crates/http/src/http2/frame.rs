//! Frames and error codes (RFC 9113, sections 4.1, 6 and 7).

pub const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// The length of a frame header, in bytes.
pub const HEADER_LENGTH: usize = 9;
/// Default of SETTINGS_MAX_FRAME_SIZE. Used in both directions.
pub const MAX_PAYLOAD: usize = 16 * 1024;
/// The largest stream ID or window. As a mask, it removes the reserved bit before such a value.
pub(super) const MAX_U31: u32 = u32::MAX >> 1;

pub const DATA: u8 = 0;
pub const HEADERS: u8 = 1;
pub const PRIORITY: u8 = 2;
pub const RST_STREAM: u8 = 3;
pub const SETTINGS: u8 = 4;
pub const PUSH_PROMISE: u8 = 5;
pub const PING: u8 = 6;
pub const GOAWAY: u8 = 7;
pub const WINDOW_UPDATE: u8 = 8;
pub const CONTINUATION: u8 = 9;
/// RFC 9218, section 7.1.
pub const PRIORITY_UPDATE: u8 = 0x10;

pub const ACK: u8 = 1;
pub const END_STREAM: u8 = 1;
pub const END_HEADERS: u8 = 4;
pub const PADDED: u8 = 8;
pub const WITH_PRIORITY: u8 = 32;

/// The nine bytes before each payload (RFC 9113, section 4.1).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FrameHeader {
    pub length: usize,
    pub kind: u8,
    pub flags: u8,
    pub stream: u32,
}

impl FrameHeader {
    #[inline]
    pub fn parse([a, b, c, kind, flags, stream @ ..]: [u8; HEADER_LENGTH]) -> Self {
        let length = u32::from_be_bytes([0, a, b, c]) as usize;
        Self {
            length,
            kind,
            flags,
            stream: u32::from_be_bytes(stream) & MAX_U31,
        }
    }

    #[inline]
    pub fn has(&self, flag: u8) -> bool {
        self.flags & flag != 0
    }

    #[inline]
    pub fn to_bytes(self) -> [u8; HEADER_LENGTH] {
        // Payloads are never longer than `MAX_PAYLOAD`.
        let [_, a, b, c] = (self.length as u32).to_be_bytes();
        let [d, e, f, g] = self.stream.to_be_bytes();
        [a, b, c, self.kind, self.flags, d, e, f, g]
    }
}

/// Header and payload of a frame, and the input after it.
type WholeFrame<'a> = (FrameHeader, &'a [u8], &'a [u8]);

/// Returns the first frame of `input` if it is complete.
#[inline]
pub fn split(input: &[u8]) -> Result<Option<WholeFrame<'_>>, Violation> {
    let Some((head, rest)) = input.split_first_chunk() else {
        return Ok(None);
    };
    let head = checked(FrameHeader::parse(*head))?;
    Ok(rest
        .split_at_checked(head.length)
        .map(|(payload, rest)| (head, payload, rest)))
}

/// Rejects a frame above SETTINGS_MAX_FRAME_SIZE (RFC 9113, section 4.2).
#[inline]
pub fn checked(head: FrameHeader) -> Result<FrameHeader, Violation> {
    if head.length > MAX_PAYLOAD {
        return Err(Violation::size("frame too large"));
    }
    Ok(head)
}

/// Removes the padding.
#[inline]
pub fn unpadded(head: FrameHeader, payload: &[u8]) -> Result<&[u8], Violation> {
    if !head.has(PADDED) {
        return Ok(payload);
    }
    let unpadded = payload.split_first().and_then(|(padding, rest)| {
        let length = rest.len().checked_sub(usize::from(*padding))?;
        rest.get(..length)
    });
    unpadded.ok_or(Violation::protocol("padding longer than the payload"))
}

/// Returns the stream ID with which `payload` starts.
#[inline]
pub fn stream_id(payload: &[u8]) -> Option<u32> {
    number(payload.get(..4)?).map(|stream| stream & MAX_U31)
}

/// Reads a payload of exactly four bytes.
#[inline]
pub fn number(payload: &[u8]) -> Option<u32> {
    payload.try_into().ok().map(u32::from_be_bytes)
}

/// Returns the header block in a HEADERS frame, and the stream that its priority depends on.
#[inline]
pub fn header_fragment(
    head: FrameHeader,
    payload: &[u8],
) -> Result<(&[u8], Option<u32>), Violation> {
    let fragment = unpadded(head, payload)?;
    if !head.has(WITH_PRIORITY) {
        return Ok((fragment, None));
    }

    // The priority is a stream ID and one byte of weight (RFC 9113, section 6.2).
    let parts = fragment
        .split_at_checked(5)
        .map(|(priority, rest)| (rest, stream_id(priority)));
    parts.ok_or(Violation::size("HEADERS frame too short for its priority"))
}

/// The reason in RST_STREAM and GOAWAY (RFC 9113, section 7).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ErrorCode(pub u32);

impl ErrorCode {
    pub const NO_ERROR: Self = Self(0);
    pub const PROTOCOL_ERROR: Self = Self(1);
    pub const INTERNAL_ERROR: Self = Self(2);
    pub const FLOW_CONTROL_ERROR: Self = Self(3);
    pub const STREAM_CLOSED: Self = Self(5);
    pub const FRAME_SIZE_ERROR: Self = Self(6);
    pub const REFUSED_STREAM: Self = Self(7);
    pub const CANCEL: Self = Self(8);
    pub const COMPRESSION_ERROR: Self = Self(9);
    pub const CONNECT_ERROR: Self = Self(10);
    pub const ENHANCE_YOUR_CALM: Self = Self(11);
}

/// The stream was reset by the client or the server, or its connection closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the stream was reset with error code {}", .0.0)]
pub struct Http2Reset(pub ErrorCode);

/// A connection error. The peer gets a GOAWAY.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{what}")]
pub struct Violation {
    pub code: ErrorCode,
    pub what: &'static str,
}

impl Violation {
    pub const fn new(code: ErrorCode, what: &'static str) -> Self {
        Self { code, what }
    }

    pub const fn protocol(what: &'static str) -> Self {
        Self::new(ErrorCode::PROTOCOL_ERROR, what)
    }

    pub const fn size(what: &'static str) -> Self {
        Self::new(ErrorCode::FRAME_SIZE_ERROR, what)
    }

    pub const fn flood(what: &'static str) -> Self {
        Self::new(ErrorCode::ENHANCE_YOUR_CALM, what)
    }
}
