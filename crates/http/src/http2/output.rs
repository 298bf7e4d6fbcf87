//! A connection's output buffer. Frames are collected in one buffer, so that several responses fit
//! into one TLS record. Only large DATA frames are not copied.

use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf, Bytes};
use tokio::io::AsyncWrite;

use super::frame::{self, FrameHeader};

/// Initial capacity: the size of a TLS record.
const ROOM: usize = 16 * 1024;
/// Larger DATA frames are not copied.
const LARGE: usize = 8 * 1024;
/// Sent data is removed from the buffer once it reaches this length.
const COMPACT: usize = 64 * 1024;
/// Maximum number of slices per write.
const PIECES: usize = 16;

/// The frames that wait to be written to the socket.
#[derive(Default)]
pub struct FrameBuffer {
    /// All frames, except the payloads in `large`.
    text: Vec<u8>,
    /// Number of bytes in `text` that were sent.
    sent: usize,
    /// Large DATA payloads with their positions in `text`.
    large: VecDeque<(usize, Bytes)>,
    /// Total length of `large`.
    large_length: usize,
}

impl FrameBuffer {
    /// Returns the number of unsent bytes.
    #[inline]
    pub fn len(&self) -> usize {
        self.text.len() - self.sent + self.large_length
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    #[inline]
    pub fn text(&mut self) -> &mut Vec<u8> {
        if self.text.capacity() == 0 {
            self.text.reserve(ROOM);
        }
        &mut self.text
    }

    pub fn frame(&mut self, kind: u8, flags: u8, stream: u32, payload: &[u8]) {
        let head = FrameHeader {
            length: payload.len(),
            kind,
            flags,
            stream,
        };
        let text = self.text();
        text.extend_from_slice(&head.to_bytes());
        text.extend_from_slice(payload);
    }

    pub fn data(&mut self, flags: u8, stream: u32, data: Bytes) {
        if data.len() < LARGE {
            self.frame(frame::DATA, flags, stream, &data);
            return;
        }

        let head = FrameHeader {
            length: data.len(),
            kind: frame::DATA,
            flags,
            stream,
        };
        self.text().extend_from_slice(&head.to_bytes());
        self.large_length += data.len();
        self.large.push_back((self.text.len(), data));
    }

    /// Appends a HEADERS frame with the block that `encode` writes. Adds CONTINUATION frames if it
    /// is long.
    pub fn headers(&mut self, flags: u8, stream: u32, encode: impl FnOnce(&mut Vec<u8>)) {
        // The block is encoded in place, and the frame header is filled in when its length is
        // known.
        let text = self.text();
        let start = text.len();
        text.extend_from_slice(&[0; frame::HEADER_LENGTH]);
        encode(text);
        let length = text.len() - start - frame::HEADER_LENGTH;
        if length > frame::MAX_PAYLOAD {
            self.split_headers(flags, stream, start);
            return;
        }

        let head = FrameHeader {
            length,
            kind: frame::HEADERS,
            flags: flags | frame::END_HEADERS,
            stream,
        };
        if let Some(place) = text.get_mut(start..start + frame::HEADER_LENGTH) {
            place.copy_from_slice(&head.to_bytes());
        }
    }

    /// Splits the header block after `start` into HEADERS and CONTINUATION frames.
    fn split_headers(&mut self, flags: u8, stream: u32, start: usize) {
        let block = self.text.split_off(start + frame::HEADER_LENGTH);
        self.text.truncate(start);

        let mut pieces = block.chunks(frame::MAX_PAYLOAD).peekable();
        let mut kind = frame::HEADERS;
        let mut flags = flags;
        while let Some(piece) = pieces.next() {
            let last = if pieces.peek().is_none() {
                frame::END_HEADERS
            } else {
                0
            };
            self.frame(kind, flags | last, stream, piece);
            kind = frame::CONTINUATION;
            flags = 0;
        }
    }

    /// Writes everything to `stream`, which may buffer it.
    pub fn poll_write(
        &mut self,
        cx: &mut Context<'_>,
        mut stream: impl AsyncWrite + Unpin,
    ) -> Poll<io::Result<()>> {
        while !self.is_empty() {
            let written = if self.large.is_empty() {
                let rest = self.text.get(self.sent..).unwrap_or_default();
                ready!(Pin::new(&mut stream).poll_write(cx, rest))?
            } else {
                let mut pieces = [IoSlice::new(&[]); PIECES];
                let count = self.pieces(&mut pieces);
                let pieces = pieces.get(..count).unwrap_or_default();
                ready!(Pin::new(&mut stream).poll_write_vectored(cx, pieces))?
            };
            if written == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            self.advance(written);
        }

        self.text.clear();
        self.sent = 0;
        Poll::Ready(Ok(()))
    }

    /// Fills `pieces` with the next slices. Returns their number.
    fn pieces<'a>(&'a self, pieces: &mut [IoSlice<'a>; PIECES]) -> usize {
        let mut place = self.sent;
        let mut count = 0;
        // Text and large payloads alternate. An empty payload at the end adds the last text.
        let large = self.large.iter().map(|(at, data)| (*at, &**data));
        for (at, data) in large.chain([(self.text.len(), &[][..])]) {
            for piece in [self.text.get(place..at).unwrap_or_default(), data] {
                if !piece.is_empty()
                    && let Some(free) = pieces.get_mut(count)
                {
                    *free = IoSlice::new(piece);
                    count += 1;
                }
            }
            place = at;
        }
        count
    }

    #[inline]
    fn advance(&mut self, written: usize) {
        self.skip(written);
        // Without compaction, the buffer would keep growing if the client never catches up.
        if self.sent >= COMPACT {
            self.text.drain(..self.sent);
            for (at, _) in &mut self.large {
                *at -= self.sent;
            }
            self.sent = 0;
        }
    }

    /// Marks bytes as sent. Each large payload has its position in `text`, and is sent when the
    /// text before it has been.
    #[inline]
    fn skip(&mut self, mut written: usize) {
        while written > 0 {
            match self.large.front_mut() {
                Some((at, data)) if *at == self.sent => {
                    let step = data.len().min(written);
                    data.advance(step);
                    self.large_length -= step;
                    written -= step;
                    if data.is_empty() {
                        self.large.pop_front();
                    }
                }
                next => {
                    let end = next.map_or(self.text.len(), |(at, _)| *at);
                    let step = (end - self.sent).min(written);
                    self.sent += step;
                    written -= step;
                    if step == 0 {
                        // More was written than was available, which cannot happen. Returning
                        // avoids an endless loop.
                        return;
                    }
                }
            }
        }
    }

    /// Releases the buffer if everything was sent.
    #[inline]
    pub fn release(&mut self) {
        if self.is_empty() {
            *self = Self::default();
        }
    }
}
