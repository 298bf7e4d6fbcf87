//! A request body that has arrived completely. Each attempt and each mirror reads it at its own
//! pace.

use std::io;
use std::rc::Rc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::LocalBoxFuture;
use portcullis_net::buffers;

use super::budgets::InFlight;
use super::budgets::shares::PoolShare;
use super::spool::SpoolFile;

/// The maximum size of one read from the file, in bytes.
const MAX_READ: usize = 64 << 10;

/// One reader of a stored body, with its own position.
pub struct StoredBody {
    /// `None` once this reader is at the end, so that the last reader frees the content.
    content: Option<Rc<StoredContent>>,
    position: usize,
    reading: Option<LocalBoxFuture<'static, io::Result<Bytes>>>,
}

pub(super) struct StoredContent {
    pub file: Option<(SpoolFile, InFlight)>,
    /// Bytes in `file`, which precede `rest`.
    pub in_file: usize,
    pub rest: Bytes,
    /// The budget share that accounts for `rest`, if a budget applies.
    pub _memory: Option<PoolShare>,
}

impl StoredBody {
    /// Stores `data` in memory. `memory` must already account for it.
    pub fn in_memory(data: Bytes, memory: PoolShare) -> Self {
        Self::new(StoredContent {
            file: None,
            in_file: 0,
            rest: data,
            _memory: Some(memory),
        })
    }

    pub(super) fn new(content: StoredContent) -> Self {
        Self {
            content: Some(Rc::new(content)),
            position: 0,
            reading: None,
        }
    }

    /// Returns another reader from the start, or `None` once this one has reached the end.
    pub fn duplicate(&self) -> Option<Self> {
        Some(Self {
            content: Some(self.content.clone()?),
            position: 0,
            reading: None,
        })
    }

    /// The bytes that this reader has not returned yet.
    pub fn left(&self) -> usize {
        self.content.as_ref().map_or(0, |content| {
            content.in_file + content.rest.len() - self.position
        })
    }

    /// Returns the next chunk, first from the file and then from memory.
    pub fn poll_data(&mut self, cx: &mut Context<'_>) -> Poll<Option<io::Result<Bytes>>> {
        let content = match &self.content {
            Some(content) if self.left() > 0 => content,
            _ => return Poll::Ready(None),
        };

        let data = match &content.file {
            Some((file, _)) if self.position < content.in_file => {
                let end = self.position + buffers::read_size(MAX_READ);
                let range = self.position..end.min(content.in_file);
                let reading = self
                    .reading
                    .get_or_insert_with(|| file.peek(range).boxed_local());
                let read = ready!(reading.poll_unpin(cx));
                self.reading = None;
                read?
            }
            _ => content.rest.clone(),
        };

        self.position += data.len();
        if self.left() == 0 {
            self.content = None;
        }
        Poll::Ready(Some(Ok(data)))
    }
}
