//! The equivalent of nginx's rewrite phase, for the snippets of the host and the route.

pub mod error_rules;
mod forwarding;
mod guest_server;
mod locations;
mod statements;

use std::sync::Arc;

use http::StatusCode;
use portcullis_snapshot::routing::hosts::{HostConfig, Route};
use portcullis_snippets::Snippet;
use portcullis_telemetry::reasons::Reason;

use self::guest_server::GuestServerOutcome;
use self::locations::check_addresses;
pub use self::locations::run_block;
pub use self::statements::BlockOutcome;
use super::guests;
use super::matching;
use super::view::RouteView;
use crate::exchange::handles::Handle;
use crate::pipeline::access::closed;
use crate::pipeline::receive::request::ClientRequest;
use crate::pipeline::refusal::Refusal;
use crate::pipeline::scripted::{Checkpoint, SnippetState};
use crate::pipeline::weighted;

/// The limit for internal redirects by `rewrite … last`.
const MAX_REWRITES: usize = 10;

/// Runs the host's snippet. `route` is the route for the requested path. Returns the route after
/// any rewrite, and the snippet's response if it has written one.
#[inline]
pub fn run_for_host<'a>(
    view: &RouteView<'a>,
    mut route: Option<&'a Arc<Route>>,
    scripted: &mut Option<Box<SnippetState>>,
) -> (Option<&'a Arc<Route>>, Option<Box<Refusal>>) {
    // For Ingresses, an unknown host gets the default backend's snippet, like nginx's default
    // server.
    let host = match (view.rules, &view.snapshot.default_backend) {
        (None, Some(default_host)) if view.is_for_ingresses() => Some(default_host),
        (host, _) => host,
    };
    let Some((host, snippet)) = host.and_then(|host| Some((host, host.snippet.as_ref()?))) else {
        return (route, None);
    };
    // No snippet may keep an ACME server from its challenge.
    if route.is_some_and(|route| route.policy.is_challenge) {
        return (route, None);
    }

    let scripted = scripted.get_or_insert_default();
    scripted.host = Some(snippet.clone());
    scripted.owner = host.owner.as_ref().map(|owner| owner.namespace.clone());
    let outcome = statements::run(view.request, None, snippet, snippet.script(), scripted);

    // Only a `rewrite` selects the route again. `path` alone is also set by `set $args`, and
    // `is_rewritten` alone can be left by a `rewrite` that redirects instead of storing a path.
    if scripted.path.is_some() && scripted.effects.is_rewritten {
        route = matching::rewritten(view, host, scripted);
    }

    // In a server block, `break` only ends the statements, so the route's own rewrite still
    // applies.
    scripted.is_final = false;
    let answer = outcome
        .and_then(|_| enter_host_location(view, host, &mut route, scripted))
        .err();
    // If the host has responded, the `respond` stage must skip the route's header rules and
    // `error_page`.
    scripted.is_answered_by_host = answer.is_some();

    // The default host lends only its snippet, not its routes.
    (view.rules.and(route), answer)
}

/// Returns the response for a path without a route. As in nginx, the `allow` and `deny` rules of
/// the server blocks precede the 404.
#[cold]
pub fn refuse_unrouted(
    request: &ClientRequest<'_>,
    scripted: Option<&SnippetState>,
) -> Box<Refusal> {
    if let Some(scripted) = scripted {
        for server in scripted.host.iter().chain(&scripted.guest_server) {
            if let Err(denial) = check_addresses(request, server) {
                return denial;
            }
        }
    }
    Refusal::no_route()
}

/// Enters the location in the host's snippet that takes precedence over `route`, if any, and
/// replaces `route` with the one that forwards for that location.
fn enter_host_location<'a>(
    view: &RouteView<'_>,
    host: &'a HostConfig,
    route: &mut Option<&'a Arc<Route>>,
    scripted: &mut SnippetState,
) -> Result<(), Box<Refusal>> {
    let Some(snippet) = host
        .snippet
        .as_ref()
        .filter(|snippet| !snippet.locations.is_empty())
    else {
        return Ok(());
    };

    for _ in 0..MAX_REWRITES {
        scripted.leave_route();

        // As in nginx, `/docs` is redirected to a location for `/docs/`, unless a rule has exactly
        // that path.
        if route.is_none_or(|route| *route.path != *scripted.path(view.request)) {
            locations::add_slash(view.request, snippet, scripted)?;
        }

        let Some(location) = host.location_for(scripted.path(view.request), *route) else {
            return Ok(());
        };

        // A `rewrite … last` starts the search again with the new path.
        if locations::enter(view.request, None, location, scripted)? == BlockOutcome::Moves {
            *route = matching::rewritten(view, host, scripted);
            continue;
        }

        *route = Some(location_route(view, host, snippet, scripted)?);
        return Ok(());
    }
    Err(rewrite_loop())
}

