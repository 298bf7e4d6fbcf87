//! What the Ingress or the policies of a refused text cover. It takes the keys in their order and
//! ignores the structure, which may be damaged, so it can only be used to close.

use std::collections::{BTreeSet, HashSet};
use std::mem::replace;

use portcullis_store::annotations::CLOSES_NAMESPACE;
use portcullis_store::budget::UNKNOWN_HOST;
use portcullis_store::objects::Kind;
use serde_json::{Value, json};

use super::lenient::Node;
use super::stand_in::MAX_PATHS;

const MAX_NAMESPACES: usize = 100_000;

/// The paths of consecutive entries with the same host.
type Rule<'a> = (Option<&'a str>, BTreeSet<&'a str>);

/// A text as a sequence of words.
pub(super) struct Outline<'a> {
    /// Each word with the next one. A missing quote or colon joins several in one scalar.
    pairs: Vec<(&'a str, &'a str)>,
    /// The age decides who owns a host.
    created: Option<&'a str>,
    /// An alias can stand for any paths.
    has_aliases: bool,
}

impl<'a> Outline<'a> {
    /// Flattens the nodes into words, with each host before its paths. It also notes whether there
    /// are aliases, with which the order of the words no longer tells the paths of a host.
    pub fn new(nodes: &'a [Node<'a>]) -> Self {
        let text = |node: usize| {
            if let Some(Node::Text(text)) = nodes.get(node) {
                &**text
            } else {
                ""
            }
        };

        let mut scalars = Vec::new();
        let mut has_aliases = false;
        let mut created = None;
        let mut moved = HashSet::new();
        for (position, node) in nodes.iter().enumerate() {
            match node {
                Node::Map(children) => {
                    let entries = children.as_chunks().0;
                    let named = |name| entries.iter().filter(move |[key, _]| text(*key) == name);
                    // A value that precedes its key can only be an alias. A missing key does not
                    // count: its position is beyond all nodes, so every value would precede it.
                    has_aliases |= entries
                        .iter()
                        .any(|[key, value]| *key < nodes.len() && value < key);
                    created = created.or(named("creationTimestamp")
                        .map(|[_, value]| text(*value))
                        .find(|time| !time.is_empty()));

                    // A host can follow its paths. With several, a dash is missing, and only the
                    // order tells.
                    if let (Some(host), 1) = (named("host").next(), named("host").count()) {
                        scalars.extend(host.map(text));
                        moved.extend(*host);
                    }
                }
                Node::List(items) => has_aliases |= items.iter().any(|item| *item < position),
                Node::Text(text) if !moved.remove(&position) => scalars.push(text),
                Node::Text(_) | Node::Null => {}
            }
        }

        let pairs = word_pairs(scalars);

        // An alias without its anchor is still a word. `*.` starts a wildcard host.
        has_aliases |= pairs
            .iter()
            .any(|(_, word)| word.starts_with('*') && !word.starts_with("*."));
        Self {
            pairs,
            created,
            has_aliases,
        }
    }

    /// The policies that the text mentions. Each applies to its whole namespace.
    pub fn policies(&self) -> Vec<(Kind, Value)> {
        let mut objects = Vec::new();
        for kind in [Kind::AuthorizationPolicy, Kind::PeerAuthentication]
            .into_iter()
            .filter(|kind| self.has(*kind))
        {
            objects.extend(
                self.metadata()
                    .map(|metadata| (kind, json!({ "metadata": metadata }))),
            );
        }
        objects
    }

    /// Builds the document of the stand-in, if the text is a single Ingress. If its paths are not
    /// known, the document has a placeholder rule, and the returned set has the hosts to close.
    pub fn ingress(&self) -> Option<(Value, BTreeSet<Option<&'a str>>)> {
        if !self.has(Kind::Ingress) {
            return None;
        }

        let mut hosts = BTreeSet::new();
        let mut rules = vec![(None, BTreeSet::new())];
        let mut host = None;
        let mut paths = 0;
        let mut class = None;
        for &(key, value) in &self.pairs {
            match key {
                // The text is a list of several objects.
                "items" => return None,
                "ingressClassName" => class = class.or(Some(value)),
                "host" => host = Some(value),
                "path" if paths <= MAX_PATHS => match rules.last_mut() {
                    Some((last, known)) if *last == host => {
                        paths += usize::from(known.insert(value))
                    }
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

        let mut metadata = self.metadata().next()?;
        metadata["creationTimestamp"] = self.created.into();
        let rules: Vec<_> = if self.has_aliases || paths > MAX_PATHS {
            // The paths are not known, so all paths of the namespace on these hosts are closed.
            metadata["annotations"] = json!({ CLOSES_NAMESPACE: "true" });
            if hosts.is_empty() {
                return None;
            }
            vec![json!({ "host": UNKNOWN_HOST })]
        } else {
            hosts.clear();
            rules
                .iter()
                .filter(|(_, paths)| !paths.is_empty())
                .map(rule_to_json)
                .collect()
        };
        if rules.is_empty() {
            return None;
        }

        let spec = json!({ "ingressClassName": class, "rules": rules });
        Some((json!({ "metadata": metadata, "spec": spec }), hosts))
    }

    fn values(&self, key: &str) -> impl Iterator<Item = &'a str> {
        self.pairs
            .iter()
            .filter(move |(word, _)| *word == key)
            .map(|(_, value)| *value)
    }

    fn has(&self, kind: Kind) -> bool {
        self.values("kind").any(|name| name == kind.as_str())
    }

    /// The name of the first object, with each namespace.
    fn metadata(&self) -> impl Iterator<Item = Value> {
        let name = self
            .pairs
            .iter()
            .skip_while(|(key, _)| *key != "metadata")
            .find(|(key, _)| *key == "name")
            .map(|(_, name)| *name);
        let mut namespaces: BTreeSet<_> = self.values("namespace").take(MAX_NAMESPACES).collect();
        if namespaces.is_empty() {
            namespaces.insert("default");
        }
        namespaces
            .into_iter()
            .map(move |namespace| json!({ "name": name, "namespace": namespace }))
    }
}

/// Splits the scalars into words, and pairs each word with the one before it.
fn word_pairs(scalars: Vec<&str>) -> Vec<(&str, &str)> {
    let is_separator = |char: char| char.is_whitespace() || "{}[],:\"'".contains(char);
    scalars
        .into_iter()
        .flat_map(|scalar| scalar.split(is_separator))
        .filter(|word| !word.is_empty())
        .scan("", |previous, word| Some((replace(previous, word), word)))
        .collect()
}

fn rule_to_json((host, paths): &Rule<'_>) -> Value {
    let paths: Vec<_> = paths
        .iter()
        .map(|path| json!({ "path": path, "pathType": "Prefix" }))
        .collect();
    json!({ "host": host, "http": { "paths": paths } })
}
