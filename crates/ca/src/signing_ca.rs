//! Selects the signing CA and follows its changes. Each candidate must continue what is [`Published`].

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use time::OffsetDateTime;

use super::authority::{Authority, TtlPolicy};
use super::bundle::RootBundle;
use super::discontinuity::Discontinuity;
use super::plugged_in::{CaPaths, PluggedInCa, PluggedInCaError};
use super::published::Published;
use super::roots::{self, RootCheck, RootError, RootMaterial, RootOptions, SelfSignedRoot};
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
    #[error(transparent)]
    Refused(#[from] Discontinuity),
}

impl SigningCaError {
    /// Whether a mesh exists, and the signer for it does not.
    pub fn lacks_signer(&self) -> bool {
        matches!(self, Self::Refused(reason) | Self::Plugged(PluggedInCaError::Refused { reason, .. }) if reason.lacks_signer())
    }
}

impl From<StoreError> for SigningCaError {
    fn from(error: StoreError) -> Self {
        Self::Root(error.into())
    }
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

pub struct SigningCa {
    source: CaSource,
    options: RootOptions,
    origin: Origin,
    /// As in its Secret or files.
    stored: Arc<Authority>,
    /// The roots that an edit took out of `stored` while its signer stayed.
    removed: RootBundle,
    /// `stored` with what it inherits.
    authority: Arc<Authority>,
    published: Published,
}

enum Origin {
    /// With the options that name its Secret.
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
    ) -> Result<Self, SigningCaError> {
        let mut pause = MIN_RETRY_DELAY;
        let mut waited = Duration::ZERO;
        loop {
            match Self::load_once(store, source, options, clock()).await {
                Err(
                    error @ (SigningCaError::Root(
                        RootError::Store(StoreError::Unavailable(_)) | RootError::Missing(_),
                    )
                    | SigningCaError::Plugged(PluggedInCaError::Store(
                        StoreError::Unavailable(_),
                    ))),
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
    ) -> Result<Self, SigningCaError> {
        let published = Published::read(store, &options.storage_namespace).await?;
        let (origin, stored) = match select_plugged(store, source, options, &published, now).await {
            Ok(Some((plugged, authority))) => {
                published
                    .admit(&authority, None, options, now)
                    .map_err(|reason| plugged.refused(reason))?;
                tracing::info!(
                    subject = authority.signer().subject_text,
                    "using the plugged-in CA"
                );
                (Origin::Plugged(Box::new(plugged)), Arc::new(authority))
            }
            Ok(None) => {
                let mut options = roots::locate(store, options).await?;
                // A key replacement waits for the default maximum in any case, so the Secret can stay unchanged.
                options
                    .max_workload_ttl
                    .take_if(|ttl| *ttl <= TtlPolicy::default().max);
                let root = self_signed(store, source, &options, &published, now).await?;
                let authority = Arc::clone(&root.authority);
                tracing::info!(secret = %options.secret_name(), serial = authority.signer().serial, "using the self-signed CA");
                (Origin::SelfSigned(Box::new(root), options), authority)
            }
            Err(error @ (PluggedInCaError::NotFound(_) | PluggedInCaError::Incomplete { .. })) => {
                let Err(reason) = published.admit_new_root(options, now) else {
                    return Err(error.into());
                };
                return Err(PluggedInCaError::Refused {
                    location: error.to_string(),
                    reason,
                }
                .into());
            }
            Err(error) => return Err(error.into()),
        };
        if published.is_replaced(options) {
            tracing::warn!(
                "the published root is given up, as the options say: remove its fingerprint from them afterwards"
            );
        }
        let source = source.clone();
        let options = options.clone();
        let removed = RootBundle::default();
        let mut this = Self {
            source,
            options,
            origin,
            authority: Arc::clone(&stored),
            stored,
            removed,
            published,
        };
        this.inherit(now);
        this.warn_of_ignored();
        Ok(this)
    }

    pub fn authority(&self) -> &Arc<Authority> {
        &self.authority
    }

    /// Files have no change notification.
    pub fn needs_polling(&self) -> bool {
        matches!(&self.origin, Origin::Plugged(plugged) if plugged.is_in_files())
    }

    /// When the root is due for renewal, or an old one leaves the bundle.
    pub fn next_change(&self) -> Option<OffsetDateTime> {
        let Origin::SelfSigned(root, options) = &self.origin else {
            return None;
        };
        let due = roots::due_at(root.authority.signer(), options.grace_percent);
        Some(
            root.next_bundle_expiry()
                .map_or(due, |end| due.min(end + time::Duration::SECOND)),
        )
    }

    /// Must precede [`Self::update`] if the store has changed. Read in this order, the Secret of the CA is never older than
    /// what is published, unless it comes from a backup.
    pub async fn read_published<S: CaStore>(&mut self, store: &S) -> Result<(), SigningCaError> {
        self.published = Published::read(store, &self.options.storage_namespace)
            .await?
            .or_of(&self.authority);
        Ok(())
    }

    /// After an error, [`Self::authority`] still has a working signer.
    pub async fn update<S: CaStore>(
        &mut self,
        store: &S,
        is_leader: bool,
        now: OffsetDateTime,
    ) -> Result<(), SigningCaError> {
        let switched = self.switch_to_plugged(store, now).await;
        let followed = self.follow(store, is_leader, now).await;
        self.inherit(now);
        switched.and(followed)
    }

    /// A replica that starts now would prefer `cacerts` too.
    async fn switch_to_plugged<S: CaStore>(
        &mut self,
        store: &S,
        now: OffsetDateTime,
    ) -> Result<(), SigningCaError> {
        let (Origin::SelfSigned(..), CaSource::Store) = (&self.origin, &self.source) else {
            return Ok(());
        };
        let found = PluggedInCa::load_secret(store, &self.options.storage_namespace, now).await?;
        let Some((plugged, next)) = found else {
            return Ok(());
        };
        self.published
            .admit(&next, Some(&self.stored), &self.options, now)
            .map_err(|reason| plugged.refused(reason))?;
        self.origin = Origin::Plugged(Box::new(plugged));
        self.take(Arc::new(next));
        Ok(())
    }

    async fn follow<S: CaStore>(
        &mut self,
        store: &S,
        is_leader: bool,
        now: OffsetDateTime,
    ) -> Result<(), SigningCaError> {
        let admit = |next: &Authority| {
            self.published
                .admit(next, Some(&self.stored), &self.options, now)
        };
        let next = match &mut self.origin {
            Origin::Plugged(plugged) => plugged.reload(store, admit, now).await?.map(Arc::new),
            Origin::SelfSigned(root, options) => {
                let checked = async {
                    if self.source != CaSource::ExistingRoot {
                        self.published
                            .complete_backup(store, options, Some(root), now)
                            .await?;
                    }
                    roots::check(store, options, root, is_leader, now).await
                };
                match checked.await {
                    Ok(RootCheck::Reloaded(next) | RootCheck::Renewed(next)) => {
                        admit(&next.authority)?;
                        *root = next;
                        Some(Arc::clone(&root.authority))
                    }
                    // After a conflict, the next reconciliation reads what another replica wrote.
                    Ok(RootCheck::Unchanged) | Err(RootError::Store(StoreError::Conflict(_))) => {
                        None
                    }
                    // Every replica does this: there may be no leader, and creation never overwrites.
                    Err(RootError::Missing(secret)) => {
                        roots::restore(store, root).await?;
                        tracing::warn!(%secret, "the Secret of the CA was deleted and is written back from memory");
                        None
                    }
                    Err(error) => return Err(error.into()),
                }
            }
        };
        next.into_iter().for_each(|next| self.take(next));
        Ok(())
    }

    fn take(&mut self, next: Arc<Authority>) {
        if next.edition() != self.stored.edition() {
            let is_edit = next.signer() == self.stored.signer();
            self.removed = if is_edit {
                self.stored.roots().without(next.roots())
            } else {
                RootBundle::default()
            };
        }
        self.stored = next;
        self.warn_of_ignored();
    }

    /// Replaces `authority` only if it changes, because that renews the certificates of this process.
    fn inherit(&mut self, now: OffsetDateTime) {
        let next = self
            .published
            .continued(&self.stored, &self.removed, &self.options, now);
        if !next.is_same_as(&self.authority) {
            self.authority = next;
        }
    }

    fn warn_of_ignored(&self) {
        let ignored = match &self.origin {
            Origin::SelfSigned(root, _) => root.material.ignored(),
            Origin::Plugged(plugged) => plugged.ignored(),
        };
        if !ignored.is_empty() {
            tracing::warn!(files = ?ignored, "the CA does not read these files beside its own; correct their names or remove them");
        }
    }
}

/// Loads the self-signed root, and creates it only if no workload can depend on another one.
pub async fn self_signed<S: CaStore>(
    store: &S,
    source: &CaSource,
    options: &RootOptions,
    published: &Published,
    now: OffsetDateTime,
) -> Result<SelfSignedRoot, SigningCaError> {
    let is_read_only = *source == CaSource::ExistingRoot;
    if !is_read_only {
        match published.complete_backup(store, options, None, now).await {
            Ok(()) | Err(RootError::Store(StoreError::Conflict(_))) => {}
            Err(error) => return Err(error.into()),
        }
    }
    let root = match roots::load(store, options, now).await {
        Err(error @ RootError::Missing(_)) => {
            published.admit_new_root(options, now)?;
            if is_read_only {
                Err(error)
            } else {
                roots::load_or_create(store, options, now).await
            }
        }
        other => other,
    }?;
    published.admit(&root.authority, None, options, now)?;
    Ok(root)
}

/// `None` if the CA is self-signed. That stays so while workloads would not accept a new `cacerts`.
pub async fn select_plugged<S: CaStore>(
    store: &S,
    source: &CaSource,
    options: &RootOptions,
    published: &Published,
    now: OffsetDateTime,
) -> Result<Option<(PluggedInCa, Authority)>, PluggedInCaError> {
    let own = async || store.secret(&options.secret_name()).await;
    match source {
        CaSource::Directory(directory) => {
            let missing = || PluggedInCaError::NotFound(directory.display().to_string());
            PluggedInCa::load(directory, now)?
                .ok_or_else(missing)
                .map(Some)
        }
        CaSource::Paths(paths) => PluggedInCa::load_paths(paths, now),
        CaSource::ExistingRoot => Ok(None),
        CaSource::SelfSigned if own().await?.is_some() => Ok(None),
        CaSource::SelfSigned | CaSource::Store => {
            let found = PluggedInCa::load_secret(store, &options.storage_namespace, now).await?;
            let is_early = found
                .as_ref()
                .is_some_and(|(_, it)| published.admit(it, None, options, now).is_err());
            let is_published = |secret| {
                RootMaterial::from_secret(secret)
                    .is_ok_and(|it| published.roots().has_key_of(&it.certificate))
            };
            Ok(if is_early && own().await?.is_some_and(is_published) {
                None
            } else {
                found
            })
        }
    }
}
