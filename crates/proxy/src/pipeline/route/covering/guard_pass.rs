//! Makes a request pass the guards of the rule that covers it.

use std::sync::Arc;

use portcullis_snapshot::access::authentication::AuthRule;
use portcullis_snapshot::routing::hosts::guards::Guard;
use portcullis_snapshot::routing::hosts::{HostConfig, Route, RoutePolicy};

use super::rule_for;
use crate::exchange::handles::Handle;
use crate::pipeline::context::{CoveringRule, RequestContext};
use crate::pipeline::refusal::Refusal;
use crate::pipeline::route::snippets;
use crate::pipeline::route::view::RouteView;

/// Runs the snippet of the rule that covers the request, if there is one, and leaves its other
/// guards to the `access` stage. Returns that rule.
#[inline(never)]
pub fn apply(
    view: &RouteView<'_>,
    host: &HostConfig,
    route: &mut Handle<Route>,
    context: &mut RequestContext<'_>,
) -> Result<Option<Arc<Route>>, Box<Refusal>> {
    let Some(rule) = rule_for(
        view.request,
        view.snapshot,
        host,
        route,
        view.request.path(),
    ) else {
        return Ok(None);
    };
    let (guards, scripted) =
        snippets::run_for_covering(view, host, rule).map_err(|refusal| refusal.by_route(rule))?;

    // A rule that is closed or has a fixed response forwards nothing, so it takes the request.
    if !guards.action.forwards() {
        *route = Handle::new(guards);
        context.record.route = Some(route.clone());
        context.scripted = Some(scripted);
        return Ok(Some(rule.clone()));
    }

    context.filtering.get_or_insert_default().covering = Some(CoveringRule {
        route: without_shared_authentication(guards, route),
        scripted,
    });
    Ok(Some(rule.clone()))
}

/// Leaves the credentials that both routes require to `serving`. An API key can be checked only
/// once, because the check removes it.
fn without_shared_authentication(guards: Arc<Route>, serving: &Route) -> Arc<Route> {
    let is_shared = |rule: &AuthRule| {
        let guard = Guard::Authentication(rule);
        guards.has_guard(guard) && serving.has_guard(guard)
    };
    if !guards.policy.authentication.rules().iter().any(is_shared) {
        return guards;
    }

    let mut policy = RoutePolicy::clone(&guards.policy);
    policy.authentication.retain(|rule| !is_shared(rule));
    Arc::new(Route {
        policy: policy.into(),
        ..Route::clone(&guards)
    })
}
