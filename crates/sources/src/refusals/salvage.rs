//! What an unreadable document names: objects with their guards, hosts and paths. The result can only be used to close.

#[cfg(test)]
mod tests;
mod tokens;

use portcullis_base::names::HostPattern;
use portcullis_store::budget::UNKNOWN_HOST;
use portcullis_store::near_misses::intended_kind;
use portcullis_store::near_misses::words::nearest;
use portcullis_store::objects::{Kind, is_label, is_subdomain};
use serde_json::{Map, Value, json};

use self::tokens::{Token, field, items, position, split_at_all, text, value};
use super::lenient;
use super::stand_in::{self, MAX_ANNOTATIONS};

/// Of one object, because each takes much more memory in a document.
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

/// Passes each object of a kind with a stand-in to `visit`. It has no name if that or its namespace is unreadable.
/// Returns `false` if the text, or one of its objects, is too large.
pub(super) fn objects(text: &str, visit: &mut dyn FnMut(Kind, Value)) -> bool {
    // No-break spaces come from copying a web page.
    let text = text.replace('\u{a0}', " ");
    let text = zeroize::Zeroizing::new(text);
    let nodes = lenient::nodes(&text);
    let Some(all) = tokens::flatten(&nodes) else {
        return false;
    };
    let list = position(&all, "items")
        .and_then(|at| all.get(at..))
        .filter(|list| list.first().is_some_and(|it| it.depth == 1));
    let top: Vec<_> = all
        .iter()
        .filter(|token| list.is_some() && token.depth == 1)
        .copied()
        .collect();
    let implied = tokens::text(&top, "kind")
        .and_then(|kind| kind.strip_suffix("List"))
        .filter(|it| !it.is_empty());
    let mut is_complete = true;
    for object in list
        .map_or_else(|| vec![&all[..]], |list| items(list, "items"))
        .into_iter()
        .flat_map(separate)
    {
        is_complete &= object.len() <= MAX_TOKENS;
        if let Some((kind, document)) = (object.len() <= MAX_TOKENS)
            .then(|| read(object, implied))
            .flatten()
        {
            visit(kind, document);
        }
    }
    is_complete
}

/// Splits objects that lack the `---` between them.
fn separate<'t, 'a>(tokens: &'t [Token<'a>]) -> Vec<&'t [Token<'a>]> {
    let top = tokens
        .iter()
        .find(|token| token.key.is_some())
        .map_or(0, |token| token.depth);
    let mut starts = vec![0];
    let mut seen = [false; 3];
    for (at, token) in tokens
        .iter()
        .enumerate()
        .filter(|(_, token)| token.depth <= top)
    {
        let keys = ["apiVersion", "kind", "metadata"].map(|key| token.is(key));
        if seen[2] && (keys[0] && seen[0] || keys[1] && seen[1]) {
            starts.push(at);
            seen = [false; 3];
        }
        seen.iter_mut()
            .zip(keys)
            .for_each(|(seen, is_key)| *seen |= is_key);
    }
    split_at_all(tokens, &starts)
}

