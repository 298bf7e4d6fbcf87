//! Where a gap shows in the snapshot: the hosts of a target, and the routes that get the requests
//! for guarded paths.

use std::collections::BTreeSet;

use portcullis_base::diagnostics::{ObjectRef, quoted};
use portcullis_base::names::HostPattern;
use portcullis_snapshot::Snapshot;
use portcullis_snapshot::routing::closure::Cause;
use portcullis_snapshot::routing::gateways::SiteKey;
use portcullis_snapshot::routing::hosts::Route;
use portcullis_store::Store;
use portcullis_store::objects::Kind;

use crate::access::closures::Target;
use crate::access::closures::paths::GuardedPaths;
use crate::access::outranked::winner;
use crate::routing::gateways::GatewayState;
use crate::routing::subrequests::example_name;

/// What happens to the requests that a guard was meant for.
pub(super) enum Exposure {
    /// `route` serves `path`, which is quoted, without the guard.
    Open {
        path: String,
        route: ObjectRef,
    },
    Closed,
}

impl GuardedPaths {
    /// The worst outcome among all paths. `None` if no route gets their requests without the guard.
    pub(super) fn exposure(
        &self,
        store: &Store,
        snapshot: &Snapshot,
    ) -> Option<(&HostPattern, Exposure)> {
        let mut sites = BTreeSet::from([SiteKey::Http, SiteKey::Https]);
        sites.extend(snapshot.gateways.0.keys());

        let mut closed = None;
        for (pattern, paths) in &self.by_host {
            let name = example_name(pattern);
            for site in &sites {
                let hosts = winner::hosts(snapshot, *site, &name);
                for path in paths.iter() {
                    let winners = self.winners(hosts.iter().map(|host| &host.routes), path);
                    if let Some(route) = winners.iter().find(|it| path.is_open_at(store, it)) {
                        let route = ObjectRef::new(route.kind, &route.owner);
                        let path = quoted(&path.path);
                        return Some((pattern, Exposure::Open { path, route }));
                    }
                    if winners.iter().any(|route| self.has_closed(route)) {
                        closed.get_or_insert((pattern, Exposure::Closed));
                    }
                }
            }
        }
        closed
    }

    fn has_closed(&self, route: &Route) -> bool {
        let closure = route.action.closure();
        closure.is_some_and(|it| it.cause == Cause::Unenforced && it.object == self.object)
    }
}

impl Target {
    /// The hosts that must be compiled again if it is closed or opened.
    pub(super) fn hosts(&self, store: &Store, gateways: &GatewayState) -> Vec<HostPattern> {
        match self {
            Self::Rules((Kind::Ingress, name), _) | Self::Backend((Kind::Ingress, name), ..) => {
                let hosts = store.routes_of(name).into_iter().flat_map(|set| &set.hosts);
                let own = hosts.flat_map(|rules| with_aliases(store, &rules.host));
                let sets = store.routes_of(name).into_iter();
                let redirected = sets.flat_map(|set| set.host_effects.redirected.iter().cloned());
                own.chain(redirected).collect()
            }
            Self::Rules(route, _) | Self::Backend(route, ..) => {
                gateways.hosts_of_route(route).cloned().collect()
            }
            Self::Listener(parent, name) => gateways.hosts_of_listener(store, parent, name),
            Self::Paths(host) => with_aliases(store, host),
        }
    }
}

/// An alias has the routes of its host.
fn with_aliases(store: &Store, host: &HostPattern) -> Vec<HostPattern> {
    let aliasing = store.routes_aliasing(host).into_iter();
    let aliases = aliasing.flat_map(|set| set.host_effects.aliases.iter());
    aliases.chain([host]).cloned().collect()
}
