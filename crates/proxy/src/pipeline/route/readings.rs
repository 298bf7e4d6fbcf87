//! Applies the guards of the paths that a backend could mistake the requested one for, or refuses
//! the request where that is not possible (`docs/adr/0067-guards-and-readings.md`).
//!
//! A *reading* is a path as some backend understands it, such as `/admin` for `/admin;x`. A
//! *variant* differs in case or in the final slash, and only counts if [`variants`] finds a guard.
//!
//! The method, the fields and the query have readings too. They can select other [`rules`], or
//! other branches of a snippet (`docs/adr/0067-guards-and-readings.md`).

mod combined;
mod free_paths;
pub mod own_paths;
pub(super) mod rules;

use std::mem::take;
use std::ptr;
use std::sync::Arc;

use http::Uri;
use http::header::LOCATION;
use portcullis_base::names::object::ObjectName;
use portcullis_snapshot::Snapshot;
use portcullis_snapshot::routing::hosts::guards::Guard;
use portcullis_snapshot::routing::hosts::{HostConfig, Route};
use portcullis_snapshot::routing::paths::canonical_path;
use portcullis_snapshot::routing::paths::readings::may_have_readings;
use portcullis_snippets::variables::choices::Choices;
use portcullis_telemetry::reasons::Reason;

use self::combined::{Conflict, RoutedReading, combine};
use super::covering::{self, other_readings};
use super::matched::OtherReadings;
use super::view::RouteView;
use super::{guests, matching, snippets, variants};
use crate::exchange::handles::Handle;
use crate::pipeline::access::addresses::{self, AddressRequirement};
use crate::pipeline::receive::request::ClientRequest;
use crate::pipeline::refusal::Refusal;
use crate::pipeline::scripted::SnippetState;

/// Checks the other readings of the client's path, and of the rewritten path if that selected
/// `route`. Replaces `route` if another reading's route must authenticate the client.
#[inline]
pub fn check(
    view: &RouteView<'_>,
    host: &HostConfig,
    route: &mut Handle<Route>,
    scripted: Option<&SnippetState>,
) -> Result<Option<Box<OtherReadings>>, Box<Refusal>> {
    let depends_on_snippet = scripted
        .is_some_and(|scripted| scripted.selected_by.is_some() || !scripted.choices.is_empty());
    // `was_sent_canonical` is false too if the request is routed by a variant.
    let is_plain = view.request.was_sent_canonical() && !may_have_readings(view.request.path());
    if !view.needs_readings && !depends_on_snippet && is_plain {
        return Ok(None);
    }
    check_all(view, host, route, scripted)
}

