//! The variables of nginx, and how they read a request.

pub mod choices;

use std::borrow::Cow;
use std::cell::Cell;
use std::io::Write;
use std::net::IpAddr;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::header::{AUTHORIZATION, CONTENT_LENGTH, CONTENT_TYPE, COOKIE, UPGRADE};
use http::{HeaderName, Method};
use percent_encoding::{AsciiSet, CONTROLS, NON_ALPHANUMERIC, percent_decode_str, percent_encode};
use portcullis_base::fields::Fields;
use portcullis_base::work;
use zeroize::Zeroizing;

use self::choices::{Choices, Form};
use super::Snippet;
use super::facts::{
    ConnectionFact, Facts, ResponseFact, ResponseValues, RouteFact, Upstreams, field_name,
    first_value, is_read_as,
};

/// Characters that `$escaped_request_uri` escapes.
const COMPONENT: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'_')
    .remove(b'.')
    .remove(b'!')
    .remove(b'~')
    .remove(b'*')
    .remove(b'\'')
    .remove(b'(')
    .remove(b')')
    .remove(b',')
    .remove(b'@');

/// Variables by which a snippet controls nginx or the Lua code of ingress-nginx.
const STEERING: [&str; 14] = [
    "force_no_ssl_redirect",
    "force_ssl_redirect",
    "full_x_forwarded_for",
    "limit_rate",
    "pass_port",
    "pass_server_port",
    "preserve_trailing_slash",
    "proxy_alternative_upstream_name",
    "proxy_host",
    "proxy_upstream_name",
    "req_id",
    "ssl_redirect",
    "tmp_cache_key",
    "use_port_in_redirects",
];

/// Work units for each byte of a value, which may be escaped or checked for UTF-8.
const BYTE_COST: usize = 4;
/// Work units for each byte of a path that is decoded to text.
pub(super) const DECODING_COST: usize = 30;
/// Work units for each byte that stays in memory with the request. Limits them to 500 KB.
pub const KEPT_BYTE_COST: usize = 16;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Variable {
    Scheme,
    Host,
    /// With the port, as the client sent it.
    HttpHost,
    Method,
    Target,
    EscapedTarget,
    Path,
    Query,
    ClientAddress,
    /// Written as text too, except in the key of a hash.
    BinaryAddress,
    User,
    Field(HeaderName),
    Cookie(Box<str>),
    Argument(Box<str>),
    /// `X-Forwarded-For` of the client, with its address at the end.
    ForwardedFor,
    /// `on` over HTTPS.
    Https,
    /// `?` if the request has a query.
    QuestionMark,
    RequestLine,
    /// `upgrade` if the request has the field `Upgrade`.
    Upgrade,
    Constant(&'static str),
    Connection(ConnectionFact),
    Route(RouteFact),
    Response(ResponseFact),
    /// Assigned by a snippet.
    Own(Box<str>),
    /// `$1` to `$9`: groups of the last regular expression of a snippet.
    Group(usize),
}

/// The variables of `http-snippet` and `use-geoip2`.
pub trait Defined {
    /// `None` if the variable is not defined.
    fn value(&self, name: &str, request: &RequestValues<'_>) -> Option<Vec<u8>>;
}

/// Values of the variables for one request.
#[derive(Clone, Copy)]
pub struct RequestValues<'a> {
    pub https: bool,
    pub host: &'a str,
    /// With the port, as the client sent it.
    pub http_host: &'a str,
    pub method: &'a Method,
    /// Path and query before any rewrite.
    pub target: &'a str,
    /// The canonical path of `target`.
    pub path: &'a str,
    pub client: IpAddr,
    pub headers: &'a Fields,
    /// Fields with `_` in their names are accepted, so `$http_x_a` also reads `x_a`.
    pub has_underscores: bool,
    /// Values assigned by the snippets of the host and the route.
    pub assigned: Option<&'a Assigned>,
    /// Set for the rules of a host on the route of a guest, whose variables and groups they do not
    /// read.
    pub of_owner: Option<&'a OwnerVariables>,
    /// Provides the variables that no snippet has assigned.
    pub definitions: Option<&'a dyn Defined>,
    /// Is set if a definition is read while its database is missing.
    pub lacks_data: Option<&'a Cell<bool>>,
    pub connection: Option<&'a dyn Facts<ConnectionFact>>,
    pub route: Option<&'a dyn Facts<RouteFact>>,
    pub response: Option<&'a ResponseValues<'a>>,
    pub inherited: Option<&'a Inherited>,
    /// In this phase of nginx, the variables of the response are still those of `inherited`.
    pub is_rewrite_phase: bool,
    /// Set for conditions, which are also evaluated for the values that a backend could read.
    pub reading: Option<(&'a Choices, Form)>,
}

impl<'a> RequestValues<'a> {
    #[must_use]
    pub fn in_rewrite_phase(self) -> Self {
        Self {
            is_rewrite_phase: true,
            ..self
        }
    }

    /// The values for the rules of the host. `of_owner` is set on the route of a guest.
    #[must_use]
    pub fn for_host(self, of_owner: Option<&'a OwnerVariables>) -> Self {
        Self {
            of_owner,
            inherited: if of_owner.is_none() {
                self.inherited
            } else {
                None
            },
            ..self
        }
    }

    pub(super) fn in_form(self, form: Form) -> Self {
        Self {
            reading: self.reading.map(|(choices, _)| (choices, form)),
            ..self
        }
    }

    /// Whether variables can have other values than in nginx.
    pub(super) fn is_other_reading(&self) -> bool {
        self.reading
            .is_some_and(|(choices, _)| choices.is_repeated())
    }

    /// The query after rewrites.
    pub(super) fn query(&self) -> &'a str {
        let rewritten = self
            .assigned
            .and_then(|assigned| assigned.target.as_deref());
        let target = rewritten.unwrap_or(self.target);
        target.split_once('?').map_or("", |(_, query)| query)
    }

    pub(super) fn response_so_far(&self) -> ResponseValues<'a> {
        match (self.response, self.inherited) {
            (Some(response), _) => *response,
            (None, Some(inherited)) if self.is_rewrite_phase => ResponseValues {
                sent: Some(&inherited.sent),
                ..inherited.upstreams.values()
            },
            (None, _) => ResponseValues::default(),
        }
    }

    /// The value that a snippet has assigned. The rules of a host read those of its owner.
    fn variable(&self, name: &str) -> Option<&'a [u8]> {
        match self.of_owner {
            Some(owner) if !owner.shares(name) => owner.assigned.get(name),
            _ => self.assigned?.get(name),
        }
    }

    /// One of `$1` to `$9`.
    #[inline]
    fn group(&self, number: usize) -> Option<&'a str> {
        let assigned = match self.of_owner {
            Some(owner) => &owner.assigned,
            None => self.assigned?,
        };
        assigned.groups.get(number).map(String::as_str)
    }
}

