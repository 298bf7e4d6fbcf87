//! The `server-snippet` of a guest. Only the guest's routes refer to it, so it sees no request for
//! another namespace.

use std::sync::{Arc, LazyLock};

use portcullis_base::cipher_suites;
use portcullis_snapshot::routing::hosts::RoutePolicy;
use portcullis_snippets::locations::{LocationBlock, LocationPath};
use portcullis_snippets::{Context, Origin, Snippet};
use portcullis_store::routes::RouteSet;

/// Limit for the paths of an owner that are compared with each location.
const MAX_COMPARED_PATHS: usize = 16;

/// A snippet that refuses the requests of connections with a cipher suite.
pub(super) fn refusing_suite(suite: &str) -> Option<Arc<Snippet>> {
    // Hosts share what is derived from a snippet only if that has the same address.
    static SNIPPETS: LazyLock<Vec<Option<Arc<Snippet>>>> = LazyLock::new(|| {
        let origin = Origin::Annotation {
            namespace: "",
            variables: &[],
        };
        let parse = |suite| {
            let text = format!("if ($ssl_cipher = {suite}) {{ return 503; }}");
            Snippet::parse(&text, Context::Server, origin)
                .ok()
                .map(Arc::new)
        };
        cipher_suites::all_names().map(parse).collect()
    });
    let position = cipher_suites::all_names().position(|known| known == suite)?;
    SNIPPETS.get(position)?.clone()
}

/// Whether `server` could deny requests for the sets of the `owner`, if it covered the host.
pub(super) fn concerns_owner(server: &Snippet, owner: &[&Arc<RouteSet>]) -> bool {
    if server.locations.is_empty() {
        return !server.is_passive();
    }
    if !server.statements.is_empty() || !server.access.is_empty() || !server.rates.rules.is_empty()
    {
        return true;
    }

    let mut rules = owner.iter().flat_map(|set| set.rules()).enumerate();
    rules.any(|(position, rule)| {
        position >= MAX_COMPARED_PATHS
            || server
                .locations
                .iter()
                .any(|location| may_overlap(location, &rule.path))
    })
}

fn may_overlap(location: &LocationBlock, path: &str) -> bool {
    match &location.path {
        LocationPath::Exact(own) | LocationPath::Prefix { path: own, .. } => {
            let may_be_pattern = path.contains(['\\', '+', '*', '?', '(', '|', '[', '{', '$']);
            may_be_pattern || own.starts_with(path) || path.starts_with(&**own)
        }
        LocationPath::Pattern(_) => true,
    }
}

/// Makes `server` the block around a route of its guest. The route inherits all except the
/// statements, locations and error pages, which the proxy reads from `server`. `host` is the snippet
/// of the whole host, and `setting` is `location-snippet`.
pub(super) fn enclose(
    policy: &mut RoutePolicy,
    server: &Arc<Snippet>,
    host: Option<&Snippet>,
    setting: Option<&Snippet>,
) {
    let mut headers = server.headers.clone();
    if let Some(own) = &policy.headers {
        headers.extend(own);
    }
    policy.headers = (!headers.is_empty()).then(|| headers.into());
    // A passive snippet only sets header fields, which the policy has now.
    if server.is_passive() {
        return;
    }

    let own = policy.snippet.as_ref();
    let mut all = Snippet {
        server: Some(server.clone()),
        only_inherits: own.is_none_or(|own| own.is_passive()),
        rates: server.rates.clone(),
        variables: server.variables.clone(),
        ..Snippet::default()
    };

    // The access rules of a route replace those of servers.
    if !server.access.is_empty() && own.is_none_or(|own| own.access.is_empty()) {
        all.access = server.access.clone();
        if let Some(host) = host {
            // In one list, an `allow` of the host would end the search before a `deny` of the server.
            all.access.limit_to(&host.access);
        }
    }

    if let Some(own) = own {
        // A `limit_req` of the route replaces those of its server.
        if own.rates.rules.iter().any(|rule| !rule.is_of_settings) {
            all.rates.rules.clear();
        }
        all.extend(own);

        // The guest has not written the rules of the setting, so they do not replace its own.
        let is_of_setting = setting.is_some_and(|setting| setting.access == own.access);
        if is_of_setting && !own.access.is_empty() && !server.access.is_empty() {
            all.access.limit_to(&server.access);
        }
    }
    policy.snippet = Some(all.into());
}
