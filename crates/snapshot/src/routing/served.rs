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
        let of_ingresses = if listener.is_none() && site.has_ingresses() {
            self.hosts.find(name.unwrap_or_default())
        } else {
            None
        };
        listener
            .into_iter()
            .flat_map(move |listener| listener.serving(name))
            .chain(of_ingresses)
    }

    /// Whether `tolerant-http` applies to the paths for `name`: no reading of one can change what
    /// the gateway does.
    pub fn takes_any_path(&self, site: SiteKey, name: Option<&str>) -> bool {
        // The path must not select anything: there is one host, with one route for `/`.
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

        // Nor may a guard, a filter, a snippet or a rewrite read it.
        let keeps_path = |rewrite: &Rewrite| {
            rewrite.target.is_none() && rewrite.redirect.is_none() && rewrite.path.is_none()
        };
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
                .is_none_or(|conditional| conditional.otherwise.is_none())
            && route.rewrite.as_deref().is_none_or(keeps_path)
    }

    /// The configured pattern that covers `name`, which must be canonical.
    pub fn host_pattern(&self, site: SiteKey, name: Option<&str>) -> Option<&HostPattern> {
        match self.listener(site, name) {
            Some(listener) => listener
                .http_pattern(name)
                .or_else(|| listener.relayed_pattern(name)),
            None if !site.has_ingresses() => None,
            None => self
                .hosts
                .find(name.unwrap_or_default())
                .map(|host| &host.pattern),
        }
    }
}
