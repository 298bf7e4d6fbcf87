//! Conditions for the differences in canaries, sessions and failing backends.

use std::collections::BTreeSet;
use std::net::IpAddr;

use portcullis_compile::is_served;
use portcullis_snapshot::routing::hosts::RouteAction;
use portcullis_snapshot::routing::paths::PathMatch;
use portcullis_store::objects::{PathType, ServiceKind};
use portcullis_store::routes::{HostRules, RouteSet};

use super::IngressCase;
use crate::migrate::same_in_nginx::is_size;

pub fn canary_of_own_paths(case: &IngressCase<'_>) -> Option<String> {
    let with_canary = case
        .routes
        .iter()
        .filter(|served| served.route.canary.is_some());
    let backends: BTreeSet<_> = with_canary
        .filter_map(|served| served.route.backends().first().copied())
        .collect();
    case.find(|served| {
        served.route.canary.is_none()
            && matches!(&served.route.action, RouteAction::Forward(key) if backends.contains(&**key))
    })
}

pub fn canary_balanced_like_main(case: &IngressCase<'_>) -> Option<String> {
    let balances = case
        .annotation("load-balance")
        .or(case.annotation("upstream-hash-by"))
        .is_some();
    case.url_if(case.set.is_canary() && balances)
}

pub fn canary_of_other_path_type(case: &IngressCase<'_>) -> Option<String> {
    let differs = |canary: &HostRules| {
        canary.rules.iter().any(|rule| {
            let has = |kind| {
                case.host_is(&canary.host, |main| {
                    main.paths.contains(&(&*rule.path, kind))
                })
            };
            let others = [PathType::Prefix, PathType::ImplementationSpecific];
            rule.path_type != PathType::Exact && !has(rule.path_type) && others.into_iter().any(has)
        })
    };
    case.url_if(case.set.is_canary() && case.set.hosts.iter().any(differs))
}

pub fn session_starts_again(case: &IngressCase<'_>) -> Option<String> {
    let own = &case.set.effects;
    if own.affinity.is_none() && own.hash_by.is_none() {
        return None;
    }

    let has_subsets = own.hash_by.as_ref().is_some_and(|hash| hash.subset > 1);
    case.find(|served| {
        has_subsets
            || served.route.backends().iter().any(|key| {
                case.store
                    .routes_to(&key.via_endpoints())
                    .any(|other| sessions_conflict(case.set, other))
            })
    })
}

/// Returns whether both Ingresses configure the same kind of session affinity, but differently.
fn sessions_conflict(own: &RouteSet, other: &RouteSet) -> bool {
    if let (Some(a), Some(b)) = (&own.effects.affinity, &other.effects.affinity)
        && (a.cookie.name != b.cookie.name || a.mode != b.mode)
    {
        return true;
    }
    matches!((&own.effects.hash_by, &other.effects.hash_by), (Some(a), Some(b)) if a != b)
}

pub fn cookie_of_root(case: &IngressCase<'_>) -> Option<String> {
    let affinity = case.set.effects.affinity.as_ref()?;
    if affinity.cookie.path.is_some() {
        return None;
    }
    case.find(|served| served.kind == PathMatch::Pattern)
}

/// Finds a route whose `service-upstream` differs from the oldest Ingress for the same Service
/// port. ingress-nginx applies the oldest value to all of them.
pub fn service_upstream_of_own_paths(case: &IngressCase<'_>) -> Option<String> {
    if !case.store.has_service_upstream() {
        return None;
    }

    case.find(|served| {
        let RouteAction::Forward(key) = &served.route.action else {
            return false;
        };
        let filed = key.via_endpoints();
        let users = case
            .store
            .routes_to(&filed)
            .filter(|set| is_served(case.store, case.settings, set));
        let oldest = users.min_by_key(|set| set.owner.age_order());
        let Some(oldest) = oldest else {
            return false;
        };
        let by_service = oldest.effects.backend.by_service;
        by_service.unwrap_or(case.settings.service_upstream) != key.by_service
    })
}

/// Finds an Ingress that the gateway serves although ingress-nginx fails on it: for an invalid
/// buffer size, custom headers without an allowlist, or an IP address as an ExternalName.
pub fn served_where_nginx_fails(case: &IngressCase<'_>) -> Option<String> {
    let sizes = [
        "client-body-buffer-size",
        "proxy-buffer-size",
        "proxy-busy-buffers-size",
    ];
    let has_invalid_size = sizes
        .into_iter()
        .filter_map(|name| case.annotation(name))
        .map(str::trim)
        .any(|size| !size.is_empty() && !is_size(size));

    let has_unlisted_fields = case.set.effects.policy.response_fields.is_some()
        && case.settings.global_allowed_response_headers.is_empty();

    let has_address = external_names(case).any(|name| name.parse::<IpAddr>().is_ok());

    case.url_if(has_invalid_size || has_unlisted_fields || has_address)
}

pub fn unresolved_name(case: &IngressCase<'_>) -> Option<String> {
    case.url_if(external_names(case).any(|name| name.parse::<IpAddr>().is_err()))
}

fn external_names(case: &IngressCase<'_>) -> impl Iterator<Item = String> {
    case.set.backends().filter_map(
        |backend| match &case.store.service(&backend.service)?.kind {
            ServiceKind::ExternalName(name) => Some(name.to_string()),
            _ => None,
        },
    )
}

pub fn served_without_ready_endpoint(case: &IngressCase<'_>) -> Option<String> {
    case.find(|served| {
        let RouteAction::Forward(key) = &served.route.action else {
            return false;
        };
        let slices = || case.store.endpoint_slices_of(&key.service);
        let endpoints = || slices().flat_map(|slice| &slice.endpoints);

        // Manifests without any EndpointSlice say nothing about the pods' readiness.
        if slices().next().is_none() || endpoints().any(|endpoint| endpoint.ready) {
            return false;
        }
        served.route.canary.is_some()
            || endpoints().any(|endpoint| endpoint.serving && endpoint.terminating)
    })
}

pub fn one_request_id(case: &IngressCase<'_>) -> Option<String> {
    case.annotation("default-backend")?;
    case.find(|served| served.route.fallback.is_some())
}

pub fn error_without_page(case: &IngressCase<'_>) -> Option<String> {
    case.find(|served| {
        let pages = served.route.policy.error_pages.as_ref();
        pages.is_some_and(|pages| pages.default_backend.is_none())
    })
}
