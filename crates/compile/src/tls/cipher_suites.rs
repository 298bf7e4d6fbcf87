//! Cipher suites of TLS 1.2 that fit no certificate of a host.

use portcullis_base::diagnostics::{Diagnostic, ObjectRef, Reason, Severity};
use portcullis_base::names::HostPattern;
use portcullis_certs::keys::Algorithm;
use portcullis_certs::map::Binding;
use portcullis_store::objects::Kind;
use portcullis_tls::policy::TlsPolicy;

/// Whether the policy depends on the key type of the certificate.
pub(crate) fn is_narrow(policy: &TlsPolicy) -> bool {
    policy.lacks_suite_for(Algorithm::Rsa) || policy.lacks_suite_for(Algorithm::EcdsaP256)
}

/// Warns if no cipher suite of TLS 1.2 fits any certificate of the host.
///
/// `served` are all certificates of `host`. The generated one has both key types.
pub(crate) fn diagnose<'a>(
    policy: &TlsPolicy,
    host: &HostPattern,
    served: impl Iterator<Item = &'a Binding>,
) -> Option<Diagnostic> {
    let mut first = None;
    for certificate in served.map(|binding| &binding.certificate) {
        if !policy.lacks_suite_for(certificate.pair.algorithm) {
            return None;
        }
        first.get_or_insert(certificate);
    }

    let certificate = first?;
    if !is_narrow(policy) {
        return None;
    }
    let key = if certificate.pair.algorithm == Algorithm::Rsa {
        "RSA"
    } else {
        "ECDSA"
    };
    let hosts = if *host == HostPattern::Any {
        "the hosts that use it".to_owned()
    } else {
        host.to_string()
    };
    let message = format!(
        "no suite in ssl-ciphers fits the key of this certificate, so clients with TLS 1.2 cannot \
         connect to {hosts}: add ECDHE-{key}-AES128-GCM-SHA256"
    );
    let object = ObjectRef::new(Kind::Secret, certificate.secret.as_ref()?);
    Some(Diagnostic::new(
        Severity::Warning,
        object,
        "",
        Reason::NoCipherSuite,
        message,
    ))
}
