//! Decoding of [`Element`]s. Each [`Field`] knows its path; problems are added to [`Diagnostics`].
//! An invalid value counts as missing. Messages quote at most a short, escaped part of the input.
//!
//! Policies are decoded strictly ([`Diagnostics::be_strict`]): an unknown or invalid field could be
//! one that narrows the policy, so it makes the whole object invalid.

use std::fmt;
use std::net::IpAddr;

use portcullis_base::diagnostics::{Diagnostic, Effect, Finding, ObjectRef, Reason, Severity};

use super::{Element, Kind, ObjectName};
use crate::near_misses::words::field_advice;
pub(super) use portcullis_base::diagnostics::{Short, quoted};

/// A value in a document, with its path.
#[derive(Clone, Copy)]
pub struct Field<'a> {
    element: &'a Element<'a>,
    step: Step<'a>,
    parent: Option<&'a Field<'a>>,
}

#[derive(Clone, Copy)]
enum Step<'a> {
    Root,
    Key(&'a str),
    Item(usize),
}

impl<'a> Field<'a> {
    pub fn root(element: &'a Element<'a>) -> Self {
        Self {
            element,
            step: Step::Root,
            parent: None,
        }
    }

    fn child(&'a self, step: Step<'a>, element: &'a Element<'a>) -> Self {
        Self {
            element,
            step,
            parent: Some(self),
        }
    }

    /// `None` if the value is missing or null.
    pub fn get(&'a self, key: &'a str) -> Option<Field<'a>> {
        Some(self.child(Step::Key(key), self.element.get(key)?))
    }

    /// As [`get`](Self::get), and reports a missing value with `message`.
    pub fn require(
        &'a self,
        key: &'a str,
        message: &str,
        diagnostics: &mut Diagnostics,
    ) -> Option<Self> {
        let field = self.get(key);
        if field.is_none() {
            diagnostics.error(self, Reason::MissingField, message);
        }
        field
    }

    /// Null if the value is missing. For diagnostics about a missing field.
    pub fn member(&'a self, key: &'a str) -> Field<'a> {
        const MISSING: &Element<'static> = &Element::Null;
        self.child(Step::Key(key), self.element.get(key).unwrap_or(MISSING))
    }

    /// The raw value, for fields with several allowed types.
    pub(crate) fn element(&self) -> &'a Element<'a> {
        self.element
    }

    /// Entries of a mapping. Reports other types except null. Null values are skipped, except in
    /// strict mode.
    pub fn entries(
        &'a self,
        diagnostics: &mut Diagnostics,
    ) -> impl Iterator<Item = (&'a str, Field<'a>)> + use<'a> {
        let with_null = diagnostics.is_strict;
        let entries = match self.element {
            Element::Map(entries) => entries.as_slice(),
            Element::Null => &[],
            _ => {
                diagnostics.wrong_type(self, Expected::Mapping);
                &[]
            }
        };

        entries
            .iter()
            .map(|(key, element)| (&**key, self.child(Step::Key(key), element)))
            .filter(move |(_, field)| with_null || *field.element != Element::Null)
    }

    /// Items of a list. Reports other types.
    pub fn items(
        &'a self,
        diagnostics: &mut Diagnostics,
    ) -> impl ExactSizeIterator<Item = Field<'a>> + use<'a> {
        let items = match self.element {
            Element::List(items) => items.as_slice(),
            _ => {
                diagnostics.wrong_type(self, Expected::List);
                &[]
            }
        };
        items
            .iter()
            .enumerate()
            .map(|(at, element)| self.child(Step::Item(at), element))
    }

    /// Decodes the items of a list, without those that `decode` rejects. In strict mode, null items
    /// are errors: an empty rule would match everything.
    pub fn list<T>(
        &'a self,
        diagnostics: &mut Diagnostics,
        decode: impl Fn(&Field<'a>, &mut Diagnostics) -> Option<T>,
    ) -> Vec<T> {
        let items = self.items(diagnostics);
        // `collect` over-allocates for short lists, of which there are thousands.
        let mut decoded = Vec::with_capacity(items.len());
        for item in items {
            if diagnostics.is_strict && item.is_null() {
                diagnostics.error(&item, Reason::InvalidValue, "the item must not be null")
            } else {
                let start = diagnostics.mark();
                match decode(&item, diagnostics) {
                    Some(value) => decoded.push(value),
                    None => diagnostics.decide(start, Effect::Ignored),
                }
            }
        }
        decoded
    }

    /// As [`list`](Self::list) for the member `key`. Empty if that is missing.
    pub fn list_of<T>(
        &self,
        key: &str,
        diagnostics: &mut Diagnostics,
        decode: impl Fn(&Field<'_>, &mut Diagnostics) -> Option<T>,
    ) -> Vec<T> {
        self.get(key)
            .map_or_else(Vec::new, |list| list.list(diagnostics, decode))
    }

    /// As [`text`](Self::text) for the member `key`, which may be missing.
    pub fn text_of(&'a self, key: &'a str, diagnostics: &mut Diagnostics) -> Option<&'a str> {
        self.get(key)?.text(diagnostics)
    }

    pub fn text(&self, diagnostics: &mut Diagnostics) -> Option<&'a str> {
        let Element::String(text) = self.element else {
            diagnostics.wrong_type(self, Expected::Text);
            return None;
        };
        Some(text)
    }

    /// Reports an empty string as an error.
    pub fn some_text(&self, diagnostics: &mut Diagnostics) -> Option<&'a str> {
        let text = self.text(diagnostics)?;
        if text.is_empty() {
            diagnostics.error(self, Reason::InvalidValue, "the value must not be empty");
            return None;
        }
        Some(text)
    }

    pub fn bool(&self, diagnostics: &mut Diagnostics) -> Option<bool> {
        match self.element {
            Element::Bool(value) => Some(*value),
            _ => {
                diagnostics.wrong_type(self, Expected::Switch);
                None
            }
        }
    }

    pub fn address(&self, diagnostics: &mut Diagnostics) -> Option<IpAddr> {
        let text = self.text(diagnostics)?;
        let address = text.parse().ok();
        if address.is_none() {
            let message = format!("{} is not an IP address", quoted(text));
            diagnostics.error(self, Reason::InvalidAddress, message);
        }
        address
    }

    /// A port number from 1 to 65535.
    pub fn port(&self, diagnostics: &mut Diagnostics) -> Option<u16> {
        match self.element {
            Element::Integer(number) => {
                let port = u16::try_from(*number).ok().filter(|port| *port != 0);
                if port.is_none() {
                    let message = format!("port {number} is not in the range 1 to 65535");
                    diagnostics.error(self, Reason::InvalidPort, message);
                }
                port
            }
            _ => {
                diagnostics.wrong_type(self, Expected::Port);
                None
            }
        }
    }

    /// Index in the list that contains it.
    pub fn index(&self) -> usize {
        match self.step {
            Step::Item(at) => at,
            Step::Root | Step::Key(_) => 0,
        }
    }

    /// Whether the value is null or missing.
    pub fn is_null(&self) -> bool {
        *self.element == Element::Null
    }

    pub fn is_list(&self) -> bool {
        matches!(self.element, Element::List(_))
    }

    /// Reports other types.
    pub fn is_mapping(&self, diagnostics: &mut Diagnostics) -> bool {
        let mapping = matches!(self.element, Element::Map(_));
        if !mapping {
            diagnostics.wrong_type(self, Expected::Mapping);
        }
        mapping
    }

    pub fn is_number(&self) -> bool {
        matches!(self.element, Element::Integer(_) | Element::Number(_))
    }

    /// Reports unknown keys, which are mostly typing errors.
    pub fn only(&'a self, known: &[&str], diagnostics: &mut Diagnostics) {
        for (key, field) in self.entries(diagnostics) {
            if known.contains(&key) {
                continue;
            }

            let expected = || format!("expected one of {}", known.join(", "));
            if diagnostics.is_strict {
                let message = format!("unknown field; {}", expected());
                diagnostics.error(&field, Reason::UnknownField, message);
            } else if diagnostics.has_room() {
                let advice = field_advice(key, known).unwrap_or_else(expected);
                let message = format!("unknown field, which is ignored; {advice}");
                diagnostics.ignored(&field, Reason::UnknownField, message);
            }
        }
    }
}

