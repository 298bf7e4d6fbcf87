//! Compressed response bodies.

use std::io::Read;

use anyhow::{Result, ensure};
use tokio::io::{AsyncBufReadExt, AsyncReadExt};

use super::tls::Stream;
use crate::head;
use crate::payload::DOCUMENT;

pub struct Compressed {
    coding: &'static str,
    /// The last body that was correct. Decoding each one would make the client the bottleneck.
    pub verified: Vec<u8>,
}

impl Compressed {
    pub fn new(coding: &'static str) -> Self {
        Self {
            coding,
            verified: Vec::new(),
        }
    }

    pub async fn read(
        &mut self,
        fields: &[httparse::Header<'_>],
        stream: &mut Stream,
    ) -> Result<()> {
        ensure!(
            head::field(fields, "content-encoding") == Some(self.coding),
            "wrong Content-Encoding"
        );
        let mut body = Vec::new();
        match head::field(fields, "content-length") {
            Some(length) => _ = stream.take(length.parse()?).read_to_end(&mut body).await?,
            None => while read_chunk(stream, &mut body).await? > 0 {},
        }
        ensure!(!body.is_empty(), "empty body");

        if body != self.verified {
            let mut text = Vec::new();
            match self.coding {
                "br" => brotli_decompressor::Decompressor::new(&body[..], 4096)
                    .read_to_end(&mut text)?,
                _ => flate2::read::GzDecoder::new(&body[..]).read_to_end(&mut text)?,
            };
            ensure!(text == *DOCUMENT, "wrong body");
            self.verified = body;
        }
        Ok(())
    }
}

async fn read_chunk(stream: &mut Stream, body: &mut Vec<u8>) -> Result<usize> {
    let mut line = String::new();
    stream.read_line(&mut line).await?;
    let size = u64::from_str_radix(line.trim_end(), 16)?;
    let read = stream.take(size).read_to_end(body).await?;
    stream.read_line(&mut line).await?;
    Ok(read)
}
