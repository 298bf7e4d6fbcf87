//! Asks of each stated guard what enforces it (ADR 101).
//!
//! [`Inquiry::enforcers_of`] answers that for one object. A guard without an [`Enforcer`] is a
//! [`Gap`]: it gets a warning, or with `strict-guards` an error, and then its targets are among the
//! [`Closures`], which the builders of hosts apply.
//!
//! The answer never depends on a closure, so one more compile of the affected hosts is enough. Only
//! objects with a gap or a dependency are remembered.

mod annotations;
mod exposure;
mod policies;
mod tls;
mod unserved;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use exposure::Exposure;
use imbl::{OrdMap, OrdSet};
use portcullis_base::diagnostics::{Diagnostic, Effect, ObjectRef, Severity};
use portcullis_base::names::HostPattern;
use portcullis_settings::Settings;
use portcullis_store::Store;
use portcullis_store::objects::{Kind, ObjectName};
use portcullis_store::routes::gateway::ObjectKey;

use super::closures::paths::GuardedPaths;
use super::closures::{Closing, Closures, Target};
use crate::phase::{Input, Output};
use crate::report::Subject;
use crate::routing::classes::Classes;
use crate::routing::gateways::{GatewayState, ListenerChanges};

/// What makes a stated guard apply to its requests.
enum Enforcer {
    /// The compiled routes of the object that states it.
    OwnRoutes,
    /// The TLS handshake with the client or the backend.
    Handshake,
    /// This gateway does not serve the target, so another controller or a waypoint is responsible.
    Elsewhere,
    /// Other guards, according to the author.
    Replacement,
    Nothing(Gap),
}

/// A guard that nothing enforces.
enum Gap {
    /// The targets are served without it. There are none if it is unclear what it was meant for.
    Served(Box<Diagnostic>, Vec<Target>),
    /// An annotation that is not read. Its reader has reported it.
    Unread(Vec<Target>),
    /// Its own routes are not served. That matters only if other routes get their requests.
    Unserved(Box<Diagnostic>, Arc<GuardedPaths>),
}

/// Something whose change can change the enforcer of another object's guard.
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

/// The result for one object.
#[derive(Default)]
struct Account {
    gaps: Vec<Gap>,
    dependencies: BTreeSet<Dependency>,
}

/// The accounts of all objects. Clones share structure.
#[derive(Clone, Default)]
pub(crate) struct Enforcement {
    accounts: OrdMap<ObjectKey, Arc<Account>>,
    dependents: OrdMap<Dependency, OrdSet<ObjectKey>>,
    pub closures: Closures,
}

/// The work that follows from [`Enforcement::update`].
#[derive(Default)]
pub(crate) struct Reviewed {
    /// Objects whose diagnostics may have changed.
    objects: BTreeSet<ObjectKey>,
    /// Hosts whose closures have changed.
    pub hosts: BTreeSet<HostPattern>,
}

/// The questions about one object.
struct Inquiry<'a> {
    store: &'a Store,
    settings: &'a Settings,
    classes: &'a Classes<'a>,
    gateways: &'a GatewayState,
    dependencies: BTreeSet<Dependency>,
}

impl Inquiry<'_> {
    fn enforcers_of(&mut self, key @ (kind, name): &ObjectKey) -> Vec<Enforcer> {
        let mut enforcers = match kind {
            Kind::Ingress => self.of_ingress(name),
            Kind::HttpRoute | Kind::GrpcRoute => self.of_route(key),
            Kind::Gateway => self.of_frontend(name),
            Kind::BackendTlsPolicy => self.of_backend_tls(name),
            Kind::ForeignPolicy => self.of_foreign_policy(name),
            Kind::AuthorizationPolicy => self.of_mesh_policies(),
            _ => Vec::new(),
        };
        enforcers.extend(self.of_unread_annotations(key));
        enforcers
    }

    fn depend_on(&mut self, dependency: Dependency) {
        self.dependencies.insert(dependency);
    }
}

impl Enforcer {
    fn nothing(diagnostic: Diagnostic, targets: Vec<Target>) -> Self {
        Self::Nothing(Gap::Served(diagnostic.into(), targets))
    }
}

impl Enforcement {
    /// Reviews the changed objects and their dependents, and updates the closures. Routes must be
    /// attached.
    pub fn update(
        &mut self,
        input: Input<'_>,
        gateways: &GatewayState,
        listeners: &ListenerChanges,
    ) -> Reviewed {
        let mut reviewed = Reviewed::default();
        let mut targets = BTreeSet::new();

        for key in self.affected(input, listeners) {
            let account = Account::of(input, gateways, &key);
            if account.is_none() && !self.accounts.contains_key(&key) {
                continue;
            }

            let gaps = match &account {
                Some(account) if input.settings.strict_guards => &account.gaps[..],
                _ => &[],
            };
            targets.extend(self.closures.replace(&key, closings(&key, gaps)));
            self.set_account(&key, account);
            reviewed.objects.insert(key);
        }

        for target in &targets {
            reviewed.hosts.extend(target.hosts(input.store, gateways));
        }
        reviewed
    }

