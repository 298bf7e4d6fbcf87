//! Detects documents that are fragments of an object or a list, because a `---` or a `kind` is
//! wrong. Without the fragment, the rest would look valid.

use std::hash::BuildHasher;

use portcullis_store::near_misses::meant_kind;
use portcullis_store::near_misses::words::misspells;
use portcullis_store::objects::{
    Covered, DocumentExtent, DocumentSyntax, Element, Kind, ParseMode, has_coverage, known_fields,
};
use zeroize::Zeroizing;

use super::ManifestDecoder;
use crate::refusals::{self, is_content, without_separator};

/// A document's text, and the lengths of the manifest's lists before it was decoded.
#[derive(Clone, Copy)]
pub(super) struct DocumentStart<'t> {
    text: &'t str,
    objects: usize,
    covered: usize,
    unnamed: usize,
}

impl<H: BuildHasher> ManifestDecoder<'_, H> {
    pub(super) fn start<'t>(&self, text: &'t str) -> DocumentStart<'t> {
        DocumentStart {
            text,
            objects: self.content.objects.len(),
            covered: self.content.covered.len(),
            unnamed: self.content.unnamed.len(),
        }
    }

    /// Marks the `previous` document's object as invalid if the rejected document is its
    /// continuation, as after a stray `---`.
    ///
    /// The previous document has yielded an object or, if it was invalid too, a coverage: the hosts
    /// and paths that may have to fail closed.
    pub(super) fn join(&mut self, previous: DocumentStart<'_>, rejected: DocumentStart<'_>) {
        let content = &mut self.content;

        // Each `DocumentStart` has the numbers of objects and coverages before its document, so a
        // difference shows what the previous document has yielded.
        let is_object = rejected.objects > previous.objects;
        let kind = match (
            content.objects.last(),
            content.covered.get(previous.covered),
        ) {
            (Some(defined), _) if is_object => defined.object.kind(),
            (_, Some((coverage, _))) if rejected.covered > previous.covered => coverage.id().0,
            // The previous document yielded nothing that this one could continue.
            _ => return,
        };
        let rest = without_separator(rejected.text);
        if !continues(kind, rest) {
            return;
        }

        // These kinds have no routes or access rules, so a partial object allows no more than the
        // whole one. It is served if it is new.
        if !has_coverage(kind) {
            if let Some(defined) = content.objects.last_mut() {
                let invalid = defined.invalid.get_or_insert_default();
                invalid.errors.add_for_whole_document();
            }
            return;
        }

        // The fragment may hold an access rule, so the partial object is dropped, and the coverage
        // is read from both documents together.
        if is_object {
            content.objects.pop();
        }
        content.covered.truncate(previous.covered);
        content.unnamed.truncate(previous.unnamed);
        let whole = Zeroizing::new([previous.text, rest].concat());
        self.cover(
            refusals::covered_by_text(&whole, DocumentExtent::Whole),
            &*whole,
        );
    }

    /// Records a document's coverage if its type is missing or misspelled, but seems to be a
    /// supported one. For a list, it does so for each item. Returns whether it found any.
    pub(super) fn cover_mistyped(
        &mut self,
        element: &Element<'_>,
        implied: Option<(&str, &str)>,
    ) -> bool {
        let mut is_ours = false;
        let items = meant_items(element);
        let documents = items.unwrap_or(std::slice::from_ref(element));
        for document in documents {
            let implied = implied.filter(|_| items.is_none());
            if let Some(kind) = meant_kind(document, implied, DocumentSyntax::WellFormed) {
                let covered = Covered::read(kind, document, "default", ParseMode::WELL_FORMED);
                self.cover(covered, document);
                is_ours = true;
            }
        }
        is_ours
    }
}

/// Returns whether a document of an unknown kind is a misspelled `List`, or is truncated in the
/// middle of its kind.
pub(super) fn has_damaged_kind(api_version: &str, kind: &str, element: &Element<'_>) -> bool {
    if element.text_at(["metadata", "name"]).is_some() {
        return false;
    }
    let is_cut_off =
        |known: Kind| known.is_read_in(api_version) && known.as_str().starts_with(kind);
    let is_list = api_version == "v1" && meant_items(element).is_some();
    is_list || Kind::with_api().any(is_cut_off)
}

fn meant_items<'a>(list: &'a Element<'a>) -> Option<&'a [Element<'a>]> {
    let Element::Map(entries) = list else {
        return None;
    };
    entries.iter().find_map(|(key, value)| match value {
        Element::List(items) if misspells(key, ["items"].into_iter()).is_some() => Some(&items[..]),
        _ => None,
    })
}

/// Returns whether `text` starts like the continuation of an object of this kind: indented, or with
/// one of its fields.
fn continues(kind: Kind, text: &str) -> bool {
    let Some(line) = text.lines().find(|line| is_content(line)) else {
        return false;
    };

    let key = line.split(':').next().unwrap_or_default().trim();
    if ["apiVersion", "kind", "metadata"].contains(&key) {
        return false;
    }
    let is_field = |(path, names): &(String, Vec<&str>)| path.is_empty() && names.contains(&key);
    line.starts_with(' ') || known_fields(kind).iter().any(is_field)
}
