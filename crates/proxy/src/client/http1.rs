//! HTTP/1 server.
//!
//! The gateway has its own server because hyper accepts ambiguous framing and needs one system call
//! per request for its timers (`docs/adr/0004-http1-server.md`). A connection runs in a single task
//! without locks; its deadlines are coarse and shared.

pub mod connection;
pub(crate) mod head;
mod respond;

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::task::{Poll, ready};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_util::FutureExt;
use http::{Extensions, Version};
use portcullis_base::message::{Request, RequestParts, Response};
use portcullis_net::deadlines::{Deadline, Deadlines};
use portcullis_net::drain::DrainWatch;
use portcullis_net::send_queue::{SendQueue, UNTRACKED};
use portcullis_net::stall::{MIN_PROGRESS, Stall};

use self::connection::Http1Connection;
use self::head::{HeadError, Http1RequestHead, take_text};
use self::respond::{RequestInfo, respond};
use super::body::RequestBody;
use super::service::{ClientLimits, DownloadBody, RequestService};
use super::stream::ClientStream;
use crate::exchange::in_place::pin_in_place;

/// Maximum known size, in bytes, of an unread request body that is discarded to keep the connection open.
const DISCARD: usize = 256 * 1024;
/// How long a client may continue to send after the last response on a connection, and how long it
/// may pause.
const LINGER: Duration = Duration::from_secs(30);
const LINGER_PAUSE: Duration = Duration::from_secs(5);
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(2);

/// The start of the HTTP/2 connection preface (RFC 9113, section 3.4), which looks like an HTTP/1
/// head.
const HTTP2_PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\n";

/// Serves one connection until it ends. If a plaintext client starts HTTP/2, this returns the
/// stream and the bytes already read.
pub async fn serve(
    stream: ClientStream,
    service: &impl RequestService,
    deadlines: &Deadlines,
    mut drain: DrainWatch,
) -> Option<(ClientStream, BytesMut)> {
    let connection = Http1Connection::new(stream, deadlines);
    drain
        .connection
        .set_server(Rc::<Http1Connection>::downgrade(&connection));

    // `next_head` sets the actual timeout.
    let mut deadline = deadlines.deadline(Duration::ZERO);
    let mut requests = 0_u32;
    let mut client_may_send = false;
    loop {
        let mut limits = service.limits();
        let is_first = requests == 0;
        let head = match next_head(&connection, &limits, is_first, &mut deadline, &mut drain).await
        {
            Ok(Some(head)) => head,
            // HTTP/2 with prior knowledge can only start with the connection's first bytes.
            Ok(None) if is_first && connection.starts_with(HTTP2_PREFACE) => {
                return connection.into_parts();
            }
            Ok(None) => break,
            Err(error) => {
                // The rest of the invalid request may still be arriving, so the connection lingers
                // afterwards.
                Box::pin(refuse(&connection, error, service, &limits, deadlines)).await;
                client_may_send = true;
                break;
            }
        };

        requests = requests.saturating_add(1);

        // A zero keep-alive makes this the connection's last request.
        if requests >= limits.requests {
            limits.keep_alive = Duration::ZERO;
        }
        drain.connection.set_busy();
        // The future is boxed, so that an idle connection does not keep a request's memory.
        match pin_in_place(|| exchange(&connection, head, service, &limits, deadlines, &drain))
            .await
        {
            AfterResponse::Request => {}
            AfterResponse::Linger => {
                client_may_send = true;
                break;
            }
            AfterResponse::Close => break,
            // Close without a shutdown, so that the client detects the incomplete response.
            AfterResponse::Abort => return None,
            AfterResponse::Upgrade(tunnel) => {
                if let Some((stream, read_ahead)) = connection.into_parts() {
                    // The connection closes either way.
                    let _ = Box::pin(service.upgraded(stream, read_ahead, tunnel)).await;
                }
                return None;
            }
        }
    }

    // The client may have closed the connection already.
    let _ = deadlines
        .timeout(SHUTDOWN_TIMEOUT, connection.shutdown())
        .await;
    // Closing with unread input causes a reset, which discards the send queue. So linger if the
    // client may still send, if the worker is draining, or if pipelined responses are still queued.
    // Up to `UNTRACKED` bytes count as delivered, which saves the system call for the queue length.
    // A queue of up to `MIN_PROGRESS` bytes is too small to wait for.
    if client_may_send
        || drain.started()
        || connection.written() > UNTRACKED && connection.unsent() > MIN_PROGRESS
    {
        // The future is boxed, to keep an idle connection's task small.
        Box::pin(linger(
            &connection,
            client_may_send,
            &service.limits(),
            &drain,
            deadlines,
        ))
        .await;
    }
    None
}

/// What happens to the connection after a response.
enum AfterResponse<T> {
    Request,
    Close,
    /// Wait until the client has finished sending, then close. Otherwise it could lose the
    /// response.
    Linger,
    /// The response is incomplete.
    Abort,
    Upgrade(T),
}

