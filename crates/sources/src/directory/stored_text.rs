//! The form in which an accepted manifest is stored: one line of JSON for each object that the gateway
//! reads, without comments.

use portcullis_store::annotations::{OWN_PREFIX, rows};
use portcullis_store::manifest::documents;
use portcullis_store::objects::foreign_policy::ForeignPolicy;
use portcullis_store::objects::{Element, Kind, ObjectName, ReadyPolicy};
use serde_json::json;

use super::endpoints;
use crate::refusals::identify;
use crate::sites::entries;

/// The type of a stored Secret, which has only its name.
pub(super) const WITHHELD_SECRET: &str = "portcullis.dev/withheld";

/// Returns what is stored in place of a Secret. While its file is invalid, that keeps the definition
/// in another file from taking over.
pub(super) fn withheld_secret(name: &ObjectName) -> String {
    let metadata = json!({"name": &*name.name, "namespace": &*name.namespace});
    let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "type": WITHHELD_SECRET});
    format!("{secret}\n---\n")
}

/// Returns the objects that `is_selected` accepts, between document separators. Sites and policies
/// without an API have no ID.
pub(super) fn select_objects(
    text: &str,
    mut is_selected: impl FnMut(Option<(Kind, ObjectName)>) -> bool,
) -> String {
    let mut selected = String::from("---\n");
    let mut add = |object: &Element<'_>| {
        let text = |key| object.get_str(key).unwrap_or_default();
        if is_selected(identify(text("apiVersion"), text("kind"), object))
            && let Ok(line) = serde_json::to_string(object)
        {
            selected.extend([&line, "\n---\n"]);
        }
    };

    for document in documents(text) {
        if let Some(sites) = entries::read(&document) {
            add(&entries::to_document(&sites.list));
        } else if let Ok(mut element) = document.content {
            visit_objects(&mut element, None, &mut add);
            element.wipe();
        }
    }
    selected
}

/// Passes each object in `element` that the gateway reads to `visit`. `list` is the `apiVersion` and
/// `kind` for items that lack their own.
fn visit_objects(
    element: &mut Element<'_>,
    list: Option<(&str, &str)>,
    visit: &mut dyn FnMut(&Element<'_>),
) {
    // A compiled policy has no `apiVersion` or `kind`, and is never a list item.
    if list.is_none() && ReadyPolicy::is_meant(element) {
        return visit(element);
    }

    let (implied_version, implied_kind) = list.unzip();
    let text = |key, implied| {
        element
            .get_str(key)
            .or(implied)
            .unwrap_or_default()
            .to_owned()
    };
    let (version, kind) = (
        text("apiVersion", implied_version),
        text("kind", implied_kind),
    );
    if (&*version, &*kind) == ("v1", "Endpoints") {
        let implied = Some(("discovery.k8s.io/v1", "EndpointSlice"));
        return endpoints::slices(element)
            .for_each(|mut it| visit_objects(&mut it, implied, visit));
    }

    // Other implementations' policies count too, because they can make routes fail closed.
    let is_read = Kind::with_api().any(|it| it.as_str() == kind && it.is_read_in(&version))
        || ForeignPolicy::recognize(&version, &kind, element).is_some();
    let Element::Map(entries) = element else {
        return;
    };

    if let Some(item_kind) = kind.strip_suffix("List")
        && let Some((_, Element::List(items))) = entries.iter_mut().rfind(|(key, _)| key == "items")
    {
        for item in items {
            visit_objects(item, Some((&version, item_kind)), visit);
        }
    } else if is_read {
        // A list may only have implied the type.
        entries.retain(|(key, _)| key != "apiVersion" && key != "kind");
        let written = [("apiVersion", version), ("kind", kind)];
        entries.extend(written.map(|(key, text)| (key.into(), Element::text(text))));
        visit(element);
    }
}

/// Returns whether version 0.6 may have closed routes for `text`, because it seems to have a guard
/// that its `stored` version lacks, or to have one in another place. Only words are compared.
pub(super) fn may_add_guard(text: &str, stored: &str) -> bool {
    const OTHER_GUARDS: [&str; 5] = [
        "Auth",
        "Policy",
        "frontend",
        "ingress.kubernetes.io/",
        OWN_PREFIX,
    ];

    let guards = rows().filter(|row| row.is_guard()).map(|row| row.name);
    let mut is_guarded = false;
    for guard in guards.chain(OTHER_GUARDS) {
        let count = text.matches(guard).count();
        if count > stored.matches(guard).count() {
            return true;
        }
        is_guarded |= count > 0;
    }

    // Hosts, paths and networks have a dot or a slash.
    let lines = text.lines().filter_map(|line| line.split('#').next());
    let mut words = lines.flat_map(|line| line.split(|c: char| " \t,:\"'[]{}".contains(c)));
    is_guarded && words.any(|word| word.contains(['.', '/']) && !stored.contains(word))
}
