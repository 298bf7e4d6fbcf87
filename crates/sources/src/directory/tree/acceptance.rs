//! Accepts the edits of all manifests together, or refuses them together
//! (`docs/rules/last-good-version.md`). Data, such as Secrets and endpoints, is applied either way.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;
use std::path::Path;
use std::sync::Arc;
use std::time::Instant;

use ahash::{AHashMap, AHashSet};
use portcullis_base::diagnostics::{Diagnostic, Effect, Reason, Repair, Severity};
use portcullis_store::batch::FolderRefusal;
use portcullis_store::objects::{Kind, Object};

use super::super::content::{self, DecodedFiles, DefinedObject};
use super::super::diagnostics::Capped;
use super::super::stored_text::select_objects;
use super::{CheckReason, ObjectId, RankedFileGroup, Tree, object_ref};

/// A version of each of some files.
pub(super) type Versions = BTreeMap<Arc<RankedFileGroup>, DecodedFiles>;

impl Tree {
    /// Applies the waiting edits if the folders are valid with them, and otherwise refuses them.
    pub fn settle(&mut self, now: Instant) {
        let folder_errors = self.folder_errors();
        self.is_unsettled |= folder_errors != self.known_folder_errors;
        self.known_folder_errors = folder_errors;

        while self.synced && take(&mut self.is_unsettled) {
            let has_all_sites = self.read_related_sites(now);
            let (findings, conflicts) = self.judge_together();
            let is_valid = has_all_sites
                && self.known_folder_errors.is_empty()
                && !self.waiting.values().any(DecodedFiles::is_refused)
                && !findings.values().any(DecodedFiles::is_refused);

            let is_deploying = self.schedule.holds_edits()
                || self
                    .schedule
                    .missing()
                    .any(|place| self.has_configuration(place));
            if is_valid && is_deploying {
                // A deleted password file may have been renamed together with its site's option.
                let is_deleted = |_: &_, content: &mut DecodedFiles| content.is_deleted;
                let deleted = Vec::from_iter(self.waiting.extract_if(.., is_deleted));
                self.apply_data(&conflicts);
                self.waiting.extend(deleted);
                self.save();
                self.is_unsettled = true;
                return;
            } else if is_valid {
                self.accept(findings);
            } else if self.schedule.has_missing_manifest()
                || !has_all_sites && self.schedule.has_open_manifest()
            {
                // The error may end with that file, as if it is being renamed or written.
                self.is_unsettled = true;
                return;
            } else {
                self.refuse(findings, &conflicts);
            }
            self.save();

            // Another file may have to supply an object that was withdrawn.
            self.check_all(&[], CheckReason::Again, now);
        }
    }

    /// Applies what could be read of refused folders, so that a command can report all problems in
    /// one run.
    pub fn apply_anyway(&mut self) {
        let (findings, _) = self.judge_together();
        let (places, refusal) = (
            Vec::from_iter(self.waiting.keys().cloned()),
            self.refusal.take(),
        );
        self.accept(findings);
        self.refusal = refusal;
        for place in &places {
            self.forget_reading(place);
        }
    }

    fn accept(&mut self, findings: Versions) {
        let mut versions = take(&mut self.waiting);
        for (place, content) in &mut versions {
            self.keep_versions_within_budget(place, content);
        }
        self.commit_with(versions, findings);

        self.dirty.extend(take(&mut self.shared_errors).into_keys());
        self.outdated |= self.refusal.take().is_some();
        self.has_accepted = true;
    }

    /// Applies `versions`, with the sites and diagnostics that were found for them together.
    pub(super) fn commit_with(&mut self, mut versions: Versions, findings: Versions) {
        for (place, mut found) in findings {
            if !found.diagnostics.is_empty() {
                let known = self.units.entry(place.clone()).or_default();
                let own = &mut known.findings.get_or_insert_default().diagnostics;
                own.append(&mut found.diagnostics);
                self.dirty.insert(place.clone());
            }
            versions.entry(place).or_default().add_generated(found);
        }
        self.commit(versions);
    }

    fn refuse(&mut self, findings: Versions, conflicts: &AHashSet<ObjectId>) {
        let mut errors = self.known_folder_errors.clone();
        let mut line = None;
        for (place, content) in self.waiting.iter().chain(&findings) {
            if !content.is_refused() {
                continue;
            }
            if errors.is_empty() {
                line = content.error_line;
            }
            let found = content.diagnostics.iter();
            errors.extend(
                found
                    .filter(|it| it.severity == Severity::Error)
                    .map(|it| Diagnostic {
                        file: Some(place.unit.path.clone()),
                        ..it.clone()
                    }),
            );
        }
        self.refusal = Some(FolderRefusal {
            errors,
            line,
            has_accepted: self.has_accepted,
        });

        self.dirty.extend(take(&mut self.shared_errors).into_keys());
        for (place, found) in findings {
            self.dirty.insert(place.clone());
            self.shared_errors.insert(place, found.diagnostics);
        }
        self.outdated = true;
        self.apply_data(conflicts);
    }

