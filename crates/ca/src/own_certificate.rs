//! Workload certificate of the gateway itself, issued by the integrated CA.
//!
//! Renewed after half of its lifetime and when the signing certificate or the trusted roots change. After an error,
//! the current certificate stays in use and the next call retries.

use std::sync::Arc;
use std::time::Duration;

use portcullis_base::names::object::ObjectName;
use portcullis_base::pem;
use portcullis_tls::mesh::TrustBundle;
use portcullis_tls::own_identity::{MaterialError, OwnIdentity};
use portcullis_tls::spiffe::SpiffeId;
use time::OffsetDateTime;

use super::accounts;
use super::authority::{Authority, IssueError};
use super::certificate::Certificate;
use super::csr::PublicKey;
use super::key::{KeyError, PrivateKey};
use super::profile::{SubjectName, Usage};
use super::published::Published;
use super::store::CaStore;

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

    /// For a CA without a signer: presents the certificate in the Secret of its account, if there is no other one. `None`
    /// if nothing changes.
    pub async fn borrow<S: CaStore>(
        &self,
        store: &S,
        storage_namespace: &str,
        now: OffsetDateTime,
    ) -> Option<()> {
        self.identity.certificate().is_none().then_some(())?;
        let name = accounts::secret_name(&ObjectName::new(self.id.namespace(), self.id.service_account()));
        let secret = store.secret(&name).await.ok()??;
        let chain = pem::certificates(secret.bytes(accounts::CERT_CHAIN)).ok()?;
        let key = PrivateKey::from_pem(secret.bytes(accounts::KEY)).ok()?.to_der()?;
        let leaf = Certificate::from_der(chain.first()?.clone()).ok()?;
        (leaf.uris == [self.id.to_string()]).then_some(())?;
        let bundle = Published::read(store, storage_namespace).await.ok()?.bundle(self.id.trust_domain());
        self.identity.set(chain, key, bundle, now.unix_timestamp()).ok()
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
        let names = [SubjectName::Uri(self.id.to_string())];
        let public_key = PublicKey::from_own_key(&key);
        let issued = authority.issue_own(&public_key, &names, Usage::ServerAndClient, self.lifetime, now)?;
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
