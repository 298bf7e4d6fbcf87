//! The host and the path of a site.

use std::fmt;
use std::net::IpAddr;

use portcullis_base::names::HostPattern;
use portcullis_base::names::domains::is_address;

/// A host, or a path on a host with all paths below it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SiteLocation {
    pub host: HostPattern,
    /// The path without a trailing slash, so it is empty for the whole host.
    pub prefix: String,
}

impl SiteLocation {
    /// Parses `HOST[/PATH]`, which may have a scheme.
    ///
    /// # Errors
    /// The message says what to write instead.
    pub fn parse(text: &str) -> Result<Self, String> {
        let (host, prefix) = split(text);
        let host = parse_host(host)?;

        let is_segment =
            |segment: &str| !matches!(segment, "" | "." | "..") && segment.bytes().all(is_plain);
        if !prefix.split('/').skip(1).all(is_segment) {
            return Err(format!(
                "write a plain prefix such as {host}/api, which includes all paths below it; for \
                 other routes, write an Ingress"
            ));
        }

        let prefix = prefix.into();
        Ok(Self { host, prefix })
    }

    /// Returns the location with one path segment less, or `None` for a whole host.
    pub(super) fn parent(&self) -> Option<Self> {
        let (prefix, _) = self.prefix.rsplit_once('/')?;
        Some(Self {
            host: self.host.clone(),
            prefix: prefix.into(),
        })
    }
}

/// Formats the location like `app.localhost/api`.
impl fmt::Display for SiteLocation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.host, self.prefix)
    }
}

fn is_plain(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b"-._~@".contains(&byte)
}

/// Splits a key into the host and the prefix, as they are written.
fn split(text: &str) -> (&str, &str) {
    let is_http = |scheme: &str| ["http", "https"].contains(&&*scheme.to_ascii_lowercase());
    let text = match text.split_once("://") {
        Some((scheme, rest)) if is_http(scheme) => rest,
        _ => text,
    };
    let text = text.trim().trim_end_matches('/');
    text.split_at(text.find('/').unwrap_or(text.len()))
}

fn parse_host(text: &str) -> Result<HostPattern, String> {
    if text == "*" {
        return Ok(HostPattern::Any);
    }
    if text.bytes().all(|byte| byte.is_ascii_digit()) {
        return Err("expected a name such as app.localhost, followed by its target".into());
    }
    if let Ok(address) = text.parse::<IpAddr>() {
        return Ok(HostPattern::Exact(address.into()));
    }
    if text.contains(',') {
        return Err("write one name, then its target, and repeat that for each host".into());
    }
    if !text.is_ascii() {
        return Err(
            "write an international name in its ASCII form (Punycode), which starts with xn--"
                .into(),
        );
    }
    if text.contains(':') && !is_address(text) {
        return Err(
            "write only the name, or \"*\" for all others, and set the ports of the gateway with \
             --http-port and --https-port"
                .into(),
        );
    }
    HostPattern::parse(text).map_err(|error| error.to_string())
}
