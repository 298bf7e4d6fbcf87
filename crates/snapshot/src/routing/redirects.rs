//! Redirects of a route: a status, and a location with variables.

use http::{StatusCode, Uri};
use percent_encoding::{AsciiSet, utf8_percent_encode};
use portcullis_snippets::request_text::{RequestText, RequestValues, split_name};

use super::path_change::PathChange;
use super::paths::assembled_path;

/// A response that sends the client to another URL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Redirect {
    pub status: StatusCode,
    pub location: LocationTemplate,
    /// The redirect keeps requests from a backend. Other redirects, such as `app-root`, only lead
    /// to a page's usual address.
    pub is_guard: bool,
}

impl Redirect {
    /// Converts a status from the settings, or returns 308 if it is invalid.
    pub fn status(code: u16) -> StatusCode {
        StatusCode::from_u16(code).unwrap_or(StatusCode::PERMANENT_REDIRECT)
    }
}

/// Template for the value of `LocationTemplate`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LocationTemplate(Box<[LocationPiece]>);

#[derive(Clone, Debug, PartialEq, Eq)]
enum LocationPiece {
    Text(Box<str>),
    UrlVariable(UrlComponent),
    /// The changed path.
    Path(PathChange),
    /// A variable that is not part of the request URL. It may only follow the authority, so that it
    /// cannot choose the server.
    OtherVariable(RequestText),
    Port(RedirectPort),
}

/// A location's port for each scheme. `None` means the request's port. The scheme's default port is
/// omitted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RedirectPort {
    pub http: Option<u16>,
    pub https: Option<u16>,
}

impl RedirectPort {
    fn fill(self, request: &RequestedUrl<'_>) -> Option<String> {
        let (port, default) = if request.https {
            (self.https, 443)
        } else {
            (self.http, 80)
        };
        port.or(request.port)
            .filter(|port| *port != default)
            .map(|port| format!(":{port}"))
    }
}

/// Part of the request URL.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum UrlComponent {
    Scheme,
    Host,
    /// With a leading colon; empty if the client sent no port.
    Port,
    Path,
    /// `?` if the request has a query.
    QuestionMark,
    Query,
}

impl UrlComponent {
    /// Appends the value to `out`. Returns `None` if the value is the host and the request has
    /// none.
    #[inline]
    fn write(self, request: &RequestedUrl<'_>, out: &mut String) -> Option<()> {
        match self {
            Self::Scheme => out.push_str(if request.https { "https" } else { "http" }),
            Self::Host => out.push_str(request.host?),
            Self::Port => out.extend(request.port.map(|port| format!(":{port}"))),
            Self::Path => out.push_str(request.path),
            Self::QuestionMark => out.extend(request.query.map(|_| '?')),
            Self::Query => out.push_str(request.query.unwrap_or_default()),
        }
        Some(())
    }
}

/// How much of the request URL a redirect can change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RedirectScope {
    /// It can change only path and query.
    Host,
    /// It can also change the host, but not the scheme.
    Scheme,
    /// It can change the whole URL.
    Anywhere,
}

/// The URL parts that each nginx variable stands for.
const VARIABLES: [(&str, &[UrlComponent]); 11] = [
    ("pass_access_scheme", &[UrlComponent::Scheme]),
    ("best_http_host", &[UrlComponent::Host, UrlComponent::Port]),
    ("server_name", &[UrlComponent::Host]),
    ("scheme", &[UrlComponent::Scheme]),
    ("http_host", &[UrlComponent::Host, UrlComponent::Port]),
    ("host", &[UrlComponent::Host]),
    (
        "request_uri",
        &[
            UrlComponent::Path,
            UrlComponent::QuestionMark,
            UrlComponent::Query,
        ],
    ),
    ("uri", &[UrlComponent::Path]),
    ("is_args", &[UrlComponent::QuestionMark]),
    ("args", &[UrlComponent::Query]),
    ("query_string", &[UrlComponent::Query]),
];

