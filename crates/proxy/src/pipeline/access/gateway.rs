//! Guards that a request must pass before those of its route, and that the route cannot affect: the
//! ones in a Gateway's annotations, and the ones of a rule that covers the request's path.

use std::sync::Arc;

use http::header::COOKIE;
use portcullis_snapshot::access::oidc::USER_FIELDS;
use portcullis_snapshot::routing::hosts::Route;

use super::addresses::{self, AddressRequirement};
use super::{certificate, closed, zones};
use crate::pipeline::context::{CoveringRule, RequestContext};
use crate::pipeline::receive::request::ClientRequest;
use crate::pipeline::refusal::Refusal;
use crate::pipeline::route::matched::MatchedRoute;
use crate::pipeline::route::view::RouteView;

/// Applies the rules that no credential overrides. Returns the guards, unless the request has
/// already passed them.
#[inline]
pub fn check_without_credentials(
    view: &RouteView<'_>,
    route: Option<&Arc<Route>>,
    context: &mut RequestContext<'_>,
) -> Result<Option<Box<MatchedRoute>>, Box<Refusal>> {
    match view.listener.and_then(|listener| listener.guards.as_ref()) {
        Some(guards) => check_guards(view, route, guards, context),
        None => Ok(None),
    }
}

/// Checks the address and the client certificate, and returns `guards`, the route that holds a
/// Gateway's access rules, for [`admit`]. Returns `None` if they admitted the request in an earlier
/// pass through the `route` stage.
#[inline(never)]
fn check_guards(
    view: &RouteView<'_>,
    route: Option<&Arc<Route>>,
    guards: &Arc<Route>,
    context: &mut RequestContext<'_>,
) -> Result<Option<Box<MatchedRoute>>, Box<Refusal>> {
    let passed = context
        .filtering
        .as_ref()
        .and_then(|filtering| filtering.gateway.as_ref());
    if passed.is_some_and(|passed| passed.owner == guards.owner) {
        return Ok(None);
    }

    // Credentials stay out of the log, even if the request ends before they are checked.
    let rules = &guards.policy.authentication;

    // Tokens and API keys are the credentials that can be in any field. A token that has no header
    // field of its own is in a cookie.
    let token = rules
        .token()
        .map(|auth| auth.source.field().cloned().unwrap_or(COOKIE));
    let credentials = [token, rules.api_key().map(|auth| auth.field.clone())];
    context
        .record
        .withhold_fields(|name| credentials.iter().flatten().any(|field| field == name));

    if addresses::requirement(view.request, guards, None) == AddressRequirement::Denied {
        return Err(Refusal::address_denied().by_route(guards));
    }

    // Guards with an invalid configuration fail closed.
    closed::check_route(guards).map_err(|refusal| refusal.by_route(guards))?;
    Ok(Some(Box::new(MatchedRoute {
        route: view.handle(guards),
        certificate: certificate::check(view, route)?.fields,
        service: None,
        readings: None,
    })))
}

/// Runs the guards of a Gateway.
pub async fn admit(
    guards: &MatchedRoute,
    request: &mut ClientRequest<'_>,
    context: &mut RequestContext<'_>,
) -> Result<(), Box<Refusal>> {
    authenticate(guards, request, context).await?;

    // This tells the next pass through the `route` stage that these guards have admitted the
    // request.
    context.filtering.get_or_insert_default().gateway = Some(Arc::clone(&guards.route));
    Ok(())
}

/// Runs the guards of a covering rule, which read the results of its own snippet.
pub async fn admit_covered(
    CoveringRule { route, scripted }: CoveringRule,
    request: &mut ClientRequest<'_>,
    context: &mut RequestContext<'_>,
) -> Result<(), Box<Refusal>> {
    let guards = MatchedRoute::for_guards(route);
    let own = context.scripted.replace(scripted);

    let mut outcome = Ok(());
    if zones::any_applies(request, &guards.route, context.scripted.as_deref()) {
        outcome = zones::admit(request, &guards.route, context).await;
    }
    if outcome.is_ok() {
        outcome = authenticate(&guards, request, context).await;
    }

    context.scripted = own;
    outcome
}

/// Authenticates the client. Its identity replaces the client's own fields of those names, so that
/// routes can match on it.
async fn authenticate(
    guards: &MatchedRoute,
    request: &mut ClientRequest<'_>,
    context: &mut RequestContext<'_>,
) -> Result<(), Box<Refusal>> {
    let policy = &guards.route.policy;
    let rules = &guards.route.policy.authentication;

    // A client must not be able to supply the fields in which the login names the user.
    if rules.oidc().is_some() {
        request.remove_fields(USER_FIELDS.to_vec());
    }

    let fields = super::decide(request, guards, context)
        .await
        .map_err(|refusal| refusal.by_route(&guards.route))?
        .fields();
    request.remove_fields(policy.identity_fields().cloned().collect());

    let filtering = context.filtering.get_or_insert_default();
    let key_name_field = rules.api_key().map(|auth| &auth.name_field);

    // Later rules must know that the gateway set these fields, not the client.
    filtering.trusted_fields.extend(
        fields
            .iter()
            .map(|(name, _)| name)
            .chain(key_name_field)
            .cloned(),
    );
    for (name, value) in fields {
        request.add_field(&name, value);
    }
    Ok(())
}
