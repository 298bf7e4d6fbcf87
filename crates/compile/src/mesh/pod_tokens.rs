//! RequestAuthentications without a target. The gateway verifies their tokens, so that the policies
//! that it evaluates for the selected workloads can read the claims.

use std::collections::BTreeMap;
use std::sync::Arc;

use portcullis_settings::Settings;
use portcullis_snapshot::access::providers::IdentityProvider;
use portcullis_snapshot::access::tokens::{MeshTokens, TokenUsage};
use portcullis_store::Store;
use portcullis_store::objects::ObjectName;

use super::policies::selects;
use crate::access::providers;

/// The maximum number of `jwtRules` across all objects that apply to one Service or workload. Each
/// request is searched for the tokens of every rule.
pub(super) const MAX_RULES: usize = 64;

type LabelMap = BTreeMap<String, String>;
type Rules = Vec<(Arc<IdentityProvider>, TokenUsage)>;

/// The selector and the usable rules of each object.
#[derive(Clone, Default)]
pub(super) struct SelectingAuthentications(Arc<BTreeMap<ObjectName, (LabelMap, Rules)>>);

impl SelectingAuthentications {
    pub fn new(store: &Store, settings: &Settings) -> Self {
        let mut all = BTreeMap::new();
        for object in store.request_authentications().active() {
            let Some(selector) = &object.selector else {
                continue;
            };
            let usable = object.rules.iter().filter_map(|(provider, usage)| {
                Some((
                    providers::resolve(provider, store, settings).ok()?,
                    usage.clone(),
                ))
            });
            all.insert(
                object.metadata.name.clone(),
                (selector.clone(), usable.collect()),
            );
        }
        Self(all.into())
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the names of the objects that apply to a workload.
    pub fn selecting(&self, root: &str, namespace: &str, labels: &LabelMap) -> Vec<ObjectName> {
        let applying = self.0.iter().filter(|(name, (selector, _))| {
            [root, namespace].contains(&&*name.namespace) && selects(selector, labels)
        });
        applying.map(|(name, _)| name.clone()).collect()
    }

    pub fn tokens(&self, names: &[ObjectName]) -> Option<Arc<MeshTokens>> {
        let objects = names.iter().filter_map(|name| self.0.get(name));
        let rules = objects.flat_map(|(_, rules)| rules).take(MAX_RULES);
        let rules: Box<[_]> = rules.cloned().collect();
        (!rules.is_empty()).then(|| MeshTokens::new(rules).into())
    }
}
