//! Login by OpenID Connect (`docs/login.md`): the authorization code flow with PKCE.
//!
//! The gateway stores nothing. A [`flow`] is sealed into `state`, and a [`session`] into a cookie, so any replica
//! continues what another one has started.

pub mod cache;
pub mod callback;
mod exchange;
mod flow;
mod form;
#[cfg(any(test, feature = "testing"))]
pub mod fuzz;
pub mod logout;
mod session;
#[cfg(any(test, feature = "testing"))]
mod testing;
mod user;

use std::rc::Rc;

use http::header::ACCEPT;
use http::{HeaderName, HeaderValue, Method};
use portcullis_base::clock;
use portcullis_snapshot::oidc::{CALLBACK_PATH, LOGOUT_PATH, OidcLogin};
use portcullis_telemetry::reasons::Reason;

use self::cache::OpenSession;
use self::flow::Flow;
use self::session::Verdict;
use super::outcome::{Challenge, RuleOutcome};
use crate::exchange::own_cookies::SetCookies;
use crate::pipeline::accel::Redirected;
use crate::pipeline::providers;
use crate::pipeline::receive::request::ClientRequest;
use crate::pipeline::refusal::Refusal;

const SEC_FETCH_MODE: HeaderName = HeaderName::from_static("sec-fetch-mode");

/// Why no session allows a request.
pub enum NoSession {
    /// The browser is sent to the provider.
    LogsIn,
    Refused(RuleOutcome),
}

/// Returns the session that allows the request. `cookies` is the `Cookie` field of the client, if it has one of a login.
pub async fn check(
    request: &ClientRequest<'_>,
    login: &OidcLogin,
    cookies: Option<&HeaderValue>,
) -> Result<Rc<OpenSession>, RuleOutcome> {
    match session(request, login, cookies) {
        Ok(session) => Ok(session),
        Err(NoSession::Refused(outcome)) => Err(outcome),
        // Boxed, to keep the future small for a request with a session.
        Err(NoSession::LogsIn) => Err(Box::pin(start(request, login, cookies)).await),
    }
}

/// The part of [`check`] that does not need the provider.
#[inline]
pub fn session(
    request: &ClientRequest<'_>,
    login: &OidcLogin,
    cookies: Option<&HeaderValue>,
) -> Result<Rc<OpenSession>, NoSession> {
    check_scheme(request).map_err(|refusal| NoSession::Refused(RuleOutcome::Deny(refusal)))?;
    let redirected = request.head().extensions().get::<Redirected>();
    // The backend of another namespace cannot request a page in the name of the user.
    let cookies =
        cookies.filter(|_| redirected.is_none_or(|it| it.namespace == login.client.provider.namespace));
    let (cache, host) = (&request.visitor().connection.pipeline.sessions, request.host().unwrap_or_default());
    let session = cookies.and_then(|cookies| cache.open(cookies, &login.client, host));
    let verdict = session.as_ref().map_or(Verdict::Expired, |it| it.session.verdict(login, clock::seconds()));
    let can_log_in = || redirected.is_none() && is_navigation(request);
    Err(NoSession::Refused(match (verdict, session) {
        (Verdict::Allowed, Some(session)) => return Ok(session),
        (Verdict::Expired | Verdict::Outdated, _) if can_log_in() => return Err(NoSession::LogsIn),
        (Verdict::Denied | Verdict::Outdated, _) => RuleOutcome::Deny(Refusal::new(
            Reason::LoginDenied,
            format!("access denied for your account; to use another one, open {LOGOUT_PATH}"),
        )),
        _ => RuleOutcome::Challenge(Challenge::default()),
    }))
}

/// Browsers neither store nor send the cookies over plain HTTP.
fn check_scheme(request: &ClientRequest<'_>) -> Result<(), Box<Refusal>> {
    if request.visitor().is_https() {
        Ok(())
    } else {
        Err(Refusal::new(Reason::LoginInClear, "the login requires HTTPS"))
    }
}

/// Whether a browser loads a page, and can show that of the provider instead. A redirect would lose the data of a form.
fn is_navigation(request: &ClientRequest<'_>) -> bool {
    let headers = request.headers();
    let accepts_page =
        || headers.get(ACCEPT).and_then(|it| it.to_str().ok()).is_some_and(|it| it.contains("text/html"));
    request.method() == Method::GET
        && request.visitor().connection.subrequest.is_none()
        && headers.get(SEC_FETCH_MODE).map_or_else(accepts_page, |mode| mode == "navigate")
}

/// Redirects to the provider (OpenID Connect Core, section 3.1.2.1).
async fn start(request: &ClientRequest<'_>, login: &OidcLogin, cookies: Option<&HeaderValue>) -> RuleOutcome {
    let (client, mut new_cookies) = (&login.client, SetCookies::default());
    let metadata = providers::metadata(&request.visitor().connection.pipeline, &client.provider).await;
    let page = metadata.and_then(|metadata| {
        let flow = Flow::start(request.uri(), cookies, &mut new_cookies, clock::seconds())?;
        let parameters = [
            ("response_type", "code"),
            ("client_id", &*client.credentials.client_id),
            ("redirect_uri", &(request.callback_origin() + CALLBACK_PATH)),
            ("scope", &client.scopes),
            ("state", &flow.state(client, request.host().unwrap_or_default())?),
            ("nonce", &flow.nonce()),
            ("code_challenge", &flow.challenge()),
            ("code_challenge_method", "S256"),
        ];
        form::url(metadata.authorization_endpoint.as_ref()?, &parameters)
    });
    match page {
        Some(page) => RuleOutcome::Challenge(Challenge {
            sign_in: Some(page),
            cookies: Some(new_cookies),
            ..Challenge::default()
        }),
        None => RuleOutcome::Unavailable(exchange::unavailable()),
    }
}
