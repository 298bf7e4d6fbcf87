//! The flow-control windows and the header limit of the peer, which the h2 crate does not expose.
//!
//! Most servers return connection window only when the application reads. One unread upload can then stop all others.

use std::task::{Context, Poll, Waker};
use std::time::Duration;

use ahash::AHashMap;

use super::frames::FlowEvent;
use crate::net::deadlines::Tick;

/// RFC 9113, section 6.9.2.
const DEFAULT_WINDOW: i64 = 65_535;
/// Connection window that a new upload of unknown length requires, and that others leave to an open one, in bytes.
const RESERVE: u64 = 16 << 10;

/// How much a new stream will send.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UploadSize {
    None,
    Exact(u64),
    Unknown,
}

pub struct SendWindows {
    connection: i64,
    /// The highest value of `connection` so far.
    largest: i64,
    /// Window of a new stream.
    initial: i64,
    /// Limit for the fields of a request (RFC 9113, section 6.5.2).
    pub max_header_list: u32,
    /// By stream ID.
    uploads: AHashMap<u32, Upload>,
    /// When DATA of any stream was last sent.
    last_sent: Tick,
    /// An upload has ended since then, so the peer may be about to return its part of the connection window.
    is_released: bool,
}

struct Upload {
    /// Its length is unknown.
    is_open_ended: bool,
    /// Bytes that are known to exist, with those that were sent.
    offered: u64,
    /// Bytes that the h2 crate had when the upload last asked for more.
    queued: u64,
    sent: u64,
    /// Set while it must leave the rest of the connection window to others.
    yielding: Option<Waker>,
    /// Bytes that were sent, less the increments of the stream window.
    held: i64,
    last_sent: Tick,
}

impl Upload {
    fn unsent(&self) -> i64 {
        self.queued.saturating_sub(self.sent) as i64
    }

    fn window(&self, initial: i64) -> u64 {
        u64::try_from(initial.saturating_sub(self.held)).unwrap_or(0)
    }

    /// Bytes that the window of the stream allows to be sent now.
    fn sendable(&self, initial: i64) -> u64 {
        self.offered.saturating_sub(self.sent).min(self.window(initial))
    }

    /// What others must leave of the connection window, besides its unsent data.
    fn claim(&self, initial: i64) -> i64 {
        let usable = if self.is_open_ended { self.window(initial) } else { self.sendable(initial) };
        (usable as i64 - self.unsent()).clamp(0, RESERVE as i64)
    }
}

impl Default for SendWindows {
    fn default() -> Self {
        Self {
            connection: DEFAULT_WINDOW,
            largest: DEFAULT_WINDOW,
            initial: DEFAULT_WINDOW,
            max_header_list: u32::MAX,
            uploads: AHashMap::new(),
            last_sent: Tick::default(),
            is_released: false,
        }
    }
}

impl SendWindows {
    pub fn sent(&mut self, event: FlowEvent, now: Tick) {
        let FlowEvent::Data { stream, length } = event else { return };
        self.connection -= i64::from(length);
        (self.last_sent, self.is_released) = (now, false);
        if let Some(upload) = self.uploads.get_mut(&stream) {
            upload.sent += u64::from(length);
            upload.held += i64::from(length);
            upload.last_sent = now;
        }
    }

    pub fn received(&mut self, event: FlowEvent) {
        match event {
            FlowEvent::WindowUpdate { stream: 0, increment } => {
                self.connection = self.connection.saturating_add(increment.into());
                self.largest = self.largest.max(self.connection);
                self.wake_yielding();
            }
            FlowEvent::WindowUpdate { stream, increment } => {
                if let Some(upload) = self.uploads.get_mut(&stream) {
                    upload.held = upload.held.saturating_sub(increment.into());
                    upload.yielding.take().into_iter().for_each(Waker::wake);
                }
            }
            FlowEvent::InitialWindow(size) => self.initial = size.into(),
            FlowEvent::MaxHeaderList(size) => self.max_header_list = size,
            FlowEvent::Data { .. } => {}
        }
    }

    /// `offered` is 0 if the length is unknown.
    pub fn open(&mut self, stream: u32, offered: u64, now: Tick) {
        self.uploads.insert(
            stream,
            Upload {
                is_open_ended: offered == 0,
                offered,
                queued: 0,
                sent: 0,
                yielding: None,
                held: 0,
                last_sent: now,
            },
        );
    }

    /// Records that the upload has at least `total` bytes.
    pub fn offer(&mut self, stream: u32, total: u64) {
        if let Some(upload) = self.uploads.get_mut(&stream) {
            upload.offered = upload.offered.max(total);
        }
    }

    pub fn close(&mut self, stream: u32) {
        self.is_released |= self.uploads.remove(&stream).is_some_and(|upload| upload.held > 0);
        self.wake_yielding();
    }

    fn wake_yielding(&mut self) {
        self.uploads.values_mut().filter_map(|upload| upload.yielding.take()).for_each(Waker::wake);
    }

