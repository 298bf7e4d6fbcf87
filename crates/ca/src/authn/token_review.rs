//! Authentication with the Kubernetes TokenReview API (`authentication.k8s.io/v1`).

use std::net::IpAddr;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use portcullis_tls::spiffe::{SpiffeError, SpiffeId};
use tokio::sync::Semaphore;

use super::{AuthenticatedCaller, AuthnMethod, CallerPod, service_account};
use crate::source_limit::SourceLimit;

/// Client of the TokenReview API.
pub trait TokenReview: Send + Sync {
    /// `cluster` selects the API server; empty means the CA's own cluster. An unknown cluster must
    /// return [`TokenReviewError::UnknownCluster`], never the result of another cluster.
    fn review<'a>(
        &'a self,
        token: &'a str,
        audiences: &'a [String],
        cluster: &'a str,
    ) -> BoxFuture<'a, Result<ReviewStatus, TokenReviewError>>;
}

/// The limit on concurrent reviews across all callers. Any client can send tokens, so this bounds
/// the load on the API server.
const MAX_REVIEWS: usize = 64;
const MAX_REVIEWS_PER_SOURCE: usize = 8;

/// Shorter token segments are not redacted, because they also occur in ordinary words.
const MIN_SECRET_LENGTH: usize = 8;
const MAX_REASON_LENGTH: usize = 512;

/// Authenticates tokens by TokenReview, within limits on concurrent reviews.
///
/// Clones share the limits.
#[derive(Clone)]
pub struct TokenReviewer {
    pub review: Arc<dyn TokenReview>,
    /// Accepted audiences; a token needs one of them.
    pub audiences: Vec<String>,
    permits: Arc<Semaphore>,
    sources: SourceLimit,
}

impl TokenReviewer {
    pub fn new(review: Arc<dyn TokenReview>, audiences: Vec<String>) -> Self {
        let permits = Semaphore::new(MAX_REVIEWS);
        let sources = SourceLimit::new(MAX_REVIEWS_PER_SOURCE);
        Self {
            review,
            audiences,
            permits: Arc::new(permits),
            sources,
        }
    }

    /// Reviews `token` and returns the caller that it identifies. `source` is the client address,
    /// if known.
    pub async fn caller(
        &self,
        token: &str,
        cluster: &str,
        source: Option<IpAddr>,
        trust_domain: &str,
    ) -> Result<AuthenticatedCaller, TokenReviewError> {
        let source_permit = match source {
            Some(source) => Some(
                self.sources
                    .try_acquire(source)
                    .ok_or(TokenReviewError::Busy)?,
            ),
            None => None,
        };
        let permit = self
            .permits
            .try_acquire()
            .map_err(|_| TokenReviewError::Busy)?;
        let mut status = self.review.review(token, &self.audiences, cluster).await?;
        drop((source_permit, permit));

        status.error = redact_token(&status.error, token);
        status.caller(&self.audiences, trust_domain)
    }
}

/// Redacts the token from `error`, because an API server's authentication webhook may quote it.
fn redact_token(error: &str, token: &str) -> String {
    let parts = token
        .split('.')
        .filter(|part| part.len() >= MIN_SECRET_LENGTH);
    let error = parts.fold(error.to_owned(), |error, part| error.replace(part, "…"));
    error.chars().take(MAX_REASON_LENGTH).collect()
}

/// The fields of `status` that the CA uses.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReviewStatus {
    pub authenticated: bool,
    pub error: String,
    pub username: String,
    pub groups: Vec<String>,
    pub audiences: Vec<String>,
    /// From `authentication.kubernetes.io/pod-name` and `…/pod-uid` in `user.extra`.
    pub pod: Option<CallerPod>,
}

/// Why a TokenReview did not result in an identity.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TokenReviewError {
    #[error("too many concurrent reviews")]
    Busy,
    #[error("the API server is not available: {0}")]
    Unavailable(String),
    #[error("cluster {cluster:?} is unknown; known clusters:  {}", .known.join(", "))]
    UnknownCluster { cluster: String, known: Vec<String> },
    #[error("the API server rejected the token: {0:?}")]
    NotAuthenticated(String),
    #[error("its audiences ({}) are not accepted by this CA", .0.join(", "))]
    Audience(Vec<String>),
    #[error("the user is not a ServiceAccount")]
    NotServiceAccount,
    #[error("{0}")]
    Identity(#[from] SpiffeError),
}

impl ReviewStatus {
    /// Returns the ServiceAccount that the review has authenticated.
    pub fn caller(
        self,
        audiences: &[String],
        trust_domain: &str,
    ) -> Result<AuthenticatedCaller, TokenReviewError> {
        // A review that reports an error is not trusted, even if it says that the token is
        // authenticated.
        if !self.authenticated || !self.error.is_empty() {
            return Err(TokenReviewError::NotAuthenticated(self.error));
        }

        // An API server without support for `spec.audiences` accepts a token for any audience.
        if !self
            .audiences
            .iter()
            .any(|audience| audiences.contains(audience))
        {
            return Err(TokenReviewError::Audience(self.audiences));
        }

        // The API server puts every ServiceAccount in this group, so a user whose name merely looks
        // like one is rejected.
        if !self
            .groups
            .iter()
            .any(|group| group == "system:serviceaccounts")
        {
            return Err(TokenReviewError::NotServiceAccount);
        }

        let (namespace, account) =
            service_account(&self.username).ok_or(TokenReviewError::NotServiceAccount)?;
        let id = SpiffeId::new(trust_domain, namespace, account)?;
        Ok(AuthenticatedCaller {
            id,
            pod: self.pod,
            method: AuthnMethod::TokenReview,
        })
    }
}
