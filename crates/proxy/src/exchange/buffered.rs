//! A body that can be read ahead of its receiver. The buffered data waits in a file, with the
//! newest part in memory.

#[cfg(test)]
mod tests;

use std::io;
use std::mem::take;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Bytes, BytesMut};
use futures_util::FutureExt;
use futures_util::future::LocalBoxFuture;
use http_body::{Body, Frame, SizeHint};
use portcullis_net::buffers;

use super::budgets::shares::PoolShare;
use super::budgets::{Exhausted, InFlight};
use super::spool::{SpoolError, SpoolFile, SpoolRead};
use super::stored::{StoredBody, StoredContent};

/// The most bytes of one body that stay in memory. More go to a file.
const MAX_IN_MEMORY: usize = 64 << 10;

/// Opens a temporary file, and returns it with the guard that counts it as an open descriptor.
pub type OpenFile = dyn Fn() -> Result<(SpoolFile, InFlight), Exhausted>;

/// A body `B` with error type `E`, and the data that was read from it but not yet passed on.
pub struct Buffered<B, E> {
    /// The source body, or `None` once it has ended.
    pub source: Option<B>,
    /// The trailers or the error with which the source ended.
    pub end: Option<Result<Frame<Bytes>, E>>,
    queue: SpillQueue,
}

/// Why reading ahead has stopped.
#[derive(Debug)]
pub enum BufferOverflow {
    NoRoom(SpoolError),
    NoDescriptor(Exhausted),
    /// An earlier failure to open or write the file, which was already reported, still applies.
    NoFile,
}

/// The waiting data, in this order: the unread part of the file, `unwritten`, and `newest`.
#[derive(Default)]
struct SpillQueue {
    /// The bytes in all three parts.
    length: usize,
    /// `None` once opening or writing a file has failed.
    open: Option<Box<OpenFile>>,
    file: Option<(SpoolFile, InFlight)>,
    unread: std::ops::Range<usize>,
    reading: Option<LocalBoxFuture<'static, io::Result<SpoolRead>>>,
    writing: Option<LocalBoxFuture<'static, io::Result<()>>>,
    /// The data that is being written, or that could not be written.
    unwritten: Bytes,
    newest: BytesMut,
    /// The budget that `newest` is charged to, if there is one.
    memory: Option<PoolShare>,
    is_over_budget: bool,
}

impl<B: Body<Data = Bytes, Error = E> + Unpin, E> Buffered<B, E> {
    /// Wraps `source`. If `memory` is set, data that exceeds that share also goes to a file.
    pub fn new(source: B, memory: Option<PoolShare>, open: Box<OpenFile>) -> Self {
        Self {
            source: Some(source),
            end: None,
            queue: SpillQueue {
                open: Some(open),
                memory,
                ..SpillQueue::default()
            },
        }
    }

    /// Converts the buffer into a stored body and drops the trailers. [`Self::poll_fill`] must have
    /// reached the end of the source, and nothing may have been read yet.
    pub fn into_stored(self) -> StoredBody {
        let SpillQueue {
            file,
            unread,
            unwritten,
            newest,
            memory,
            ..
        } = self.queue;
        let rest = if unwritten.is_empty() {
            newest.freeze()
        } else {
            [&*unwritten, &*newest].concat().into()
        };

        StoredBody::new(StoredContent {
            file,
            in_file: unread.end,
            rest,
            _memory: memory,
        })
    }

    /// Returns the number of bytes that were read ahead.
    pub fn waiting(&self) -> usize {
        self.queue.length
    }

    /// Reads ahead. Resolves at the end of the source, or if there is no more room. Nothing is lost
    /// in either case.
    pub fn poll_fill(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), BufferOverflow>> {
        while let Some(source) = &mut self.source {
            ready!(self.queue.poll_room(cx))?;
            match ready!(Pin::new(&mut *source).poll_frame(cx)) {
                Some(Ok(frame)) if frame.is_data() => {
                    self.queue.push(&frame.into_data().unwrap_or_default());
                    self.source.take_if(|source| source.is_end_stream());
                }
                end => {
                    self.source = None;
                    self.end = end;
                }
            }
        }
        self.queue.poll_written(cx)
    }

