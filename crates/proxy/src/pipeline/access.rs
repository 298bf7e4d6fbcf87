//! Stage `access`: the one place that admits a request.
//!
//! Each way to authenticate returns a [`RuleOutcome`](outcome::RuleOutcome), and nothing but
//! `Allow` admits. The blocklists, client certificates and closed routes always apply. The stage
//! `route` checks the first two as soon as it knows enough, because they also guard what the
//! gateway answers itself, and it stops for the filters of a [`listener`]. Mesh policies depend on
//! the endpoint and apply in `forward`.

pub mod addresses;
pub mod api_key;
pub mod auth_filter;
pub mod auth_service_cache;
pub mod blocked;
mod bounded_map;
pub mod certificate;
pub mod closed;
pub mod digest;
mod external;
pub mod gateway;
pub mod grants;
pub mod identities;
mod limits;
pub mod listener;
mod mesh_token;
pub mod oidc;
mod outcome;
mod password;
pub mod password_checks;
pub mod rehearsal;
mod token;
pub mod token_cache;
pub mod zones;

use std::mem::take;
use std::rc::Rc;
use std::sync::Arc;

use http::{HeaderName, HeaderValue};
use portcullis_base::names::kind::Kind;
use portcullis_snapshot::access::authentication::AuthRule;
use portcullis_snapshot::routing::hosts::RoutePolicy;
use portcullis_tokens::claims::Claims;

use self::addresses::Requirement;
pub use self::external::may_seek_approval;
use self::identities::{Accepted, Identities};
use self::oidc::cache::OpenSession;
use self::outcome::{Challenge, Identity, RuleOutcome, Tally};
use super::context::RequestContext;
use super::fields::is_user_field;
use super::receive::request::ClientRequest;
use super::refusal::Refusal;
use super::route::{Matched, redirects};
use crate::exchange::limiter::Slot;

/// Proof that the access rules of the route allowed the request. Only [`decide`] creates it.
pub struct Admitted {
    identity: Identity,
    session: Option<Rc<OpenSession>>,
    /// At a waypoint, the claims of the verified token, which mesh policies read.
    pub claims: Option<Arc<Claims>>,
}

impl Admitted {
    fn of(identity: Identity) -> Self {
        Self {
            identity,
            session: None,
            claims: None,
        }
    }

    pub fn identity(&self) -> &Identity {
        &self.identity
    }

    /// Set if a login has allowed the request.
    pub fn session(&self) -> Option<&OpenSession> {
        self.session.as_deref()
    }

    /// The header fields that identify the client to the backend.
    fn fields(&self) -> Vec<(HeaderName, HeaderValue)> {
        known_fields(Some(&self.identity), self.session())
    }
}

/// Combines the fields of the rules with those of a login, which alone names the user if it exists.
fn known_fields(
    identity: Option<&Identity>,
    session: Option<&OpenSession>,
) -> Vec<(HeaderName, HeaderValue)> {
    let of_rules = identity
        .into_iter()
        .flat_map(|identity| identity.0.iter().cloned());
    let of_rules = of_rules.filter(|(name, _)| session.is_none() || !is_user_field(name));
    of_rules
        .chain(session.into_iter().flat_map(OpenSession::fields))
        .collect()
}

/// Applies the access rules of a route, or the guards of a Gateway.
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
        check_without_credentials(request, matched, context)?;
        Ok(Admitted::of(Identity::default()))
    }
}

/// Decides for a route that can identify clients: by the rules of its annotations, then by filters.
async fn identify(
    request: &mut ClientRequest<'_>,
    matched: &Matched,
    context: &mut RequestContext<'_>,
) -> Result<Admitted, Box<Refusal>> {
    let policy = &matched.route.policy;
    let mut accepted = Accepted::default();
    let for_key = conceal_credentials(request, policy, &mut accepted, context);

    // After an `X-Accel-Redirect`, the limits of an object do not count the request again.
    let is_limited = policy.limits.is_some()
        && !context
            .accel
            .as_ref()
            .is_some_and(|accel| accel.is_counted_by(&matched.route.owner));
    let authenticates = check_without_credentials(request, matched, context)?;
    let mut admitted = if authenticates {
        authenticate(request, matched, for_key, &mut accepted, context).await?
    } else {
        Admitted::of(optional_claims(request, policy, &mut accepted).await)
    };

    // Limits can count by credential, and a route's limits also by those its Gateway has verified.
    let is_gateway = matched.route.kind == Kind::Gateway;
    if is_limited || is_gateway {
        let identities = Identities::new(request, policy, &accepted, admitted.session.clone());
        if is_limited {
            limits::admit_credentials(request, &matched.route, &identities, context)?;
        }
        if is_gateway {
            context.filtering.get_or_insert_default().identities = identities;
        }
    }

    if authenticates {
        record_grant(request, matched, accepted, context);
    }

    if let Some(services) = &policy.auth_filters {
        let Matched {
            route, certificate, ..
        } = matched;
        let certificate = certificate.as_deref();
        admitted.identity.0 = admitted.fields();
        Box::pin(auth_filter::check_rule(
            request,
            route,
            certificate,
            services,
            &mut admitted.identity,
            context,
        ))
        .await?;

        // The stage `route` has left the redirect until the filters have allowed the client.
        redirects::follow(request, route, context.scripted.as_deref())?;
    }
    Ok(admitted)
}

