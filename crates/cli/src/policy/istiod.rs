//! Finds connections that a ztunnel would treat differently if istiod configured it.
//!
//! This covers the modes of ports and the attributes that istiod drops, as of Istio 1.30.
//! `docs/policy.md` lists all differences.

use portcullis_compile::mesh::policies::{Mesh, Policies, compile_policies};
use portcullis_snapshot::mesh::policies::{ConnectionAttributes, WorkloadPolicies};
use portcullis_store::objects::{AuthorizationPolicy, ClauseValues, HttpValues, MtlsMode};

use super::input::Documents;
use super::workload::Workload;

/// The policies of the input as istiod would convert them.
pub(super) struct Istiod<'a> {
    documents: &'a Documents,
    mesh: &'a Mesh,
    compiled: &'a Policies,
    /// Only the AuthorizationPolicies, without the attributes that istiod drops.
    authorization: Policies,
}

/// What istiod would configure for one workload.
pub(super) struct IstiodWorkload {
    authorization: WorkloadPolicies,
    /// The modes that the PeerAuthentications state.
    is_strict: bool,
    port_modes: Vec<(u16, MtlsMode)>,
    deviation: Option<PortDeviation>,
}

/// The cases in which istiod does not convert `portLevelMtls` as Istio's documentation says.
#[derive(Clone, Copy)]
enum PortDeviation {
    StrictPortsOpen,
    AllPortsOpen,
    DisabledPortsStrict,
}

impl<'a> Istiod<'a> {
    pub fn new(documents: &'a Documents, mesh: &'a Mesh, compiled: &'a Policies) -> Self {
        let mut policies = documents.authorization_policies.clone();
        for policy in &mut policies {
            drop_unsupported_attributes(policy);
        }
        Self {
            documents,
            mesh,
            compiled,
            authorization: compile_policies(mesh, &[], &policies),
        }
    }

    pub fn workload(&self, workload: &Workload) -> IstiodWorkload {
        let transport = self
            .compiled
            .transport(&workload.namespace, &workload.labels);
        IstiodWorkload {
            authorization: workload.policies(self.documents, &self.authorization),
            is_strict: transport.strict(),
            port_modes: transport
                .ports()
                .map(|(_, port, mode)| (port, mode))
                .collect(),
            deviation: self.port_deviation(workload),
        }
    }

    fn port_deviation(&self, workload: &Workload) -> Option<PortDeviation> {
        let transport = self
            .compiled
            .transport(&workload.namespace, &workload.labels);
        let (selected, ..) = transport.ports().next()?;

        // Without labels, only the objects of the namespace and the mesh apply.
        let inherited = self
            .compiled
            .transport(&workload.namespace, &Default::default());
        let strict_parent = inherited.base.filter(|_| inherited.strict())?;
        let parent_is_mesh = *strict_parent.metadata.name.namespace == *self.mesh.root_namespace;

        let has_permissive_port = transport
            .ports()
            .any(|(.., mode)| mode == MtlsMode::Permissive);
        let has_namespace_object = self.documents.peer_authentications.iter().any(|object| {
            *object.metadata.name.namespace == *workload.namespace && object.selector.is_empty()
        });

        match selected.mode {
            MtlsMode::Permissive | MtlsMode::Disable if parent_is_mesh => {
                Some(PortDeviation::StrictPortsOpen)
            }
            MtlsMode::Unset if !has_permissive_port => Some(PortDeviation::DisabledPortsStrict),
            MtlsMode::Unset if parent_is_mesh && has_namespace_object => {
                Some(PortDeviation::AllPortsOpen)
            }
            _ => None,
        }
    }
}

impl IstiodWorkload {
    /// Returns a warning if istiod's answer is not `is_allowed`.
    pub fn warning(
        &self,
        connection: &ConnectionAttributes<'_>,
        is_allowed: bool,
    ) -> Option<String> {
        let is_plaintext = connection.principal.is_none();
        let stated_denial = is_plaintext && self.states_strict(connection.port);
        let transport_denial = match self.deviation {
            None => stated_denial,
            Some(PortDeviation::StrictPortsOpen | PortDeviation::AllPortsOpen) => false,
            Some(PortDeviation::DisabledPortsStrict) => is_plaintext,
        };

        let istiod_allows = !transport_denial && self.authorization.decide(connection).allowed;
        if istiod_allows == is_allowed {
            return None;
        }

        let cause = match self.deviation {
            Some(deviation) if transport_denial != stated_denial => deviation.describe(),
            _ => {
                "ignores trustDomains, notTrustDomains, source.trustDomain and source.serviceAccount"
            }
        };
        let answer = if istiod_allows { "allowed" } else { "denied" };
        Some(format!(
            "with istiod, this connection would be {answer}: istiod {cause}"
        ))
    }

    fn states_strict(&self, port: u16) -> bool {
        match self.port_modes.iter().find(|(number, _)| *number == port) {
            Some((_, mode)) => *mode == MtlsMode::Strict,
            None => self.is_strict,
        }
    }
}

impl PortDeviation {
    fn describe(self) -> &'static str {
        match self {
            Self::StrictPortsOpen => {
                "ignores a STRICT port of a PERMISSIVE workload in a STRICT mesh"
            }
            Self::AllPortsOpen => {
                "opens all ports if one is PERMISSIVE, the mesh is STRICT, and the namespace has a \
                 PeerAuthentication without a mode"
            }
            Self::DisabledPortsStrict => {
                "ignores a DISABLE port of a workload that inherits STRICT"
            }
        }
    }
}

/// istiod leaves trust domains out of `from`, and treats two keys of `when` like HTTP attributes.
fn drop_unsupported_attributes(policy: &mut AuthorizationPolicy) {
    for rule in &mut policy.rules {
        for source in &mut rule.from {
            source.retain(|clause| !matches!(clause.values, ClauseValues::TrustDomains(_)));
        }
        for clause in rule.when.iter_mut().flatten() {
            if let ClauseValues::TrustDomains(_) | ClauseValues::ServiceAccounts(_) = clause.values
            {
                clause.values = ClauseValues::Http(String::new(), HttpValues::Unsupported);
            }
        }
    }
}
