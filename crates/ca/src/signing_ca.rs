//! Selects the signing CA at startup and follows its changes.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use portcullis_base::names::object::ObjectName;
use time::OffsetDateTime;

use super::authority::{Authority, TtlPolicy};
use super::plugged_in::{self, CaPaths, PluggedInCa, PluggedInCaError};
use super::roots::{self, RootCheck, RootError, RootOptions, SelfSignedRoot};
use super::store::{CaStore, StoreError};

/// Limit for retries at startup.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(20 * 60);
const MIN_RETRY_DELAY: Duration = Duration::from_millis(500);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(60);

#[derive(Debug, thiserror::Error)]
pub enum SigningCaError {
    #[error(transparent)]
    Root(#[from] RootError),
    #[error(transparent)]
    Plugged(#[from] PluggedInCaError),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CaSource {
    /// The first of: a plugged-in CA in `cacerts`, `istio-ca-secret`, a `cacerts` of istiod, a new root.
    Store,
    /// Like `Store`, but an existing self-signed root comes first.
    SelfSigned,
    /// A self-signed root that another process creates.
    ExistingRoot,
    Directory(PathBuf),
    Paths(CaPaths),
}

pub enum SigningCa {
    SelfSigned(Box<SelfSignedRoot>, RootOptions),
    Plugged(Box<PluggedInCa>),
}

impl SigningCa {
    /// Retries while the store is unavailable: creating a root then could replace an existing one.
    pub async fn load<S: CaStore>(
        store: &S,
        source: &CaSource,
        options: &RootOptions,
        clock: impl Fn() -> OffsetDateTime,
    ) -> Result<(Self, Arc<Authority>), SigningCaError> {
        let mut pause = MIN_RETRY_DELAY;
        let mut waited = Duration::ZERO;
        loop {
            match Self::load_once(store, source, options, clock()).await {
                Err(
                    error @ (SigningCaError::Root(
                        RootError::Store(StoreError::Unavailable(_)) | RootError::Missing(_),
                    )
                    | SigningCaError::Plugged(PluggedInCaError::Store(StoreError::Unavailable(_)))),
                ) if waited < STARTUP_TIMEOUT => {
                    tracing::warn!(%error, "cannot load the CA certificate, retrying");
                    tokio::time::sleep(pause).await;
                    waited += pause;
                    pause = (pause * 3 / 2).min(MAX_RETRY_DELAY);
                }
                other => return other,
            }
        }
    }

    async fn load_once<S: CaStore>(
        store: &S,
        source: &CaSource,
        options: &RootOptions,
        now: OffsetDateTime,
    ) -> Result<(Self, Arc<Authority>), SigningCaError> {
        if let Some((plugged, authority)) = plugged_in(store, source, options, now).await? {
            tracing::info!(subject = authority.signer().subject_text, "using the plugged-in CA");
            return Ok((Self::Plugged(Box::new(plugged)), Arc::new(authority)));
        }
        let mut options = roots::locate(store, options).await.map_err(RootError::Store)?;
        // A key replacement waits for the default maximum in any case, so the Secret can stay unchanged.
        options.max_workload_ttl.take_if(|ttl| *ttl <= TtlPolicy::default().max);
        let root = match source {
            CaSource::ExistingRoot => roots::load(store, &options, now).await?,
            _ => roots::load_or_create(store, &options, now).await?,
        };
        let authority = Arc::clone(&root.authority);
        tracing::info!(secret = %options.secret_name(), serial = authority.signer().serial, "using the self-signed CA");
        Ok((Self::SelfSigned(Box::new(root), options), authority))
    }

    /// Files have no change notification, and a rejected certificate can become valid without a change.
    pub fn needs_polling(&self) -> bool {
        matches!(self, Self::Plugged(plugged) if plugged.is_in_files() || plugged.has_rejected_update())
    }

    /// When the root is due for renewal, or an old one leaves the bundle.
    pub fn next_change(&self) -> Option<OffsetDateTime> {
        let Self::SelfSigned(root, options) = self else { return None };
        let due = roots::due_at(root.authority.signer(), options.grace_percent);
        Some(root.next_bundle_expiry().map_or(due, |end| due.min(end + time::Duration::SECOND)))
    }

    /// Fails if a replica that starts now would not use this self-signed CA, because `cacerts` was added.
    pub async fn check_precedence<S: CaStore>(
        &self,
        store: &S,
        source: &CaSource,
        now: OffsetDateTime,
    ) -> Result<(), SigningCaError> {
        let (Self::SelfSigned(_, options), CaSource::Store) = (self, source) else { return Ok(()) };
        let namespace = options.storage_namespace.as_str();
        match PluggedInCa::load_secret(store, namespace, now).await? {
            Some(_) => Err(RootError::PluggedIn(ObjectName::new(namespace, plugged_in::SECRET_NAME)).into()),
            None => Ok(()),
        }
    }

    /// Returns the new authority if it changed.
    pub async fn update<S: CaStore>(
        &mut self,
        store: &S,
        current: &Authority,
        is_leader: bool,
        now: OffsetDateTime,
    ) -> Result<Option<Arc<Authority>>, SigningCaError> {
        let (root, options) = match self {
            Self::Plugged(plugged) => return Ok(plugged.reload(store, current, now).await?.map(Arc::new)),
            Self::SelfSigned(root, options) => (root, options),
        };
        match roots::check(store, options, root, is_leader, now).await {
            Ok(RootCheck::Reloaded(next) | RootCheck::Renewed(next)) => {
                *root = next;
                Ok(Some(Arc::clone(&root.authority)))
            }
            // After a conflict, the next reconciliation reads the root that another replica renewed.
            Ok(RootCheck::Unchanged) | Err(RootError::Store(StoreError::Conflict(_))) => Ok(None),
            // Every replica does this: there may be no leader, and creation never overwrites.
            Err(RootError::Missing(secret)) => {
                roots::restore(store, root).await?;
                tracing::warn!(%secret, "the Secret of the CA was deleted and is written back from memory");
                Ok(None)
            }
            Err(error) => Err(error.into()),
        }
    }
}

/// `None` if the CA is self-signed.
pub async fn plugged_in<S: CaStore>(
    store: &S,
    source: &CaSource,
    options: &RootOptions,
    now: OffsetDateTime,
) -> Result<Option<(PluggedInCa, Authority)>, PluggedInCaError> {
    match source {
        CaSource::Directory(directory) => {
            let missing = || PluggedInCaError::NotFound(directory.display().to_string());
            PluggedInCa::load(directory, now)?.ok_or_else(missing).map(Some)
        }
        CaSource::Paths(paths) => PluggedInCa::load_paths(paths, now),
        CaSource::ExistingRoot => Ok(None),
        CaSource::SelfSigned if store.secret(&options.secret_name()).await?.is_some() => Ok(None),
        CaSource::SelfSigned | CaSource::Store => {
            PluggedInCa::load_secret(store, &options.storage_namespace, now).await
        }
    }
}
