//! Replacement of the CA key without downtime, in three phases that the operator starts one by one.
//!
//! 1. **trust**: a new root is added to the bundle; the old key signs.
//!
//! 2. **sign**: the new key signs; the old root is still trusted.
//!
//! 3. **drop**: the old roots are removed from the bundle.
//!
//! The next phase must not start before all workloads have the result of the current one;
//! [`RotationReadiness`] lists what is missing. ConfigMaps, Secrets and the records of pod certificates are
//! checked. Clients of the CSR service cannot be checked, so the maximum lifetime of their
//! certificates must pass.

use std::time::Duration;

use portcullis_base::clock::Timestamp;
use portcullis_tls::path::PeerRole;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use crate::accounts;
use crate::authority::TtlPolicy;
use crate::bundle::RootBundle;
use crate::certificate::ParsedCertificate;
use crate::distribution::{self, RootConfigMaps};
use crate::hosts;
use crate::ownership::belongs_to_another_mesh;
use crate::pod_certificates::ledger;
use crate::root_list::{RootState, RotationPhase};
use crate::roots::RootOptions;
use crate::signing_ca::ActiveSigner;
use crate::store::{CaStore, RawSecret, StoreError};

/// What `ca rotate-key` does next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RotationStep {
    Trust,
    Sign,
    Drop,
}

impl RotationStep {
    pub fn after(signer: &ActiveSigner) -> Self {
        let has_signing_key = signer.list.state_of(&signer.root) == Some(RootState::Signing);
        match signer.list.rotation().map(|rotation| rotation.phase) {
            Some(RotationPhase::Trust) => Self::Sign,
            Some(RotationPhase::Sign) if has_signing_key => Self::Drop,
            None if signer.list.is_rotation_ended_by_files() => Self::Drop,
            // The previous key stands in for a lost one, so its root cannot be dropped yet.
            Some(RotationPhase::Sign) | None => Self::Trust,
        }
    }
}

/// The reasons why the next phase cannot start yet. There are none if it may start.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RotationReadiness {
    pub missing: Vec<String>,
    /// Problems that do not delay the next phase.
    pub warnings: Vec<String>,
}

impl RotationReadiness {
    pub fn is_complete(&self) -> bool {
        self.missing.is_empty()
    }
}

/// Collects the reasons why the next phase cannot start yet.
///
/// `settle` is how long clients of the CSR service may use an old certificate and bundle. It
/// defaults to the highest maximum TTL that the service ever had, and at least the default maximum.
pub async fn readiness<S: CaStore>(
    store: &S,
    signer: &ActiveSigner,
    options: &RootOptions,
    maps: &RootConfigMaps,
    settle: Option<Duration>,
    now: OffsetDateTime,
) -> Result<RotationReadiness, StoreError> {
    let list = &signer.list;
    let longest_ttl = list.service.longest_ttl.unwrap_or_default();
    let settle = settle.unwrap_or(longest_ttl.max(TtlPolicy::default().max));

    let step = RotationStep::after(signer);
    let (Some(rotation), RotationStep::Sign | RotationStep::Drop) = (list.rotation(), step) else {
        // The first phase only adds a root, which no workload has to be ready for.
        return Ok(RotationReadiness::default());
    };

    let roots = signer.authority.roots();
    let mut missing = Vec::new();

    // Before the new key signs, every workload must trust its root. Before the old root is dropped,
    // no certificate may depend on it.
    if step == RotationStep::Sign {
        let next_roots = list.roots(RootState::is_next);
        for next in next_roots.iter().filter(|next| roots.contains(next)) {
            missing
                .extend(lacking_next_root(store, options, maps, roots, next, settle, now).await?);
        }
    } else {
        missing.extend(using_old_key(store, options, signer, now).await?);
    }

    // The store has no record of what clients of the CSR service hold, so only time can decide.
    let settled = rotation.since + settle;
    if Timestamp::from(now) < settled {
        let until = OffsetDateTime::from_unix_timestamp(settled.unix()).ok();
        let until = until
            .and_then(|until| until.format(&Rfc3339).ok())
            .unwrap_or_default();
        missing.push(format!(
            "callers of the CSR service may hold older certificates until {until}"
        ));
    }

    let warning = ledger::short_settle_warning(store, &options.storage_namespace, settle).await?;
    Ok(RotationReadiness {
        missing,
        warnings: Vec::from_iter(warning),
    })
}