/// Combines the guards (access restrictions) of the other ways that a backend could read the
/// request, its readings, with the guards of `route`. For a path that a snippet has rewritten, no
/// guard can run in place of the route's own. Guards are then only compared, and a stricter one
/// refuses the request.
#[inline(never)]
fn check_all(
    view: &RouteView<'_>,
    host: &HostConfig,
    route: &mut Handle<Route>,
    scripted: Option<&SnippetState>,
) -> Result<Option<Box<OtherReadings>>, Box<Refusal>> {
    let RouteView {
        request, snapshot, ..
    } = *view;
    let with_choices = scripted.filter(|scripted| !scripted.choices.is_empty());

    // Readings matter only if a backend gets the request, and a guard or a snippet condition could
    // be bypassed.
    if !route.action.forwards() || (with_choices.is_none() && !has_guards(request, snapshot)) {
        return Ok(None);
    }

    // A snippet can derive a route for this request. Guards are compared with the route in the
    // snapshot.
    let rule = scripted
        .and_then(|scripted| scripted.base.as_deref())
        .unwrap_or(route);
    let served = ServedRequest {
        request,
        snapshot,
        host,
        rule,
        forwarding: Some(route),
        scripted,
    };

    // `choices` lists the values that a snippet condition has read and that a backend could decode
    // differently. The request is refused if the snippets would stop it with another decoding.
    if with_choices.is_some_and(|scripted| served.hides_branch(scripted)) {
        return Err(hidden_value());
    }

    // `selected_by` is set if a rewrite has selected the route. The backend gets that target, so
    // its readings count too.
    if let Some(target) = scripted.and_then(|scripted| scripted.selected_by.as_deref())
        && served.rewrite_hides_path(target)?
    {
        return Err(hidden_path());
    }

    // If the request is routed by a variant, the path as it was sent is one more reading.
    let sent = request.sent_path();
    let mut others = other_readings(sent)?;
    others.extend(served.guarded_variants(sent, &others));
    if sent != request.path() {
        others.push(sent.to_owned());
    }

    // A covering rule judges the path as it was sent, so it cannot run for another reading.
    if others
        .iter()
        .any(|path| served.other_covering(path).is_some())
    {
        return Err(hidden_path());
    }

    // Collect the routes for the other readings of the path, then for the other readings of the
    // method, fields and query.
    let mut readings = served.route_all(&others)?;
    let path_readings = readings.len();
    for path in others.iter().map(String::as_str).chain([request.path()]) {
        served.add_other_rules(path, &mut readings)?;
    }
    if readings.is_empty() {
        return Ok(None);
    }

    // `path` is set by any change to the target, even one that kept the route. After that, or if
    // the client's own path does not select the route, the route alone does not show all guards
    // that the request has passed. It is then not direct, and `combine` cannot move its guards to
    // another route.
    let is_rewritten = scripted.is_some_and(|scripted| scripted.path.is_some());
    let own = RoutedReading {
        path: request.path(),
        route: Arc::clone(route),
        requirement: addresses::requirement(request, route, scripted),
        is_direct: !is_rewritten && served.selects_directly(request.path(), route),
    };
    match combine(&own, &readings) {
        Ok((serving, due)) => {
            *route = Handle::new(serving);
            Ok(Some(Box::new(due)))
        }
        Err(Conflict::AddressDenied(other)) => Err(Refusal::address_denied().by_route(&other)),
        // The error message depends on whether more than the path is ambiguous.
        Err(Conflict::Ambiguous) if readings.len() > path_readings => Err(hidden_value()),
        Err(Conflict::Ambiguous) => Err(hidden_path()),
    }
}

/// Checks the rewritten `path` with which `route` forwards to `service`. `written` returns that
/// path without the parts from the request: a rewrite's author may target a protected path, but the
/// client must not steer it there.
pub fn check_rewritten(
    request: &ClientRequest<'_>,
    snapshot: &Snapshot,
    route: &Route,
    service: &ObjectName,
    path: &str,
    written: impl FnOnce() -> Option<String>,
) -> Result<(), Box<Refusal>> {
    if !has_guards(request, snapshot) {
        return Ok(());
    }

    // `written` returns `None` if only the query changes. If it equals `path`, no part comes from
    // the request. In both cases, the client cannot steer the path.
    let Some(written) = written().filter(|written| written != path) else {
        return Ok(());
    };
    let (view, _) = matching::find(request, snapshot);

    // A request without a configured host has no other paths with guards.
    let Some(host) = view.rules else {
        return Ok(());
    };

    let served = ServedRequest {
        request,
        snapshot,
        host,
        rule: route,
        forwarding: None,
        scripted: None,
    };

    let path =
        canonical_path(path).map_err(|error| ambiguous(format!("after a rewrite, {error}")))?;
    // The backend could read the rewritten path in several ways too.
    let mut candidates = other_readings(&path)?;
    candidates.extend(served.guarded_variants(&path, &candidates));
    candidates.push(path.into_owned());

    // The backend is `service` in any case, so only the guards in front of that Service can be
    // bypassed.
    let is_covered = |path: &String| {
        served.other_covering(path).is_some_and(|rule| {
            let reached = SimulatedRouting::Routed(host, rule.clone(), AddressRequirement::Nothing);
            served.is_better_protected(&reached, &written)
        })
    };
    let is_reached = |path: &String| {
        served.belongs_to(path, service)
            && (served.is_better_protected(&served.simulate(path), &written) || is_covered(path))
    };
    if candidates.iter().any(is_reached) {
        return Err(ambiguous(
            "the path is rewritten to one with access rules: request that path",
        ));
    }

    // Rules that match on the method, fields or query can guard these paths as well.
    for path in &candidates {
        for (host, rule) in served.hidden_rules(path) {
            if rule.is_in_front_of(service)
                && served.is_better_protected(&served.run_rule(host, rule, path), &written)
            {
                return Err(hidden_value());
            }
        }
    }
    Ok(())
}

