//! Selects one of the weighted backends of a rule.

use std::sync::Arc;

use portcullis_base::fields::Fields;
use portcullis_snapshot::backends::affinity::{AffinityMode, AffinityToken};
use portcullis_snapshot::backends::clusters::{Cluster, RouteClusters};
use portcullis_snapshot::backends::split::Split;
use portcullis_snapshot::routing::hosts::{Route, RouteAction};

use super::cookies;
use super::receive::request::ClientRequest;

/// Returns a backend's route if the backend must be selected before access control, otherwise
/// `route`.
#[inline]
pub fn choose_early<'a>(route: &'a Arc<Route>, request: &ClientRequest<'_>) -> &'a Arc<Route> {
    match &route.action {
        RouteAction::Split(split) if split.is_early => {
            request.with_clusters(|clusters| choose(route, split, request.headers(), clusters))
        }
        _ => route,
    }
}

/// Selects a backend by weight. A session keeps its backend regardless of the weights (GEP-1619),
/// as long as that backend has a usable endpoint.
#[inline(never)]
pub fn choose<'a>(
    main: &'a Arc<Route>,
    split: &'a Split<Route>,
    headers: &Fields,
    clusters: RouteClusters<'_>,
) -> &'a Arc<Route> {
    session_backend(main, split, headers, clusters)
        .or_else(|| Some(avoid_outage(split.choose()?, split, clusters)))
        .unwrap_or(main)
}

/// Returns `leg`, or another backend if all of its endpoints are unhealthy. A backend that is
/// invalid or has no endpoints keeps its share, because the Gateway API specifies an error for it.
fn avoid_outage<'a>(
    leg: &'a Arc<Route>,
    split: &'a Split<Route>,
    clusters: RouteClusters<'_>,
) -> &'a Arc<Route> {
    let is_down = route_cluster(leg, clusters)
        .is_some_and(|cluster| !cluster.endpoints.is_empty() && !cluster.is_usable());
    if !is_down {
        return leg;
    }
    split
        .choose_among(|other| usable_cluster(other, clusters).is_some())
        .unwrap_or(leg)
}

/// Returns the backend that the request's session cookie selects, if it is usable.
#[inline]
fn session_backend<'a>(
    main: &Route,
    split: &'a Split<Route>,
    headers: &Fields,
    clusters: RouteClusters<'_>,
) -> Option<&'a Arc<Route>> {
    let affinity = main.policy.affinity.as_ref()?;
    let token = cookies::session(headers, affinity)?;
    if let Some(named) = split.routes().find(|leg| is_named(leg, token, clusters)) {
        return Some(named);
    }

    // Rules with other backends can share the cookie and overwrite its tag, but in balanced mode
    // they keep its key.
    if affinity.mode != AffinityMode::Balanced {
        return None;
    }
    split
        .for_key(token.key)
        .filter(|leg| usable_cluster(leg, clusters).is_some())
}

/// Whether the tag in `token` names the backend of `leg`, and that backend is usable.
fn is_named(leg: &Route, token: AffinityToken, clusters: RouteClusters<'_>) -> bool {
    let share = leg
        .policy
        .affinity
        .as_ref()
        .and_then(|affinity| affinity.share);
    // Backends with the same Service and port have the same tag, so an offset tells them apart.
    let repetition = share.map_or(0, |share| share.repetition);
    usable_cluster(leg, clusters)
        .is_some_and(|cluster| cluster.tag().wrapping_add(repetition) == token.tag)
}

fn usable_cluster<'a>(leg: &Route, clusters: RouteClusters<'a>) -> Option<&'a Arc<Cluster>> {
    route_cluster(leg, clusters).filter(|cluster| cluster.is_usable())
}

pub fn route_cluster<'a>(route: &Route, clusters: RouteClusters<'a>) -> Option<&'a Arc<Cluster>> {
    match &route.action {
        RouteAction::Forward(key) => clusters.get(key),
        _ => None,
    }
}
