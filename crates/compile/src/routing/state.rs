//! The routing phases of a compile, and the state that they carry over.

use std::net::IpAddr;
use std::sync::Arc;

use portcullis_base::crash_marks::{Blame, mark};
use portcullis_base::diagnostics::{Diagnostic, Effect, ObjectRef};
use portcullis_base::names::HostPattern;
use portcullis_settings::Settings;
use portcullis_store::Store;
use portcullis_store::objects::{Kind, ObjectName};
use portcullis_store::routes::CanaryRole;
use portcullis_store::routes::effects::RouteDefaults;

use super::gateways::{self, GatewayState, ListenerChanges};
use super::hosts::policies::PolicyDefaults;
use super::hosts::{IngressHostCompiler, passthrough};
use super::{referenced_data, traces};
use crate::access::enforcement::Enforcement;
use crate::access::{misplaced, reserved_fields};
use crate::phase::{PhaseInput, PhaseOutput};
use crate::report::ReportSubject;
use crate::same;
use crate::tls::staples::LeafChanges;

/// The results for Ingresses and Gateways that the snapshot does not contain. Clones share
/// structure.
#[derive(Clone)]
pub(crate) struct RoutingState {
    pub gateways: GatewayState,
    pub enforcement: Enforcement,
    ingress_defaults: Arc<PolicyDefaults>,
}

impl RoutingState {
    pub fn new(store: &Store, settings: &Settings) -> Self {
        Self {
            gateways: GatewayState::default(),
            enforcement: Enforcement::default(),
            ingress_defaults: ingress_defaults(store, settings),
        }
    }

    /// Updates what depends only on each changed object itself: its diagnostics and its tracing
    /// options.
    pub fn compile_objects(input: PhaseInput<'_>, out: &mut PhaseOutput<'_>) {
        let store = input.store;
        for name in &input.scope.ingresses {
            let _mark = mark(Kind::Ingress, name, Blame::Full);
            let subject = ReportSubject::Object(ObjectRef::new(Kind::Ingress, name));
            out.report.set(subject, diagnose_ingress(input, name));
            traces::compile_options(store, name, out.snapshot);
        }

        for key @ (kind, name) in &input.changes.refusals {
            let found = Vec::from_iter(store.refusal(key));
            out.report
                .set(ReportSubject::Refusal(ObjectRef::new(*kind, name)), found);
        }

        misplaced::report(input, out);
    }

    /// Compiles the default options for all Ingresses, and then the changed hosts.
    pub fn compile_ingress_hosts(&mut self, input: PhaseInput<'_>, out: &mut PhaseOutput<'_>) {
        let PhaseInput {
            store,
            settings,
            scope,
            ..
        } = input;

        // `route_defaults` is set if the options that all Ingress routes start from may have
        // changed.
        if !scope.route_defaults && scope.hosts.is_empty() {
            return;
        }

        if scope.route_defaults {
            self.ingress_defaults = ingress_defaults(store, settings);
            out.snapshot.default_headers = self.ingress_defaults.headers();
            let found = referenced_data::diagnose_defaults(store, settings);
            out.report.set(ReportSubject::RouteDefaults, found);
        }

        let defaults = self.ingress_defaults.clone();
        let tls = out.snapshot.tls.clone();
        let mut hosts = IngressHostCompiler::new(input, defaults, tls);
        for pattern in &scope.hosts {
            update_host(&mut hosts, pattern, out);
        }

        // The default backend uses the default policy, so it changes with it.
        if scope.route_defaults {
            out.snapshot.default_backend = hosts.compile_unmatched(&out.snapshot.clusters);
        }
    }

    /// Reports the guards that nothing enforces, and recompiles the hosts whose fail-closed rules
    /// change as a result. Adds those hosts to `listeners`.
    pub fn enforce_guards(
        &mut self,
        input: PhaseInput<'_>,
        listeners: &mut ListenerChanges,
        leaves: &mut LeafChanges,
        out: &mut PhaseOutput<'_>,
    ) {
        let reviewed = self.enforcement.update(input, &self.gateways, listeners);
        let input = PhaseInput {
            fail_closed: &self.enforcement.fail_closed,
            ..input
        };

        if !reviewed.hosts.is_empty() {
            let defaults = self.ingress_defaults.clone();
            let mut hosts = IngressHostCompiler::new(input, defaults, out.snapshot.tls.clone());
            for pattern in &reviewed.hosts {
                update_host(&mut hosts, pattern, out);
            }
            let gateways = &mut self.gateways;
            gateways::compile_hosts(gateways, input, &reviewed.hosts, listeners, leaves, out);
        }
        self.enforcement.report(input, reviewed, out);
    }
}

