//! Header fields of forwarded requests and responses. Hop-by-hop fields are removed. Fields about
//! the client are set by the gateway, and taken from the client only if its address is trusted.

pub mod client_fields;
pub mod forwarded;
pub mod request_id;
pub mod upgrade;
mod via;
pub mod websocket;

use std::borrow::Cow;
use std::collections::HashSet;

use http::header::HOST;
use http::{HeaderName, HeaderValue, StatusCode};
use portcullis_base::fields::{AsName, AsValue, FieldValue, Fields, Known, KnownSet};

pub use portcullis_snippets::readings::is_spelling_of;
pub use via::ViaEntry;

pub const GRPC_MESSAGE: HeaderName = HeaderName::from_static("grpc-message");
pub const GRPC_STATUS: HeaderName = HeaderName::from_static("grpc-status");
pub const X_ORIGINAL_FORWARDED_FOR: HeaderName =
    HeaderName::from_static("x-original-forwarded-for");
pub const FORWARDED: HeaderName = HeaderName::from_static("forwarded");
pub const CLIENT_CERT: HeaderName = HeaderName::from_static("client-cert");
pub const CLIENT_CERT_CHAIN: HeaderName = HeaderName::from_static("client-cert-chain");
pub const SSL_CLIENT_CERT: HeaderName = HeaderName::from_static("ssl-client-cert");
pub const SSL_CLIENT_ISSUER_DN: HeaderName = HeaderName::from_static("ssl-client-issuer-dn");
pub const SSL_CLIENT_SUBJECT_DN: HeaderName = HeaderName::from_static("ssl-client-subject-dn");
pub const SSL_CLIENT_VERIFY: HeaderName = HeaderName::from_static("ssl-client-verify");
pub const X_ACCEL_REDIRECT: HeaderName = HeaderName::from_static("x-accel-redirect");
pub const X_FORWARDED_CLIENT_CERT: HeaderName = HeaderName::from_static("x-forwarded-client-cert");
pub const X_FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
pub const X_FORWARDED_HOST: HeaderName = HeaderName::from_static("x-forwarded-host");
pub const X_FORWARDED_PORT: HeaderName = HeaderName::from_static("x-forwarded-port");
pub const X_FORWARDED_PREFIX: HeaderName = HeaderName::from_static("x-forwarded-prefix");
pub const X_FORWARDED_PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");
pub const X_REAL_IP: HeaderName = HeaderName::from_static("x-real-ip");
pub const X_REQUEST_ID: HeaderName = HeaderName::from_static("x-request-id");
pub const X_SCHEME: HeaderName = HeaderName::from_static("x-scheme");

/// What happens if a client sends a field that the gateway sets itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ClientFieldHandling {
    /// The field is removed.
    Dropped,
    /// The field is forwarded under this name, as in ingress-nginx.
    Renamed(Known),
    /// The code that sets the field decides.
    Decided,
}

/// Fields that the gateway sets. Variants of their names with `_` or `.` are removed, and they are
/// not allowed in trailers. The new name of a renamed field must be listed before the field.
const MANAGED: [(Known, ClientFieldHandling); 22] = [
    (Known::XOriginalForwardedFor, ClientFieldHandling::Dropped),
    (Known::XOriginalForwardedHost, ClientFieldHandling::Dropped),
    (
        Known::XForwardedFor,
        ClientFieldHandling::Renamed(Known::XOriginalForwardedFor),
    ),
    (
        Known::XForwardedHost,
        ClientFieldHandling::Renamed(Known::XOriginalForwardedHost),
    ),
    (Known::XForwardedPort, ClientFieldHandling::Dropped),
    (Known::XForwardedProto, ClientFieldHandling::Dropped),
    (Known::XForwardedScheme, ClientFieldHandling::Dropped),
    (Known::XRealIp, ClientFieldHandling::Dropped),
    (Known::XScheme, ClientFieldHandling::Dropped),
    (Known::Forwarded, ClientFieldHandling::Dropped),
    (Known::ClientCert, ClientFieldHandling::Dropped),
    (Known::ClientCertChain, ClientFieldHandling::Dropped),
    (Known::SslClientCert, ClientFieldHandling::Dropped),
    (Known::SslClientIssuerDn, ClientFieldHandling::Dropped),
    (Known::SslClientSubjectDn, ClientFieldHandling::Dropped),
    (Known::SslClientVerify, ClientFieldHandling::Dropped),
    (Known::XForwardedClientCert, ClientFieldHandling::Decided),
    (Known::XForwardedPrefix, ClientFieldHandling::Decided),
    (Known::XForwardedSsl, ClientFieldHandling::Decided),
    (Known::XForwardedUri, ClientFieldHandling::Decided),
    (Known::XRequestId, ClientFieldHandling::Decided),
    (Known::Host, ClientFieldHandling::Decided),
];

