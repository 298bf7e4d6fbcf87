//! Distribution of root certificates and CRLs in ConfigMaps.
//!
//! [`distribute`] compares the existing ConfigMaps with the expected ones (level-triggered) and writes the
//! differences. Other keys of a ConfigMap are preserved.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use portcullis_base::names::object::ObjectName;

use super::accounts::{self, AccountOptions};
use super::authority::Authority;
use super::bundle::RootBundle;
use super::history;
use super::ownership::{self, Claim, Claims, OtherWriter, Ownership, Writer, are_unrelated};
use super::store::{CaStore, Namespace, RawConfigMap, StoreError};

/// In every namespace; PEM under `root-cert.pem`.
pub const ROOT_MAP: &str = "istio-ca-root-cert";
const ROOT_KEY: &str = "root-cert.pem";

/// In the storage namespace, for older agents; base64 of the PEM under `caTLSRootCert`.
pub const LEGACY_MAP: &str = "istio-security";
const LEGACY_KEY: &str = "caTLSRootCert";

/// In every namespace; CRLs of a plugged-in CA.
pub const CRL_MAP: &str = "istio-ca-crl";
pub(crate) const CRL_KEY: &str = "ca-crl.pem";

/// Namespaces without workloads.
const IGNORED: [&str; 3] = ["kube-public", "kube-node-lease", "local-path-storage"];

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

/// The expected ConfigMaps with root certificates.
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
    let gone = namespaces
        .iter()
        .any(|namespace| namespace.name() == storage_namespace && namespace.terminating);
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
    RootBundle::from_pem(&text)
        .ok()
        .filter(|bundle| !bundle.is_empty())
}

