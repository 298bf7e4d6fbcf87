//! Workload authorization policies, ready to be evaluated.
//!
//! `compile::mesh::policies` builds them, and the data plane calls [`WorkloadPolicies::decide`] for
//! each connection. Each workload holds its resolved policies, with DENY and ALLOW kept apart, so
//! that a decision needs no lookup, does not allocate and cannot fail. Undecidable connections are
//! denied.

mod matching;
mod request;
mod workload;

#[cfg(test)]
mod tests;

use std::fmt;

use ipnet::{IpNet, Ipv4Net};
pub use matching::{ConnectionAttributes, SharedGraphs};
use portcullis_base::names::object::ObjectName;
pub use request::{
    MatchEffect, PathTemplate, Readings, RequestAttributes, RequestMatch, RequestPath,
};
pub use workload::{
    DecisionReason, MeshDecision, PolicyGroup, PolicySet, WorkloadPolicies, is_peer_authentication,
};

/// Name of the policy that all STRICT workloads without exceptions share. The underscores are
/// invalid in Kubernetes names, so no AuthorizationPolicy can have it.
pub const STATIC_STRICT: &str = "istio_converted_static_strict";

/// Prefix for the names of policies that were converted from a PeerAuthentication.
pub const CONVERTED_PREFIX: &str = "converted_peer_authentication_";

/// A policy in the form of `istio.security.MeshPolicy`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MeshPolicy {
    pub name: ObjectName,
    pub scope: MeshPolicyScope,
    pub action: MeshAction,
    /// The policy matches if any group does; without groups, it never matches.
    pub groups: Box<[MeshRuleGroup]>,
    /// The policy is evaluated for metrics, but not enforced.
    pub dry_run: bool,
}

impl MeshPolicy {
    /// Returns a policy that denies all connections, as the fail-closed replacement for an
    /// unreadable one.
    pub fn closed(name: ObjectName, scope: MeshPolicyScope) -> Self {
        Self {
            name,
            scope,
            action: MeshAction::Deny,
            groups: [MeshRuleGroup::default()].into(),
            dry_run: false,
        }
    }
}

/// The workloads to which a policy applies.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum MeshPolicyScope {
    #[default]
    Global,
    /// All workloads in the policy's namespace.
    Namespace,
    /// Workloads that refer to the policy.
    WorkloadSelector,
}

/// What a policy does with the connections that it matches.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum MeshAction {
    #[default]
    Allow,
    Deny,
}

impl MeshAction {
    /// Returns the spelling used in documents and metrics.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Allow => "ALLOW",
            Self::Deny => "DENY",
        }
    }
}

impl fmt::Display for MeshAction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// Matches if all of its rules do. An empty group always matches.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MeshRuleGroup {
    pub rules: Box<[MeshRule]>,
}

/// Matches if any of its entries does. An empty rule always matches.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MeshRule {
    pub matches: Box<[MeshMatch]>,
}

/// Matches if all of its conditions do. Without conditions, it matches only in a DENY policy.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MeshMatch {
    pub conditions: Box<[MeshCondition]>,
}

/// Compares a connection attribute with a list of values. If `negated`, none of them may match.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MeshCondition {
    pub negated: bool,
    /// Never empty.
    pub values: AttributeValues,
}

/// An attribute and the values it is compared with. The variants from `Namespaces` to
/// `TrustDomains` refer to the peer's identity, which requires a verified client certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AttributeValues {
    SourceIps(Box<[IpNet]>),
    DestinationIps(Box<[IpNet]>),
    DestinationPorts(Box<[u16]>),
    /// Without an identity, the empty string is compared.
    Namespaces(Box<[StringMatch]>),
    /// `TRUST-DOMAIN/ns/NAMESPACE/sa/SERVICE-ACCOUNT`.
    Principals(Box<[StringMatch]>),
    /// Matches the ServiceAccount in any trust domain.
    ServiceAccounts(Box<[PeerServiceAccount]>),
    TrustDomains(Box<[StringMatch]>),
    /// Never sent to ztunnel.
    Request(Box<[RequestMatch]>),
}

/// A byte-wise string comparison.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum StringMatch {
    Exact(Box<str>),
    Prefix(Box<str>),
    Suffix(Box<str>),
    /// Any text that is not empty.
    Presence,
}

/// Formats the match as it is written in an AuthorizationPolicy.
impl fmt::Display for StringMatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Exact(text) => f.write_str(text),
            Self::Prefix(text) => write!(f, "{text}*"),
            Self::Suffix(text) => write!(f, "*{text}"),
            Self::Presence => f.write_str("*"),
        }
    }
}

/// The Kubernetes identity of a peer.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct PeerServiceAccount {
    pub namespace: Box<str>,
    pub name: Box<str>,
}

/// Converts an IPv4-mapped network to IPv4. Addresses are canonical when they are compared, so
/// networks must be too.
pub fn canonical_network(network: IpNet) -> IpNet {
    /// Length of the prefix `::ffff:0:0/96`.
    const MAPPED_PREFIX: u8 = 96;

    if let IpNet::V6(v6) = network
        && let Some(address) = v6.addr().to_ipv4_mapped()
        && let Some(length) = v6.prefix_len().checked_sub(MAPPED_PREFIX)
        && let Ok(v4) = Ipv4Net::new(address, length)
    {
        return IpNet::V4(v4);
    }
    network
}
