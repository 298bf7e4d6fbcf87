//! Hosts that only a large refused Ingress claims. No budget covers them, so they share one route.

use std::sync::Arc;

use portcullis_base::names::HostPattern;
use portcullis_snapshot::backends::clusters::ClusterMap;
use portcullis_snapshot::routing::hosts::{Host, HostOwner};
use portcullis_snapshot::routing::paths::PathMap;

use super::Hosts;
use super::routes::{SharedByRoutes, reuse_host};
use crate::derived::Identity;
use crate::routing::host_ingresses::HostIngresses;
use crate::routing::host_wide::HostWide;

/// The hosts and aliases of a smaller Ingress have routes of their own, so the admin API lists
/// them.
const MAX_LISTED_HOSTS: usize = 50;

impl<'a> Hosts<'a> {
    /// A host that answers all requests with 503. `None` if it has paths, or another object has a
    /// claim to it.
    pub(super) fn refused_host(
        &mut self,
        ingresses: &HostIngresses<'a, '_>,
        clusters: &ClusterMap,
        previous: Option<&Arc<Host>>,
    ) -> Option<Arc<Host>> {
        let [set] = ingresses.sets[..] else {
            return None;
        };
        let uses_shared_route = set.is_refused()
            && set.hosts.len() + set.host_effects.aliases.len() > MAX_LISTED_HOSTS
            && *ingresses.host != HostPattern::Any
            && ingresses.rules_of(set).is_empty()
            && ingresses.canaries.is_empty()
            && ingresses.redirecting.is_empty()
            && !ingresses.is_guest(set);
        if !uses_shared_route {
            return None;
        }

        let route = match self.refused.get(&Identity::of(set)) {
            Some(route) => route.clone(),
            None => {
                let host = &HostPattern::Any;
                let options = &HostWide::default();
                let shared = SharedByRoutes {
                    host,
                    options,
                    tls_backends: Default::default(),
                    clusters,
                };
                let route = self.unmatched(set, &shared, previous);
                self.refused.insert(Identity::of(set), route.clone());
                route
            }
        };

        let host = Host {
            unmatched: Some(route),
            has_tls: !set.tls.is_empty(),
            owner: Some(HostOwner {
                namespace: set.name().namespace.clone(),
                ..HostOwner::default()
            }),
            ..Host::new(ingresses.host.clone(), PathMap::default(), None, None)
        };
        Some(reuse_host(host, previous, &self.policies.derived))
    }
}
