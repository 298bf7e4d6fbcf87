//! Workload certificate of the gateway itself, issued by the integrated CA.
//!
//! Renewed after half of its lifetime and when the signing certificate or the trusted roots change. After an error,
//! the current certificate stays in use and the next call retries.

use std::sync::Arc;
use std::time::Duration;

use portcullis_tls::mesh::TrustBundle;
use portcullis_tls::own_identity::{MaterialError, OwnIdentity};
use portcullis_tls::spiffe::SpiffeId;
use time::OffsetDateTime;

use super::authority::{Authority, IssueError};
use super::csr::PublicKey;
use super::identity::WorkloadNames;
use super::key::{KeyError, PrivateKey};

#[derive(Debug, thiserror::Error)]
pub enum OwnCertificateError {
    #[error(transparent)]
    Key(#[from] KeyError),
    #[error(transparent)]
    Issue(#[from] IssueError),
    #[error(transparent)]
    Material(#[from] MaterialError),
}

pub struct OwnCertificate {
    id: SpiffeId,
    lifetime: Duration,
    identity: OwnIdentity,
    current: Option<Current>,
}

struct Current {
    authority: Arc<Authority>,
    renew_at: OffsetDateTime,
}

impl OwnCertificate {
    pub fn new(id: SpiffeId, lifetime: Duration, identity: OwnIdentity) -> Self {
        Self { id, lifetime, identity, current: None }
    }

    /// Issues a certificate if there is none, renewal is due, or `authority` has changed. Returns whether it did.
    pub fn refresh(
        &mut self,
        authority: &Arc<Authority>,
        now: OffsetDateTime,
    ) -> Result<bool, OwnCertificateError> {
        let is_current =
            |current: &Current| Arc::ptr_eq(&current.authority, authority) && now < current.renew_at;
        if self.current.as_ref().is_some_and(is_current) {
            return Ok(false);
        }
        let key = PrivateKey::generate(authority.key_algorithm())?;
        let names = WorkloadNames::of(self.id.clone());
        let issued = authority.issue(&PublicKey::from_own_key(&key), &names, self.lifetime, now)?;
        let renew_at = now + (issued.not_after - now) / 2;
        let chain = authority.chain_der(issued.leaf);
        let key = key.to_der().ok_or(KeyError::Malformed)?;
        let bundle = TrustBundle {
            roots: authority.roots().to_pem().into(),
            revocations: authority.revocations_pem().into(),
            trust_domains: vec![self.id.trust_domain().to_owned()],
        };
        self.identity.set(chain, key, bundle, now.unix_timestamp())?;
        self.current = Some(Current { authority: Arc::clone(authority), renew_at });
        Ok(true)
    }
}

#[cfg(test)]
mod tests;
