//! The snippet of a host: that of the settings, then those of its route sets.

use std::sync::Arc;

use portcullis_settings::Settings;
use portcullis_snapshot::routing::closure::Cause;
use portcullis_snapshot::routing::hosts::RoutePolicy;
use portcullis_snippets::Snippet;
use portcullis_snippets::script::{RewriteFlag, Statement};
use portcullis_store::routes::RouteSet;

use crate::derived::Derived;

/// All of `sets` apply, the oldest first, so that no set can remove the restrictions of another.
/// Equal snippets run once.
pub(crate) fn of_host(
    settings: &Settings,
    sets: &[&Arc<RouteSet>],
    derived: &Derived,
) -> Option<Arc<Snippet>> {
    let mut own = Vec::new();
    for snippet in sets.iter().filter_map(|set| of_set(settings, set)) {
        if !own.iter().any(|known| derived.equal(known, snippet)) {
            own.push(snippet.clone());
        }
    }

    let setting = settings.server_snippet.snippet();
    derived.joined(setting.iter().cloned().chain(own), |all| {
        if let Some(setting) = &setting {
            all.defer(setting, &settings.deferring_variables());
        }
    })
}

/// The `server-snippet` of a set, if the settings allow it.
pub(crate) fn of_set<'a>(settings: &Settings, set: &'a RouteSet) -> Option<&'a Arc<Snippet>> {
    if !settings.allow_snippet_annotations {
        return None;
    }
    set.host_effects.snippet.as_ref()
}

/// The annotation of a set that is invalid and may restrict access to other paths of its hosts.
pub(crate) fn refusal(settings: &Settings, set: &RouteSet) -> Option<Cause> {
    set.host_effects
        .refusal
        .filter(|cause| settings.allow_snippet_annotations || *cause == Cause::Object)
}

/// Whether the snippet of a server has the same effect as part of a route. It has not if it takes
/// part in the selection of the route, or could skip the statements of the route.
pub(crate) fn fits_routes(snippet: &Snippet) -> bool {
    fn fits(statement: &Statement) -> bool {
        match statement {
            Statement::Set(..) | Statement::SetQuery(_) | Statement::Return(_) => true,
            Statement::If(_, branch) => branch.statements.iter().all(fits),
            Statement::Rewrite(rewrite) => matches!(rewrite.then, RewriteFlag::Redirect(_)),
            Statement::SetBackend(_) | Statement::Break => false,
        }
    }
    snippet.locations.is_empty() && snippet.statements.iter().all(fits)
}

/// Limits the `server-snippet` of a guest to one of its routes, by running it before the route's
/// own snippet.
///
/// `server` must pass [`fits_routes`]. `host` is the snippet that applies to the whole host.
pub(crate) fn prepend(policy: &mut RoutePolicy, server: &Snippet, host: Option<&Snippet>) {
    let mut headers = server.headers.clone();
    if let Some(own) = &policy.headers {
        headers.extend(own);
    }
    policy.headers = (!headers.is_empty()).then(|| headers.into());
    // A passive snippet only sets header fields, which the policy has now.
    if server.is_passive() {
        return;
    }

    let mut all = server.clone();
    // The access rules of a route replace those of servers.
    if policy
        .snippet
        .as_ref()
        .is_some_and(|own| !own.access.is_empty())
    {
        all.access = Default::default();
    } else if let Some(host) = host
        && !server.access.is_empty()
    {
        // In one list, an `allow` of the host would end the search before a `deny` of the server.
        all.access.limit_to(&host.access);
    }

    if let Some(own) = &policy.snippet {
        all.extend(own);
    }
    policy.snippet = Some(all.into());
}

/// The setting with `allow` or `deny` rules, which cannot be enforced for connections without HTTP.
pub(crate) fn restricting_setting(settings: &Settings) -> Option<&'static str> {
    let restricts =
        |snippet: Arc<Snippet>| !snippet.access.is_empty() || !snippet.method_rules.is_empty();
    if settings.server_snippet.snippet().is_some_and(restricts) {
        Some("server-snippet")
    } else if settings.location_snippet.snippet().is_some_and(restricts) {
        Some("location-snippet")
    } else {
        None
    }
}
