//! A route's CORS policy (Fetch standard). The gateway answers preflight requests itself and
//! replaces the CORS fields in backend responses.

use http::header::{
    ACCESS_CONTROL_ALLOW_CREDENTIALS, ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS,
    ACCESS_CONTROL_ALLOW_ORIGIN, ACCESS_CONTROL_EXPOSE_HEADERS, ACCESS_CONTROL_MAX_AGE,
    ACCESS_CONTROL_REQUEST_HEADERS, ACCESS_CONTROL_REQUEST_METHOD, ORIGIN, VARY,
};
use http::{HeaderName, HeaderValue};
use portcullis_base::fields::{FieldValue, Fields};
use portcullis_base::grpc::is_web_preflight;
use portcullis_base::work;

/// RFC 1035, section 2.3.4.
const MAX_NAME_LENGTH: usize = 253;

/// The fields of the gRPC-Web protocol itself, without which a browser can make no call.
const GRPC_WEB_REQUEST: HeaderValue =
    HeaderValue::from_static("Content-Type,X-Grpc-Web,X-User-Agent,Grpc-Timeout");
const GRPC_WEB_RESPONSE: HeaderValue =
    HeaderValue::from_static("Grpc-Status,Grpc-Message,Grpc-Status-Details-Bin");

/// The cross-origin requests that a route allows. The defaults match ingress-nginx.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cors {
    pub origins: AllowedOrigins,
    pub credentials: bool,
    pub methods: HeaderValue,
    pub headers: HeaderValue,
    pub exposed: Option<HeaderValue>,
    /// How long browsers cache a preflight response, in seconds.
    pub max_age: u64,
    /// Echoes the request's origin, method and fields where `*` is allowed, because browsers do not
    /// accept `*` with credentials.
    pub echoes: bool,
}

impl Default for Cors {
    fn default() -> Self {
        Self {
            origins: AllowedOrigins::Any,
            credentials: true,
            methods: HeaderValue::from_static("GET, PUT, POST, DELETE, PATCH, OPTIONS"),
            headers: HeaderValue::from_static(
                "DNT,Keep-Alive,User-Agent,X-Requested-With,If-Modified-Since,Cache-Control,Content-Type,Range,Authorization",
            ),
            exposed: None,
            max_age: 1_728_000,
            echoes: false,
        }
    }
}

/// Allowed origins.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AllowedOrigins {
    Any,
    These(Box<[OriginPattern]>),
}

/// One origin, or all subdomains of a host with exactly one more label.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OriginPattern {
    /// The scheme with `://`, or `null`.
    prefix: Box<str>,
    is_wildcard: bool,
    /// The wildcard covers any number of labels, not only one.
    is_multi_label: bool,
    /// The host, starting with a dot if it is a wildcard, and the port unless it is the default.
    suffix: Box<str>,
}

impl OriginPattern {
    /// Parses `scheme://host`, `scheme://*.host`, both with an optional port, or `null`.
    pub fn parse(text: &str) -> Option<Self> {
        let text = text.to_ascii_lowercase();

        // Browsers send `null` for an opaque origin, such as a sandboxed frame.
        if text == "null" {
            return Some(Self {
                prefix: text.into(),
                is_wildcard: false,
                is_multi_label: false,
                suffix: "".into(),
            });
        }

        let (scheme, rest) = text.split_once("://")?;
        if !is_scheme(scheme) {
            return None;
        }

        let (is_wildcard, rest) = match rest.strip_prefix('*') {
            Some(rest) => (true, rest),
            None => (false, rest),
        };
        let (host, port) = split_port(rest)?;

        // A wildcard must be a whole label, so that `*example.com` cannot match another domain.
        let name = if is_wildcard {
            host.strip_prefix('.')?
        } else {
            host
        };

        // An IPv6 address has no subdomains.
        if !is_host(name) || (is_wildcard && name.starts_with('[')) {
            return None;
        }

        // Browsers omit the default port from `Origin`.
        let end = match (scheme, port) {
            ("http", Some(80)) | ("https", Some(443)) | (_, None) => host.into(),
            (_, Some(port)) => format!("{host}:{port}").into(),
        };
        Some(Self {
            prefix: format!("{scheme}://").into(),
            is_wildcard,
            is_multi_label: false,
            suffix: end,
        })
    }