/// What the snippet of a host has assigned, while the request is on a route of another namespace.
#[derive(Clone, Debug)]
pub struct OwnerVariables {
    pub assigned: Assigned,
    /// The snippets that both namespaces have, such as those of the settings.
    pub common: Vec<Arc<Snippet>>,
}

impl OwnerVariables {
    /// Whether the variable is one for both namespaces. The guest then has its current value.
    pub fn shares(&self, name: &str) -> bool {
        self.common.iter().any(|snippet| {
            let variables = &snippet.variables;
            work::spend(8 * variables.len())
                && variables
                    .iter()
                    .any(|known| known.eq_ignore_ascii_case(name))
        })
    }
}

/// What the target of an `X-Accel-Redirect` reads of the request that was redirected.
#[derive(Debug)]
pub struct Inherited {
    /// Of the route that redirected. No other namespace reads these values, or is steered by them.
    pub namespace: Arc<str>,
    pub assigned: Assigned,
    pub upstreams: Upstreams,
    /// The fields of the response that the client will get.
    pub sent: Fields,
}

/// Values that a snippet assigns for one request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Assigned {
    pub variables: Vec<(Box<str>, Vec<u8>)>,
    /// The first one is the whole match.
    pub groups: Vec<String>,
    /// Path and query after a rewrite.
    pub target: Option<String>,
}

impl Assigned {
    pub fn set(&mut self, name: &str, value: Vec<u8>) {
        if work::spend(self.search_cost(name) + KEPT_BYTE_COST * (name.len() + value.len())) {
            self.variables
                .retain(|(known, _)| !known.eq_ignore_ascii_case(name));
            self.variables.push((name.into(), value));
        }
    }

