//! The guards of Ingresses and routes, which are only enforced if their object is served.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use portcullis_base::diagnostics::{Effect, Finding, ObjectRef, Reason};
use portcullis_base::names::HostPattern;
use portcullis_snapshot::routing::paths::PathMatch;
use portcullis_store::objects::{Gateway, Kind, ObjectName};
use portcullis_store::protects::GuardScopes;
use portcullis_store::routes::effects::PathSyntax;
use portcullis_store::routes::gateway::{GatewayRoute, ObjectKey, ParentRef};

use super::{Dependency, EnforcementCheck, UnenforcedGuard, host_dependency};
use crate::access::fail_closed::GuardTarget;
use crate::access::fail_closed::paths::{UnservedPath, UnservedPaths};

impl EnforcementCheck<'_> {
    /// Returns the unenforced guards of an Ingress that no controller serves, because its class is
    /// missing or misspelled.
    pub(super) fn check_ingress(&mut self, name: &ObjectName) -> Option<UnenforcedGuard> {
        let set = self.store.routes_of(name)?;

        // Without guards, there is nothing to lose. Otherwise they are enforced by this gateway if
        // it serves the Ingress, or by the other controller that the class names.
        if set.guards.is_empty() || self.classes.serves(set) || !self.classes.has_no_controller(set)
        {
            return None;
        }

        // `use-regex` makes all paths regular expressions and, as in ingress-nginx, so does
        // `rewrite-target`.
        let has_patterns = set.host_effects.paths == PathSyntax::Patterns
            || set.effects.rewriting.target.is_some();
        let protects = GuardScopes::of_ingress(set);
        let mut by_host = BTreeMap::<_, Vec<_>>::new();

        // A default backend has no path of its own to protect.
        for (scope, guards) in protects.paths().filter(|(scope, _)| !scope.is_default) {
            let kind = if has_patterns {
                PathMatch::Pattern
            } else {
                scope.kind
            };

            // The paths are recorded because another Ingress for the host may serve them without
            // these guards. `host` is always set for an Ingress. `UnservedPath::new` skips a path
            // whose guards do not restrict access to its backend.
            if let Some(host) = scope.host
                && let Some(path) = UnservedPath::new(kind, scope.path, guards)
            {
                by_host.entry(host).or_default().push(path);
            }
        }

        let mut paths = Vec::new();
        for (host, guarded) in by_host {
            let on_host = UnservedPaths {
                guarded: guarded.into(),
                class_rules: self.rules_of_ingress_class(set, host),
            };
            paths.push((host.clone(), on_host));
        }
        let cause = format!(
            "the Ingress has no class that exists. Set it to {}, or delete the Ingress",
            self.settings.ingress_class
        );
        self.unserved(set.object(), "spec.ingressClassName", &cause, paths)
    }

    /// Returns the unenforced guards of a route whose parent is missing or refuses it.
    pub(super) fn check_route(&mut self, key: &ObjectKey) -> Option<UnenforcedGuard> {
        let route = self
            .store
            .gateways()
            .route(key)
            .filter(|route| route.has_guard())?;
        let (field, cause) = self.missing_parent(route)?;

        let guarded: Arc<[_]> = GuardScopes::of_route(route)
            .paths()
            .filter_map(|(scope, guards)| UnservedPath::new(scope.kind, scope.path, guards))
            .collect();
        if guarded.is_empty() {
            return None;
        }

        let mut missing = Vec::from_iter(&route.parents);
        missing.retain(|parent| self.check_parent(route, parent).is_err());

        let mut paths = Vec::new();
        for host in self.intended_hosts(route) {
            // Any missing parent can be a misspelling of ours, so each must have the rule.
            let class_rules = missing
                .iter()
                .map(|parent| self.rules_of_parent_class(route, parent, &host))
                .reduce(|common, rules| &common & &rules);
            let on_host = UnservedPaths {
                guarded: guarded.clone(),
                class_rules: class_rules.unwrap_or_default(),
            };
            paths.push((host, on_host));
        }
        self.unserved(route.owner.object(), &field, &cause, paths)
    }

    /// Returns the field of the first parent that is missing or refuses the route, along with the
    /// cause.
    fn missing_parent(&mut self, route: &Arc<GatewayRoute>) -> Option<(String, String)> {
        if route.parents.is_empty() {
            let cause = "the route has no parent. Add its Gateway";
            return Some(("spec.parentRefs".into(), cause.into()));
        }
        for (index, parent) in route.parents.iter().enumerate() {
            if let Err(cause) = self.check_parent(route, parent) {
                return Some((format!("spec.parentRefs[{index}]"), cause));
            }
        }
        None
    }

    /// Checks that some controller attaches the route to `parent`. The error says why none does,
    /// and what to do.
    fn check_parent(
        &mut self,
        route: &Arc<GatewayRoute>,
        parent: &ParentRef,
    ) -> Result<(), String> {
        let Some(key) = route.parent_key(parent) else {
            // A mesh uses Services as parents, and other APIs have their own kinds, in groups that
            // contain a dot. Anything else is a mistake, including a kind that is spelled like
            // Gateway but has the wrong group or letter case.
            let group = parent.group.as_deref().unwrap_or_default();
            let kind = parent.kind.as_deref().unwrap_or("Gateway");
            if kind == "Service" || group.contains('.') && !kind.eq_ignore_ascii_case("Gateway") {
                return Ok(());
            }
            return Err("the parent is not a Gateway. Correct its kind and group".into());
        };

        let (kind, name) = &key;

        // This controller serves the parent, so its listeners decide.
        if self.gateways.has_parent(&key) {
            if self.gateways.is_admitted(self.store, route, parent) {
                return Ok(());
            }
            return Err(format!(
                "no listener of {kind} {name} accepts the route. Correct its sectionName, port or \
                 hostnames, or allowedRoutes of the listener"
            ));
        }

        // Otherwise the parent is fine if it exists and has a class, which then belongs to another
        // controller.
        self.depend_on(Dependency::Listeners);
        match self.gateway_of(&key) {
            Some(gateway) if self.store.gateways().class(&gateway.class).is_some() => Ok(()),
            Some(_) => Err(format!(
                "{kind} {name} has no GatewayClass that exists. Correct its gatewayClassName"
            )),
            None => Err(format!(
                "{kind} {name} does not exist. Correct the name or the namespace"
            )),
        }
    }

    /// Returns the Gateway that decides a parent's class, because a ListenerSet has none of its own.
    pub(super) fn gateway_of(&self, (kind, name): &ObjectKey) -> Option<&Arc<Gateway>> {
        let objects = self.store.gateways();
        match kind {
            Kind::ListenerSet => objects.gateway(&objects.listener_set(name)?.parent.name),
            _ => objects.gateway(name),
        }
    }

    /// Returns the hosts that the route would serve. Without hostnames, it would inherit them from
    /// its listeners, so the hosts of similar routes in its namespace are used.
    fn intended_hosts(&mut self, route: &GatewayRoute) -> BTreeSet<HostPattern> {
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

    /// Builds the unenforced guard for an unserved `object`. Returns `None` if it has no guarded
    /// path.
    fn unserved(
        &mut self,
        object: ObjectRef,
        field: &str,
        cause: &str,
        by_host: Vec<(HostPattern, UnservedPaths)>,
    ) -> Option<UnenforcedGuard> {
        let (_, paths) = by_host.first()?;
        let guard = paths.guarded.first()?.guards.first()?;
        let message = format!("The guard {guard} is not enforced, because {cause}.");
        let warning = Finding::warning(Reason::UnenforcedGuard, message)
            .with_effect(Effect::Unguarded)
            .at(object, field);

        // Any wider host or listener can start serving these paths.
        self.depend_on(Dependency::WideHosts);
        self.depend_on(Dependency::Listeners);
        let mut targets = Vec::new();
        for (host, paths) in by_host {
            self.depend_on(host_dependency(&host));
            targets.push(GuardTarget::Paths(host, paths));
        }
        Some(UnenforcedGuard::new(warning, targets))
    }
}
