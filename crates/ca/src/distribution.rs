//! Distribution of root certificates and CRLs in ConfigMaps.
//!
//! [`distribute`] compares the existing ConfigMaps with the expected ones (level-triggered) and
//! writes the differences. Other keys of a ConfigMap are preserved.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use portcullis_base::names::object::ObjectName;
use time::OffsetDateTime;

use super::accounts::{self, AccountOptions};
use super::authority::Authority;
use super::bundle::RootBundle;
use super::ownership::{
    self, InstallationWriter, NamespaceOwner, NamespaceOwners, ObjectOwnership, OtherWriter,
    are_unrelated,
};
use super::root_list::stored;
use super::store::{CaStore, Namespace, RawConfigMap, StoreError};
use super::write_backoff::WriteBackoff;

/// Every namespace gets this ConfigMap, with the roots as PEM.
pub const ROOT_MAP: &str = "istio-ca-root-cert";
const ROOT_KEY: &str = "root-cert.pem";

/// Older agents read the roots from this ConfigMap in the storage namespace, as base64-encoded PEM.
/// It is `istio-security`, which also holds the root list.
pub const LEGACY_MAP: &str = stored::MAP;
const LEGACY_KEY: &str = "caTLSRootCert";

/// Every namespace gets this ConfigMap if a plugged-in CA has CRLs.
pub const CRL_MAP: &str = "istio-ca-crl";
pub(crate) const CRL_KEY: &str = "ca-crl.pem";

/// Namespaces without workloads.
const IGNORED: [&str; 3] = ["kube-public", "kube-node-lease", "local-path-storage"];

/// Which ConfigMaps receive the roots: [`ROOT_MAP`] in all namespaces, and [`LEGACY_MAP`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RootConfigMaps {
    pub all_namespaces: bool,
    pub legacy: bool,
}

impl Default for RootConfigMaps {
    fn default() -> Self {
        Self {
            all_namespaces: true,
            legacy: true,
        }
    }
}

/// Returns the names of the ConfigMaps that should hold the root certificates.
pub fn root_map_names(
    namespaces: &[Namespace],
    storage_namespace: &str,
    maps: &RootConfigMaps,
) -> Vec<ObjectName> {
    let mut root_map_names = Vec::new();
    if maps.all_namespaces {
        root_map_names.extend(
            workload_namespaces(namespaces)
                .map(|namespace| ObjectName::new(namespace.name(), ROOT_MAP)),
        );
    }

    let is_storage_terminating = namespaces
        .iter()
        .any(|namespace| namespace.name() == storage_namespace && namespace.terminating);
    if maps.legacy && !is_storage_terminating {
        root_map_names.push(ObjectName::new(storage_namespace, LEGACY_MAP));
    }
    root_map_names
}

/// Parses a ConfigMap with root certificates of either format.
pub fn parse_bundle(map: &RawConfigMap) -> Option<RootBundle> {
    let text = match &*map.name.name {
        LEGACY_MAP => STANDARD.decode(map.data.get(LEGACY_KEY)?.trim()).ok()?,
        _ => map.data.get(ROOT_KEY)?.clone().into_bytes(),
    };
    RootBundle::from_pem(&text)
        .ok()
        .filter(|bundle| !bundle.is_empty())
}

/// Who distributes the roots.
#[derive(Clone, Copy, Debug)]
pub enum Distributor<'a> {
    /// A running CA, with its account options if it writes Secrets.
    Service(Option<&'a AccountOptions>),
    /// A command, which does not know which namespaces a running CA covers. It replaces the
    /// `previous` roots, and never takes over a ConfigMap with unrelated ones. Once a CA service
    /// has run, it creates no ConfigMaps.
    Command { previous: &'a RootBundle },
}

/// A summary of one run of [`distribute`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DistributionSummary {
    pub written: usize,
    /// How many of the written ConfigMaps had no key in common with the new roots.
    pub replaced: usize,
    /// Failed writes, including those that are waiting for a retry.
    pub failed: Vec<(ObjectName, StoreError)>,
    /// ConfigMaps that were left unchanged, because another CA writes them.
    pub contested: Vec<(ObjectName, OtherWriter)>,
    pub claims: NamespaceOwners,
}

