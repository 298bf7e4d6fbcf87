//! The requests that fail closed under `strict-guards`, indexed for the code that builds hosts.

pub(crate) mod paths;

use std::collections::BTreeMap;
use std::sync::Arc;

use imbl::OrdMap;
use portcullis_base::diagnostics::ObjectRef;
use portcullis_base::names::HostPattern;
use portcullis_snapshot::routing::fail_closed::{FailClosed, FailClosedCause};
use portcullis_snapshot::routing::hosts::Route;
use portcullis_snapshot::routing::paths::PathMap;
use portcullis_store::Store;
use portcullis_store::objects::{Kind, ObjectName, ServicePortRef};
use portcullis_store::routes::gateway::{GatewayRoute, GatewayRule, ObjectKey};
use portcullis_store::routes::{RouteSet, ServiceBackend};

use self::paths::UnservedPaths;

/// Requests that the gateway serves and that a guard was meant to cover.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum GuardTarget {
    /// An Ingress or a route, or only its rules with the given name.
    Rules(ObjectKey, Option<Box<str>>),
    /// The rules of an Ingress or a route with this backend.
    Backend(ObjectKey, ObjectName, ServicePortRef),
    /// A listener of a Gateway or ListenerSet.
    Listener(ObjectKey, Box<str>),
    /// Some paths of a host, whichever route serves them.
    Paths(HostPattern, UnservedPaths),
}

/// All targets that fail closed, each with the object that has the error. Clones share structure.
#[derive(Clone, Default)]
pub(crate) struct FailClosedIndex {
    by_target: OrdMap<GuardTarget, OrdMap<ObjectKey, ObjectRef>>,
    by_object: OrdMap<ObjectKey, Arc<BTreeMap<GuardTarget, ObjectRef>>>,
}

impl FailClosedIndex {
    /// Replaces the targets that fail closed because of one object's guards. `new` maps each target
    /// to the object that is reported as the cause. Returns the targets that changed, whose routes
    /// must be compiled again.
    pub(crate) fn replace(
        &mut self,
        object: &ObjectKey,
        new: BTreeMap<GuardTarget, ObjectRef>,
    ) -> Vec<GuardTarget> {
        let old = self.by_object.remove(object).unwrap_or_default();
        let mut changed = Vec::new();
        for target in old.keys().filter(|target| !new.contains_key(target)) {
            // Several objects can close the same target, so it only reopens once none is left.
            if let Some(closings) = self.by_target.get_mut(target) {
                closings.remove(object);
                if closings.is_empty() {
                    self.by_target.remove(target);
                }
            }
            changed.push(target.clone());
        }
        for (target, closing) in &new {
            if old.get(target) != Some(closing) {
                let closings = self.by_target.entry(target.clone()).or_default();
                closings.insert(object.clone(), closing.clone());
                changed.push(target.clone());
            }
        }

        if !new.is_empty() {
            self.by_object.insert(object.clone(), new.into());
        }
        changed
    }

    /// Returns the reason why an Ingress rule fails closed, if it does.
    pub fn for_ingress(
        &self,
        set: &RouteSet,
        backend: Option<&ServiceBackend>,
    ) -> Option<FailClosed> {
        if self.by_target.is_empty() {
            return None;
        }
        let key = (Kind::Ingress, set.name().clone());
        let whole = self.for_target(&GuardTarget::Rules(key.clone(), None));
        whole.or_else(|| {
            let ServiceBackend { service, port } = backend?.clone();
            self.for_target(&GuardTarget::Backend(key, service, port))
        })
    }

    /// Returns the reason why a route's rule fails closed on all listeners, if it does.
    pub fn for_rule(&self, route: &GatewayRoute, rule: &GatewayRule) -> Option<FailClosed> {
        if self.by_target.is_empty() {
            return None;
        }
        let mut targets = vec![
            GuardTarget::Rules(route.key(), None),
            GuardTarget::Rules(route.key(), rule.name.clone()),
        ];
        for cluster in rule.backends.iter().filter_map(|it| it.cluster()) {
            targets.push(GuardTarget::Backend(
                route.key(),
                cluster.service,
                cluster.port,
            ));
        }
        targets.iter().find_map(|target| self.for_target(target))
    }

    /// Returns the reason why all routes of a listener fail closed, if they do.
    pub fn for_listener(&self, parent: &ObjectKey, name: &str) -> Option<FailClosed> {
        if self.by_target.is_empty() {
            return None;
        }
        self.for_target(&GuardTarget::Listener(parent.clone(), name.into()))
    }

    /// Makes the routes for the `location` blocks in a `server-snippet` fail closed if their author
    /// or their listener does.
    pub fn close_locations<'a>(
        &self,
        routes: impl Iterator<Item = &'a mut Arc<Route>>,
        of_listener: Option<&FailClosed>,
    ) {
        for route in routes {
            let of_author =
                self.for_target(&GuardTarget::Rules((route.kind, route.owner.clone()), None));
            if let Some(closure) = of_listener.cloned().or(of_author) {
                Arc::make_mut(route).action = closure.into();
            }
        }
    }

    /// Adds fail-closed routes for the guarded paths of objects that are not served.
    pub fn close_paths(
        &self,
        store: &Store,
        host: &HostPattern,
        mut routes: PathMap<Arc<Route>>,
    ) -> PathMap<Arc<Route>> {
        if self.by_target.is_empty() {
            return routes;
        }

        // Targets are sorted by host, so this host's entries start at the empty path list.
        let first = GuardTarget::Paths(host.clone(), UnservedPaths::default());
        for (target, closings) in self.by_target.range(first..) {
            let paths = match target {
                GuardTarget::Paths(own, paths) if own == host => paths,
                _ => break,
            };
            for object in closings.values() {
                routes = paths::close(store, object, paths, routes);
            }
        }
        routes
    }

    fn for_target(&self, target: &GuardTarget) -> Option<FailClosed> {
        let object = self.by_target.get(target)?.values().next()?;
        Some(FailClosedCause::Unenforced.of(object.clone()))
    }
}
