//! Authorization of connections in the mesh. PeerAuthentications and AuthorizationPolicies are compiled to flat
//! `Authorization`s, and each workload gets references to those that apply to it.
//!
//! [`Transport`] is the effective result of the PeerAuthentications for a workload. Both the policy and its key are
//! derived from it, so that they always match. The result does not depend on the order of events. `docs/policy.md`
//! describes the semantics.

mod authorization;
mod peer;
mod selections;
mod targeted;

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

pub use authorization::Acceptance;
pub use peer::Transport;
use portcullis_base::crash_marks::{Blame, mark};
use portcullis_base::diagnostics::{Diagnostic, ObjectRef, Reason, Severity};
use portcullis_snapshot::mesh::policies::{
    Authorization, PolicySet, SharedGraphs, WorkloadPolicies,
};
use portcullis_store::objects::{
    AuthorizationPolicy, Kind, ObjectName, PeerAuthentication, ReadyPolicy,
};
use selections::Selections;
pub(crate) use targeted::unenforced;
pub use targeted::{Target, TargetedPolicy};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mesh {
    /// Policies in this namespace apply to the whole mesh.
    pub root_namespace: String,
    pub trust_domain: String,
    /// Principals of an alias match those of the trust domain and vice versa.
    pub trust_domain_aliases: Vec<String>,
}

impl Default for Mesh {
    fn default() -> Self {
        Self {
            root_namespace: "istio-system".into(),
            trust_domain: "cluster.local".into(),
            trust_domain_aliases: Vec::new(),
        }
    }
}

#[derive(Clone, Debug)]
pub struct Policies {
    levels: peer::Levels,
    selections: Selections,
    authorizations: BTreeMap<ObjectName, Arc<Authorization>>,
    refused: BTreeSet<ObjectName>,
    set: PolicySet,
    targeted: BTreeMap<Target, Vec<Arc<TargetedPolicy>>>,
    /// Of the policies with a target.
    pub targeted_graphs: SharedGraphs,
    /// For the status of each AuthorizationPolicy.
    pub acceptances: BTreeMap<ObjectName, Acceptance>,
    pub diagnostics: Vec<Diagnostic>,
}

/// What determines the policies of a workload, besides its namespace.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct References {
    /// For each selector that matches, its first policy.
    selections: Vec<Arc<ObjectName>>,
    /// The policy for its PeerAuthentications, then those in its annotation that do not select it.
    keys: Vec<ObjectName>,
}

/// The order of the policies does not matter; names are unique for each kind.
pub fn compile_policies(
    mesh: &Mesh,
    peer_authentications: &[PeerAuthentication],
    authorization_policies: &[AuthorizationPolicy],
) -> Policies {
    let (levels, diagnostics) = peer::Levels::new(mesh, peer_authentications);
    let mut policies = Policies {
        authorizations: levels
            .authorizations()
            .map(|policy| (policy.name.clone(), Arc::new(policy)))
            .collect(),
        levels,
        selections: Selections::default(),
        refused: BTreeSet::new(),
        set: PolicySet::default(),
        targeted: BTreeMap::new(),
        targeted_graphs: SharedGraphs::default(),
        acceptances: BTreeMap::new(),
        diagnostics,
    };
    for policy in authorization_policies {
        let _mark = mark(
            Kind::AuthorizationPolicy,
            &policy.metadata.name,
            Blame::Full,
        );
        policies.add(mesh, policy);
    }
    policies.diagnostics.sort();
    policies.set = PolicySet::new(policies.authorizations.values().cloned());
    let selecting = authorization_policies
        .iter()
        .filter(|it| it.targets.is_none() && !it.selector.is_empty());
    let compiled = selecting.filter_map(|it| {
        Some((
            &it.selector,
            policies.authorizations.get(&it.metadata.name)?,
        ))
    });
    policies.selections = Selections::new(&mesh.root_namespace, &policies.set, compiled);
    policies
}

impl Policies {
    fn add(&mut self, mesh: &Mesh, policy: &AuthorizationPolicy) {
        let name = &policy.metadata.name;
        if let Some(targets) = &policy.targets {
            let compiled = Arc::new(TargetedPolicy::new(mesh, policy));
            [&compiled.http, &compiled.tcp]
                .into_iter()
                .for_each(|it| self.targeted_graphs.add(it));
            let key = (Kind::AuthorizationPolicy, name);
            for target in Target::all_of(&mesh.root_namespace, key, targets, &mut self.diagnostics)
            {
                self.targeted
                    .entry(target)
                    .or_default()
                    .push(compiled.clone());
            }
            let object = ObjectRef::new(Kind::AuthorizationPolicy, name);
            let message =
                "the policy applies only at a waypoint, not to direct connections or Ingresses";
            self.diagnostics.push(Diagnostic::new(
                Severity::Info,
                object,
                "spec.targetRefs",
                Reason::NotTransportPolicy,
                message,
            ));
            return;
        }
        let acceptance = Acceptance::of(policy);
        if let Some(diagnostic) = acceptance.diagnostic(name) {
            self.diagnostics.push(diagnostic);
        }
        self.acceptances.insert(name.clone(), acceptance);
        let Some(compiled) = authorization::compile(mesh, policy) else {
            return;
        };
        if policy.refused {
            self.refused.insert(name.clone());
        }
        self.authorizations.insert(name.clone(), Arc::new(compiled));
    }

