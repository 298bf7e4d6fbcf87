//! An HTTP service of the operator: the DNS hook, or the one that approves customer domains. Only the status of its
//! responses counts. Errors omit the path and the query, which may contain a token.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, anyhow};
use bytes::Bytes;
use http::{HeaderMap, Method, StatusCode};
use http_body_util::Full;
use portcullis_base::names::http_url::HttpUrl;
use portcullis_base::outgoing::{self, Rules};
use portcullis_base::{http_exchange, text};
use portcullis_tls::client::{Alpn, ClientTls, Roots};

pub struct Endpoint {
    pub url: HttpUrl,
    pub roots: Option<PathBuf>,
    pub timeout: Duration,
}

/// Without `roots`, the server must have a certificate of a public CA.
pub fn client_tls(roots: Option<&Path>) -> anyhow::Result<ClientTls> {
    let Some(file) = roots else { return Ok(ClientTls::verified(Roots::WebPki)?) };
    let context = || format!("root certificates in {}", file.display());
    let pem = text::read(file).with_context(context)?;
    ClientTls::verified(Roots::Pem(&pem)).with_context(context)
}

impl Endpoint {
    /// `path` replaces that of the URL.
    pub async fn status(
        &self,
        method: Method,
        path: &str,
        headers: HeaderMap,
        body: Bytes,
    ) -> anyhow::Result<StatusCode> {
        let exchange = async {
            let connection = outgoing::connect(&self.url, Rules::TRUSTED).await?;
            let mut request = connection.request(method, path).body(Full::new(body))?;
            request.headers_mut().extend(headers);
            if !self.url.https {
                return Ok(http_exchange::status(connection.stream, request).await?);
            }
            let tls = client_tls(self.roots.as_deref())?;
            let stream =
                tls.connect(connection.stream, &self.url.host(), connection.peer, Alpn::Http1).await?;
            Ok(http_exchange::status(stream, request).await?)
        };
        let status = tokio::time::timeout(self.timeout, exchange).await;
        let status =
            status.unwrap_or_else(|_| Err(anyhow!("no response within {} s", self.timeout.as_secs())));
        status.with_context(|| self.url.origin())
    }
}
