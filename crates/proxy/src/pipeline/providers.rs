//! Verifies tokens with their identity provider's keys, and fetches those keys when they are due.

mod client;

use std::rc::Rc;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use http::header::{ACCEPT, LOCATION};
use http::{Request, Response, StatusCode};
use portcullis_base::clock;
use portcullis_base::http_exchange::ExchangeError;
use portcullis_certs::fetch::FetchError;
use portcullis_snapshot::access::providers::{IdentityProvider, JwksSource};
use portcullis_tokens::discovery::{self, ProviderMetadata};
use portcullis_tokens::keys::{KeySet, KeySetError};
use portcullis_tokens::token::{Audiences, Jwt, JwtRejection, JwtRequirements};
use portcullis_tokens::vendors;
use tokio::task::spawn_local;
use tokio::time::timeout;
use url::Url;

pub use self::client::{ProviderRequestError, send};
use super::shared::Pipeline;
pub use crate::exchange::providers::VerifiedJwt;
use crate::exchange::providers::{
    DocumentFetchResult, DocumentLookup, FetchFailure, FetchTicket, ProviderDocuments,
};

/// How long a request waits for a fetch. After that, it uses the known keys.
const MAX_WAIT: Duration = Duration::from_secs(5);
const MAX_REDIRECTS: usize = 3;

