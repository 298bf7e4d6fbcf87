//! Replacement of the CA key without downtime, in three phases that the operator starts one by one.
//!
//! 1. **trust**: a new root is added to the bundle; the old key signs.
//!
//! 2. **sign**: the new key signs; the old root is still trusted.
//!
//! 3. **drop**: the old roots are removed from the bundle.
//!
//! The next phase must not start before all workloads have the result of the current one; [`Readiness`] lists what is
//! missing. ConfigMaps, Secrets and the records of pod certificates are checked. Clients of the CSR service cannot be
//! checked, so the maximum lifetime of their certificates must pass.

use std::time::Duration;

use portcullis_tls::path::Purpose;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use super::{RolloverState, RootError, RootMaterial, RootOptions, SelfSignedRoot, read, self_sign};
use crate::accounts;
use crate::bundle::RootBundle;
use crate::certificate::Certificate;
use crate::distribution::{self, RootConfigMaps};
use crate::hosts;
use crate::key::PrivateKey;
use crate::ownership::is_of_another_mesh;
use crate::pod_certificates::ledger;
use crate::profile;
use crate::store::{CaStore, RawSecret, StoreError};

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
    /// They do not delay the next phase.
    pub warnings: Vec<String>,
}

impl Readiness {
    pub fn is_complete(&self) -> bool {
        self.missing.is_empty()
    }
}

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
    Ok(missing(
        store,
        options,
        maps,
        &read(store, options).await?,
        settle,
        now,
    )
    .await?)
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
    let readiness = missing(store, options, maps, &material, settle, now).await?;
    if !force && !readiness.is_complete() {
        return Err(RolloverError::NotReady(readiness));
    }
    enter_next(&mut material, options, now)?;
    store.write_secret(&material.secret).await?;
    Ok(read(store, options).await?.into_self_signed(options, now)?)
}

fn enter_next(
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
            let next = self_sign(&key, &name, None, options, now)?;
            material.set_next(&next, &key, now);
        }
        Phase::Trust => {
            let (next, key) = material.take_next().map_err(refused)?;
            material.set_signer(next, Some(&key), now);
            material.set_phase(Some("sign"), now);
        }
        Phase::Sign => {
            let ours = material.certificate.public_key_info.clone();
            let kept = material
                .roots
                .iter()
                .filter(|root| root.public_key_info == ours)
                .cloned();
            let kept = RootBundle::new(kept);
            material.set_roots(kept);
            material.set_phase(None, now);
        }
    }
    Ok(())
}

async fn missing<S: CaStore>(
    store: &S,
    options: &RootOptions,
    maps: &RootConfigMaps,
    material: &RootMaterial,
    settle: Duration,
    now: OffsetDateTime,
) -> Result<Readiness, StoreError> {
    let mut missing = Vec::new();
    let mut secrets = match material.rollover {
        RolloverState::Steady => return Ok(Readiness::default()),
        _ => [
            store.secrets(accounts::SECRET_TYPE).await?,
            store.issued_secrets().await?,
        ]
        .concat(),
    };
    secrets.retain(|it| {
        !is_of_another_mesh(
            &it.labels,
            &roots_in(it),
            &options.storage_namespace,
            &material.roots,
        )
    });
    match &material.rollover {
        RolloverState::Steady => {}
        RolloverState::Trust { next, .. } => {
            missing.extend(
                ledger::missing_root(store, &options.storage_namespace, next, settle, now).await?,
            );
            missing.extend(maps_without(store, options, maps, &material.roots, next).await?);
            missing.extend(
                secrets
                    .iter()
                    .filter(|secret| !roots_in(secret).contains(next))
                    .map(|secret| {
                        format!("Secret {} does not hold the next root yet", secret.name)
                    }),
            );
        }
        RolloverState::Sign { .. } => {
            let signer = &material.certificate;
            missing
                .extend(ledger::outstanding(store, &options.storage_namespace, signer, now).await?);
            missing.extend(
                secrets
                    .iter()
                    .filter(|secret| !is_signed_by(secret, signer, now))
                    .map(|secret| {
                        format!("Secret {} holds a certificate of the old key", secret.name)
                    }),
            );
        }
    }
    if let Some(since) = material.rollover.since() {
        let settled = since + settle;
        if now < settled {
            let until = settled.format(&Rfc3339).unwrap_or_default();
            missing.push(format!(
                "callers of the CSR service may hold older certificates until {until}"
            ));
        }
    }
    let warnings =
        Vec::from_iter(ledger::short_settle(store, &options.storage_namespace, settle).await?);
    Ok(Readiness { missing, warnings })
}

async fn maps_without<S: CaStore>(
    store: &S,
    options: &RootOptions,
    maps: &RootConfigMaps,
    roots: &RootBundle,
    next: &Certificate,
) -> Result<Vec<String>, StoreError> {
    let namespaces = store.namespaces().await?;
    let existing = distribution::read_maps(store, maps).await?;
    let wanted = distribution::root_map_names(&namespaces, &options.storage_namespace, maps);
    let is_ready = |name: &portcullis_base::names::object::ObjectName| {
        // The namespace may be outside the scope of the service, and no workload has old roots from there.
        let Some(map) = existing.get(name) else {
            return true;
        };
        let bundle = distribution::parse_bundle(map).unwrap_or_default();
        bundle.contains(next)
            || is_of_another_mesh(&map.labels, &bundle, &options.storage_namespace, roots)
    };
    Ok(wanted
        .into_iter()
        .filter(|name| !is_ready(name))
        .map(|name| format!("ConfigMap {name} does not hold the next root yet"))
        .collect())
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
fn is_signed_by(secret: &RawSecret, root: &Certificate, now: OffsetDateTime) -> bool {
    let key = if hosts::is_managed(secret) {
        hosts::CERTIFICATE
    } else {
        accounts::CERT_CHAIN
    };
    let Ok(chain) = Certificate::from_pem(secret.bytes(key)) else {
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
