//! Checks a document against its kind's schema. Nothing is copied from a valid document.

use ahash::HashSet;

use super::misplaced::{Previous, Scope, are_halves, is_scalar};
use super::{EntriesShape, FieldRole, Map, Shape, UnknownKeyPolicy, for_kind};
use crate::near_misses::words::field_advice;
use crate::objects::mistakes::{ExpectedType, FieldProblem, Mistakes};
use crate::objects::{Element, Field, Kind};

/// How much a mistake in a part of the document matters.
#[derive(Clone, Copy, PartialEq, Eq)]
enum MistakeImpact {
    Harmless,
    Used,
    /// A mistake makes the part fail closed.
    Closing,
}

/// Where a value stands in its document.
#[derive(Clone, Copy)]
struct Place<'a> {
    impact: MistakeImpact,
    /// The name of the innermost field.
    name: &'static str,
    scope: Option<&'a Scope<'a>>,
    /// Unknown keys may be misspelled or misplaced fields.
    is_typed_by_hand: bool,
}

/// Adds the deviations of `document` from the schema of `kind` to `found`.
pub fn check(kind: Kind, document: &Element<'_>, is_typed_by_hand: bool, found: &mut Mistakes) {
    let place = Place {
        impact: MistakeImpact::Used,
        name: "",
        scope: None,
        is_typed_by_hand,
    };
    check_value(for_kind(kind), &Field::root(document), place, found);
}

/// Checks a value against its shape, recursively. A string with the wrong format or a number out of
/// range is tolerated, whereas a wrong type is an error. A null counts as a missing field.
fn check_value(shape: Shape, field: &Field<'_>, part: Place<'_>, found: &mut Mistakes) {
    let problem = match (shape, field.element()) {
        (Shape::Any, _) | (_, Element::Null) => return,
        (Shape::Bool, Element::Bool(_)) | (Shape::Text, Element::String(_)) => return,

        (Shape::Integer(low, high), Element::Integer(number)) => {
            if (low..=high).contains(number) {
                return;
            }
            FieldProblem::Tolerated("the number is out of range".into())
        }
        (Shape::Word(format), Element::String(text)) => {
            if (format.accepts)(text) {
                return;
            }
            FieldProblem::Tolerated(format!("expected {}", format.expected))
        }
        (Shape::OneOf(values), Element::String(text)) => {
            if values.contains(&&**text) {
                return;
            }
            FieldProblem::NotOneOf(values)
        }

        (Shape::List(item), Element::List(_)) => return check_items(*item, field, part, found),
        (Shape::Map(map), Element::Map(_)) => return check_members(map, field, part, found),
        (Shape::Entries(shape), Element::Map(_)) => {
            return check_entries(shape, field, part, found);
        }

        (Shape::Bool, _) => FieldProblem::WrongType(ExpectedType::Bool),
        // This range identifies a port, which has its own message.
        (Shape::Integer(1, 65535), _) => FieldProblem::WrongType(ExpectedType::Port),
        (Shape::Integer(..), _) => FieldProblem::WrongType(ExpectedType::Number),
        (Shape::Text | Shape::Word(_) | Shape::OneOf(_), _) => {
            FieldProblem::WrongType(ExpectedType::Text)
        }
        (Shape::List(_), _) => FieldProblem::WrongType(ExpectedType::List),
        // In a mapping that fails closed on unknown keys, a wrong type could hide a restriction
        // too.
        (Shape::Map(map), _) if map.unknown_keys == UnknownKeyPolicy::Close => {
            return found.add_closing(field, FieldProblem::WrongType(ExpectedType::Mapping));
        }
        (Shape::Map(_) | Shape::Entries(_), _) => FieldProblem::WrongType(ExpectedType::Mapping),
    };
    add(field, problem, part, found);
}

fn add(field: &Field<'_>, problem: FieldProblem, part: Place<'_>, found: &mut Mistakes) {
    match part.impact {
        // The field is harmless, but a wrong indentation may have moved a field that matters into
        // its value.
        MistakeImpact::Harmless => found.add(
            field,
            FieldProblem::Tolerated("the value is invalid".into()),
        ),
        MistakeImpact::Used => found.add(field, problem),
        MistakeImpact::Closing => found.add_closing(field, problem),
    }
}

