//! Compiled routes by Ingress, and how the report names their requests and fields.

use std::collections::HashMap;

use portcullis_base::names::HostPattern;
use portcullis_snapshot::Snapshot;
use portcullis_snapshot::routing::hosts::{HostConfig, HttpsRedirect, Route};
use portcullis_snapshot::routing::paths::PathMatch;
use portcullis_store::objects::{Ingress, ObjectName};

/// A compiled route with its host.
pub struct IngressRoute<'a> {
    pub host: &'a HostConfig,
    pub kind: PathMatch,
    pub route: &'a Route,
}

impl<'a> IngressRoute<'a> {
    /// Returns all routes by Ingress. Routes of one host are sorted by path length, longest first.
    pub fn by_ingress(snapshot: &'a Snapshot) -> HashMap<&'a ObjectName, Vec<Self>> {
        let mut served = HashMap::<_, Vec<_>>::new();
        for host in sorted_hosts(snapshot) {
            for (kind, _, route) in host.routes.entries() {
                served
                    .entry(&route.owner)
                    .or_default()
                    .push(IngressRoute { host, kind, route });
            }
        }
        served
    }

    pub fn path(&self) -> &'a str {
        &self.route.path
    }

    pub fn redirects_to_https(&self) -> bool {
        match self.route.policy.redirect {
            HttpsRedirect::Always => true,
            HttpsRedirect::IfTls => self.host.has_tls,
            HttpsRedirect::Never | HttpsRedirect::Exempt => false,
        }
    }

    pub fn own_url(&self) -> String {
        url(&self.host.pattern, self.host.has_tls, self.path())
    }
}

pub(super) fn sorted_hosts(snapshot: &Snapshot) -> Vec<&HostConfig> {
    let mut patterns: Vec<_> = snapshot.ingresses.hosts.patterns().collect();
    patterns.sort();
    patterns
        .iter()
        .filter_map(|pattern| snapshot.ingresses.hosts.get(pattern))
        .map(|host| &**host)
        .collect()
}

/// Returns a host for a printed command. A host with TLS is preferred.
pub(super) fn example_host(snapshot: &Snapshot) -> Option<String> {
    let mut hosts = sorted_hosts(snapshot);
    hosts.retain(|host| matches!(host.pattern, HostPattern::Exact(_)));
    let host = hosts.iter().find(|host| host.has_tls).or(hosts.first())?;
    Some(host.pattern.to_string())
}

/// Formats a URL for the report. Wildcard hosts are printed as patterns.
pub(super) fn url(host: &HostPattern, has_tls: bool, path: &str) -> String {
    let scheme = if has_tls { "https" } else { "http" };
    match host {
        HostPattern::Any => format!("{scheme}://HOST{path}"),
        host => format!("{scheme}://{host}{path}"),
    }
}

/// Returns an annotation's name without its prefix, or any other field path unchanged.
pub(super) fn short_field(field: &str) -> &str {
    let annotation = field
        .strip_prefix("metadata.annotations[")
        .map(|key| key.trim_matches(['"', ']']));
    annotation.map_or(field, |key| {
        key.split_once('/').map_or(key, |(_, name)| name)
    })
}

/// Returns the value of the annotation `name`, given without its prefix. An empty value counts as
/// absent.
pub(super) fn annotation<'a>(ingress: &'a Ingress, name: &str) -> Option<&'a str> {
    let mut all = ingress
        .metadata
        .annotations
        .iter()
        .filter(|(_, value)| !value.is_empty());
    all.find(|(key, _)| key.split_once('/').is_some_and(|(_, bare)| bare == name))
        .map(|(_, value)| &**value)
}
