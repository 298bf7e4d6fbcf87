//! Ports of the gateway.

use super::Settings;

impl Settings {
    /// Returns the configured ports with their settings. Excludes ports that the system selects (0).
    pub fn listeners(&self) -> impl Iterator<Item = (&'static str, u16)> {
        let listeners = [
            ("http-port", Some(self.http_port)),
            ("https-port", Some(self.https_port)),
            ("redirect-port", self.redirect_port),
            ("admin-port", Some(self.admin_port)),
            ("mesh-port", self.mesh_port),
            ("hbone-port", self.hbone_port),
            ("ca-port", self.ca.then_some(self.ca_port)),
            ("ca-bundle-port", self.ca_bundle_port.filter(|_| self.ca)),
            ("validating-webhook", self.validating_webhook.map(|address| address.port())),
        ];
        listeners.into_iter().filter_map(|(key, port)| Some((key, port.filter(|port| *port != 0)?)))
    }
}
