//! Name resolution by the system, except that `localhost` and the names below it always mean both
//! address families (RFC 6761, section 6.3). Many hosts files list only one, and a development
//! server may listen on the other.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs, UdpSocket};
use std::sync::LazyLock;

use crate::names::domains::is_within;

/// `127.0.0.1`, and `::1` if the machine has it.
pub fn loopback_addresses() -> &'static [IpAddr] {
    static BOTH: [IpAddr; 2] = [
        IpAddr::V4(Ipv4Addr::LOCALHOST),
        IpAddr::V6(Ipv6Addr::LOCALHOST),
    ];
    static HAS_IPV6: LazyLock<bool> =
        LazyLock::new(|| UdpSocket::bind((Ipv6Addr::LOCALHOST, 0)).is_ok());
    if *HAS_IPV6 { &BOTH } else { &BOTH[..1] }
}

pub async fn addresses(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    let found = tokio::net::lookup_host((host, port)).await;
    with_loopback(host, port, found.map(Iterator::collect))
}

pub fn addresses_blocking(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    let found = (host, port).to_socket_addrs();
    with_loopback(host, port, found.map(Iterator::collect))
}

/// Adds the missing loopback addresses to what the system `found` for a name within `localhost`.
fn with_loopback(
    host: &str,
    port: u16,
    found: io::Result<Vec<SocketAddr>>,
) -> io::Result<Vec<SocketAddr>> {
    let name = host.trim_end_matches('.').to_ascii_lowercase();
    if !is_within(&name, "localhost") {
        return found;
    }

    let mut found = found.unwrap_or_default();
    // Another address is deliberate, such as that of a container with this name.
    let has_only_loopback = found
        .iter()
        .all(|address| address.ip() == Ipv4Addr::LOCALHOST || address.ip() == Ipv6Addr::LOCALHOST);
    if has_only_loopback {
        for loopback in loopback_addresses() {
            let address = SocketAddr::new(*loopback, port);
            if !found.contains(&address) {
                found.push(address);
            }
        }
    }
    Ok(found)
}

/// `HOST:PORT`, or a host and a port.
pub trait Destination {
    fn host_and_port(&self) -> Option<(&str, u16)>;
}

impl Destination for &str {
    fn host_and_port(&self) -> Option<(&str, u16)> {
        let (host, port) = self.rsplit_once(':')?;
        Some((host.trim_matches(['[', ']']), port.parse().ok()?))
    }
}

impl Destination for (&str, u16) {
    fn host_and_port(&self) -> Option<(&str, u16)> {
        Some(*self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn local_names_get_the_loopback_addresses_that_the_system_omits() {
        let complete = |host, found: Option<&str>| {
            let found = found.map(|address| vec![address.parse().unwrap()]);
            let all = with_loopback(host, 80, found.ok_or(io::ErrorKind::NotFound.into())).ok()?;
            Some(all.iter().map(SocketAddr::ip).collect::<Vec<_>>())
        };
        for (host, found) in [
            ("localhost", Some("127.0.0.1:80")),
            ("App.LocalHost.", None),
        ] {
            assert_eq!(
                complete(host, found).unwrap(),
                loopback_addresses(),
                "{host}"
            );
        }
        assert_eq!(
            complete("localhost", Some("[::1]:80")).unwrap()[1],
            Ipv4Addr::LOCALHOST
        );
        assert_eq!(
            complete("db.localhost", Some("192.0.2.1:80"))
                .unwrap()
                .len(),
            1
        );
        assert_eq!(complete("a.test", Some("127.0.0.1:80")).unwrap().len(), 1);
        assert_eq!(complete("notlocalhost", None), None);
    }

    #[tokio::test]
    async fn connections_reach_a_server_of_each_family() {
        for address in loopback_addresses() {
            let server = std::net::TcpListener::bind((*address, 0)).unwrap();
            let server = server.local_addr().unwrap();
            let authority = format!("localhost:{}", server.port());
            let stream = crate::outgoing::connect_directly(authority.as_str())
                .await
                .unwrap();
            assert_eq!(stream.peer_addr().unwrap(), server);
        }
    }
}