fn check_items(shape: Shape, list: &Field<'_>, part: Place<'_>, found: &mut Mistakes) {
    for item in list.items_or_none() {
        // A null field counts as missing, but a null item would be decoded as an empty one. An
        // empty match, for example, matches all requests.
        if item.is_null() {
            add(&item, FieldProblem::Null, part, found);
        }
        check_value(shape, &item, part, found);
    }

    let may_repeat = list.element().items_at([]).len() > 1;
    if may_repeat && let Shape::Map(map) = shape {
        for keys in map.unique {
            repeated_items(keys, list, found);
        }

        let items = list.element().items_at([]);
        if part.is_typed_by_hand
            && part.impact != MistakeImpact::Harmless
            && let Some(at) = items
                .array_windows()
                .position(|[a, b]| are_halves(map, a, b))
        {
            add(list, FieldProblem::SplitItem(at + 1), part, found);
        }
    }
}

/// Adds the items that have the same values for `keys` as an earlier one.
fn repeated_items(keys: &[&str], list: &Field<'_>, found: &mut Mistakes) {
    let mut seen = HashSet::default();
    for (item, element) in list.items_or_none().zip(list.element().items_at([])) {
        let values: Vec<_> = keys.iter().map(|key| element.get(key)).collect();
        let is_identified = values.iter().any(Option::is_some);
        if is_identified && !seen.insert(values) {
            let keys = keys.join(", ");
            let message = format!("an earlier item has the same {keys}: change or remove one");
            found.add(&item, FieldProblem::Tolerated(message));
        }
    }
}

fn check_entries(shape: &EntriesShape, mapping: &Field<'_>, part: Place<'_>, found: &mut Mistakes) {
    for (key, entry) in mapping.all_entries() {
        if !(shape.key.accepts)(key) {
            let message = format!("the key is invalid: expected {}", shape.key.expected);
            found.add(&entry, FieldProblem::Tolerated(message));
        }

        // A nested value among labels is a field that is indented too far.
        if part.is_typed_by_hand
            && !is_scalar(entry.element())
            && let Some(place) = part.scope.and_then(|scope| scope.place_around(key))
        {
            let advice = format!("check the indentation: it belongs {place}");
            found.add(&entry, FieldProblem::Unknown(advice));
            continue;
        }

        // Without this label, a selector would select more.
        if entry.is_null()
            && part.impact == MistakeImpact::Closing
            && matches!(shape.value, Shape::Word(_))
        {
            found.add_closing(&entry, FieldProblem::WrongType(ExpectedType::Text));
        }
        check_value(shape.value, &entry, part, found);
    }
}

/// Checks a mapping with fixed keys for unknown, unsupported, invalid and missing fields.
fn check_members(map: &'static Map, mapping: &Field<'_>, outer: Place<'_>, found: &mut Mistakes) {
    // Everything inside a harmless field is harmless. Elsewhere, a mapping that fails closed on
    // unknown keys does so on any mistake.
    let impact = match (outer.impact, map.unknown_keys) {
        (MistakeImpact::Harmless, _) => MistakeImpact::Harmless,
        (_, UnknownKeyPolicy::Close) => MistakeImpact::Closing,
        _ => MistakeImpact::Used,
    };
    let scope = Scope {
        name: outer.name,
        map,
        element: mapping.element(),
        outer: outer.scope,
    };

    let mut previous = None;
    for (key, field) in mapping.all_entries() {
        let Some(member) = map.member(key) else {
            // `harmless` lists valid Kubernetes fields that no decoder reads, so they have no shape
            // to check.
            let is_explained = map.harmless.contains(&key)
                || outer.is_typed_by_hand && misplaced_key(&scope, key, &field, previous, found);
            if !is_explained {
                unknown_key(map, mapping, key, &field, found);
            }
            continue;
        };
        previous = Some((member, field.element()));

        let mut part = Place {
            impact,
            name: member.name,
            scope: Some(&scope),
            ..outer
        };
        match member.role {
            FieldRole::Used | FieldRole::Selects | FieldRole::Target => {
                check_value(member.shape, &field, part, found);
            }
            FieldRole::Harmless => {
                part.impact = MistakeImpact::Harmless;
                check_value(member.shape, &field, part, found);
            }

            // These few entries of an otherwise unsupported field are allowed.
            FieldRole::UnsupportedExcept { switch, texts }
                if has_only(field.element(), switch, texts) => {}
            // Ignoring an unsupported field could drop a restriction, unless the field is empty.
            FieldRole::Unsupported | FieldRole::UnsupportedExcept { .. } => {
                if !is_empty(field.element()) {
                    found.add_closing(&field, FieldProblem::Unsupported);
                }
            }
        }
    }

    for member in map.members.iter().filter(|member| member.is_required) {
        // An empty list supplies no more than a missing one.
        let is_missing = match mapping.element().get(member.name) {
            Some(Element::List(items)) => items.is_empty(),
            value => value.is_none(),
        };
        if is_missing {
            let problem = match member.role {
                FieldRole::Target => FieldProblem::MissingTarget,
                _ => FieldProblem::Missing,
            };
            found.add(&mapping.member(member.name), problem);
        }
    }

    // `rule` checks a constraint between several fields. An API server would reject the object, but
    // it can still be served, so the problem is tolerated.
    if let Some(message) = map.rule.and_then(|rule| rule(mapping.element())) {
        found.add(mapping, FieldProblem::Tolerated(message));
    }
}

