//! Translates a gRPC response for a gRPC-Web client. `prepare::grpc_web` translates the request.

use bytes::Bytes;
use http::HeaderValue;
use http_body::Frame;
use portcullis_base::fields::{Fields, Known};
use portcullis_base::grpc::GrpcDialect;

use crate::exchange::grpc_web::{ResponseEncoder, content_type_in};
use crate::pipeline::responses::grpc_error_fields;
use crate::upstream::error::{FailureReason, UpstreamError};

/// Changes a response head to `dialect`, and returns whether the body must be translated too.
/// `requested` is the content type of the request.
#[inline(never)]
pub fn translate_head(headers: &mut Fields, dialect: GrpcDialect, requested: &HeaderValue) -> bool {
    // Anything else is an error page, or comes from a backend that speaks gRPC-Web itself.
    let is_translated = match GrpcDialect::of(headers) {
        Some(GrpcDialect::Native) => true,
        Some(GrpcDialect::Web) => dialect == GrpcDialect::WebText,
        Some(GrpcDialect::WebText) | None => false,
    };
    if !is_translated {
        return false;
    }

    // The message format is taken from the request, because many servers do not repeat it.
    let format = GrpcDialect::split(requested.as_bytes()).map(|(_, format)| format);
    if let Some(content_type) = content_type_in(dialect, format.unwrap_or_default()) {
        headers.insert(Known::ContentType, content_type);
    }
    headers.remove(Known::ContentLength);
    headers.remove(Known::Trailer);
    true
}

/// The part of a gRPC-Web body that a frame from the backend becomes.
pub enum Translated {
    Messages(Bytes),
    /// The trailers, which end the body.
    Last(Bytes),
}

/// Translates the next frame. A failure becomes the status of the call if the client can still read
/// one, because a browser reports a broken response without its cause.
pub fn translate(
    encoder: &mut ResponseEncoder,
    frame: Result<Frame<Bytes>, UpstreamError>,
) -> Result<Translated, UpstreamError> {
    match frame.map(Frame::into_data) {
        Ok(Ok(data)) => Ok(Translated::Messages(encoder.data(data))),
        Ok(Err(frame)) => {
            let last = encoder.trailers(frame.trailers_ref().into_iter().flatten());
            last.map(Translated::Last)
                .ok_or_else(|| FailureReason::BodyTruncated.into())
        }
        Err(error) => {
            let fields = grpc_error_fields(error.status(), &error.to_client());
            let last = encoder.trailers(fields.iter().map(|(name, value)| (name, value)));
            last.map(Translated::Last).ok_or(error)
        }
    }
}
