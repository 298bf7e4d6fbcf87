//! Host names in canonical form: lower-case ASCII without port and trailing dot; punycode is not
//! decoded.
//!
//! SNI, the Host header, routes and policies all use [`canonical_host`], so that all parts of the
//! gateway agree on the host of a request.

pub mod domains;
pub mod http_url;
pub mod kind;
pub mod object;
mod shared;
pub mod socket;

use std::borrow::{Borrow, Cow};
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use serde::{Serialize, Serializer};

pub use self::shared::shared_name;

/// The DNS length limits (RFC 1035, section 2.3.4), for a name without its trailing dot.
const MAX_NAME_LENGTH: usize = 253;
const MAX_LABEL_LENGTH: usize = 63;

/// A host name or IP address in canonical form. It is cheap to clone.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct HostName(Arc<str>);

impl HostName {
    /// Parses a host. `input` may have a port and one trailing dot.
    pub fn new(input: &str) -> Result<Self, HostNameError> {
        canonical_host(input).map(|host| Self(host.into()))
    }

    /// Like [`Self::new`], but returns `None` if `input` is invalid or has a port.
    pub fn without_port(input: &str) -> Option<Self> {
        // The colons of an IPv6 address are inside its brackets.
        let has_port = input.contains(':') && !input.ends_with(']');
        Self::new(input).ok().filter(|_| !has_port)
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns the IP address, if this host is one.
    pub fn address(&self) -> Option<IpAddr> {
        domains::address_of(&self.0)
    }

    /// Removes a leading `www.` or adds one.
    pub fn with_or_without_www(&self) -> Option<Self> {
        match self.0.strip_prefix("www.") {
            Some(rest) => Self::new(rest).ok(),
            None => Self::new(&format!("www.{}", self.0)).ok(),
        }
    }
}

impl From<IpAddr> for HostName {
    fn from(address: IpAddr) -> Self {
        match address {
            IpAddr::V4(address) => Self(address.to_string().into()),
            IpAddr::V6(address) => Self(format!("[{address}]").into()),
        }
    }
}

impl Borrow<str> for HostName {
    fn borrow(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for HostName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl Serialize for HostName {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&self.0)
    }
}

/// The hosts that a rule or a name in a certificate covers.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum HostPattern {
    Exact(HostName),
    /// `*.example.com`, stored as `example.com`. Covers exactly one label.
    Wildcard(HostName),
    /// All hosts: a rule without a host.
    Any,
}

impl HostPattern {
    /// Parses an Ingress rule's host or a certificate's DNS name.
    pub fn parse(input: &str) -> Result<Self, HostNameError> {
        if input.is_empty() {
            return Ok(Self::Any);
        }

        let name = |text| canonical_host(text).map(|host| HostName(shared_name(&host)));
        match input.strip_prefix("*.") {
            Some(parent) => name(parent).map(Self::Wildcard),
            None => name(input).map(Self::Exact),
        }
    }

    /// Returns a copy with its own allocation, without touching the reference count of `self`.
    #[must_use]
    pub fn unshared(&self) -> Self {
        let copy = |name: &HostName| HostName(name.as_str().into());
        match self {
            Self::Exact(name) => Self::Exact(copy(name)),
            Self::Wildcard(parent) => Self::Wildcard(copy(parent)),
            Self::Any => Self::Any,
        }
    }

    /// Returns a name that this pattern matches, and that no other one is likely to match.
    pub fn example_name(&self) -> String {
        match self {
            Self::Exact(name) => name.as_str().to_owned(),
            Self::Wildcard(parent) => format!("any-host.{}", parent.as_str()),
            Self::Any => "any-host.invalid".to_owned(),
        }
    }

    /// Returns the wildcard that covers an exact name.
    pub fn wildcard(&self) -> Option<Self> {
        let Self::Exact(name) = self else { return None };
        parent_of(name.as_str()).map(|parent| Self::Wildcard(HostName(parent.into())))
    }

    /// Returns the wildcards of all parent domains, and then [`Self::Any`].
    pub fn wider(&self) -> impl Iterator<Item = Self> {
        let name = match self {
            Self::Exact(name) | Self::Wildcard(name) => name.as_str(),
            Self::Any => "",
        };
        let parents = std::iter::successors(parent_of(name), |parent| parent_of(parent));
        let wildcards = parents.map(|parent| Self::Wildcard(HostName(parent.into())));
        wildcards.chain([Self::Any])
    }

