//! WebSocket client. An operation is a message and its answer.

use anyhow::{Result, ensure};
use tokio::io::AsyncWriteExt;

use super::Client;
use super::tls::{Connector, Stream};
use crate::head;
use crate::payload::{CLIENT_FRAME, Expected, SERVER_FRAME, WEBSOCKET_KEY};

pub struct WebSocket(Stream);

impl WebSocket {
    pub async fn connect(connector: &Connector, host: &str) -> Result<Self> {
        let mut stream = connector.connect(host).await?;
        let request = format!(
            "GET /websocket HTTP/1.1\r\nHost: {host}\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\
             Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: {WEBSOCKET_KEY}\r\n\r\n"
        );
        stream.write_all(request.as_bytes()).await?;
        stream.flush().await?;
        let mut response = Vec::new();
        head::read(&mut stream, &mut response).await?;
        ensure!(
            response.starts_with(b"HTTP/1.1 101"),
            "upgrade refused: {}",
            response.escape_ascii()
        );
        Ok(Self(stream))
    }
}

impl Client for WebSocket {
    async fn exchange(&mut self) -> Result<()> {
        self.0.write_all(&CLIENT_FRAME).await?;
        self.0.flush().await?;
        Expected(&SERVER_FRAME).read(&mut self.0).await
    }
}
