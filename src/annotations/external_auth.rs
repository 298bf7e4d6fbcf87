//! External authentication by a service such as oauth2-proxy or Authelia.

use std::time::Duration;

use http::{HeaderName, Method, StatusCode};

use super::readers::{SWITCH, entries, location, token};
use super::row::{
    Annotation, AnnotationValue, Invalid, OnInvalid::Closes, OnInvalid::Ignored, Reader, annotations,
};
use super::snippets;
use super::stated::Stated;
use crate::names::kind::Kind;
use crate::names::object::{ObjectName, ServicePortRef};
use crate::routes::effects::{Login, LoginServer};
use crate::routes::references::{Use, own_object};
use crate::routes::{Reference, ServiceBackend};
use crate::settings::Settings;
use crate::snapshot::clusters::Endpoint;
use crate::snapshot::external_auth::AuthCache;
use crate::snapshot::redirects::Location;
use crate::snippets::request_text::{RequestText, UnknownVariable};

/// Also returns the server, unless the host contains variables.
pub(super) const AUTH_URL: Reader<(Location, LoginServer)> = Reader {
    expects: "an `http` or `https` URL, with the variables of `permanent-redirect`",
    read: |value| {
        let url = location(value.text)?;
        let host = value.text.split_once("://").map(|(_, rest)| rest).ok_or(Invalid::Value)?;
        let authority = host.split(['/', '?', '#']).next().unwrap_or_default();
        // The path may begin with a variable.
        let authority = match authority.split_once('$') {
            Some((host, "request_uri" | "uri")) if !host.is_empty() => host,
            _ => authority,
        };
        if authority.contains('$') {
            return Ok((url, LoginServer::default()));
        }
        let endpoint = endpoint_of(value.text, authority).ok_or(Invalid::Value)?;
        Ok((url, LoginServer { service: service_of(&endpoint), endpoint: Some(endpoint) }))
    },
};

fn endpoint_of(url: &str, authority: &str) -> Option<Endpoint> {
    let authority: http::uri::Authority = authority.parse().ok()?;
    let usual = if url.starts_with("https:") { 443 } else { 80 };
    let port = authority.port_u16().unwrap_or(usual);
    let host = authority.host();
    let address = host.trim_start_matches('[').trim_end_matches(']').parse().ok();
    Some(match address {
        Some(address) => Endpoint::Address(std::net::SocketAddr::new(address, port)),
        None => Endpoint::Name { host: host.to_ascii_lowercase().into(), port },
    })
}

/// Parses the DNS name of a Service: `NAME.NAMESPACE.svc`, optionally followed by the cluster domain.
fn service_of(endpoint: &Endpoint) -> Option<ServiceBackend> {
    let Endpoint::Name { host, port } = endpoint else { return None };
    let mut labels = host.split('.');
    let (name, namespace, kind) = (labels.next()?, labels.next()?, labels.next()?);
    let service = || ObjectName::new(namespace, name);
    (kind == "svc").then(|| ServiceBackend { service: service(), port: ServicePortRef::Number(*port) })
}

/// The Service that the value of `auth-url` names, if any.
pub fn service_of_url(url: &str) -> Option<ServiceBackend> {
    (AUTH_URL.read)(&mut AnnotationValue::new(url.trim(), &ObjectName::new("", ""))).ok()?.1.service
}

impl From<UnknownVariable> for Invalid {
    fn from(_: UnknownVariable) -> Self {
        Self::Unsupported
    }
}

pub(super) const TEXT: Reader<RequestText> = Reader {
    expects: "text, with variables such as `$scheme`, `$host`, `$request_uri` or `$http_NAME`",
    read: |value| Ok(RequestText::parse(value.text)?),
};

const SIGN_IN: Reader<Box<str>> = Reader {
    expects: "an `http` or `https` URL or a path, with variables such as `$host` or `$escaped_request_uri`",
    read: |value| {
        let origin = if value.text.starts_with('/') { "$scheme://$http_host" } else { "" };
        let url = format!("{origin}{}", value.text);
        let is_url = ["http://", "https://", "$scheme://"].iter().any(|start| url.starts_with(start));
        let is_plain = url.bytes().all(|byte| byte.is_ascii_graphic());
        RequestText::parse(&url)?;
        if is_url && is_plain { Ok(url.into()) } else { Err(Invalid::Value) }
    },
};

