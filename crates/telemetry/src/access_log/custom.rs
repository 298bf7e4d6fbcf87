//! Access log lines in a user-defined format (`log-format-upstream`), escaped like those of nginx.

use std::io::Write;
use std::time::Duration;

use http::{HeaderName, HeaderValue};
use portcullis_settings::log_line::{LogLineFormat, Piece, Variable};
use portcullis_settings::snippets::facts::Upstream;
use time::OffsetDateTime;
use time::format_description::BorrowedFormatItem;
use time::macros::format_description;

use super::AccessLogEntry;

const LOCAL: &[BorrowedFormatItem<'_>] =
    format_description!("[day]/[month repr:short]/[year]:[hour]:[minute]:[second] +0000");
const ISO: &[BorrowedFormatItem<'_>] =
    format_description!("[year]-[month]-[day]T[hour]:[minute]:[second]+00:00");

/// Escaping of values, as in the nginx directive `log_format`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Escape {
    /// `"`, `\` and control characters as `\xXX`; an empty value is `-`.
    Default,
    /// As in a JSON string.
    Json,
    /// Only control characters, so that a value cannot forge a line.
    Controls,
}

/// Values that only custom formats use.
#[derive(Default)]
pub struct Details<'a> {
    /// Request headers that the format names.
    pub fields: &'a [(HeaderName, Option<HeaderValue>)],
    /// Those of snippets that the format names.
    pub variables: &'a [(Box<str>, Vec<u8>)],
    pub user: &'a [u8],
    pub received: u64,
    /// The backends that failed or redirected, or whose response was replaced.
    pub earlier_upstreams: &'a [Upstream],
    /// The backend whose response the client got.
    pub upstream: Option<Upstream>,
    /// Service and port of the backend.
    pub service: Option<(&'a str, &'a str)>,
    pub forwarded_for: Option<&'a HeaderValue>,
    pub tls_version: &'a str,
    pub sni: &'a str,
}

pub(super) fn write(
    out: &mut Vec<u8>,
    form: &LogLineFormat,
    escape: Escape,
    entry: &AccessLogEntry<'_>,
) -> std::io::Result<()> {
    let mut line = Line { out, escape };
    for piece in &form.pieces {
        match piece {
            Piece::Text(text) => line.out.extend_from_slice(text.as_bytes()),
            Piece::Variable(variable) => line.variable(*variable, entry)?,
            Piece::Field(name) => {
                let field = entry.details.fields.iter().find(|(known, _)| known == name);
                let value = field.and_then(|(_, value)| value.as_ref());
                line.text(value.map_or(&b""[..], HeaderValue::as_bytes))?;
            }
            Piece::Other(name) => {
                let variable = entry.details.variables.iter().find(|(known, _)| **known == **name);
                line.text(variable.map_or(&[], |(_, value)| value))?;
            }
        }
    }
    line.out.push(b'\n');
    Ok(())
}

struct Line<'a> {
    out: &'a mut Vec<u8>,
    escape: Escape,
}

