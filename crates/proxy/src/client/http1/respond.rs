//! Writes responses to HTTP/1 clients (RFC 9112). The gateway sets the framing headers itself, and
//! sends the head and the first data with one system call.

use core::fmt::NumBuffer;
use std::cell::Cell;
use std::error::Error;
use std::future::poll_fn;
use std::io::Write as _;
use std::mem;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderValue, Method, StatusCode, Version};
use http_body::Frame;
use portcullis_base::fields::Known;
use portcullis_base::message::Response;
use portcullis_net::deadlines::Deadlines;
use portcullis_net::send_queue::{SendQueue, UNTRACKED};
use portcullis_net::stall::{MIN_PROGRESS, Stall};

use super::connection::Http1Connection;
use crate::client::date;
use crate::client::service::DownloadBody;
use crate::exchange::field_case::respell;
use crate::exchange::field_line::{write_field, write_line};
use crate::exchange::tolerant_http::ReasonPhrase;

/// The initial capacity for a head, in bytes. A buffer of up to twice that size is reused.
const HEAD_ROOM: usize = 1024;

thread_local! {
    /// Most responses are written at once, so one buffer serves all connections of a worker.
    static SPARE_HEAD: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

/// Properties of the request that determine the framing of its response.
pub(super) struct RequestInfo {
    pub method: Method,
    pub version: Version,
    pub keep_alive: bool,
    /// The client sent `TE: trailers`.
    pub trailers: bool,
    /// Field names keep their case.
    pub keeps_case: bool,
}

/// The response is incomplete. The connection must close without a regular end, so that the client
/// detects it.
pub(super) struct IncompleteResponse;

impl<E: Error> From<E> for IncompleteResponse {
    fn from(_: E) -> Self {
        Self
    }
}

/// How the client detects the end of the response body.
#[derive(Clone, Copy, PartialEq, Eq)]
enum OutboundFraming {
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
) -> Result<bool, IncompleteResponse> {
    let framing = framing(request, response);

    // With `Close` framing, only the end of the connection ends the body, so it cannot be reused.
    let keep_alive = request.keep_alive && framing != OutboundFraming::Close;
    set_connection(response, request.version, keep_alive);
    let mut head = encode_head(response, framing, request.method == Method::HEAD);

    // Header maps hold lower-case names, so the original case is restored in the encoded head.
    if request.keeps_case {
        respell(&mut head, response.extensions().get());
    }

    let body = response.body_mut();
    let start = connection.written();

    // Without framing, only a reset can tell the client that a body was cut short.
    let needs_reset = framing == OutboundFraming::Close;
    let mut client = ResponseWriter {
        connection,
        deadlines,
        stall: Stall::new(pause_limit),
        body,
        head,
        head_written: 0,
        start,
        end: start,
        needs_reset,
    };
    client
        .send(request, framing, keep_alive)
        .await
        .map(|()| keep_alive)
}

/// Selects how the end of the body is marked (RFC 9112, section 6.3).
fn framing(request: &RequestInfo, response: &Response<impl DownloadBody>) -> OutboundFraming {
    let status = response.status();
    let bodiless = request.method == Method::HEAD
        || status.is_informational()
        || matches!(status, StatusCode::NO_CONTENT | StatusCode::NOT_MODIFIED);
    match response.body().size_hint().exact() {
        _ if bodiless => OutboundFraming::None,
        // An HTTP/2 backend can send trailers along with a length, but HTTP/1.1 needs chunked
        // encoding for them.
        _ if request.trailers
            && request.version == Version::HTTP_11
            && response.headers().contains(Known::Trailer) =>
        {
            OutboundFraming::Chunked
        }
        Some(length) => OutboundFraming::Length(length),
        None if request.version == Version::HTTP_11 => OutboundFraming::Chunked,
        // HTTP/1.0 has no chunked encoding.
        None => OutboundFraming::Close,
    }
}

fn set_connection<B>(response: &mut Response<B>, version: Version, keep_alive: bool) {
    // A sender of Upgrade must list it in Connection (RFC 9110, section 7.8).
    let upgrades = response.status() == StatusCode::UPGRADE_REQUIRED
        && response.headers().contains(Known::Upgrade);
    let options = match (upgrades, keep_alive) {
        _ if response.status() == StatusCode::SWITCHING_PROTOCOLS => "upgrade",
        (true, true) => "upgrade",
        (true, false) => "upgrade, close",
        (false, false) => "close",
        (false, true) if version == Version::HTTP_10 => "keep-alive",
        (false, true) => return,
    };
    response
        .headers_mut()
        .insert(Known::Connection, HeaderValue::from_static(options));
}

/// Encodes the status line and the fields. The framing fields come from `framing` and not from
/// `response`, so that they agree with the body as it is sent.
fn encode_head<B>(response: &Response<B>, framing: OutboundFraming, is_head: bool) -> Vec<u8> {
    let mut out = SPARE_HEAD.take();
    out.reserve(HEAD_ROOM);
    out.extend_from_slice(b"HTTP/1.1 ");
    out.extend_from_slice(response.status().as_str().as_bytes());
    out.push(b' ');
    out.extend_from_slice(match response.extensions().get() {
        // A backend's reason phrase is kept only if the status has not been changed since.
        Some(ReasonPhrase(status, phrase)) if *status == response.status() => phrase,
        _ => response
            .status()
            .canonical_reason()
            .unwrap_or("")
            .as_bytes(),
    });
    out.extend_from_slice(b"\r\n");

    for (name, value) in response.headers().lines() {
        match name.known() {
            Some(Known::TransferEncoding) => {}
            // HEAD responses may have the Content-Length of the GET response.
            Some(Known::ContentLength) if !is_head => {}
            _ => write_line(&mut out, name, value),
        }
    }

    match framing {
        OutboundFraming::Length(length) => write_field(
            &mut out,
            "content-length",
            length.format_into(&mut NumBuffer::new()).as_bytes(),
        ),
        OutboundFraming::Chunked => write_field(&mut out, "transfer-encoding", b"chunked"),
        OutboundFraming::None | OutboundFraming::Close => {}
    }

    // A proxy must add `Date` if it is missing (RFC 9110, section 6.6.1).
    if !response.headers().contains(Known::Date) {
        date::with_now(|now| write_field(&mut out, "date", now.as_bytes()));
    }
    out.extend_from_slice(b"\r\n");
    out
}

/// Ends a chunked body with its trailers (RFC 9112, section 7.1.2).
fn write_last_chunk(out: &mut Vec<u8>, trailers: &Frame<Bytes>) {
    out.extend_from_slice(b"0\r\n");
    for (name, value) in trailers.trailers_ref().into_iter().flatten() {
        write_field(out, name.as_str(), value.as_bytes());
    }
    out.extend_from_slice(b"\r\n");
}

/// Returns the next frame if it is available, otherwise `None`.
async fn next_frame_now<B: DownloadBody>(
    body: &mut B,
) -> Option<Option<Result<Frame<Bytes>, B::Error>>> {
    poll_fn(|cx| match Pin::new(&mut *body).poll_frame(cx) {
        Poll::Ready(frame) => Poll::Ready(Some(frame)),
        Poll::Pending => Poll::Ready(None),
    })
    .await
}

/// Sends a response, and continues the upload to the backend while the client does not read.
/// Dropping it records the bytes that were not delivered.
struct ResponseWriter<'a, B: DownloadBody> {
    connection: &'a Http1Connection,
    deadlines: &'a Deadlines,
    stall: Stall,
    body: &'a mut B,
    /// The bytes to send before the next data: the response head, or chunk framing.
    head: Vec<u8>,
    head_written: usize,
    /// The range of the connection's bytes that is not yet known to be delivered.
    start: u64,
    end: u64,
    /// The client would mistake a regular close for the end of the body, which is not fully queued
    /// yet.
    needs_reset: bool,
}

