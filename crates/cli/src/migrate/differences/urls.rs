//! The [conditions](super::conditions) of the differences in forwarded and rewritten URLs.

use portcullis_snapshot::routing::paths::PathMatch;
use portcullis_snippets::request_text::split_name;

use super::Case;

pub fn forwarded_url(case: &Case<'_>) -> Option<String> {
    let reads_url = ["scheme", "https", "best_http_host"]
        .into_iter()
        .any(|name| reads(case, name));
    let redirects = !case.set.host_effects.redirected.is_empty();
    let url = case.when(case.settings.use_forwarded_headers && (reads_url || redirects))?;
    Some(format!("{url} with X-Forwarded-Proto, -Host and -Port"))
}

pub fn map_after_rewrite(case: &Case<'_>) -> Option<String> {
    let definitions = case.settings.http_snippet.definitions()?;
    let rewrites =
        case.annotation("rewrite-target").is_some() || case.mentions(&["rewrite ", "set $args"]);
    case.when(rewrites && definitions.names.iter().any(|name| reads(case, name)))
}

pub fn prefix_equals_target(case: &Case<'_>) -> Option<String> {
    case.find(|served| {
        let rewrite = served.route.rewrite.as_ref();
        let target = rewrite.and_then(|rewrite| rewrite.target.as_ref());
        served.kind == PathMatch::Prefix
            && target.is_some_and(|target| target.as_str() == served.path())
    })
}

/// Whether an annotation contains the variable `name`.
fn reads(case: &Case<'_>, name: &str) -> bool {
    let values = case.ingress.metadata.annotations.values();
    let mut variables = values.flat_map(|value| value.split('$').skip(1));
    variables.any(|text| split_name(text).0.eq_ignore_ascii_case(name))
}
