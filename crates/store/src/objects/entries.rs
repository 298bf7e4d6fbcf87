//! Limits the list sizes in an Ingress, Gateway or route. An entry such as `{}` takes three bytes
//! as text, but hundreds when decoded.

use super::{Element, Kind};

/// The maximum number of list entries per [`BYTES`] of the object.
const MAX_ENTRIES: usize = 100_000;
const BYTES: usize = 1_500_000;
/// The Gateway API allows 32.
pub const MAX_PARENTS: usize = 256;

/// Returns an error message if an object's lists are too long to be decoded.
pub fn excess(kind: Kind, object: &Element<'_>) -> Option<String> {
    if !matches!(kind, Kind::Ingress | Kind::Gateway) && !kind.is_route() {
        return None;
    }

    let spec = object.get("spec")?;
    if spec.items_at(["parentRefs"]).len() > MAX_PARENTS {
        return Some(format!(
            "the route exceeds the limit of {MAX_PARENTS} parentRefs: split it"
        ));
    }

    let entries = entries(spec);
    // The limit is never lower than this, so a typical object need not be measured.
    if entries <= MAX_ENTRIES {
        return None;
    }
    let limit = MAX_ENTRIES * spec.size().div_ceil(BYTES);
    (entries > limit)
        .then(|| format!("the object exceeds the limit of {limit} entries in its lists: split it"))
}

/// Counts the items in all lists, except strings.
fn entries(element: &Element<'_>) -> usize {
    match element {
        Element::List(items) => items
            .iter()
            .map(|item| usize::from(!matches!(item, Element::String(_))) + entries(item))
            .sum(),
        Element::Map(fields) => fields.iter().map(|(_, value)| entries(value)).sum(),
        _ => 0,
    }
}
