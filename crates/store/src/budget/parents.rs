//! Versions of Gateways and ListenerSets. They have no budget, but a source can refuse them, and their listeners have
//! guards.

use std::sync::Arc;

use super::protection::Protection;
use crate::Store;
use crate::objects::gateway::{FrontendTls, ListenerSpec};
use crate::objects::{Kind, Object};
use crate::routes::RouteSet;
use crate::routes::gateway::ObjectKey;

type Listeners = Box<[Arc<ListenerSpec>]>;

impl Store {
    pub(crate) fn put_parent(&mut self, new: Object) {
        let key = (new.kind(), new.metadata().name.clone());
        let old = self
            .parent(&key)
            .filter(|_| !self.ledger.stand_ins.contains(&key));
        self.ledger.stand_ins.remove(&key);
        if let Some(old) = old {
            self.compare_guards(&key, &outline(&old), &outline(&new));
        }
        self.gateways.put(new, &mut self.changes);
    }

    /// Keeps the last good version, and closes the listeners for which `refused` has a guard that it lacks.
    pub(super) fn close_parent(&mut self, mut refused: Object) {
        let key = (refused.kind(), refused.metadata().name.clone());
        let Some(mut old) = self
            .parent(&key)
            .filter(|_| !self.ledger.stand_ins.contains(&key))
        else {
            if let Some(listeners) = listeners_mut(&mut refused) {
                *listeners = listeners
                    .iter()
                    .map(|listener| closed(listener).into())
                    .collect();
            }
            close_all_if_guarded(&mut refused, None);
            self.ledger.stand_ins.insert(key);
            return self.gateways.put(refused, &mut self.changes);
        };
        let ((known, old_frontend), (named, frontend)) = (parts(&old), parts(&refused));
        let mut listeners = known.to_vec();
        for listener in named.iter().take(MAX_LISTENERS) {
            let is_same =
                |it: &Arc<ListenerSpec>| (&it.host, it.port) == (&listener.host, listener.port);
            let before = Protection::of_listeners(
                known.iter().filter(|it| is_same(it)).map(Arc::as_ref),
                old_frontend,
            );
            if Protection::of_listeners([&**listener].into_iter(), frontend)
                .beyond(&before)
                .is_none()
            {
                continue;
            }
            let is_name_taken = listeners.iter().any(|it| it.name == listener.name);
            let has_room = listeners.len() < MAX_LISTENERS;
            match listeners.iter_mut().find(|it| is_same(it)) {
                Some(same) => *same = closed(same).into(),
                None if has_room => {
                    let name = if is_name_taken {
                        format!("{}-refused", listener.name)
                    } else {
                        listener.name.clone()
                    };
                    listeners.push(
                        ListenerSpec {
                            name,
                            ..closed(listener)
                        }
                        .into(),
                    );
                }
                None => {}
            }
        }
        let has_changed = *listeners != *known;
        if close_all_if_guarded(&mut old, Some(&refused)) || has_changed {
            listeners_mut(&mut old)
                .into_iter()
                .for_each(|all| *all = listeners.clone().into());
            self.gateways.put(old, &mut self.changes);
        }
    }

    pub(super) fn parent(&self, (kind, name): &ObjectKey) -> Option<Object> {
        match kind {
            Kind::Gateway => self
                .gateways
                .gateway(name)
                .map(|it| Object::Gateway(Box::new((**it).clone()))),
            _ => self
                .gateways
                .listener_set(name)
                .map(|it| Object::ListenerSet((**it).clone())),
        }
    }
}

/// Limits the time to compare two versions. The Gateway API allows 64.
const MAX_LISTENERS: usize = 4096;

const INVALID: &str = "the newest version is invalid";

/// Closes a Gateway with its ListenerSets if the annotations of `refused` have a guard that it lacks. Without `refused`,
/// it is itself the stand-in. Returns whether that changed it.
fn close_all_if_guarded(served: &mut Object, refused: Option<&Object>) -> bool {
    let guards = |object| Protection::default().with_annotations(annotated(object));
    let lacks_guard = match refused {
        Some(refused) => guards(refused).beyond(&guards(served)).is_some(),
        None => !guards(served).is_empty(),
    };
    match served {
        Object::Gateway(gateway) if lacks_guard => {
            gateway.not_understood.replace(INVALID.into()).is_none()
        }
        _ => false,
    }
}

fn annotated(object: &Object) -> Option<&RouteSet> {
    if let Object::Gateway(gateway) = object {
        gateway.annotated().map(Arc::as_ref)
    } else {
        None
    }
}

fn closed(listener: &ListenerSpec) -> ListenerSpec {
    ListenerSpec {
        not_understood: Some(INVALID.into()),
        ..listener.clone()
    }
}

pub(super) fn outline(object: &Object) -> Protection<'_> {
    let (listeners, frontend) = parts(object);
    Protection::of_listeners(listeners.iter().map(Arc::as_ref), frontend)
        .with_annotations(annotated(object))
        .outline(|_| true)
}

fn parts(object: &Object) -> (&[Arc<ListenerSpec>], Option<&FrontendTls>) {
    match object {
        Object::Gateway(gateway) => (&gateway.listeners, Some(&gateway.frontend)),
        Object::ListenerSet(set) => (&set.listeners, None),
        _ => (&[], None),
    }
}

fn listeners_mut(object: &mut Object) -> Option<&mut Listeners> {
    match object {
        Object::Gateway(gateway) => Some(&mut gateway.listeners),
        Object::ListenerSet(set) => Some(&mut set.listeners),
        _ => None,
    }
}
