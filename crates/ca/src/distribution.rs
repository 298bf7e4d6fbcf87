//! Distribution of root certificates and CRLs in ConfigMaps.
//!
//! [`missing_writes`] compares the existing ConfigMaps with the expected ones (level-triggered); [`distribute`] writes
//! the differences. Other keys of a ConfigMap are preserved.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use portcullis_base::names::object::ObjectName;

use super::authority::Authority;
use super::bundle::RootBundle;
use super::ownership::{OtherWriter, Ownership, Writer};
use super::store::{CaStore, Namespace, RawConfigMap, StoreError};

/// In every namespace; PEM under `root-cert.pem`.
pub const ROOT_MAP: &str = "istio-ca-root-cert";
const ROOT_KEY: &str = "root-cert.pem";

/// In the storage namespace, for older agents; base64 of the PEM under `caTLSRootCert`.
pub const LEGACY_MAP: &str = "istio-security";
const LEGACY_KEY: &str = "caTLSRootCert";

/// In every namespace; CRLs of a plugged-in CA.
pub const CRL_MAP: &str = "istio-ca-crl";
const CRL_KEY: &str = "ca-crl.pem";

/// Namespaces without workloads.
const IGNORED: [&str; 3] = ["kube-public", "kube-node-lease", "local-path-storage"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RootConfigMaps {
    pub all_namespaces: bool,
    pub legacy: bool,
}

impl Default for RootConfigMaps {
    fn default() -> Self {
        Self { all_namespaces: true, legacy: true }
    }
}

/// The expected ConfigMaps with root certificates.
pub fn root_map_names(
    namespaces: &[Namespace],
    storage_namespace: &str,
    maps: &RootConfigMaps,
) -> Vec<ObjectName> {
    let mut root_map_names = Vec::new();
    if maps.all_namespaces {
        root_map_names.extend(
            workload_namespaces(namespaces).map(|namespace| ObjectName::new(namespace.name(), ROOT_MAP)),
        );
    }
    let gone =
        namespaces.iter().any(|namespace| namespace.name() == storage_namespace && namespace.terminating);
    if maps.legacy && !gone {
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
    RootBundle::from_pem(&text).ok().filter(|bundle| !bundle.is_empty())
}

/// The ConfigMaps to create (without version) or update (with the version that was read).
pub fn missing_writes(
    authority: &Authority,
    namespaces: &[Namespace],
    existing: &BTreeMap<ObjectName, RawConfigMap>,
    storage_namespace: &str,
    maps: &RootConfigMaps,
) -> Vec<RawConfigMap> {
    let roots = authority.roots().to_pem();
    let mut entries: Vec<(ObjectName, &str, String)> = root_map_names(namespaces, storage_namespace, maps)
        .into_iter()
        // istiod writes the same ConfigMaps, in its own format and without the predecessors of a renewed root.
        .filter(|name| {
            let bundle = existing
                .get(name)
                .filter(|map| map.data.get(ROOT_KEY) != Some(&roots))
                .and_then(parse_bundle);
            !bundle.is_some_and(|bundle| bundle.can_replace(authority.roots()))
        })
        .map(|name| match &*name.name {
            LEGACY_MAP => (name, LEGACY_KEY, STANDARD.encode(&roots)),
            _ => (name, ROOT_KEY, roots.clone()),
        })
        .collect();
    if !authority.revocations().is_empty() {
        let list = authority.revocations_pem();
        let names =
            workload_namespaces(namespaces).map(|namespace| ObjectName::new(namespace.name(), CRL_MAP));
        entries.extend(names.map(|name| (name, CRL_KEY, list.clone())));
    }
    entries
        .into_iter()
        .filter_map(|(name, key, value)| needed_write(existing.get(&name), name, key, value))
        .collect()
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DistributionSummary {
    pub written: usize,
    /// The next run retries them.
    pub failed: Vec<(ObjectName, StoreError)>,
    /// Left unchanged.
    pub contested: Vec<(ObjectName, OtherWriter)>,
}

/// Updates all ConfigMaps. Namespaces that are deleted meanwhile are not an error.
pub async fn distribute<S: CaStore>(
    store: &S,
    authority: &Authority,
    storage_namespace: &str,
    maps: &RootConfigMaps,
) -> Result<DistributionSummary, StoreError> {
    let namespaces = store.namespaces().await?;
    let existing = read_maps(store, maps).await?;
    let mut done = DistributionSummary::default();
    let writer = Writer::new(storage_namespace, authority);
    let by_name: BTreeMap<&str, &Namespace> = namespaces.iter().map(|it| (it.name(), it)).collect();
    let roots_in = |map: Option<&RawConfigMap>| map.and_then(parse_bundle).unwrap_or_default();
    for mut map in missing_writes(authority, &namespaces, &existing, storage_namespace, maps) {
        // Revocation lists belong with the roots beside them.
        let name = if *map.name.name == *CRL_MAP { ROOT_MAP } else { &*map.name.name };
        let ownership = existing.get(&ObjectName::new(map.name.namespace.clone(), name)).map(|it| {
            writer.ownership(&it.labels, &roots_in(Some(it)), by_name.get(&*it.name.namespace).copied())
        });
        match ownership {
            None | Some(Ownership::Own) => writer.mark(&mut map.labels, &roots_in(existing.get(&map.name))),
            Some(Ownership::Assigned) => continue,
            Some(Ownership::Contested(other)) => {
                done.contested.push((map.name, other));
                continue;
            }
        }
        match store.write_config_map(&map).await {
            Ok(()) => done.written += 1,
            Err(
                StoreError::AlreadyExists(_)
                | StoreError::Conflict(_)
                | StoreError::NamespaceTerminating(_)
                | StoreError::NamespaceNotFound(_),
            ) => {}
            Err(error) => done.failed.push((map.name, error)),
        }
    }
    Ok(done)
}

pub async fn read_maps<S: CaStore>(
    store: &S,
    maps: &RootConfigMaps,
) -> Result<BTreeMap<ObjectName, RawConfigMap>, StoreError> {
    let mut existing = BTreeMap::new();
    let names = [(ROOT_MAP, maps.all_namespaces), (LEGACY_MAP, maps.legacy), (CRL_MAP, maps.all_namespaces)];
    for (name, _) in names.into_iter().filter(|(_, wanted)| *wanted) {
        existing.extend(store.config_maps(name).await?.into_iter().map(|map| (map.name.clone(), map)));
    }
    Ok(existing)
}

fn workload_namespaces(namespaces: &[Namespace]) -> impl Iterator<Item = &Namespace> {
    namespaces.iter().filter(|namespace| !namespace.terminating && !IGNORED.contains(&namespace.name()))
}

/// Returns `None` if `key` has this value already.
fn needed_write(
    existing: Option<&RawConfigMap>,
    name: ObjectName,
    key: &str,
    value: String,
) -> Option<RawConfigMap> {
    let mut map = match existing {
        Some(map) if map.data.get(key) == Some(&value) => return None,
        Some(map) => map.clone(),
        None => RawConfigMap {
            name,
            labels: BTreeMap::from([("istio.io/config".to_owned(), "true".to_owned())]),
            data: BTreeMap::new(),
            version: None,
        },
    };
    map.data.insert(key.to_owned(), value);
    Some(map)
}

#[cfg(test)]
mod tests;
