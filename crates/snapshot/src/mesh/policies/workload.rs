//! Policies of one workload, and the decision for a connection.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use portcullis_base::names::object::ObjectName;
use portcullis_base::work::{self, Allowance};
use serde::ser::{Serialize, SerializeStruct, Serializer};

use super::matching::{ConnectionAttributes, ParsedAttributes, PolicyGraph, SharedGraphs};
use super::{
    CONVERTED_PREFIX, MeshAction, MeshPolicy, MeshPolicyScope, RequestAttributes, STATIC_STRICT,
};
use crate::access::tokens::MeshTokens;

/// If a workload's groups have at most this many policies and branches, they are merged into one
/// graph, which is faster to evaluate.
const MAX_COPIED_SIZE: usize = 128;
/// Work units to start the evaluation of one dry-run policy.
const DRY_RUN_COST: usize = 200;

/// Policies that apply to the same workloads.
pub type PolicyGroup = Arc<WorkloadPolicies>;

/// All policies by scope.
#[derive(Clone, Debug, Default)]
pub struct PolicySet {
    global: PolicyGroup,
    by_namespace: BTreeMap<Arc<str>, PolicyGroup>,
    /// The policies that apply only to the workloads that refer to them.
    listed: BTreeMap<ObjectName, Arc<MeshPolicy>>,
    /// The scope of each global and each namespace-wide policy.
    scopes: BTreeMap<ObjectName, MeshPolicyScope>,
    graphs: SharedGraphs,
}

impl PolicySet {
    /// Groups the policies by their scope, so that workloads can share the graph of each group.
    pub fn new(policies: impl IntoIterator<Item = Arc<MeshPolicy>>) -> Self {
        let mut set = Self::default();
        let mut global = Vec::new();
        let mut by_namespace = BTreeMap::<_, Vec<_>>::new();

        for policy in policies {
            set.graphs.add(&policy);
            let name = policy.name.clone();
            let scope = policy.scope;
            match scope {
                MeshPolicyScope::Global => global.push(policy),
                MeshPolicyScope::Namespace => by_namespace
                    .entry(name.namespace.clone())
                    .or_default()
                    .push(policy),
                // This policy applies only to the workloads that refer to it by name, so it joins
                // no group.
                MeshPolicyScope::WorkloadSelector => {
                    set.listed.insert(name, policy);
                    continue;
                }
            }
            set.scopes.insert(name, scope);
        }

        set.global = set.group(global);
        set.by_namespace = by_namespace
            .into_iter()
            .map(|(name, own)| (name, set.group(own)))
            .collect();
        set
    }

    pub fn group(&self, policies: impl IntoIterator<Item = Arc<MeshPolicy>>) -> PolicyGroup {
        WorkloadPolicies::sharing(policies, &self.graphs).into()
    }

    /// Resolves a workload's policies: the global ones, its namespace's, and the ones that `keys`
    /// refers to. Keys without a matching policy are dangling.
    pub fn workload(&self, namespace: &str, keys: &[ObjectName]) -> WorkloadPolicies {
        self.selected_workload(namespace, &[], keys)
    }

    /// Resolves the policies of a workload in `namespace`: the global ones, the namespace's, the
    /// groups whose selector matches it, and the ones that it refers to by `keys`.
    pub fn selected_workload(
        &self,
        namespace: &str,
        selecting: &[&PolicyGroup],
        keys: &[ObjectName],
    ) -> WorkloadPolicies {
        let unselected = [&self.global]
            .into_iter()
            .chain(self.by_namespace.get(namespace));
        let groups = unselected.clone().chain(selecting.iter().copied());
        let listed = keys.iter().filter_map(|key| self.listed.get(key));

        // Large groups are shared by reference; small ones are copied into one faster graph.
        let size: usize = groups.clone().map(|group| group.size).sum();
        let workload = if size > MAX_COPIED_SIZE {
            let own = WorkloadPolicies::sharing(listed.cloned(), &self.graphs);
            WorkloadPolicies {
                groups: groups.cloned().collect(),
                ..own
            }
        } else {
            let mut selected: Vec<_> = selecting
                .iter()
                .flat_map(|group| group.policies())
                .collect();
            // This is the order of istiod, which sorts a workload's keys as text.
            selected.sort_by_cached_key(|policy| policy.name.to_string());
            let all = unselected
                .flat_map(|group| group.policies())
                .chain(selected)
                .chain(listed);
            WorkloadPolicies::sharing(all.cloned(), &self.graphs)
        };

        // A reference to a missing policy is kept, so that the decision can fail closed.
        let dangling = keys.iter().filter(|key| !self.can_resolve(key, namespace));
        WorkloadPolicies {
            dangling: dangling.cloned().collect(),
            ..workload
        }
    }

