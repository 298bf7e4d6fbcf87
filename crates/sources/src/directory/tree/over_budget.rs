//! Last good versions of objects that an edit has put over their budget.
//!
//! Their manifest is valid, and its other objects are applied. So its last good text is the new
//! one, preceded by the old versions of these objects: of two definitions, the first one counts.

use std::sync::Arc;
use std::time::Instant;

use ahash::AHashSet;
use portcullis_store::budget::is_over_budget;
use portcullis_store::objects::Element;

use super::super::cache::objects_as_lines;
use super::super::content::{Content, Defined};
use super::{ObjectId, Place, Tree};
use crate::refusals::identify;

impl Tree {
    /// Adds to the text of a valid manifest the last good versions that the store will keep in use.
    pub(super) fn keep_versions_within_budget(
        &mut self,
        place: &Arc<Place>,
        content: &mut Content,
        now: Instant,
    ) {
        let Some(text) = content.text.clone() else {
            return;
        };
        let refused = self.edited_over_budget(place, &content.objects, &text);
        if refused.is_empty() {
            return;
        }

        self.restore_cached(place, None, now);
        let Some(previous) = self.units.get(place).and_then(|known| known.text.as_ref()) else {
            return;
        };

        let mut merged = documents_of(refused, previous);
        merged.push_str(text.trim_start_matches('\u{feff}'));
        content.text = Some(Arc::new(merged.into()));
        content.is_over_budget = true;
    }

    /// Measures only what may have changed, because the store repeats that work.
    fn edited_over_budget(
        &self,
        place: &Arc<Place>,
        objects: &[Defined],
        text: &str,
    ) -> AHashSet<ObjectId> {
        let is_edited_since_stop = || {
            self.cache
                .as_ref()
                .is_some_and(|cache| cache.has_other_version(&place.unit.path, text))
        };
        let unchanged: AHashSet<u64> = match self.units.get(place) {
            // There is no earlier version to keep.
            None if !is_edited_since_stop() => return AHashSet::new(),
            Some(known) if !known.is_outdated() => {
                known.objects.iter().map(|(_, digest)| *digest).collect()
            }
            _ => AHashSet::new(),
        };

        objects
            .iter()
            .filter(|defined| {
                !unchanged.contains(&defined.digest) && is_over_budget(&defined.object)
            })
            .map(Defined::id)
            .collect()
    }
}

/// The first definition of each `wanted` object in `text`, between document separators.
fn documents_of(mut wanted: AHashSet<ObjectId>, text: &str) -> String {
    let lines = objects_as_lines(text).unwrap_or_default();

    let mut documents = String::from("---\n");
    for line in String::from_utf8_lossy(&lines).lines() {
        if id_of(line).is_some_and(|id| wanted.remove(&id)) {
            documents.extend([line, "\n---\n"]);
        }
    }
    documents
}

fn id_of(json: &str) -> Option<ObjectId> {
    let object: Element<'_> = serde_json::from_str(json).ok()?;
    identify(
        object.get_str("apiVersion")?,
        object.get_str("kind")?,
        &object,
    )
}
