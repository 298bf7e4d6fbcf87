//! Starts with the last accepted configuration, from the previous generation or the on-disk cache.
//! Whatever differs from it in the folders is an edit like any other.

use std::collections::HashMap;
use std::mem::take;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use portcullis_base::text::SecretText;

use super::super::cache::{ManifestCache, StoredManifests, StoredVersion};
use super::super::content::{self, DecodedFiles};
use super::super::file_group::{FileGroup, RankedFileGroup};
use super::Tree;
use super::acceptance::Versions;
use crate::LastGood;

/// What is known of the last accepted configuration during the first scan.
#[derive(Default)]
pub(super) struct EarlierVersions {
    /// The texts that differed from their files when the previous generation last looked.
    inherited: HashMap<PathBuf, Arc<SecretText>>,
    is_inherited: bool,
    stored: StoredManifests,
    /// The accepted version of some file is unknown.
    is_incomplete: bool,
    /// The site files, which are applied together.
    with_sites: Versions,
}

impl Tree {
    /// Sets the sources of the last accepted configuration. It must be called before the first scan.
    pub fn start_from(&mut self, inherited: Vec<LastGood>, cache: Option<&Path>) {
        self.earlier.is_inherited = !inherited.is_empty();
        self.earlier.inherited = inherited.into_iter().map(|it| (it.path, it.text)).collect();
        if let Some(folder) = cache {
            let (cache, stored) = ManifestCache::open(folder, &self.roots);
            self.cache = Some(cache);
            self.earlier.stored = stored;
        }
    }

    /// Finishes the pending writes to the on-disk cache, and makes no more.
    pub fn close_cache(&mut self) {
        self.cache = None;
    }

    /// Applies the accepted version of a manifest that the first scan has found, if that is not
    /// `current`. Returns whether it is.
    pub(super) fn restore_earlier(
        &mut self,
        place: &Arc<RankedFileGroup>,
        current: &DecodedFiles,
    ) -> bool {
        if self.synced || self.units.contains_key(place) {
            return false;
        }

        let earlier = &mut self.earlier;
        let path = &**place.unit.path;
        let is_valid = !current.is_refused();
        let text = current.text.as_deref().filter(|_| is_valid);
        let stored = earlier.stored.take(path, text.map(|text| &**text));
        match (earlier.inherited.remove(path), stored) {
            (Some(text), _) => self.restore(place, &text),
            (None, _) if earlier.is_inherited && is_valid => return true,
            (None, StoredVersion::Same) => return true,
            (None, StoredVersion::Other(text)) => self.restore(place, &text),
            (None, StoredVersion::New) => {}
            (None, StoredVersion::Unknown) if is_valid => return true,
            (None, StoredVersion::Unknown | StoredVersion::Lost) => earlier.is_incomplete = true,
        }
        false
    }

    /// Applies a version without waiting, so that the store fills while the first scan goes on.
    pub(super) fn accept_as_before(&mut self, place: &Arc<RankedFileGroup>, content: DecodedFiles) {
        // Only edits are compared with other definitions, so this version must become one too.
        let mut ids = content.definitions().map(|(id, ..)| id);
        if ids.any(|id| self.objects.first_file(&id).is_some()) {
            self.earlier.is_incomplete |=
                !self.earlier.is_inherited && !self.earlier.stored.is_whole();
            self.again.push(place.clone());
        }
        drop(ids);
        self.commit_earlier(place, content);
    }

    fn commit_earlier(&mut self, place: &Arc<RankedFileGroup>, content: DecodedFiles) {
        if content.sites.is_empty() {
            self.commit([(place.clone(), content)].into());
        } else {
            self.site_hosts.entry(place.clone()).or_default();
            self.earlier.with_sites.insert(place.clone(), content);
        }
    }

    fn restore(&mut self, place: &Arc<RankedFileGroup>, text: &str) {
        if text.is_empty() {
            return;
        }
        let content = content::decode_accepted(&place.unit, text, &self.hasher);
        if content.broken {
            self.earlier.is_incomplete = true;
        } else {
            self.commit_earlier(place, content);
        }
    }

    /// Completes the accepted configuration with the manifests that the first scan has not found.
    pub(super) fn finish_restoring(&mut self) {
        let earlier = &mut self.earlier;
        let (stored, is_readable) = earlier.stored.take_remaining(&self.roots);
        let mut unlisted = take(&mut earlier.inherited);
        if !earlier.is_inherited {
            earlier.is_incomplete |= !is_readable;
            unlisted.extend(stored);
        }

        for (path, text) in unlisted {
            if let (Some(root), Some(unit)) =
                (self.roots.root_for_file(&path), FileGroup::of(&path))
            {
                let place = Arc::new(RankedFileGroup { root, unit });
                self.restore(&place, &text);

                // In an unreadable folder, the file may still exist.
                let is_above = |folder: &PathBuf| path.starts_with(folder) && path != *folder;
                if !self.folders.all_unreadable().any(is_above) {
                    self.wait(&place, DecodedFiles::deleted());
                }
            }
        }

        let earlier = take(&mut self.earlier);
        let mut findings = self.expand_sites(&earlier.with_sites);
        let has_errors = findings.values().any(DecodedFiles::is_refused);
        if has_errors {
            // As edits, they are judged again, and their errors are reported.
            let places = earlier.with_sites.keys();
            self.again
                .extend(places.filter(|it| !self.waiting.contains_key(*it)).cloned());
        }
        for (place, found) in &mut findings {
            // The lines of a stored text are not those of its file.
            if has_errors || self.waiting.contains_key(place) {
                found.diagnostics.clear();
                found.site_lines.clear();
            }
        }
        self.commit_with(earlier.with_sites, findings);

        let is_known = earlier.is_inherited || earlier.stored.has_configuration();
        self.has_accepted = is_known && !earlier.is_incomplete && !has_errors;
        self.is_unsettled = true;
    }
}
