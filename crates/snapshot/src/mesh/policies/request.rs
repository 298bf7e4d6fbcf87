//! Conditions on HTTP requests, which a waypoint evaluates.

use std::fmt;
use std::net::IpAddr;
use std::sync::{Arc, OnceLock};

use http::{HeaderName, Method};
use ipnet::IpNet;
use portcullis_base::fields::Fields;
use portcullis_base::work;
use portcullis_snippets::readings::{PossibleValues, field_lines};
use portcullis_tokens::claims::JwtClaims;

use super::StringMatch;
use crate::routing::paths::readings::{
    PathTransform, readings, toggle_trailing_slash, unescape_reserved,
};
use crate::routing::paths::{PathError, canonical_path, forwarded_path, normalise_escapes};

/// A request as the backend will receive it.
#[derive(Debug)]
pub struct RequestAttributes {
    pub method: Method,
    /// The authority in lower case.
    pub authority: String,
    pub path: RequestPath,
    pub headers: Fields,
    /// The addresses that an allowlist would check: the client's, and any that an untrusted proxy
    /// reports.
    pub clients: Box<[IpAddr]>,
    /// The claims of the token that a RequestAuthentication has verified.
    pub claims: Option<Arc<JwtClaims>>,
}

/// A request's path without the query, with normalized escapes and no dot segments.
#[derive(Debug)]
pub struct RequestPath {
    forwarded: String,
    /// The readings whose segments differ from the forwarded path's. Usually there are none.
    others: Vec<String>,
    /// Readings without empty segments, or with reserved characters decoded. They count only where
    /// a match denies: in Istio, `/a/{**}/` allows `/a//`.
    variants: Vec<String>,
    /// All readings in upper case, with and without a trailing slash. Few policies need them.
    folded: OnceLock<Box<[String]>>,
    /// Not all readings can be computed, so the path matches every pattern that denies and none
    /// that allows.
    is_unknown: bool,
}

impl RequestPath {
    /// Parses `raw`. Requests with an invalid path are rejected before policies apply.
    pub fn new(raw: &str) -> Self {
        Self::parse(raw).unwrap_or(Self {
            forwarded: String::new(),
            others: vec![],
            variants: vec![],
            folded: OnceLock::new(),
            is_unknown: true,
        })
    }

    /// Computes the path that the backend receives, and the other ways in which it may interpret
    /// that path.
    #[inline]
    fn parse(raw: &str) -> Result<Self, PathError> {
        const STEPS: [PathTransform; 4] = [
            PathTransform::DecodeSlashes,
            PathTransform::DecodeBackslashes,
            PathTransform::DropParameters,
            PathTransform::DecodeReserved,
        ];
        let [segment_steps @ .., _decode_reserved] = &STEPS;

        // A reading is a path that a backend could make of this one. Readings that change the
        // segments (`others`) count for all matches. Those that also decode reserved characters
        // (`variants`) count only for matches that deny.
        let canonical = canonical_path(raw)?;
        let others = readings(&canonical, segment_steps)?;
        let mut variants = readings(&canonical, &STEPS)?;
        variants.retain(|variant| !others.contains(variant));

        // Empty segments are forwarded as they were sent. The canonical form, which has none, is
        // then just another reading.
        let sent = forwarded_path(raw, &canonical);
        let forwarded = if sent.contains("//") {
            let forwarded = normalise_escapes(sent)?;
            variants.extend(unescape_reserved(&forwarded));
            variants.push(canonical.to_string());
            forwarded
        } else {
            canonical.into_owned()
        };

        Ok(Self {
            forwarded,
            others,
            variants,
            folded: OnceLock::new(),
            is_unknown: false,
        })
    }

    fn matches(&self, readings: Readings, pattern: impl Fn(&str) -> bool) -> bool {
        let mut all = [&self.forwarded].into_iter().chain(&self.others);
        match readings {
            _ if self.is_unknown => matches!(readings, Readings::Any | Readings::AnyFolded),
            Readings::Any => all.chain(&self.variants).any(|path| pattern(path)),
            Readings::AnyFolded => {
                let folded = self.folded.get_or_init(|| {
                    all.chain(&self.variants)
                        .map(|path| path.to_ascii_uppercase())
                        .flat_map(|path| [toggle_trailing_slash(&path), path])
                        .collect()
                });
                folded.iter().any(|path| pattern(path))
            }
            Readings::All => all.all(|path| pattern(path)),
            Readings::Forwarded => pattern(&self.forwarded),
        }
    }
}

