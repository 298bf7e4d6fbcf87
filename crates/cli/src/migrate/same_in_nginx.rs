//! Problems that ingress-nginx has too, with the same result. The report has no row for them.

use std::collections::HashSet;

use portcullis_base::diagnostics::{Diagnostic, Reason, Repair, Severity};
use portcullis_store::objects::Ingress;

use super::served::{annotation, short_field};

const REASONS: &[Reason] = &[
    Reason::AliasConflict,
    Reason::BackendIsGateway,
    Reason::CanaryConflict,
    Reason::CanaryWithoutMain,
    Reason::CertificateExpired,
    Reason::CertificateExpiring,
    Reason::CertificateMissing,
    Reason::CertificateNotYetValid,
    Reason::ClientAuthConflict,
    Reason::ClientAuthUsageMissing,
    Reason::ClientCaExpired,
    Reason::DuplicatePath,
    Reason::EmptyRule,
    Reason::EncodedTwice,
    Reason::ForbiddenByOperator,
    Reason::GuardOutranked,
    Reason::HostConflict,
    Reason::HostMismatch,
    Reason::IncompleteAnnotation,
    Reason::IngressClassNotFound,
    Reason::IntermediateMissing,
    Reason::KeyEncrypted,
    Reason::KeyMismatch,
    Reason::KeyMissing,
    Reason::KeyPairMissing,
    Reason::LiteralPath,
    Reason::MissingGroup,
    Reason::NoEndpoints,
    Reason::ParentNotServed,
    Reason::PassthroughDisabled,
    Reason::PathConflict,
    Reason::PathsArePatterns,
    Reason::ResourceBackend,
    Reason::RewriteDropsPath,
    Reason::SecretNotFound,
    Reason::ServiceNotFound,
    Reason::ServicePortNotFound,
    Reason::SplitRule,
    Reason::SubrequestToApplication,
    Reason::TlsHostWithoutRule,
    Reason::TlsIgnored,
    Reason::UnknownField,
    Reason::UnverifiedClients,
];

/// Annotations for which ingress-nginx uses the default if the value is not an integer, such as
/// `60s`.
const INTEGERS: [&str; 5] = [
    "proxy-connect-timeout",
    "proxy-next-upstream-timeout",
    "proxy-next-upstream-tries",
    "proxy-read-timeout",
    "proxy-send-timeout",
];

/// Returns whether ingress-nginx behaves the same. `ingress` is the diagnostic's object, if that is
/// an Ingress.
pub(super) fn is_same_in_nginx(diagnostic: &Diagnostic, ingress: Option<&Ingress>) -> bool {
    let name = short_field(&diagnostic.field);
    let value = || {
        ingress
            .and_then(|ingress| annotation(ingress, name))
            .map(str::trim)
    };

    match diagnostic.reason {
        _ if diagnostic.severity == Severity::Info => true,
        // As errors, these make a path or a host fail closed, unlike in ingress-nginx.
        Reason::ClientCaMissing | Reason::MissingField => diagnostic.severity == Severity::Warning,
        // ingress-nginx serves the routes without the guard that was meant.
        Reason::EmptyAnnotation
        | Reason::ForeignAnnotation
        | Reason::MisplacedAnnotation
        | Reason::UnknownAnnotation => !diagnostic.effect.closes(),
        Reason::ConfigMapNotFound => name == "auth-proxy-set-headers",
        // ingress-nginx ignores a value that it cannot parse, but may accept one that the gateway
        // rejects.
        Reason::InvalidAnnotation if INTEGERS.contains(&name) => {
            value().is_some_and(|text| text.parse::<i64>().is_err())
        }
        Reason::InvalidAnnotation if name == "proxy-body-size" => {
            value().is_some_and(|text| !is_size(text))
        }
        // nginx no longer has these modules.
        Reason::UnsupportedAnnotation => {
            ["enable-opentracing", "http2-push-preload"].contains(&name)
        }
        reason => REASONS.contains(&reason),
    }
}

/// Returns the diagnostics, for both guest and owner, about a path that an older Ingress has with
/// the same spelling. ingress-nginx does not serve the repeated path either.
pub(super) fn repeated_path_diagnostics(diagnostics: &[Diagnostic]) -> HashSet<&Diagnostic> {
    let with_reason = |reason| {
        diagnostics
            .iter()
            .filter(move |found| found.reason == reason)
    };
    let repeated: HashSet<_> = with_reason(Reason::PathConflict)
        .filter_map(|found| Some((found.object.as_ref()?, found.field.strip_suffix(".path")?)))
        .collect();
    let is_repeated = |found: &&Diagnostic| match (&found.repair, &found.object) {
        (Repair::CorrectOther(guest, field), _) => repeated.contains(&(guest, &**field)),
        (_, Some(guest)) => repeated.contains(&(guest, found.field.as_str())),
        (_, None) => false,
    };
    with_reason(Reason::HostNotOwned)
        .chain(with_reason(Reason::HostContested))
        .filter(is_repeated)
        .collect()
}

/// Returns whether ingress-nginx accepts `text` as a size, such as `8m`.
pub(super) fn is_size(text: &str) -> bool {
    let number = text
        .strip_suffix(|unit| "bkmgBKMG".contains(unit))
        .unwrap_or(text);
    !number.is_empty() && number.bytes().all(|byte| byte.is_ascii_digit())
}
