//! Values of the annotations for external authentication.

use std::sync::Arc;
use std::time::Duration;

use http::{HeaderName, Method, StatusCode};
use portcullis_base::names::object::ObjectName;
use portcullis_snapshot::access::external_auth::AuthCache;
use portcullis_snapshot::routing::redirects::LocationTemplate;
use portcullis_snippets::Snippet;
use portcullis_snippets::request_text::RequestText;

use crate::routes::effects::{StatedExternalAuth, SubrequestServer};
use crate::routes::references::SecretNameError;

/// The default of `auth-cache-duration`: `200 202 401 5m`.
const CACHED_STATUSES: [StatusCode; 3] = [
    StatusCode::OK,
    StatusCode::ACCEPTED,
    StatusCode::UNAUTHORIZED,
];
const CACHE_LIFETIME: Duration = Duration::from_secs(5 * 60);

/// How long responses are cached, by their status.
pub type Lifetimes = Box<[(StatusCode, Duration)]>;

/// `auth-url` and its options.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct StatedLogin {
    pub url: Option<LocationTemplate>,
    pub server: SubrequestServer,
    pub ca_secret: Option<Result<ObjectName, SecretNameError>>,
    pub method: Option<Method>,
    pub sign_in: Option<Box<str>>,
    pub sign_in_parameter: Option<Box<str>>,
    pub response_fields: Box<[HeaderName]>,
    pub request_fields: Option<ObjectName>,
    pub snippet: Option<Arc<Snippet>>,
    /// The snippet variables that `sign_in` and `request_fields` can use.
    pub variables: Box<[Box<str>]>,
    pub request_redirect: Option<RequestText>,
    pub cache_key: Option<RequestText>,
    pub cache_lifetimes: Option<Lifetimes>,
    pub always_set_cookie: bool,
}

impl StatedLogin {
    pub fn finish(self) -> Option<Box<StatedExternalAuth>> {
        let parameter = self.sign_in_parameter.as_deref().unwrap_or("rd");
        let defaults = || CACHED_STATUSES.map(|status| (status, CACHE_LIFETIME));
        let lifetimes = self.cache_lifetimes.unwrap_or_else(|| defaults().into());
        Some(Box::new(StatedExternalAuth {
            url: self.url?,
            server: self.server,
            ca_secret: self.ca_secret,
            method: self.method.unwrap_or(Method::GET),
            sign_in: self.sign_in.and_then(|url| {
                RequestText::parse_with_own(&with_return_url(&url, parameter), &self.variables).ok()
            }),
            response_fields: self.response_fields,
            request_fields: self.request_fields,
            snippet: self.snippet,
            variables: self.variables,
            request_redirect: self.request_redirect,
            always_set_cookie: self.always_set_cookie,
            cache: self.cache_key.map(|key| AuthCache { key, lifetimes }),
        }))
    }
}

/// Appends a query `parameter` that carries the request URL, unless `url` already has that
/// parameter.
fn with_return_url(url: &str, parameter: &str) -> String {
    let query = url.split_once('?').map_or("", |(_, query)| query);
    if query
        .split('&')
        .any(|pair| pair.split('=').next() == Some(parameter))
    {
        return url.to_owned();
    }
    let separator = if url.contains('?') { '&' } else { '?' };
    format!("{url}{separator}{parameter}=$scheme://$http_host$escaped_request_uri")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn adds_the_return_url_to_the_sign_in_page() {
        let there = "$scheme://$http_host$escaped_request_uri";
        for (url, parameter, expected) in [
            (
                "https://a.test/start",
                "rd",
                format!("https://a.test/start?rd={there}"),
            ),
            (
                "https://a.test/start?x=1",
                "to",
                format!("https://a.test/start?x=1&to={there}"),
            ),
            (
                "https://a.test/start?rd=$escaped_request_uri",
                "rd",
                "https://a.test/start?rd=$escaped_request_uri".into(),
            ),
        ] {
            assert_eq!(with_return_url(url, parameter), expected);
        }
    }
}
