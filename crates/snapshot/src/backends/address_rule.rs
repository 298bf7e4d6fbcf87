//! Addresses that a tenant must not reach through the gateway, because they trust its network
//! position.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

/// Metadata services outside the link-local ranges: Alibaba Cloud, Azure, Oracle Cloud, AWS
/// (including pod credentials) and Google Cloud.
const METADATA: [IpAddr; 6] = [
    IpAddr::V4(Ipv4Addr::new(100, 100, 100, 200)),
    IpAddr::V4(Ipv4Addr::new(168, 63, 129, 16)),
    IpAddr::V4(Ipv4Addr::new(192, 0, 0, 192)),
    IpAddr::V6(Ipv6Addr::new(0xfd00, 0xec2, 0, 0, 0, 0, 0, 0x254)),
    IpAddr::V6(Ipv6Addr::new(0xfd00, 0xec2, 0, 0, 0, 0, 0, 0x23)),
    IpAddr::V6(Ipv6Addr::new(0xfd20, 0xce, 0, 0, 0, 0, 0, 0x254)),
];

/// Why an address is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ForbiddenAddress {
    Local,
    Metadata,
    Own,
    ApiServer,
}

impl ForbiddenAddress {
    pub fn describe(self) -> &'static str {
        match self {
            Self::Local => "the name leads to a loopback, link-local or other local address",
            Self::Metadata => "the name leads to a metadata service",
            Self::Own => "the name leads to the pod of the gateway",
            Self::ApiServer => "the name leads to the API server",
        }
    }
}

/// Checks an address that a tenant's hostname resolved to. For the API server only its port is
/// refused, because its machine may run backends too.
pub fn check_address(
    target: SocketAddr,
    own: &[IpAddr],
    api_server: &[SocketAddr],
) -> Result<(), ForbiddenAddress> {
    let address = effective_address(target.ip());
    let is_target = |other: &IpAddr| effective_address(*other) == address;

    if is_local(&address) {
        Err(ForbiddenAddress::Local)
    } else if METADATA.contains(&address) {
        Err(ForbiddenAddress::Metadata)
    } else if own.iter().any(is_target) {
        Err(ForbiddenAddress::Own)
    } else if api_server
        .iter()
        .any(|server| is_target(&server.ip()) && server.port() == target.port())
    {
        Err(ForbiddenAddress::ApiServer)
    } else {
        Ok(())
    }
}

/// Returns whether the address is loopback, link-local, unspecified, multicast or broadcast,
/// including IPv4 addresses embedded in IPv6.
pub fn is_local(address: &IpAddr) -> bool {
    match effective_address(*address) {
        IpAddr::V4(v4) => {
            v4.is_loopback()
                || v4.is_link_local()
                || v4.is_multicast()
                || v4.is_broadcast()
                || v4.octets()[0] == 0
        }
        IpAddr::V6(v6) => v6.is_unicast_link_local() || v6.is_multicast(),
    }
}

/// Returns the IPv4 address to which the kernel or a translator delivers packets for an IPv6
/// address, or else the address itself. `::` and `::1` have the IPv4-compatible form, and become
/// addresses in `0.0.0.0/8`.
fn effective_address(address: IpAddr) -> IpAddr {
    let IpAddr::V6(wide) = address else {
        return address;
    };
    match wide.segments() {
        // IPv4-compatible, IPv4-mapped, and IPv4-translated (RFC 2765).
        [0, 0, 0, 0, 0, 0 | 0xffff, high, low] | [0, 0, 0, 0, 0xffff, 0, high, low]
        // NAT64 (RFC 6052, RFC 8215).
        | [0x64, 0xff9b, 0 | 1, _, _, _, high, low] => Ipv4Addr::from(u32::from(high) << 16 | u32::from(low)).into(),
        _ => address,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(address: &str, port: u16) -> Result<(), ForbiddenAddress> {
        let own = ["10.0.0.5", "fd00::5"].map(|it| it.parse().unwrap());
        let api_server = ["10.96.0.1:443", "[::ffff:10.1.0.1]:6443"].map(|it| it.parse().unwrap());
        check_address(
            SocketAddr::new(address.parse().unwrap(), port),
            &own,
            &api_server,
        )
    }

    #[test]
    fn an_ipv4_address_has_the_same_result_in_all_its_forms() {
        for (address, port, expected) in [
            ("127.0.0.1", 80, Err(ForbiddenAddress::Local)),
            ("127.255.0.9", 80, Err(ForbiddenAddress::Local)),
            ("0.0.0.0", 80, Err(ForbiddenAddress::Local)),
            ("169.254.169.254", 80, Err(ForbiddenAddress::Local)),
            ("224.0.0.1", 80, Err(ForbiddenAddress::Local)),
            ("255.255.255.255", 80, Err(ForbiddenAddress::Local)),
            ("100.100.100.200", 80, Err(ForbiddenAddress::Metadata)),
            ("10.0.0.5", 10254, Err(ForbiddenAddress::Own)),
            ("10.96.0.1", 443, Err(ForbiddenAddress::ApiServer)),
            ("10.1.0.1", 6443, Err(ForbiddenAddress::ApiServer)),
            ("10.1.0.1", 8080, Ok(())),
            ("10.0.0.6", 80, Ok(())),
            ("192.0.2.1", 443, Ok(())),
        ] {
            for prefix in ["", "::", "::ffff:", "::ffff:0:", "64:ff9b::", "64:ff9b:1::"] {
                assert_eq!(
                    check(&format!("{prefix}{address}"), port),
                    expected,
                    "{prefix}{address}"
                );
            }
        }
    }

    #[test]
    fn judges_ipv6_addresses() {
        for (address, expected) in [
            ("::", Err(ForbiddenAddress::Local)),
            ("::1", Err(ForbiddenAddress::Local)),
            ("fe80::1", Err(ForbiddenAddress::Local)),
            ("ff02::1", Err(ForbiddenAddress::Local)),
            ("fd00:ec2::254", Err(ForbiddenAddress::Metadata)),
            ("fd00::5", Err(ForbiddenAddress::Own)),
            ("fd00::6", Ok(())),
            ("2001:db8::7f00:1", Ok(())),
        ] {
            assert_eq!(check(address, 80), expected, "{address}");
        }
    }
}
