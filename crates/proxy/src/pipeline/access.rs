//! Stage `access`: the one place that admits a request.
//!
//! Each way to authenticate returns a [`RuleOutcome`](outcome::RuleOutcome), and nothing but `Allow` admits. The
//! blocklists, client certificates and closed routes always apply. The stage `route` checks the first two as soon as it
//! knows enough, because they also guard what the gateway answers itself, and it stops for the filters of a
//! [`listener`]. Mesh policies depend on the endpoint and apply in `forward`.

mod addresses;
pub mod api_key;
pub mod auth_filter;
pub mod blocked;
pub mod certificate;
pub mod closed;
pub mod digest;
mod external;
mod limits;
pub mod listener;
pub mod login_cache;
mod mesh_token;
pub mod oidc;
mod outcome;
mod password;
pub mod password_checks;
mod token;
pub mod token_cache;

use std::rc::Rc;

use portcullis_snapshot::hosts::RoutePolicy;

use self::addresses::Listing;
pub use self::external::{check_login_route, may_seek_approval};
use self::limits::Accepted;
use self::oidc::cache::OpenSession;
use self::outcome::{Identity, RuleOutcome, Tally};
pub use self::token::has_token;
use super::context::{LoginRole, RequestContext};
use super::receive::request::ClientRequest;
use super::refusal::Refusal;
use super::route::{Matched, redirects};

/// Proof that the access rules of the route allowed the request. Only [`decide`] creates it.
pub struct Admitted(Identity, Option<Rc<OpenSession>>);

impl Admitted {
    pub fn identity(&self) -> &Identity {
        &self.0
    }

    /// Set if a login has allowed the request.
    pub fn session(&self) -> Option<&OpenSession> {
        self.1.as_deref()
    }
}

#[inline]
pub async fn decide(
    request: &mut ClientRequest<'_>,
    matched: &Matched,
    context: &mut RequestContext<'_>,
) -> Result<Admitted, Box<Refusal>> {
    if matched.route.policy.identifies() {
        // Boxed, to keep the future of the common case small.
        Box::pin(identify(request, matched, context)).await
    } else {
        screen(request, matched, context).map(|_| Admitted(Identity::default(), None))
    }
}

/// Applies the rules of the annotations, then the filters.
async fn identify(
    request: &mut ClientRequest<'_>,
    matched: &Matched,
    context: &mut RequestContext<'_>,
) -> Result<Admitted, Box<Refusal>> {
    let policy = &matched.route.policy;
    if (policy.token.is_some() || policy.mesh_tokens.is_some()) && token::is_in_query(request) {
        context.record.withhold_query();
    }
    if let Some(tokens) = &policy.mesh_tokens {
        context.record.withhold_fields(|name| tokens.reads_or_writes(name));
    }
    let key = policy.api_keys.as_ref().map(|auth| api_key::exchange(request, auth, context));
    let mut accepted =
        Accepted { api_key: matches!(key, Some(RuleOutcome::Allow(_))), ..Accepted::default() };
    let is_limited = policy.limits.is_some()
        && !context.accel.as_ref().is_some_and(|accel| accel.is_counted_by(&matched.route.ingress));
    let mut admitted = if screen(request, matched, context)? {
        authenticate(request, matched, key, &mut accepted, context).await?
    } else {
        Admitted(optional_claims(request, policy, &mut accepted).await, None)
    };
    if is_limited {
        limits::admit_credentials(request, &matched.route, &accepted, admitted.session(), context)?;
    }
    if let Some(services) = &policy.auth_filters {
        let Matched { route, certificate, .. } = matched;
        let certificate = certificate.as_deref();
        Box::pin(auth_filter::check_rule(request, route, certificate, services, &mut admitted.0, context))
            .await?;
        redirects::follow(request, route, context.scripted.as_deref())?;
    }
    Ok(admitted)
}

/// For a client that `satisfy: any` admits by its address: the claims of its token, if that is valid.
async fn optional_claims(
    request: &ClientRequest<'_>,
    policy: &RoutePolicy,
    accepted: &mut Accepted,
) -> Identity {
    if let Some(auth) = policy.token.as_ref().filter(|auth| !auth.fields.is_empty() || auth.keeps_claims)
        // Boxed, to keep the future of other requests small.
        && let RuleOutcome::Allow(identity) = Box::pin(token::check(request, auth, None, &mut accepted.claims)).await
    {
        return identity;
    }
    Identity::default()
}

/// Applies the rules that never wait. Returns whether the client must also authenticate.
#[inline]
pub fn screen(
    request: &ClientRequest<'_>,
    matched: &Matched,
    context: &mut RequestContext<'_>,
) -> Result<bool, Box<Refusal>> {
    let (route, policy) = (&matched.route, &matched.route.policy);
    let has_login = policy.authenticates();
    let either_suffices = has_login && policy.either_suffices;
    let authenticates = match addresses::check(request, route, context.scripted.as_deref()) {
        Listing::Allowed if either_suffices => false,
        Listing::Denied if !either_suffices => return Err(Refusal::address_denied()),
        Listing::Barred => return Err(Refusal::address_denied()),
        _ => has_login,
    };
    closed::check_route(route)?;
    if policy.limits.is_some() {
        context.record.slot = match context.accel.as_mut().and_then(|it| it.take_admission(&route.ingress)) {
            Some(slot) => slot,
            None => limits::admit(request, matched, context)?,
        };
    }
    limits::check_body(request, policy, &mut context.record)?;
    Ok(authenticates)
}

/// Asks for the token, then for the password and the authentication service, as nginx does. The login is last,
/// so that it starts only if nothing else decides. Large futures are boxed, so that other rules do not pay for them.
async fn authenticate(
    request: &ClientRequest<'_>,
    matched: &Matched,
    of_api_key: Option<RuleOutcome>,
    accepted: &mut Accepted,
    context: &mut RequestContext<'_>,
) -> Result<Admitted, Box<Refusal>> {
    let policy = &matched.route.policy;
    let mut tally = Tally::new(policy.either_suffices);
    if let Some(tokens) = &policy.mesh_tokens {
        tally.add(mesh_token::check(request, tokens, &mut context.claims).await)?;
    }
    of_api_key.map_or(Ok(()), |outcome| tally.add(outcome))?;
    if let Some(auth) = policy.token.as_ref().filter(|_| tally.is_open()) {
        tally.add(token::check(request, auth, context.grpc.as_ref(), &mut accepted.claims).await)?;
    }
    if let Some(auth) = policy.auth.as_ref().filter(|_| tally.is_open()) {
        let outcome = Box::pin(password::check(request, auth, &matched.route.ingress.namespace)).await;
        accepted.password = matches!(outcome, RuleOutcome::Allow(_));
        tally.add(outcome)?;
    }
    if let Some(auth) = policy.external_auth.as_ref().filter(|_| tally.is_open()) {
        tally.add(Box::pin(external::check(request, matched, auth, context)).await)?;
    }
    let mut session = None;
    if let Some(login) = policy.oidc.as_ref().filter(|_| tally.is_open()) {
        let checked = oidc::check(request, login, context.own_cookies.as_ref()).await;
        session = checked.as_ref().ok().cloned();
        if checked.is_err() {
            context.login_role = LoginRole::Responds;
        }
        tally.add(checked.err().unwrap_or(RuleOutcome::Allow(Identity::default())))?;
    }
    tally.conclude(context.grpc.as_ref()).map(|identity| Admitted(identity, session))
}
