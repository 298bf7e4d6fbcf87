//! HTTP/2 connection to a backend or a node proxy: counts streams and detects dead peers.

use std::cell::{Cell, RefCell, RefMut};
use std::future::poll_fn;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use bytes::Bytes;
use h2::client::{Builder, Connection, ResponseFuture, SendRequest};
use h2::{Ping, PingPong, SendStream};
use http::Request;
use portcullis_net::deadlines::{Deadline, Deadlines, Tick};
use portcullis_net::liveness::Probe;
use portcullis_settings::dialect::Lifetime;
use tokio::io::{AsyncRead, AsyncWrite};

use super::cork::{Cork, Traffic};
use super::receiving::ReceiveWindows;
use super::windows::{SendWindows, UploadSize};

/// Upper bound for the stream limit of the backend.
pub const MAX_STREAMS: usize = 100;
/// Bytes that h2 buffers per stream.
pub const SEND_BUFFER: usize = 64 * 1024;
/// Buffer limit for DATA frames below 256 bytes, which the h2 crate counts as 256. gRPC sends bursts of them. If the
/// client does not read, they are merged (`http2::body`).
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
/// Time for the PING reply. It starts again with any progress, because the PING or its reply can be behind much data.
/// After it, the connection gets no new streams. The open ones keep their own timeouts, unless the host is gone.
const PING_TIMEOUT: Duration = Duration::from_secs(20);
/// How often the host is then checked.
const PROBE_INTERVAL: Duration = Duration::from_secs(2);

pub struct SharedConnection {
    /// Cloned for each request, and never used to send one itself, so that it is always ready.
    sender: RefCell<SendRequest<Bytes>>,
    activity: Rc<Activity>,
    traffic: Rc<Traffic>,
    last_used: Cell<Tick>,
    opened: Tick,
    /// Number of streams so far.
    streams: Cell<u32>,
    /// Value of `last_received` when a request timed out. The connection gets no new requests until the backend sends
    /// data.
    unresponsive: Cell<Option<Tick>>,
}

/// Shared with the task of the connection.
struct Activity {
    open: Cell<usize>,
    /// When the backend last sent data.
    last_received: Cell<Tick>,
    /// The reply to a PING is late.
    is_overdue: Cell<bool>,
    /// `None` without a socket of its own, and once that is closed.
    probe: Cell<Option<Probe>>,
}

impl Activity {
    fn is_silent(&self) -> bool {
        self.probe.get().is_some_and(Probe::is_silent)
    }
}

impl SharedConnection {
    /// Waits for the SETTINGS frame of the backend, because requests above its stream limit would be refused.
    /// `window` is the flow-control window of each stream, in bytes.
    pub async fn establish<S: AsyncRead + AsyncWrite + Unpin + 'static>(
        stream: S,
        probe: Option<Probe>,
        window: u32,
        deadlines: &Deadlines,
    ) -> Result<Rc<Self>, h2::Error> {
        let traffic = Rc::new(Traffic::new(window, deadlines.clone()));
        let cork = Cork::new(stream, traffic.clone());
        let (sender, mut connection) = builder(window).handshake(cork.clone()).await?;
        poll_fn(|cx| match poll(&mut connection, &cork, cx) {
            Poll::Ready(ended) => Poll::Ready(ended.and(Err(h2::Reason::NO_ERROR.into()))),
            Poll::Pending if connection.max_concurrent_send_streams() > 0 => Poll::Ready(Ok(())),
            Poll::Pending => Poll::Pending,
        })
        .await?;
        let now = deadlines.now();
        let activity = Rc::new(Activity {
            open: Cell::new(0),
            last_received: Cell::new(now),
            is_overdue: Cell::new(false),
            probe: Cell::new(probe),
        });
        tokio::task::spawn_local(drive(connection, cork, window, activity.clone(), traffic.clone()));
        let sender = RefCell::new(sender);
        let (last_used, streams, unresponsive) = (Cell::new(now), Cell::new(0), Cell::new(None));
        Ok(Rc::new(Self { sender, activity, traffic, last_used, opened: now, streams, unresponsive }))
    }

    /// Whether the host has stopped acknowledging.
    pub fn is_silent(&self) -> bool {
        self.activity.is_silent()
    }

    pub fn has_outlived(&self, lifetime: Lifetime) -> bool {
        lifetime.is_over(self.streams.get(), || self.deadlines().now().since(self.opened))
    }

    pub fn deadlines(&self) -> &Deadlines {
        &self.traffic.deadlines
    }

    pub(super) fn windows(&self) -> RefMut<'_, SendWindows> {
        self.traffic.windows.borrow_mut()
    }

    pub(super) fn receiving(&self) -> RefMut<'_, ReceiveWindows> {
        self.traffic.receiving.borrow_mut()
    }

    /// SETTINGS_MAX_HEADER_LIST_SIZE of the peer.
    pub fn max_header_list(&self) -> usize {
        self.windows().max_header_list as usize
    }

    /// Whether new data could have to wait for that of open streams, or for a busy peer.
    pub fn is_congested(&self, upload: UploadSize) -> bool {
        self.traffic.is_blocked.get() || self.activity.is_overdue.get() || !self.windows().has_room(upload)
    }

    /// Whether the connection accepts requests.
    pub fn is_open(&self) -> bool {
        let ready = self.sender.borrow_mut().poll_ready(&mut Context::from_waker(Waker::noop()));
        matches!(ready, Poll::Ready(Ok(())))
    }

    /// Whether a stream is available, would not have to wait, and the backend responds.
    pub fn has_room(&self, upload: UploadSize) -> bool {
        if self.unresponsive.get() == Some(self.activity.last_received.get()) || self.receiving().is_growing()
        {
            return false;
        }
        let allowed = self.sender.borrow().current_max_send_streams();
        self.activity.open.get() < allowed.min(MAX_STREAMS) && !self.is_congested(upload)
    }

    /// Returns how long the connection was idle, or `None` if it has open streams.
    pub fn idle(&self, now: Tick) -> Option<Duration> {
        (self.activity.open.get() == 0).then(|| now.since(self.last_used.get()))
    }

    /// Counts a stream as open. Returns how many there were before.
    pub(super) fn enter(&self) -> u32 {
        self.activity.open.set(self.activity.open.get() + 1);
        self.streams.replace(self.streams.get().wrapping_add(1))
    }

    pub(super) fn leave(&self) {
        self.activity.open.set(self.activity.open.get().saturating_sub(1));
        self.last_used.set(self.deadlines().now());
    }

    /// Records that the backend sent data.
    pub fn set_received(&self) {
        self.activity.last_received.set(self.deadlines().now());
    }

    /// Stops new requests until the backend sends data.
    pub fn set_unresponsive(&self) {
        self.unresponsive.set(Some(self.activity.last_received.get()));
    }

    /// Starts a request. After an error, nothing was sent.
    pub(super) fn open(
        &self,
        request: Request<()>,
        end: bool,
    ) -> Result<(ResponseFuture, SendStream<Bytes>), h2::Error> {
        let mut sender = self.sender.borrow().clone();
        sender.send_request(request, end)
    }
}

