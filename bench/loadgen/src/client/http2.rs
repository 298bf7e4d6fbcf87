//! HTTP/2 client. Clones share the connection.

use std::future::poll_fn;

use anyhow::{Result, ensure};
use bytes::Bytes;
use h2::client::{ResponseFuture, SendRequest};
use h2::{RecvStream, SendStream};
use http::header::{COOKIE, USER_AGENT};
use http::{HeaderMap, HeaderName, HeaderValue, Request, Uri, request};

use super::Client;
use super::tls::Connector;
use crate::browser;
use crate::payload::{Expected, SMALL};

#[derive(Clone)]
pub struct Http2 {
    sender: SendRequest<Bytes>,
    uri: Uri,
    fields: HeaderMap,
}

impl Http2 {
    pub async fn connect(connector: &Connector, host: &str, path: &str) -> Result<Self> {
        let (sender, connection) = h2::client::Builder::new()
            .initial_window_size(1 << 20)
            .initial_connection_window_size(1 << 24)
            .handshake(connector.connect(host).await?)
            .await?;
        tokio::spawn(connection);
        let fields = HeaderMap::from_iter([(USER_AGENT, HeaderValue::from_static("loadgen"))]);
        Ok(Self {
            sender,
            uri: format!("https://{host}{path}").parse()?,
            fields,
        })
    }

    /// Connects a client that, like Chrome, sends each cookie in its own header field.
    pub async fn of_browser(connector: &Connector, host: &str) -> Result<Self> {
        let mut fields = HeaderMap::new();
        for (name, value) in browser::FIELDS {
            fields.append(HeaderName::try_from(name)?, value.parse()?);
        }
        for cookie in browser::COOKIES.split("; ") {
            fields.append(COOKIE, cookie.parse()?);
        }
        Ok(Self {
            fields,
            ..Self::connect(connector, host, browser::TARGET).await?
        })
    }

    /// Connects a client that sends the headers of a `fetch` call in Chrome, without cookies.
    pub async fn of_script(connector: &Connector, host: &str, path: &str) -> Result<Self> {
        let mut client = Self::connect(connector, host, path).await?;
        for (name, value) in browser::FIELDS.into_iter().chain(browser::FETCH_FIELDS) {
            let name = HeaderName::try_from(name)?;
            client.fields.insert(name, value.parse()?);
        }
        client.fields.remove("sec-fetch-user");
        Ok(client)
    }

    pub async fn send(
        &mut self,
        request: request::Builder,
        end: bool,
    ) -> Result<(ResponseFuture, SendStream<Bytes>)> {
        poll_fn(|context| self.sender.poll_ready(context)).await?;
        let mut request = request.uri(self.uri.clone()).body(())?;
        request.headers_mut().extend(self.fields.clone());
        Ok(self.sender.send_request(request, end)?)
    }
}

impl Client for Http2 {
    async fn exchange(&mut self) -> Result<()> {
        let (response, _) = self.send(Request::builder(), true).await?;
        let mut body = expect_success(response).await?;
        Expected(&SMALL).read_http2(&mut body).await?;
        expect_end(&mut body).await
    }
}

pub async fn expect_success(response: ResponseFuture) -> Result<RecvStream> {
    let response = response.await?;
    ensure!(response.status() == 200, "status {}", response.status());
    Ok(response.into_body())
}

pub async fn expect_end(body: &mut RecvStream) -> Result<()> {
    while let Some(chunk) = body.data().await {
        ensure!(chunk?.is_empty(), "body too long");
    }
    Ok(())
}