/// Updates the values that belong to no single host.
pub(crate) fn compile_globals(input: PhaseInput<'_>, out: &mut PhaseOutput<'_>) {
    out.snapshot.has_logins = input.store.has_logins();
    out.snapshot.published = published_addresses(input.store, input.settings);
}

/// Returns the addresses from `publish-status-address` and `publish-service`.
fn published_addresses(store: &Store, settings: &Settings) -> Arc<[IpAddr]> {
    let stated = settings
        .publish_status_address
        .iter()
        .flat_map(|list| list.split(','));
    let service = settings
        .publish_service
        .as_ref()
        .and_then(|name| store.service(name));
    let service_addresses = service
        .into_iter()
        .flat_map(|service| service.addresses.iter().chain(&service.external));
    stated
        .filter_map(|text| text.trim().parse().ok())
        .chain(service_addresses.copied())
        .collect()
}

fn ingress_defaults(store: &Store, settings: &Settings) -> Arc<PolicyDefaults> {
    PolicyDefaults::new(store, settings, RouteDefaults::of_settings(settings))
}

/// Returns the problems within one Ingress. `hosts` reports paths and conflicts between objects,
/// and `clusters` reports missing Services.
fn diagnose_ingress(input: PhaseInput<'_>, name: &ObjectName) -> Vec<Diagnostic> {
    let PhaseInput {
        store, settings, ..
    } = input;

    // A deleted Ingress has no problems.
    let Some(set) = store.routes_of(name) else {
        return Vec::new();
    };

    // Another controller's Ingress is not checked, except for problems with the class itself.
    if !input.classes.serves(set) {
        return input.classes.diagnose(set).into_iter().collect();
    }

    let key = (Kind::Ingress, name.clone());
    let mut found = set.diagnostics.to_vec();

    found.extend(store.refusal(&key));

    // A canary takes its options from its main Ingress, so the objects that its own annotations
    // name are not checked.
    if !set.is_canary() {
        found.extend(referenced_data::diagnose(
            set,
            store,
            settings,
            input.for_backends,
        ));
    }

    let is_passed_through =
        settings.enable_ssl_passthrough && set.host_effects.passthrough.is_some();
    // What failing closed means for clients depends on the Ingress's role.
    for closing in found.iter_mut().filter(|found| found.effect.closes()) {
        closing.effect = match set.role {
            // Passed-through connections are closed, because they cannot get an HTTP response.
            CanaryRole::Main if is_passed_through => closing.effect.without_http(),
            CanaryRole::Main => closing.effect,
            // The requests belong to the main Ingress.
            CanaryRole::Canary(_) => Effect::Ignored,
            // The value of `canary` is invalid, so the Ingress closes only the paths that no other
            // Ingress has.
            CanaryRole::Unreadable => Effect::Unstated,
        };
    }

    found.extend(passthrough::diagnose(set, settings));
    found.extend(traces::diagnose(set, settings));
    found
}

fn update_host(hosts: &mut IngressHostCompiler, pattern: &HostPattern, out: &mut PhaseOutput<'_>) {
    let before = out.snapshot.ingresses.hosts.get(pattern).cloned();
    let after = hosts.compile_host(pattern, &out.snapshot.clusters, before.as_ref());
    if !same(&before, &after.host) {
        Arc::make_mut(&mut out.snapshot.ingresses).set_host(pattern, after.host);
    }

    let fields = &mut out.snapshot.reserved_fields;
    reserved_fields::set(
        &mut fields.of_ingresses,
        &mut fields.hosts,
        pattern,
        after.reserved,
    );

    let subject = ReportSubject::Host(pattern.clone());
    out.report.set(subject.clone(), after.found);
    out.rechecks.set(subject, after.recheck_at);
}
