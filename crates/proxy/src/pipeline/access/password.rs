//! Basic and digest authentication.

use std::sync::Arc;

use portcullis_base::fields::Fields;
use portcullis_snapshot::passwords::PasswordAuth;
use portcullis_telemetry::reasons::Reason;

use super::digest;
use super::outcome::{Challenge, Identity, RuleOutcome};
use super::password_checks::{Credentials, PasswordCheck};
use crate::pipeline::receive::request::ClientRequest;
use crate::pipeline::refusal::Refusal;

/// The name that [`check`] verifies.
pub fn user(headers: &Fields, auth: &PasswordAuth) -> Option<Vec<u8>> {
    if auth.digest_realm.is_some() { digest::user(headers) } else { Some(Credentials::of(headers)?.name) }
}

pub async fn check(request: &ClientRequest<'_>, auth: &PasswordAuth, namespace: &Arc<str>) -> RuleOutcome {
    let challenge = |line| RuleOutcome::Challenge(Challenge { lines: vec![line], ..Challenge::default() });
    if let Some(realm) = &auth.digest_realm {
        return digest::check(request, auth, realm)
            .map_or_else(challenge, |()| RuleOutcome::Allow(Identity::default()));
    }
    let passwords = &request.visitor().connection.pipeline.passwords;
    let check = match Credentials::of(request.headers()) {
        Some(credentials) => passwords.check(&auth.users, credentials, namespace).await,
        None => PasswordCheck::Invalid,
    };
    match check {
        PasswordCheck::Valid => RuleOutcome::Allow(Identity::default()),
        PasswordCheck::Invalid => challenge(auth.challenge.clone()),
        PasswordCheck::Busy => RuleOutcome::Unavailable(Refusal::new(
            Reason::PasswordsBusy,
            "too many concurrent password checks, try again later",
        )),
    }
}
