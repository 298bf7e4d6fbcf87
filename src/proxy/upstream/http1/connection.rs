//! HTTP/1.1 connection to a backend, with its buffers.

use std::io;
use std::net::IpAddr;
use std::pin::pin;
use std::task::{Context, Poll};

use bytes::BytesMut;
use tokio::io::AsyncReadExt;

use super::output::Output;
use crate::proxy::upstream::stream::BackendStream;

const FIRST_READ: usize = 8 * 1024;
/// The C allocator uses `mmap` for each buffer above this size.
const MAX_READ: usize = 120 * 1024;

/// How to check an idle connection before reuse.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IdleCheck {
    /// Uses the state that the runtime knows. Sufficient if the request can be retried.
    Cheap,
    /// Asks the kernel, for requests that cannot be retried.
    Thorough,
}

pub struct UpstreamConnection {
    pub stream: BackendStream,
    pub input: BytesMut,
    /// Buffer size for the next read. Grows with the amount of data.
    read_size: usize,
    pub output: Output,
    /// The connection has served a request before.
    pub reused: bool,
}

impl UpstreamConnection {
    pub fn new(stream: BackendStream) -> Self {
        Self {
            stream,
            input: BytesMut::new(),
            read_size: FIRST_READ,
            output: Output::default(),
            reused: false,
        }
    }

    pub fn peer(&self) -> Option<IpAddr> {
        self.stream.peer()
    }

    /// Whether an idle connection is open and has received no data.
    pub fn is_quiet(&mut self, check: IdleCheck) -> bool {
        match check {
            IdleCheck::Cheap => self.stream.is_quiet(),
            IdleCheck::Thorough => self.stream.is_quiet_now(),
        }
    }

    /// Skips the growth of the read size for a body of known length.
    pub fn expect(&mut self, length: u64) {
        self.read_size = usize::try_from(length).unwrap_or(MAX_READ).clamp(FIRST_READ, MAX_READ);
    }

    /// Releases the buffers of an idle connection.
    pub fn shrink(&mut self) {
        self.input = BytesMut::new();
        self.output = Output::default();
    }

    /// Prepares the connection for the pool. Keeps small buffers for the next request.
    pub fn rest(&mut self) {
        self.reused = true;
        self.output.reset();
        if self.read_size > FIRST_READ {
            self.input = BytesMut::new();
            self.read_size = FIRST_READ;
        }
    }

    /// Returns 0 at the end of the stream.
    pub fn poll_read(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<usize>> {
        // The start of the buffer is the part that is still in the CPU cache.
        let is_rewound = self.input.is_empty() && self.input.try_reclaim(self.read_size);
        if !is_rewound && self.input.capacity() - self.input.len() < self.read_size / 4 {
            self.input.reserve(self.read_size);
        }
        let room = self.input.capacity() - self.input.len();
        let read = pin!(self.stream.read_buf(&mut self.input)).poll(cx);
        if let Poll::Ready(Ok(read)) = read
            && read >= room
        {
            self.read_size = (self.read_size * 2).min(MAX_READ);
        }
        read
    }
}
