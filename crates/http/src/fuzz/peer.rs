//! The other end of an HTTP/2 connection, for the fuzz targets of the server and of the client.

use std::collections::{BTreeMap, BTreeSet};

use portcullis_base::fields::Fields;

use crate::http2::frame::{self, FrameHeader, HEADER_LENGTH};
use crate::http2::hpack::HpackDecoder;
use crate::http2::settings::INITIAL_WINDOW_SIZE;

/// RFC 9113, section 6.9.2.
const DEFAULT_WINDOW: i64 = 65_535;

/// A part of the input. Frames alternate with gateway actions, so that they meet streams in all
/// states.
pub enum Step<'a> {
    /// A frame of the peer, or the incomplete rest of the input.
    Frame(&'a [u8]),
    /// A lowercase letter in place of a frame, and the digit after it, which selects a stream.
    Action(u8, usize),
}

impl<'a> Step<'a> {
    /// Removes the next step from `input`.
    pub fn take(input: &mut &'a [u8]) -> Option<Self> {
        // A frame starts with the highest byte of its length, which is 0 in any valid one.
        if let [letter @ b'a'..=b'z', digit, rest @ ..] = *input {
            *input = rest;
            return Some(Self::Action(*letter, usize::from(digit % 16)));
        }

        let length = match frame::split(input) {
            Ok(Some((head, ..))) => HEADER_LENGTH + head.length,
            _ => input.len(),
        };
        let (bytes, rest) = input.split_at(length);
        *input = rest;
        (length > 0).then_some(Self::Frame(bytes))
    }
}

/// Checks the output of the gateway against the frames that it was sent.
#[derive(Default)]
pub struct Peer {
    decoder: HpackDecoder,
    block: Vec<u8>,
    /// Window increments minus DATA, in bytes, by stream ID. The connection has ID 0.
    credit: BTreeMap<u32, i64>,
    initial_window: Option<i64>,
    /// Streams that the gateway has ended or reset.
    ended: BTreeSet<u32>,
}

impl Peer {
    /// Records the window that a frame grants. All earlier output must have been checked.
    pub fn record_sent(&mut self, bytes: &[u8]) {
        let Ok(Some((head, payload, _))) = frame::split(bytes) else {
            return;
        };

        if head.kind == frame::WINDOW_UPDATE {
            let increment = frame::stream_id(payload).unwrap_or(0);
            *self.credit.entry(head.stream).or_default() += i64::from(increment);
        } else if head.kind == frame::SETTINGS {
            for entry in payload.as_chunks::<6>().0 {
                if let Some(size) = entry.strip_prefix(&INITIAL_WINDOW_SIZE.to_be_bytes()) {
                    self.initial_window = frame::number(size).map(i64::from);
                }
            }
        }
    }

    /// # Panics
    /// If a frame is malformed, exceeds a window, or continues a stream after its end.
    pub fn check_received(&mut self, mut output: &[u8]) {
        while !output.is_empty() {
            let (head, payload, rest) = frame::split(output).ok().flatten().expect("a frame");
            output = rest;

            let is_message = matches!(head.kind, frame::DATA | frame::HEADERS);
            if is_message {
                assert!(!self.ended.contains(&head.stream), "the stream has ended");
            }
            if head.kind == frame::RST_STREAM || (is_message && head.has(frame::END_STREAM)) {
                self.ended.insert(head.stream);
            }

            match head.kind {
                frame::DATA if head.length > 0 => self.check_windows(head),
                frame::HEADERS | frame::CONTINUATION => self.check_fragment(head, payload),
                frame::WINDOW_UPDATE => assert!(frame::stream_id(payload) > Some(0)),
                _ => {}
            }
        }
    }

    fn check_windows(&mut self, head: FrameHeader) {
        let of_stream = self.initial_window.unwrap_or(DEFAULT_WINDOW);
        for (id, initial) in [(0, DEFAULT_WINDOW), (head.stream, of_stream)] {
            let credit = self.credit.entry(id).or_default();
            *credit -= head.length as i64;
            assert!(initial + *credit >= 0, "DATA exceeds the window of {id}");
        }
    }

    fn check_fragment(&mut self, head: FrameHeader, fragment: &[u8]) {
        self.block.extend_from_slice(fragment);
        if head.has(frame::END_HEADERS) {
            assert!(self.decoder.decode(&self.block, |_, _| ()).is_ok());
            self.block.clear();
        }
    }
}

/// # Panics
/// If the fields could change the framing of an HTTP/1 message (RFC 9113, section 8.2).
pub fn check_fields(fields: &Fields) {
    for (name, value) in fields.iter() {
        assert!(name != "transfer-encoding" && name != "connection");
        assert!(!value.as_bytes().iter().any(|byte| b"\0\r\n".contains(byte)));
    }
}
