//! Connections to backends and workloads.
//!
//! Connections that lead back to the admin port are recorded, because neither relayed bytes nor a
//! request whose headers a route has removed show that they passed through the gateway. The record
//! is global, like a process's sockets.

use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::net::{TcpStream, UnixStream};

use crate::buffers::size_queue;

static ADMIN_PORT: AtomicU16 = AtomicU16::new(0);
/// The source addresses of this process's connections to its own admin port.
static SOURCES: Mutex<BTreeSet<SocketAddr>> = Mutex::new(BTreeSet::new());

/// Connects with `TCP_NODELAY`, and records the connection if it goes to this process's admin port.
/// The caller applies a timeout.
pub async fn connect(address: SocketAddr) -> io::Result<TcpStream> {
    let stream = TcpStream::connect(address).await?;
    // A small frame must not wait for the acknowledgement of the one before it.
    stream.set_nodelay(true)?;
    size_queue(&stream);

    if address.port() == ADMIN_PORT.load(Ordering::Relaxed) {
        let source = canonical(stream.local_addr()?);
        if source.ip().is_loopback() || source.ip() == address.ip().to_canonical() {
            SOURCES.lock().insert(source);
        }
    }
    Ok(stream)
}

/// Connects to a Unix socket, and waits while its backlog is full, as TCP does. The caller applies
/// a timeout.
pub async fn connect_unix(path: &str) -> io::Result<UnixStream> {
    const MAX_PAUSE: Duration = Duration::from_millis(100);
    let mut pause = Duration::from_millis(1);
    loop {
        match UnixStream::connect(path).await {
            // No event tells a non-blocking socket that there is room again.
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                tokio::time::sleep(pause).await
            }
            connected => return connected,
        }
        pause = MAX_PAUSE.min(pause * 2);
    }
}

/// Starts to record connections to this port on the local machine.
pub fn record_connections_to(admin_port: u16) {
    ADMIN_PORT.store(admin_port, Ordering::Relaxed);
}

/// The client of a connection to the admin port. Dropping it removes the connection from the
/// record.
pub struct AdminClient(SocketAddr);

impl AdminClient {
    pub fn new(peer: SocketAddr) -> Self {
        Self(canonical(peer))
    }

    /// Whether this process opened the connection. Reliable once the client has sent data.
    pub fn is_gateway(&self) -> bool {
        SOURCES.lock().contains(&self.0)
    }
}

impl Drop for AdminClient {
    fn drop(&mut self) {
        SOURCES.lock().remove(&self.0);
    }
}

/// Converts an IPv4-mapped IPv6 address to IPv4.
pub fn canonical(address: SocketAddr) -> SocketAddr {
    SocketAddr::new(address.ip().to_canonical(), address.port())
}

#[cfg(test)]
mod tests {
    use tokio::net::UnixSocket;
    use tokio::time::timeout;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn waits_for_room_in_the_backlog_of_a_unix_socket() {
        let path = format!(
            "{}/portcullis-backlog-{}",
            std::env::temp_dir().display(),
            std::process::id()
        );
        let socket = UnixSocket::new_stream().unwrap();
        socket.bind(&path).unwrap();
        let listener = socket.listen(0).unwrap();
        let _first = connect_unix(&path).await.unwrap();
        let mut second = std::pin::pin!(connect_unix(&path));
        assert!(timeout(Duration::from_secs(1), &mut second).await.is_err());
        let _accepted = listener.accept().await.unwrap();
        let connected = second.await;
        std::fs::remove_file(&path).unwrap();
        connected.unwrap();
    }
}
