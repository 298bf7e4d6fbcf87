//! The `access` stage: the only place that admits a request.
//!
//! Each authentication method returns a [`RuleOutcome`](outcome::RuleOutcome), and only `Allow`
//! admits. The blocklists, client certificates and fail-closed routes always apply. The `route`
//! stage checks the first two as soon as it knows enough, because they also guard the gateway's own
//! responses, and it pauses for the filters of a [`listener`]. Mesh policies depend on the endpoint
//! and apply in `forward`.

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
pub mod mesh_token;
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
use portcullis_tokens::claims::JwtClaims;

use self::addresses::AddressRequirement;
pub use self::external::may_seek_approval;
use self::identities::{AcceptedCredentials, Identities};
use self::oidc::cache::OpenSession;
use self::outcome::{AuthChallenge, IdentityFields, RuleOutcome, RuleTally};
use super::context::RequestContext;
use super::fields::is_user_field;
use super::receive::request::ClientRequest;
use super::refusal::Refusal;
use super::route::{MatchedRoute, redirects};
use crate::exchange::limiter::InFlightSlot;

/// Proof that the access rules of the route allowed the request. Only [`decide`] creates it.
pub struct AccessProof {
    identity: IdentityFields,
    session: Option<Rc<OpenSession>>,
    /// At a waypoint, the claims of the verified token, which mesh policies read.
    pub claims: Option<Arc<JwtClaims>>,
}

impl AccessProof {
    fn new(identity: IdentityFields) -> Self {
        Self {
            identity,
            session: None,
            claims: None,
        }
    }

    pub fn identity(&self) -> &IdentityFields {
        &self.identity
    }

    /// Returns the session, if a login has allowed the request.
    pub fn session(&self) -> Option<&OpenSession> {
        self.session.as_deref()
    }

    /// Returns the header fields that identify the client to the backend.
    fn fields(&self) -> Vec<(HeaderName, HeaderValue)> {
        verified_fields(Some(&self.identity), self.session())
    }
}

/// Combines the identity fields from the rules with the login's fields. If there is a login, it
/// alone names the user.
fn verified_fields(
    identity: Option<&IdentityFields>,
    session: Option<&OpenSession>,
) -> Vec<(HeaderName, HeaderValue)> {
    let from_rules = identity
        .into_iter()
        .flat_map(|identity| identity.0.iter().cloned());
    let from_rules = from_rules.filter(|(name, _)| session.is_none() || !is_user_field(name));
    from_rules
        .chain(session.into_iter().flat_map(OpenSession::fields))
        .collect()
}

/// Applies the access rules of a route, or the guards of a Gateway.
#[inline]
pub async fn decide(
    request: &mut ClientRequest<'_>,
    matched: &MatchedRoute,
    context: &mut RequestContext<'_>,
) -> Result<AccessProof, Box<Refusal>> {
    if matched.route.policy.identifies() {
        // Boxed, to keep the future of the common case small.
        Box::pin(identify(request, matched, context)).await
    } else {
        check_without_credentials(request, matched, context)?;
        if matched.certificate.is_some() {
            record_grant(request, matched, AcceptedCredentials::default(), context);
        }
        Ok(AccessProof::new(IdentityFields::default()))
    }
}

/// Decides access for a route that can identify clients: first by its annotations, then by its
/// filters.
async fn identify(
    request: &mut ClientRequest<'_>,
    matched: &MatchedRoute,
    context: &mut RequestContext<'_>,
) -> Result<AccessProof, Box<Refusal>> {
    let policy = &matched.route.policy;
    let mut accepted = AcceptedCredentials::default();
    let key_challenge = conceal_credentials(request, policy, &mut accepted, context);

    // After an `X-Accel-Redirect`, the same object's limits do not count the request again.
    let is_limited = policy.limits.is_some()
        && !context
            .accel
            .as_ref()
            .is_some_and(|accel| accel.is_counted_by(&matched.route.owner));
    let authenticates = check_without_credentials(request, matched, context)?;
    let mut admitted = if authenticates {
        authenticate(request, matched, key_challenge, &mut accepted, context).await?
    } else {
        // No authentication is required, but the backend still gets the claims of a valid token.
        AccessProof::new(optional_claims(request, policy, &mut accepted).await)
    };

    // Limits can count by credential. A route's limits can also use the credentials that its
    // Gateway has verified, so a Gateway saves them. A Gateway's guards arrive here as a route of
    // that kind.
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

    // A grant records the accepted key or password, so that revoking it ends the exchange. Without
    // authentication, none has admitted the request.
    if authenticates {
        record_grant(request, matched, accepted, context);
    } else if matched.certificate.is_some() {
        record_grant(request, matched, AcceptedCredentials::default(), context);
    }

    if let Some(services) = &policy.auth_filters {
        let MatchedRoute {
            route, certificate, ..
        } = matched;
        let certificate = certificate.as_deref();

        // The filters see the identity that the rules and the login have established.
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

        // The `route` stage has deferred any redirect until the filters have allowed the client.
        redirects::follow(request, route, context.scripted.as_deref())?;
    }
    Ok(admitted)
}

