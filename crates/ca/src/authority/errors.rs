//! Why an authority cannot be built, or refuses a request.

use std::time::Duration;

use portcullis_base::names::object::ObjectName;
use portcullis_tls::path::{ChainError, ChainRefusal};
use rustls_pki_types::CertificateDer;
use time::OffsetDateTime;

use crate::certificate::{CertificateError, ParsedCertificate};
use crate::key::KeyError;
use crate::profile::ProfileError;

/// Why certificates and a key do not form a working authority.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CaMaterialError {
    #[error("{0}: {1}")]
    Certificate(&'static str, CertificateError),
    #[error("{0}: {1}")]
    Key(&'static str, KeyError),
    #[error("signing certificate: the private key does not match")]
    KeyMismatch,
    #[error("signing certificate: not a CA certificate (basicConstraints CA:TRUE is missing)")]
    NotCa,
    #[error("signing certificate: keyUsage does not allow keyCertSign")]
    NoCertSign,
    #[error(
        "signing certificate: extendedKeyUsage must be absent or allow both serverAuth and \
         clientAuth, otherwise workload certificates do not verify"
    )]
    NoMutualTls,
    #[error("signing certificate: expired at {0}")]
    Expired(OffsetDateTime),
    #[error("signing certificate: not valid before {0}")]
    NotYetValid(OffsetDateTime),
    #[error(
        "signing certificate: the subject is not valid DER, so issued certificates would not \
         verify"
    )]
    SubjectNotCanonical,
    #[error("root certificates: no certificate found")]
    NoRoot,
    #[error("certificate chain: {subject} expired at {at}")]
    ChainExpired { subject: String, at: OffsetDateTime },
    #[error(
        "certificate chain: issued certificates would not verify against the root certificates: \
         {0}"
    )]
    NoPathToRoot(String),
    #[error("revocation list: {0}")]
    RevocationList(String),
}

/// Why a certificate was not issued.
///
/// [`IssueError::label`] is the value of the `error` label in metrics.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum IssueError {
    #[error(transparent)]
    Csr(#[from] crate::csr::CsrError),
    #[error("requested TTL {requested:?} is greater than the max allowed TTL {max:?}")]
    Ttl { requested: Duration, max: Duration },
    #[error("signing certificate expired at {0}")]
    SignerExpired(OffsetDateTime),
    #[error("signing certificate is not valid before {0}: check the clock")]
    SignerNotYetValid(OffsetDateTime),
    #[error("the key of the next root issues nothing before phase 2: see `portcullis ca show`")]
    Waiting,
    #[error("peers would reject the certificate: {0}")]
    Rejected(ChainRefusal),
    #[error("the name constraints of the CA do not permit all of these names: {0}")]
    Forbidden(String),
    #[error("certificate could not be generated: {0}")]
    Generation(#[from] ProfileError),
}

impl IssueError {
    pub fn label(&self) -> &'static str {
        match self {
            Self::Csr(_) => "CSR_ERROR",
            Self::Ttl { .. } => "TTL_ERROR",
            Self::SignerExpired(_)
            | Self::SignerNotYetValid(_)
            | Self::Waiting
            | Self::Rejected(_)
            | Self::Forbidden(_)
            | Self::Generation(_) => "CERT_GEN_ERROR",
        }
    }

    pub fn is_about_names(&self) -> bool {
        matches!(self, Self::Forbidden(_))
    }

    /// Returns whether the caller can fix the request.
    pub fn is_client_error(&self) -> bool {
        matches!(self, Self::Csr(_) | Self::Ttl { .. })
    }
}

/// Why a client certificate was rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ClientCertificateError {
    #[error(transparent)]
    Certificate(#[from] CertificateError),
    #[error(transparent)]
    Chain(#[from] ChainRefusal),
    #[error(
        "its root belongs to another CA or to a replaced key, so it cannot renew itself: use a \
         token, or a certificate of the signing root"
    )]
    NotRenewable,
    #[error("the ServiceAccount {0} does not exist, so its certificate cannot renew itself")]
    NoAccount(ObjectName),
    #[error("the ServiceAccount {0} is not known, and not all accounts could be read")]
    AccountsUnavailable(ObjectName),
}

/// Converts a failed verification into an error. The error describes the leaf by its names, because
/// a new leaf has no subject and a different serial number each time.
pub(super) fn rejection(refusal: ChainRefusal, leaf: &CertificateDer<'static>) -> IssueError {
    let names = ParsedCertificate::from_der(leaf.clone())
        .map(|parsed| [parsed.uris, parsed.dns_names].concat().join(", "))
        .unwrap_or_default();
    match refusal.error {
        ChainError::Names | ChainError::ExcludedName => IssueError::Forbidden(names),
        error if refusal == ChainRefusal::about(error, leaf) => {
            IssueError::Rejected(ChainRefusal {
                error,
                certificate: format!("for {names}"),
            })
        }
        _ => IssueError::Rejected(refusal),
    }
}
