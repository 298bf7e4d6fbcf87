//! The gateway's own workload certificate, issued by the integrated CA.
//!
//! It is renewed after half of its lifetime, and when the signing certificate or the trusted roots
//! change. After an error, the current certificate stays in use and the next call retries.

use std::sync::Arc;
use std::time::Duration;

use portcullis_base::names::object::ObjectName;
use portcullis_base::pem;
use portcullis_tls::own_identity::{MaterialError, OwnIdentity};
use portcullis_tls::services::{ChainAndKey, ServiceTlsError};
use portcullis_tls::spiffe::SpiffeId;
use time::OffsetDateTime;

use super::accounts;
use super::authority::{Authority, BACKDATE, IssueError};
use super::certificate::ParsedCertificate;
use super::csr::CertifiableKey;
use super::key::{CaPrivateKey, KeyError};
use super::profile::{LeafUsage, SubjectName};
use super::published::{PublishedTrust, trust_bundle};
use super::store::CaStore;

/// Why this process could not get or install a certificate of its own.
#[derive(Debug, thiserror::Error)]
pub enum OwnCertificateError {
    #[error(transparent)]
    Key(#[from] KeyError),
    #[error(transparent)]
    Issue(#[from] IssueError),
    #[error(transparent)]
    Material(#[from] MaterialError),
    #[error(transparent)]
    Tls(#[from] ServiceTlsError),
}

/// Keeps the gateway's mesh identity supplied with a valid certificate.
pub struct OwnCertificate {
    id: SpiffeId,
    lifetime: Duration,
    identity: OwnIdentity,
    issuance: Option<IssuanceRecord>,
}

/// The authority that issued a certificate that this process presents, and when to renew it.
pub(crate) struct IssuanceRecord {
    authority: Arc<Authority>,
    /// Detects a certificate that is not yet valid because the clock was ahead when it was issued.
    not_before: OffsetDateTime,
    pub renew_at: OffsetDateTime,
}

impl IssuanceRecord {
    pub fn is_current(&self, authority: &Arc<Authority>, now: OffsetDateTime) -> bool {
        Arc::ptr_eq(&self.authority, authority) && (self.not_before..self.renew_at).contains(&now)
    }
}

/// Generates a key and issues a certificate for this process.
pub(crate) fn generate(
    authority: &Arc<Authority>,
    names: &[SubjectName],
    usage: LeafUsage,
    lifetime: Duration,
    now: OffsetDateTime,
) -> Result<(ChainAndKey, IssuanceRecord), OwnCertificateError> {
    let key = CaPrivateKey::generate(authority.key_algorithm())?;
    let issued = authority.issue_own(
        &CertifiableKey::from_own_key(&key),
        names,
        usage,
        lifetime,
        now,
    )?;
    let issuance = IssuanceRecord {
        authority: Arc::clone(authority),
        not_before: now - BACKDATE,
        renew_at: now + (issued.not_after - now) / 2,
    };

    let chain = authority.chain_der(issued.leaf);
    let key = key.to_der().ok_or(KeyError::Malformed)?;
    Ok(((chain, key), issuance))
}

impl OwnCertificate {
    pub fn new(id: SpiffeId, lifetime: Duration, identity: OwnIdentity) -> Self {
        Self {
            id,
            lifetime,
            identity,
            issuance: None,
        }
    }

    /// Presents the certificate from the gateway account's Secret, while the CA has no signer and
    /// the gateway has no other certificate. Returns `None` if nothing changes.
    pub async fn load_from_secret<S: CaStore>(
        &self,
        store: &S,
        storage_namespace: &str,
        now: OffsetDateTime,
    ) -> Option<()> {
        if self.identity.certificate().is_some() {
            return None;
        }

        let name = accounts::secret_name(&ObjectName::new(
            self.id.namespace(),
            self.id.service_account(),
        ));
        let secret = store.secret(&name).await.ok()??;
        let chain = pem::certificates(secret.bytes(accounts::CERT_CHAIN)).ok()?;
        let key = CaPrivateKey::from_pem(secret.bytes(accounts::KEY))
            .ok()?
            .to_der()?;

        let leaf = ParsedCertificate::from_der(chain.first()?.clone()).ok()?;

        // The Secret may hold a certificate for another account or trust domain.
        if leaf.uris != [self.id.to_string()] {
            return None;
        }

        let bundle = PublishedTrust::read(store, storage_namespace)
            .await
            .ok()?
            .bundle(self.id.trust_domain());
        self.identity.set(chain, key, bundle, now.into()).ok()
    }

    /// Issues a certificate if there is none, renewal is due, or `authority` has changed. Returns
    /// whether it did.
    pub fn refresh(
        &mut self,
        authority: &Arc<Authority>,
        now: OffsetDateTime,
    ) -> Result<bool, OwnCertificateError> {
        let issuance = self.issuance.as_ref();
        let is_current = issuance.is_some_and(|issuance| issuance.is_current(authority, now));
        if is_current || authority.is_waiting() {
            return Ok(false);
        }

        let names = [SubjectName::Uri(self.id.to_string())];
        let ((chain, key), issuance) = generate(
            authority,
            &names,
            LeafUsage::ServerAndClient,
            self.lifetime,
            now,
        )?;

        let bundle = trust_bundle(
            authority.roots(),
            authority.revocations(),
            self.id.trust_domain(),
        );
        self.identity.set(chain, key, bundle, now.into())?;
        self.issuance = Some(issuance);
        Ok(true)
    }
}

#[cfg(test)]
mod tests;
