//! Client certificates (`auth-tls-*`). The oldest Ingress of a host with a CA applies to the whole
//! host.

use std::sync::Arc;

use portcullis_base::regex::{BoundedRegex, RegexError};
use portcullis_snapshot::routing::redirects::Location;
use portcullis_snapshot::tls::client_auth::{SUBJECT_PATTERN, VerifyClient};

use super::readers::{CA_SECRET, COUNT, SWITCH, location};
use super::row::Access::Guard;
use super::row::OnInvalid::Ignored;
use super::row::{Annotation, Invalid, Reader, annotations};

const VERIFY: Reader<VerifyClient> = Reader {
    expects: "`on`, `off`, `optional` or `optional_no_ca`",
    read: |value| match value.text {
        "on" => Ok(VerifyClient::On),
        "off" => Ok(VerifyClient::Off),
        "optional" => Ok(VerifyClient::Optional),
        "optional_no_ca" => Ok(VerifyClient::OptionalNoCa),
        _ => Err(Invalid::Value),
    },
};

/// `compile` reports invalid patterns and closes the host.
const SUBJECT: Reader<Result<Arc<BoundedRegex>, RegexError>> = Reader {
    expects: "a regular expression",
    read: |value| Ok(BoundedRegex::new(value.text, SUBJECT_PATTERN).map(Arc::new)),
};

const ERROR_PAGE: Reader<Location> = Reader {
    expects: "an `http` or `https` URL or a path, with the variables of `permanent-redirect`",
    read: |value| location(value.text, &[]),
};

pub const ROWS: &[Annotation] = annotations! {
    /// Requires a client certificate for the hosts of the Ingress, issued by a CA in `ca.crt` of
    /// this Secret. If the Secret also has [revocation lists](client-certificates.md#revocation),
    /// every issuer needs a current one. Requests without a valid certificate get 400. Backends
    /// receive the result in `ssl-client-verify`, `ssl-client-subject-dn` and
    /// `ssl-client-issuer-dn`. It applies to all routes of the host, including those of other
    /// Ingresses; if several Ingresses set it, the oldest one applies. If the Secret is missing or
    /// has no usable CA, every request to the host gets 403. Plain HTTP is redirected to HTTPS, or
    /// gets 403 if `ssl-redirect` is `false`. See [client-certificates.md](client-certificates.md),
    /// and [shared-hosts.md](shared-hosts.md) for a host of another namespace. In a folder of
    /// manifests, the name can also be that of a CA file, such as `clients.crt`.
    "auth-tls-secret": CA_SECRET => |stated, secret| stated.host.client_certificates.secret = Some(secret),
        Ignored, "no client certificate is requested", "shop/client-ca", Guard;
    /// `on` requires a valid certificate. `optional` also allows clients without a certificate.
    /// `optional_no_ca` also allows certificates of unknown CAs, which only prove that the client
    /// has the private key. `off` requests no certificate.
    "auth-tls-verify-client": VERIFY => |stated, verify| stated.host.client_certificates.verify = Some(verify),
        Ignored, "`on` if `auth-tls-secret` is set", "optional", Guard;
    /// Maximum number of intermediate certificates in the chain of a client, up to 10. Those in
    /// `ca.crt` do not count.
    "auth-tls-verify-depth": COUNT => |stated, depth| stated.host.client_certificates.depth = Some(depth),
        Ignored, "`1`", "2";
    /// Allows only clients whose subject matches; others get 403. The pattern can match any part of
    /// the subject, such as `CN=web,O=Shop,C=DE`, and is case-sensitive: `CN=web` also matches
    /// `CN=website` and `O=CN=web`, but `^CN=web(,|$)` does not. Lookaround and backreferences are
    /// not supported. If the pattern is invalid, every request to the host gets 403.
    "auth-tls-match-cn": SUBJECT => |stated, subject| stated.host.client_certificates.subject = Some(subject),
        Ignored, "all subjects are allowed", "^CN=(web|app)(,|$)", Guard;
    /// Sends the client certificate to backends in `ssl-client-cert`, as percent-encoded PEM.
    "auth-tls-pass-certificate-to-upstream":
        SWITCH => |stated, on| stated.host.client_certificates.pass_certificate = on,
        Ignored, "`false`", "true";
    /// Redirects clients without a valid certificate to this page (302) instead of responding
    /// with 400. Requests for the page itself still get 400.
    "auth-tls-error-page": ERROR_PAGE => |stated, page| stated.host.client_certificates.error_page = Some(page),
        Ignored, "the response 400", "https://www.example.com/no-certificate";
};
