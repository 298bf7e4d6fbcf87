//! External authentication by a service such as oauth2-proxy or Authelia.

use std::time::Duration;

use http::{HeaderName, Method, StatusCode};
use portcullis_base::names::object::{ObjectName, ServicePortRef};
use portcullis_settings::Settings;
use portcullis_snapshot::access::auth_filter::is_control_field;
use portcullis_snapshot::backends::clusters::Endpoint;
use portcullis_snapshot::routing::redirects::LocationTemplate;
use portcullis_snippets::places;
use portcullis_snippets::request_text::RequestText;

use super::readers::{CA_SECRET, CONFIG_MAP, SWITCH, TEXT, entries, location, token};
use super::row::AccessRole::Guard;
use super::row::OnInvalid::{Closes, Ignored};
use super::row::{AccessRole, Annotation, AnnotationValue, InvalidValue, ValueReader, annotations};
use super::snippets;
use super::stated::{Lifetimes, Stated};
use crate::routes::ServiceBackend;
use crate::routes::effects::{StatedExternalAuth, SubrequestServer};
use crate::routes::guards::GuardClass::ChecksRequest;

/// Reads a URL, and also the server that it names unless the host contains variables.
pub(super) const AUTH_URL: ValueReader<(LocationTemplate, SubrequestServer)> = ValueReader {
    expects: "an `http` or `https` URL, with the variables of `permanent-redirect`",
    read: |value| {
        let text = &value.with_own_names();
        let url = location(text, value.variables)?;

        let host = text
            .split_once("://")
            .map(|(_, rest)| rest)
            .ok_or(InvalidValue::Value)?;
        let authority = host.split(['/', '?', '#']).next().unwrap_or_default();
        // The path may begin with a variable.
        let authority = match authority.split_once('$') {
            Some((host, "request_uri" | "uri")) if !host.is_empty() => host,
            _ => authority,
        };
        if authority.contains('$') {
            return Ok((url, SubrequestServer::default()));
        }

        let endpoint = parse_endpoint(text, authority).ok_or(InvalidValue::Value)?;
        Ok((
            url,
            SubrequestServer {
                service: parse_service_name(&endpoint),
                endpoint: Some(endpoint),
            },
        ))
    },
};

fn parse_endpoint(url: &str, authority: &str) -> Option<Endpoint> {
    let authority: http::uri::Authority = authority.parse().ok()?;
    let default_port = if url.starts_with("https:") { 443 } else { 80 };
    let port = authority.port_u16().unwrap_or(default_port);
    let host = authority.host();
    let address = host
        .trim_start_matches('[')
        .trim_end_matches(']')
        .parse()
        .ok();
    Some(match address {
        Some(address) => Endpoint::Address(std::net::SocketAddr::new(address, port)),
        None => Endpoint::Name {
            host: host.to_ascii_lowercase().into(),
            port,
        },
    })
}

/// Parses the DNS name of a Service: `NAME.NAMESPACE.svc`, optionally followed by the cluster
/// domain.
fn parse_service_name(endpoint: &Endpoint) -> Option<ServiceBackend> {
    let Endpoint::Name { host, port } = endpoint else {
        return None;
    };
    let mut labels = host.split('.');
    let (Some(name), Some(namespace), Some("svc")) = (labels.next(), labels.next(), labels.next())
    else {
        return None;
    };
    Some(ServiceBackend {
        service: ObjectName::new(namespace, name),
        port: ServicePortRef::Number(*port),
    })
}

/// Returns the Service that an `auth-url` value names, if any.
pub fn service_of_url(url: &str) -> Option<ServiceBackend> {
    // Only the scheme and authority are parsed, because the rest can use variables that snippets
    // assign.
    let origin = url
        .trim()
        .splitn(4, ['/', '?'])
        .take(3)
        .collect::<Vec<_>>()
        .join("/");
    let owner = ObjectName::new("", "");
    let (_, server) = (AUTH_URL.read)(&mut AnnotationValue::new(&origin, &owner)).ok()?;
    server.service
}

/// The variables that are available to a value that is parsed later.
type SnippetVariables = Box<[Box<str>]>;

