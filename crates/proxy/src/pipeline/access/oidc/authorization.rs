//! The URL of the provider's login page (OpenID Connect Core, section 3.1.2.1).

use http::HeaderValue;
use portcullis_snapshot::access::oidc::{CALLBACK_PATH, OidcClient};
use portcullis_tokens::discovery::Metadata;
use portcullis_tokens::vendors;

use super::flow::Flow;
use super::form;
use crate::pipeline::receive::request::ClientRequest;

const OFFLINE_ACCESS: &str = "offline_access";

pub fn page(
    request: &ClientRequest<'_>,
    client: &OidcClient,
    metadata: &Metadata,
    flow: &Flow,
) -> Option<HeaderValue> {
    let options = &client.options;
    let issuer = &*client.provider.issuer;
    // Keycloak issues a refresh token without it. With it, the token would outlast the logout there.
    let is_offline = options.renewal.is_some()
        && options.scopes.is_none()
        && !vendors::is_keycloak(issuer)
        && metadata
            .scopes_supported
            .iter()
            .any(|it| it == OFFLINE_ACCESS);
    let scopes: Vec<_> = [options.scopes()]
        .into_iter()
        .chain(is_offline.then_some(OFFLINE_ACCESS))
        .collect();
    let own = [
        ("response_type", "code"),
        ("client_id", &*client.credentials.client_id),
        ("redirect_uri", &(request.callback_origin() + CALLBACK_PATH)),
        ("scope", &scopes.join(" ")),
        (
            "state",
            &flow.state(client, request.host().unwrap_or_default())?,
        ),
        ("nonce", &flow.nonce()),
        ("code_challenge", &flow.challenge()),
        ("code_challenge_method", "S256"),
    ];
    let stated = options.parameters.as_deref();
    let of_google = [("access_type", "offline"), ("prompt", "consent")]
        .into_iter()
        .filter(|(name, _)| {
            options.renewal.is_some()
                && vendors::is_google(issuer)
                && form::parameter(stated.unwrap_or(""), name).is_none()
        });
    let url = form::url(
        metadata.authorization_endpoint.as_ref()?,
        &Vec::from_iter(own.into_iter().chain(of_google)),
    )?;
    match stated {
        Some(stated) => HeaderValue::try_from([url.as_bytes(), stated.as_bytes()].join(&b'&')).ok(),
        None => Some(url),
    }
}