/// Waits for the text of a request head. Returns `None` if the connection must close without a
/// response, or if it starts with the HTTP/2 preface.
async fn next_head(
    connection: &Rc<Http1Connection>,
    limits: &ClientLimits,
    is_first: bool,
    deadline: &mut Deadline,
    drain: &mut DrainWatch,
) -> Result<Option<Bytes>, HeadError> {
    let mut scanned = 0;
    let mut is_draining = false;
    let mut has_started = connection.with_input(|input| !input.is_empty());
    if !has_started && !is_first {
        drain.connection.set_idle();
    }

    // The keep-alive timeout applies only between requests.
    deadline.reset(if has_started || is_first {
        limits.header_timeout
    } else {
        limits.keep_alive
    });

    loop {
        if is_first && connection.starts_with(HTTP2_PREFACE) {
            return Ok(None);
        }
        if let Some(head) =
            connection.with_input(|input| take_text(input, &mut scanned, limits.head))?
        {
            return Ok(Some(head));
        }

        let read = poll_fn(|cx| match connection.poll_read_head(cx) {
            Poll::Ready(read) => Poll::Ready(Some(read)),
            Poll::Pending if deadline.poll_passed(cx).is_ready() => Poll::Ready(None),
            // An idle connection can be evicted to make room for a new one.
            Poll::Pending if drain.connection.is_evicted() => Poll::Ready(None),
            // When a drain starts, a keep-alive connection stays open for a moment, because closing
            // it at once would lose a request in transit. A new connection, or a head that has
            // started to arrive, gets the usual time. `is_draining` ensures that the deadline is
            // shortened only once.
            Poll::Pending
                if !has_started
                    && !is_first
                    && !is_draining
                    && drain.poll_started(cx).is_ready() =>
            {
                is_draining = true;
                deadline.reset(limits.keep_alive.min(drain.http1_idle_time()));
                deadline.poll_passed(cx).map(|()| None)
            }
            Poll::Pending => Poll::Pending,
        });

        // After a timeout, an eviction, a read error or the end of the stream, there is no request
        // to answer.
        match read.await {
            Some(Ok(n)) if n > 0 => {}
            _ => return Ok(None),
        }

        // The header timeout runs from the first byte. Further bytes do not extend it, so a slow
        // client cannot hold the connection.
        if !has_started {
            has_started = true;
            deadline.reset(limits.header_timeout);
            if !is_first {
                drain.connection.set_busy();
            }
        }
    }
}

/// Serves one request: calls the service, sends its response, and decides what follows.
async fn exchange<S: RequestService>(
    connection: &Rc<Http1Connection>,
    text: Bytes,
    service: &S,
    limits: &ClientLimits,
    deadlines: &Deadlines,
    drain: &DrainWatch,
) -> AfterResponse<<S::Body as DownloadBody>::Tunnel> {
    let head = match head::parse(text, limits.head) {
        Ok(head) => head,
        Err(error) => {
            Box::pin(refuse(connection, error, service, limits, deadlines)).await;
            return AfterResponse::Linger;
        }
    };

    connection.expect_body(&head, limits.body_timeout);
    // A zero keep-alive time marks the connection's last request. Data after a CONNECT is meant for
    // a tunnel (RFC 9110, section 9.3.6).
    let keep_alive =
        head.keep_alive && !limits.keep_alive.is_zero() && head.method != http::Method::CONNECT;
    // A keep-alive client may already have sent its next request, even if the gateway wants to
    // close.
    let client_keep_alive = head.keep_alive;
    let mut info = RequestInfo {
        method: head.method.clone(),
        version: head.version,
        keep_alive,
        trailers: head.takes_trailers,
        keeps_case: limits.head.keeps_case,
    };
    let upgrade = head.upgrade;

    let response = {
        // No interim responses are forwarded, because some HTTP/1.1 clients take any but 100 for
        // the final response.
        let call = pin!(service.call(request(connection, head), None));
        await_response(connection, call).await
    };

    // The client closed the connection while it waited.
    let Some(mut response) = response else {
        return AfterResponse::Abort;
    };

    // An unread body must not be parsed as the next request. `is_ending` is set if the worker
    // drains, or if this connection is evicted or retired.
    let can_skip_body = connection.is_body_read() || can_discard_body(connection);
    info.keep_alive &= can_skip_body && !drain.is_ending();
    let tunnel = if upgrade {
        response.body_mut().take_tunnel()
    } else {
        None
    };
    let responded = respond(
        connection,
        &info,
        &mut response,
        deadlines,
        limits.body_timeout,
    )
    .await;
    drop(response);
    connection.invalidate_body();

    let Ok(can_reuse) = responded else {
        return AfterResponse::Abort;
    };
    if let Some(tunnel) = tunnel {
        return AfterResponse::Upgrade(tunnel);
    }

    // The next request starts after this one's body, so any rest must be discarded first.
    if can_reuse && (connection.is_body_read() || Box::pin(discard(connection, deadlines)).await) {
        return AfterResponse::Request;
    }

    // If the client may still send data, either the body or its next request, closing at once would
    // cause a reset and could lose the response.
    if connection.is_body_read() && !client_keep_alive {
        AfterResponse::Close
    } else {
        AfterResponse::Linger
    }
}

