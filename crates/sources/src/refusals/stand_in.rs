//! Replacements for refused objects: small documents that cover the same requests. The store closes
//! Ingresses, routes and listeners; policies deny because of an invalid field.
//!
//! Kinds whose absence already closes what depends on them have none.

use std::collections::{BTreeSet, HashSet};

use portcullis_base::names::HostPattern;
use portcullis_store::annotations::CLOSES_NAMESPACE;
use portcullis_store::budget::UNKNOWN_HOST;
use portcullis_store::objects::entries::MAX_PARENTS;
use portcullis_store::objects::{
    Element, IngressRule, Kind, Object, is_subdomain, services_of_guards,
};
use portcullis_store::routes::guards::abbreviated;
use serde_json::{Value, json};

/// An object with more closes all paths of its namespace on its hosts.
pub(super) const MAX_PATHS: usize = 10_000;
pub(super) const MAX_ANNOTATIONS: usize = 1000;
/// The Gateway API allows 64.
const MAX_LISTENERS: usize = 1000;
/// The limit for one rule, as in the Gateway API.
const MAX_FILTERS: usize = 16;
/// Limits for what is copied, in bytes.
const MAX_TEXT: usize = 512;
const MAX_PATH: usize = 4096;
const MAX_FIELD: usize = 16 << 10;
/// Replaces a value that cannot be copied.
pub(super) const INVALID: &str = "<refused>";
const OPERATORS: [char; 12] = ['\\', '+', '*', '?', '(', ')', '|', '[', ']', '{', '^', '$'];

pub(super) fn exists_for(kind: Kind) -> bool {
    document(kind, &Element::Null).is_some()
}

/// A valid filter, with the Service by which it is compared with those of the last good version.
pub(super) fn auth_filter(service: Option<&str>) -> Value {
    let backend = json!({ "name": service.filter(|name| is_subdomain(name)).unwrap_or("refused"), "port": 80 });
    json!({ "type": "ExternalAuth", "externalAuth": { "protocol": "HTTP", "backendRef": backend } })
}

/// Builds the document of the stand-in for `object`. `None` for kinds without one.
pub(super) fn document(kind: Kind, object: &Element<'_>) -> Option<Value> {
    let field = |key| copy(object.at(["spec", key]));
    // `refused` is an unknown field, which makes a policy deny.
    let spec = match kind {
        Kind::Ingress => ingress(object),
        Kind::AuthorizationPolicy => json!({
            "selector": field("selector"), "targetRef": field("targetRef"), "targetRefs": field("targetRefs"),
            "action": field("action"), "refused": true,
        }),
        Kind::PeerAuthentication => json!({ "selector": field("selector"), "refused": true }),
        Kind::RequestAuthentication => {
            json!({ "targetRef": field("targetRef"), "targetRefs": field("targetRefs"), "refused": true })
        }
        // Without a hostname, the policy could not be decoded.
        Kind::BackendTlsPolicy => json!({
            "targetRefs": field("targetRefs"), "validation": { "hostname": "refused.invalid" }, "refused": true,
        }),
        Kind::Gateway => json!({
            "gatewayClassName": field("gatewayClassName"), "addresses": field("addresses"), "tls": field("tls"),
            "allowedListeners": field("allowedListeners"), "listeners": listeners(object),
        }),
        Kind::ListenerSet => {
            json!({ "parentRef": field("parentRef"), "listeners": listeners(object) })
        }
        _ if kind.is_route() => json!({
            "parentRefs": parents(object), "hostnames": hostnames(object), "rules": route_rules(object),
        }),
        _ => return None,
    };

    let mut metadata = json!({ "annotations": annotations(object) });
    if (kind == Kind::Ingress || kind.is_route()) && !has_few_paths(object) {
        metadata["annotations"][CLOSES_NAMESPACE] = json!("true");
    }
    for key in ["name", "namespace", "creationTimestamp", "generation"] {
        metadata[key] = copy(object.at(["metadata", key]));
    }

    let mut document = json!({ "metadata": metadata, "spec": spec });
    remove_nulls(&mut document);
    Some(document)
}