const PARAMETER: Reader<Box<str>> =
    Reader { expects: "a query parameter name", read: |value| token(value.text).map(Into::into) };

const METHOD: Reader<Method> = Reader {
    expects: "`GET`, `HEAD`, `POST`, `PUT`, `PATCH`, `DELETE` or `OPTIONS`",
    read: |value| match value.text.parse() {
        Ok(method @ (Method::GET | Method::HEAD | Method::POST | Method::PUT)) => Ok(method),
        Ok(method @ (Method::PATCH | Method::DELETE | Method::OPTIONS)) => Ok(method),
        _ => Err(Invalid::Value),
    },
};

/// Fields for framing, routing and the connection. The authentication service must not set them for the backend.
const NOT_COPIED: [&str; 14] = [
    "authority",
    "connection",
    "content-length",
    "expect",
    "host",
    "http2-settings",
    "keep-alive",
    "proxy-authenticate",
    "proxy-authorization",
    "proxy-connection",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
];

const FIELDS: Reader<Box<[HeaderName]>> = Reader {
    expects: "header names, separated by commas, except `Host` and those for framing and the connection",
    read: |value| {
        let name = |name| {
            let name: HeaderName = token(name)?.parse().map_err(|_| Invalid::Value)?;
            if NOT_COPIED.contains(&name.as_str()) { Err(Invalid::Value) } else { Ok(name) }
        };
        entries(value.text)?.map(name).collect()
    },
};

pub(super) const CONFIG_MAP: Reader<ObjectName> = Reader {
    expects: "the name of a ConfigMap in the namespace of the Ingress",
    read: |value| {
        let name = own_object(&value.owner.namespace, value.text).map_err(|_| Invalid::Value)?;
        value.references.push(Reference { kind: Kind::ConfigMap, name: name.clone(), used_for: Use::Routes });
        Ok(name)
    },
};

type Lifetimes = Box<[(StatusCode, Duration)]>;

const LIFETIMES: Reader<Lifetimes> = Reader {
    expects: "status codes with a duration, such as `200 202 401 5m`, separated by commas",
    read: |value| {
        value
            .text
            .split(',')
            .map(str::trim)
            .filter(|group| !group.is_empty())
            .map(lifetimes)
            .collect::<Result<Vec<_>, _>>()
            .map(|groups| groups.concat().into())
    },
};

fn lifetimes(group: &str) -> Result<Vec<(StatusCode, Duration)>, Invalid> {
    let (statuses, time) = group.rsplit_once(' ').ok_or(Invalid::Value)?;
    let unit = time.find(|char: char| !char.is_ascii_digit()).unwrap_or(time.len());
    let (number, unit) = time.split_at(unit);
    let seconds = match unit {
        "" | "s" => 1,
        "m" => 60,
        "h" => 3600,
        "d" => 24 * 3600,
        _ => return Err(Invalid::Value),
    };
    let number: u32 = number.parse().map_err(|_| Invalid::Value)?;
    let lifetime = Duration::from_secs(u64::from(number) * seconds);
    let status = |status: &str| status.parse().map(|status| (status, lifetime)).map_err(|_| Invalid::Value);
    statuses.split_whitespace().map(status).collect()
}

