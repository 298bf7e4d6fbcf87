//! Ports that relay TCP or UDP to a backend without a host name: the services in the ConfigMaps,
//! and Gateway listeners for TCPRoutes and UDPRoutes.

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use portcullis_base::diagnostics::ObjectRef;
use portcullis_base::names::kind::Kind;
use portcullis_base::names::object::ObjectName;
use portcullis_snapshot::Snapshot;
use portcullis_snapshot::backends::clusters::{Cluster, ClusterKey, ClusterMap};
use portcullis_snapshot::mesh::edge::BackendLink;
use portcullis_snapshot::routing::gateways::{ListenerMode, SiteKey};
use portcullis_snapshot::routing::hosts::Passthrough;
use portcullis_snapshot::routing::paths::PathMatch;
use serde::{Deserialize, Serialize};

use super::hosts::{Weight, backend_shares};
use super::problem::{ServingProblem, ServingState};

/// The transport protocol of a port.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum PortTransport {
    #[default]
    Tcp,
    Udp,
}

/// A port that the gateway listens on.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ListeningPort {
    #[serde(rename = "port")]
    pub number: u16,
    pub transport: PortTransport,
    /// `None` stands for the addresses of `bind-address`.
    pub address: Option<IpAddr>,
}

/// A port whose traffic is relayed, with its backends and problems.
pub struct RelayedPort {
    pub port: ListeningPort,
    /// The ConfigMap or route. `None` for a listener without a route.
    pub owner: Option<ObjectRef>,
    /// The ID of the listener.
    pub listener: Option<Arc<str>>,
    pub route: Option<Arc<Passthrough>>,
    pub backends: Vec<RelayBackend>,
    /// The port's problems, worst first.
    pub problems: Box<[Arc<ServingProblem>]>,
}

/// One of the backends that share the traffic of a [`RelayedPort`].
pub struct RelayBackend {
    /// `None` if the reference is invalid.
    pub key: Option<Arc<ClusterKey>>,
    pub cluster: Option<Arc<Cluster>>,
    pub weight: Option<Weight>,
}

impl PortTransport {
    pub fn name(self) -> &'static str {
        match self {
            Self::Tcp => "TCP",
            Self::Udp => "UDP",
        }
    }
}

impl ListeningPort {
    pub fn of_site(site: SiteKey, snapshot: &Snapshot) -> Self {
        let (number, address) = match site {
            SiteKey::Http => (snapshot.settings.http_port, None),
            SiteKey::Https => (snapshot.settings.https_port, None),
            SiteKey::Own(address) => (address.port(), Some(address.ip())),
        };
        Self {
            number,
            transport: PortTransport::Tcp,
            address,
        }
    }
}

impl fmt::Display for ListeningPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} port {}", self.transport.name(), self.number)?;
        if let Some(address) = self.address
            && !address.is_unspecified()
        {
            write!(f, " of {address}")?;
        }
        Ok(())
    }
}

impl RelayedPort {
    pub fn link(&self) -> BackendLink {
        match (self.port.transport, &self.route) {
            (PortTransport::Udp, _) => BackendLink::Direct,
            (PortTransport::Tcp, Some(relayed)) => BackendLink::of_relayed(&relayed.route),
            (PortTransport::Tcp, None) => BackendLink::Plain,
        }
    }

    pub fn state(&self) -> ServingState {
        self.problems
            .first()
            .map_or(ServingState::Works, |problem| problem.state)
    }

    fn for_service(
        (number, transport): (u16, PortTransport),
        config_map: Option<&ObjectName>,
        key: &Arc<ClusterKey>,
        cluster: Option<&Arc<Cluster>>,
    ) -> Self {
        Self {
            port: ListeningPort {
                number,
                transport,
                address: None,
            },
            owner: config_map.map(|name| ObjectRef::new(Kind::ConfigMap, name)),
            listener: None,
            route: None,
            backends: vec![RelayBackend {
                key: Some(key.clone()),
                cluster: cluster.cloned(),
                weight: None,
            }],
            problems: Box::default(),
        }
    }

    fn for_listener(
        port: ListeningPort,
        id: &Arc<str>,
        route: Option<&Arc<Passthrough>>,
        clusters: &ClusterMap,
    ) -> Self {
        let shares = route
            .into_iter()
            .flat_map(|relayed| backend_shares(PathMatch::Prefix, &relayed.route));
        let backends = shares.map(|served| RelayBackend {
            key: served.backend().cloned(),
            cluster: served.backend().and_then(|key| clusters.get(key)).cloned(),
            weight: served.weight,
        });
        Self {
            port,
            owner: route.map(|relayed| ObjectRef::new(relayed.route.kind, &relayed.route.owner)),
            listener: Some(id.clone()),
            route: route.cloned(),
            backends: backends.collect(),
            problems: Box::default(),
        }
    }
}

/// Returns all relayed ports, sorted. The health report fills in their problems.
pub fn relays(snapshot: &Snapshot) -> Vec<RelayedPort> {
    let Snapshot {
        settings,
        streams,
        clusters,
        ..
    } = snapshot;
    let mut all = Vec::new();

    for (number, service) in &streams.tcp {
        let config_map = settings.tcp_services_configmap.as_ref();
        let key = &service.cluster;
        all.push(RelayedPort::for_service(
            (*number, PortTransport::Tcp),
            config_map,
            key,
            clusters.get(key),
        ));
    }

    for (number, cluster) in &streams.udp {
        let config_map = settings.udp_services_configmap.as_ref();
        all.push(RelayedPort::for_service(
            (*number, PortTransport::Udp),
            config_map,
            &cluster.key,
            Some(cluster),
        ));
    }

    for (key, site) in &snapshot.gateways.0 {
        if let Some(listener) = site
            .listener(None)
            .filter(|listener| listener.mode == ListenerMode::Tcp)
        {
            // A TCP connection has no server name, so the listener and its route are the ones
            // without a hostname.
            let route = listener.backends.covering(None).next();
            all.push(RelayedPort::for_listener(
                ListeningPort::of_site(*key, snapshot),
                &listener.id,
                route,
                clusters,
            ));
        }
    }

    for (address, listener) in &snapshot.udp_listeners.0 {
        let port = ListeningPort {
            number: address.port(),
            transport: PortTransport::Udp,
            address: Some(address.ip()),
        };
        all.push(RelayedPort::for_listener(
            port,
            &listener.id,
            listener.route.as_ref(),
            &listener.clusters,
        ));
    }

    all.sort_by_key(|relay| relay.port);
    all
}
