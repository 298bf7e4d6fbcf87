//! Deletes the sessions of a browser, and sends it to the provider, which would otherwise log it in again unasked
//! (OpenID Connect RP-Initiated Logout).

use std::sync::Arc;

use http::{HeaderValue, StatusCode};
use portcullis_snapshot::hosts::Route;
use portcullis_snapshot::oidc::OidcClient;
use portcullis_telemetry::reasons::Reason;

use super::{form, session};
use crate::pipeline::context::RequestContext;
use crate::pipeline::receive::request::ClientRequest;
use crate::pipeline::refusal::Refusal;
use crate::pipeline::{providers, responses};

/// Whether `cookies` have a session of `client`.
pub fn is_for(cookies: Option<&HeaderValue>, client: &OidcClient) -> bool {
    cookies.is_some_and(|cookies| session::sealed(cookies, client).is_some())
}

/// `routes` are those of the host with a login, the oldest first.
#[cold]
pub fn answer(
    request: &ClientRequest<'_>,
    routes: &[Arc<Route>],
    context: &RequestContext<'_>,
) -> Box<Refusal> {
    let cookies = context.own_cookies.as_ref();
    let deletion = session::deletion(cookies);
    let respond = move |page: Option<HeaderValue>| {
        let response = match page {
            Some(page) => responses::redirect(StatusCode::SEE_OTHER, page),
            None => responses::plain(StatusCode::OK, "you are logged out"),
        };
        Refusal::ready(responses::with_cookies(response, deletion), Reason::Logout)
    };
    let mut logins = routes.iter().filter_map(|route| route.policy.authentication.oidc());
    let in_use = logins.clone().find(|login| is_for(cookies, &login.client));
    // The session at the provider can outlast the cookie.
    let Some(login) = in_use.or_else(|| logins.next()).cloned() else { return respond(None) };
    let pipeline = request.visitor().connection.pipeline.clone();
    Refusal::deferred(Reason::Logout, async move {
        let (client, metadata) =
            (&login.client, providers::metadata(&pipeline, &login.client.provider).await);
        let endpoint = metadata.as_ref().and_then(|metadata| metadata.end_session_endpoint.as_ref());
        respond(
            endpoint
                .and_then(|endpoint| form::url(endpoint, &[("client_id", &client.credentials.client_id)])),
        )
    })
}
