//! The table of other implementations' policies, and the labels that they select routes by.

use std::collections::BTreeMap;
use std::sync::Arc;

use ahash::HashMap;

use crate::Store;
use crate::objects::foreign_policy::ForeignPolicy;
use crate::objects::{Kind, ObjectName};
use crate::routes::gateway::ObjectKey;

/// Route labels, which only `targetSelectors` use. One string per route takes a quarter of the
/// memory of a map.
#[derive(Default)]
pub(crate) struct PackedRouteLabels(HashMap<ObjectKey, Box<str>>);

impl Store {
    pub fn foreign_policy(&self, name: &ObjectName) -> Option<&Arc<ForeignPolicy>> {
        self.foreign_policies.get(name)
    }

    pub fn foreign_policies(&self) -> impl Iterator<Item = &Arc<ForeignPolicy>> {
        self.foreign_policies.values()
    }

    pub(crate) fn set_foreign_policy(&mut self, name: &ObjectName, new: Option<ForeignPolicy>) {
        if self.foreign_policies.set(name, new) {
            let key = (Kind::ForeignPolicy, name.clone());
            self.changes.policy_inputs.insert(key);
        }
    }

    pub fn labels_of_route(&self, route: &ObjectKey) -> BTreeMap<String, String> {
        let text = self.route_labels.0.get(route).map_or("", |text| text);
        let pairs = text.lines().filter_map(|line| line.split_once('='));
        pairs
            .map(|(key, value)| (key.into(), value.into()))
            .collect()
    }

    pub(crate) fn set_labels_of_route(
        &mut self,
        route: ObjectKey,
        labels: &BTreeMap<String, String>,
    ) {
        let mut text = String::new();
        for (key, value) in labels {
            text.extend([key, "=", value, "\n"]);
        }

        let known = &mut self.route_labels.0;
        if known.get(&route).map_or("", |old| old) == text {
            return;
        }
        if text.is_empty() {
            known.remove(&route);
        } else {
            known.insert(route.clone(), text.into());
        }
        self.changes.policy_inputs.insert(route);
    }
}
