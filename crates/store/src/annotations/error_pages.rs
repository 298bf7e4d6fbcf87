//! Default backend and custom error pages.

use http::{HeaderValue, StatusCode};
use portcullis_base::names::canonical_host;
use portcullis_base::names::object::{ObjectName, is_subdomain, site_key};

use super::readers::{SWITCH, list_of};
use super::row::{Annotation, InvalidValue, OnInvalid::Ignored, ValueReader, annotations};

const SERVICE: ValueReader<ObjectName> = ValueReader {
    expects: "the name of a Service",
    read: |value| {
        let name = || ObjectName::new(value.owner.namespace.clone(), value.text);
        let is_standby_of_site = value.owner.site().is_some() && site_key(value.text).is_some();
        (is_subdomain(value.text) || is_standby_of_site)
            .then(name)
            .ok_or(InvalidValue::Value)
    },
};

const HOST: ValueReader<HeaderValue> = ValueReader {
    expects: "a host name, optionally with a port",
    read: |value| {
        canonical_host(value.text).map_err(|_| InvalidValue::Value)?;
        value.text.parse().map_err(|_| InvalidValue::Value)
    },
};

const STATUSES: ValueReader<Box<[StatusCode]>> = ValueReader {
    expects: "status codes from 300 to 599, separated by commas",
    read: |value| {
        let status = |text: &str| text.parse().ok().filter(|status| is_replaceable(*status));
        Ok(list_of(value.text, status)?.into())
    },
};

fn is_replaceable(status: StatusCode) -> bool {
    matches!(status.as_u16(), 300..=599)
}

pub const ROWS: &[Annotation] = annotations! {
    /// Service that receives requests while the path's own Service has no ready or
    /// [healthy](rules/backends.md#standby) endpoint. It must be in the Ingress's namespace, and the
    /// gateway uses its first port. It also serves the pages for `custom-http-errors`.
    "default-backend": SERVICE => |stated, service| stated.route.backend.fallback = Some(service),
        Ignored, "requests get 503, and errors go to the `default-backend-service` setting", "sorry";
    /// Replaces the Host header sent to a [standby](rules/backends.md#standby).
    "default-backend-vhost": HOST => |stated, host| stated.route.policy.standby_host = Some(Some(host)),
        Ignored, "the Host header for the route's own backend", "standby.example.com";
    /// Replaces responses that have these status codes with a response from `default-backend`. The
    /// default backend receives a request for `/` with no body and these headers: `X-Code` (the
    /// status), `X-Format` (the client's `Accept`), `X-Original-URI`, `X-Namespace`,
    /// `X-Ingress-Name`, `X-Service-Name`, `X-Service-Port` and `X-Request-ID`. Its response is
    /// sent unchanged, so it must set the status itself. If it doesn't respond, the client gets the
    /// original status with the gateway's own message. The same happens for the gateway's own
    /// errors if the default backend is also the route's backend, and whenever the default backend
    /// is [protected from the client](rules/http.md#error-pages-of-an-application). Responses to
    /// gRPC clients aren't replaced.
    "custom-http-errors": STATUSES => |stated, statuses| stated.route.errors.statuses = Some(statuses),
        Ignored, "the `custom-http-errors` setting", "404,502,503";
    /// Replaces only the gateway's own errors, such as 502 and 503, and not backend responses.
    "disable-proxy-intercept-errors": SWITCH => |stated, on| stated.route.errors.keeps_backend = Some(on),
        Ignored, "the `disable-proxy-intercept-errors` setting", "true";
};
