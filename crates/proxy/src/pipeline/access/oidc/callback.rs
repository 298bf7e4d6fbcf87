//! The redirect URI: ends a flow with a session, or with an error. It never starts another flow in place of one that
//! failed, so a browser cannot loop.

use std::rc::Rc;
use std::sync::Arc;

use aws_lc_rs::digest::{SHA256, digest};
use http::header::REFERRER_POLICY;
use http::{HeaderValue, StatusCode};
use portcullis_base::clock;
use portcullis_snapshot::access::oidc::{CALLBACK_PATH, OidcClient, OidcLogin};
use portcullis_snapshot::routing::hosts::Route;
use portcullis_telemetry::reasons::Reason;
use portcullis_tokens::vendors;

use super::exchange::{Exchange, error_code, invalid, unavailable};
use super::flow::Flow;
use super::session::{self, Session, Tokens};
use super::{form, logout, sharing, user};
use crate::exchange::own_cookies::SetCookies;
use crate::exchange::renewals::Renewal;
use crate::pipeline::context::RequestContext;
use crate::pipeline::receive::request::ClientRequest;
use crate::pipeline::refusal::Refusal;
use crate::pipeline::shared::Pipeline;
use crate::pipeline::{providers, responses};

/// Callbacks of a worker that wait for a provider. Any client can cause them. A namespace gets 64.
const MAX_WAITING: usize = 80;
/// In bytes, with tokens.
const USUAL_SESSION: usize = 8192;

