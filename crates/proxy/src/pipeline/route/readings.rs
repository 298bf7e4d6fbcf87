//! Refuses a request if its backend could take the path for one whose guards the request does not pass
//! (`docs/adr/0067-guards-and-readings.md`).

use std::ptr;
use std::sync::Arc;

use http::Uri;
use http::header::LOCATION;
use portcullis_base::names::object::ObjectName;
use portcullis_snapshot::Snapshot;
use portcullis_snapshot::routing::hosts::guards::Guard;
use portcullis_snapshot::routing::hosts::{Host, Route};
use portcullis_snapshot::routing::paths::canonical_path;
use portcullis_snapshot::routing::paths::readings::{Step, may_have_readings, readings, variants};
use portcullis_telemetry::reasons::Reason;

use super::view::RouteView;
use super::{guests, matching, snippets};
use crate::pipeline::access::addresses::{self, Requirement};
use crate::pipeline::receive::request::ClientRequest;
use crate::pipeline::refusal::Refusal;
use crate::pipeline::scripted::Scripted;

/// Checks the path of the client, and the rewritten one if that has selected `route`.
#[inline]
pub fn check(
    view: &RouteView<'_>,
    host: &Host,
    route: &Route,
    scripted: Option<&Scripted>,
) -> Result<(), Box<Refusal>> {
    let is_rewritten = scripted.is_some_and(|it| it.selected_by.is_some());
    if !view.has_variants && !is_rewritten && !may_have_readings(view.request.path()) {
        return Ok(());
    }
    check_all(view, host, route, scripted)
}

#[inline(never)]
fn check_all(
    view: &RouteView<'_>,
    host: &Host,
    route: &Route,
    scripted: Option<&Scripted>,
) -> Result<(), Box<Refusal>> {
    let RouteView {
        request, snapshot, ..
    } = *view;
    if !route.action.forwards() || !has_guards(request, snapshot) {
        return Ok(());
    }
    let rule = scripted.and_then(|it| it.base.as_deref()).unwrap_or(route);
    let served = Served {
        request,
        snapshot,
        host,
        rule,
    };
    let requirement = addresses::requirement(request, route, scripted);
    let others = readings_of(request.path())?;
    let is_stricter = |path: &String| match served.rehearse(path) {
        Rehearsal::Unrouted => false,
        Rehearsal::Answered(_) => true,
        Rehearsal::Routed(other_host, other, needed) => {
            needed > requirement
                || served.misses_host(other_host)
                || other.guard_missing_from(route).is_some()
        }
    };
    let mut is_hidden =
        others.iter().any(is_stricter) || served.hides_variant(request.path(), &others);

    // The snippet of the host must not run again for a path that it may have written.
    if let Some(target) = scripted.and_then(|it| it.selected_by.as_deref()) {
        let path = target.split('?').next().unwrap_or(target);
        let others = readings_of(path)?;
        is_hidden |= others.iter().any(|it| served.is_elsewhere(it, path))
            || served.hides_variant(path, &others);
    }
    if is_hidden {
        Err(ambiguous(
            "an escape such as %2F, a ';' or the case hides a path with access rules",
        ))
    } else {
        Ok(())
    }
}

/// Checks the rewritten `path` with which `route` forwards to `service`. `written` returns it without the parts from
/// the request: the author of a rewrite may lead to a protected path, but the client must not.
pub fn check_rewritten(
    request: &ClientRequest<'_>,
    snapshot: &Snapshot,
    route: &Route,
    service: &ObjectName,
    path: &str,
    written: impl FnOnce() -> Option<String>,
) -> Result<(), Box<Refusal>> {
    let written = has_guards(request, snapshot).then(written).flatten();
    let Some(written) = written.filter(|written| written != path) else {
        return Ok(());
    };
    let Some(host) = matching::find(request, snapshot).0.rules else {
        return Ok(());
    };
    let served = Served {
        request,
        snapshot,
        host,
        rule: route,
    };
    let path =
        canonical_path(path).map_err(|error| ambiguous(format!("after a rewrite, {error}")))?;
    let mut all = readings_of(&path)?;
    all.push(path.into_owned());
    all.extend(Vec::from_iter(
        all.iter().flat_map(|path| served.guarded_variants(path)),
    ));

    let is_reached =
        |path: &String| served.belongs_to(path, service) && served.is_beyond(path, &written);
    if all.iter().any(is_reached) {
        return Err(ambiguous(
            "the path is rewritten to one with access rules: request that path",
        ));
    }
    Ok(())
}

