//! Classification of canonical host names.

use std::net::{IpAddr, Ipv4Addr};

/// Domains that cannot be registered.
pub const PRIVATE_DOMAINS: [&str; 9] = [
    "localhost",
    "test",
    "local",
    "internal",
    "home.arpa",
    "example",
    "example.com",
    "example.net",
    "example.org",
];

/// Returns whether `host` is `domain` or one of its subdomains.
#[inline]
pub fn is_within(host: &str, domain: &str) -> bool {
    host.strip_suffix(domain)
        .is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
}

#[inline]
pub fn is_address(host: &str) -> bool {
    match host.as_bytes().last() {
        Some(b']') => true,
        Some(b'0'..=b'9') => host.parse::<Ipv4Addr>().is_ok(),
        _ => false,
    }
}

pub fn address_of(host: &str) -> Option<IpAddr> {
    host.trim_matches(['[', ']']).parse().ok()
}

pub fn is_private(host: &str) -> bool {
    PRIVATE_DOMAINS.iter().any(|domain| is_within(host, domain))
}

/// Returns whether no public CA may certify `host`. Of the private domains, only the three for
/// documentation are below a public top-level domain.
pub fn is_internal(host: &str) -> bool {
    is_private(host) && !["com", "net", "org"].iter().any(|it| is_within(host, it))
}

/// Returns whether `host` has no domain, or a common private one that is not reserved. Neither a
/// public CA nor the local CA may certify it.
pub fn is_unofficial(host: &str) -> bool {
    const DOMAINS: [&str; 7] = [
        "corp",
        "home",
        "intranet",
        "lan",
        "localdomain",
        "private",
        "svc",
    ];
    let is_single_label = !host.contains('.') && !is_address(host) && !is_private(host);
    is_single_label || DOMAINS.iter().any(|domain| is_within(host, domain))
}

/// Returns whether `host` is reserved for the local machine or for tests (RFC 6761).
#[inline]
pub fn is_for_development(host: &str) -> bool {
    is_within(host, "test") || is_within(host, "localhost")
}
