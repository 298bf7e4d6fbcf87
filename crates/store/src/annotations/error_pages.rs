//! Default backend and custom error pages.

use http::StatusCode;
use portcullis_base::names::object::{ObjectName, is_subdomain};

use super::readers::{SWITCH, list_of};
use super::row::{Annotation, Invalid, OnInvalid::Ignored, Reader, annotations};

const SERVICE: Reader<ObjectName> = Reader {
    expects: "the name of a Service",
    read: |value| {
        let name = || ObjectName::new(value.owner.namespace.clone(), value.text);
        is_subdomain(value.text).then(name).ok_or(Invalid::Value)
    },
};

const STATUSES: Reader<Box<[StatusCode]>> = Reader {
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
    /// Service that receives the requests while the Service of the path has no endpoints. It must
    /// be in the namespace of the Ingress; its first port is used. It also provides the pages for
    /// `custom-http-errors`.
    "default-backend": SERVICE => |stated, service| stated.route.backend.fallback = Some(service),
        Ignored, "requests get 503, and errors go to the setting `default-backend-service`", "sorry";
    /// Replaces responses with these status codes by a response of `default-backend`. The default
    /// backend receives a request for `/` without a body and with the headers `X-Code` (the
    /// status), `X-Format` (`Accept` of the client), `X-Original-URI`, `X-Namespace`,
    /// `X-Ingress-Name`, `X-Service-Name`, `X-Service-Port` and `X-Request-ID`. Its response is
    /// sent unchanged, so it must set the status itself. If it does not respond, the client gets
    /// the original status with a text from the gateway. This also applies to errors of the gateway
    /// itself if the default backend is the backend of the route, and whenever it is [protected
    /// from the client](rules/http.md#error-pages-of-an-application). Responses to gRPC clients
    /// are not replaced.
    "custom-http-errors": STATUSES => |stated, statuses| stated.route.errors.statuses = Some(statuses),
        Ignored, "the setting `custom-http-errors`", "404,502,503";
    /// Replaces only errors of the gateway, such as 502 and 503, but no responses of backends.
    "disable-proxy-intercept-errors": SWITCH => |stated, on| stated.route.errors.keeps_backend = Some(on),
        Ignored, "the setting `disable-proxy-intercept-errors`", "true";
};
