//! Keeps the last good versions of objects that an edit has put over their budget, or whose new
//! version has caused a crash.
//!
//! Their manifest is valid, and its other objects are applied. Its accepted text is therefore the new
//! text, preceded by the old versions of these objects.

use std::sync::Arc;

use ahash::AHashSet;
use portcullis_store::budget::is_over_budget;

use super::super::content::DecodedFiles;
use super::super::stored_text::select_objects;
use super::{RankedFileGroup, Tree};

impl Tree {
    /// Prepends to a manifest's text the last good versions that the store will keep in use.
    pub(super) fn keep_versions_within_budget(
        &self,
        place: &Arc<RankedFileGroup>,
        content: &mut DecodedFiles,
    ) {
        let Some(known) = self.units.get(place) else {
            return;
        };
        let (Some(previous), Some(text)) = (&known.text, &content.text) else {
            return;
        };

        // Only objects that may have changed are measured, because the store repeats that work.
        let mut unchanged = AHashSet::new();
        if !known.has_older_objects {
            unchanged.extend(known.objects.iter().map(|(_, digest)| *digest));
        }
        let edited = content
            .objects
            .iter()
            .filter(|it| !unchanged.contains(&it.digest));
        let too_large = edited
            .filter(|it| is_over_budget(&it.object))
            .map(|it| it.id());
        let covered = content.covered.iter().map(|(coverage, _)| coverage.id());
        let mut refused: AHashSet<_> = too_large.chain(covered).collect();
        if refused.is_empty() {
            return;
        }

        let mut merged = select_objects(previous, |id| id.is_some_and(|id| refused.remove(&id)));
        merged.push_str(text);
        content.text = Some(Arc::new(merged.into()));
        content.has_older_objects = true;
    }
}