/// URL of a request.
#[derive(Clone, Copy, Debug)]
pub struct RequestedUrl<'a> {
    pub https: bool,
    /// The canonical host, which is `None` for some HTTP/1.0 requests.
    pub host: Option<&'a str>,
    pub port: Option<u16>,
    /// The path as it is forwarded to the backend, starting with one slash.
    pub path: &'a str,
    /// The canonical path.
    pub canonical: &'a str,
    pub query: Option<&'a str>,
}

/// Why a text is not a valid [`LocationTemplate`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LocationError {
    /// Neither an `http` or `https` URL nor a path.
    Malformed,
    UnknownVariable,
}

/// The limit in bytes, four times the longest request target. It is needed because variables can
/// repeat a target any number of times.
const MAX_LENGTH: usize = 128 << 10;

impl LocationTemplate {
    /// Parses a URL or path with nginx variables. Paths are sent without scheme and host.
    pub fn parse(text: &str) -> Result<Self, LocationError> {
        Self::parse_with_own(text, &[])
    }

    /// Like `parse`, but also accepts the variables that snippets assign.
    pub fn parse_with_own(text: &str, own: &[Box<str>]) -> Result<Self, LocationError> {
        // People copy URLs as browsers display them (RFC 3987, section 3.1).
        let text = &utf8_percent_encode(text, &AsciiSet::EMPTY).to_string();

        let allowed = |byte: u8| byte.is_ascii_graphic() && !b"\"<>\\^`{|}".contains(&byte);
        let mut parts = text.split('$');
        let start = parts.next().into_iter();
        let literals = start.chain(parts.map(|part| split_name(part).1));
        if !literals.flat_map(str::bytes).all(allowed) {
            return Err(LocationError::Malformed);
        }

        let is_path = text.starts_with('/');
        // `//host` would redirect to another host, even if the second slash comes from a variable.
        if is_path && text[1..].starts_with(['/', '$']) {
            return Err(LocationError::Malformed);
        }

        let location = Self(parse_pieces(text, own)?.into());
        if is_path || location.is_url() {
            Ok(location)
        } else {
            Err(LocationError::Malformed)
        }
    }

    pub fn is_plain_http(&self) -> bool {
        let starts_so = |text: &str| text.to_ascii_lowercase().starts_with("http://");
        matches!(self.0.first(), Some(LocationPiece::Text(text)) if starts_so(text))
    }

    /// Returns a location with the same path and query on another host.
    pub fn of_host(host: &str) -> Self {
        let variables = [
            UrlComponent::Port,
            UrlComponent::Path,
            UrlComponent::QuestionMark,
            UrlComponent::Query,
        ]
        .map(LocationPiece::UrlVariable);
        let start = [
            LocationPiece::UrlVariable(UrlComponent::Scheme),
            LocationPiece::Text("://".into()),
            LocationPiece::Text(host.into()),
        ];
        Self(start.into_iter().chain(variables).collect())
    }

    /// Returns a location with this scheme and port, and the request's query. A host or path that
    /// is `None` is taken from the request.
    pub fn with_scheme(
        is_https: bool,
        host: Option<&str>,
        port: Option<u16>,
        path: Option<PathChange>,
    ) -> Self {
        let (scheme, default) = if is_https {
            ("https", 443)
        } else {
            ("http", 80)
        };
        let port = port
            .filter(|port| *port != default)
            .map(|port| format!(":{port}"))
            .unwrap_or_default();
        Self::from_parts(
            LocationPiece::Text(scheme.into()),
            host,
            LocationPiece::Text(port.into()),
            path,
        )
    }

    /// Like [`Self::with_scheme`], but keeps the request's scheme.
    pub fn keeping_scheme(
        host: Option<&str>,
        port: RedirectPort,
        path: Option<PathChange>,
    ) -> Self {
        Self::from_parts(
            LocationPiece::UrlVariable(UrlComponent::Scheme),
            host,
            LocationPiece::Port(port),
            path,
        )
    }

