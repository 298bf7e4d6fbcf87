//! Evaluation of authorization policies for a connection. Groups are ORed, rules ANDed, matches
//! ORed, conditions ANDed, values ORed; negated values must all differ.
//!
//! Nested policies cost a cache miss at each level. Therefore the policies of a workload are
//! flattened into a [`PolicyGraph`], whose branches test one value each and skip what can no longer
//! match.

use std::net::IpAddr;
use std::sync::Arc;

use ahash::HashMap;
use ipnet::IpNet;
use portcullis_base::work;
use portcullis_tls::spiffe::SpiffeId;

use super::{
    AttributeValues, MeshAction, MeshCondition, MeshMatch, MeshPolicy, MeshRule, MeshRuleGroup,
    PeerServiceAccount, RequestAttributes, RequestMatch, StringMatch,
};

/// Attributes of a connection. IPv4-mapped addresses count as IPv4.
#[derive(Clone, Copy, Debug)]
pub struct ConnectionAttributes<'a> {
    /// The identity from this connection's verified client certificate.
    pub principal: Option<&'a SpiffeId>,
    pub source: IpAddr,
    pub destination: IpAddr,
    /// The application's port, not the tunnel's.
    pub port: u16,
}

/// A decision diagram that finds the first matching policy in a list.
#[derive(Clone, Debug, Default)]
pub(super) struct PolicyGraph {
    policies: Vec<Arc<MeshPolicy>>,
    /// Stored in reverse order, because a branch refers to later ones, which must be built first.
    branches: Vec<GraphBranch>,
    first: GraphEdge,
    /// The action of the policy that is being added.
    action: MeshAction,
}

#[derive(Clone, Debug)]
struct GraphBranch {
    test: AttributeTest,
    yes: GraphEdge,
    no: GraphEdge,
}

#[derive(Clone, Copy, Debug, Default)]
enum GraphEdge {
    Branch(u32),
    /// This policy matches.
    Policy(u32),
    /// No policy matches.
    #[default]
    Nothing,
}

/// A comparison of an attribute with one value.
#[derive(Clone, Debug)]
enum AttributeTest {
    SourceIp(IpNet),
    DestinationIp(IpNet),
    DestinationPort(u16),
    Namespace(StringMatch),
    Principal(StringMatch),
    TrustDomain(StringMatch),
    ServiceAccount(Box<PeerServiceAccount>),
    Request(Box<RequestMatch>),
    /// A whole policy, whose graph is shared between workloads.
    Policy(Arc<PolicyGraph>),
}

/// The graphs of large policies, which workloads share. Smaller policies are copied into each
/// workload's graph.
#[derive(Clone, Debug, Default)]
pub struct SharedGraphs(HashMap<usize, Arc<PolicyGraph>>);

impl SharedGraphs {
    const MAX_COPIED_BRANCHES: usize = 32;

    pub fn add(&mut self, policy: &Arc<MeshPolicy>) {
        let graph = PolicyGraph::new(vec![policy.clone()], self);
        if graph.branches.len() > Self::MAX_COPIED_BRANCHES {
            // The graph keeps the policy alive, so no other policy can reuse its address.
            self.0.insert(Arc::as_ptr(policy).addr(), graph.into());
        }
    }
}

/// The cost of one branch in [`work`] units.
const BRANCH_COST: usize = 12;
/// Branches are charged in batches, because the accounting takes longer than one branch.
const BRANCHES_PER_CHARGE: usize = 16;
const CHARGE: usize = BRANCHES_PER_CHARGE * BRANCH_COST;

impl PolicyGraph {
    pub fn new(policies: Vec<Arc<MeshPolicy>>, shared: &SharedGraphs) -> Self {
        // The graph is built backwards: a policy that does not match leads to the next one.
        let mut branches = Self::default();
        let mut next = GraphEdge::Nothing;
        for (at, policy) in policies.iter().enumerate().rev() {
            branches.action = policy.action;
            let found = GraphEdge::Policy(u32::try_from(at).unwrap_or(u32::MAX));
            next = match shared.0.get(&Arc::as_ptr(policy).addr()) {
                Some(graph) => branches.branch(GraphBranch {
                    test: AttributeTest::Policy(graph.clone()),
                    yes: found,
                    no: next,
                }),
                None => branches.any(&policy.groups, found, next, Self::group),
            };
        }

        Self {
            first: next,
            policies,
            ..branches
        }
    }

