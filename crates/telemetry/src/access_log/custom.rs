//! Access log lines in a user-defined format (`log-format-upstream`), escaped as nginx does it.

use http::HeaderName;
use portcullis_base::names::object::ServicePortRef;
use portcullis_settings::log_line::{LogLineFormat, LogSegment, Variable};
use portcullis_snippets::facts::UpstreamResponse;

use super::times::LogTime;
use super::{AccessLogEntry, Escape, LoggedEndpoint, digits};

/// The values that a format selects by name. Unknown ones are empty.
pub trait NamedValues {
    /// Returns the value of `$http_NAME`.
    fn field(&self, name: &HeaderName) -> &[u8];
    /// Returns the value of a snippet variable.
    fn variable(&self, name: &str) -> &[u8];
}

/// Values that only custom formats use.
#[derive(Default)]
pub struct LogDetails<'a> {
    pub named: Option<&'a dyn NamedValues>,
    pub user: &'a [u8],
    /// The normalized and decoded path. `None` if the target has no valid path.
    pub path: Option<&'a [u8]>,
    pub received: u64,
    /// The size that is logged for the response head, in bytes.
    pub response_head: u64,
    /// The size of the backend's response body, if the gateway compressed or changed it.
    pub original_length: Option<u64>,
    /// The backends that failed or redirected, or whose response was replaced.
    pub earlier_upstreams: &'a [UpstreamResponse],
    /// The backend whose response the client got.
    pub upstream: Option<UpstreamResponse>,
    /// Service and port of the backend.
    pub service: Option<(&'a str, &'a ServicePortRef)>,
    /// The canary's name, if canaries are logged separately from `service`. Empty for a request to
    /// the main backend.
    pub canary: Option<&'a str>,
    pub forwarded_for: Option<&'a [u8]>,
    pub tls_version: &'a str,
    pub tls_cipher: &'a str,
    pub sni: &'a str,
}

/// Appends one line in a user-defined format.
pub(super) fn write(
    out: &mut Vec<u8>,
    format: &LogLineFormat,
    escape: Escape,
    time: &LogTime,
    entry: &AccessLogEntry<'_>,
) {
    // A request that started before the format was set has no details.
    let none = LogDetails::default();
    let details = entry.details.unwrap_or(&none);

    let mut line = CustomLine { out, escape };
    for piece in &format.pieces {
        match piece {
            LogSegment::Text(text) => line.write_literal(text),
            LogSegment::Variable(variable) => line.write_variable(*variable, time, entry, details),
            LogSegment::Field(name) => {
                line.write_escaped(details.named.map_or(&[], |named| named.field(name)))
            }
            LogSegment::Other(name) => {
                line.write_escaped(details.named.map_or(&[], |named| named.variable(name)))
            }
        }
    }
    line.out.push(b'\n');
}

/// Splits a request target into its path and its query.
#[inline]
pub(super) fn split_target(target: &[u8]) -> (&[u8], &[u8]) {
    let mut parts = target.splitn(2, |byte| *byte == b'?');
    let path = parts.next().unwrap_or_default();
    (path, parts.next().unwrap_or_default())
}

struct CustomLine<'a> {
    out: &'a mut Vec<u8>,
    escape: Escape,
}

