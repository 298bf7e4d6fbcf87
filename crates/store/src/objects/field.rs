//! Decoding of [`Element`]s. Each [`Field`] knows its path, and problems are added to
//! [`Diagnostics`]. Messages quote at most a short, escaped part of the input.

use std::fmt;
use std::net::IpAddr;

use portcullis_base::diagnostics::{Diagnostic, Effect, Finding, ObjectRef, Reason, Severity};

use super::mistakes::{ExpectedType, FieldProblem, Mistakes};
use super::{Element, Kind, Object, ObjectName};
pub(super) use portcullis_base::diagnostics::{Short, quoted};

/// A value in a document, with its path.
#[derive(Clone, Copy)]
pub struct Field<'a> {
    element: &'a Element<'a>,
    step: FieldStep<'a>,
    parent: Option<&'a Field<'a>>,
}

#[derive(Clone, Copy)]
enum FieldStep<'a> {
    Root,
    Key(&'a str),
    Item(usize),
}

impl<'a> Field<'a> {
    pub fn root(element: &'a Element<'a>) -> Self {
        Self {
            element,
            step: FieldStep::Root,
            parent: None,
        }
    }

    fn child(&'a self, step: FieldStep<'a>, element: &'a Element<'a>) -> Self {
        Self {
            element,
            step,
            parent: Some(self),
        }
    }

    /// Wraps `element` as this mapping's entry for `key`.
    pub(super) fn entry(&'a self, key: &'a str, element: &'a Element<'a>) -> Self {
        self.child(FieldStep::Key(key), element)
    }

    /// Wraps `element` as this list's item at index `at`.
    pub(super) fn item(&'a self, at: usize, element: &'a Element<'a>) -> Self {
        self.child(FieldStep::Item(at), element)
    }

    /// Returns `None` if the value is missing or null.
    pub fn get(&'a self, key: &'a str) -> Option<Field<'a>> {
        Some(self.child(FieldStep::Key(key), self.element.get(key)?))
    }

    /// Like [`get`](Self::get), but reports a missing value with `message`.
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

    /// Like `get`, but returns a null field if the value is missing, so that a diagnostic can point
    /// to it.
    pub fn member(&'a self, key: &'a str) -> Field<'a> {
        const MISSING: &Element<'static> = &Element::Null;
        self.child(
            FieldStep::Key(key),
            self.element.get(key).unwrap_or(MISSING),
        )
    }

    /// Returns the raw value, for fields with several allowed types.
    pub(crate) fn element(&self) -> &'a Element<'a> {
        self.element
    }

    /// Returns a mapping's entries, except null values. Reports any type other than a mapping or
    /// null.
    pub fn entries(
        &'a self,
        diagnostics: &mut Diagnostics,
    ) -> impl Iterator<Item = (&'a str, Field<'a>)> + use<'a> {
        if !matches!(self.element, Element::Map(_) | Element::Null) {
            diagnostics.wrong_type(self, ExpectedType::Mapping);
        }
        self.all_entries().filter(|(_, field)| !field.is_null())
    }

    /// Returns a mapping's entries, including null values. Other types have no entries.
    pub(super) fn all_entries(&'a self) -> impl Iterator<Item = (&'a str, Field<'a>)> + use<'a> {
        let entries = match self.element {
            Element::Map(entries) => entries.as_slice(),
            _ => &[],
        };
        entries
            .iter()
            .map(|(key, element)| (&**key, self.entry(key, element)))
    }

    /// Returns a list's items. Reports any other type.
    pub fn items(
        &'a self,
        diagnostics: &mut Diagnostics,
    ) -> impl ExactSizeIterator<Item = Field<'a>> + use<'a> {
        if !self.is_list() {
            diagnostics.wrong_type(self, ExpectedType::List);
        }
        self.items_or_none()
    }

    /// Returns a list's items. Other types have no items.
    pub(super) fn items_or_none(&'a self) -> impl ExactSizeIterator<Item = Field<'a>> + use<'a> {
        let items = self.element.items_at([]).iter().enumerate();
        items.map(|(at, element)| self.item(at, element))
    }

    /// Decodes a list's items, and drops the ones that `decode` rejects.
    pub fn list<T>(
        &'a self,
        diagnostics: &mut Diagnostics,
        decode: impl Fn(&Field<'a>, &mut Diagnostics) -> Option<T>,
    ) -> Vec<T> {
        let items = self.items(diagnostics);
        // `collect` over-allocates for short lists, of which there are thousands.
        let mut decoded = Vec::with_capacity(items.len());
        for item in items {
            let start = diagnostics.mark();
            match decode(&item, diagnostics) {
                Some(value) => decoded.push(value),
                None => diagnostics.set_effect_since(start, Effect::Ignored),
            }
        }
        decoded
    }

    /// Like [`list`](Self::list), for the member `key`. Returns an empty list if it is missing.
    pub fn list_of<T>(
        &self,
        key: &str,
        diagnostics: &mut Diagnostics,
        decode: impl Fn(&Field<'_>, &mut Diagnostics) -> Option<T>,
    ) -> Vec<T> {
        self.get(key)
            .map_or_else(Vec::new, |list| list.list(diagnostics, decode))
    }

    /// Like [`text`](Self::text), for the member `key`, which may be missing.
    pub fn text_of(&'a self, key: &'a str, diagnostics: &mut Diagnostics) -> Option<&'a str> {
        self.get(key)?.text(diagnostics)
    }

    pub fn text(&self, diagnostics: &mut Diagnostics) -> Option<&'a str> {
        let Element::String(text) = self.element else {
            diagnostics.wrong_type(self, ExpectedType::Text);
            return None;
        };
        Some(text)
    }

    /// Like `text`, but reports an empty string as an error.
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
                diagnostics.wrong_type(self, ExpectedType::Bool);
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

    /// Decodes a port number from 1 to 65535.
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
                diagnostics.wrong_type(self, ExpectedType::Port);
                None
            }
        }
    }

    /// Returns this item's index in its list.
    pub fn index(&self) -> usize {
        match self.step {
            FieldStep::Item(at) => at,
            FieldStep::Root | FieldStep::Key(_) => 0,
        }
    }

    /// Returns whether the value is null or missing.
    pub fn is_null(&self) -> bool {
        *self.element == Element::Null
    }

    pub fn is_list(&self) -> bool {
        matches!(self.element, Element::List(_))
    }

    /// Returns whether the value is a mapping, and reports it if not.
    pub fn is_mapping(&self, diagnostics: &mut Diagnostics) -> bool {
        let mapping = matches!(self.element, Element::Map(_));
        if !mapping {
            diagnostics.wrong_type(self, ExpectedType::Mapping);
        }
        mapping
    }

    pub fn is_number(&self) -> bool {
        matches!(self.element, Element::Integer(_) | Element::Number(_))
    }

    pub(super) fn is_item(&self) -> bool {
        matches!(self.step, FieldStep::Item(_))
    }
}

