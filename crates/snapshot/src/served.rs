//! The configured host that serves a name, whether it belongs to an Ingress or to a Gateway.

use portcullis_base::names::HostPattern;

use super::Snapshot;
use super::gateways::SiteKey;

impl Snapshot {
    /// `name` must be canonical.
    pub fn host_pattern(&self, site: SiteKey, name: Option<&str>) -> Option<&HostPattern> {
        match self.listener(site, name) {
            Some(listener) => {
                let relayed = || listener.backends.covering(name).next().map(|backend| &backend.route.host);
                listener.hosts.covering(name).next().map(|host| &host.pattern).or_else(relayed)
            }
            None if matches!(site, SiteKey::Own(_)) => None,
            None => self.hosts.find(name.unwrap_or_default()).map(|host| &host.pattern),
        }
    }
}