    pub fn get(&self, name: &str) -> Option<&[u8]> {
        self.variables
            .iter()
            .find(|(known, _)| known.eq_ignore_ascii_case(name))
            .map(|(_, value)| &**value)
    }

    fn search_cost(&self, name: &str) -> usize {
        self.variables.len() * (8 + name.len() / 2)
    }
}

/// Whether a snippet cannot use this name for a variable of its own.
pub(super) fn is_reserved(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    Variable::of_head(&name).is_some()
        || STEERING.contains(&&*name)
        || name.starts_with("ssl_client_")
}

impl Variable {
    /// The variable with this name, which can be one of those that snippets assign. Names ignore
    /// case.
    pub fn among(name: &str, own: &[Box<str>]) -> Option<Self> {
        let name = name.to_ascii_lowercase();
        if let Some(variable) = Self::of_head(&name) {
            return Some(variable);
        }
        if let Some(fact) = RouteFact::of(&name) {
            return Some(Self::Route(fact));
        }

        // A variable of a snippet hides any of the remaining ones that has its name.
        if let Some(own) = own.iter().find(|own| own.eq_ignore_ascii_case(&name)) {
            return Some(Self::Own(own.clone()));
        }

        match &*name {
            "request" => Some(Self::RequestLine),
            "connection_upgrade" => Some(Self::Upgrade),
            "full_x_forwarded_for" => Some(Self::ForwardedFor),
            "literal_dollar" => Some(Self::Constant("$")),
            "proxy_alternative_upstream_name" | "upstream_cache_status" => Some(Self::Constant("")),
            // Variables are read before the body of the response.
            "bytes_sent"
            | "body_bytes_sent"
            | "upstream_response_length"
            | "upstream_bytes_received" => Some(Self::Constant("0")),
            _ => match ConnectionFact::of(&name) {
                Some(fact) => Some(Self::Connection(fact)),
                None => ResponseFact::of(&name).map(Self::Response),
            },
        }
    }

    /// The variables that read the head of the request. `name` is in lower case.
    fn of_head(name: &str) -> Option<Self> {
        Some(match name {
            "scheme" | "pass_access_scheme" => Self::Scheme,
            "host" | "server_name" => Self::Host,
            "http_host" | "best_http_host" => Self::HttpHost,
            "request_method" => Self::Method,
            "request_uri" => Self::Target,
            "escaped_request_uri" => Self::EscapedTarget,
            "uri" | "document_uri" => Self::Path,
            "args" | "query_string" => Self::Query,
            "remote_addr" | "the_real_ip" => Self::ClientAddress,
            "binary_remote_addr" => Self::BinaryAddress,
            "remote_user" => Self::User,
            "proxy_add_x_forwarded_for" => Self::ForwardedFor,
            "https" => Self::Https,
            "is_args" => Self::QuestionMark,
            "content_type" => Self::Field(CONTENT_TYPE),
            "content_length" => Self::Field(CONTENT_LENGTH),
            _ => match name.split_once('_')? {
                ("cookie", cookie) => Self::Cookie(cookie.into()),
                ("arg", argument) => Self::Argument(argument.into()),
                ("http", field) => Self::Field(field_name(field)?),
                _ => return None,
            },
        })
    }

    /// Whether the value can be a credential.
    pub fn identifies_client(&self) -> bool {
        if let Self::Connection(ConnectionFact::Client(fact)) = self {
            return fact.identifies_client();
        }
        matches!(
            self,
            Self::User | Self::Field(_) | Self::Cookie(_) | Self::Argument(_) | Self::Own(_)
        )
    }

    pub fn value(&self, request: &RequestValues<'_>) -> Vec<u8> {
        let mut value = Vec::new();
        self.write(&mut value, request);
        value
    }

    /// Writes nothing once the [`work`] allowance is exhausted.
    pub fn write(&self, out: &mut Vec<u8>, request: &RequestValues<'_>) {
        if work::spend(self.search_cost(request)) {
            let before = out.len();
            self.write_value(out, request);
            if let Some((choices, form)) = request.reading
                && let Some(own) = out.get(before..)
                && let Some(other) = choices.read(self, own, form, request)
            {
                out.truncate(before);
                out.extend(other);
            }
            work::spend(BYTE_COST * (out.len() - before));
        }
    }

