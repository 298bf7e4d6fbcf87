use std::fmt;

use crate::gate::Flaw;
use crate::keys::{KeyPairError, KeyPairPart};

/// An invalid certificate, private key or setting, or a renewal that clients may reject.
///
/// The message says what is wrong and where. It never contains key material, so it can be logged.
#[derive(Clone, thiserror::Error)]
#[error(transparent)]
pub struct Error(pub(super) ErrorCause);

#[derive(Clone, Debug, thiserror::Error)]
pub(super) enum ErrorCause {
    #[error(transparent)]
    KeyPair(KeyPairError),
    #[error("{0:?} is not a network such as 10.0.0.0/8, 10.1.2.3/32 or fd00::/8")]
    Cidr(String),
    #[error("the new certificate {}", .0.predicate())]
    Flaw(Flaw),
    #[error("the new certificate does not cover {0}")]
    NameMissing(String),
}

/// The kind of an [`Error`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum ErrorKind {
    /// The chain is missing, malformed or too large.
    InvalidCertificate,
    /// The private key is missing, malformed, encrypted or unsupported.
    InvalidKey,
    /// The key belongs to none of the certificates.
    KeyMismatch,
    /// A value of [`OcspSettings`](crate::OcspSettings) is invalid.
    InvalidSetting,
    /// The leaf or an intermediate has expired.
    Expired,
    /// The leaf or an intermediate is not valid yet.
    NotYetValid,
    /// The OCSP responder reports the certificate as revoked.
    Revoked,
    /// A name of the predecessor is not covered, or only by the common name.
    NameMissing,
    /// The extended key usage lacks `serverAuth`, or it is a precertificate.
    NotForServers,
    /// The chain lacks the issuer of its leaf.
    IntermediateMissing,
    /// The certificate is from a staging CA, or is a temporary cert-manager certificate.
    TestIssuer,
    /// The chain leads to another root that is not public, or the certificate is self-signed after
    /// an issued one.
    RootChanged,
    /// The key type differs from the predecessor's.
    KeyTypeChanged,
}

impl Error {
    /// Returns the kind, which unlike the message is the same in later releases.
    pub fn kind(&self) -> ErrorKind {
        match &self.0 {
            ErrorCause::KeyPair(KeyPairError::KeyMismatch) => ErrorKind::KeyMismatch,
            ErrorCause::KeyPair(error) if error.part() == KeyPairPart::Key => ErrorKind::InvalidKey,
            ErrorCause::KeyPair(_)
            | ErrorCause::Flaw(Flaw::InvalidChain | Flaw::MerkleTree | Flaw::Rejected) => {
                ErrorKind::InvalidCertificate
            }
            ErrorCause::Cidr(_) => ErrorKind::InvalidSetting,
            ErrorCause::NameMissing(_) => ErrorKind::NameMissing,
            ErrorCause::Flaw(Flaw::Expired | Flaw::Outdated) => ErrorKind::Expired,
            ErrorCause::Flaw(Flaw::NotYetValid) => ErrorKind::NotYetValid,
            ErrorCause::Flaw(Flaw::Revoked) => ErrorKind::Revoked,
            ErrorCause::Flaw(Flaw::NotForServers | Flaw::NotForClients | Flaw::Precertificate) => {
                ErrorKind::NotForServers
            }
            ErrorCause::Flaw(Flaw::Staging | Flaw::Temporary) => ErrorKind::TestIssuer,
            ErrorCause::Flaw(
                Flaw::IntermediateMissing | Flaw::UnknownPublicRoot | Flaw::UnknownIssuer,
            ) => ErrorKind::IntermediateMissing,
            ErrorCause::Flaw(
                Flaw::OtherRoot
                | Flaw::RejectedRoot
                | Flaw::SelfSigned
                | Flaw::OutsideOwnCa
                | Flaw::PublicTrustLost,
            ) => ErrorKind::RootChanged,
            ErrorCause::Flaw(Flaw::OnlyCommonName) => ErrorKind::NameMissing,
            ErrorCause::Flaw(Flaw::KeyTypeLost) => ErrorKind::KeyTypeChanged,
        }
    }
}

/// Shows the message, because `unwrap` and a `main` that returns an error print this form.
impl fmt::Debug for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Error")
            .field(&format_args!("{self}"))
            .finish()
    }
}
