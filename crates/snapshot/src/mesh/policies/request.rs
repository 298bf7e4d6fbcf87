//! Conditions on HTTP requests, which a waypoint evaluates.

use std::fmt;
use std::sync::Arc;

use http::{HeaderName, Method};
use portcullis_base::fields::{Fields, Value};
use portcullis_base::work;
use portcullis_tokens::claims::Claims;

use super::StringMatch;
use crate::routing::paths::readings::{Step, readings, unescape_reserved};
use crate::routing::paths::{canonical_path, forwarded_path, normalise_escapes};

/// A request as its backend gets it.
#[derive(Debug)]
pub struct RequestAttributes {
    pub method: Method,
    /// In lower case.
    pub authority: String,
    pub path: RequestPath,
    pub headers: Fields,
    /// Of the token that a RequestAuthentication has verified.
    pub claims: Option<Arc<Claims>>,
}

/// The path of a request without its query, with normalized escapes and without dot segments.
#[derive(Debug)]
pub struct RequestPath {
    forwarded: String,
    /// The readings with other segments. Usually there are none.
    others: Vec<String>,
    /// Readings without empty segments, or with reserved characters decoded. They count only where a match denies: in
    /// Istio, `/a/{**}/` allows `/a//`.
    variants: Vec<String>,
    /// Not all readings can be computed, so it matches all patterns that deny and none that allows.
    is_unknown: bool,
}

impl RequestPath {
    /// Requests with an invalid path are rejected before policies apply.
    pub fn new(raw: &str) -> Self {
        const STEPS: [Step; 4] = [
            Step::DecodeSlashes,
            Step::DecodeBackslashes,
            Step::DropParameters,
            Step::DecodeReserved,
        ];
        let known = canonical_path(raw).and_then(|canonical| {
            let others = readings(&canonical, &STEPS[..3])?;
            let mut variants = readings(&canonical, &STEPS)?;
            variants.retain(|variant| !others.contains(variant));
            let forwarded = match forwarded_path(raw, &canonical) {
                with_empty_segments if with_empty_segments.contains("//") => {
                    let forwarded = normalise_escapes(with_empty_segments)?;
                    variants.extend(
                        unescape_reserved(&forwarded)
                            .into_iter()
                            .chain([canonical.to_string()]),
                    );
                    forwarded
                }
                _ => canonical.into_owned(),
            };
            Ok(Self {
                forwarded,
                others,
                variants,
                is_unknown: false,
            })
        });
        known.unwrap_or(Self {
            forwarded: String::new(),
            others: vec![],
            variants: vec![],
            is_unknown: true,
        })
    }

    fn matches(&self, readings: Readings, pattern: impl Fn(&str) -> bool) -> bool {
        let mut all = [&self.forwarded].into_iter().chain(&self.others);
        match readings {
            _ if self.is_unknown => readings == Readings::Any,
            Readings::Any => all.chain(&self.variants).any(|path| pattern(path)),
            Readings::All => all.all(|path| pattern(path)),
            Readings::Forwarded => pattern(&self.forwarded),
        }
    }
}

/// The readings of a path that must match a pattern.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Readings {
    Any,
    All,
    Forwarded,
}

