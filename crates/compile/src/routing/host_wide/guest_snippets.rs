//! The `server-snippet` of a guest. It becomes part of the guest's routes, so it sees no request
//! for another namespace, and can do nothing that a `configuration-snippet` cannot.

use std::mem;
use std::sync::Arc;

use portcullis_base::work;
use portcullis_settings::Settings;
use portcullis_snapshot::routing::hosts::RoutePolicy;
use portcullis_snapshot::routing::paths::canonical_path;
use portcullis_snippets::access_rules::Satisfy;
use portcullis_snippets::locations::{LocationBlock, LocationPath};
use portcullis_snippets::request_text::RequestText;
use portcullis_snippets::script::{Branch, Condition, RewriteFlag, Statement};
use portcullis_snippets::{Context, Origin, Snippet};
use portcullis_store::routes::RouteSet;

/// The variable that is set once the statements have run for a request.
const HAS_RUN: &str = "portcullis_server_snippet_has_run";

/// Limit for the paths of an owner that are compared with each location.
const MAX_COMPARED_PATHS: usize = 16;

/// What the settings require of all routes. No location of a guest skips it.
#[derive(Default)]
pub(super) struct OperatorRules {
    location_snippet: Option<Arc<Snippet>>,
    has_login: bool,
    has_address_lists: bool,
}

impl OperatorRules {
    pub fn of(settings: &Settings) -> Self {
        Self {
            location_snippet: settings.location_snippet.snippet(),
            has_login: settings.global_auth_url.is_some(),
            has_address_lists: !settings.whitelist_source_range.is_empty()
                || !settings.denylist_source_range.is_empty(),
        }
    }
}

/// What the routes of a namespace have in their own snippets.
#[derive(Clone, Copy, Default)]
pub(super) struct RouteSnippets {
    have_statements: bool,
    have_locations: bool,
}

impl RouteSnippets {
    pub fn add(&mut self, snippet: &Snippet) {
        self.have_statements |= !snippet.statements.is_empty();
        self.have_locations |= !snippet.locations.is_empty();
    }
}

/// Whether all restrictions still hold if `server`, the snippet of `guest`, joins `routes`.
pub(super) fn fits_routes(server: &Snippet, guest: &RouteSet, routes: RouteSnippets) -> bool {
    let overrides_route =
        |statement: &Statement| matches!(statement, Statement::SetBackend(_) | Statement::Break);
    if has_statement(&server.statements, overrides_route) {
        return false;
    }

    let has_rewrites = has_statement(&server.statements, is_internal_rewrite);
    let has_locations = !server.locations.is_empty();
    // The path alone does not select a route of the Gateway API.
    if guest.owner.kind.is_route() {
        return !has_rewrites && !has_locations;
    }

    let could_skip_statements =
        routes.have_statements && has_statement(&server.statements, may_stay_in_route);
    let could_hide_locations = has_locations && routes.have_locations;
    let loses_backend_tls = !server.services.is_empty() && guest.host_effects.backend_tls.is_some();
    // The new path can belong to another namespace, whose route lacks these rules.
    let could_skip_access_rules = has_rewrites && !server.access.is_empty();
    !(could_skip_statements || could_skip_access_rules || could_hide_locations || loses_backend_tls)
}

fn has_statement(statements: &[Statement], is_wanted: fn(&Statement) -> bool) -> bool {
    statements.iter().any(|statement| match statement {
        Statement::If(_, branch) => has_statement(&branch.statements, is_wanted),
        _ => is_wanted(statement),
    })
}

fn is_internal_rewrite(statement: &Statement) -> bool {
    match statement {
        Statement::Rewrite(rewrite) => !matches!(rewrite.then, RewriteFlag::Redirect(_)),
        _ => false,
    }
}

