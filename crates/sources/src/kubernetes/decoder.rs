//! Decodes the objects of one target, and tracks which of them have diagnostics.

use std::collections::{HashMap, HashSet};

use portcullis_base::clock::Timestamp;
use portcullis_base::diagnostics::{Diagnostic, ObjectRef, Reason, Severity};
use portcullis_kube::ApiObject;
use portcullis_store::Event;
use portcullis_store::budget::is_over_budget;
use portcullis_store::objects::{
    Coverage, DecodedDocument, Diagnostics, Kind, ObjectName, Provenance,
};

use super::WatchedResource;
use super::aggregator::WatchDelta;
use super::cache::{refused_version_name, to_cached_json};
use super::foreign_objects;
use super::statuses::object_status;
use crate::ObjectDiagnostics;
use crate::refusals;

/// Turns the API objects of one target into events, diagnostics and cache updates.
pub(super) struct TargetDecoder {
    pub kind: Kind,
    pub api_version: &'static str,
    /// The gateway writes the status of these objects.
    pub has_status: bool,
    /// The target is polled instead of watched.
    pub is_polled: bool,
    /// The on-disk cache is enabled.
    pub is_cached: bool,
    /// Objects with sent or pending diagnostics.
    pub with_problems: HashSet<ObjectName>,
    /// Refused objects that must be decoded again, and when.
    pub retries: HashMap<ObjectName, Timestamp>,
}

impl TargetDecoder {
    pub fn new(resource: &WatchedResource) -> Self {
        Self {
            kind: resource.kind,
            api_version: resource.api_version(),
            has_status: resource.has_status,
            is_polled: false,
            is_cached: false,
            with_problems: HashSet::new(),
            retries: HashMap::new(),
        }
    }

    /// Decodes an object, adds the result to `delta`, and returns the object's name. Its
    /// diagnostics are tracked at once, so that a later event in the same burst can clear them
    /// before they are sent.
    pub fn apply(&mut self, delta: &mut WatchDelta, object: &ApiObject<'_>) -> ObjectName {
        let mut diagnostics = Diagnostics::new();
        let decoded = match self.kind {
            Kind::ForeignPolicy => Ok(DecodedDocument::Valid(foreign_objects::decode(object))),
            kind => refusals::decode(
                Provenance::ApiServer,
                self.api_version,
                kind.as_str(),
                &object.document,
                &mut diagnostics,
            ),
        };

        let is_unusable = matches!(decoded, Ok(DecodedDocument::Unusable(_)));
        let has_status = self.has_status && !is_unusable;

        let name = match decoded {
            Ok(DecodedDocument::Valid(decoded)) => {
                // This name shares its allocation with the object.
                let name = decoded.metadata().name.clone();
                if self.is_cached && is_over_budget(&decoded) {
                    // The store refuses this version, so it must not replace the last good one.
                    self.cache_refused(delta, &name, object);
                    delta.unusable.push(name.clone());
                } else if self.is_cached {
                    delta
                        .cache_updates
                        .push((name.clone(), Some(to_cached_json(&object.document))));
                }
                delta.events.push(Event::Apply(decoded));
                name
            }
            // An invalid object is not deleted: its last good version may stay in use. The store
            // decides that from its coverage: the hosts, paths and access rules that it names.
            Ok(DecodedDocument::Unusable(coverage)) => {
                if let Some(coverage) = coverage {
                    self.close(delta, coverage, object);
                }
                delta.unusable.push(object.name.clone());
                object.name.clone()
            }
            // A watch only delivers the supported kind that it requested, and no object from a file.
            Ok(DecodedDocument::Unknown(_) | DecodedDocument::Invalid(_)) => object.name.clone(),
            // This version has crashed an earlier process, or is too large to decode.
            Err(refused) => {
                // A refusal after a crash can end, and the object is then decoded again.
                if let Some(at) = refused.refusal.and_then(|refusal| refusal.retry_at) {
                    self.retries.insert(object.name.clone(), at);
                }
                diagnostics.extend(vec![refused.diagnostic]);
                if let Some(coverage) = refused.covers {
                    self.close(delta, coverage, object);
                }
                delta.unusable.push(object.name.clone());
                object.name.clone()
            }
        };

        if has_status {
            delta.statuses.push(object_status(
                object,
                self.kind,
                name.clone(),
                self.api_version,
            ));
        }
        self.add_diagnostics(delta, &name, diagnostics.into_list());
        name
    }

    fn close(&self, delta: &mut WatchDelta, coverage: Coverage, object: &ApiObject<'_>) {
        // Only the coverage's name was validated, so only it is safe to use in a cache path.
        let (_, name) = coverage.id();
        if name == object.name {
            self.cache_refused(delta, &name, object);
            delta.events.push(Event::Close(coverage));
        }
    }

    /// Caches a version that is not served, so that the same paths fail closed after a start from
    /// the cache.
    fn cache_refused(&self, delta: &mut WatchDelta, name: &ObjectName, object: &ApiObject<'_>) {
        if self.is_cached {
            let text = to_cached_json(&object.document);
            delta
                .cache_updates
                .push((refused_version_name(name), Some(text)));
        }
    }

    fn add_diagnostics(
        &mut self,
        delta: &mut WatchDelta,
        name: &ObjectName,
        mut diagnostics: Vec<Diagnostic>,
    ) {
        if self.is_polled {
            diagnostics.push(polling_warning(ObjectRef::new(self.kind, name)));
        }
        if !diagnostics.is_empty() {
            self.with_problems.insert(name.clone());
        }

        // An empty list is only sent to clear an earlier one.
        if self.with_problems.contains(name) {
            delta.diagnostics.push(ObjectDiagnostics {
                about: ObjectRef::new(self.kind, name),
                diagnostics,
            });
        }
    }

    pub fn delete(&self, delta: &mut WatchDelta, name: ObjectName) {
        if self.with_problems.contains(&name) {
            delta
                .diagnostics
                .push(ObjectDiagnostics::cleared(self.kind, &name));
        }
        if self.is_cached {
            delta.cache_updates.push((name.clone(), None));
        }
        delta.events.push(Event::Delete(self.kind, name));
    }

    /// Records the diagnostics that are being sent.
    pub fn reported(&mut self, objects: &[ObjectDiagnostics]) {
        for ObjectDiagnostics { about, diagnostics } in objects {
            let name = about.id.clone();
            if diagnostics.is_empty() {
                self.with_problems.remove(&name);
            } else {
                self.with_problems.insert(name);
            }
        }
    }
}

fn polling_warning(about: ObjectRef) -> Diagnostic {
    let message = "Too many referenced objects need a watch of their own. This one is polled \
                   instead, so changes apply with a delay.";
    Diagnostic::new(Severity::Warning, about, "", Reason::SeenLate, message)
}
