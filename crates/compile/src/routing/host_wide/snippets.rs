//! The snippet of a host: that of the settings, then those of its route sets.

use std::sync::Arc;

use portcullis_settings::Settings;
use portcullis_snapshot::routing::closure::Cause;
use portcullis_snippets::Snippet;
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
    // A forbidden snippet would restrict nothing, even if it were valid.
    let is_forbidden = |cause: &Cause| {
        !settings.allow_snippet_annotations && *cause == Cause::Annotation(super::SERVER_SNIPPET)
    };
    set.host_effects
        .refusal
        .filter(|cause| !is_forbidden(cause))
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