fn read(object: &[Token<'_>], implied: Option<&str>) -> Option<(Kind, Value)> {
    let (head, spec) = head_and_spec(object);
    let kind = kind(&head, &spec, implied)?;
    let copy = |keys: &[&str]| -> Map<_, _> {
        keys.iter()
            .map(|key| ((*key).into(), value(field(&spec, key))))
            .collect()
    };
    let spec = match kind {
        Kind::Ingress => ingress(&spec),
        Kind::Gateway | Kind::ListenerSet => {
            let mut fields = copy(&[
                "addresses",
                "allowedListeners",
                "gatewayClassName",
                "parentRef",
            ]);
            fields.insert(
                "tls".into(),
                json!({ "frontend": value(field(&spec, "frontend")) }),
            );
            fields.insert(
                "listeners".into(),
                items(section(&spec, "listeners"), "listeners")
                    .into_iter()
                    .map(listener)
                    .collect(),
            );
            fields.into()
        }
        _ if kind.is_route() => route(kind, &spec),
        _ => copy(&["action", "selector", "targetRef", "targetRefs"]).into(),
    };
    let namespace = text(&head, "namespace").filter(|it| is_label(it));
    let has_namespace = namespace.is_some() || position(&head, "namespace").is_none();
    let metadata = json!({
        "name": text(&head, "name").filter(|it| is_subdomain(it) && has_namespace),
        "namespace": namespace,
        "creationTimestamp": text(&head, "creationTimestamp"),
        "annotations": annotations(&head),
    });
    Some((kind, json!({ "metadata": metadata, "spec": spec })))
}

/// Leaves out the status.
fn head_and_spec<'a>(object: &[Token<'a>]) -> (Vec<Token<'a>>, Vec<Token<'a>>) {
    let top = object
        .iter()
        .find(|token| token.key.is_some())
        .map_or(0, |token| token.depth);
    let mut head = Vec::new();
    let mut spec = Vec::new();
    let mut status = Vec::new();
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
    let has = |keys: &[&str]| keys.iter().all(|key| position(spec, key).is_some());
    let by_fields = || match () {
        () if has(&["spec", "paths", "backend"]) => Some(Kind::Ingress),
        () if has(&["spec", "parentRefs", "backendRefs"]) => Some(if has(&["method", "service"]) {
            Kind::GrpcRoute
        } else {
            Kind::HttpRoute
        }),
        () => None,
    };
    let top = head
        .iter()
        .find(|token| token.key.is_some())
        .map_or(0, |token| token.depth);
    let written = head
        .iter()
        .find(|token| token.is("kind") && token.depth <= top)
        .and_then(|token| token.text);
    let Some(name) = written
        .filter(|name| !name.is_empty() && name.chars().all(char::is_alphanumeric))
        .or(implied)
    else {
        return by_fields();
    };
    intended(text(head, "apiVersion").unwrap_or_default(), name)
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

/// Wherever they are in the metadata, except among the labels.
fn annotations(head: &[Token<'_>]) -> Map<String, Value> {
    let labels = position(head, "labels").map_or(0..0, |at| at..at + field(head, "labels").len());
    let mut all = Map::new();
    for (at, token) in head
        .iter()
        .enumerate()
        .filter(|(at, token)| !(token.is_data && labels.contains(at)))
    {
        // A missing colon or space joins the key and its value.
        let joined = match (token.key, token.text) {
            (Some("annotations") | None, text) => text,
            (key, None) => key,
            _ => None,
        };
        let split = joined.and_then(|text| text.split_once([':', ' ', '=']));
        let (key, text) = match split {
            Some((key, text)) => (key, text.trim().trim_matches(['"', '\''])),
            None => {
                let is_nested = head
                    .get(at + 1)
                    .is_some_and(|next| next.depth > token.depth);
                (
                    token.key.unwrap_or_default(),
                    token
                        .text
                        .unwrap_or(if is_nested { stand_in::INVALID } else { "" }),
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
    let from = position(spec, key)
        .and_then(|at| spec.get(at..))
        .unwrap_or_default();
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

/// Without what a missing quote or comma has joined to it.
fn word(text: &str) -> &str {
    let text = text.trim_start_matches(['"', '\'', ' ']);
    match text.split_once([' ', '"', '\'', '\n']) {
        Some((word, _)) => word.trim_end_matches([',', '}', ']']),
        None => text,
    }
}

/// Also reads the host of a URL, and one with a port.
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
        .filter(|it| *it != "-")
        .collect()
}

fn ingress(spec: &[Token<'_>]) -> Value {
    let path = |item: &[Token<'_>]| {
        let written = position(item, "path").map(|_| text(item, "path").map(word));
        let path = written.unwrap_or(position(item, "backend").map(|_| "/"))?;
        let kind = text(item, "pathType")
            .filter(|it| ["Exact", "Prefix", "ImplementationSpecific"].contains(it));
        Some(json!({ "path": path, "pathType": kind }))
    };
    let rule = |item: &[Token<'_>]| {
        let host = match position(item, "host") {
            Some(_) => Some(host(text(item, "host")?)?),
            None => None,
        };
        let list = item.get(position(item, "paths").unwrap_or(0)..)?;
        let paths: Vec<_> = items(list, "path").into_iter().filter_map(path).collect();
        (host.is_some() || !paths.is_empty())
            .then(|| json!({ "host": host, "http": { "paths": paths } }))
    };
    let listed = if position(spec, "rules").is_some() {
        section(spec, "rules")
    } else {
        &[]
    };
    let mut rules: Vec<_> = items(listed, "host").into_iter().filter_map(rule).collect();
    let has_default = position(spec, "defaultBackend").is_some();
    // Without rules, it would cover all hosts.
    if rules.is_empty() && !(has_default && listed.is_empty()) {
        rules.push(json!({ "host": UNKNOWN_HOST }));
    }
    let tls = |item: &[Token<'_>]| json!({ "hosts": hosts(field(item, "hosts")), "secretName": text(item, "secretName").map(word) });
    json!({
        "ingressClassName": text(spec, "ingressClassName").map(word).filter(|it| is_subdomain(it)),
        "defaultBackend": has_default.then(|| json!({})),
        "tls": items(section(spec, "tls"), "secretName").into_iter().map(tls).collect::<Value>(),
        "rules": rules,
    })
}

fn route(kind: Kind, spec: &[Token<'_>]) -> Value {
    let parent = |item: &[Token<'_>]| {
        let mut parent: Map<_, _> = ["group", "kind", "namespace", "name", "sectionName"]
            .into_iter()
            .filter_map(|key| Some((key.into(), word(text(item, key)?).into())))
            .collect();
        parent.insert("port".into(), value(field(item, "port")));
        parent.contains_key("name").then_some(parent)
    };
    let listed = section(spec, "hostnames");
    let mut hostnames = hosts(listed);
    if hostnames.is_empty() && listed.iter().any(|token| token.text.is_some()) {
        hostnames.push(UNKNOWN_HOST);
    }
    let rule = |item: &[Token<'_>]| {
        let from = item
            .get(position(item, "matches").unwrap_or(item.len())..)
            .unwrap_or_default();
        let length = from
            .iter()
            .take_while(|token| !token.is_any(&["backendRefs", "filters"]))
            .count();
        let single = if kind == Kind::GrpcRoute {
            "service"
        } else {
            "path"
        };
        let matches = items(from.get(..length).unwrap_or_default(), single)
            .into_iter()
            .map(|it| route_match(kind, it));
        json!({ "matches": matches.collect::<Value>(), "filters": filters(item) })
    };
    json!({
        "parentRefs": items(section(spec, "parentRefs"), "name").into_iter().filter_map(parent).collect::<Value>(),
        "hostnames": hostnames,
        "rules": items(section(spec, "rules"), "matches").into_iter().map(rule).collect::<Value>(),
    })
}

fn route_match(kind: Kind, item: &[Token<'_>]) -> Value {
    let until_next = |key| {
        let from = position(item, key)
            .and_then(|at| item.get(at..))
            .unwrap_or_default();
        let is_own = |token: &&Token<'_>| {
            token.is(key) || !token.is_any(&["headers", "method", "path", "queryParams"])
        };
        from.get(..from.iter().take_while(is_own).count())
            .unwrap_or_default()
    };
    let conditions = |key| -> Value {
        let condition = |it| {
            Some(
                json!({ "name": text(it, "name")?, "type": text(it, "type"), "value": text(it, "value") }),
            )
        };
        items(until_next(key), "name")
            .into_iter()
            .filter_map(condition)
            .collect()
    };
    if kind == Kind::GrpcRoute {
        let call = until_next("method").get(1..).unwrap_or_default();
        let [kind, service, method] =
            ["type", "service", "method"].map(|key| text(call, key).map(word));
        return json!({ "method": { "type": kind, "service": service, "method": method }, "headers": conditions("headers") });
    }
    let path = until_next("path");
    let kind = text(path, "type").map(word);
    let value = text(path, "value").or(text(path, "path")).map(word);
    json!({
        "path": { "type": kind, "value": value }, "method": text(item, "method").map(word),
        "headers": conditions("headers"), "queryParams": conditions("queryParams"),
    })
}

/// A valid filter with the same Service for each one that may restrict access.
fn filters(item: &[Token<'_>]) -> Vec<Value> {
    let starts: Vec<_> = item
        .iter()
        .enumerate()
        .filter(|(_, it)| it.is("externalAuth"))
        .map(|(at, _)| at)
        .collect();
    let service = |filter| {
        position(filter, "backendRef")
            .and_then(|at| filter.get(at..)?.iter().find(|it| it.is("name"))?.text)
    };
    let mut services: Vec<_> = split_at_all(item, &starts)
        .into_iter()
        .map(|filter: &[Token<'_>]| service(filter).map(word))
        .collect();
    if services.is_empty()
        && item
            .iter()
            .any(|it| it.is("type") && matches!(it.text, Some("ExternalAuth" | "ExtensionRef")))
    {
        services.push(None);
    }
    services.into_iter().map(stand_in::auth_filter).collect()
}

fn listener(item: &[Token<'_>]) -> Value {
    // Its filters and certificates have fields with the same names.
    let top = item
        .iter()
        .find(|token| token.key.is_some())
        .map_or(0, |token| token.depth);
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