/// Displays the path, for example `spec.rules[0].http.paths[1].path`.
impl fmt::Display for Field<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(parent) = self.parent {
            parent.fmt(f)?;
        }
        match self.step {
            FieldStep::Root => Ok(()),
            FieldStep::Item(at) => write!(f, "[{at}]"),
            FieldStep::Key(key) if key.contains('/') => write!(f, "[{}]", Short(key)),
            FieldStep::Key(key) => {
                let root = self
                    .parent
                    .is_none_or(|parent| matches!(parent.step, FieldStep::Root));
                write!(f, "{}{}", if root { "" } else { "." }, Short(key))
            }
        }
    }
}

/// A position in a decoder's list of problems.
#[derive(Clone, Copy)]
pub(super) struct DiagnosticsMark(usize);

/// Problems found by a decoder.
#[derive(Default)]
pub struct Diagnostics {
    list: Vec<Diagnostic>,
    object: Option<ObjectRef>,
    /// The mistakes in the document that is being decoded.
    pub(super) mistakes: Mistakes,
}

impl Diagnostics {
    pub fn new() -> Self {
        Self::default()
    }

    /// Attributes subsequent problems to this object.
    pub fn enter(&mut self, kind: Kind, name: &ObjectName) {
        self.object = Some(ObjectRef::new(kind, name));
    }

    /// Stops attributing problems to an object.
    pub fn leave(&mut self) {
        self.object = None;
        self.mistakes = Mistakes::default();
    }

    /// Reports an error that an API server would reject too, which makes the object invalid.
    pub fn error(&mut self, field: &Field<'_>, reason: Reason, message: impl Into<String>) {
        let message = message.into();
        self.mistakes
            .add(field, FieldProblem::Reported(reason, message.clone()));
        self.failure(field, reason, message);
    }

    /// Reports an error that does not make the object invalid: a value that only the gateway cannot
    /// use, or the consequence of other mistakes.
    pub(super) fn failure(
        &mut self,
        field: &Field<'_>,
        reason: Reason,
        message: impl Into<String>,
    ) {
        self.add(field, Finding::error(reason, message));
    }

