//! Versions of Gateways and ListenerSets. They have no budget, but a source can refuse them, and
//! their listeners have guards.

use std::sync::Arc;

use crate::Store;
use crate::objects::gateway::{FrontendTls, ListenerSpec};
use crate::objects::{Kind, Object};
use crate::protects::GuardScopes;
use crate::routes::gateway::ObjectKey;
use crate::routes::guards::NamedGuard;

type ListenerSpecs = Box<[Arc<ListenerSpec>]>;

impl Store {
    /// Stores a valid Gateway or ListenerSet.
    pub(crate) fn put_parent(&mut self, new: Object) {
        let key = (new.kind(), new.metadata().name.clone());
        self.ledger.without_good_version.remove(&key);
        self.gateways.put(new, &mut self.changes);
    }

    /// Keeps the last good version, but makes each listener fail closed for which `refused` adds a
    /// guard.
    pub(super) fn close_parent(&mut self, refused: Object) {
        let key = (refused.kind(), refused.metadata().name.clone());
        let Some(mut old) = self.last_good_parent(&key) else {
            self.put_closed_parent(key, refused);
            return;
        };

        let listeners = close_unguarded_listeners(&old, &refused);
        let mut has_changed = *listeners != *parts(&old).0;

        // A Gateway's annotations cover all its listeners, including the listeners of its
        // ListenerSets.
        if has_further_annotation(&refused, &old) {
            has_changed |= close_gateway(&mut old);
        }

        if has_changed {
            if let Some(all) = listeners_mut(&mut old) {
                *all = listeners.into();
            }
            self.gateways.put(old, &mut self.changes);
        }
    }

    /// Stores a refused object that has no good version. All its listeners fail closed.
    fn put_closed_parent(&mut self, key: ObjectKey, mut refused: Object) {
        if let Some(listeners) = listeners_mut(&mut refused) {
            *listeners = listeners
                .iter()
                .map(|listener| closed(listener).into())
                .collect();
        }
        if !annotation_guards(&refused).is_empty() {
            close_gateway(&mut refused);
        }

        self.ledger.without_good_version.insert(key);
        self.gateways.put(refused, &mut self.changes);
    }

    fn last_good_parent(&self, key: &ObjectKey) -> Option<Object> {
        if self.ledger.without_good_version.contains(key) {
            return None;
        }
        self.parent(key)
    }

    pub(super) fn parent(&self, (kind, name): &ObjectKey) -> Option<Object> {
        match kind {
            Kind::Gateway => self
                .gateways
                .gateway(name)
                .map(|gateway| Object::Gateway(Box::new((**gateway).clone()))),
            _ => self
                .gateways
                .listener_set(name)
                .map(|set| Object::ListenerSet((**set).clone())),
        }
    }
}

/// Bounds the time needed to compare two versions. The Gateway API allows 64 listeners.
const MAX_LISTENERS: usize = 4096;

const INVALID: &str = "the newest version is invalid";

/// Returns the listeners of `old`. Each one fails closed if `refused` has a guard that it lacks.
fn close_unguarded_listeners(old: &Object, refused: &Object) -> Vec<Arc<ListenerSpec>> {
    let mut listeners = parts(old).0.to_vec();
    for listener in parts(refused).0.iter().take(MAX_LISTENERS) {
        if !has_further_guard(listener, refused, old) {
            continue;
        }

        let is_same = |other: &ListenerSpec| has_same_host_and_port(other, listener);
        if let Some(same) = listeners.iter_mut().find(|other| is_same(other)) {
            *same = closed(same).into();
        } else if listeners.len() < MAX_LISTENERS {
            // Otherwise a wider listener would serve the new hostname without its guard.
            let mut added = closed(listener);
            if listeners.iter().any(|other| other.name == added.name) {
                added.name.push_str("-refused");
            }
            listeners.push(added.into());
        }
    }
    listeners
}

/// Returns whether a listener of `new` has a guard that `old` lacks for the same host and port.
fn has_further_guard(listener: &ListenerSpec, new: &Object, old: &Object) -> bool {
    let (known, old_frontend) = parts(old);
    let earlier = known.iter().map(Arc::as_ref);
    let earlier = earlier.filter(|other| has_same_host_and_port(other, listener));
    let before = GuardScopes::from_listeners(earlier, old_frontend);
    let after = GuardScopes::from_listeners([listener].into_iter(), parts(new).1);
    after.first_missing_from(&before).is_some()
}

fn has_same_host_and_port(one: &ListenerSpec, other: &ListenerSpec) -> bool {
    one.host == other.host && one.port == other.port
}

/// Makes a Gateway and its ListenerSets fail closed. Returns whether that is a change.
fn close_gateway(object: &mut Object) -> bool {
    let Object::Gateway(gateway) = object else {
        return false;
    };
    let was_open = gateway.not_understood.is_none();
    gateway.not_understood.get_or_insert(INVALID.into());
    was_open
}

fn has_further_annotation(new: &Object, old: &Object) -> bool {
    let mut guards = annotation_guards(new).iter();
    guards.any(|guard| !guard.is_among(annotation_guards(old)))
}

fn annotation_guards(object: &Object) -> &[NamedGuard] {
    match object {
        Object::Gateway(gateway) => gateway.annotated().map_or(&[], |set| &set.guards),
        _ => &[],
    }
}

fn closed(listener: &ListenerSpec) -> ListenerSpec {
    ListenerSpec {
        not_understood: listener.not_understood.clone().or(Some(INVALID.into())),
        ..listener.clone()
    }
}

fn parts(object: &Object) -> (&[Arc<ListenerSpec>], Option<&FrontendTls>) {
    match object {
        Object::Gateway(gateway) => (&gateway.listeners, Some(&gateway.frontend)),
        Object::ListenerSet(set) => (&set.listeners, None),
        _ => (&[], None),
    }
}

fn listeners_mut(object: &mut Object) -> Option<&mut ListenerSpecs> {
    match object {
        Object::Gateway(gateway) => Some(&mut gateway.listeners),
        Object::ListenerSet(set) => Some(&mut set.listeners),
        _ => None,
    }
}
