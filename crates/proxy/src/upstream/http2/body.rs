//! Response bodies over HTTP/2.

use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http_body::{Frame, SizeHint};
use portcullis_base::grpc::GrpcDialect;

use super::exchange::{Http2Exchange, to_upstream_error};
use crate::exchange::upload_body::UploadBody;
use crate::upstream::error::{RetrySafety, UpstreamError};
use crate::upstream::multiplexed::error::Http2Error;
use crate::upstream::multiplexed::response::Http2ResponseHead;
use crate::upstream::trailers::{strip_grpc_trailers, strip_trailers};

/// A body that is still arriving. Dropping it before its end resets the stream.
pub struct Http2ResponseBody<B> {
    pub(super) exchange: Http2Exchange<B>,
    /// Remaining bytes, if the backend sent a Content-Length.
    left: Option<u64>,
    is_grpc: bool,
    /// An upload error that occurred while the client was not reading.
    failure: Option<UpstreamError>,
}

impl<B: UploadBody> Http2ResponseBody<B> {
    pub fn new(exchange: Http2Exchange<B>, head: &Http2ResponseHead) -> Self {
        Self {
            exchange,
            left: head.length,
            is_grpc: GrpcDialect::of(&head.headers).is_some(),
            failure: None,
        }
    }

    pub fn poll_frame(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, UpstreamError>>> {
        let wait = match self.failure.take() {
            Some(failure) => return Poll::Ready(Some(Err(failure))),
            None => self.exchange.poll_upload(cx)?,
        };

        if let Poll::Ready(frame) = self.poll_next(cx) {
            self.exchange.progress();
            return Poll::Ready(
                frame
                    .map_err(|error| to_upstream_error(error).retry(RetrySafety::Never))
                    .transpose(),
            );
        }

        // Progress in either direction resets the timeout: in a bidirectional stream the backend
        // can be silent.
        self.exchange
            .poll_timeout(wait, None, cx)
            .map(|late| Some(Err(late)))
    }

    /// Sends the rest of the request body while the client does not read the response.
    pub fn drive_upload(&mut self, cx: &mut Context<'_>) {
        if let Err(failure) = self.exchange.poll_upload(cx) {
            self.failure = Some(failure);
        }
    }

    /// Drops the request body if no more of it will be sent. Returns whether it was dropped.
    pub fn release_request(&mut self) -> bool {
        self.exchange.upload.release()
    }

    pub fn is_end_stream(&self) -> bool {
        self.failure.is_none() && self.exchange.lease.is_read()
    }

    pub fn size_hint(&self) -> SizeHint {
        match self.left {
            Some(left) => SizeHint::with_exact(left),
            None if self.is_end_stream() => SizeHint::with_exact(0),
            None => SizeHint::default(),
        }
    }

    fn poll_next(&mut self, cx: &Context<'_>) -> Poll<Result<Option<Frame<Bytes>>, Http2Error>> {
        let lease = &self.exchange.lease;
        if let Some(data) = ready!(lease.poll_data(cx))? {
            self.left = self.left.map(|left| left.saturating_sub(data.len() as u64));
            // The window is released at once, because a caller that polls again has room for this
            // data.
            lease.release(data.len());
            return Poll::Ready(Ok(Some(Frame::data(data))));
        }

        let mut trailers = lease.take_trailers();
        if let Some(trailers) = &mut trailers {
            if self.is_grpc {
                strip_grpc_trailers(trailers);
            } else {
                strip_trailers(trailers);
            }
        }
        Poll::Ready(Ok(trailers.map(Frame::trailers)))
    }
}