    /// Returns whether the decoder has reported an error since `mark`, or the `spec` violates the
    /// schema. A policy is then unusable, because the affected part could have narrowed it.
    pub(super) fn has_errors_since(&self, mark: DiagnosticsMark) -> bool {
        let mut since = self.list.iter().skip(mark.0);
        since.any(|found| found.severity == Severity::Error)
            || !self.has_room()
            || self.mistakes.closes_anything()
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

    /// Reports a part of a route whose requests get 500, as the Gateway API prescribes.
    pub(super) fn unsupported(&mut self, field: &Field<'_>, message: impl Into<String>) {
        let finding = Finding::error(Reason::UnsupportedValue, message);
        self.add(field, finding.with_effect(Effect::SERVER_ERROR));
    }

    pub(super) fn mark(&self) -> DiagnosticsMark {
        DiagnosticsMark(self.list.len())
    }

    pub(super) fn since(&mut self, mark: DiagnosticsMark) -> impl Iterator<Item = &mut Diagnostic> {
        self.list.iter_mut().skip(mark.0)
    }

    /// Returns whether there is an error since `mark`, or no room to report one.
    pub(super) fn may_have_error_since(&mut self, mark: DiagnosticsMark) -> bool {
        !self.has_room() || self.since(mark).any(|it| it.severity == Severity::Error)
    }

    /// Replaces the effect `old` with `new` in the problems since `mark`.
    pub(super) fn revise(&mut self, mark: DiagnosticsMark, old: Effect, new: Effect) {
        for found in self.since(mark).filter(|found| found.effect == old) {
            found.set_effect(new);
        }
    }

    /// Corrects the effect of the errors with this reason since `mark`.
    fn revise_reason(&mut self, mark: DiagnosticsMark, reason: Reason, effect: Effect) {
        for found in self.since(mark) {
            if found.severity == Severity::Error && found.reason == reason {
                found.set_effect(effect);
            }
        }
    }

    /// Sets the effect of the errors since `mark`. The code that reads a value cannot know what
    /// happens to the enclosing part, so the outermost call wins.
    pub(super) fn set_effect_since(&mut self, mark: DiagnosticsMark, effect: Effect) {
        for found in self.since(mark) {
            if found.severity == Severity::Error && found.effect != Effect::Refused {
                found.set_effect(effect);
            }
        }
    }

    /// Takes the collected mistakes, and reports any that the decoder has not. They are listed
    /// first, because they often cause the decoder's errors.
    pub(super) fn take_mistakes(&mut self, start: DiagnosticsMark, is_from_file: bool) -> Mistakes {
        let mut mistakes = std::mem::take(&mut self.mistakes);
        let mut from_decoder = self.list.split_off(start.0);
        if is_from_file && mistakes.has_errors() {
            mistakes.withdraw_summaries(&mut from_decoder);
        }
        for (field, finding) in mistakes.unreported() {
            // A decoder can report a missing field at its parent.
            let parent = field.rsplit_once('.').map(|(parent, _)| parent);
            // A warning about a tolerated value adds nothing inside a part that the decoder has
            // rejected.
            let is_tolerated =
                finding.severity == Severity::Warning && finding.reason != Reason::UnknownField;
            // A warning about something else must not hide an error, or the object would be valid.
            let would_hide = |found: &Diagnostic| {
                found.severity < finding.severity && found.reason != finding.reason
            };
            let is_same = |found: &Diagnostic| {
                found.field == field && !would_hide(found)
                    || is_tolerated
                        && found.severity == Severity::Error
                        && field.starts_with(&found.field)
                    || found.reason == Reason::MissingField
                        && finding.reason == Reason::MissingField
                        && Some(&*found.field) == parent
            };
            if self.has_room() && !from_decoder.iter().any(is_same) {
                self.list
                    .push(finding.located(self.object.clone(), field.to_owned()));
            }
        }

        self.list.extend(from_decoder);
        mistakes
    }

    /// Updates the errors since `start` to say that no part of the object is served. `denial` is
    /// the stand-in for an invalid policy.
    pub(super) fn refuse(&mut self, start: DiagnosticsMark, denial: Option<&Object>) {
        match denial {
            // Without a last good version, the policy is ignored and nothing fails closed.
            Some(Object::UnreadablePolicy(..)) => {
                self.set_effect_since(start, Effect::Unstated);
                let message = "the selector is invalid, so the policy is ignored";
                let finding = Finding::error(Reason::LeftOut, message);
                self.list
                    .push(finding.located(self.object.clone(), "spec.selector".to_owned()));
            }
            Some(_) => {
                self.set_effect_since(start, Effect::Refused);
                // Only one of the conflicting targets fails closed.
                self.revise_reason(start, Reason::ConflictingTargets, Effect::Unstated);
            }
            None => self.set_effect_since(start, Effect::Refused),
        }
    }

    /// Appends a note to the last error that the whole object is unusable.
    pub(super) fn explain_unusable_object(&mut self, start: DiagnosticsMark) {
        let Some(kind) = self.object.as_ref().map(|object| object.kind) else {
            return;
        };
        let errors = self
            .since(start)
            .filter(|found| found.severity == Severity::Error);
        let Some(last) = errors.last() else {
            return;
        };

        last.detail
            .append("; the last valid version of the object stays in use, if there is one");
        if matches!(kind, Kind::Ingress | Kind::HttpRoute | Kind::GrpcRoute) {
            last.detail
                .append(". Otherwise the paths that it names get 503");
        }
    }

    fn wrong_type(&mut self, field: &Field<'_>, expected: ExpectedType) {
        let kind = self.object.as_ref().map(|object| object.kind);
        let (reason, message) = expected.mismatch(field.element, kind);
        self.error(field, reason, message);
    }

    /// Returns whether more problems may be recorded. A malicious document could cause millions.
    fn has_room(&self) -> bool {
        self.list.len() < MAX_PER_DOCUMENT
    }

    pub(super) fn add(&mut self, field: &Field<'_>, finding: Finding) {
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

/// The maximum number of problems per document.
const MAX_PER_DOCUMENT: usize = 200;
