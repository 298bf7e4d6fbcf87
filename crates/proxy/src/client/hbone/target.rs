//! Validates the destination that a client requests for a tunnel (`:authority`).

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use portcullis_base::names::object::ObjectName;
use portcullis_net::connect::canonical;
use portcullis_settings::Settings;
use portcullis_snapshot::Snapshot;
use portcullis_snapshot::backends::clusters::{Cluster, Endpoint};
use portcullis_snapshot::mesh::mesh_services::{AppProtocol, MeshServices, Waypoint};
use portcullis_snapshot::mesh::workloads::{NODE_PROXY_PORTS, WorkloadMap};

/// A destination to which the gateway may open a tunnel.
pub enum TunnelTarget {
    Pod(PodTarget),
    Service(ServiceTarget),
}

/// A port of a Service.
pub struct ServiceTarget {
    pub name: ObjectName,
    /// The IP address is unspecified if the Service is headless.
    pub address: SocketAddr,
    /// Always TCP unless the gateway is the waypoint of the Service.
    pub protocol: AppProtocol,
}

/// A port of a pod.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PodTarget {
    pub address: SocketAddr,
    /// Namespace of the workload.
    pub namespace: Arc<str>,
}

/// Why a request names no valid destination.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TargetError {
    #[error("only CONNECT is allowed on this port")]
    Method,
    #[error("`:authority` must be an IP address or the host name of a Service, and a port")]
    Authority,
    #[error("ip mismatch: no known workload has this address")]
    UnknownWorkload,
    #[error("no known Service has this name and port")]
    UnknownService,
    #[error("the address belongs to a node, not to a workload")]
    Node,
    #[error("recursion: the port belongs to a proxy")]
    Recursion,
}

impl TargetError {
    /// Returns the reason for the access log.
    pub fn name(self) -> &'static str {
        match self {
            Self::Method => "method_not_allowed",
            Self::Authority => "bad_authority",
            Self::UnknownWorkload => "ip_mismatch",
            Self::UnknownService => "unknown_service",
            Self::Node => "machine_address",
            Self::Recursion => "recursion",
        }
    }
}

/// Addresses and ports on which the gateway listens.
#[derive(Clone, Copy)]
pub struct LocalPorts<'a> {
    /// Address on which the connection was accepted.
    pub at: SocketAddr,
    pub settings: &'a Settings,
}

impl LocalPorts<'_> {
    fn is_own(&self, address: SocketAddr) -> bool {
        let here = address.ip() == self.at.ip() || address.ip().is_loopback();
        let mut own = self
            .settings
            .listeners()
            .map(|(_, port)| port)
            .chain([self.at.port()]);
        here && own.any(|port| port == address.port())
    }
}

impl TunnelTarget {
    /// Resolves `authority` to the port of a Service, or else to a pod.
    pub fn find(
        authority: &str,
        snapshot: &Snapshot,
        local_ports: LocalPorts<'_>,
    ) -> Result<Self, TargetError> {
        let services = &snapshot.mesh_services;
        let workloads = &snapshot.workloads;
        let Some((name, address)) = find_service(authority, services) else {
            return PodTarget::find(authority, workloads, local_ports).map(Self::Pod);
        };
        let port = services
            .port(&name, address.port())
            .ok_or(TargetError::UnknownService)?;

        let waypoint = workloads.waypoints.get(&name);

        // `Own` means that the Service has chosen this gateway as its waypoint.
        let is_waypoint =
            waypoint.is_some_and(|waypoint| matches!(**waypoint, Waypoint::Own { .. }));
        check_endpoints(&port.cluster, is_waypoint, workloads, local_ports)?;

        // A waypoint has routes only if its Service has a RequestAuthentication.
        let verifies_tokens = waypoint.is_some_and(|waypoint| waypoint.routes().is_some());
        let protocol = match port.protocol {
            // Only a waypoint reads the requests. Any other tunnel is relayed as bytes.
            _ if !is_waypoint => AppProtocol::Tcp,
            // The client could otherwise have its requests relayed as bytes, with a forged token or
            // identity.
            AppProtocol::Detect if verifies_tokens => AppProtocol::Http,
            protocol => protocol,
        };
        Ok(Self::Service(ServiceTarget {
            name,
            address,
            protocol,
        }))
    }
}

/// Returns the Service that `authority` names by ClusterIP, or as `NAME.NAMESPACE.svc` with any
/// cluster domain.
fn find_service(authority: &str, services: &MeshServices) -> Option<(ObjectName, SocketAddr)> {
    if let Ok(address) = authority.parse().map(canonical) {
        return Some((services.by_address.get(&address.ip())?.clone(), address));
    }

    let (host, port) = authority.rsplit_once(':')?;
    let host = host.to_ascii_lowercase();
    let mut labels = host.split('.');
    let (name, namespace, "svc") = (labels.next()?, labels.next()?, labels.next()?) else {
        return None;
    };

    let name = ObjectName::new(namespace, name);
    let ip = services
        .by_name
        .get(&name)
        .and_then(|service| service.address)
        .unwrap_or(Ipv4Addr::UNSPECIFIED.into());
    Some((name, SocketAddr::new(ip, port.parse().ok()?)))
}