/// Who distributes the roots.
#[derive(Clone, Copy, Debug)]
pub enum Role<'a> {
    /// A running CA, with its options for Secrets if it writes them.
    Service(Option<&'a AccountOptions>),
    /// A command, which knows neither the namespaces nor the additional roots of a service. It exchanges the roots
    /// `previous`, and never takes over a ConfigMap with unrelated ones. Once a service has run, it creates none.
    Command { previous: &'a RootBundle },
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DistributionSummary {
    pub written: usize,
    /// Of the written ones, those that had no key in common with the new roots.
    pub replaced: usize,
    /// The next run retries them.
    pub failed: Vec<(ObjectName, StoreError)>,
    /// Left unchanged.
    pub contested: Vec<(ObjectName, OtherWriter)>,
    pub claims: Claims,
}

/// Updates all ConfigMaps. Namespaces that are deleted meanwhile are not an error.
pub async fn distribute<S: CaStore>(
    store: &S,
    authority: &Authority,
    storage_namespace: &str,
    maps: &RootConfigMaps,
    role: Role<'_>,
) -> Result<DistributionSummary, StoreError> {
    let namespaces = store.namespaces().await?;
    let existing = read_maps(store, maps).await?;
    let writer = Writer::new(storage_namespace, authority);
    let is_served = existing.values().any(|map| writer.serves(&map.labels));
    let planner = Planner {
        authority,
        pem: authority.roots().to_pem(),
        writer,
        role,
        is_served,
        existing: &existing,
    };
    let by_name: BTreeMap<&str, &Namespace> = namespaces.iter().map(|it| (it.name(), it)).collect();
    let mut names = root_map_names(&namespaces, storage_namespace, maps);
    if !authority.revocations().is_empty() {
        names
            .extend(workload_namespaces(&namespaces).map(|it| ObjectName::new(it.name(), CRL_MAP)));
    }
    let mut claims: BTreeMap<_, _> = namespaces
        .iter()
        .map(|it| (it.name().to_owned(), Claim::Open))
        .collect();
    let mut done = DistributionSummary::default();
    for name in names {
        let claim = match planner.plan(&name, by_name.get(&*name.namespace).copied()) {
            Step::Keep => Claim::Open,
            Step::Leave { claim, report } => {
                done.contested
                    .extend(report.map(|other| (name.clone(), other)));
                claim
            }
            Step::Write { map, replaces } => match store.write_config_map(&map).await {
                Ok(()) => {
                    done.written += 1;
                    done.replaced += usize::from(replaces);
                    Claim::Open
                }
                Err(StoreError::AlreadyExists(_) | StoreError::Conflict(_)) => Claim::Pending,
                Err(StoreError::NamespaceTerminating(_) | StoreError::NamespaceNotFound(_)) => {
                    Claim::Open
                }
                Err(error) => {
                    done.failed.push((name.clone(), error));
                    Claim::Open
                }
            },
        };
        if *name.name == *ROOT_MAP {
            claims.insert(name.namespace.to_string(), claim);
        }
    }
    done.claims = Claims(Some(claims));
    Ok(done)
}

enum Step {
    Keep,
    /// The ConfigMap belongs to another CA.
    Leave {
        claim: Claim,
        report: Option<OtherWriter>,
    },
    /// `replaces` is whether it has unrelated roots now.
    Write {
        map: RawConfigMap,
        replaces: bool,
    },
}

struct Planner<'a> {
    authority: &'a Authority,
    /// Of its roots.
    pem: String,
    writer: Writer<'a>,
    role: Role<'a>,
    /// Whether a service of this installation has labeled a ConfigMap.
    is_served: bool,
    existing: &'a BTreeMap<ObjectName, RawConfigMap>,
}

impl Planner<'_> {
    fn plan(&self, name: &ObjectName, namespace: Option<&Namespace>) -> Step {
        let existing = self.existing.get(name);
        let is_crl = *name.name == *CRL_MAP;
        let (issues, yields) = match self.role {
            Role::Service(Some(options)) => {
                let issues = accounts::managed(namespace, options);
                (issues, !issues && !options.enable_by_default)
            }
            Role::Command { .. } if self.is_served && existing.is_none() => return Step::Keep,
            Role::Service(None) | Role::Command { .. } => (false, false),
        };
        // Revocation lists belong with the roots beside them.
        let with_roots = if is_crl {
            self.existing
                .get(&ObjectName::new(name.namespace.clone(), ROOT_MAP))
        } else {
            existing
        };
        let roots = with_roots.and_then(parse_bundle).unwrap_or_default();
        let is_unrelated = are_unrelated(&roots, self.authority.roots());
        let mut map = existing.cloned().unwrap_or_else(|| RawConfigMap {
            name: name.clone(),
            labels: BTreeMap::from([("istio.io/config".to_owned(), "true".to_owned())]),
            data: BTreeMap::new(),
            version: None,
        });
        let is_recorded = *name.name == *LEGACY_MAP && history::record(&mut map, self.authority);
        let is_outdated = self.update(&mut map, &roots);
        if let Some(RawConfigMap { labels, .. }) = with_roots {
            let leave = |report| Step::Leave {
                claim: self.writer.claim(labels, &roots),
                report,
            };
            let is_foreign = is_unrelated
                && matches!(self.role, Role::Command { previous } if are_unrelated(&roots, previous));
            match self.writer.ownership(labels, &roots, namespace) {
                Ownership::Own if is_foreign && (self.is_served || !self.writer.wrote(labels)) => {
                    return leave(None);
                }
                Ownership::Own => {}
                Ownership::Contested(OtherWriter::Installation(_))
                    if issues && ownership::is_yielded(labels) => {}
                Ownership::Contested(other) => {
                    return leave((is_outdated && !yields).then_some(other));
                }
                Ownership::Assigned => return leave(None),
            }
        }
        let is_claim = *name.name == *ROOT_MAP && matches!(self.role, Role::Service(_));
        let needs_label = is_claim
            && (ownership::set_claim(&mut map.labels, yields) || !self.writer.wrote(&map.labels));
        if !is_outdated && !needs_label && !is_recorded {
            return Step::Keep;
        }
        self.writer.mark(
            &mut map.labels,
            &if is_crl { RootBundle::default() } else { roots },
        );
        Step::Write {
            map,
            replaces: is_unrelated && !is_crl,
        }
    }

    /// Returns whether the data changed. `present` are the roots in the ConfigMap.
    fn update(&self, map: &mut RawConfigMap, present: &RootBundle) -> bool {
        let own = self.authority.roots();
        let (key, value) = if *map.name.name == *CRL_MAP {
            (CRL_KEY, self.authority.revocations_pem())
        } else if present.can_replace(own) {
            // istiod writes the same ConfigMaps, in its own format and without the predecessors of a renewed root.
            return false;
        } else {
            let mut pem = self.pem.clone();
            if let (Role::Command { previous }, true) = (self.role, self.is_served) {
                let additional = present
                    .iter()
                    .filter(|it| !previous.has_key_of(it) && !own.has_key_of(it));
                pem.extend(additional.map(|root| root.to_pem()));
            }
            if *map.name.name == *LEGACY_MAP {
                (LEGACY_KEY, STANDARD.encode(pem))
            } else {
                (ROOT_KEY, pem)
            }
        };
        map.data.insert(key.to_owned(), value.clone()) != Some(value)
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
        existing.extend(
            store
                .config_maps(name)
                .await?
                .into_iter()
                .map(|map| (map.name.clone(), map)),
        );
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
