//! Problems that ingress-nginx has too, with the same result. The report has no row for them.

use portcullis_base::diagnostics::{Diagnostic, Severity};
use portcullis_store::objects::Ingress;

use super::served::{annotation, short};

const REASONS: &[&str] = &[
    "AliasConflict",
    "BackendIsGateway",
    "CanaryConflict",
    "CanaryWithoutMain",
    "CertificateExpired",
    "CertificateExpiring",
    "CertificateMissing",
    "CertificateNotYetValid",
    "ClientAuthConflict",
    "ClientAuthUsageMissing",
    "ClientCaExpired",
    "DuplicatePath",
    "EmptyAnnotation",
    "EmptyRule",
    "EncodedTwice",
    "ForbiddenByOperator",
    "ForeignAnnotation",
    "GuardOutranked",
    "HostConflict",
    "HostMismatch",
    "IncompleteAnnotation",
    "IngressClassNotFound",
    "IntermediateMissing",
    "KeyEncrypted",
    "KeyMismatch",
    "KeyMissing",
    "KeyPairMissing",
    "LiteralPath",
    "MisplacedAnnotation",
    "MissingGroup",
    "NoEndpoints",
    "ParentNotServed",
    "PassthroughDisabled",
    "PathConflict",
    "PathsArePatterns",
    "ResourceBackend",
    "RevocationListExpired",
    "RewriteDropsPath",
    "SecretNotFound",
    "ServiceNotFound",
    "ServicePortNotFound",
    "SplitRule",
    "SubrequestToApplication",
    "TlsHostWithoutRule",
    "TlsIgnored",
    "UnknownAnnotation",
    "UnknownField",
    "UnverifiedClients",
];

/// Annotations whose default applies in ingress-nginx if the value is not an integer, such as `60s`.
const INTEGERS: [&str; 5] = [
    "proxy-connect-timeout",
    "proxy-next-upstream-timeout",
    "proxy-next-upstream-tries",
    "proxy-read-timeout",
    "proxy-send-timeout",
];

/// `ingress` is the object of the diagnostic, if it is one.
pub(super) fn is_alike(diagnostic: &Diagnostic, ingress: Option<&Ingress>) -> bool {
    let name = short(&diagnostic.field);
    let value = || ingress.and_then(|ingress| annotation(ingress, name)).map(str::trim);
    match diagnostic.reason {
        _ if diagnostic.severity == Severity::Info => true,
        // As errors, they close a path or a host.
        "ClientCaMissing" | "MissingField" => diagnostic.severity == Severity::Warning,
        "ConfigMapNotFound" => name == "auth-proxy-set-headers",
        "InvalidAnnotation" if INTEGERS.contains(&name) => {
            value().is_some_and(|it| it.parse::<i64>().is_err())
        }
        "InvalidAnnotation" if name == "proxy-body-size" => value().is_some_and(|it| !is_size(it)),
        // nginx no longer has these modules.
        "UnsupportedAnnotation" => ["enable-opentracing", "http2-push-preload"].contains(&name),
        reason => REASONS.contains(&reason),
    }
}

fn is_size(text: &str) -> bool {
    let number = text.strip_suffix(|unit| "bkmgBKMG".contains(unit)).unwrap_or(text);
    !number.is_empty() && number.bytes().all(|byte| byte.is_ascii_digit())
}
