//! What a document covers, read without the parser that a generation died in. It follows each key to the next word and
//! ignores the structure, so it can only be used to close.

use std::collections::BTreeSet;

use portcullis_store::annotations::CLOSES_NAMESPACE;
use portcullis_store::objects::Kind;
use serde_json::{Value, json};

use super::stand_in::{MAX_HOSTS, MAX_PATHS};

/// Limit for hosts, paths and namespaces together.
const MAX_VALUES: usize = 100_000;

/// The policies of `text`, each for its whole namespace, or the hosts and paths of a single Ingress.
pub(crate) fn outline(text: &str) -> Vec<(Kind, Value)> {
    let words =
        text.split(|it: char| it.is_whitespace() || "{}[],:\"'".contains(it)).filter(|it| !it.is_empty());
    let pairs = words.clone().zip(words.skip(1));
    let values =
        |key: &'static str| pairs.clone().filter(move |it| it.0 == key).map(|it| it.1).take(MAX_VALUES);
    let has = |kind: Kind| values("kind").any(|it| it == kind.as_str());
    let is_list = pairs.clone().any(|(key, _)| key == "items");
    let name = pairs.clone().skip_while(|it| it.0 != "metadata").find(|it| it.0 == "name").map(|it| it.1);
    let mut namespaces: BTreeSet<_> = values("namespace").collect();
    if namespaces.is_empty() {
        namespaces.insert("default");
    }
    let metadata = |namespace: &&str| json!({ "name": name, "namespace": namespace });
    let mut objects = Vec::new();
    for kind in [Kind::AuthorizationPolicy, Kind::PeerAuthentication].into_iter().filter(|kind| has(*kind)) {
        objects.extend(namespaces.iter().map(|namespace| (kind, json!({ "metadata": metadata(namespace) }))));
    }
    if has(Kind::Ingress) && !is_list {
        let mut rules = vec![(None, BTreeSet::new())];
        for (key, value) in pairs.clone().filter(|it| ["host", "path"].contains(&it.0)).take(MAX_VALUES) {
            match rules.last_mut() {
                Some((_, paths)) if key == "path" => _ = paths.insert(value),
                _ => rules.push((Some(value), BTreeSet::new())),
            }
        }
        // An alias can stand for any paths.
        let has_aliases = pairs.clone().any(|(_, word)| word.starts_with('*') && !word.starts_with("*."));
        let closes_hosts =
            has_aliases || rules.iter().map(|(_, paths)| paths.len()).sum::<usize>() > MAX_PATHS;
        rules.retain(|(host, paths)| !paths.is_empty() || closes_hosts && host.is_some());
        let rule = |(host, paths): &(Option<&str>, BTreeSet<&str>)| {
            if closes_hosts {
                return json!({ "host": host });
            }
            let paths = paths.iter().map(|path| json!({ "path": path, "pathType": "Prefix" }));
            json!({ "host": host, "http": { "paths": paths.collect::<Vec<_>>() } })
        };
        let rules: Vec<_> = rules.iter().take(MAX_HOSTS).map(rule).collect();
        let spec = json!({ "ingressClassName": values("ingressClassName").next(), "rules": rules });
        let mut object = json!({ "metadata": namespaces.first().map(metadata), "spec": spec });
        if closes_hosts {
            object["metadata"]["annotations"] = json!({ CLOSES_NAMESPACE: "true" });
        }
        objects.extend((!rules.is_empty()).then_some((Kind::Ingress, object)));
    }
    objects
}