impl DistributionSummary {
    /// Applies and records the action for one ConfigMap. Returns who owns the ConfigMap afterwards:
    /// `Open` if no CA with other roots does, and `Pending` if that is not known yet.
    async fn apply<S: CaStore>(
        &mut self,
        store: &S,
        backoff: Option<(&WriteBackoff, OffsetDateTime)>,
        name: &ObjectName,
        step: ConfigMapAction,
    ) -> NamespaceOwner {
        match step {
            ConfigMapAction::Keep => {}
            ConfigMapAction::Leave {
                owner: claim,
                report,
            } => {
                // The ConfigMap belongs to another CA. `report` names it only if that is a conflict
                // that the operator must resolve.
                if let Some(other) = report {
                    self.contested.push((name.clone(), other));
                }
                return claim;
            }
            ConfigMapAction::Write { map, replaces } => match write(store, backoff, &map).await {
                Ok(()) => {
                    self.written += 1;
                    self.replaced += usize::from(replaces);
                }
                // Another writer was faster, and only the next run can see which one.
                Err(StoreError::AlreadyExists(_) | StoreError::Conflict(_)) => {
                    return NamespaceOwner::Pending;
                }
                // The namespace is being deleted, so it no longer needs the ConfigMap.
                Err(StoreError::NamespaceTerminating(_) | StoreError::NamespaceNotFound(_)) => {}
                Err(error) => self.failed.push((name.clone(), error)),
            },
        }
        NamespaceOwner::Open
    }
}

async fn write<S: CaStore>(
    store: &S,
    backoff: Option<(&WriteBackoff, OffsetDateTime)>,
    map: &RawConfigMap,
) -> Result<(), StoreError> {
    let Some((backoff, now)) = backoff else {
        return store.write_config_map(map).await;
    };

    backoff.check(&map.name, map.version.as_ref())?;
    let written = store.write_config_map(map).await;
    backoff.record(&map.name, map.version.as_ref(), &written, now);
    written
}

/// Updates all ConfigMaps, unless the stored root list is newer than `authority`. A namespace that
/// is deleted in the meantime is not an error.
pub async fn distribute<S: CaStore>(
    store: &S,
    authority: &Authority,
    storage_namespace: &str,
    maps: &RootConfigMaps,
    role: Distributor<'_>,
) -> Result<DistributionSummary, StoreError> {
    distribute_with_backoff(store, authority, storage_namespace, maps, role, None).await
}

/// Like [`distribute`], but if `backoff` and the current time are given, refused writes wait before
/// they are retried.
pub(crate) async fn distribute_with_backoff<S: CaStore>(
    store: &S,
    authority: &Authority,
    storage_namespace: &str,
    maps: &RootConfigMaps,
    role: Distributor<'_>,
    backoff: Option<(&WriteBackoff, OffsetDateTime)>,
) -> Result<DistributionSummary, StoreError> {
    let namespaces = store.namespaces().await?;
    let existing = read_maps(store, maps).await?;

    // Publishing from an outdated root list could bring back a root that the operator has just
    // removed. No ConfigMap is examined then, so the owners of all namespaces stay unknown.
    if is_authority_stale(store, storage_namespace, authority).await? {
        return Ok(DistributionSummary {
            claims: NamespaceOwners::pending(),
            ..DistributionSummary::default()
        });
    }

    let writer = InstallationWriter::new(storage_namespace, authority);
    // A command must respect the ConfigMaps that a CA service of the same installation has written.
    let is_served = existing.values().any(|map| writer.serves(&map.labels));
    let planner = ConfigMapPlanner {
        authority,
        pem: authority.roots().to_pem(),
        writer,
        role,
        is_served,
        existing: &existing,
    };

    let by_name: BTreeMap<&str, &Namespace> = namespaces
        .iter()
        .map(|namespace| (namespace.name(), namespace))
        .collect();
    let mut names = root_map_names(&namespaces, storage_namespace, maps);

    // The CRL ConfigMap only exists while there are CRLs.
    if !authority.revocations().is_empty() {
        names.extend(
            workload_namespaces(&namespaces)
                .map(|namespace| ObjectName::new(namespace.name(), CRL_MAP)),
        );
    }

    let mut owners: BTreeMap<_, _> = namespaces
        .iter()
        .map(|namespace| (namespace.name().to_owned(), NamespaceOwner::Open))
        .collect();
    if let Some((backoff, now)) = backoff {
        backoff.start_run(now);
    }

    let mut done = DistributionSummary::default();
    for name in names {
        let namespace = by_name.get(&*name.namespace).copied();
        let step = planner.plan(&name, namespace);
        // The CA reads its published state back from its own namespace, so these writes never back
        // off.
        let backoff = backoff.filter(|_| *name.namespace != *storage_namespace);
        let owner = done.apply(store, backoff, &name, step).await;
        // Only the root ConfigMap determines who owns a namespace.
        if *name.name == *ROOT_MAP {
            owners.insert(name.namespace.to_string(), owner);
        }
    }

    done.claims = NamespaceOwners(Some(owners));
    Ok(done)
}

