//! Distinguishes a host that is down from a process that is busy: a busy process's kernel still
//! acknowledges packets.

use std::os::fd::{AsRawFd, BorrowedFd, RawFd};
use std::time::Duration;

use socket2::{SockRef, TcpKeepalive};
use tokio::net::TcpStream;

use crate::send_queue::tcp_state;

const INTERVAL: Duration = Duration::from_secs(1);
/// Unanswered probes after which the kernel closes the connection itself.
const PROBES: u32 = 20;
/// The time without an acknowledgement after which a host counts as down.
const SILENCE: Duration = Duration::from_secs(3);

/// Checks whether the peer of a socket is reachable. It must not outlive the socket.
#[derive(Clone, Copy)]
pub struct LivenessProbe(RawFd);

impl LivenessProbe {
    pub fn of(socket: &TcpStream) -> Self {
        Self(socket.as_raw_fd())
    }

    /// Whether the peer has stopped acknowledging. The first call starts keepalive probes, so that
    /// a later call can also detect this on a connection without traffic.
    pub fn is_silent(self) -> bool {
        // SAFETY: The owner of the socket keeps it open while it uses the probe.
        let socket = unsafe { BorrowedFd::borrow_raw(self.0) };
        let socket = SockRef::from(&socket);
        if socket.keepalive().is_ok_and(|is_on| !is_on) {
            let probes = TcpKeepalive::new()
                .with_time(INTERVAL)
                .with_interval(INTERVAL)
                .with_retries(PROBES);
            // If keepalive cannot be enabled, only the timeouts apply.
            let _ = socket.set_tcp_keepalive(&probes);
        }

        tcp_state(self.0).is_some_and(|state| {
            let awaits_acknowledgement = state.tcpi_retransmits > 0 || state.tcpi_probes > 1;
            awaits_acknowledgement
                && Duration::from_millis(state.tcpi_last_ack_recv.into()) >= SILENCE
        })
    }
}
