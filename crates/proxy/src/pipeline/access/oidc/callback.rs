//! The redirect URI, which ends a flow with a session or an error. It never starts another flow in
//! place of a failed one, so a browser cannot loop.

use std::rc::Rc;
use std::sync::Arc;

use aws_lc_rs::digest::{SHA256, digest};
use http::header::REFERRER_POLICY;
use http::{HeaderValue, StatusCode};
use portcullis_base::clock;
use portcullis_base::digests::Sha256;
use portcullis_snapshot::access::oidc::{CALLBACK_PATH, OidcClient, OidcLogin};
use portcullis_snapshot::routing::hosts::Route;
use portcullis_telemetry::reasons::Reason;
use portcullis_tokens::discovery::ProviderMetadata;
use portcullis_tokens::vendors;

use super::exchange::{TokenExchange, TokenResponse, UserClaims, error_code, invalid, unavailable};
use super::flow::Flow;
use super::session::{self, LoginSession, Tokens};
use super::{form, logout, sharing, user};
use crate::exchange::handles::Handle;
use crate::exchange::own_cookies::SetCookies;
use crate::exchange::renewals::RenewalResult;
use crate::pipeline::context::RequestContext;
use crate::pipeline::receive::request::ClientRequest;
use crate::pipeline::refusal::Refusal;
use crate::pipeline::shared::Pipeline;
use crate::pipeline::{providers, responses};

/// The limit on a worker's callbacks that wait for a provider, which any client can cause. One
/// namespace gets at most 64.
const MAX_WAITING: usize = 80;
/// The bytes that are reserved for remembering a session with tokens.
const TYPICAL_SESSION_BYTES: usize = 8192;

/// A callback from the browser that started its flow.
struct Callback {
    pipeline: Rc<Pipeline>,
    /// All logins that share the session.
    logins: Vec<Arc<OidcLogin>>,
    flow: Flow,
    host: String,
    origin: String,
    code: String,
    issuer: Option<String>,
    /// The browser has logged in since the flow started, and its back button repeats the callback.
    is_repeated: bool,
}

/// Whether the query of a callback names `client`.
pub fn is_for(query: &str, client: &OidcClient) -> bool {
    form::parameter(query, "state")
        .is_some_and(|state| state.split('.').next() == Some(&*client.id))
}

/// Answers a callback. `routes` are the host's routes that have a login.
#[cold]
pub fn answer(
    request: &ClientRequest<'_>,
    query: &str,
    routes: &[Arc<Route>],
    context: &mut RequestContext<'_>,
) -> Box<Refusal> {
    let (callback, login) = match Callback::new(request, query, routes, context) {
        Ok(accepted) => accepted,
        Err(refusal) => return without_referrer(*refusal),
    };

    Refusal::deferred(Reason::LoginCompleted, async move {
        let response = match callback.finish(&login.client).await {
            // The code has been used, but this browser already has its session.
            Err(refusal) if refusal.reason == Reason::LoginInvalid && callback.is_repeated => {
                back_to_page(&callback.flow, &callback.origin, Reason::LoginCompleted)
            }
            Ok(response) | Err(response) => response,
        };
        without_referrer(*response)
    })
}

impl Callback {
    /// Validates a callback as far as is possible without a request to the provider.
    fn new(
        request: &ClientRequest<'_>,
        query: &str,
        routes: &[Arc<Route>],
        context: &mut RequestContext<'_>,
    ) -> Result<(Self, Arc<OidcLogin>), Box<Refusal>> {
        let host = request.host().unwrap_or_default();
        let origin = request.callback_origin();
        let state = form::parameter(query, "state").unwrap_or_default();
        let Some((route, login, flow)) = open_state(&state, routes, host) else {
            return Err(invalid("this host has not started the login"));
        };
        context.record.route = Some(Handle::new(route.clone()));

        if flow.has_expired(clock::for_credentials()) {
            // The user has left the provider's page open for too long. The redirect starts a fresh
            // flow, so this happens only once.
            return Err(back_to_page(&flow, &origin, Reason::SignIn));
        }

        // Without this check, an attacker could make a victim's browser complete the attacker's
        // login.
        if !flow.matches_browser(context.own_cookies.as_ref()) {
            return Err(invalid(
                "the login started in another browser, or this one refuses cookies",
            ));
        }

        let code = form::parameter(query, "code");
        let error = form::parameter(query, "error");
        let sessions = &context.connection.pipeline.sessions;
        let open = context
            .own_cookies
            .as_ref()
            .and_then(|cookies| sessions.open(cookies, &login.client, host));
        let newer = open
            .as_ref()
            .map(|open| &open.session)
            .filter(|session| session.started >= flow.started);

        // A browser that has logged in since the flow started keeps its session. Its code must not
        // be redeemed again, because a provider that sees a code twice revokes its tokens. A
        // provider error does not matter either, unless it is a denial, which the user must see.
        if let Some(session) = newer {
            let has_failed = error.as_ref().is_some_and(|error| error != "access_denied");
            if is_redeemed_for(session, code.as_deref()) || has_failed {
                return Err(back_to_page(&flow, &origin, Reason::LoginCompleted));
            }
        }
        if let Some(error) = error {
            return Err(provider_error(&error));
        }

        let callback = Self {
            pipeline: context.connection.pipeline.clone(),
            logins: sharing::logins_with_client(&login.client, routes),
            is_repeated: newer.is_some(),
            code: code
                .filter(|code| !code.is_empty())
                .ok_or_else(|| invalid("the callback has no code"))?,
            issuer: form::parameter(query, "iss"),
            host: host.into(),
            flow,
            origin,
        };
        Ok((callback, login.clone()))
    }

