//! HTTP/1.1 and WebSocket backend.

use std::sync::LazyLock;

use anyhow::{Result, bail};
use tokio::io::{AsyncBufRead, AsyncRead, AsyncWrite, AsyncWriteExt, BufReader};

use crate::credentials::PASSWORD;
use crate::payload::{
    CLIENT_FRAME, DOCUMENT, Expected, LARGE, SERVER_FRAME, SMALL, WEBSOCKET_ACCEPT,
};
use crate::{browser, head};

const BINARY: &str = "Content-Type: application/octet-stream\r\n";

static SMALL_RESPONSE: LazyLock<Vec<u8>> = LazyLock::new(|| response(BINARY, &SMALL));
static LARGE_RESPONSE: LazyLock<Vec<u8>> = LazyLock::new(|| response(BINARY, &LARGE));
static PAGE: LazyLock<Vec<u8>> = LazyLock::new(|| response(browser::RESPONSE_FIELDS, &SMALL));
static JSON: LazyLock<Vec<u8>> =
    LazyLock::new(|| response("Content-Type: application/json\r\n", &DOCUMENT));

const ALLOWED: &[u8] = b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n";
const DENIED: &[u8] = b"HTTP/1.1 401 Unauthorized\r\nContent-Length: 0\r\n\r\n";

fn response(fields: &str, body: &[u8]) -> Vec<u8> {
    let head = format!(
        "HTTP/1.1 200 OK\r\nServer: b\r\n{fields}Content-Length: {}\r\n\r\n",
        body.len()
    );
    [head.as_bytes(), body].concat()
}

pub async fn serve(stream: impl AsyncRead + AsyncWrite + Unpin) -> Result<()> {
    let mut stream = BufReader::with_capacity(64 << 10, stream);
    let mut buffer = Vec::new();
    loop {
        head::read(&mut stream, &mut buffer).await?;
        let mut fields = [httparse::EMPTY_HEADER; head::MAX_FIELDS];
        let mut request = httparse::Request::new(&mut fields);
        request.parse(&buffer)?;
        let response: &[u8] = match request.path {
            Some("/small") => &SMALL_RESPONSE,
            Some(browser::TARGET) => &PAGE,
            Some("/large") => &LARGE_RESPONSE,
            Some("/document") => &JSON,
            // Envoy appends the request's path.
            Some("/auth" | "/auth/small") => match head::field(request.headers, "authorization") {
                Some(PASSWORD) => ALLOWED,
                _ => DENIED,
            },
            Some("/upload") => {
                Expected(&LARGE).read(&mut stream).await?;
                &SMALL_RESPONSE
            }
            Some("/websocket") => return websocket(stream).await,
            _ => bail!("unknown path"),
        };
        stream.write_all(response).await?;
        stream.flush().await?;
        if head::closes(request.headers) {
            return Ok(stream.shutdown().await?);
        }
    }
}

async fn websocket(mut stream: impl AsyncBufRead + AsyncWrite + Unpin) -> Result<()> {
    let head = format!(
        "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\
         Sec-WebSocket-Accept: {WEBSOCKET_ACCEPT}\r\n\r\n"
    );
    stream.write_all(head.as_bytes()).await?;
    loop {
        Expected(&CLIENT_FRAME).read(&mut stream).await?;
        stream.write_all(&SERVER_FRAME).await?;
    }
}