    fn from_parts(
        scheme: LocationPiece,
        host: Option<&str>,
        port: LocationPiece,
        path: Option<PathChange>,
    ) -> Self {
        Self(
            [
                scheme,
                LocationPiece::Text("://".into()),
                host.map_or(LocationPiece::UrlVariable(UrlComponent::Host), |host| {
                    LocationPiece::Text(host.into())
                }),
                port,
                path.map_or(
                    LocationPiece::UrlVariable(UrlComponent::Path),
                    LocationPiece::Path,
                ),
                LocationPiece::UrlVariable(UrlComponent::QuestionMark),
                LocationPiece::UrlVariable(UrlComponent::Query),
            ]
            .into(),
        )
    }

    /// Like `fill_with`, with empty values for the variables that are not part of the URL.
    pub fn fill(&self, request: &RequestedUrl<'_>) -> Option<String> {
        self.fill_with(request, None)
    }

    /// Builds the URL for one request. `values` supplies the variables that are not part of the
    /// requested URL, such as header fields. Without it, they are empty.
    ///
    /// Returns `None` if the location needs a host and the request has none, if it gets too long,
    /// or if a variable would escape its position in the path.
    pub fn fill_with(
        &self,
        request: &RequestedUrl<'_>,
        values: Option<&RequestValues<'_>>,
    ) -> Option<String> {
        let mut filled = String::new();
        for piece in &self.0 {
            match piece {
                LocationPiece::Text(text) => filled.push_str(text),
                LocationPiece::Path(change) => filled.push_str(&change.apply(request.path)),
                LocationPiece::Port(port) => filled.extend(port.fill(request)),
                LocationPiece::OtherVariable(text) => {
                    // A value is escaped differently in the query or fragment than in the path.
                    let is_query = filled.contains(['?', '#']);
                    let value = match values {
                        Some(values) if is_query => text.fill_for_query(values),
                        Some(values) => text.fill_for_path(values),
                        None => String::new(),
                    };
                    // The value must not form a dot segment, alone or with the text before it, or a
                    // client could steer the redirect out of the configured path.
                    if !is_query {
                        let segment = filled.rsplit('/').next().unwrap_or_default();
                        assembled_path(&format!("/{segment}{value}")).ok()?;
                    }
                    filled.push_str(&value);
                }
                LocationPiece::UrlVariable(variable) => variable.write(request, &mut filled)?,
            }

            // Variables can repeat the request target any number of times.
            if filled.len() > MAX_LENGTH {
                return None;
            }
        }
        Some(filled)
    }

    /// Adds the request's query if the location has neither a query nor variables, as `proxy_pass`
    /// does.
    #[must_use]
    pub fn with_query(self) -> Self {
        let is_plain = |piece: &LocationPiece| matches!(piece, LocationPiece::Text(text) if !text.contains('?'));
        if !self.0.iter().all(is_plain) {
            return self;
        }
        let query =
            [UrlComponent::QuestionMark, UrlComponent::Query].map(LocationPiece::UrlVariable);
        Self(self.0.into_iter().chain(query).collect())
    }

    /// Adds the request's scheme and host if the location is a path.
    #[must_use]
    pub fn absolute(self) -> Self {
        let is_path =
            matches!(self.0.first(), Some(LocationPiece::Text(text)) if text.starts_with('/'));
        if !is_path {
            return self;
        }
        let scheme = [
            LocationPiece::UrlVariable(UrlComponent::Scheme),
            LocationPiece::Text("://".into()),
        ];
        let host = [
            LocationPiece::UrlVariable(UrlComponent::Host),
            LocationPiece::UrlVariable(UrlComponent::Port),
        ];
        Self(scheme.into_iter().chain(host).chain(self.0).collect())
    }

    /// Returns whether the location leads to HTTPS, whatever the request's scheme.
    pub fn is_https(&self) -> bool {
        matches!(self.0.first(), Some(LocationPiece::Text(start)) if start.starts_with("https"))
    }