    pub fn address(&self) -> Option<IpAddr> {
        if let Self::Exact(name) = self {
            name.address()
        } else {
            None
        }
    }

    /// Returns whether the pattern covers `host`, which must be canonical.
    pub fn matches(&self, host: &str) -> bool {
        match self {
            Self::Exact(name) => name.as_str() == host,
            Self::Wildcard(parent) => parent_of(host) == Some(parent.as_str()),
            Self::Any => true,
        }
    }
}

impl fmt::Display for HostPattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Exact(name) => name.fmt(f),
            Self::Wildcard(parent) => write!(f, "*.{parent}"),
            Self::Any => f.write_str("*"),
        }
    }
}

impl Serialize for HostPattern {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

/// Returns the name without its first label, which is the key of the wildcard that covers `host`.
pub fn parent_of(host: &str) -> Option<&str> {
    match host.split_once('.') {
        Some((label, parent)) if !label.is_empty() && !parent.is_empty() => Some(parent),
        _ => None,
    }
}

/// Why a text is not a host name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HostNameError {
    #[error("the host name is empty")]
    Empty,
    #[error("the host name is longer than 253 characters")]
    TooLong,
    #[error("a label of the host name is empty or longer than 63 characters")]
    Label,
    #[error(
        "the host name has an invalid character: only letters, digits, '-', '_' and '.' are \
         allowed"
    )]
    Character,
    #[error("'*' is only allowed as the whole first label, as in *.example.com")]
    Wildcard,
    #[error("the port is not a number from 0 to 65535")]
    Port,
}

/// Returns `input` in lowercase, without its port and one trailing dot. An IPv6 literal keeps its
/// brackets. The result is borrowed if `input` is already canonical.
pub fn canonical_host(input: &str) -> Result<Cow<'_, str>, HostNameError> {
    if input.starts_with('[') {
        return canonical_ipv6(input);
    }

    let host = match input.split_once(':') {
        Some((host, port)) => {
            check_port(port)?;
            host
        }
        None => input,
    };
    let host = host.strip_suffix('.').unwrap_or(host);
    if host.is_empty() {
        return Err(HostNameError::Empty);
    }
    if host.len() > MAX_NAME_LENGTH {
        return Err(HostNameError::TooLong);
    }

    let mut has_upper_case = false;
    let mut label_length = 0;
    for byte in host.bytes() {
        match byte {
            b'.' if label_length == 0 => return Err(HostNameError::Label),
            b'.' => {
                label_length = 0;
                continue;
            }
            b'A'..=b'Z' => has_upper_case = true,
            // Underscores are not valid in a host name, but DNS allows them and real names use
            // them.
            b'a'..=b'z' | b'0'..=b'9' | b'-' | b'_' => {}
            b'*' => return Err(HostNameError::Wildcard),
            _ => return Err(HostNameError::Character),
        }
        label_length += 1;
        if label_length > MAX_LABEL_LENGTH {
            return Err(HostNameError::Label);
        }
    }

    // The last label is empty if the name had two trailing dots.
    if label_length == 0 {
        return Err(HostNameError::Label);
    }

    Ok(if has_upper_case {
        Cow::Owned(host.to_ascii_lowercase())
    } else {
        Cow::Borrowed(host)
    })
}

/// Like [`canonical_host`], but a name keeps its final dot, which tells a resolver to append no
/// search domain (RFC 1034, section 3.1).
pub fn host_for_lookup(input: &str) -> Result<String, HostNameError> {
    let mut host = canonical_host(input)?.into_owned();
    if without_final_dot(input) != input && !domains::is_address(&host) {
        host.push('.');
    }
    Ok(host)
}

/// Returns `HOST` or `HOST:PORT` without the final dot of the host, for TLS and the Host header.
pub fn without_final_dot(authority: &str) -> Cow<'_, str> {
    match authority.split_once(".:") {
        Some((host, port)) => format!("{host}:{port}").into(),
        None => authority.strip_suffix('.').unwrap_or(authority).into(),
    }
}

