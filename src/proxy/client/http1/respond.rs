//! Writes responses to HTTP/1 clients (RFC 9112). The gateway sets the framing headers itself, and sends the head and
//! the first data with one system call.

use std::error::Error;
use std::future::poll_fn;
use std::io::{self, Write as _};
use std::pin::{Pin, pin};
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use http::header::{CONNECTION, CONTENT_LENGTH, DATE, TRANSFER_ENCODING, UPGRADE};
use http::{HeaderValue, Method, Response, StatusCode, Version};
use http_body::Frame;

use super::connection::Http1Connection;
use crate::net::deadlines::Deadlines;
use crate::proxy::client::date;
use crate::proxy::client::service::DownloadBody;
use crate::proxy::exchange::field_line::write_field;

/// Properties of the request that determine the framing of its response.
pub(super) struct RequestInfo {
    pub method: Method,
    pub version: Version,
    pub keep_alive: bool,
    /// The client sent `TE: trailers`.
    pub trailers: bool,
}

/// The response is incomplete. The connection must close without a regular end, so that the client detects it.
pub(super) struct Incomplete;

impl<E: Error> From<E> for Incomplete {
    fn from(_: E) -> Self {
        Self
    }
}

/// How the client detects the end of the response body.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Framing {
    None,
    Length(u64),
    Chunked,
    Close,
}

/// Sends `response`. Returns whether the connection can be reused.
pub(super) async fn respond(
    connection: &Http1Connection,
    request: &RequestInfo,
    response: &mut Response<impl DownloadBody>,
    deadlines: &Deadlines,
    pause_limit: Duration,
) -> Result<bool, Incomplete> {
    let framing = framing(request, response.status(), response.body());
    let client = ResponseWriter { connection, deadlines, pause_limit };
    let sent = send(&client, request, framing, response).await;
    // The client would take a regular close for the end of the body.
    if sent.is_err() && framing == Framing::Close {
        connection.reset();
    }
    sent
}

async fn send(
    client: &ResponseWriter<'_>,
    request: &RequestInfo,
    framing: Framing,
    response: &mut Response<impl DownloadBody>,
) -> Result<bool, Incomplete> {
    let keep_alive = request.keep_alive && framing != Framing::Close;
    set_connection(response, request.version, keep_alive);
    let mut head = head(response, framing, request.method == Method::HEAD);
    let body = response.body_mut();

    if framing != Framing::None {
        let mut ended = false;
        loop {
            let frame = match next_frame_now(body).await {
                Some(frame) => frame,
                // No data yet: send what is buffered before waiting.
                None => {
                    client.write(body, &mut head, &Bytes::new()).await?;
                    client.flush(body).await?;
                    client.next_frame(body).await?
                }
            };
            let Some(frame) = frame.transpose()? else { break };
            match frame.into_data() {
                Ok(data) if data.is_empty() => {}
                Ok(data) if framing == Framing::Chunked => {
                    // Writing to a `Vec` cannot fail.
                    let _ = write!(head, "{:x}\r\n", data.len());
                    client.write(body, &mut head, &data).await?;
                    head.extend_from_slice(b"\r\n");
                }
                Ok(data) => {
                    if !keep_alive && body.is_end_stream() {
                        client.connection.cork();
                    }
                    client.write(body, &mut head, &data).await?;
                }
                Err(frame) if framing == Framing::Chunked && request.trailers => {
                    head.extend_from_slice(b"0\r\n");
                    for (name, value) in frame.trailers_ref().into_iter().flatten() {
                        write_field(&mut head, name.as_str(), value.as_bytes());
                    }
                    head.extend_from_slice(b"\r\n");
                    ended = true;
                }
                // Without `TE: trailers` the client gets no trailers (RFC 9110, section 6.5.1).
                Err(_) => {}
            }
        }
        if framing == Framing::Chunked && !ended {
            head.extend_from_slice(b"0\r\n\r\n");
        }
    }
    client.write(body, &mut head, &Bytes::new()).await?;
    client.flush(body).await?;
    Ok(keep_alive)
}

/// RFC 9112, section 6.3.
fn framing(request: &RequestInfo, status: StatusCode, body: &impl DownloadBody) -> Framing {
    let bodiless = request.method == Method::HEAD
        || status.is_informational()
        || matches!(status, StatusCode::NO_CONTENT | StatusCode::NOT_MODIFIED);
    match body.size_hint().exact() {
        _ if bodiless => Framing::None,
        Some(length) => Framing::Length(length),
        None if request.version == Version::HTTP_11 => Framing::Chunked,
        None => Framing::Close,
    }
}

fn set_connection<B>(response: &mut Response<B>, version: Version, keep_alive: bool) {
    // A sender of Upgrade must list it in Connection (RFC 9110, section 7.8).
    let upgrades =
        response.status() == StatusCode::UPGRADE_REQUIRED && response.headers().contains_key(UPGRADE);
    let options = match (upgrades, keep_alive) {
        _ if response.status() == StatusCode::SWITCHING_PROTOCOLS => "upgrade",
        (true, true) => "upgrade",
        (true, false) => "upgrade, close",
        (false, false) => "close",
        (false, true) if version == Version::HTTP_10 => "keep-alive",
        (false, true) => return,
    };
    response.headers_mut().insert(CONNECTION, HeaderValue::from_static(options));
}

