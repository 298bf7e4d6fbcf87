//! Variables whose values do not come from the request head, but from the connection, the route or
//! the response.

use std::io::Write;
use std::net::SocketAddr;
use std::time::Duration;

use http::header::SET_COOKIE;
use http::{HeaderName, StatusCode};
use portcullis_base::fields::Fields;
use portcullis_base::work;

/// Provides the values of one kind of variable.
pub trait FactProvider<F> {
    fn write(&self, fact: F, out: &mut Vec<u8>);
}

/// A variable whose value comes from the connection or the clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConnectionFact {
    /// The request ID that the backend gets, which can come from the client.
    ForwardedId,
    /// A random ID.
    GeneratedId,
    Protocol,
    RequestLength,
    PeerAddress,
    PeerPort,
    ProxyProtocolAddress,
    ServerPort,
    TlsVersion,
    TlsCipher,
    TlsGroup,
    TlsServerName,
    ClientVerify,
    Client(CertificateFact),
    LocalTime,
    IsoTime,
    UnixTime,
}

/// A variable whose value comes from the client's certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CertificateFact {
    Subject,
    Issuer,
    LegacySubject,
    LegacyIssuer,
    Fingerprint,
    Serial,
    Start,
    End,
    RemainingDays,
    Pem,
    /// PEM in which each line after the first starts with a tab.
    FoldedPem,
    EscapedPem,
}

impl CertificateFact {
    /// Returns whether the value is unique to one client. Many clients share an issuer or a date,
    /// and two CAs can issue the same serial number.
    pub(super) fn identifies_client(self) -> bool {
        match self {
            Self::Subject | Self::LegacySubject | Self::Fingerprint => true,
            Self::Pem | Self::FoldedPem | Self::EscapedPem => true,
            Self::Issuer | Self::LegacyIssuer | Self::Serial => false,
            Self::Start | Self::End | Self::RemainingDays => false,
        }
    }

    /// Parses the part of a variable name that follows `ssl_client_`.
    fn from_name(name: &str) -> Option<Self> {
        Some(match name {
            "s_dn" => Self::Subject,
            "i_dn" => Self::Issuer,
            "s_dn_legacy" => Self::LegacySubject,
            "i_dn_legacy" => Self::LegacyIssuer,
            "fingerprint" => Self::Fingerprint,
            "serial" => Self::Serial,
            "v_start" => Self::Start,
            "v_end" => Self::End,
            "v_remain" => Self::RemainingDays,
            "raw_cert" => Self::Pem,
            "cert" => Self::FoldedPem,
            "escaped_cert" => Self::EscapedPem,
            _ => return None,
        })
    }
}

impl ConnectionFact {
    /// Returns the fact that the nginx variable `name` reads. `name` must be in lower case.
    pub(super) fn from_name(name: &str) -> Option<Self> {
        Some(match name {
            "req_id" => Self::ForwardedId,
            "request_id" => Self::GeneratedId,
            "server_protocol" => Self::Protocol,
            "request_length" => Self::RequestLength,
            "realip_remote_addr" => Self::PeerAddress,
            "remote_port" | "realip_remote_port" => Self::PeerPort,
            "proxy_protocol_addr" => Self::ProxyProtocolAddress,
            "server_port" | "pass_port" | "pass_server_port" | "proxy_protocol_server_port" => {
                Self::ServerPort
            }
            "ssl_protocol" => Self::TlsVersion,
            "ssl_cipher" => Self::TlsCipher,
            "ssl_curve" => Self::TlsGroup,
            "ssl_server_name" => Self::TlsServerName,
            "ssl_client_verify" => Self::ClientVerify,
            "time_local" => Self::LocalTime,
            "time_iso8601" => Self::IsoTime,
            "msec" => Self::UnixTime,
            _ => Self::Client(CertificateFact::from_name(
                name.strip_prefix("ssl_client_")?,
            )?),
        })
    }
}