    /// Estimates the work to find the value, so that many variables and a large request cannot
    /// stall a worker. The numbers are about nanoseconds: per byte or line that is searched, or per
    /// call.
    fn search_cost(&self, request: &RequestValues<'_>) -> usize {
        let assigned = request.assigned;
        let target_length = assigned
            .and_then(|assigned| assigned.target.as_deref())
            .unwrap_or(request.target)
            .len();
        let cost_of_lines = |name: &HeaderName| {
            let lines = request.headers.get_all(name);
            request.headers.lookup_cost(name) + lines.map(|line| 30 + line.len()).sum::<usize>()
        };

        let specific = match self {
            Self::Argument(_) => 5 * target_length,
            Self::Cookie(_) => 5 * cost_of_lines(&COOKIE),
            Self::User => 2 * cost_of_lines(&AUTHORIZATION),
            Self::Field(name) if request.has_underscores => {
                // `$http_a_b` reads both `a-b` and `a_b`, so all names are compared.
                let names = request.headers.names();
                let aliases: usize = names.map(|other| 80 + 8 * other.as_str().len()).sum();
                cost_of_lines(name) + aliases
            }
            Self::Field(name) => cost_of_lines(name),
            Self::ForwardedFor | Self::Connection(ConnectionFact::RequestLength) => {
                50 * request.headers.len()
            }
            Self::Own(name) => {
                let inherited = request.inherited.map(|inherited| &inherited.assigned);
                let of_owner = request.of_owner.map(|owner| &owner.assigned);
                [assigned, inherited, of_owner]
                    .into_iter()
                    .flatten()
                    .map(|table| table.search_cost(name))
                    .sum()
            }
            Self::Route(fact) => assigned.map_or(0, |assigned| assigned.search_cost(fact.name())),
            Self::Connection(_) | Self::Response(_) => 500,
            _ => 0,
        };
        100 + target_length / 8 + specific
    }

    /// Appends the value for `request`. As in nginx, a rewrite changes `$uri` and `$args`, but not
    /// `$request_uri`.
    fn write_value(&self, out: &mut Vec<u8>, request: &RequestValues<'_>) {
        let rewritten = request
            .assigned
            .and_then(|assigned| assigned.target.as_deref());
        let target = rewritten.unwrap_or(request.target);
        let (path, query) = target.split_once('?').unwrap_or((target, ""));

        let mut text = |text: &str| out.extend_from_slice(text.as_bytes());
        match self {
            Self::Scheme => text(if request.https { "https" } else { "http" }),
            Self::Host => text(request.host),
            Self::HttpHost => text(request.http_host),
            Self::Method => text(request.method.as_str()),
            Self::Target => text(request.target),
            Self::EscapedTarget => {
                for part in percent_encode(request.target.as_bytes(), COMPONENT) {
                    text(part);
                }
            }
            Self::Path if rewritten.is_some() => text(&decoded_path(path)),
            Self::Path => text(&decoded_path(request.path)),
            Self::Query => text(query),
            Self::ClientAddress | Self::BinaryAddress => _ = write!(out, "{}", request.client),
            Self::User => out.extend(user(request.headers).unwrap_or_default()),
            Self::Field(name) => write_field(out, name, request),
            Self::Cookie(name) => out.extend_from_slice(cookie(request.headers, name)),
            Self::Argument(name) => {
                out.extend_from_slice(first_value(query.split('&').map(str::as_bytes), name))
            }
            Self::ForwardedFor => write_forwarded_for(out, request),
            Self::Https => text(if request.https { "on" } else { "" }),
            Self::QuestionMark => text(if query.is_empty() { "" } else { "?" }),
            Self::RequestLine => {
                _ = write!(out, "{} {} ", request.method, request.target);
                Self::Connection(ConnectionFact::Protocol).write_value(out, request);
            }
            Self::Upgrade if request.headers.contains(UPGRADE) => text("upgrade"),
            Self::Upgrade => {}
            Self::Constant(value) => text(value),
            Self::Connection(fact) => {
                if let Some(connection) = request.connection {
                    connection.write(*fact, out);
                }
            }
            Self::Route(fact) => write_route_fact(out, *fact, request),
            Self::Response(fact) => fact.write(out, &request.response_so_far()),
            Self::Own(name) => write_own(out, name, request),
            Self::Group(number) => text(request.group(*number).unwrap_or_default()),
        }
    }
}

