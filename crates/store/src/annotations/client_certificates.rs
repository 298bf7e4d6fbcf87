//! Client certificates (`auth-tls-*`). `compile::tls::client_auth` decides which routes they cover.

use std::sync::Arc;

use portcullis_base::regex::RegexError;
use portcullis_snapshot::routing::redirects::LocationTemplate;
use portcullis_snapshot::tls::client_auth::{StandardFields, VerifyClient};
use portcullis_tls::client_auth::{AllowedName, AllowedNames, SubjectPattern};

use super::readers::{CA_SECRET, COUNT, SWITCH, list_of, location};
use super::row::AccessRole::Guard;
use super::row::OnInvalid::{Ignored, Narrows};
use super::row::{Annotation, InvalidValue, ValueReader, annotations};
use crate::routes::guards::GuardClass::ChecksRequest;

const VERIFY: ValueReader<VerifyClient> = ValueReader {
    expects: "`on`, `off`, `optional` or `optional_no_ca`",
    read: |value| match value.text {
        "on" => Ok(VerifyClient::On),
        "off" => Ok(VerifyClient::Off),
        "optional" => Ok(VerifyClient::Optional),
        "optional_no_ca" => Ok(VerifyClient::OptionalNoCa),
        _ => Err(InvalidValue::Value),
    },
};

/// An invalid pattern is passed on to `compile`, which reports it and makes the host fail closed.
const SUBJECT: ValueReader<Result<Arc<SubjectPattern>, RegexError>> = ValueReader {
    expects: "a regular expression",
    read: |value| {
        let pattern = if value.is_own {
            SubjectPattern::of_attributes(value.text)
        } else {
            SubjectPattern::anywhere(value.text)
        };
        Ok(pattern.map(Arc::new))
    },
};

/// Invalid names are passed on to `compile`, which reports them as it does for the subject.
const NAMES: ValueReader<Result<Arc<AllowedNames>, Box<str>>> = ValueReader {
    expects: "a list of `DNS:`, `URI:` and `email:` names",
    read: |value| {
        Ok(match list_of(value.text, AllowedName::parse) {
            Ok(names) => Ok(Arc::new(names.into_iter().collect())),
            Err(InvalidValue::Entry(entry)) => Err(entry),
            Err(_) => Err(value.text.into()),
        })
    },
};

/// Reads whether the annotations cover only their object's paths, rather than the whole host.
const SCOPE: ValueReader<bool> = ValueReader {
    expects: "`host` or `paths`",
    read: |value| match value.text {
        "host" => Ok(false),
        "paths" => Ok(true),
        _ => Err(InvalidValue::Value),
    },
};

const STANDARD_FIELDS: ValueReader<StandardFields> = ValueReader {
    expects: "`off`, `certificate` or `chain`",
    read: |value| match value.text {
        "off" => Ok(StandardFields::None),
        "certificate" => Ok(StandardFields::Certificate),
        "chain" => Ok(StandardFields::CertificateAndChain),
        _ => Err(InvalidValue::Value),
    },
};

const ERROR_PAGE: ValueReader<LocationTemplate> = ValueReader {
    expects: "an `http` or `https` URL or a path, with the variables of `permanent-redirect`",
    read: |value| location(value.text, &[]),
};

pub const ROWS: &[Annotation] = annotations! {
    /// Requires a client certificate for the Ingress's hosts, issued by a CA in this Secret's
    /// `ca.crt`. If the Secret also has [revocation lists](client-certificates.md#revocation),
    /// every issuer needs a current one. Requests without a valid certificate get 400. Backends
    /// receive the result in `ssl-client-verify`, `ssl-client-subject-dn` and
    /// `ssl-client-issuer-dn`. The requirement covers every route on the host, including routes
    /// from other Ingresses, unless you narrow it with `auth-tls-scope`. If the Secret is missing
    /// or has no usable CA, every covered request gets 403. Plain HTTP is redirected to HTTPS, or
    /// gets 403 if `ssl-redirect` is `false`. In a folder of manifests, you can also name a CA
    /// file, such as `clients.crt`. See [client certificates](client-certificates.md), and [shared
    /// hosts](shared-hosts.md) if another namespace owns the host.
    "auth-tls-secret": CA_SECRET => |stated, secret| stated.host.client_certificates.secret = Some(secret),
        Ignored, "no client certificate is requested", "shop/client-ca", Guard(ChecksRequest);
    /// With `paths`, the other `auth-tls-*` annotations apply only to this object's paths, where
    /// they replace the host's rule. Use it to require a certificate for `/admin` alone, or with
    /// `auth-tls-verify-client: "off"` to exempt `/health`. If you don't set `auth-tls-secret`, the
    /// host's CA is used. See [the rules](rules/client-certificates.md#which-annotations-apply).
    "auth-tls-scope": SCOPE => |stated, is_for_paths| {
            stated.host.client_certificates.is_for_own_paths = is_for_paths;
            stated.host.client_certificates.is_for_host = !is_for_paths;
        },
        Ignored, "`host`; on another namespace's host, all paths of the object's namespace", "paths";
    /// `on` requires a valid certificate. `optional` also allows clients without one.
    /// `optional_no_ca` also allows certificates from unknown CAs, which prove only that the client
    /// has the private key. `off` doesn't request a certificate.
    "auth-tls-verify-client": VERIFY => |stated, verify| stated.host.client_certificates.verify = Some(verify),
        Narrows {
            apply: |stated| stated.host.client_certificates.has_invalid_verify = true,
            consequence: "It counts as `on` wherever a CA applies",
        }, "`on` if `auth-tls-secret` is set", "optional", Guard(ChecksRequest);
    /// Maximum number of intermediate certificates in a client's chain, up to 10. Intermediates in
    /// `ca.crt` don't count.
    "auth-tls-verify-depth": COUNT => |stated, depth| stated.host.client_certificates.depth = Some(depth),
        Ignored, "`1`", "2";
    /// Allows only clients whose subject matches this pattern. All others get 403. The pattern is
    /// case-sensitive, and must match whole attributes of a subject such as `CN=web,O=Shop,C=DE`, so
    /// `CN=web` doesn't match `CN=website`. With the ingress-nginx prefix, it can match anywhere:
    /// write `^CN=web(,|$)` there.
    /// Lookaround and backreferences aren't supported. If the pattern is invalid, every request it
    /// covers gets 403.
    "auth-tls-match-cn": SUBJECT => |stated, subject| stated.host.client_certificates.subject = Some(subject),
        Ignored, "all subjects are allowed", "CN=(web|app)", Guard(ChecksRequest);
    /// Allows only clients with a valid certificate that has one of these subject alternative
    /// names. All others get 403. Names must match in full. You can use three kinds of wildcard:
    /// `DNS:*.example.com` for one label, `URI:spiffe://example.com/ns/shop/*` for the rest of a
    /// path, and `email:*@example.com`. If an entry is invalid, every request that this annotation
    /// covers gets 403.
    "auth-tls-match-san": NAMES => |stated, names| stated.host.client_certificates.names = Some(names),
        Ignored, "all names are allowed", "DNS:web.example.com, email:*@example.com", Guard(ChecksRequest);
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
        Ignored, "a 400 response", "https://www.example.com/no-certificate";
};
