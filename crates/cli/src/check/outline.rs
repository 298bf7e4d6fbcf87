//! The structure of a YAML or JSON document with byte ranges, and the lookup of field paths in it.

use std::borrow::Cow;
use std::collections::HashMap;
use std::ops::Range;
use std::rc::Rc;

use portcullis_base::diagnostics::Short;
use serde_saphyr::granit_parser::{Event, Options, Parser, Span, StrInput, StructureStyle};

use super::secrets;

/// The structure of one document. All ranges are offsets in its file.
pub struct DocumentOutline {
    pub root: OutlineNode,
    /// Fields and values that may hold a credential.
    pub sensitive: Vec<Range<usize>>,
    pub has_aliases: bool,
}

/// A value with its key, if it has one.
#[derive(Clone)]
pub struct OutlineNode {
    pub range: Range<usize>,
    /// The items or fields of a collection. An alias shares them with its anchor.
    children: Option<Rc<Children>>,
}

enum Children {
    Items(Vec<OutlineNode>),
    /// Keys are spelled as in field paths: escaped and shortened. `None` stands for several keys
    /// with the same short form.
    Fields(HashMap<String, Option<OutlineNode>>),
}

/// An upper bound, in bytes, on the length of a shortened key in a path.
const MAX_STEP: usize = 1024;

impl DocumentOutline {
    /// Parses a document that starts at `offset` of its file. The manifest parser must have
    /// accepted it, because only that limits nesting, alias expansion and the number of repairs.
    pub fn parse(text: &str, offset: usize) -> Option<Self> {
        let mut text = Cow::Borrowed(text);
        loop {
            let failure = match OutlineBuilder::new(&text, offset).build() {
                Ok(outline) => return Some(outline),
                Err(failure) => failure,
            };

            // kubectl accepts a comment directly after a quote or a bracket. Spaces in its place
            // keep all offsets.
            let start = failure.offset?;
            let comment = text.get(start..)?.split(['\n', '\r']).next()?;
            if !comment.starts_with('#') {
                return None;
            }
            let spaces = " ".repeat(comment.len());
            text.to_mut()
                .replace_range(start..start + spaces.len(), &spaces);
        }
    }
}

impl OutlineNode {
    pub fn leaf(range: Range<usize>) -> Self {
        Self {
            range,
            children: None,
        }
    }

    pub fn field(&self, key: &str) -> Option<&Self> {
        match self.children.as_deref()? {
            Children::Fields(fields) => fields.get(key)?.as_ref(),
            Children::Items(_) => None,
        }
    }

    pub fn item(&self, index: usize) -> Option<&Self> {
        match self.children.as_deref()? {
            Children::Items(items) => items.get(index),
            Children::Fields(_) => None,
        }
    }

    /// Follows a path such as `spec.rules[0].host` as far as it exists. Returns the last node and
    /// the rest of the path.
    pub fn follow<'p>(&self, path: &'p str) -> (&Self, &'p str) {
        first_steps(path)
            .filter_map(|(step, rest)| {
                let child = self.field(step).or_else(|| self.item(step.parse().ok()?))?;
                Some(child.follow(rest))
            })
            .min_by_key(|(_, rest)| rest.len())
            .unwrap_or((self, path))
    }
}

/// Returns each way to split the first key or index off `path`. There can be several, because keys
/// such as `tls.crt` contain separators.
fn first_steps(path: &str) -> impl Iterator<Item = (&str, &str)> {
    let separators = path
        .bytes()
        .take(MAX_STEP)
        .enumerate()
        .filter(|(_, byte)| matches!(byte, b'.' | b'['))
        .map(|(offset, _)| offset);
    separators
        .chain([path.len()])
        .filter(|end| *end > 0)
        .filter_map(move |end| {
            let (step, rest) = path.split_at_checked(end)?;
            let key = [("[\"", "\"]"), ("[", "]"), (".", "")]
                .into_iter()
                .find_map(|(open, close)| step.strip_prefix(open)?.strip_suffix(close));
            Some((key.unwrap_or(step), rest))
        })
}

struct ParseFailure {
    offset: Option<usize>,
}

struct OutlineBuilder<'a> {
    text: &'a str,
    offset: usize,
    events: Parser<'a, StrInput<'a>>,
    anchors: HashMap<usize, OutlineNode>,
    sensitive: Vec<Range<usize>>,
    has_aliases: bool,
}

impl<'a> OutlineBuilder<'a> {
    fn new(text: &'a str, offset: usize) -> Self {
        let mut options = Options::default();
        options.set_emit_comments(false);
        Self {
            text,
            offset,
            events: Parser::new_from_str_with_options(text, options),
            anchors: HashMap::new(),
            sensitive: Vec::new(),
            has_aliases: false,
        }
    }

    fn build(mut self) -> Result<DocumentOutline, ParseFailure> {
        let (event, range) = self.next_event()?;
        Ok(DocumentOutline {
            root: self.node(&event, range)?,
            sensitive: self.sensitive,
            has_aliases: self.has_aliases,
        })
    }

