//! HTTP/2 connection to a backend: counts streams and detects dead backends.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::net::IpAddr;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use bytes::Bytes;
use h2::client::{Builder, Connection, ResponseFuture, SendRequest};
use h2::{Ping, PingPong, SendStream};
use http::Request;

use super::cork::Cork;
use super::upload::SEND_BUFFER;
use crate::net::deadlines::{Deadline, Deadlines, Tick};
use crate::proxy::upstream::stream::BackendStream;

/// Upper bound for the stream limit of the backend.
pub const MAX_STREAMS: usize = 100;
/// Flow-control window in bytes: how much data can be buffered for a client that reads slowly.
pub const STREAM_WINDOW: u32 = 160 * 1024;
/// Sufficient for all streams, so that clients that do not read cannot block the others.
pub const CONNECTION_WINDOW: u32 = MAX_STREAMS as u32 * STREAM_WINDOW;
/// Buffer limit for DATA frames below 256 bytes, which the h2 crate counts as 256. gRPC sends bursts of them. If the
/// client does not read, they are merged (`body`).
const SMALL_FRAMES: usize = 64 * 1024 * 1024;
/// Cancelled streams for which frames can still arrive. Frames for unknown streams are errors, and too many close the
/// connection.
const RESET_STREAMS: usize = 10_000;
const MAX_HEADER_LIST: u32 = 256 * 1024;
/// The gateway sends a PING if a backend with open requests is silent for this long.
const PING_INTERVAL: Duration = Duration::from_secs(30);
/// Interval of further PINGs while the backend is silent. gRPC servers close connections with more than one PING in
/// five minutes without other traffic.
const PING_AGAIN: Duration = Duration::from_secs(310);
/// Time for the PING reply.
const PING_TIMEOUT: Duration = Duration::from_secs(20);

pub struct UpstreamHttp2Connection {
    /// Cloned for each request, and never used to send one itself, so that it is always ready.
    sender: RefCell<SendRequest<Bytes>>,
    activity: Rc<Activity>,
    last_used: Cell<Tick>,
    /// Value of `last_received` when a request timed out. The connection gets no new requests until the backend sends
    /// data.
    unresponsive: Cell<Option<Tick>>,
    peer: Option<IpAddr>,
}

/// Shared with the task of the connection.
struct Activity {
    open: Cell<usize>,
    /// When the backend last sent data.
    last_received: Cell<Tick>,
}

impl UpstreamHttp2Connection {
    /// Waits for the SETTINGS frame of the backend, because requests above its stream limit would be refused.
    pub async fn establish(stream: BackendStream, deadlines: &Deadlines) -> Result<Rc<Self>, h2::Error> {
        let peer = stream.peer();
        let cork = Cork::new(stream);
        let (sender, mut connection) = builder().handshake(cork.clone()).await?;
        poll_fn(|cx| match poll(&mut connection, &cork, cx) {
            Poll::Ready(ended) => Poll::Ready(ended.and(Err(h2::Reason::NO_ERROR.into()))),
            Poll::Pending if connection.max_concurrent_send_streams() > 0 => Poll::Ready(Ok(())),
            Poll::Pending => Poll::Pending,
        })
        .await?;
        let now = deadlines.now();
        let activity = Rc::new(Activity { open: Cell::new(0), last_received: Cell::new(now) });
        tokio::task::spawn_local(drive(connection, cork, activity.clone(), deadlines.clone()));
        let sender = RefCell::new(sender);
        let (last_used, unresponsive) = (Cell::new(now), Cell::new(None));
        Ok(Rc::new(Self { sender, activity, last_used, unresponsive, peer }))
    }

    pub fn peer(&self) -> Option<IpAddr> {
        self.peer
    }

    /// Whether the connection accepts requests.
    pub fn is_open(&self) -> bool {
        let ready = self.sender.borrow_mut().poll_ready(&mut Context::from_waker(Waker::noop()));
        matches!(ready, Poll::Ready(Ok(())))
    }

    /// Whether a stream is available and the backend responds.
    pub fn has_room(&self) -> bool {
        if self.unresponsive.get() == Some(self.activity.last_received.get()) {
            return false;
        }
        let allowed = self.sender.borrow().current_max_send_streams();
        self.activity.open.get() < allowed.min(MAX_STREAMS)
    }