/// Applies `allow` and `deny` to a request that stays in a location of the host's `snippet`, and
/// returns the route that forwards it.
#[inline]
fn location_route<'a>(
    view: &RouteView<'_>,
    host: &'a HostConfig,
    snippet: &Arc<Snippet>,
    scripted: &SnippetState,
) -> Result<&'a Arc<Route>, Box<Refusal>> {
    check_addresses(view.request, scripted.innermost_rules().unwrap_or(snippet))?;

    // A location without `proxy_pass` has no backend. nginx would look for a file.
    let (Some(route), Some(_)) = (&host.location_route, scripted.proxy_pass()) else {
        return Err(Refusal::no_route());
    };
    // A subrequest stays in the namespace that received it.
    if let Some(subrequest) = &view.connection().subrequest
        && subrequest.route.owner.namespace != route.owner.namespace
    {
        return Err(Refusal::no_route());
    }
    Ok(route)
}

/// Runs the snippet of `route`, and the snippets of the routes that it sends the request to.
/// Returns the last route. `recorded` follows the request, in case a snippet responds.
///
/// `after_servers` gets the route that the server blocks have selected, before that route's own
/// snippet runs. Its response takes precedence over theirs.
#[inline]
pub fn run_for_route<'a>(
    view: &RouteView<'_>,
    host: &'a HostConfig,
    route: &'a Arc<Route>,
    scripted: &mut Option<Box<SnippetState>>,
    recorded: &mut Option<Handle<Route>>,
    after_servers: impl FnOnce(&Route, Option<&SnippetState>) -> Result<(), Box<Refusal>>,
) -> Result<Handle<Route>, Box<Refusal>> {
    if route.policy.snippet.is_none() {
        after_servers(route, scripted.as_deref())?;
        return Ok(view.handle(route));
    }

    let scripted = scripted.get_or_insert_default();
    let mut walk = RewriteWalk {
        view,
        host,
        route,
        after_host: scripted.checkpoint(),
        scripted,
        recorded,
        rewrites: 0,
    };
    let place = walk.run_servers();
    after_servers(walk.route, Some(walk.scripted))?;
    walk.finish(place?)
}

/// Runs the snippet of a rule that covers a request, as if that rule had received it. Returns the
/// route with the guards that the request must pass, and the results of the snippet.
pub fn run_for_covering(
    view: &RouteView<'_>,
    host: &HostConfig,
    rule: &Arc<Route>,
) -> Result<(Arc<Route>, Box<SnippetState>), Box<Refusal>> {
    let request = view.request;
    let mut scripted = Box::new(SnippetState {
        host: host.snippet.clone(),
        ..SnippetState::default()
    });

    // The rule's conditions may read variables from the host's snippet, unless it is a guest.
    if let Some(snippet) = host.snippet.as_ref().filter(|_| !host.is_guest(rule)) {
        statements::run(request, None, snippet, snippet.script(), &mut scripted)?;
    }
    locations::run_route(request, rule, &mut scripted)?;
    let route = forwarding::route_for(request, host, rule, &mut scripted)?;
    Ok((route, scripted))
}

/// Follows `rewrite … last` from route to route, until one keeps the request or responds.
struct RewriteWalk<'a, 'v> {
    view: &'a RouteView<'v>,
    host: &'a HostConfig,
    route: &'a Arc<Route>,
    after_host: Checkpoint,
    scripted: &'a mut SnippetState,
    recorded: &'a mut Option<Handle<Route>>,
    rewrites: usize,
}

/// Where the server blocks leave a request.
enum WalkPosition {
    /// On a route that runs no snippet for it.
    Unscripted,
    /// On a route whose own snippet is next.
    Route,
    /// In a guest's location, whose statements have run.
    Location,
}

