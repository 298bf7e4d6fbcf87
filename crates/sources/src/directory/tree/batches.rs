//! Builds batches from a tree's changes.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Instant;

use portcullis_base::diagnostics::{Diagnostic, Effect, Reason, Repair, Severity, quoted};
use portcullis_base::names::HostPattern;
use portcullis_store::objects::{Kind, ObjectName};
use portcullis_store::{Unreadable, UnusableFile};

use super::super::diagnostics::{Capped, defined_again, file_error};
use super::super::file_group::FileGroup;
use super::super::misnamed_files::{no_certificates, no_manifests};
use super::{RankedFileGroup, Tree, object_ref};
use crate::{Batch, FileDiagnostics, LastGood, SourceHealth};

impl Tree {
    /// Returns the changes since the last call, if any.
    pub fn take_batch(&mut self) -> Option<Batch> {
        self.settle(Instant::now());

        // The end of the first scan is announced even if there are no objects.
        let completes_sync = self.synced && !self.announced;
        self.announced |= self.synced;

        let batch = Batch {
            events: std::mem::take(&mut self.events),
            origins: std::mem::take(&mut self.origins),
            sites: std::mem::take(&mut self.sites),
            diagnostics: self.take_diagnostics(),
            health: self.take_health(),
            outdated: self.take_outdated(),
            unreadable: self.take_unreadable(),
            precedes_edits: std::mem::take(&mut self.precedes_edits),
            synced: self.synced,
            ..Batch::default()
        };

        let has_changes = !batch.events.is_empty()
            || !batch.origins.is_empty()
            || !batch.sites.is_empty()
            || !batch.diagnostics.is_empty()
            || batch.precedes_edits
            || batch.health.is_some()
            || batch.outdated.is_some()
            || batch.unreadable.is_some();
        (completes_sync || has_changes).then_some(batch)
    }

    fn take_unreadable(&mut self) -> Option<Unreadable> {
        let mut secrets = BTreeSet::new();
        for (place, names) in &self.stale {
            for name in names {
                // A Secret that another file provides does not depend on this one.
                let winner = self.objects.first_file(&(Kind::Secret, name.clone()));
                if winner.is_none_or(|winner| winner == place) {
                    secrets.insert(name.clone());
                }
            }
        }

        for folder in self.folders.all_unreadable() {
            let units = self.units.iter();
            let below = units.filter(|(place, _)| place.unit.path.starts_with(folder));
            for ((kind, name), _) in below.flat_map(|(_, known)| &known.objects) {
                if *kind == Kind::Secret {
                    secrets.insert(name.clone());
                }
            }
        }

        let current = Unreadable {
            secrets,
            has_manifests: self.refusal.is_some(),
            certificate_files: self.unusable_files(),
        };
        if current == self.unreadable {
            return None;
        }
        self.unreadable = current.clone();
        Some(current)
    }

    fn unusable_files(&self) -> BTreeSet<UnusableFile> {
        let mut all = BTreeSet::new();
        for place in self.stale.keys().filter(|place| place.unit.is_pair()) {
            let file = place.unit.files().find(|file| file.exists());
            let hosts = self.keyless_hosts.get(place).cloned();
            all.insert(UnusableFile {
                path: ObjectName::of_file(file.unwrap_or(&place.unit.path)),
                secret: Some(place.unit.secret_in(&self.namespace)),
                hosts: hosts.unwrap_or_else(|| vec![HostPattern::Any]),
            });
        }

        for folder in self.folders.all_unreadable() {
            // A manifest folder may be optional, and is then no error.
            let mut errors = self.known_folder_errors.iter();
            let is_required = errors.any(|error| error.file.as_deref() == Some(folder));
            if is_required || (self.is_mounted() && !folder.ends_with("lost+found")) {
                all.insert(UnusableFile {
                    path: ObjectName::of_file(folder),
                    secret: None,
                    hosts: vec![HostPattern::Any],
                });
            }
        }
        all
    }

    /// Returns the diagnostics of each file for which they have changed.
    fn take_diagnostics(&mut self) -> Vec<FileDiagnostics> {
        let mut files: BTreeMap<PathBuf, Vec<Diagnostic>> = BTreeMap::new();
        for path in self.folders.take_dirty() {
            // A root that is a file can have diagnostics of both the path and the content.
            if let Some(unit) = FileGroup::of(&path) {
                self.dirty.extend(self.roots.affected_by(&path).map(|root| {
                    Arc::new(RankedFileGroup {
                        root,
                        unit: unit.clone(),
                    })
                }));
            }
            files.insert(path.clone(), self.folders.diagnostics_about(&path));
        }

        for place in std::mem::take(&mut self.dirty) {
            // A file without diagnostics gets an entry too, which clears its earlier ones.
            for file in place.unit.files() {
                files
                    .entry(file.to_owned())
                    .or_insert_with(|| self.folders.diagnostics_about(file));
            }
            for diagnostic in self.group_diagnostics(&place) {
                let file = place.unit.file_of(&diagnostic.field).to_owned();
                files.entry(file).or_default().push(diagnostic);
            }
        }

        // If nothing at all was found, each root folder without another problem gets a warning.
        // Mounted folders serve different namespaces, so each is checked on its own.
        for (index, root) in self.roots.paths().iter().enumerate() {
            // A root that is a single file or is missing is not an empty folder.
            if !self.folders.contains(root) {
                continue;
            }
            let found = files
                .entry(root.clone())
                .or_insert_with(|| self.folders.diagnostics_about(root));
            if found.is_empty() && self.is_mounted() && self.has_no_object_in(index) {
                found.push(no_certificates());
            } else if found.is_empty() && self.has_nothing() {
                found.push(no_manifests());
            }
        }

        files
            .into_iter()
            .filter_map(|(path, diagnostics)| self.reported.update(path, diagnostics))
            .collect()
    }