#[inline]
fn cookie<'a>(headers: &'a Fields, name: &str) -> &'a [u8] {
    let fields = headers.get_all(COOKIE);
    let pairs = fields.flat_map(|field| field.as_bytes().split(|byte| *byte == b';'));
    first_value(pairs, name).trim_ascii_start()
}

/// The name under which `set` keeps the [`Form::Sent`] of a variable. No snippet can write it.
pub(super) fn name_of_sent_form(name: &str) -> String {
    format!("{name} as sent")
}

#[inline]
fn write_forwarded_for(out: &mut Vec<u8>, request: &RequestValues<'_>) {
    let name = const { HeaderName::from_static("x-forwarded-for") };
    for value in request.headers.get_all(name) {
        out.extend([value.as_bytes(), b", "].concat());
    }
    _ = write!(out, "{}", request.client);
}

/// A value that a snippet has assigned replaces that of the route.
#[inline]
fn write_route_fact(out: &mut Vec<u8>, fact: RouteFact, request: &RequestValues<'_>) {
    if let Some(value) = request.variable(fact.name()) {
        out.extend_from_slice(value);
    } else if let Some(route) = request.route {
        route.write(fact, out);
    }
}

/// Writes the value that was assigned for this request, else the one from before an
/// `X-Accel-Redirect`, else that of a definition.
#[inline]
fn write_own(out: &mut Vec<u8>, name: &str, request: &RequestValues<'_>) {
    if let Some((_, Form::Sent)) = request.reading
        && let Some(value) = request.variable(&name_of_sent_form(name))
    {
        out.extend_from_slice(value);
    } else if let Some(value) = request.variable(name) {
        out.extend_from_slice(value);
    } else if let Some(inherited) = request.inherited
        && let Some(value) = inherited.assigned.get(name)
    {
        out.extend_from_slice(value);
    } else if let Some(definitions) = request.definitions
        && let Some(value) = definitions.value(name, request)
    {
        out.extend(value);
    }
}
/// A canonical path as nginx compares it: decoded, with `%2F` as a slash. Escapes stay where the
/// result would be another path after a rewrite, or no valid text: for `%`, `?`, `#`, `\`, control
/// characters and invalid UTF-8.
pub fn decoded_path(path: &str) -> Cow<'_, str> {
    if !path.contains('%') {
        return path.into();
    }
    work::spend(DECODING_COST * path.len());
    path_text(&percent_decode_str(path).collect::<Vec<_>>()).into()
}

/// Writes the decoded bytes of a path in the form of [`decoded_path`].
pub(super) fn path_text(bytes: &[u8]) -> String {
    let mut decoded = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        for letter in chunk.valid().chars() {
            match letter {
                '/' if decoded.ends_with('/') => {}
                '%' | '?' | '#' | '\\' | '\0'..='\x1f' | '\x7f' => {
                    decoded += &format!("%{:02X}", u32::from(letter))
                }
                _ => decoded.push(letter),
            }
        }
        decoded.extend(percent_encode(chunk.invalid(), CONTROLS));
    }
    decoded
}

/// All lines of a field, joined (RFC 9110, section 5.3; RFC 9113, section 8.2.3).
fn write_field(out: &mut Vec<u8>, name: &HeaderName, request: &RequestValues<'_>) {
    let mut lines: Vec<_> = request
        .headers
        .get_all(name)
        .map(|value| value.as_bytes())
        .collect();
    if request.has_underscores {
        let aliases = request
            .headers
            .iter()
            .filter(|(other, _)| *other != name && is_read_as(other, name));
        lines.extend(aliases.map(|(_, value)| value.as_bytes()));
    }
    out.extend(lines.join(if name == COOKIE { &b"; "[..] } else { b", " }));
}

/// User name from the credentials of basic authentication (RFC 7617), whether or not the password
/// is right.
pub fn user(headers: &Fields) -> Option<Vec<u8>> {
    let (scheme, encoded) = headers
        .get(AUTHORIZATION)?
        .as_bytes()
        .split_at_checked("Basic ".len())?;
    let decoded = Zeroizing::new(STANDARD.decode(encoded.trim_ascii()).ok()?);
    let name = decoded.get(..decoded.iter().position(|byte| *byte == b':')?)?;
    scheme
        .eq_ignore_ascii_case(b"Basic ")
        .then(|| name.to_vec())
}
