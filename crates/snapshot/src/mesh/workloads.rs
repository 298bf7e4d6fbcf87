//! Workloads and their authorization policies by IP address.
//!
//! A workload is a pod. If several pods share their node's address, all of their policies apply.
//! For an address without a pod, the policies of the Service's namespace apply. Always use the
//! newest snapshot here, even if the request started under an older one.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use portcullis_base::names::object::ObjectName;
use portcullis_base::shared_map::SharedMap;
use portcullis_tls::spiffe::SpiffeId;

use super::mesh_services::{RouteWaypoint, Waypoint};
use super::policies::{
    ConnectionAttributes, DecisionReason, MeshDecision, RequestAttributes, WorkloadPolicies,
};

/// The ports of sidecars and node proxies, which exist in every mesh pod. Requests to them could
/// loop, or be mistaken for mesh traffic.
pub const NODE_PROXY_PORTS: [u16; 3] = [15001, 15006, 15008];

/// A destination of connections, with its identity and its policies.
#[derive(Clone, Debug)]
pub struct DestinationWorkload {
    /// `None` if no pod has the address.
    pub pod: Option<ObjectName>,
    /// The identity derived from the pod's ServiceAccount.
    pub principal: Option<SpiffeId>,
    /// The pod shares its node's address.
    pub host_network: bool,
    /// The pod accepts HBONE tunnels on port 15008.
    pub hbone: bool,
    /// Shared by workloads with the same policies, and kept while they do not change.
    pub policies: Arc<WorkloadPolicies>,
}

/// A Service with a ClusterIP.
#[derive(Debug, PartialEq, Eq)]
pub struct AddressedService {
    pub namespace: Arc<str>,
    /// Each port of the Service, with each endpoint that it leads to. Empty while there are no policies.
    pub endpoints: Box<[(u16, SocketAddr)]>,
}

/// All destinations to which policies may apply.
#[derive(Clone, Debug, Default)]
pub struct WorkloadMap {
    pub by_address: SharedMap<IpAddr, Arc<[DestinationWorkload]>>,
    /// Policies for addresses without a pod, in namespaces that have policies of their own.
    pub by_namespace: SharedMap<Arc<str>, Arc<[DestinationWorkload]>>,
    /// The global policies, if there are any. They apply to addresses without a pod in all other
    /// namespaces.
    pub elsewhere: Option<Arc<[DestinationWorkload]>>,
    /// Services by ClusterIP. Only files can give several the same one.
    pub services: SharedMap<IpAddr, Arc<[AddressedService]>>,
    /// Waypoints by Service.
    pub waypoints: SharedMap<ObjectName, Arc<Waypoint>>,
    /// What Ingresses and routes must pass on their way to a Service with a waypoint.
    pub route_waypoints: SharedMap<ObjectName, Arc<RouteWaypoint>>,
    /// The root namespace has policies, which can apply in any namespace.
    pub has_mesh_wide_policies: bool,
    /// Some workload's policies may match on HTTP attributes.
    pub has_http_policies: bool,
    /// Some workload's policies may read the claims of a token.
    pub has_pod_tokens: bool,
    /// All policies that a decision can name. Only these have metric series.
    pub policy_names: Arc<BTreeSet<ObjectName>>,
    /// Increases with each change to the parts of the snapshot that authorization depends on.
    pub change_count: u64,
}

impl WorkloadMap {
    /// Returns whether there are neither pods nor policies, which is usual without a mesh. All
    /// connections are then allowed.
    pub fn is_empty(&self) -> bool {
        self.by_address.is_empty() && !self.has_policies()
    }

    pub fn has_policies(&self) -> bool {
        !self.by_namespace.is_empty() || self.elsewhere.is_some()
    }

    #[inline]
    pub fn route_waypoint(&self, service: &ObjectName) -> Option<&Arc<RouteWaypoint>> {
        if self.route_waypoints.is_empty() {
            return None;
        }
        self.route_waypoints.get(service)
    }

    /// Whether policies that target `service` apply to its routes, or would if they existed.
    #[inline]
    pub fn may_have_policies(&self, service: &ObjectName) -> bool {
        self.route_waypoint(service).is_some()
            || !self.waypoints.is_empty() && self.waypoints.contains_key(service)
    }

    /// Whether a policy may match on the HTTP attributes of a route's request.
    #[inline]
    pub fn reads_requests(&self) -> bool {
        self.has_http_policies || !self.route_waypoints.is_empty()
    }

    /// Returns the workloads at `address`. If no pod has that address, the Service's `namespace`
    /// selects the policies.
    pub fn at(&self, address: IpAddr, namespace: &str) -> &[DestinationWorkload] {
        let found = self.by_address.get(&address.to_canonical());
        let found = found
            .or_else(|| self.by_namespace.get(namespace))
            .or(self.elsewhere.as_ref());
        found.map_or(&[], |found| found)
    }