pub(super) const FIELD_MAP: ValueReader<(ObjectName, SnippetVariables)> = ValueReader {
    expects: CONFIG_MAP.expects,
    read: |value| Ok(((CONFIG_MAP.read)(value)?, value.variables.into())),
};

const SIGN_IN: ValueReader<(Box<str>, SnippetVariables)> = ValueReader {
    expects: "an `http` or `https` URL or a path, with variables such as `$host` or \
              `$escaped_request_uri`",
    read: |value| {
        let origin = if value.text.starts_with('/') {
            "$scheme://$http_host"
        } else {
            ""
        };
        let url = format!("{origin}{}", value.text);

        let is_url = [
            "http://",
            "https://",
            "$scheme://",
            "$pass_access_scheme://",
        ]
        .iter()
        .any(|start| url.starts_with(start));
        let is_plain = url.bytes().all(|byte| byte.is_ascii_graphic());
        RequestText::parse_with_own(&url, value.variables)?;
        if is_url && is_plain {
            Ok((url.into(), value.variables.into()))
        } else {
            Err(InvalidValue::Value)
        }
    },
};

const PARAMETER: ValueReader<Box<str>> = ValueReader {
    expects: "a query parameter name",
    read: |value| token(value.text).map(Into::into),
};

const METHOD: ValueReader<Method> = ValueReader {
    expects: "`GET`, `HEAD`, `POST`, `PUT`, `PATCH`, `DELETE` or `OPTIONS`",
    read: |value| match value.text.parse() {
        Ok(method @ (Method::GET | Method::HEAD | Method::POST | Method::PUT)) => Ok(method),
        Ok(method @ (Method::PATCH | Method::DELETE | Method::OPTIONS)) => Ok(method),
        _ => Err(InvalidValue::Value),
    },
};

const FIELDS: ValueReader<Box<[HeaderName]>> = ValueReader {
    expects: "header names, separated by commas, except `Host` and framing or connection headers",
    read: |value| entries(value.text)?.map(identity_field).collect(),
};

/// Parses the name of a header that identifies the client to the backend. Framing, routing and
/// connection headers are rejected, because they must not be set this way.
pub(crate) fn identity_field(name: &str) -> Result<HeaderName, InvalidValue> {
    let name: HeaderName = token(name)?.parse().map_err(|_| InvalidValue::Value)?;
    if is_control_field(&name) {
        Err(InvalidValue::Value)
    } else {
        Ok(name)
    }
}

