//! Rules that give a Service the same path as a guarded rule does, because one of the two rewrites it.
//!
//! The gateway refuses a request that is rewritten further into a protected path than its rule leads. Where the rule
//! itself leads there, or only a limit is lost, the request is forwarded, and so is reported here.

use portcullis_base::work;
use portcullis_snapshot::routing::hosts::guards::Guard;
use portcullis_snapshot::routing::hosts::{Host, Route};

use super::examples::Example;
use super::matches;

/// Work units to compare the Services of two rules, and to try the requests for one.
const PAIR_COST: usize = 20;
const TRIAL_COST: usize = 2000;

pub(super) struct Detour<'a> {
    pub guard: Guard<'a>,
    pub via: &'a Route,
}

/// The rules of a host that forward.
pub(super) struct Rules<'a> {
    host: &'a Host,
    all: Vec<&'a Route>,
    rewriting: Vec<&'a Route>,
}

impl<'a> Rules<'a> {
    /// `None` if no rule rewrites paths.
    pub fn of(host: &'a Host) -> Option<Self> {
        let all: Vec<_> = matches(host)
            .map(|(_, route)| &**route)
            .filter(|it| it.action.forwards())
            .collect();
        let rewriting: Vec<_> = all
            .iter()
            .copied()
            .filter(|route| written(route).is_some())
            .collect();
        (!rewriting.is_empty()).then_some(Self {
            host,
            all,
            rewriting,
        })
    }

    /// Finds another way to the path that the backend of `guarded` gets for the example.
    pub fn detour(&self, guarded: &'a Route, example: &Example) -> Option<Detour<'a>> {
        let select = |path: &str| {
            self.host
                .route_for(path, &example.request)
                .map(|route| &**route)
        };
        select(&example.path).filter(|route| std::ptr::eq(*route, guarded))?;
        let wanted = forwarded(guarded, &example.path);
        let services = guarded.backends();
        let rivals = if written(guarded).is_some() {
            &self.all
        } else {
            &self.rewriting
        };
        rivals
            .iter()
            .take_while(|_| work::spend(PAIR_COST))
            .find_map(|&via| {
                let shares_service = via.backends().iter().any(|key| services.contains(key));
                if !shares_service
                    || !work::spend(TRIAL_COST)
                    || via.is_entrance_beside(guarded.guards())
                {
                    return None;
                }
                let is_refused = |guard: Guard<'_>| {
                    let is_guarded =
                        |path: &str| select(path).is_some_and(|route| route.has_guard(guard));
                    written(via).is_some_and(|start| {
                        start != wanted && is_guarded(&wanted) && !is_guarded(&start)
                    })
                };
                let guard = guarded.guards().find(|&guard| match guard {
                    Guard::Rate(_) => via.policy.limits.is_none(),
                    _ => guard.requires_identity() && !via.has_guard(guard) && !is_refused(guard),
                })?;
                let arrives = |path: &String| {
                    select(path).is_some_and(|route| std::ptr::eq(route, via))
                        && forwarded(via, path) == wanted
                };
                self.candidates(via, &wanted)
                    .iter()
                    .any(arrives)
                    .then_some(Detour { guard, via })
            })
    }

    /// Paths that `via` may turn into `wanted`.
    fn candidates(&self, via: &Route, wanted: &str) -> Vec<String> {
        let Some(start) = written(via) else {
            return vec![wanted.to_owned()];
        };
        let Some(rest) = wanted.strip_prefix(start.trim_end_matches('/')) else {
            return Vec::new();
        };
        let stem = self.host.routes.stem(&via.path);
        vec![
            format!("{stem}{rest}"),
            format!("{stem}{}", rest.trim_start_matches('/')),
        ]
    }
}

fn written(route: &Route) -> Option<String> {
    Some(format!(
        "/{}",
        route.rewrite.as_ref()?.written()?.trim_start_matches('/')
    ))
}

fn forwarded(route: &Route, path: &str) -> String {
    route
        .rewrite
        .as_ref()
        .and_then(|rewrite| rewrite.example_path(path))
        .unwrap_or_else(|| path.to_owned())
}
