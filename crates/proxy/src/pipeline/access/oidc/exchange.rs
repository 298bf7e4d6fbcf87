//! The requests of the gateway to the provider that turn an authorization code into the claims of a user.

use std::fmt::Display;
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use data_encoding::BASE64;
use http::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE};
use http::{Request, StatusCode};
use portcullis_snapshot::oidc::{OidcClient, OidcLogin};
use portcullis_telemetry::reasons::Reason;
use portcullis_tokens::claims::Claims;
use portcullis_tokens::discovery::Metadata;
use portcullis_tokens::token::Audiences;
use portcullis_tokens::token::Expected;
use serde::Deserialize;

use super::flow::Flow;
use super::{form, user};
use crate::pipeline::providers::{self, VerifyError};
use crate::pipeline::refusal::Refusal;
use crate::pipeline::shared::Pipeline;

const JSON: &str = "application/json";

/// RFC 6749, sections 5.1 and 5.2.
#[derive(Default, Deserialize)]
struct TokenResponse {
    id_token: Option<String>,
    access_token: Option<String>,
    error: Option<String>,
}

#[derive(Debug, thiserror::Error)]
enum UserInfoError {
    #[error("{0}")]
    Outage(String),
    #[error("{0}")]
    Unusable(String),
}

pub struct Exchange<'a> {
    pub pipeline: &'a Rc<Pipeline>,
    pub client: &'a OidcClient,
    pub metadata: &'a Metadata,
}