/// Null if it is missing or too large.
fn copy(element: Option<&Element<'_>>) -> Value {
    let fits = serde_json::to_writer(&mut [0; MAX_FIELD][..], &element).is_ok();
    if fits { json!(element) } else { Value::Null }
}

fn remove_nulls(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            fields.retain(|_, value| !value.is_null());
            for field in fields.values_mut() {
                remove_nulls(field);
            }
        }
        Value::Array(items) => {
            for item in items {
                remove_nulls(item);
            }
        }
        _ => {}
    }
}

/// Annotations stay, because some restrict other objects of the host. Long values become invalid.
fn annotations(object: &Element<'_>) -> Value {
    let Some(Element::Map(entries)) = object.at(["metadata", "annotations"]) else {
        return json!({});
    };
    let value = |value: &Element<'_>| match value {
        Element::String(text) if text.len() <= MAX_TEXT => text.to_string(),
        Element::String(text) => abbreviated(text),
        Element::Null => String::new(),
        Element::Bool(value) => value.to_string(),
        Element::Integer(value) => value.to_string(),
        _ => INVALID.into(),
    };
    entries
        .iter()
        .take(MAX_ANNOTATIONS)
        .map(|(key, text)| (key.to_string(), value(text)))
        .collect()
}

/// Whether each path of an Ingress or a route can be closed with its own precedence.
pub(super) fn has_few_paths(object: &Element<'_>) -> bool {
    let of_rule = |rule: &Element<'_>| {
        rule.items_at(["http", "paths"])
            .len()
            .max(rule.items_at(["matches"]).len())
            .max(1)
    };
    object
        .items_at(["spec", "rules"])
        .iter()
        .map(of_rule)
        .sum::<usize>()
        <= MAX_PATHS
}

fn ingress(object: &Element<'_>) -> Value {
    let rules = object.items_at(["spec", "rules"]);
    let rules: Vec<_> = if has_few_paths(object) {
        rules.iter().map(ingress_rule).collect()
    } else {
        // This is a placeholder, which `with_hosts` replaces.
        vec![json!({ "host": UNKNOWN_HOST })]
    };

    json!({
        "ingressClassName": copy(object.at(["spec", "ingressClassName"])),
        "tls": copy(object.at(["spec", "tls"])),
        "defaultBackend": object.at(["spec", "defaultBackend"]).map(|_| json!({})),
        "rules": rules,
    })
}

fn ingress_rule(rule: &Element<'_>) -> Value {
    let host = rule.get_str("host");
    let paths: Vec<_> = rule
        .items_at(["http", "paths"])
        .iter()
        .map(closed_path)
        .collect();
    if paths.is_empty() {
        json!({ "host": host })
    } else {
        json!({ "host": host, "http": { "paths": paths } })
    }
}

/// A path without a backend. One that is too long is widened to its folder.
fn closed_path(entry: &Element<'_>) -> Value {
    let path = entry.get_str("path").unwrap_or("/");
    if path.len() <= MAX_PATH {
        json!({ "path": path, "pathType": entry.get_str("pathType"), "backend": {} })
    } else {
        json!({ "path": literal_folder(path), "pathType": "Prefix", "backend": {} })
    }
}

/// Gives an Ingress a rule without paths for each valid host. In a document, each would take a
/// kilobyte.
pub(super) fn with_hosts(object: Object, hosts: BTreeSet<Option<&str>>) -> Option<Object> {
    let Object::Ingress(mut ingress) = object else {
        return None;
    };
    let valid = hosts
        .into_iter()
        .filter(|host| HostPattern::parse(host.unwrap_or("")).is_ok());
    let rule = |(index, host): (_, Option<&str>)| IngressRule {
        index,
        host: host.map(Into::into),
        paths: Vec::new(),
    };
    ingress.rules = valid.enumerate().map(rule).collect();
    // Without rules, it would cover all hosts.
    (!ingress.rules.is_empty()).then_some(Object::Ingress(ingress))
}

