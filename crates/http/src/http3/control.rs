//! Reads a client's unidirectional streams (RFC 9114, section 6.2). The server neither pushes nor
//! has a dynamic QPACK table, so only priorities change its behavior.

use std::mem;

use bytes::Bytes;

use super::error::{ErrorCode, Http3Violation};
use super::frame::{
    self, CANCEL_PUSH, FramePiece, FrameReader, GOAWAY, IntegerReader, MAX_PUSH_ID,
    PRIORITY_UPDATE, PUSH_PRIORITY_UPDATE, SETTINGS,
};
use super::quota::Quota;
use crate::http2::priority;

pub const CONTROL_STREAM: u64 = 0;
const PUSH_STREAM: u64 = 1;
const ENCODER_STREAM: u64 = 2;
const DECODER_STREAM: u64 = 3;

/// The only valid encoder instruction (RFC 9204, section 4.3.1).
const SET_CAPACITY_0: u8 = 0x20;

/// How many bytes of a PRIORITY_UPDATE frame are read.
const MAX_PRIORITY_UPDATE: usize = 128;

/// A set of identifiers below 64. Larger ones are never reported as repeated.
#[derive(Default)]
pub struct SeenIds(u64);

impl SeenIds {
    fn is_repeated(&mut self, id: u64) -> bool {
        let bit = if id < 64 { 1 << id } else { 0 };
        let is_repeated = self.0 & bit != 0;
        self.0 |= bit;
        is_repeated
    }
}

/// Validates one unidirectional stream, according to the type with which it starts.
pub enum UniReader {
    /// The stream type is incomplete.
    Untyped(IntegerReader),
    Control(Box<ControlReader>),
    Encoder,
    Decoder {
        is_inside_integer: bool,
    },
    Unknown,
}

impl Default for UniReader {
    fn default() -> Self {
        Self::Untyped(IntegerReader::default())
    }
}

impl UniReader {
    /// Validates the next input. `types` holds the types of the connection's earlier streams.
    pub fn read(
        &mut self,
        mut input: Bytes,
        types: &mut SeenIds,
        quota: &Quota,
    ) -> Result<(), Http3Violation> {
        match self {
            Self::Untyped(integer) => {
                let Some(kind) = integer.read(&mut input) else {
                    return Ok(());
                };
                *self = Self::for_stream_type(kind, types)?;
                self.read(input, types, quota)
            }
            Self::Control(control) => control.read(input, quota),
            Self::Encoder => read_encoder_instructions(&input, quota),
            Self::Decoder { is_inside_integer } => {
                read_decoder_instructions(&input, is_inside_integer, quota)
            }
            // Streams of unknown types are discarded (RFC 9114, section 6.2).
            Self::Unknown => quota.charge(input.len()),
        }
    }

    fn for_stream_type(kind: u64, types: &mut SeenIds) -> Result<Self, Http3Violation> {
        let reader = match kind {
            CONTROL_STREAM => Self::Control(Box::default()),
            ENCODER_STREAM => Self::Encoder,
            DECODER_STREAM => Self::Decoder {
                is_inside_integer: false,
            },
            PUSH_STREAM => {
                return Err(ErrorCode::StreamCreationError.because("push stream from a client"));
            }
            _ => return Ok(Self::Unknown),
        };
        if types.is_repeated(kind) {
            return Err(ErrorCode::StreamCreationError.because("second control or QPACK stream"));
        }
        Ok(reader)
    }

    /// Checks that the stream may end.
    pub fn finish(&self) -> Result<(), Http3Violation> {
        match self {
            Self::Untyped(_) | Self::Unknown => Ok(()),
            _ => {
                Err(ErrorCode::ClosedCriticalStream.because("a control or QPACK stream was closed"))
            }
        }
    }
}

fn read_encoder_instructions(input: &[u8], quota: &Quota) -> Result<(), Http3Violation> {
    for &byte in input {
        if byte != SET_CAPACITY_0 {
            return Err(
                ErrorCode::EncoderStreamError.because("the capacity of the dynamic table is 0")
            );
        }
        quota.charge(1)?;
    }
    Ok(())
}

/// Skips Stream Cancellations, the only valid instruction here (RFC 9204, section 4.4.2).
fn read_decoder_instructions(
    input: &[u8],
    is_inside_integer: &mut bool,
    quota: &Quota,
) -> Result<(), Http3Violation> {
    for &byte in input {
        *is_inside_integer = match (*is_inside_integer, byte) {
            (true, _) => byte & 0x80 != 0,
            // The bits 01 precede a stream ID, which continues if its first six bits are all set.
            (false, 0x40..=0x7f) => byte == 0x7f,
            _ => return Err(ErrorCode::DecoderStreamError.because("the dynamic table is not used")),
        };
        quota.charge(1)?;
    }
    Ok(())
}