    /// Returns how much of the requested URL the location can change.
    pub fn scope(&self) -> RedirectScope {
        match &*self.0 {
            [LocationPiece::Text(text), ..] if text.starts_with('/') => RedirectScope::Host,
            // This is the form of `keeping_scheme`, which can change the port.
            [_, _, _, LocationPiece::Port(_), ..] => RedirectScope::Anywhere,
            [
                LocationPiece::UrlVariable(UrlComponent::Scheme),
                LocationPiece::Text(text),
                LocationPiece::UrlVariable(UrlComponent::Host),
                rest @ ..,
            ] if &**text == "://" && ends_authority(rest) => RedirectScope::Host,
            [LocationPiece::UrlVariable(UrlComponent::Scheme), ..] => RedirectScope::Scheme,
            _ => RedirectScope::Anywhere,
        }
    }

    /// Whether the result is an `http` or `https` URL.
    fn is_url(&self) -> bool {
        let request = RequestedUrl {
            https: true,
            host: Some("a.test"),
            port: None,
            path: "/",
            canonical: "/",
            query: Some("a"),
        };

        let uri = self
            .fill(&request)
            .and_then(|filled| filled.parse::<Uri>().ok());
        uri.is_some_and(|uri| {
            matches!(uri.scheme_str(), Some("http" | "https"))
                && uri.host().is_some_and(|host| !host.is_empty())
        })
    }
}

/// Whether `rest`, which follows a host, extends neither its name nor its port.
fn ends_authority(rest: &[LocationPiece]) -> bool {
    !matches!(rest.first(), Some(LocationPiece::Text(text)) if !text.starts_with(['/', '?', '#']))
}

/// Whether the text after `piece` is past the scheme and the authority.
fn ends_origin(piece: &LocationPiece) -> bool {
    match piece {
        LocationPiece::Text(text) => {
            let after_scheme = text.split_once("://").map_or(&**text, |(_, rest)| rest);
            after_scheme.contains(['/', '?'])
        }
        piece => *piece == LocationPiece::UrlVariable(UrlComponent::Path),
    }
}

