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
mod attached;
mod auth_filters;
pub(crate) mod backend_tls;
pub(crate) mod backends;
mod certificates;
mod conditions;
mod conflicts;
mod fan_out;
pub mod features;
mod gateway_annotations;
mod hostnames;
mod hosts;
pub(crate) mod infrastructure;
mod last_good;
mod listener_certificates;
pub(crate) mod listener_id;
mod listener_precedence;
mod listeners;
mod occupancy;
mod parents;
mod protocol;
mod redirects;
mod released_hostnames;
mod requesters;
mod rules;
mod service_stats;
pub mod services;
mod sharing;
mod single_sets;
mod sites;
pub(crate) mod solvers;
mod state;
mod status;
mod unattached;
mod weights;

use std::collections::BTreeSet;
use std::sync::Arc;

use listener_certificates::ListenerSelector;
use listeners::CheckedListener;
use occupancy::PortUsage;
#[cfg(test)]
pub(crate) use parents::CHECKED;
use parents::{CheckedParent, Parents};
use portcullis_base::clock::Timestamp;
use portcullis_base::names::HostPattern;
use portcullis_base::names::kind::Kind;
use portcullis_base::names::object::ObjectName;
use portcullis_snapshot::Snapshot;
use portcullis_snapshot::routing::gateways::SiteKey;
use portcullis_store::Changes;
use portcullis_store::routes::gateway::ObjectKey;
use state::Dirty;
pub use state::GatewayState;

use crate::phase::{PhaseInput, PhaseOutput};
use crate::rechecks::Rechecks;
use crate::report::{CompileReport, ReportSubject};
use crate::scope::CompileScope;
use crate::tls::certificates::RenewalGate;
use crate::tls::certificates::backends::BackendClientCertificates;
use crate::tls::holds::HeldCertificates;
use crate::tls::mounted;
use crate::tls::staples::LeafChanges;

/// The effects of a compile on listeners, for later phases and for the control loop.
#[derive(Default)]
pub(crate) struct ListenerChanges {
    /// The hosts that were compiled.
    pub hosts: BTreeSet<HostPattern>,
    /// The routes and BackendTLSPolicies that were compiled.
    pub objects: BTreeSet<ObjectKey>,
    /// The hosts whose certificate requests may have changed.
    pub requesting_hosts: Arc<[HostPattern]>,
    pub replaced_listeners: Arc<[(SiteKey, HostPattern)]>,
}

/// Runs the steps in the module documentation. Clusters and Ingress hosts must already be compiled.
/// `gate` checks new certificates before they replace the ones in use, and `recertified` lists the
/// names that have changed in the SNI map.
pub(crate) fn compile(
    state: &mut GatewayState,
    input: PhaseInput<'_>,
    (gate, recertified): (&RenewalGate<'_>, &[HostPattern]),
    leaves: &mut LeafChanges,
    out: &mut PhaseOutput<'_>,
) -> ListenerChanges {
    let PhaseInput {
        store,
        changes,
        scope,
        now,
        ..
    } = input;
    let mut compiler = GatewayCompiler {
        state,
        snapshot: out.snapshot,
        report: out.report,
        rechecks: out.rechecks,
        holds: out.holds,
        for_backends: input.for_backends,
    };

    let mut dirty = compiler.changed_by(changes, scope, now);
    compiler
        .state
        .follow_sni_map(recertified, compiler.holds, &mut dirty);
    compiler
        .state
        .follow_released_names(&gate.released_names, &mut dirty);

    // Most compiles change nothing that Gateways depend on.
    if !affects_all_listeners(input)
        && changes.listener_sets.is_empty()
        && dirty == Dirty::default()
    {
        return ListenerChanges::default();
    }

    let before = compiler.state.parents.clone();
    compiler.update_parents(input, gate, &before, &mut dirty);
    let added = compiler.state.attach_routes(store, &mut dirty);
    compiler.update_hosts(input, added, &mut dirty);
    let replaced_listeners = compiler.update_sites(store, &before, leaves, &mut dirty);
    compiler.update_status(input, &before, &dirty);

    let requesting_hosts = state.changed_requests(&before, &dirty, input.settings);
    let mut objects = dirty.routes;
    let tls_policies = dirty.tls_policies.into_iter();
    objects.extend(tls_policies.map(|name| (Kind::BackendTlsPolicy, name)));
    ListenerChanges {
        hosts: dirty.hosts,
        objects,
        requesting_hosts,
        replaced_listeners,
    }
}

/// Compiles `hosts` again after [`compile`], along with their listeners and status, and adds the
/// effects to `changes`. Unenforced guards, which can make these hosts fail closed, are only known
/// at that point.
pub(crate) fn compile_hosts(
    state: &mut GatewayState,
    input: PhaseInput<'_>,
    hosts: &BTreeSet<HostPattern>,
    changes: &mut ListenerChanges,
    leaves: &mut LeafChanges,
    out: &mut PhaseOutput<'_>,
) {
    changes.hosts.extend(hosts.iter().cloned());

    // The other hosts belong only to Ingresses, and are compiled with them.
    let served = hosts.iter().filter(|host| state.has_host(host));
    let mut dirty = Dirty {
        hosts: served.cloned().collect(),
        ..Dirty::default()
    };
    if dirty.hosts.is_empty() {
        return;
    }

    let parents = state.parents.clone();
    let mut compiler = GatewayCompiler {
        state,
        snapshot: out.snapshot,
        report: out.report,
        rechecks: out.rechecks,
        holds: out.holds,
        for_backends: input.for_backends,
    };

    // Attachments have not changed, so none are added.
    compiler.update_hosts(input, attach::ByHost::new(), &mut dirty);
    let replaced = compiler.update_sites(input.store, &parents, leaves, &mut dirty);

    // A route's status says whether it is closed.
    for host in dirty
        .hosts
        .iter()
        .filter_map(|it| compiler.state.hosts.get(it))
    {
        dirty
            .routes
            .extend(host.attachments.iter().map(|it| it.route.key()));
    }
    compiler.update_status(input, &parents, &dirty);

    let all = changes.replaced_listeners.iter().chain(replaced.iter());
    changes.replaced_listeners = BTreeSet::from_iter(all.cloned()).into_iter().collect();
}

fn affects_all_listeners(input: PhaseInput<'_>) -> bool {
    // TCP and UDP services compete with listeners for ports.
    input.scope.gateways
        || input.scope.streams
        || input.changes.gateways
        || infrastructure::has_new_shared_service(input.changes, input.settings)
}

/// Everything that the steps of one compile write to.
struct GatewayCompiler<'a> {
    state: &'a mut GatewayState,
    snapshot: &'a mut Snapshot,
    report: &'a mut CompileReport,
    rechecks: &'a mut Rechecks,
    holds: &'a mut HeldCertificates,
    for_backends: &'a BackendClientCertificates,
}