    /// Redeems the code. On success, returns the redirect that sets the session cookie.
    async fn finish(&self, client: &OidcClient) -> Result<Box<Refusal>, Box<Refusal>> {
        let Self {
            pipeline,
            logins,
            flow,
            origin,
            ..
        } = self;

        // Each callback takes one of a limited number of slots, because it may wait for the
        // provider.
        let _waiting = pipeline
            .callbacks
            .take(&client.provider.namespace, 1, MAX_WAITING)
            .ok_or_else(busy)?;

        let metadata = providers::metadata(pipeline, &client.provider)
            .await
            .ok_or_else(unavailable)?;
        self.check_issuer(&metadata)?;

        // Only the first of several callbacks with the same code gets a sender, and redeems it. The
        // others use its session, because a provider that sees a code twice revokes its tokens. If
        // the first fails, they try themselves.
        let redemptions = &pipeline.providers.redemptions;
        let (mut pending, sender) =
            redemptions.join(self.key(), TYPICAL_SESSION_BYTES, clock::for_credentials());
        if sender.is_none()
            && let Ok(Some(RenewalResult::Granted(sealed))) =
                pending.wait_for(Option::is_some).await.as_deref()
        {
            // The browser has a newer session, which the stored result must not replace. The caller
            // redirects it to its page.
            if self.is_repeated {
                return Err(invalid("the code has been used"));
            }
            let cookies = session::cookies(sealed, client, sharing::lifetime(logins));
            return Ok(to_page(flow, origin, cookies, Reason::LoginCompleted));
        }

        let exchange = TokenExchange {
            pipeline,
            client,
            metadata: &metadata,
        };
        let response = exchange
            .redeem(&self.code, &format!("{origin}{CALLBACK_PATH}"), flow)
            .await?;
        let UserClaims {
            claims,
            needs_user_info,
        } = exchange
            .claims(&response, Some(&flow.nonce()), logins)
            .await?;

        let session = user::session(&claims, client, logins, clock::for_credentials());

        // The session is incomplete if the request's CPU allowance ran out while its claims were
        // matched.
        Refusal::check_work()?;
        let session =
            session.ok_or_else(|| exchange.failed("the ID token has no usable subject"))?;

        let initial = Tokens {
            code: code_digest(&self.code),
            needs_user_info,
            ..Tokens::default()
        };
        let sealed = self.seal(session, initial, &exchange, &response)?;
        if let Some(sender) = sender {
            sender.send_replace(Some(RenewalResult::Granted((*sealed).into())));
        }

        let mut cookies = session::cookies(&sealed, client, sharing::lifetime(logins));

        // The provider's logout page needs the ID token as `id_token_hint`.
        if metadata.end_session_endpoint.is_some()
            && let Some(token) = response.id_token
        {
            logout::keep_hint(token, client, &self.host, &mut cookies);
        }
        Ok(to_page(flow, origin, cookies, Reason::LoginCompleted))
    }

    /// Checks the `iss` parameter, so that one provider's code is never sent to another (RFC 9207).
    fn check_issuer(&self, metadata: &ProviderMetadata) -> Result<(), Box<Refusal>> {
        let is_expected = match &self.issuer {
            // A multi-tenant issuer has a placeholder for the tenant, so each segment is tried as
            // its value.
            Some(iss) => iss
                .split('/')
                .any(|part| vendors::issuer_matches(&metadata.issuer, iss, Some(part))),
            None => !metadata.authorization_response_iss_parameter_supported,
        };
        if !is_expected {
            return Err(invalid(
                "the callback is not from the provider of the login",
            ));
        }
        Ok(())
    }

