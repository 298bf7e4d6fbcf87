//! What a refused text covers. It is read without expanding aliases: an alias is one more reference
//! to its node.

use std::cell::Cell;
use std::collections::HashSet;

use portcullis_store::annotations::{CLOSES_NAMESPACE, OWN_PREFIX};
use portcullis_store::objects::{Kind, is_harmless_filter_type};
use serde_json::{Map, Value, json};

use super::lenient::Node;
use super::stand_in::{self, MAX_ANNOTATIONS};

/// Work units for a copied value, besides one for each byte.
const VALUE_COST: usize = 32;
/// Work units for each byte of the text. Without aliases, no document needs more.
const ALLOWANCE: usize = 12;

/// The nodes of a text, with a limit on the work of reading them.
pub(super) struct Graph<'a> {
    /// The root is the first. There can be cycles.
    nodes: &'a [Node<'a>],
    /// `None` once it is used up. Later results are incomplete.
    allowance: Cell<Option<usize>>,
}

/// The routes of a document or a `List`, without their rules. Each closes the paths of its
/// namespace on its hostnames.
pub(super) fn routes(graph: &Graph<'_>) -> Vec<(Kind, Value)> {
    let mut routes = Vec::new();
    let mut pending = vec![(0, None)];
    let mut seen = HashSet::new();
    while let Some((node, implied)) = pending.pop() {
        let Some(name) = graph.text_at(node, "kind").or(implied) else {
            continue;
        };
        if !seen.insert(node) {
            continue;
        }

        if let Some(item_kind) = name.strip_suffix("List") {
            for item in graph.items_at(node, "items").into_iter().rev() {
                pending.push((item, Some(item_kind)));
            }
        }
        let Some(kind) = Kind::routes().find(|kind| kind.as_str() == name) else {
            continue;
        };

        // A route only counts if the allowance has lasted: without its namespace or its hostnames,
        // it would close something else.
        let has_known_version = graph
            .text_at(node, "apiVersion")
            .is_none_or(|version| kind.api_versions().contains(&version));
        if has_known_version
            && let Some(route) = graph.route(node)
            && graph.spend(VALUE_COST)
        {
            routes.push((kind, route));
        }
    }
    routes
}

/// The annotations of a single object. Those of an Ingress can restrict other objects of its hosts.
pub(super) fn annotations(graph: &Graph<'_>) -> Map<String, Value> {
    graph
        .get(0, "metadata")
        .map(|metadata| graph.annotations(metadata, ""))
        .unwrap_or_default()
}