impl GatewayCompiler<'_> {
    /// Returns the parents, routes, policies and hosts that the changes affect directly.
    fn changed_by(&mut self, changes: &Changes, scope: &CompileScope, now: Timestamp) -> Dirty {
        let mut dirty = Dirty {
            parents: scope.parents.iter().cloned().collect(),
            ..Dirty::default()
        };
        for key in &changes.gateway_objects {
            match key.0 {
                Kind::Gateway | Kind::ListenerSet => _ = dirty.parents.insert(key.clone()),
                Kind::BackendTlsPolicy => _ = dirty.tls_policies.insert(key.1.clone()),
                // A namespace's labels decide whether listeners serve the ACME challenges of its
                // Ingresses.
                Kind::Namespace => dirty.hosts.extend(self.state.challenged.iter().cloned()),
                // All other kinds here are routes.
                _ => _ = dirty.routes.insert(key.clone()),
            }
        }

        // A listener without a Secret uses the certificate files and issued certificates for its
        // host.
        let requesting = changes
            .certificates
            .iter()
            .flat_map(|host| self.state.requesting_listeners(host));
        dirty
            .parents
            .extend(requesting.map(|(_, listener)| listener.id.parent.clone()));

        // Any listener that covers a name can use that name's spare, a certificate that is issued
        // in advance in case the usual one fails.
        for host in changes.secrets.iter().filter_map(ObjectName::spare_host) {
            let name = host.to_string();
            let listeners = self.state.by_hostname.covering(Some(&name)).flatten();
            dirty.parents.extend(listeners.map(|id| id.parent.clone()));
        }

        // A listener without a Secret also uses mounted files with wider and narrower names.
        if mounted::has_changed_files(changes) {
            for (key, parent) in &self.state.parents {
                if parent
                    .listeners
                    .iter()
                    .any(|listener| listener.spec.uses_default_certificate())
                {
                    dirty.parents.insert(key.clone());
                }
            }
            let hosts = self.state.hosts.keys();
            dirty.hosts.extend(
                hosts
                    .filter(|host| mounted::is_affected(changes, host))
                    .cloned(),
            );
        }

        // Routes in one file share a budget, so a change to the file can affect the ones that count
        // against it.
        let charged = changes
            .routes_of_files
            .iter()
            .filter(|key| self.state.fan_out.is_charged(key));
        dirty.routes.extend(charged.cloned());

        // Ingresses compete with routes for a host that both name. Hosts whose recheck is due are
        // compiled too.
        let due = self.rechecks.due(now).filter_map(|subject| match subject {
            ReportSubject::GatewayHost(host) => Some(host),
            _ => None,
        });
        let shared = scope
            .hosts
            .iter()
            .filter(|host| self.state.hosts.contains_key(*host));
        dirty.hosts.extend(shared.chain(due).cloned());
        self.state
            .track_challenges(&self.snapshot.ingresses.hosts, &scope.hosts, &mut dirty);
        dirty
    }

    /// Checks only the changed ListenerSets if that is enough, and otherwise all parents.
    fn update_parents(
        &mut self,
        input: PhaseInput<'_>,
        gate: &RenewalGate<'_>,
        before: &Parents,
        dirty: &mut Dirty,
    ) {
        let changed_sets = &input.changes.listener_sets;

        // A change to a Gateway, or to the ports that are available, can affect any listener.
        // `check_sets` returns `None` if a changed set could conflict with other listeners.
        if !affects_all_listeners(input)
            && let Some(sets) = self.state.check_sets(gate, self.snapshot, changed_sets)
        {
            self.check_listener_certificates(gate, dirty);
            let changed = self.replace_parents(input, sets, dirty);
            self.state.update_index(before, &changed);
            self.state.track_shadowed_hosts(before, &changed, dirty);
        } else {
            self.check_listeners(input, gate, dirty);
            self.update_class_status(input.store);
        }

        for key in &dirty.parents {
            self.track_certificates(key, before);

            // The routes' `ssl-ciphers` must fit their listeners' key types, so the routes that set
            // TLS options are checked again. The routes of an added or removed parent are attached
            // again anyway.
            if let (Some(old), Some(new)) = (before.get(key), self.state.parents.get(key))
                && !old.key_types().eq(new.key_types())
            {
                let objects = input.store.gateways();
                let states_ciphers = |key: &ObjectKey| {
                    let annotated = objects
                        .route(key)
                        .and_then(|route| route.annotated.as_ref());
                    annotated.is_some_and(|set| set.host_effects.tls_options.is_some())
                };
                dirty
                    .routes
                    .extend(objects.routes_using(key).into_iter().filter(states_ciphers));
            }
        }
    }

    /// Checks the listeners of all parents together, because listeners of different objects can
    /// conflict.
    fn check_listeners(
        &mut self,
        input: PhaseInput<'_>,
        gate: &RenewalGate<'_>,
        dirty: &mut Dirty,
    ) {
        let checked = parents::check_all(gate, self.snapshot, &self.state.parents);
        self.state.occupancy = PortUsage::of(checked.values()).into();

        let before = self.state.parents.clone();
        let removed = before.keys().filter(|key| !checked.contains_key(key));
        let mut all: Vec<_> = removed.map(|key| (key.clone(), None)).collect();
        all.extend(checked.into_iter().map(|(key, parent)| (key, Some(parent))));

        let changed = self.replace_parents(input, all, dirty);
        if !changed.is_empty() {
            self.state.rebuild_index();
        }
        self.state.track_shadowed_hosts(&before, &changed, dirty);

        // The warning about a route that omits a namespace or misspells a name depends on the
        // Gateway that it may mean, so it changes when Gateways are added or removed.
        let added_or_removed: BTreeSet<&str> = changed
            .iter()
            .filter(|&key| before.contains_key(key) != self.state.parents.contains_key(key))
            .map(|(_, name)| &*name.name)
            .collect();
        if !added_or_removed.is_empty() {
            let routes = input.store.gateways().routes_naming(&added_or_removed);

            // An attached route has found its Gateway, so it has no such warning.
            let unattached = routes.filter(|key| !self.state.routes.contains_key(key));
            dirty.routes.extend(unattached);
        }
    }

    /// Stores the new `parents`, and returns the ones whose routes must be recompiled: those with a
    /// change that affects routes, or all of them if the route defaults may have changed.
    fn replace_parents(
        &mut self,
        input: PhaseInput<'_>,
        parents: Vec<(ObjectKey, Option<CheckedParent>)>,
        dirty: &mut Dirty,
    ) -> Vec<ObjectKey> {
        let known = &mut self.state.parents;
        let mut changed = Vec::new();

        for (key, new) in parents {
            let old = known.get(&key).map(Arc::as_ref);
            let is_same_for_routes = match (old, &new) {
                (Some(old), Some(new)) if !input.scope.gateways => old.has_same_routing(new),
                _ => false,
            };
            if !is_same_for_routes {
                dirty
                    .routes
                    .extend(input.store.gateways().routes_using(&key));
                changed.push(key.clone());
            }
            if old != new.as_ref() {
                state::set(known, &key, new);
                dirty.parents.insert(key);
            }
        }
        changed
    }

    fn check_listener_certificates(&mut self, gate: &RenewalGate<'_>, dirty: &Dirty) {
        for key in &dirty.parents {
            let Some(parent) = self.state.parents.get_mut(key) else {
                continue;
            };
            let previous = parent.clone();
            let previous = previous.listeners.iter().map(CheckedListener::as_previous);
            let served = ListenerSelector::new(gate, self.snapshot, previous);
            for listener in &mut Arc::make_mut(parent).listeners {
                listener.check_certificates(&served);
            }
        }
    }
}