    /// Like [`Self::parse`], but a wildcard covers any number of labels, and can be the whole host.
    pub fn of_gateway_api(text: &str) -> Option<Self> {
        const PLACEHOLDER: &str = ".any";
        let any_host = text
            .split_once("://*")
            .filter(|(_, port)| port.is_empty() || port.starts_with(':'));
        let pattern = match any_host {
            Some((scheme, port)) => {
                // `parse` needs a name after the wildcard, so one is added and removed again.
                let pattern = Self::parse(&format!("{scheme}://*{PLACEHOLDER}{port}"))?;
                Self {
                    suffix: pattern.suffix.strip_prefix(PLACEHOLDER)?.into(),
                    ..pattern
                }
            }
            None => Self::parse(text)?,
        };

        Some(Self {
            is_multi_label: pattern.is_wildcard,
            ..pattern
        })
    }

    fn matches(&self, origin: &[u8]) -> bool {
        let Some((start, rest)) = origin.split_at_checked(self.prefix.len()) else {
            return false;
        };
        let Some(at) = rest.len().checked_sub(self.suffix.len()) else {
            return false;
        };
        let Some((label, end)) = rest.split_at_checked(at) else {
            return false;
        };

        // The label is checked last, because many patterns can share a long origin.
        start.eq_ignore_ascii_case(self.prefix.as_bytes())
            && end.eq_ignore_ascii_case(self.suffix.as_bytes())
            && self.covers_label(label)
    }

    /// Returns whether `label`, the text between the pattern's prefix and suffix, is allowed.
    #[inline]
    fn covers_label(&self, label: &[u8]) -> bool {
        if !self.is_wildcard {
            return label.is_empty();
        }

        let is_valid = |byte: &u8| {
            byte.is_ascii_alphanumeric() || *byte == b'-' || (self.is_multi_label && *byte == b'.')
        };
        (1..=MAX_NAME_LENGTH).contains(&label.len()) && label.iter().all(is_valid)
    }
}

/// Returns whether `text` is a URI scheme (RFC 3986, section 3.1).
fn is_scheme(text: &str) -> bool {
    let is_valid = |byte: u8| byte.is_ascii_alphanumeric() || b"+-.".contains(&byte);
    text.starts_with(|first: char| first.is_ascii_alphabetic()) && text.bytes().all(is_valid)
}

/// Splits an authority into host and port. Returns `None` if the port is invalid.
fn split_port(authority: &str) -> Option<(&str, Option<u16>)> {
    match authority.rsplit_once(':') {
        // The last colon is part of an IPv6 address.
        Some((_, rest)) if rest.ends_with(']') => Some((authority, None)),
        // Rust's parser would accept a sign.
        Some((_, port)) if port.starts_with('+') => None,
        Some((host, port)) => Some((host, Some(port.parse().ok()?))),
        None => Some((authority, None)),
    }
}

/// Returns whether `text` is a host name, or an IPv6 address in brackets.
fn is_host(text: &str) -> bool {
    if let Some(address) = text.strip_prefix('[') {
        return address
            .strip_suffix(']')
            .is_some_and(|a| a.parse::<std::net::Ipv6Addr>().is_ok());
    }
    let label = |label: &str| {
        !label.is_empty()
            && label
                .bytes()
                .all(|b| b.is_ascii_alphanumeric() || b == b'-' || b == b'_')
    };
    text.split('.').all(label)
}

