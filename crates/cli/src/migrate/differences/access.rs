//! Conditions for the differences in authentication, access rules and limits.

use portcullis_snapshot::routing::hosts::RouteAction;

use super::IngressCase;
use crate::examine::stricter;
use crate::migrate::served::{IngressRoute, url};

pub fn password_without_type(case: &IngressCase<'_>) -> Option<String> {
    case.url_if(
        case.set.effects.password.is_some()
            && case.annotation("auth-type").is_none()
            && !case.set.is_canary(),
    )
}

pub fn guarded_variants(case: &IngressCase<'_>) -> Option<String> {
    case.routes
        .iter()
        .find_map(|&IngressRoute { host, route, .. }| {
            let variant = stricter::guarded_variant(host, route, case.clusters)?;
            Some(url(&host.pattern, host.has_tls, &variant))
        })
}

pub fn identity_headers_of_host(case: &IngressCase<'_>) -> Option<String> {
    case.find_host(|served| {
        stricter::reserves_filled_headers(&case.set.effects, &served.route.policy)
            || stricter::reserves_identity_headers(served.route)
    })
}

pub fn verified_auth_url(case: &IngressCase<'_>) -> Option<String> {
    case.find(|served| stricter::verifies_auth_url(&case.set.effects, &served.route.policy))
}

pub fn stricter_login_cache(case: &IngressCase<'_>) -> Option<String> {
    case.url_if(case.annotation("auth-cache-key").is_some())
        .map(|url| format!("{url} without credentials"))
}

pub fn sign_in_only_for_auth_url(case: &IngressCase<'_>) -> Option<String> {
    let other_401 = case
        .annotation("auth-type")
        .or(case.annotation("custom-http-errors"));
    case.url_if(case.annotation("auth-signin").and(other_401).is_some())
}

pub fn variables_of_client(case: &IngressCase<'_>) -> Option<String> {
    let names = [
        "auth-url",
        "auth-cache-key",
        "auth-request-redirect",
        "auth-snippet",
    ];
    let texts = names.into_iter().filter_map(|name| case.annotation(name));
    let mut variables = texts
        .flat_map(|text| text.split('$').skip(1))
        .map(|variable| variable.trim_start_matches('{'));
    let starts = ["uri", "document_uri", "arg", "is_args", "query_string"];
    case.url_if(variables.any(|variable| starts.iter().any(|start| variable.starts_with(start))))
}

pub fn cors_by_gateway(case: &IngressCase<'_>) -> Option<String> {
    case.find(|served| served.route.policy.cors.is_some())
        .map(|url| format!("OPTIONS {url} without Origin"))
}

pub fn blocked_despite_list(case: &IngressCase<'_>) -> Option<String> {
    case.find(|served| {
        served.route.policy.sources.is_some() && !case.settings.block_cidrs.is_empty()
    })
}

/// Finds a route that would redirect, respond or set header fields for clients that the host's
/// owner denies first.
pub fn owner_refuses_first(case: &IngressCase<'_>) -> Option<String> {
    let effects = &case.set.effects;
    let sets_fields = effects.policy.response_fields.is_some()
        || effects
            .snippet
            .as_ref()
            .is_some_and(|snippet| !snippet.headers.response.is_empty());

    case.find(|&IngressRoute { host, route, .. }| {
        let redirects = matches!(route.action, RouteAction::Redirect(_))
            || route
                .rewrite
                .as_ref()
                .is_some_and(|rewrite| rewrite.redirect.is_some());
        let denies = host.is_restricted_guest(route)
            && host
                .snippet
                .as_ref()
                .is_some_and(|snippet| !snippet.access.is_empty());
        let requires_tls = host.is_guest(route) && host.requires_tls_for(route);

        let may_respond = route.policy.cors.is_some() || route.policy.snippet.is_some();
        (denies && (redirects || sets_fields)) || ((denies || requires_tls) && may_respond)
    })
}

pub fn rate_rules_add_up(case: &IngressCase<'_>) -> Option<String> {
    let of_settings = [
        case.settings.server_snippet.snippet(),
        case.settings.location_snippet.snippet(),
    ];
    let [server, location] =
        of_settings.map(|snippet| snippet.is_some_and(|snippet| !snippet.rates.rules.is_empty()));
    case.url_if(
        server && case.mentions(&["limit_req "])
            || (server || location) && case.mentions(&["limit_req_dry_run on"]),
    )
}

pub fn rate_without_buffering(case: &IngressCase<'_>) -> Option<String> {
    case.find(|served| {
        served.route.policy.download_rate.is_some() && !served.route.policy.buffers_response
    })
}

pub fn global_rate_limit(case: &IngressCase<'_>) -> Option<String> {
    case.find(|served| {
        served
            .route
            .policy
            .limits
            .as_ref()
            .is_some_and(|limits| limits.global.is_some())
    })
}

pub fn own_annotations(case: &IngressCase<'_>) -> Option<String> {
    let only_here = ["backend-mtls", "proxy-protocol"]
        .into_iter()
        .any(|name| case.annotation(name).is_some());
    case.url_if(only_here || !case.set.own_annotations.is_empty())
}
