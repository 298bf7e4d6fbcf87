//! One GET request under the address rules of OCSP, without redirects, cookies, compression or connection reuse.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use http::header::{CONNECTION, HeaderName, HeaderValue};
use http::{Method, Response};
use http_body_util::Full;
use portcullis_base::http_exchange::{ExchangeError, response};
use portcullis_base::names::http_url::HttpUrl;
use portcullis_base::outgoing::{self, ConnectError};
use portcullis_certs::ocsp::https;
use portcullis_certs::stapler::OcspSettings;
use rustls_pki_types::CertificateDer;
use tokio::time::sleep;
use tokio_util::io::InspectReader;

/// A response that keeps arriving may take this many times `ocsp-timeout`, because a CRL can be large.
const MAX_PERIODS: usize = 12;

pub struct Get {
    pub url: HttpUrl,
    /// The URL comes from the settings: its address is not checked.
    pub trusted: bool,
    pub header: Option<(HeaderName, HeaderValue)>,
    /// Trust anchors for HTTPS in addition to the public roots.
    pub roots: Vec<CertificateDer<'static>>,
    pub max_body: usize,
    pub settings: Arc<OcspSettings>,
    /// Counts the bytes from the server.
    pub received: Arc<AtomicUsize>,
}

/// A response with any status.
pub type Outcome = Result<Response<Bytes>, HttpError>;

/// Messages never contain text of the server.
#[derive(Debug, thiserror::Error)]
pub enum HttpError {
    #[error("the server did not respond in time")]
    Timeout,
    #[error("the address of the server is not public: add it to ocsp-allowed-cidrs to allow it")]
    AddressRefused,
    #[error(transparent)]
    Connect(ConnectError),
    #[error("the TLS handshake failed: {0}")]
    Tls(io::Error),
    #[error(transparent)]
    Exchange(#[from] ExchangeError),
}

impl HttpError {
    /// Label `result` of the metrics.
    pub fn label(&self) -> &'static str {
        match self {
            Self::Timeout => "timeout",
            Self::AddressRefused => "address_refused",
            Self::Exchange(ExchangeError::TooLarge(_)) => "too_large",
            Self::Exchange(ExchangeError::Status(_)) => "unsuccessful",
            Self::Connect(_) | Self::Tls(_) | Self::Exchange(_) => "unreachable",
        }
    }
}

pub async fn get(get: Get) -> Outcome {
    let received = || get.received.load(Ordering::Relaxed);
    let stalled = async {
        for _ in 0..MAX_PERIODS {
            let before = received();
            sleep(get.settings.timeout).await;
            if received() == before {
                break;
            }
        }
    };
    tokio::select! {
        biased;
        response = exchange(&get) => response,
        () = stalled => Err(HttpError::Timeout),
    }
}

async fn exchange(get: &Get) -> Outcome {
    let mut rules = get.settings.rules();
    rules.public_or.take_if(|_| get.trusted);
    let connection = outgoing::connect(&get.url, rules).await.map_err(|error| match error {
        ConnectError::AddressRefused => HttpError::AddressRefused,
        error => HttpError::Connect(error),
    })?;
    let request = connection.request(Method::GET, &get.url.path).header(CONNECTION, "close");
    let mut request = request.body(Full::default()).map_err(|_| ExchangeError::Http)?;
    request.headers_mut().extend(get.header.clone());
    let received = get.received.clone();
    let count = move |bytes: &[u8]| _ = received.fetch_add(bytes.len(), Ordering::Relaxed);
    let stream = InspectReader::new(connection.stream, count);
    if !get.url.https {
        return Ok(response(stream, request, get.max_body).await?);
    }
    let stream = https::connect(stream, &get.url.host(), &get.roots).await.map_err(HttpError::Tls)?;
    Ok(response(stream, request, get.max_body).await?)
}
