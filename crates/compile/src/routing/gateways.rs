//! Gateway API: compiles Gateways and their routes into sites, and into the status of the objects.
//!
//! Each step processes only what changed, and adds what that affects to the work of the next steps:
//!
//! 1. `parents`: addresses, listeners and certificates of Gateways and ListenerSets.
//! 2. `attach`: the listeners and hosts of each route.
//! 3. `hosts`: the owner of each host, and its rules in order of precedence.
//! 4. `sites`: the listeners of each port in the snapshot.
//! 5. `status`: conditions and diagnostics.

mod addresses;
pub mod assessments;
mod attach;
mod auth_filters;
mod backend_tls;
mod backends;
mod certificates;
mod conditions;
mod conflicts;
mod fan_out;
pub mod features;
mod for_routes;
mod hostnames;
mod hosts;
mod last_good;
mod listener_certificates;
mod listener_id;
mod listener_precedence;
mod listeners;
mod occupancy;
mod parents;
mod protocol;
mod redirects;
mod requesters;
mod rules;
pub mod services;
mod sharing;
mod single_sets;
mod sites;
mod state;
mod status;
mod unattached;
mod weights;

use std::collections::BTreeSet;
use std::sync::Arc;

use listener_certificates::{Inherited, ListenerCertificates};
use occupancy::Occupancy;
#[cfg(test)]
pub(crate) use parents::CHECKED;
use parents::Parent;
use portcullis_base::names::HostPattern;
use portcullis_base::names::kind::Kind;
use portcullis_store::routes::gateway::ObjectKey;
use portcullis_store::{Changes, Store};
use state::Dirty;
pub(crate) use state::GatewayState;

use super::classes::Classes;
use crate::report::Subject;
use crate::tls::certificates::Gate;
use crate::tls::staples::StapleChanges;
use crate::{Compiled, Scope};

impl Compiled {
    /// Must be called after clusters and the hosts of Ingresses are compiled. Returns the hosts that it compiled.
    pub(crate) fn compile_gateways(
        &mut self,
        gate: &Gate<'_>,
        classes: &Classes<'_>,
        changes: &Changes,
        scope: &Scope,
        staples: &mut StapleChanges,
    ) -> BTreeSet<HostPattern> {
        let store = gate.store;
        let now = gate.now;
        let mut dirty = self.changed_by(changes, scope, now);
        // TCP and UDP services compete with listeners for ports.
        let checks_listeners = scope.gateways || scope.streams || changes.gateways;
        self.gateways
            .track_challenges(&self.snapshot.hosts, &scope.hosts, &mut dirty);
        if !checks_listeners && changes.listener_sets.is_empty() && dirty == Dirty::default() {
            return dirty.hosts;
        }
        let before = self.gateways.parents.clone();
        let check_sets = || {
            self.gateways
                .check_sets(gate, &self.snapshot, &changes.listener_sets)
        };
        if let Some(sets) = (!checks_listeners).then(check_sets).flatten() {
            self.check_listener_certificates(gate, &dirty);
            let changed = self.replace_parents(store, sets, false, &mut dirty);
            self.gateways.update_index(&before, &changed);
            self.gateways.track_cessions(&before, &changed, &mut dirty);
        } else {
            self.check_listeners(gate, scope.gateways, &mut dirty);
            self.update_class_status(store);
        }
        dirty
            .parents
            .iter()
            .for_each(|key| self.track_certificates(key));
        let added = self.gateways.attach_routes(store, &mut dirty);
        self.compile_gateway_hosts(store, classes, added, &mut dirty, now);
        self.update_sites(store, &before, staples, &mut dirty);
        self.update_status(store, &before, &dirty);
        self.hosts_of_listeners = self.gateways.changed_requests(&before, &dirty);
        dirty.hosts
    }

    fn changed_by(&self, changes: &Changes, scope: &Scope, now: i64) -> Dirty {
        let mut dirty = Dirty {
            parents: scope.parents.iter().cloned().collect(),
            ..Dirty::default()
        };
        for key in &changes.gateway_objects {
            match key.0 {
                Kind::Gateway | Kind::ListenerSet => _ = dirty.parents.insert(key.clone()),
                Kind::BackendTlsPolicy => _ = dirty.tls_policies.insert(key.1.clone()),
                // Its labels decide whether listeners serve the challenges of its Ingresses.
                Kind::Namespace => dirty.hosts.extend(self.gateways.challenged.iter().cloned()),
                _ => _ = dirty.routes.insert(key.clone()),
            }
        }
        let requesting = changes
            .certificates
            .iter()
            .flat_map(|host| self.gateways.requesting_listeners(host));
        dirty
            .parents
            .extend(requesting.map(|(_, listener)| listener.id.parent.clone()));
        let charged = changes
            .routes_of_files
            .iter()
            .filter(|key| self.gateways.fan_out.is_charged(key));
        dirty.routes.extend(charged.cloned());
        let due = self.rechecks.due(now).filter_map(|subject| match subject {
            Subject::GatewayHost(host) => Some(host),
            _ => None,
        });
        let shared = scope
            .hosts
            .iter()
            .filter(|host| self.gateways.hosts.contains_key(host));
        dirty.hosts.extend(shared.chain(due).cloned());
        dirty
    }

    /// Listeners of different objects can conflict, so all are checked together.
    fn check_listeners(&mut self, gate: &Gate<'_>, all_routes: bool, dirty: &mut Dirty) {
        let inherited = std::mem::take(&mut self.gateways.inherited);
        let checked = parents::check_all(gate, &self.snapshot, &self.gateways.parents, &inherited);
        self.gateways.occupancy = Occupancy::of(checked.values()).into();
        let before = self.gateways.parents.clone();
        let removed = before.keys().filter(|key| !checked.contains_key(key));
        let mut all: Vec<_> = removed.map(|key| (key.clone(), None)).collect();
        all.extend(checked.into_iter().map(|(key, parent)| (key, Some(parent))));
        let changed = self.replace_parents(gate.store, all, all_routes, dirty);
        if !changed.is_empty() {
            self.gateways.rebuild_index();
        }
        self.gateways.track_cessions(&before, &changed, dirty);
    }

    /// Returns the parents whose routes are compiled again: those with a different result for them, or all if the
    /// defaults of `all_routes` changed.
    fn replace_parents(
        &mut self,
        store: &Store,
        parents: Vec<(ObjectKey, Option<Parent>)>,
        all_routes: bool,
        dirty: &mut Dirty,
    ) -> Vec<ObjectKey> {
        let known = &mut self.gateways.parents;
        let mut changed = Vec::new();
        for (key, new) in parents {
            let old = known.get(&key).map(Arc::as_ref);
            if all_routes
                || !old
                    .zip(new.as_ref())
                    .is_some_and(|(old, new)| old.routes_like(new))
            {
                dirty.routes.extend(store.gateways().routes_using(&key));
                changed.push(key.clone());
            }
            if old != new.as_ref() {
                state::set(known, &key, new);
                dirty.parents.insert(key);
            }
        }
        changed
    }

    fn check_listener_certificates(&mut self, gate: &Gate<'_>, dirty: &Dirty) {
        let inherited = Inherited::new();
        for key in &dirty.parents {
            let Some(parent) = self.gateways.parents.get_mut(key) else {
                continue;
            };
            let previous = parent.clone();
            let served = ListenerCertificates::new(
                gate,
                &self.snapshot,
                previous.certificates(),
                &inherited,
            );
            for listener in &mut Arc::make_mut(parent).listeners {
                listener.check_certificates(&served);
            }
        }
    }
}
