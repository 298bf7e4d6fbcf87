//! Authorization of connections in the mesh. PeerAuthentications and AuthorizationPolicies are
//! compiled to flat `Authorization`s, and each workload gets references to the ones that apply to
//! it.
//!
//! [`EffectiveMtls`] is the effective result of the PeerAuthentications for a workload. Both the policy
//! and its key are derived from it, so that they always match. The result does not depend on the
//! order of events. `docs/policy.md` describes the semantics. Start reading at
//! [`compile_policies`].

mod at_gateway;
mod authorization;
mod peer;
mod selections;
mod targeted;

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use at_gateway::GatewayPolicies;
pub use authorization::Acceptance;
pub use peer::EffectiveMtls;
use portcullis_base::crash_marks::{Blame, mark};
use portcullis_base::diagnostics::{Diagnostic, Effect, Finding, ObjectRef, Reason};
use portcullis_snapshot::mesh::policies::{MeshPolicy, PolicySet, SharedGraphs, WorkloadPolicies};
use portcullis_store::objects::reference_grant::Referent;
use portcullis_store::objects::{
    AuthorizationPolicy, Kind, Membership, ObjectName, PeerAuthentication, ReadyPolicy,
};
use selections::SelectorIndex;
pub(crate) use selections::selects;
pub(crate) use targeted::unenforced;
pub use targeted::{TargetedPolicy, WaypointTarget};

/// The mesh settings that determine how policies are interpreted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MeshSettings {
    /// Policies in this namespace apply to the whole mesh.
    pub root_namespace: String,
    pub trust_domain: String,
    /// A principal in an alias matches the same principal in the trust domain, and vice versa.
    pub trust_domain_aliases: Vec<String>,
}

impl Default for MeshSettings {
    fn default() -> Self {
        Self {
            root_namespace: "istio-system".into(),
            trust_domain: "cluster.local".into(),
            trust_domain_aliases: Vec::new(),
        }
    }
}

/// All compiled policies, with indexes to find the ones for a workload or a waypoint.
#[derive(Clone, Debug)]
pub struct CompiledPolicies {
    levels: peer::Levels,
    selections: SelectorIndex,
    authorizations: BTreeMap<ObjectName, Arc<MeshPolicy>>,
    /// Invalid AuthorizationPolicies, which deny until they are corrected.
    refused: BTreeSet<ObjectName>,
    set: PolicySet,
    at_gateway: GatewayPolicies,
    targeted: BTreeMap<WaypointTarget, Vec<Arc<TargetedPolicy>>>,
    /// The matcher graphs that all policies with a target share.
    pub targeted_graphs: SharedGraphs,
    /// The condition in the status of each AuthorizationPolicy.
    pub acceptances: BTreeMap<ObjectName, Acceptance>,
    pub diagnostics: Vec<Diagnostic>,
}

/// The references that determine a workload's policies, together with its namespace.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct PolicyReferences {
    /// The first policy of each matching selector.
    selections: Vec<Arc<ObjectName>>,
    /// The policy for its PeerAuthentications, followed by the policies in its annotation that do
    /// not already select it.
    keys: Vec<ObjectName>,
    /// The policies that the gateway evaluates as a waypoint does.
    pub(super) at_gateway: Vec<ObjectName>,
    /// The RequestAuthentications whose tokens those policies can read.
    pub(super) authentications: Vec<ObjectName>,
    membership: Membership,
}

/// Converts Istio's objects to flat policies.
///
/// The order of the policies does not matter; names are unique for each kind.
pub fn compile_policies(
    mesh: &MeshSettings,
    peer_authentications: &[PeerAuthentication],
    authorization_policies: &[AuthorizationPolicy],
) -> CompiledPolicies {
    let (levels, diagnostics) = peer::Levels::new(mesh, peer_authentications);
    let mut policies = CompiledPolicies {
        authorizations: levels
            .authorizations()
            .map(|policy| (policy.name.clone(), Arc::new(policy)))
            .collect(),
        levels,
        selections: SelectorIndex::default(),
        refused: BTreeSet::new(),
        set: PolicySet::default(),
        at_gateway: GatewayPolicies::new(mesh),
        targeted: BTreeMap::new(),
        targeted_graphs: SharedGraphs::default(),
        acceptances: BTreeMap::new(),
        diagnostics,
    };

    for policy in authorization_policies {
        // If the process crashes here, the crash mark blames this policy.
        let _mark = mark(
            Kind::AuthorizationPolicy,
            &policy.metadata.name,
            Blame::Full,
        );
        match &policy.targets {
            // A policy with `targetRefs` is enforced by waypoints, and any other by the workloads
            // that it selects.
            Some(targets) => policies.add_for_waypoints(mesh, policy, targets),
            None => policies.add_for_workloads(mesh, policy),
        }
    }
    policies.diagnostics.sort();

    // The indexes come last, because they are built from all policies together.
    policies.set = PolicySet::new(policies.authorizations.values().cloned());

    // Only policies with a selector need this index. Those with `targetRefs` apply at waypoints,
    // and those without a selector apply to a whole namespace or mesh.
    let selecting = authorization_policies
        .iter()
        .filter(|policy| policy.targets.is_none() && !policy.selector.is_empty());
    // A policy with an unsupported action, AUDIT or CUSTOM, has no compiled form.
    let compiled = selecting.filter_map(|policy| {
        Some((
            &policy.selector,
            policies.authorizations.get(&policy.metadata.name)?,
        ))
    });
    policies.selections = SelectorIndex::new(&mesh.root_namespace, &policies.set, compiled);
    policies
}

