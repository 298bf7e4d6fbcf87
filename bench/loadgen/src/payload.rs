//! Bytes that clients and backends exchange. The receiver compares all of them.

use std::sync::LazyLock;

use anyhow::{Context, Result, ensure};
use tokio::io::{AsyncBufRead, AsyncBufReadExt};

type Payload = LazyLock<Vec<u8>>;

pub static SMALL: Payload = LazyLock::new(|| text(1 << 10).collect());
pub static LARGE: Payload = LazyLock::new(|| text(1 << 20).collect());
/// The files that `harness/files.py` writes.
pub static SMALL_FILE: Payload = LazyLock::new(|| text(4 << 10).collect());
pub static LARGE_FILE: Payload = LazyLock::new(|| text(10 << 20).collect());

/// An API response of about 30 KB for compression: JSON with identifiers, numbers and English text.
pub static DOCUMENT: Payload = LazyLock::new(|| {
    let words: Vec<_> = include_str!("../../../LICENSE")
        .split_whitespace()
        .collect();
    let mut random = fastrand::Rng::with_seed(1);
    let comment = |index: usize| {
        let start = random.usize(..words.len() - 60);
        serde_json::json!({
            "id": format!("{:032x}", random.u128(..)),
            "url": format!("https://app.example.com/api/v2/reviews/{}/comments/{index}", random.u16(..)),
            "author": { "id": random.u32(..100_000), "login": random.choice(&words), "verified": random.bool() },
            "created_at": format!("2026-12-{:02}T{:02}:{:02}:00Z", random.u8(1..29), random.u8(..24), random.u8(..60)),
            "text": words[start..][..random.usize(5..60)].join(" "),
        })
    };
    serde_json::Value::from_iter((0..68).map(comment))
        .to_string()
        .into()
});

/// An uncompressed message of 1 KiB with its length prefix.
pub static GRPC_MESSAGE: Payload =
    LazyLock::new(|| [0, 0, 0, 4, 0].into_iter().chain(text(1 << 10)).collect());

/// The key and accept value from the example in RFC 6455, section 1.3.
pub const WEBSOCKET_KEY: &str = "dGhlIHNhbXBsZSBub25jZQ==";
pub const WEBSOCKET_ACCEPT: &str = "s3pPLMBiTxaQ9kYGzzhZRbK+xOo=";

/// Text frames of 100 bytes. The client's frame has an all-zero mask.
pub static CLIENT_FRAME: Payload = LazyLock::new(|| {
    [0x81, 0x80 | 100, 0, 0, 0, 0]
        .into_iter()
        .chain(text(100))
        .collect()
});
pub static SERVER_FRAME: Payload =
    LazyLock::new(|| [0x81, 100].into_iter().chain(text(100)).collect());

/// Generates a repeating pattern. Its period is prime, so that swapped or repeated buffers differ.
fn text(length: usize) -> impl Iterator<Item = u8> {
    (b'a'..).take(23).cycle().take(length)
}

/// The part of a payload that has not arrived yet.
pub struct Expected(pub &'static [u8]);

impl Expected {
    pub fn receive(&mut self, chunk: &[u8]) -> Result<()> {
        self.0 = self.0.strip_prefix(chunk).context("wrong body")?;
        Ok(())
    }

    pub fn finish(self) -> Result<()> {
        ensure!(self.0.is_empty(), "truncated body");
        Ok(())
    }

    pub async fn read(mut self, stream: &mut (impl AsyncBufRead + Unpin)) -> Result<()> {
        while !self.0.is_empty() {
            let chunk = stream.fill_buf().await?;
            let length = chunk.len();
            ensure!(length > 0, "truncated body");
            self.receive(chunk)?;
            stream.consume(length);
        }
        Ok(())
    }

    pub async fn read_http2(mut self, body: &mut h2::RecvStream) -> Result<()> {
        while !self.0.is_empty() {
            let chunk = body.data().await.context("truncated body")??;
            self.receive(&chunk)?;
            body.flow_control().release_capacity(chunk.len())?;
        }
        Ok(())
    }
}