/// Which readings of a path must match a pattern.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Readings {
    Any,
    /// Any reading, ignoring case and a trailing slash. The pattern must be in upper case, as
    /// normalized escapes are.
    AnyFolded,
    All,
    Forwarded,
}

impl Readings {
    /// Selects the readings for `pattern`, whose escapes are normalized. An allowing pattern that
    /// itself contains an ambiguous sequence means exactly that spelling.
    pub fn of(pattern: &str, effect: MatchEffect) -> Self {
        const AMBIGUOUS: [&str; 4] = ["//", ";", "%2F", "%5C"];

        match effect {
            MatchEffect::Denies => Self::Any,
            MatchEffect::Allows if AMBIGUOUS.iter().any(|text| pattern.contains(text)) => {
                Self::Forwarded
            }
            MatchEffect::Allows => Self::All,
        }
    }
}

/// A comparison of one attribute of a request with one value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RequestMatch {
    /// The pattern is in lower case, and is compared with and without the port.
    Host(StringMatch, MatchEffect),
    Method(StringMatch),
    Path(StringMatch, Readings),
    PathTemplate(PathTemplate, Readings),
    Header {
        name: HeaderName,
        value: StringMatch,
        effect: MatchEffect,
    },
    RemoteIp(Arc<[IpNet]>, MatchEffect),
    /// The token's `ISSUER/SUBJECT`.
    TokenPrincipal(StringMatch, MatchEffect),
    /// The string at this path in the token's claims, or any string in the list at that path.
    Claim(Arc<[Box<str>]>, StringMatch),
}

/// What a match does to the request. If an attribute can be read in several ways, the choice must
/// never help the client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MatchEffect {
    /// One matching reading is enough: any line of a header, even an empty one, or all lines joined
    /// by commas.
    Denies,
    /// Every reading must match, such as each line of a header.
    Allows,
}

impl RequestMatch {
    pub(super) fn matches(&self, request: &RequestAttributes) -> bool {
        work::spend(self.cost(request)) && self.holds(request)
    }

    /// Estimates the [`work`] units that the comparison takes. It grows with the amount of text
    /// that is compared.
    #[inline]
    fn cost(&self, request: &RequestAttributes) -> usize {
        const BASE_COST: usize = 60;

        let cost = match self {
            Self::Host(..) => 5 * request.authority.len(),
            Self::Method(_) | Self::Path(..) => 0,
            Self::PathTemplate(template, readings) => {
                // A folded path is tried with and without a trailing slash.
                let spellings = if *readings == Readings::AnyFolded {
                    2
                } else {
                    1
                };
                spellings
                    * (1 + request.path.others.len() + request.path.variants.len())
                    * (30 * template.0.len() + request.path.forwarded.len() / 8)
            }
            Self::Header { name, .. } => {
                name.as_str().len() + 3 * request.headers.lookup_cost(name)
            }
            Self::RemoteIp(networks, _) => 10 * networks.len() * request.clients.len(),
            Self::TokenPrincipal(..) => 300,
            Self::Claim(path, _) => 100 * path.len(),
        };
        BASE_COST + cost
    }

    /// Compares the attribute. The caller has charged the [cost](Self::cost).
    fn holds(&self, request: &RequestAttributes) -> bool {
        /// Work units for each string in a claim.
        const STRING_COST: usize = 20;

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
            } => header_matches(value, *effect, &request.headers, name),
            Self::RemoteIp(networks, effect) => {
                let is_listed = |client: &IpAddr| {
                    networks
                        .iter()
                        .any(|it| it.contains(&client.to_canonical()))
                };
                match effect {
                    MatchEffect::Denies => request.clients.iter().any(is_listed),
                    MatchEffect::Allows => request.clients.iter().all(is_listed),
                }
            }
            Self::TokenPrincipal(principal, effect) => request
                .claims
                .as_ref()
                .is_some_and(|claims| principal_matches(principal, *effect, claims)),
            Self::Claim(path, value) => {
                let strings = request
                    .claims
                    .iter()
                    .flat_map(|claims| claims.strings_at(path));
                // A token can hold a long list, so each string is charged to the allowance, which
                // limits the CPU time for one request.
                strings
                    .take_while(|_| work::spend(STRING_COST))
                    .any(|text| value.matches(text))
            }
        }
    }
}

