//! The canonical host and path of a request, which select the route. The backend gets the original
//! path, unless it could interpret that differently.

use std::borrow::Cow;

use http::{HeaderValue, Uri, Version};
use memchr::memrchr;
use portcullis_base::fields::{AsValue, FieldValue, Known};
use portcullis_base::message::Request;
use portcullis_base::names::canonical_host;
use portcullis_base::names::domains::{is_address, is_for_development};
use portcullis_snapshot::routing::paths::{
    PathError, canonical_path, forwarded_path, tolerated_path,
};
use portcullis_telemetry::reasons::Reason;

use crate::client::body::RequestBody;
use crate::exchange::original_target::OriginalTarget;
use crate::pipeline::refusal::Refusal;

/// Returns the Host header or the authority of the request target. HTTP/1.0 requests may have
/// neither.
#[inline]
pub fn authority(request: &Request<RequestBody>) -> Result<Option<FieldValue<'_>>, Box<Refusal>> {
    let mut fields = request.headers().get_all(Known::Host);
    let field = fields.next();
    if fields.next().is_some() {
        return Err(Refusal::bad_request("the request has more than one Host"));
    }

    let Some(target) = request.uri().authority() else {
        // Required by RFC 9113, section 8.3.1.
        return match field {
            None if request.version() >= Version::HTTP_2 => {
                Err(Refusal::bad_request("the request has no Host header"))
            }
            field => Ok(field),
        };
    };

    // The authority of the target takes precedence (RFC 9112, section 3.2.2). Contradictions are
    // rejected.
    if let Some(field) = field
        && field
            .to_str()
            .ok()
            .and_then(|field| canonical_host(field).ok())
            != canonical_host(target.as_str()).ok()
    {
        return Err(Refusal::bad_request(
            "the Host header and the request target contain different hosts",
        ));
    }

    let value = FieldValue::new(target.as_str().as_bytes());
    value
        .map(Some)
        .ok_or_else(|| Refusal::bad_request("invalid host in the request target"))
}

/// Returns the canonical host.
#[inline]
pub fn host<'a>(
    authority: Option<&'a HeaderValue>,
    sni: Option<&'a str>,
) -> Result<Option<Cow<'a, str>>, Box<Refusal>> {
    let Some(authority) = authority else {
        return Ok(None);
    };
    // The SNI is already canonical, and most requests are for the same host.
    if let Some(sni) = sni.filter(|sni| sni.as_bytes() == authority.as_bytes()) {
        return Ok(Some(Cow::Borrowed(sni)));
    }
    let host = canonical_host(authority_text(authority.as_value()));
    host.map(Some)
        .map_err(|error| Refusal::bad_request(format!("invalid Host header: {error}")))
}

/// Whether `host` may get HSTS. HSTS applies to all ports of a name, so it would break the other
/// servers on a developer's machine. It is not defined for IP addresses (RFC 6797, section 8.1.1).
#[inline]
pub fn allows_hsts(host: &str) -> bool {
    !is_for_development(host) && !is_address(host)
}

/// Returns the authority as text. A value that is not ASCII becomes an invalid host.
pub fn authority_text(value: FieldValue<'_>) -> &str {
    value.to_str().unwrap_or("\u{0}")
}

pub fn port(authority: impl AsValue) -> Option<u16> {
    let bytes = authority.as_value().as_bytes();
    // Avoids the search for most hosts, which do not end with a digit.
    if !bytes.last()?.is_ascii_digit() {
        return None;
    }

    let colon = memrchr(b':', bytes)?;
    let port = bytes.get(colon + 1..)?;
    std::str::from_utf8(port).ok()?.parse().ok()
}

/// The path that routes and guards match, which can differ from the one that the backend gets.
#[derive(Default)]
pub struct CanonicalPath {
    /// `None` if the request's path is already canonical.
    path: Option<String>,
}

impl CanonicalPath {
    /// Computes the canonical path. Also changes the request target if a backend could interpret
    /// its path differently, unless the host `takes_any_path`.
    pub fn normalize(
        request: &mut Request<RequestBody>,
        takes_any_path: impl FnOnce() -> bool,
    ) -> Result<Self, Box<Refusal>> {
        let uri = request.uri();
        let sent = uri.path();
        if !sent.starts_with('/') {
            return Err(Refusal::bad_request("the request target is not a path"));
        }

        // Most paths can be forwarded as they were sent: they are already canonical, or differ only
        // in ways that no backend reads differently.
        let canonical = match canonical_path(sent) {
            Ok(Cow::Borrowed(_)) => return Ok(Self::default()),
            Ok(Cow::Owned(path)) if forwarded_path(sent, &path) == sent => {
                return Ok(Self { path: Some(path) });
            }
            unusual => unusual,
        };

        // With `tolerant-http`, a host without guards (access restrictions) forwards backslashes
        // and dot segments unchanged. `tolerated` is `None` if the path has other faults, or a
        // server could read it as above the root.
        let tolerated = tolerated_path(sent);
        if tolerated.is_some() && takes_any_path() {
            return Ok(Self { path: tolerated });
        }

        let canonical = canonical
            .map_err(|error| refusal(error, tolerated.is_some()))?
            .into_owned();
        let target = with_query(forwarded_path(sent, &canonical), uri.query());
        let target =
            Uri::try_from(target).map_err(|_| Refusal::bad_request("invalid request path"))?;
        set_target(request, target);
        Ok(Self {
            path: Some(canonical),
        })
    }