impl<'a> Graph<'a> {
    pub fn new(nodes: &'a [Node<'a>], text: &str) -> Self {
        Self {
            nodes,
            allowance: Cell::new(Some(ALLOWANCE * text.len() + (1 << 20))),
        }
    }

    /// Builds the document of a route's stand-in: its parents, its hostnames and whether it has a
    /// guard, but no paths.
    fn route(&self, node: usize) -> Option<Value> {
        let about = self.get(node, "metadata")?;
        let spec = self.get(node, "spec")?;

        let mut annotations = self.annotations(about, OWN_PREFIX);
        annotations.insert(CLOSES_NAMESPACE.into(), "true".into());
        let mut metadata = self.fields(about, &["name", "namespace", "creationTimestamp"]);
        metadata.insert("annotations".into(), annotations.into());

        let mut seen = HashSet::new();
        let parents = self
            .items_at(spec, "parentRefs")
            .into_iter()
            .filter(|node| seen.insert(*node));
        let parents: Vec<_> = parents.map_while(|node| self.parent_ref(node)).collect();
        let hostnames: Value = self
            .items_at(spec, "hostnames")
            .into_iter()
            .map(|name| self.copy(name))
            .collect();

        let has_guard = self
            .items_at(spec, "rules")
            .into_iter()
            .any(|rule| self.has_guard(rule));
        let rules = has_guard.then(|| json!([{ "filters": [stand_in::auth_filter(None)] }]));

        let spec = json!({ "parentRefs": parents, "hostnames": hostnames, "rules": rules });
        Some(json!({ "metadata": metadata, "spec": spec }))
    }

    /// Whether a rule or one of its backends has a filter that may restrict access.
    fn has_guard(&self, rule: usize) -> bool {
        let owners = [rule].into_iter().chain(self.items_at(rule, "backendRefs"));
        let mut filters = owners.flat_map(|owner| self.items_at(owner, "filters"));
        filters.any(|filter| {
            !self
                .text_at(filter, "type")
                .is_some_and(is_harmless_filter_type)
                || self.get(filter, "externalAuth").is_some()
        })
    }

    fn parent_ref(&self, node: usize) -> Option<Map<String, Value>> {
        let mut parent = self.fields(node, &["group", "kind", "namespace", "name", "sectionName"]);
        if let Some(Ok(port)) = self.text_at(node, "port").map(str::parse::<u16>) {
            parent.insert("port".into(), port.into());
        }
        self.spend(8 * VALUE_COST).then_some(parent)
    }

    /// Leaves room for [`CLOSES_NAMESPACE`].
    fn annotations(&self, metadata: usize, prefix: &str) -> Map<String, Value> {
        let written = self
            .get(metadata, "annotations")
            .map(|map| self.entries(map))
            .unwrap_or_default();
        let selected = written
            .into_iter()
            .filter(|(key, _)| key.starts_with(prefix));
        let mut annotations = Map::new();
        for (key, value) in selected.take(MAX_ANNOTATIONS - 1) {
            if self.spend(key.len()) {
                annotations.entry(key).or_insert_with(|| self.copy(value));
            }
        }
        annotations
    }

    /// Takes `units` from the allowance. Returns `false` once that is used up.
    fn spend(&self, units: usize) -> bool {
        self.allowance.set(
            self.allowance
                .get()
                .and_then(|left| left.checked_sub(units)),
        );
        self.allowance.get().is_some()
    }

    /// The entries of the mapping itself, then those that it merges (`<<`).
    fn entries(&self, map: usize) -> Vec<(&str, usize)> {
        let mut entries = Vec::new();
        let mut pending = vec![map];
        let mut seen = HashSet::new();
        while let Some(node) = pending.pop() {
            let Some(Node::Map(children)) = self.nodes.get(node) else {
                continue;
            };
            if !seen.insert(node) {
                continue;
            }
            if !self.spend(children.len() / 2) {
                break;
            }

            for [key, value] in children.as_chunks().0 {
                match self.text(*key) {
                    Some("<<") => pending.extend(self.items(*value).into_iter().rev()),
                    Some(key) => entries.push((key, *value)),
                    None => {}
                }
            }
        }
        entries
    }

    /// A single value counts as a list.
    fn items(&self, node: usize) -> Vec<usize> {
        match self.nodes.get(node) {
            Some(Node::List(items)) if self.spend(items.len()) => items.clone(),
            Some(Node::Text(_) | Node::Map(_)) => vec![node],
            _ => Vec::new(),
        }
    }

    fn text(&self, node: usize) -> Option<&str> {
        let Node::Text(text) = self.nodes.get(node)? else {
            return None;
        };
        Some(text)
    }

    fn get(&self, map: usize, key: &str) -> Option<usize> {
        self.entries(map)
            .into_iter()
            .find(|(name, _)| *name == key)
            .map(|(_, value)| value)
    }

    fn text_at(&self, map: usize, key: &str) -> Option<&str> {
        self.text(self.get(map, key)?)
    }

    fn items_at(&self, map: usize, key: &str) -> Vec<usize> {
        self.get(map, key)
            .map(|list| self.items(list))
            .unwrap_or_default()
    }

    /// Null unless it is a text.
    fn copy(&self, node: usize) -> Value {
        match self.text(node) {
            Some(text) if self.spend(VALUE_COST + text.len()) => text.into(),
            _ => Value::Null,
        }
    }

    fn fields(&self, map: usize, keys: &[&str]) -> Map<String, Value> {
        keys.iter()
            .filter_map(|key| Some(((*key).into(), self.copy(self.get(map, key)?))))
            .collect()
    }
}
