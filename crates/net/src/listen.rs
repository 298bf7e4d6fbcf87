//! Listening sockets. Each worker has its own in one `SO_REUSEPORT` group, so the kernel
//! distributes connections and workers share no accept queue.
//!
//! The supervisor binds them, and its generations accept from them. A socket that is bound refuses
//! connections until it listens. A listening socket must not be closed while clients connect: the
//! kernel would reset the connections in its queue.

use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::os::fd::AsFd;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::net::sockopt::set_socket_reuseport;
use socket2::{Domain, Protocol, SockRef, Socket, Type};

/// Length of the accept queue of each socket.
const BACKLOG: i32 = 4096;

/// Whether other sockets may bind the same address (`SO_REUSEPORT`).
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum PortUse {
    Exclusive,
    Shared,
}

/// Binds `count` sockets to one address. They refuse connections until [`listen_exclusively`] or [`start`]. With
/// port 0 the system chooses one port for all of them.
///
/// # Errors
/// Another process listens on the address, or this process may not bind it.
pub fn bind(mut address: SocketAddr, count: usize) -> io::Result<Vec<TcpListener>> {
    // With SO_REUSEPORT two gateways of one user would silently share a port, so try without it
    // first.
    if address.port() != 0 {
        drop(open(address, PortUse::Exclusive)?);
    }

    let mut sockets = Vec::new();
    for _ in 0..count {
        let socket = open(address, PortUse::Shared)?;
        address.set_port(socket.local_addr()?.port());
        sockets.push(socket);
    }
    Ok(sockets)
}

/// Binds `count` more sockets to a port that this gateway already has. They get no connections
/// before
/// [`start`].
///
/// # Errors
/// Another process listens on the address, or this process may not bind it.
pub fn reserve(address: SocketAddr, count: usize) -> io::Result<Vec<TcpListener>> {
    (0..count).map(|_| open(address, PortUse::Shared)).collect()
}

/// Binds `count` sockets next to one that another process opened with `SO_REUSEPORT`. They get no
/// connections before [`start`].
///
/// # Errors
/// The socket belongs to another user, or the port is below 1024 and this process lacks
/// `CAP_NET_BIND_SERVICE`.
pub fn join(socket: &TcpListener, count: usize) -> io::Result<Vec<TcpListener>> {
    let address = socket.local_addr()?;
    // With a different `IPV6_V6ONLY` value, the new sockets would take IPv4 connections from other
    // sockets.
    let only_v6 = address.is_ipv6() && SockRef::from(socket).only_v6()?;
    (0..count)
        .map(|_| bind_one(address, PortUse::Shared, only_v6))
        .collect()
}

/// Starts to listen on the first socket of an address.
///
/// # Errors
/// Another process listens on the address, perhaps since [`bind`].
pub fn listen_exclusively(socket: &TcpListener) -> io::Result<()> {
    // Without SO_REUSEPORT the kernel lets a socket listen only if no other one does. The gateway's
    // other sockets need the option again afterwards.
    set_socket_reuseport(socket, false)?;
    let claimed = start(socket);
    set_socket_reuseport(socket, true)?;
    claimed
}

/// Starts to listen on a further socket of an address. Has no effect on a socket that listens.
///
/// # Errors
/// A process of another user listens on the address.
pub fn start(socket: &TcpListener) -> io::Result<()> {
    Ok(rustix::net::listen(socket, BACKLOG)?)
}

/// Whether a connection waits in the queue of `socket`.
pub fn has_queued(socket: &impl AsFd) -> bool {
    let mut sockets = [PollFd::new(socket, PollFlags::IN)];
    matches!(poll(&mut sockets, Some(&Timespec::default())), Ok(1..))
}

fn open(address: SocketAddr, port_use: PortUse) -> io::Result<TcpListener> {
    with_ipv4_fallback(address, |address| {
        bind_one(address, port_use, !address.ip().is_unspecified())
    })
}

/// Calls `bind`, and falls back from `::` to `0.0.0.0` on a machine without IPv6.
fn with_ipv4_fallback<T>(
    address: SocketAddr,
    bind: impl Fn(SocketAddr) -> io::Result<T>,
) -> io::Result<T> {
    match bind(address) {
        Err(error) if address.ip().is_unspecified() && address.is_ipv6() && is_no_ipv6(&error) => {
            bind((Ipv4Addr::UNSPECIFIED, address.port()).into())
        }
        other => other,
    }
}

