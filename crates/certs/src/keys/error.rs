//! Errors and warnings of key pairs. They never contain input bytes, so they can be logged and
//! displayed.

use std::fmt;

use super::{MAX_CERTIFICATES, MAX_NAMES, MAX_PEM_BYTES};
use portcullis_base::diagnostics::Reason;
use portcullis_base::pem::PemProblem;

/// Why a key pair was rejected. Line numbers start at 1.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyPairError {
    #[error("{0} is longer than {limit} KiB", limit = MAX_PEM_BYTES / 1024)]
    TooLarge(KeyPairPart),
    #[error("{part}, line {line}: {problem}")]
    PemInvalid {
        part: KeyPairPart,
        line: usize,
        problem: PemProblem,
    },
    #[error(
        "no PEM block of type CERTIFICATE found: store the issued certificate, not its signing \
         request"
    )]
    CertificateMissing,
    #[error("more than {MAX_CERTIFICATES} certificates")]
    TooManyCertificates,
    #[error("the certificate in line {line} cannot be decoded")]
    CertificateInvalid { line: usize },
    #[error("the certificate has more than {MAX_NAMES} subject alternative names")]
    TooManyNames,
    #[error("no PEM block with a private key found")]
    KeyMissing,
    #[error("the certificate and the private key are swapped: exchange them")]
    Swapped,
    #[error("the private key in line {line} cannot be decoded")]
    KeyInvalid { line: usize },
    #[error("the private key in line {line} is encrypted: store it without a passphrase")]
    KeyEncrypted { line: usize },
    #[error(
        "the private key in line {line} is {what}: use a PEM key for RSA, ECDSA (P-256, P-384, \
         P-521), Ed25519 or ML-DSA"
    )]
    KeyUnsupported { line: usize, what: &'static str },
    #[error(
        "PKCS #12 is not supported: convert the file to PEM with `openssl pkcs12 -nodes -in FILE \
         -out NAME.pem`; add `-legacy` if OpenSSL 3 reports an unsupported algorithm"
    )]
    Pkcs12(KeyPairPart),
    #[error(
        "the signing key supports no scheme of RSA, ECDSA (P-256, P-384, P-521), Ed25519 or ML-DSA"
    )]
    SignerUnsupported,
    #[error("the RSA key has {bits} bits: at least 2048 are required")]
    WeakKey { bits: usize },
    #[error("the RSA key has {bits} bits: at most 4096 are supported")]
    KeyTooLarge { bits: usize },
    #[error(
        "the private key does not match any of the certificates: store the key that was made for \
         the certificate"
    )]
    KeyMismatch,
}

impl KeyPairError {
    /// Returns the error's line number, if it has one, in the input that [`Self::part`] names.
    pub fn line(&self) -> Option<usize> {
        match self {
            Self::PemInvalid { line, .. }
            | Self::CertificateInvalid { line }
            | Self::KeyInvalid { line }
            | Self::KeyEncrypted { line }
            | Self::KeyUnsupported { line, .. } => Some(*line),
            _ => None,
        }
    }

    /// Returns the CamelCase reason for diagnostics.
    pub fn reason(&self) -> Reason {
        match self {
            Self::TooLarge(_) => Reason::TooLarge,
            Self::PemInvalid { .. } => Reason::PemInvalid,
            Self::CertificateMissing => Reason::CertificateMissing,
            Self::TooManyCertificates => Reason::TooManyCertificates,
            Self::CertificateInvalid { .. } => Reason::CertificateInvalid,
            Self::TooManyNames => Reason::TooManyNames,
            Self::KeyMissing | Self::Swapped => Reason::KeyMissing,
            Self::KeyInvalid { .. } => Reason::KeyInvalid,
            Self::KeyEncrypted { .. } => Reason::KeyEncrypted,
            Self::KeyUnsupported { .. } | Self::Pkcs12(_) | Self::SignerUnsupported => {
                Reason::KeyUnsupported
            }
            Self::WeakKey { .. } => Reason::WeakKey,
            Self::KeyTooLarge { .. } => Reason::KeyTooLarge,
            Self::KeyMismatch => Reason::KeyMismatch,
        }
    }

    /// Returns the input that contains the error.
    pub fn part(&self) -> KeyPairPart {
        match self {
            Self::TooLarge(part) | Self::Pkcs12(part) | Self::PemInvalid { part, .. } => *part,
            Self::CertificateMissing
            | Self::TooManyCertificates
            | Self::CertificateInvalid { .. }
            | Self::TooManyNames => KeyPairPart::Certificate,
            Self::KeyMissing
            | Self::Swapped
            | Self::KeyInvalid { .. }
            | Self::KeyEncrypted { .. }
            | Self::KeyUnsupported { .. }
            | Self::SignerUnsupported
            | Self::WeakKey { .. }
            | Self::KeyTooLarge { .. }
            | Self::KeyMismatch => KeyPairPart::Key,
        }
    }
}

/// One of the two inputs of a key pair.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyPairPart {
    Certificate,
    Key,
}

impl KeyPairPart {
    pub(super) fn invalid_pem(self, line: usize, problem: PemProblem) -> KeyPairError {
        KeyPairError::PemInvalid {
            part: self,
            line,
            problem,
        }
    }
}

impl fmt::Display for KeyPairPart {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Certificate => "the certificate",
            Self::Key => "the private key",
        })
    }
}

/// Problems that do not prevent the use of a key pair. Line numbers start at 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyPairWarning {
    #[error("line {line}: a private key among the certificates is ignored")]
    KeyAmongCertificates { line: usize },
    #[error("line {line}: only the first private key is used")]
    SecondKey { line: usize },
    #[error("line {line}: there is text before BEGIN in this line, so the PEM block is ignored")]
    BeginWithin { part: KeyPairPart, line: usize },
    #[error("line {line}: this certificate is not part of the chain and is ignored")]
    UnrelatedCertificate { line: usize },
    #[error(
        "{count} names of the certificate are not host names or one-label wildcards and are \
         ignored"
    )]
    NamesIgnored { count: usize },
}

impl KeyPairWarning {
    /// Returns the warning's line number, if it has one, in the input that [`Self::part`] names.
    pub fn line(&self) -> Option<usize> {
        match self {
            Self::KeyAmongCertificates { line }
            | Self::SecondKey { line }
            | Self::BeginWithin { line, .. }
            | Self::UnrelatedCertificate { line } => Some(*line),
            Self::NamesIgnored { .. } => None,
        }
    }

    /// Returns the CamelCase reason for diagnostics.
    pub fn reason(&self) -> Reason {
        match self {
            Self::KeyAmongCertificates { .. } => Reason::KeyAmongCertificates,
            Self::SecondKey { .. } => Reason::SecondKey,
            Self::BeginWithin { .. } => Reason::BeginWithin,
            Self::UnrelatedCertificate { .. } => Reason::UnrelatedCertificate,
            Self::NamesIgnored { .. } => Reason::NamesIgnored,
        }
    }

    /// Returns the input that the warning is about.
    pub fn part(&self) -> KeyPairPart {
        match self {
            Self::SecondKey { .. } => KeyPairPart::Key,
            Self::BeginWithin { part, .. } => *part,
            Self::KeyAmongCertificates { .. }
            | Self::UnrelatedCertificate { .. }
            | Self::NamesIgnored { .. } => KeyPairPart::Certificate,
        }
    }
}

/// Why the default certificate could not be generated.
#[derive(Debug, thiserror::Error)]
#[error("cannot generate a self-signed certificate: {0}")]
pub enum GenerateError {
    Issue(#[from] rcgen::Error),
    Parse(#[from] KeyPairError),
}