/// Whether the client would get `/` of the host without credentials. Its certificate is not considered.
pub fn is_root_open(
    request: &ClientRequest<'_>,
    snapshot: &Snapshot,
    host: &Host,
    route: &Route,
) -> bool {
    let root = Served {
        request,
        snapshot,
        host,
        rule: route,
    }
    .rehearse("/");
    let has_filter = root.guards().any(|guard| matches!(guard, Guard::Filter(_)));
    matches!(root, Rehearsal::Routed(.., Requirement::Nothing)) && !root.is_blocked() && !has_filter
}

pub fn has_guards(request: &ClientRequest<'_>, snapshot: &Snapshot) -> bool {
    let mut hosts = snapshot.hosts_for(request.visitor().connection.site, request.host());
    hosts.any(|host| host.guard_index.has_guards)
}

fn readings_of(path: &str) -> Result<Vec<String>, Box<Refusal>> {
    readings(path, &Step::ALL)
        .map_err(|_| ambiguous("the path has '.' or '..' next to an escaped ';'"))
}

fn ambiguous(message: impl Into<String>) -> Box<Refusal> {
    Refusal::new(Reason::AmbiguousPath, message.into())
}

/// A request with the host and the rule that serve it.
struct Served<'a> {
    request: &'a ClientRequest<'a>,
    snapshot: &'a Snapshot,
    host: &'a Host,
    rule: &'a Route,
}

/// What the stage `route` does with a path.
enum Rehearsal<'a> {
    Unrouted,
    /// By a snippet. A redirect within the host has its path.
    Answered(Option<String>),
    Routed(&'a Host, Arc<Route>, Requirement),
}

impl<'a> Served<'a> {
    fn find(&self, path: &str) -> (Option<&'a Arc<Host>>, Option<&'a Arc<Route>>) {
        let (view, route) = matching::find_path(self.request, self.snapshot, path);
        (view.rules, route)
    }

