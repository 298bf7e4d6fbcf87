//! Request bodies from clients. Data is passed on without a copy.

mod copied;
mod grpc_web;

use std::cell::Cell;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use copied::{CopiedBody, MirroredBody};
use grpc_web::GrpcWebBody;
use http::HeaderName;
use http_body::{Body, Frame, SizeHint};
use portcullis_http::{http2, http3};

use super::http1::connection::Http1RequestBody;
use super::http2::request::StreamBody;
use crate::exchange::body_error::RequestBodyError;
use crate::exchange::budgets::shares::PoolShare;
use crate::exchange::buffered::Buffered;
use crate::exchange::grpc_web::RequestDecoder;
use crate::exchange::stored::StoredBody;
use crate::exchange::upload_body::UploadBody;

/// The body of a client's request, possibly wrapped in a limit, a filter or a buffer.
#[derive(Default)]
pub enum RequestBody {
    #[default]
    Empty,
    Http1(Http1RequestBody),
    Http2(Box<StreamBody<http2::Http2RequestStream>>),
    Http3(Box<StreamBody<http3::Http3RequestStream>>),
    Limited(Box<CountedBody>),
    Filtered(Box<TrailerFilteredBody>),
    GrpcWeb(Box<GrpcWebBody>),
    /// The body is also sent to a mirror.
    Copying(Box<MirroredBody>),
    Copied(Box<CopiedBody>),
    Buffered(Box<Buffered<Self, RequestBodyError>>),
    Stored(Box<StoredBody>),
}

/// A body of unknown length, whose bytes are counted as they arrive.
pub struct CountedBody {
    body: RequestBody,
    limit: Option<u64>,
    received: Rc<Cell<u64>>,
}

/// A body whose trailers are filtered.
pub struct TrailerFilteredBody {
    body: RequestBody,
    is_removed: Box<dyn Fn(&HeaderName) -> bool>,
}

impl RequestBody {
    /// Removes the trailer fields for which `is_removed` holds.
    #[must_use]
    pub fn without_trailers(self, is_removed: impl Fn(&HeaderName) -> bool + 'static) -> Self {
        Self::Filtered(Box::new(TrailerFilteredBody {
            body: self,
            is_removed: Box::new(is_removed),
        }))
    }

    /// Translates a gRPC-Web body into gRPC.
    #[must_use]
    pub fn decoded_by(self, decoder: RequestDecoder) -> Self {
        Self::GrpcWeb(Box::new(GrpcWebBody {
            body: self,
            decoder,
        }))
    }

    /// Returns the body and a copy of it. Unless the body is stored, data that the copy has not yet
    /// read is charged to `share`.
    pub fn copied(self, share: PoolShare) -> (Self, Self) {
        if self.is_end_stream() {
            return (self, Self::Empty);
        }
        if let Some(copy) = self.duplicate() {
            return (self, copy);
        }
        let (body, copy) = MirroredBody::new(self, share);
        (Self::Copying(Box::new(body)), Self::Copied(Box::new(copy)))
    }

    /// Counts the bytes, and fails after more than `limit`.
    pub fn limited(self, limit: Option<u64>) -> (Self, Rc<Cell<u64>>) {
        let received = Rc::<Cell<u64>>::default();
        let limited = CountedBody {
            body: self,
            limit,
            received: received.clone(),
        };
        (Self::Limited(Box::new(limited)), received)
    }

    /// Sets the timeout for pauses after the response has started, and for every pause in a gRPC
    /// stream. It can only lengthen the previous timeout.
    pub fn allow_pause(&mut self, pause: Duration, is_grpc: bool) {
        match self {
            Self::Empty | Self::Copied(_) | Self::Stored(_) => {}
            Self::Http1(body) => body.allow_pause_after_response(pause),
            Self::Http2(body) => body.allow_pause(pause, is_grpc),
            Self::Http3(body) => body.allow_pause(pause, is_grpc),
            Self::Limited(limited) => limited.body.allow_pause(pause, is_grpc),
            Self::Filtered(filtered) => filtered.body.allow_pause(pause, is_grpc),
            Self::GrpcWeb(web) => web.body.allow_pause(pause, is_grpc),
            Self::Copying(copying) => copying.body.allow_pause(pause, is_grpc),
            Self::Buffered(buffered) => {
                if let Some(source) = &mut buffered.source {
                    source.allow_pause(pause, is_grpc);
                }
            }
        }
    }
}