    pub fn of_variant(path: String) -> Self {
        Self { path: Some(path) }
    }

    pub fn is_as_sent(&self) -> bool {
        self.path.is_none()
    }

    /// Returns the canonical path. `uri` must be the request's target.
    pub fn get<'a>(&'a self, uri: &'a Uri) -> &'a str {
        self.path.as_deref().unwrap_or(uri.path())
    }
}

#[cold]
fn refusal(error: PathError, is_tolerable: bool) -> Box<Refusal> {
    let is_ambiguous = matches!(error, PathError::Backslash | PathError::HiddenDots);
    let reason = if is_ambiguous {
        Reason::AmbiguousPath
    } else {
        Reason::BadRequest
    };
    let hint = if is_tolerable {
        " (tolerant-http accepts it on a host with one unguarded route)"
    } else {
        ""
    };
    Refusal::new(reason, format!("invalid request path: {error}{hint}"))
}

/// Replaces the request target, and removes the [`OriginalTarget`], which no longer applies.
pub fn set_target(request: &mut Request<RequestBody>, target: Uri) {
    *request.uri_mut() = target;
    request.extensions_mut().remove::<OriginalTarget>();
}

pub fn with_query(path: &str, query: Option<&str>) -> String {
    query.map_or_else(|| path.to_owned(), |query| format!("{path}?{query}"))
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;
    use proptest::prelude::*;

    use super::*;
    use crate::client::http1::head::{HeadLimits, take_head};

    /// Returns the canonical path and the target that the backend gets.
    fn normalized(target: &str) -> Option<(String, String)> {
        let mut input = BytesMut::from(&*format!("GET {target} HTTP/1.1\r\nHost: a\r\n\r\n"));
        let head = take_head(
            &mut input,
            &mut 0,
            HeadLimits {
                bytes: 4096,
                fields: 9,
                keeps_case: false,
                is_tolerant: false,
            },
        )
        .ok()??;
        let mut request = Request::new(RequestBody::Empty);
        *request.uri_mut() = head.target;
        if let Some(original) = head.original_target {
            request.extensions_mut().insert(original);
        }
        let path = CanonicalPath::normalize(&mut request, || false).ok()?;
        let original = request.extensions().get::<OriginalTarget>();
        let forwarded = original.map(|original| String::from_utf8(original.0.to_vec()).unwrap());
        let forwarded = forwarded.unwrap_or_else(|| request.uri().to_string());
        Some((path.get(request.uri()).to_owned(), forwarded))
    }

    #[test]
    fn replaces_the_original_target_if_the_path_changes() {
        for (target, path, forwarded) in [
            ("/a//b?\"c\"", "/a/b", "/a//b?\"c\""),
            ("/<a>?c", "/%3Ca%3E", "/<a>?c"),
            ("//a//b?\"c\"", "/a/b", "/a//b?%22c%22"),
            ("/a/../<b>?c", "/%3Cb%3E", "/%3Cb%3E?c"),
        ] {
            assert_eq!(
                normalized(target),
                Some((path.into(), forwarded.into())),
                "{target}"
            );
        }
    }

    #[test]
    fn parses_ports() {
        for (host, expected) in [
            ("a.example", None),
            ("a.example:8080", Some(8080)),
            ("127.0.0.1", None),
            ("[::1]", None),
            ("[::1]:81", Some(81)),
            ("a.example:", None),
        ] {
            assert_eq!(port(HeaderValue::from_static(host)), expected, "{host}");
        }
    }

    proptest! {
        #[test]
        fn backends_get_the_matched_path(
            target in "/{1,3}([a./]|%2[eEfF]|%6[1-3]|[|\"<>`;]|\u{e9}){0,16}(\\?[a\"/.]{0,4})?",
        ) {
            if let Some((path, forwarded)) = normalized(&target) {
                let forwarded = forwarded.split('?').next().unwrap_or_default();
                let canonical = canonical_path(forwarded);
                prop_assert_eq!(canonical.as_deref(), Ok(&*path), "{} from {}", forwarded, target);
            }
        }
    }
}
