//! Servers that get copies of requests. Their responses are ignored.

use std::sync::Arc;

use portcullis_snippets::request_text::RequestText;

use super::redirects::LocationTemplate;
use super::subrequests::server::SubrequestHost;
use crate::backends::clusters::ClusterKey;

/// All mirrors of a route. `P` is the route policy, which contains this type.
#[derive(Clone, Debug, PartialEq)]
pub struct RouteMirrors<P> {
    pub target: Option<Arc<UrlMirror>>,
    pub services: Vec<ServiceMirror<P>>,
}

impl<P> RouteMirrors<P> {
    pub fn new(target: Option<Arc<UrlMirror>>) -> Arc<Self> {
        Arc::new(Self {
            target,
            services: Vec::new(),
        })
    }
}

/// A `RequestMirror` filter: the Service gets the same request as the backend.
#[derive(Clone, Debug, PartialEq)]
pub struct ServiceMirror<P> {
    pub cluster: Arc<ClusterKey>,
    pub policy: Arc<P>,
    pub fraction: Fraction,
}

/// The share of requests that a mirror gets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fraction {
    pub numerator: u32,
    pub denominator: u32,
}

impl Fraction {
    /// Returns `true` with this probability.
    pub fn sample(self) -> bool {
        fastrand::u32(..self.denominator.max(1)) < self.numerator
    }
}

/// The `mirror-target` annotation.
#[derive(Clone, Debug, PartialEq)]
pub struct UrlMirror {
    pub url: LocationTemplate,
    pub server: SubrequestHost,
    /// The `Host` field. If this is `None`, the URL's host is used.
    pub host: Option<RequestText>,
    pub gets_body: bool,
}
