//! What an unreadable document names: objects with their guards, hosts and paths. The result can
//! only be used to close.

#[cfg(test)]
mod tests;
mod tokens;

use portcullis_base::names::HostPattern;
use portcullis_store::budget::UNKNOWN_HOST;
use portcullis_store::near_misses::intended_kind;
use portcullis_store::near_misses::words::nearest;
use portcullis_store::objects::{Kind, is_harmless_filter_type, is_label, is_subdomain};
use serde_json::{Map, Value, json};

use self::tokens::{Token, field, items, position, split_at_all, text, value};
use super::lenient;
use super::stand_in::{self, MAX_ANNOTATIONS};

/// The limit for one object, because each token takes much more memory in a document.
const MAX_TOKENS: usize = 200_000;
/// The fields of a `spec` whose names occur nowhere below it.
const SECTIONS: [&str; 10] = [
    "addresses",
    "allowedListeners",
    "defaultBackend",
    "gatewayClassName",
    "hostnames",
    "ingressClassName",
    "listeners",
    "parentRef",
    "parentRefs",
    "rules",
];

/// Passes each object of a kind with a stand-in to `visit`. It has no name if that or its namespace
/// is unreadable. Returns `false` if the text, or one of its objects, is too large.
pub(super) fn objects(text: &str, visit: &mut dyn FnMut(Kind, Value)) -> bool {
    // No-break spaces come from copying a web page.
    let text = text.replace('\u{a0}', " ");
    let text = zeroize::Zeroizing::new(text);
    let nodes = lenient::nodes(&text);
    let Some(all) = tokens::flatten(&nodes) else {
        return false;
    };

    let (objects, implied) = unwrap_list(&all);
    let mut is_complete = true;
    for object in objects.into_iter().flat_map(separate) {
        if object.len() > MAX_TOKENS {
            is_complete = false;
        } else if let Some((kind, document)) = read(object, implied) {
            visit(kind, document);
        }
    }
    is_complete
}

/// Returns the items of a `List` with the kind that it implies for them, or else the whole text.
fn unwrap_list<'t, 'a>(all: &'t [Token<'a>]) -> (Vec<&'t [Token<'a>]>, Option<&'a str>) {
    let list = starting_at(all, "items");
    if list.first().is_none_or(|token| token.depth != 1) {
        return (vec![all], None);
    }

    let top: Vec<_> = all
        .iter()
        .filter(|token| token.depth == 1)
        .copied()
        .collect();
    let implied = text(&top, "kind")
        .and_then(|kind| kind.strip_suffix("List"))
        .filter(|kind| !kind.is_empty());
    (items(list, "items"), implied)
}

/// The field `key` and all tokens after it; empty if there is none.
fn starting_at<'t, 'a>(tokens: &'t [Token<'a>], key: &str) -> &'t [Token<'a>] {
    position(tokens, key)
        .and_then(|at| tokens.get(at..))
        .unwrap_or_default()
}

/// The depth of the first key, which is taken as the depth of the object's own fields.
fn top_depth(tokens: &[Token<'_>]) -> usize {
    tokens
        .iter()
        .find(|token| token.key.is_some())
        .map_or(0, |token| token.depth)
}

/// Splits objects that lack the `---` between them.
fn separate<'t, 'a>(tokens: &'t [Token<'a>]) -> Vec<&'t [Token<'a>]> {
    #[derive(Default)]
    struct Seen {
        api_version: bool,
        kind: bool,
        metadata: bool,
    }

    let top = top_depth(tokens);
    let mut starts = vec![0];
    let mut seen = Seen::default();
    for (at, token) in tokens.iter().enumerate() {
        if token.depth > top {
            continue;
        }

        // A second type after the metadata starts the next object.
        let repeats_type =
            (seen.api_version && token.is("apiVersion")) || (seen.kind && token.is("kind"));
        if seen.metadata && repeats_type {
            starts.push(at);
            seen = Seen::default();
        }
        seen.api_version |= token.is("apiVersion");
        seen.kind |= token.is("kind");
        seen.metadata |= token.is("metadata");
    }
    split_at_all(tokens, &starts)
}

