//! Applies the planned actions of one reconciliation to Secrets.
//!
//! Writes are limited per namespace, so that the next reconciliation starts soon and picks up
//! changes in other namespaces.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use portcullis_base::names::object::ObjectName;
use time::OffsetDateTime;

use super::{ReconcileOutcome, SecretUpdateError};
use crate::authority::Authority;
use crate::bundle::RootBundle;
use crate::key::{CaPrivateKey, KeyAlgorithm, KeyGenerator};
use crate::ownership::{InstallationWriter, ObjectOwnership};
use crate::renewal::RenewalAction;
use crate::store::{CaStore, Namespace, RawSecret, StoreError};
use crate::write_backoff::WriteBackoff;

/// Refused writes count too. They cannot exhaust the limit in every run, because the backoff
/// retries fewer writes than this.
const WRITES_PER_NAMESPACE: usize = 128;

/// Writes the Secrets for one reconciliation, up to a limit per namespace.
pub struct SecretWriter<'a, S> {
    store: &'a S,
    backoff: &'a WriteBackoff,
    authority: &'a Authority,
    writer: InstallationWriter<'a>,
    keys: KeyGenerator,
    /// The data key under which the Secrets store the roots.
    roots: &'static str,
    /// Whether a Secret that already exists is managed by the CA.
    is_managed: fn(&RawSecret) -> bool,
    /// Successful and refused writes by namespace.
    counts: Mutex<HashMap<Arc<str>, usize>>,
}

impl<'a, S: CaStore> SecretWriter<'a, S> {
    pub fn new(
        store: &'a S,
        backoff: &'a WriteBackoff,
        storage_namespace: &'a str,
        authority: &'a Authority,
        algorithm: KeyAlgorithm,
        roots: &'static str,
        is_managed: fn(&RawSecret) -> bool,
    ) -> Self {
        Self {
            store,
            backoff,
            authority,
            writer: InstallationWriter::new(storage_namespace, authority),
            keys: KeyGenerator::new(algorithm),
            roots,
            is_managed,
            counts: Mutex::default(),
        }
    }

    pub fn ownership(
        &self,
        secret: Option<&RawSecret>,
        namespace: Option<&Namespace>,
    ) -> ObjectOwnership {
        let Some(secret) = secret else {
            return ObjectOwnership::Own;
        };
        self.writer.ownership(
            &secret.labels,
            &RootBundle::from_pem_lossy(secret.bytes(self.roots)),
            namespace,
        )
    }

    /// Applies `action` to the Secret `name`, and calls `issue` with a new key if a new certificate
    /// is needed. The write is deferred to the next run if the namespace has reached its limit of
    /// writes for this run, or if another writer was faster. During the backoff after a refused
    /// write, it fails without trying.
    pub async fn apply(
        &self,
        name: &ObjectName,
        existing: Option<&RawSecret>,
        action: &RenewalAction,
        issue: impl FnOnce(CaPrivateKey) -> Result<RawSecret, SecretUpdateError>,
        now: OffsetDateTime,
    ) -> Result<ReconcileOutcome, SecretUpdateError> {
        // These actions need no write. `Unmanaged` means that a user's Secret has this name, and
        // `Contested` that another CA writes the Secret too.
        match (action, existing) {
            (RenewalAction::Keep { .. }, _) | (RenewalAction::Delete, None) => {
                return Ok(ReconcileOutcome::Done);
            }
            (RenewalAction::Unmanaged, _) => {
                return Err(SecretUpdateError::Unmanaged(name.clone()));
            }
            (RenewalAction::Contested(other), _) => {
                return Err(SecretUpdateError::Contested(other.clone()));
            }
            _ => {}
        }

        let version = existing.and_then(|secret| secret.version.as_ref());
        self.backoff.check(name, version)?;
        if self.has_reached_limit(&name.namespace) {
            return Ok(ReconcileOutcome::Deferred);
        }

        let written = match (action, existing) {
            (RenewalAction::Delete, Some(existing)) => self.store.delete_secret(existing).await,
            // The certificate stays, and `write` itself puts in the current roots.
            (RenewalAction::UpdateRoots, Some(existing)) => self.write(existing.clone()).await,
            _ => {
                // No key is generated for a signer that cannot certify it.
                self.authority.can_issue(now)?;
                let key = self.keys.generate().await?;
                self.write(issue(key)?).await
            }
        };

        self.backoff.record(name, version, &written, now);

        // Only successful and refused writes count toward the limit. A lost race does not.
        if written.as_ref().err().is_none_or(StoreError::is_refusal) {
            *self
                .counts
                .lock()
                .entry(name.namespace.clone())
                .or_default() += 1;
        }

        match written {
            Ok(()) => Ok(ReconcileOutcome::Done),
            // The CA lists only its own kind of Secret, so a user's Secret first shows up here. If
            // the Secret is the CA's own or is gone again, this was only a race.
            Err(StoreError::AlreadyExists(name)) => match self.store.secret(&name).await? {
                Some(other) if !(self.is_managed)(&other) => {
                    Err(SecretUpdateError::Unmanaged(name))
                }
                _ => Ok(ReconcileOutcome::Deferred),
            },
            // These errors are races, which the next reconciliation resolves by reading again.
            Err(
                StoreError::Conflict(_)
                | StoreError::NamespaceTerminating(_)
                | StoreError::NamespaceNotFound(_),
            ) => Ok(ReconcileOutcome::Deferred),
            Err(error) => Err(error.into()),
        }
    }

    fn has_reached_limit(&self, namespace: &str) -> bool {
        self.counts
            .lock()
            .get(namespace)
            .is_some_and(|count| *count >= WRITES_PER_NAMESPACE)
    }

    async fn write(&self, secret: RawSecret) -> Result<(), StoreError> {
        self.store
            .write_secret(&self.writer.with_roots(secret, self.roots))
            .await
    }
}