impl<'a> RewriteWalk<'a, '_> {
    /// Runs everything that precedes the route's own snippet: the `server-snippet` of each guest
    /// that the request reaches. A guest is an Ingress outside the namespace that owns the host.
    #[inline(never)]
    fn run_servers(&mut self) -> Result<WalkPosition, Box<Refusal>> {
        let request = self.view.request;

        // A guest's `server-snippet` is stored in its route's snippet, so a route without one has
        // nothing to run.
        while self.route.policy.snippet.is_some() {
            // While a setting closes all routes, no snippet may respond.
            closed::check_settings(request.visitor().settings, self.route)?;
            // The host's owner denies this client, and the guest's statements could respond before
            // the `access` stage refuses it.
            if self.scripted.is_denied_by_host {
                return Err(Refusal::address_denied());
            }
            // The request needs a client certificate but came over plain HTTP. The caller redirects
            // or refuses it.
            if guests::lacks_certificate(self.view, self.host, self.route) {
                break;
            }

            let outcome = guest_server::run(request, self.host, self.route, self.scripted);

            // If the server block responds, the `respond` stage must apply its header rules and
            // `error_page`, not the route's.
            self.scripted.is_outside_route = outcome.is_err();
            match outcome? {
                GuestServerOutcome::Passed => return Ok(WalkPosition::Route),
                GuestServerOutcome::Rewritten => self.select_again()?,
                GuestServerOutcome::Forwarded(route) => {
                    self.move_to(route);
                    return Ok(WalkPosition::Location);
                }
                GuestServerOutcome::AnsweredBySetting(route, response) => {
                    self.move_to(route);
                    return Err(response);
                }
            }
        }
        Ok(WalkPosition::Unscripted)
    }

    /// Runs the remaining snippets, and returns the route that serves the request.
    #[inline(never)]
    fn finish(mut self, mut place: WalkPosition) -> Result<Handle<Route>, Box<Refusal>> {
        let request = self.view.request;
        while matches!(place, WalkPosition::Route)
            && locations::run_route(request, self.route, self.scripted)? == BlockOutcome::Moves
        {
            self.scripted.leave_route();
            self.select_again()?;
            place = self.run_servers()?;
        }

        if matches!(place, WalkPosition::Unscripted) {
            return Ok(self.view.handle(self.route));
        }
        let route = forwarding::route_for(request, self.host, self.route, self.scripted)?;
        Ok(self.recorded.insert(Handle::new(route)).clone())
    }

    fn move_to(&mut self, route: &'a Arc<Route>) {
        self.route = route;
        *self.recorded = Some(self.view.handle(route));
    }

    /// Moves to the route for the rewritten path.
    fn select_again(&mut self) -> Result<(), Box<Refusal>> {
        let Self { view, host, .. } = *self;
        let next = follow_rewrite(view, host, self.route, &self.after_host, self.scripted);

        // If no route follows, the `respond` stage must apply only the server blocks' header rules
        // and `error_page`.
        self.scripted.is_outside_route = next.is_err();
        let next = weighted::choose_early(next?, view.request);
        self.move_to(next);
        guests::enter(view, host, next, self.scripted);

        self.rewrites += 1;
        if self.rewrites == MAX_REWRITES {
            return Err(rewrite_loop());
        }
        Ok(())
    }
}

/// Selects the next route after the snippet of `route` has rewritten the path. An error is the
/// response for the client.
#[inline]
fn follow_rewrite<'a>(
    view: &RouteView<'_>,
    host: &'a HostConfig,
    route: &Route,
    after_host: &Checkpoint,
    scripted: &mut SnippetState,
) -> Result<&'a Arc<Route>, Box<Refusal>> {
    // The new path goes to a location in the host's snippet, or else to a rule, or else to the
    // catch-all route.
    let mut next = matching::rewritten(view, host, scripted);
    let catch_all = matching::catch_all_for(view, host, route);

    let leaves_namespace = match host.location_for(scripted.path(view.request), next) {
        // The locations in the host's snippet belong to its owner.
        Some(_) => host.is_guest(route),
        None => next
            .or(catch_all)
            .is_some_and(|next| next.owner.namespace != route.owner.namespace),
    };

    // A rewrite into another namespace must not bypass its restrictions or carry variables there.
    if leaves_namespace {
        cross_namespaces(view.request, host, route, after_host, scripted)?;
    }

    if let Err(response) = enter_host_location(view, host, &mut next, scripted) {
        // A location in the host's snippet has responded. This flag makes the `respond` stage skip
        // the header rules and `error_page` of `route`.
        scripted.is_answered_by_host = true;

        // If `route` is a guest under the owner's restrictions, this flag also keeps it from
        // responding instead, with a preflight answer or an error page from its own Service.
        scripted.is_denied_by_host = host.is_restricted_guest(route);
        return Err(response);
    }

    let Some(next) = next.or(catch_all) else {
        // No route has the new path. If the variables were reset above, the last route's header
        // rules and `error_page` would read another namespace's variables, so this flag makes the
        // `respond` stage skip them.
        scripted.is_answered_by_host = leaves_namespace;
        return Err(refuse_unrouted(view.request, Some(scripted)));
    };
    Ok(next)
}

/// Takes the request out of the namespace of `route`, or refuses it.
///
/// A host can have routes from several namespaces: its owner and guests. A rewrite into another
/// namespace must not bypass a restriction or leak variables, so the variables are reset to
/// `after_host`, the state that the host's snippet left.
#[inline]
fn cross_namespaces(
    request: &ClientRequest<'_>,
    host: &HostConfig,
    route: &Route,
    after_host: &Checkpoint,
    scripted: &mut SnippetState,
) -> Result<(), Box<Refusal>> {
    // The host's statements saw only the original path and do not run again, so a guest could
    // rewrite its way past them.
    if guests::bypasses_host_snippet(host, route) {
        return Err(Refusal::no_route());
    }
    // The next route does not have this guest's address rules, so they are checked now.
    if let Some(server) = route.guest_server() {
        check_addresses(request, server)?;
    }

    // Drop this namespace's locations, `proxy_pass` and variables, which must not steer the next
    // one.
    scripted.leave_route();
    scripted.leave_namespace(after_host.clone());

    // From here on, `$request_uri` and `auth-url` see the rewritten target. Otherwise the guest
    // could choose the path that the next namespace's guards judge.
    if host.is_guest(route) {
        scripted.handover_target.clone_from(&scripted.selected_by);
    }
    Ok(())
}

fn rewrite_loop() -> Box<Refusal> {
    Refusal::with_status(
        StatusCode::INTERNAL_SERVER_ERROR,
        Reason::Rewrite,
        "rewrite loop",
    )
}
