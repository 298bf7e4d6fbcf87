//! Redirects to HTTPS, to other URLs, and between hosts with and without `www.`.

use http::StatusCode;
use portcullis_snapshot::routing::redirects::Location;

use super::readers::{self, SWITCH};
use super::row::OnInvalid::Ignored;
use super::row::{Annotation, Invalid, Reader, annotations};

const LOCATION: Reader<Location> = Reader {
    expects: "an `http` or `https` URL or a path",
    read: |value| readers::location(&value.with_own_names(), value.variables),
};

const PATH: Reader<Location> = Reader {
    expects: "a path without variables",
    read: |value| readers::path(value.text),
};

/// Statuses for which clients follow `Location` (RFC 9110, section 15.4).
const STATUS: Reader<StatusCode> = Reader {
    expects: "301, 302, 303, 307 or 308",
    read: |value| match value.text {
        "301" | "302" | "303" | "307" | "308" => value.text.parse().map_err(|_| Invalid::Value),
        _ => Err(Invalid::Value),
    },
};

pub const ROWS: &[Annotation] = annotations! {
    /// Redirects plain HTTP to HTTPS if an Ingress of the host has a `tls` section.
    "ssl-redirect": SWITCH => |stated, on| stated.route.https.redirect = Some(on),
        Ignored, "the setting `ssl-redirect`", "false";
    /// Redirects plain HTTP to HTTPS even if no Ingress of the host has a `tls` section, for
    /// example if a load balancer terminates TLS. Takes precedence over `ssl-redirect`.
    "force-ssl-redirect": SWITCH => |stated, on| stated.route.https.force_redirect = Some(on),
        Ignored, "the setting `force-ssl-redirect`", "true";
    /// Redirects to HTTPS lead to `https://HOST/` instead of `https://HOST`. Trailing slashes of
    /// longer paths are always preserved.
    "preserve-trailing-slash": SWITCH => |stated, on| stated.route.policy.preserve_trailing_slash = Some(on),
        Ignored, "`false`", "true";
    /// Redirects to HTTPS contain the port in the setting `https-port`, unless it is 443.
    "use-port-in-redirects": SWITCH => |stated, on| stated.route.policy.port_in_redirects = Some(on),
        Ignored, "the setting `use-port-in-redirects`", "true";
    /// Redirects all requests to this URL. Redirects to other sites are sent before the redirect to
    /// HTTPS, those to a path or with `$scheme` after it. Path and query can contain all
    /// [variables](snippets.md#variables), scheme and host only those that are named there.
    "permanent-redirect": LOCATION => |stated, location| stated.redirects.permanent = Some(location),
        Ignored, "none", "https://new.example.com$request_uri";
    /// Status code for `permanent-redirect`.
    "permanent-redirect-code": STATUS => |stated, status| stated.redirects.permanent_status = Some(status),
        Ignored, "301", "308";
    /// Same as `permanent-redirect`, but temporary. Takes precedence over it.
    "temporal-redirect": LOCATION => |stated, location| stated.redirects.temporary = Some(location),
        Ignored, "none", "https://elsewhere.example.com";
    /// Status code for `temporal-redirect`.
    "temporal-redirect-code": STATUS => |stated, status| stated.redirects.temporary_status = Some(status),
        Ignored, "302", "307";
    /// Sends the path of `permanent-redirect`, `temporal-redirect` and `proxy-redirect-to` without
    /// adding scheme and host.
    "relative-redirects": SWITCH => |stated, on| {
            stated.redirects.relative = on;
            stated.route.policy.completes_location = on.then_some(false);
        },
        Ignored, "`false`", "true";
    /// Redirects requests for `/` to this path (302) if the Ingress serves `/`.
    "app-root": PATH => |stated, path| stated.redirects.app_root = Some(path),
        Ignored, "none", "/shop";
    /// Redirects `www.HOST` to `HOST` for each host of the Ingress, or `HOST` to `www.HOST` if the
    /// Ingress serves the latter. The status comes from the setting `http-redirect-code`. Paths for
    /// which an Ingress has a rule are not redirected. The other name uses the certificate of the
    /// host if that covers it. If the gateway issues the certificate of the host, it also issues
    /// one for the other name.
    "from-to-www-redirect": SWITCH => |stated, on| stated.redirects.from_to_www = on,
        Ignored, "`false`", "true";
};
