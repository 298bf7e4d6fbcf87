//! The redirect URI: ends a flow with a session, or with an error. It never starts another flow in place of one that
//! failed, so a browser cannot loop.

use std::rc::Rc;
use std::sync::Arc;

use http::header::REFERRER_POLICY;
use http::{HeaderValue, StatusCode};
use portcullis_base::clock;
use portcullis_snapshot::hosts::Route;
use portcullis_snapshot::oidc::{CALLBACK_PATH, OidcClient, OidcLogin};
use portcullis_telemetry::reasons::Reason;

use super::exchange::{Exchange, error_code, invalid, unavailable};
use super::flow::Flow;
use super::{form, user};
use crate::exchange::own_cookies::SetCookies;
use crate::pipeline::context::RequestContext;
use crate::pipeline::receive::request::ClientRequest;
use crate::pipeline::refusal::Refusal;
use crate::pipeline::shared::Pipeline;
use crate::pipeline::{providers, responses};

/// Callbacks of a worker that wait for a provider. Any client can cause them. A namespace gets 64.
const MAX_WAITING: usize = 80;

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
}

/// Whether the query of a callback names `client`.
pub fn is_for(query: &str, client: &OidcClient) -> bool {
    form::parameter(query, "state").is_some_and(|state| state.split('.').next() == Some(&*client.id))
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
            without_referrer(*callback.finish(&login.client).await.unwrap_or_else(|refusal| refusal))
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
        let (host, origin) = (request.host().unwrap_or_default(), request.callback_origin());
        let state = form::parameter(query, "state").unwrap_or_default();
        let id = state.split('.').next().unwrap_or_default();
        let sharing = routes.iter().filter_map(|route| Some((route, route.policy.authentication.oidc()?)));
        let mut sharing = sharing.filter(|(_, login)| *login.client.id == *id).peekable();
        let unknown = || invalid("this host has not started the login");
        let (route, login) = *sharing.peek().ok_or_else(unknown)?;
        let flow = Flow::of_state(&state, &login.client, host).ok_or_else(unknown)?;
        context.record.route = Some(route.clone());
        if flow.has_expired(clock::seconds()) {
            // The user has left the provider's page open. The next flow is a fresh one, so this happens only once.
            return Err(to_page(&flow, &origin, SetCookies::default(), Reason::SignIn));
        }
        if !flow.is_of_browser(context.own_cookies.as_ref()) {
            return Err(invalid("the login started in another browser, or this one refuses cookies"));
        }
        if let Some(error) = form::parameter(query, "error") {
            return Err(match error_code(&error) {
                "access_denied" => Refusal::new(Reason::LoginDenied, "access denied by the login provider"),
                error => {
                    Refusal::new(Reason::LoginFailed, format!("the login provider responded with {error}"))
                }
            });
        }
        let code = form::parameter(query, "code").filter(|code| !code.is_empty());
        let callback = Self {
            pipeline: context.connection.pipeline.clone(),
            logins: sharing.map(|(_, login)| login.clone()).collect(),
            code: code.ok_or_else(|| invalid("the callback has no code"))?,
            issuer: form::parameter(query, "iss"),
            host: host.into(),
            flow,
            origin,
        };
        Ok((callback, login.clone()))
    }

    async fn finish(&self, client: &OidcClient) -> Result<Box<Refusal>, Box<Refusal>> {
        let Self { pipeline, logins, flow, origin, .. } = self;
        let _waiting =
            pipeline.callbacks.take(&client.provider.namespace, 1, MAX_WAITING).ok_or_else(|| {
                Refusal::new(
                    Reason::ProviderUnavailable,
                    "too many logins wait for the provider, try again later",
                )
            })?;
        let metadata = providers::metadata(pipeline, &client.provider).await.ok_or_else(unavailable)?;
        // RFC 9207: the code of one provider must not go to another.
        let is_optional = !metadata.authorization_response_iss_parameter_supported;
        if !self.issuer.as_ref().map_or(is_optional, |issuer| *issuer == metadata.issuer) {
            return Err(invalid("the callback is not from the provider of the login"));
        }
        let exchange = Exchange { pipeline, client, metadata: &metadata };
        let claims = exchange.claims(&self.code, &format!("{origin}{CALLBACK_PATH}"), flow, logins).await?;
        let session = user::session(&claims, client, logins, clock::seconds());
        Refusal::check_work()?;
        let session = session.ok_or_else(|| exchange.failed("the ID token has no usable subject"))?;
        let lifetime = logins.iter().map(|login| login.lifetime.as_secs()).max().unwrap_or_default();
        let cookies = session.cookies(client, &self.host, lifetime).ok_or_else(|| {
            Refusal::new(Reason::SessionTooLarge, "your account has more groups than a session can hold")
        })?;
        Ok(to_page(flow, origin, cookies, Reason::LoginCompleted))
    }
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
    let (reason, mut response) = (refusal.reason, refusal.into_response(None));
    if !response.status().is_redirection() {
        response.headers_mut().insert(REFERRER_POLICY, HeaderValue::from_static("no-referrer"));
    }
    Refusal::ready(response, reason)
}