    /// Returns the workloads that can get a connection to `address`, each with the address at which it
    /// arrives. A ClusterIP leads to all endpoints of its port.
    pub fn reached_by<'a>(
        &'a self,
        address: SocketAddr,
        namespace: &str,
    ) -> impl Iterator<Item = (SocketAddr, &'a DestinationWorkload)> + use<'a> {
        let ip = address.ip().to_canonical();
        let is_direct = self.services_at(ip).is_empty() || self.by_address.contains_key(&ip);
        let direct = if is_direct {
            self.at(ip, namespace)
        } else {
            &[]
        };

        let behind = self
            .behind(ip)
            .filter(move |(port, ..)| *port == address.port());
        let behind = behind.map(|(_, endpoint, workload)| (endpoint, workload));
        direct
            .iter()
            .map(move |workload| (address, workload))
            .chain(behind)
    }

    fn services_at(&self, address: IpAddr) -> &[AddressedService] {
        self.services
            .get(&address.to_canonical())
            .map_or(&[], |found| found)
    }

    /// Returns each port of a ClusterIP, with each of its endpoints and the workloads there.
    fn behind(
        &self,
        address: IpAddr,
    ) -> impl Iterator<Item = (u16, SocketAddr, &DestinationWorkload)> {
        self.services_at(address).iter().flat_map(move |service| {
            service.endpoints.iter().flat_map(move |&(port, endpoint)| {
                let workloads = self.at(endpoint.ip(), &service.namespace).iter();
                workloads.map(move |workload| (port, endpoint, workload))
            })
        })
    }

    /// Returns whether `address` leads to no pod in another namespace.
    pub fn is_in_namespace(&self, address: IpAddr, namespace: &str) -> bool {
        let behind = self.behind(address).map(|(.., workload)| workload);
        let workloads = self.at(address, namespace).iter().chain(behind);
        workloads
            .filter_map(|workload| workload.pod.as_ref())
            .all(|pod| &*pod.namespace == namespace)
    }

    /// Returns the identity at `address`, if exactly one workload has that address and does not
    /// share it with its node.
    pub fn only_at(&self, address: IpAddr) -> Option<&SpiffeId> {
        match &**self.by_address.get(&address.to_canonical())? {
            [only] if !only.host_network => only.principal.as_ref(),
            _ => None,
        }
    }

    /// Like [`only_at`](Self::only_at), for workloads that accept HBONE tunnels.
    pub fn tunnel_to(&self, address: IpAddr) -> Option<&SpiffeId> {
        match &**self.by_address.get(&address.to_canonical())? {
            [only] if only.hbone && !only.host_network => only.principal.as_ref(),
            _ => None,
        }
    }

    /// Whether policies may apply at `address`, on any port.
    pub fn may_guard(&self, address: IpAddr) -> bool {
        let pods = self.by_address.get(&address.to_canonical());
        pods.is_some_and(|pods| pods.iter().any(|pod| pod.policies.any()))
            || self
                .behind(address)
                .any(|(.., workload)| workload.policies.may_deny())
            || self.is_undecidable(address, None)
    }

    /// Returns whether `address` is a port of the node proxy in a pod.
    pub fn is_node_proxy(&self, address: SocketAddr) -> bool {
        NODE_PROXY_PORTS.contains(&address.port())
            && self.by_address.contains_key(&address.ip().to_canonical())
    }

    /// Returns whether `address` is a ClusterIP without known endpoints, whose pods could have policies.
    fn is_undecidable(&self, address: IpAddr, port: Option<u16>) -> bool {
        self.services_at(address).iter().any(|service| {
            let mut endpoints = service.endpoints.iter();
            !endpoints.any(|(own, _)| port.is_none_or(|port| *own == port))
                && (self.has_mesh_wide_policies
                    || self.by_namespace.contains_key(&service.namespace))
        })
    }

    /// Authorizes a connection or a request. If it can reach several workloads, all of them must allow
    /// it. Node proxy ports are always denied.
    pub fn decide(
        &self,
        namespace: &str,
        connection: &ConnectionAttributes<'_>,
        request: Option<&RequestAttributes>,
    ) -> MeshDecision<'_> {
        if self.is_undecidable(connection.destination, Some(connection.port)) {
            return MeshDecision::refused(DecisionReason::Undecidable, None);
        }

        let mut last = MeshDecision::allowed(DecisionReason::NoAllowPolicy, None);
        for (address, workload) in
            self.reached_by((connection.destination, connection.port).into(), namespace)
        {
            if NODE_PROXY_PORTS.contains(&address.port()) && workload.pod.is_some() {
                return MeshDecision::refused(DecisionReason::NodeProxy, None);
            }
            let arriving = ConnectionAttributes {
                destination: address.ip(),
                port: address.port(),
                ..*connection
            };
            last = workload.policies.decide_request(&arriving, request);
            if !last.allowed {
                return last;
            }
        }
        last
    }
}

/// Returns the identity behind a Service in `namespace`, given the workloads at one address, or
/// `None` if it is ambiguous.
pub fn principal_in<'a>(
    workloads: &'a [DestinationWorkload],
    namespace: &str,
) -> Option<&'a SpiffeId> {
    if let [only] = workloads {
        return only.principal.as_ref();
    }

    let is_inside = |workload: &&DestinationWorkload| {
        workload
            .pod
            .as_ref()
            .is_some_and(|pod| &*pod.namespace == namespace)
    };
    let mut principals = workloads
        .iter()
        .filter(is_inside)
        .map(|workload| workload.principal.as_ref());
    let first = principals.next()?;
    if principals.all(|other| other == first) {
        first
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shared_address_has_identity_only_if_pods_agree() {
        let workload = |(namespace, account): &(&str, &str)| DestinationWorkload {
            pod: Some(ObjectName::new(*namespace, *account)),
            principal: Some(
                SpiffeId::parse(&format!("spiffe://mesh/ns/{namespace}/sa/{account}")).unwrap(),
            ),
            host_network: true,
            hbone: false,
            policies: Arc::default(),
        };
        let (web, other, foreign) = (("shop", "web"), ("shop", "other"), ("agents", "logs"));
        for (pods, expected) in [
            (&[foreign][..], Some(foreign)),
            (&[foreign, web, web], Some(web)),
            (&[foreign, web, other], None),
            (&[foreign, foreign], None),
        ] {
            let workloads: Vec<_> = pods.iter().map(workload).collect();
            let expected = expected.and_then(|pod| workload(&pod).principal);
            assert_eq!(
                principal_in(&workloads, "shop"),
                expected.as_ref(),
                "{pods:?}"
            );
        }
    }
}