impl Readings {
    /// `pattern` has normalized escapes. One that spells out what backends read differently means that spelling.
    pub fn of(pattern: &str, effect: MatchEffect) -> Self {
        match effect {
            MatchEffect::Denies => Self::Any,
            MatchEffect::Allows
                if ["//", ";", "%2F", "%5C"]
                    .iter()
                    .any(|it| pattern.contains(it)) =>
            {
                Self::Forwarded
            }
            MatchEffect::Allows => Self::All,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RequestMatch {
    /// In lower case; compared with and without the port.
    Host(StringMatch, MatchEffect),
    Method(StringMatch),
    Path(StringMatch, Readings),
    PathTemplate(PathTemplate, Readings),
    Header {
        name: HeaderName,
        value: StringMatch,
        effect: MatchEffect,
    },
    /// `ISSUER/SUBJECT` of the token.
    TokenPrincipal(StringMatch, MatchEffect),
    /// The string at this path in the claims, or one in the list there.
    Claim(Arc<[Box<str>]>, StringMatch),
}

/// What a match does to the request. If an attribute can be read in several ways, the choice must never help the
/// client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MatchEffect {
    /// Any reading counts: one line of a header, also an empty one, or all joined by commas.
    Denies,
    /// Every reading must match, such as each line of a header.
    Allows,
}

impl RequestMatch {
    pub(super) fn matches(&self, request: &RequestAttributes) -> bool {
        let cost = match self {
            Self::Host(..) => 5 * request.authority.len(),
            Self::Method(_) | Self::Path(..) => 0,
            Self::PathTemplate(template, _) => {
                (1 + request.path.others.len() + request.path.variants.len())
                    * (30 * template.0.len() + request.path.forwarded.len() / 8)
            }
            Self::Header { name, .. } => {
                name.as_str().len() + 3 * request.headers.lookup_cost(name)
            }
            Self::TokenPrincipal(..) => 300,
            Self::Claim(path, _) => 100 * path.len(),
        };
        work::spend(60 + cost) && self.holds(request)
    }

    fn holds(&self, request: &RequestAttributes) -> bool {
        match self {
            Self::Host(host, effect) => host_matches(host, *effect, &request.authority),
            Self::Method(method) => method.matches(request.method.as_str()),
            Self::Path(pattern, readings) => request
                .path
                .matches(*readings, |path| pattern.matches(path)),
            Self::PathTemplate(template, readings) => request
                .path
                .matches(*readings, |path| template.matches(path)),
            Self::Header {
                name,
                value,
                effect,
            } => {
                let texts = || request.headers.get_all(name).map(Value::as_bytes);
                let matches_joined = || {
                    work::spend(texts().map(|text| text.len() / 4).sum())
                        && value.matches(texts().collect::<Vec<_>>().join(&b','))
                };
                match (texts().count(), effect) {
                    (0, _) => false,
                    (_, MatchEffect::Denies) if *value == StringMatch::Presence => true,
                    (1, _) | (_, MatchEffect::Allows) => texts().all(|text| value.matches(text)),
                    (_, MatchEffect::Denies) => {
                        texts().any(|text| value.matches(text)) || matches_joined()
                    }
                }
            }
            Self::TokenPrincipal(principal, effect) => {
                let parts = request
                    .claims
                    .as_ref()
                    .and_then(|it| it.text("iss").zip(it.text("sub")));
                parts.is_some_and(|(issuer, subject)| {
                    work::spend(subject.len() / 4)
                        && principal.matches([issuer, subject].join("/"))
                        && (*effect == MatchEffect::Denies
                            || !subject.is_empty() && !is_below(principal, issuer))
                })
            }
            Self::Claim(path, value) => {
                let strings = request
                    .claims
                    .iter()
                    .flat_map(|claims| claims.strings_at(path));
                strings
                    .take_while(|_| work::spend(20))
                    .any(|text| value.matches(text))
            }
        }
    }
}

/// A name with a final dot matches the one without it only against the client.
fn host_matches(pattern: &StringMatch, effect: MatchEffect, authority: &str) -> bool {
    let port_start = authority.rfind(':').filter(|_| !authority.ends_with(']'));
    let (name, port) = authority.split_at(port_start.unwrap_or(authority.len()));
    let relative = name
        .strip_suffix('.')
        .filter(|_| effect == MatchEffect::Denies);
    pattern.matches(authority)
        || pattern.matches(name)
        || relative
            .is_some_and(|name| pattern.matches(name) || pattern.matches([name, port].concat()))
}

/// Whether `principal` is for the subjects of an issuer whose URL `issuer` continues, as another tenant of a provider
/// does.
fn is_below(principal: &StringMatch, issuer: &str) -> bool {
    matches!(principal, StringMatch::Prefix(start) if start.contains('/') && start.len() < issuer.len())
}

impl fmt::Display for RequestMatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Host(host, _) => write!(f, "host {host}"),
            Self::Method(method) => write!(f, "method {method}"),
            Self::Path(path, _) => write!(f, "path {path}"),
            Self::PathTemplate(template, _) => write!(f, "path /{}", template.0.join("/")),
            Self::Header { name, value, .. } => write!(f, "header {name}: {value}"),
            Self::TokenPrincipal(principal, _) => write!(f, "request principal {principal}"),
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
            _ => normalise_escapes(segment).ok().map(Box::from),
        };
        let segments = text
            .strip_prefix('/')?
            .split('/')
            .map(segment)
            .collect::<Option<_>>()?;
        last_operator.map(|_| Self(segments))
    }

    fn matches(&self, path: &str) -> bool {
        let mut found = path.strip_prefix('/').unwrap_or(path).split('/');
        let mut expected = self.0.iter().map(|segment| &**segment);
        loop {
            match (expected.next(), found.next()) {
                (None, None) => return true,
                (Some(ANY_SEGMENTS), Some(_)) => {
                    return expected
                        .rev()
                        .all(|segment| found.next_back() == Some(segment));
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
        for text in [
            "/a",
            "{*}",
            "/a{*}",
            "/{*}/*",
            "/{id}",
            "/{**}/{*}",
            "/{**}/a/{**}",
            "/{*}/%",
        ] {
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