    /// Returns the first policy that matches. It also returns `None` if the [`work`] allowance runs
    /// out, which the caller must check.
    pub fn first_match(&self, attributes: &ParsedAttributes<'_>) -> Option<&MeshPolicy> {
        let mut next = self.first;
        let mut steps = 0_usize;
        while let GraphEdge::Branch(at) = next {
            steps += 1;
            if steps.is_multiple_of(BRANCHES_PER_CHARGE) && !work::spend(CHARGE) {
                return None;
            }

            let branch = self.branches.get(at as usize)?;
            next = if branch.test.holds(attributes) {
                branch.yes
            } else {
                branch.no
            };
        }

        match next {
            GraphEdge::Policy(at) => self.policies.get(at as usize).map(|policy| &**policy),
            GraphEdge::Branch(_) | GraphEdge::Nothing => None,
        }
    }

    pub fn branches(&self) -> usize {
        self.branches.len()
    }

    pub fn policies(&self) -> &[Arc<MeshPolicy>] {
        &self.policies
    }

    /// Adds branches that lead to `yes` if any part matches. Returns the first branch.
    fn any<T>(
        &mut self,
        parts: &[T],
        yes: GraphEdge,
        no: GraphEdge,
        part: fn(&mut Self, &T, GraphEdge, GraphEdge) -> GraphEdge,
    ) -> GraphEdge {
        parts
            .iter()
            .rev()
            .fold(no, |no, one| part(self, one, yes, no))
    }

    /// Like [`any`](Self::any), but all parts must match.
    fn all<T>(
        &mut self,
        parts: &[T],
        yes: GraphEdge,
        no: GraphEdge,
        part: fn(&mut Self, &T, GraphEdge, GraphEdge) -> GraphEdge,
    ) -> GraphEdge {
        parts
            .iter()
            .rev()
            .fold(yes, |yes, one| part(self, one, yes, no))
    }

    fn group(&mut self, group: &MeshRuleGroup, yes: GraphEdge, no: GraphEdge) -> GraphEdge {
        let mut rules: Vec<&MeshRule> = group.rules.iter().collect();
        rules.sort_by_key(|rule| {
            rule.matches
                .iter()
                .flat_map(|one| &one.conditions)
                .map(evaluation_order)
                .max()
        });
        self.all(&rules, yes, no, Self::rule)
    }

    fn rule(&mut self, rule: &&MeshRule, yes: GraphEdge, no: GraphEdge) -> GraphEdge {
        if rule.matches.is_empty() {
            yes
        } else {
            self.any(&rule.matches, yes, no, Self::match_)
        }
    }

    fn match_(&mut self, one: &MeshMatch, yes: GraphEdge, no: GraphEdge) -> GraphEdge {
        // An empty match stands for HTTP attributes, which count against the client.
        if one.conditions.is_empty() && self.action == MeshAction::Allow {
            no
        } else {
            let mut conditions: Vec<&MeshCondition> = one.conditions.iter().collect();
            conditions.sort_by_key(|condition| evaluation_order(condition));
            self.all(&conditions, yes, no, Self::condition)
        }
    }

    /// Adds the graph branches for `condition`, which lead to `yes` if it holds and to `no`
    /// otherwise. Returns the first branch.
    fn condition(
        &mut self,
        condition: &&MeshCondition,
        yes: GraphEdge,
        no: GraphEdge,
    ) -> GraphEdge {
        let (yes, no) = if condition.negated {
            (no, yes)
        } else {
            (yes, no)
        };

        match &condition.values {
            AttributeValues::SourceIps(networks) => {
                self.values(networks, yes, no, AttributeTest::SourceIp)
            }
            AttributeValues::DestinationIps(networks) => {
                self.values(networks, yes, no, AttributeTest::DestinationIp)
            }
            AttributeValues::DestinationPorts(ports) => {
                self.values(ports, yes, no, AttributeTest::DestinationPort)
            }
            AttributeValues::Namespaces(texts) => {
                self.values(texts, yes, no, AttributeTest::Namespace)
            }
            AttributeValues::Principals(texts) => {
                self.values(texts, yes, no, AttributeTest::Principal)
            }
            AttributeValues::TrustDomains(texts) => {
                self.values(texts, yes, no, AttributeTest::TrustDomain)
            }
            AttributeValues::Request(matches) => self.values(matches, yes, no, |one| {
                AttributeTest::Request(Box::new(one))
            }),
            AttributeValues::ServiceAccounts(accounts) => {
                self.values(accounts, yes, no, |account| {
                    AttributeTest::ServiceAccount(Box::new(account))
                })
            }
        }
    }