/// A callback from the browser that started its flow.
struct Callback {
    pipeline: Rc<Pipeline>,
    /// All that share the session.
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

/// `routes` are those of the host with a login.
#[cold]
pub fn answer(
    request: &ClientRequest<'_>,
    query: &str,
    routes: &[Arc<Route>],
    context: &mut RequestContext<'_>,
) -> Box<Refusal> {
    match Callback::new(request, query, routes, context) {
        Ok((callback, login)) => Refusal::deferred(Reason::LoginCompleted, async move {
            without_referrer(*match callback.finish(&login.client).await {
                Err(refusal) if refusal.reason == Reason::LoginInvalid && callback.is_repeated => {
                    to_page(
                        &callback.flow,
                        &callback.origin,
                        SetCookies::default(),
                        Reason::LoginCompleted,
                    )
                }
                Ok(response) | Err(response) => response,
            })
        }),
        Err(refusal) => without_referrer(*refusal),
    }
}

impl Callback {
    fn new(
        request: &ClientRequest<'_>,
        query: &str,
        routes: &[Arc<Route>],
        context: &mut RequestContext<'_>,
    ) -> Result<(Self, Arc<OidcLogin>), Box<Refusal>> {
        let host = request.host().unwrap_or_default();
        let origin = request.callback_origin();
        let state = form::parameter(query, "state").unwrap_or_default();
        let id = state.split('.').next().unwrap_or_default();
        let mut all = routes
            .iter()
            .filter_map(|route| Some((route, route.policy.authentication.oidc()?)));
        let unknown = || invalid("this host has not started the login");
        let (route, login) = all
            .find(|(_, login)| *login.client.id == *id)
            .ok_or_else(unknown)?;
        let flow = Flow::of_state(&state, &login.client, host).ok_or_else(unknown)?;
        context.record.route = Some(route.clone());
        if flow.has_expired(clock::seconds()) {
            // The user has left the provider's page open. The next flow is a fresh one, so this happens only once.
            return Err(to_page(
                &flow,
                &origin,
                SetCookies::default(),
                Reason::SignIn,
            ));
        }
        if !flow.is_of_browser(context.own_cookies.as_ref()) {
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
            .map(|it| &it.session)
            .filter(|it| it.started >= flow.started);
        // A provider that sees a code twice revokes its tokens.
        let is_redeemed = |it: &Session| {
            it.tokens
                .as_ref()
                .is_some_and(|it| Some(it.code) == code.as_deref().map(mark))
        };
        if newer.is_some_and(|it| {
            is_redeemed(it) || error.as_ref().is_some_and(|it| it != "access_denied")
        }) {
            return Err(to_page(
                &flow,
                &origin,
                SetCookies::default(),
                Reason::LoginCompleted,
            ));
        }
        if let Some(error) = error {
            return Err(match error_code(&error) {
                "access_denied" => {
                    Refusal::new(Reason::LoginDenied, "access denied by the login provider")
                }
                error => Refusal::new(
                    Reason::LoginFailed,
                    format!("the login provider responded with {error}"),
                ),
            });
        }
        let callback = Self {
            pipeline: context.connection.pipeline.clone(),
            logins: sharing::logins_of(&login.client, routes),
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

    async fn finish(&self, client: &OidcClient) -> Result<Box<Refusal>, Box<Refusal>> {
        let Self {
            pipeline,
            logins,
            flow,
            origin,
            ..
        } = self;
        let _waiting = pipeline
            .callbacks
            .take(&client.provider.namespace, 1, MAX_WAITING)
            .ok_or_else(|| {
                Refusal::new(
                    Reason::ProviderUnavailable,
                    "too many logins wait for the provider, try again later",
                )
            })?;
        let metadata = providers::metadata(pipeline, &client.provider)
            .await
            .ok_or_else(unavailable)?;
        // RFC 9207: the code of one provider must not go to another.
        let is_optional = !metadata.authorization_response_iss_parameter_supported;
        let is_named = |iss: &String| {
            iss.split('/')
                .any(|part| vendors::names(&metadata.issuer, iss, Some(part)))
        };
        if !self.issuer.as_ref().map_or(is_optional, is_named) {
            return Err(invalid(
                "the callback is not from the provider of the login",
            ));
        }
        let key = digest(
            &SHA256,
            [flow.verifier(), self.code.clone()].concat().as_bytes(),
        );
        let key = key.as_ref().try_into().unwrap_or_default();
        let (mut pending, sender) =
            pipeline
                .providers
                .redemptions
                .join(key, USUAL_SESSION, clock::seconds());
        if sender.is_none()
            && let Ok(Some(Renewal::Granted(sealed))) =
                pending.wait_for(Option::is_some).await.as_deref()
        {
            if self.is_repeated {
                return Err(invalid("the code has been used"));
            }
            let cookies = session::cookies(sealed, client, sharing::lifetime(logins));
            return Ok(to_page(flow, origin, cookies, Reason::LoginCompleted));
        }
        let exchange = Exchange {
            pipeline,
            client,
            metadata: &metadata,
        };
        let response = exchange
            .redeem(&self.code, &format!("{origin}{CALLBACK_PATH}"), flow)
            .await?;
        let (claims, needs_user_info) = exchange
            .claims(&response, Some(&flow.nonce()), logins)
            .await?;
        let session = user::session(&claims, client, logins, clock::seconds());
        Refusal::check_work()?;
        let session =
            session.ok_or_else(|| exchange.failed("the ID token has no usable subject"))?;
        let tokens = exchange.kept(
            &response,
            Tokens {
                code: mark(&self.code),
                needs_user_info,
                ..Tokens::default()
            },
        );
        if let Some(Tokens {
            access, refresh, ..
        }) = &tokens
        {
            if client.options.token_field.is_some() && access.is_none() {
                return Err(exchange.failed("the provider sent no access token"));
            }
            if client.options.renewal.is_some() && refresh.is_none() {
                let issuer = &*client.provider.issuer;
                tracing::warn!(
                    issuer,
                    "the provider sent no refresh token, so the session ends after oidc-renew-interval: allow the client that grant"
                );
            }
        }
        let sealed = Session { tokens, ..session }
            .seal(client, &self.host)
            .ok_or_else(|| {
                Refusal::new(
                    Reason::SessionTooLarge,
                    "your account has more groups than a session can hold",
                )
            })?;
        sender
            .into_iter()
            .for_each(|it| _ = it.send_replace(Some(Renewal::Granted((*sealed).into()))));
        let mut cookies = session::cookies(&sealed, client, sharing::lifetime(logins));
        if let Some(token) = response
            .id_token
            .filter(|_| metadata.end_session_endpoint.is_some())
        {
            logout::keep_hint(token, client, &self.host, &mut cookies);
        }
        Ok(to_page(flow, origin, cookies, Reason::LoginCompleted))
    }
}

fn mark(code: &str) -> u32 {
    digest(&SHA256, code.as_bytes())
        .as_ref()
        .first_chunk()
        .map_or(0, |start| u32::from_be_bytes(*start))
}

fn to_page(flow: &Flow, origin: &str, cookies: SetCookies, reason: Reason) -> Box<Refusal> {
    match flow.page(origin) {
        Some(page) => Refusal::ready(
            responses::with_cookies(responses::redirect(StatusCode::FOUND, page), cookies),
            reason,
        ),
        None => invalid("the page of the login has no valid URL"),
    }
}

/// The URL has the code, and the request for the icon of an error would repeat it in `Referer`.
fn without_referrer(refusal: Refusal) -> Box<Refusal> {
    let reason = refusal.reason;
    let mut response = refusal.into_response(None);
    if !response.status().is_redirection() {
        response
            .headers_mut()
            .insert(REFERRER_POLICY, HeaderValue::from_static("no-referrer"));
    }
    Refusal::ready(response, reason)
}