/// A variable that describes the route. ingress-nginx assigns these with `set`, so a snippet can
/// assign other values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RouteFact {
    Namespace,
    Ingress,
    Service,
    ServicePort,
    Path,
    /// `NAMESPACE-SERVICE-PORT`.
    Backend,
    /// The authority in `proxy_pass`, or the same as `Backend` if there is none.
    ProxyHost,
}

impl RouteFact {
    const ALL: [Self; 7] = [
        Self::Namespace,
        Self::Ingress,
        Self::Service,
        Self::ServicePort,
        Self::Path,
        Self::Backend,
        Self::ProxyHost,
    ];

    pub fn name(self) -> &'static str {
        match self {
            Self::Namespace => "namespace",
            Self::Ingress => "ingress_name",
            Self::Service => "service_name",
            Self::ServicePort => "service_port",
            Self::Path => "location_path",
            Self::Backend => "proxy_upstream_name",
            Self::ProxyHost => "proxy_host",
        }
    }

    pub(super) fn from_name(name: &str) -> Option<Self> {
        Self::ALL
            .into_iter()
            .find(|fact| fact.name().eq_ignore_ascii_case(name))
    }
}

/// A variable that has a value once a backend or the authentication service has responded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum ResponseFact {
    Status,
    Duration,
    SentField(HeaderName),
    UpstreamAddress,
    UpstreamStatus,
    UpstreamDuration,
    UpstreamField(HeaderName),
    UpstreamCookie(Box<str>),
}

/// The parts of a response that variables can read.
#[derive(Clone, Copy, Default)]
pub struct ResponseValues<'a> {
    /// The status that the client gets.
    pub status: Option<StatusCode>,
    pub sent: Option<&'a Fields>,
    /// The time since the request head arrived.
    pub duration: Duration,
    /// The upstream responses so far. There are several after `X-Accel-Redirect` or with an error
    /// page.
    pub upstreams: &'a [UpstreamResponse],
    /// The response headers from the last entry in `upstreams`.
    pub upstream_fields: Option<&'a Fields>,
}

/// The outcome of a request to a backend or to the authentication service.
#[derive(Clone, Copy, Debug)]
pub struct UpstreamResponse {
    pub status: StatusCode,
    pub address: Option<SocketAddr>,
    pub duration: Option<Duration>,
    /// Whether the request was sent to the same backend again.
    pub is_retried: bool,
}

impl UpstreamResponse {
    /// Returns the text before the next value in a list. As in nginx, two attempts and an error
    /// page are `503, 404 : 200`.
    pub fn separator(&self) -> &'static str {
        if self.is_retried { ", " } else { " : " }
    }
}

/// The upstream responses of one request, recorded for the `$upstream_*` variables.
#[derive(Clone, Debug, Default)]
pub struct Upstreams {
    all: Vec<UpstreamResponse>,
    last_fields: Fields,
}

impl Upstreams {
    pub fn push(&mut self, upstream: UpstreamResponse, fields: Fields) {
        self.all.push(upstream);
        self.last_fields = fields;
    }

    pub fn values(&self) -> ResponseValues<'_> {
        let upstream_fields = Some(&self.last_fields);
        ResponseValues {
            upstreams: &self.all,
            upstream_fields,
            ..ResponseValues::default()
        }
    }
}

impl ResponseFact {
    /// Returns the fact that the nginx variable `name` reads. `name` must be in lower case.
    pub fn from_name(name: &str) -> Option<Self> {
        match name {
            "status" => Some(Self::Status),
            "request_time" => Some(Self::Duration),
            "upstream_addr" => Some(Self::UpstreamAddress),
            "upstream_status" => Some(Self::UpstreamStatus),
            "upstream_response_time" | "upstream_header_time" => Some(Self::UpstreamDuration),
            _ => Self::with_prefix(name),
        }
    }

