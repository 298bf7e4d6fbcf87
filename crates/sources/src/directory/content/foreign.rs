//! Recognizes the files of other programs, such as a Compose file or a playbook.

use portcullis_store::annotations::rows;
use portcullis_store::manifest::ManifestDocument;
use portcullis_store::objects::Element;

/// The keys of manifests, site files, encrypted files and compiled policies.
const OWN_KEYS: [&str; 8] = [
    "apiVersion",
    "kind",
    "metadata",
    "spec",
    "sites",
    "sops",
    "scope",
    "groups",
];

/// Whether `document` was plainly not written for the gateway. Plain text and flat YAML can be what
/// is left of a damaged manifest, so they do not count.
pub fn is_foreign(document: &ManifestDocument<'_>) -> bool {
    let Ok(element) = &document.content else {
        return false;
    };
    let is_json = document.text.trim_start().starts_with(['{', '[']);
    let is_nested = |value: &Element<'_>| matches!(value, Element::Map(_) | Element::List(_));
    (is_json || entries(element).any(is_nested))
        && !has_own_key(element)
        && !entries(element).any(|entry| has_own_key(entry) || entry.get("to").is_some())
        // A site file with a misspelled heading has its options one level deeper.
        && !entries(element).flat_map(entries).any(has_guard)
}

fn has_own_key(element: &Element<'_>) -> bool {
    OWN_KEYS.iter().any(|key| element.get(key).is_some()) || has_guard(element)
}

fn has_guard(element: &Element<'_>) -> bool {
    matches!(element, Element::Map(_))
        && rows().any(|row| row.is_guard() && element.get(row.name).is_some())
}

/// Returns the values of a map, or the items of a list.
fn entries<'e, 'a>(element: &'e Element<'a>) -> impl Iterator<Item = &'e Element<'a>> {
    let (members, items) = match element {
        Element::Map(members) => (&members[..], &[][..]),
        Element::List(items) => (&[][..], &items[..]),
        _ => (&[][..], &[][..]),
    };
    members.iter().map(|(_, value)| value).chain(items)
}
