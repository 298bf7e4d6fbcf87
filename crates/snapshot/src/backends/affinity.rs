//! Session affinity (sticky sessions) and its cookie.
//!
//! The cookie contains no address, only a key that selects an endpoint and one that identifies the
//! backend. The selection depends only on the endpoints, so all workers and replicas agree. The
//! value is a [`AffinityToken`] or, with `ingress-nginx-behavior`, a value for the
//! [ring](super::clusters::ring).

use std::time::Duration;

use http::{HeaderName, HeaderValue};
use portcullis_base::clock::Timestamp;
use portcullis_snippets::request_text::RequestText;

use super::split::WeightedShare;

/// Session affinity of a route.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Affinity {
    pub mode: AffinityMode,
    /// Whether a session moves to another endpoint permanently after a failure.
    pub change_on_failure: bool,
    pub cookie: SessionCookie,
    /// A header field that carries the token instead of the cookie, in responses and requests.
    pub header: Option<HeaderName>,
    /// Seconds after which a session ends. The token is then followed by `-` and that time.
    pub lifetime: Option<u32>,
    /// The backend's share of the weights, if its rule has several backends.
    pub share: Option<WeightedShare>,
}

/// What happens to sessions when endpoints are added.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum AffinityMode {
    /// New endpoints take over a share of the existing sessions.
    #[default]
    Balanced,
    /// A session keeps its endpoint as long as that exists.
    Persistent,
}

/// Attributes of the session cookie. All texts are valid in a `Set-Cookie` field.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SessionCookie {
    pub name: Box<str>,
    /// The cookie's path. With `None`, it is the route's path.
    pub path: Option<Box<str>>,
    pub domain: Option<Box<str>>,
    /// In seconds. Without `max_age` and `expires` it is a session cookie.
    pub max_age: Option<u32>,
    /// Seconds until `Expires`, for browsers without support for `Max-Age`.
    pub expires: Option<u32>,
    pub same_site: Option<SameSite>,
    /// Whether `SameSite=None` is omitted for browsers that reject it.
    pub conditional_same_site_none: bool,
    /// The `Secure` attribute. With `None`, it is set only on HTTPS connections.
    pub secure: Option<bool>,
}

/// The `SameSite` attribute of a cookie.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SameSite {
    None,
    Lax,
    Strict,
}

impl Default for SessionCookie {
    fn default() -> Self {
        Self {
            name: "INGRESSCOOKIE".into(),
            path: None,
            domain: None,
            max_age: None,
            expires: None,
            same_site: None,
            conditional_same_site_none: false,
            secure: None,
        }
    }
}

impl SameSite {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::None => "None",
            Self::Lax => "Lax",
            Self::Strict => "Strict",
        }
    }
}

impl Affinity {
    /// Returns the token in a value that a client sent, unless its session has ended by `now`.
    pub fn read(&self, value: &[u8], now: impl FnOnce() -> Timestamp) -> Option<AffinityToken> {
        if self.lifetime.is_none() {
            return AffinityToken::parse(value);
        }

        let (token, end) = str::from_utf8(value).ok()?.split_once('-')?;
        let token = AffinityToken::parse(token.as_bytes())?;
        let end = Timestamp::after_epoch(Duration::from_secs(end.parse().ok()?));
        (end > now()).then_some(token)
    }

    /// Returns the value for a session that starts `now`.
    pub fn write(&self, token: AffinityToken, now: Timestamp) -> String {
        match self.lifetime {
            Some(lifetime) => format!("{token}-{}", now + i64::from(lifetime)),
            None => token.to_string(),
        }
    }
}

/// Value of the session cookie.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AffinityToken {
    /// The identity of an endpoint, or a key for rendezvous hashing.
    pub key: u64,
    /// The [`tag`](super::clusters::Cluster::tag) of the backend, plus its
    /// [`repetition`](WeightedShare::repetition).
    pub tag: u32,
}

impl AffinityToken {
    const LENGTH: usize = 24;

    /// Accepts only the canonical form, which [`Display`](std::fmt::Display) writes.
    pub fn parse(value: &[u8]) -> Option<Self> {
        let canonical = |byte: &u8| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
        if value.len() != Self::LENGTH || !value.iter().all(canonical) {
            return None;
        }
        let (key, tag) = std::str::from_utf8(value).ok()?.split_at_checked(16)?;
        Some(Self {
            key: u64::from_str_radix(key, 16).ok()?,
            tag: u32::from_str_radix(tag, 16).ok()?,
        })
    }
}

impl std::fmt::Display for AffinityToken {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:016x}{:08x}", self.key, self.tag)
    }
}

/// The value of a session header. A backend may use the same header for its own session ID, as MCP
/// servers do, so the client gets `TOKEN.ID`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SessionHeader<'a> {
    /// The token, as [`Affinity::write`] returns it.
    pub token: Option<&'a [u8]>,
    pub of_backend: Option<&'a [u8]>,
}

impl<'a> SessionHeader<'a> {
    /// Splits a client's value. If it does not start with a token, all of it is the backend's.
    pub fn parse(value: &'a [u8]) -> Self {
        let mut parts = value.splitn(2, |byte| *byte == b'.');
        let is_token = |part: &&[u8]| {
            let before_end = part.split(|byte| *byte == b'-').next();
            before_end.and_then(AffinityToken::parse).is_some()
        };
        let token = parts.next().filter(is_token);
        Self {
            token,
            of_backend: if token.is_some() {
                parts.next()
            } else {
                Some(value)
            },
        }
    }