    /// Returns the next frame, starting with the buffered data. `unreadable` converts an error from
    /// the temporary file.
    pub fn poll_frame(
        &mut self,
        cx: &mut Context<'_>,
        unreadable: fn(io::Error) -> E,
    ) -> Poll<Option<Result<Frame<Bytes>, E>>> {
        if self.queue.length > 0 {
            return self
                .queue
                .poll_pop(cx)
                .map(|data| Some(data.map(Frame::data).map_err(unreadable)));
        }
        match &mut self.source {
            Some(source) => Pin::new(source).poll_frame(cx),
            None => Poll::Ready(self.end.take()),
        }
    }

    pub fn is_end_stream(&self) -> bool {
        self.queue.length == 0
            && self.end.is_none()
            && self.source.as_ref().is_none_or(Body::is_end_stream)
    }

    pub fn size_hint(&self) -> SizeHint {
        let left = match &self.source {
            Some(source) => source.size_hint().exact(),
            None => self.end.is_none().then_some(0),
        };
        left.map_or_else(SizeHint::default, |left| {
            SizeHint::with_exact(left + self.queue.length as u64)
        })
    }
}

impl SpillQueue {
    fn push(&mut self, data: &[u8]) {
        self.length += data.len();
        self.newest.extend_from_slice(data);
        if !data.is_empty()
            && let Some(memory) = &mut self.memory
            && !memory.grow(data.len())
        {
            self.is_over_budget = true;
        }
    }

    /// Makes room for more data by moving the data in memory to the file, if it exceeds the size
    /// limit or the budget.
    fn poll_room(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), BufferOverflow>> {
        ready!(self.poll_written(cx))?;

        // `memory` is this queue's share of the memory budget. Without a budget, the limit follows
        // the read size, which shrinks with the socket queues under load.
        let most = if self.memory.is_some() {
            MAX_IN_MEMORY
        } else {
            buffers::read_size(MAX_IN_MEMORY)
        };
        if self.newest.len() <= most && !self.is_over_budget {
            return Poll::Ready(Ok(()));
        }

        // `open` is `None` once opening or writing a file has failed, so that the failure is
        // reported only once.
        let open = self.open.as_ref().ok_or(BufferOverflow::NoFile)?;
        let (file, _) = match &mut self.file {
            Some(file) => file,
            none => match open() {
                Ok(file) => none.insert(file),
                Err(exhausted) => {
                    self.open = None;
                    return Poll::Ready(Err(BufferOverflow::NoDescriptor(exhausted)));
                }
            },
        };

        let room = file
            .reserve(self.newest.len())
            .map_err(BufferOverflow::NoRoom)?;
        self.unwritten = take(&mut self.newest).freeze();
        self.writing = Some(file.write(room, self.unwritten.clone()).boxed_local());
        self.release_memory();
        self.poll_written(cx)
    }

    fn poll_written(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), BufferOverflow>> {
        let Some(writing) = &mut self.writing else {
            return Poll::Ready(Ok(()));
        };
        let written = ready!(writing.poll_unpin(cx));
        self.writing = None;

        match written {
            Ok(()) => self.unread.end += take(&mut self.unwritten).len(),
            Err(_) => self.open = None,
        }
        Poll::Ready(written.map_err(|error| BufferOverflow::NoRoom(error.into())))
    }

    /// Takes the oldest data: first from the file, then `unwritten`, then `newest`. The queue must
    /// not be empty.
    fn poll_pop(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<Bytes>> {
        // `unread` is the part of the file that has been written but not yet read.
        if self.unread.is_empty() {
            // A pending write must finish first. If it fails, the data is still in memory, so the
            // error can be ignored.
            let _ = ready!(self.poll_written(cx));
        }

        let data = match &mut self.file {
            Some((file, _)) if !self.unread.is_empty() => {
                let start = self.unread.start;
                let size = self.unread.len().min(buffers::read_size(MAX_IN_MEMORY));
                let reading = self
                    .reading
                    .get_or_insert_with(|| file.read(start..start + size).boxed_local());
                let read = ready!(reading.poll_unpin(cx));
                self.reading = None;
                let data = file.finish_read(read?);
                self.unread.start += data.len();
                data
            }
            _ if !self.unwritten.is_empty() => take(&mut self.unwritten),
            _ => take(&mut self.newest).freeze(),
        };

        self.length -= data.len();

        // An empty queue gives back its file descriptor and its memory.
        if self.length == 0 {
            self.file = None;
            self.unread = 0..0;
            self.release_memory();
        }
        Poll::Ready(Ok(data))
    }

    fn release_memory(&mut self) {
        if let Some(memory) = &mut self.memory {
            memory.shrink(usize::MAX);
        }
        self.is_over_budget = false;
    }
}
