//! Converts one path of a host to rules of an HTTPRoute.

use std::collections::HashSet;

use portcullis_base::names::object::{PortProtocol, ServicePortRef};
use portcullis_snapshot::routing::canary::{CanaryRules, HeaderValues};
use portcullis_snapshot::routing::hosts::{Host, Route, RouteAction};
use portcullis_snapshot::routing::paths::{PathMap, PathMatch};
use portcullis_store::Store;
use regex_syntax::escape;
use serde_json::{Value, json};

/// The paths of a host that affect how its prefixes are converted.
pub(super) struct Siblings<'a> {
    texts: PathMap<()>,
    exact: HashSet<&'a str>,
}

impl<'a> Siblings<'a> {
    pub fn of(host: &'a Host) -> Self {
        let of_kind = |wanted| {
            host.routes
                .entries()
                .filter(move |(kind, ..)| *kind == wanted)
        };
        Self {
            texts: PathMap::new(
                of_kind(PathMatch::Text).map(|(kind, path, _)| (kind, path.into(), ())),
            ),
            exact: of_kind(PathMatch::Exact).map(|(_, path, _)| path).collect(),
        }
    }
}

pub(super) fn convert(
    store: &Store,
    siblings: &Siblings<'_>,
    kind: PathMatch,
    route: &Route,
) -> Result<Vec<Value>, String> {
    let paths = paths(siblings, kind, &route.path);
    let matches: Value = paths.iter().map(|path| json!({ "path": path })).collect();
    if let RouteAction::Redirect(_) | RouteAction::Respond(_) = route.action {
        return Ok(vec![json!({ "matches": matches })]);
    }
    let mut main = backend(store, route)?;
    let Some(canary) = &route.canary else {
        return Ok(vec![json!({ "matches": matches, "backendRefs": [main] })]);
    };
    let mut other = backend(store, &canary.route)?;
    let by_header = |(header, is_canary): (Value, bool)| {
        let matches: Value = paths
            .iter()
            .map(|path| json!({ "path": path, "headers": [header] }))
            .collect();
        json!({ "matches": matches, "backendRefs": [if is_canary { &other } else { &main }] })
    };
    let mut rules: Vec<_> = canary_headers(&canary.rules)
        .into_iter()
        .map(by_header)
        .collect();
    main["weight"] = canary
        .rules
        .total
        .saturating_sub(canary.rules.weight)
        .into();
    other["weight"] = canary.rules.weight.into();
    rules.push(json!({ "matches": matches, "backendRefs": [main, other] }));
    Ok(rules)
}

/// Longer expressions take precedence in both APIs, so each kind of path grows by a constant length.
fn paths(siblings: &Siblings<'_>, kind: PathMatch, path: &str) -> Vec<Value> {
    let of = |kind: &str, value: &str| json!({ "type": kind, "value": value });
    let starting_with = |text: &str| of("RegularExpression", &format!("{}.*", escape(text)));

    match kind {
        PathMatch::Exact => vec![of("Exact", path)],
        PathMatch::Pattern => vec![of("RegularExpression", &format!("(?i:{path}).*"))],
        PathMatch::Text => vec![starting_with(path)],
        // The expression for the shorter path would take precedence over a prefix.
        PathMatch::Prefix if siblings.texts.find(path).is_some() => {
            let bare = path.trim_end_matches('/');
            let exact = (!siblings.exact.contains(bare)).then(|| of("Exact", bare));
            exact
                .into_iter()
                .chain([starting_with(&format!("{bare}/"))])
                .collect()
        }
        PathMatch::Prefix => vec![of("PathPrefix", path)],
    }
}

/// Header matches in order of precedence, and whether each selects the canary.
fn canary_headers(rules: &CanaryRules) -> Vec<(Value, bool)> {
    const WORDS: [(&str, bool); 2] = [("always", true), ("never", false)];
    let exact = |name: &str, value: &str| json!({ "name": name, "value": value });
    let pattern = |name: &str, value: String| json!({ "type": "RegularExpression", "name": name, "value": value });
    let mut headers = match rules
        .header
        .as_ref()
        .map(|rule| (rule.name.as_str(), &rule.values))
    {
        None => Vec::new(),
        Some((name, HeaderValues::Words)) => WORDS.map(|(word, to)| (exact(name, word), to)).into(),
        Some((name, HeaderValues::Exactly(value))) => vec![(exact(name, value), true)],
        Some((name, HeaderValues::Matching(it))) => {
            vec![(pattern(name, format!(".*(?:{}).*", it.as_str())), true)]
        }
    };
    if let Some(name) = rules.cookie.as_deref().map(escape) {
        headers.extend(WORDS.map(|(word, to)| {
            (
                pattern("cookie", format!("(.*; *)?{name}={word}(;.*)?")),
                to,
            )
        }));
    }
    headers
}

pub(super) fn backend(store: &Store, route: &Route) -> Result<Value, String> {
    let ingress = &route.owner;
    let path = &route.path;
    let key = match &route.action {
        RouteAction::Forward(key) if key.service.namespace == ingress.namespace => key,
        _ => {
            return Err(format!(
                "path {path} of Ingress {ingress} needs a Service in the same namespace"
            ));
        }
    };
    // An Ingress can also refer to the name of a port, or to its target port.
    let ports = store
        .service(&key.service)
        .into_iter()
        .flat_map(|service| &service.ports);
    let mut ports = ports.filter(|port| port.protocol == PortProtocol::Tcp);
    let (name, number) = match &key.port {
        ServicePortRef::Name(name) => (Some(name), None),
        ServicePortRef::Number(number) => (None, Some(*number)),
        ServicePortRef::First => (None, None),
    };
    let direct = ports.clone().find(|it| {
        Some(it.port) == number || name.is_some_and(|name| it.name.as_deref() == Some(name))
    });
    match direct
        .or_else(|| ports.find(|it| it.target.as_ref() == Some(&key.port)))
        .map(|it| it.port)
        .or(number)
    {
        Some(port) => Ok(json!({ "name": key.service.name, "port": port })),
        None => Err(format!(
            "the number of port {key} is unknown: add the Service to the input"
        )),
    }
}
