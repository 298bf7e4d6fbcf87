//! What a document covers, read without the parser that a generation died in. It follows each key to the next word and
//! ignores the structure, so it can only be used to close.

use std::collections::BTreeSet;

use portcullis_store::annotations::CLOSES_NAMESPACE;
use portcullis_store::budget::UNKNOWN_HOST;
use portcullis_store::objects::Kind;
use serde_json::{Value, json};

use super::stand_in::MAX_PATHS;

const MAX_NAMESPACES: usize = 100_000;

/// The policies of `text`, each for its whole namespace.
pub(super) fn policies(text: &str) -> Vec<(Kind, Value)> {
    let mut objects = Vec::new();
    for kind in [Kind::AuthorizationPolicy, Kind::PeerAuthentication].into_iter().filter(|it| has(text, *it))
    {
        objects.extend(metadata(text).map(|metadata| (kind, json!({ "metadata": metadata }))));
    }
    objects
}

/// A single Ingress with its hosts and paths. If the paths are not known, the hosts are separate.
pub(super) fn ingress(text: &str) -> Option<(Value, BTreeSet<Option<&str>>)> {
    if !has(text, Kind::Ingress) {
        return None;
    }
    let (mut hosts, mut rules) = (BTreeSet::new(), vec![(None, BTreeSet::new())]);
    let (mut host, mut paths, mut has_aliases, mut class) = (None, 0, false, None);
    for (key, value) in pairs(text) {
        // An alias can stand for any paths.
        has_aliases |= value.starts_with('*') && !value.starts_with("*.");
        match key {
            "items" => return None,
            "ingressClassName" => class = class.or(Some(value)),
            "host" => host = Some(value),
            "path" if paths <= MAX_PATHS => match rules.last_mut() {
                Some((last, known)) if *last == host => paths += usize::from(known.insert(value)),
                _ => {
                    rules.push((host, BTreeSet::from([value])));
                    paths += 1;
                }
            },
            _ => {}
        }
        if key == "host" || key == "path" {
            hosts.insert(host);
        }
    }
    let mut metadata = metadata(text).next()?;
    metadata["creationTimestamp"] = created(text).into();
    let rule = |(host, paths): &(Option<&str>, BTreeSet<&str>)| {
        let paths = paths.iter().map(|path| json!({ "path": path, "pathType": "Prefix" }));
        json!({ "host": host, "http": { "paths": paths.collect::<Vec<_>>() } })
    };
    let rules: Vec<_> = if has_aliases || paths > MAX_PATHS {
        metadata["annotations"] = json!({ CLOSES_NAMESPACE: "true" });
        hosts.first().map(|_| json!({ "host": UNKNOWN_HOST })).into_iter().collect()
    } else {
        hosts.clear();
        rules.iter().filter(|(_, paths)| !paths.is_empty()).map(rule).collect()
    };
    let document = || json!({ "metadata": metadata, "spec": { "ingressClassName": class, "rules": rules } });
    (!rules.is_empty()).then(|| (document(), hosts))
}

/// The age decides who owns a host. Unlike other values, it contains colons.
fn created(text: &str) -> Option<&str> {
    let value = text.split_once("creationTimestamp")?.1.trim_start_matches([':', '"', '\'', ' ']);
    let mut words = value.split(|it: char| !it.is_ascii_digit() && !"TZ:+-.".contains(it));
    words.next().filter(|word| !word.is_empty())
}

/// Each word with the next one.
fn pairs(text: &str) -> impl Iterator<Item = (&str, &str)> {
    let is_separator =
        |it: char| it.is_whitespace() || matches!(it, '{' | '}' | '[' | ']' | ',' | ':' | '"' | '\'');
    let words = text.split(is_separator).filter(|it| !it.is_empty());
    words.scan("", |previous, word| Some((std::mem::replace(previous, word), word)))
}

fn has(text: &str, kind: Kind) -> bool {
    text.contains(kind.as_str()) && pairs(text).any(|pair| pair == ("kind", kind.as_str()))
}

/// The name of the first object, with each namespace.
fn metadata(text: &str) -> impl Iterator<Item = Value> {
    let name = pairs(text).skip_while(|it| it.0 != "metadata").find(|it| it.0 == "name").map(|it| it.1);
    let mut namespaces: BTreeSet<_> =
        pairs(text).filter(|it| it.0 == "namespace").map(|it| it.1).take(MAX_NAMESPACES).collect();
    if namespaces.is_empty() {
        namespaces.insert("default");
    }
    namespaces.into_iter().map(move |namespace| json!({ "name": name, "namespace": namespace }))
}
