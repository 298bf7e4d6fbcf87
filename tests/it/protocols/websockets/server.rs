//! A backend whose side of each connection the test drives.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};

use aws_lc_rs::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use portcullis_testing::message::Fields;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use crate::protocols::http3::client::soon;

pub const SWITCHING: &str =
    "HTTP/1.1 101 Switching Protocols\r\nConnection: upgrade\r\nUpgrade: websocket\r\n";

pub struct Server(TcpListener);

/// A connection from the gateway, after its request head.
pub struct Accepted {
    pub line: String,
    pub fields: Fields,
    pub tcp: TcpStream,
}

impl Server {
    pub fn start() -> Self {
        Self::on(std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap())
    }

    pub fn on(listener: std::net::TcpListener) -> Self {
        listener.set_nonblocking(true).unwrap();
        Self(TcpListener::from_std(listener).unwrap())
    }

    pub fn address(&self) -> SocketAddr {
        self.0.local_addr().unwrap()
    }

    pub async fn accept(&self) -> Accepted {
        Accepted::read(soon(self.0.accept()).await.unwrap().0).await
    }
}

impl Accepted {
    pub async fn read(mut tcp: TcpStream) -> Self {
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            head.push(soon(tcp.read_u8()).await.unwrap().into());
        }
        let fields = head.lines().filter_map(|line| line.split_once(": "));
        let fields = Fields(
            fields
                .map(|(name, value)| (name.into(), value.into()))
                .collect(),
        );
        Self {
            line: head.lines().next().unwrap().into(),
            fields,
            tcp,
        }
    }

    /// Sends a correct 101 with the lines in `more`.
    pub async fn switch(&mut self, more: &str) {
        let key = self.fields.get("sec-websocket-key").unwrap();
        let text = format!("{key}258EAFA5-E914-47DA-95CA-C5AB0DC85B11");
        let accept = BASE64_STANDARD.encode(digest(&SHA1_FOR_LEGACY_USE_ONLY, text.as_bytes()));
        self.send(format!(
            "{SWITCHING}Sec-WebSocket-Accept: {accept}\r\n{more}\r\n"
        ))
        .await;
    }

    pub async fn send(&mut self, data: impl AsRef<[u8]>) {
        soon(self.tcp.write_all(data.as_ref())).await.unwrap();
    }

    pub async fn receive(&mut self, length: usize) -> Vec<u8> {
        let mut data = vec![0; length];
        soon(self.tcp.read_exact(&mut data)).await.unwrap();
        data
    }

    pub async fn finish(&mut self) {
        self.tcp.shutdown().await.unwrap();
    }

    pub async fn rest(&mut self) -> Result<Vec<u8>, io::ErrorKind> {
        let mut data = Vec::new();
        soon(self.tcp.read_to_end(&mut data))
            .await
            .map(|_| data)
            .map_err(|error| error.kind())
    }
}
