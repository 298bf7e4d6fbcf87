//! Reads the parts of a file that a response sends, one piece at a time.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, ErrorKind, IoSliceMut};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::{Bytes, BytesMut};
use futures_util::FutureExt;
use futures_util::future::LocalBoxFuture;
use portcullis_net::buffers;
use rustix::io::{ReadWriteFlags, preadv2};
use tokio::runtime::Handle;

use super::disk::Disk;

/// The most bytes of one read.
const MAX_READ: usize = 64 << 10;

pub enum Part {
    /// The boundary between the ranges of a multipart response.
    Text(Bytes),
    File(Range<u64>),
}

impl Part {
    pub fn length(&self) -> u64 {
        match self {
            Self::Text(text) => text.len() as u64,
            Self::File(range) => range.end - range.start,
        }
    }
}

/// A file that may be on a slow disk.
pub struct OpenFile {
    /// `None` only while it is dropped.
    file: Option<Arc<File>>,
    is_local: bool,
    disk: Disk,
}

impl OpenFile {
    pub fn new(file: File, is_local: bool, disk: &Disk) -> Self {
        Self {
            file: Some(file.into()),
            is_local,
            disk: disk.clone(),
        }
    }
}

impl Drop for OpenFile {
    fn drop(&mut self) {
        // On a remote file system, even closing a file can wait for the server.
        if !self.is_local
            && let Ok(runtime) = Handle::try_current()
        {
            let (file, disk) = (self.file.take(), self.disk.clone());
            runtime.spawn(async move { disk.run(|| drop(file)).await });
        }
    }
}

pub struct FileBody {
    file: OpenFile,
    /// None of them is empty.
    parts: VecDeque<Part>,
    buffer: BytesMut,
    reading: Option<LocalBoxFuture<'static, io::Result<Bytes>>>,
}

impl FileBody {
    pub fn new(file: OpenFile, mut parts: Vec<Part>) -> Self {
        parts.retain(|part| part.length() > 0);
        Self {
            file,
            parts: parts.into(),
            buffer: BytesMut::new(),
            reading: None,
        }
    }

    /// Returns the number of bytes that were not returned yet.
    pub fn left(&self) -> u64 {
        self.parts.iter().map(Part::length).sum()
    }

    pub fn poll_data(&mut self, cx: &mut Context<'_>) -> Poll<Option<io::Result<Bytes>>> {
        let range = match self.parts.front() {
            None => return Poll::Ready(None),
            Some(Part::File(range)) => range.clone(),
            Some(Part::Text(text)) => {
                let text = text.clone();
                self.parts.pop_front();
                return Poll::Ready(Some(Ok(text)));
            }
        };

        let data = ready!(self.poll_read(&range, cx))?;
        if data.is_empty() {
            let error = io::Error::new(ErrorKind::UnexpectedEof, "the file has become shorter");
            return Poll::Ready(Some(Err(error)));
        }

        let rest = range.start + data.len() as u64..range.end;
        self.parts.pop_front();
        if !rest.is_empty() {
            self.parts.push_front(Part::File(rest));
        }
        Poll::Ready(Some(Ok(data)))
    }

    /// Reads the start of `range`: at once if the kernel has it in its cache.
    fn poll_read(&mut self, range: &Range<u64>, cx: &mut Context<'_>) -> Poll<io::Result<Bytes>> {
        let OpenFile {
            file,
            is_local,
            disk,
        } = &self.file;
        let file = file.as_ref().ok_or(ErrorKind::NotFound)?;
        let size = (range.end - range.start).min(buffers::read_size(MAX_READ) as u64) as usize;
        let position = range.start;

        if *is_local && self.reading.is_none() {
            self.buffer.resize(size, 0);
            let buffers = &mut [IoSliceMut::new(&mut self.buffer)];
            if let Ok(read @ 1..) = preadv2(&**file, buffers, position, ReadWriteFlags::NOWAIT) {
                return Poll::Ready(Ok(self.buffer.split_to(read).freeze()));
            }
        }

        let reading = self.reading.get_or_insert_with(|| {
            let (file, disk) = (file.clone(), disk.clone());
            let read = move || {
                let mut data = vec![0; size];
                let read = file.read_at(&mut data, position)?;
                data.truncate(read);
                Ok(data.into())
            };
            async move { disk.run(read).await? }.boxed_local()
        });
        let data = ready!(reading.poll_unpin(cx));
        self.reading = None;
        Poll::Ready(data)
    }
}
