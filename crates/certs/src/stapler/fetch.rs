//! Sends OCSP requests.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::Method;
use http::header::{ACCEPT, CONTENT_TYPE};
use portcullis_base::names::http_url::HttpUrl;
use portcullis_base::outgoing::{OutgoingConnector, Resolve};
use rustls_pki_types::CertificateDer;

use super::settings::StaplerSettings;
use crate::fetch::{self, Call, FetchDeadline, FetchError, Verifier};
use crate::ocsp::request::EncodedOcspRequest;
use crate::roots::ResponderVerifier;

/// The maximum response size, in bytes. Typical responses have about 2000.
pub const MAX_RESPONSE: usize = 64 * 1024;

/// An OCSP request and its destination.
#[derive(Clone, Debug)]
pub struct OcspQuery {
    pub target: HttpUrl,
    /// The URL comes from the settings, so its address is not checked.
    pub trusted: bool,
    pub request: EncodedOcspRequest,
    /// Use POST even if GET is possible.
    pub post: bool,
    /// The leaf's issuer, which is also a trust anchor for HTTPS responders.
    pub issuer: CertificateDer<'static>,
    pub settings: Arc<StaplerSettings>,
}

/// Sends OCSP requests. Tests use an implementation without a network.
pub trait OcspClient: Send + Sync + 'static {
    /// Makes one attempt. Returns the response without verifying it.
    fn fetch(&self, order: OcspQuery) -> BoxFuture<'static, Result<Bytes, FetchError>>;
}

type VerifierFor = dyn Fn(CertificateDer<'static>) -> Box<dyn Verifier> + Send + Sync;

/// Sends OCSP requests over HTTP or HTTPS.
#[derive(Clone)]
pub struct HttpOcspClient {
    connector: OutgoingConnector,
    verifier: Arc<VerifierFor>,
}

impl HttpOcspClient {
    /// Creates a client that uses the system's resolver and proxy variables.
    pub fn new() -> Self {
        Self {
            connector: OutgoingConnector::system().clone(),
            verifier: Arc::new(|issuer| Box::new(ResponderVerifier(issuer))),
        }
    }

    pub fn with_resolver(resolve: Resolve) -> Self {
        Self {
            connector: OutgoingConnector::with_resolver(resolve),
            ..Self::new()
        }
    }

    /// Replaces the verification of HTTPS responders. `verifier` is called with the issuer of the
    /// certificate in question.
    #[must_use]
    pub fn verifying(self, verifier: Arc<VerifierFor>) -> Self {
        Self { verifier, ..self }
    }
}

impl Default for HttpOcspClient {
    fn default() -> Self {
        Self::new()
    }
}

impl OcspClient for HttpOcspClient {
    fn fetch(&self, order: OcspQuery) -> BoxFuture<'static, Result<Bytes, FetchError>> {
        let call = Call {
            connector: self.connector.clone(),
            ..call(&order)
        };
        let verifier = self.verifier.clone();
        Box::pin(async move {
            let reach = order.settings.reach(order.trusted);
            let deadline = FetchDeadline::Total(order.settings.timeout);
            fetch::FetchPolicy {
                reach,
                roots: &*verifier(order.issuer.clone()),
                deadline,
                max_body: MAX_RESPONSE,
            }
            .body(call)
            .await
        })
    }
}

/// Builds a GET with the request in the path, or a POST with the request in the body.
fn call(order: &OcspQuery) -> Call {
    let OcspQuery {
        target, request, ..
    } = order;

    let origin = target.origin();
    let call = match request.get_url(&format!("{origin}{}", target.path)) {
        Some(url) if !order.post => {
            let path = url.strip_prefix(&origin).unwrap_or(&url).into();
            Call::new(
                Method::GET,
                HttpUrl {
                    path,
                    ..target.clone()
                },
            )
        }
        _ => Call {
            body: request.der().to_vec().into(),
            ..Call::new(Method::POST, target.clone())
        }
        .header(CONTENT_TYPE, "application/ocsp-request"),
    };
    call.header(ACCEPT, "application/ocsp-response")
}

#[cfg(test)]
mod tests;
