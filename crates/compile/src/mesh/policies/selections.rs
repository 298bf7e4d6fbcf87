//! AuthorizationPolicies with a selector, grouped by selector and indexed by label.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use portcullis_snapshot::mesh::policies::{MeshPolicy, PolicyGroup, PolicySet};
use portcullis_store::objects::ObjectName;

type LabelMap = BTreeMap<String, String>;
/// An index by label key and value.
type ByLabel = HashMap<String, HashMap<String, Vec<Arc<SelectorGroup>>>>;

/// The policies in one namespace that have the same selector.
#[derive(Debug)]
pub(super) struct SelectorGroup {
    /// The name of the first policy, which identifies the group.
    pub first: Arc<ObjectName>,
    pub group: PolicyGroup,
    selector: LabelMap,
}

#[derive(Clone, Debug, Default)]
pub(super) struct SelectorIndex {
    by_policy: HashMap<ObjectName, Arc<SelectorGroup>>,
    /// The groups in the root namespace. In both indexes, each group is stored under its rarest
    /// label.
    mesh_wide: ByLabel,
    by_namespace: HashMap<Arc<str>, ByLabel>,
}

impl SelectorIndex {
    /// Groups policies by selector and indexes the groups by label, so that a workload need not be
    /// compared with every selector.
    pub fn new<'a>(
        root_namespace: &str,
        set: &PolicySet,
        policies: impl Iterator<Item = (&'a LabelMap, &'a Arc<MeshPolicy>)>,
    ) -> Self {
        let mut by_selector = BTreeMap::<_, Vec<_>>::new();
        for (selector, policy) in policies {
            by_selector
                .entry((&policy.name.namespace, selector))
                .or_default()
                .push(policy.clone());
        }

        // A workload must have all labels of a selector, so any one of them can be its key. The
        // rarest one leaves the fewest candidates to compare.
        let mut uses = HashMap::<_, usize>::new();
        for label in by_selector.keys().flat_map(|(_, selector)| *selector) {
            *uses.entry(label).or_default() += 1;
        }

        let mut all = Self::default();
        for ((namespace, selector), mut policies) in by_selector {
            policies.sort_by(|one, other| one.name.cmp(&other.name));
            let rarest = selector.iter().min_by_key(|label| uses.get(label));

            // This cannot fail: the caller passes no empty selector, and every group has a policy.
            let (Some((key, value)), Some(first)) = (rarest, policies.first()) else {
                continue;
            };

            let first = first.name.clone().into();
            let group = set.group(policies.iter().cloned());
            let selection = Arc::new(SelectorGroup {
                first,
                group,
                selector: selector.clone(),
            });
            for policy in &policies {
                all.by_policy.insert(policy.name.clone(), selection.clone());
            }

            // As in Istio, a selector in the root namespace applies in all namespaces.
            let index = if **namespace == *root_namespace {
                &mut all.mesh_wide
            } else {
                all.by_namespace.entry(namespace.clone()).or_default()
            };
            index
                .entry(key.clone())
                .or_default()
                .entry(value.clone())
                .or_default()
                .push(selection);
        }
        all
    }

    pub fn of(&self, policy: &ObjectName) -> Option<&SelectorGroup> {
        self.by_policy.get(policy).map(Arc::as_ref)
    }

    /// Returns the groups that apply to a workload, in no particular order.
    pub fn matching<'a>(
        &'a self,
        namespace: &str,
        labels: &'a LabelMap,
    ) -> impl Iterator<Item = &'a SelectorGroup> + use<'a> {
        let indexes = [&self.mesh_wide]
            .into_iter()
            .chain(self.by_namespace.get(namespace));
        let candidates = indexes.flat_map(move |index| {
            labels
                .iter()
                .filter_map(|(key, value)| index.get(key)?.get(value))
        });
        candidates
            .flatten()
            .map(Arc::as_ref)
            .filter(move |selection| selects(&selection.selector, labels))
    }
}

pub(crate) fn selects(selector: &LabelMap, labels: &LabelMap) -> bool {
    selector
        .iter()
        .all(|(key, value)| labels.get(key) == Some(value))
}