    /// The objects that changed, and those whose guards depend on a change.
    fn affected(&self, input: Input<'_>, listeners: &ListenerChanges) -> BTreeSet<ObjectKey> {
        let Input {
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

        // A Service states guards only by annotations, and their reader reports them.
        if input.settings.strict_guards || !self.dependents.is_empty() {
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
                if key.0.is_route() {
                    changed.push(Dependency::Routes(key.1.namespace.clone()));
                }
            }
            if changes.gateways || !changes.listener_sets.is_empty() {
                changed.push(Dependency::Listeners);
            }
            changed.extend(scope.hosts.iter().chain(&listeners.hosts).map(of_host));
            objects.extend(self.dependents_of(changed));
        }

        if changes.gateways || scope.gateways {
            let gateways = store.gateways().gateways().into_iter();
            objects.extend(gateways.map(|it| (Kind::Gateway, it.metadata.name.clone())));
            objects.extend(store.misplaced().keys().cloned());
        }
        if scope.gateways {
            objects.extend(self.accounts.keys().cloned());
        }
        if scope.policies {
            objects.insert(all_mesh_policies());
        }
        objects
    }

    fn dependents_of(&self, changed: Vec<Dependency>) -> Vec<ObjectKey> {
        let changed = BTreeSet::from_iter(changed);
        let dependents = changed.iter().filter_map(|it| self.dependents.get(it));
        dependents.flatten().cloned().collect()
    }

    fn set_account(&mut self, key: &ObjectKey, account: Option<Account>) {
        if let Some(old) = self.accounts.remove(key) {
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
            self.accounts.insert(key.clone(), account.into());
        }
    }

    /// Reports the gaps of the reviewed objects. The closures must be in the snapshot.
    pub fn report(&self, input: Input<'_>, reviewed: Reviewed, out: &mut Output<'_>) {
        let mut objects = reviewed.objects;
        objects.extend(self.dependents_of(reviewed.hosts.iter().map(of_host).collect()));

        for key in objects {
            let gaps = self.accounts.get(&key).map_or(&[][..], |it| &it.gaps);
            let found = gaps.iter().filter_map(|gap| gap.diagnose(input, out));
            let found = found.collect();
            out.report
                .set(Subject::Enforcement(ObjectRef::new(key.0, &key.1)), found);
        }
    }

    /// Turns the warning about an unread annotation into an error if that closes routes.
    pub fn revise(&self, diagnostic: &mut Diagnostic) {
        let Some(object) = &diagnostic.object else {
            return;
        };
        if annotations::is_unread_guard(diagnostic)
            && let Some(account) = self.accounts.get(&(object.kind, object.id.clone()))
            && account.gaps.iter().any(|gap| matches!(gap, Gap::Unread(_)))
        {
            close(diagnostic);
        }
    }
}

impl Account {
    /// `None` if there is nothing to remember.
    fn of(input: Input<'_>, gateways: &GatewayState, key: &ObjectKey) -> Option<Self> {
        let mut inquiry = Inquiry {
            store: input.store,
            settings: input.settings,
            classes: input.classes,
            gateways,
            dependencies: BTreeSet::new(),
        };

        let mut gaps = Vec::new();
        for enforcer in inquiry.enforcers_of(key) {
            match enforcer {
                Enforcer::Nothing(gap) => gaps.push(gap),
                Enforcer::OwnRoutes
                | Enforcer::Handshake
                | Enforcer::Elsewhere
                | Enforcer::Replacement => {}
            }
        }

        let dependencies = inquiry.dependencies;
        (!gaps.is_empty() || !dependencies.is_empty()).then_some(Self { gaps, dependencies })
    }
}

impl Gap {
    fn diagnose(&self, input: Input<'_>, out: &Output<'_>) -> Option<Diagnostic> {
        match self {
            Self::Unread(_) => None,
            Self::Served(warning, targets) => {
                let mut diagnostic = Diagnostic::clone(warning);
                if input.settings.strict_guards && !targets.is_empty() {
                    close(&mut diagnostic);
                }
                Some(diagnostic)
            }
            Self::Unserved(warning, paths) => {
                let mut diagnostic = Diagnostic::clone(warning);
                let (host, exposure) = paths.exposure(input.store, out.snapshot)?;
                diagnostic.set_hosts([host.clone()].into_iter());
                match exposure {
                    Exposure::Closed => close(&mut diagnostic),
                    Exposure::Open { path, route } => diagnostic.detail.add_sentence(&format!(
                        "{route} serves path {path} of host {host} without it."
                    )),
                }
                Some(diagnostic)
            }
        }
    }
}

/// What the gaps of an account close.
fn closings(account: &ObjectKey, gaps: &[Gap]) -> BTreeMap<Target, Closing> {
    let mut new = BTreeMap::new();
    for gap in gaps {
        let own = ObjectRef::new(account.0, &account.1);
        let (object, targets) = match gap {
            Gap::Served(warning, targets) => (warning.object.clone().unwrap_or(own), targets),
            Gap::Unread(targets) => (own, targets),
            Gap::Unserved(_, paths) => {
                for host in paths.by_host.keys() {
                    new.insert(Target::Paths(host.clone()), Closing::Paths(paths.clone()));
                }
                continue;
            }
        };
        for target in targets {
            new.insert(target.clone(), Closing::Whole(object.clone()));
        }
    }
    new
}

fn close(diagnostic: &mut Diagnostic) {
    diagnostic.severity = Severity::Error;
    diagnostic.set_effect(Effect::UNAVAILABLE);
}

fn of_host(host: &HostPattern) -> Dependency {
    match host {
        HostPattern::Exact(_) => Dependency::Host(host.clone()),
        HostPattern::Wildcard(_) | HostPattern::Any => Dependency::WideHosts,
    }
}

/// The policies of the mesh share one account, because they are compiled together.
fn all_mesh_policies() -> ObjectKey {
    (Kind::AuthorizationPolicy, ObjectName::new("", ""))
}