/// Whether the client would get the host's `/` without credentials. The host's client certificate
/// rule is not considered.
pub fn is_root_open(
    request: &ClientRequest<'_>,
    snapshot: &Snapshot,
    host: &HostConfig,
    route: &Route,
) -> bool {
    let served = ServedRequest {
        request,
        snapshot,
        host,
        rule: route,
        forwarding: None,
        scripted: None,
    };
    let root = served.simulate("/");

    let is_guarded = root
        .guards()
        .any(|guard| matches!(guard, Guard::Filter(_) | Guard::ClientCertificate(_)));
    matches!(
        root,
        SimulatedRouting::Routed(.., AddressRequirement::Nothing)
    ) && !root.is_blocked()
        && !is_guarded
}

pub fn has_guards(request: &ClientRequest<'_>, snapshot: &Snapshot) -> bool {
    let mut hosts = snapshot.hosts_for(request.visitor().connection.site, request.host());
    hosts.any(|host| host.guard_index.has_guards)
}

fn hidden_path() -> Box<Refusal> {
    ambiguous("an escape such as %2F, a ';' or the case hides a path with access rules")
}

fn hidden_value() -> Box<Refusal> {
    Refusal::bad_request(
        "a backend could read this request as one with access rules: send each parameter, cookie \
         and header field once, in its plain spelling, and GET in place of HEAD",
    )
}

fn ambiguous(message: impl Into<String>) -> Box<Refusal> {
    Refusal::new(Reason::AmbiguousPath, message.into())
}

/// A request with the host and the rule that serve it.
struct ServedRequest<'a> {
    request: &'a ClientRequest<'a>,
    snapshot: &'a Snapshot,
    host: &'a HostConfig,
    rule: &'a Route,
    /// The route that a snippet has derived from `rule`, with the backend that it has chosen.
    forwarding: Option<&'a Route>,
    /// The results of the request's snippets, while its own readings are checked.
    scripted: Option<&'a SnippetState>,
}

/// The result of simulating the `route` stage for a path.
enum SimulatedRouting<'a> {
    Unrouted,
    /// No rule has the path, but the `location-snippet` setting guards it.
    GuardedBySetting,
    /// A snippet responds. If it redirects within the host, this is the path that it redirects to.
    Answered(Option<String>),
    Routed(&'a HostConfig, Arc<Route>, AddressRequirement),
}

impl<'a> ServedRequest<'a> {
    fn find(&self, path: &str) -> (Option<&'a Arc<HostConfig>>, Option<&'a Arc<Route>>) {
        let (view, route) = matching::find_path(self.request, self.snapshot, path);
        (view.rules, route)
    }

