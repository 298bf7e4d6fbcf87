//! One GET request under the address rules of OCSP.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;

use bytes::Bytes;
use http::header::{HeaderName, HeaderValue};
use http::{Method, Response};
use portcullis_base::names::http_url::HttpUrl;
use portcullis_certs::fetch::{Call, Deadline, Fetch, FetchError};
use portcullis_certs::stapler::OcspSettings;
use portcullis_tls::client::ClientTls;
use rustls_pki_types::CertificateDer;

pub struct Get {
    pub url: HttpUrl,
    /// The URL comes from the settings: its address is not checked.
    pub trusted: bool,
    pub header: Option<(HeaderName, HeaderValue)>,
    /// Trust anchors for HTTPS in addition to the default roots.
    pub roots: Vec<CertificateDer<'static>>,
    pub max_body: usize,
    pub settings: Arc<OcspSettings>,
    /// Counts the bytes from the server.
    pub received: Arc<AtomicUsize>,
}

/// A response with any status.
pub type Outcome = Result<Response<Bytes>, FetchError>;

pub async fn get(
    Get {
        url,
        trusted,
        header,
        roots,
        max_body,
        settings,
        received,
    }: Get,
) -> Outcome {
    let reach = settings.reach(trusted);
    let deadline = Deadline::Stalled(settings.timeout, &received);
    let call = Call {
        headers: header.into_iter().collect(),
        ..Call::new(Method::GET, url)
    };
    Fetch {
        reach,
        roots: &ClientTls::with_default_roots_and(&roots),
        deadline,
        max_body,
    }
    .send(call)
    .await
}
