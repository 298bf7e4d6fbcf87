//! Redirects to HTTPS, to other URLs, and between hosts with and without `www.`.

use http::StatusCode;
use portcullis_snapshot::routing::redirects::LocationTemplate;

use super::readers::{self, SWITCH};
use super::row::OnInvalid::{Closes, Ignored};
use super::row::{Annotation, InvalidValue, ValueReader, annotations};

const LOCATION: ValueReader<LocationTemplate> = ValueReader {
    expects: "an `http` or `https` URL or a path",
    read: |value| readers::location(&value.with_own_names(), value.variables),
};

const PATH: ValueReader<LocationTemplate> = ValueReader {
    expects: "a path without variables",
    read: |value| readers::path(value.text),
};

/// The status codes for which clients follow `LocationTemplate` (RFC 9110, section 15.4).
const STATUS: ValueReader<StatusCode> = ValueReader {
    expects: "301, 302, 303, 307 or 308",
    read: |value| match value.text {
        "301" | "302" | "303" | "307" | "308" => {
            value.text.parse().map_err(|_| InvalidValue::Value)
        }
        _ => Err(InvalidValue::Value),
    },
};

pub const ROWS: &[Annotation] = annotations! {
    /// Redirects plain HTTP to HTTPS if any Ingress for the host has a `tls` section.
    "ssl-redirect": SWITCH => |stated, on| stated.route.https.redirect = Some(on),
        Ignored, "the `ssl-redirect` setting", "false";
    /// Redirects plain HTTP to HTTPS even if no Ingress for the host has a `tls` section, such as
    /// when a load balancer terminates TLS. Takes precedence over `ssl-redirect`.
    "force-ssl-redirect": SWITCH => |stated, on| stated.route.https.force_redirect = Some(on),
        Ignored, "the `force-ssl-redirect` setting", "true";
    /// Makes HTTPS redirects point to `https://HOST/` instead of `https://HOST`. Longer paths
    /// always keep their trailing slash.
    "preserve-trailing-slash": SWITCH => |stated, on| stated.route.policy.preserve_trailing_slash = Some(on),
        Ignored, "`false`", "true";
    /// Includes the port from the `https-port` setting in redirects to HTTPS, unless it's 443.
    "use-port-in-redirects": SWITCH => |stated, on| stated.route.policy.port_in_redirects = Some(on),
        Ignored, "the `use-port-in-redirects` setting", "true";
    /// Redirects all requests to this URL. A redirect to another site happens before the HTTPS
    /// redirect. A redirect to a path, or one that uses `$scheme`, happens after it. You can use
    /// any [variable](snippets.md#variables) in the path and query, but only a few, listed on that
    /// page, in the scheme and host.
    "permanent-redirect": LOCATION => |stated, location| stated.redirects.permanent = Some(location),
        Closes, "none", "https://new.example.com$request_uri";
    /// Status code for `permanent-redirect`.
    "permanent-redirect-code": STATUS => |stated, status| stated.redirects.permanent_status = Some(status),
        Ignored, "301", "308";
    /// Like `permanent-redirect`, but temporary. If you set both, this one takes precedence.
    "temporal-redirect": LOCATION => |stated, location| stated.redirects.temporary = Some(location),
        Closes, "none", "https://elsewhere.example.com";
    /// Status code for `temporal-redirect`.
    "temporal-redirect-code": STATUS => |stated, status| stated.redirects.temporary_status = Some(status),
        Ignored, "302", "307";
    /// Sends the paths in `permanent-redirect`, `temporal-redirect` and `proxy-redirect-to` as they
    /// are, without adding a scheme and host.
    "relative-redirects": SWITCH => |stated, on| {
            stated.redirects.relative = on;
            stated.route.policy.completes_location = on.then_some(false);
        },
        Ignored, "`false`", "true";
    /// Redirects requests for `/` to this path (302) if the Ingress serves `/`.
    "app-root": PATH => |stated, path| stated.redirects.app_root = Some(path),
        Ignored, "none", "/shop";
    /// Redirects `www.HOST` to `HOST` for each host in the Ingress, or `HOST` to `www.HOST` if
    /// that's the name the Ingress serves. The `http-redirect-code` setting determines the status.
    /// Paths that have their own Ingress rule aren't redirected. The redirected name uses the
    /// host's certificate if it covers that name. If the gateway issues the host's certificate, it
    /// issues one for the redirected name too.
    "from-to-www-redirect": SWITCH => |stated, on| stated.redirects.from_to_www = on,
        Ignored, "`false`", "true";
};