    /// Returns how long the connection was idle, or `None` if it has open streams.
    pub fn idle(&self, now: Tick) -> Option<Duration> {
        (self.activity.open.get() == 0).then(|| now.since(self.last_used.get()))
    }

    /// Counts a stream as open.
    pub fn enter(&self) {
        self.activity.open.set(self.activity.open.get() + 1);
    }

    pub fn leave(&self, now: Tick) {
        self.activity.open.set(self.activity.open.get().saturating_sub(1));
        self.last_used.set(now);
    }

    /// Records that the backend sent data.
    pub fn set_received(&self, now: Tick) {
        self.activity.last_received.set(now);
    }

    /// Stops new requests until the backend sends data.
    pub fn set_unresponsive(&self) {
        self.unresponsive.set(Some(self.activity.last_received.get()));
    }

    /// Starts a request. After an error, nothing was sent.
    pub fn open(
        &self,
        request: Request<()>,
        end: bool,
    ) -> Result<(ResponseFuture, SendStream<Bytes>), h2::Error> {
        let mut sender = self.sender.borrow().clone();
        sender.send_request(request, end)
    }
}

fn builder() -> Builder {
    let mut builder = Builder::new();
    builder
        .enable_push(false)
        .initial_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        // Until the SETTINGS frame of the backend arrives.
        .initial_max_send_streams(0)
        .max_header_list_size(MAX_HEADER_LIST)
        .max_send_buffer_size(SEND_BUFFER)
        .max_concurrent_reset_streams(RESET_STREAMS)
        .data_frame_budget(SMALL_FRAMES);
    builder
}

fn poll(connection: &mut Connection<Cork>, cork: &Cork, cx: &mut Context<'_>) -> Poll<Result<(), h2::Error>> {
    let polled = Pin::new(connection).poll(cx);
    // After an error, the next read fails or ends too. It may still get a response or a GOAWAY before that.
    let _ = cork.poll_uncork(cx);
    polled
}

/// Runs until the connection closes.
async fn drive(mut connection: Connection<Cork>, cork: Cork, activity: Rc<Activity>, deadlines: Deadlines) {
    let Some(pings) = connection.ping_pong() else { return };
    let deadline = deadlines.deadline(PING_INTERVAL);
    let mut watch = PingTimer { pings, pinged: false, last: None, activity, deadlines, deadline };
    let ended = poll_fn(|cx| match poll(&mut connection, &cork, cx) {
        Poll::Ready(ended) => Poll::Ready(Some(ended)),
        Poll::Pending => watch.poll_timeout(cx).map(|()| None),
    });
    match ended.await {
        Some(Ok(())) => {}
        Some(Err(error)) => tracing::debug!(%error, "connection to an HTTP/2 backend ended"),
        None => tracing::debug!("no PING reply from HTTP/2 backend, closing the connection"),
    }
}

/// Detects dead backends with PING frames.
struct PingTimer {
    pings: PingPong,
    /// A PING reply is due at the deadline.
    pinged: bool,
    /// When the last PING was sent.
    last: Option<Tick>,
    activity: Rc<Activity>,
    deadlines: Deadlines,
    deadline: Deadline,
}

impl PingTimer {
    /// Ready if the backend is dead.
    fn poll_timeout(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if self.pinged {
            if self.pings.poll_pong(cx).is_pending() {
                return self.deadline.poll_passed(cx);
            }
            self.pinged = false;
        }
        if self.activity.open.get() == 0 {
            return Poll::Pending;
        }
        let (now, last_received) = (self.deadlines.now(), self.activity.last_received.get());
        let due = match self.last.filter(|last| *last >= last_received) {
            Some(last) => PING_AGAIN.checked_sub(now.since(last)),
            None => PING_INTERVAL.checked_sub(now.since(last_received)),
        };
        if let Some(wait) = due.filter(|wait| !wait.is_zero()) {
            self.deadline.reset(wait);
            ready!(self.deadline.poll_passed(cx));
        }
        // Fails only if the connection is closed, which the next poll shows.
        let _ = self.pings.send_ping(Ping::opaque());
        self.pinged = true;
        self.last = Some(self.deadlines.now());
        self.deadline.reset(PING_TIMEOUT);
        match self.pings.poll_pong(cx) {
            Poll::Ready(_) => Poll::Pending,
            Poll::Pending => self.deadline.poll_passed(cx),
        }
    }
}