/// The path, for example `spec.rules[0].http.paths[1].path`.
impl fmt::Display for Field<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(parent) = self.parent {
            parent.fmt(f)?;
        }
        match self.step {
            Step::Root => Ok(()),
            Step::Item(at) => write!(f, "[{at}]"),
            Step::Key(key) if key.contains('/') => write!(f, "[{}]", Short(key)),
            Step::Key(key) => {
                let root = self
                    .parent
                    .is_none_or(|parent| matches!(parent.step, Step::Root));
                write!(f, "{}{}", if root { "" } else { "." }, Short(key))
            }
        }
    }
}

/// The type that a field must have.
#[derive(Clone, Copy)]
enum Expected {
    Text,
    Port,
    Switch,
    List,
    Mapping,
}

/// A point in the list of a decoder's problems.
#[derive(Clone, Copy)]
pub(super) struct Mark(usize);

/// Problems found by a decoder.
#[derive(Default)]
pub struct Diagnostics {
    list: Vec<Diagnostic>,
    object: Option<ObjectRef>,
    /// Errors make the whole object invalid.
    is_strict: bool,
    /// There was an error in strict mode.
    is_refused: bool,
}

impl Diagnostics {
    pub fn new() -> Self {
        Self::default()
    }

    /// Further problems belong to this object.
    pub fn enter(&mut self, kind: Kind, name: &ObjectName) {
        self.object = Some(ObjectRef::new(kind, name));
    }

    /// Further problems belong to no object.
    pub fn leave(&mut self) {
        self.object = None;
        self.is_strict = false;
        self.is_refused = false;
    }

