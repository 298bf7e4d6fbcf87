//! Conditions for the differences in paths, hosts, redirects and rewrites.

use http::StatusCode;
use portcullis_base::names::HostPattern;
use portcullis_snapshot::routing::hosts::HttpsRedirect;
use portcullis_snapshot::routing::paths::PathMatch;
use regex_syntax::ast::Ast;
use regex_syntax::ast::parse::Parser;

use super::IngressCase;
use crate::migrate::served::{IngressRoute, url};

pub fn alternatives_from_start(case: &IngressCase<'_>) -> Option<String> {
    let has_alternatives =
        |pattern: &str| matches!(Parser::new().parse(pattern), Ok(Ast::Alternation(_)));
    case.find(|served| served.kind == PathMatch::Pattern && has_alternatives(served.path()))
}

/// Returns a URL with two leading slashes on a host that has no rule for `/`. Some backends read
/// `//a/b` as `/b`, which such a host does not publish.
pub fn leading_slashes(case: &IngressCase<'_>) -> Option<String> {
    let mut hosts = case
        .routes
        .chunk_by(|a, b| a.host.pattern == b.host.pattern);
    hosts.find_map(|routes| {
        let served = routes
            .iter()
            .find(|served| served.kind != PathMatch::Pattern && served.route.rewrite.is_none())?;
        for (_, _, route) in served.host.routes.entries() {
            if matches!(&*route.path, "" | "/") {
                return None;
            }
        }
        let path = format!("/{}", served.path());
        Some(url(&served.host.pattern, served.host.has_tls, &path))
    })
}

pub fn pattern_of_escapes(case: &IngressCase<'_>) -> Option<String> {
    let has_escape = |pattern: &str| {
        pattern.contains([' ', '%']) || pattern.contains("\\s") || !pattern.is_ascii()
    };
    case.find(|served| served.kind == PathMatch::Pattern && has_escape(served.path()))
}

pub fn prefix_without_rewrite(case: &IngressCase<'_>) -> Option<String> {
    case.find(|served| {
        let rewrite = served.route.rewrite.as_ref();
        rewrite.is_some_and(|rewrite| rewrite.prefix.is_some() && rewrite.target.is_none())
    })
}

pub fn prefix_equals_target(case: &IngressCase<'_>) -> Option<String> {
    case.find(|served| {
        let rewrite = served.route.rewrite.as_ref();
        let target = rewrite.and_then(|rewrite| rewrite.target.as_ref());
        served.kind == PathMatch::Prefix
            && target.is_some_and(|target| target.as_str() == served.path())
    })
}

pub fn map_after_rewrite(case: &IngressCase<'_>) -> Option<String> {
    let definitions = case.settings.http_snippet.definitions()?;
    let rewrites =
        case.annotation("rewrite-target").is_some() || case.mentions(&["rewrite ", "set $args"]);
    case.url_if(rewrites && definitions.names.iter().any(|name| case.reads(name)))
}

pub fn forwarded_url(case: &IngressCase<'_>) -> Option<String> {
    let reads_url = ["scheme", "https", "best_http_host"]
        .into_iter()
        .any(|name| case.reads(name));
    let redirects = !case.set.host_effects.redirected.is_empty();
    let url = case.url_if(case.settings.use_forwarded_headers && (reads_url || redirects))?;
    Some(format!("{url} with X-Forwarded-Proto, -Host and -Port"))
}

pub fn scheme_of_balancer(case: &IngressCase<'_>) -> Option<String> {
    let effects = &case.set.effects;
    let has_cookie = effects
        .affinity
        .as_ref()
        .is_some_and(|affinity| affinity.cookie.secure.is_none());
    let has_url = case.set.host_effects.app_root.is_some() || effects.login.is_some();
    let url = case.url_if(case.settings.use_forwarded_headers && (has_cookie || has_url))?;
    Some(format!("{url} with X-Forwarded-Proto: https"))
}

pub fn https_before_app_root(case: &IngressCase<'_>) -> Option<String> {
    case.set.host_effects.app_root.as_ref()?;
    case.find(|served| served.path() == "/" && served.redirects_to_https())
        .map(|url| url.replace("https://", "http://"))
}

pub fn temporal_redirect_code(case: &IngressCase<'_>) -> Option<String> {
    let status = case.set.effects.redirect.as_ref()?.status;
    case.url_if(
        case.annotation("temporal-redirect").is_some() && status == StatusCode::PERMANENT_REDIRECT,
    )
}

pub fn www_beside_rules(case: &IngressCase<'_>) -> Option<String> {
    let redirected = &case.set.host_effects.redirected;
    let has_rules = |host: &HostPattern| case.host_is(host, |host| host.has_rules);
    case.find(|served| redirected.contains(&served.host.pattern) && has_rules(&served.host.pattern))
}

pub fn no_redirect_by_wildcard(case: &IngressCase<'_>) -> Option<String> {
    case.find(|served| {
        served.route.policy.redirect == HttpsRedirect::IfTls && !served.host.has_tls
    })?;
    let has_certificate = |host: &HostPattern| case.host_is(host, |host| host.has_certificate);
    case.find_host(|&IngressRoute { host, .. }| {
        !host.has_tls
            && host
                .pattern
                .wildcard()
                .is_some_and(|wildcard| has_certificate(&wildcard))
    })
}

pub fn alias_of_one_label(case: &IngressCase<'_>) -> Option<String> {
    let alias = case
        .set
        .host_effects
        .aliases
        .iter()
        .find(|alias| matches!(alias, HostPattern::Wildcard(_)))?;
    Some(format!("http://{}/", alias.to_string().replace('*', "a.b")))
}
