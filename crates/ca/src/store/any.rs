//! Store selected at runtime: a directory or the Kubernetes API.

use portcullis_base::names::object::ObjectName;

use super::directory::DirectoryStore;
use super::kubernetes::{KubernetesStore, WatchOptions};
use super::{
    Accounts, CaStore, ChangeToken, IngressHosts, Namespace, RawConfigMap, RawSecret, StoreError,
};
use crate::store::trust_bundle::ClusterTrustBundle;

#[derive(Clone)]
pub enum AnyStore {
    Directory(DirectoryStore),
    Kubernetes(KubernetesStore),
}

impl AnyStore {
    /// Enables change notifications. Must be called within a Tokio runtime.
    pub fn follow(self, needs: &WatchOptions) -> Self {
        match self {
            Self::Directory(store) => Self::Directory(store.follow(&needs.storage_namespace)),
            Self::Kubernetes(store) => {
                Self::Kubernetes(KubernetesStore::follow(store.api().clone(), needs))
            }
        }
    }
}

macro_rules! ask {
    ($store:expr, $method:ident($($argument:expr),*)) => {
        match $store {
            AnyStore::Directory(store) => store.$method($($argument),*).await,
            AnyStore::Kubernetes(store) => store.$method($($argument),*).await,
        }
    };
}

impl CaStore for AnyStore {
    async fn change_token(&self) -> Result<ChangeToken, StoreError> {
        ask!(self, change_token())
    }

    async fn changed(&self, since: &ChangeToken) {
        ask!(self, changed(since))
    }

    async fn secret(&self, name: &ObjectName) -> Result<Option<RawSecret>, StoreError> {
        ask!(self, secret(name))
    }

    async fn secrets(&self, kind: &str) -> Result<Vec<RawSecret>, StoreError> {
        ask!(self, secrets(kind))
    }

    async fn write_secret(&self, secret: &RawSecret) -> Result<(), StoreError> {
        ask!(self, write_secret(secret))
    }

    async fn delete_secret(&self, secret: &RawSecret) -> Result<(), StoreError> {
        ask!(self, delete_secret(secret))
    }

    async fn config_maps(&self, name: &str) -> Result<Vec<RawConfigMap>, StoreError> {
        ask!(self, config_maps(name))
    }

    async fn config_map(&self, name: &ObjectName) -> Result<Option<RawConfigMap>, StoreError> {
        ask!(self, config_map(name))
    }

    async fn write_config_map(&self, map: &RawConfigMap) -> Result<(), StoreError> {
        ask!(self, write_config_map(map))
    }

    async fn accounts(&self) -> Result<Accounts, StoreError> {
        ask!(self, accounts())
    }

    async fn ingresses(&self) -> Result<Vec<IngressHosts>, StoreError> {
        ask!(self, ingresses())
    }

    async fn issued_secrets(&self) -> Result<Vec<RawSecret>, StoreError> {
        ask!(self, issued_secrets())
    }

    async fn namespaces(&self) -> Result<Vec<Namespace>, StoreError> {
        ask!(self, namespaces())
    }

    async fn cluster_trust_bundle(
        &self,
        name: &str,
    ) -> Result<Option<ClusterTrustBundle>, StoreError> {
        ask!(self, cluster_trust_bundle(name))
    }
}