    /// Returns how much an upload may pass to the h2 crate after its first `queued` bytes. It leaves a part of the
    /// connection window to each other upload, in case the peer does not read it.
    pub fn poll_allowance(&mut self, stream: u32, queued: u64, cx: &Context<'_>) -> Poll<usize> {
        let others = self.uploads.iter().filter(|(other, _)| **other != stream).map(|(_, upload)| upload);
        let (unsent, claims) = others
            .fold((0, 0), |(unsent, claims), it| (unsent + it.unsent(), claims + it.claim(self.initial)));
        let Some(upload) = self.uploads.get_mut(&stream) else { return Poll::Ready(usize::MAX) };
        (upload.queued, upload.yielding) = (queued, None);
        if claims == 0 {
            return Poll::Ready(usize::MAX);
        }
        // Many peers return credit only after half of the window.
        let shared = self.connection - unsent - claims.min(self.largest / 4);
        let own = (RESERVE as i64).saturating_sub(upload.held);
        let allowance = usize::try_from(shared.max(own) - upload.unsent()).unwrap_or(0);
        upload.yielding = (allowance == 0).then(|| cx.waker().clone());
        if allowance == 0 { Poll::Pending } else { Poll::Ready(allowance) }
    }

    /// Whether the connection window is sufficient for another upload and the open ones, even if the peer reads none.
    pub fn has_room(&self, size: UploadSize) -> bool {
        let length = match size {
            UploadSize::None => return true,
            UploadSize::Exact(length) => length,
            UploadSize::Unknown => RESERVE,
        };
        let Ok(window @ 1..) = u64::try_from(self.connection) else { return false };
        let needed: u64 = self.uploads.values().map(|upload| upload.sendable(self.initial)).sum();
        // Streams that are idle now must be able to continue.
        let reserve = if self.uploads.values().any(|upload| upload.is_open_ended) { RESERVE } else { 0 };
        self.uploads.is_empty() || needed + reserve + length.min(self.initial.unsigned_abs()) <= window
    }

    /// Returns the rest of `timeout` for a stream, without the time in which its data waited for other streams.
    pub fn time_left(&self, stream: u32, timeout: Duration, now: Tick) -> Duration {
        let Some(upload) = self.uploads.get(&stream) else { return Duration::ZERO };
        // Without the share of the others, it would soon have used its own window.
        let is_unread = upload.yielding.is_some() && upload.held >= self.initial / 4 * 3;
        if upload.sendable(self.initial) == 0 || is_unread {
            return timeout.saturating_sub(now.since(upload.last_sent));
        }
        // The upload that holds most of the connection window times out first, which frees it for the others.
        let is_blocked = self.is_released || self.uploads.values().any(|other| other.held > upload.held);
        timeout.saturating_mul(if is_blocked { 2 } else { 1 }).saturating_sub(now.since(self.last_sent))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::net::deadlines::Deadlines;

    const MINUTE: Duration = Duration::from_secs(60);

    fn at(seconds: u64) -> Tick {
        let deadlines = Deadlines::new();
        deadlines.advance(seconds * 10);
        deadlines.now()
    }

    #[test]
    fn uploads_share_a_connection_as_far_as_its_window_covers_them() {
        let mut windows = SendWindows::default();
        assert!(windows.has_room(UploadSize::Exact(1 << 30)));
        windows.open(1, 60_000, at(0));
        for sent in [0, 30_000, 30_000] {
            windows.sent(FlowEvent::Data { stream: 1, length: sent }, at(0));
            assert!(windows.has_room(UploadSize::Exact(5535)) && windows.has_room(UploadSize::None));
            assert!(!windows.has_room(UploadSize::Exact(5536)) && !windows.has_room(UploadSize::Unknown));
        }
        // No upload needs more than its own window.
        windows.offer(1, 1 << 30);
        windows.received(FlowEvent::WindowUpdate { stream: 0, increment: 65_535 });
        assert!(windows.has_room(UploadSize::Exact(1 << 30)));
        windows.received(FlowEvent::InitialWindow(65_536));
        assert!(!windows.has_room(UploadSize::Exact(1 << 30)));
    }

    #[test]
    fn a_new_upload_leaves_room_for_open_streams() {
        let mut windows = SendWindows::default();
        (0..100).for_each(|number| windows.open(2 * number + 1, 0, at(0)));
        assert!(
            windows.has_room(UploadSize::Unknown) && windows.has_room(UploadSize::Exact(65_535 - 16_384))
        );
        assert!(!windows.has_room(UploadSize::Exact(65_535 - 16_383)));
    }

    #[test]
    fn only_uploads_with_an_open_window_wait_for_their_turn() {
        let mut windows = SendWindows::default();
        windows.received(FlowEvent::WindowUpdate { stream: 0, increment: 1 << 20 });
        for (stream, offered, length) in [(1, 1 << 20, 65_535), (3, 100, 100), (5, 100, 10)] {
            windows.open(stream, offered, at(0));
            windows.sent(FlowEvent::Data { stream, length }, at(0));
        }
        windows.sent(FlowEvent::Data { stream: 7, length: 1 }, at(590));
        let waits = [1, 3, 5].map(|stream| !windows.time_left(stream, MINUTE, at(600)).is_zero());
        assert_eq!(waits, [false, false, true]);
    }

    #[test]
    fn the_upload_that_holds_the_connection_window_times_out_first() {
        let mut windows = SendWindows::default();
        for (stream, length) in [(1, 535), (3, 65_000)] {
            windows.open(stream, 1 << 20, at(0));
            windows.sent(FlowEvent::Data { stream, length }, at(0));
        }
        assert_eq!([1, 3].map(|stream| windows.time_left(stream, MINUTE, at(60))), [MINUTE, Duration::ZERO]);
        windows.close(3);
        assert_eq!([60, 120].map(|now| windows.time_left(1, MINUTE, at(now))), [MINUTE, Duration::ZERO]);
    }
}
