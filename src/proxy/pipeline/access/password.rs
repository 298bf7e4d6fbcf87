//! Basic and digest authentication.

use super::digest;
use super::password_checks::{Credentials, PasswordCheck};
use super::verdict::{Challenge, Identity, Verdict};
use crate::proxy::pipeline::receive::request::ClientRequest;
use crate::proxy::pipeline::refusal::Refusal;
use crate::snapshot::passwords::PasswordAuth;
use crate::telemetry::reasons::Reason;

pub async fn check(request: &ClientRequest<'_>, auth: &PasswordAuth) -> Verdict {
    let challenge = |line| Verdict::Challenge(Challenge { lines: vec![line], sign_in: None });
    if let Some(realm) = &auth.digest_realm {
        return digest::check(request, auth, realm)
            .map_or_else(challenge, |()| Verdict::Allow(Identity::default()));
    }
    let passwords = &request.visitor().connection.pipeline.passwords;
    let check = match Credentials::of(request.headers()) {
        Some(credentials) => passwords.check(&auth.users, credentials).await,
        None => PasswordCheck::Invalid,
    };
    match check {
        PasswordCheck::Valid => Verdict::Allow(Identity::default()),
        PasswordCheck::Invalid => challenge(auth.challenge.clone()),
        PasswordCheck::Busy => Verdict::Unavailable(Refusal::new(
            Reason::PasswordsBusy,
            "too many concurrent password checks, try again later",
        )),
    }
}