/// Keeps credentials from the log and from error pages, even if no rule gets to check them.
///
/// An API key leaves the request for that, so it is checked here. Returns the challenge for the
/// case that none was accepted.
#[inline]
fn conceal_credentials(
    request: &mut ClientRequest<'_>,
    policy: &RoutePolicy,
    accepted: &mut Accepted,
    context: &mut RequestContext<'_>,
) -> Challenge {
    let mut for_key = Challenge::default();

    for rule in policy.authentication.rules() {
        match rule {
            AuthRule::MeshToken(tokens) => {
                if token::is_in_query(request, &tokens.parameters) {
                    context.record.withhold_query();
                }
                context
                    .record
                    .withhold_fields(|name| tokens.reads_or_writes(name));
            }
            AuthRule::Token(_) if token::is_in_query(request, &[]) => {
                context.record.withhold_query();
            }
            AuthRule::ApiKey(auth) => match api_key::replace_with_name(request, auth, context) {
                Ok(key) => accepted.api_key = Some(key),
                Err(challenge) => for_key = challenge,
            },
            AuthRule::Token(_)
            | AuthRule::Password(_)
            | AuthRule::Service(_)
            | AuthRule::Oidc(_) => {}
        }
    }
    for_key
}

/// Records the accepted API key or password, so that revoking it ends the exchange.
#[inline(always)]
fn record_grant(
    request: &ClientRequest<'_>,
    matched: &Matched,
    accepted: Accepted,
    context: &mut RequestContext<'_>,
) {
    let gateway_grant = context
        .filtering
        .as_mut()
        .and_then(|filtering| filtering.grant.take());
    let scripted = context.scripted.as_deref();
    if let Some(grant) = grants::new(request, matched, scripted, accepted, gateway_grant) {
        context.filtering.get_or_insert_default().grant = Some(grant);
    }
}

/// For a client that `satisfy: any` admits by its address: the claims of its token, if that is
/// valid.
async fn optional_claims(
    request: &ClientRequest<'_>,
    policy: &RoutePolicy,
    accepted: &mut Accepted,
) -> Identity {
    let Some(auth) = policy.authentication.token() else {
        return Identity::default();
    };
    if auth.fields.is_empty() && !auth.keeps_claims {
        return Identity::default();
    }

    // Boxed, to keep the future of other requests small.
    match Box::pin(token::check(request, auth, None, &mut accepted.claims)).await {
        RuleOutcome::Allow(identity) => identity,
        _ => Identity::default(),
    }
}

/// Applies the rules that never wait. Returns whether the client must also authenticate.
#[inline]
pub fn check_without_credentials(
    request: &ClientRequest<'_>,
    matched: &Matched,
    context: &mut RequestContext<'_>,
) -> Result<bool, Box<Refusal>> {
    let route = &matched.route;
    let policy = &matched.route.policy;
    let authenticates = match addresses::requirement(request, route, context.scripted.as_deref()) {
        Requirement::Nothing => false,
        Requirement::Authentication => true,
        Requirement::Denied => return Err(Refusal::address_denied()),
    };
    closed::check_route(route)?;

    let certificate = matched.certificate.as_deref();
    if policy.limits.is_some() {
        // The target of an `X-Accel-Redirect` keeps the slot that the same object has granted.
        let accel = context.accel.as_mut();
        let slot = match accel.and_then(|accel| accel.take_admission(&route.owner)) {
            Some(slot) => slot,
            None => limits::admit(request, route, certificate, context)?,
        };
        Slot::add(&mut context.record.slot, slot);
    }
    if let Some(readings) = &matched.readings {
        for other in &readings.limited {
            let slot = limits::admit(request, other, certificate, context)
                .map_err(|refusal| refusal.by_route(other))?;
            Slot::add(&mut context.record.slot, slot);
        }
    }

    limits::check_body(request, matched.max_body(), &mut context.record)?;
    Ok(authenticates)
}

/// Runs the authentication rules until `satisfy` has a result.
///
/// `for_key` is the challenge if no API key was accepted. Large futures are boxed, so that other
/// rules do not pay for them.
async fn authenticate(
    request: &ClientRequest<'_>,
    matched: &Matched,
    mut for_key: Challenge,
    accepted: &mut Accepted,
    context: &mut RequestContext<'_>,
) -> Result<Admitted, Box<Refusal>> {
    let policy = &matched.route.policy;
    let namespace = &matched.route.owner.namespace;
    let mut tally = Tally::new(policy.satisfy);
    let mut session = None;
    let mut claims = None;

    for rule in policy.authentication.in_order(policy.satisfy) {
        if !tally.is_open() {
            break;
        }
        tally.add(match rule {
            AuthRule::MeshToken(tokens) => mesh_token::check(request, tokens, &mut claims).await,
            AuthRule::ApiKey(_) if accepted.api_key.is_some() => RuleOutcome::allow(),
            AuthRule::ApiKey(_) => RuleOutcome::Challenge(take(&mut for_key)),
            AuthRule::Token(auth) => {
                token::check(
                    request,
                    auth,
                    context.recipient.grpc.as_ref(),
                    &mut accepted.claims,
                )
                .await
            }
            AuthRule::Password(auth) => {
                match Box::pin(password::check(request, auth, namespace)).await {
                    Ok(user) => {
                        accepted.user = Some(user);
                        RuleOutcome::allow()
                    }
                    Err(outcome) => outcome,
                }
            }
            AuthRule::Service(auth) => {
                let known = known_fields(tally.identity(), session.as_deref());
                Box::pin(external::check(request, matched, auth, &known, context)).await
            }
            AuthRule::Oidc(login) => oidc::check(request, login, context, &mut session).await,
        })?;
    }

    let identity = tally.conclude(context.recipient.grpc.as_ref())?;
    Ok(Admitted {
        identity,
        session,
        claims,
    })
}
