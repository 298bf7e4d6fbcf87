//! `matches` of a rule.

use std::sync::Arc;

use http::{HeaderName, Method};

use super::values::{Unsupported, header_name, list, text};
use crate::diagnostics::quoted;
use crate::routes::gateway::RuleMatch;
use crate::search::{Bounds, SearchPattern};
use crate::snapshot::conditions::{Conditions, ValueMatch};
use crate::snapshot::paths::patterns::PathPattern;
use crate::snapshot::paths::{PathMatch, canonical_path, covering_path};
use crate::store::objects::{Field, Kind};

/// Limits of regular expressions for headers and query parameters.
const BOUNDS: Bounds = Bounds { text: 1024, automaton: 64 << 10 };

const METHODS: [Method; 9] = [
    Method::GET,
    Method::HEAD,
    Method::POST,
    Method::PUT,
    Method::DELETE,
    Method::CONNECT,
    Method::OPTIONS,
    Method::TRACE,
    Method::PATCH,
];

/// For an invalid match, sets `unsupported` and returns one that covers the requests it could have matched.
pub(super) fn decode(kind: Kind, item: &Field<'_>, unsupported: &mut Option<Unsupported>) -> RuleMatch {
    let path = item.member("path");
    let value = text(&path, "value").unwrap_or("/");
    let decoded =
        if kind == Kind::GrpcRoute { grpc_path(&item.member("method")) } else { http_path(&path, value) };
    let mut matched = decoded.unwrap_or_else(|message| {
        *unsupported = Some(message);
        let pattern = PathPattern::covering(value);
        // A pattern for `/` would take precedence over all prefixes of the host.
        if text(&path, "type") == Some("RegularExpression") && pattern.prefix() != "/" {
            return with_pattern(value, pattern);
        }
        RuleMatch::new(PathMatch::Prefix, &covering_path(value))
    });
    match decode_conditions(item) {
        Ok(conditions) => matched.conditions = conditions,
        Err(message) => *unsupported = Some(message),
    }
    matched
}

fn http_path(path: &Field<'_>, value: &str) -> Result<RuleMatch, Unsupported> {
    let kind = match text(path, "type").unwrap_or("PathPrefix") {
        "PathPrefix" => PathMatch::Prefix,
        "Exact" => PathMatch::Exact,
        "RegularExpression" => return pattern(value),
        other => return Err(format!("path matches of type {other} are not supported").into()),
    };
    let canonical = canonical_path(value).map_err(|error| format!("the path is invalid: {error}"))?;
    Ok(RuleMatch::new(kind, &canonical))
}

fn grpc_path(field: &Field<'_>) -> Result<RuleMatch, Unsupported> {
    const ANY: &str = "[^/]+";
    match (text(field, "type").unwrap_or("Exact"), text(field, "service"), text(field, "method")) {
        (_, None, None) => Ok(RuleMatch::new(PathMatch::Prefix, "/")),
        ("Exact", Some(service), None) => Ok(RuleMatch::new(PathMatch::Prefix, &format!("/{service}"))),
        ("Exact", Some(service), Some(method)) => {
            Ok(RuleMatch::new(PathMatch::Exact, &format!("/{service}/{method}")))
        }
        ("Exact", None, Some(method)) => pattern(&format!("/{ANY}/{}", regex_syntax::escape(method))),
        ("RegularExpression", service, method) => {
            let [service, method] = [service, method]
                .map(|part| part.unwrap_or(ANY).trim_start_matches('^').trim_end_matches('$'));
            // Unbalanced parentheses would end the groups below.
            pattern(service).and(pattern(method))?;
            pattern(&format!("/(?:{service})/(?:{method})"))
        }
        (other, ..) => Err(format!("method matches of type {other} are not supported").into()),
    }
}

fn pattern(source: &str) -> Result<RuleMatch, Unsupported> {
    match PathPattern::whole(source) {
        Ok(pattern) => Ok(with_pattern(source, pattern)),
        Err(error) => Err(format!("{} is not a valid regular expression: {error}", quoted(source)).into()),
    }
}

fn with_pattern(source: &str, pattern: PathPattern) -> RuleMatch {
    RuleMatch { pattern: Some(Arc::new(pattern)), ..RuleMatch::new(PathMatch::Pattern, source) }
}

fn decode_conditions(item: &Field<'_>) -> Result<Conditions, Unsupported> {
    let known = |name| {
        let method = METHODS.into_iter().find(|method| method.as_str() == name);
        method.ok_or_else(|| format!("the method {} is not one of the Gateway API", quoted(name)))
    };
    let method = text(item, "method").map(known).transpose()?;
    let mut query = Vec::new();
    if let Some(parameters) = item.get("queryParams") {
        for item in list(&parameters) {
            let name: Box<str> = text(&item, "name").unwrap_or_default().into();
            if query.iter().all(|(known, _)| *known != name) {
                query.push((name, decode_value(&item)?));
            }
        }
    }
    Ok(Conditions { method, headers: decode_headers(item)?, query: query.into() })
}

/// Of a repeated name, the first condition counts.
fn decode_headers(item: &Field<'_>) -> Result<Box<[(HeaderName, ValueMatch)]>, Unsupported> {
    let mut headers: Vec<(HeaderName, ValueMatch)> = Vec::new();
    let Some(fields) = item.get("headers") else { return Ok(Box::default()) };
    for item in list(&fields) {
        let name = header_name(text(&item, "name").unwrap_or_default())?;
        if headers.iter().all(|(known, _)| *known != name) {
            headers.push((name, decode_value(&item)?));
        }
    }
    Ok(headers.into())
}

fn decode_value(item: &Field<'_>) -> Result<ValueMatch, Unsupported> {
    let value = text(item, "value").unwrap_or_default();
    match text(item, "type").unwrap_or("Exact") {
        "Exact" => Ok(ValueMatch::Exact(value.into())),
        // Alone first, because unbalanced parentheses would end the group.
        "RegularExpression" => SearchPattern::new(value, BOUNDS)
            .and_then(|_| SearchPattern::new(&format!("^(?:{value})$"), BOUNDS))
            .map(ValueMatch::Pattern)
            .map_err(|_| format!("{} is not a valid regular expression", quoted(value)).into()),
        other => Err(format!("matches of type {other} are not supported").into()),
    }
}