/// Sufficient for all streams, so that clients that do not read cannot block the others.
fn connection_window(window: u32) -> u32 {
    MAX_STREAMS as u32 * window
}

fn builder(window: u32) -> Builder {
    let mut builder = Builder::new();
    builder
        .enable_push(false)
        .initial_window_size(window)
        .initial_connection_window_size(connection_window(window))
        // Until the SETTINGS frame of the backend arrives.
        .initial_max_send_streams(0)
        .max_header_list_size(MAX_HEADER_LIST)
        .max_send_buffer_size(SEND_BUFFER)
        .max_concurrent_reset_streams(RESET_STREAMS)
        .data_frame_budget(SMALL_FRAMES);
    builder
}

fn poll<S: AsyncRead + AsyncWrite + Unpin>(
    connection: &mut Connection<Cork<S>>,
    cork: &Cork<S>,
    cx: &mut Context<'_>,
) -> Poll<Result<(), h2::Error>> {
    let polled = Pin::new(connection).poll(cx);
    // After an error, the next read fails or ends too. It may still get a response or a GOAWAY before that.
    let _ = cork.poll_uncork(cx);
    polled
}

/// Runs until the connection closes.
async fn drive<S: AsyncRead + AsyncWrite + Unpin>(
    mut connection: Connection<Cork<S>>,
    cork: Cork<S>,
    window: u32,
    activity: Rc<Activity>,
    traffic: Rc<Traffic>,
) {
    let Some(pings) = connection.ping_pong() else { return activity.probe.set(None) };
    let deadline = traffic.deadlines.deadline(PING_INTERVAL);
    let mut watch = PingTimer { pings, pinged: false, last: None, activity, traffic, deadline };
    let ended = poll_fn(|cx| match poll(&mut connection, &cork, cx) {
        Poll::Ready(ended) => Poll::Ready(Some(ended)),
        Poll::Pending => {
            let announce = |size, growth| {
                connection.set_target_window_size(connection_window(window) + growth);
                connection.set_initial_window_size(size).is_ok()
            };
            watch.traffic.receiving.borrow_mut().update(cx, watch.activity.open.get(), announce);
            watch.poll_timeout(cx).map(|()| None)
        }
    });
    match ended.await {
        Some(Ok(())) => {}
        Some(Err(error)) => tracing::debug!(%error, "connection to an HTTP/2 backend ended"),
        None => tracing::debug!("the host of an HTTP/2 backend does not respond, closing the connection"),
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
    traffic: Rc<Traffic>,
    deadline: Deadline,
}

impl Drop for PingTimer {
    fn drop(&mut self) {
        self.activity.probe.set(None);
    }
}

impl PingTimer {
    /// Ready if the backend is dead.
    fn poll_timeout(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if self.pinged {
            if self.pings.poll_pong(cx).is_pending() {
                if self.traffic.has_moved.take() {
                    self.deadline.reset(PING_TIMEOUT);
                }
                return self.poll_gone(cx);
            }
            self.pinged = false;
            self.activity.is_overdue.set(false);
        }
        if self.activity.open.get() == 0 {
            return Poll::Pending;
        }
        let (now, last_received) = (self.deadline.now(), self.activity.last_received.get());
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
        self.traffic.has_moved.set(false);
        self.last = Some(self.deadline.now());
        self.deadline.reset(PING_TIMEOUT);
        match self.pings.poll_pong(cx) {
            Poll::Ready(_) => Poll::Pending,
            Poll::Pending => self.poll_gone(cx),
        }
    }

    /// A server with one event loop answers no PING while it computes.
    fn poll_gone(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        loop {
            ready!(self.deadline.poll_passed(cx));
            self.activity.is_overdue.set(true);
            if self.activity.is_silent() {
                return Poll::Ready(());
            }
            self.deadline.reset(PROBE_INTERVAL);
        }
    }
}
