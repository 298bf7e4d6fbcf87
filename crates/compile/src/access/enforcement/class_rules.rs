//! The rules that the class of an unserved object has for a host.
//!
//! If this gateway has one of them too, both classes serve the site, and nothing was left behind in
//! a move. Only the object's namespace counts, because another one must not be able to open a path.

use std::collections::BTreeSet;

use portcullis_base::names::HostPattern;
use portcullis_store::objects::Kind;
use portcullis_store::routes::gateway::{GatewayRoute, ObjectKey, ParentRef};
use portcullis_store::routes::{Class, RouteSet};

use super::{Dependency, EnforcementCheck};
use crate::access::fail_closed::paths::rule_root;

impl EnforcementCheck<'_> {
    /// Returns the rules for `host` in the Ingresses with the class of `set`.
    pub(super) fn rules_of_ingress_class(
        &self,
        set: &RouteSet,
        host: &HostPattern,
    ) -> BTreeSet<Box<str>> {
        let mut roots = BTreeSet::new();
        for other in self.store.routes_for(host) {
            if other.owner.shares_namespace_with(&set.owner)
                && class_name(&other.class) == class_name(&set.class)
            {
                let rules = other.rules_of(host).iter().chain(other.default.as_deref());
                roots.extend(rules.map(|rule| rule_root(&rule.path).into()));
            }
        }
        roots
    }

    /// Returns the rules for `host` that the class of `parent` has. `route` cannot attach to that
    /// parent.
    pub(super) fn rules_of_parent_class(
        &mut self,
        route: &GatewayRoute,
        parent: &ParentRef,
        host: &HostPattern,
    ) -> BTreeSet<Box<str>> {
        let objects = self.store.gateways();
        let parents = self.parents_of_same_class(route, parent);

        let mut roots = BTreeSet::new();
        for key in parents.iter().flat_map(|it| objects.routes_using(it)) {
            if key.1.namespace == route.owner.name.namespace
                && let Some(other) = objects.route(&key)
                && (other.hosts.is_empty() || other.hosts.contains(host))
            {
                let matches = other.rules.iter().flat_map(|rule| &rule.matches);
                roots.extend(matches.map(|matched| rule_root(&matched.path).into()));
                self.depend_on(Dependency::Object(key));
            }
        }
        roots
    }

    /// Returns the Gateways and ListenerSets with the class of `parent`, or none if that class is
    /// this gateway's.
    fn parents_of_same_class(&self, route: &GatewayRoute, parent: &ParentRef) -> Vec<ObjectKey> {
        let key = route.parent_key(parent);
        let Some(key) = key.filter(|key| !self.gateways.has_parent(key)) else {
            return Vec::new();
        };

        // The class of a deleted Gateway is unknown, so only its own routes count.
        let Some(gateway) = self.gateway_of(&key) else {
            return vec![key];
        };

        let objects = self.store.gateways();
        let mut parents = Vec::new();
        for other in objects.gateways() {
            if other.class == gateway.class {
                let name = &other.metadata.name;
                let sets = objects.sets_of(name).into_iter();
                parents.extend(sets.map(|set| (Kind::ListenerSet, set.metadata.name.clone())));
                parents.push((Kind::Gateway, name.clone()));
            }
        }
        parents
    }
}

/// Returns the name of the class, whether the field or the legacy annotation sets it.
fn class_name(class: &Class) -> Option<&str> {
    match class {
        Class::Named(name) | Class::Annotated(name) => Some(name),
        Class::None => None,
    }
}
