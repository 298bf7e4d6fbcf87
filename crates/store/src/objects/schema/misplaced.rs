//! Tells a misspelled or misplaced field from one that is newer than the schema.
//!
//! Without such a field, an object would mean something else than its author meant, so it is an
//! error even in a mapping that ignores unknown keys.

use std::iter::successors;

use portcullis_base::names::HostPattern;

use super::{FieldRole, Map, SchemaField, Shape};
use crate::near_misses::words::{is_abbreviation, misspells};
use crate::objects::Element;

/// A key that lacks more levels of indentation than this counts as unknown.
const MAX_MISSING_LEVELS: usize = 2;

/// A mapping with fixed keys, and those around it.
pub(super) struct Scope<'a> {
    pub name: &'static str,
    pub map: &'static Map,
    pub element: &'a Element<'a>,
    pub outer: Option<&'a Scope<'a>>,
}

/// The field that is written directly before a key.
pub(super) type Previous<'a> = Option<(&'static SchemaField, &'a Element<'a>)>;

impl Scope<'_> {
    /// Returns advice if `key`, which is written in this mapping, is meant as a field that matters.
    pub fn advice(&self, key: &str, value: &Element<'_>, previous: Previous<'_>) -> Option<String> {
        if let Some((name, _)) = key.split_once([':', ' ', '='])
            && self.map.member(name).is_some_and(matters)
        {
            return Some("put a colon and a space after its name".into());
        }

        let below = || previous.and_then(|(field, element)| place_below(field, element, key));
        if let Some(place) = below().or_else(|| self.place_around(key)) {
            return Some(format!("check the indentation: it belongs {place}"));
        }
        if let Some(name) = misspells(key, self.map.names())
            && self.map.member(name).is_none_or(|field| !matters(field))
        {
            return None;
        }
        if let Some(field) = self.misspelled(key, value) {
            return Some(format!("did you mean {}?", field.name));
        }

        let place = self
            .missing_section(key)
            .or_else(|| entries_for(key, value, previous))?;
        Some(format!("check the indentation: it belongs under {place}"))
    }

    /// Returns where `key` belongs, if this mapping or one around it lacks such a field.
    pub fn place_around(&self, key: &str) -> Option<String> {
        let mut scopes = successors(Some(self), |scope| scope.outer);
        let scope = scopes.find(|scope| lacks(scope.map, scope.element, key))?;
        Some(match scope.name {
            "" => "at the top level".into(),
            "spec" => "directly under spec".into(),
            name => format!("under {name}"),
        })
    }

    fn misspelled(&self, key: &str, value: &Element<'_>) -> Option<&'static SchemaField> {
        let members = self.map.members.iter();
        let mut missing = members.filter(|field| lacks(self.map, self.element, field.name));
        match misspells(key, missing.clone().map(|field| field.name)) {
            Some(name) => self.map.member(name),
            None => missing.find(|field| {
                is_scalar(value) == field.shape.is_scalar() && is_abbreviation(key, field.name)
                    || resembles(field, value)
            }),
        }
    }

    /// Returns the section whose line is missing before `key`.
    fn missing_section(&self, key: &str) -> Option<&'static str> {
        // Annotations can be guards, so they are recognized anywhere.
        if key == "annotations" {
            return Some("metadata");
        }

        // Without the `spec:` line, its fields end up in the metadata.
        let scope = match self.outer {
            Some(root) if self.name == "metadata" && root.element.get("spec").is_none() => root,
            _ => self,
        };
        let mut sections = scope.map.members.iter();
        let section = sections.find(|section| {
            let written = scope.element.get(section.name).unwrap_or(&Element::Null);
            (section.is_required || section.name == "spec")
                && matches!(section.shape, Shape::Map(map) if lacks(map, written, key))
        })?;
        Some(section.name)
    }
}

fn matters(field: &SchemaField) -> bool {
    field.role != FieldRole::Harmless
}

/// Returns whether `mapping` should have the field `key`. Labels and the like can always take more.
fn lacks(map: &Map, mapping: &Element<'_>, key: &str) -> bool {
    map.member(key).is_some_and(|field| {
        matters(field) && (mapping.get(key).is_none() || matches!(field.shape, Shape::Entries(_)))
    })
}

/// Returns where `key` belongs, if it continues the last lines of the field before it.
fn place_below(mut field: &SchemaField, mut element: &Element<'_>, key: &str) -> Option<String> {
    for _ in 0..MAX_MISSING_LEVELS {
        let map = field.shape.fields()?;
        element = element.items_at([]).last().unwrap_or(element);
        if lacks(map, element, key) {
            return Some(format!("under {}", field.name));
        }

        let Element::Map(entries) = element else {
            return None;
        };
        let (name, value) = entries.last()?;
        (field, element) = (map.member(name)?, value);
    }
    None
}

/// Returns the labels, annotations or data of which `key` looks like an entry.
fn entries_for(key: &str, value: &Element<'_>, previous: Previous<'_>) -> Option<&'static str> {
    let mut last = previous;
    while let Some((field, element)) = last {
        if let Shape::Entries(entries) = field.shape
            && matters(field)
            && is_scalar(value) == entries.value.is_scalar()
            && (*element == Element::Null || (entries.is_likely_entry)(key))
        {
            return Some(field.name);
        }
        last = match (field.shape, element) {
            (Shape::Map(map), Element::Map(entries)) => entries
                .last()
                .and_then(|(name, value)| Some((map.member(name)?, value))),
            _ => None,
        };
    }
    (key.contains('/') && is_scalar(value)).then_some("metadata.annotations")
}

/// Returns whether `value` starts like a value for `field`.
fn resembles(field: &SchemaField, value: &Element<'_>) -> bool {
    let first = value.items_at([]).first().unwrap_or(value);
    match (field.shape, first) {
        (Shape::Word(format), Element::String(text)) => {
            let is_host = text.contains('.') && HostPattern::parse(text).is_ok();
            format.is_host() && is_host || format.is_path() && text.starts_with('/')
        }
        (shape, Element::Map(entries)) => entries.first().is_some_and(|(key, _)| {
            let is_list = matches!(value, Element::List(_));
            field.name == "annotations" && key.contains('/')
                || is_list == matches!(shape, Shape::List(_))
                    && shape.fields().is_some_and(|map| map.member(key).is_some())
        }),
        _ => false,
    }
}

/// Returns whether an extra dash has split one item in two: the halves have no field in common, and
/// one has a field that each item requires.
pub(super) fn are_halves(map: &Map, first: &Element<'_>, second: &Element<'_>) -> bool {
    let fields_of = |item| {
        let members = map.members.iter();
        members.filter(move |field| Element::get(item, field.name).is_some())
    };
    fields_of(first).next().is_some()
        && fields_of(second).next().is_some()
        && fields_of(first).all(|field| second.get(field.name).is_none())
        && fields_of(first)
            .chain(fields_of(second))
            .any(|field| field.is_required)
}

pub(super) fn is_scalar(element: &Element<'_>) -> bool {
    !matches!(element, Element::List(_) | Element::Map(_))
}