#[inline]
fn request(connection: &Rc<Http1Connection>, head: Http1RequestHead) -> Request<RequestBody> {
    let body = if connection.is_body_read() {
        RequestBody::Empty
    } else {
        RequestBody::Http1(connection.request_body())
    };
    let mut parts = RequestParts {
        method: head.method,
        uri: head.target,
        version: head.version,
        headers: head.headers,
        extensions: Extensions::new(),
    };
    if let Some(original) = head.original_target {
        parts.extensions.insert(original);
    }
    if let Some(received) = head.received {
        parts.extensions.insert(*received);
    }
    Request::from_parts(parts, body)
}

/// Waits for the response. Returns `None` if the client closes the connection; this drops the
/// request and cancels it at the backend.
async fn await_response<B>(
    connection: &Http1Connection,
    mut call: Pin<&mut impl Future<Output = Response<B>>>,
) -> Option<Response<B>> {
    poll_fn(|cx| {
        if let Poll::Ready(response) = call.as_mut().poll(cx) {
            return Poll::Ready(Some(response));
        }
        connection.poll_closed(cx).map(|()| None)
    })
    .await
}

/// Whether the rest of the request body is small enough to be discarded.
fn can_discard_body(connection: &Rc<Http1Connection>) -> bool {
    let left = http_body::SizeHint::upper(&connection.request_body().size_hint());
    // A client that waits for `100 Continue` may or may not send its body.
    !connection.is_continue_pending()
        && !connection.is_body_broken()
        && left.is_none_or(|left| left <= DISCARD as u64)
}

/// Discards the rest of the request body. Returns `false` if it is invalid or takes too long.
///
/// Its size does not count here: the response has promised to keep the connection open, so the
/// client's next request would fail.
async fn discard(connection: &Rc<Http1Connection>, deadlines: &Deadlines) -> bool {
    let to_end = async {
        while !connection.is_body_read() {
            match poll_fn(|cx| connection.poll_body(cx)).await {
                Some(Ok(_)) => {}
                Some(Err(_)) => return false,
                None => return true,
            }
        }
        true
    };
    deadlines.timeout(LINGER, to_end).await.unwrap_or(false)
}

/// Sends the response to an invalid head.
async fn refuse(
    connection: &Rc<Http1Connection>,
    error: HeadError,
    service: &impl RequestService,
    limits: &ClientLimits,
    deadlines: &Deadlines,
) {
    let mut response = service.refuse(error, Version::HTTP_11);
    let info = RequestInfo {
        method: http::Method::GET,
        version: Version::HTTP_11,
        keep_alive: false,
        trailers: false,
        keeps_case: limits.head.keeps_case,
    };
    // The connection closes either way.
    let _ = respond(
        connection,
        &info,
        &mut response,
        deadlines,
        limits.body_timeout,
    )
    .await;
}

/// Discards input until the client has received everything, and for a while longer if it may still
/// be sending. Otherwise the kernel would reset the connection, and the client could lose the
/// response (RFC 9112, section 9.6).
async fn linger(
    connection: &Http1Connection,
    client_may_send: bool,
    limits: &ClientLimits,
    drain: &DrainWatch,
    deadlines: &Deadlines,
) {
    let mut end = deadlines.deadline(LINGER);
    let mut stall = Stall::new(limits.body_timeout);
    let mut pause = client_may_send.then(|| deadlines.deadline(LINGER_PAUSE));
    let mut is_reading = true;

    // With nothing left to deliver, the connection may be evicted like an idle one.
    if connection.unsent() == 0 {
        drain.connection.set_idle();
    }

    // The shutdown is polled again, because a full socket may not have accepted `close_notify` yet.
    let mut shutdown = pin!(connection.shutdown().fuse());
    let lingering = poll_fn(|cx| {
        let _ = shutdown.as_mut().poll(cx);

        // Reading stops after `LINGER`, so that a client that keeps sending cannot hold the
        // connection.
        is_reading &= end.poll_passed(cx).is_pending();
        while is_reading {
            connection.with_input(|input| input.clear());
            match connection.poll_read_head(cx) {
                Poll::Ready(Ok(1..)) => {
                    // The kernel gives such a fast reader a queue of megabytes, even if its request
                    // was rejected for lack of memory.
                    connection.size_queues();
                    if let Some(pause) = &mut pause {
                        pause.reset(LINGER_PAUSE);
                    }
                }
                Poll::Ready(_) => is_reading = false,
                Poll::Pending => break,
            }
        }

        // The client must first stop sending, and then acknowledge everything that was written.
        if is_reading && let Some(pause) = &mut pause {
            ready!(pause.poll_passed(cx));
        }
        connection.poll_emptied(cx, SendQueue::unacknowledged, &mut stall, deadlines)
    });
    let _ = drain.connection.unless_evicted(lingering).await;
}

#[cfg(test)]
mod tests;
