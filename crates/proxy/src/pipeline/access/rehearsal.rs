//! Authentication in a dry run, which asks no server and verifies no secret: a credential that is present counts as
//! valid.

use std::sync::Arc;

use http::HeaderValue;
use portcullis_snapshot::access::authentication::AuthRule;
use portcullis_snapshot::access::providers::Provider;

use super::oidc::{self, NoSession};
use super::outcome::{Challenge, RuleOutcome, Tally};
use super::{api_key, external, password, token};
use crate::pipeline::context::RequestContext;
use crate::pipeline::receive::request::ClientRequest;
use crate::pipeline::refusal::Refusal;
use crate::pipeline::route::Matched;

/// `needed` gets the providers without whose documents a real request would get 503.
pub fn authenticate(
    request: &ClientRequest<'_>,
    matched: &Matched,
    context: &RequestContext<'_>,
    needed: &mut Vec<Arc<Provider>>,
) -> Result<(), Box<Refusal>> {
    let policy = &matched.route.policy;
    let mut tally = Tally::new(policy.satisfy);
    for rule in policy.authentication.in_order(policy.satisfy) {
        if tally.is_open() {
            tally.add(
                objection(rule, request, matched, context, needed)
                    .unwrap_or_else(RuleOutcome::allow),
            )?;
        }
    }
    tally.conclude(context.recipient.grpc.as_ref()).map(drop)
}

fn objection(
    rule: &AuthRule,
    request: &ClientRequest<'_>,
    matched: &Matched,
    context: &RequestContext<'_>,
    needed: &mut Vec<Arc<Provider>>,
) -> Option<RuleOutcome> {
    let challenge = match rule {
        AuthRule::MeshToken(_) => None,
        AuthRule::ApiKey(auth) => {
            (!auth.is_offered(request.headers())).then(|| api_key::challenge(auth, false))
        }
        AuthRule::Token(auth) => {
            // Of several issuers, only the token tells which one is needed.
            let only = auth
                .issuers
                .iter()
                .filter(|_| auth.issuers.len() == 1)
                .map(|it| it.provider.clone());
            token::offered(request, auth)
                .map(|_| needed.extend(only))
                .err()
        }
        AuthRule::Password(auth) => password::offered(request, auth)
            .is_none()
            .then(Challenge::default),
        AuthRule::Service(auth) => {
            let receiver =
                external::check_receiver(request, matched, auth, context.scripted.as_deref());
            return receiver.err().map(RuleOutcome::Unavailable);
        }
        AuthRule::Oidc(login) => {
            match oidc::session(request, login, context.own_cookies.as_ref()).err()? {
                NoSession::Refused(outcome) => return Some(outcome),
                NoSession::LogsIn => {
                    let provider = &login.client.provider;
                    needed.push(provider.clone());
                    Some(Challenge {
                        sign_in: HeaderValue::from_str(&provider.issuer).ok(),
                        ..Challenge::default()
                    })
                }
            }
        }
    };
    challenge.map(RuleOutcome::Challenge)
}
