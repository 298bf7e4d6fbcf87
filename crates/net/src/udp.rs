//! Receive buffers of UDP sockets.

use std::io::ErrorKind;
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, AsRawFd};

use socket2::SockRef;

/// More datagrams than a receive buffer of the gateway holds.
const MAX_BUFFERED: usize = 16 * 1024;

/// Datagrams that the kernel has dropped since the socket was opened. The number wraps.
pub fn dropped(socket: &impl AsFd) -> Option<u32> {
    let mut values = [0u32; libc::SK_MEMINFO_DROPS as usize + 1];
    let mut length = size_of_val(&values) as libc::socklen_t;
    let (socket, pointer) = (socket.as_fd().as_raw_fd(), values.as_mut_ptr().cast());
    // SAFETY: The kernel writes at most `length` bytes to `values`, for which all bit patterns are valid.
    #[allow(unsafe_code)]
    let result =
        unsafe { libc::getsockopt(socket, libc::SOL_SOCKET, libc::SO_MEMINFO, pointer, &mut length) };
    values.last().copied().filter(|_| result == 0)
}

/// Empties the receive buffer of a non-blocking socket, and returns the number of its datagrams.
pub fn discard_buffered(socket: &impl AsFd) -> usize {
    let socket = SockRef::from(socket);
    let results =
        (0..MAX_BUFFERED).map(|_| socket.recv(&mut [MaybeUninit::uninit()]).map_err(|error| error.kind()));
    results.take_while(|result| *result != Err(ErrorKind::WouldBlock)).flatten().count()
}