fn canonical_ipv6(input: &str) -> Result<Cow<'_, str>, HostNameError> {
    let (literal, rest) = input[1..].split_once(']').ok_or(HostNameError::Character)?;
    match rest.strip_prefix(':') {
        Some(port) => check_port(port)?,
        None if rest.is_empty() => {}
        None => return Err(HostNameError::Character),
    }
    let address: std::net::Ipv6Addr = literal.parse().map_err(|_| HostNameError::Character)?;
    Ok(Cow::Owned(format!("[{address}]")))
}

/// Validates a port. RFC 3986, section 3.2.3, allows it to be empty.
fn check_port(port: &str) -> Result<(), HostNameError> {
    let digits = port.len() <= 5 && port.bytes().all(|b| b.is_ascii_digit());
    if digits && (port.is_empty() || port.parse::<u32>().is_ok_and(|p| p <= 65535)) {
        Ok(())
    } else {
        Err(HostNameError::Port)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn only_the_lookup_gets_a_final_dot() {
        for (written, for_lookup, for_requests) in [
            ("a.test", "a.test", "a.test"),
            ("A.test.", "a.test.", "A.test"),
            ("a.test.:80", "a.test.", "a.test:80"),
            ("192.0.2.1.", "192.0.2.1", "192.0.2.1"),
            ("[::1]:80", "[::1]", "[::1]:80"),
        ] {
            assert_eq!(host_for_lookup(written).as_deref(), Ok(for_lookup));
            assert_eq!(without_final_dot(written), for_requests);
        }
        assert_eq!(host_for_lookup("a.test.."), Err(HostNameError::Label));
    }

    #[test]
    fn misplaced_wildcards_have_their_own_error() {
        for odd in ["*.*.example.com", "a.*.example.com", "a*.example.com"] {
            assert_eq!(
                HostPattern::parse(odd),
                Err(HostNameError::Wildcard),
                "{odd}"
            );
        }
    }

    #[test]
    fn spellings_of_one_host_have_one_canonical_form() {
        for spelling in [
            "example.com",
            "EXAMPLE.com",
            "example.com.",
            "example.com:443",
            "Example.Com.:8443",
        ] {
            assert_eq!(
                canonical_host(spelling).as_deref(),
                Ok("example.com"),
                "{spelling}"
            );
        }
        assert_eq!(canonical_host("[::1]:443").as_deref(), Ok("[::1]"));
        assert_eq!(canonical_host("localhost:").as_deref(), Ok("localhost"));
        assert_eq!(
            canonical_host("xn--bcher-kva.example").as_deref(),
            Ok("xn--bcher-kva.example")
        );
    }

    #[test]
    fn malformed_hosts_are_rejected() {
        use HostNameError::*;
        let long_label = format!("{}.com", "a".repeat(64));
        let long = format!("{}com", "a.".repeat(126));
        for (host, error) in [
            ("", Empty),
            (".", Empty),
            ("..", Label),
            (".a", Label),
            ("a..b", Label),
            ("example.com..", Label),
            (&long_label, Label),
            (&long, TooLong),
            ("a@b", Character),
            ("a/b", Character),
            ("a, b", Character),
            ("*", Wildcard),
            ("bücher.example", Character),
            ("a\0b", Character),
            ("a:99999", Port),
            ("a:b", Port),
            ("a:1:2", Port),
            ("[::1", Character),
            ("[::1]x", Character),
        ] {
            assert_eq!(canonical_host(host), Err(error), "{host:?}");
        }
    }

    #[test]
    fn wildcards_cover_one_label() {
        let wildcard = HostPattern::parse("*.Foo.com").unwrap();
        assert!(wildcard.matches("x.foo.com"));
        for other in ["foo.com", "a.b.foo.com", ".foo.com", "", "xfoo.com"] {
            assert!(!wildcard.matches(other), "{other}");
        }
        assert!(HostPattern::parse("f*.foo.com").is_err());
        assert!(HostPattern::parse("*.").is_err());
        assert_eq!(HostPattern::parse(""), Ok(HostPattern::Any));
    }

    proptest! {
        #[test]
        fn canonical_form_is_a_fixed_point(input in ".{0,300}") {
            if let Ok(host) = canonical_host(&input) {
                let again = canonical_host(&host);
                prop_assert_eq!(again.as_deref(), Ok(&*host));
                prop_assert!(!host.bytes().any(|b| b.is_ascii_uppercase()));
            }
            let _ = HostPattern::parse(&input).map(|p| p.matches(&input));
            let _ = parent_of(&input);
        }
    }
}
