//! Services as destinations of HBONE tunnels. Empty without an HBONE port.

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use portcullis_base::names::object::{ObjectName, ServicePortRef};
use portcullis_base::shared_map::SharedMap;

use super::policies::WorkloadPolicies;
use crate::access::tokens::MeshTokens;
use crate::backends::clusters::Cluster;
use crate::routing::hosts::Route;

/// All Services that a tunnel can name.
#[derive(Clone, Default)]
pub struct MeshServices {
    pub by_name: SharedMap<ObjectName, Arc<MeshService>>,
    /// Service names by ClusterIP.
    pub by_address: SharedMap<IpAddr, ObjectName>,
    /// The routes for requests at a waypoint, unless the Service has its own.
    pub routes: Option<WaypointRoutes>,
}

/// The routes of a waypoint, one for each protocol to the backend.
#[derive(Clone)]
pub struct WaypointRoutes {
    pub http1: Arc<Route>,
    pub http2: Arc<Route>,
}

impl fmt::Debug for WaypointRoutes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("WaypointRoutes")
            .field(&self.http1.policy.authentication)
            .finish()
    }
}

/// A Service with the backends of its ports.
pub struct MeshService {
    /// The first ClusterIP; `None` if the Service is headless.
    pub address: Option<IpAddr>,
    pub ports: Box<[MeshPort]>,
}

/// One port of a [`MeshService`].
pub struct MeshPort {
    pub number: u16,
    pub protocol: AppProtocol,
    pub cluster: Arc<Cluster>,
}

/// The protocol that a waypoint expects inside a tunnel to a port.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AppProtocol {
    /// The backend gets the same HTTP version as the client uses.
    Http,
    Http2,
    Tcp,
    /// HTTP or TCP, detected from the client's first bytes.
    Detect,
}

/// The waypoint that a Service names with `istio.io/use-waypoint`.
#[derive(Debug)]
pub enum Waypoint {
    /// This gateway, with the policies for HTTP requests and for other connections. A Service with
    /// a RequestAuthentication has routes of its own.
    Own {
        http: Box<WorkloadPolicies>,
        tcp: Box<WorkloadPolicies>,
        routes: Option<WaypointRoutes>,
    },
    /// Another waypoint. Tunnels are denied, because they would bypass its policies.
    Other,
}

/// The part of a Service's waypoint that applies to Ingresses and routes.
#[derive(Debug)]
pub struct RouteWaypoint {
    pub waypoint: Arc<Waypoint>,
    /// `false` if the gateway only stands in for a missing waypoint. Visitors then have no identity.
    pub exists: bool,
    /// The first ClusterIP.
    pub address: Option<IpAddr>,
    /// The names and numbers of the Service's ports, to which the policies refer.
    pub ports: Box<[(Option<Box<str>>, u16)]>,
}

impl RouteWaypoint {
    pub fn port(&self, wanted: &ServicePortRef) -> Option<u16> {
        let mut ports = self.ports.iter();
        let found = match wanted {
            ServicePortRef::Number(number) => return Some(*number),
            ServicePortRef::Name(name) => ports.find(|(own, _)| own.as_deref() == Some(name)),
            ServicePortRef::First => ports.next(),
        };
        found.map(|(_, number)| *number)
    }
}

impl MeshServices {
    pub fn port(&self, service: &ObjectName, number: u16) -> Option<&MeshPort> {
        self.by_name
            .get(service)?
            .ports
            .iter()
            .find(|port| port.number == number)
    }

    pub fn clusters(&self) -> impl Iterator<Item = &Arc<Cluster>> {
        self.by_name
            .values()
            .flat_map(|service| &service.ports)
            .map(|port| &port.cluster)
    }
}

impl Waypoint {
    pub fn routes(&self) -> Option<&WaypointRoutes> {
        if let Self::Own { routes, .. } = self {
            routes.as_ref()
        } else {
            None
        }
    }

    pub fn tokens(&self) -> Option<&Arc<MeshTokens>> {
        self.routes()?.http1.policy.authentication.mesh_tokens()
    }

    /// Returns whether a request could be denied. Another waypoint's policies are unknown, so they
    /// could.
    pub fn may_deny(&self) -> bool {
        match self {
            Self::Own { http, routes, .. } => http.may_deny() || routes.is_some(),
            Self::Other => true,
        }
    }

    /// Whether both make the same decisions.
    pub fn is_same(&self, other: &Self) -> bool {
        match (self, other) {
            (
                Self::Own { http, tcp, .. },
                Self::Own {
                    http: other_http,
                    tcp: other_tcp,
                    ..
                },
            ) => {
                let ours = self.routes().map(|routes| &routes.http1.policy);
                let theirs = other.routes().map(|routes| &routes.http1.policy);
                http.is_same(other_http) && tcp.is_same(other_tcp) && ours == theirs
            }
            (Self::Other, Self::Other) => true,
            _ => false,
        }
    }
}
