//! A request body that has arrived completely: its start may be in a file, the rest is in memory.

use std::io;
use std::mem::take;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::LocalBoxFuture;
use http_body::Frame;

use crate::exchange::body_error::RequestBodyError;
use crate::exchange::budgets::InFlight;
use crate::exchange::budgets::shares::Share;
use crate::exchange::spool::SpoolFile;

/// Bytes that are read from the file at a time.
const READ_SIZE: usize = 64 << 10;

pub struct BufferedBody {
    /// With its count as an open file.
    file: Option<(SpoolFile, InFlight)>,
    offset: usize,
    reading: Option<LocalBoxFuture<'static, io::Result<Bytes>>>,
    rest: Bytes,
    /// Counts `rest`.
    memory: Share,
}

impl BufferedBody {
    pub fn new(file: Option<(SpoolFile, InFlight)>, rest: Bytes, memory: Share) -> Self {
        Self { file, offset: 0, reading: None, rest, memory }
    }

    /// In bytes.
    pub fn left(&self) -> u64 {
        (self.file.as_ref().map_or(0, |(file, _)| file.length() - self.offset) + self.rest.len()) as u64
    }

    pub fn poll_frame(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, RequestBodyError>>> {
        let Some((file, _)) = &self.file else {
            self.memory.shrink(usize::MAX);
            return Poll::Ready((!self.rest.is_empty()).then(|| Ok(Frame::data(take(&mut self.rest)))));
        };
        let reading = self.reading.get_or_insert_with(|| file.read(self.offset, READ_SIZE).boxed_local());
        let read = ready!(reading.poll_unpin(cx));
        self.reading = None;
        let data = read.map_err(RequestBodyError::Io)?;
        self.offset += data.len();
        if self.offset >= file.length() {
            self.file = None;
        }
        Poll::Ready(Some(Ok(Frame::data(data))))
    }
}
