//! The policies for workloads that the gateway enforces more fully than ztunnel, because it sees
//! the requests: those with HTTP attributes, a CUSTOM action or an impossible principal.

use std::collections::BTreeMap;
use std::sync::Arc;

use portcullis_snapshot::mesh::policies::{MeshPolicy, WorkloadPolicies};
use portcullis_store::objects::{
    AuthorizationPolicy, ClauseValues, HttpValues, Membership, ObjectName, PolicyAction,
    PolicyClause,
};

use super::authorization::clauses;
use super::selections::selects;
use super::targeted::{ImpossiblePrincipals, TargetedPolicy};
use super::{MeshSettings, PolicyReferences};

#[derive(Clone, Debug)]
pub(super) struct GatewayPolicies {
    mesh: MeshSettings,
    by_namespace: BTreeMap<Arc<str>, BTreeMap<ObjectName, AuthorizationPolicy>>,
}

impl GatewayPolicies {
    pub fn new(mesh: &MeshSettings) -> Self {
        Self {
            mesh: mesh.clone(),
            by_namespace: BTreeMap::new(),
        }
    }

    pub fn add(&mut self, policy: &AuthorizationPolicy) {
        let mut all = policy.rules.iter().flat_map(clauses);
        let differs = policy.action == PolicyAction::Custom
            || all.any(|clause| {
                matches!(clause.values, ClauseValues::Http(..))
                    || policy.action.lacks_principal_to_deny(clause)
            });
        if differs && policy.action != PolicyAction::Audit {
            let name = &policy.metadata.name;
            let in_namespace = self.by_namespace.entry(name.namespace.clone()).or_default();
            in_namespace.insert(name.clone(), policy.clone());
        }
    }

    pub fn names(&self) -> impl Iterator<Item = &ObjectName> {
        self.by_namespace.values().flat_map(BTreeMap::keys)
    }

    /// Returns the names of the policies that apply to a workload.
    pub fn selecting(&self, namespace: &str, labels: &BTreeMap<String, String>) -> Vec<ObjectName> {
        let root = &*self.mesh.root_namespace;
        let own = self
            .by_namespace
            .get(namespace)
            .filter(|_| namespace != root);
        let candidates = self.by_namespace.get(root).into_iter().chain(own).flatten();
        candidates
            .filter(|(_, policy)| selects(&policy.selector, labels))
            .map(|(name, _)| name.clone())
            .collect()
    }

    /// Compiles the policies of a workload in `namespace`, each for connections and for HTTP requests.
    /// `at_ztunnel` has the plain forms of those that reach it.
    pub fn compile(
        &self,
        references: &PolicyReferences,
        namespace: &str,
        at_ztunnel: &WorkloadPolicies,
    ) -> Vec<[Arc<MeshPolicy>; 2]> {
        let names = references.at_gateway.iter();
        let mut policies = Vec::from_iter(
            names.filter_map(|name| self.by_namespace.get(&name.namespace)?.get(name)),
        );
        if references.membership == Membership::Outside {
            policies.retain(|it| {
                !it.selector.is_empty()
                    || at_ztunnel
                        .policies()
                        .any(|kept| kept.name == it.metadata.name)
            });
        }
        let has_provider = policies.iter().any(|it| it.action == PolicyAction::Custom);

        let compile = |policy: &AuthorizationPolicy| {
            // A typo in the root namespace must not close the whole mesh.
            let is_local = *policy.metadata.name.namespace == *namespace;
            let principals = if is_local {
                ImpossiblePrincipals::Close
            } else {
                ImpossiblePrincipals::MatchNothing
            };
            let compile =
                |policy: &AuthorizationPolicy| TargetedPolicy::new(&self.mesh, policy, principals);
            if references.membership != Membership::Sidecar {
                let whole = compile(policy);
                return [whole.tcp, whole.http];
            }

            // A sidecar can deny for itself: it parses the HTTP in a relayed connection, and has keys
            // that the gateway may lack. A CUSTOM provider runs first, and may add headers and tokens.
            let denies = policy.action != PolicyAction::Allow;
            let for_requests = before_sidecar(policy, |values| match values {
                HttpValues::Unsupported => true,
                HttpValues::TokenPrincipals(_) | HttpValues::Claim(..) => denies || has_provider,
                HttpValues::Header(..) => has_provider,
                _ => false,
            });
            [
                compile(&before_sidecar(policy, |_| denies)).tcp,
                compile(&for_requests).http,
            ]
        };
        policies.into_iter().map(compile).collect()
    }
}

/// Removes CUSTOM, and the attributes for which `is_left` holds. Rules about the client's identity or
/// address stay whole, because the sidecar sees the gateway in place of the client.
fn before_sidecar(
    policy: &AuthorizationPolicy,
    is_left: impl Fn(&HttpValues) -> bool,
) -> AuthorizationPolicy {
    let is_left = |clause: &PolicyClause| matches!(&clause.values, ClauseValues::Http(_, values) if is_left(values));
    let is_about_client = |clause: &PolicyClause| match &clause.values {
        ClauseValues::Http(_, values) => matches!(values, HttpValues::RemoteIps(_)),
        values => !matches!(
            values,
            ClauseValues::DestinationIps(_) | ClauseValues::DestinationPorts(_)
        ),
    };

    let mut rest = policy.clone();
    rest.rules.retain_mut(|rule| {
        if !clauses(rule).any(is_left) || clauses(rule).any(is_about_client) {
            return policy.action != PolicyAction::Custom;
        }
        for term in rule
            .from
            .iter_mut()
            .chain(&mut rule.to)
            .chain(&mut rule.when)
        {
            term.retain(|clause| !is_left(clause));
        }
        policy.action == PolicyAction::Allow
    });
    rest
}
