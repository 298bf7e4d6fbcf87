//! In ingress-nginx, the selection of endpoints belongs to the Service port, not to the Ingress
//! that states it.

use portcullis_settings::Settings;
use portcullis_snapshot::backends::clusters::ClusterKey;
use portcullis_snapshot::backends::clusters::balancing::SharedByIngresses;
use portcullis_store::Store;

use super::{Mention, mention};
use crate::routing::classes::Classes;

/// Each option is that of the oldest Ingress that has it. Only rules count, and those stay in their
/// namespace.
pub(super) fn of(
    store: &Store,
    classes: &Classes,
    settings: &Settings,
    key: &ClusterKey,
) -> Option<Box<SharedByIngresses>> {
    if !settings.is_nginx() {
        return None;
    }

    let indexed = key.via_endpoints();
    let stating = store.routes_to(&indexed).filter(|set| {
        let effects = &set.effects;
        (effects.affinity.is_some()
            || effects.hash_by.is_some()
            || effects.policy.balance.is_some())
            && classes.serves(set)
            && matches!(mention(set, key, settings), Some(Mention::Rule(_)))
    });
    let mut sets: Vec<_> = stating.collect();
    if sets.is_empty() {
        return None;
    }

    sets.sort_by(|a, b| a.owner.age_order().cmp(&b.owner.age_order()));
    Some(Box::new(SharedByIngresses {
        affinity: sets.iter().find_map(|set| set.effects.affinity.clone()),
        hash_by: sets.iter().find_map(|set| set.effects.hash_by.clone()),
        balance: sets.iter().find_map(|set| set.effects.policy.balance),
    }))
}