    /// Identifies the redemption of this code in this flow.
    fn key(&self) -> Sha256 {
        let text = self.flow.verifier() + &self.code;
        Sha256::from_output(digest(&SHA256, text.as_bytes()))
    }

    /// Adds the tokens that the client's options need to `session`, and encrypts it.
    fn seal(
        &self,
        session: LoginSession,
        initial: Tokens,
        exchange: &TokenExchange<'_>,
        response: &TokenResponse,
    ) -> Result<String, Box<Refusal>> {
        let client = exchange.client;
        let tokens = exchange.tokens_to_keep(response, initial);

        // There are no tokens if the options need neither renewal nor an access token.
        if let Some(Tokens {
            access, refresh, ..
        }) = &tokens
        {
            // The backend is configured to get the access token in this field, so the login is
            // useless without one.
            if client.options.token_field.is_some() && access.is_none() {
                return Err(exchange.failed("the provider sent no access token"));
            }
            if client.options.renewal.is_some() && refresh.is_none() {
                let issuer = &*client.provider.issuer;
                tracing::warn!(
                    issuer,
                    "the provider sent no refresh token, so the session ends after \
                     oidc-renew-interval: allow the client that grant"
                );
            }
        }

        let sealed = LoginSession { tokens, ..session }.seal(client, &self.host);
        sealed.ok_or_else(|| {
            Refusal::new(
                Reason::SessionTooLarge,
                "your account has more groups than a session can hold",
            )
        })
    }
}

/// Finds the login whose client `state` names, and decrypts the flow with its key.
fn open_state<'a>(
    state: &str,
    routes: &'a [Arc<Route>],
    host: &str,
) -> Option<(&'a Arc<Route>, &'a Arc<OidcLogin>, Flow)> {
    let id = state.split('.').next().unwrap_or_default();
    let (route, login) = routes
        .iter()
        .filter_map(|route| Some((route, route.policy.authentication.oidc()?)))
        .find(|(_, login)| *login.client.id == *id)?;
    Some((route, login, Flow::from_state(state, &login.client, host)?))
}

fn is_redeemed_for(session: &LoginSession, code: Option<&str>) -> bool {
    matches!((&session.tokens, code), (Some(tokens), Some(code)) if tokens.code == code_digest(code))
}

/// Returns the response to a callback with an `error` parameter (RFC 6749, section 4.1.2.1).
fn provider_error(error: &str) -> Box<Refusal> {
    match error_code(error) {
        "access_denied" => Refusal::new(Reason::LoginDenied, "access denied by the login provider"),
        error => Refusal::new(
            Reason::LoginFailed,
            format!("the login provider responded with {error}"),
        ),
    }
}

fn busy() -> Box<Refusal> {
    Refusal::new(
        Reason::ProviderUnavailable,
        "too many logins wait for the provider, try again later",
    )
}

fn code_digest(code: &str) -> u32 {
    digest(&SHA256, code.as_bytes())
        .as_ref()
        .first_chunk()
        .map_or(0, |start| u32::from_be_bytes(*start))
}

/// Redirects like [`to_page`], without a new session.
fn back_to_page(flow: &Flow, origin: &str, reason: Reason) -> Box<Refusal> {
    to_page(flow, origin, SetCookies::default(), reason)
}

/// Redirects to the page that the user requested before the login.
fn to_page(flow: &Flow, origin: &str, cookies: SetCookies, reason: Reason) -> Box<Refusal> {
    match flow.page(origin) {
        Some(page) => Refusal::ready(
            responses::with_cookies(responses::redirect(StatusCode::FOUND, page), cookies),
            reason,
        ),
        None => invalid("the page of the login has no valid URL"),
    }
}

/// Adds `Referrer-Policy: no-referrer` to an error. The URL contains the code, which the browser's
/// favicon request would repeat in `Referer`.
fn without_referrer(refusal: Refusal) -> Box<Refusal> {
    let reason = refusal.reason;
    let mut response = refusal.into_response();
    if !response.status().is_redirection() {
        response
            .headers_mut()
            .insert(REFERRER_POLICY, HeaderValue::from_static("no-referrer"));
    }
    Refusal::ready(response, reason)
}