    fn with_prefix(name: &str) -> Option<Self> {
        if let Some(field) = name.strip_prefix("sent_http_") {
            return field_name(field).map(Self::SentField);
        }
        if let Some(field) = name.strip_prefix("upstream_http_") {
            return field_name(field).map(Self::UpstreamField);
        }
        let cookie = name.strip_prefix("upstream_cookie_")?;
        Some(Self::UpstreamCookie(cookie.into()))
    }

    /// Appends this variable's value in nginx's format.
    pub fn write(&self, out: &mut Vec<u8>, response: &ResponseValues<'_>) {
        let seconds = |duration: Duration| format!("{:.3}", duration.as_secs_f64());
        let mut list = |value: &dyn Fn(&UpstreamResponse) -> Option<String>| {
            let mut separator = "";
            for upstream in response.upstreams {
                if let Some(value) = value(upstream) {
                    out.extend(separator.bytes().chain(value.bytes()));
                    separator = upstream.separator();
                }
            }
        };

        match self {
            // As in nginx, `$status` is `000` until there is a response.
            Self::Status => {
                let status = response.status.map_or(0, |status| status.as_u16());
                _ = write!(out, "{status:03}");
            }
            Self::Duration => out.extend(seconds(response.duration).bytes()),
            Self::UpstreamAddress => {
                list(&|upstream| upstream.address.map(|address| address.to_string()))
            }
            Self::UpstreamStatus => list(&|upstream| Some(upstream.status.as_str().to_owned())),
            Self::UpstreamDuration => list(&|upstream| upstream.duration.map(seconds)),
            Self::SentField(name) => out.extend(lines(response.sent, name).join(&b", "[..])),
            Self::UpstreamField(name) => {
                out.extend(lines(response.upstream_fields, name).join(&b", "[..]))
            }
            // Only the first part of each `Set-Cookie` is the cookie; the rest are its attributes.
            Self::UpstreamCookie(name) => {
                let cookies = lines(response.upstream_fields, &SET_COOKIE).into_iter();
                let pairs = cookies.filter_map(|cookie| cookie.split(|byte| *byte == b';').next());
                out.extend_from_slice(first_value(pairs, name));
            }
        }
    }
}

/// Returns the header name for the suffix of a variable name, such as `user_agent`.
pub(super) fn field_name(variable: &str) -> Option<HeaderName> {
    HeaderName::try_from(variable.replace('_', "-")).ok()
}

/// Returns the values of a header, stopping early if the work allowance runs out.
fn lines<'a>(fields: Option<&'a Fields>, name: &HeaderName) -> Vec<&'a [u8]> {
    let fields = fields
        .filter(|fields| work::spend(10 * fields.len()))
        .into_iter()
        .flat_map(Fields::iter);
    let lines = fields
        .filter(|(other, _)| is_read_as(other, name))
        .map(|(_, line)| line.as_bytes());
    lines
        .take_while(|line| work::spend(30 + line.len()))
        .collect()
}

/// Returns whether the variable for `name` reads `field`. In a variable name, `_` stands for both
/// `-` and `_`.
pub(super) fn is_read_as(field: &HeaderName, name: &HeaderName) -> bool {
    let letters = field
        .as_str()
        .bytes()
        .map(|letter| if letter == b'_' { b'-' } else { letter });
    field.as_str().len() == name.as_str().len() && letters.eq(name.as_str().bytes())
}

/// Returns the value of the first `NAME=VALUE` pair with this name, ignoring case.
pub(super) fn first_value<'a>(mut pairs: impl Iterator<Item = &'a [u8]>, name: &str) -> &'a [u8] {
    let value = |pair: &'a [u8]| {
        let (known, value) = pair.split_at(pair.iter().position(|byte| *byte == b'=')?);
        let is_wanted = known.trim_ascii().eq_ignore_ascii_case(name.as_bytes());
        if is_wanted { value.get(1..) } else { None }
    };
    pairs.find_map(value).unwrap_or_default()
}