impl AllowedOrigins {
    fn allows(&self, origin: FieldValue<'_>) -> bool {
        match self {
            Self::Any => true,
            Self::These(patterns) => patterns
                .iter()
                .take_while(|_| work::spend(20 + origin.len().min(MAX_NAME_LENGTH)))
                .any(|pattern| pattern.matches(origin.as_bytes())),
        }
    }
}

impl Cors {
    /// Replaces the CORS fields in the response to a request from `origin`.
    pub fn replace_response_fields(&self, headers: &mut Fields, origin: Option<FieldValue<'_>>) {
        for name in RESPONSE_FIELDS {
            headers.remove(name);
        }
        if self.allow(headers, origin)
            && let Some(exposed) = &self.exposed
        {
            headers.insert(ACCESS_CONTROL_EXPOSE_HEADERS, exposed);
        }
    }

    /// Lets a gRPC-Web client read the status of a call that ends without a message. Follows
    /// [`Self::replace_response_fields`].
    pub fn expose_grpc_status(headers: &mut Fields) {
        if headers.contains(ACCESS_CONTROL_ALLOW_ORIGIN) {
            headers.append(ACCESS_CONTROL_EXPOSE_HEADERS, GRPC_WEB_RESPONSE);
        }
    }

    /// Adds the allowed methods and fields after [`Self::replace_response_fields`], as
    /// ingress-nginx does for every response.
    pub fn add_preflight_fields(&self, headers: &mut Fields) {
        if headers.contains(ACCESS_CONTROL_ALLOW_ORIGIN) {
            headers.insert(ACCESS_CONTROL_ALLOW_METHODS, &self.methods);
            headers.insert(ACCESS_CONTROL_ALLOW_HEADERS, &self.headers);
            headers.insert(ACCESS_CONTROL_MAX_AGE, HeaderValue::from(self.max_age));
        }
    }

    /// Returns the fields of a preflight response. Without them, the browser does not send the
    /// request.
    pub fn preflight(&self, request: &Fields) -> Fields {
        let mut headers = Fields::new();
        if !self.allow(&mut headers, request.get(ORIGIN)) {
            return headers;
        }

        // With credentials, browsers do not accept `*`, so the requested value is echoed.
        let allowed = |value: &HeaderValue, requested| match request.get(requested) {
            Some(requested) if self.echoes && value == "*" => requested.owned(),
            _ => value.clone(),
        };
        let methods = allowed(&self.methods, ACCESS_CONTROL_REQUEST_METHOD);
        headers.insert(ACCESS_CONTROL_ALLOW_METHODS, methods);
        let fields = allowed(&self.headers, ACCESS_CONTROL_REQUEST_HEADERS);
        if !fields.is_empty() {
            headers.insert(ACCESS_CONTROL_ALLOW_HEADERS, fields);
        }
        if is_web_preflight(request) {
            headers.append(ACCESS_CONTROL_ALLOW_HEADERS, GRPC_WEB_REQUEST);
        }

        if self.echoes
            && let Some(exposed) = &self.exposed
        {
            headers.insert(ACCESS_CONTROL_EXPOSE_HEADERS, exposed);
        }
        headers.insert(ACCESS_CONTROL_MAX_AGE, HeaderValue::from(self.max_age));
        headers
    }

    /// Adds `Access-Control-Allow-Origin` if `origin` is allowed, and returns whether it is. `Vary`
    /// keeps caches from serving the response to other origins.
    fn allow(&self, headers: &mut Fields, origin: Option<FieldValue<'_>>) -> bool {
        let allowed = match (&self.origins, origin) {
            // With credentials, browsers do not accept `*`.
            (AllowedOrigins::Any, Some(origin)) if self.echoes => {
                vary_by_origin(headers);
                Some(origin.owned())
            }
            // This is sent even without `Origin`: caches store one response for all origins.
            (AllowedOrigins::Any, _) => Some(HeaderValue::from_static("*")),
            (AllowedOrigins::These(_), _) => {
                vary_by_origin(headers);
                origin
                    .filter(|origin| self.origins.allows(*origin))
                    .map(FieldValue::owned)
            }
        };

        let Some(allowed) = allowed else { return false };
        headers.insert(ACCESS_CONTROL_ALLOW_ORIGIN, allowed);
        if self.credentials {
            headers.insert(
                ACCESS_CONTROL_ALLOW_CREDENTIALS,
                HeaderValue::from_static("true"),
            );
        }
        true
    }
}

