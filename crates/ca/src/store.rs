//! The CA's storage: Secrets and ConfigMaps, and the ServiceAccounts, Namespaces and Ingresses that
//! it reads.
//!
//! Writes use optimistic concurrency: each write names the version that it replaces, or none to
//! create the object. Implementations are [`directory::DirectoryStore`],
//! [`kubernetes::KubernetesStore`] and [`any::AnyStore`].

pub mod any;
pub mod directory;
pub(crate) mod documents;
mod ingress_hosts;
pub mod kubernetes;
#[cfg(any(test, feature = "testing"))]
pub mod memory;
pub mod trust_bundle;

use portcullis_base::names::object::ObjectName;
use tokio::sync::watch;

use self::trust_bundle::ClusterTrustBundle;
use crate::requested_services::RequestedServices;

pub use self::ingress_hosts::{CertificateRequest, IngressHosts};
pub use portcullis_store::objects::Namespace;
pub use portcullis_store::objects::raw::{
    RawConfigMap, RawSecret, ResourceVersion, SecretBytes, ServiceAccountRef,
};

/// Why a read or write failed, independent of the kind of store.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StoreError {
    #[error("{0} already exists")]
    AlreadyExists(ObjectName),
    #[error("{0} was changed by another writer, try again")]
    Conflict(ObjectName),
    #[error("namespace {0} is being deleted")]
    NamespaceTerminating(String),
    #[error("namespace {0} does not exist")]
    NamespaceNotFound(String),
    #[error("permission denied: {0}")]
    Forbidden(String),
    #[error("the store is unavailable: {0}")]
    Unavailable(String),
    #[error("{object} is invalid: {reason}")]
    Malformed { object: String, reason: String },
}

impl StoreError {
    /// Returns whether another writer was faster, in which case reading again can help.
    pub fn is_conflict(&self) -> bool {
        matches!(self, Self::AlreadyExists(_) | Self::Conflict(_))
    }

    /// Returns whether an immediate retry of the write would fail too. The other errors are races,
    /// which the next read resolves.
    pub(crate) fn is_refusal(&self) -> bool {
        match self {
            Self::Forbidden(_) | Self::Unavailable(_) | Self::Malformed { .. } => true,
            Self::AlreadyExists(_)
            | Self::Conflict(_)
            | Self::NamespaceTerminating(_)
            | Self::NamespaceNotFound(_) => false,
        }
    }
}

/// A value that changes whenever any object that the CA reads changes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChangeToken(pub String);

impl ChangeToken {
    /// Returns the token for a store that counts its changes.
    fn from_count(changes: &watch::Sender<u64>) -> Self {
        Self(changes.borrow().to_string())
    }

    /// Returns once the count differs from this token.
    async fn wait_for_change(&self, changes: &watch::Sender<u64>) {
        // Fails only when the sender is dropped, which the borrow prevents.
        let _ = changes
            .subscribe()
            .wait_for(|count| count.to_string() != self.0)
            .await;
    }
}

/// The parts of a ServiceAccount that concern the CA.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ServiceAccount {
    pub name: ObjectName,
    /// Empty if the store has no UIDs.
    pub uid: String,
    pub services: RequestedServices,
}

impl ServiceAccount {
    /// Identifies the account as an owner reference does, whatever its annotations.
    pub fn reference(&self) -> ServiceAccountRef {
        ServiceAccountRef {
            name: self.name.clone(),
            uid: self.uid.clone(),
        }
    }
}

/// The ServiceAccounts that a store knows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AccountList {
    pub list: Vec<ServiceAccount>,
    /// Whether the list is complete. If not, a missing account may still exist.
    pub complete: bool,
}

/// The objects that the CA reads and writes, in a cluster or in files.
pub trait CaStore: Send + Sync {
    /// Returns the current change token. This is called in every reconciliation, so it must be much
    /// cheaper than reading the objects.
    fn change_token(&self) -> impl Future<Output = Result<ChangeToken, StoreError>> + Send;

    /// Completes when the change token may differ from `since`; never, if the store has no change
    /// notifications.
    fn changed(&self, since: &ChangeToken) -> impl Future<Output = ()> + Send;

    /// Reads a Secret. Returns `None` only if it certainly does not exist.
    fn secret(
        &self,
        name: &ObjectName,
    ) -> impl Future<Output = Result<Option<RawSecret>, StoreError>> + Send;

    /// Lists the Secrets of the type `kind` in all namespaces.
    fn secrets(
        &self,
        kind: &str,
    ) -> impl Future<Output = Result<Vec<RawSecret>, StoreError>> + Send;

    /// Creates the Secret (`version` is `None`) or replaces exactly that version.
    fn write_secret(
        &self,
        secret: &RawSecret,
    ) -> impl Future<Output = Result<(), StoreError>> + Send;

    /// Deletes exactly the version that was read. A missing Secret is not an error.
    fn delete_secret(
        &self,
        secret: &RawSecret,
    ) -> impl Future<Output = Result<(), StoreError>> + Send;

    /// Lists the ConfigMaps with this name in all namespaces.
    fn config_maps(
        &self,
        name: &str,
    ) -> impl Future<Output = Result<Vec<RawConfigMap>, StoreError>> + Send;

    /// Reads a ConfigMap. Returns `None` if it does not exist, or is outside the CA's namespaces.
    fn config_map(
        &self,
        name: &ObjectName,
    ) -> impl Future<Output = Result<Option<RawConfigMap>, StoreError>> + Send {
        async {
            Ok(self
                .config_maps(&name.name)
                .await?
                .into_iter()
                .find(|map| map.name == *name))
        }
    }

    /// Creates the ConfigMap (`version` is `None`) or replaces exactly that version.
    fn write_config_map(
        &self,
        map: &RawConfigMap,
    ) -> impl Future<Output = Result<(), StoreError>> + Send;

    fn accounts(&self) -> impl Future<Output = Result<AccountList, StoreError>> + Send;

    /// Lists the Ingresses that have hosts or certificate requests. Requests for Secrets that have
    /// another source are omitted.
    fn ingresses(&self) -> impl Future<Output = Result<Vec<IngressHosts>, StoreError>> + Send;

    /// Lists the Secrets managed by [`hosts`](super::hosts).
    fn issued_secrets(&self) -> impl Future<Output = Result<Vec<RawSecret>, StoreError>> + Send;

    fn namespaces(&self) -> impl Future<Output = Result<Vec<Namespace>, StoreError>> + Send;

    /// Removes what the CA with this storage namespace has left in deleted namespaces. In a
    /// cluster, the API server does that.
    fn forget_deleted_namespaces(
        &self,
        _storage_namespace: &str,
    ) -> impl Future<Output = Result<(), StoreError>> + Send {
        async { Ok(()) }
    }

    /// Reads a ClusterTrustBundle. Returns `None` if it does not exist, which is always the case
    /// outside a cluster.
    fn cluster_trust_bundle(
        &self,
        _name: &str,
    ) -> impl Future<Output = Result<Option<ClusterTrustBundle>, StoreError>> + Send {
        async { Ok(None) }
    }
}
