//! The sizes of the buffers of one thread, which follow the memory that is left.

use std::cell::Cell;

use socket2::SockRef;
use tokio::net::TcpStream;

/// Unsent bytes at which a short send queue takes no more. Data that waits for its acknowledgement does not count, so
/// this does not limit the throughput.
const MAX_UNSENT: u32 = 128 << 10;
/// Bytes per read while memory is scarce.
const SMALL_READ: usize = 16 << 10;

thread_local! {
    static ARE_SMALL: Cell<bool> = const { Cell::new(false) };
    static ARE_QUEUES_SHORT: Cell<bool> = const { Cell::new(false) };
}

/// Whether reads are small, and flow-control windows do not grow.
#[inline]
pub fn are_small() -> bool {
    ARE_SMALL.get()
}

pub fn set_small(are_small: bool) {
    ARE_SMALL.set(are_small);
}

#[inline]
pub fn read_size(usual: usize) -> usize {
    if are_small() { usual.min(SMALL_READ) } else { usual }
}

/// Decides whether [`size_queue`] shortens the queues of new sockets.
pub fn set_short_queues(are_short: bool) {
    ARE_QUEUES_SHORT.set(are_short);
}

/// For each new connection. By default the kernel queues megabytes for a peer that does not read.
pub fn size_queue(stream: &TcpStream) {
    if ARE_QUEUES_SHORT.get() || are_small() {
        limit_unsent(stream);
    }
}

pub fn limit_unsent(stream: &TcpStream) {
    // Without the option, the queue is only longer.
    let _ = SockRef::from(stream).set_tcp_notsent_lowat(MAX_UNSENT);
}