impl Line<'_> {
    fn variable(&mut self, variable: Variable, entry: &AccessLogEntry<'_>) -> std::io::Result<()> {
        let details = &entry.details;
        let (path, query) = entry.path.split_once('?').unwrap_or((entry.path, ""));
        let (namespace, ingress) = entry.ingress.split_once('/').unwrap_or_default();
        let (service, port) = details.service.unwrap_or_default();
        let seconds = |out: &mut Vec<u8>, time: Duration| write!(out, "{:.3}", time.as_secs_f64());
        let upstreams = details.earlier_upstreams.iter().chain(&details.upstream);
        match variable {
            Variable::Client => write!(self.out, "{}", entry.client),
            Variable::User => self.text(details.user),
            Variable::LocalTime => self.now(LOCAL),
            Variable::IsoTime => self.now(ISO),
            Variable::UnixTime => {
                let now = OffsetDateTime::now_utc();
                write!(self.out, "{}.{:03}", now.unix_timestamp(), now.millisecond())
            }
            Variable::Request => {
                write!(self.out, "{} ", entry.method)?;
                self.text(entry.path.as_bytes())?;
                write!(self.out, " {}", entry.protocol)
            }
            Variable::Method => write!(self.out, "{}", entry.method),
            Variable::Target => self.text(entry.path.as_bytes()),
            Variable::Path => self.text(path.as_bytes()),
            Variable::Query => self.text(query.as_bytes()),
            Variable::Protocol => write!(self.out, "{}", entry.protocol),
            Variable::Scheme => self.text(if entry.tls { b"https" } else { b"http" }),
            Variable::TlsVersion => self.text(details.tls_version.as_bytes()),
            Variable::ServerName => self.text(details.sni.as_bytes()),
            Variable::Https => self.text(if entry.tls { b"on" } else { b"" }),
            Variable::Host => self.text(entry.host.as_bytes()),
            Variable::Status => write!(self.out, "{}", entry.status.as_u16()),
            Variable::Sent => write!(self.out, "{}", entry.bytes),
            Variable::Received => write!(self.out, "{}", details.received),
            Variable::Duration => seconds(self.out, entry.duration),
            Variable::RequestId => self.text(entry.request_id.as_bytes()),
            Variable::ForwardedFor => {
                if let Some(before) = details.forwarded_for {
                    self.text(before.as_bytes())?;
                    self.out.extend_from_slice(b", ");
                }
                write!(self.out, "{}", entry.client)
            }
            // It is also known if the client left before the response.
            Variable::Endpoint if details.earlier_upstreams.is_empty() && !entry.upstream.is_empty() => {
                self.text(entry.upstream.as_bytes())
            }
            Variable::Endpoint => {
                self.list(upstreams.filter_map(|it| it.address), |out, it| write!(out, "{it}"))
            }
            Variable::EndpointStatus => {
                self.list(upstreams, |out, it| out.write_all(it.status.as_str().as_bytes()))
            }
            Variable::EndpointSent => {
                let earlier = details.earlier_upstreams.iter().map(|_| 0);
                self.list(earlier.chain(details.upstream.map(|_| entry.bytes)), |out, it| write!(out, "{it}"))
            }
            Variable::EndpointDuration => self.list(upstreams.filter_map(|it| it.duration), seconds),
            Variable::Backend if details.service.is_some() => {
                write!(self.out, "{namespace}-{service}-{port}")
            }
            Variable::Namespace => self.text(namespace.as_bytes()),
            Variable::Ingress => self.text(ingress.as_bytes()),
            Variable::Service => self.text(service.as_bytes()),
            Variable::Port => self.text(port.as_bytes()),
            Variable::Backend | Variable::AlternativeBackend => self.text(b""),
        }
    }

    /// Writes one value for each backend.
    fn list<T>(
        &mut self,
        mut values: impl Iterator<Item = T>,
        write: impl Fn(&mut Vec<u8>, T) -> std::io::Result<()>,
    ) -> std::io::Result<()> {
        let Some(first) = values.next() else { return self.text(b"") };
        write(self.out, first)?;
        values.try_for_each(|value| {
            self.out.extend_from_slice(b" : ");
            write(self.out, value)
        })
    }

    fn now(&mut self, format: &[BorrowedFormatItem<'_>]) -> std::io::Result<()> {
        // These formats cannot fail.
        let _ = OffsetDateTime::now_utc().format_into(self.out, format);
        Ok(())
    }

    /// Writes an untrusted value.
    fn text(&mut self, text: &[u8]) -> std::io::Result<()> {
        if text.is_empty() && self.escape == Escape::Default {
            self.out.push(b'-');
        }
        // Invalid UTF-8 would make the whole line unreadable, so it is escaped.
        let is_utf8 = std::str::from_utf8(text).is_ok();
        for byte in text {
            match (self.escape, *byte) {
                (Escape::Json, b'"' | b'\\') => self.out.extend_from_slice(&[b'\\', *byte]),
                (Escape::Default, b'"' | b'\\' | 0x80..) => write!(self.out, "\\x{byte:02X}")?,
                (Escape::Json | Escape::Controls, 0x80..) if is_utf8 => self.out.push(*byte),
                (Escape::Json, 0..0x20 | 0x7f..) => write!(self.out, "\\u{byte:04X}")?,
                (_, 0..0x20 | 0x7f..) => write!(self.out, "\\x{byte:02X}")?,
                _ => self.out.push(*byte),
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use http::header::REFERER;
    use portcullis_settings::field::Unit;
    use portcullis_settings::value::Scalar;

    use super::*;
    use crate::access_log::tests::entry;

    fn line(form: &str, escape: Escape, entry: &AccessLogEntry<'_>) -> String {
        let mut out = Vec::new();
        write(&mut out, &LogLineFormat::read(form, Unit::None).unwrap(), escape, entry).unwrap();
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn the_default_format_of_ingress_nginx() {
        let fields = [(REFERER, Some(HeaderValue::from_static("https://a.test/")))];
        let details = Details {
            fields: &fields,
            received: 5,
            upstream: Some(Upstream {
                status: entry().status,
                address: None,
                duration: Some(Duration::from_millis(250)),
            }),
            service: Some(("web", "80")),
            ..Details::default()
        };
        let entry =
            AccessLogEntry { path: "/a?b", upstream: "10.0.0.7:8080", reason: "", details, ..entry() };
        let form = "$remote_addr - $remote_user \"$request\" $status $body_bytes_sent \"$http_referer\" \
                    $request_length $request_time [$proxy_upstream_name] [$proxy_alternative_upstream_name] \
                    $upstream_addr $upstream_response_length $upstream_response_time $upstream_status $req_id";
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
                assert_eq!(json["uri"], entry().path);
            }
        }
    }

    #[test]
    fn times_are_in_utc() {
        let line = line("[$time_local] $time_iso8601 $msec", Escape::Default, &entry());
        let parts: Vec<_> = line.trim().split(' ').collect();
        assert_eq!((parts[0].len(), parts[1]), ("[22/Dec/2026:05:08:38".len(), "+0000]"));
        assert!(parts[2].ends_with("+00:00") && parts[3].contains('.'), "{line}");
        assert_eq!(entry().duration, Duration::from_micros(1500));
    }
}