/// Compares a header with `pattern`. A backend may read the first line of a repeated field, the
/// last, or all of them joined by commas. It may also treat `x_role` as `x-role`.
#[inline]
fn header_matches(
    pattern: &StringMatch,
    effect: MatchEffect,
    headers: &Fields,
    name: &HeaderName,
) -> bool {
    const KEEPS_UNDERSCORES: bool = true;

    // To allow a request, each line must match. To deny it, one reading is enough.
    match effect {
        MatchEffect::Allows => {
            let lines = field_lines(headers, name, KEEPS_UNDERSCORES);
            headers.contains(name) && lines.iter().all(|line| pattern.matches(line))
        }
        MatchEffect::Denies => PossibleValues::of_field(headers, name, KEEPS_UNDERSCORES)
            .all()
            .any(|value| *pattern == StringMatch::Presence || pattern.matches(value)),
    }
}

/// Compares the token's `ISSUER/SUBJECT` with `pattern`.
#[inline]
fn principal_matches(pattern: &StringMatch, effect: MatchEffect, claims: &JwtClaims) -> bool {
    let (Some(issuer), Some(subject)) = (claims.text("iss"), claims.text("sub")) else {
        return false;
    };
    if !work::spend(subject.len() / 4) || !pattern.matches([issuer, subject].join("/")) {
        return false;
    }

    match effect {
        MatchEffect::Denies => true,
        MatchEffect::Allows => !subject.is_empty() && !extends_issuer(pattern, issuer),
    }
}

/// Compares the authority with and without its port.
fn host_matches(pattern: &StringMatch, effect: MatchEffect, authority: &str) -> bool {
    let (name, port) = match authority.rfind(':') {
        // A colon inside brackets belongs to an IPv6 address.
        Some(colon) if !authority.ends_with(']') => authority.split_at(colon),
        _ => (authority, ""),
    };
    if pattern.matches(authority) || pattern.matches(name) {
        return true;
    }

    // A trailing dot must not evade a denial, but it does not gain access either.
    match (effect, name.strip_suffix('.')) {
        (MatchEffect::Denies, Some(name)) => {
            pattern.matches(name) || pattern.matches([name, port].concat())
        }
        _ => false,
    }
}

/// Returns whether `issuer` only extends the issuer URL that `principal` was written for, as the
/// URL of another tenant at the same provider does.
fn extends_issuer(principal: &StringMatch, issuer: &str) -> bool {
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
            Self::RemoteIp(networks, _) => write!(f, "remote address in {networks:?}"),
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
    /// Returns `None` if the template is invalid or has no operator.
    pub fn parse(text: &str) -> Option<Self> {
        let mut last_operator = None;
        let mut segments = Vec::new();
        for segment in text.strip_prefix('/')?.split('/') {
            match segment {
                // `{**}` must be the last operator, so that the rest can be matched from the end.
                ONE_SEGMENT | ANY_SEGMENTS if last_operator == Some(ANY_SEGMENTS) => return None,
                ONE_SEGMENT | ANY_SEGMENTS => {
                    last_operator = Some(segment);
                    segments.push(segment.into());
                }
                _ if segment.contains(['{', '}', '*']) => return None,
                _ => segments.push(normalise_escapes(segment).ok()?.into()),
            }
        }

        last_operator.is_some().then(|| Self(segments.into()))
    }

    fn matches(&self, path: &str) -> bool {
        let mut found = path.strip_prefix('/').unwrap_or(path).split('/');
        let mut expected = self.0.iter().map(|segment| &**segment);
        loop {
            match (expected.next(), found.next()) {
                (None, None) => return true,
                // Only literals can follow `{**}`, so the rest is compared from the end.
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