/// Fields that the gateway removes from backend responses.
const RESPONSE_FIELDS: [HeaderName; 6] = [
    ACCESS_CONTROL_ALLOW_ORIGIN,
    ACCESS_CONTROL_ALLOW_CREDENTIALS,
    ACCESS_CONTROL_ALLOW_METHODS,
    ACCESS_CONTROL_ALLOW_HEADERS,
    ACCESS_CONTROL_EXPOSE_HEADERS,
    ACCESS_CONTROL_MAX_AGE,
];

fn vary_by_origin(headers: &mut Fields) {
    let varies_by_origin = |value: FieldValue<'_>| {
        let mut names = value
            .as_bytes()
            .split(|byte| *byte == b',')
            .map(<[u8]>::trim_ascii);
        names.any(|name| name == b"*" || name.eq_ignore_ascii_case(b"origin"))
    };
    if !headers.get_all(VARY).any(varies_by_origin) {
        headers.append(VARY, HeaderValue::from_static("Origin"));
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn matches(pattern: &str, origin: &str) -> bool {
        OriginPattern::parse(pattern)
            .unwrap()
            .matches(origin.as_bytes())
    }

    #[test]
    fn patterns_match_whole_origins() {
        for (pattern, yes, no) in [
            (
                "https://a.test",
                &["https://a.test", "HTTPS://A.Test"][..],
                &[
                    "http://a.test",
                    "https://a.test:444",
                    "https://x.a.test",
                    "https://a.test.evil",
                    "https://xa.test",
                ][..],
            ),
            (
                "https://a.test:443",
                &["https://a.test"],
                &["https://a.test:443"],
            ),
            (
                "http://a.test:8080",
                &["http://a.test:8080"],
                &["http://a.test", "http://a.test:80801"],
            ),
            (
                "https://*.a.test",
                &["https://x.a.test", "https://x-1.a.test"],
                &[
                    "https://a.test",
                    "https://.a.test",
                    "https://x.y.a.test",
                    "https://evil/.a.test",
                    "https://xa.test",
                ],
            ),
            (
                "https://*.a.test:8443",
                &["https://x.a.test:8443"],
                &["https://x.a.test", "https://x.a.test:84433"],
            ),
            (
                "http://[::1]:3000",
                &["http://[::1]:3000"],
                &["http://[::2]:3000"],
            ),
            (
                "capacitor://localhost",
                &["capacitor://localhost"],
                &["https://localhost"],
            ),
            ("null", &["null"], &["", "https://null"]),
        ] {
            for origin in yes {
                assert!(matches(pattern, origin), "{pattern} {origin}");
            }
            for origin in no {
                assert!(!matches(pattern, origin), "{pattern} {origin}");
            }
        }
    }

    #[test]
    fn invalid_origins_are_rejected() {
        for text in [
            "",
            "a.test",
            "*.a.test",
            "https://",
            "https://*",
            "https://*a.test",
            "https://a.*.test",
            "https://a.test/",
            "https://a.test/x",
            "https://user@a.test",
            "https://a.test:",
            "https://a.test:0x1",
            "https://a.test:+80",
            "https://a.test:99999",
            "https://a..test",
            "https://a.test.",
            "1://a.test",
            "https://a test",
            "https://a.test\r\nx: y",
            "https://[::1",
            "https://*.[::1]",
            "https://ä.test",
            "(https://a.test)",
        ] {
            assert_eq!(OriginPattern::parse(text), None, "{text:?}");
        }
    }

    #[test]
    fn cors_fields_of_the_backend_are_replaced() {
        let pattern = OriginPattern::parse("https://a.test").unwrap();
        let cors = Cors {
            origins: AllowedOrigins::These([pattern].into()),
            exposed: Some(HeaderValue::from_static("X-Count")),
            ..Cors::default()
        };
        let marked = |cors: &Cors, origin: &'static str| {
            let mut headers = Fields::new();
            headers.insert(
                ACCESS_CONTROL_ALLOW_ORIGIN,
                HeaderValue::from_static("https://backend.test"),
            );
            headers.append(ACCESS_CONTROL_ALLOW_ORIGIN, HeaderValue::from_static("*"));
            headers.insert(VARY, HeaderValue::from_static("Accept"));
            cors.replace_response_fields(
                &mut headers,
                FieldValue::new(origin.as_bytes()).filter(|it| !it.is_empty()),
            );
            let mut lines: Vec<_> = headers
                .iter()
                .map(|(name, value)| format!("{name}: {}", value.to_str().unwrap()))
                .collect();
            lines.sort();
            lines
        };
        let allowed = [
            "access-control-allow-credentials: true",
            "access-control-allow-origin: https://a.test",
            "access-control-expose-headers: X-Count",
            "vary: Accept",
            "vary: Origin",
        ];
        assert_eq!(marked(&cors, "https://a.test"), allowed);
        assert_eq!(
            marked(&cors, "https://b.test"),
            ["vary: Accept", "vary: Origin"]
        );
        assert_eq!(marked(&cors, ""), ["vary: Accept", "vary: Origin"]);
        let any = Cors {
            credentials: false,
            ..Cors::default()
        };
        assert_eq!(
            marked(&any, ""),
            ["access-control-allow-origin: *", "vary: Accept"]
        );
        let preflight = |cors: &Cors, origin| {
            let request = [(ORIGIN, origin), (ACCESS_CONTROL_REQUEST_METHOD, "PUT")];
            let request = request.map(|(name, value)| (name, HeaderValue::from_static(value)));
            cors.preflight(&request.into_iter().collect())
        };
        assert_eq!(preflight(&cors, "https://b.test").len(), 1);
        assert_eq!(preflight(&cors, "https://a.test").len(), 6);
        let echoing = Cors {
            methods: HeaderValue::from_static("*"),
            echoes: true,
            ..Cors::default()
        };
        let allowed = preflight(&echoing, "https://b.test");
        assert_eq!(
            allowed.get(ACCESS_CONTROL_ALLOW_ORIGIN).unwrap(),
            "https://b.test"
        );
        assert_eq!(allowed.get(ACCESS_CONTROL_ALLOW_METHODS).unwrap(), "PUT");
    }

    #[test]
    fn vary_is_only_added_if_it_is_missing() {
        for (before, after) in [("accept, ORIGIN", 1), ("*", 1), ("X-Origin", 2)] {
            let mut headers = Fields::new();
            headers.insert(VARY, HeaderValue::from_static(before));
            vary_by_origin(&mut headers);
            assert_eq!(headers.get_all(VARY).count(), after, "{before}");
        }
    }

    proptest! {
        #[test]
        fn a_pattern_never_panics_and_matches_itself(text in "(https?|[a-z]{0,3})://[a-z*.:\\[\\]0-9]{0,12}|\\PC{0,20}", origin: Vec<u8>) {
            if let Some(pattern) = OriginPattern::parse(&text) {
                pattern.matches(&origin);
                let usual = text.ends_with(":80") || text.ends_with(":443");
                if !pattern.is_wildcard && !usual && !text.contains(":0") {
                    prop_assert!(pattern.matches(text.as_bytes()), "{}", text);
                }
            }
        }
    }
}