impl<B: DownloadBody> ResponseWriter<'_, B> {
    /// Writes the head and the body. The head is sent together with the first data if that is
    /// already available.
    async fn send(
        &mut self,
        request: &RequestInfo,
        framing: OutboundFraming,
        keep_alive: bool,
    ) -> Result<(), IncompleteResponse> {
        // A response without framing has no body, such as a 204, a 304 or the response to HEAD.
        if framing != OutboundFraming::None {
            let mut has_last_chunk = false;
            loop {
                let frame = match next_frame_now(self.body).await {
                    Some(frame) => frame,
                    // No data is available yet, so send what is buffered before waiting.
                    None => {
                        self.flush().await?;
                        self.next_frame().await?
                    }
                };
                let Some(frame) = frame.transpose()? else {
                    break;
                };

                match frame.into_data() {
                    // An empty chunk would end a chunked body.
                    Ok(data) if data.is_empty() => {}
                    Ok(data) if framing == OutboundFraming::Chunked => {
                        // Writing to a `Vec` cannot fail.
                        let _ = write!(self.head, "{:x}\r\n", data.len());
                        self.write(&data).await?;
                        self.head.extend_from_slice(b"\r\n");
                    }
                    Ok(data) => {
                        let is_last = self.body.is_end_stream();

                        // Let one packet carry the last data and the close.
                        if is_last && !keep_alive {
                            self.connection.cork();
                        }
                        self.write(&data).await?;
                        if is_last {
                            break;
                        }
                    }
                    // The frame holds trailers, which only a chunked body can carry.
                    Err(frame) if framing == OutboundFraming::Chunked && request.trailers => {
                        write_last_chunk(&mut self.head, &frame);
                        has_last_chunk = true;
                    }
                    // Without `TE: trailers` the client gets no trailers (RFC 9110, section 6.5.1).
                    Err(_) => {}
                }
            }

            if framing == OutboundFraming::Chunked && !has_last_chunk {
                self.head.extend_from_slice(b"0\r\n\r\n");
            }
        }

        self.flush().await?;
        self.needs_reset = false;

        // Wait for the delivery of a large response, unless the client is still sending, because it
        // may not read until the gateway has taken its body. Up to `UNTRACKED` bytes count as
        // delivered once they are queued, which saves a system call.
        if self.end - self.start > UNTRACKED && self.connection.is_body_read() {
            // The future is boxed, to keep the common case small.
            Box::pin(self.deliver(keep_alive)).await?;
        }
        self.start = self.end;
        Ok(())
    }

    /// Waits until the response has left the gateway, or the client sends its next request.
    async fn deliver(&mut self, keep_alive: bool) -> Result<(), IncompleteResponse> {
        let connection = self.connection;
        self.body.set_queued();
        if !keep_alive {
            // Errors are ignored, because the client may already have the whole response and have
            // closed.
            let mut shutdown = pin!(connection.shutdown());
            let _ = poll_fn(|cx| match shutdown.as_mut().poll(cx) {
                Poll::Ready(_) => Poll::Ready(()),
                Poll::Pending => self.poll_stalled(cx).map(drop),
            })
            .await;
        }

        self.stall.reset();
        let is_delivered = poll_fn(|cx| {
            // A client that has closed its side may still read.
            let _ = connection.poll_closed(cx);
            if keep_alive && connection.with_input(|input| !input.is_empty()) {
                return Poll::Ready(true);
            }
            connection.poll_emptied(cx, SendQueue::unsent, &mut self.stall, self.deadlines)
        });
        if is_delivered.await {
            Ok(())
        } else {
            Err(self.abandon())
        }
    }

    /// Gives up on a client that has stopped reading.
    fn abandon(&self) -> IncompleteResponse {
        self.connection.discard_queue();
        IncompleteResponse
    }

    /// Waits for data from the backend. Fails if the client closes the connection.
    async fn next_frame(
        &mut self,
    ) -> Result<Option<Result<Frame<Bytes>, B::Error>>, IncompleteResponse> {
        poll_fn(|cx| match Pin::new(&mut *self.body).poll_frame(cx) {
            Poll::Ready(frame) => Poll::Ready(Ok(frame)),
            Poll::Pending => self
                .connection
                .poll_closed(cx)
                .map(|()| Err(IncompleteResponse)),
        })
        .await
    }

    /// Writes and clears `head`, then writes `data`.
    fn write(&mut self, mut data: &[u8]) -> impl Future<Output = Result<(), IncompleteResponse>> {
        self.end += (self.head.len() + data.len()) as u64;
        poll_fn(move |cx| self.poll_write(cx, &mut data))
    }

    /// Writes and clears `head`, and passes all that is written to the socket.
    fn flush(&mut self) -> impl Future<Output = Result<(), IncompleteResponse>> {
        self.end += self.head.len() as u64;
        poll_fn(|cx| {
            if !self.head.is_empty() {
                ready!(self.poll_write(cx, &mut &[][..]))?;
            }
            let Poll::Ready(flushed) = self.connection.poll_flush(cx) else {
                return self.poll_stalled(cx).map(Err);
            };
            self.stall.reset();
            Poll::Ready(Ok(flushed?))
        })
    }

    /// Writes `head` and then `data`, advancing `data` past what was written.
    fn poll_write(
        &mut self,
        cx: &mut Context<'_>,
        data: &mut &[u8],
    ) -> Poll<Result<(), IncompleteResponse>> {
        while self.head_written < self.head.len() || !data.is_empty() {
            let head = self.head.get(self.head_written..).unwrap_or_default();
            let Poll::Ready(written) = self.connection.poll_write(cx, head, data) else {
                return self.poll_stalled(cx).map(Err);
            };
            let written = written?;
            let from_head = written.min(head.len());
            self.head_written += from_head;
            *data = data.get(written - from_head..).unwrap_or_default();
        }

        self.head.clear();
        self.head_written = 0;
        self.stall.reset();
        self.connection.response_progress();
        Poll::Ready(Ok(()))
    }

    /// Resolves when the client has not read for too long.
    #[cold]
    fn poll_stalled(&mut self, cx: &mut Context<'_>) -> Poll<IncompleteResponse> {
        // The client may wait for this data before it continues its request.
        self.connection.response_progress();
        self.connection.size_queues();
        self.body.drive_upload(cx);
        self.stall.allow(self.body.pause_limit());
        ready!(
            self.stall
                .poll(cx, self.deadlines, || self.connection.progress())
        );
        Poll::Ready(self.abandon())
    }
}