fn head<B>(response: &Response<B>, framing: Framing, is_head: bool) -> Vec<u8> {
    let mut out = Vec::with_capacity(512);
    out.extend_from_slice(b"HTTP/1.1 ");
    out.extend_from_slice(response.status().as_str().as_bytes());
    out.push(b' ');
    out.extend_from_slice(response.status().canonical_reason().unwrap_or("").as_bytes());
    out.extend_from_slice(b"\r\n");
    let mut has_date = false;
    for (name, value) in response.headers() {
        has_date |= name == DATE;
        // HEAD responses may have the Content-Length of the GET response.
        if name != TRANSFER_ENCODING && (is_head || name != CONTENT_LENGTH) {
            write_field(&mut out, name.as_str(), value.as_bytes());
        }
    }
    match framing {
        Framing::Length(length) => {
            write_field(&mut out, "content-length", itoa::Buffer::new().format(length).as_bytes())
        }
        Framing::Chunked => write_field(&mut out, "transfer-encoding", b"chunked"),
        Framing::None | Framing::Close => {}
    }
    if !has_date {
        write_field(&mut out, "date", date::now().as_bytes());
    }
    out.extend_from_slice(b"\r\n");
    out
}

/// Returns the next frame if it is available, otherwise `None`.
async fn next_frame_now<B: DownloadBody>(body: &mut B) -> Option<Option<Result<Frame<Bytes>, B::Error>>> {
    poll_fn(|cx| match Pin::new(&mut *body).poll_frame(cx) {
        Poll::Ready(frame) => Poll::Ready(Some(frame)),
        Poll::Pending => Poll::Ready(None),
    })
    .await
}

/// Sends data with a timeout, and continues the upload to the backend while the client does not read.
struct ResponseWriter<'a> {
    connection: &'a Http1Connection,
    deadlines: &'a Deadlines,
    pause_limit: Duration,
}

impl ResponseWriter<'_> {
    /// Waits for data from the backend. Fails if the client closes the connection.
    async fn next_frame<B: DownloadBody>(
        &self,
        body: &mut B,
    ) -> Result<Option<Result<Frame<Bytes>, B::Error>>, Incomplete> {
        poll_fn(|cx| match Pin::new(&mut *body).poll_frame(cx) {
            Poll::Ready(frame) => Poll::Ready(Ok(frame)),
            Poll::Pending => self.connection.poll_closed(cx).map(|()| Err(Incomplete)),
        })
        .await
    }

    /// Writes and clears `head`, then writes `data`.
    async fn write(
        &self,
        body: &mut impl DownloadBody,
        head: &mut Vec<u8>,
        data: &Bytes,
    ) -> Result<(), Incomplete> {
        if !head.is_empty() || !data.is_empty() {
            self.wait(body, self.connection.write(head, data)).await?;
            self.connection.response_progress();
            head.clear();
        }
        Ok(())
    }

    async fn flush(&self, body: &mut impl DownloadBody) -> Result<(), Incomplete> {
        self.wait(body, self.connection.flush()).await
    }

    async fn wait(
        &self,
        body: &mut impl DownloadBody,
        step: impl Future<Output = io::Result<()>>,
    ) -> Result<(), Incomplete> {
        let mut step = pin!(step);
        let step = poll_fn(|cx| {
            let done = step.as_mut().poll(cx);
            if done.is_pending() {
                body.drive_upload(cx);
            }
            done
        });
        Ok(self.deadlines.timeout(self.pause_limit, step).await??)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sets_the_connection_header() {
        let options = |status: u16, upgrade: bool, version, keep_alive| {
            let mut response = http::Response::builder().status(status);
            if upgrade {
                response = response.header(UPGRADE, "TLS/1.3");
            }
            let mut response = response.body(()).unwrap();
            set_connection(&mut response, version, keep_alive);
            response.headers().get(CONNECTION).map(|options| options.to_str().unwrap().to_owned())
        };
        for (status, upgrade, version, keep_alive, expected) in [
            (200, false, Version::HTTP_11, true, None),
            (200, false, Version::HTTP_11, false, Some("close")),
            (200, false, Version::HTTP_10, true, Some("keep-alive")),
            (101, true, Version::HTTP_11, false, Some("upgrade")),
            (426, true, Version::HTTP_11, true, Some("upgrade")),
            (426, true, Version::HTTP_11, false, Some("upgrade, close")),
            (426, false, Version::HTTP_11, true, None),
        ] {
            let found = options(status, upgrade, version, keep_alive);
            assert_eq!(found.as_deref(), expected, "{status} {upgrade} {version:?} {keep_alive}");
        }
    }
}