impl Exchange<'_> {
    /// `logins` determine which claims are needed.
    pub async fn claims(
        &self,
        code: &str,
        redirect_uri: &str,
        flow: &Flow,
        logins: &[Arc<OidcLogin>],
    ) -> Result<Claims, Box<Refusal>> {
        let tokens = self.redeem(code, redirect_uri, flow).await?;
        let token = tokens.id_token.ok_or_else(|| self.failed("the provider sent no ID token"))?;
        let claims = self.verify(&token, flow).await?;
        let source = self.metadata.userinfo_endpoint.as_ref().zip(tokens.access_token);
        let is_required = user::lacks_required(&claims, self.client, logins);
        let Some((endpoint, token)) = source.filter(|_| is_required || user::lacks_address(&claims)) else {
            return Ok(claims);
        };
        self.complete(&claims, endpoint, &token).await.or_else(|error| {
            tracing::warn!(issuer = &*self.client.provider.issuer, %error, "cannot read the UserInfo of a login");
            match error {
                // The session would deny the user for longer than the outage lasts.
                UserInfoError::Outage(_) if is_required => Err(unavailable()),
                // Rules only allow, so a missing claim admits no other user.
                _ => Ok(claims),
            }
        })
    }

    async fn redeem(
        &self,
        code: &str,
        redirect_uri: &str,
        flow: &Flow,
    ) -> Result<TokenResponse, Box<Refusal>> {
        let (credentials, verifier) = (&self.client.credentials, flow.verifier());
        let (id, secret) = (&*credentials.client_id, credentials.client_secret.as_str());
        let mut parameters = vec![
            ("grant_type", "authorization_code"),
            ("code", code),
            ("redirect_uri", redirect_uri),
            ("code_verifier", &verifier),
        ];
        let mut request = Request::post(self.metadata.token_endpoint.as_deref().unwrap_or_default())
            .header(CONTENT_TYPE, "application/x-www-form-urlencoded")
            .header(ACCEPT, JSON);
        let supports =
            |method| self.metadata.token_endpoint_auth_methods_supported.iter().any(|it| it == method);
        if supports("client_secret_post") && !supports("client_secret_basic") {
            parameters.extend([("client_id", id), ("client_secret", secret)]);
        } else {
            // RFC 6749, section 2.3.1.
            let pair = format!("{}:{}", form::escaped(id), form::escaped(secret));
            request = request.header(AUTHORIZATION, format!("Basic {}", BASE64.encode(pair.as_bytes())));
        }
        let request = request.body(Bytes::from(form::encode(&parameters)));
        let request = request.map_err(|_| self.failed("the provider has no valid token endpoint"))?;
        let response = providers::send(&self.pipeline.upstream, &self.client.provider, request).await.map_err(|error| {
            tracing::warn!(issuer = &*self.client.provider.issuer, %error, "cannot reach the token endpoint");
            unavailable()
        })?;
        let tokens: TokenResponse = serde_json::from_slice(response.body()).unwrap_or_default();
        match (response.status(), tokens.error.as_deref().map(error_code)) {
            (StatusCode::OK, None) => Ok(tokens),
            // Any client can cause this, so it is no warning.
            (_, Some("invalid_grant")) => Err(invalid("the code has expired or was already used")),
            (_, Some(error)) => Err(self.failed(format_args!("the token endpoint responded with {error}"))),
            (status, None) => Err(self.failed(format_args!("the token endpoint responded with {status}"))),
        }
    }

    /// OpenID Connect Core, section 3.1.3.7.
    async fn verify(&self, token: &str, flow: &Flow) -> Result<Claims, Box<Refusal>> {
        let id = &self.client.credentials.client_id;
        let audiences = Audiences::OneOf([id.clone()].into());
        let expected = Expected::strict(&self.client.provider.issuer, &audiences);
        let claims = match providers::verify(self.pipeline, &self.client.provider, token, expected).await {
            Ok(verified) => verified.claims,
            Err(VerifyError::Unavailable) => return Err(unavailable()),
            Err(VerifyError::Invalid(error)) => {
                return Err(self.failed(format_args!("invalid ID token: {error}")));
            }
        };
        if claims.as_map().get("azp").is_some_and(|party| *party != **id) {
            return Err(self.failed("the ID token was issued to another client"));
        }
        if claims.text("nonce") != Some(&flow.nonce()) {
            return Err(self.failed("the ID token belongs to another login"));
        }
        Ok(claims)
    }

    async fn complete(&self, claims: &Claims, endpoint: &str, token: &str) -> Result<Claims, UserInfoError> {
        use UserInfoError::{Outage, Unusable};
        let request =
            Request::get(endpoint).header(AUTHORIZATION, format!("Bearer {token}")).header(ACCEPT, JSON);
        let request = request
            .body(Bytes::new())
            .map_err(|_| Unusable("the endpoint or the access token is malformed".into()))?;
        let response = providers::send(&self.pipeline.upstream, &self.client.provider, request).await;
        let response = response.map_err(|error| Outage(error.to_string()))?;
        let status = response.status();
        if status != StatusCode::OK {
            let is_outage = status.is_server_error() || status == StatusCode::TOO_MANY_REQUESTS;
            return Err((if is_outage { Outage } else { Unusable })(format!("HTTP status {status}")));
        }
        let info = Claims::from_json(response.body());
        let info = info.ok_or_else(|| Unusable("the response is no JSON object".into()))?;
        user::completed(claims, &info).ok_or_else(|| Unusable("the response is about another user".into()))
    }

    /// For a fault of the provider or of the client's registration.
    pub fn failed(&self, error: impl Display) -> Box<Refusal> {
        let (issuer, client_id) = (&*self.client.provider.issuer, &*self.client.credentials.client_id);
        tracing::warn!(issuer, client_id, %error, "login failed");
        Refusal::new(Reason::LoginFailed, format!("the login failed: {error}"))
    }
}

pub fn unavailable() -> Box<Refusal> {
    Refusal::new(Reason::ProviderUnavailable, "the login provider is unavailable, try again later")
}

/// For a callback that cannot end a login.
pub fn invalid(problem: impl Display) -> Box<Refusal> {
    Refusal::new(Reason::LoginInvalid, format!("{problem}; open the page again to log in"))
}

/// An error code of OAuth. Other texts of a provider or a client are not repeated.
pub fn error_code(text: &str) -> &str {
    let is_code =
        (1..=40).contains(&text.len()) && text.bytes().all(|it| it.is_ascii_lowercase() || it == b'_');
    if is_code { text } else { "an error" }
}
