//! Where and how a block forwards requests: `proxy_pass` and related directives.

use std::time::Duration;

use portcullis_base::names::object::{ObjectName, is_label};

use super::access_rules::Satisfy;
use super::request_text::RequestText;

/// The ingress-nginx upstream that forwards to the Service in `$proxy_upstream_name`.
pub(super) const BALANCER: &str = "upstream_balancer";

/// A Service port that a snippet forwards to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct UpstreamService {
    pub service: ObjectName,
    pub port: u16,
}

impl UpstreamService {
    /// Parses `NAME.NAMESPACE.svc` with an optional cluster domain and port. In the snippet's own
    /// `namespace`, the name can end before `.svc`.
    pub(super) fn from_authority(authority: &str, is_https: bool, namespace: &str) -> Option<Self> {
        let (host, port) = match authority.split_once(':') {
            Some((host, port)) => (host, port.parse().ok().filter(|port| *port > 0)?),
            None => (authority, if is_https { 443 } else { 80 }),
        };

        let host = host.trim_end_matches('.').to_ascii_lowercase();
        let labels: Vec<_> = host.split('.').collect();
        let service = match labels[..] {
            [name, other, "svc", ..] => ObjectName::new(other, name),
            [name, own] if own == namespace => ObjectName::new(own, name),
            _ => return None,
        };
        labels
            .iter()
            .all(|label| is_label(label))
            .then_some(Self { service, port })
    }

    /// Parses `NAMESPACE-SERVICE-PORT`. All parts can have hyphens, so the namespace must be known
    /// and the port a number.
    pub(super) fn from_upstream_name(name: &str, namespace: &str) -> Option<Self> {
        let (name, port) = name
            .strip_prefix(namespace)?
            .strip_prefix('-')?
            .rsplit_once('-')?;
        let port = port
            .parse()
            .ok()
            .filter(|port| *port > 0 && is_label(name))?;
        Some(Self {
            service: ObjectName::new(namespace, name),
            port,
        })
    }
}

/// A `proxy_pass` directive.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProxyPass {
    /// The Service, with the authority as written. `None` stands for `upstream_balancer`.
    pub server: Option<(UpstreamService, Box<str>)>,
    pub is_https: bool,
    pub target: PassedTarget,
}

/// The path and query that `proxy_pass` sends.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PassedTarget {
    Unchanged,
    /// The location's path prefix is replaced.
    Prefix {
        from: Box<str>,
        to: Box<str>,
    },
    /// The path and query are replaced, unless the text is empty.
    Whole(RequestText),
}

/// A block's forwarding options. `None` inherits the value from the enclosing block.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ProxyOptions {
    /// The maximum request body size in bytes; 0 is unlimited.
    pub max_body: Option<u64>,
    pub connect_timeout: Option<Duration>,
    pub read_timeout: Option<Duration>,
    pub send_timeout: Option<Duration>,
    pub satisfy: Option<Satisfy>,
    /// `auth_basic off`.
    pub skips_password: bool,
    /// `auth_request off`.
    pub skips_login: bool,
    /// Whether the `proxy_set_header` directives include `Host`. If not, nginx sends the authority
    /// of `proxy_pass`.
    pub sets_host: Option<bool>,
}

impl ProxyOptions {
    #[must_use]
    pub fn within(self, outer: Self) -> Self {
        Self {
            max_body: self.max_body.or(outer.max_body),
            connect_timeout: self.connect_timeout.or(outer.connect_timeout),
            read_timeout: self.read_timeout.or(outer.read_timeout),
            send_timeout: self.send_timeout.or(outer.send_timeout),
            satisfy: self.satisfy.or(outer.satisfy),
            skips_password: self.skips_password || outer.skips_password,
            skips_login: self.skips_login || outer.skips_login,
            sets_host: self.sets_host.or(outer.sets_host),
        }
    }
}
