//! Assigns the consequences of an edit to the changed objects.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::hash::RandomState;
use std::path::Path;

use portcullis_base::diagnostics::{Diagnostic, Effect, ObjectRef};
use portcullis_base::names::kind::Kind;
use portcullis_base::names::object::ObjectName;
use portcullis_sources::directory::content::decode_documents;
use portcullis_sources::directory::file_group::FileGroup;
use portcullis_sources::sites::SiteNaming;
use serde::Serialize;
use serde_json::Value as Json;

use super::APPLIED;
use super::objects::{ChangeSubject, ManifestFolder, ObjectChangeKind, first_three};
use super::prediction::Prediction;
use crate::examine::routes::ClientTarget;

#[derive(Clone, Copy, Serialize)]
#[serde(rename_all = "lowercase")]
enum ChangeOutcome {
    Applied,
    /// The change is refused. The last good version stays, if there is one.
    Refused,
    /// Requests or connections fail because of the change, whichever version is in use.
    Closes,
    /// The gateway does not read this kind.
    Ignored,
}

/// The gateway's predicted handling of one changed object or PEM file.
#[derive(Serialize)]
pub(super) struct ChangeVerdict {
    outcome: ChangeOutcome,
    /// The hosts and ports that fail closed. Empty if the affected traffic has neither, as in the
    /// mesh.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    closes: BTreeSet<ClientTarget>,
}

/// An index of a [`Prediction`].
pub(super) struct OutcomeIndex<'a> {
    /// The path of the new version, which diagnostics use in file names.
    new: &'a Path,
    updated: &'a HashSet<ObjectRef>,
    /// The failing routes that each object owns or has caused to fail.
    closed: HashMap<ObjectRef, BTreeSet<ClientTarget>>,
    /// Objects whose previous version the source, the store or the compiler keeps.
    kept: HashSet<ObjectRef>,
    /// The files that define the objects in `kept`.
    kept_files: HashSet<&'a Path>,
    /// The whole folder is refused, so that only data is applied.
    is_refused: bool,
}

impl<'a> OutcomeIndex<'a> {
    /// Indexes the refused objects and the failing routes of `prediction` by
    /// their cause. An object is kept if its previous version stays in use, and a route is closed
    /// if its requests fail.
    pub fn new(prediction: &'a Prediction, new: &'a Path) -> Self {
        let updates = &prediction.updates;
        let mut outcomes = Self {
            new,
            updated: &updates.applied,
            closed: HashMap::new(),
            // For an object that is too large, the source sends only its coverage: the hosts and paths that
            // must fail closed. Unless a usable version came with it, the previous one stays.
            kept: &updates.covered - &updates.applied,
            is_refused: prediction.is_refused,
            kept_files: HashSet::new(),
        };

        for found in &prediction.diagnostics {
            // With both effects, the new version is not used: `Refused` means that its decoder
            // rejected it. The culprit is the object to correct, such as a Secret whose problem is
            // reported on its Ingress. A diagnostic about no object has none.
            if matches!(found.effect, Effect::KeptPrevious | Effect::Refused)
                && let Some(culprit) = culprit(found)
            {
                let origin = prediction.origins.file_of(&culprit);
                outcomes
                    .kept_files
                    .extend(origin.map(|file| file.as_path()));
                outcomes.kept.insert(culprit);
            }
        }

        for closed in &prediction.closed {
            // The failure is listed under the object that causes it, if that is known, and under
            // the route's own object, because the edit may have changed either.
            for object in closed.cause.iter().chain([&closed.route.object]) {
                let targets = outcomes.closed.entry(object.clone()).or_default();
                targets.insert(closed.route.target.clone());
            }
        }

        // The health checks blame the object that needs a missing Secret, and do not see the mesh.
        // The diagnostics name the real cause in both cases.
        let problems = prediction
            .problems
            .iter()
            .chain(&prediction.certificates.problems);
        for found in problems.filter(|found| found.effect.closes()) {
            let of_object = found
                .object
                .as_ref()
                .and_then(|object| outcomes.closed.get(object));
            let targets = of_object.cloned().unwrap_or_default();
            if let Some(culprit) = culprit(found) {
                outcomes.closed.entry(culprit).or_default().extend(targets);
            }
        }
        outcomes
    }

    pub fn of(&self, subject: &ChangeSubject, versions: [&ManifestFolder; 2]) -> ChangeVerdict {
        match subject {
            ChangeSubject::Object(key) => {
                let [old, new] = versions.map(|folder| folder.definitions(key));
                self.object_verdict(old.iter().chain(new))
            }
            ChangeSubject::PemFile(file) => {
                // A certificate and its key are refused together.
                let unit = FileGroup::of(&self.new.join(file));
                let mut files = unit.iter().flat_map(FileGroup::files);
                let is_kept = files.any(|file| self.kept_files.contains(file));
                ChangeVerdict {
                    outcome: if is_kept {
                        ChangeOutcome::Refused
                    } else {
                        ChangeOutcome::Applied
                    },
                    closes: BTreeSet::new(),
                }
            }
        }
    }

    /// Returns the verdict for an object, given its old and new definitions.
    fn object_verdict<'d>(&self, definitions: impl Iterator<Item = &'d Json>) -> ChangeVerdict {
        let mut ids = Vec::new();
        let mut is_read = false;
        for document in definitions {
            let content = decode_documents(document.to_string().as_bytes(), &RandomState::new());
            let objects = content.definitions().map(|(id, ..)| id);
            let sites = content
                .sites
                .iter()
                .map(|it| SiteNaming::OfSites.of(&it.location));
            let sites = sites.map(|name| (Kind::Ingress, ObjectName::new("default", name)));
            ids.extend(
                objects
                    .chain(sites)
                    .map(|(kind, name)| ObjectRef::new(kind, &name)),
            );

            // A document that is neither broken nor a known object has a kind that the gateway
            // ignores.
            is_read |= content.broken || !ids.is_empty();
        }

        let closed: Vec<_> = ids.iter().filter_map(|id| self.closed.get(id)).collect();
        let is_updated = ids.iter().any(|id| self.updated.contains(id));
        let is_kept = ids.iter().any(|id| self.kept.contains(id));
        let outcome = if !closed.is_empty() {
            ChangeOutcome::Closes
        } else if !is_read {
            ChangeOutcome::Ignored
        } else if is_kept || self.is_refused && !is_updated {
            ChangeOutcome::Refused
        } else {
            ChangeOutcome::Applied
        };
        ChangeVerdict {
            outcome,
            closes: closed.into_iter().flatten().cloned().collect(),
        }
    }
}

/// Returns the object to correct. A problem with a Secret is often reported on the object that uses
/// it.
fn culprit(found: &Diagnostic) -> Option<ObjectRef> {
    found.repair.object().or_else(|| found.object.clone())
}

impl ChangeVerdict {
    pub fn effect(&self, change: ObjectChangeKind) -> String {
        match self.outcome {
            ChangeOutcome::Applied => APPLIED.into(),
            ChangeOutcome::Ignored => "none: the gateway does not read this kind".into(),
            ChangeOutcome::Refused if change == ObjectChangeKind::Added => "refused".into(),
            ChangeOutcome::Refused => "refused: the last good version stays".into(),
            ChangeOutcome::Closes if self.closes.is_empty() => "closes routes".into(),
            ChangeOutcome::Closes => {
                let targets: Vec<_> = self.closes.iter().map(ToString::to_string).collect();
                format!("closes {}", first_three(&targets))
            }
        }
    }
}