/// Validates the frames of the client's control stream (RFC 9114, section 6.2.1).
#[derive(Default)]
pub struct ControlReader {
    frames: FrameReader,
    has_started: bool,
    integer: IntegerReader,
    /// Number of integers in the current frame.
    integers: u64,
    settings: SeenIds,
    max_push_id: u64,
    goaway: Option<u64>,
    /// Start of the current PRIORITY_UPDATE frame.
    update: Vec<u8>,
}

impl ControlReader {
    fn read(&mut self, mut input: Bytes, quota: &Quota) -> Result<(), Http3Violation> {
        while let Some(piece) = self.frames.read(&mut input) {
            match piece {
                FramePiece::Start { kind, .. } => self.start_frame(kind)?,
                FramePiece::Payload {
                    kind,
                    bytes,
                    is_last,
                } => {
                    quota.charge(bytes.len())?;
                    if kind == PRIORITY_UPDATE {
                        self.update_priority(&bytes, is_last, quota)?;
                    } else if frame::is_known(kind) {
                        self.read_payload(kind, bytes, is_last)?;
                    }
                }
            }
        }
        Ok(())
    }

    fn start_frame(&mut self, kind: u64) -> Result<(), Http3Violation> {
        self.integers = 0;
        match (mem::replace(&mut self.has_started, true), kind) {
            (false, SETTINGS) | (true, GOAWAY | MAX_PUSH_ID | PRIORITY_UPDATE) => Ok(()),
            (false, _) => {
                Err(ErrorCode::MissingSettings.because("the first frame is not SETTINGS"))
            }
            (true, CANCEL_PUSH | PUSH_PRIORITY_UPDATE) => {
                Err(ErrorCode::IdError.because("frame for a push that was not promised"))
            }
            _ if frame::is_known(kind) => {
                Err(ErrorCode::FrameUnexpected.because("unexpected frame on the control stream"))
            }
            _ => Ok(()),
        }
    }

    /// Reads the integers of a frame: pairs of identifier and value for SETTINGS, otherwise one ID.
    fn read_payload(
        &mut self,
        kind: u64,
        mut bytes: Bytes,
        is_last: bool,
    ) -> Result<(), Http3Violation> {
        while let Some(value) = self.integer.read(&mut bytes) {
            match kind {
                SETTINGS if self.integers.is_multiple_of(2) => self.check_setting(value)?,
                GOAWAY | MAX_PUSH_ID if self.integers == 0 => self.check_push_id(kind, value)?,
                _ => {}
            }
            self.integers += 1;
        }

        let is_complete = if kind == SETTINGS {
            self.integers.is_multiple_of(2)
        } else {
            self.integers == 1
        };
        if is_last && (!is_complete || self.integer.has_started()) {
            return Err(
                ErrorCode::FrameError.because("the length of a frame does not match its content")
            );
        }
        Ok(())
    }

    /// Collects a PRIORITY_UPDATE frame, and queues it for the connection after its last piece (RFC
    /// 9218, section 7.2). An overlong frame is truncated.
    fn update_priority(
        &mut self,
        bytes: &[u8],
        is_last: bool,
        quota: &Quota,
    ) -> Result<(), Http3Violation> {
        self.update
            .extend(bytes.iter().take(MAX_PRIORITY_UPDATE - self.update.len()));
        if !is_last {
            return Ok(());
        }

        let mut payload = Bytes::from(mem::take(&mut self.update));
        let stream = IntegerReader::default().read(&mut payload);
        let stream =
            stream.ok_or(ErrorCode::FrameError.because("PRIORITY_UPDATE without a stream ID"))?;
        // Requests have the IDs 0, 4, 8 and so on (RFC 9000, section 2.1).
        if !stream.is_multiple_of(4) {
            return Err(
                ErrorCode::IdError.because("PRIORITY_UPDATE for a stream that is no request")
            );
        }

        quota
            .priority_updates
            .borrow_mut()
            .push((stream, priority::parse(&payload, priority::EMPTY)));
        Ok(())
    }

    fn check_setting(&mut self, id: u64) -> Result<(), Http3Violation> {
        // The identifiers that only HTTP/2 uses are reserved (RFC 9114, section 7.2.4.1).
        if matches!(id, 0 | 2..=5) || self.settings.is_repeated(id) {
            return Err(ErrorCode::SettingsError.because("reserved or repeated setting"));
        }
        Ok(())
    }

    /// Checks that the GOAWAY ID never rises and the MAX_PUSH_ID never falls (RFC 9114, sections
    /// 5.2 and 7.2.7).
    fn check_push_id(&mut self, kind: u64, id: u64) -> Result<(), Http3Violation> {
        let is_valid = match kind {
            GOAWAY => self.goaway.replace(id).is_none_or(|before| id <= before),
            _ => mem::replace(&mut self.max_push_id, id) <= id,
        };
        if is_valid {
            Ok(())
        } else {
            Err(ErrorCode::IdError.because("a push ID contradicts an earlier one"))
        }
    }
}
