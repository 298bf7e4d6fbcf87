//! The `ExternalAuth` filter of the Gateway API: a Service allows or denies each request.

use std::sync::Arc;

use http::{HeaderName, HeaderValue};

use crate::backends::clusters::ClusterKey;

/// Limit for `forwardBody.maxSize`. Bodies are held in memory before their client is known.
pub const MAX_FORWARDED_BODY: u64 = 4 << 20;

/// A filter with its resolved `backendRef`. `P` is the route policy, which contains this type.
#[derive(Clone, Debug, PartialEq)]
pub struct AuthService<P> {
    pub filter: Arc<AuthFilter>,
    pub cluster: Arc<ClusterKey>,
    /// Timeouts, protocol and TLS for connections to the Service.
    pub policy: Arc<P>,
}

/// The parts of a request that the Service gets, and how it is asked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuthFilter {
    pub protocol: AuthProtocol,
    /// `allowedHeaders`.
    pub request_fields: Box<[HeaderName]>,
    /// What the `RequestHeaderModifier` before it does to the header.
    pub edits: Box<[FieldEdit]>,
    /// Bytes of request body that the Service gets; with 0 it gets none.
    pub max_body: u64,
}

/// The protocol in which the Service is asked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AuthProtocol {
    Http {
        /// Precedes the path of the request. Empty, or an absolute path without a final slash.
        prefix: Box<str>,
        /// `allowedResponseHeaders`.
        response_fields: Box<[HeaderName]>,
    },
    /// `envoy.service.auth.v3`.
    Grpc,
}

/// One operation of a `RequestHeaderModifier`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FieldEdit {
    Set(HeaderName, HeaderValue),
    Add(HeaderName, HeaderValue),
    Remove(HeaderName),
}

impl FieldEdit {
    pub fn name(&self) -> &HeaderName {
        let (Self::Set(name, _) | Self::Add(name, _) | Self::Remove(name)) = self;
        name
    }
}

impl AuthFilter {
    /// The request fields that only the Service may set, as far as they are known in advance.
    pub fn response_fields(&self) -> &[HeaderName] {
        match &self.protocol {
            AuthProtocol::Http {
                response_fields, ..
            } => response_fields,
            AuthProtocol::Grpc => &[],
        }
    }
}

/// Whether a field controls framing, the connection or the choice of the server, so that no Service
/// may set it.
pub fn is_control_field(name: &HeaderName) -> bool {
    matches!(
        name.as_str(),
        "authority"
            | "connection"
            | "content-length"
            | "expect"
            | "host"
            | "http2-settings"
            | "keep-alive"
            | "proxy"
            | "proxy-authenticate"
            | "proxy-authorization"
            | "proxy-connection"
            | "te"
            | "trailer"
            | "transfer-encoding"
            | "upgrade"
    )
}
