//! Checks changed ListenerSets without the other listeners, if the result of those cannot change. That is the usual
//! case: each set has hostnames of its own, on ports that are already in use.

use std::collections::BTreeSet;

use ahash::HashSet;
use portcullis_base::names::kind::Kind;
use portcullis_base::names::object::ObjectName;
use portcullis_snapshot::Snapshot;
use portcullis_store::routes::gateway::ObjectKey;

use super::listeners::CheckedListener;
use super::parents::{self, Parent};
use super::state::{self, GatewayState};
use crate::tls::certificates::RenewalGate;

impl GatewayState {
    /// The new versions of the `changed` sets. `None` if all listeners must be checked.
    pub(super) fn check_sets(
        &self,
        gate: &RenewalGate<'_>,
        snapshot: &Snapshot,
        changed: &HashSet<ObjectName>,
    ) -> Option<Vec<(ObjectKey, Option<Parent>)>> {
        let mut sets = Vec::new();
        let mut taken = BTreeSet::new();
        for name in changed {
            let key = (Kind::ListenerSet, name.clone());
            let mut new = parents::check_set(gate, snapshot, &self.parents, name);
            for listener in new.iter_mut().flat_map(|set| &mut set.listeners) {
                listener.overlaps = self.place(listener, changed)?;
                for site in &listener.sites {
                    if !taken.insert((*site, listener.spec.host.clone())) {
                        return None;
                    }
                }
                listener.conclude(gate.store);
            }
            // A wider listener stops overlapping with the last narrower one.
            let overlapping = new
                .iter()
                .flat_map(|set| &set.listeners)
                .filter(|it| it.overlaps);
            let overlapping: BTreeSet<_> =
                overlapping.map(|it| (&it.spec.host, &it.sites)).collect();
            let stays = |old: &CheckedListener| overlapping.contains(&(&old.spec.host, &old.sites));
            let mut old = self
                .parents
                .get(&key)
                .into_iter()
                .flat_map(|set| &set.listeners);
            if !old.all(|old| self.occupancy.admits(old) && (!old.overlaps || stays(old))) {
                return None;
            }
            sets.push((key, new));
        }
        Some(sets)
    }

    /// Returns whether `listener` overlaps with a wider one. `None` if it changes the result of another listener.
    fn place(&self, listener: &CheckedListener, changed: &HashSet<ObjectName>) -> Option<bool> {
        if !self.occupancy.admits(listener) {
            return None;
        }
        let name = listener.spec.host.to_string();
        let mut overlaps = false;
        let ids = self.by_hostname.covering(Some(&name)).flatten();
        for id in
            ids.filter(|id| id.parent.0 != Kind::ListenerSet || !changed.contains(&id.parent.1))
        {
            let (_, other) = state::find(&self.parents, id)?;
            if !other.sites.iter().any(|site| listener.sites.contains(site)) {
                continue;
            }
            let is_overlap = listener.is_https() && other.is_https();
            if other.is_exact() || is_overlap && !other.overlaps {
                return None;
            }
            overlaps |= is_overlap;
        }
        Some(overlaps)
    }
}
