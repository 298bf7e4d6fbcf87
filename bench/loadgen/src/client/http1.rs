//! HTTP/1.1 clients: with a persistent connection, or with a handshake for each request.

use std::pin::Pin;
use std::task::{self, Waker};

use anyhow::{Result, ensure};
use rustls::{HandshakeKind, ProtocolVersion};
use tokio::io::{AsyncBufRead, AsyncBufReadExt, AsyncWriteExt};

use super::Client;
use super::compressed::Compressed;
use super::tls::{Connector, KeyExchange, Stream};
use crate::certificates::hostname;
use crate::credentials::Issuer;
use crate::payload::{DOCUMENT, Expected, LARGE, LARGE_FILE, SMALL, SMALL_FILE};
use crate::{browser, head};

const AGENT: &str = "User-Agent: loadgen\r\n";

pub struct Request {
    host: String,
    bytes: Vec<u8>,
    response_body: &'static [u8],
    response_head: Vec<u8>,
    compressed: Option<Compressed>,
}

impl Request {
    pub fn small(host: &str) -> Self {
        Self::new("GET /small", host, AGENT, &SMALL)
    }

    pub fn of_browser(host: &str) -> Self {
        let fields = browser::FIELDS
            .into_iter()
            .chain([("Cookie", browser::COOKIES.as_str())]);
        let fields: String = fields
            .map(|(name, value)| format!("{name}: {value}\r\n"))
            .collect();
        Self::new(&format!("GET {}", browser::TARGET), host, &fields, &SMALL)
    }

    pub fn authorized(host: &str, credentials: &str) -> Self {
        let fields = format!("{AGENT}Authorization: {credentials}\r\n");
        Self::new("GET /small", host, &fields, &SMALL)
    }

    pub fn compressed(host: &str, coding: &'static str) -> Self {
        let fields = format!("{AGENT}Accept-Encoding: {coding}\r\n");
        Self {
            compressed: Some(Compressed::new(coding)),
            ..Self::new("GET /document", host, &fields, &DOCUMENT)
        }
    }

    pub fn download(host: &str) -> Self {
        Self::new("GET /large", host, AGENT, &LARGE)
    }

    pub fn small_file(host: &str) -> Self {
        Self::new("GET /assets/small.css", host, AGENT, &SMALL_FILE)
    }

    pub fn large_file(host: &str) -> Self {
        Self::new("GET /assets/large.mp4", host, AGENT, &LARGE_FILE)
    }

    pub fn upload(host: &str) -> Self {
        let mut request = Self::new(
            "POST /upload",
            host,
            &format!("{AGENT}Content-Length: {}\r\n", LARGE.len()),
            &SMALL,
        );
        request.bytes.extend_from_slice(&LARGE);
        request
    }

    fn new(line: &str, host: &str, fields: &str, response_body: &'static [u8]) -> Self {
        let bytes = format!("{line} HTTP/1.1\r\nHost: {host}\r\n{fields}\r\n").into();
        Self {
            host: host.to_owned(),
            bytes,
            response_body,
            response_head: Vec::new(),
            compressed: None,
        }
    }

    /// Returns whether the connection stays open.
    async fn send(&mut self, stream: &mut Stream) -> Result<bool> {
        stream.write_all(&self.bytes).await?;
        stream.flush().await?;
        head::read(stream, &mut self.response_head).await?;
        let mut fields = [httparse::EMPTY_HEADER; head::MAX_FIELDS];
        let mut response = httparse::Response::new(&mut fields);
        response.parse(&self.response_head)?;
        ensure!(
            response.code == Some(200),
            "status {}",
            response.code.unwrap_or_default()
        );
        if let Some(compressed) = &mut self.compressed {
            compressed.read(response.headers, stream).await?;
            return Ok(!head::closes(response.headers));
        }

        let length =
            head::field(response.headers, "content-length").and_then(|value| value.parse().ok());
        ensure!(
            length == Some(self.response_body.len()),
            "wrong Content-Length"
        );
        Expected(self.response_body).read(stream).await?;
        Ok(!head::closes(response.headers))
    }
}

pub struct KeepAlive {
    connector: Connector,
    request: Request,
    stream: Option<Box<Stream>>,
}

impl KeepAlive {
    pub fn new(connector: Connector, request: Request) -> Self {
        Self {
            connector,
            request,
            stream: None,
        }
    }

    pub fn is_open(&mut self) -> bool {
        let mut context = task::Context::from_waker(Waker::noop());
        self.stream
            .as_mut()
            .is_some_and(|stream| Pin::new(stream).poll_fill_buf(&mut context).is_pending())
    }
}

impl Client for KeepAlive {
    /// Sends one request. It is not a failure if the server closed the connection between two
    /// requests.
    async fn exchange(&mut self) -> Result<()> {
        let mut stream = match (self.is_open(), self.stream.take()) {
            (true, Some(stream)) => stream,
            _ => Box::new(self.connector.connect(&self.request.host).await?),
        };
        self.stream = self.request.send(&mut stream).await?.then_some(stream);
        Ok(())
    }

    fn quantity(&self) -> usize {
        self.request
            .compressed
            .as_ref()
            .map_or(0, |body| body.verified.len())
    }
}

/// Sends a new token with each request.
pub struct NewTokens(pub KeepAlive, pub Issuer);

impl Client for NewTokens {
    async fn exchange(&mut self) -> Result<()> {
        let Self(client, issuer) = self;
        client.request = Request::authorized(&client.request.host, &issuer.token()?);
        client.exchange().await
    }
}

pub struct Handshakes {
    connector: Connector,
    hosts: usize,
    exchange: KeyExchange,
    expected: HandshakeKind,
    retried: bool,
}

impl Handshakes {
    pub fn new(connector: Connector, hosts: usize, exchange: KeyExchange) -> Self {
        Self {
            connector,
            hosts,
            exchange,
            expected: HandshakeKind::Full,
            retried: false,
        }
    }
}

impl Client for Handshakes {
    async fn exchange(&mut self) -> Result<()> {
        let host = hostname(fastrand::usize(..self.hosts));
        let mut stream = self.connector.connect(&host).await?;
        Request::new(
            "GET /small",
            &host,
            &format!("{AGENT}Connection: close\r\n"),
            &SMALL,
        )
        .send(&mut stream)
        .await?;
        // The server closes first, so that no client port stays in TIME_WAIT. Some servers omit
        // close_notify.
        ensure!(
            stream.fill_buf().await.unwrap_or_default().is_empty(),
            "data after the response"
        );
        let tls = stream.get_ref().1;
        ensure!(
            tls.protocol_version() == Some(ProtocolVersion::TLSv1_3),
            "not TLS 1.3"
        );
        self.retried = tls.handshake_kind() == Some(HandshakeKind::FullWithHelloRetryRequest);
        ensure!(
            tls.handshake_kind() == Some(self.expected)
                || self.retried && self.exchange.hello().is_some(),
            "handshake not {:?}",
            self.expected
        );
        if self.exchange == KeyExchange::Resumed {
            self.expected = HandshakeKind::Resumed;
        }
        Ok(())
    }

    fn quantity(&self) -> usize {
        1 + usize::from(self.retried)
    }
}
