//! Guards that a change took from an object. A typo in a host or a path looks like an intended change, so the warning
//! lasts until the guard is back, or for a day.

use portcullis_base::diagnostics::{Diagnostic, ObjectRef, Reason, Severity};
use serde::{Deserialize, Serialize};

use super::protection::Protection;
use crate::Store;
use crate::objects::{Kind, ObjectName};
use crate::routes::gateway::ObjectKey;

/// In seconds.
const DURATION: i64 = 24 * 3600;

/// For one object.
const MAX_REMEMBERED: usize = 16;

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct RemovedGuard {
    description: String,
    id: u64,
    /// Unix time in seconds. The store has no clock, so [`Store::expire_removed_guards`] sets it.
    since: Option<i64>,
}

/// The removed guards of an object, for the next generation.
#[derive(Serialize, Deserialize)]
pub struct SavedRemovals {
    kind: Kind,
    namespace: String,
    name: String,
    guards: Vec<RemovedGuard>,
}

impl Store {
    /// The warning about the guard that an object lost last.
    pub fn removed_guard(&self, key: &ObjectKey) -> Option<Diagnostic> {
        let guards = self
            .ledger
            .removed_guards
            .get(key)
            .filter(|_| self.ledger.refusal(key).is_none())?;
        let message = format!(
            "An earlier version had {}, and this one does not, so these requests may be served without it. If that is \
             not intended, restore it. Otherwise the warning ends after 24 hours.",
            guards.first()?.description
        );
        Some(Diagnostic::new(
            Severity::Warning,
            ObjectRef::new(key.0, &key.1),
            "",
            Reason::GuardRemoved,
            message,
        ))
    }

    /// `now` is the Unix time in seconds. Returns whether a warning has ended.
    pub fn expire_removed_guards(&mut self, now: i64) -> bool {
        let mut changed = Vec::new();
        self.ledger.removed_guards.retain(|key, guards| {
            let count = guards.len();
            guards
                .retain_mut(|guard| now.saturating_sub(*guard.since.get_or_insert(now)) < DURATION);
            changed.extend((guards.len() < count).then(|| key.clone()));
            !guards.is_empty()
        });
        changed.iter().for_each(|key| self.touch_diagnostics(key));
        !changed.is_empty()
    }

    pub fn save_removed_guards(&self) -> Vec<SavedRemovals> {
        let save = |((kind, name), guards): (&ObjectKey, &Vec<_>)| SavedRemovals {
            kind: *kind,
            namespace: name.namespace.to_string(),
            name: name.name.to_string(),
            guards: guards.clone(),
        };
        self.ledger.removed_guards.iter().map(save).collect()
    }

    /// Must be called after the objects are listed.
    pub fn restore_removed_guards(&mut self, saved: Vec<SavedRemovals>) {
        for SavedRemovals {
            kind,
            namespace,
            name,
            mut guards,
        } in saved
        {
            let key = (kind, ObjectName::new(namespace, name));
            let of_parent = || {
                self.parent(&key)
                    .map(|it| super::parents::outline(&it).ids())
            };
            let present = match kind {
                Kind::Gateway | Kind::ListenerSet => of_parent(),
                _ => self.version(&key).map(|it| it.restrictions().ids()),
            };
            guards.retain(|guard| present.as_ref().is_some_and(|ids| !ids.contains(&guard.id)));
            if !guards.is_empty() && !self.ledger.removed_guards.contains_key(&key) {
                self.set_removed_guards(&key, guards);
            }
        }
    }

    pub(super) fn compare_guards(
        &mut self,
        key: &ObjectKey,
        old: &Protection<'_>,
        new: &Protection<'_>,
    ) {
        let mut known = self
            .ledger
            .removed_guards
            .get(key)
            .cloned()
            .unwrap_or_default();
        let count = known.len();
        let mut lost = old.removed_by(new, MAX_REMEMBERED);
        if count > 0 {
            let present = new.ids();
            known.retain(|guard| !present.contains(&guard.id));
        }
        // The repair of a typo removes the misspelled host or path.
        lost.retain(|it| !(it.is_place && known.len() < count));
        let lost = lost.into_iter().map(|it| RemovedGuard {
            description: it.description,
            id: it.id,
            since: None,
        });
        self.set_removed_guards(key, lost.chain(known).take(MAX_REMEMBERED).collect());
    }

    pub(super) fn set_removed_guards(&mut self, key: &ObjectKey, guards: Vec<RemovedGuard>) {
        if self.ledger.removed_guards.remove(key).unwrap_or_default() != guards {
            self.touch_diagnostics(key);
        }
        if !guards.is_empty() {
            self.ledger.removed_guards.insert(key.clone(), guards);
        }
    }
}
