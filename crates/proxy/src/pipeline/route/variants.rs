//! Finds the guarded paths that a backend would serve for a request in another case, or with or
//! without a final slash (`docs/adr/0067-guards-and-readings.md`).
//!
//! Addresses and rate limits can be checked on any route, which [`readings`](super::readings) does.
//! Other guards only work on their own route, so the request is routed by the guarded spelling.

use std::ptr;
use std::sync::Arc;

use portcullis_snapshot::Snapshot;
use portcullis_snapshot::routing::hosts::Route;
use portcullis_snapshot::routing::hosts::guards::Guard;
use portcullis_snapshot::routing::paths::variants::variants_for;
use portcullis_snapshot::routing::route_policy::VariantScope;

use super::matching;
use super::readings::rules;
use super::view::RouteView;
use crate::pipeline::receive::request::ClientRequest;

/// Returns the variant by which the request must be routed instead of its own path, which selects
/// `route`.
#[inline(never)]
pub fn to_route_by(view: &RouteView<'_>, route: Option<&Arc<Route>>) -> Option<String> {
    let RouteView {
        request, snapshot, ..
    } = *view;
    let own = route.or_else(|| Some(matching::unmatched(view)?.1))?;

    // The route of a subrequest was chosen when it was created.
    if !own.action.forwards() || view.connection().subrequest.is_some() {
        return None;
    }

    let needs_own_route = |variant: &String| {
        let (_, Some(other)) = matching::find_path(request, snapshot, variant) else {
            return false;
        };
        let mut missing = other.guards().filter(|guard| !own.has_guard(*guard));
        other.owner.namespace == own.owner.namespace
            && other.stands_before(own, &snapshot.clusters)
            && missing.any(|guard| !matches!(guard, Guard::Addresses(_) | Guard::Rate(_)))
    };
    let mut variants = guarded(request, snapshot, request.path(), own).into_iter();
    variants
        .find(needs_own_route)
        .or_else(|| of_denying_location(view, route, own))
}

/// Returns the variants of `path` whose rule has a guard that `serving` lacks.
pub fn guarded(
    request: &ClientRequest<'_>,
    snapshot: &Snapshot,
    path: &str,
    serving: &Route,
) -> Vec<String> {
    let hosts = || snapshot.hosts_for(request.visitor().connection.site, request.host());
    let spellings = hosts().filter_map(|host| host.guard_index.spellings.as_ref());
    let mut variants: Vec<_> = spellings.flat_map(|it| it.variants(path)).collect();
    if variants.is_empty() {
        return variants;
    }

    let (_, own) = matching::find_path(request, snapshot, path);
    let is_lost = |rule: &Arc<Route>| {
        // If the rule matches `path` too, a more specific one is meant to take that path from it.
        let matches_path = || {
            let rules = hosts().flat_map(|host| host.routes.find_all(path));
            let mut rules = rules.flat_map(Route::with_alternatives);
            rules.any(|other| Arc::ptr_eq(other, rule))
        };
        rule.guards_variants_at(serving, &snapshot.clusters)
            && !own.is_some_and(|own| spells_more_exactly(own, rule, path))
            && !matches_path()
    };
    variants.retain(|variant| {
        let (_, selected) = matching::find_path(request, snapshot, variant);
        let others = rules::for_other_readings(request, snapshot, variant);
        selected.is_some_and(is_lost) || others.iter().any(|(_, rule)| is_lost(rule))
    });
    variants
}

/// Whether `own` has the request's spelling of the part that `guarded` names, which shows that the
/// two are different pages.
fn spells_more_exactly(own: &Route, guarded: &Route, path: &str) -> bool {
    own.path != guarded.path
        && path.starts_with(&*own.path)
        && own.path.len() >= guarded.path.trim_end_matches('/').len()
}

/// Returns the variant that a `location` such as `location /admin { deny all; }` would deny. A
/// regular expression says itself whether case matters.
fn of_denying_location(
    view: &RouteView<'_>,
    route: Option<&Arc<Route>>,
    own: &Route,
) -> Option<String> {
    let path = view.request.path();
    let of_host = view.rules.and_then(|host| host.snippet.as_ref());
    let snippets = [of_host, own.guest_server(), own.policy.snippet.as_ref()];
    let locations = || snippets.iter().flatten().flat_map(|it| &it.locations);

    for location in locations() {
        let Some(text) = location.literal_path() else {
            continue;
        };
        if location.matches_literally(path) || own.policy.variants == VariantScope::None {
            continue;
        }

        let mut variants = variants_for(text.trim_end_matches('/'), path).into_iter();
        let Some(variant) = variants.find(|it| location.matches_literally(it)) else {
            continue;
        };

        // `location /files/ { deny all; }` leaves the page `/files` open.
        let only_adds_slash = variant.len() > path.len();
        let is_spelled_exactly = locations().any(|other| {
            other.matches_literally(path) && other.literal_path().map(str::len) >= Some(text.len())
        });
        let (_, selected) = matching::find_path(view.request, view.snapshot, &variant);
        let keeps_route = selected.map(ptr::from_ref) == route.map(ptr::from_ref);
        if location.snippet.may_deny() && keeps_route && !only_adds_slash && !is_spelled_exactly {
            return Some(variant);
        }
    }
    None
}
