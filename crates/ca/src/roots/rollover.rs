//! Replacement of the CA key without downtime, in three phases that the operator starts one by one.
//!
//! 1. **trust**: a new root is added to the bundle; the old key signs.
//!
//! 2. **sign**: the new key signs; the old root is still trusted.
//!
//! 3. **drop**: the old roots are removed from the bundle.
//!
//! The next phase must not start before all workloads have the result of the current one;
//! [`Readiness`] lists what is missing. ConfigMaps, Secrets and the records of pod certificates are
//! checked. Clients of the CSR service cannot be checked, so the maximum lifetime of their
//! certificates must pass.

use std::time::Duration;

use portcullis_tls::path::Purpose;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use super::{
    BACKDATE, RolloverState, RootError, RootMaterial, RootOptions, SelfSignedRoot, read, self_sign,
    write_edit,
};
use crate::accounts;
use crate::bundle::RootBundle;
use crate::certificate::ParsedCertificate;
use crate::distribution::{self, RootConfigMaps};
use crate::hosts;
use crate::key::PrivateKey;
use crate::ownership::is_of_another_mesh;
use crate::pod_certificates::ledger;
use crate::profile;
use crate::store::{CaStore, RawSecret, StoreError};

/// A [`RolloverState`] without its data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Phase {
    Steady,
    Trust,
    Sign,
}

impl RolloverState {
    pub fn phase(&self) -> Phase {
        match self {
            Self::Steady => Phase::Steady,
            Self::Trust { .. } => Phase::Trust,
            Self::Sign { .. } => Phase::Sign,
        }
    }

    pub fn since(&self) -> Option<OffsetDateTime> {
        match self {
            Self::Steady => None,
            Self::Trust { since, .. } | Self::Sign { since } => Some(*since),
        }
    }
}

/// The reasons against entering the next phase; empty if it may start.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Readiness {
    pub missing: Vec<String>,
    /// Problems that do not delay the next phase.
    pub warnings: Vec<String>,
}

impl Readiness {
    pub fn is_complete(&self) -> bool {
        self.missing.is_empty()
    }
}

/// Why the next phase was not entered.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RolloverError {
    #[error(transparent)]
    Root(#[from] RootError),
    #[error("the current phase is not complete: {}", .0.missing.join("; "))]
    NotReady(Readiness),
}

impl From<StoreError> for RolloverError {
    fn from(error: StoreError) -> Self {
        Self::Root(error.into())
    }
}

/// `settle` is how long clients of the CSR service may use an old certificate and bundle.
pub async fn readiness<S: CaStore>(
    store: &S,
    options: &RootOptions,
    maps: &RootConfigMaps,
    settle: Duration,
    now: OffsetDateTime,
) -> Result<Readiness, RolloverError> {
    let material = read(store, options).await?;
    Ok(readiness_of(store, options, maps, &material, settle, now).await?)
}

/// Enters the next phase. `force` ignores the reasons against it.
pub async fn advance<S: CaStore>(
    store: &S,
    options: &RootOptions,
    maps: &RootConfigMaps,
    settle: Duration,
    force: bool,
    now: OffsetDateTime,
) -> Result<SelfSignedRoot, RolloverError> {
    let mut material = read(store, options).await?;
    let readiness = readiness_of(store, options, maps, &material, settle, now).await?;
    if !force && !readiness.is_complete() {
        return Err(RolloverError::NotReady(readiness));
    }

    let previous = material.edition();
    enter_next_phase(&mut material, options, now)?;
    Ok(write_edit(store, options, previous, &material, now).await?)
}