/// An expression that fails before it is compiled, and is then replaced by its literal start.
fn invalid_pattern(pattern: &str) -> String {
    let start = if pattern.len() > MAX_TEXT {
        literal_folder(pattern)
    } else {
        pattern.into()
    };
    start + "(("
}

/// The longest folder that contains `path`, which may be a regular expression.
fn literal_folder(path: &str) -> String {
    let literal = if path.contains('|') {
        ""
    } else {
        path.split(OPERATORS).next().unwrap_or("")
    };
    let end = literal
        .match_indices('/')
        .map(|(at, _)| at)
        .take_while(|at| *at <= MAX_TEXT)
        .last();
    end.and_then(|end| literal.get(..end))
        .filter(|folder| folder.starts_with('/'))
        .unwrap_or("/")
        .into()
}

fn hostnames(route: &Element<'_>) -> Vec<Value> {
    let name = |host: &Element<'_>| match host {
        Element::String(name) if name.len() <= MAX_TEXT => json!(name),
        _ => json!(INVALID),
    };
    route
        .items_at(["spec", "hostnames"])
        .iter()
        .map(name)
        .collect()
}

fn listeners(parent: &Element<'_>) -> Vec<Value> {
    parent
        .items_at(["spec", "listeners"])
        .iter()
        .take(MAX_LISTENERS)
        .map(|listener| copy(Some(listener)))
        .collect()
}

fn parents(route: &Element<'_>) -> Vec<Value> {
    let mut seen = HashSet::new();
    let distinct = route
        .items_at(["spec", "parentRefs"])
        .iter()
        .filter(|parent| seen.insert(*parent));
    distinct
        .take(MAX_PARENTS)
        .map(|parent| copy(Some(parent)))
        .collect()
}

/// Reduces each rule to its matches and its guards. If there are no rules or too many paths, the
/// result is one rule without matches, which closes all paths.
fn route_rules(route: &Element<'_>) -> Vec<Value> {
    let rules = route.items_at(["spec", "rules"]);
    if rules.is_empty() || !has_few_paths(route) {
        return vec![json!({})];
    }

    let rule = |rule: &Element<'_>| {
        let guards = services_of_guards(rule)
            .into_iter()
            .take(MAX_FILTERS)
            .map(|service| auth_filter(Some(service)));
        let matches = rule.items_at(["matches"]).iter().map(without_automata);
        json!({ "matches": matches.collect::<Value>(), "filters": guards.collect::<Value>() })
    };
    rules.iter().map(rule).collect()
}

/// Copies a match, and makes its regular expressions invalid so that none is compiled. A match that
/// is too large keeps only its path.
fn without_automata(matched: &Element<'_>) -> Value {
    let mut whole = copy(Some(matched));
    if !whole.is_object() {
        let kind = matched.text_at(["path", "type"]);
        let path = matched.text_at(["path", "value"]).unwrap_or("/");
        whole = match kind {
            Some("RegularExpression") => json!({ "path": { "type": kind, "value": path } }),
            _ => json!({ "path": copy(matched.get("path")) }),
        };
    }

    let fields = whole
        .as_object_mut()
        .into_iter()
        .flat_map(|fields| fields.values_mut());
    let parts = fields.flat_map(|field| match field {
        Value::Array(conditions) => conditions.as_mut_slice(),
        single => std::slice::from_mut(single),
    });
    for part in parts.filter(|part| part["type"] == "RegularExpression") {
        for key in ["value", "service", "method"] {
            if let Some(Value::String(pattern)) = part.get_mut(key) {
                *pattern = invalid_pattern(pattern);
            }
        }
    }
    whole
}
