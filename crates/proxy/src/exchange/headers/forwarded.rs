//! Determines the client address from the connection or from the headers of a trusted proxy.

use std::net::{IpAddr, SocketAddr};

use http::{HeaderName, HeaderValue};
use ipnet::IpNet;
use portcullis_base::fields::{FieldValue, Fields};

use super::client_fields::ClientFields;
use super::{
    X_FORWARDED_FOR, X_FORWARDED_HOST, X_FORWARDED_PORT, X_FORWARDED_PROTO,
    X_ORIGINAL_FORWARDED_FOR,
};

/// Client information from a trusted proxy, if `use-forwarded-headers` is enabled.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ForwardedInfo {
    pub client: Option<IpAddr>,
    pub https: Option<bool>,
    pub host: Option<HeaderValue>,
    pub port: Option<HeaderValue>,
    /// The received `X-Forwarded-For`.
    pub chain: Option<HeaderValue>,
}

/// Reads the client information from a proxy's headers. `client` is the field that holds the client
/// address. Call this only if the peer is trusted.
pub fn forwarded_info(headers: &Fields, client: &HeaderName, trusted: &[IpNet]) -> ForwardedInfo {
    // A proxy appends to the client's line, so invalid bytes from the client must not invalidate
    // the whole line.
    let lines = |name: &HeaderName| -> Vec<_> {
        headers
            .get_all(name)
            .map(|value| String::from_utf8_lossy(value.as_bytes()))
            .collect()
    };
    let port = first(headers, X_FORWARDED_PORT);

    ForwardedInfo {
        client: rightmost_untrusted(&lines(client), trusted),
        https: forwarded_https(headers),
        host: first(headers, X_FORWARDED_HOST),
        port: port.filter(|port| port.as_bytes().iter().all(u8::is_ascii_digit)),
        chain: HeaderValue::from_bytes(lines(&X_FORWARDED_FOR).join(", ").as_bytes())
            .ok()
            .filter(|chain| !chain.is_empty()),
    }
}

/// Returns the entries in the client address field, with `None` for each one that is not an
/// address.
pub fn listed_addresses(
    headers: &Fields,
    field: &HeaderName,
) -> impl Iterator<Item = Option<IpAddr>> {
    let entries = headers
        .get_all(field)
        .flat_map(|line| line.as_bytes().split(|byte| *byte == b','));
    let entries = entries
        .map(<[u8]>::trim_ascii)
        .filter(|entry| !entry.is_empty());
    entries.map(|entry| parse_address(str::from_utf8(entry).ok()?))
}

pub fn forwarded_https(headers: &Fields) -> Option<bool> {
    first(headers, X_FORWARDED_PROTO).map(|proto| is_secure(&proto))
}

fn first(headers: &Fields, name: HeaderName) -> Option<HeaderValue> {
    let value = headers.get(name)?.to_str().ok()?;
    HeaderValue::from_bytes(value.split(',').next()?.trim().as_bytes())
        .ok()
        .filter(|value| !value.is_empty())
}

/// Returns whether `scheme` means TLS. Some proxies send the WebSocket URL's scheme.
fn is_secure(scheme: &HeaderValue) -> bool {
    [&b"https"[..], b"wss"]
        .iter()
        .any(|secure| scheme.as_bytes().eq_ignore_ascii_case(secure))
}

impl ForwardedInfo {
    /// Combines the proxy's headers with the connection, and lets the headers take precedence.
    /// `port` is the port in the Host header. `full` appends the proxy's address to the received
    /// `X-Forwarded-For`. Otherwise that field has only the client address.
    pub fn fields(
        &self,
        connection: &ConnectionInfo,
        port: Option<u16>,
        full: bool,
    ) -> ClientFields {
        let client = self
            .client
            .and_then(|client| HeaderValue::from_str(&client.to_string()).ok());
        let client = client.as_ref().unwrap_or(&connection.peer);
        let chain = match &self.chain {
            Some(chain) if full => {
                let extended = [chain.as_bytes(), b", ", connection.peer.as_bytes()].concat();
                HeaderValue::from_bytes(&extended).ok()
            }
            _ => None,
        };

        let https = self.https.unwrap_or(connection.https);
        let port = || HeaderValue::from(connection.port(https, port));
        let port = self.port.clone().unwrap_or_else(port);

        let mut fields = ClientFields::new(client, chain.as_ref().unwrap_or(client), port, https);
        fields.is_proxied = true;
        fields.reported = self.client.into_iter().collect();
        fields
    }
}

/// Describes the client of a request that is ready for the backend, if it came through a proxy: a
/// trusted one, or any that sent `X-Forwarded-For`. The description only tells clients apart, and
/// does not identify them.
pub fn proxied_client(headers: &Fields, fields: &ClientFields) -> Option<Box<[u8]>> {
    let forwarded_for = headers
        .get(X_ORIGINAL_FORWARDED_FOR)
        .map(FieldValue::as_bytes);
    if !fields.is_proxied && forwarded_for.is_none() {
        return None;
    }
    let description = [fields.lines(), forwarded_for.unwrap_or_default()].concat();
    Some(description.into())
}

/// Client information from the connection.
pub struct ConnectionInfo {
    /// Address of the peer.
    pub peer: HeaderValue,
    /// The port at the load balancer, from the PROXY protocol header.
    pub port: Option<u16>,
    /// The client used TLS, to the gateway or to the load balancer.
    pub https: bool,
}

impl ConnectionInfo {
    pub fn fields(&self, port: u16) -> ClientFields {
        ClientFields::new(&self.peer, &self.peer, port.into(), self.https)
    }

    /// Returns the port in the client's URL. `named` is the port in the Host header. The port at
    /// the load balancer applies only if `https` is the scheme of that connection, not one that a
    /// proxy reported.
    pub fn port(&self, https: bool, named: Option<u16>) -> u16 {
        match self.port {
            Some(connected) if https == self.https => connected,
            _ => named.unwrap_or(if https { 443 } else { 80 }),
        }
    }
}

/// Returns the rightmost untrusted address, because any client can forge the ones to its left. If
/// an entry is not an address, the last valid one is returned.
pub(super) fn rightmost_untrusted(chain: &[impl AsRef<str>], trusted: &[IpNet]) -> Option<IpAddr> {
    let from_right = chain
        .iter()
        .rev()
        .flat_map(|line| line.as_ref().rsplit([',', ' ', '\t']))
        .filter(|entry| !entry.is_empty());

    let mut client = None;
    for entry in from_right {
        let Some(address) = parse_address(entry) else {
            break;
        };
        client = Some(address);
        if !is_trusted(address, trusted) {
            break;
        }
    }
    client
}

/// Parses an address, which may have brackets and a port. IPv4-mapped IPv6 addresses become IPv4
/// addresses.
fn parse_address(text: &str) -> Option<IpAddr> {
    let bare = text
        .strip_prefix('[')
        .and_then(|rest| rest.split_once(']'))
        .map(|(address, _)| address);
    let address: IpAddr = match bare.unwrap_or(text).parse() {
        Ok(address) => address,
        Err(_) => text.parse::<SocketAddr>().ok()?.ip(),
    };
    Some(address.to_canonical())
}

pub fn is_trusted(address: IpAddr, trusted: &[IpNet]) -> bool {
    let address = address.to_canonical();
    trusted.iter().any(|network| network.contains(&address))
}
