//! Reports authorization policies that block clients of the public ports, such as browsers, from a
//! backend.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use portcullis_base::diagnostics::{self, ObjectRef};
use portcullis_base::names::kind::Kind;
use portcullis_snapshot::Snapshot;
use portcullis_snapshot::access::client_addresses;
use portcullis_snapshot::backends::clusters::{Cluster, Endpoint};
use portcullis_snapshot::mesh::edge::BackendLink;
use portcullis_snapshot::mesh::mesh_services::Waypoint;
use portcullis_snapshot::mesh::policies::{
    AttributeValues, ConnectionAttributes, DecisionReason, MeshAction, MeshDecision, MeshPolicy,
    is_peer_authentication,
};

use super::HostChecks;
use crate::monitor::problem::{ServingProblem, ServingState};

/// The maximum number of addresses to test, because each needs its own decision. With more, an
/// endpoint is not reported as denying all clients.
const MAX_BOUNDARIES: usize = 200;

impl HostChecks<'_> {
    /// Reports a backend whose policies deny `client` at some or all endpoints. Without `client`,
    /// only endpoints that deny every client address count.
    pub fn denied(
        &self,
        cluster: &Cluster,
        link: BackendLink,
        client: Option<IpAddr>,
    ) -> Option<ServingProblem> {
        let snapshot = &self.configuration.snapshot;
        let service = &cluster.key.service;
        let mut denials = cluster
            .endpoints
            .iter()
            .filter_map(|endpoint| denial(snapshot, cluster, link, endpoint, client));
        let decision = denials.next()?;
        let denying = 1 + denials.count();
        let all = cluster.endpoints.len();
        let (state, backend) = if denying == all {
            (ServingState::Fails, format!("Service {service}"))
        } else {
            (
                ServingState::Degraded,
                format!("{denying} of {all} endpoints of Service {service}"),
            )
        };

        let clients = client.map_or("browsers".into(), |client| client.to_string());
        let policy = decision
            .policy
            .map(|policy| (ObjectRef::new(Kind::AuthorizationPolicy, policy), policy));
        let (policy, message) = match (policy, decision.reason) {
            // STRICT mode is compiled to an internal policy, which the user cannot edit.
            (Some((_, name)), _) if is_peer_authentication(name) => (
                None,
                format!(
                    "A PeerAuthentication in STRICT mode blocks access to {backend} for {clients}."
                ),
            ),
            // `NoneAllowed` means that ALLOW policies exist and none matches. The first of them is
            // named as the one to edit.
            (Some((policy, _)), DecisionReason::Denied | DecisionReason::NoneAllowed) => {
                let message = format!("{policy} blocks access to {backend} for {clients}.");
                (Some(policy), message)
            }
            (_, DecisionReason::WaypointRequired) => (
                None,
                format!(
                    "The istio.io/ingress-use-waypoint label blocks Ingresses and routes from \
                     reaching {backend}."
                ),
            ),
            _ => (
                None,
                format!("Policies block access to {backend} for {clients}: {decision}."),
            ),
        };

        let is_strict = decision.policy.is_some_and(is_peer_authentication);
        let repair = match &policy {
            Some(policy) => self.repairs.edit(policy, "Allow this host's clients"),
            None if decision.reason == DecisionReason::WaypointRequired => self.repairs.edit(
                &ObjectRef::new(Kind::Service, service),
                "Restrict the routes with annotations, then set that label to false",
            ),
            // The edge identity is the mesh identity that the gateway uses for clients without one.
            // Without it, clients from outside the mesh can never satisfy STRICT mode.
            None if is_strict && snapshot.edge.is_none() => self.repairs.in_settings(
                "Give these clients a mesh identity with the mesh-edge-certificate setting",
                "mesh-edge-certificate",
            ),
            None => self.repairs.policies(),
        };
        Some(ServingProblem {
            state,
            reason: diagnostics::Reason::PolicyDenies,
            symptom: "403 response",
            message,
            repair,
            object: policy.or_else(|| Some(ObjectRef::new(Kind::Service, service))),
            since: self.now,
            port: None,
        })
    }
}

/// Returns the decision if `endpoint` denies `client`, or all client addresses if `client` is
/// `None`. If no ALLOW policy matches, the decision names the first one.
pub fn denial<'a>(
    snapshot: &'a Snapshot,
    cluster: &Cluster,
    link: BackendLink,
    endpoint: &Endpoint,
    client: Option<IpAddr>,
) -> Option<MeshDecision<'a>> {
    let workloads = &snapshot.workloads;
    let namespace = &cluster.key.service.namespace;

    // Traffic to this Service must pass through a waypoint, which Ingresses and routes bypass.
    let of_service = workloads.route_waypoint(&cluster.key.service);
    if of_service.is_some_and(|found| matches!(*found.waypoint, Waypoint::Other)) {
        return Some(MeshDecision {
            allowed: false,
            policy: None,
            reason: DecisionReason::WaypointRequired,
        });
    }

    // Without workloads, there is no policy that could deny a client.
    if workloads.is_empty() {
        return None;
    }

    let address = endpoint.policy_address();
    let destination = address.ip();
    let port = address.port();

    // For clients without a mesh identity, policies see the gateway's edge identity, if it applies
    // to this connection.
    let hop = snapshot.edge_hop(link, destination, namespace);
    let decide = |source| {
        workloads.decide(
            namespace,
            &ConnectionAttributes {
                principal: hop.and_then(|hop| hop.principal),
                source,
                destination,
                port,
            },
            None,
        )
    };
    let reached = || {
        workloads
            .reached_by(address, namespace)
            .map(|(_, workload)| &workload.policies)
    };
    let policies = || reached().flat_map(|policies| policies.policies());

    // Without `client`, the lowest IPv4 address is the first of the samples below.
    let mut decision = decide(client.unwrap_or(Ipv4Addr::UNSPECIFIED.into()));
    if decision.allowed {
        return None;
    }

    // Policies with HTTP attributes deny a connection as a whole, but may allow its requests.
    if reached().any(|policies| policies.reads_requests())
        && !decision.policy.is_some_and(is_peer_authentication)
    {
        return None;
    }

    // A decision can only change at the boundary of a network that a policy names, so these
    // addresses represent all clients.
    if client.is_none() {
        let sources: Vec<_> = policies()
            .flat_map(|policy| boundaries(policy))
            .chain([Ipv6Addr::UNSPECIFIED.into()])
            .take(MAX_BOUNDARIES + 1)
            .collect();
        // With too many addresses to test, some client may be allowed.
        if sources.len() > MAX_BOUNDARIES
            || sources.into_iter().any(|source| decide(source).allowed)
        {
            return None;
        }
    }

    // No single policy has denied the client, so the first ALLOW policy is named as the one to
    // edit.
    if decision.reason == DecisionReason::NoneAllowed {
        decision.policy = policies()
            .find(|policy| policy.action == MeshAction::Allow)
            .map(|policy| &policy.name);
    }
    Some(decision)
}

/// Returns the client addresses at which a decision can change: the first in each network, and the
/// first after it.
fn boundaries(policy: &MeshPolicy) -> impl Iterator<Item = IpAddr> {
    let matches = policy
        .groups
        .iter()
        .flat_map(|group| &group.rules)
        .flat_map(|rule| &rule.matches);
    let networks = matches
        .flat_map(|matcher| &matcher.conditions)
        .flat_map(|condition| match &condition.values {
            AttributeValues::SourceIps(networks) => &networks[..],
            _ => &[],
        });
    networks.flat_map(client_addresses::boundaries)
}