impl CustomLine<'_> {
    /// Appends the value of `variable`. Values that a client or a tenant controls are escaped.
    #[inline]
    fn write_variable(
        &mut self,
        variable: Variable,
        time: &LogTime,
        entry: &AccessLogEntry<'_>,
        details: &LogDetails<'_>,
    ) {
        // These are closures because most variables need none of them. An object without a
        // namespace is not an Ingress.
        let ingress = || {
            entry
                .ingress
                .filter(|ingress| !ingress.namespace.is_empty())
        };
        let namespace = || ingress().map_or(&[][..], |ingress| ingress.namespace.as_bytes());
        let upstreams = || details.earlier_upstreams.iter().chain(&details.upstream);

        match variable {
            Variable::Client => digits::address(self.out, entry.client),
            Variable::User => self.write_escaped(details.user),
            Variable::LocalTime => time.local(self.out),
            Variable::IsoTime => time.iso(self.out),
            Variable::UnixTime => time.unix(self.out),
            Variable::Request => self.write_request_line(entry),
            Variable::Method => self.write_literal(entry.method.as_str()),
            Variable::Target => self.write_escaped(entry.path),
            Variable::Path => {
                // `details.path` is the normalized path. If the target has no valid one, it is
                // logged as received.
                self.write_escaped(details.path.unwrap_or_else(|| split_target(entry.path).0))
            }
            Variable::Query => self.write_escaped(split_target(entry.path).1),
            Variable::Protocol => self.write_literal(entry.protocol.name()),
            Variable::Scheme => self.write_literal(if entry.tls { "https" } else { "http" }),
            Variable::TlsCipher => self.write_escaped(details.tls_cipher.as_bytes()),
            Variable::TlsVersion => self.write_escaped(details.tls_version.as_bytes()),
            Variable::ServerName => self.write_escaped(details.sni.as_bytes()),
            Variable::Https => self.write_escaped(if entry.tls { b"on" } else { b"" }),
            Variable::Host => self.write_escaped(entry.host),
            Variable::Status => self.write_literal(entry.status.as_str()),
            Variable::GrpcStatus => match entry.grpc_status {
                Some(status) => digits::number(self.out, status.code().into()),
                None => self.write_escaped(b""),
            },
            Variable::Reason => self.write_escaped(entry.reason.as_bytes()),
            Variable::SentBody => digits::number(self.out, entry.bytes),
            Variable::Sent => {
                digits::number(self.out, entry.bytes.saturating_add(details.response_head))
            }
            Variable::Received => digits::number(self.out, details.received),
            Variable::Duration => digits::seconds(self.out, entry.duration),
            Variable::RequestId => self.write_escaped(entry.request_id),
            Variable::ForwardedFor => {
                // As in nginx's `$proxy_add_x_forwarded_for`, the client address is appended to the
                // received header.
                if let Some(before) = details.forwarded_for {
                    self.write_escaped(before);
                    self.write_literal(", ");
                }
                digits::address(self.out, entry.client);
            }
            Variable::Endpoint => self.write_endpoints(entry, details),
            Variable::EndpointStatus => {
                let status = |upstream: &UpstreamResponse| Some(upstream.status.as_u16().into());
                self.write_list(upstreams().map(|it| (it, status(it))), digits::number)
            }
            Variable::EndpointSent => {
                // The client got no body from the earlier backends.
                let earlier = details.earlier_upstreams.iter().map(|it| (it, Some(0)));
                let sent = Some(details.original_length.unwrap_or(entry.bytes));
                let last = details.upstream.iter().map(|it| (it, sent));
                self.write_list(earlier.chain(last), digits::number);
            }
            Variable::EndpointDuration => {
                self.write_list(upstreams().map(|it| (it, it.duration)), digits::seconds)
            }
            Variable::Backend => match details.service {
                Some((service, port)) => self.write_backend(namespace(), service, port),
                None => self.write_escaped(b""),
            },
            Variable::Namespace => self.write_escaped(namespace()),
            Variable::Ingress => {
                self.write_escaped(ingress().map_or(&[], |ingress| ingress.name.as_bytes()))
            }
            Variable::Service => {
                self.write_escaped(details.service.map_or(&[], |(name, _)| name.as_bytes()))
            }
            Variable::Port => match details.service {
                Some((_, port)) => self.write_port(port),
                None => self.write_escaped(b""),
            },
            // `canary` is only set if canaries are logged separately from the Service.
            Variable::AlternativeBackend => match details.canary {
                // As in ingress-nginx, the main backend's empty name is not replaced with `-`.
                Some(name) => self.escape.write(self.out, name.as_bytes()),
                None => self.write_escaped(b""),
            },
        }
    }

    /// Writes the address of each backend and attempt.
    #[inline]
    fn write_endpoints(&mut self, entry: &AccessLogEntry<'_>, details: &LogDetails<'_>) {
        let escape = self.escape;
        let write = |out: &mut Vec<u8>, endpoint: LoggedEndpoint<'_>| {
            endpoint.write(out, |out, name| escape.write(out, name));
        };

        // The last endpoint is taken from the entry if it has a name instead of an address, or if
        // the client has left before its response.
        let Some(earlier) = details.earlier_upstreams.last() else {
            match entry.upstream {
                Some(endpoint) => write(self.out, endpoint),
                None => self.write_escaped(b""),
            }
            return;
        };
        let named = entry
            .upstream
            .filter(|endpoint| matches!(endpoint, LoggedEndpoint::Named(_)));
        let upstreams = details.earlier_upstreams.iter().chain(&details.upstream);
        let endpoints = upstreams.map(|it| (it, it.address.map(LoggedEndpoint::Address).or(named)));
        self.write_list(endpoints, write);

        if let (true, None, Some(endpoint)) = (earlier.is_retried, details.upstream, entry.upstream)
        {
            self.write_literal(earlier.separator());
            write(self.out, endpoint);
        }
    }

    #[inline]
    fn write_request_line(&mut self, entry: &AccessLogEntry<'_>) {
        self.write_literal(entry.method.as_str());
        self.out.push(b' ');
        self.write_escaped(entry.path);
        self.out.push(b' ');
        self.write_literal(entry.protocol.name());
    }

    /// Writes `NAMESPACE-SERVICE-PORT`.
    #[inline]
    fn write_backend(&mut self, namespace: &[u8], service: &str, port: &ServicePortRef) {
        for part in [namespace, service.as_bytes()] {
            self.escape.write(self.out, part);
            self.out.push(b'-');
        }
        if *port != ServicePortRef::First {
            self.write_port(port);
        }
    }

    fn write_port(&mut self, port: &ServicePortRef) {
        match port {
            ServicePortRef::Number(number) => digits::number(self.out, (*number).into()),
            ServicePortRef::Name(name) => self.write_escaped(name.as_bytes()),
            ServicePortRef::First => self.write_escaped(b""),
        }
    }

    /// Writes the value of each backend and attempt that has one.
    fn write_list<'u, T>(
        &mut self,
        values: impl Iterator<Item = (&'u UpstreamResponse, Option<T>)>,
        write: impl Fn(&mut Vec<u8>, T),
    ) {
        let mut separator = "";
        for (upstream, value) in values {
            if let Some(value) = value {
                self.write_literal(separator);
                write(self.out, value);
                separator = upstream.separator();
            }
        }
        if separator.is_empty() {
            self.write_escaped(b"");
        }
    }

    fn write_literal(&mut self, text: &str) {
        self.out.extend_from_slice(text.as_bytes());
    }

    /// Writes an untrusted value. With the default escaping, an empty one is `-`, as in nginx.
    fn write_escaped(&mut self, text: &[u8]) {
        if text.is_empty() && self.escape == Escape::Default {
            self.out.push(b'-');
        }
        self.escape.write(self.out, text);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use portcullis_settings::field::SettingUnit;
    use portcullis_settings::value::SettingScalar;

    use super::*;
    use crate::access_log::LoggedEndpoint;
    use crate::access_log::tests::{entry, time};

    struct Referer;

    impl NamedValues for Referer {
        fn field(&self, _: &HeaderName) -> &[u8] {
            b"https://a.test/"
        }

        fn variable(&self, _: &str) -> &[u8] {
            b""
        }
    }

    fn line(form: &str, escape: Escape, entry: &AccessLogEntry<'_>) -> String {
        let mut out = Vec::new();
        write(
            &mut out,
            &LogLineFormat::read(form, SettingUnit::None).unwrap(),
            escape,
            &time(),
            entry,
        );
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn writes_ingress_nginx_default_format() {
        let details = LogDetails {
            named: Some(&Referer),
            received: 5,
            upstream: Some(UpstreamResponse {
                is_retried: false,
                status: entry().status,
                address: None,
                duration: Some(Duration::from_millis(250)),
            }),
            service: Some(("web", &ServicePortRef::Number(80))),
            ..LogDetails::default()
        };
        let entry = AccessLogEntry {
            path: b"/a?b",
            upstream: "10.0.0.7:8080".parse().ok().map(LoggedEndpoint::Address),
            details: Some(&details),
            ..entry()
        };
        let form = "$remote_addr - $remote_user \"$request\" $status $body_bytes_sent \
                    \"$http_referer\" $request_length $request_time [$proxy_upstream_name] \
                    [$proxy_alternative_upstream_name] $upstream_addr $upstream_response_length \
                    $upstream_response_time $upstream_status $req_id";
        assert_eq!(
            line(form, Escape::Default, &entry),
            "192.0.2.1 - - \"GET /a?b HTTP/2.0\" 404 12 \"https://a.test/\" 5 0.002 [shop-web-80] [-] \
             10.0.0.7:8080 12 0.250 404 0a\n"
        );
    }

    #[test]
    fn no_client_can_forge_a_line() {
        for escape in [Escape::Default, Escape::Json, Escape::Controls] {
            let line = line("{\"uri\": \"$request_uri\"}", escape, &entry());
            assert_eq!(line.matches('\n').count(), 1, "{line}");
            assert!(!line.contains(['\r', '\x1b']), "{line}");
            if escape == Escape::Json {
                let json: serde_json::Value = serde_json::from_str(&line).unwrap();
                assert_eq!(json["uri"].as_str().unwrap().as_bytes(), entry().path);
            }
        }
    }

    #[test]
    fn times_are_in_utc() {
        let line = line(
            "[$time_local] $time_iso8601 $msec",
            Escape::Default,
            &entry(),
        );
        assert_eq!(
            line,
            "[22/Dec/2026:05:08:38 +0000] 2026-12-22T05:08:38+00:00 1797916118.012\n"
        );
    }
}