/// Describes the objects whose workloads would reject a certificate under the root `next`.
async fn lacking_next_root<S: CaStore>(
    store: &S,
    options: &RootOptions,
    maps: &RootConfigMaps,
    roots: &RootBundle,
    next: &ParsedCertificate,
    settle: Duration,
    now: OffsetDateTime,
) -> Result<Vec<String>, StoreError> {
    let secrets = mesh_secrets(store, options, roots).await?;

    let mut missing = Vec::new();
    missing
        .extend(ledger::missing_root(store, &options.storage_namespace, next, settle, now).await?);
    missing.extend(maps_lacking_root(store, options, maps, roots, next).await?);
    for secret in &secrets {
        if !roots_in(secret).contains(next) {
            missing.push(format!(
                "Secret {} does not hold the next root yet",
                secret.name
            ));
        }
    }
    Ok(missing)
}

/// Describes the certificates that would no longer verify without the old roots.
async fn using_old_key<S: CaStore>(
    store: &S,
    options: &RootOptions,
    signer: &ActiveSigner,
    now: OffsetDateTime,
) -> Result<Vec<String>, StoreError> {
    let secrets = mesh_secrets(store, options, signer.authority.roots()).await?;
    let staying = signer.list.roots(RootState::is_signing);

    let namespace = &options.storage_namespace;
    let mut missing = ledger::outstanding(store, namespace, signer.authority.signer(), now).await?;
    for secret in &secrets {
        if !is_signed_by(secret, &staying, now) {
            missing.push(format!(
                "Secret {} holds a certificate of the old key",
                secret.name
            ));
        }
    }
    Ok(missing)
}

/// Returns the account and host Secrets, except those that belong to another mesh in the same
/// cluster.
async fn mesh_secrets<S: CaStore>(
    store: &S,
    options: &RootOptions,
    roots: &RootBundle,
) -> Result<Vec<RawSecret>, StoreError> {
    let mut secrets = store.secrets(accounts::SECRET_TYPE).await?;
    secrets.extend(store.issued_secrets().await?);

    let namespace = &options.storage_namespace;
    secrets.retain(|secret| {
        !belongs_to_another_mesh(&secret.labels, &roots_in(secret), namespace, roots)
    });
    Ok(secrets)
}

/// Describes this mesh's ConfigMaps that do not hold the `next` root yet.
async fn maps_lacking_root<S: CaStore>(
    store: &S,
    options: &RootOptions,
    maps: &RootConfigMaps,
    roots: &RootBundle,
    next: &ParsedCertificate,
) -> Result<Vec<String>, StoreError> {
    let namespaces = store.namespaces().await?;
    let existing = distribution::read_maps(store, maps).await?;

    let mut missing = Vec::new();
    for name in distribution::root_map_names(&namespaces, &options.storage_namespace, maps) {
        // The namespace may be outside the CA service's scope, and no workload can get old roots
        // from a missing ConfigMap.
        let Some(map) = existing.get(&name) else {
            continue;
        };
        let bundle = distribution::parse_bundle(map).unwrap_or_default();
        if !bundle.contains(next)
            && !belongs_to_another_mesh(&map.labels, &bundle, &options.storage_namespace, roots)
        {
            missing.push(format!("ConfigMap {name} does not hold the next root yet"));
        }
    }
    Ok(missing)
}

fn roots_in(secret: &RawSecret) -> RootBundle {
    let key = if hosts::is_managed(secret) {
        hosts::ROOTS
    } else {
        accounts::ROOT_CERT
    };
    RootBundle::from_pem_lossy(secret.bytes(key))
}

/// Returns whether the certificate in a managed Secret verifies against `roots` alone.
fn is_signed_by(secret: &RawSecret, roots: &RootBundle, now: OffsetDateTime) -> bool {
    let key = if hosts::is_managed(secret) {
        hosts::CERTIFICATE
    } else {
        accounts::CERT_CHAIN
    };
    let Ok(chain) = ParsedCertificate::from_pem(secret.bytes(key)) else {
        return false;
    };
    let Some((leaf, rest)) = chain.split_first() else {
        return false;
    };
    crate::authority::verify(leaf.der(), rest, roots, PeerRole::Server, now).is_ok()
}

#[cfg(test)]
mod tests;
