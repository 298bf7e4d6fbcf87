//! HTTP/3 client. Clones share the connection.

use std::net::Ipv4Addr;
use std::sync::Arc;

use anyhow::{Result, ensure};
use bytes::{Buf, Bytes};
use http::{Request, Uri};
use quinn::crypto::rustls::QuicClientConfig;

use super::Client;
use super::tls::Connector;
use crate::payload::{Expected, SMALL};

#[derive(Clone)]
pub struct Http3 {
    sender: h3::client::SendRequest<h3_quinn::OpenStreams, Bytes>,
    uri: Uri,
}

impl Http3 {
    pub async fn connect(connector: &Connector, host: &str) -> Result<Self> {
        let config = quinn::ClientConfig::new(Arc::new(QuicClientConfig::try_from(
            connector.config.clone(),
        )?));
        let endpoint = quinn::Endpoint::client((Ipv4Addr::LOCALHOST, 0).into())?;
        let connection = endpoint
            .connect_with(config, connector.server, host)?
            .await?;
        let (mut driver, sender) = h3::client::builder()
            .send_grease(false)
            .build(h3_quinn::Connection::new(connection))
            .await?;
        tokio::spawn(async move { driver.wait_idle().await });
        Ok(Self {
            sender,
            uri: format!("https://{host}/small").parse()?,
        })
    }
}

impl Client for Http3 {
    async fn exchange(&mut self) -> Result<()> {
        let request = Request::get(self.uri.clone())
            .header("user-agent", "loadgen")
            .body(())?;
        let mut stream = self.sender.send_request(request).await?;
        stream.finish().await?;
        let status = stream.recv_response().await?.status();
        ensure!(status == 200, "status {status}");
        let mut expected = Expected(&SMALL);
        while let Some(mut chunk) = stream.recv_data().await? {
            expected.receive(&chunk.copy_to_bytes(chunk.remaining()))?;
        }
        expected.finish()
    }
}