    fn has_no_object_in(&self, root: usize) -> bool {
        let mut units = self.units.iter();
        self.synced && units.all(|(place, unit)| place.root != root || unit.objects.is_empty())
    }

    /// Returns whether there is neither an object nor a file whose diagnostics explain that.
    fn has_nothing(&self) -> bool {
        self.synced
            && self.objects.is_empty()
            && self
                .units
                .values()
                .all(|unit| !unit.findings().has_reports())
    }

    /// Returns the file group's own problems, and those that depend on other files: duplicate
    /// objects, and unknown kinds, which only their first file reports.
    fn group_diagnostics(&self, place: &Arc<RankedFileGroup>) -> Vec<Diagnostic> {
        let Some(known) = self.units.get(place) else {
            return Vec::new();
        };

        let mut diagnostics = Capped::default();
        for (id, _) in &known.objects {
            // Manifests agree with each other, or are refused. Certificate files refuse nothing, so
            // the first one with a name counts.
            let Some(first) = self.objects.first_file(id).filter(|first| *first != place) else {
                continue;
            };
            if place.unit.key.is_none() && first.unit.key.is_none() {
                // Charts repeat objects such as Namespaces and Services, which grant no access.
                let is_route = id.0 == Kind::Ingress || id.0.traffic().is_some();
                if is_route || place.unit.password_file().is_some() {
                    diagnostics.push(defined_again(object_ref(id), &first.unit.path));
                }
                continue;
            }
            let message = "another file uses the same name, so this one is ignored";
            diagnostics.push(
                Diagnostic::new(
                    Severity::Error,
                    object_ref(id),
                    "",
                    Reason::Duplicate,
                    message,
                )
                .with_effect(Effect::Ignored)
                .with_repair(Repair::Deduplicate(first.unit.path.clone())),
            );
        }

        for unknown in &known.findings().unknown {
            // The gateway does not read ServiceAccounts, but the CA does, so they are not reported
            // as unread.
            let is_read_by_ca = self.ca_reads_accounts && unknown.kind == "ServiceAccount";

            // Each unknown kind is reported only by its first file.
            if is_read_by_ca || self.unknown.first_file(unknown) != Some(place) {
                continue;
            }
            let kind = quoted(&unknown.kind);
            let api_version = quoted(&unknown.api_version);
            let message = format!(
                "objects of kind {kind} ({api_version}) are not read (reported once per kind)"
            );
            diagnostics.push(Diagnostic {
                severity: Severity::Info,
                ..file_error(Reason::UnknownKind, message).with_effect(Effect::Ignored)
            });
        }

        let mut all = known.findings().diagnostics.clone();
        all.extend(self.shared_errors.get(place).into_iter().flatten().cloned());
        all.extend(diagnostics.into_list());
        all
    }

    /// Returns the accepted texts that the next generation cannot read from their files, if that list
    /// may have changed.
    fn take_outdated(&mut self) -> Option<Vec<LastGood>> {
        if !self.synced || !std::mem::take(&mut self.outdated) {
            return None;
        }

        let unreadable: Vec<_> = self.folders.all_unreadable().collect();
        let outdated = self.units.iter().filter(|(place, known)| {
            let is_unreadable = || unreadable.iter().any(|it| place.unit.path.starts_with(it));
            known.has_older_objects
                || self.waiting.contains_key(*place)
                || place.unit.is_manifest() && is_unreadable()
        });
        let texts = outdated.map(|(place, known)| LastGood {
            path: place.unit.path.to_path_buf(),
            text: known.text.clone().unwrap_or_default(),
        });
        Some(texts.collect())
    }

    /// Returns the health, if it has changed.
    fn take_health(&mut self) -> Option<SourceHealth> {
        let unhealthy = self.roots.paths().iter().find_map(|root| {
            let problem = self.folders.why_unreadable(root)?;
            Some(SourceHealth::Unhealthy(format!(
                "{}: {problem}",
                root.display()
            )))
        });
        let refused = self.refusal.clone().map(SourceHealth::Refused);
        let health = refused.or(unhealthy).unwrap_or_default();
        if health == self.health {
            return None;
        }

        self.outdated = true;
        self.health = health.clone();
        Some(health)
    }
}