impl CompiledPolicies {
    /// Adds a policy with `targetRefs`, which only waypoints enforce.
    fn add_for_waypoints(
        &mut self,
        mesh: &MeshSettings,
        policy: &AuthorizationPolicy,
        targets: &[Referent],
    ) {
        let compiled = Arc::new(TargetedPolicy::for_targets(mesh, policy));
        self.targeted_graphs.add(&compiled.http);
        self.targeted_graphs.add(&compiled.tcp);

        let name = &policy.metadata.name;
        let key = (Kind::AuthorizationPolicy, name);
        for target in
            WaypointTarget::parse_all(&mesh.root_namespace, key, targets, &mut self.diagnostics)
        {
            self.targeted
                .entry(target)
                .or_default()
                .push(compiled.clone());
        }

        let object = ObjectRef::new(Kind::AuthorizationPolicy, name);
        let message = "the policy applies at a waypoint, not to direct connections";
        let finding = Finding::info(Reason::NotTransportPolicy, message);
        self.diagnostics.push(finding.at(object, "spec.targetRefs"));
    }

    /// Adds a policy that applies to the connections of workloads.
    fn add_for_workloads(&mut self, mesh: &MeshSettings, policy: &AuthorizationPolicy) {
        let name = &policy.metadata.name;
        let acceptance = Acceptance::of(policy);
        if let Some(diagnostic) = acceptance.diagnostic(name) {
            self.diagnostics.push(diagnostic);
        }
        self.acceptances.insert(name.clone(), acceptance);
        self.at_gateway.add(policy);

        let Some(compiled) = authorization::compile(mesh, policy) else {
            return;
        };
        if policy.refused {
            self.refused.insert(name.clone());
        }
        self.authorizations.insert(name.clone(), Arc::new(compiled));
    }