    /// Routes the request as if the client had sent `path`. Snippets run too, because they can guard a path.
    fn rehearse(&self, path: &str) -> Rehearsal<'a> {
        let rehearsal = self.run_snippets(path);
        let Rehearsal::Answered(Some(location)) = &rehearsal else {
            return rehearsal;
        };
        // A redirect to the usual address of a page keeps no client from it.
        let toggled = path
            .strip_suffix('/')
            .map_or_else(|| format!("{path}/"), str::to_owned);
        match self.find(path) {
            (Some(host), Some(route)) if path == "/" => Rehearsal::Routed(
                host,
                route.clone(),
                addresses::requirement(self.request, route, None),
            ),
            _ if *location == toggled => self.run_snippets(&toggled),
            _ => rehearsal,
        }
    }

    fn run_snippets(&self, path: &str) -> Rehearsal<'a> {
        let (view, route) = matching::find_path(self.request, self.snapshot, path);
        let Some(host) = view.rules else {
            return Rehearsal::Unrouted;
        };
        let has_snippet =
            host.snippet.is_some() || route.is_some_and(|route| route.policy.snippet.is_some());
        let mut scripted = has_snippet.then(|| Scripted::for_path(self.request, path));
        let route = match snippets::at_host(&view, route, &mut scripted) {
            (_, Some(answer)) => return self.answered(*answer),
            (None, None) => return Rehearsal::Unrouted,
            (Some(route), None) => route,
        };
        scripted
            .iter_mut()
            .for_each(|scripted| guests::enter(&view, host, route, scripted));
        match snippets::at_route(&view, host, route, &mut scripted, &mut None) {
            Ok(route) => {
                let requirement = addresses::requirement(self.request, &route, scripted.as_deref());
                Rehearsal::Routed(host, route, requirement)
            }
            Err(answer) => self.answered(*answer),
        }
    }

    fn answered(&self, answer: Refusal) -> Rehearsal<'a> {
        let location = answer.into_response(None).headers_mut().take(LOCATION);
        let location = location.and_then(|location| Uri::try_from(location.as_bytes()).ok());
        let own = location.filter(|url| url.host() == self.request.origin().0.as_deref());
        Rehearsal::Answered(own.map(|url| url.path().to_owned()))
    }

    /// On a listener, a request can fall through to a wider host.
    fn misses_host(&self, other: &Host) -> bool {
        !ptr::eq(other, self.host)
            && other
                .guards()
                .any(|guard| self.host.guards().all(|own| own != guard))
    }

    /// Whether `reading` selects another location than `path` has, or a rule with other guards.
    fn is_elsewhere(&self, reading: &str, path: &str) -> bool {
        let location = |path: &str, route| self.host.location_for(path, route).map(ptr::from_ref);
        let route = self.host.route_for(reading, self.request.head());
        match location(reading, route) {
            None => route.is_some_and(|route| route.guard_missing_from(self.rule).is_some()),
            other => other != location(path, self.host.route_for(path, self.request.head())),
        }
    }

    fn hides_variant(&self, path: &str, readings: &[String]) -> bool {
        let all = readings.iter().map(String::as_str).chain([path]);
        all.flat_map(|path| self.guarded_variants(path))
            .any(|variant| {
                self.find(&variant)
                    .1
                    .is_some_and(|route| route.guard_missing_from(self.rule).is_some())
            })
    }

    /// The variants of `path` that select a rule with `guard-path-variants`. A rule that matches `path` itself does
    /// not count: a more specific one is meant to take that from it.
    fn guarded_variants(&self, path: &str) -> Vec<String> {
        let hosts = self
            .snapshot
            .hosts_for(self.request.visitor().connection.site, self.request.host());
        let configured = hosts
            .map(|host| &host.guard_index.with_variants)
            .filter(|paths| !paths.is_empty());
        let is_guarded = |variant: &String| match self.find(variant) {
            (Some(host), Some(route)) if route.guards_variants() => {
                let matching = host.all_routes_for(path, self.request.head().into());
                !matching.into_iter().any(|other| Arc::ptr_eq(other, route))
            }
            _ => false,
        };
        configured
            .flat_map(|paths| variants(path, paths))
            .filter(is_guarded)
            .collect()
    }

    /// Whether a rule that matches `path` names `service`. The winner may only be there to block it, with a dummy.
    fn belongs_to(&self, path: &str, service: &ObjectName) -> bool {
        let (Some(host), Some(_)) = self.find(path) else {
            return false;
        };
        host.all_routes_for(path, self.request.head().into())
            .iter()
            .any(|rule| rule.is_in_front_of(service))
    }

    /// Whether `path` is protected in a way that neither the request nor the path `written` is.
    fn is_beyond(&self, path: &str, written: &str) -> bool {
        let reached = self.rehearse(path);
        let unpassed = || {
            reached
                .guards()
                .filter(|it| it.requires_identity() && !self.rule.has_guard(*it))
        };
        if !reached.is_blocked() && unpassed().next().is_none() {
            return false;
        }
        let written = format!(
            "/{}",
            written
                .split('?')
                .next()
                .unwrap_or(written)
                .trim_start_matches('/')
        );
        let intended = self.rehearse(&canonical_path(&written).unwrap_or("/".into()));
        if self.rule.is_entrance_beside(
            reached
                .guards()
                .chain(intended.guards().filter(|_| !intended.is_of(self.rule))),
        ) {
            return false;
        }
        reached.is_blocked() && !intended.is_blocked()
            || unpassed().any(|guard| intended.guards().all(|it| it != guard))
    }
}

impl Rehearsal<'_> {
    fn guards(&self) -> impl Iterator<Item = Guard<'_>> + Clone {
        let route = if let Self::Routed(_, route, _) = self {
            Some(route)
        } else {
            None
        };
        route.into_iter().flat_map(|route| route.guards())
    }

    fn is_of(&self, rule: &Route) -> bool {
        matches!(self, Self::Routed(_, route, _) if Arc::ptr_eq(&route.stats, &rule.stats))
    }

    /// Whether no credential would get the request to a backend.
    fn is_blocked(&self) -> bool {
        matches!(
            self,
            Self::Answered(_) | Self::Routed(.., Requirement::Denied)
        ) || self
            .guards()
            .any(|guard| matches!(guard, Guard::Answer(_) | Guard::Closed(_)))
    }
}
