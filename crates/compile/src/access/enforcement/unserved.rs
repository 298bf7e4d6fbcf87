//! The guards of Ingresses and routes, which their own routes enforce if those are served.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use portcullis_base::diagnostics::{Effect, Finding, Reason};
use portcullis_base::names::HostPattern;
use portcullis_snapshot::routing::paths::PathMatch;
use portcullis_snapshot::routing::paths::{covering_path, covering_prefix};
use portcullis_store::objects::{Kind, ObjectName, PathType};
use portcullis_store::routes::effects::PathSyntax;
use portcullis_store::routes::gateway::{GatewayRoute, ObjectKey, ParentRef};
use portcullis_store::routes::{RouteSet, Rule};

use super::{Dependency, Enforcer, Gap, Inquiry, of_host};
use crate::access::closures::paths::{FILTER, GuardedPath, GuardedPaths, guards_of};

impl Inquiry<'_> {
    pub(super) fn of_ingress(&mut self, name: &ObjectName) -> Vec<Enforcer> {
        let Some(set) = self.store.routes_of(name) else {
            return Vec::new();
        };
        if self.classes.serves(set) {
            return vec![Enforcer::OwnRoutes];
        }
        let guards: Arc<[_]> = guards_of(set).into();
        if guards.is_empty() || set.is_canary() {
            return Vec::new();
        }
        if !self.classes.is_unclaimed(set) {
            return vec![Enforcer::Elsewhere];
        }

        let mut by_host = BTreeMap::new();
        for host in set.hosts.iter() {
            let paths = host.rules.iter().map(|rule| path_of(set, rule, &guards));
            by_host.insert(host.host.clone(), paths.collect());
        }
        let paths = GuardedPaths {
            object: set.object(),
            by_host,
        };
        let cause = format!(
            "the Ingress has no class that exists. Set it to {}",
            self.settings.ingress_class
        );
        vec![self.unserved(paths, "spec.ingressClassName".into(), &cause)]
    }

    /// One enforcer for each parent, up to the first one that is missing or refuses the route.
    pub(super) fn of_route(&mut self, key: &ObjectKey) -> Vec<Enforcer> {
        let Some(route) = self.store.gateways().route(key) else {
            return Vec::new();
        };
        let paths = guarded_matches(route);
        if paths.is_empty() {
            return Vec::new();
        }

        let mut enforcers = Vec::new();
        let mut gap = None;
        for (index, parent) in route.parents.iter().enumerate() {
            match self.of_parent(route, parent) {
                Ok(enforcer) => enforcers.push(enforcer),
                Err(cause) => {
                    gap = Some((format!("spec.parentRefs[{index}]"), cause));
                    break;
                }
            }
        }
        if route.parents.is_empty() {
            let cause = "the route has no parent. Add its Gateway".to_owned();
            gap = Some(("spec.parentRefs".to_owned(), cause));
        }

        if let Some((field, cause)) = gap {
            let hosts = self.hosts_of(route).into_iter();
            let paths = GuardedPaths {
                object: route.owner.object(),
                by_host: hosts.map(|host| (host, paths.clone())).collect(),
            };
            enforcers.push(self.unserved(paths, field, &cause));
        }
        enforcers
    }

    /// The error says why no controller attaches the route, and what to do.
    fn of_parent(
        &mut self,
        route: &Arc<GatewayRoute>,
        parent: &ParentRef,
    ) -> Result<Enforcer, String> {
        let Some(key) = route.parent_key(parent) else {
            // Another API has other kinds of parents, and a mesh has Services.
            let group = parent.group.as_deref().unwrap_or_default();
            let kind = parent.kind.as_deref().unwrap_or("Gateway");
            if kind == "Service" || group.contains('.') && !kind.eq_ignore_ascii_case("Gateway") {
                return Ok(Enforcer::Elsewhere);
            }
            return Err("the parent is not a Gateway. Correct its kind and group".into());
        };

        let (kind, name) = &key;
        if self.gateways.has_parent(&key) {
            if self.gateways.is_admitted(self.store, route, parent) {
                return Ok(Enforcer::OwnRoutes);
            }
            return Err(format!(
                "no listener of {kind} {name} accepts the route. Correct its sectionName, port or \
                 hostnames, or allowedRoutes of the listener"
            ));
        }

        self.depend_on(Dependency::Listeners);
        let objects = self.store.gateways();
        let gateway = match kind {
            Kind::ListenerSet => objects.listener_set(name).map(|set| &set.parent.name),
            _ => Some(name),
        };
        match gateway.and_then(|name| objects.gateway(name)) {
            Some(gateway) if objects.class(&gateway.class).is_some() => Ok(Enforcer::Elsewhere),
            Some(_) => Err(format!(
                "{kind} {name} has no GatewayClass that exists. Correct its gatewayClassName"
            )),
            None => Err(format!(
                "{kind} {name} does not exist. Correct the name or the namespace"
            )),
        }
    }

    /// A route without hostnames would have those of its listeners, as do others of its namespace.
    fn hosts_of(&mut self, route: &GatewayRoute) -> BTreeSet<HostPattern> {
        if !route.hosts.is_empty() {
            return route.hosts.iter().cloned().collect();
        }

        let namespace = &route.owner.name.namespace;
        self.depend_on(Dependency::Routes(namespace.clone()));
        let mut hosts = BTreeSet::from([HostPattern::Any]);
        for key in self.gateways.attached_routes(route.owner.kind, namespace) {
            let other = self.store.gateways().route(key);
            if other.is_some_and(|other| other.hosts.is_empty()) {
                hosts.extend(self.gateways.hosts_of_route(key).cloned());
            }
        }
        hosts
    }

    fn unserved(&mut self, paths: GuardedPaths, field: String, cause: &str) -> Enforcer {
        self.dependencies.extend(paths.by_host.keys().map(of_host));
        self.depend_on(Dependency::WideHosts);
        self.depend_on(Dependency::Listeners);

        let all = paths.by_host.values().flat_map(|paths| paths.iter());
        let guard = all.filter_map(|path| path.guards.first()).next();
        let message = format!(
            "The guard {} is not enforced, because {cause}.",
            guard.copied().unwrap_or_default()
        );
        let warning = Finding::warning(Reason::UnenforcedGuard, message)
            .with_effect(Effect::Unguarded)
            .at(paths.object.clone(), field);
        Enforcer::Nothing(Gap::Unserved(warning.into(), paths.into()))
    }
}

