//! Authentication in a dry run, which contacts no server and verifies no secret: a credential that
//! is present counts as valid.

use std::sync::Arc;

use http::HeaderValue;
use portcullis_snapshot::access::authentication::AuthRule;
use portcullis_snapshot::access::providers::IdentityProvider;

use super::oidc::{self, NoSession};
use super::outcome::{AuthChallenge, RuleOutcome, RuleTally};
use super::{api_key, external, password, token};
use crate::pipeline::context::RequestContext;
use crate::pipeline::receive::request::ClientRequest;
use crate::pipeline::refusal::Refusal;
use crate::pipeline::route::MatchedRoute;

/// Runs the route's authentication rules. `needed` collects the providers without whose documents a
/// real request would get 503. `is_unchecked` is set if a real request could fail a rule that it
/// passes here.
pub fn authenticate(
    request: &ClientRequest<'_>,
    matched: &MatchedRoute,
    context: &RequestContext<'_>,
    needed: &mut Vec<Arc<IdentityProvider>>,
    is_unchecked: &mut bool,
) -> Result<(), Box<Refusal>> {
    let policy = &matched.route.policy;
    let mut tally = RuleTally::new(policy.satisfy);
    for rule in policy.authentication.in_order(policy.satisfy) {
        if !tally.is_undecided() {
            break;
        }

        // The session cookie of a login is the only credential that is verified here.
        let outcome = assumed_outcome(rule, request, matched, context, needed);
        if matches!(outcome, RuleOutcome::Allow(_)) && !matches!(rule, AuthRule::Oidc(_)) {
            *is_unchecked = true;
        }
        tally.add(outcome)?;
    }
    tally.conclude(context.recipient.grpc.as_ref()).map(drop)
}

/// Returns the outcome of `rule` if every credential in the request is valid.
fn assumed_outcome(
    rule: &AuthRule,
    request: &ClientRequest<'_>,
    matched: &MatchedRoute,
    context: &RequestContext<'_>,
    needed: &mut Vec<Arc<IdentityProvider>>,
) -> RuleOutcome {
    match rule {
        // A waypoint lets a request without a token pass, and leaves the decision to the policies.
        AuthRule::MeshToken(_) => RuleOutcome::allow(),

        AuthRule::ApiKey(auth) if auth.is_offered(request.headers()) => RuleOutcome::allow(),
        AuthRule::ApiKey(auth) => RuleOutcome::Challenge(api_key::missing(auth)),

        AuthRule::Token(auth) => {
            if let Err(challenge) = token::presented(request, auth) {
                return RuleOutcome::Challenge(challenge);
            }
            // With several issuers, only the token says which one is needed.
            if let [issuer] = &*auth.issuers {
                needed.push(issuer.provider.clone());
            }
            RuleOutcome::allow()
        }

        AuthRule::Password(auth) => match password::presented(request, auth) {
            Some(_) => RuleOutcome::allow(),
            None => RuleOutcome::Challenge(AuthChallenge::default()),
        },

        AuthRule::Service(auth) => {
            match external::check_receiver(request, matched, auth, context.scripted.as_deref()) {
                Ok(()) => RuleOutcome::allow(),
                Err(refusal) => RuleOutcome::Unavailable(refusal),
            }
        }

        AuthRule::Oidc(login) => {
            match oidc::session(request, login, context.own_cookies.as_ref()) {
                Ok(_) => RuleOutcome::allow(),
                Err(NoSession::Refused(outcome)) => outcome,
                Err(NoSession::NeedsLogin) => {
                    // The real login URL needs the discovery document, so the issuer stands in for
                    // it.
                    let provider = &login.client.provider;
                    needed.push(provider.clone());
                    RuleOutcome::Challenge(AuthChallenge {
                        sign_in: HeaderValue::from_bytes(provider.issuer.as_bytes()).ok(),
                        ..AuthChallenge::default()
                    })
                }
            }
        }
    }
}