    /// Returns `workload` with `replacements` in place of the policies with their names. Each has a
    /// form for connections and one for HTTP requests.
    pub fn replacing(
        &self,
        workload: &WorkloadPolicies,
        replacements: &[[Arc<MeshPolicy>; 2]],
    ) -> WorkloadPolicies {
        let replaced: BTreeSet<_> = replacements.iter().map(|[it, _]| &it.name).collect();
        let [for_connections, for_requests] = [0, 1].map(|form| {
            let kept = workload
                .policies()
                .filter(|it| !replaced.contains(&it.name));
            let all = kept.chain(replacements.iter().map(|forms| &forms[form]));
            WorkloadPolicies {
                dangling: workload.dangling.clone(),
                ..WorkloadPolicies::sharing(all.cloned(), &self.graphs)
            }
        });
        WorkloadPolicies {
            for_requests: Some(for_requests.into()),
            ..for_connections
        }
    }

    /// Returns whether `key` names a policy that applies to a workload in `namespace` that refers
    /// to it.
    fn can_resolve(&self, key: &ObjectName, namespace: &str) -> bool {
        match self.scopes.get(key) {
            Some(MeshPolicyScope::Global) => true,
            Some(_) if *key.namespace == *namespace => true,
            _ => self.listed.contains_key(key),
        }
    }
}

/// The policies that apply to a workload. Shared by workloads with the same policies.
#[derive(Clone, Debug, Default)]
pub struct WorkloadPolicies {
    /// Shared groups with too many policies to copy for each workload. They have no groups
    /// themselves.
    groups: Vec<PolicyGroup>,
    deny: PolicyGraph,
    allow: PolicyGraph,
    /// One graph for each policy, because each has its own metric.
    dry_run: Vec<PolicyGraph>,
    /// References to missing policies.
    dangling: Vec<ObjectName>,
    /// The number of policies and branches, excluding `groups`.
    size: usize,
    /// The policies for HTTP requests, if they differ from those for connections.
    for_requests: Option<Box<Self>>,
    /// The tokens whose claims those policies read.
    pub tokens: Option<Arc<MeshTokens>>,
}

impl WorkloadPolicies {
    pub fn new(policies: impl IntoIterator<Item = Arc<MeshPolicy>>) -> Self {
        Self::sharing(policies, &SharedGraphs::default())
    }

    /// Compiles `policies` into decision graphs. Policies in `graphs` are referenced instead of
    /// copied. Dry-run policies are only reported, and decide nothing.
    pub fn sharing(
        policies: impl IntoIterator<Item = Arc<MeshPolicy>>,
        graphs: &SharedGraphs,
    ) -> Self {
        let (dry_run, enforced): (Vec<_>, Vec<_>) =
            policies.into_iter().partition(|policy| policy.dry_run);
        let (deny, allow) = enforced
            .into_iter()
            .partition(|policy| policy.action == MeshAction::Deny);

        let deny = PolicyGraph::new(deny, graphs);
        let allow = PolicyGraph::new(allow, graphs);

        // A graph finds only its first match, but every dry-run policy is reported, so each gets
        // its own.
        let dry_run: Vec<_> = dry_run
            .into_iter()
            .map(|policy| PolicyGraph::new(vec![policy], graphs))
            .collect();

        // The size decides whether workloads copy this group or share it.
        let size = [&deny, &allow]
            .into_iter()
            .chain(&dry_run)
            .map(|graph| graph.policies().len() + graph.branches())
            .sum();
        Self {
            groups: Vec::new(),
            deny,
            allow,
            dry_run,
            dangling: Vec::new(),
            size,
            for_requests: None,
            tokens: None,
        }
    }