impl<B: DownloadBody> Drop for ResponseWriter<'_, B> {
    fn drop(&mut self) {
        if self.head.capacity() <= 2 * HEAD_ROOM {
            self.head.clear();
            // The thread-local buffer is gone while the thread exits.
            let _ = SPARE_HEAD.try_with(|spare| spare.set(mem::take(&mut self.head)));
        }

        if self.needs_reset {
            self.connection.reset();
        }
        if self.start < self.end {
            // A difference of a few bytes may just be TLS overhead.
            let missing = self.end - self.connection.progress().clamp(self.start, self.end);
            if missing >= MIN_PROGRESS {
                self.body.set_undelivered(missing);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use http::header::{CONNECTION, UPGRADE};

    use super::*;

    #[test]
    fn sets_the_connection_header() {
        let options = |status: u16, upgrade: bool, version, keep_alive| {
            let mut response = http::Response::builder().status(status);
            if upgrade {
                response = response.header(UPGRADE, "TLS/1.3");
            }
            let mut response = Response::from(response.body(()).unwrap());
            set_connection(&mut response, version, keep_alive);
            response
                .headers()
                .get(CONNECTION)
                .map(|options| options.to_str().unwrap().to_owned())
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
            assert_eq!(
                found.as_deref(),
                expected,
                "{status} {upgrade} {version:?} {keep_alive}"
            );
        }
    }
}
