//! Translates a gRPC-Web request into gRPC. `respond::grpc_web` translates the response.

use std::mem::take;

use http::HeaderValue;
use portcullis_base::fields::Known;
use portcullis_base::grpc::GrpcDialect;
use portcullis_base::message::Request;

use crate::client::body::RequestBody;
use crate::exchange::grpc_web::{RequestDecoder, content_type_in};

/// Returns the dialect in which the client expects the response, or `None` if the request is not
/// gRPC-Web and stays as it is.
#[inline(never)]
pub fn translate(request: &mut Request<RequestBody>, max_body: Option<u64>) -> Option<GrpcDialect> {
    let headers = request.headers_mut();
    let (dialect, format) = GrpcDialect::split(headers.get(Known::ContentType)?.as_bytes())?;
    if dialect == GrpcDialect::Native {
        return None;
    }

    // `+proto` is the default format. Servers that share a port with HTTP through cmux know only
    // the type without it.
    let format = if format == b"+proto" { &[] } else { format };
    let content_type = content_type_in(GrpcDialect::Native, format)?;
    headers.insert(Known::ContentType, content_type);
    headers.insert(Known::Te, HeaderValue::from_static("trailers"));

    // A client that sends binary can still ask for text, if it cannot read a binary stream.
    let accepted = headers
        .get(Known::Accept)
        .and_then(|accept| GrpcDialect::split(accept.as_bytes()));
    let expected = match accepted {
        Some((GrpcDialect::WebText, _)) => GrpcDialect::WebText,
        _ => dialect,
    };

    let decoder = RequestDecoder::new(dialect, max_body);
    *request.body_mut() = take(request.body_mut()).decoded_by(decoder);
    Some(expected)
}