    /// Drops the policies without a selector. Those that allow stay beside a selector's ALLOW, because
    /// they then only admit more.
    #[must_use]
    pub fn only_selected(&self) -> Self {
        let is_selected = |it: &MeshPolicy| it.scope == MeshPolicyScope::WorkloadSelector;
        let allows = |it: &MeshPolicy| it.action == MeshAction::Allow && !it.dry_run;
        let keeps_allow = self.policies().any(|it| is_selected(it) && allows(it));
        let kept = self
            .policies()
            .filter(|it| is_selected(it) || keeps_allow && allows(it));
        Self {
            dangling: self.dangling.clone(),
            ..Self::new(kept.cloned())
        }
    }

    pub fn reads_requests(&self) -> bool {
        self.for_requests.is_some()
    }

    fn for_request(&self, request: Option<&RequestAttributes>) -> &Self {
        request.and(self.for_requests.as_deref()).unwrap_or(self)
    }

    fn parts(&self) -> impl Iterator<Item = &Self> {
        self.groups.iter().map(Arc::as_ref).chain([self])
    }

    /// DENY policies are evaluated first, then ALLOW policies. Without ALLOW policies, all other
    /// connections are allowed.
    pub fn decide(&self, connection: &ConnectionAttributes<'_>) -> MeshDecision<'_> {
        self.decide_request(connection, None)
    }

    /// Decides on a connection or a request. It is denied if the evaluation exceeds the [`work`]
    /// allowance.
    pub fn decide_request(
        &self,
        connection: &ConnectionAttributes<'_>,
        request: Option<&RequestAttributes>,
    ) -> MeshDecision<'_> {
        work::bounded(|| self.for_request(request).evaluate(connection, request))
            .unwrap_or(MeshDecision::refused(DecisionReason::Undecidable, None))
    }

    /// Decides in Istio's order: any matching DENY policy denies. Then one ALLOW policy must match,
    /// unless there are none.
    fn evaluate(
        &self,
        connection: &ConnectionAttributes<'_>,
        request: Option<&RequestAttributes>,
    ) -> MeshDecision<'_> {
        let attributes = ParsedAttributes::new(connection, request);

        // `dangling` are references to missing policies. Fail closed, because such a policy could
        // be a DENY policy. A missing PeerAuthentication is handled below.
        if let Some(key) = self
            .dangling
            .iter()
            .find(|key| !is_peer_authentication(key))
        {
            return MeshDecision::refused(DecisionReason::DanglingPolicy, Some(key));
        }

        if let Some(policy) = self
            .parts()
            .find_map(|part| part.deny.first_match(&attributes))
        {
            return MeshDecision::refused(DecisionReason::Denied, Some(&policy.name));
        }

        // Only a PeerAuthentication can be missing at this point, and the most it can require is an
        // identity (`STRICT`), so only clients without one are refused.
        if connection.principal.is_none()
            && let Some(key) = self.dangling.first()
        {
            return MeshDecision::refused(DecisionReason::DanglingStrict, Some(key));
        }

