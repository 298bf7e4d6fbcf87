//! The configured host that serves a name, whether it belongs to an Ingress or to a Gateway.

use std::sync::Arc;

use portcullis_base::names::HostPattern;

use super::gateways::SiteKey;
use super::hosts::Host;
use super::paths::PathMatch;
use super::rewrites::Rewrite;
use crate::Snapshot;

impl Snapshot {
    /// The hosts whose routes may serve a canonical name, the most specific first.
    pub fn hosts_for(&self, site: SiteKey, name: Option<&str>) -> impl Iterator<Item = &Arc<Host>> {
        let listener = self.listener(site, name);
        let is_for_ingresses = listener.is_none() && !matches!(site, SiteKey::Own(_));
        let of_ingresses = is_for_ingresses
            .then(|| self.hosts.find(name.unwrap_or_default()))
            .flatten();
        listener
            .into_iter()
            .flat_map(move |listener| listener.serving(name))
            .chain(of_ingresses)
    }

    /// Whether `tolerant-http` applies to the paths for `name`: no reading of one can change what the gateway does.
    pub fn takes_any_path(&self, site: SiteKey, name: Option<&str>) -> bool {
        let mut hosts = self.hosts_for(site, name);
        let (Some(host), None) = (hosts.next(), hosts.next()) else {
            return false;
        };
        let mut routes = host.routes.entries();
        let (Some((PathMatch::Prefix | PathMatch::Text, "/", route)), None) =
            (routes.next(), routes.next())
        else {
            return false;
        };
        let keeps_path =
            |it: &Rewrite| it.target.is_none() && it.redirect.is_none() && it.path.is_none();
        route.policy.is_tolerant
            && !host.guard_index.has_guards
            && self
                .listener(site, name)
                .is_none_or(|listener| listener.filters.is_none())
            && host.snippet.is_none()
            && route.policy.snippet.is_none()
            && route
                .conditional
                .as_ref()
                .is_none_or(|it| it.otherwise.is_none())
            && route.rewrite.as_deref().is_none_or(keeps_path)
    }

    /// `name` must be canonical.
    pub fn host_pattern(&self, site: SiteKey, name: Option<&str>) -> Option<&HostPattern> {
        match self.listener(site, name) {
            Some(listener) => {
                let relayed = || {
                    listener
                        .backends
                        .covering(name)
                        .next()
                        .map(|backend| &backend.route.host)
                };
                listener
                    .hosts
                    .covering(name)
                    .next()
                    .map(|host| &host.pattern)
                    .or_else(relayed)
            }
            None if matches!(site, SiteKey::Own(_)) => None,
            None => self
                .hosts
                .find(name.unwrap_or_default())
                .map(|host| &host.pattern),
        }
    }
}
