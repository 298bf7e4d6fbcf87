//! State of a connection, shared by its endpoint, its task and its streams.

use std::task::Waker;
use std::time::Instant;

use ahash::AHashMap;
use quinn_proto::{ConnectionError, Dir, Event, StreamEvent, StreamId};

use super::bundling::Bundling;

/// Bounds of the data that is buffered until the client acknowledges it. Between them the buffer follows the
/// congestion window, like that of a TCP socket.
const MIN_SEND_BUFFER: u64 = 256 << 10;
const MAX_SEND_BUFFER: u64 = 4 << 20;

pub struct QuicState {
    pub quic: quinn_proto::Connection,
    /// The task of the connection, while it sleeps.
    pub task: Option<Waker>,
    pub readers: AHashMap<StreamId, Waker>,
    pub writers: AHashMap<StreamId, Writer>,
    /// Number of writes on all streams.
    pub writes: u64,
    /// Streams of this side, and streams of the client without a response so far.
    pub streams_without_response: usize,
    pub bundling: Bundling,
    /// A unidirectional stream was opened or has changed.
    pub has_uni_event: bool,
    /// The client has stopped any stream so far.
    pub has_stops: bool,
    pub closed: Option<ConnectionError>,
}

pub struct Writer {
    pub waker: Waker,
    /// [`QuicState::writes`] at the last write of the stream.
    pub last_write: u64,
}

impl QuicState {
    pub fn new(quic: quinn_proto::Connection) -> Self {
        let (readers, writers) = Default::default();
        Self {
            quic,
            task: None,
            readers,
            writers,
            writes: 0,
            streams_without_response: 0,
            bundling: Bundling::default(),
            has_uni_event: false,
            has_stops: false,
            closed: None,
        }
    }

    pub fn wake(&mut self) {
        if let Some(task) = self.task.take() {
            task.wake();
        }
    }

    /// Wakes the task for a frame that must not wait for a response.
    pub fn send_now(&mut self) {
        self.bundling.is_urgent = true;
        self.wake();
    }

    /// Returns until when pending packets can wait for a response.
    pub fn may_wait(&mut self, now: Instant) -> Option<Instant> {
        let has_data = self.quic.streams().send_streams() > self.streams_without_response;
        self.bundling.may_wait(now, has_data, self.quic.max_concurrent_streams(Dir::Bi))
    }

    /// Wakes the streams that can continue.
    pub fn dispatch_events(&mut self) {
        let window = self.quic.congestion_state().window();
        self.quic.set_send_window(window.saturating_mul(2).clamp(MIN_SEND_BUFFER, MAX_SEND_BUFFER));
        let mut writers = Vec::new();
        while let Some(event) = self.quic.poll() {
            match event {
                Event::Stream(StreamEvent::Opened { dir: Dir::Uni }) => self.has_uni_event = true,
                Event::Stream(StreamEvent::Readable { id }) => {
                    self.has_uni_event |= id.dir() == Dir::Uni;
                    self.readers.remove(&id).into_iter().for_each(Waker::wake);
                }
                Event::Stream(StreamEvent::Writable { id }) => writers.extend(self.writers.remove(&id)),
                Event::Stream(StreamEvent::Stopped { id, error_code }) => {
                    self.has_uni_event |= id.dir() == Dir::Uni;
                    self.has_stops = true;
                    self.bundling.is_urgent = true;
                    // RFC 9000, section 3.5. Fails if it was reset before.
                    let _ = self.quic.send_stream(id).reset(error_code);
                    writers.extend(self.writers.remove(&id));
                }
                Event::ConnectionLost { reason } => self.set_closed(reason),
                _ => {}
            }
        }
        // The first one may fill the send buffer again, so they take turns.
        writers.sort_unstable_by_key(|writer| writer.last_write);
        writers.into_iter().for_each(|writer| writer.waker.wake());
    }

    pub fn set_closed(&mut self, reason: ConnectionError) {
        self.closed.get_or_insert(reason);
        self.readers.drain().for_each(|(_, reader)| reader.wake());
        self.writers.drain().for_each(|(_, writer)| writer.waker.wake());
    }
}