/// Returns whether another process has changed the root list since `authority` was built from it.
/// Publishing could then bring back a root that the operator has just removed.
///
/// The ConfigMaps must be read before this call. If the other process publishes later, their
/// resource versions make the writes fail.
async fn is_authority_stale<S: CaStore>(
    store: &S,
    storage_namespace: &str,
    authority: &Authority,
) -> Result<bool, StoreError> {
    let map = match store
        .config_map(&ObjectName::new(storage_namespace, stored::MAP))
        .await
    {
        Err(StoreError::Malformed { .. }) => None,
        found => found?,
    };
    let list = map.as_ref().and_then(stored::read);
    Ok(list.is_some_and(|list| list.revision() > authority.list_revision()))
}

/// The planned action for one ConfigMap.
enum ConfigMapAction {
    Keep,
    /// The ConfigMap belongs to another CA.
    Leave {
        owner: NamespaceOwner,
        report: Option<OtherWriter>,
    },
    /// `replaces` is true if the ConfigMap currently holds unrelated roots.
    Write {
        map: RawConfigMap,
        replaces: bool,
    },
}

struct ConfigMapPlanner<'a> {
    authority: &'a Authority,
    /// The roots of `authority`, encoded once for all ConfigMaps.
    pem: String,
    writer: InstallationWriter<'a>,
    role: Distributor<'a>,
    /// Whether a CA service of this installation has labeled any ConfigMap.
    is_served: bool,
    existing: &'a BTreeMap<ObjectName, RawConfigMap>,
}

