//! Conditions under which a route is guarded more strictly than in ingress-nginx and in version 0.6,
//! although it has no diagnostic.

use portcullis_snapshot::backends::clusters::ClusterMap;
use portcullis_snapshot::routing::hosts::guards::Guard;
use portcullis_snapshot::routing::hosts::{HostConfig, Route};
use portcullis_snapshot::routing::route_policy::VariantScope;
use portcullis_store::routes::effects::Effects;

/// Returns a variant of the route's path that another rule matches, and that meets the route's guard
/// by default.
pub(crate) fn guarded_variant(
    host: &HostConfig,
    route: &Route,
    clusters: &ClusterMap,
) -> Option<String> {
    if route.policy.variants != VariantScope::OwnService || route.action.is_closed() {
        return None;
    }
    if let Some(path) = denied_location(host, route) {
        return Some(path.to_uppercase());
    }

    // A rate limit only counts more requests.
    if route.guards().all(|guard| matches!(guard, Guard::Rate(_))) {
        return None;
    }

    let path = &*route.path;
    let other_slash = match path.strip_suffix('/') {
        Some(bare) => bare.to_owned(),
        None => format!("{path}/"),
    };
    let variants = [path.to_uppercase(), path.to_lowercase(), other_slash];
    variants.into_iter().find(|variant| {
        let serving = host.routes.find(variant);
        serving.is_some_and(|other| {
            other.action.forwards() && route.guards_variants_at(other, clusters)
        })
    })
}

/// Returns the literal path of a `location` below the route that can deny a request.
fn denied_location<'a>(host: &'a HostConfig, route: &'a Route) -> Option<&'a str> {
    let snippets = [
        host.snippet.as_ref(),
        route.guest_server(),
        route.policy.snippet.as_ref(),
    ];
    let locations = snippets.into_iter().flatten().flat_map(|it| &it.locations);
    let denying = locations.filter(|location| location.snippet.may_deny());
    denying
        .filter_map(|location| location.literal_path())
        .find(|path| path.starts_with(&*route.path) && *path != path.to_uppercase())
}

/// Returns whether the route has `auth-response-headers`, which clients then cannot send.
pub(crate) fn reserves_identity_headers(route: &Route) -> bool {
    let service = route.policy.authentication.service();
    service.is_some_and(|service| !service.response_fields.is_empty())
}

/// Returns whether the server of `auth-url` needs a certificate from a public CA.
pub(crate) fn verifies_auth_url(effects: &Effects, route: &Route) -> bool {
    let stated = effects.login.as_ref();
    let service = route.policy.authentication.service();
    service.is_some_and(|service| service.tls.is_some())
        && stated.is_none_or(|stated| stated.ca_secret.is_none())
}
