//! Response bodies over HTTP/2.

use std::task::{Context, Poll, ready};

use bytes::Bytes;
use h2::RecvStream;
use http::HeaderMap;
use http::header::{CONTENT_LENGTH, CONTENT_TYPE};
use http_body::{Frame, SizeHint};

use super::exchange::{Http2Exchange, explain};
use super::received;
use crate::exchange::upload_body::UploadBody;
use crate::upstream::error::{Retry, UpstreamError};
use crate::upstream::pieces::Pieces;
use crate::upstream::trailers::{strip_grpc_trailers, strip_trailers};

pub struct Http2ResponseBody<B> {
    exchange: Http2Exchange<B>,
    receive: RecvStream,
    /// Remaining bytes, if the backend sent a Content-Length. The h2 crate enforces it.
    left: Option<u64>,
    /// Data that the client has not read, taken from h2, which needs extra memory for each small frame. Its
    /// flow-control window is released when it is read.
    pub(super) gathered: Pieces,
    data_ended: bool,
    is_grpc: bool,
    /// Error that occurred while the client did not read.
    failure: Option<UpstreamError>,
}

impl<B: UploadBody> Http2ResponseBody<B> {
    pub fn new(exchange: Http2Exchange<B>, receive: RecvStream, headers: &HeaderMap) -> Self {
        let left = headers.get(CONTENT_LENGTH).and_then(|length| length.to_str().ok()?.parse().ok());
        let is_grpc =
            headers.get(CONTENT_TYPE).is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc"));
        Self {
            exchange,
            receive,
            left,
            gathered: Pieces::default(),
            data_ended: false,
            is_grpc,
            failure: None,
        }
    }

    pub fn poll_frame(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, UpstreamError>>> {
        let wait = match self.failure.take() {
            Some(failure) => return Poll::Ready(Some(Err(failure))),
            None => self.exchange.poll_upload(cx)?,
        };
        if let Poll::Ready(frame) = self.poll_next(cx) {
            self.exchange.progress();
            return Poll::Ready(frame.map(|frame| frame.map_err(|error| explain(error).retry(Retry::Never))));
        }
        // Progress in either direction resets the timeout: in a bidirectional stream the backend can be silent.
        self.exchange.poll_late(wait, None, cx).map(|late| Some(Err(late)))
    }

    /// Sends the rest of the request body while the client does not read the response.
    pub fn drive_upload(&mut self, cx: &mut Context<'_>) {
        if let Err(failure) = self.exchange.poll_upload(cx) {
            self.failure = Some(failure);
        }
        self.gather(cx);
    }

    /// Drops the request body if no more of it will be sent, and returns whether that is so.
    pub fn release_request(&mut self) -> bool {
        self.exchange.upload.release()
    }

    pub fn is_end_stream(&self) -> bool {
        self.failure.is_none() && self.gathered.is_empty() && self.receive.is_end_stream()
    }

    pub fn size_hint(&self) -> SizeHint {
        match self.left {
            Some(left) => SizeHint::with_exact(left),
            None if self.is_end_stream() => SizeHint::with_exact(0),
            None => SizeHint::default(),
        }
    }

    fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, h2::Error>>> {
        if let Some(data) = self.gathered.pop() {
            return Poll::Ready(Some(self.deliver(data)));
        }
        if !self.data_ended {
            match ready!(self.receive.poll_data(cx)) {
                Some(data) => return Poll::Ready(Some(data.and_then(|data| self.deliver(data)))),
                None => self.data_ended = true,
            }
        }
        let trailers = ready!(self.receive.poll_trailers(cx)).transpose();
        Poll::Ready(trailers.map(|trailers| {
            trailers.map(|mut trailers| {
                received::correct(&mut trailers);
                if self.is_grpc {
                    strip_grpc_trailers(&mut trailers)
                } else {
                    strip_trailers(&mut trailers)
                }
                Frame::trailers(trailers)
            })
        }))
    }

    fn deliver(&mut self, data: Bytes) -> Result<Frame<Bytes>, h2::Error> {
        self.left = self.left.map(|left| left.saturating_sub(data.len() as u64));
        // A caller that polls again has room for this data.
        self.exchange.lease.release(&mut self.receive, data.len())?;
        Ok(Frame::data(data))
    }

    fn gather(&mut self, cx: &mut Context<'_>) {
        while !self.data_ended && self.failure.is_none() {
            match self.receive.poll_data(cx) {
                Poll::Ready(Some(Ok(data))) => self.gathered.push(&data),
                Poll::Ready(Some(Err(error))) => {
                    self.failure = Some(explain(error).retry(Retry::Never));
                }
                Poll::Ready(None) => self.data_ended = true,
                Poll::Pending => return,
            }
        }
    }
}
