//! The head of an HTTP/1.1 message.

use anyhow::{Result, ensure};
use tokio::io::{AsyncBufRead, AsyncBufReadExt};

pub const MAX_FIELDS: usize = 32;

/// Replaces the content of `head` with the next head of `stream`.
pub async fn read(stream: &mut (impl AsyncBufRead + Unpin), head: &mut Vec<u8>) -> Result<()> {
    head.clear();
    while !head.ends_with(b"\r\n\r\n") {
        ensure!(
            stream.read_until(b'\n', head).await? > 0,
            "connection closed"
        );
    }
    Ok(())
}

pub fn field<'a>(fields: &[httparse::Header<'a>], name: &str) -> Option<&'a str> {
    let field = fields
        .iter()
        .find(|field| field.name.eq_ignore_ascii_case(name))?;
    str::from_utf8(field.value).ok()
}

pub fn closes(fields: &[httparse::Header<'_>]) -> bool {
    field(fields, "connection").is_some_and(|value| value.eq_ignore_ascii_case("close"))
}
