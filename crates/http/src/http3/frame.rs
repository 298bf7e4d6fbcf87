//! Frames (RFC 9114, section 7) and their variable-length integers (RFC 9000, section 16). The
//! input may end at any byte, and payloads are never buffered.

use bytes::{Buf, Bytes};

pub const DATA: u64 = 0;
pub const HEADERS: u64 = 1;
pub const CANCEL_PUSH: u64 = 3;
pub const SETTINGS: u64 = 4;
pub const GOAWAY: u64 = 7;
pub const MAX_PUSH_ID: u64 = 0xd;
/// RFC 9218, section 7.2.
pub const PRIORITY_UPDATE: u64 = 0xf0700;
pub const PUSH_PRIORITY_UPDATE: u64 = 0xf0701;

/// Whether RFC 9114 or RFC 9218 defines or forbids the frame type. Other frames are ignored.
pub fn is_known(kind: u64) -> bool {
    matches!(
        kind,
        0..=9 | MAX_PUSH_ID | PRIORITY_UPDATE | PUSH_PRIORITY_UPDATE
    )
}

/// Reads a variable-length integer that can be split between inputs.
#[derive(Default)]
pub struct IntegerReader {
    value: u64,
    /// Bytes that the partly read integer still needs.
    missing: u8,
}

impl IntegerReader {
    /// Returns `None` at the end of `input`.
    pub fn read(&mut self, input: &mut Bytes) -> Option<u64> {
        loop {
            let byte = input.try_get_u8().ok()?;
            *self = match self.missing {
                // The two high bits of the first byte give the length: 1, 2, 4 or 8 bytes.
                0 => Self {
                    value: u64::from(byte & 0x3f),
                    missing: (1 << (byte >> 6)) - 1,
                },
                missing => Self {
                    value: self.value << 8 | u64::from(byte),
                    missing: missing - 1,
                },
            };
            if !self.has_started() {
                return Some(self.value);
            }
        }
    }

    pub fn has_started(&self) -> bool {
        self.missing > 0
    }
}

/// A part of a frame. Each frame yields a `Start` and at least one `Payload`, which is empty only
/// if the frame is.
pub enum FramePiece {
    Start {
        kind: u64,
        length: u64,
    },
    Payload {
        kind: u64,
        bytes: Bytes,
        is_last: bool,
    },
}

/// Splits the bytes of a stream into the pieces of its frames.
#[derive(Default)]
pub struct FrameReader {
    integer: IntegerReader,
    kind: Option<u64>,
    /// Rest of the payload.
    left: Option<u64>,
}

impl FrameReader {
    /// Takes the next piece from `input`: the start of a frame, or as much of its payload as has
    /// arrived. Returns `None` at the end of `input`.
    pub fn read(&mut self, input: &mut Bytes) -> Option<FramePiece> {
        // A frame is its type, its length and its payload. The input can end inside each of them.
        if self.kind.is_none() {
            self.kind = self.integer.read(input);
        }
        let kind = self.kind?;
        let Some(left) = &mut self.left else {
            self.left = self.integer.read(input);
            return Some(FramePiece::Start {
                kind,
                length: self.left?,
            });
        };

        // An empty frame still yields its one, empty piece of payload.
        if input.is_empty() && *left > 0 {
            return None;
        }
        let wanted = usize::try_from(*left).unwrap_or(usize::MAX);
        let bytes = input.split_to(input.len().min(wanted));
        *left -= bytes.len() as u64;
        let is_last = *left == 0;
        if is_last {
            *self = Self::default();
        }
        Some(FramePiece::Payload {
            kind,
            bytes,
            is_last,
        })
    }

    pub fn is_inside_frame(&self) -> bool {
        self.kind.is_some() || self.integer.has_started()
    }
}

/// Appends a variable-length integer. `value` must be below 2^62.
pub fn write_integer(value: u64, output: &mut Vec<u8>) {
    match value {
        0..0x40 => output.push(value as u8),
        0x40..0x4000 => output.extend((value as u16 | 1 << 14).to_be_bytes()),
        0x4000..0x4000_0000 => output.extend((value as u32 | 2 << 30).to_be_bytes()),
        _ => output.extend((value | 3 << 62).to_be_bytes()),
    }
}

/// Appends a frame whose payload is shorter than 1 GiB. Its length always takes four bytes, so that
/// the payload can be written in place.
pub fn write(kind: u64, output: &mut Vec<u8>, payload: impl FnOnce(&mut Vec<u8>)) {
    write_integer(kind, output);
    output.extend([0; 4]);
    let start = output.len();
    payload(output);
    let length = (output.len() - start) as u32 | 2 << 30;
    output[start - 4..start].copy_from_slice(&length.to_be_bytes());
}