    /// From now on, an error in any field makes the object invalid.
    pub fn be_strict(&mut self) {
        self.is_strict = true;
    }

    /// Whether an error in strict mode made the object invalid.
    pub fn is_refused(&self) -> bool {
        self.is_refused
    }

    pub fn error(&mut self, field: &Field<'_>, reason: Reason, message: impl Into<String>) {
        self.is_refused |= self.is_strict;
        let effect = if self.is_strict {
            Effect::Refused
        } else {
            Effect::Unstated
        };
        self.add(field, Finding::error(reason, message).with_effect(effect));
    }

    pub fn warning(&mut self, field: &Field<'_>, reason: Reason, message: impl Into<String>) {
        self.add(field, Finding::warning(reason, message));
    }

    /// Warns that `field` is not used.
    pub fn ignored(&mut self, field: &Field<'_>, reason: Reason, message: impl Into<String>) {
        self.add(
            field,
            Finding::warning(reason, message).with_effect(Effect::Ignored),
        );
    }

    /// Reports a part of a route that fails its requests, as the Gateway API prescribes.
    pub(super) fn unsupported(&mut self, field: &Field<'_>, message: impl Into<String>) {
        let finding = Finding::error(Reason::UnsupportedValue, message);
        self.add(field, finding.with_effect(Effect::SERVER_ERROR));
    }

    pub(super) fn mark(&self) -> Mark {
        Mark(self.list.len())
    }

    pub(super) fn since(&mut self, mark: Mark) -> impl Iterator<Item = &mut Diagnostic> {
        self.list.iter_mut().skip(mark.0)
    }

    /// Corrects what was decided since `mark`.
    pub(super) fn revise(&mut self, mark: Mark, old: Effect, new: Effect) {
        for found in self.since(mark).filter(|found| found.effect == old) {
            found.set_effect(new);
        }
    }

    /// Sets the effect of the errors since `mark`. The reader of a value cannot know what becomes
    /// of the part around it, so the decision about the outermost part counts.
    pub(super) fn decide(&mut self, mark: Mark, effect: Effect) {
        for found in self.since(mark) {
            if found.severity == Severity::Error && found.effect != Effect::Refused {
                found.set_effect(effect);
            }
        }
    }

    /// Adds to the last error that the whole object is unusable.
    pub(super) fn explain_unusable_object(&mut self) {
        let Some(last) = self.list.last_mut() else {
            return;
        };
        if last.severity != Severity::Error || last.object != self.object {
            return;
        }

        last.detail
            .append("; the last valid version of the object stays in use, if there is one");
        if let Some(object) = &self.object
            && matches!(
                object.kind,
                Kind::Ingress | Kind::HttpRoute | Kind::GrpcRoute
            )
        {
            last.detail
                .append(". Otherwise the paths that it names get 503");
        }
    }

    /// Reports a value of the wrong type, with a repair for the usual mistakes in YAML.
    fn wrong_type(&mut self, field: &Field<'_>, expected: Expected) {
        let is_secret = self
            .object
            .as_ref()
            .is_some_and(|object| object.kind == Kind::Secret);
        let advice = match (field.element, expected) {
            (Element::Integer(_), Expected::Text) if is_secret => ": put the value in quotes",
            (Element::String(text), Expected::Port) if text.parse::<u16>().is_ok() => {
                ": remove the quotes"
            }
            (Element::Bool(_) | Element::Number(_), Expected::Text) => ": put the value in quotes",
            (Element::Map(_) | Element::String(_), Expected::List) => {
                ": start each item with a dash and a space"
            }
            (Element::List(_), Expected::Mapping) => ": remove the dashes in front of its entries",
            _ => "",
        };
        let expected = match (expected, field.element) {
            (Expected::Text, Element::Integer(number)) if !is_secret => {
                &format!("a string (\"{number}\" in quotes)")
            }
            (Expected::Text, _) => "a string",
            (Expected::Port, _) => "a number from 1 to 65535",
            (Expected::Switch, _) => "true or false",
            (Expected::List, _) => "a list",
            (Expected::Mapping, _) => "a mapping",
        };

        let message = format!(
            "expected {expected}, found {}{advice}",
            field.element.shape()
        );
        let reason = if self.is_strict {
            Reason::InvalidValue
        } else {
            Reason::WrongType
        };
        self.error(field, reason, message);
    }

    /// A malicious document could cause millions of errors.
    fn has_room(&self) -> bool {
        self.list.len() < MAX_PER_DOCUMENT
    }

    fn add(&mut self, field: &Field<'_>, finding: Finding) {
        if self.has_room() {
            self.list
                .push(finding.located(self.object.clone(), field.to_string()));
        }
    }

    pub fn extend(&mut self, diagnostics: Vec<Diagnostic>) {
        self.list.extend(diagnostics);
    }

    pub fn into_list(self) -> Vec<Diagnostic> {
        self.list
    }
}

/// Limit for the problems of one document.
const MAX_PER_DOCUMENT: usize = 200;
