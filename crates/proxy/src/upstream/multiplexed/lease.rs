//! Stream slot on an HTTP/2 connection.

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use h2::SendStream;
use h2::client::ResponseFuture;
use http::Request;

use super::connection::SharedConnection;
use super::windows::UploadSize;
use crate::upstream::timer::Awaited;

/// Released when dropped.
pub struct Lease {
    pub connection: Rc<SharedConnection>,
    size: UploadSize,
    /// ID of the stream, if it sends data.
    upload: Option<u32>,
    /// The connection has carried a stream before, so the peer can close it at any time.
    pub is_reused: bool,
}

impl Lease {
    pub fn take(connection: Rc<SharedConnection>, size: UploadSize) -> Self {
        Self { is_reused: connection.enter(), connection, size, upload: None }
    }

    /// Starts the stream. After an error, nothing was sent.
    pub fn open(&mut self, request: Request<()>) -> Result<(ResponseFuture, SendStream<Bytes>), h2::Error> {
        if self.size == UploadSize::None {
            return self.connection.open(request, true);
        }
        let (response, send) = self.connection.open(request, false)?;
        let stream = *self.upload.insert(send.stream_id().as_u32());
        self.connection.windows().open(stream, self.size, self.connection.deadlines().now());
        Ok((response, send))
    }

    /// Records that the stream has at least `total` bytes to send, counted from its start.
    pub fn offer(&self, total: u64) {
        if let Some(stream) = self.upload {
            self.connection.windows().offer(stream, total);
        }
    }

    /// Records that the stream has offered all of its data.
    pub fn finish_upload(&self) {
        if let Some(stream) = self.upload {
            self.connection.windows().finish(stream);
        }
    }

    /// Records that the stream will send no more data.
    pub fn cancel_upload(&mut self) {
        if let Some(stream) = self.upload.take() {
            self.connection.windows().close(stream);
        }
    }
}

impl Awaited for Lease {
    fn is_silent(&self) -> bool {
        self.connection.is_silent()
    }

    fn time_left(&self, timeout: Duration) -> Duration {
        let now = self.connection.deadlines().now();
        self.upload.map_or(Duration::ZERO, |stream| self.connection.windows().time_left(stream, timeout, now))
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        self.cancel_upload();
        self.connection.leave();
    }
}