pub const ROWS: &[Annotation] = annotations! {
    /// URL of a service that authenticates each request. It receives the request headers without the body. A 2xx
    /// response allows the request. With 401, `auth-signin` applies; 403 is sent to the client. With any other status
    /// or without a response, the request gets 500. See [external authentication](external-authentication.md).
    "auth-url": AUTH_URL => |stated, (url, server)| {
            stated.login.server = server;
            stated.login.url = Some(url);
        },
        Closes, "no external authentication", "http://oauth2-proxy.auth.svc.cluster.local:4180/oauth2/auth";
    /// Redirects clients that are not authenticated to this page (302) instead of responding with 401. Unless the URL
    /// already contains it, the parameter `rd` with the URL of the request is added.
    "auth-signin": SIGN_IN => |stated, url| stated.login.sign_in = Some(url),
        Ignored, "the response 401", "https://$host/oauth2/start?rd=$escaped_request_uri";
    /// Parameter of `auth-signin` for the URL of the request.
    "auth-signin-redirect-param": PARAMETER => |stated, name| stated.login.sign_in_parameter = Some(name),
        Ignored, "`rd`", "redirect_to";
    /// Method of requests to `auth-url`.
    "auth-method": METHOD => |stated, method| stated.login.method = Some(method),
        Ignored, "`GET`", "HEAD";
    /// Headers from the response of `auth-url` that are sent to the backend. They replace those of the client.
    /// `Host` and fields for framing and the connection are not allowed.
    "auth-response-headers": FIELDS => |stated, fields| stated.login.response_fields = fields,
        Closes, "none", "X-Auth-Request-User, X-Auth-Request-Email";
    /// ConfigMap with headers for requests to `auth-url`. Values can contain the variables of `auth-cache-key`.
    "auth-proxy-set-headers": CONFIG_MAP => |stated, name| stated.login.request_fields = Some(name),
        Closes, "none", "auth-headers";
    /// Value of `X-Auth-Request-Redirect`.
    "auth-request-redirect": TEXT => |stated, text| stated.login.request_redirect = Some(text),
        Ignored, "the path and query of the request", "https://$host$request_uri";
    /// Caches the responses of `auth-url` under this key, for each host and route
    /// ([cache](external-authentication.md#cache)).
    "auth-cache-key": TEXT => |stated, key| stated.login.cache_key = Some(key),
        Ignored, "no cache", "$remote_user$http_authorization";
    /// Cache duration by response status.
    "auth-cache-duration": LIFETIMES => |stated, lifetimes| stated.login.cache_lifetimes = Some(lifetimes),
        Ignored, "`200 202 401 5m`", "200 202 401 5m, 403 1m";
    /// Sends the cookies of `auth-url` to the client for all response statuses.
    "auth-always-set-cookie": SWITCH => |stated, on| stated.login.always_set_cookie = on,
        Ignored, "only with status 200, 201, 204, 206 or a redirect", "true";
    /// Applies the setting `global-auth-url` to the routes.
    "enable-global-auth": SWITCH => |stated, on| stated.route.global_login = Some(on),
        Ignored, "`true`", "false";
};

/// External authentication for all routes, from the settings `global-auth-*`. Errors contain the invalid setting and
/// the expected value.
pub fn global_login(settings: &Settings) -> Result<Option<Box<Login>>, (String, &'static str)> {
    if settings.global_auth_url.is_none() {
        return Ok(None);
    }
    let always_set_cookie = settings.global_auth_always_set_cookie.then(|| "true".to_owned());
    let values = [
        ("auth-url", &settings.global_auth_url),
        ("auth-method", &settings.global_auth_method),
        ("auth-signin", &settings.global_auth_signin),
        ("auth-signin-redirect-param", &settings.global_auth_signin_redirect_param),
        ("auth-response-headers", &settings.global_auth_response_headers),
        ("auth-request-redirect", &settings.global_auth_request_redirect),
        ("auth-snippet", &settings.global_auth_snippet),
        ("auth-cache-key", &settings.global_auth_cache_key),
        ("auth-cache-duration", &settings.global_auth_cache_duration),
        ("auth-always-set-cookie", &always_set_cookie),
    ];
    let (owner, mut stated) = (ObjectName::new("", ""), Stated::default());
    for row in ROWS.iter().chain(snippets::ROWS) {
        let given = values.iter().find(|(name, _)| *name == row.name).and_then(|(_, value)| value.as_ref());
        if let Some(text) = given {
            let applied = (row.apply)(&mut AnnotationValue::new(text.trim(), &owner), &mut stated);
            applied.map_err(|_| (format!("global-{}", row.name), row.expects))?;
        }
    }
    Ok(stated.login.finish())
}

