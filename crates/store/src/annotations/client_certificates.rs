//! Client certificates (`auth-tls-*`). `compile::tls::client_auth` decides which routes they cover.

use std::sync::Arc;

use portcullis_base::regex::{BoundedRegex, RegexError};
use portcullis_snapshot::routing::redirects::Location;
use portcullis_snapshot::tls::client_auth::{SUBJECT_PATTERN, StandardFields, VerifyClient};
use portcullis_tls::client_auth::{AllowedName, AllowedNames};

use super::readers::{CA_SECRET, COUNT, SWITCH, list_of, location};
use super::row::Access::Guard;
use super::row::OnInvalid::{Ignored, Narrows};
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

/// `compile` reports invalid names, as it does for the subject.
const NAMES: Reader<Result<Arc<AllowedNames>, Box<str>>> = Reader {
    expects: "a list of `DNS:`, `URI:` and `email:` names",
    read: |value| {
        Ok(match list_of(value.text, AllowedName::parse) {
            Ok(names) => Ok(Arc::new(names.into_iter().collect())),
            Err(Invalid::Entry(entry)) => Err(entry),
            Err(_) => Err(value.text.into()),
        })
    },
};

/// Whether the annotations cover only the paths of their object.
const SCOPE: Reader<bool> = Reader {
    expects: "`host` or `paths`",
    read: |value| match value.text {
        "host" => Ok(false),
        "paths" => Ok(true),
        _ => Err(Invalid::Value),
    },
};

const STANDARD_FIELDS: Reader<StandardFields> = Reader {
    expects: "`off`, `certificate` or `chain`",
    read: |value| match value.text {
        "off" => Ok(StandardFields::None),
        "certificate" => Ok(StandardFields::Certificate),
        "chain" => Ok(StandardFields::CertificateAndChain),
        _ => Err(Invalid::Value),
    },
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
    /// Ingresses, unless `auth-tls-scope` limits it. If the Secret is missing or has no usable CA,
    /// every request that it covers gets 403. Plain HTTP is redirected to HTTPS, or
    /// gets 403 if `ssl-redirect` is `false`. See [client-certificates.md](client-certificates.md),
    /// and [shared-hosts.md](shared-hosts.md) for a host of another namespace. In a folder of
    /// manifests, the name can also be that of a CA file, such as `clients.crt`.
    "auth-tls-secret": CA_SECRET => |stated, secret| stated.host.client_certificates.secret = Some(secret),
        Ignored, "no client certificate is requested", "shop/client-ca", Guard;
    /// With `paths`, the other `auth-tls-*` annotations apply only to the paths of this object, and
    /// replace the host's rule there. Use it to require a certificate for `/admin` alone, or with
    /// `auth-tls-verify-client: "off"` to exempt `/health`. Without `auth-tls-secret`, the CA is the
    /// host's. See [the rules](rules/client-certificates.md#which-annotations-apply).
    "auth-tls-scope": SCOPE => |stated, is_for_paths| stated.host.client_certificates.is_for_own_paths = is_for_paths,
        Ignored, "`host`", "paths";
    /// `on` requires a valid certificate. `optional` also allows clients without a certificate.
    /// `optional_no_ca` also allows certificates of unknown CAs, which only prove that the client
    /// has the private key. `off` requests no certificate.
    "auth-tls-verify-client": VERIFY => |stated, verify| stated.host.client_certificates.verify = Some(verify),
        Narrows {
            apply: |stated| stated.host.client_certificates.has_invalid_verify = true,
            consequence: "It counts as `on` wherever a CA applies",
        }, "`on` if `auth-tls-secret` is set", "optional", Guard;
    /// Maximum number of intermediate certificates in the chain of a client, up to 10. Those in
    /// `ca.crt` do not count.
    "auth-tls-verify-depth": COUNT => |stated, depth| stated.host.client_certificates.depth = Some(depth),
        Ignored, "`1`", "2";
    /// Allows only clients whose subject matches; others get 403. The pattern can match any part of
    /// the subject, such as `CN=web,O=Shop,C=DE`, and is case-sensitive: `CN=web` also matches
    /// `CN=website` and `O=CN=web`, but `^CN=web(,|$)` does not. Lookaround and backreferences are
    /// not supported. If the pattern is invalid, every request that it covers gets 403.
    "auth-tls-match-cn": SUBJECT => |stated, subject| stated.host.client_certificates.subject = Some(subject),
        Ignored, "all subjects are allowed", "^CN=(web|app)(,|$)", Guard;
    /// Allows only clients whose valid certificate has one of these subject alternative names;
    /// others get 403. Whole names are compared. The wildcards are `DNS:*.example.com` for one
    /// label, `URI:spiffe://example.com/ns/shop/*` for the rest of a path, and
    /// `email:*@example.com`. If an entry is invalid, every request that it covers gets 403.
    "auth-tls-match-san": NAMES => |stated, names| stated.host.client_certificates.names = Some(names),
        Ignored, "all names are allowed", "DNS:web.example.com, email:*@example.com", Guard;
    /// Sends a valid client certificate to backends in the standard `Client-Cert` header (RFC
    /// 9440). `chain` adds `Client-Cert-Chain`, with the CA certificates that verified it.
    "auth-tls-client-cert-headers":
        STANDARD_FIELDS => |stated, fields| stated.host.client_certificates.standard_fields = fields,
        Ignored, "`off`", "certificate";
    /// Sends the client certificate to backends in `ssl-client-cert`, as percent-encoded PEM.
    "auth-tls-pass-certificate-to-upstream":
        SWITCH => |stated, on| stated.host.client_certificates.pass_certificate = on,
        Ignored, "`false`", "true";
    /// Redirects clients without a valid certificate to this page (302) instead of responding
    /// with 400. Requests for the page itself still get 400.
    "auth-tls-error-page": ERROR_PAGE => |stated, page| stated.host.client_certificates.error_page = Some(page),
        Ignored, "the response 400", "https://www.example.com/no-certificate";
};