/// Binds `count` UDP sockets to one address. They receive datagrams immediately. The kernel
/// delivers a client's datagrams to the same socket while the number of sockets is unchanged.
///
/// # Errors
///
/// Another process uses the address, or this process may not bind it.
pub fn bind_datagrams(address: SocketAddr, count: usize) -> io::Result<Vec<UdpSocket>> {
    let bind = |address| bind_udp(address, PortUse::Shared).map(UdpSocket::from);
    (0..count)
        .map(|_| with_ipv4_fallback(address, bind))
        .collect()
}

pub(super) fn bind_udp(address: SocketAddr, port_use: PortUse) -> io::Result<Socket> {
    let socket = Socket::new(
        Domain::for_address(address),
        Type::DGRAM,
        Some(Protocol::UDP),
    )?;
    socket.set_reuse_port(port_use == PortUse::Shared)?;
    bind_socket(&socket, address, !address.ip().is_unspecified())?;
    Ok(socket)
}

fn bind_one(address: SocketAddr, port_use: PortUse, only_v6: bool) -> io::Result<TcpListener> {
    let socket = Socket::new(
        Domain::for_address(address),
        Type::STREAM,
        Some(Protocol::TCP),
    )?;
    socket.set_reuse_address(true)?;
    socket.set_reuse_port(port_use == PortUse::Shared)?;
    // Accepted sockets inherit the option on Linux, which saves a system call for each connection.
    socket.set_tcp_nodelay(true)?;
    bind_socket(&socket, address, only_v6)?;
    Ok(socket.into())
}

fn bind_socket(socket: &Socket, address: SocketAddr, only_v6: bool) -> io::Result<()> {
    socket.set_nonblocking(true)?;
    if address.is_ipv6() {
        socket.set_only_v6(only_v6)?;
    }
    socket.bind(&address.into())
}

fn is_no_ipv6(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::Unsupported | io::ErrorKind::AddrNotAvailable
    ) || error.raw_os_error() == Some(rustix::io::Errno::AFNOSUPPORT.raw_os_error())
}

#[cfg(test)]
mod tests {
    use std::net::TcpStream;

    use super::*;

    const ANY: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::LOCALHOST), 0);

    #[test]
    fn only_sockets_of_one_listener_share_a_port() {
        let sockets = bind(ANY, 3).unwrap();
        let address = sockets[0].local_addr().unwrap();
        assert!(sockets.iter().all(|s| s.local_addr().unwrap() == address));
        listen_exclusively(&sockets[0]).unwrap();
        assert_eq!(
            bind(address, 1).unwrap_err().kind(),
            io::ErrorKind::AddrInUse
        );
    }

    #[test]
    fn the_first_process_to_listen_gets_the_port() {
        let ours = bind(ANY, 2).unwrap();
        let address = ours[0].local_addr().unwrap();
        let other = bind(address, 1).unwrap();
        assert_eq!(
            TcpStream::connect(address).unwrap_err().kind(),
            io::ErrorKind::ConnectionRefused
        );
        listen_exclusively(&other[0]).unwrap();
        assert_eq!(
            listen_exclusively(&ours[0]).unwrap_err().kind(),
            io::ErrorKind::AddrInUse
        );
        drop(other);
        listen_exclusively(&ours[0]).unwrap();
        start(&ours[1]).unwrap();
        assert_eq!(spread(&ours, 64).iter().sum::<usize>(), 64);
    }

    /// Opens `count` connections and returns how many are queued on each socket.
    fn spread(sockets: &[TcpListener], count: usize) -> Vec<usize> {
        let address = sockets[0].local_addr().unwrap();
        let clients: Vec<_> = (0..count)
            .map(|_| TcpStream::connect(address).unwrap())
            .collect();
        let waiting = sockets.iter().map(|socket| {
            socket.set_nonblocking(true).unwrap();
            std::iter::from_fn(|| socket.accept().ok()).count()
        });
        let waiting = waiting.collect();
        drop(clients);
        waiting
    }

    #[test]
    fn a_reserved_socket_gets_no_connections_before_it_is_started() {
        let mut sockets = bind(ANY, 1).unwrap();
        listen_exclusively(&sockets[0]).unwrap();
        sockets.extend(reserve(sockets[0].local_addr().unwrap(), 1).unwrap());
        assert_eq!(spread(&sockets, 64), [64, 0]);
        start(&sockets[1]).unwrap();
        let spread = spread(&sockets, 64);
        assert_eq!(spread.iter().sum::<usize>(), 64);
        assert!(spread[1] > 0, "{spread:?}");
    }
}
