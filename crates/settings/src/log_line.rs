//! Access log format with variables, like `log_format` in nginx.

use http::HeaderName;
use portcullis_snippets::request_text::RequestText;
use portcullis_snippets::syntax;
use serde_json::Value as Json;

use super::field::SettingUnit;
use super::value::SettingScalar;

/// The ingress-nginx default format.
pub const NGINX_DEFAULT: &str = "$remote_addr - $remote_user [$time_local] \"$request\" $status $body_bytes_sent \
     \"$http_referer\" \"$http_user_agent\" $request_length $request_time [$proxy_upstream_name] \
     [$proxy_alternative_upstream_name] $upstream_addr $upstream_response_length \
     $upstream_response_time $upstream_status $req_id";

/// A parsed access log format. Formats with the same text are equal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogLineFormat {
    written: String,
    pub pieces: Vec<LogSegment>,
}

/// A part of a [`LogLineFormat`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LogSegment {
    Text(String),
    Variable(Variable),
    /// `$http_NAME`: a request header.
    Field(HeaderName),
    /// A snippet variable, which is computed before the request is forwarded, or from the response
    /// head.
    Other(String),
}

macro_rules! variables {
    ($($(#[doc = $doc:literal])* $variant:ident = $($name:literal)|+,)+) => {
        /// A variable whose value the access log takes from its own record.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Variable { $($(#[doc = $doc])* $variant,)+ }

        impl Variable {
            fn of(name: &str) -> Option<Self> {
                match name {
                    $($($name)|+ => Some(Self::$variant),)+
                    _ => None,
                }
            }
        }
    };
}

variables! {
    /// Client address, also used for access control and limits.
    Client = "remote_addr" | "the_real_ip" | "realip_remote_addr" | "proxy_protocol_addr",
    /// From basic authentication.
    User = "remote_user",
    /// `22/Dec/2026:05:08:38 +0000`.
    LocalTime = "time_local",
    /// `2026-12-22T05:08:38+00:00`.
    IsoTime = "time_iso8601",
    /// Unix time in seconds, with milliseconds.
    UnixTime = "msec",
    Request = "request",
    Method = "request_method",
    /// Path and query.
    Target = "request_uri",
    Path = "uri" | "document_uri",
    Query = "args" | "query_string",
    Protocol = "server_protocol",
    Scheme = "scheme" | "pass_access_scheme",
    /// `on` for TLS.
    Https = "https",
    /// `TLSv1.2` or `TLSv1.3`.
    TlsVersion = "ssl_protocol",
    /// The cipher suite, by its name in OpenSSL.
    TlsCipher = "ssl_cipher",
    /// The server name that the client requested.
    ServerName = "ssl_server_name",
    Host = "host" | "server_name" | "best_http_host",
    Status = "status",
    /// The number, as in F5's NGINX Ingress Controller.
    GrpcStatus = "grpc_status",
    /// The `reason` of the standard formats.
    Reason = "portcullis_reason",
    /// Size of the response body in bytes.
    SentBody = "body_bytes_sent",
    /// The same; with `ingress-nginx-behavior`, the head counts too.
    Sent = "bytes_sent",
    /// The size of the request, counted like `Sent`.
    Received = "request_length",
    /// Seconds from the request head to the end of the response.
    Duration = "request_time",
    RequestId = "req_id" | "request_id",
    /// Received X-Forwarded-For, with the client address appended.
    ForwardedFor = "proxy_add_x_forwarded_for",
    Endpoint = "upstream_addr",
    EndpointStatus = "upstream_status",
    /// Seconds until the response head.
    EndpointDuration = "upstream_response_time" | "upstream_header_time",
    EndpointSent = "upstream_response_length" | "upstream_bytes_received",
    /// `NAMESPACE-SERVICE-PORT`.
    Backend = "proxy_upstream_name",
    /// The canary, with `ingress-nginx-behavior`. Otherwise `Backend` shows it.
    AlternativeBackend = "proxy_alternative_upstream_name",
    Namespace = "namespace",
    Ingress = "ingress_name",
    Service = "service_name",
    Port = "service_port",
}

impl LogLineFormat {
    /// Splits a format into literal text and variables. A `$` without a name is literal.
    fn parse(text: &str) -> Self {
        let mut pieces = Vec::new();
        // Each request must be logged as a single line.
        let line = text.replace(char::is_control, " ");
        let mut rest = &*line;
        while let Some((before, variable)) = rest.split_once('$') {
            let (name, after) = split_variable(variable);
            if !before.is_empty() {
                pieces.push(LogSegment::Text(before.to_owned()));
            }
            pieces.push(if name.is_empty() {
                LogSegment::Text("$".to_owned())
            } else {
                LogSegment::variable(name)
            });
            rest = after;
        }

        if !rest.is_empty() {
            pieces.push(LogSegment::Text(rest.to_owned()));
        }
        Self {
            written: text.to_owned(),
            pieces,
        }
    }

    /// Returns the format as nginx would read it inside single quotes, or `None` if that is
    /// invalid.
    pub(super) fn as_nginx_string(&self) -> Option<Self> {
        let words = syntax::words(&format!("'{}'", self.written))?;
        Some(Self::parse(&words.concat()))
    }

    /// Returns the request headers in the format.
    pub fn fields(&self) -> impl Iterator<Item = &HeaderName> {
        self.pieces.iter().filter_map(|piece| match piece {
            LogSegment::Field(name) => Some(name),
            LogSegment::Text(_) | LogSegment::Variable(_) | LogSegment::Other(_) => None,
        })
    }

    pub fn has(&self, variable: Variable) -> bool {
        self.pieces.contains(&LogSegment::Variable(variable))
    }

    /// Returns the snippet variables with their names. Unknown variables are assumed to be assigned
    /// by a snippet.
    pub fn others(&self) -> impl Iterator<Item = (&str, RequestText)> {
        self.other_names().filter_map(|name| {
            let written = format!("${{{name}}}");
            let text = RequestText::parse(&written)
                .or_else(|_| RequestText::parse_with_own(&written, &[name.into()]));
            Some((name, text.ok()?))
        })
    }

    fn other_names(&self) -> impl Iterator<Item = &str> {
        self.pieces.iter().filter_map(|piece| match piece {
            LogSegment::Other(name) => Some(&**name),
            LogSegment::Text(_) | LogSegment::Variable(_) | LogSegment::Field(_) => None,
        })
    }
}

/// Splits the text after a `$` into the name and the rest. `${name}` ends with the brace, and
/// `$name` before the next character that is not part of a name.
fn split_variable(text: &str) -> (&str, &str) {
    if let Some(braced) = text.strip_prefix('{').and_then(|rest| rest.split_once('}')) {
        return braced;
    }

    let end = text.find(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    text.split_at(end.unwrap_or(text.len()))
}
impl LogSegment {
    fn variable(name: &str) -> Self {
        if let Some(variable) = Variable::of(name) {
            return Self::Variable(variable);
        }

        let field = name
            .to_ascii_lowercase()
            .strip_prefix("http_")
            .map(|field| field.replace('_', "-"));
        match field.and_then(|field| HeaderName::from_bytes(field.as_bytes()).ok()) {
            Some(field) => Self::Field(field),
            None => Self::Other(name.to_owned()),
        }
    }
}

impl SettingScalar for LogLineFormat {
    fn read(text: &str, _: SettingUnit) -> Option<Self> {
        (!text.is_empty()).then(|| Self::parse(text))
    }

    fn write(&self, _: SettingUnit) -> Json {
        Json::from(self.written.as_str())
    }

    fn expected(_: SettingUnit) -> String {
        "text with variables such as $remote_addr".into()
    }
}

#[cfg(test)]
mod tests {
    use http::header::USER_AGENT;
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn parses_variables() {
        let form =
            LogLineFormat::parse("$remote_addr-${status}s [$http_user_agent] $5 $ $geoip2_city");
        let text = |text: &str| LogSegment::Text(text.into());
        assert_eq!(
            form.pieces,
            [
                LogSegment::Variable(Variable::Client),
                text("-"),
                LogSegment::Variable(Variable::Status),
                text("s ["),
                LogSegment::Field(USER_AGENT),
                text("] "),
                LogSegment::Other("5".into()),
                text(" "),
                text("$"),
                text(" "),
                LogSegment::Other("geoip2_city".into()),
            ]
        );
        assert_eq!(form.fields().collect::<Vec<_>>(), [&USER_AGENT]);
        assert!(form.has(Variable::Status) && !form.has(Variable::User));
    }

    proptest! {
        #[test]
        fn keeps_text_without_variables(text in "[a-z \"{}:é]{1,20}", any in ".{0,30}") {
            prop_assert_eq!(LogLineFormat::parse(&text).pieces, [LogSegment::Text(text)]);
            let _ = LogLineFormat::parse(&any);
        }
    }
}
