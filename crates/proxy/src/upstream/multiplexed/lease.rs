//! Stream slot on an HTTP/2 connection.

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use h2::client::ResponseFuture;
use h2::{RecvStream, SendStream};
use http::Request;
use portcullis_net::windows::Growth;

use super::connection::SharedConnection;
use super::windows::UploadSize;
use crate::upstream::timer::Awaited;

/// Released when dropped.
pub struct Lease {
    pub connection: Rc<SharedConnection>,
    size: UploadSize,
    /// ID of the stream, if it sends data.
    upload: Option<u32>,
    /// Streams that the connection has carried before.
    number: u32,
    growth: Growth,
}

impl Lease {
    pub fn take(connection: Rc<SharedConnection>, size: UploadSize) -> Self {
        Self { number: connection.enter(), connection, size, upload: None, growth: Growth::default() }
    }

    /// Whether the connection has carried a stream before, so that the peer can close it at any time.
    pub fn is_reused(&self) -> bool {
        self.number > 0
    }

    /// Returns the window of data that was read to the peer.
    pub fn release(&mut self, stream: &mut RecvStream, length: usize) -> Result<(), h2::Error> {
        self.connection.receiving().read(self.number, &mut self.growth, length);
        stream.flow_control().release_capacity(length)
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
        self.connection.receiving().close(self.number);
        self.connection.leave();
    }
}
