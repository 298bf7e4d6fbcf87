//! Free ports for programs in tests. They are part of a command line, so nothing else may take them
//! before the program binds them, or while it is stopped.
//!
//! A process claims a block of ports by listening on the first one until it exits, and returns each
//! other port once.

use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::ops::Range;
use std::process;
use std::sync::{Mutex, PoisonError};

use socket2::{Domain, Socket, Type};

/// Below the ephemeral ports of the kernel.
const RANGE: Range<u16> = 10_000..32_000;
const BLOCK: u16 = 100;
const BLOCKS: u16 = (RANGE.end - RANGE.start) / BLOCK;

/// Returns ports of 127.0.0.1 that are free for TCP and UDP, and that no other call in any running
/// process returns.
pub fn free<const N: usize>() -> [u16; N] {
    static ALLOCATOR: Mutex<Option<Allocator>> = Mutex::new(None);
    let mut allocator = ALLOCATOR.lock().unwrap_or_else(PoisonError::into_inner);
    // The blocks of the previous process are full of connections in TIME-WAIT.
    let first = || (process::id().wrapping_mul(97) % u32::from(BLOCKS)) as u16;
    let allocator = allocator.get_or_insert_with(|| Allocator::starting_at(first()));
    [(); N].map(|()| allocator.next())
}

pub fn free_addresses<const N: usize>() -> [SocketAddr; N] {
    free().map(loopback)
}

struct Allocator {
    /// Block numbers, modulo `BLOCKS`.
    untried: Range<u16>,
    unused: Range<u16>,
    claims: Vec<TcpListener>,
}

impl Allocator {
    fn starting_at(block: u16) -> Self {
        Self {
            untried: block..block + BLOCKS,
            unused: 0..0,
            claims: Vec::new(),
        }
    }

    fn next(&mut self) -> u16 {
        loop {
            if let Some(port) = self.unused.find(|port| is_free(*port)) {
                return port;
            }
            let first =
                RANGE.start + self.untried.next().expect("a free block of ports") % BLOCKS * BLOCK;
            if let Ok(claim) = TcpListener::bind(loopback(first)) {
                self.claims.push(claim);
                self.unused = first + 1..first + BLOCK;
            }
        }
    }
}

/// Binds without `SO_REUSEADDR`, so that a port that is bound but does not listen yet is not free.
fn is_free(port: u16) -> bool {
    let socket = |kind| Socket::new(Domain::IPV4, kind, None).expect("a socket");
    [Type::STREAM, Type::DGRAM]
        .into_iter()
        .all(|kind| socket(kind).bind(&loopback(port).into()).is_ok())
}

fn loopback(port: u16) -> SocketAddr {
    (Ipv4Addr::LOCALHOST, port).into()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::net::UdpSocket;

    use super::*;

    #[test]
    fn allocators_with_the_same_start_return_different_ports() {
        let mut allocators = [(); 2].map(|()| Allocator::starting_at(BLOCKS - 1));
        let count = 3 * usize::from(BLOCK);
        let ports: BTreeSet<_> = (0..count).map(|turn| allocators[turn % 2].next()).collect();
        assert_eq!(ports.len(), count);
        assert!(ports.iter().all(|port| RANGE.contains(port)));
    }

    #[test]
    fn a_port_in_use_is_not_free() {
        let (tcp, udp) = (
            TcpListener::bind(loopback(0)).unwrap(),
            UdpSocket::bind(loopback(0)).unwrap(),
        );
        assert!(!is_free(tcp.local_addr().unwrap().port()));
        assert!(!is_free(udp.local_addr().unwrap().port()));
    }
}
