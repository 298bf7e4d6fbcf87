//! Free ports for programs in tests. They are part of a command line, so nothing else may take them
//! before the program binds them, or while it is stopped.
//!
//! A process reserves a block of ports by listening on the first one until it exits, and hands out
//! each of the others once.

use std::io::ErrorKind;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::ops::Range;
use std::process;
use std::sync::LazyLock;

use parking_lot::Mutex;
use socket2::{Domain, Socket, Type};

/// The range lies below the kernel's ephemeral ports.
const RANGE: Range<u16> = 10_000..32_000;
const BLOCK: u16 = 100;
const BLOCKS: u16 = (RANGE.end - RANGE.start) / BLOCK;

static ALLOCATOR: LazyLock<Mutex<Allocator>> = LazyLock::new(|| {
    // The previous process's blocks are full of connections in TIME-WAIT.
    let block = process::id().wrapping_mul(97) % u32::from(BLOCKS);
    Mutex::new(Allocator::starting_at(block as u16))
});

/// Returns ports of 127.0.0.1 that are free for TCP and UDP, and that no other call in any running
/// process returns.
pub fn free<const N: usize>() -> [u16; N] {
    let mut allocator = ALLOCATOR.lock();
    [(); N].map(|()| allocator.next())
}

/// Like [`free`], for a program that moves on to the next free port if its own is in use. Three
/// such ports follow the last one, and are never returned.
pub fn free_with_spares<const N: usize>() -> [u16; N] {
    let mut allocator = ALLOCATOR.lock();
    loop {
        let ports = [(); N].map(|()| allocator.next());
        if allocator.skip_in_block(3) {
            return ports;
        }
    }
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

    /// Returns whether the current block had that many free ports left.
    fn skip_in_block(&mut self, count: usize) -> bool {
        (0..count).all(|_| self.unused.any(is_free))
    }

    fn next(&mut self) -> u16 {
        loop {
            if let Some(port) = self.unused.find(|port| is_free(*port)) {
                return port;
            }
            let first =
                RANGE.start + self.untried.next().expect("a free block of ports") % BLOCKS * BLOCK;
            match TcpListener::bind(loopback(first)) {
                Ok(claim) => {
                    self.claims.push(claim);
                    self.unused = first + 1..first + BLOCK;
                }
                // Any other error would use up all blocks, and fail every later test.
                Err(error) => assert_eq!(error.kind(), ErrorKind::AddrInUse, "{error}"),
            }
        }
    }
}

/// Binds without `SO_REUSEADDR`, so that a port that is bound but not yet listening counts as in
/// use.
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
    fn allocators_never_return_the_same_port() {
        let mut allocators = [(); 2].map(|()| Allocator::starting_at(BLOCKS - 1));
        let count = 3 * usize::from(BLOCK);
        let ports: BTreeSet<_> = (0..count).map(|turn| allocators[turn % 2].next()).collect();
        assert_eq!(ports.len(), count);
        assert!(ports.iter().all(|port| RANGE.contains(port)));
    }

    #[test]
    fn spare_ports_are_in_the_same_block_and_never_returned() {
        for _ in 0..BLOCK {
            let [port] = free_with_spares();
            let [next] = free();
            assert_eq!(port / BLOCK, (port + 3) / BLOCK);
            assert!(!(port..=port + 3).contains(&next));
        }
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
