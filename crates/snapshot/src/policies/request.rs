//! Conditions on HTTP requests, which a waypoint evaluates.

use std::fmt;
use std::sync::Arc;

use http::{HeaderMap, HeaderName, HeaderValue, Method};
use portcullis_base::names::canonical_host;
use portcullis_base::work;
use portcullis_tokens::claims::Claims;

use super::StringMatch;
use crate::paths::canonical_path;

/// A request as its backend gets it.
#[derive(Debug)]
pub struct RequestAttributes {
    pub method: Method,
    /// In lower case.
    pub authority: String,
    /// Canonical, without the query.
    pub path: String,
    pub headers: HeaderMap,
    /// Of the token that a RequestAuthentication has verified.
    pub claims: Option<Arc<Claims>>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RequestMatch {
    /// In lower case; compared with and without the port.
    Host(StringMatch),
    Method(StringMatch),
    Path(StringMatch),
    PathTemplate(PathTemplate),
    Header {
        name: HeaderName,
        value: StringMatch,
        lines: Lines,
    },
    /// `ISSUER/SUBJECT` of the token.
    TokenPrincipal(StringMatch),
    /// The string at this path in the claims, or one in the list there.
    Claim(Arc<[Box<str>]>, StringMatch),
}

/// Backends differ in which line of a repeated header they read, so the choice must never help the client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lines {
    /// One line, or all lines joined by commas: where a match denies.
    Any,
    /// Every line: where a match allows.
    All,
}

impl RequestMatch {
    pub(super) fn matches(&self, request: &RequestAttributes) -> bool {
        let cost = match self {
            Self::Host(_) => 5 * request.authority.len(),
            Self::Method(_) | Self::Path(_) => 0,
            Self::PathTemplate(template) => 30 * template.0.len() + request.path.len() / 8,
            Self::Header { name, .. } => {
                name.as_str().len() + 30 * request.headers.get_all(name).iter().count()
            }
            Self::TokenPrincipal(_) => 300,
            Self::Claim(path, _) => 100 * path.len(),
        };
        work::spend(60 + cost) && self.holds(request)
    }

    fn holds(&self, request: &RequestAttributes) -> bool {
        match self {
            Self::Host(host) => {
                host.matches(&request.authority)
                    || canonical_host(&request.authority).is_ok_and(|name| host.matches(&*name))
            }
            Self::Method(method) => method.matches(request.method.as_str()),
            Self::Path(path) => path.matches(&request.path),
            Self::PathTemplate(template) => template.matches(&request.path),
            Self::Header { name, value: StringMatch::Presence, .. } => request.headers.contains_key(name),
            Self::Header { name, value, lines } => {
                let texts = || request.headers.get_all(name).iter().map(HeaderValue::as_bytes);
                let matches_joined = || {
                    work::spend(texts().map(|text| text.len() / 4).sum())
                        && value.matches(texts().collect::<Vec<_>>().join(&b','))
                };
                match (texts().count(), lines) {
                    (0, _) => false,
                    (1, _) | (_, Lines::All) => texts().all(|text| value.matches(text)),
                    (_, Lines::Any) => texts().any(|text| value.matches(text)) || matches_joined(),
                }
            }
            Self::TokenPrincipal(principal) => {
                let parts = request.claims.as_ref().and_then(|it| it.text("iss").zip(it.text("sub")));
                parts.is_some_and(|(issuer, subject)| {
                    work::spend(subject.len() / 4) && principal.matches([issuer, subject].join("/"))
                })
            }
            Self::Claim(path, value) => {
                let strings = request.claims.iter().flat_map(|claims| claims.strings_at(path));
                strings.take_while(|_| work::spend(20)).any(|text| value.matches(text))
            }
        }
    }
}

impl fmt::Display for RequestMatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Host(host) => write!(f, "host {host}"),
            Self::Method(method) => write!(f, "method {method}"),
            Self::Path(path) => write!(f, "path {path}"),
            Self::PathTemplate(template) => write!(f, "path /{}", template.0.join("/")),
            Self::Header { name, value, .. } => write!(f, "header {name}: {value}"),
            Self::TokenPrincipal(principal) => write!(f, "request principal {principal}"),
            Self::Claim(path, value) => write!(f, "claim {}: {value}", path.join(".")),
        }
    }
}

const ONE_SEGMENT: &str = "{*}";
const ANY_SEGMENTS: &str = "{**}";

/// A path whose segments can be `{*}` and, as the last operator, `{**}`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PathTemplate(Box<[Box<str>]>);

impl PathTemplate {
    /// `None` if the template is invalid or has no operator.
    pub fn parse(text: &str) -> Option<Self> {
        let mut last_operator = None;
        let segment = |segment| match segment {
            ONE_SEGMENT | ANY_SEGMENTS => {
                (last_operator.replace(segment) != Some(ANY_SEGMENTS)).then(|| segment.into())
            }
            _ if segment.contains(['{', '}', '*']) => None,
            _ => canonical_path(&format!("/{segment}")).ok()?.strip_prefix('/').map(Box::from),
        };
        let segments = text.strip_prefix('/')?.split('/').map(segment).collect::<Option<_>>()?;
        last_operator.map(|_| Self(segments))
    }

    fn matches(&self, path: &str) -> bool {
        let mut found = path.strip_prefix('/').unwrap_or(path).split('/');
        let mut expected = self.0.iter().map(|segment| &**segment);
        loop {
            match (expected.next(), found.next()) {
                (None, None) => return true,
                (Some(ANY_SEGMENTS), Some(_)) => {
                    return expected.rev().all(|segment| found.next_back() == Some(segment));
                }
                (Some(ONE_SEGMENT), Some(segment)) if !segment.is_empty() => {}
                (literal, segment) if literal == segment => {}
                _ => return false,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use regex_automata::meta::Regex;
    use regex_automata::util::syntax;

    use super::*;

    #[test]
    fn rejects_invalid_templates() {
        for text in ["/a", "{*}", "/a{*}", "/{*}/*", "/{id}", "/{**}/{*}", "/{**}/a/{**}", "/{*}/%"] {
            assert_eq!(PathTemplate::parse(text), None, "{text}");
        }
    }

    proptest! {
        #[test]
        fn templates_match_like_their_regular_expression(
            text in r"(/(a|b|\{\*\})){0,2}/\{\*{1,2}\}(/[ab])?/?",
            path in "(/[ab]){0,3}/[ab]?",
        ) {
            let pattern = format!("^{}$", text.replace("{*}", "[ab]+").replace("{**}", "[ab/]*"));
            let expected = Regex::builder().syntax(syntax::Config::new().unicode(false)).build(&pattern).unwrap();
            prop_assert_eq!(PathTemplate::parse(&text).unwrap().matches(&path), expected.is_match(&path));
        }
    }
}