/// Values of the annotations above.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct StatedLogin {
    url: Option<Location>,
    server: LoginServer,
    method: Option<Method>,
    sign_in: Option<Box<str>>,
    sign_in_parameter: Option<Box<str>>,
    response_fields: Box<[HeaderName]>,
    request_fields: Option<ObjectName>,
    pub snippet_fields: Vec<(HeaderName, RequestText)>,
    request_redirect: Option<RequestText>,
    cache_key: Option<RequestText>,
    cache_lifetimes: Option<Lifetimes>,
    always_set_cookie: bool,
}

impl StatedLogin {
    pub fn finish(self) -> Option<Box<Login>> {
        let parameter = self.sign_in_parameter.as_deref().unwrap_or("rd");
        let lifetime = Duration::from_secs(5 * 60);
        let usual =
            || [StatusCode::OK, StatusCode::ACCEPTED, StatusCode::UNAUTHORIZED].map(|it| (it, lifetime));
        let lifetimes = self.cache_lifetimes.unwrap_or_else(|| usual().into());
        Some(Box::new(Login {
            url: self.url?,
            server: self.server,
            method: self.method.unwrap_or(Method::GET),
            sign_in: self.sign_in.and_then(|url| RequestText::parse(&with_return(&url, parameter)).ok()),
            response_fields: self.response_fields,
            request_fields: self.request_fields,
            snippet_fields: self.snippet_fields,
            request_redirect: self.request_redirect,
            always_set_cookie: self.always_set_cookie,
            cache: self.cache_key.map(|key| AuthCache { key, lifetimes }),
        }))
    }
}

/// Adds `parameter` with the URL of the request, unless `url` already contains it.
fn with_return(url: &str, parameter: &str) -> String {
    let query = url.split_once('?').map_or("", |(_, query)| query);
    if query.split('&').any(|pair| pair.split('=').next() == Some(parameter)) {
        return url.to_owned();
    }
    let separator = if url.contains('?') { '&' } else { '?' };
    format!("{url}{separator}{parameter}=$scheme://$http_host$escaped_request_uri")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn adds_the_return_url_to_the_sign_in_page() {
        let there = "$scheme://$http_host$escaped_request_uri";
        for (url, parameter, expected) in [
            ("https://a.test/start", "rd", format!("https://a.test/start?rd={there}")),
            ("https://a.test/start?x=1", "to", format!("https://a.test/start?x=1&to={there}")),
            (
                "https://a.test/start?rd=$escaped_request_uri",
                "rd",
                "https://a.test/start?rd=$escaped_request_uri".into(),
            ),
        ] {
            assert_eq!(with_return(url, parameter), expected);
        }
    }

    #[test]
    fn parses_dns_names_of_services() {
        let service = |url: &str| {
            let authority = url.split('/').nth(2).unwrap();
            service_of(&endpoint_of(url, authority).unwrap())
                .map(|backend| (backend.service.to_string(), backend.port))
        };
        let port = ServicePortRef::Number;
        assert_eq!(
            service("http://proxy.auth.svc.cluster.local:4180/x"),
            Some(("auth/proxy".into(), port(4180)))
        );
        assert_eq!(service("https://proxy.auth.svc"), Some(("auth/proxy".into(), port(443))));
        assert_eq!(service("http://auth.example.com/svc"), None);
        assert_eq!(service("http://[::1]:81/"), None);
    }

    #[test]
    fn parses_cache_durations() {
        let read = |text: &str| {
            lifetimes(text).map(|all| all.iter().map(|(s, t)| (s.as_u16(), t.as_secs())).collect::<Vec<_>>())
        };
        assert_eq!(read("200 401 5m"), Ok(vec![(200, 300), (401, 300)]));
        assert_eq!(read("200 90"), Ok(vec![(200, 90)]));
        for text in ["5m", "200 5w", "200 m", "ok 5m", ""] {
            assert_eq!(read(text), Err(Invalid::Value), "{text}");
        }
    }
}
