//! Conditions for the differences in snippets and header rules.

use std::collections::HashSet;

use http::HeaderName;
use portcullis_compile::MAX_HEADER_FIELDS;
use portcullis_snippets::Snippet;
use portcullis_snippets::header_rules::{HeaderRules, ResponseRule};

use super::IngressCase;
use crate::migrate::served::IngressRoute;

pub fn all_server_snippets(case: &IngressCase<'_>) -> Option<String> {
    case.find(|served| served.host.snippet.is_some())?;
    case.on_host(|host| host.has_different_snippets)
}

pub fn server_header_rules(case: &IngressCase<'_>) -> Option<String> {
    let adds = |rules: &HeaderRules| rules.response.iter().any(ResponseRule::is_added);
    let effects = &case.set.effects;
    let hides = effects.login.is_some()
        || effects
            .snippet
            .as_ref()
            .is_some_and(|snippet| adds(&snippet.headers));
    case.find(|served| {
        let snippet = served.host.snippet.as_ref();
        snippet.is_some_and(|snippet| {
            !snippet.headers.request.is_empty() || hides && adds(&snippet.headers)
        })
    })
}

pub fn custom_header_variables(case: &IngressCase<'_>) -> Option<String> {
    let fields = case
        .store
        .config_map(case.set.effects.policy.response_fields.as_ref()?)?;
    // The gateway rejects a larger ConfigMap, so it replaces no variables in it.
    case.url_if(
        fields.data.len() <= MAX_HEADER_FIELDS
            && fields.data.values().any(|value| value.contains('$')),
    )
}

/// Finds a host on which lists of header fields, such as `proxy_hide_header`, are set at several
/// levels. The gateway applies all of them, and nginx only the innermost.
pub fn field_lists_add_up(case: &IngressCase<'_>) -> Option<String> {
    let hidden_by_settings: Vec<HeaderName> = case
        .settings
        .hide_headers
        .iter()
        .filter_map(|name| name.parse().ok())
        .collect();
    // In nginx an inner list replaces the outer one, which drops the names that it does not repeat.
    let drops = |outer: &[HeaderName], inner: &[HeaderName]| {
        let inner: HashSet<_> = inner.iter().collect();
        !inner.is_empty() && outer.iter().any(|name| !inner.contains(name))
    };

    // A route's own `proxy_ignore_headers` replaces the host's list in nginx, so `X-Accel-Redirect`
    // is no longer ignored there unless the route repeats it.
    let has_own_ignore_list = case
        .annotation("configuration-snippet")
        .is_some_and(|text| text.contains("proxy_ignore_headers"));
    let none = HeaderRules::default();

    // The routes of an Ingress on one host have the same rules.
    case.find_host(|served| {
        let host = served
            .host
            .snippet
            .as_ref()
            .map_or(&none, |snippet| &snippet.headers);
        let route = served.route.policy.headers.as_deref().unwrap_or(&none);

        // There are three levels: the settings, the host's `server-snippet` and the route. The list
        // from the settings competes with the innermost one that is set.
        let innermost = if route.hidden.is_empty() {
            &host.hidden
        } else {
            &route.hidden
        };

        // `hidden` comes from `proxy_hide_header`, and `passed_accel` has the `X-Accel-*` fields
        // that `proxy_pass_header` lets through to the client.
        drops(&hidden_by_settings, innermost)
            || drops(&host.hidden, &route.hidden)
            || drops(&host.passed_accel, &route.passed_accel)
            || has_own_ignore_list && host.ignores_accel_redirect && !route.ignores_accel_redirect
    })
}

pub fn fields_before_replacement(case: &IngressCase<'_>) -> Option<String> {
    let variables = [
        "upstream_http_location",
        "upstream_http_refresh",
        "upstream_http_set_cookie",
    ];
    if !case.mentions(&variables) {
        return None;
    }

    let replaces = |rules: &HeaderRules| !rules.replacements.is_empty();
    case.find(|served| {
        served.route.policy.headers.as_deref().is_some_and(replaces)
            || served
                .host
                .snippet
                .as_ref()
                .is_some_and(|snippet| replaces(&snippet.headers))
    })
}

/// Finds a route whose snippets rely on the `server-snippet` of another namespace, which owns the
/// host: they assign one of its variables, or read a capture group of its regular expressions.
pub fn variables_of_owner(case: &IngressCase<'_>) -> Option<String> {
    let snippets = ["server-snippet", "configuration-snippet", "auth-snippet"]
        .map(|name| case.annotation(name));
    let texts = snippets.into_iter().flatten();

    let lower = |name: &str| name.to_ascii_lowercase();
    let mut assigned: HashSet<_> = texts
        .clone()
        .flat_map(Snippet::variables_in)
        .map(|name| lower(&name))
        .collect();
    // Variables from the settings' snippets do not belong to the owner.
    for name in case.settings.snippet_variables().iter() {
        assigned.remove(&lower(name));
    }

    // If the Ingress has no regular expression of its own, `$1` can only refer to one of the
    // owner's capture groups.
    let mut variables = texts.flat_map(|text| text.split('$').skip(1));
    let reads_groups = variables.any(|name| name.starts_with(|first: char| first.is_ascii_digit()));
    let own_snippet = case.set.effects.snippet.as_deref();
    let lacks_groups = reads_groups && !own_snippet.is_some_and(has_patterns);

    // The snippets need nothing that the owner could provide.
    if !lacks_groups && assigned.is_empty() {
        return None;
    }

    case.find(|&IngressRoute { host, route, .. }| {
        let Some(owner_snippet) = &host.snippet else {
            return false;
        };

        // A guest is a route from a namespace other than the owner's. Only guests lose access to
        // the owner's variables.
        if !host.is_guest(route) {
            return false;
        }

        // The owner's snippet can only have supplied the groups if it has a regular expression.
        if lacks_groups && has_patterns(owner_snippet) {
            return true;
        }

        // A snippet that both the owner and the guest have runs once for both, so its variables are
        // still shared.
        let common = host
            .owner
            .as_ref()
            .and_then(|owner| owner.common_snippets.get(&route.owner.namespace));
        let is_shared = |name| {
            common
                .into_iter()
                .flatten()
                .any(|snippet| snippet.variables.contains(name))
        };
        owner_snippet
            .variables
            .iter()
            .any(|name| assigned.contains(&lower(name)) && !is_shared(name))
    })
}

fn has_patterns(snippet: &Snippet) -> bool {
    let mut has_any = false;
    snippet.visit_patterns(&mut |_| has_any = true);
    has_any
}

pub fn locations_of_snippets(case: &IngressCase<'_>) -> Option<String> {
    let mut snippets = case
        .set
        .host_effects
        .snippet
        .iter()
        .chain(&case.set.effects.snippet);
    case.url_if(
        snippets.any(|snippet| !snippet.services.is_empty() && !snippet.locations.is_empty()),
    )
}

pub fn forbidden_instead_of_close(case: &IngressCase<'_>) -> Option<String> {
    let mut snippets = ["server-snippet", "configuration-snippet"]
        .into_iter()
        .filter_map(|name| case.annotation(name));
    case.url_if(snippets.any(|text| {
        text.split("return")
            .skip(1)
            .any(|rest| rest.trim_start().starts_with("444"))
    }))
}

pub fn snippet_was_forbidden(case: &IngressCase<'_>) -> Option<String> {
    let runs =
        case.set.effects.snippet_annotation.is_some() && case.settings.allow_snippet_annotations;
    case.url_if(runs && case.controller.forbids_snippets())
}
