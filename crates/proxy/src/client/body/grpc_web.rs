//! The body of a gRPC-Web request, as its gRPC backend reads it.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};

use super::RequestBody;
use crate::exchange::body_error::RequestBodyError;
use crate::exchange::grpc_web::RequestDecoder;

pub struct GrpcWebBody {
    pub(super) body: RequestBody,
    pub(super) decoder: RequestDecoder,
}

impl GrpcWebBody {
    pub(super) fn poll_frame(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, RequestBodyError>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(cx)).transpose()?;

        // gRPC requests have no trailers, so those only end the body.
        let Some(Ok(piece)) = frame.map(Frame::into_data) else {
            self.decoder.finish()?;
            return Poll::Ready(None);
        };

        // The caller does not poll again after the last piece.
        let data = self.decoder.decode(piece)?;
        if self.body.is_end_stream() {
            self.decoder.finish()?;
        }
        Poll::Ready(Some(Ok(Frame::data(data))))
    }

    pub(super) fn size_hint(&self) -> SizeHint {
        if self.decoder.changes_length() {
            SizeHint::default()
        } else {
            self.body.size_hint()
        }
    }
}
