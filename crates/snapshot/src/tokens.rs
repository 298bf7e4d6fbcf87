//! Routes that require a JSON Web Token (`jwt-issuer`).

use std::sync::Arc;

use http::HeaderName;
use portcullis_tokens::claims::ClaimName;
use portcullis_tokens::rules::ClaimRules;
use portcullis_tokens::token::Audiences;

use super::providers::Provider;

#[derive(Clone, Debug, PartialEq)]
pub struct TokenAuth {
    pub provider: Arc<Provider>,
    pub audiences: Audiences,
    pub source: TokenSource,
    pub required: ClaimRules,
    /// Request fields for the backend, with the claim that each gets.
    pub fields: Box<[(HeaderName, ClaimName)]>,
}

/// Where a request has its token.
#[derive(Clone, Debug, Default, PartialEq)]
pub enum TokenSource {
    /// `Authorization: Bearer`.
    #[default]
    Bearer,
    /// With the text that precedes the token.
    Field(HeaderName, Box<str>),
    Cookie(Box<str>),
}
