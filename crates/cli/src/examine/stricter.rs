//! Conditions under which a route is guarded more strictly than in ingress-nginx and in version 0.6,
//! although it has no diagnostic.

use portcullis_snapshot::routing::hosts::guards::Guard;
use portcullis_snapshot::routing::hosts::{HostConfig, Route};
use portcullis_snapshot::routing::route_policy::VariantScope;
use portcullis_store::routes::effects::Effects;

/// Returns a variant of the route's path that another rule matches, and that meets the route's guard
/// by default.
pub(crate) fn guarded_variant(host: &HostConfig, route: &Route) -> Option<String> {
    // A rate limit only counts more requests, and a closed route has its own diagnostic.
    let denies = route.guards().any(|guard| !matches!(guard, Guard::Rate(_)));
    if route.policy.variants != VariantScope::OwnService || !denies || route.action.is_closed() {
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
        serving.is_some_and(|other| other.action.forwards() && route.guards_variants_at(other))
    })
}

/// Returns whether the route's `auth-response-headers` are removed on a path that has no `auth-url`.
pub(crate) fn reserves_identity_headers(host: &HostConfig, route: &Route) -> bool {
    let service = route.policy.authentication.service();
    let is_public = |other: &Route| other.policy.authentication.service().is_none();
    service.is_some_and(|service| !service.response_fields.is_empty())
        && host
            .routes
            .iter()
            .any(|it| it.action.forwards() && is_public(it))
}

/// Returns whether the server of `auth-url` needs a certificate from a public CA.
pub(crate) fn verifies_auth_url(effects: &Effects, route: &Route) -> bool {
    let stated = effects.login.as_ref();
    let service = route.policy.authentication.service();
    service.is_some_and(|service| service.tls.is_some())
        && stated.is_none_or(|stated| stated.ca_secret.is_none())
}
