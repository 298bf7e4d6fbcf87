//! Makes a request pass the guards of the rule that covers it.

use std::mem::discriminant;
use std::sync::Arc;

use portcullis_snapshot::access::authentication::AuthRule;
use portcullis_snapshot::routing::hosts::guards::Guard;
use portcullis_snapshot::routing::hosts::{HostConfig, Route};
use portcullis_snippets::access_rules::Satisfy;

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

    let covering = for_guard_pass(&guards, route);
    if let Some(serving) = without_replaced_credentials(route, &covering) {
        *route = Handle::new(Arc::new(serving));
    }
    context.filtering.get_or_insert_default().covering = Some(CoveringRule {
        route: Arc::new(covering),
        scripted,
    });
    Ok(Some(rule.clone()))
}

/// Returns `guards` without what is left to `serving`: the limit for the body, and the credentials
/// that both require. An API key can be checked only once, because the check removes it.
pub fn for_guard_pass(guards: &Route, serving: &Route) -> Route {
    let mut covering = guards.clone();
    let policy = Arc::make_mut(&mut covering.policy);
    policy.max_body = None;
    policy.authentication.retain(|rule| {
        let guard = Guard::Authentication(rule);
        !guards.has_guard(guard) || !serving.has_guard(guard)
    });
    covering
}

/// A request has only one password and one API key. If the routes require different ones, that of
/// the longer path counts, as it would if its rule had taken the request.
fn without_replaced_credentials(serving: &Route, covering: &Route) -> Option<Route> {
    let is_replaced = |rule: &AuthRule| {
        let mut others = covering.policy.authentication.rules().iter();
        matches!(rule, AuthRule::Password(_) | AuthRule::ApiKey(_))
            && others.any(|other| discriminant(other) == discriminant(rule))
    };
    let requires_all = [serving, covering]
        .iter()
        .all(|it| it.policy.satisfy == Satisfy::All);
    if !requires_all
        || !serving
            .policy
            .authentication
            .rules()
            .iter()
            .any(is_replaced)
    {
        return None;
    }

    let mut serving = serving.clone();
    let policy = Arc::make_mut(&mut serving.policy);
    policy.authentication.retain(|rule| !is_replaced(rule));
    Some(serving)
}
