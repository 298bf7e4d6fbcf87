//! Basic and digest authentication.

use portcullis_snapshot::access::passwords::PasswordAuth;
use portcullis_snapshot::routing::hosts::Route;
use portcullis_telemetry::reasons::Reason;

use super::digest;
use super::outcome::{AuthChallenge, RuleOutcome};
use super::password_checks::{self, PasswordCheck};
use crate::exchange::guards::UserCredentials;
use crate::pipeline::receive::request::ClientRequest;
use crate::pipeline::refusal::Refusal;

/// Returns the request's credentials, which are not verified yet.
pub fn presented(request: &ClientRequest<'_>, auth: &PasswordAuth) -> Option<UserCredentials> {
    match auth.digest_realm {
        Some(_) => Some(UserCredentials {
            name: digest::user(request.headers())?,
            password: Vec::new().into(),
        }),
        None => password_checks::basic_credentials(request.headers()),
    }
}

/// Returns the credentials if they are valid.
pub async fn check(
    request: &ClientRequest<'_>,
    auth: &PasswordAuth,
    route: &Route,
) -> Result<UserCredentials, RuleOutcome> {
    let challenge = |reason| {
        RuleOutcome::Challenge(AuthChallenge {
            lines: vec![auth.challenge.clone()],
            reason,
            ..AuthChallenge::default()
        })
    };

    // Digest authentication is verified without a slow hash, so it does not wait in the queue for
    // password checks.
    if let Some(realm) = &auth.digest_realm {
        digest::check(request, auth, realm).map_err(RuleOutcome::Challenge)?;
        return presented(request, auth).ok_or_else(|| challenge(None));
    }

    let credentials = presented(request, auth).ok_or_else(|| challenge(None))?;
    let passwords = &request.visitor().connection.pipeline.passwords;
    match passwords
        .check(&auth.users, &credentials, route.into())
        .await
    {
        PasswordCheck::Valid => Ok(credentials),
        PasswordCheck::Invalid => Err(challenge(Some(Reason::PasswordInvalid))),
        PasswordCheck::Busy => Err(RuleOutcome::Unavailable(Refusal::new(
            Reason::PasswordsBusy,
            "too many concurrent password checks, try again later",
        ))),
    }
}
