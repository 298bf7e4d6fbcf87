//! HTTPS transport for `instant_acme` on the gateway's TLS stack, limited in time and size.

use std::path::Path;
use std::pin::Pin;
use std::time::Duration;

use anyhow::{Context, anyhow, ensure};
use bytes::Bytes;
use http::header::HOST;
use http::{Request, Response};
use http_body_util::{BodyExt, Full};
use instant_acme::{BodyWrapper, BytesResponse, Error, HttpClient};
use portcullis_base::names::responder::ResponderUrl;
use portcullis_base::outgoing::{self, Rules};
use portcullis_base::{http_exchange, text};
use portcullis_tls::client::{Alpn, ClientTls, Roots};
use tokio::time::timeout;

/// In bytes. The largest responses are certificate chains.
const MAX_BODY: usize = 256 * 1024;
const TIMEOUT: Duration = Duration::from_secs(30);

pub struct Transport(ClientTls);

impl Transport {
    /// Without `roots`, the server must have a certificate of a public CA.
    pub fn new(roots: Option<&Path>) -> anyhow::Result<Self> {
        let Some(file) = roots else { return Ok(Self(ClientTls::verified(Roots::WebPki)?)) };
        let context = || format!("root certificates in {}", file.display());
        let pem = text::read(file).with_context(context)?;
        Ok(Self(ClientTls::verified(Roots::Pem(&pem)).with_context(context)?))
    }
}

impl HttpClient for Transport {
    fn request(
        &self,
        request: Request<BodyWrapper<Bytes>>,
    ) -> Pin<Box<dyn Future<Output = Result<BytesResponse, Error>> + Send>> {
        let tls = self.0.clone();
        Box::pin(async move {
            let url = request.uri().to_string();
            let response = timeout(TIMEOUT, send(&tls, &url, request)).await;
            match response.unwrap_or_else(|_| Err(anyhow!("no response within {} s", TIMEOUT.as_secs()))) {
                Ok(response) => Ok(response.map(Full::new).into()),
                Err(error) => Err(Error::Other(format!("{url}: {error}").into())),
            }
        })
    }
}

async fn send(
    tls: &ClientTls,
    url: &str,
    request: Request<BodyWrapper<Bytes>>,
) -> anyhow::Result<Response<Bytes>> {
    let target = ResponderUrl::parse_trusted(url)?;
    ensure!(target.https, "ACME requires HTTPS");
    let (mut head, body) = request.into_parts();
    head.uri = target.path.parse()?;
    head.headers.insert(HOST, target.authority().parse()?);
    let request = Request::from_parts(head, Full::new(body.collect().await?.to_bytes()));

    let connection = outgoing::connect(&target, Rules::TRUSTED).await?;
    let stream = tls.connect(connection.stream, &target.host(), connection.peer, Alpn::Http1).await?;
    let response = http_exchange::response(stream, request, MAX_BODY).await?;
    // The library would report the error page of a proxy as invalid JSON.
    let is_problem = response.body().trim_ascii_start().starts_with(b"{");
    ensure!(response.status().is_success() || is_problem, "HTTP status {}", response.status());
    Ok(response)
}
