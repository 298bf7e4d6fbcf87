//! The gateway's ports.

use std::net::{Ipv4Addr, SocketAddr};

use super::Settings;

/// Where the gateway runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RunsIn {
    Machine,
    Pod,
}

impl Settings {
    /// Returns the addresses that the admin server binds.
    ///
    /// Port-forwarding to a pod needs the loopback address. Gateways that share their ports must
    /// all bind it, because the kernel prefers the most specific address, and each readiness probe
    /// must reach its own gateway.
    pub fn admin_addresses(&self, runs_in: RunsIn) -> impl Iterator<Item = SocketAddr> + use<> {
        let ip = self.admin_bind_address;
        let port = self.admin_port;
        let loopback = Ipv4Addr::LOCALHOST.into();
        let excludes_loopback = !ip.is_unspecified() && !ip.is_loopback();
        let is_needed = self.share_ports || (runs_in == RunsIn::Pod && excludes_loopback);
        let second = (is_needed && ip != loopback && port != 0).then_some(loopback);
        [ip].into_iter()
            .chain(second)
            .map(move |ip| SocketAddr::new(ip, port))
    }

    /// Returns whether the gateway opens a port for HTTP/3. The PROXY protocol does not cover QUIC,
    /// so with it, those clients would appear with the load balancer's address.
    pub fn serves_http3(&self) -> bool {
        self.use_http3 && !self.use_proxy_protocol
    }

    /// Returns the configured ports with their settings. Excludes ports that the system selects
    /// (0).
    pub fn listeners(&self) -> impl Iterator<Item = (&'static str, u16)> {
        let ca_bundle_port = if self.ca { self.ca_bundle_port } else { None };
        let listeners = [
            ("http-port", Some(self.http_port)),
            ("https-port", Some(self.https_port)),
            ("redirect-port", self.redirect_port),
            ("admin-port", Some(self.admin_port)),
            ("mesh-port", self.mesh_port),
            ("hbone-port", self.hbone_port),
            ("ca-port", self.ca.then_some(self.ca_port)),
            ("ca-bundle-port", ca_bundle_port),
            (
                "validating-webhook",
                self.validating_webhook.map(|address| address.port()),
            ),
        ];
        listeners
            .into_iter()
            .filter_map(|(key, port)| Some((key, port.filter(|port| *port != 0)?)))
    }
}
