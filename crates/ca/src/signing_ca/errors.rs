//! Errors that leave the CA without a signer, and problems that it has despite having one.

use portcullis_base::names::object::ObjectName;

use crate::choice::{KeyRejection, NoSigner};
use crate::roots::{RootError, RootOptions};
use crate::store::StoreError;

/// Why no signer could be loaded.
#[derive(Debug, thiserror::Error)]
pub enum SigningCaError {
    #[error(transparent)]
    Root(#[from] RootError),
    #[error(transparent)]
    NoSigner(NoSigner),
}

impl SigningCaError {
    pub(crate) fn without_signer(reason: NoSigner, options: &RootOptions) -> Self {
        match reason {
            NoSigner::NoRootYet => RootError::Missing(options.secret_name()).into(),
            reason => Self::NoSigner(reason),
        }
    }

    /// Returns whether a mesh exists but its signer is missing.
    pub fn lacks_signer(&self) -> bool {
        matches!(self, Self::NoSigner(reason) if reason.is_loss())
    }

    /// Returns whether no signer is valid at the current time, which suggests that the clock may be
    /// wrong.
    pub fn is_about_time(&self) -> bool {
        match self {
            Self::Root(error) => matches!(error, RootError::ClockImplausible),
            Self::NoSigner(reason) => reason.is_about_time(),
        }
    }

    /// Returns whether the store is unavailable or busy, or another process has yet to create the
    /// root.
    pub(super) fn is_transient(&self) -> bool {
        self.is_conflict()
            || matches!(
                self,
                Self::Root(RootError::Store(StoreError::Unavailable(_)) | RootError::Missing(_))
            )
    }

    pub(super) fn is_conflict(&self) -> bool {
        matches!(self, Self::Root(RootError::Store(error)) if error.is_conflict())
    }
}

impl From<StoreError> for SigningCaError {
    fn from(error: StoreError) -> Self {
        Self::Root(error.into())
    }
}

/// A problem that the operator must act on, even though the CA can sign.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SignerProblem {
    #[error(transparent)]
    Refused(KeyRejection),
    #[error("{0}. If it has no key that you need, delete it so that the CA writes it back")]
    OwnSecretRefused(KeyRejection),
    #[error(
        "no key of the signing root can be used, so a key of the root {0} stands in: restore the \
         CA, or see `portcullis ca show` for the next step"
    )]
    StandIn(String),
    #[error(
        "no key of the signing root can be used, and workloads may not trust the next root {0} \
         yet: restore that key, or start phase 2 with `portcullis ca rotate-key`"
    )]
    Waiting(String),
    #[error(
        "the Secret or files of the plugged-in CA were not found, so the CA signs with its \
         copy of the key: restore them, or point to them with --ca-dir"
    )]
    PluggedInMissing,
    #[error(
        "Secret {0} is missing the signing key, so the CA's copy is used: `portcullis ca init` or \
         a running CA writes it back"
    )]
    OwnSecretOutdated(ObjectName),
    #[error("cannot write Secret {0}, which Citadel and backups read: {1}")]
    OwnSecretNotStored(ObjectName, StoreError),
    #[error(
        "cannot keep a copy of the signing key in Secret {0}, so a restart may lose the key: {1}. \
         Grant get and patch for that Secret, or delete it if it is damaged"
    )]
    CopyNotStored(ObjectName, StoreError),
    #[error(
        "cannot remove the copy of the signing key from Secret {0}: {1}. Grant patch for that Secret"
    )]
    CopyNotRemoved(ObjectName, StoreError),
    #[error(
        "cannot store the list of roots, which requires list, create and patch for the ConfigMap \
         istio-security: {0}"
    )]
    ListNotStored(StoreError),
}

impl SignerProblem {
    /// Returns whether one of the CA's Secrets or files is unusable, regardless of the root list.
    pub fn is_fault(&self) -> bool {
        matches!(
            self,
            Self::Refused(KeyRejection::Fault(_)) | Self::OwnSecretRefused(KeyRejection::Fault(_))
        )
    }
}
