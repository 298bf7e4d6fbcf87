//! The sum, for each namespace, of the routes that are copied to many listeners.

use std::sync::Arc;

use imbl::OrdMap;
use portcullis_store::routes::gateway::ObjectKey;

/// A hostname on up to this many listeners costs nothing, so a namespace can have any number of such routes.
pub(super) const FREE_LISTENERS: usize = 4;
pub(super) const MAX_NAMESPACE_ROUTES: usize = 150_000;

#[derive(Clone, Default)]
pub(super) struct FanOut(OrdMap<Arc<str>, Account>);

#[derive(Clone, Default)]
struct Account {
    total: usize,
    routes: OrdMap<ObjectKey, usize>,
}

impl FanOut {
    /// Replaces the cost of a route. Returns whether the route had a cost or has one now.
    pub fn charge(&mut self, key: &ObjectKey, cost: usize) -> bool {
        let namespace = &key.1.namespace;
        if cost == 0 && !self.is_charged(key) {
            return false;
        }
        let account = self.0.entry(namespace.clone()).or_default();
        let old =
            if cost == 0 { account.routes.remove(key) } else { account.routes.insert(key.clone(), cost) };
        account.total = account.total - old.unwrap_or(0) + cost;
        if account.routes.is_empty() {
            self.0.remove(namespace);
        }
        true
    }

    pub fn is_exceeded(&self, namespace: &str) -> bool {
        self.0.get(namespace).is_some_and(|account| account.total > MAX_NAMESPACE_ROUTES)
    }

    /// Whether the route is one of those that exceed the limit together.
    pub fn refuses(&self, key: &ObjectKey) -> bool {
        self.is_exceeded(&key.1.namespace) && self.is_charged(key)
    }

    pub fn charged(&self, namespace: &str) -> impl Iterator<Item = &ObjectKey> + use<'_> {
        self.0.get(namespace).into_iter().flat_map(|account| account.routes.keys())
    }

    fn is_charged(&self, key: &ObjectKey) -> bool {
        self.0.get(&key.1.namespace).is_some_and(|account| account.routes.contains_key(key))
    }
}
