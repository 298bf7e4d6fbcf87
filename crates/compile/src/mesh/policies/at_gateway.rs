//! The policies for workloads that the gateway enforces more fully than ztunnel, because it sees
//! the requests: those with HTTP attributes, a CUSTOM action or an impossible principal.

use std::collections::BTreeMap;
use std::sync::Arc;

use portcullis_snapshot::mesh::policies::MeshPolicy;
use portcullis_store::objects::{
    AuthorizationPolicy, ClauseValues, HttpValues, Membership, ObjectName, PolicyAction,
    PolicyClause,
};

use super::MeshSettings;
use super::authorization::clauses;
use super::selections::selects;
use super::targeted::{ImpossiblePrincipals, TargetedPolicy};

type LabelMap = BTreeMap<String, String>;

/// Those policies by namespace and name.
#[derive(Clone, Debug, Default)]
pub(super) struct GatewayPolicies(BTreeMap<Arc<str>, BTreeMap<ObjectName, Arc<GatewayPolicy>>>);

#[derive(Debug)]
struct GatewayPolicy {
    selector: LabelMap,
    in_own_namespace: TargetedPolicy,
    /// Set for a policy in the root namespace, where a typo must not close the whole mesh.
    elsewhere: Option<TargetedPolicy>,
    /// Set if a part of the policy is left to a pod's sidecar.
    before_sidecar: Option<Box<Self>>,
}

impl GatewayPolicy {
    fn new(mesh: &MeshSettings, policy: &AuthorizationPolicy) -> Self {
        let compile = |principals| TargetedPolicy::new(mesh, policy, principals);
        let is_mesh_wide = *policy.metadata.name.namespace == *mesh.root_namespace;
        let rest = before_sidecar(policy);
        Self {
            selector: policy.selector.clone(),
            in_own_namespace: compile(ImpossiblePrincipals::Close),
            elsewhere: is_mesh_wide.then(|| compile(ImpossiblePrincipals::MatchNothing)),
            before_sidecar: (rest != *policy).then(|| Self::new(mesh, &rest).into()),
        }
    }
}

/// Removes what only a sidecar can evaluate. Rules about the source stay, because the sidecar sees the
/// gateway in place of the client.
fn before_sidecar(policy: &AuthorizationPolicy) -> AuthorizationPolicy {
    let is_unsupported = |clause: &PolicyClause| {
        matches!(
            clause.values,
            ClauseValues::Http(_, HttpValues::Unsupported)
        )
    };
    let mut rest = policy.clone();
    rest.rules.retain_mut(|rule| {
        let mut known = rule.clone();
        known.when.retain(|term| !term.iter().any(is_unsupported));
        if known == *rule || !known.ignores_source() {
            return policy.action != PolicyAction::Custom;
        }
        *rule = known;
        policy.action == PolicyAction::Allow
    });
    rest
}

impl GatewayPolicies {
    pub fn add(&mut self, mesh: &MeshSettings, policy: &AuthorizationPolicy) {
        let mut all = policy.rules.iter().flat_map(clauses);
        let differs = policy.action == PolicyAction::Custom
            || all.any(|clause| {
                matches!(clause.values, ClauseValues::Http(..))
                    || policy.action.lacks_principal_to_deny(clause)
            });
        if !differs || policy.action == PolicyAction::Audit {
            return;
        }

        let name = &policy.metadata.name;
        let in_namespace = self.0.entry(name.namespace.clone()).or_default();
        in_namespace.insert(name.clone(), GatewayPolicy::new(mesh, policy).into());
    }

    pub fn names(&self) -> impl Iterator<Item = &ObjectName> {
        self.0.values().flat_map(BTreeMap::keys)
    }

    /// Returns the names of the policies that apply to a workload.
    pub fn selecting(
        &self,
        root: &str,
        namespace: &str,
        labels: &LabelMap,
        membership: Membership,
    ) -> Vec<ObjectName> {
        let own = self.0.get(namespace).filter(|_| namespace != root);
        let candidates = self.0.get(root).into_iter().chain(own).flatten();
        candidates
            .filter(|(_, policy)| selects(&policy.selector, labels))
            .filter(|(_, policy)| membership != Membership::Outside || !policy.selector.is_empty())
            .map(|(name, _)| name.clone())
            .collect()
    }

    /// Returns a policy as it applies in `namespace`: for connections, and for HTTP requests.
    pub fn get(
        &self,
        name: &ObjectName,
        namespace: &str,
        membership: Membership,
    ) -> Option<[Arc<MeshPolicy>; 2]> {
        let policy = self.0.get(&name.namespace)?.get(name)?;
        let policy = match &policy.before_sidecar {
            Some(rest) if membership == Membership::Sidecar => rest,
            _ => &**policy,
        };
        let compiled = match &policy.elsewhere {
            Some(elsewhere) if *name.namespace != *namespace => elsewhere,
            _ => &policy.in_own_namespace,
        };
        Some([compiled.tcp.clone(), compiled.http.clone()])
    }
}
