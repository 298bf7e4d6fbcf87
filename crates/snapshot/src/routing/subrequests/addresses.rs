//! The addresses and ports at which the gateway serves.

use std::net::{IpAddr, SocketAddr};

use crate::Snapshot;
use crate::routing::gateways::SiteKey;

impl Snapshot {
    /// Whether a connection to `address` would arrive at this gateway or at one of its replicas.
    pub fn is_served_at(&self, address: SocketAddr) -> bool {
        let ip = address.ip().to_canonical();
        let port = address.port();
        let covers = |bound: IpAddr| bound == ip || (bound.is_unspecified() && ip.is_loopback());
        let is_shared_port = [self.settings.http_port, self.settings.https_port].contains(&port);
        (self.published.contains(&ip) && self.is_public_port(port))
            || (is_shared_port && self.settings.bind_address.iter().copied().any(covers))
            || self
                .own_sites()
                .any(|local| local.port() == port && covers(local.ip()))
    }

    /// Whether clients connect to this port of a load balancer.
    pub(super) fn is_public_port(&self, port: u16) -> bool {
        matches!(port, 80 | 443)
            || self
                .settings
                .gateway_ports
                .iter()
                .any(|mapping| mapping.listener == port)
    }

    pub(super) fn is_local_port(&self, port: u16) -> bool {
        [self.settings.http_port, self.settings.https_port].contains(&port)
            || self.own_sites().any(|local| local.port() == port)
    }

    fn own_sites(&self) -> impl Iterator<Item = SocketAddr> {
        self.gateways.0.keys().filter_map(|site| {
            if let SiteKey::Own(local) = site {
                Some(*local)
            } else {
                None
            }
        })
    }
}

pub(super) fn is_same_address(a: SiteKey, b: SiteKey) -> bool {
    let address = |site| {
        if let SiteKey::Own(local) = site {
            Some(local.ip())
        } else {
            None
        }
    };
    address(a) == address(b)
}
