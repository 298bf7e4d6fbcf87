//! The window for the data of a distant peer. The h2 crate has one size for all streams of a connection, so that
//! follows the stream that has grown least, and a connection with a growing stream gets no new ones.

use std::task::{Context, Waker};

use ahash::AHashMap;
use portcullis_net::windows::{Growth, Path};

pub struct ReceiveWindows {
    pub path: Path,
    /// Window of a stream that has not grown, in bytes.
    fixed: u32,
    /// The size that the peer knows.
    announced: u32,
    /// By the number of a stream, while it has grown.
    growths: AHashMap<u32, u32>,
    /// Of the connection.
    task: Option<Waker>,
}

impl ReceiveWindows {
    pub fn new(fixed: u32) -> Self {
        Self { path: Path::asked(), fixed, announced: fixed, growths: AHashMap::new(), task: None }
    }

    /// Whether a new stream would hold the others back, or get a window that it has not earned.
    pub fn is_growing(&self) -> bool {
        !self.growths.is_empty() || self.announced > self.fixed
    }

    /// Records that `length` bytes of a stream were read.
    #[inline]
    pub fn read(&mut self, stream: u32, growth: &mut Growth, length: usize) {
        let Some(round_trip) = self.path.distance() else { return };
        if growth.follow(length, self.fixed + growth.bytes(), round_trip) != 0 {
            self.set(stream, growth.bytes());
        }
    }

    /// Must be called when a stream ends.
    #[inline]
    pub fn close(&mut self, stream: u32) {
        if self.is_growing() {
            self.set(stream, 0);
        }
    }

    fn set(&mut self, stream: u32, growth: u32) {
        match growth {
            0 => self.growths.remove(&stream),
            _ => self.growths.insert(stream, growth),
        };
        self.task.take().into_iter().for_each(Waker::wake);
    }

    /// Calls `announce` with the window of a stream and the growth of all, if the first must change. It fails until
    /// the peer has acknowledged the previous change.
    #[inline]
    pub fn update(&mut self, cx: &Context<'_>, open_streams: usize, announce: impl FnOnce(u32, u32) -> bool) {
        if self.path.distance().is_none() {
            return;
        }
        self.task.get_or_insert_with(|| cx.waker().clone());
        let least = self.growths.values().min().filter(|_| self.growths.len() >= open_streams);
        let size = self.fixed + least.copied().unwrap_or(0);
        if size != self.announced && announce(size, self.growths.values().sum()) {
            self.announced = size;
            cx.waker().wake_by_ref();
        }
    }
}
