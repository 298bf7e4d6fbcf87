//! Authentication of callers of the CSR service.
//!
//! The result is one SPIFFE ID. Authenticators run in a fixed order, and the first success wins:
//! the client certificate, JWTs verified with issuer keys, TokenReview. [`AuthnError`] is for the
//! log only; clients get one generic message. It contains no part of a token.

pub mod accounts;
pub mod api_server;
mod https;
pub mod impersonation;
pub mod issuers;
pub mod jwt;
pub mod token_review;

use std::net::IpAddr;
use std::sync::Arc;

use portcullis_tls::spiffe::{SpiffeError, SpiffeId};
use portcullis_tokens::token::{Jwt, JwtRejection};
use time::OffsetDateTime;
use tokio::sync::Notify;

use self::jwt::{JwtError, JwtIssuer};
use self::token_review::{TokenReviewError, TokenReviewer};
use super::authority::ClientCertificateError;
use super::certificate::ParsedCertificate;

pub const MAX_TOKEN_BYTES: usize = 16 * 1024;

/// An authenticated client of the CSR service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuthenticatedCaller {
    pub id: SpiffeId,
    /// Required for impersonation only.
    pub pod: Option<CallerPod>,
    pub method: AuthnMethod,
}

/// The pod that a token is bound to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CallerPod {
    pub name: String,
    pub uid: String,
}

/// The authenticator that accepted a caller.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AuthnMethod {
    ClientCertificate,
    Jwt,
    TokenReview,
}

/// The credentials that a caller presents.
#[derive(Clone, Copy, Default)]
pub struct CallerCredentials<'a> {
    /// Result of verifying the client certificate for this call.
    pub certificate: Option<Result<&'a ParsedCertificate, &'a ClientCertificateError>>,
    /// From the `authorization: Bearer …` header.
    pub token: Option<&'a str>,
    /// From the `clusterid` header; empty means the CA's own cluster.
    pub cluster: &'a str,
    /// Client address.
    pub source: Option<IpAddr>,
}