const LIFETIMES: ValueReader<Lifetimes> = ValueReader {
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

/// Parses one group such as `200 202 5m`.
fn lifetimes(group: &str) -> Result<Vec<(StatusCode, Duration)>, InvalidValue> {
    let (statuses, time) = group.rsplit_once(' ').ok_or(InvalidValue::Value)?;
    let unit = time
        .find(|char: char| !char.is_ascii_digit())
        .unwrap_or(time.len());
    let (number, unit) = time.split_at(unit);
    let seconds = match unit {
        "" | "s" => 1,
        "m" => 60,
        "h" => 3600,
        "d" => 24 * 3600,
        _ => return Err(InvalidValue::Value),
    };
    let number: u32 = number.parse().map_err(|_| InvalidValue::Value)?;
    let lifetime = Duration::from_secs(u64::from(number) * seconds);

    let status = |status: &str| {
        status
            .parse()
            .map(|status| (status, lifetime))
            .map_err(|_| InvalidValue::Value)
    };
    statuses.split_whitespace().map(status).collect()
}

const AUTH_URL_OPTION: AccessRole = AccessRole::OptionOf(&["auth-url"]);

pub const ROWS: &[Annotation] = annotations! {
    /// URL of a service that authenticates each request. The service receives the request headers
    /// but not the body. A 2xx response allows the request, a 401 triggers `auth-signin`, and a 403
    /// is passed on to the client. Any other status, or no response, results in 500. See [external
    /// authentication](external-authentication.md).
    "auth-url": AUTH_URL => |stated, (url, server)| {
            stated.login.server = server;
            stated.login.url = Some(url);
        },
        Closes, "no external authentication", "http://oauth2-proxy.auth.svc.cluster.local:4180/oauth2/auth", Guard(ChecksRequest);
    /// Secret whose `ca.crt` verifies an `https` `auth-url`. Without it, a server outside the cluster
    /// and this machine needs a certificate from a public or system CA. In a folder of manifests,
    /// you can also name a CA file.
    "auth-ca-secret": CA_SECRET => |stated, secret| stated.login.ca_secret = Some(secret),
        Closes, "the public and system root certificates", "login-ca", AUTH_URL_OPTION;
    /// Redirects unauthenticated clients to this page (302) instead of responding with 401. The
    /// gateway adds the original request URL as the `rd` parameter, unless that parameter is
    /// already there.
    "auth-signin": SIGN_IN => |stated, (url, own)| (stated.login.sign_in, stated.login.variables) = (Some(url), own),
        Ignored, "a 401 response", "https://$host/oauth2/start?rd=$escaped_request_uri", AUTH_URL_OPTION;
    /// Query parameter that passes the original request URL to `auth-signin`.
    "auth-signin-redirect-param": PARAMETER => |stated, name| stated.login.sign_in_parameter = Some(name),
        Ignored, "`rd`", "redirect_to", AUTH_URL_OPTION;
    /// HTTP method for requests to `auth-url`.
    "auth-method": METHOD => |stated, method| stated.login.method = Some(method),
        Ignored, "`GET`", "HEAD", AUTH_URL_OPTION;
    /// Headers to copy from the `auth-url` response into the backend request. A client's own
    /// copies are [removed on all paths](rules/authentication.md#identity-headers) of the host,
    /// except for `Authorization` and `Cookie`. You can't list `Host`, or framing or connection headers.
    "auth-response-headers": FIELDS => |stated, fields| stated.login.response_fields = fields,
        Closes, "none", "X-Auth-Request-User, X-Auth-Request-Email", AUTH_URL_OPTION;
    /// ConfigMap with headers for requests to `auth-url`. Values can contain
    /// [variables](snippets.md#variables).
    "auth-proxy-set-headers":
        FIELD_MAP => |stated, (name, own)| (stated.login.request_fields, stated.login.variables) = (Some(name), own),
        Closes, "none", "auth-headers", AUTH_URL_OPTION;
    /// Value of `X-Auth-Request-Redirect`.
    "auth-request-redirect": TEXT => |stated, text| stated.login.request_redirect = Some(text),
        Ignored, "the path and query of the request", "https://$host$request_uri", AUTH_URL_OPTION;
    /// [Caches](external-authentication.md#cache) responses from `auth-url` under this key,
    /// separately for each host and route.
    "auth-cache-key": TEXT => |stated, key| stated.login.cache_key = Some(key),
        Ignored, "no cache", "$remote_user$http_authorization", AUTH_URL_OPTION;
    /// Cache duration by response status.
    "auth-cache-duration": LIFETIMES => |stated, lifetimes| stated.login.cache_lifetimes = Some(lifetimes),
        Ignored, "`200 202 401 5m`", "200 202 401 5m, 403 1m", AUTH_URL_OPTION;
    /// Passes cookies from `auth-url` on to the client, whatever the response status.
    "auth-always-set-cookie": SWITCH => |stated, on| stated.login.always_set_cookie = on,
        Ignored, "only with status 200, 201, 204, 206 or a redirect", "true", AUTH_URL_OPTION;
    /// Applies the `global-auth-url` setting to these routes.
    "enable-global-auth": SWITCH => |stated, on| stated.route.global_login = Some(on),
        Ignored, "`true`", "false";
};

/// Reads the `global-auth-*` settings, which configure external authentication for all routes. An
/// error contains the invalid setting and the expected value.
pub fn global_login(
    settings: &Settings,
) -> Result<Option<Box<StatedExternalAuth>>, (String, String)> {
    if settings.global_auth_url.is_none() {
        return Ok(None);
    }

    // Each setting is read by the row of the annotation with the same name.
    let always_set_cookie = settings
        .global_auth_always_set_cookie
        .then(|| "true".to_owned());
    let values = [
        ("auth-url", &settings.global_auth_url),
        ("auth-method", &settings.global_auth_method),
        ("auth-signin", &settings.global_auth_signin),
        (
            "auth-signin-redirect-param",
            &settings.global_auth_signin_redirect_param,
        ),
        (
            "auth-response-headers",
            &settings.global_auth_response_headers,
        ),
        (
            "auth-request-redirect",
            &settings.global_auth_request_redirect,
        ),
        ("auth-snippet", &settings.global_auth_snippet),
        ("auth-cache-key", &settings.global_auth_cache_key),
        ("auth-cache-duration", &settings.global_auth_cache_duration),
        ("auth-always-set-cookie", &always_set_cookie),
    ];

    // Settings belong to no object. With empty names, `with_own_names` replaces no variable.
    let owner = ObjectName::new("", "");
    let mut stated = Stated::default();
    let mut variables = snippets::assigned_variables(
        "auth-snippet",
        settings.global_auth_snippet.as_deref().unwrap_or(""),
    );
    variables.extend(settings.snippet_variables());

    for row in ROWS.iter().chain(snippets::ROWS) {
        let given = values
            .iter()
            .find(|(name, _)| *name == row.name)
            .and_then(|(_, value)| value.as_ref());
        // The row has no global setting, or that is not set.
        let Some(text) = given else { continue };

        let mut value = AnnotationValue {
            variables: &variables,
            ..AnnotationValue::new(text.trim(), &owner)
        };
        if let Err(invalid) = (row.apply)(&mut value, &mut stated) {
            let setting = format!("global-{}", row.name);
            return Err((setting, expected_value(row, &invalid, text, &variables)));
        }
    }
    Ok(stated.login.finish())
}

/// Validates the `global-auth-*` settings while they are loaded.
///
/// # Errors
/// The first invalid setting, and what it must be.
pub fn check_global_auth(settings: &Settings) -> Result<(), (String, String)> {
    global_login(settings).map(drop)
}

/// Describes what `row` expects, followed by any details about the invalid `text`.
fn expected_value(
    row: &Annotation,
    invalid: &InvalidValue,
    text: &str,
    variables: &[Box<str>],
) -> String {
    if let InvalidValue::Snippet(error) = invalid {
        return format!("{}; {error}", row.expects);
    }

    let unknown = places::unknown(text, variables);
    if unknown.listed.is_empty() {
        row.expects.to_owned()
    } else {
        format!("{}; {unknown}", row.expects)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_dns_names_of_services() {
        let service = |url: &str| {
            let authority = url.split('/').nth(2).unwrap();
            parse_service_name(&parse_endpoint(url, authority).unwrap())
                .map(|backend| (backend.service.to_string(), backend.port))
        };
        let port = ServicePortRef::Number;
        assert_eq!(
            service("http://proxy.auth.svc.cluster.local:4180/x"),
            Some(("auth/proxy".into(), port(4180)))
        );
        assert_eq!(
            service("https://proxy.auth.svc"),
            Some(("auth/proxy".into(), port(443)))
        );
        assert_eq!(service("http://auth.example.com/svc"), None);
        assert_eq!(service("http://[::1]:81/"), None);
    }

    #[test]
    fn the_namespace_can_be_part_of_the_host() {
        let owner = ObjectName::new("shop", "web");
        let read = |url| (AUTH_URL.read)(&mut AnnotationValue::new(url, &owner));
        let service = read("http://login.$namespace.svc/$arg_a")
            .unwrap()
            .1
            .service;
        assert_eq!(service.unwrap().service, ObjectName::new("shop", "login"));
        assert_eq!(
            read("http://login.$arg_a.svc/").err(),
            Some(InvalidValue::Unsupported)
        );
    }

    #[test]
    fn parses_cache_durations() {
        let read = |text: &str| {
            lifetimes(text).map(|all| {
                all.iter()
                    .map(|(s, t)| (s.as_u16(), t.as_secs()))
                    .collect::<Vec<_>>()
            })
        };
        assert_eq!(read("200 401 5m"), Ok(vec![(200, 300), (401, 300)]));
        assert_eq!(read("200 90"), Ok(vec![(200, 90)]));
        for text in ["5m", "200 5w", "200 m", "ok 5m", ""] {
            assert_eq!(read(text), Err(InvalidValue::Value), "{text}");
        }
    }
}
