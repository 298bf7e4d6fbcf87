//! Reads the structure of a text that the parser rejects or died of, from its indentation and brackets. It accepts any
//! text, in one pass and without recursion. Scalars of several lines are not exact, so it can only be used to close.

use std::borrow::Cow;
use std::collections::HashMap;

use super::Node;

/// Deeper collections are merged into their parent.
const MAX_DEPTH: usize = 16;
/// The value of a key until it is read. No node has this position.
const MISSING: usize = usize::MAX;
const BLANKS: [char; 2] = [' ', '\t'];
const BREAKS: [char; 2] = ['\n', '\r'];
const FLOW_INDICATORS: [char; 5] = [',', '[', ']', '{', '}'];

pub(super) fn nodes(text: &str) -> Vec<Node<'_>> {
    let rest = text.strip_prefix("---").unwrap_or(text);
    let mut reader = Reader { rest, line: text.len(), ..Reader::default() };
    while let Some(first) = reader.rest.chars().next() {
        reader.token(first);
    }
    reader.nodes
}

#[derive(Default)]
struct Reader<'a> {
    rest: &'a str,
    /// The length of `rest` at the start of the line.
    line: usize,
    nodes: Vec<Node<'a>>,
    /// Collections with their indentation; `None` for those in brackets.
    open: Vec<(usize, Option<usize>)>,
    /// Open brackets beyond [`MAX_DEPTH`].
    too_deep: usize,
    anchors: HashMap<&'a str, usize>,
    /// For the next node.
    anchor: Option<&'a str>,
}

impl<'a> Reader<'a> {
    /// Consumes at least `first`.
    fn token(&mut self, first: char) {
        let column = self.line - self.rest.len();
        match first {
            ' ' | '\t' | ',' => _ = self.take(1),
            '\n' | '\r' => {
                self.take(1);
                self.line = self.rest.len();
            }
            '#' => _ = self.take_until(|it| BREAKS.contains(&it)),
            '[' | '{' => {
                self.take(1);
                let node = if first == '[' { Node::List(Vec::new()) } else { Node::Map(Vec::new()) };
                self.too_deep += usize::from(!self.begin(node, None));
            }
            ']' | '}' => {
                self.take(1);
                match self.too_deep.checked_sub(1) {
                    Some(fewer) => self.too_deep = fewer,
                    None => _ = self.open.pop_if(|(_, indent)| indent.is_none()),
                }
            }
            '-' if !self.is_in_flow() && self.is_boundary(1) => {
                self.take(1);
                self.continue_block(Node::List(Vec::new()), column);
            }
            '!' => _ = self.word(),
            '&' => self.anchor = self.word().get(1..),
            '*' => {
                let alias = self.word();
                match alias.get(1..).and_then(|name| self.anchors.get(name)) {
                    Some(&node) => self.attach(node),
                    None => _ = self.add(Node::Text(alias.into())),
                }
            }
            '|' | '>' if !self.is_in_flow() => {
                let lines = self.take_continuation();
                self.add(Node::Text(lines.trim().into()));
            }
            '"' | '\'' => {
                let text = self.quoted(first);
                if let Some(text) = self.unless_key(text, column) {
                    self.add(Node::Text(text));
                }
            }
            _ => {
                let text = self.plain();
                if let Some(text) = self.unless_key(text.into(), column) {
                    self.add(Node::plain(text));
                    if !self.is_in_flow() {
                        self.take_continuation();
                    }
                }
            }
        }
    }

    /// Adds `text` as a key if a colon follows, and returns it otherwise.
    fn unless_key(&mut self, text: Cow<'a, str>, column: usize) -> Option<Cow<'a, str>> {
        let Some(rest) = self.rest.trim_start_matches(BLANKS).strip_prefix(':') else { return Some(text) };
        self.rest = rest;
        if !self.is_in_flow() {
            self.continue_block(Node::Map(Vec::new()), column);
        }
        let key = self.nodes.len();
        if let Some(Node::Map(children)) = self.parent() {
            children.extend([key, MISSING]);
            self.nodes.push(Node::Text(text));
        }
        None
    }

    /// Returns to the collection of this type at `column`, or begins `empty`.
    fn continue_block(&mut self, empty: Node<'a>, column: usize) {
        let is_list = matches!(empty, Node::List(_));
        while let Some(&(_, Some(indent))) = self.open.last().filter(|(_, indent)| *indent >= Some(column)) {
            match (indent == column, matches!(self.parent(), Some(Node::List(_))), is_list) {
                (true, true, true) | (true, false, false) => return,
                // A list may have the indentation of its key.
                (true, false, true) => break,
                _ => _ = self.open.pop(),
            }
        }
        self.begin(empty, Some(column));
    }

    fn begin(&mut self, collection: Node<'a>, indent: Option<usize>) -> bool {
        let has_room = self.open.len() < MAX_DEPTH;
        if has_room {
            let position = self.add(collection);
            self.open.push((position, indent));
        }
        has_room
    }

    fn add(&mut self, node: Node<'a>) -> usize {
        let position = self.nodes.len();
        self.nodes.push(node);
        self.anchors.extend(self.anchor.take().map(|name| (name, position)));
        self.attach(position);
        position
    }

    fn attach(&mut self, node: usize) {
        match self.parent() {
            Some(Node::List(items)) => items.push(node),
            Some(Node::Map(children)) => {
                if let Some(value @ &mut MISSING) = children.last_mut() {
                    *value = node;
                }
            }
            _ => {}
        }
    }

    fn parent(&mut self) -> Option<&mut Node<'a>> {
        self.nodes.get_mut(self.open.last()?.0)
    }