    fn next_event(&mut self) -> Result<(Event<'a>, Range<usize>), ParseFailure> {
        loop {
            match self.events.next() {
                Some(Ok((Event::StreamStart { .. } | Event::DocumentStart { .. }, _))) => {}
                Some(Ok((event, span))) => return Ok((event, self.range_of(&span))),
                Some(Err(error)) => {
                    return Err(ParseFailure {
                        offset: error.marker().byte_offset(),
                    });
                }
                None => return Err(ParseFailure { offset: None }),
            }
        }
    }

    /// Returns the span's range without trailing whitespace, which would extend a block scalar into
    /// the next field's line.
    fn range_of(&self, span: &Span) -> Range<usize> {
        let start = self.offset + span.start.byte_offset().unwrap_or(0);
        start..start + span.slice(self.text).unwrap_or_default().trim_end().len()
    }

    /// Reads the value that starts with `event`.
    fn node(
        &mut self,
        event: &Event<'a>,
        range: Range<usize>,
    ) -> Result<OutlineNode, ParseFailure> {
        let (anchor, node) = match event {
            Event::Scalar {
                value,
                anchor_id: anchor,
                ..
            } => {
                if secrets::is_sensitive_text(value) {
                    self.sensitive.push(range.clone());
                }
                (anchor, OutlineNode::leaf(range))
            }
            Event::SequenceStart {
                style,
                anchor_id: anchor,
                ..
            } => (anchor, self.sequence(*style, range)?),
            Event::MappingStart {
                style,
                anchor_id: anchor,
                ..
            } => (anchor, self.mapping(*style, range)?),
            Event::Alias {
                anchor_id: anchor, ..
            } => {
                self.has_aliases = true;
                let children = self
                    .anchors
                    .get(anchor)
                    .and_then(|node| node.children.clone());
                return Ok(OutlineNode { range, children });
            }
            // No other event can start a value.
            _ => return Err(ParseFailure { offset: None }),
        };

        // The parser numbers anchors from 1, and reports 0 for a value without one.
        if *anchor > 0 {
            self.anchors.insert(*anchor, node.clone());
        }
        Ok(node)
    }

    /// Reads the next key or item of a collection, and extends the collection's range to it.
    fn next_child(
        &mut self,
        style: StructureStyle,
        collection: &mut Range<usize>,
    ) -> Result<Option<(Event<'a>, OutlineNode)>, ParseFailure> {
        let (event, range) = self.next_event()?;
        if matches!(event, Event::SequenceEnd { .. } | Event::MappingEnd { .. }) {
            // Only a flow collection has a closing bracket. The parser reports the end of a block
            // collection where the next one starts.
            if style == StructureStyle::Flow {
                extend(collection, &range);
            }
            return Ok(None);
        }

        let node = self.node(&event, range)?;
        extend(collection, &node.range);
        Ok(Some((event, node)))
    }

    fn sequence(
        &mut self,
        style: StructureStyle,
        mut range: Range<usize>,
    ) -> Result<OutlineNode, ParseFailure> {
        let mut items = Vec::new();
        while let Some((_, item)) = self.next_child(style, &mut range)? {
            items.push(item);
        }
        Ok(OutlineNode {
            range,
            children: Some(Rc::new(Children::Items(items))),
        })
    }

    /// Reads a mapping up to its end, applies merge keys, and records the fields that may hold a
    /// credential.
    fn mapping(
        &mut self,
        style: StructureStyle,
        mut range: Range<usize>,
    ) -> Result<OutlineNode, ParseFailure> {
        let mut fields = HashMap::new();
        while let Some((event, key)) = self.next_child(style, &mut range)?
            && let Some((_, value)) = self.next_child(style, &mut range)?
        {
            let mut field = OutlineNode {
                range: key.range,
                children: value.children,
            };
            extend(&mut field.range, &value.range);

            // An alias can stand for any key, including a sensitive one.
            let Event::Scalar { value: name, .. } = event else {
                self.sensitive.push(field.range);
                continue;
            };
            if secrets::is_sensitive_key(&name) {
                self.sensitive.push(field.range.clone());
            }

            if name == "<<" {
                merge(&mut fields, &field);
            } else {
                // Field paths shorten long keys. Two keys with the same short form cannot be
                // distinguished, so neither is located.
                let name = Short(&name).to_string();
                let is_ambiguous = name.ends_with('…') && fields.contains_key(&name);
                fields.insert(name, (!is_ambiguous).then_some(field));
            }
        }
        Ok(OutlineNode {
            range,
            children: Some(Rc::new(Children::Fields(fields))),
        })
    }
}

/// Extends `range` to cover `part`, unless that is empty: an omitted value has an empty range,
/// which can be in a later line.
fn extend(range: &mut Range<usize>, part: &Range<usize>) {
    if !part.is_empty() {
        *range = range.start.min(part.start)..range.end.max(part.end);
    }
}

/// Applies a merge key. A mapping's own fields take precedence, and earlier sources override later
/// ones.
fn merge(fields: &mut HashMap<String, Option<OutlineNode>>, source: &OutlineNode) {
    match source.children.as_deref() {
        Some(Children::Fields(inherited)) => {
            for (name, field) in inherited {
                fields.entry(name.clone()).or_insert_with(|| field.clone());
            }
        }
        Some(Children::Items(sources)) => {
            for source in sources {
                merge(fields, source);
            }
        }
        None => {}
    }
}
