//! Estimates the memory that a client connection holds, to select those that are closed at the
//! memory limit.

use std::cell::RefCell;
use std::os::fd::{BorrowedFd, RawFd};
use std::time::Duration;

use socket2::SockRef;

use crate::memory::socket_buffers;
use crate::send_queue::quiet_time;

/// Estimates in bytes: an open connection or stream, with its task and its connection to a backend.
pub const OPEN_BYTES: usize = 16 << 10;
/// What waits behind a direction that is blocked: a read buffer, and a queue of the socket to the
/// backend.
pub const BLOCKED_BYTES: usize = 256 << 10;

/// A connection of this rank has a few requests at most, and little waits on it.
const SMALL: usize = 4 * OPEN_BYTES;

/// A larger one has stalled if it has neither sent nor received data for this long.
const STALLED: Duration = Duration::from_secs(2);
/// A socket that has sent or received data within this time is moving.
const MOVING: Duration = Duration::from_millis(200);
/// The most that one transfer adds to the rank of such a socket. The queues of a fast download are
/// long, and a server counts an upload that its backend has long since read.
const MOVING_RANK: usize = 64 << 10;

/// The server of a protocol.
pub trait HoldsMemory {
    /// An estimate in bytes, without the queues of the client's socket.
    fn held(&self) -> usize;
}

impl<T: HoldsMemory> HoldsMemory for RefCell<T> {
    fn held(&self) -> usize {
        self.try_borrow().map_or(0, |server| server.held())
    }
}

/// The estimated memory of a connection, and its place in the order of shedding.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Footprint {
    pub bytes: usize,
    /// The part of `bytes` in the queues of the client's socket, which shedding frees at once.
    pub in_client_socket: usize,
    pub is_stalled: bool,
    /// The connection with the highest one is closed first, of those that have stalled and of the
    /// others.
    pub rank: usize,
}

impl Footprint {
    /// `held` is the memory of the protocol server in bytes, to which the queues of `socket` are
    /// added.
    pub(super) fn of(socket: Option<RawFd>, held: usize) -> Self {
        let in_client_socket = socket.and_then(socket_buffers).unwrap_or(0) as usize;
        Self::estimate(held, in_client_socket, || {
            socket.and_then(quiet_time).unwrap_or_default()
        })
    }

    /// `quiet_time` returns the time since the socket last sent or received data.
    pub(super) fn estimate(
        held: usize,
        in_client_socket: usize,
        quiet_time: impl FnOnce() -> Duration,
    ) -> Self {
        // The backend's side of a stalled exchange is full too.
        let queued = in_client_socket + in_client_socket.min(BLOCKED_BYTES);
        let bytes = OPEN_BYTES + held + queued;

        // A small connection never counts as stalled, which saves a system call.
        let quiet = if bytes > SMALL {
            quiet_time()
        } else {
            Duration::ZERO
        };
        let is_stalled = quiet >= STALLED;

        // If nothing waits in the socket, a short pause is the pace of the client.
        let is_moving = quiet < MOVING || (in_client_socket == 0 && !is_stalled);
        let rank = if is_moving {
            // Further blocked streams count in full, or one that moves would protect them all.
            let first_transfer = held.min(BLOCKED_BYTES);
            OPEN_BYTES + (queued + first_transfer).min(MOVING_RANK) + (held - first_transfer)
        } else {
            bytes
        };
        Self {
            bytes,
            in_client_socket,
            is_stalled,
            rank,
        }
    }

    pub fn is_small(&self) -> bool {
        self.rank <= SMALL
    }
}

/// Resets the connection and frees both of its queues, but leaves the descriptor to its task.
///
/// On a busy worker, that task waits behind thousands of others while the queues keep filling.
pub(super) fn reset(socket: RawFd) {
    // SAFETY: The task of a connection owns its socket, and removes the connection before it yields
    // without one.
    let socket = unsafe { BorrowedFd::borrow_raw(socket) };

    if rustix::net::connect_unspec(socket).is_err() {
        // A sandbox may not support that. Then closing must discard the send queue, which the
        // kernel would otherwise keep for minutes.
        let _ = SockRef::from(&socket).set_linger(Some(Duration::ZERO));
    }
}
