//! Exchanges with one DNS server. They use TCP (RFC 7766), where responses are neither truncated nor easily forged.

use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use anyhow::{Context, anyhow, ensure};
use portcullis_base::names::HostName;
use portcullis_base::outgoing;
use serde::Deserialize;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use tokio::time::timeout;

use super::message::{self, Code, Name, Response, Type, write_sized};

const PORT: u16 = 53;
const TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Clone, Debug, Deserialize, PartialEq, Eq)]
#[serde(try_from = "String")]
pub struct Server {
    /// IPv6 in brackets.
    host: String,
    port: u16,
}

impl Server {
    pub async fn query(&self, name: &Name, kind: Type) -> anyhow::Result<Response> {
        let response = self.exchange(&message::query(name, kind)).await?;
        let code = response.code;
        ensure!(matches!(code, Code::NOERROR | Code::NXDOMAIN), "DNS server {self}: {code} for {name}");
        Ok(response)
    }

    pub async fn exchange(&self, request: &[u8]) -> anyhow::Result<Response> {
        let response = timeout(TIMEOUT, self.send(request)).await;
        let response =
            response.unwrap_or_else(|_| Err(anyhow!("no response within {} s", TIMEOUT.as_secs())));
        response.with_context(|| format!("DNS server {self} (TCP)"))
    }

    async fn send(&self, request: &[u8]) -> anyhow::Result<Response> {
        let mut stream = outgoing::connect_directly((self.host.trim_matches(['[', ']']), self.port)).await?;
        let mut framed = Vec::new();
        write_sized(&mut framed, request);
        stream.write_all(&framed).await?;
        let mut response = vec![0; stream.read_u16().await?.into()];
        stream.read_exact(&mut response).await?;
        let has_same_id = response.get(..2) == request.get(..2);
        Response::parse(&response).filter(|_| has_same_id).context("malformed response")
    }
}

impl From<SocketAddr> for Server {
    fn from(address: SocketAddr) -> Self {
        let host = match address.ip() {
            IpAddr::V4(address) => address.to_string(),
            IpAddr::V6(address) => format!("[{address}]"),
        };
        Self { host, port: address.port() }
    }
}

impl From<IpAddr> for Server {
    fn from(address: IpAddr) -> Self {
        SocketAddr::new(address, PORT).into()
    }
}

impl TryFrom<String> for Server {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        if let Ok(address) = text.parse::<IpAddr>() {
            return Ok(address.into());
        }
        let port = text.rsplit_once(':').filter(|_| !text.ends_with(']'));
        match (HostName::new(&text), port.map_or(Ok(PORT), |(_, port)| port.parse())) {
            (Ok(host), Ok(port)) => Ok(Self { host: host.to_string(), port }),
            _ => Err("expected a DNS server as HOST or HOST:PORT"),
        }
    }
}

impl fmt::Display for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.host, self.port)
    }
}