/// The managed fields that the gateway removes or renames if a client sends them.
const GATEWAY_ONLY: KnownSet = {
    let mut fields = KnownSet::of(&[]);
    let mut index = 0;
    while index < MANAGED.len() {
        if let (name, ClientFieldHandling::Dropped | ClientFieldHandling::Renamed(_)) =
            MANAGED[index]
        {
            fields.insert(name);
        }
        index += 1;
    }
    fields
};

/// Fields from which frameworks build their URLs, and that only a trusted proxy may send.
pub const FROM_PROXIES: KnownSet = KnownSet::of(&[
    Known::XForwardedPrefix,
    Known::XForwardedSsl,
    Known::XForwardedUri,
]);

/// The connection-specific fields (RFC 9110, section 7.6.1), except `TE`.
const CONNECTION_FIELDS: KnownSet = KnownSet::of(&[
    Known::Connection,
    Known::KeepAlive,
    Known::ProxyConnection,
    Known::TransferEncoding,
    Known::Upgrade,
]);
/// Further request fields that are never forwarded.
const FOR_PROXIES: KnownSet = KnownSet::of(&[Known::Proxy, Known::Http2Settings]);

/// Removes hop-by-hop fields (RFC 9110, section 7.6.1) and fields that only the gateway may set.
/// Returns the protocol if the client requests an upgrade.
pub fn strip_request(headers: &mut Fields, underscores: bool) -> Option<HeaderValue> {
    // gRPC clients send `TE: trailers`, which is forwarded.
    let is_kept = |headers: &Fields| headers.get_all(Known::Te).eq(["trailers"]);
    let has_hop_by_hop = headers.contains_any(CONNECTION_FIELDS)
        || headers.contains_any(FOR_PROXIES)
        || (headers.contains(Known::Te) && !is_kept(headers));
    let upgrade = if has_hop_by_hop {
        strip_hop_by_hop(headers)
    } else {
        None
    };

    if headers.may_have_odd_names() {
        strip_aliases(headers, underscores);
    }
    if headers.contains_any(GATEWAY_ONLY) {
        strip_gateway_only(headers);
    }
    upgrade
}

/// Whether [`strip_request`] removes or renames a field that is not hop-by-hop, or may do so.
pub fn has_reserved_names(headers: &Fields) -> bool {
    headers.contains_any(GATEWAY_ONLY)
        || headers.contains_any(FROM_PROXIES)
        || headers.may_have_odd_names()
}

fn strip_hop_by_hop(headers: &mut Fields) -> Option<HeaderValue> {
    let upgrade = wanted_upgrade(headers);
    let trailers = takes_trailers(headers);

    strip_connection(headers);
    headers.remove(Known::Te);
    headers.remove_all(FOR_PROXIES);
    if trailers {
        headers.insert(Known::Te, HeaderValue::from_static("trailers"));
    }
    upgrade
}

/// Whether the field is hop-by-hop.
pub fn is_hop_by_hop(name: &str) -> bool {
    matches!(
        name,
        "connection"
            | "keep-alive"
            | "proxy-connection"
            | "transfer-encoding"
            | "upgrade"
            | "te"
            | "proxy"
            | "http2-settings"
    )
}

pub fn is_managed(name: &str) -> bool {
    MANAGED.iter().any(|(managed, _)| managed.as_str() == name)
}

/// Normalizes a name for backends that treat all punctuation alike.
pub fn with_dashes(name: &str) -> Cow<'_, str> {
    if has_ambiguous_char(name) {
        name.replace(|char: char| !char.is_ascii_alphanumeric(), "-")
            .into()
    } else {
        name.into()
    }
}

/// Returns whether a backend could mistake the name for a different one.
fn is_ambiguous(name: &HeaderName) -> bool {
    has_ambiguous_char(name.as_str())
}

fn has_ambiguous_char(name: &str) -> bool {
    name.bytes()
        .any(|byte| !byte.is_ascii_alphanumeric() && byte != b'-')
}

fn strip_gateway_only(headers: &mut Fields) {
    for (name, handling) in MANAGED {
        if handling == ClientFieldHandling::Decided {
            continue;
        }
        if let ClientFieldHandling::Renamed(other) = handling
            && let Some(value) = joined(headers, name, b", ")
        {
            headers.insert(other, value);
        }
        headers.remove(name);
    }
}

/// Joins the lines of a field (RFC 9110, section 5.3). Returns `None` if it is missing or empty.
pub fn joined(headers: &Fields, name: impl AsName, separator: &[u8]) -> Option<HeaderValue> {
    let lines: Vec<&[u8]> = headers.get_all(name).map(FieldValue::as_bytes).collect();
    // Valid values joined by a separator are valid.
    HeaderValue::from_bytes(&lines.join(separator))
        .ok()
        .filter(|value| !value.is_empty())
}