/// Splits `text` into literals and variables. `own` are the variables that snippets assign.
fn parse_pieces(text: &str, own: &[Box<str>]) -> Result<Vec<LocationPiece>, LocationError> {
    let mut parts = text.split('$');
    let mut pieces = vec![LocationPiece::Text(parts.next().unwrap_or_default().into())];

    for (name, rest) in parts.map(split_name) {
        let url_variable = VARIABLES
            .iter()
            .find(|(known, _)| known.eq_ignore_ascii_case(name));
        if let Some((_, variables)) = url_variable {
            pieces.extend(variables.iter().copied().map(LocationPiece::UrlVariable));
        } else {
            // Any other variable must follow the authority, so that it cannot choose the server.
            match RequestText::parse_with_own(&format!("${{{name}}}"), own) {
                Ok(other) if pieces.iter().any(ends_origin) => {
                    pieces.push(LocationPiece::OtherVariable(other))
                }
                _ => return Err(LocationError::UnknownVariable),
            }
        }
        pieces.push(LocationPiece::Text(rest.into()));
    }
    pieces.retain(|piece| !matches!(piece, LocationPiece::Text(text) if text.is_empty()));
    Ok(pieces)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const REQUEST: RequestedUrl<'static> = RequestedUrl {
        https: true,
        host: Some("shop.test"),
        port: Some(8443),
        path: "/a/b",
        canonical: "/a/b",
        query: Some("c=d"),
    };

    fn filled(text: &str, relative: bool) -> String {
        let location = LocationTemplate::parse(text).unwrap();
        let location = if relative {
            location
        } else {
            location.absolute()
        };
        location.fill(&REQUEST).unwrap()
    }

    #[test]
    fn repeated_variables_have_a_limit() {
        let request = RequestedUrl {
            path: &"/a".repeat(16_000),
            ..REQUEST
        };
        let fill = |count| {
            LocationTemplate::parse(&format!("https://a.test{}", "$request_uri".repeat(count)))
                .unwrap()
                .fill(&request)
        };
        assert!(fill(4).is_some() && fill(5).is_none());
    }

    #[test]
    fn urls_and_paths_are_filled_in() {
        for (text, relative, expected) in [
            ("https://new.test", false, "https://new.test"),
            (
                "https://new.test$request_uri",
                false,
                "https://new.test/a/b?c=d",
            ),
            (
                "http://new.test:81/x$uri$is_args$args",
                true,
                "http://new.test:81/x/a/b?c=d",
            ),
            (
                "$scheme://www.$host$uri?$query_string",
                false,
                "https://www.shop.test/a/b?c=d",
            ),
            ("https://$http_host/", false, "https://shop.test:8443/"),
            ("/new?x=1#y", false, "https://shop.test:8443/new?x=1#y"),
            ("/new", true, "/new"),
            (
                "https://new.test/über$uri",
                true,
                "https://new.test/%C3%BCber/a/b",
            ),
            ("/old$uri", true, "/old/a/b"),
        ] {
            assert_eq!(filled(text, relative), expected, "{text}");
        }
        let plain = RequestedUrl {
            https: false,
            port: None,
            query: None,
            ..REQUEST
        };
        let location = LocationTemplate::of_host("www.shop.test");
        assert_eq!(
            location.fill(&REQUEST).unwrap(),
            "https://www.shop.test:8443/a/b?c=d"
        );
        assert_eq!(location.fill(&plain).unwrap(), "http://www.shop.test/a/b");
        let location = LocationTemplate::parse("/x").unwrap().absolute();
        assert_eq!(
            location.fill(&RequestedUrl {
                host: None,
                ..REQUEST
            }),
            None
        );
    }

    #[test]
    fn locations_report_which_parts_of_the_url_they_change() {
        for (text, scope) in [
            ("/start", RedirectScope::Host),
            ("$scheme://$host/start", RedirectScope::Host),
            ("$scheme://$http_host/start", RedirectScope::Host),
            ("$scheme://www.$host$request_uri", RedirectScope::Scheme),
            ("$scheme://$host.example/", RedirectScope::Scheme),
            ("$scheme://$host:8443/", RedirectScope::Scheme),
            ("$scheme://$host", RedirectScope::Host),
            ("https://$host$request_uri", RedirectScope::Anywhere),
            ("http://new.test/", RedirectScope::Anywhere),
        ] {
            assert_eq!(
                LocationTemplate::parse(text).unwrap().scope(),
                scope,
                "{text}"
            );
        }
        assert_eq!(
            LocationTemplate::parse("/start")
                .unwrap()
                .absolute()
                .scope(),
            RedirectScope::Host
        );
        assert_eq!(
            LocationTemplate::of_host("www.shop.test").scope(),
            RedirectScope::Scheme
        );
    }

    #[test]
    fn invalid_locations_are_rejected() {
        for text in [
            "",
            "new.test",
            "ftp://new.test",
            "https://",
            "https:///x",
            "//new.test",
            "/$uri",
            "/a b",
            "/a\r\nb",
            "javascript:alert(1)",
            "https://a.test/{x}",
            "https://ä.test",
            "$request_uri",
        ] {
            assert_eq!(
                LocationTemplate::parse(text),
                Err(LocationError::Malformed),
                "{text:?}"
            );
        }
        for text in [
            "https://$http_x/",
            "https://a.test$arg_x",
            "https://a.test/$hostname",
            "https://a.test/$",
            "/x$1",
        ] {
            assert_eq!(
                LocationTemplate::parse(text),
                Err(LocationError::UnknownVariable),
                "{text:?}"
            );
        }
    }

    proptest! {
        #[test]
        fn locations_are_urls_or_paths_on_the_same_host(
            text in "(https?://|/|\\$scheme://)?([a-z./?#]|\\$(host|uri|args|request_uri)|\\PC){0,12}",
            relative: bool,
        ) {
            if let Ok(location) = LocationTemplate::parse(&text) {
                let location = if relative { location } else { location.absolute() };
                let filled = location.fill(&REQUEST).unwrap();
                prop_assert!(http::HeaderValue::from_bytes(filled.as_bytes()).is_ok());
                let is_path = filled.starts_with('/') && !filled.starts_with("//");
                prop_assert!(is_path || filled.starts_with("http"), "{}", filled);
            }
        }
    }
}
