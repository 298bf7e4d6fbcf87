//! Received DATA that was not read yet.

use std::collections::VecDeque;

use bytes::{Bytes, BytesMut};

/// Smaller frames are copied into a shared buffer, to avoid a separate allocation for each.
const SMALL: usize = 4096;

#[derive(Default)]
pub struct Inbox {
    pieces: VecDeque<Bytes>,
    /// Data after `pieces`.
    small: BytesMut,
    length: usize,
}

impl Inbox {
    pub fn len(&self) -> usize {
        self.length
    }

    pub fn is_empty(&self) -> bool {
        self.length == 0
    }

    pub fn add(&mut self, data: &[u8]) {
        self.length += data.len();
        if data.len() < SMALL {
            return self.small.extend_from_slice(data);
        }
        if !self.small.is_empty() {
            self.pieces.push_back(self.small.split().freeze());
        }
        self.pieces.push_back(Bytes::copy_from_slice(data));
    }

    pub fn take(&mut self) -> Option<Bytes> {
        let piece = match self.pieces.pop_front() {
            Some(piece) => piece,
            None if self.small.is_empty() => return None,
            None => std::mem::take(&mut self.small).freeze(),
        };
        self.length -= piece.len();
        Some(piece)
    }
}