/// Checks that a tunnel may reach these endpoints. A Service must never lead to one of the
/// gateway's own ports. Unless it chose the gateway as its waypoint, it must consist of pods. One
/// known pod is enough, because a new pod's endpoint can be known before the pod itself.
fn check_endpoints(
    cluster: &Cluster,
    is_waypoint: bool,
    workloads: &WorkloadMap,
    local_ports: LocalPorts<'_>,
) -> Result<(), TargetError> {
    let addresses = || {
        cluster
            .endpoints
            .iter()
            .filter_map(|endpoint| match **endpoint {
                Endpoint::Address(address) => Some(address),
                Endpoint::Name { .. }
                | Endpoint::Resolved(_)
                | Endpoint::Unix(_)
                | Endpoint::Folder(_) => None,
            })
    };
    if addresses().any(|address| local_ports.is_own(address)) {
        return Err(TargetError::Recursion);
    }

    let is_pod = |address: SocketAddr| workloads.only_at(address.ip()).is_some();

    // A Service without endpoints is unavailable, not invalid, so it fails later with 503.
    let is_allowed = is_waypoint || cluster.endpoints.is_empty() || addresses().any(is_pod);
    if is_allowed {
        Ok(())
    } else {
        Err(TargetError::UnknownWorkload)
    }
}

impl PodTarget {
    /// Accepts only the address of a known pod, so that a tunnel reaches neither a node, nor a
    /// node proxy, nor the gateway itself.
    fn find(
        authority: &str,
        workloads: &WorkloadMap,
        local_ports: LocalPorts<'_>,
    ) -> Result<Self, TargetError> {
        // An IPv4-mapped address is converted, so that it cannot bypass the checks below.
        let address = canonical(authority.parse().map_err(|_| TargetError::Authority)?);

        // Port 0 cannot be connected to.
        if address.port() == 0 {
            return Err(TargetError::Authority);
        }

        // A tunnel to a sidecar's or node proxy's port, or to the gateway's own, could loop or be
        // mistaken for mesh traffic.
        if NODE_PROXY_PORTS.contains(&address.port()) || local_ports.is_own(address) {
            return Err(TargetError::Recursion);
        }

        let found = workloads
            .by_address
            .get(&address.ip())
            .ok_or(TargetError::UnknownWorkload)?;
        // A pod on the host network has the address of its node.
        if found.iter().any(|workload| workload.host_network) {
            return Err(TargetError::Node);
        }

        // A workload that is not a pod is not a valid target.
        let pod = found
            .iter()
            .find_map(|workload| workload.pod.as_ref())
            .ok_or(TargetError::UnknownWorkload)?;
        Ok(Self {
            address,
            namespace: pod.namespace.clone(),
        })
    }
}

#[cfg(test)]
mod tests {
    use portcullis_snapshot::mesh::workloads::DestinationWorkload;

    use super::*;

    fn workloads() -> WorkloadMap {
        let mut workloads = WorkloadMap::default();
        for (address, host_network) in
            [("10.0.0.1", false), ("fd00::1", false), ("192.0.2.7", true)]
        {
            let workload = DestinationWorkload {
                pod: Some(ObjectName::new("app", "web-0")),
                principal: None,
                host_network,
                hbone: false,
                policies: Arc::default(),
            };
            workloads
                .by_address
                .insert(address.parse().unwrap(), [workload].into());
        }
        workloads
    }

    fn find(authority: &str) -> Result<SocketAddr, TargetError> {
        let settings = Settings {
            hbone_port: Some(15008),
            ca: true,
            validating_webhook: "0.0.0.0:9443".parse().ok(),
            ..Settings::default()
        };
        let local_ports = LocalPorts {
            at: "10.0.0.1:25008".parse().unwrap(),
            settings: &settings,
        };
        PodTarget::find(authority, &workloads(), local_ports).map(|target| {
            assert_eq!(&*target.namespace, "app");
            target.address
        })
    }

    #[test]
    fn accepts_workload_addresses_in_any_notation() {
        for (authority, address) in [
            ("10.0.0.1:8081", "10.0.0.1:8081"),
            ("[::ffff:10.0.0.1]:8081", "10.0.0.1:8081"),
            ("[fd00::1]:80", "[fd00::1]:80"),
            ("[fd00:0:0::1]:80", "[fd00::1]:80"),
        ] {
            assert_eq!(find(authority), Ok(address.parse().unwrap()), "{authority}");
        }
    }

    #[test]
    fn rejects_all_other_targets() {
        use TargetError::*;
        for (authority, error) in [
            ("", Authority),
            ("10.0.0.1", Authority),
            ("web.app:80", Authority),
            ("10.0.0.1:", Authority),
            ("10.0.0.1:0", Authority),
            ("10.0.0.1:65536", Authority),
            ("a@10.0.0.1:80", Authority),
            ("010.0.0.1:80", Authority),
            ("fd00::1:80", Authority),
            ("10.0.0.2:80", UnknownWorkload),
            ("127.0.0.1:80", UnknownWorkload),
            ("0.0.0.0:80", UnknownWorkload),
            ("192.0.2.7:10250", Node),
            ("10.0.0.1:15001", Recursion),
            ("10.0.0.1:15006", Recursion),
            ("10.0.0.1:15008", Recursion),
            ("10.9.9.9:15008", Recursion),
            ("10.0.0.1:25008", Recursion),
            ("10.0.0.1:10254", Recursion),
            ("127.0.0.1:10254", Recursion),
            ("[::ffff:10.0.0.1]:8443", Recursion),
            ("10.0.0.1:8060", Recursion),
            ("10.0.0.1:9443", Recursion),
        ] {
            assert_eq!(find(authority), Err(error), "{authority}");
        }
    }
}