impl ConfigMapPlanner<'_> {
    /// Decides whether the ConfigMap `name` is current, needs a write, or belongs to another CA.
    /// `namespace` is `None` if it is outside the CA's scope.
    fn plan(&self, name: &ObjectName, namespace: Option<&Namespace>) -> ConfigMapAction {
        let existing = self.existing.get(name);
        // If a CA service runs for this installation, a command creates no ConfigMap. The namespace
        // may be outside the service's scope, which a command does not know.
        if existing.is_none() && self.is_served && matches!(self.role, Distributor::Command { .. })
        {
            return ConfigMapAction::Keep;
        }

        // CRLs belong to the CA that owns the roots in the same namespace.
        let is_crl = *name.name == *CRL_MAP;
        let root_map = if is_crl {
            self.existing
                .get(&ObjectName::new(name.namespace.clone(), ROOT_MAP))
        } else {
            existing
        };
        let roots = root_map.and_then(parse_bundle).unwrap_or_default();

        let mut map = existing.cloned().unwrap_or_else(|| empty_map(name));
        let mut has_new_data = self.update_data(&mut map, &roots);

        // The CA reads its published CRLs back from its own namespace. If that namespace is outside
        // its scope, `LEGACY_MAP`, which also holds the root list, is the only ConfigMap that it
        // may update there.
        if *name.name == *LEGACY_MAP
            && namespace.is_none()
            && !self.authority.revocations().is_empty()
        {
            has_new_data |= set_value(&mut map, CRL_KEY, self.authority.revocations_pem());
        }

        // A CA that only issues in namespaces that opt in lets another CA take over the remaining
        // ones.
        let yields = self.yields(namespace);
        if let Some(RawConfigMap { labels, .. }) = root_map {
            let leave = |report| ConfigMapAction::Leave {
                owner: self.writer.namespace_owner(labels, &roots),
                report,
            };
            match self.writer.ownership(labels, &roots, namespace) {
                // A command only replaces the roots that it is changing. It does not take over a
                // ConfigMap with unrelated ones.
                ObjectOwnership::Own if self.is_foreign_to_command(labels, &roots) => {
                    return leave(None);
                }
                ObjectOwnership::Own => {}
                // The other CA's label says that it issues nothing here, so it yields the ConfigMap
                // to a CA that does.
                ObjectOwnership::Contested(OtherWriter::Installation(_))
                    if self.issues_in(namespace) && ownership::is_yielded(labels) => {}
                // A conflict is reported only if it keeps data out of a namespace that this CA
                // wants.
                ObjectOwnership::Contested(other) if has_new_data && !yields => {
                    return leave(Some(other));
                }
                // `Assigned` means that the namespace's label selects the other CA, which is no
                // conflict.
                ObjectOwnership::Contested(_) | ObjectOwnership::Assigned => return leave(None),
            }
        }

        // A CA service marks its ownership with labels, even if the roots are already current. Only
        // the root ConfigMap decides who owns a namespace, so only it needs such a write.
        let mut has_new_labels = false;
        if *name.name == *ROOT_MAP && matches!(self.role, Distributor::Service(_)) {
            let has_new_owner_label = ownership::set_service_label(&mut map.labels, yields);
            has_new_labels = has_new_owner_label || !self.writer.wrote(&map.labels);
        }
        if !has_new_data && !has_new_labels {
            return ConfigMapAction::Keep;
        }

        // Writing CRLs replaces no roots.
        let replaced_roots = if is_crl { RootBundle::default() } else { roots };
        self.writer.mark(&mut map.labels, &replaced_roots);
        ConfigMapAction::Write {
            map,
            replaces: are_unrelated(&replaced_roots, self.authority.roots()),
        }
    }

    /// Returns whether this CA writes the ServiceAccount Secrets in `namespace`.
    fn issues_in(&self, namespace: Option<&Namespace>) -> bool {
        matches!(self.role, Distributor::Service(Some(options)) if accounts::managed(namespace, options))
    }

    /// Returns whether another CA may take over `namespace`, because the namespace has not opted in
    /// to this one.
    fn yields(&self, namespace: Option<&Namespace>) -> bool {
        let is_opt_in =
            matches!(self.role, Distributor::Service(Some(options)) if !options.enable_by_default);
        is_opt_in && !self.issues_in(namespace)
    }

    /// Returns whether a command must leave a ConfigMap alone because it has neither the new nor
    /// the previous roots. A command may only replace such roots if this installation wrote them
    /// and no CA service has run.
    fn is_foreign_to_command(&self, labels: &BTreeMap<String, String>, roots: &RootBundle) -> bool {
        let Distributor::Command { previous } = self.role else {
            return false;
        };
        are_unrelated(roots, self.authority.roots())
            && are_unrelated(roots, previous)
            && (self.is_served || !self.writer.wrote(labels))
    }

    /// Returns whether the data changed. `present` are the roots in the ConfigMap.
    fn update_data(&self, map: &mut RawConfigMap, present: &RootBundle) -> bool {
        let (key, value) = match &*map.name.name {
            CRL_MAP => (CRL_KEY, self.authority.revocations_pem()),
            // istiod writes the same ConfigMaps, in its own format and without the predecessors of
            // a renewed root.
            _ if present.can_replace(self.authority.roots()) => return false,
            LEGACY_MAP => (LEGACY_KEY, STANDARD.encode(&self.pem)),
            _ => (ROOT_KEY, self.pem.clone()),
        };
        set_value(map, key, value)
    }
}

/// Returns whether the value changed.
fn set_value(map: &mut RawConfigMap, key: &str, value: String) -> bool {
    let previous = map.data.insert(key.to_owned(), value.clone());
    previous != Some(value)
}

fn empty_map(name: &ObjectName) -> RawConfigMap {
    RawConfigMap {
        name: name.clone(),
        labels: BTreeMap::from([("istio.io/config".to_owned(), "true".to_owned())]),
        data: BTreeMap::new(),
        version: None,
    }
}

pub async fn read_maps<S: CaStore>(
    store: &S,
    maps: &RootConfigMaps,
) -> Result<BTreeMap<ObjectName, RawConfigMap>, StoreError> {
    let mut existing = BTreeMap::new();
    let names = [
        (ROOT_MAP, maps.all_namespaces),
        (LEGACY_MAP, maps.legacy),
        (CRL_MAP, maps.all_namespaces),
    ];
    for (name, _) in names.into_iter().filter(|(_, wanted)| *wanted) {
        for map in store.config_maps(name).await? {
            existing.insert(map.name.clone(), map);
        }
    }
    Ok(existing)
}

fn workload_namespaces(namespaces: &[Namespace]) -> impl Iterator<Item = &Namespace> {
    namespaces
        .iter()
        .filter(|namespace| !namespace.terminating && !IGNORED.contains(&namespace.name()))
}

#[cfg(test)]
mod tests;