/// Whether an internal rewrite might not select the route again, so that the statements of the new
/// path would not run. One that ends the script with a fixed, different path always does.
fn may_stay_in_route(statement: &Statement) -> bool {
    let Statement::Rewrite(rewrite) = statement else {
        return false;
    };
    match rewrite.then {
        RewriteFlag::Redirect(_) => false,
        RewriteFlag::Next => true,
        RewriteFlag::Last | RewriteFlag::Break => {
            let target = rewrite.replacement.without_variables();
            let path = target.split('?').next().unwrap_or_default();
            let is_fixed = rewrite.replacement.is(&target)
                && !path.contains('%')
                && canonical_path(path).is_ok_and(|canonical| canonical == path);
            !is_fixed || work::bounded(|| rewrite.pattern.is_match(path.as_bytes())) != Some(false)
        }
    }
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

/// Limits the `server-snippet` of a guest to one of its routes, by running it before the route's
/// own snippet.
///
/// `server` must pass [`fits_routes`]. `host` is the snippet that applies to the whole host.
pub(super) fn prepend(
    policy: &mut RoutePolicy,
    server: &Snippet,
    host: Option<&Snippet>,
    operator: &OperatorRules,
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

    let mut all = server.clone();
    if has_statement(&all.statements, is_internal_rewrite) {
        all.statements = run_once(mem::take(&mut all.statements));
    }
    all.common_statements = all.statements.len();
    all.protects_route_path = policy.guards().next().is_some() && !server.locations.is_empty();

    if let Some(host) = host
        && !server.access.is_empty()
    {
        // In one list, an `allow` of the host would end the search before a `deny` of the server.
        all.access.limit_to(&host.access);
    }
    inherit_from_server(&mut all);
    skip_guards_of_route(&mut all, policy, host, operator);

    // The access rules of a route replace those of servers.
    if policy
        .snippet
        .as_ref()
        .is_some_and(|own| !own.access.is_empty())
    {
        all.access = Default::default();
    }

    if let Some(own) = &policy.snippet {
        // No location skips the operator's statements, which come first unless they are deferred.
        if let Some(setting) = &operator.location_snippet
            && own.deferred_statements == 0
        {
            all.common_statements += setting.statements.len();
        }
        all.extend(own);
    }
    policy.snippet = Some(all.into());
}

/// The statements of a server run once, although its rewrite leads to a route that has them too.
fn run_once(mut statements: Vec<Statement>) -> Vec<Statement> {
    select_route_after_rewrites(&mut statements);
    let Ok(has_run) = RequestText::parse_with_own(&format!("${HAS_RUN}"), &[HAS_RUN.into()]) else {
        return statements;
    };

    statements.insert(0, Statement::Set(HAS_RUN.into(), RequestText::literal("1")));
    let is_first_run = Condition::Equals {
        text: has_run,
        value: RequestText::literal("1"),
        is_negated: true,
    };
    let branch = Branch {
        statements: statements.into(),
        fields: Box::default(),
        input: Box::default(),
        pass: None,
    };
    vec![Statement::If(is_first_run, branch)]
}

/// In a server, the new path selects the route even after `rewrite … break`.
fn select_route_after_rewrites(statements: &mut [Statement]) {
    for statement in statements {
        match statement {
            Statement::If(_, branch) => select_route_after_rewrites(&mut branch.statements),
            Statement::Rewrite(rewrite) if rewrite.then == RewriteFlag::Break => {
                rewrite.then = RewriteFlag::Last;
            }
            _ => {}
        }
    }
}

/// Copies into the locations that can forward what they would otherwise inherit from the route.
fn inherit_from_server(server: &mut Snippet) {
    for location in &mut server.locations {
        if location.snippet.pass.is_none() && location.snippet.locations.is_empty() {
            continue;
        }

        let block = Arc::make_mut(&mut location.snippet);
        block.proxy = block.proxy.within(server.proxy);
        block.proxy.sets_host.get_or_insert(false);
        if block.access.is_empty() {
            block.access = server.access.clone();
        }
        // With the route's `satisfy: any`, a login would lift the `deny` of the location.
        block.proxy.satisfy.get_or_insert(Satisfy::All);
    }
}

/// As for an owner, a location that forwards does not have the password, `auth-url` and address
/// lists of the route. A guard stays if one of the operator or the host would go with it.
fn skip_guards_of_route(
    server: &mut Snippet,
    route: &RoutePolicy,
    host: Option<&Snippet>,
    operator: &OperatorRules,
) {
    // A location with its own address rules replaces the snippet of the route, and its limits.
    let skips_addresses = route.sources.is_some()
        && !operator.has_address_lists
        && operator
            .location_snippet
            .as_ref()
            .is_none_or(|setting| setting.is_passive())
        && server.rates.rules.is_empty();
    // The address lists of a route replace the rules of the host, which a location must have.
    let restricting_host = host.filter(|host| !host.access.is_empty());
    if restricting_host.is_some() && route.sources.is_some() && !skips_addresses {
        return;
    }

    let origin = Origin::Annotation {
        namespace: "",
        variables: &[],
    };
    let open = Snippet::parse("allow all;", Context::Route, origin).unwrap_or_default();

    for location in &mut server.locations {
        // These can get requests that nginx gives to the route, and so keeps protected.
        let may_overreach = matches!(location.path, LocationPath::Pattern(_))
            || !location.snippet.locations.is_empty();
        if location.snippet.pass.is_none() || may_overreach {
            continue;
        }

        let block = Arc::make_mut(&mut location.snippet);
        block.proxy.skips_password = true;
        block.proxy.skips_login |= !operator.has_login;
        if skips_addresses && block.access.is_empty() {
            block.access = restricting_host.unwrap_or(&open).access.clone();
            // This rule must not lift the authentication that remains.
            block.proxy.satisfy = Some(Satisfy::All);
        }
    }
}

/// Whether a location of a server takes its requests from the route with this path.
pub(super) fn precedes_route(location: &LocationBlock, path: &str, is_pattern: bool) -> bool {
    match &location.path {
        LocationPath::Prefix { is_final, .. } if is_pattern => {
            *is_final || !location.snippet.locations.is_empty()
        }
        LocationPath::Prefix { path: prefix, .. } => prefix.len() > path.len(),
        LocationPath::Exact(_) | LocationPath::Pattern(_) => true,
    }
}
