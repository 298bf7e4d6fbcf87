//! Finds configured guards that nothing enforces (ADR 101).
//!
//! [`EnforcementCheck::unenforced_guards`] checks one object. Each [`UnenforcedGuard`] gets an
//! error, and its targets are added to the [`FailClosedIndex`], which the host builders make fail
//! closed. With `strict-guards: false`, it only gets a warning.
//!
//! A guard for something that this gateway does not serve is not reported,
//! because another controller or a waypoint is responsible for it.
//!
//! The result never depends on what fails closed, so one more compile of the affected hosts is
//! enough. Only objects with an unenforced guard or a dependency are remembered.

mod annotations;
mod class_rules;
mod exposure;
mod policies;
mod tls;
mod unserved;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use portcullis_base::diagnostics::{Diagnostic, Effect, ObjectRef, Severity};
use portcullis_base::names::HostPattern;
use portcullis_settings::Settings;
use portcullis_store::Store;
use portcullis_store::objects::{Kind, ObjectName};
use portcullis_store::routes::gateway::ObjectKey;

use super::fail_closed::{FailClosedIndex, GuardTarget};
use crate::phase::{PhaseInput, PhaseOutput};
use crate::report::ReportSubject;
use crate::routing::classes::Classes;
use crate::routing::gateways::{GatewayState, ListenerChanges};

/// A guard that nothing enforces.
struct UnenforcedGuard {
    /// `None` for an ignored annotation, because the annotation parser has already reported it.
    warning: Option<Diagnostic>,
    /// The requests that the guard was meant to cover. The list is empty if that is unclear.
    targets: Vec<GuardTarget>,
}

/// An input whose change can affect whether another object's guards are enforced.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Dependency {
    /// A Service also stands for the routes that use it.
    Object(ObjectKey),
    /// Any route of a namespace.
    Routes(Arc<str>),
    /// Any GatewayClass, Gateway or ListenerSet.
    Listeners,
    Host(HostPattern),
    /// Any wildcard host, or the rules without a host.
    WideHosts,
}

/// The result of checking one object.
#[derive(Default)]
struct EnforcementResult {
    unenforced: Vec<UnenforcedGuard>,
    dependencies: BTreeSet<Dependency>,
}

/// The results for all objects. Clones share structure.
#[derive(Clone, Default)]
pub(crate) struct Enforcement {
    results: OrdMap<ObjectKey, Arc<EnforcementResult>>,
    dependents: OrdMap<Dependency, OrdSet<ObjectKey>>,
    pub fail_closed: FailClosedIndex,
}

/// The follow-up work from [`Enforcement::update`].
#[derive(Default)]
pub(crate) struct EnforcementChanges {
    /// Objects whose diagnostics may have changed.
    objects: BTreeSet<ObjectKey>,
    /// Hosts on which the set of fail-closed requests has changed.
    pub hosts: BTreeSet<HostPattern>,
}

/// Checks one object's guards, and records what the result depends on.
struct EnforcementCheck<'a> {
    store: &'a Store,
    settings: &'a Settings,
    classes: &'a Classes<'a>,
    gateways: &'a GatewayState,
    dependencies: BTreeSet<Dependency>,
}

impl EnforcementCheck<'_> {
    fn unenforced_guards(&mut self, key @ (kind, name): &ObjectKey) -> Vec<UnenforcedGuard> {
        let mut gaps = match kind {
            Kind::Ingress => Vec::from_iter(self.check_ingress(name)),
            Kind::HttpRoute | Kind::GrpcRoute => Vec::from_iter(self.check_route(key)),
            Kind::Gateway => self.check_frontend_tls(name),
            Kind::BackendTlsPolicy => self.check_backend_tls(name),
            Kind::ForeignPolicy => self.check_foreign_policy(name),
            Kind::AuthorizationPolicy => self.check_mesh_policies(),
            _ => Vec::new(),
        };
        gaps.extend(self.check_unread_annotations(key));
        gaps
    }

    fn depend_on(&mut self, dependency: Dependency) {
        self.dependencies.insert(dependency);
    }
}

