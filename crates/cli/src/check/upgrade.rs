//! `portcullis check --upgrade`: lists the routes that are closed, and those that behave differently
//! than in version 0.7.

mod since_0_7;

use std::collections::{BTreeMap, BTreeSet, HashSet};

use portcullis_base::diagnostics::{Diagnostic, Finding, ObjectRef, Reason, Repair};
use portcullis_snapshot::Snapshot;
use portcullis_snapshot::routing::hosts::{HostConfig, Route};
use portcullis_store::Store;
use portcullis_store::objects::Kind;
use portcullis_store::routes::RouteSet;

use crate::examine::OfflineGateway;
use crate::examine::routes::Routes;

/// The maximum number of routes that one message names.
const MAX_LISTED: usize = 20;

/// Returns one diagnostic for each object and change, with the routes that it affects.
/// `diagnostics` are those of `examined`, after `--allow-missing`.
pub(super) fn changes(examined: &OfflineGateway, diagnostics: &[Diagnostic]) -> Vec<Diagnostic> {
    let snapshot = &examined.compiled.snapshot;
    let mut routes = BTreeMap::<_, BTreeSet<_>>::new();

    // A backend without endpoints fails too, but no upgrade causes that.
    let closing = diagnostics
        .iter()
        .filter(|it| it.effect.closes() && !matches!(it.repair, Repair::AddEndpoint(_)));
    let mut closing: HashSet<_> = closing.map(|it| it.reason).collect();
    closing.extend([Reason::RouteClosed, Reason::PolicyDenies]);
    for closed in Routes::of(examined).closed() {
        if closing.contains(&closed.reason) {
            let cause = closed.cause.as_ref().unwrap_or(&closed.route.object);
            let message = format!("closed until you correct {} of {cause}", closed.reason);
            let targets = routes.entry((closed.route.object.clone(), message));
            targets.or_default().insert(closed.route.target.to_string());
        }
    }

    for host in hosts(snapshot) {
        let rules = host.routes.iter().flat_map(Route::with_alternatives);
        for route in rules
            .chain(&host.location_route)
            .chain(&host.guest_location_routes)
        {
            let mut messages = since_0_7::of_mesh(examined, route);
            messages.extend(since_0_7::of_standby(snapshot, route));
            messages.extend(since_0_7::of_challenge_path(host, route));
            messages.extend(since_0_7::of_revocation_lists(host));
            if let Some(set) = annotations(&examined.store, route) {
                messages.extend(since_0_7::of_identity_headers(route, set));
                messages.extend(since_0_7::of_forward_auth(
                    &snapshot.settings,
                    &route.policy,
                ));
                messages.extend(since_0_7::of_site(examined, host, route, set));
            }

            for message in messages {
                let object = ObjectRef::new(route.kind, &route.owner);
                let targets = routes.entry((object, message.to_owned())).or_default();
                targets.insert(format!("{}{}", host.pattern, route.path));
            }
        }
    }

    let mut found = since_0_7::changes(examined);
    for ((object, message), targets) in routes {
        let mut listed = Vec::from_iter(targets.iter().take(MAX_LISTED).cloned()).join(", ");
        if targets.len() > MAX_LISTED {
            listed += &format!(" and {} more", targets.len() - MAX_LISTED);
        }
        let finding = Finding::warning(Reason::ChangedByUpgrade, format!("{listed}: {message}"));
        found.push(examined.origins.locate(finding.at(object, "")));
    }
    found
}

fn hosts(snapshot: &Snapshot) -> impl Iterator<Item = &HostConfig> {
    let sites = snapshot.gateways.0.values();
    let listeners = sites.flat_map(|site| site.listeners.values());
    let of_gateways = listeners.flat_map(|listener| listener.hosts.values());
    let all = snapshot.ingresses.hosts.values().chain(of_gateways);
    all.map(|host| &**host)
}

fn annotations<'a>(store: &'a Store, route: &Route) -> Option<&'a RouteSet> {
    if route.kind == Kind::Ingress {
        return store.routes_of(&route.owner).map(|set| &**set);
    }
    let key = (route.kind, route.owner.clone());
    store.gateways().route(&key)?.annotated.as_deref()
}