    pub fn value(self) -> Option<HeaderValue> {
        let parts: Vec<_> = self.token.into_iter().chain(self.of_backend).collect();
        HeaderValue::from_bytes(&parts.join(&b'.')).ok()
    }
}

/// Consistent hashing (`upstream-hash-by`).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hashing {
    pub key: RequestText,
    /// Number of endpoints that share the requests with the same key.
    pub subset: usize,
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::sync::Arc;

    use portcullis_base::names::object::{ObjectName, ServicePortRef};
    use proptest::prelude::*;

    use super::*;
    use crate::backends::clusters::{Cluster, ClusterKey, Endpoint};

    fn cluster(service: &str, hosts: impl IntoIterator<Item = u8>) -> Cluster {
        let key = ClusterKey {
            service: ObjectName::new("a", service),
            port: ServicePortRef::Number(80),
            by_service: false,
        };
        let endpoint = |host| Arc::new(Endpoint::Address(([10, 0, 0, host], 8080).into()));
        Cluster::new(
            Arc::new(key),
            hosts.into_iter().map(endpoint).collect::<Vec<_>>(),
            None,
        )
    }

    fn chosen(cluster: &Cluster, key: u64) -> String {
        cluster.endpoints[cluster.first_for(key, |_| true).unwrap()].to_string()
    }

    /// All versions and replicas of the gateway must agree, so these values must never change.
    #[test]
    fn identities_never_change() {
        let cluster = cluster("web", [1, 2]);
        assert_eq!(
            cluster.ids(),
            [0xebb5_e2ce_f585_a93d, 0xa216_d91a_aac0_a491]
        );
        assert_eq!(cluster.tag(), 0x6cba_0872);
        assert_eq!(
            (chosen(&cluster, 1), chosen(&cluster, 3)),
            ("10.0.0.2:8080".into(), "10.0.0.2:8080".into())
        );
    }

    #[test]
    fn identities_differ_between_backends() {
        assert_ne!(cluster("web", [1]).ids(), cluster("other", [1]).ids());
        assert_ne!(cluster("web", [1]).tag(), cluster("other", [1]).tag());
    }

    #[test]
    fn sessions_are_spread_evenly() {
        let cluster = cluster("web", 1..=5);
        let mut counts = BTreeMap::<_, u32>::new();
        for key in 0..10_000_u64 {
            *counts
                .entry(chosen(&cluster, key.wrapping_mul(0x9e37_79b9_7f4a_7c15)))
                .or_default() += 1;
        }
        assert_eq!(counts.len(), 5);
        assert!(
            counts.values().all(|count| (1700..2300).contains(count)),
            "{counts:?}"
        );
    }

    #[test]
    fn only_sessions_of_new_and_removed_endpoints_move() {
        let (before, after) = (cluster("web", 1..=5), cluster("web", [1, 2, 4, 5, 6]));
        for key in (0..1000_u64).map(|n| n.wrapping_mul(0x9e37_79b9_7f4a_7c15)) {
            let (old, new) = (chosen(&before, key), chosen(&after, key));
            assert!(
                old == new || old == "10.0.0.3:8080" || new == "10.0.0.6:8080",
                "{old} {new}"
            );
        }
    }

    #[test]
    fn without_endpoints_none_is_selected() {
        assert_eq!(cluster("web", []).first_for(1, |_| true), None);
        assert_eq!(cluster("web", [1]).first_for(1, |_| false), None);
    }

    #[test]
    fn only_canonical_tokens_are_accepted() {
        let token = AffinityToken {
            key: 0xdead,
            tag: 7,
        };
        assert_eq!(token.to_string(), "000000000000dead00000007");
        assert_eq!(
            AffinityToken::parse(token.to_string().as_bytes()),
            Some(token)
        );
        for other in [
            "",
            "000000000000DEAD00000007",
            "+00000000000dead00000007",
            "000000000000dead000000070",
            "x",
        ] {
            assert_eq!(AffinityToken::parse(other.as_bytes()), None, "{other}");
        }
    }

    #[test]
    fn a_session_with_a_lifetime_ends() {
        let (affinity, token) = (
            Affinity {
                lifetime: Some(60),
                ..Affinity::default()
            },
            AffinityToken { key: 1, tag: 2 },
        );
        let value = affinity.write(token, Timestamp::from_unix(1000));
        assert_eq!(
            [1059, 1060].map(|now| affinity.read(value.as_bytes(), || Timestamp::from_unix(now))),
            [Some(token), None]
        );
        assert_eq!(
            affinity.read(token.to_string().as_bytes(), || Timestamp::EPOCH),
            None
        );
    }

    proptest! {
        #[test]
        fn no_bytes_panic(value in proptest::collection::vec(any::<u8>(), 0..64)) {
            if let Some(token) = AffinityToken::parse(&value) {
                prop_assert_eq!(token.to_string().into_bytes(), value);
            }
        }

        #[test]
        fn a_session_header_keeps_any_value_of_the_backend(key: u64, end in "(-[0-9]{1,10})?", own in "[!-~]{0,40}") {
            let token = format!("{}{end}", AffinityToken { key, tag: 1 });
            let header = SessionHeader { token: Some(token.as_bytes()), of_backend: Some(own.as_bytes()) };
            let value = header.value().unwrap();
            prop_assert_eq!(SessionHeader::parse(value.as_bytes()), header);
            prop_assert_eq!(SessionHeader::parse(own.as_bytes()).value().unwrap(), &own);
        }

        #[test]
        fn tokens_survive_a_round_trip(key: u64, tag: u32) {
            let token = AffinityToken { key, tag };
            prop_assert_eq!(AffinityToken::parse(token.to_string().as_bytes()), Some(token));
        }
    }
}