impl Enforcement {
    /// Checks the changed objects and their dependents, and updates which requests fail closed.
    /// Routes must already be attached.
    pub fn update(
        &mut self,
        input: PhaseInput<'_>,
        gateways: &GatewayState,
        listeners: &ListenerChanges,
    ) -> EnforcementChanges {
        let mut reviewed = EnforcementChanges::default();
        let mut targets = BTreeSet::new();

        for key in self.affected(input, listeners) {
            let account = EnforcementResult::of(input, gateways, &key);

            // The object had no result before and has none now.
            if account.is_none() && !self.results.contains_key(&key) {
                continue;
            }

            // Without `strict-guards`, an unenforced guard only causes a warning.
            let gaps = match &account {
                Some(account) if input.settings.has_strict_guards() => &account.unenforced[..],
                _ => &[],
            };
            targets.extend(
                self.fail_closed
                    .replace(&key, fail_closed_targets(&key, gaps)),
            );
            self.set_result(&key, account);
            reviewed.objects.insert(key);
        }

        for target in &targets {
            reviewed.hosts.extend(target.hosts(input.store, gateways));
        }
        reviewed
    }

    /// Returns the objects that changed, and the objects whose guards depend on a change.
    /// `misplaced` objects have access annotations in a place where only other implementations read
    /// them.
    fn affected(&self, input: PhaseInput<'_>, listeners: &ListenerChanges) -> BTreeSet<ObjectKey> {
        let PhaseInput {
            store,
            changes,
            scope,
            ..
        } = input;
        let ingresses = scope.ingresses.iter();
        let mut objects: BTreeSet<_> = ingresses.map(|it| (Kind::Ingress, it.clone())).collect();
        objects.extend(listeners.objects.iter().cloned());
        objects.extend(changes.policy_inputs.iter().cloned());
        objects.extend(changes.misplaced.iter().cloned());

        // A Service can only have guards in annotations, which the annotation parser reports. So
        // Services only matter here if they can fail closed (`strict-guards`), or have dependents:
        // objects whose result was computed from another object.
        if input.settings.has_strict_guards() || !self.dependents.is_empty() {
            let services = scope.clusters.iter().map(|cluster| &cluster.service);
            objects.extend(services.map(|name| (Kind::Service, name.clone())));

            let routes = listeners.objects.iter();
            let routes = routes.filter_map(|key| store.gateways().route(key));
            let backends = routes.flat_map(|route| route.backends());
            objects.extend(backends.map(|backend| (Kind::Service, backend.name.clone())));
        }

        if !self.dependents.is_empty() {
            let mut changed = Vec::new();
            for key in &objects {
                changed.push(Dependency::Object(key.clone()));

                // Some results depend on all routes of a namespace, for example if a policy selects
                // routes by label.
                if key.0.is_route() {
                    changed.push(Dependency::Routes(key.1.namespace.clone()));
                }

                // A route that is not served is in no listener's hosts, but it can be a rule of
                // another class.
                if let Some(route) = store.gateways().route(key) {
                    changed.extend(route.hostnames().iter().map(host_dependency));
                }
            }
            if changes.gateways || !changes.listener_sets.is_empty() {
                changed.push(Dependency::Listeners);
            }
            changed.extend(
                scope
                    .hosts
                    .iter()
                    .chain(&listeners.hosts)
                    .map(host_dependency),
            );
            objects.extend(self.dependents_of(changed));
        }

        // A change to a Gateway or its class can move any Gateway to or from this controller, along
        // with its misplaced annotations. `changes.gateways` is such a change, and `scope.gateways`
        // is a recompile of all Gateway API objects.
        if changes.gateways || scope.gateways {
            let gateways = store.gateways().gateways().into_iter();
            objects.extend(gateways.map(|it| (Kind::Gateway, it.metadata.name.clone())));
            objects.extend(store.misplaced().keys().cloned());
        }

        // A full recompile, such as after new settings, can change every stored result.
        if scope.gateways {
            objects.extend(self.results.keys().cloned());
        }

        // Mesh policies are compiled together, so they share one key.
        // A namespace's labels decide whether its Services have a waypoint.
        if scope.policies || !changes.namespaces.is_empty() || !changes.mesh_services.is_empty() {
            objects.insert(all_mesh_policies());
        }
        objects
    }

    fn dependents_of(&self, changed: Vec<Dependency>) -> Vec<ObjectKey> {
        let changed = BTreeSet::from_iter(changed);
        let dependents = changed.iter().filter_map(|it| self.dependents.get(it));
        dependents.flatten().cloned().collect()
    }

