//! External authentication (`auth-url`): another service allows or denies each request.

use std::sync::Arc;
use std::time::Duration;

use http::{HeaderName, Method, StatusCode};
use portcullis_snippets::Snippet;
use portcullis_snippets::request_text::RequestText;

use crate::backends::backend_tls::BackendTls;
use crate::routing::redirects::LocationTemplate;
use crate::routing::subrequests::server::SubrequestHost;

/// The subrequest that authenticates a request, and how its response is used.
#[derive(Clone, Debug, PartialEq)]
pub struct ExternalAuth {
    /// The URL that is requested for each request. A 2xx response allows it.
    pub url: LocationTemplate,
    pub server: SubrequestHost,
    /// `None` accepts any certificate.
    pub tls: Option<Arc<BackendTls>>,
    pub method: Method,
    /// Login page for unauthenticated clients.
    pub sign_in: Option<RequestText>,
    /// Fields that are copied from the response to the request for the backend.
    pub response_fields: Box<[HeaderName]>,
    /// Additional header fields for the authentication service, besides the request's own.
    pub request_fields: Box<[(HeaderName, RequestText)]>,
    /// `auth-snippet`, for its statements and variables.
    pub snippet: Option<Arc<Snippet>>,
    /// `X-Auth-Request-Redirect`; by default the path and query of the request.
    pub request_redirect: Option<RequestText>,
    /// Whether the service's cookies are forwarded to the client for every status.
    pub always_set_cookie: bool,
    pub cache: Option<AuthCache>,
}

/// Cache for responses of the authentication service.
#[derive(Clone, Debug, PartialEq)]
pub struct AuthCache {
    pub key: RequestText,
    pub lifetimes: Box<[(StatusCode, Duration)]>,
}

impl AuthCache {
    /// Returns how long a response with this status is cached, or `None` if it is not.
    pub fn lifetime(&self, status: StatusCode) -> Option<Duration> {
        self.lifetimes
            .iter()
            .find(|(known, _)| *known == status)
            .map(|(_, lifetime)| *lifetime)
    }
}
