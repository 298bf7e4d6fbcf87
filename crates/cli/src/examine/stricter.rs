//! Conditions under which a route is guarded more strictly than in ingress-nginx.

use portcullis_compile::verifies_backend;
use portcullis_snapshot::access::auth_filter::AuthFilter;
use portcullis_snapshot::backends::clusters::ClusterMap;
use portcullis_snapshot::routing::hosts::guards::Guard;
use portcullis_snapshot::routing::hosts::{HostConfig, Route};
use portcullis_snapshot::routing::route_policy::{RoutePolicy, VariantScope};
use portcullis_store::Store;
use portcullis_store::routes::effects::Effects;
use portcullis_tls::client_auth::ClientAuthorities;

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

/// Returns whether the route copies headers from an auth service, which clients then cannot send.
pub(crate) fn reserves_identity_headers(route: &Route) -> bool {
    // A header that a filter also sends to its Service carries the client's credentials.
    let reserves = |filter: &AuthFilter| {
        let mut copied = filter.response_fields().iter();
        copied.any(|name| !filter.request_fields.contains(name))
    };
    let filters = route.policy.auth_filters.as_deref().unwrap_or_default();
    let service = route.policy.authentication.service();
    service.is_some_and(|service| !service.response_fields.is_empty())
        || filters.iter().any(|auth| reserves(&auth.filter))
}

/// Returns whether the route authenticates, and its snippets fill headers that clients then cannot
/// send.
pub(crate) fn reserves_filled_headers(effects: &Effects, policy: &RoutePolicy) -> bool {
    let authenticates = effects.identity.authenticates
        || !policy.authentication.is_empty()
        || policy.auth_filters.is_some()
        || policy.gateway_guards().is_some();
    authenticates && !effects.identity.filled.is_empty()
}

/// Returns whether the server of `auth-url` needs a certificate from a public CA.
pub(crate) fn verifies_auth_url(effects: &Effects, policy: &RoutePolicy) -> bool {
    let stated = effects.login.as_ref();
    let service = policy.authentication.service();
    service.is_some_and(|service| service.tls.is_some())
        && stated.is_none_or(|stated| stated.ca_secret.is_none())
}

/// Returns whether a CA that verifies the route's clients has a CRL, under any key of its Secret.
pub(crate) fn has_client_crl(host: &HostConfig, route: &Route) -> bool {
    let rules = host.client_rules(Some(route)).iter();
    let mut checks = rules.filter_map(|rule| rule.check());
    checks.any(|check| has_crl(&check.authorities))
}

/// Returns whether the CA that verifies the backend has a CRL, under any key of its Secret.
pub(crate) fn has_backend_crl(effects: &Effects, store: &Store) -> bool {
    let Some(tls) = &effects.backend.tls else {
        return false;
    };
    let name = tls.secret.iter().flatten().next();
    let authorities = name.and_then(|name| store.authorities_of(store.ca_secret(name)?)?.ok());
    verifies_backend(tls, store) && authorities.is_some_and(|it| has_crl(&it))
}

fn has_crl(authorities: &ClientAuthorities) -> bool {
    authorities.trust().current_lists().next().is_some()
}
