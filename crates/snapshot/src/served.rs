//! The configured host that serves a name, whether it belongs to an Ingress or to a Gateway.

use std::sync::Arc;

use portcullis_base::names::HostPattern;

use super::Snapshot;
use super::gateways::SiteKey;
use super::hosts::Host;

impl Snapshot {
    /// The hosts whose routes may serve a canonical name, the most specific first.
    pub fn hosts_for(&self, site: SiteKey, name: Option<&str>) -> impl Iterator<Item = &Arc<Host>> {
        let listener = self.listener(site, name);
        let is_for_ingresses = listener.is_none() && !matches!(site, SiteKey::Own(_));
        let of_ingresses = is_for_ingresses.then(|| self.hosts.find(name.unwrap_or_default())).flatten();
        listener.into_iter().flat_map(move |listener| listener.serving(name)).chain(of_ingresses)
    }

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