/// Why a call could not be authenticated.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AuthnError {
    #[error("neither a client certificate nor a bearer token was presented")]
    NoCredentials,
    #[error("client certificate: expected exactly one URI name, a SPIFFE ID, found {0}")]
    UriCount(usize),
    #[error("client certificate: {0}")]
    Identity(SpiffeError),
    #[error("client certificate: trust domain {0:?} is not the trust domain of this CA")]
    TrustDomain(String),
    #[error("client certificate: {0}")]
    Certificate(ClientCertificateError),
    #[error("token: longer than the limit of {MAX_TOKEN_BYTES} bytes")]
    TokenTooLarge,
    #[error("token: no token issuer and no TokenReview (--sds-enabled) is configured")]
    NoTokenAuthenticator,
    #[error("token: {0}")]
    Jwt(#[from] JwtError),
    #[error("token review: {0}")]
    Review(#[from] TokenReviewError),
    #[error("{}", .0.iter().map(ToString::to_string).collect::<Vec<_>>().join("; "))]
    Multiple(Vec<AuthnError>),
}

impl AuthnError {
    fn all_of(mut failures: Vec<Self>) -> Option<Self> {
        if failures.len() > 1 {
            Some(Self::Multiple(failures))
        } else {
            failures.pop()
        }
    }

    /// Returns whether the credential is valid but contains no usable identity.
    pub fn is_identity_error(&self) -> bool {
        match self {
            Self::UriCount(_)
            | Self::Identity(_)
            | Self::TrustDomain(_)
            | Self::Jwt(JwtError::NotServiceAccount | JwtError::Identity(_))
            | Self::Review(TokenReviewError::NotServiceAccount | TokenReviewError::Identity(_)) => {
                true
            }
            Self::Multiple(errors) => errors.iter().any(Self::is_identity_error),
            _ => false,
        }
    }

    /// Returns whether the token or the account could not be checked, so the credential may still
    /// be valid.
    pub fn is_unavailable(&self) -> bool {
        match self {
            Self::Review(TokenReviewError::Unavailable(_))
            | Self::Certificate(ClientCertificateError::AccountsUnavailable(_)) => true,
            Self::Multiple(errors) => errors.iter().any(Self::is_unavailable),
            _ => false,
        }
    }

    /// Returns whether the limit on concurrent TokenReviews was reached.
    pub fn is_overloaded(&self) -> bool {
        match self {
            Self::Review(TokenReviewError::Busy) => true,
            Self::Multiple(errors) => errors.iter().any(Self::is_overloaded),
            _ => false,
        }
    }
}

/// The configured ways to authenticate a call.
#[derive(Clone)]
pub struct Authenticators {
    pub trust_domain: String,
    pub jwt: Vec<JwtIssuer>,
    /// Notified when a token names a key ID that is not in the known key set of its issuer.
    pub unknown_key: Arc<Notify>,
    /// Used last, because it costs a request to the API server.
    pub token_review: Option<TokenReviewer>,
}

impl Authenticators {
    /// Tries the client certificate and then the token, so a client whose certificate is no longer
    /// trusted can still use its token. If both fail, the error has both reasons.
    pub async fn authenticate(
        &self,
        credentials: CallerCredentials<'_>,
        now: OffsetDateTime,
    ) -> Result<AuthenticatedCaller, AuthnError> {
        let mut failures = Vec::new();
        if let Some(certificate) = credentials.certificate {
            let verified = certificate.map_err(|error| AuthnError::Certificate(error.clone()));
            match verified.and_then(|certificate| self.authenticate_certificate(certificate)) {
                Ok(caller) => return Ok(caller),
                Err(error) => failures.push(error),
            }
        }

        if let Some(token) = credentials.token {
            match self.authenticate_token(token, credentials, now).await {
                Ok(caller) => return Ok(caller),
                Err(error) => failures.push(error),
            }
        }

        Err(AuthnError::all_of(failures).unwrap_or(AuthnError::NoCredentials))
    }

    /// Authenticates a client certificate, which only allows renewing the same identity.
    fn authenticate_certificate(
        &self,
        certificate: &ParsedCertificate,
    ) -> Result<AuthenticatedCaller, AuthnError> {
        let [uri] = certificate.uris.as_slice() else {
            return Err(AuthnError::UriCount(certificate.uris.len()));
        };
        let id = SpiffeId::parse(uri).map_err(AuthnError::Identity)?;
        if id.trust_domain() != self.trust_domain {
            return Err(AuthnError::TrustDomain(id.trust_domain().to_owned()));
        }
        Ok(AuthenticatedCaller {
            id,
            pod: None,
            method: AuthnMethod::ClientCertificate,
        })
    }

    /// Verifies a JWT with the keys of the issuer that it names, and no others.
    fn verify_jwt(
        &self,
        token: &str,
        now: OffsetDateTime,
    ) -> Result<AuthenticatedCaller, JwtError> {
        let parsed = Jwt::parse(token)?;
        let issuer = parsed.unverified_issuer();
        let trusted = self
            .jwt
            .iter()
            .find(|trusted| issuer == Some(trusted.issuer.as_str()));
        let Some(trusted) = trusted else {
            let known = self.jwt.iter().map(|trusted| trusted.issuer.clone());
            return Err(JwtError::Issuer(known.collect()));
        };

        let verified = trusted.verify(token, &self.trust_domain, now);
        if verified == Err(JwtRejection::UnknownKey.into()) {
            // The issuer may have rotated its keys, so they are fetched early.
            self.unknown_key.notify_one();
        }
        verified
    }

    /// Verifies a bearer token with the keys of the configured issuers, and otherwise by
    /// TokenReview. If both fail, the error has both reasons.
    async fn authenticate_token(
        &self,
        token: &str,
        credentials: CallerCredentials<'_>,
        now: OffsetDateTime,
    ) -> Result<AuthenticatedCaller, AuthnError> {
        if token.len() > MAX_TOKEN_BYTES {
            return Err(AuthnError::TokenTooLarge);
        }

        let mut failures = Vec::new();

        // `jwt` has the configured issuers. Without any, a local failure would only clutter the
        // error.
        if !self.jwt.is_empty() {
            match self.verify_jwt(token, now) {
                Ok(caller) => return Ok(caller),
                Err(error) => failures.push(error.into()),
            }
        }

        if let Some(reviewer) = &self.token_review {
            let CallerCredentials {
                cluster, source, ..
            } = credentials;
            match reviewer
                .caller(token, cluster, source, &self.trust_domain)
                .await
            {
                Ok(caller) => return Ok(caller),
                Err(error) => failures.push(error.into()),
            }
        }

        Err(AuthnError::all_of(failures).unwrap_or(AuthnError::NoTokenAuthenticator))
    }
}

/// Parses `system:serviceaccount:NAMESPACE:ACCOUNT`.
fn service_account(subject: &str) -> Option<(&str, &str)> {
    let rest = subject.strip_prefix("system:serviceaccount:")?;
    let (namespace, account) = rest.split_once(':')?;
    (!namespace.is_empty() && !account.is_empty() && !account.contains(':'))
        .then_some((namespace, account))
}

#[cfg(test)]
mod tests;