    fn set_result(&mut self, key: &ObjectKey, account: Option<EnforcementResult>) {
        if let Some(old) = self.results.remove(key) {
            for dependency in &old.dependencies {
                if let Some(dependents) = self.dependents.get_mut(dependency) {
                    dependents.remove(key);
                    if dependents.is_empty() {
                        self.dependents.remove(dependency);
                    }
                }
            }
        }

        if let Some(account) = account {
            for dependency in &account.dependencies {
                let dependents = self.dependents.entry(dependency.clone()).or_default();
                dependents.insert(key.clone());
            }
            self.results.insert(key.clone(), account.into());
        }
    }

    /// Reports the unenforced guards of the checked objects. The snapshot must already contain the
    /// fail-closed routes.
    pub fn report(
        &self,
        input: PhaseInput<'_>,
        reviewed: EnforcementChanges,
        out: &mut PhaseOutput<'_>,
    ) {
        let mut objects = reviewed.objects;
        objects.extend(self.dependents_of(reviewed.hosts.iter().map(host_dependency).collect()));

        for key in objects {
            let gaps = self.results.get(&key).map_or(&[][..], |it| &it.unenforced);
            let found = gaps.iter().flat_map(|gap| gap.diagnose(input, out));
            let found = found.collect();
            out.report.set(
                ReportSubject::Enforcement(ObjectRef::new(key.0, &key.1)),
                found,
            );
        }
    }

    /// Turns the warning about an ignored access annotation into an error if it makes routes fail
    /// closed.
    pub fn revise(&self, diagnostic: &mut Diagnostic) {
        let Some(object) = &diagnostic.object else {
            return;
        };
        if annotations::is_unread_guard(diagnostic)
            && let Some(account) = self.results.get(&(object.kind, object.id.clone()))
            && account.unenforced.iter().any(|gap| gap.warning.is_none())
        {
            mark_fail_closed(diagnostic);
        }
    }
}

impl EnforcementResult {
    /// Checks one object. Returns `None` if there is nothing to remember.
    fn of(input: PhaseInput<'_>, gateways: &GatewayState, key: &ObjectKey) -> Option<Self> {
        let mut inquiry = EnforcementCheck {
            store: input.store,
            settings: input.settings,
            classes: input.classes,
            gateways,
            dependencies: BTreeSet::new(),
        };

        let gaps = inquiry.unenforced_guards(key);
        let dependencies = inquiry.dependencies;
        (!gaps.is_empty() || !dependencies.is_empty()).then_some(Self {
            unenforced: gaps,
            dependencies,
        })
    }
}

impl UnenforcedGuard {
    fn new(warning: Diagnostic, targets: Vec<GuardTarget>) -> Self {
        let warning = Some(warning);
        Self { warning, targets }
    }

    fn diagnose(&self, input: PhaseInput<'_>, out: &PhaseOutput<'_>) -> Vec<Diagnostic> {
        let Some(mut warning) = self.warning.clone() else {
            return Vec::new();
        };
        match self.targets.first() {
            // The paths of an unserved object only matter if other routes get their requests.
            Some(GuardTarget::Paths(..)) => {
                return exposure::diagnose(&warning, &self.targets, input.store, out.snapshot);
            }
            Some(_) if input.settings.has_strict_guards() => mark_fail_closed(&mut warning),
            _ => {}
        }
        vec![warning]
    }
}

/// Returns the targets that fail closed because of an object's unenforced guards, each with the
/// object that has the error.
fn fail_closed_targets(
    account: &ObjectKey,
    gaps: &[UnenforcedGuard],
) -> BTreeMap<GuardTarget, ObjectRef> {
    let mut new = BTreeMap::new();
    for gap in gaps {
        let reported = gap.warning.as_ref().and_then(|it| it.object.clone());
        let object = reported.unwrap_or_else(|| ObjectRef::new(account.0, &account.1));
        new.extend(gap.targets.iter().map(|it| (it.clone(), object.clone())));
    }
    new
}

fn mark_fail_closed(diagnostic: &mut Diagnostic) {
    diagnostic.severity = Severity::Error;
    diagnostic.set_effect(Effect::UNAVAILABLE);
}

fn host_dependency(host: &HostPattern) -> Dependency {
    match host {
        HostPattern::Exact(_) => Dependency::Host(host.clone()),
        HostPattern::Wildcard(_) | HostPattern::Any => Dependency::WideHosts,
    }
}

/// Returns the single key that all mesh policies share, because they are compiled together.
fn all_mesh_policies() -> ObjectKey {
    (Kind::AuthorizationPolicy, ObjectName::new("", ""))
}