    /// Returns the rule that covers `path`, unless it also covers the request's own path.
    fn other_covering(&self, path: &str) -> Option<&'a Arc<Route>> {
        let route = self.forwarding.unwrap_or(self.rule);
        let rule_for =
            |path| covering::rule_for(self.request, self.snapshot, self.host, route, path);
        let rule = rule_for(path)?;
        let is_applied = rule_for(self.request.path()).is_some_and(|own| Arc::ptr_eq(own, rule));
        (!is_applied).then_some(rule)
    }

    /// Finds the routes for `paths`. Fails if a snippet or another host's guard stops one.
    fn route_all<'p>(&self, paths: &'p [String]) -> Result<Vec<RoutedReading<'p>>, Box<Refusal>> {
        let mut readings = Vec::new();
        for path in paths {
            match self.simulate(path) {
                // A reading without a route has no guards to add.
                SimulatedRouting::Unrouted => {}
                SimulatedRouting::Routed(host, route, requirement) if !self.misses_host(host) => {
                    readings.push(RoutedReading {
                        path,
                        is_direct: self.selects_directly(path, &route),
                        route,
                        requirement,
                    });
                }
                SimulatedRouting::Routed(..)
                | SimulatedRouting::Answered(_)
                | SimulatedRouting::GuardedBySetting => {
                    return Err(hidden_path());
                }
            }
        }
        Ok(readings)
    }

    /// Adds the rules for `path` that other readings of the method, fields or query select.
    fn add_other_rules<'p>(
        &self,
        path: &'p str,
        readings: &mut Vec<RoutedReading<'p>>,
    ) -> Result<(), Box<Refusal>> {
        for (host, rule) in rules::for_other_readings(self.request, self.snapshot, path) {
            match self.run_rule(host, rule, path) {
                SimulatedRouting::Unrouted => {}
                SimulatedRouting::Routed(host, route, requirement) if !self.misses_host(host) => {
                    readings.push(RoutedReading {
                        path,
                        is_direct: self.request.sender().has_chosen_url()
                            && ptr::eq(host, self.host)
                            && Arc::ptr_eq(rule, &route),
                        route,
                        requirement,
                    });
                }
                // These guards cannot be applied from another route, so the request is refused.
                SimulatedRouting::Routed(..)
                | SimulatedRouting::Answered(_)
                | SimulatedRouting::GuardedBySetting => {
                    return Err(hidden_value());
                }
            }
        }
        Ok(())
    }

    /// Returns the rules for other readings that have a guard which the serving rule lacks.
    fn hidden_rules(
        &self,
        path: &str,
    ) -> impl Iterator<Item = (&'a Arc<HostConfig>, &'a Arc<Route>)> {
        let others = rules::for_other_readings(self.request, self.snapshot, path).into_iter();
        others.filter(|(_, rule)| rule.guard_missing_from(self.rule).is_some())
    }

    /// Whether a backend could read the `target` of a snippet's rewrite as a better guarded path.
    /// Fails if the target is invalid, or another reading of the method, fields or query selects a
    /// better guarded rule for it.
    ///
    /// The host's snippet must not run again for a path that it may have written, so these readings
    /// are only matched, not routed.
    fn rewrite_hides_path(&self, target: &str) -> Result<bool, Box<Refusal>> {
        let path = target.split('?').next().unwrap_or(target);
        let others = other_readings(path)?;
        let is_hidden = others
            .iter()
            .any(|reading| self.is_elsewhere(reading, path))
            || !self.guarded_variants(path, &others).is_empty();

        let mut paths = others.iter().map(String::as_str).chain([path]);
        if paths
            .clone()
            .any(|path| self.hidden_rules(path).next().is_some())
        {
            return Err(hidden_value());
        }
        Ok(is_hidden || paths.any(|path| self.other_covering(path).is_some()))
    }

    /// Whether the snippets that have let the request pass would stop another reading of it.
    fn hides_branch(&self, scripted: &SnippetState) -> bool {
        let (mut view, mut route) = matching::find(self.request, self.snapshot);
        if route.is_none()
            && (view.rules.is_none() || scripted.locations.is_empty())
            && let Some((host, default)) = matching::unmatched(&view)
        {
            view.rules = Some(host);
            route = Some(default);
        }
        let rehearsal = self.run_branches(&view, route, self.request.path());
        matches!(rehearsal, SimulatedRouting::Answered(_))
    }

    /// Whether a client reaches `route` by `path`, on the serving host and without a snippet.
    fn selects_directly(&self, path: &str, route: &Arc<Route>) -> bool {
        let (Some(host), Some(matching)) = self.find(path) else {
            return false;
        };
        self.request.sender().has_chosen_url()
            && ptr::eq(&**host, self.host)
            && Arc::ptr_eq(matching, route)
    }

    /// Routes the request as if the client had sent `path`. Snippets run too, because they can
    /// guard a path.
    fn simulate(&self, path: &str) -> SimulatedRouting<'a> {
        let rehearsal = self.run_snippets(path);
        let SimulatedRouting::Answered(Some(location)) = &rehearsal else {
            return rehearsal;
        };

        // A redirect from `/`, or one that only adds or removes the final slash, is not a guard.
        let toggled = match path.strip_suffix('/') {
            Some(without_slash) => without_slash.to_owned(),
            None => format!("{path}/"),
        };
        match self.find(path) {
            (Some(host), Some(route)) if path == "/" => SimulatedRouting::Routed(
                host,
                route.clone(),
                addresses::requirement(self.request, route, None),
            ),
            _ if *location == toggled => self.run_snippets(&toggled),
            _ => rehearsal,
        }
    }

    /// Matches `path`, and runs the snippets of its host and route as the `route` stage would. They
    /// get their own state, so that neither the request nor its log record changes.
    fn run_snippets(&self, path: &str) -> SimulatedRouting<'a> {
        let (view, route) = matching::find_path(self.request, self.snapshot, path);
        self.run_branches(&view, route, path)
    }

    /// Works like [`Self::run_snippets`], as if the conditions of `rule` held.
    fn run_rule(
        &self,
        host: &'a Arc<HostConfig>,
        rule: &'a Arc<Route>,
        path: &str,
    ) -> SimulatedRouting<'a> {
        let (mut view, _) = matching::find_path(self.request, self.snapshot, path);
        view.rules = Some(host);
        self.run_branches(&view, Some(rule), path)
    }

    /// Runs the snippets for each way that a backend could read their variables. If one run meets a
    /// guard (an access restriction) that nginx's reading does not, the request counts as answered,
    /// which means that it cannot reach the backend.
    fn run_branches(
        &self,
        view: &RouteView<'a>,
        route: Option<&'a Arc<Route>>,
        path: &str,
    ) -> SimulatedRouting<'a> {
        // The catch-all route of an unrelated namespace that shares the host must not affect this
        // request.
        let route = route.filter(|route| !self.is_foreign_catch_all(route));
        let expected = route.or_else(|| self.catch_all(view));
        let has_snippet = view.rules.is_some_and(|host| host.snippet.is_some())
            || view.settings().location_snippet.snippet().is_some()
            || expected.is_some_and(|route| route.policy.snippet.is_some());
        let run = |choices: &mut Choices| {
            let mut scripted =
                has_snippet.then(|| SnippetState::for_reading(self.request, path, take(choices)));
            let outcome = self.run_once(view, route, &mut scripted);
            if let Some(scripted) = scripted {
                *choices = scripted.choices;
            }
            outcome
        };

        let mut choices = Choices::default();

        // The first run uses nginx's reading, and records which variables have others.
        let first = match run(&mut choices) {
            Ok(first) => first,
            Err(answer) => return self.answered(*answer),
        };
        while choices.advance() {
            let is_stopped = match run(&mut choices) {
                Ok(other) => other.is_stricter_than(&first),
                // A decoded value need not be valid in a rewrite target. That error is not a guard.
                Err(answer) if answer.reason == Reason::BadRequest => false,
                // A redirect is not a guard either: most choose a language or a host, and would
                // refuse their own target.
                Err(answer) if answer.status().is_redirection() => false,
                // This run treats HEAD as GET. A page that only GET receives is no guard, but an
                // error is.
                Err(answer) if choices.changes_method() => answer.status().as_u16() >= 400,
                Err(_) => true,
            };
            if is_stopped {
                return SimulatedRouting::Answered(None);
            }
        }
        first
    }

    /// Runs the snippets of the host and of `route` for one reading. If one of them responds, that
    /// response is the error.
    fn run_once(
        &self,
        view: &RouteView<'a>,
        route: Option<&'a Arc<Route>>,
        scripted: &mut Option<Box<SnippetState>>,
    ) -> Result<SimulatedRouting<'a>, Box<Refusal>> {
        // Without a configured host, only the `location-snippet` setting can guard the path.
        let Some(host) = view.rules else {
            return Ok(self.run_setting(view, scripted.as_deref_mut()));
        };
        let route = match snippets::run_for_host(view, route, scripted) {
            (_, Some(answer)) => return Err(answer),
            // Without a rule of its own, the path goes to the catch-all route, or else only
            // `location-snippet` can guard it. The catch-all route of an unrelated namespace that
            // shares the host counts as no rule, because it must not affect this request.
            (Some(route), None) if !self.is_foreign_catch_all(route) => route,
            _ => match self.catch_all(view) {
                Some(route) => route,
                None => return Ok(self.run_setting(view, scripted.as_deref_mut())),
            },
        };

        if let Some(scripted) = scripted {
            guests::enter(view, host, route, scripted);
        }
        let mut unlogged_route = None;
        let route =
            snippets::run_for_route(view, host, route, scripted, &mut unlogged_route, |_, _| {
                Ok(())
            })?;
        let requirement = addresses::requirement(view.request, &route, scripted.as_deref());
        Ok(SimulatedRouting::Routed(
            host,
            Arc::clone(&route),
            requirement,
        ))
    }

    fn answered(&self, answer: Refusal) -> SimulatedRouting<'a> {
        let location = answer.into_response().headers_mut().take(LOCATION);
        let location = location.and_then(|location| Uri::try_from(location.as_bytes()).ok());
        let own = location.filter(|url| url.host() == self.request.origin().0.as_deref());
        SimulatedRouting::Answered(own.map(|url| url.path().to_owned()))
    }

    /// Whether `other` has a guard that the serving host lacks. On a listener, a request can fall
    /// through to a wider host.
    fn misses_host(&self, other: &HostConfig) -> bool {
        let is_passed = |guard| {
            let mut host_guards = self.host.guards_before(self.rule);
            host_guards.any(|own| own == guard)
                || matches!(guard, Guard::ClientCertificate(_)) && self.rule.has_guard(guard)
        };
        !ptr::eq(other, self.host) && !other.guards().all(is_passed)
    }

    /// Whether `reading` selects a different location than `path` does, or a rule with other
    /// guards.
    fn is_elsewhere(&self, reading: &str, path: &str) -> bool {
        let location = |path: &str, route: Option<&Arc<Route>>| {
            let guest_location = || {
                let route = route.or(self.host.location_route_beside(self.rule))?;
                self.host.guest_location_for(path, route)
            };
            self.host
                .location_for(path, route)
                .or_else(guest_location)
                .map(ptr::from_ref)
        };
        let route_for = |path: &str| {
            let route = self.host.route_for(path, self.request.head());
            route.filter(|route| !self.is_foreign_catch_all(route))
        };

        let route = route_for(reading);
        match location(reading, route) {
            None => route.is_some_and(|route| route.guard_missing_from(self.rule).is_some()),
            other => other != location(path, route_for(path)),
        }
    }

    /// Returns the variants of `path` and of its `readings` that have a guard which the serving rule
    /// lacks.
    fn guarded_variants(&self, path: &str, readings: &[String]) -> Vec<String> {
        let all = [path]
            .into_iter()
            .chain(readings.iter().map(String::as_str));
        all.flat_map(|path| variants::guarded(self.request, self.snapshot, path, self.rule))
            .collect()
    }

    /// Whether any rule that matches `path` names `service`. The winning rule may only be there to
    /// block the path, with a dummy backend.
    fn belongs_to(&self, path: &str, service: &ObjectName) -> bool {
        let (Some(host), Some(_)) = self.find(path) else {
            return false;
        };
        host.all_routes_for(path, self.request.head().into())
            .iter()
            .any(|rule| rule.is_in_front_of(service))
    }

    /// Whether `reached` is protected in a way that neither the request nor the path `written` is.
    fn is_better_protected(&self, reached: &SimulatedRouting<'a>, written: &str) -> bool {
        let unpassed = || {
            reached
                .guards()
                .filter(|guard| guard.requires_identity() && !self.rule.has_guard(*guard))
        };
        if !reached.is_blocked() && unpassed().next().is_none() {
            return false;
        }

        // The path without the client's parts shows where the rewrite's author meant it to go.
        let written = written.split('?').next().unwrap_or(written);
        let written = format!("/{}", written.trim_start_matches('/'));
        let intended = self.simulate(&canonical_path(&written).unwrap_or("/".into()));

        // A rule that requires its own credentials is another way into the whole Service, so its
        // rewrites may go anywhere.
        let intends_other_rule = !intended.selects(self.rule);
        let intended_guards = intended.guards().filter(|_| intends_other_rule);
        if self
            .rule
            .has_own_credentials(reached.guards().chain(intended_guards))
        {
            return false;
        }

        if reached.is_blocked() && !intended.is_blocked() {
            return true;
        }
        unpassed().any(|guard| intended.guards().all(|other| other != guard))
    }
}