fn path_of(set: &RouteSet, rule: &Rule, guards: &Arc<[&'static str]>) -> GuardedPath {
    let is_pattern =
        set.host_effects.paths == PathSyntax::Patterns || rule.effects.rewriting.target.is_some();
    let kind = match rule.path_type {
        _ if is_pattern => PathMatch::Pattern,
        PathType::Exact => PathMatch::Exact,
        PathType::Prefix | PathType::ImplementationSpecific => PathMatch::Prefix,
    };
    guarded_path(kind, &rule.path, guards)
}

fn guarded_matches(route: &GatewayRoute) -> Arc<[GuardedPath]> {
    let annotated = route
        .annotated
        .as_deref()
        .map(guards_of)
        .unwrap_or_default();

    let mut paths = Vec::new();
    for rule in &route.rules {
        let filter = rule.filters.guard.map(|_| FILTER);
        if annotated.is_empty() && filter.is_none() {
            continue;
        }
        let guards = annotated.iter().copied().chain(filter).collect();
        for matched in &rule.matches {
            paths.push(guarded_path(matched.kind, &matched.path, &guards));
        }
    }
    paths.into()
}

/// A regular expression stands for the literal prefix that it starts with.
fn guarded_path(kind: PathMatch, path: &str, guards: &Arc<[&'static str]>) -> GuardedPath {
    let (kind, path) = match kind {
        PathMatch::Exact => (PathMatch::Exact, covering_path(path)),
        PathMatch::Prefix | PathMatch::Text => (PathMatch::Prefix, covering_path(path)),
        PathMatch::Pattern => (PathMatch::Prefix, covering_path(&covering_prefix(path))),
    };
    GuardedPath {
        kind,
        path: path.into(),
        guards: guards.clone(),
    }
}