    fn values<T: Clone>(
        &mut self,
        values: &[T],
        yes: GraphEdge,
        no: GraphEdge,
        test: fn(T) -> AttributeTest,
    ) -> GraphEdge {
        values.iter().rev().fold(no, |no, value| {
            self.branch(GraphBranch {
                test: test(value.clone()),
                yes,
                no,
            })
        })
    }

    fn branch(&mut self, branch: GraphBranch) -> GraphEdge {
        self.branches.push(branch);
        GraphEdge::Branch(u32::try_from(self.branches.len() - 1).unwrap_or(u32::MAX))
    }
}

/// Returns the evaluation order for conditions that must all match. The most selective attributes
/// come first.
fn evaluation_order(condition: &MeshCondition) -> u8 {
    match condition.values {
        AttributeValues::Principals(_)
        | AttributeValues::ServiceAccounts(_)
        | AttributeValues::Namespaces(_)
        | AttributeValues::TrustDomains(_) => 0,
        AttributeValues::SourceIps(_) => 1,
        AttributeValues::DestinationIps(_) => 2,
        AttributeValues::DestinationPorts(_) => 3,
        AttributeValues::Request(_) => 4,
    }
}

/// Attributes of a connection, parsed once before the evaluation.
#[derive(Clone, Copy)]
pub(super) struct ParsedAttributes<'a> {
    source: IpAddr,
    destination: IpAddr,
    port: u16,
    peer: Option<PeerAttributes<'a>>,
    request: Option<&'a RequestAttributes>,
}

#[derive(Clone, Copy)]
struct PeerAttributes<'a> {
    principal: &'a str,
    trust_domain: &'a str,
    namespace: &'a str,
    service_account: &'a str,
}

impl<'a> ParsedAttributes<'a> {
    pub fn new(
        connection: &ConnectionAttributes<'a>,
        request: Option<&'a RequestAttributes>,
    ) -> Self {
        Self {
            request,
            source: connection.source.to_canonical(),
            destination: connection.destination.to_canonical(),
            port: connection.port,
            peer: connection.principal.map(|id| PeerAttributes {
                principal: id.principal(),
                trust_domain: id.trust_domain(),
                namespace: id.namespace(),
                service_account: id.service_account(),
            }),
        }
    }
}

impl AttributeTest {
    /// Returns whether the attribute has the value. Tests of the peer's identity fail without a
    /// client certificate, except that the namespace then counts as empty.
    fn holds(&self, attributes: &ParsedAttributes<'_>) -> bool {
        match self {
            Self::SourceIp(network) => network.contains(&attributes.source),
            Self::DestinationIp(network) => network.contains(&attributes.destination),
            Self::DestinationPort(port) => *port == attributes.port,
            Self::Namespace(text) => {
                text.matches(attributes.peer.map_or("", |peer| peer.namespace))
            }
            Self::Principal(text) => attributes
                .peer
                .is_some_and(|peer| text.matches(peer.principal)),
            Self::TrustDomain(text) => attributes
                .peer
                .is_some_and(|peer| text.matches(peer.trust_domain)),
            Self::Policy(graph) => work::spend(CHARGE) && graph.first_match(attributes).is_some(),
            Self::Request(one) => attributes
                .request
                .is_some_and(|request| one.matches(request)),
            Self::ServiceAccount(account) => attributes.peer.is_some_and(|peer| {
                *account.name == *peer.service_account && *account.namespace == *peer.namespace
            }),
        }
    }
}

impl StringMatch {
    pub(super) fn matches(&self, text: impl AsRef<[u8]>) -> bool {
        let text = text.as_ref();
        match self {
            Self::Exact(value) => value.as_bytes() == text,
            Self::Prefix(value) => text.starts_with(value.as_bytes()),
            Self::Suffix(value) => text.ends_with(value.as_bytes()),
            Self::Presence => !text.is_empty(),
        }
    }
}