/// Keeps credentials out of the log and error pages, even if no rule gets to check them.
///
/// That removes an API key from the request, so the key is checked here. Returns the challenge to
/// send if no key was accepted.
#[inline]
fn conceal_credentials(
    request: &mut ClientRequest<'_>,
    policy: &RoutePolicy,
    accepted: &mut AcceptedCredentials,
    context: &mut RequestContext<'_>,
) -> AuthChallenge {
    let mut key_challenge = AuthChallenge::default();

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
            // A client may send its token in the query, although this rule reads it elsewhere.
            AuthRule::Token(_) if token::is_in_query(request, &[]) => {
                context.record.withhold_query();
            }
            AuthRule::ApiKey(auth) => match api_key::replace_with_name(request, auth, context) {
                Ok(key) => accepted.api_key = Some(key),
                Err(challenge) => key_challenge = challenge,
            },
            // These credentials are not in the query, and stay in the request until their own rule
            // checks them.
            AuthRule::Token(_)
            | AuthRule::Password(_)
            | AuthRule::Service(_)
            | AuthRule::Oidc(_) => {}
        }
    }
    key_challenge
}

/// Records the accepted API key, password or certificate, so that revoking it ends the exchange.
#[inline(never)]
fn record_grant(
    request: &ClientRequest<'_>,
    matched: &MatchedRoute,
    accepted: AcceptedCredentials,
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

/// Returns the claims of a valid token, for a client that `satisfy: any` has admitted by its
/// address.
async fn optional_claims(
    request: &ClientRequest<'_>,
    policy: &RoutePolicy,
    accepted: &mut AcceptedCredentials,
) -> IdentityFields {
    let Some(auth) = policy.authentication.token() else {
        return IdentityFields::default();
    };

    // Verification is skipped if neither the backend nor a limit uses the claims.
    if auth.fields.is_empty() && !auth.keeps_claims {
        return IdentityFields::default();
    }

    // Boxed, to keep the future of other requests small.
    match Box::pin(token::check(request, auth, &mut accepted.claims)).await {
        RuleOutcome::Allow(identity) => identity,
        _ => IdentityFields::default(),
    }
}

/// Applies the rules that never wait. Returns whether the client must also authenticate.
#[inline]
pub fn check_without_credentials(
    request: &ClientRequest<'_>,
    matched: &MatchedRoute,
    context: &mut RequestContext<'_>,
) -> Result<bool, Box<Refusal>> {
    let route = &matched.route;
    let policy = &matched.route.policy;
    let authenticates = match addresses::requirement(request, route, context.scripted.as_deref()) {
        AddressRequirement::Nothing => false,
        AddressRequirement::Authentication => true,
        AddressRequirement::Denied => return Err(Refusal::address_denied()),
    };

    // A route with an invalid configuration fails closed.
    closed::check_route(route)?;

    let certificate = matched.certificate.as_deref();
    if policy.limits.is_some() {
        // A slot is a request's share of a concurrency limit. The target of an `X-Accel-Redirect`
        // keeps the slot that the same object has granted, so that the client's request counts
        // once.
        let accel = context.accel.as_mut();
        let slot = match accel.and_then(|accel| accel.take_admission(&route.owner)) {
            Some(slot) => slot,
            None => limits::admit(request, route, certificate, context)?,
        };
        InFlightSlot::add(&mut context.record.slot, slot);
    }

    // The backend could read the path as another route's, so that route's limits count the request
    // too.
    if let Some(readings) = &matched.readings {
        for other in &readings.limited {
            let slot = limits::admit(request, other, certificate, context)
                .map_err(|refusal| refusal.by_route(other))?;
            InFlightSlot::add(&mut context.record.slot, slot);
        }
    }

    limits::check_body(request, matched.max_body(), &mut context.record)?;
    Ok(authenticates)
}

/// Runs the authentication rules until `satisfy` has a result.
///
/// `key_challenge` is the challenge to send if no API key was accepted. Large futures are boxed, so
/// that other rules do not pay for them.
async fn authenticate(
    request: &ClientRequest<'_>,
    matched: &MatchedRoute,
    mut key_challenge: AuthChallenge,
    accepted: &mut AcceptedCredentials,
    context: &mut RequestContext<'_>,
) -> Result<AccessProof, Box<Refusal>> {
    let policy = &matched.route.policy;
    let mut tally = RuleTally::new(policy.satisfy);
    let mut session = None;
    let mut claims = None;

    for rule in policy.authentication.in_order(policy.satisfy) {
        if !tally.is_undecided() {
            break;
        }
        tally.add(match rule {
            AuthRule::MeshToken(tokens) => mesh_token::check(request, tokens, &mut claims).await,
            // `conceal_credentials` has already checked the API key.
            AuthRule::ApiKey(_) if accepted.api_key.is_some() => RuleOutcome::allow(),
            AuthRule::ApiKey(_) => RuleOutcome::Challenge(take(&mut key_challenge)),
            AuthRule::Token(auth) => token::check(request, auth, &mut accepted.claims).await,
            AuthRule::Password(auth) => {
                match Box::pin(password::check(request, auth, &matched.route)).await {
                    Ok(user) => {
                        accepted.user = Some(user);
                        RuleOutcome::allow()
                    }
                    Err(outcome) => outcome,
                }
            }
            AuthRule::Service(auth) => {
                // The service receives the identity that earlier rules have verified.
                let known = verified_fields(tally.identity(), session.as_deref());
                Box::pin(external::check(request, matched, auth, &known, context)).await
            }
            AuthRule::Oidc(login) => oidc::check(request, login, context, &mut session).await,
        })?;
    }

    let identity = tally.conclude(context.recipient.grpc.as_ref())?;
    Ok(AccessProof {
        identity,
        session,
        claims,
    })
}
