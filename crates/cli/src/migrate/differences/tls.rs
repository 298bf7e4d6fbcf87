//! Conditions for the differences in TLS with clients and backends.

use portcullis_base::names::HostPattern;
use portcullis_base::names::domains::is_for_development;
use portcullis_snapshot::routing::hosts::{BackendProtocol, HttpsRedirect};
use portcullis_store::routes::RouteSet;

use super::IngressCase;
use super::hosts::{has_backend_secret, narrows_tls13};
use crate::examine::stricter;
use crate::migrate::served::IngressRoute;

pub fn certificate_over_http(case: &IngressCase<'_>) -> Option<String> {
    let is_plain = |served: &IngressRoute<'_>| {
        served.host.requires_tls_for(served.route)
            && served.route.policy.redirect != HttpsRedirect::Exempt
            && !served.redirects_to_https()
    };
    case.find(is_plain)
        .map(|url| url.replace("https://", "http://"))
}

pub fn certificate_by_route(case: &IngressCase<'_>) -> Option<String> {
    case.find(|served| served.route.policy.client_rules.is_some())
}

pub fn revocation_lists(case: &IngressCase<'_>) -> Option<String> {
    let of_backend = stricter::has_backend_crl(&case.set.effects, case.store);
    case.find(|served| of_backend || stricter::has_client_crl(served.host, served.route))
}

pub fn secret_without_namespace(case: &IngressCase<'_>) -> Option<String> {
    let mut names = ["auth-tls-secret", "proxy-ssl-secret"]
        .into_iter()
        .filter_map(|name| case.annotation(name));
    case.url_if(names.any(|name| !name.contains('/')))
}

pub fn no_hsts_for_development(case: &IngressCase<'_>) -> Option<String> {
    case.find_host(|&IngressRoute { host, .. }| {
        case.settings.hsts && host.has_tls && is_for_development(&host.pattern.to_string())
    })
}

pub fn cipher_groups(case: &IngressCase<'_>) -> Option<String> {
    let of_backend = if has_backend_tls(case.set) {
        case.annotation("proxy-ssl-ciphers")
    } else {
        None
    };
    let mut lists = case.annotation("ssl-ciphers").into_iter().chain(of_backend);
    case.url_if(lists.any(|list| !portcullis_settings::openssl::lacking_in_groups(list).is_empty()))
}

/// Finds a host on which the gateway enforces TLS restrictions that ingress-nginx ignores.
pub fn stricter_tls(case: &IngressCase<'_>) -> Option<String> {
    case.find_host(|&IngressRoute { host, .. }| {
        host.has_tls && narrows_tls13(&case.settings.ssl_ciphers)
            || case.host_is(&host.pattern, |host| host.has_stricter_tls)
    })
}

pub fn verified_without_secret(case: &IngressCase<'_>) -> Option<String> {
    let tls = case.set.effects.backend.tls.as_ref()?;
    let verifies = tls.verify == Some(true) && case.annotation("proxy-ssl-verify").is_some();
    case.url_if(has_backend_tls(case.set) && verifies && tls.secret.is_none())
}

pub fn backend_tls_of_own_paths(case: &IngressCase<'_>) -> Option<String> {
    if !has_backend_tls(case.set) || has_backend_secret(case.set) {
        return None;
    }
    case.on_host(|host| host.has_backend_secret)
}

fn has_backend_tls(set: &RouteSet) -> bool {
    !matches!(
        set.effects.backend.protocol(),
        BackendProtocol::Http1 | BackendProtocol::H2c
    )
}

pub fn rules_for_passthrough(case: &IngressCase<'_>) -> Option<String> {
    let is_affected = |served: &IngressRoute<'_>| {
        served.host.passthrough.as_ref().is_some_and(|passthrough| {
            let policy = &passthrough.route.policy;
            policy.sources.is_some()
                || policy.limits.is_some()
                || matches!(served.host.pattern, HostPattern::Wildcard(_))
        })
    };
    case.find(is_affected)
        .map(|url| url.replace("http://", "https://"))
}

/// Finds a route on which `ssl-passthrough` alone makes the gateway use TLS to the backend.
pub fn passthrough_backend_tls(case: &IngressCase<'_>) -> Option<String> {
    case.annotation("ssl-passthrough")?;
    let stated = case
        .annotation("backend-protocol")
        .unwrap_or_default()
        .trim()
        .to_ascii_uppercase();
    let is_affected = |served: &IngressRoute<'_>| {
        let policy = &served.route.policy;
        let host = served.host;
        matches!(
            policy.protocol,
            BackendProtocol::Https | BackendProtocol::Grpcs
        ) && !matches!(&*stated, "HTTPS" | "GRPCS")
            && !policy.backend_mtls
            // Only requests that are neither passed through nor redirected to HTTPS use this
            // route's backend connection.
            && (host.passthrough.is_none() || !served.redirects_to_https())
    };
    case.find(is_affected)
}
