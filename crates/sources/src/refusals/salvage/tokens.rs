//! The keys and values of a damaged text, as one sequence. A wrong indentation, dash or bracket
//! moves a field in the tree, but not in this sequence.

use portcullis_store::near_misses::words::nearest;
use serde_json::{Map, Value};

use crate::refusals::lenient::{self, Node};

/// Limits for a text with its aliases expanded.
const MAX_TOKENS: usize = 1_000_000;
const MAX_BYTES: usize = 16 << 20;
const MAX_DEPTH: usize = 32;

/// The keys that are read, and valid ones that could be taken for their misspellings.
const KEYS: &str = "action addresses allowedListeners allowedRoutes annotations apiVersion \
                    backend backendRef backendRefs creationTimestamp defaultBackend externalAuth \
                    filters from frontend gatewayClassName group headers host hostname hostnames \
                    hosts http ingressClassName items kind kinds labels listeners matchLabels \
                    matches metadata method mode name namespace namespaces parentRef parentRefs \
                    path pathType paths port protocol queryParams rules secretName sectionName \
                    selector service spec status targetRef targetRefs tls type value values";

/// An entry of a mapping or an item of a list. The deeper tokens after it are its content.
#[derive(Clone, Copy)]
pub(super) struct Token<'a> {
    pub depth: usize,
    /// `None` for an item. Misspellings are corrected.
    pub key: Option<&'a str>,
    pub text: Option<&'a str>,
    /// Its key is that of a label or an annotation, not of a field.
    pub is_data: bool,
}

impl Token<'_> {
    pub fn is(&self, key: &str) -> bool {
        !self.is_data && self.key == Some(key)
    }

    pub fn is_any(&self, keys: &[&str]) -> bool {
        keys.iter().any(|key| self.is(key))
    }
}

/// A node that [`flatten`] has yet to visit.
struct Pending<'a> {
    node: usize,
    /// The key as it is written.
    key: Option<&'a str>,
    parent_key: Option<&'a str>,
    depth: usize,
}

impl Pending<'_> {
    fn item(node: usize, depth: usize) -> Self {
        Self {
            node,
            key: None,
            parent_key: None,
            depth,
        }
    }
}

/// Lists the nodes in the order of the text, with aliases expanded. `None` beyond the limits.
pub(super) fn flatten<'a>(nodes: &'a [Node<'a>]) -> Option<Vec<Token<'a>>> {
    let text_of = |node: usize| {
        if let Some(Node::Text(text)) = nodes.get(node) {
            Some(&**text)
        } else {
            None
        }
    };
    let keys: Vec<_> = KEYS.split_whitespace().collect();
    let mut tokens = Vec::new();
    let mut bytes = 0;

    // This is a stack, so children are pushed in reverse.
    let mut pending: Vec<_> = lenient::roots(nodes)
        .into_iter()
        .rev()
        .map(|root| Pending::item(root, 0))
        .collect();
    while let Some(next) = pending.pop() {
        let Pending { node, depth, .. } = next;
        let is_data = matches!(
            next.parent_key,
            Some("annotations" | "labels" | "matchLabels")
        );
        // Misspelled field names are corrected. The keys of labels and annotations are free text.
        let key = match next.key {
            Some(key) if !is_data && !keys.contains(&key) => {
                Some(nearest(key, keys.iter().copied()).unwrap_or(key))
            }
            key => key,
        };
        let text = text_of(node);

        bytes += key.map_or(0, str::len) + text.map_or(0, str::len);
        if tokens.len() + pending.len() > MAX_TOKENS || bytes > MAX_BYTES || depth > MAX_DEPTH {
            return None;
        }
        if depth > 0 {
            tokens.push(Token {
                depth,
                key,
                text,
                is_data,
            });
        }

        match nodes.get(node) {
            Some(Node::List(items)) => pending.extend(
                items
                    .iter()
                    .rev()
                    .map(|item| Pending::item(*item, depth + 1)),
            ),
            Some(Node::Map(children)) => {
                for [name, value] in children.as_chunks().0.iter().rev() {
                    pending.push(Pending {
                        node: *value,
                        key: Some(text_of(*name).unwrap_or_default()),
                        parent_key: key,
                        depth: depth + 1,
                    });
                }
            }
            _ => {}
        }
    }
    Some(tokens)
}

/// The position of the least deep token with `key`.
pub(super) fn position(tokens: &[Token<'_>], key: &str) -> Option<usize> {
    let found = tokens.iter().enumerate().filter(|(_, token)| token.is(key));
    found.min_by_key(|(_, token)| token.depth).map(|(at, _)| at)
}

/// The token at [`position`] with its content; empty if there is none.
pub(super) fn field<'t, 'a>(tokens: &'t [Token<'a>], key: &str) -> &'t [Token<'a>] {
    position(tokens, key)
        .and_then(|at| tokens.get(at..))
        .map_or(&[], with_content)
}

pub(super) fn text<'a>(tokens: &[Token<'a>], key: &str) -> Option<&'a str> {
    tokens.get(position(tokens, key)?)?.text
}

/// The first token with its content.
pub(super) fn with_content<'t, 'a>(tokens: &'t [Token<'a>]) -> &'t [Token<'a>] {
    let Some((first, rest)) = tokens.split_first() else {
        return &[];
    };
    let length = 1 + rest
        .iter()
        .take_while(|token| token.depth > first.depth)
        .count();
    tokens.get(..length).unwrap_or_default()
}

/// Splits the tokens after the first into the items of that list. An item also starts where the key
/// `single` is repeated, because its dash is missing.
pub(super) fn items<'t, 'a>(list: &'t [Token<'a>], single: &str) -> Vec<&'t [Token<'a>]> {
    let Some((first, tokens)) = list.split_first() else {
        return Vec::new();
    };

    let mut starts = Vec::new();
    let mut has_single = false;
    let length = with_content(list).len() - 1;
    for (at, token) in tokens.iter().enumerate() {
        let is_item = token.key.is_none() && token.depth == first.depth + 1 && at < length;
        if at == 0 || is_item || has_single && token.is(single) {
            starts.push(at);
            has_single = false;
        }
        has_single |= token.is(single);
    }
    split_at_all(tokens, &starts)
}

pub(super) fn split_at_all<'t, 'a>(
    tokens: &'t [Token<'a>],
    starts: &[usize],
) -> Vec<&'t [Token<'a>]> {
    let ends = starts.iter().skip(1).copied().chain([tokens.len()]);
    starts
        .iter()
        .zip(ends)
        .filter_map(|(start, end)| tokens.get(*start..end))
        .collect()
}

/// The value of the first token. Only ports are numbers.
pub(super) fn value(tokens: &[Token<'_>]) -> Value {
    let Some((first, mut rest)) = with_content(tokens).split_first() else {
        return Value::Null;
    };
    if let Some(text) = first.text {
        return match text.parse::<u16>() {
            Ok(port) if first.is("port") => port.into(),
            _ => text.into(),
        };
    }

    let mut items = Vec::new();
    let mut entries = Map::new();
    while let Some(child) = rest.first() {
        match child.key {
            Some(key) => _ = entries.insert(key.into(), value(rest)),
            None => items.push(value(rest)),
        }
        rest = rest.get(with_content(rest).len()..).unwrap_or_default();
    }

    match (items.is_empty(), entries.is_empty()) {
        (true, true) => Value::Null,
        (true, false) => entries.into(),
        (false, _) => items.into(),
    }
}