    /// Returns the errors of the unreadable folders that may contain manifests.
    fn folder_errors(&self) -> Vec<Diagnostic> {
        let may_have_manifests = |path: &Path| {
            let mut known = self
                .units
                .keys()
                .filter(|it| it.unit.path.starts_with(path));
            let is_optional = self.roots.paths().iter().skip(1).any(|root| root == path)
                && matches!(path.try_exists(), Ok(false));
            match known.clone().next() {
                Some(_) => known.any(|place| place.unit.is_manifest()),
                None => !is_optional && !path.ends_with("lost+found"),
            }
        };

        let mut errors = Vec::new();
        for path in self.folders.all_unreadable() {
            if !self.is_mounted() && may_have_manifests(path) {
                let found = self.folders.diagnostics_about(path).into_iter();
                let file = Some(Arc::new(path.clone()));
                errors.extend(found.map(|it| Diagnostic {
                    file: file.clone(),
                    ..it
                }));
            }
        }
        errors
    }

    /// Reads the site files again that share a host with an edited one, because paths inherit across
    /// files. Returns `false` if one of them is missing or being written.
    fn read_related_sites(&mut self, now: Instant) -> bool {
        loop {
            let mut related = BTreeSet::new();
            for (place, content) in &self.waiting {
                let written = content.sites.iter().map(|entry| &entry.location.host);
                for host in self
                    .site_hosts
                    .get(place)
                    .into_iter()
                    .flatten()
                    .chain(written)
                {
                    let files = self.site_files.all(host).iter().map(|(file, _)| file);
                    related.extend(files.filter(|it| !self.waiting.contains_key(*it)).cloned());
                }
            }
            if related.is_empty() {
                return true;
            }

            let related = Vec::from_iter(related);
            self.check_all(&related, CheckReason::Again, now);
            self.is_unsettled = false;
            if !related.iter().all(|place| self.waiting.contains_key(place)) {
                return false;
            }
        }
    }

    /// Returns what depends on several files: the objects of the sites, and the errors about
    /// definitions that differ. Also returns the objects with such definitions.
    fn judge_together(&self) -> (Versions, AHashSet<ObjectId>) {
        let mut findings = self.expand_sites(&self.waiting);
        let mut conflicts = AHashSet::new();
        let mut edited = AHashMap::new();
        for (place, content) in &self.waiting {
            let (mut errors, mut first_line) = (Capped::default(), None);
            for (id, digest, line) in content.definitions() {
                let unedited = self.objects.all(&id).iter().find(|(other, _)| {
                    other.unit.is_manifest() && !self.waiting.contains_key(other)
                });
                let (other, expected) = match unedited {
                    Some((other, digest)) => (other, *digest),
                    None => *edited.entry(id.clone()).or_insert((place, digest)),
                };
                if expected != digest {
                    errors.push(defined_twice(&id, other));
                    first_line = first_line.or(line);
                    conflicts.insert(id);
                }
            }
            for error in errors.into_list() {
                findings
                    .entry(place.clone())
                    .or_default()
                    .add_error(error, first_line);
            }
        }
        (findings, conflicts)
    }

    pub(super) fn expand_sites(&self, versions: &Versions) -> Versions {
        let (places, files): (Vec<_>, Vec<_>) = versions
            .iter()
            .filter(|(_, content)| !content.sites.is_empty())
            .map(|(place, content)| {
                (
                    place.clone(),
                    (place.unit.path.as_path(), &content.sites[..]),
                )
            })
            .unzip();
        places
            .into_iter()
            .zip(content::expand_sites(&files, &self.hasher))
            .collect()
    }