    fn is_in_flow(&self) -> bool {
        self.too_deep > 0 || matches!(self.open.last(), Some((_, None)))
    }

    /// Whether an indicator that ends at this offset stands alone.
    fn is_boundary(&self, offset: usize) -> bool {
        let next = self.rest.get(offset..).and_then(|rest| rest.chars().next());
        next.is_none_or(|it| it.is_ascii_whitespace() || self.is_in_flow() && FLOW_INDICATORS.contains(&it))
    }

    fn take(&mut self, length: usize) -> &'a str {
        let taken;
        (taken, self.rest) = self.rest.split_at_checked(length).unwrap_or((self.rest, ""));
        taken
    }

    fn take_until(&mut self, is_end: impl FnMut(char) -> bool) -> &'a str {
        self.take(self.rest.find(is_end).unwrap_or(usize::MAX))
    }

    /// Skips the rest of the line. Returns the following lines that are indented more than their collection.
    fn take_continuation(&mut self) -> &'a str {
        self.take_until(|it| BREAKS.contains(&it));
        let indent = self.open.last().and_then(|(_, indent)| *indent);
        let continues = |line: &&str| line.find(|it| it != ' ').is_none_or(|column| Some(column) > indent);
        let length: usize = self.rest.split(BREAKS).take_while(continues).map(|line| line.len() + 1).sum();
        self.take(length.saturating_sub(1))
    }

    fn word(&mut self) -> &'a str {
        self.take_until(|it| it.is_ascii_whitespace() || FLOW_INDICATORS.contains(&it))
    }

    fn plain(&mut self) -> &'a str {
        let is_end = |&(at, it): &(usize, char)| match it {
            ':' => self.is_boundary(at + 1),
            '#' => self.rest.get(..at).is_some_and(|before| before.ends_with(BLANKS)),
            _ => BREAKS.contains(&it) || self.is_in_flow() && FLOW_INDICATORS.contains(&it),
        };
        let end = self.rest.char_indices().find(is_end).map_or(usize::MAX, |(at, _)| at);
        self.take(end).trim_end_matches(BLANKS)
    }

    /// Only the escapes that stand for themselves are exact, such as `\/`.
    fn quoted(&mut self, quote: char) -> Cow<'a, str> {
        self.take(1);
        let mut text = Cow::Borrowed("");
        loop {
            text += self.take_until(|it| it == quote || it == '\\' && quote == '"');
            let is_escape = self.rest.starts_with('\\') || self.rest.starts_with("''");
            self.take(1);
            match self.rest.chars().next().filter(|_| is_escape) {
                Some(escaped) => text += self.take(escaped.len_utf8()),
                None => return text,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::{Value, json};

    use super::*;

    fn value(nodes: &[Node<'_>], position: usize) -> Value {
        let of = |position: &usize| value(nodes, *position);
        match nodes.get(position) {
            None | Some(Node::Null) => Value::Null,
            Some(Node::Text(text)) => json!(text),
            Some(Node::List(items)) => items.iter().map(of).collect(),
            Some(Node::Map(children)) => {
                children.chunks(2).map(|it| (of(&it[0]).as_str().unwrap().to_owned(), of(&it[1]))).collect()
            }
        }
    }

    fn documents() -> impl Strategy<Value = Value> {
        const TEXT: &str = "[-a-cé:#*&'\"\\\\/,\\[{|]([-a-c :#'\\]}]{0,6}[a:])?";
        let entries = |values| prop::collection::btree_map(TEXT, values, 0..4).prop_map(|it| json!(it));
        let values = TEXT.prop_map(Value::from).prop_recursive(4, 30, 4, move |inner| {
            prop_oneof![prop::collection::vec(inner.clone(), 0..4).prop_map(Value::from), entries(inner)]
        });
        entries(values.boxed())
    }

    #[test]
    fn comments_and_scalars_of_several_lines_do_not_disturb_the_structure() {
        let text = "--- # note: [\r\na: | # {\r\n  b: \"\r\n\r\n  - [\r\nc: it's\r\n  \"long\r\nd: !!seq &d\r\n\
                    # e: f\r\n- *.test # g\r\nh: *d\r\n";
        let read = value(&nodes(text), 0);
        assert_eq!(read, json!({ "a": "b: \"\r\n\r\n  - [", "c": "it's", "d": ["*.test"], "h": ["*.test"] }));
    }

    proptest! {
        #[test]
        fn reads_what_serializers_write(document in documents()) {
            let yaml = serde_saphyr::to_string(&document).unwrap();
            for text in [yaml, document.to_string(), format!("{document:#}")] {
                prop_assert_eq!(&value(&nodes(&text), 0), &document, "{}", text);
            }
        }

        #[test]
        fn ends_on_any_text(text in "[-\\[\\]{}:,&*!|>'\"\\\\aé \n\r\t\x0c#?]{0,200}") {
            prop_assert!(nodes(&text).len() <= 2 * text.len());
        }
    }
}