/// Rebuilds one object as a valid document, with the fields that its stand-in needs.
fn read(object: &[Token<'_>], implied: Option<&str>) -> Option<(Kind, Value)> {
    let (head, spec) = head_and_spec(object);
    let kind = kind(&head, &spec, implied)?;
    let spec = match kind {
        Kind::Ingress => ingress(&spec),
        Kind::Gateway | Kind::ListenerSet => gateway(&spec),
        _ if kind.is_route() => route(kind, &spec),
        _ => copy_fields(&spec, &["action", "selector", "targetRef", "targetRefs"]).into(),
    };

    // With an unreadable namespace, the name could be that of another object.
    let namespace = text(&head, "namespace").filter(|namespace| is_label(namespace));
    let has_namespace = namespace.is_some() || position(&head, "namespace").is_none();
    let metadata = json!({
        "name": text(&head, "name").filter(|name| is_subdomain(name) && has_namespace),
        "namespace": namespace,
        "creationTimestamp": text(&head, "creationTimestamp"),
        "annotations": annotations(&head),
    });
    Some((kind, json!({ "metadata": metadata, "spec": spec })))
}

fn copy_fields(spec: &[Token<'_>], keys: &[&str]) -> Map<String, Value> {
    keys.iter()
        .map(|key| ((*key).into(), value(field(spec, key))))
        .collect()
}

fn gateway(spec: &[Token<'_>]) -> Value {
    let mut fields = copy_fields(
        spec,
        &[
            "addresses",
            "allowedListeners",
            "gatewayClassName",
            "parentRef",
        ],
    );
    let tls = json!({ "frontend": value(field(spec, "frontend")) });
    fields.insert("tls".into(), tls);

    let listeners = items(section(spec, "listeners"), "listeners");
    fields.insert(
        "listeners".into(),
        listeners.into_iter().map(listener).collect(),
    );
    fields.into()
}

/// Splits an object into its type with the metadata, and its `spec`. The status is left out.
fn head_and_spec<'a>(object: &[Token<'a>]) -> (Vec<Token<'a>>, Vec<Token<'a>>) {
    let top = top_depth(object);
    let mut head = Vec::new();
    let mut spec = Vec::new();
    let mut status = Vec::new();

    // A token stays in the current part until a key starts another. The fields of a `spec` start it
    // too, in case its own key is missing or damaged.
    let mut part = &mut head;
    for token in object {
        if token.depth <= top && token.is_any(&["apiVersion", "kind", "metadata"]) {
            part = &mut head;
        } else if token.depth <= top && token.is("status") {
            part = &mut status;
        } else if token.key == Some("spec") && token.text.is_none()
            || token.is_any(&SECTIONS) && token.depth <= top + 1
        {
            part = &mut spec;
        }
        part.push(*token);
    }
    (head, spec)
}

fn kind(head: &[Token<'_>], spec: &[Token<'_>], implied: Option<&str>) -> Option<Kind> {
    let top = top_depth(head);
    let written = head
        .iter()
        .find(|token| token.is("kind") && token.depth <= top)
        .and_then(|token| token.text);
    let Some(name) = written
        .filter(|name| !name.is_empty() && name.chars().all(char::is_alphanumeric))
        .or(implied)
    else {
        return kind_by_fields(spec);
    };
    intended(text(head, "apiVersion").unwrap_or_default(), name)
}

/// Recognizes an object whose kind is unreadable.
fn kind_by_fields(spec: &[Token<'_>]) -> Option<Kind> {
    let has = |keys: &[&str]| keys.iter().all(|key| position(spec, key).is_some());
    if has(&["spec", "paths", "backend"]) {
        Some(Kind::Ingress)
    } else if !has(&["spec", "parentRefs", "backendRefs"]) {
        None
    } else if has(&["method", "service"]) {
        Some(Kind::GrpcRoute)
    } else {
        Some(Kind::HttpRoute)
    }
}

/// The kind with a stand-in that a document probably means.
pub(super) fn intended(api_version: &str, name: &str) -> Option<Kind> {
    let meant = nearest(name, Kind::with_api().map(Kind::as_str))?;
    let kind =
        Kind::with_api().find(|kind| kind.as_str() == meant && stand_in::exists_for(*kind))?;
    // Experimental kinds have the names of standard ones, with an `X` in front.
    let is_ours = kind.api_versions().contains(&api_version)
        || kind.as_str() == name && kind == Kind::Ingress
        || intended_kind(api_version, name).is_some() && !api_version.contains("x-k8s.io/");
    is_ours.then_some(kind)
}

/// Collects the keys with a `/`, wherever they are in the metadata, except among the labels.
fn annotations(head: &[Token<'_>]) -> Map<String, Value> {
    let labels = position(head, "labels").map_or(0..0, |at| at..at + field(head, "labels").len());
    let mut all = Map::new();
    for (at, token) in head.iter().enumerate() {
        // Only the direct entries of `labels` are skipped. Deeper ones can be annotations with a
        // wrong indentation.
        if token.is_data && labels.contains(&at) {
            continue;
        }

        // A missing colon or space joins the key and its value.
        let joined = match (token.key, token.text) {
            // The entry was read as the value of `annotations`, or as an item of a list.
            (Some("annotations") | None, text) => text,
            // The entry was read as a key without a value.
            (key, None) => key,
            _ => None,
        };
        let split = joined.and_then(|text| text.split_once([':', ' ', '=']));
        let (key, text) = match split {
            Some((key, text)) => (key, text.trim().trim_matches(['"', '\''])),
            None => {
                // A list or a mapping cannot be copied. It must count as an invalid value, not as
                // an empty one.
                let is_nested = head
                    .get(at + 1)
                    .is_some_and(|next| next.depth > token.depth);
                let without_text = if is_nested { stand_in::INVALID } else { "" };
                (
                    token.key.unwrap_or_default(),
                    token.text.unwrap_or(without_text),
                )
            }
        };

        if key.contains('/') && all.len() < MAX_ANNOTATIONS {
            all.insert(key.into(), text.into());
        }
    }
    all
}

/// A field of the `spec`, with all that follows it until the next one.
fn section<'t, 'a>(spec: &'t [Token<'a>], key: &str) -> &'t [Token<'a>] {
    let from = starting_at(spec, key);
    let Some((first, rest)) = from.split_first() else {
        return &[];
    };
    let is_next = |token: &Token<'_>| {
        !token.is(key)
            && (token.is_any(&SECTIONS)
                || token.is_any(&["tls", "infrastructure"]) && token.depth <= first.depth)
    };
    from.get(..=rest.iter().take_while(|token| !is_next(token)).count())
        .unwrap_or_default()
}

