//! Error pages of the default backend (`custom-http-errors`).

use std::sync::Arc;

use http::StatusCode;

use crate::backends::clusters::ClusterKey;

/// The statuses whose responses are replaced, and the source of the replacement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ErrorPages {
    pub statuses: Box<[StatusCode]>,
    /// Also replaces responses of the backend, not only errors of the gateway.
    pub replaces_backend: bool,
    /// `None`: the gateway renders the page.
    pub default_backend: Option<Arc<ClusterKey>>,
    /// Its Service is also a backend of the object, on any host.
    pub is_own_backend: bool,
}