    /// Applies the data in the valid files among the waiting ones.
    fn apply_data(&mut self, conflicts: &AHashSet<ObjectId>) {
        let mut waiting = take(&mut self.waiting);
        let is_refused = |place: &_| waiting.get(place).is_some_and(DecodedFiles::is_refused);
        let mut passwords = Vec::new();
        for (place, content) in waiting.iter().filter(|(_, it)| !it.is_refused()) {
            // An invalid file may still define the object, and differently.
            let is_certain = |defined: &DefinedObject| {
                let others = self.objects.all(&defined.id());
                !conflicts.contains(&defined.id()) && !others.iter().any(|(it, _)| is_refused(it))
            };
            let mut data = Vec::from_iter(&content.objects);
            data.retain(|defined| is_data(&defined.object) && is_certain(defined));

            // A password file cannot have moved into another file, so even its deletion applies.
            if place.unit.password_file().is_none() {
                self.apply_some(place, content, &data);
            } else if data.len() == content.objects.len() || self.displace_copies(place) {
                passwords.push(place.clone());
            }
        }

        let passwords = passwords
            .iter()
            .filter_map(|it| waiting.remove_entry(it))
            .collect();
        self.waiting = waiting;
        self.commit(passwords);
    }

    /// Withdraws the equal copies of a password file that is in use and has been edited, so that they
    /// keep no removed user in. Returns `false` if the file is not in use.
    fn displace_copies(&mut self, place: &Arc<RankedFileGroup>) -> bool {
        let Some((id, _)) = self
            .units
            .get(place)
            .and_then(|it| it.objects.first().cloned())
        else {
            return false;
        };
        for (copy, _) in self.objects.all(&id).to_vec() {
            if copy != *place && copy.unit.password_file().is_some() {
                self.objects.remove(&id, &copy);
                let known = self.units.entry(copy.clone()).or_default();
                (known.text, known.objects) = Default::default();
                self.decode_again(copy);
            }
        }
        true
    }

    /// Applies some objects of a waiting version, and adds them to the file's accepted text.
    fn apply_some(
        &mut self,
        place: &Arc<RankedFileGroup>,
        content: &DecodedFiles,
        objects: &[&DefinedObject],
    ) {
        let mut changed = AHashMap::new();
        for defined in objects {
            if self.put_ahead(place, defined) {
                changed.insert(defined.id(), defined.digest);
            }
        }
        if changed.is_empty() {
            return;
        }

        self.withdraw_moved(place, &changed);

        let is_changed = |id: Option<ObjectId>| id.is_some_and(|id| changed.contains_key(&id));
        let known = self.units.entry(place.clone()).or_default();
        if let Some(new) = &content.text {
            let old = known.text.as_deref().map_or("", |text| text);
            let text = select_objects(old, |id| !is_changed(id)) + &select_objects(new, is_changed);
            known.text = Some(Arc::new(text.into()));
            self.unsaved.insert(place.clone());
        }
        known.objects.retain(|(id, _)| !changed.contains_key(id));
        known.objects.extend(changed);
    }

    /// Removes the older versions of objects that have moved to `place` from the accepted texts of
    /// other files. A restart could otherwise bring back a user who was removed.
    fn withdraw_moved(&mut self, place: &Arc<RankedFileGroup>, moved: &AHashMap<ObjectId, u64>) {
        let mut by_file = BTreeMap::<_, AHashSet<_>>::new();
        for (id, digest) in moved {
            for (other, version) in self.objects.all(id) {
                if other != place && other.unit.is_manifest() && version != digest {
                    by_file.entry(other.clone()).or_default().insert(id);
                }
            }
        }

        for (other, ids) in by_file {
            for id in &ids {
                self.objects.remove(id, &other);
            }
            let known = self.units.entry(other.clone()).or_default();
            known.objects.retain(|(id, _)| !ids.contains(id));
            if let Some(text) = &known.text {
                let rest = select_objects(text, |id| id.is_none_or(|id| !ids.contains(&id)));
                known.text = Some(Arc::new(rest.into()));
            }
            self.unsaved.insert(other);
        }
    }
}

/// Returns whether a typo in another file must not delay changes of `object`.
fn is_data(object: &Object) -> bool {
    match object {
        Object::Secret(_) | Object::EndpointSlice(_) | Object::Pod(_) => true,
        Object::ConfigMap(config_map) => config_map.data.values().any(|value| {
            value.contains("-----BEGIN CERTIFICATE-----") || value.contains("-----BEGIN X509 CRL")
        }),
        other => other.kind() == Kind::ClusterTrustBundle,
    }
}

fn defined_twice(id: &ObjectId, other: &RankedFileGroup) -> Diagnostic {
    let message = "another file defines it differently";
    Diagnostic::new(
        Severity::Error,
        object_ref(id),
        "",
        Reason::Duplicate,
        message,
    )
    .with_effect(Effect::Refused)
    .with_repair(Repair::Deduplicate(other.unit.path.clone()))
}