/// Records a key that is meant as a field of the schema. Returns whether `key` is one.
fn misplaced_key(
    scope: &Scope<'_>,
    key: &str,
    field: &Field<'_>,
    previous: Previous<'_>,
    found: &mut Mistakes,
) -> bool {
    let Some(advice) = scope.advice(key, field.element(), previous) else {
        return false;
    };
    match scope.map.unknown_keys {
        UnknownKeyPolicy::Close => found.add_closing(field, FieldProblem::Unknown(advice)),
        _ => found.add(field, FieldProblem::Unknown(advice)),
    }
    true
}

/// Records a key that is not in the schema, according to the mapping's policy for unknown keys.
fn unknown_key(map: &Map, mapping: &Field<'_>, key: &str, field: &Field<'_>, found: &mut Mistakes) {
    // There are too many unknown keys to describe, but each must still make its part fail closed.
    if !found.note_unknown_key() {
        if map.unknown_keys == UnknownKeyPolicy::Close {
            found.add_closing(field, FieldProblem::Unknown(String::new()));
        }
        return;
    }

    let known: Vec<_> = map.names().collect();
    let advice = field_advice(key, &known);
    let expected = || format!("expected one of {}", known.join(", "));
    match (map.unknown_keys, advice) {
        (UnknownKeyPolicy::Close, advice) => {
            found.add_closing(
                field,
                FieldProblem::Unknown(advice.unwrap_or_else(expected)),
            );
        }
        // Without any hint of a mistake, the key may be a newer field or hold a YAML anchor.
        (UnknownKeyPolicy::Ignore, None) => {}
        (UnknownKeyPolicy::Ignore | UnknownKeyPolicy::Warn, advice) => {
            found.add(
                field,
                FieldProblem::IgnoredKey(advice.unwrap_or_else(expected)),
            );
        }
    }

    // A list item without its selecting field applies too widely: a rule without a host matches all
    // hosts. This key may be that field under another name, if its value is a string, as a host is.
    if mapping.is_item()
        && matches!(field.element(), Element::String(_))
        && let Some(missing) = map.members.iter().find(|member| {
            member.role == FieldRole::Selects && mapping.element().get(member.name).is_none()
        })
    {
        let message = format!(
            "unknown field: if it is not meant as {}, remove it",
            missing.name
        );
        found.add(field, FieldProblem::Tolerated(message));
    }
}

/// Returns whether `element` is a mapping that contains nothing but the `switch` and the `texts`
/// entries.
fn has_only(element: &Element<'_>, switch: &str, texts: &[&str]) -> bool {
    let Element::Map(entries) = element else {
        return false;
    };
    entries.iter().all(|(key, value)| match value {
        Element::String(text) if key == switch => matches!(&**text, "true" | "false"),
        Element::String(_) => texts.contains(&&**key),
        _ => false,
    })
}

/// Returns whether a value has no content. That includes a mapping of empty lists.
fn is_empty(element: &Element<'_>) -> bool {
    let is_nothing =
        |element: &Element<'_>| *element == Element::Null || *element == Element::List(Vec::new());
    match element {
        Element::String(text) => text.is_empty(),
        Element::Map(entries) => entries.iter().all(|(_, value)| is_nothing(value)),
        other => is_nothing(other),
    }
}