/// Returns a value without what a missing quote or comma has joined to it.
fn word(text: &str) -> &str {
    let text = text.trim_start_matches(['"', '\'', ' ']);
    match text.split_once([' ', '"', '\'', '\n']) {
        Some((word, _)) => word.trim_end_matches([',', '}', ']']),
        None => text,
    }
}

/// Reads a valid host, also from a URL or with a port.
fn host(text: &str) -> Option<&str> {
    let text = word(text);
    let host = text
        .split_once("://")
        .map_or(text, |(_, rest)| rest)
        .split(['/', ':', ',', ']', '}'])
        .next()?;
    (!host.is_empty() && HostPattern::parse(host).is_ok()).then_some(host)
}

/// The valid hosts among all values.
fn hosts<'a>(tokens: &[Token<'a>]) -> Vec<&'a str> {
    tokens
        .iter()
        .filter_map(|token| token.text)
        .flat_map(str::split_whitespace)
        .filter_map(host)
        .filter(|host| *host != "-")
        .collect()
}

/// Rebuilds the `spec` of an Ingress from its tokens, without backends.
fn ingress(spec: &[Token<'_>]) -> Value {
    let listed = section(spec, "rules");
    let mut rules: Vec<_> = items(listed, "host")
        .into_iter()
        .filter_map(ingress_rule)
        .collect();
    let has_default = position(spec, "defaultBackend").is_some();
    // Without rules, it would cover all hosts.
    if rules.is_empty() && !(has_default && listed.is_empty()) {
        rules.push(json!({ "host": UNKNOWN_HOST }));
    }

    let class = text(spec, "ingressClassName")
        .map(word)
        .filter(|class| is_subdomain(class));
    let tls: Value = items(section(spec, "tls"), "secretName")
        .into_iter()
        .map(ingress_tls)
        .collect();
    json!({
        "ingressClassName": class,
        "defaultBackend": has_default.then(|| json!({})),
        "tls": tls,
        "rules": rules,
    })
}

fn ingress_tls(item: &[Token<'_>]) -> Value {
    let secret = text(item, "secretName").map(word);
    json!({ "hosts": hosts(field(item, "hosts")), "secretName": secret })
}

/// A rule whose host is unreadable is left out: without a host, it would cover all hosts.
fn ingress_rule(item: &[Token<'_>]) -> Option<Value> {
    let host = match position(item, "host") {
        Some(_) => Some(host(text(item, "host")?)?),
        None => None,
    };

    let list = item.get(position(item, "paths").unwrap_or(0)..)?;
    let paths: Vec<_> = items(list, "path")
        .into_iter()
        .filter_map(ingress_path)
        .collect();
    if host.is_none() && paths.is_empty() {
        return None;
    }
    Some(json!({ "host": host, "http": { "paths": paths } }))
}

fn ingress_path(item: &[Token<'_>]) -> Option<Value> {
    let path = if position(item, "path").is_some() {
        word(text(item, "path")?)
    } else if position(item, "backend").is_some() {
        "/"
    } else {
        return None;
    };
    let kind = text(item, "pathType")
        .filter(|kind| ["Exact", "Prefix", "ImplementationSpecific"].contains(kind));
    Some(json!({ "path": path, "pathType": kind }))
}

fn route(kind: Kind, spec: &[Token<'_>]) -> Value {
    // If no hostname is readable, an empty list would cover all hosts of the listeners.
    let listed = section(spec, "hostnames");
    let mut hostnames = hosts(listed);
    if hostnames.is_empty() && listed.iter().any(|token| token.text.is_some()) {
        hostnames.push(UNKNOWN_HOST);
    }

    let parents: Value = items(section(spec, "parentRefs"), "name")
        .into_iter()
        .filter_map(parent_ref)
        .collect();
    let rules: Value = items(section(spec, "rules"), "matches")
        .into_iter()
        .map(|rule| route_rule(kind, rule))
        .collect();
    json!({ "parentRefs": parents, "hostnames": hostnames, "rules": rules })
}

fn parent_ref(item: &[Token<'_>]) -> Option<Map<String, Value>> {
    let mut parent: Map<_, _> = ["group", "kind", "namespace", "name", "sectionName"]
        .into_iter()
        .filter_map(|key| Some((key.into(), word(text(item, key)?).into())))
        .collect();
    parent.insert("port".into(), value(field(item, "port")));
    parent.contains_key("name").then_some(parent)
}

fn route_rule(kind: Kind, item: &[Token<'_>]) -> Value {
    let from = starting_at(item, "matches");
    let length = from
        .iter()
        .take_while(|token| !token.is_any(&["backendRefs", "filters"]))
        .count();
    let list = from.get(..length).unwrap_or_default();

    let matches: Value = if kind == Kind::GrpcRoute {
        items(list, "service").into_iter().map(grpc_match).collect()
    } else {
        items(list, "path").into_iter().map(http_match).collect()
    };
    json!({ "matches": matches, "filters": filters(item) })
}

fn grpc_match(item: &[Token<'_>]) -> Value {
    // The first token is skipped, because `method` has a field of the same name.
    let call = match_field(item, "method").get(1..).unwrap_or_default();
    let [kind, service, method] =
        ["type", "service", "method"].map(|key| text(call, key).map(word));
    json!({
        "method": { "type": kind, "service": service, "method": method },
        "headers": conditions(item, "headers"),
    })
}

fn http_match(item: &[Token<'_>]) -> Value {
    let path = match_field(item, "path");
    let kind = text(path, "type").map(word);
    let value = text(path, "value").or(text(path, "path")).map(word);
    json!({
        "path": { "type": kind, "value": value },
        "method": text(item, "method").map(word),
        "headers": conditions(item, "headers"),
        "queryParams": conditions(item, "queryParams"),
    })
}

/// A field of a match, with all that follows it until the next one.
fn match_field<'t, 'a>(item: &'t [Token<'a>], key: &str) -> &'t [Token<'a>] {
    let from = starting_at(item, key);
    let is_own = |token: &&Token<'_>| {
        token.is(key) || !token.is_any(&["headers", "method", "path", "queryParams"])
    };
    from.get(..from.iter().take_while(is_own).count())
        .unwrap_or_default()
}

/// The conditions of a match on `headers` or on `queryParams`.
fn conditions(item: &[Token<'_>], key: &str) -> Value {
    let condition = |tokens| {
        let name = text(tokens, "name")?;
        Some(json!({ "name": name, "type": text(tokens, "type"), "value": text(tokens, "value") }))
    };
    items(match_field(item, key), "name")
        .into_iter()
        .filter_map(condition)
        .collect()
}

/// Returns a valid auth filter, with the same Service, for each filter that may restrict access.
fn filters(item: &[Token<'_>]) -> Vec<Value> {
    let starts: Vec<_> = item
        .iter()
        .enumerate()
        .filter(|(_, token)| token.is("externalAuth"))
        .map(|(at, _)| at)
        .collect();
    let service = |filter| {
        position(filter, "backendRef").and_then(|at| {
            filter
                .get(at..)?
                .iter()
                .find(|token| token.is("name"))?
                .text
        })
    };
    let mut services: Vec<_> = split_at_all(item, &starts)
        .into_iter()
        .map(|filter: &[Token<'_>]| service(filter).map(word))
        .collect();

    // The type alone shows that the rule is guarded, even if no Service can be read.
    let first_filter = position(item, "filters").unwrap_or(item.len());
    let mut guards = 0;
    for (at, token) in item
        .iter()
        .enumerate()
        .filter(|(_, token)| token.is("type"))
    {
        let Some(name) = token.text.map(word) else {
            continue;
        };
        // These two need no readable `filters` before them.
        let is_known_guard = matches!(name, "ExternalAuth" | "ExtensionRef");
        if is_known_guard || at > first_filter && !is_harmless_type(name) {
            guards += 1;
        }
    }
    if services.len() < guards {
        services.push(None);
    }
    services.into_iter().map(stand_in::auth_filter).collect()
}

/// Damaged text does not show whether a `type` is that of a filter, or of another part of its rule.
fn is_harmless_type(name: &str) -> bool {
    const OF_OTHER_PARTS: [&str; 7] = [
        "Cookie",
        "Exact",
        "Header",
        "PathPrefix",
        "RegularExpression",
        "ReplaceFullPath",
        "ReplacePrefixMatch",
    ];
    is_harmless_filter_type(name) || OF_OTHER_PARTS.contains(&name)
}

fn listener(item: &[Token<'_>]) -> Value {
    // Its filters and certificates have fields with the same names.
    let top = top_depth(item);
    let own = |key| {
        item.iter()
            .find(|token| token.is(key) && token.depth <= top)?
            .text
            .map(word)
    };
    json!({
        "name": own("name").unwrap_or("refused"),
        "port": own("port").and_then(|port| port.parse::<u16>().ok()),
        "protocol": own("protocol"),
        "hostname": text(item, "hostname").map(|name| host(name).unwrap_or(UNKNOWN_HOST)),
        "tls": value(field(item, "tls")),
        "allowedRoutes": value(field(item, "allowedRoutes")),
        "filters": { "requests": filters(item) },
    })
}
