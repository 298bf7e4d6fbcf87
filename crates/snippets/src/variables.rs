//! The nginx variables, and how their values are read from a request.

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

use self::choices::{Choices, ReadingForm};
use super::Snippet;
use super::facts::{
    ConnectionFact, FactProvider, ResponseFact, ResponseValues, RouteFact, Upstreams, field_name,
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

/// Variables through which a snippet would control nginx or ingress-nginx's Lua code.
const CONTROL_VARIABLES: [&str; 14] = [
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

/// The work units per byte of a value, which may be escaped or checked for UTF-8.
const BYTE_COST: usize = 4;
/// The work units per byte of a path that is decoded to text.
pub(super) const DECODING_COST: usize = 30;
/// The work units per byte that stays in memory with the request. This limits such bytes to 500 KB.
pub const KEPT_BYTE_COST: usize = 16;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum NginxVariable {
    Scheme,
    Host,
    /// The host with its port, as the client sent it.
    HttpHost,
    Method,
    Target,
    EscapedTarget,
    Path,
    Query,
    ClientAddress,
    /// The client address. It is written as text too, except in a hash key.
    BinaryAddress,
    User,
    Field(HeaderName),
    Cookie(Box<str>),
    Argument(Box<str>),
    /// The client's `X-Forwarded-For`, with the client address appended.
    ForwardedFor,
    /// `on` over HTTPS.
    Https,
    /// `?` if the request has a query.
    QuestionMark,
    RequestLine,
    /// `upgrade` if the request has an `Upgrade` header.
    Upgrade,
    Constant(&'static str),
    Connection(ConnectionFact),
    Route(RouteFact),
    Response(ResponseFact),
    /// A variable that a snippet assigns or defines.
    Own(Box<str>),
    /// `$1` to `$9`: the captures from the last regular expression that matched.
    Group(usize),
}

/// Provides the variables that `http-snippet` and `use-geoip2` define.
pub trait DefinedVariables {
    /// Returns the variable's value, or `None` if it is not defined.
    fn value(&self, name: &str, request: &RequestValues<'_>) -> Option<Vec<u8>>;
}

/// The values of the variables for one request.
#[derive(Clone, Copy)]
pub struct RequestValues<'a> {
    pub https: bool,
    pub host: &'a str,
    /// The host with its port, as the client sent it.
    pub http_host: &'a str,
    pub method: &'a Method,
    /// The path and query before any rewrite.
    pub target: &'a str,
    /// The canonical path of `target`.
    pub path: &'a str,
    pub client: IpAddr,
    pub headers: &'a Fields,
    /// Whether headers with `_` in their names are accepted, so that `$http_x_a` also reads `x_a`.
    pub has_underscores: bool,
    /// The values that the host's and the route's snippets have assigned.
    pub assigned: Option<&'a Assigned>,
    /// The owner's variables. This is set while a host's rules run on a guest's route, so that they
    /// do not read the guest's variables and captures.
    pub of_owner: Option<&'a OwnerVariables>,
    /// Provides the variables that no snippet has assigned.
    pub definitions: Option<&'a dyn DefinedVariables>,
    /// A flag that is set if a definition is read while its database is missing.
    pub lacks_data: Option<&'a Cell<bool>>,
    pub connection: Option<&'a dyn FactProvider<ConnectionFact>>,
    pub route: Option<&'a dyn FactProvider<RouteFact>>,
    pub response: Option<&'a ResponseValues<'a>>,
    pub inherited: Option<&'a Inherited>,
    /// Whether this is nginx's rewrite phase, in which response variables still come from
    /// `inherited`.
    pub is_rewrite_phase: bool,
    /// The current reading. It is set for conditions, which are also evaluated for the values that
    /// a backend could read.
    pub reading: Option<(&'a Choices, ReadingForm)>,
}

impl<'a> RequestValues<'a> {
    #[must_use]
    pub fn in_rewrite_phase(self) -> Self {
        Self {
            is_rewrite_phase: true,
            ..self
        }
    }

    /// Returns the values for the host's rules. `of_owner` is set on a guest's route.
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

    pub(super) fn in_form(self, form: ReadingForm) -> Self {
        Self {
            reading: self.reading.map(|(choices, _)| (choices, form)),
            ..self
        }
    }

    /// Returns whether variables can currently have different values than in nginx.
    pub(super) fn is_other_reading(&self) -> bool {
        self.reading
            .is_some_and(|(choices, _)| choices.is_repeated())
    }

    /// Returns the query after any rewrites.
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

    /// Returns the value that a snippet has assigned. A host's rules read the owner's values.
    fn variable(&self, name: &str) -> Option<&'a [u8]> {
        match self.of_owner {
            Some(owner) if !owner.shares(name) => owner.assigned.get(name),
            _ => self.assigned?.get(name),
        }
    }

    /// Returns one of `$1` to `$9`.
    #[inline]
    fn group(&self, number: usize) -> Option<&'a str> {
        let assigned = match self.of_owner {
            Some(owner) => &owner.assigned,
            None => self.assigned?,
        };
        assigned.groups.get(number).map(String::as_str)
    }
}

/// The variables that the host's snippet has assigned, kept apart while the request is on a route
/// in another namespace.
#[derive(Clone, Debug)]
pub struct OwnerVariables {
    pub assigned: Assigned,
    /// The snippets that both namespaces share, such as the ones in the settings.
    pub common: Vec<Arc<Snippet>>,
}

impl OwnerVariables {
    /// Returns whether both namespaces share the variable. If so, the guest has its current value.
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

/// The values that the target of an `X-Accel-Redirect` inherits from the redirected request.
#[derive(Debug)]
pub struct Inherited {
    /// The namespace of the route that redirected. No other namespace can read these values or be
    /// influenced by them.
    pub namespace: Arc<str>,
    pub assigned: Assigned,
    pub upstreams: Upstreams,
    /// The response headers that the client will get.
    pub sent: Fields,
}

/// Values that a snippet assigns for one request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Assigned {
    pub variables: Vec<(Box<str>, Vec<u8>)>,
    /// The captures from the last match, starting with the whole match.
    pub groups: Vec<String>,
    /// The path and query after a rewrite.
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

/// Returns whether a snippet is forbidden to use this name for its own variable.
pub(super) fn is_reserved(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    NginxVariable::from_request_head(&name).is_some()
        || CONTROL_VARIABLES.contains(&&*name)
        || name.starts_with("ssl_client_")
}

impl NginxVariable {
    /// Returns the variable with this name, ignoring case. `own` lists the variables that snippets
    /// assign.
    pub fn find(name: &str, own: &[Box<str>]) -> Option<Self> {
        let name = name.to_ascii_lowercase();

        // Request variables cannot be assigned, and a route variable looks up an assigned value by
        // itself, so both come before `own`.
        if let Some(variable) = Self::from_request_head(&name) {
            return Some(variable);
        }
        if let Some(fact) = RouteFact::from_name(&name) {
            return Some(Self::Route(fact));
        }

        // A snippet's variable shadows any of the remaining built-in variables.
        if let Some(own) = own.iter().find(|own| own.eq_ignore_ascii_case(&name)) {
            return Some(Self::Own(own.clone()));
        }

        match &*name {
            "request" => Some(Self::RequestLine),
            // These three variables come from ingress-nginx's configuration template, not from
            // nginx itself. Snippets rely on them.
            "connection_upgrade" => Some(Self::Upgrade),
            "full_x_forwarded_for" => Some(Self::ForwardedFor),
            "literal_dollar" => Some(Self::Constant("$")),
            // The gateway has no response cache, and `$proxy_upstream_name` already names a canary.
            "proxy_alternative_upstream_name" | "upstream_cache_status" => Some(Self::Constant("")),
            // Variables are read before the response body is sent, so no bytes have been counted
            // yet.
            "bytes_sent"
            | "body_bytes_sent"
            | "upstream_response_length"
            | "upstream_bytes_received" => Some(Self::Constant("0")),
            _ => match ConnectionFact::from_name(&name) {
                Some(fact) => Some(Self::Connection(fact)),
                None => ResponseFact::from_name(&name).map(Self::Response),
            },
        }
    }

    /// Returns the variable called `name` if it reads the request head. `name` must be in lower
    /// case.
    fn from_request_head(name: &str) -> Option<Self> {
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

    /// Returns whether the value can be a credential.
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

    /// Appends the value in the current reading. Writes nothing once the [`work`] allowance is
    /// exhausted.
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
    /// stall a worker. The numbers are roughly nanoseconds, per byte or line searched, or per call.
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
            // Both iterate over all headers.
            Self::ForwardedFor | Self::Connection(ConnectionFact::RequestLength) => {
                50 * request.headers.len()
            }
            // An assigned variable can be in any of these three tables.
            Self::Own(name) => {
                let inherited = request.inherited.map(|inherited| &inherited.assigned);
                let of_owner = request.of_owner.map(|owner| &owner.assigned);
                [assigned, inherited, of_owner]
                    .into_iter()
                    .flatten()
                    .map(|table| table.search_cost(name))
                    .sum()
            }
            // A snippet can override a route variable, so the assigned variables are searched
            // first.
            Self::Route(fact) => assigned.map_or(0, |assigned| assigned.search_cost(fact.name())),
            Self::Connection(_) | Self::Response(_) => 500,
            _ => 0,
        };

        // Every variable pays for the call and for splitting the target at `?`.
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
            // Without a rewrite, `$uri` is the canonical path, not the one that the client sent.
            Self::Path if rewritten.is_some() => text(&decoded_path(path)),
            Self::Path => text(&decoded_path(request.path)),
            Self::Query => text(query),
            // The binary address is only written as bytes in a hash key, which the caller handles.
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
            // As in ingress-nginx, `$connection_upgrade` is `upgrade` if the client requests one,
            // and otherwise empty.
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

/// Returns the name under which `set` stores the [`ReadingForm::Sent`] of a variable. No snippet can write
/// this name.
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

/// Appends a route variable. A value that a snippet has assigned overrides the route's.
#[inline]
fn write_route_fact(out: &mut Vec<u8>, fact: RouteFact, request: &RequestValues<'_>) {
    if let Some(value) = request.variable(fact.name()) {
        out.extend_from_slice(value);
    } else if let Some(route) = request.route {
        route.write(fact, out);
    }
}

/// Appends a snippet's variable. It uses the value assigned for this request, then the value from
/// before an `X-Accel-Redirect`, then a definition.
#[inline]
fn write_own(out: &mut Vec<u8>, name: &str, request: &RequestValues<'_>) {
    if let Some((_, ReadingForm::Sent)) = request.reading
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
/// Returns a canonical path as nginx compares it: decoded, with `%2F` as a slash. `%`, `?`, `#`,
/// `\`, control characters and invalid UTF-8 stay escaped, because they would change the path after
/// a rewrite or would not be valid text.
pub fn decoded_path(path: &str) -> Cow<'_, str> {
    if !path.contains('%') {
        return path.into();
    }
    work::spend(DECODING_COST * path.len());
    path_text(&percent_decode_str(path).collect::<Vec<_>>()).into()
}

/// Converts the decoded bytes of a path to the form that [`decoded_path`] returns.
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

/// Appends all lines of a header, joined (RFC 9110, section 5.3; RFC 9113, section 8.2.3).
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

/// Returns the username from Basic authentication credentials (RFC 7617), whether or not the
/// password is correct.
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
