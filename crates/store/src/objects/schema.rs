//! The fields of each kind as an API server knows them, and what each field means to the gateway.
//!
//! `check` lists the mistakes of a document. A test in the cluster suite compares the tables with a real API
//! server's schemas.

mod check;
mod formats;
mod gateway_api;
mod istio;
mod kubernetes;
mod misplaced;

pub(super) use check::check;

use super::{Element, Kind};

/// The type of a field.
#[derive(Clone, Copy)]
pub(super) enum Shape {
    /// Any value, which is not checked here.
    Any,
    Bool,
    /// An integer, with its minimum and maximum.
    Integer(i64, i64),
    Text,
    Word(&'static StringFormat),
    OneOf(&'static [&'static str]),
    List(&'static Shape),
    Map(&'static Map),
    /// A mapping with arbitrary keys, such as labels.
    Entries(&'static EntriesShape),
}

/// An API server's requirements for a string.
pub(super) struct StringFormat {
    /// The valid values, worded to follow "expected".
    expected: &'static str,
    accepts: fn(&str) -> bool,
}

pub(super) struct EntriesShape {
    key: &'static StringFormat,
    value: Shape,
    /// Returns whether an unknown key directly after this mapping is probably one of its entries.
    is_likely_entry: fn(&str) -> bool,
}

/// A mapping with fixed keys.
pub(super) struct Map {
    members: &'static [SchemaField],
    /// Fields that no decoder reads. Their content is not checked.
    harmless: &'static [&'static str],
    unknown_keys: UnknownKeyPolicy,
    /// A rule that involves several members. It returns a message if the mapping violates it.
    rule: Option<fn(&Element<'_>) -> Option<String>>,
    /// Sets of fields whose combined values must be unique among a list's items.
    unique: &'static [&'static [&'static str]],
}

/// How to treat an unknown key that is not a misspelled or misplaced field.
#[derive(Clone, Copy, PartialEq, Eq)]
enum UnknownKeyPolicy {
    /// The key may be newer than the table, or hold a YAML anchor.
    Ignore,
    Warn,
    /// The key could restrict access, so the part of the object that contains it fails closed.
    Close,
}

pub(super) struct SchemaField {
    name: &'static str,
    shape: Shape,
    role: FieldRole,
    /// An API server requires the field, and the object means something else without it.
    is_required: bool,
}

/// The meaning of a field to the gateway.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum FieldRole {
    Used,
    /// Without the field, the object would apply to other or more things than its author meant.
    Selects,
    /// Without the field, a policy or a guard would apply to nothing.
    Target,
    /// The field does not affect routing or access control.
    Harmless,
    /// The field is known, but not implemented. Unless it is empty, the part that contains it fails
    /// closed.
    Unsupported,
    /// Like `Unsupported`, but allows the `switch` entry with the value `"true"` or `"false"`, and
    /// the entries in `texts`.
    UnsupportedExcept {
        switch: &'static str,
        texts: &'static [&'static str],
    },
}

const fn member(name: &'static str, shape: Shape, role: FieldRole) -> SchemaField {
    SchemaField {
        name,
        shape,
        role,
        is_required: false,
    }
}

const fn used(name: &'static str, shape: Shape) -> SchemaField {
    member(name, shape, FieldRole::Used)
}

const fn required(name: &'static str, shape: Shape) -> SchemaField {
    used(name, shape).required()
}

const fn selects(name: &'static str, shape: Shape) -> SchemaField {
    member(name, shape, FieldRole::Selects)
}

const fn target(name: &'static str, shape: Shape) -> SchemaField {
    member(name, shape, FieldRole::Target).required()
}

const fn harmless(name: &'static str, shape: Shape) -> SchemaField {
    member(name, shape, FieldRole::Harmless)
}

const fn unsupported(name: &'static str) -> SchemaField {
    member(name, Shape::Any, FieldRole::Unsupported)
}

impl SchemaField {
    const fn required(self) -> Self {
        Self {
            is_required: true,
            ..self
        }
    }
}

impl Map {
    const fn new(strays: UnknownKeyPolicy, members: &'static [SchemaField]) -> Self {
        Self {
            members,
            harmless: &[],
            unknown_keys: strays,
            rule: None,
            unique: &[],
        }
    }

    const fn with_harmless(self, harmless: &'static [&'static str]) -> Self {
        Self { harmless, ..self }
    }

    const fn with_rule(self, rule: fn(&Element<'_>) -> Option<String>) -> Self {
        Self {
            rule: Some(rule),
            ..self
        }
    }

    const fn unique_by(self, unique: &'static [&'static [&'static str]]) -> Self {
        Self { unique, ..self }
    }

    fn member(&self, name: &str) -> Option<&'static SchemaField> {
        self.members.iter().find(|member| member.name == name)
    }

    fn names(&self) -> impl Iterator<Item = &'static str> + Clone + use<> {
        let members = self.members.iter().map(|member| member.name);
        members.chain(self.harmless.iter().copied())
    }
}

impl Shape {
    fn is_scalar(self) -> bool {
        !matches!(
            self,
            Self::Any | Self::List(_) | Self::Map(_) | Self::Entries(_)
        )
    }

    /// Returns the fields of this mapping, or of this list's items.
    fn fields(self) -> Option<&'static Map> {
        match self {
            Self::Map(map) => Some(map),
            Self::List(item) => item.fields(),
            _ => None,
        }
    }
}

/// Defines a mapping: `map!(Close: MEMBER, …)`, optionally followed by `; .METHOD(…)` of [`Map`].
macro_rules! map {
    ($strays:ident: $($member:expr),* $(,)? $(; $($rest:tt)+)?) => {
        Shape::Map(&const { Map::new(UnknownKeyPolicy::$strays, &const { [$($member),*] })$($($rest)+)? })
    };
}
use map;

/// Returns the schema for a whole document of this kind.
fn for_kind(kind: Kind) -> Shape {
    kubernetes::for_kind(kind)
        .or_else(|| gateway_api::for_kind(kind))
        .or_else(|| istio::for_kind(kind))
        .unwrap_or(Shape::Any)
}

/// Returns each mapping in a kind's schema, with its path, such as `spec.rules.http`, and its field
/// names.
pub fn known_fields(kind: Kind) -> Vec<(String, Vec<&'static str>)> {
    let mut all = Vec::new();
    let mut pending = vec![(String::new(), for_kind(kind))];
    while let Some((path, shape)) = pending.pop() {
        let Some(map) = shape.fields() else { continue };
        for member in map.members {
            let separator = if path.is_empty() { "" } else { "." };
            pending.push((format!("{path}{separator}{}", member.name), member.shape));
        }
        all.push((path, map.names().collect()));
    }
    all
}