/// Why a token was not verified: it is invalid, or its issuer is unavailable.
#[derive(Debug, thiserror::Error)]
pub enum VerifyError {
    #[error("invalid token: {0}")]
    Invalid(#[from] JwtRejection),
    #[error("the keys of the token's issuer are unavailable")]
    Unavailable,
}

/// Runs [`verify`] for a route or a login, where `iss` can differ from the configured issuer as
/// [`vendors`] describes.
pub async fn verify_for(
    pipeline: &Rc<Pipeline>,
    provider: &Arc<IdentityProvider>,
    token: &str,
    audiences: &Audiences,
) -> Result<VerifiedJwt, VerifyError> {
    let parsed = Jwt::parse(token)?;
    let published = match provider.keys {
        // An alias, such as Entra ID's `common` or an Azure AD B2C user flow, is not the issuer in
        // its tokens. They carry the one that the discovery document publishes.
        JwksSource::Discovery if vendors::is_alias(&provider.issuer) => Some(
            metadata(pipeline, provider)
                .await
                .ok_or(VerifyError::Unavailable)?,
        ),
        _ => None,
    };

    let issuer = published
        .as_ref()
        .map_or(&*provider.issuer, |metadata| &metadata.issuer);
    let iss = parsed
        .spelling_of(issuer)
        .ok_or(JwtRejection::Issuer)?
        .to_owned();
    verify(
        pipeline,
        provider,
        token,
        JwtRequirements::strict(&iss, audiences),
    )
    .await
}

/// Checks the signature, `iss`, `aud`, `exp` and `nbf`.
pub async fn verify(
    pipeline: &Rc<Pipeline>,
    provider: &Arc<IdentityProvider>,
    token: &str,
    expected: JwtRequirements<'_>,
) -> Result<VerifiedJwt, VerifyError> {
    // Tokens for another issuer or audience must not cause fetches. A decoded token can be large,
    // so none is kept while waiting.
    let has_key_id = {
        let token = Jwt::parse(token)?;
        token.check_purpose(expected)?;
        token.has_key_id()
    };

    let check = |keys: &KeySet| {
        Jwt::parse(token)?
            .verify(keys, expected, clock::for_credentials())
            .cloned()
    };
    if let JwksSource::Inline(keys) = &provider.keys {
        return Ok(VerifiedJwt {
            claims: check(keys)?,
            documents: None,
        });
    }

    let check_with = |documents: Option<Arc<ProviderDocuments>>| {
        let documents = documents.ok_or(VerifyError::Unavailable)?;
        Ok::<_, VerifyError>((check(&documents.keys), Arc::downgrade(&documents)))
    };
    let (mut claims, mut used) = check_with(documents(pipeline, provider, None).await)?;

    // The issuer may have rotated its keys. Without a key ID, that looks like a wrong signature.
    let may_need_new_key = match &claims {
        Err(JwtRejection::UnknownKey) => true,
        Err(JwtRejection::Signature) => !has_key_id,
        _ => false,
    };
    if may_need_new_key {
        let newer = documents(pipeline, provider, Some(&used)).await;

        // Fetches are rate-limited and can fail, so the keys may be the ones that were just tried.
        if newer
            .as_ref()
            .is_some_and(|newer| Arc::as_ptr(newer) != used.as_ptr())
        {
            (claims, used) = check_with(newer)?;
        }
    }

    Ok(VerifiedJwt {
        claims: claims?,
        documents: Some(used),
    })
}

/// Returns the discovery document, if it was ever fetched.
pub async fn metadata(
    pipeline: &Rc<Pipeline>,
    provider: &Arc<IdentityProvider>,
) -> Option<Arc<ProviderMetadata>> {
    documents(pipeline, provider, None).await?.metadata.clone()
}

/// Returns the documents of `provider`, which are fetched if they are due or have proved
/// `insufficient`.
///
/// Returns `None` if no fetch has succeeded yet, or the issuer has withdrawn all keys.
async fn documents(
    pipeline: &Rc<Pipeline>,
    provider: &Arc<IdentityProvider>,
    insufficient: Option<&Weak<ProviderDocuments>>,
) -> Option<Arc<ProviderDocuments>> {
    let (lookup, fetch) = pipeline
        .providers
        .look_up(provider, insufficient, clock::now());
    if let Some(fetch) = fetch {
        // Other requests wait for the fetch too, so it must outlive this request.
        spawn_local(refresh(pipeline.clone(), provider.clone(), fetch));
    }

    let documents = match lookup {
        DocumentLookup::Ready(documents) => documents,
        DocumentLookup::Pending(mut fetching) => {
            _ = timeout(MAX_WAIT, fetching.changed()).await;
            pipeline.providers.current(provider)
        }
    };
    documents.filter(|documents| !documents.keys.is_empty())
}

/// Runs one fetch, and passes its result to the requests that wait for it.
async fn refresh(pipeline: Rc<Pipeline>, provider: Arc<IdentityProvider>, fetch: FetchTicket) {
    let known = pipeline.providers.current(&provider);
    let mut failure = None;
    let documents = download(&pipeline, &provider, known.as_deref(), &mut failure).await;

    if let Some((document, error)) = &failure {
        let namespace = &*provider.namespace;
        let issuer = &*provider.issuer;
        let current = documents.as_ref().or(known.as_deref());
        if current.is_some_and(|current| !current.keys.is_empty()) {
            tracing::warn!(
                namespace, issuer, document, %error,
                "cannot update the keys of an issuer; the last ones stay in use"
            );
        } else {
            tracing::warn!(
                namespace, issuer, document, %error,
                "cannot fetch the keys of an issuer; requests that need them get 503"
            );
        }
    }

    let error = failure.map(|(document, error)| FetchFailure {
        cause: error.outage_cause(),
        message: format!("{error} (document: {document})"),
    });
    pipeline.providers.finish(
        &provider,
        fetch,
        DocumentFetchResult { documents, error },
        clock::now(),
    );
}

/// Downloads the discovery document and the keys. `failure` receives the last error with the name
/// of its document, and can be set even if there is a result.
async fn download(
    pipeline: &Pipeline,
    provider: &IdentityProvider,
    known: Option<&ProviderDocuments>,
    failure: &mut Option<(&'static str, ProviderRequestError)>,
) -> Option<ProviderDocuments> {
    let fetches = &pipeline.providers.fetches;
    let Some(_slot) = fetches.acquire(provider.namespace.clone()).await else {
        *failure = Some(("any", ProviderRequestError::Busy));
        return None;
    };

    let (url, metadata) = match &provider.keys {
        JwksSource::Url(url) => (url.to_string(), None),
        // Inline keys are never downloaded, so this is discovery.
        _ => {
            let body = get(
                pipeline,
                provider,
                &discovery::document_url(&provider.issuer),
            )
            .await;
            let metadata =
                body.and_then(|body| Ok(ProviderMetadata::from_json(&body, &provider.issuer)?));
            let metadata = match metadata {
                Ok(metadata) => metadata,
                Err(error) => {
                    *failure = Some(("openid-configuration", error));
                    // The keys can be on another server and change during the outage, so the last
                    // known `jwks_uri` is used.
                    known?.metadata.as_deref()?.clone()
                }
            };
            (metadata.jwks_uri.clone(), Some(metadata))
        }
    };

    let body = get(pipeline, provider, &url).await;
    match body.and_then(|body| Ok(KeySet::from_json(&body)?)) {
        Ok(keys) => Some(ProviderDocuments::new(keys, metadata)),
        Err(error) => {
            // Unlike other failures, a set without a usable key replaces the known keys: the issuer
            // has withdrawn them.
            let is_withdrawal =
                matches!(error, ProviderRequestError::Keys(KeySetError::NoUsableKey));
            *failure = Some(("jwks", error));
            is_withdrawal.then(|| ProviderDocuments::new(KeySet::default(), metadata))
        }
    }
}

/// Downloads a document. It follows redirects within the origin, by which Nextcloud, for example,
/// serves its discovery document.
async fn get(
    pipeline: &Pipeline,
    provider: &IdentityProvider,
    url: &str,
) -> Result<Bytes, ProviderRequestError> {
    let accepted = "application/json, application/jwk-set+json, */*;q=0.1";
    let mut url = url.to_owned();
    for _ in 0..=MAX_REDIRECTS {
        let request = Request::get(&url)
            .header(ACCEPT, accepted)
            .body(Bytes::new())
            .map_err(|_| FetchError::Url)?;
        let response = send(&pipeline.upstream, provider, request).await?;

        let status = response.status();
        if status == StatusCode::OK {
            return Ok(response.into_body());
        }
        if !status.is_redirection() {
            return Err(FetchError::from(ExchangeError::Status(status)).into());
        }
        url = redirect_within_origin(&url, &response).ok_or(ProviderRequestError::Redirect)?;
    }
    Err(ProviderRequestError::Redirect)
}

/// Returns the target of a redirect, unless it leads to another server or scheme, which the
/// configuration does not trust with the keys.
fn redirect_within_origin(url: &str, response: &Response<Bytes>) -> Option<String> {
    let url = Url::parse(url).ok()?;
    let location = response.headers().get(LOCATION)?.to_str().ok()?;
    let target = url.join(location).ok()?;
    (target.origin() == url.origin()).then(|| target.into())
}