        if self.parts().all(|part| part.allow.policies().is_empty()) {
            return MeshDecision::allowed(DecisionReason::NoAllowPolicy, None);
        }
        match self
            .parts()
            .find_map(|part| part.allow.first_match(&attributes))
        {
            Some(policy) => MeshDecision::allowed(DecisionReason::Allowed, Some(&policy.name)),
            None => MeshDecision::refused(DecisionReason::NoneAllowed, None),
        }
    }

    /// Returns the dry-run policies, and whether each matches.
    pub fn dry_run(
        &self,
        connection: &ConnectionAttributes<'_>,
    ) -> impl Iterator<Item = (&MeshPolicy, bool)> {
        self.dry_run_request(connection, None)
    }

    pub fn dry_run_request<'a>(
        &self,
        connection: &ConnectionAttributes<'a>,
        request: Option<&'a RequestAttributes>,
    ) -> impl Iterator<Item = (&MeshPolicy, bool)> {
        let attributes = ParsedAttributes::new(connection, request);

        // Dry runs have a smaller allowance of their own. The list ends when it is used up.
        let mut allowance = Allowance::fraction(4);
        let each = self
            .for_request(request)
            .parts()
            .flat_map(|part| &part.dry_run)
            .map_while(move |graph| {
                let matches = allowance.meter(|| {
                    work::spend(DRY_RUN_COST) && graph.first_match(&attributes).is_some()
                });
                (!allowance.is_exhausted()).then_some((graph.policies(), matches))
            });
        each.flat_map(|(policies, matches)| policies.iter().map(move |policy| (&**policy, matches)))
    }

    /// Returns all policies, with the dry-run ones last.
    pub fn policies(&self) -> impl Iterator<Item = &Arc<MeshPolicy>> {
        let deny = self.parts().map(|part| &part.deny);
        let allow = self.parts().map(|part| &part.allow);
        deny.chain(allow)
            .chain(self.parts().flat_map(|part| &part.dry_run))
            .flat_map(PolicyGraph::policies)
    }

    /// Returns whether any connection could be denied. Dry-run policies do not count, nor does a
    /// DENY policy without rules.
    pub fn may_deny(&self) -> bool {
        let mut enforced = self.policies().filter(|policy| !policy.dry_run);
        !self.dangling.is_empty()
            || enforced
                .any(|policy| policy.action == MeshAction::Allow || !policy.groups.is_empty())
    }

    pub fn any(&self) -> bool {
        !self.dangling.is_empty() || self.policies().next().is_some()
    }

    #[cfg(test)]
    pub(super) fn branches(&self) -> usize {
        self.deny.branches() + self.allow.branches()
    }

    /// Whether both make the same decisions.
    pub fn is_same(&self, other: &Self) -> bool {
        let for_requests = |it: &Self| {
            it.for_requests
                .iter()
                .flat_map(|it| it.policies())
                .cloned()
                .collect::<Vec<_>>()
        };
        self.dangling == other.dangling
            && self.policies().eq(other.policies())
            && for_requests(self) == for_requests(other)
            && self.tokens == other.tokens
    }

    /// Returns the references to missing policies. There should be none, and a metric reports them.
    pub fn dangling(&self) -> &[ObjectName] {
        &self.dangling
    }
}

/// Whether `key` is the name of a policy that was converted from a PeerAuthentication.
pub fn is_peer_authentication(key: &ObjectName) -> bool {
    *key.name == *STATIC_STRICT || key.name.starts_with(CONVERTED_PREFIX)
}

/// The result of authorizing a connection or request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MeshDecision<'a> {
    pub allowed: bool,
    /// `None` if no single policy decided.
    pub policy: Option<&'a ObjectName>,
    pub reason: DecisionReason,
}

impl<'a> MeshDecision<'a> {
    #[inline]
    pub(crate) fn allowed(reason: DecisionReason, policy: Option<&'a ObjectName>) -> Self {
        Self {
            allowed: true,
            policy,
            reason,
        }
    }

    pub(crate) fn refused(reason: DecisionReason, policy: Option<&'a ObjectName>) -> Self {
        Self {
            allowed: false,
            policy,
            reason,
        }
    }
}

