//! Finds the effect of an unenforced guard in the snapshot: the hosts of a target, and the routes
//! that get the requests for guarded paths.

use std::collections::BTreeSet;

use portcullis_base::diagnostics::{Diagnostic, ObjectRef, quoted};
use portcullis_base::names::HostPattern;
use portcullis_snapshot::Snapshot;
use portcullis_snapshot::routing::fail_closed::FailClosedCause;
use portcullis_store::Store;
use portcullis_store::objects::Kind;

use super::mark_fail_closed;
use crate::access::fail_closed::GuardTarget;
use crate::routing::gateways::GatewayState;

/// Returns the `warning` if another route serves a guarded path of `targets` without the guard, and
/// an error if a path fails closed. If neither happens, the missing guard affects no request. A site
/// is a local port on which hosts are served.
pub(super) fn diagnose(
    warning: &Diagnostic,
    targets: &[GuardTarget],
    store: &Store,
    snapshot: &Snapshot,
) -> Vec<Diagnostic> {
    let Some(object) = &warning.object else {
        return Vec::new();
    };
    let closure = FailClosedCause::Unenforced.of(object.clone());

    let mut exposed = BTreeSet::new();
    let mut closed = BTreeSet::new();
    let mut example = None;
    for target in targets {
        // The other targets are rules and listeners that the gateway serves itself, so no other
        // route takes their requests.
        let GuardTarget::Paths(pattern, paths) = target else {
            continue;
        };
        let name = pattern.example_name();
        for site in snapshot.sites() {
            let hosts = Vec::from_iter(snapshot.hosts_for(site, Some(&name)));
            for path in paths.guarded.iter() {
                let winners = path.winners(object, hosts.iter().map(|host| &host.routes));
                if let Some(route) = winners.iter().find(|it| path.is_open_at(store, it)) {
                    exposed.insert(pattern);
                    example.get_or_insert_with(|| {
                        format!(
                            "{} serves path {} of host {pattern} without it.",
                            ObjectRef::new(route.kind, &route.owner),
                            quoted(&path.path)
                        )
                    });
                } else if winners
                    .iter()
                    .any(|it| it.action.closure() == Some(&closure))
                {
                    closed.insert(pattern);
                }
            }
        }
    }

    let mut found = Vec::new();
    if let Some(example) = example {
        let mut warning = warning.clone().with_hosts(exposed);
        warning.detail.add_sentence(&example);
        found.push(warning);
    }
    if !closed.is_empty() {
        let mut error = warning.clone().with_hosts(closed);
        mark_fail_closed(&mut error);
        found.push(error);
    }
    found
}

impl GuardTarget {
    /// Returns the hosts that must be compiled again when this target starts or stops failing
    /// closed.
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
            Self::Paths(host, _) => with_aliases(store, host),
        }
    }
}

/// Returns `host` and its aliases, which share its routes.
fn with_aliases(store: &Store, host: &HostPattern) -> Vec<HostPattern> {
    let aliasing = store.routes_aliasing(host).into_iter();
    let aliases = aliasing.flat_map(|set| set.host_effects.aliases.iter());
    aliases.chain([host]).cloned().collect()
}
