//! Budget accounts for namespaces, and the record of refused objects.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ahash::HashMap;

use super::cost::Cost;
use super::files::{FileAccounts, SharedFile};
use super::{ObjectRefusal, ObjectVersion};
use crate::objects::Coverage;
use crate::routes::gateway::ObjectKey;
use crate::routes::path_patterns::SharedPatterns;

/// Each namespace's budget use, and the state of objects that are not served as written.
#[derive(Default)]
pub(crate) struct BudgetLedger {
    /// The accounts by namespace. Most objects cost nothing and have no entry.
    accounts: HashMap<Arc<str>, NamespaceAccount>,
    pub(super) files: FileAccounts,
    /// Namespaces that have a newly queued version, or newly freed room.
    to_recheck: BTreeSet<Arc<str>>,
    refusals: HashMap<ObjectKey, ObjectRefusal>,
    pub(super) patterns: SharedPatterns,
    /// Coverages that wait for the end of the batch, when their last good version is known.
    pub(super) closing: BTreeMap<ObjectKey, Coverage>,
    pub(super) displaced: HashMap<ObjectKey, Displaced>,
    /// Gateways and ListenerSets without a good version.
    pub(super) without_good_version: BTreeSet<ObjectKey>,
}

/// A last good version that a fail-closed form has replaced. It is still charged to the budget.
pub(super) struct Displaced {
    pub version: ObjectVersion,
    /// Describes the guard of the newest version that this one lacks.
    pub missing_guard: String,
}

#[derive(Default)]
struct NamespaceAccount {
    total: Cost,
    in_use: HashMap<ObjectKey, Cost>,
    waiting: HashMap<ObjectKey, QueuedVersion>,
}

/// A version that needs more room than its predecessor.
struct QueuedVersion {
    /// The version, whose automata are not built yet.
    version: ObjectVersion,
    cost: Cost,
    is_refused: bool,
}

impl NamespaceAccount {
    fn cost_of(&self, key: &ObjectKey) -> Cost {
        self.in_use.get(key).copied().unwrap_or_default()
    }
}

impl BudgetLedger {
    pub fn refusal(&self, key: &ObjectKey) -> Option<&ObjectRefusal> {
        self.refusals.get(key)
    }

    pub fn forget_coverage(&mut self, key: &ObjectKey) {
        self.closing.remove(key);
        self.without_good_version.remove(key);
    }

    /// Sets or clears a refusal, and returns the previous one.
    pub fn set_refusal(
        &mut self,
        key: &ObjectKey,
        refusal: Option<ObjectRefusal>,
    ) -> Option<ObjectRefusal> {
        match refusal {
            Some(refusal) => self.refusals.insert(key.clone(), refusal),
            None => self.refusals.remove(key),
        }
    }

    /// Returns whether a new version needs more than the one in use.
    pub(super) fn needs_room(&self, key: &ObjectKey, cost: Cost) -> bool {
        let in_use = self
            .accounts
            .get(&key.1.namespace)
            .map(|account| account.cost_of(key));
        cost.namespace_share().exceeds(in_use.unwrap_or_default())
    }

    /// Checks that the object's namespace and file have room for a new version.
    pub(super) fn check_room(&self, key: &ObjectKey, cost: Cost) -> Result<(), ObjectRefusal> {
        let account = self.accounts.get(&key.1.namespace);
        let (total, old) = account
            .map(|account| (account.total, account.cost_of(key)))
            .unwrap_or_default();
        total.replacing(old, cost).check_namespace()?;
        self.files.check(key, old, cost)
    }

    pub fn set_file(&mut self, file: SharedFile) {
        let accounts = &self.accounts;
        let in_use = |key: &ObjectKey| {
            accounts
                .get(&key.1.namespace)
                .map(|account| account.cost_of(key))
                .unwrap_or_default()
        };
        self.to_recheck.extend(self.files.set(file, in_use));
    }

    /// Removes all records of a deleted object.
    pub(super) fn forget(&mut self, key: &ObjectKey) {
        self.take_waiting(key);
        self.charge(key, Cost::default());
        self.files.forget(key);
        self.forget_coverage(key);
        self.displaced.remove(key);
    }

    /// Records the cost of the version in use.
    pub(super) fn charge(&mut self, key: &ObjectKey, cost: Cost) {
        let namespace = &key.1.namespace;
        let cost = cost.namespace_share();
        // Most objects cost nothing, and need neither an entry nor an account.
        let is_free = cost == Cost::default();
        if is_free && !self.accounts.contains_key(namespace) {
            return;
        }

        let account = self.accounts.entry(namespace.clone()).or_default();
        let old = if is_free {
            account.in_use.remove(key)
        } else {
            account.in_use.insert(key.clone(), cost)
        };
        let old = old.unwrap_or_default();
        account.total = account.total.replacing(old, cost);
        if account.in_use.is_empty() && account.waiting.is_empty() {
            self.accounts.remove(namespace);
        }
        self.files.replace(key, old, cost);

        // A queued version may fit into the freed room.
        if old.exceeds(cost) {
            self.to_recheck
                .extend(self.files.namespaces(key).chain([namespace]).cloned());
        }
    }

    pub(super) fn wait(&mut self, version: ObjectVersion, cost: Cost) {
        let key = version.key();
        self.to_recheck.insert(key.1.namespace.clone());
        let account = self.accounts.entry(key.1.namespace.clone()).or_default();
        account.waiting.insert(
            key,
            QueuedVersion {
                version,
                cost,
                is_refused: false,
            },
        );
    }

    pub(super) fn take_waiting(&mut self, key: &ObjectKey) -> Option<(ObjectVersion, Cost)> {
        let waiting = self
            .accounts
            .get_mut(&key.1.namespace)?
            .waiting
            .remove(key)?;
        Some((waiting.version, waiting.cost))
    }

    /// Marks the waiting version as refused. Returns it only the first time.
    pub(super) fn newly_refused(&mut self, key: &ObjectKey) -> Option<ObjectVersion> {
        let waiting = self
            .accounts
            .get_mut(&key.1.namespace)?
            .waiting
            .get_mut(key)?;
        if waiting.is_refused {
            return None;
        }

        waiting.is_refused = true;
        Some(waiting.version.clone())
    }

    /// Takes the next namespace to recheck, and returns its queued versions, oldest first.
    pub(super) fn next_queue(&mut self) -> Option<Vec<(ObjectKey, Cost)>> {
        let account = self.accounts.get(&self.to_recheck.pop_first()?);
        let mut waiting: Vec<_> = account
            .into_iter()
            .flat_map(|account| &account.waiting)
            .collect();
        waiting.sort_by_key(|(key, entry)| (entry.version.owner().age_order(), key.0));
        Some(
            waiting
                .into_iter()
                .map(|(key, entry)| (key.clone(), entry.cost))
                .collect(),
        )
    }
}