/// Why a [`MeshDecision`] allows or denies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum DecisionReason {
    /// No DENY policy matches and there is no ALLOW policy.
    NoAllowPolicy,
    Allowed,
    Denied,
    /// There are ALLOW policies and none of them matches.
    NoneAllowed,
    /// A policy that was converted from a PeerAuthentication is missing. Clients without an
    /// identity are denied, as STRICT requires.
    DanglingStrict,
    /// Another policy is missing. It could be a DENY policy.
    DanglingPolicy,
    /// The client certificate was revoked after the handshake.
    Revoked,
    /// The client certificate expired, or its chain leads to no trusted root.
    Untrusted,
    /// Policies may apply to the destination, but the workload is unknown or the evaluation exceeds
    /// the allowance.
    Undecidable,
    /// The port belongs to the workload's proxy.
    NodeProxy,
    /// The Service uses a waypoint other than this gateway.
    OtherWaypoint,
    /// The Service requires another implementation's waypoint for routes too, and the gateway cannot
    /// send them through it.
    WaypointRequired,
}

impl DecisionReason {
    /// Returns the metric label.
    pub fn label(self) -> &'static str {
        match self {
            Self::NoAllowPolicy => "no_allow_policy",
            Self::Allowed => "allowed",
            Self::Denied => "denied",
            Self::NoneAllowed => "none_allowed",
            Self::DanglingStrict => "dangling_strict",
            Self::DanglingPolicy => "dangling_policy",
            Self::Revoked => "revoked",
            Self::Untrusted => "untrusted",
            Self::Undecidable => "undecidable",
            Self::NodeProxy => "node_proxy",
            Self::OtherWaypoint => "other_waypoint",
            Self::WaypointRequired => "waypoint_required",
        }
    }

    /// Returns the response text for the client. It must not reveal policy names.
    pub fn to_client(self) -> &'static str {
        match self {
            Self::NoAllowPolicy | Self::Allowed => "access allowed",
            Self::Denied => "access denied by a policy",
            Self::NoneAllowed => "access denied: no policy allows this client",
            Self::DanglingStrict => "client certificate of the mesh required",
            Self::DanglingPolicy => "access denied: a policy of the workload is missing",
            Self::Revoked => "client certificate revoked",
            Self::Untrusted => "client certificate expired or no longer trusted",
            Self::Undecidable => "access denied: the policies for the backend cannot be determined",
            Self::NodeProxy => {
                "access denied: the port of the backend belongs to a proxy of the mesh"
            }
            Self::OtherWaypoint => "access denied: this gateway is not the waypoint of the Service",
            Self::WaypointRequired => {
                "access denied: the Service accepts requests only through its waypoint"
            }
        }
    }
}

/// The text is worded so that a policy name can follow it.
impl fmt::Display for DecisionReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NoAllowPolicy => "no DENY policy matches and there are no ALLOW policies",
            Self::Allowed => "explicitly allowed by",
            Self::Denied => "explicitly denied by",
            Self::NoneAllowed => "allow policies exist, but none allowed",
            Self::DanglingStrict => {
                "no verified identity, and the workload's STRICT policy is missing"
            }
            Self::DanglingPolicy => "a policy that the workload lists is missing",
            Self::Revoked => "the client certificate was revoked",
            Self::Untrusted => "the client certificate expired or is no longer trusted",
            Self::Undecidable => {
                "the address belongs to a Service without endpoints, so the policies of the \
                 workload cannot be determined"
            }
            Self::NodeProxy => {
                "the port belongs to the proxy of the workload, which accepts only tunnels"
            }
            Self::OtherWaypoint => "this gateway is not the waypoint of the Service",
            Self::WaypointRequired => {
                "istio.io/ingress-use-waypoint requires the waypoint, which routes do not pass"
            }
        })
    }
}

impl fmt::Display for MeshDecision<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.reason)?;
        if let Some(policy) = self.policy {
            write!(f, ": {policy}")?;
        }
        Ok(())
    }
}

impl Serialize for MeshDecision<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut fields = serializer.serialize_struct("Decision", 3)?;
        fields.serialize_field("allowed", &self.allowed)?;
        fields.serialize_field("policy", &self.policy.map(ToString::to_string))?;
        fields.serialize_field("reason", &self.to_string())?;
        fields.end()
    }
}