/// Joins `Cookie` fields, which HTTP/2 clients may split (RFC 9113, section 8.2.3).
#[inline]
pub fn join_cookies(headers: &mut Fields) {
    if headers.get_all(Known::Cookie).nth(1).is_some() {
        headers.join(Known::Cookie, HeaderValue::from_static("; ").as_value());
    }
}

/// Removes hop-by-hop fields. `Upgrade` is kept in 101 and 426 responses, where it is meant for the
/// client (RFC 9110, sections 15.2.2 and 15.5.22).
pub fn strip_response(headers: &mut Fields, status: StatusCode) {
    headers.remove(Known::Te);
    if !headers.contains_any(CONNECTION_FIELDS) {
        return;
    }

    let protocol = headers.take(Known::Upgrade);
    strip_connection(headers);
    if let Some(protocol) = protocol
        && keeps_upgrade_field(status)
    {
        headers.insert(Known::Upgrade, protocol);
    }
}

/// Whether `Upgrade` is for the client (RFC 9110, sections 15.2.2 and 15.5.22).
#[inline]
pub fn keeps_upgrade_field(status: StatusCode) -> bool {
    matches!(
        status,
        StatusCode::SWITCHING_PROTOCOLS | StatusCode::UPGRADE_REQUIRED
    )
}

/// Removes the fields that `Connection` names (RFC 9110, section 7.6.1), except those that are
/// always hop-by-hop.
#[inline]
pub fn strip_named_by_connection(headers: &mut Fields) {
    let is_usual = |value: FieldValue<'_>| value == "keep-alive" || value == "close";
    if !headers.get_all(Known::Connection).all(is_usual) {
        strip_listed(headers);
    }
}

pub fn named_by_connection(headers: &Fields) -> impl Iterator<Item = HeaderName> {
    let names = headers
        .get_all(Known::Connection)
        .flat_map(|value| value.as_bytes().split(|byte| *byte == b','));
    names
        .filter_map(|name| HeaderName::from_bytes(name.trim_ascii()).ok())
        .filter(|name| *name != HOST && name != "close" && !is_hop_by_hop(name.as_str()))
}

fn strip_listed(headers: &mut Fields) {
    let named: HashSet<HeaderName> = named_by_connection(headers).collect();
    if !named.is_empty() {
        headers.remove_if(|name| named.contains(name));
    }
}

fn strip_connection(headers: &mut Fields) {
    strip_named_by_connection(headers);
    headers.remove_all(CONNECTION_FIELDS);
}

/// Returns the protocol of an upgrade request. Upgrades that carry HTTP are ignored.
fn wanted_upgrade(headers: &Fields) -> Option<HeaderValue> {
    let listed = headers
        .get_all(Known::Connection)
        .any(|value| has_token(value, "upgrade"));
    // Some proxies in front replace `Connection`. ingress-nginx opens their WebSockets anyway.
    if listed
        || headers
            .get_all(Known::Upgrade)
            .any(|value| has_token(value, "websocket"))
    {
        upgrade::offer(headers)
    } else {
        None
    }
}

/// Whether the client sent `TE: trailers`.
#[inline]
pub fn takes_trailers(headers: &Fields) -> bool {
    headers
        .get_all(Known::Te)
        .any(|te| has_token(te, "trailers"))
}

fn has_token(value: FieldValue<'_>, token: &str) -> bool {
    value
        .as_bytes()
        .split(|b| *b == b',')
        .any(|part| part.trim_ascii().eq_ignore_ascii_case(token.as_bytes()))
}

/// Removes fields that backends could mistake for one of the gateway's own. In CGI variables, for
/// example, `x_real_ip` equals `x-real-ip`.
fn strip_aliases(headers: &mut Fields, underscores: bool) {
    /// gunicorn accepts these CGI variables from its proxy. With `SCRIPT_NAME: /public`, it serves
    /// `/admin` for `/public/admin`, which is not the path that the guards have checked.
    const PATH_VARIABLES: [&str; 2] = ["script_name", "path_info"];

    let is_alias = |name: &HeaderName| {
        is_managed(&with_dashes(name.as_str()))
            || PATH_VARIABLES.contains(&name.as_str())
            || (!underscores && name.as_str().contains('_'))
    };
    headers.remove_if(|name| is_ambiguous(name) && is_alias(name));
}

/// Whether a request has more than `limit` fields. All `Cookie` fields count as one, because
/// browsers split them in HTTP/2 (RFC 9113, section 8.2.3).
pub fn exceeds(headers: &Fields, limit: usize) -> bool {
    if headers.len() <= limit {
        return false;
    }
    let further_cookies = headers.get_all(Known::Cookie).count().saturating_sub(1);
    headers.len() - further_cookies > limit
}

#[cfg(test)]
mod tests;
