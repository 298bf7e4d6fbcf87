//! Errors of request bodies. They occur on the client side, and determine the response status on
//! the backend side.

use std::io;

use portcullis_http::http2::Http2Reset;

/// Why the body of a request could not be read to its end.
#[derive(Debug, thiserror::Error)]
pub enum RequestBodyError {
    #[error("the client closed the connection before the end of the request body")]
    Closed,
    #[error("{0}")]
    Io(#[source] io::Error),
    #[error("{0}")]
    Http2(#[source] Http2Reset),
    #[error("the request was cancelled or its body is malformed")]
    Http3,
    #[error("the request body has an invalid chunked encoding")]
    Chunk,
    #[error("the gRPC-Web request body is invalid: {0}")]
    GrpcWeb(&'static str),
    #[error("timeout while reading the request body (client-body-timeout)")]
    TimedOut,
    #[error("the request body is too large (proxy-body-size)")]
    TooLarge,
}
