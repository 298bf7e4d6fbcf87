//! Why a signer must not be used.

use super::authority::IssueError;
use super::certificate::{ParsedCertificate, RootFingerprint};
use super::store::StoreError;

/// Why a signer would break the trust between running workloads.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Discontinuity {
    #[error(
        "there is no signing certificate for the published root {root}: restore the Secret or the \
         files of the CA. {}",
        how_to_start_over(root)
    )]
    NoSigner { root: PublishedRoot },
    #[error(
        "there is no signing certificate, and the published roots are unknown ({0}): restore the \
         Secret or the files of the CA. To start over, after which no running workload is trusted, \
         delete the damaged file"
    )]
    UnknownRoot(StoreError),
    #[error(
        "the signing certificate {signer} does not lead to the published root {root}, so running \
         workloads would reject its certificates: restore the previous CA, and give it the new \
         root first (in its root-cert.pem, or with `ca trust`). {}",
        how_to_start_over(root)
    )]
    Unrelated { signer: String, root: PublishedRoot },
    #[error(
        "a published list revokes the signing certificate {signer} or its chain ({error}): \
         replace it"
    )]
    Revoked { signer: String, error: IssueError },
    #[error(
        "the signing certificate {signer} cannot issue for the trust domain {trust_domain}: \
         {error}"
    )]
    Unfit {
        signer: String,
        trust_domain: String,
        error: IssueError,
    },
}

impl Discontinuity {
    /// Whether it is about the published state, not about the signer alone.
    pub fn lacks_signer(&self) -> bool {
        !matches!(self, Self::Unfit { .. })
    }
}

/// Names a root that workloads trust, in an error message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PublishedRoot {
    subject: String,
    fingerprint: RootFingerprint,
}

impl From<&ParsedCertificate> for PublishedRoot {
    fn from(root: &ParsedCertificate) -> Self {
        Self {
            subject: root.subject_text.clone(),
            fingerprint: root.fingerprint(),
        }
    }
}

impl std::fmt::Display for PublishedRoot {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.subject)
    }
}

fn how_to_start_over(root: &PublishedRoot) -> String {
    format!(
        "To start over, after which no running workload is trusted, run `portcullis ca init \
         --replace-root {}` or set that fingerprint as ca.replaceRoot in the chart",
        root.fingerprint
    )
}