/// Changes the Secret in memory by one phase: trust a new root, sign with it, or drop the old ones.
fn enter_next_phase(
    material: &mut RootMaterial,
    options: &RootOptions,
    now: OffsetDateTime,
) -> Result<(), RootError> {
    let refused = |reason| RootError::Refused {
        secret: options.secret_name(),
        reason,
    };

    match material.rollover.phase() {
        Phase::Steady => {
            let key = PrivateKey::generate(options.next.key.unwrap_or(material.key.algorithm()))?;
            let name = match &options.next.organization {
                Some(organization) => profile::organization_name(organization)?,
                None => material.certificate.subject.clone(),
            };
            let next = self_sign(&key, &name, None, options, BACKDATE, now)?;
            material.enter_trust_phase(&next, &key, now);
        }
        Phase::Trust => material.enter_sign_phase(now).map_err(refused)?,
        Phase::Sign => material.drop_old_roots(),
    }
    Ok(())
}

/// Collects the reasons against the next phase. `settle` is the time for which the current phase
/// must have lasted.
async fn readiness_of<S: CaStore>(
    store: &S,
    options: &RootOptions,
    maps: &RootConfigMaps,
    material: &RootMaterial,
    settle: Duration,
    now: OffsetDateTime,
) -> Result<Readiness, StoreError> {
    let (mut missing, since) = match &material.rollover {
        // The first phase only adds a root, which no workload has to be ready for.
        RolloverState::Steady => return Ok(Readiness::default()),
        RolloverState::Trust { since, next } => {
            let missing =
                lacking_next_root(store, options, maps, &material.roots, next, settle, now).await?;
            (missing, *since)
        }
        RolloverState::Sign { since } => {
            (using_old_key(store, options, material, now).await?, *since)
        }
    };

    // The store has no record of what clients of the CSR service hold, so only time can decide.
    let settled = since + settle;
    if now < settled {
        let until = settled.format(&Rfc3339).unwrap_or_default();
        missing.push(format!(
            "callers of the CSR service may hold older certificates until {until}"
        ));
    }

    let warning = ledger::short_settle_warning(store, &options.storage_namespace, settle).await?;
    Ok(Readiness {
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
    let secrets = secrets_of_mesh(store, options, roots).await?;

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
    material: &RootMaterial,
    now: OffsetDateTime,
) -> Result<Vec<String>, StoreError> {
    let secrets = secrets_of_mesh(store, options, &material.roots).await?;
    let signer = material.signer_at(now);

    let mut missing = ledger::outstanding(store, &options.storage_namespace, signer, now).await?;
    for secret in &secrets {
        if !is_signed_by(secret, signer, now) {
            missing.push(format!(
                "Secret {} holds a certificate of the old key",
                secret.name
            ));
        }
    }
    Ok(missing)
}

/// The Secrets of accounts and hosts, unless they belong to another mesh in the same cluster.
async fn secrets_of_mesh<S: CaStore>(
    store: &S,
    options: &RootOptions,
    roots: &RootBundle,
) -> Result<Vec<RawSecret>, StoreError> {
    let mut secrets = store.secrets(accounts::SECRET_TYPE).await?;
    secrets.extend(store.issued_secrets().await?);

    let namespace = &options.storage_namespace;
    secrets
        .retain(|secret| !is_of_another_mesh(&secret.labels, &roots_in(secret), namespace, roots));
    Ok(secrets)
}

/// Describes the ConfigMaps of this mesh that do not hold the root `next` yet.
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
        // The namespace may be outside the scope of the service, and no workload has old roots from
        // there.
        let Some(map) = existing.get(&name) else {
            continue;
        };
        let bundle = distribution::parse_bundle(map).unwrap_or_default();
        if !bundle.contains(next)
            && !is_of_another_mesh(&map.labels, &bundle, &options.storage_namespace, roots)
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

/// Whether the certificate in a managed Secret verifies against this root alone.
fn is_signed_by(secret: &RawSecret, root: &ParsedCertificate, now: OffsetDateTime) -> bool {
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
    let bundle = RootBundle::new([root.clone()]);
    crate::authority::verify(leaf.der(), rest, &bundle, Purpose::Server, now).is_ok()
}

#[cfg(test)]
mod tests;