impl UploadBody for RequestBody {
    fn duplicate(&self) -> Option<Self> {
        match self {
            Self::Stored(stored) => Some(Self::Stored(Box::new(stored.duplicate()?))),
            // A stored body has no trailers.
            Self::Filtered(filtered) => filtered.body.duplicate(),
            _ => None,
        }
    }

    fn is_abandoned(&self) -> bool {
        match self {
            Self::Http1(body) => body.is_abandoned(),
            Self::Limited(limited) => limited.body.is_abandoned(),
            Self::Filtered(filtered) => filtered.body.is_abandoned(),
            Self::GrpcWeb(web) => web.body.is_abandoned(),
            Self::Copying(copying) => copying.body.is_abandoned(),
            Self::Buffered(buffered) => buffered.source.as_ref().is_some_and(Self::is_abandoned),
            Self::Empty | Self::Http2(_) | Self::Http3(_) | Self::Copied(_) | Self::Stored(_) => {
                false
            }
        }
    }
}

impl From<StreamBody<http2::Http2RequestStream>> for RequestBody {
    fn from(body: StreamBody<http2::Http2RequestStream>) -> Self {
        Self::Http2(Box::new(body))
    }
}

impl From<StreamBody<http3::Http3RequestStream>> for RequestBody {
    fn from(body: StreamBody<http3::Http3RequestStream>) -> Self {
        Self::Http3(Box::new(body))
    }
}

impl CountedBody {
    fn poll_frame(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, RequestBodyError>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(cx));
        if let Some(Ok(frame)) = &frame {
            let length = frame.data_ref().map_or(0, Bytes::len) as u64;
            self.received
                .set(self.received.get().saturating_add(length));
            if self.limit.is_some_and(|limit| self.received.get() > limit) {
                return Poll::Ready(Some(Err(RequestBodyError::TooLarge)));
            }
        }
        Poll::Ready(frame)
    }
}

impl TrailerFilteredBody {
    fn poll_frame(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, RequestBodyError>>> {
        let mut frame = ready!(Pin::new(&mut self.body).poll_frame(cx));
        if let Some(Ok(frame)) = &mut frame
            && let Some(trailers) = frame.trailers_mut()
        {
            let removed: Vec<_> = trailers
                .keys()
                .filter(|name| (self.is_removed)(name))
                .cloned()
                .collect();
            for name in &removed {
                trailers.remove(name);
            }
        }
        Poll::Ready(frame)
    }
}

impl Body for RequestBody {
    type Data = Bytes;
    type Error = RequestBodyError;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, RequestBodyError>>> {
        match self.get_mut() {
            Self::Empty => Poll::Ready(None),
            Self::Http1(body) => body.poll_frame(cx),
            Self::Http2(body) => body.poll_frame(cx),
            Self::Http3(body) => body.poll_frame(cx),
            Self::Limited(limited) => limited.poll_frame(cx),
            Self::Filtered(filtered) => filtered.poll_frame(cx),
            Self::GrpcWeb(web) => web.poll_frame(cx),
            Self::Copying(copying) => copying.poll_frame(cx),
            Self::Copied(copied) => copied.poll_frame(cx),
            Self::Buffered(buffered) => buffered.poll_frame(cx, RequestBodyError::Io),
            Self::Stored(stored) => stored
                .poll_data(cx)
                .map_ok(Frame::data)
                .map_err(RequestBodyError::Io),
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Self::Empty => true,
            Self::Http1(body) => body.is_end_stream(),
            Self::Http2(body) => body.is_end_stream(),
            Self::Http3(body) => body.is_end_stream(),
            Self::Limited(limited) => limited.body.is_end_stream(),
            Self::Filtered(filtered) => filtered.body.is_end_stream(),
            Self::GrpcWeb(web) => web.body.is_end_stream(),
            Self::Copying(copying) => copying.body.is_end_stream(),
            Self::Copied(copied) => copied.is_end_stream(),
            Self::Buffered(buffered) => buffered.is_end_stream(),
            Self::Stored(stored) => stored.left() == 0,
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Self::Empty => SizeHint::with_exact(0),
            Self::Http1(body) => body.size_hint(),
            Self::Http2(body) => body.size_hint(),
            Self::Http3(body) => body.size_hint(),
            Self::Limited(limited) => limited.body.size_hint(),
            Self::Filtered(filtered) => filtered.body.size_hint(),
            Self::GrpcWeb(web) => web.size_hint(),
            Self::Copying(copying) => copying.body.size_hint(),
            Self::Copied(copied) => copied.size_hint(),
            Self::Buffered(buffered) => buffered.size_hint(),
            Self::Stored(stored) => SizeHint::with_exact(stored.left() as u64),
        }
    }
}