    /// Adds ready-made `Authorization` documents. On a name clash, the policy that was compiled
    /// from objects wins, because workloads refer to it and operators edit those objects.
    pub fn add_ready<'a>(&mut self, ready: impl Iterator<Item = &'a ReadyPolicy>) {
        let mut added = Vec::new();
        for ReadyPolicy {
            metadata, policy, ..
        } in ready
        {
            if self.authorizations.contains_key(&metadata.name) {
                let object = ObjectRef::new(Kind::Authorization, &metadata.name);
                let message = "a policy with this name is compiled from other objects, so this \
                               document is ignored";
                let taken = Finding::error(Reason::NameTaken, message)
                    .with_effect(Effect::Ignored)
                    .at(object, "name");
                self.diagnostics.push(taken);
            } else {
                added.push((metadata.name.clone(), policy.clone()));
            }
        }

        self.authorizations.extend(added);
        self.set = PolicySet::new(self.authorizations.values().cloned());
    }

    /// Returns all policies for workloads, including the static STRICT policy if there is a
    /// PeerAuthentication.
    pub fn authorizations(&self) -> &BTreeMap<ObjectName, Arc<MeshPolicy>> {
        &self.authorizations
    }

    /// Returns the names of the policies for workloads and waypoints, possibly with duplicates.
    pub(crate) fn names(&self) -> impl Iterator<Item = &ObjectName> {
        let targeted = self.targeted.values().flatten();
        self.authorizations
            .keys()
            .chain(self.at_gateway.names())
            .chain(targeted.map(|policy| &policy.http.name))
    }

    /// Returns whether `policy` stands in for an invalid AuthorizationPolicy and therefore denies.
    pub fn is_refused(&self, policy: &ObjectName) -> bool {
        self.refused.contains(policy)
    }

    /// Returns whether any PeerAuthentication has `portLevelMtls`.
    pub fn has_port_modes(&self) -> bool {
        self.levels.has_port_modes
    }

    /// Returns the effective PeerAuthentications for a workload.
    pub fn transport(
        &self,
        namespace: &str,
        labels: &BTreeMap<String, String>,
    ) -> EffectiveMtls<'_> {
        self.levels.transport(namespace, labels)
    }

    /// Returns a workload's references to policies that are neither mesh-wide nor namespace-wide:
    /// the AuthorizationPolicies sorted by key, then the policy for its PeerAuthentications.
    pub fn keys(&self, namespace: &str, labels: &BTreeMap<String, String>) -> Vec<ObjectName> {
        let selecting = self
            .selections
            .matching(namespace, labels)
            .flat_map(|selection| selection.group.policies());
        let mut keys: Vec<_> = selecting.map(|policy| policy.name.clone()).collect();
        // istiod sorts by the text of the key.
        keys.sort_by_cached_key(ToString::to_string);
        keys.extend(self.transport(namespace, labels).key());
        keys
    }

    /// Finds the policies that apply to a workload. `listed` holds the policies in its pod's
    /// annotation. Policies with the same selector form a group, for which the name of its `first`
    /// policy stands.
    pub fn references(
        &self,
        namespace: &str,
        labels: &BTreeMap<String, String>,
        listed: &[ObjectName],
        membership: Membership,
    ) -> PolicyReferences {
        let mut selections: Vec<_> = self
            .selections
            .matching(namespace, labels)
            .map(|selection| selection.first.clone())
            .collect();
        selections.sort();

        let selects = |key| {
            self.selections
                .of(key)
                .is_some_and(|selection| selections.binary_search(&selection.first).is_ok())
        };

        // The workload's PeerAuthentications are enforced through a generated policy, if they need
        // one.
        let transport = self.transport(namespace, labels);
        let applies = membership != Membership::Outside || transport.selected.is_some();
        let mut keys = Vec::from_iter(transport.key().filter(|_| applies));
        if !listed.is_empty() {
            // No policy may appear twice, so a listed policy is skipped if it already applies.
            let mut seen: BTreeSet<_> = keys.iter().cloned().collect();
            for key in listed {
                if !selects(key) && seen.insert(key.clone()) {
                    keys.push(key.clone());
                }
            }
        }
        PolicyReferences {
            selections,
            keys,
            membership,
            ..PolicyReferences::default()
        }
    }

    /// Returns the policies for a workload that lists none in its annotation.
    pub fn workload(&self, namespace: &str, labels: &BTreeMap<String, String>) -> WorkloadPolicies {
        self.resolve(
            namespace,
            &self.references(namespace, labels, &[], Membership::Usual),
        )
    }

    /// Returns the policies for `references`, together with the mesh-wide and namespace-wide ones.
    pub fn resolve(&self, namespace: &str, references: &PolicyReferences) -> WorkloadPolicies {
        let selections = references
            .selections
            .iter()
            .filter_map(|first| self.selections.of(first));
        let groups: Vec<_> = selections.map(|selection| &selection.group).collect();
        let mut workload = self
            .set
            .selected_workload(namespace, &groups, &references.keys);
        if references.membership == Membership::Outside {
            workload = workload.only_selected();
        }

        let fuller = self.at_gateway.compile(references, namespace, &workload);
        if fuller.is_empty() {
            workload
        } else {
            self.set.replacing(&workload, &fuller)
        }
    }

    /// Returns the policies of a workload that the gateway evaluates as a waypoint does.
    pub(super) fn at_gateway(
        &self,
        namespace: &str,
        labels: &BTreeMap<String, String>,
    ) -> Vec<ObjectName> {
        self.at_gateway.selecting(namespace, labels)
    }

    pub(super) fn reads_requests(&self) -> bool {
        self.at_gateway.names().next().is_some()
    }

    /// Returns the policies that have one of these targets, by name.
    pub fn targeting(&self, targets: &[WaypointTarget]) -> BTreeMap<&ObjectName, &TargetedPolicy> {
        let all = targets
            .iter()
            .filter_map(|target| self.targeted.get(target))
            .flatten();
        all.map(|policy| (&policy.http.name, &**policy)).collect()
    }

    /// Returns the targets of all policies.
    pub fn targets(&self) -> impl Iterator<Item = &WaypointTarget> {
        self.targeted.keys()
    }

    /// Returns the namespaces that have their own policies.
    pub fn namespaces(&self) -> impl Iterator<Item = &Arc<str>> {
        self.authorizations
            .keys()
            .chain(self.at_gateway.names())
            .map(|name| &name.namespace)
            .chain(self.levels.namespaces())
    }
}