    /// Adds `Authorization` documents. A policy that was compiled from objects keeps its name, because workloads refer
    /// to it and operators edit those objects.
    pub fn add_ready<'a>(&mut self, ready: impl Iterator<Item = &'a ReadyPolicy>) {
        let mut added = Vec::new();
        for ReadyPolicy {
            metadata, policy, ..
        } in ready
        {
            if self.authorizations.contains_key(&metadata.name) {
                let object = ObjectRef::new(Kind::Authorization, &metadata.name);
                let message = "a policy with this name is compiled from other objects, so this document is ignored";
                let taken =
                    Diagnostic::new(Severity::Error, object, "name", Reason::NameTaken, message);
                self.diagnostics.push(taken);
            } else {
                added.push((metadata.name.clone(), policy.clone()));
            }
        }
        self.authorizations.extend(added);
        self.set = PolicySet::new(self.authorizations.values().cloned());
    }

    /// Includes the static STRICT policy if there is a PeerAuthentication.
    pub fn authorizations(&self) -> &BTreeMap<ObjectName, Arc<Authorization>> {
        &self.authorizations
    }

    /// Whether `policy` replaces an invalid AuthorizationPolicy and therefore denies.
    pub fn is_refused(&self, policy: &ObjectName) -> bool {
        self.refused.contains(policy)
    }

    pub fn transport(&self, namespace: &str, labels: &BTreeMap<String, String>) -> Transport<'_> {
        self.levels.transport(namespace, labels)
    }

    /// References of a workload to policies other than the global ones and those of its namespace:
    /// AuthorizationPolicies sorted by key, then the one for its PeerAuthentications.
    pub fn keys(&self, namespace: &str, labels: &BTreeMap<String, String>) -> Vec<ObjectName> {
        let selecting = self
            .selections
            .matching(namespace, labels)
            .flat_map(|it| it.group.policies());
        let mut keys: Vec<_> = selecting.map(|policy| policy.name.clone()).collect();
        // Like istiod.
        keys.sort_by_cached_key(ToString::to_string);
        keys.extend(self.transport(namespace, labels).key());
        keys
    }

    /// `listed` are the policies in the annotation of a pod.
    pub fn references(
        &self,
        namespace: &str,
        labels: &BTreeMap<String, String>,
        listed: &[ObjectName],
    ) -> References {
        let mut selections: Vec<_> = self
            .selections
            .matching(namespace, labels)
            .map(|it| it.first.clone())
            .collect();
        selections.sort();
        let selects = |key| {
            self.selections
                .of(key)
                .is_some_and(|it| selections.binary_search(&it.first).is_ok())
        };
        let mut keys = Vec::from_iter(self.transport(namespace, labels).key());
        let mut seen: BTreeSet<_> = keys
            .iter()
            .filter(|_| !listed.is_empty())
            .cloned()
            .collect();
        keys.extend(
            listed
                .iter()
                .filter(|key| !selects(key) && seen.insert((*key).clone()))
                .cloned(),
        );
        References { selections, keys }
    }

    pub fn workload(&self, namespace: &str, labels: &BTreeMap<String, String>) -> WorkloadPolicies {
        self.resolve(namespace, &self.references(namespace, labels, &[]))
    }

    pub fn resolve(&self, namespace: &str, references: &References) -> WorkloadPolicies {
        let selections = references
            .selections
            .iter()
            .filter_map(|first| self.selections.of(first));
        let groups: Vec<_> = selections.map(|selection| &selection.group).collect();
        self.set
            .selected_workload(namespace, &groups, &references.keys)
    }

    /// The policies with one of these targets, by name.
    pub fn targeting(&self, targets: &[Target]) -> BTreeMap<&ObjectName, &TargetedPolicy> {
        let all = targets
            .iter()
            .filter_map(|target| self.targeted.get(target))
            .flatten();
        all.map(|policy| (&policy.http.name, &**policy)).collect()
    }

    /// The targets of all policies.
    pub fn targets(&self) -> impl Iterator<Item = &Target> {
        self.targeted.keys()
    }

    /// Namespaces with policies of their own.
    pub fn namespaces(&self) -> impl Iterator<Item = &Arc<str>> {
        self.authorizations
            .keys()
            .map(|name| &name.namespace)
            .chain(self.levels.namespaces())
    }
}
