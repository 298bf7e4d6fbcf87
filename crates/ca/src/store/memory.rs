//! In-memory store for tests, with configurable errors.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use portcullis_base::names::object::ObjectName;

use super::{
    AccountList, CaStore, ChangeToken, IngressHosts, Namespace, RawConfigMap, RawSecret,
    ResourceVersion, ServiceAccount, StoreError,
};
use crate::hosts;
use crate::store::trust_bundle::ClusterTrustBundle;

/// The state of a [`MemoryStore`], which tests read and change directly.
#[derive(Default)]
pub struct MemoryContents {
    pub secrets: BTreeMap<ObjectName, RawSecret>,
    pub config_maps: BTreeMap<ObjectName, RawConfigMap>,
    pub accounts: Vec<ServiceAccount>,
    pub namespaces: Vec<Namespace>,
    pub ingresses: Vec<IngressHosts>,
    pub cluster_trust_bundles: BTreeMap<String, ClusterTrustBundle>,
    /// Returned by all reads, if set.
    pub fail_reads: Option<StoreError>,
    /// Returned by all writes, if set.
    pub fail_writes: Option<StoreError>,
    /// Objects whose writes are forbidden.
    pub refused: BTreeSet<ObjectName>,
    /// The writes that `refused` has stopped.
    pub refusals: Vec<ObjectName>,
    /// How many of the next writes fail with a conflict.
    pub conflicts: usize,
    /// Successful writes.
    pub writes: usize,
    next_version: u64,
}

/// Clones share their contents.
#[derive(Clone, Default)]
pub struct MemoryStore {
    contents: Arc<Mutex<MemoryContents>>,
}

impl MemoryStore {
    pub fn contents(&self) -> MutexGuard<'_, MemoryContents> {
        self.contents.lock()
    }

    fn readable(&self) -> Result<MutexGuard<'_, MemoryContents>, StoreError> {
        let contents = self.contents();
        match contents.fail_reads.clone() {
            Some(error) => Err(error),
            None => Ok(contents),
        }
    }

    /// Checks the preconditions of a write and returns the new version. `given` is the version to
    /// replace, or `None` to create the object. `existing` returns the stored object's version, if
    /// there is such an object.
    fn writable(
        &self,
        name: &ObjectName,
        given: Option<&ResourceVersion>,
        existing: impl Fn(&MemoryContents) -> Option<Option<ResourceVersion>>,
    ) -> Result<(MutexGuard<'_, MemoryContents>, ResourceVersion), StoreError> {
        let mut contents = self.contents();

        // Tests use the next three checks to inject failures.
        if let Some(error) = contents.fail_writes.clone() {
            return Err(error);
        }
        if contents.refused.contains(name) {
            contents.refusals.push(name.clone());
            return Err(StoreError::Forbidden("exceeded quota".to_owned()));
        }
        if contents.conflicts > 0 {
            contents.conflicts -= 1;
            return Err(StoreError::Conflict(name.clone()));
        }
        if contents
            .namespaces
            .iter()
            .any(|other| *other.name() == *name.namespace && other.terminating)
        {
            return Err(StoreError::NamespaceTerminating(name.namespace.to_string()));
        }

        // These are the API server's optimistic concurrency rules. A replacement also conflicts if
        // the object was deleted or has no version, because the caller's copy is then out of date.
        match (given, existing(&contents)) {
            (None, None) => {}
            (None, Some(_)) => return Err(StoreError::AlreadyExists(name.clone())),
            (Some(given), Some(Some(existing))) if *given == existing => {}
            (Some(_), _) => return Err(StoreError::Conflict(name.clone())),
        }

        contents.next_version += 1;
        contents.writes += 1;
        let version = ResourceVersion(contents.next_version.to_string());
        Ok((contents, version))
    }
}

impl CaStore for MemoryStore {
    /// Always different, because tests modify the contents directly.
    async fn change_token(&self) -> Result<ChangeToken, StoreError> {
        let mut contents = self.readable()?;
        contents.next_version += 1;
        Ok(ChangeToken(contents.next_version.to_string()))
    }

    async fn changed(&self, _: &ChangeToken) {
        std::future::pending().await
    }

    async fn secret(&self, name: &ObjectName) -> Result<Option<RawSecret>, StoreError> {
        Ok(self.readable()?.secrets.get(name).cloned())
    }

    async fn secrets(&self, kind: &str) -> Result<Vec<RawSecret>, StoreError> {
        Ok(self
            .readable()?
            .secrets
            .values()
            .filter(|secret| secret.kind == kind)
            .cloned()
            .collect())
    }

    async fn write_secret(&self, secret: &RawSecret) -> Result<(), StoreError> {
        let name = &secret.name;
        let existing = |contents: &MemoryContents| {
            contents
                .secrets
                .get(name)
                .map(|other| other.version.clone())
        };
        let (mut contents, version) = self.writable(name, secret.version.as_ref(), existing)?;
        contents.secrets.insert(
            name.clone(),
            RawSecret {
                version: Some(version),
                ..secret.clone()
            },
        );
        Ok(())
    }

    async fn delete_secret(&self, secret: &RawSecret) -> Result<(), StoreError> {
        let mut contents = self.contents();
        if let Some(error) = contents.fail_writes.clone() {
            return Err(error);
        }
        match contents.secrets.get(&secret.name) {
            Some(other) if other.version != secret.version => {
                Err(StoreError::Conflict(secret.name.clone()))
            }
            _ => {
                contents.secrets.remove(&secret.name);
                Ok(())
            }
        }
    }

    async fn config_maps(&self, name: &str) -> Result<Vec<RawConfigMap>, StoreError> {
        Ok(self
            .readable()?
            .config_maps
            .values()
            .filter(|map| &*map.name.name == name)
            .cloned()
            .collect())
    }

    async fn write_config_map(&self, map: &RawConfigMap) -> Result<(), StoreError> {
        let name = &map.name;
        let existing = |contents: &MemoryContents| {
            contents
                .config_maps
                .get(name)
                .map(|other| other.version.clone())
        };
        let (mut contents, version) = self.writable(name, map.version.as_ref(), existing)?;
        contents.config_maps.insert(
            name.clone(),
            RawConfigMap {
                version: Some(version),
                ..map.clone()
            },
        );
        Ok(())
    }

    async fn accounts(&self) -> Result<AccountList, StoreError> {
        Ok(AccountList {
            list: self.readable()?.accounts.clone(),
            complete: true,
        })
    }

    async fn ingresses(&self) -> Result<Vec<IngressHosts>, StoreError> {
        Ok(self.readable()?.ingresses.clone())
    }

    async fn issued_secrets(&self) -> Result<Vec<RawSecret>, StoreError> {
        Ok(self
            .readable()?
            .secrets
            .values()
            .filter(|secret| hosts::is_managed(secret))
            .cloned()
            .collect())
    }

    async fn namespaces(&self) -> Result<Vec<Namespace>, StoreError> {
        Ok(self.readable()?.namespaces.clone())
    }

    async fn cluster_trust_bundle(
        &self,
        name: &str,
    ) -> Result<Option<ClusterTrustBundle>, StoreError> {
        Ok(self.readable()?.cluster_trust_bundles.get(name).cloned())
    }
}