impl SimulatedRouting<'_> {
    fn is_stricter_than(&self, first: &Self) -> bool {
        match (self, first) {
            (Self::Routed(_, route, _), _) if rules::redirects(route) => false,
            (Self::Routed(_, route, requirement), Self::Routed(_, own, own_requirement)) => {
                requirement > own_requirement || route.guard_missing_from(own).is_some()
            }
            (Self::GuardedBySetting, Self::Unrouted) => true,
            (_, first) => matches!(first, Self::Routed(..)),
        }
    }

    fn guards(&self) -> impl Iterator<Item = Guard<'_>> + Clone {
        let route = if let Self::Routed(_, route, _) = self {
            Some(route)
        } else {
            None
        };
        route.into_iter().flat_map(|route| route.guards())
    }

    /// Whether the path selects `rule`, or a route that is derived from it and shares its counters.
    fn selects(&self, rule: &Route) -> bool {
        matches!(self, Self::Routed(_, route, _) if Arc::ptr_eq(&route.stats, &rule.stats))
    }

    /// Whether no credential would get the request to a backend.
    fn is_blocked(&self) -> bool {
        match self {
            Self::Answered(_) | Self::Routed(.., AddressRequirement::Denied) => true,
            _ => self
                .guards()
                .any(|guard| matches!(guard, Guard::Answer(_) | Guard::Closed(_))),
        }
    }
}
