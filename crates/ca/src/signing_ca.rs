//! Selects the signing CA and follows its changes. Each candidate must continue what is
//! [`Published`].

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use time::OffsetDateTime;

use super::authority::{Authority, CaMaterialError, TtlPolicy};
use super::bundle::RootBundle;
use super::discontinuity::Discontinuity;
use super::plugged_in::{CaPaths, PluggedInCa, PluggedInCaError};
use super::published::Published;
use super::roots::{self, RootCheck, RootError, RootMaterial, RootOptions, SelfSignedRoot};
use super::store::{CaStore, StoreError};

/// Limit for retries at startup.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(20 * 60);
const MIN_RETRY_DELAY: Duration = Duration::from_millis(500);
/// Short enough that a failed write stays reported between two attempts.
const MAX_RETRY_DELAY: Duration = Duration::from_secs(30);

/// Why no signer could be loaded, or a changed one was not used.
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
        match self {
            Self::Refused(reason) | Self::Plugged(PluggedInCaError::Refused { reason, .. }) => {
                reason.lacks_signer()
            }
            _ => false,
        }
    }

    /// Whether there is no valid signer at the current time, which may be the fault of the clock.
    pub fn is_about_time(&self) -> bool {
        if let Self::Root(RootError::ClockImplausible | RootError::NotYetValid { .. }) = self {
            return true;
        }

        let (Self::Root(RootError::Refused { reason, .. })
        | Self::Plugged(PluggedInCaError::Material { reason, .. })) = self
        else {
            return false;
        };
        matches!(
            reason,
            CaMaterialError::Expired(_)
                | CaMaterialError::NotYetValid(_)
                | CaMaterialError::ChainExpired { .. }
        )
    }

    /// Whether the store is unavailable, or another process has yet to create the root.
    fn is_transient(&self) -> bool {
        matches!(
            self,
            Self::Root(RootError::Store(StoreError::Unavailable(_)) | RootError::Missing(_))
                | Self::Plugged(PluggedInCaError::Store(StoreError::Unavailable(_)))
        )
    }
}

impl From<StoreError> for SigningCaError {
    fn from(error: StoreError) -> Self {
        Self::Root(error.into())
    }
}

/// Where the CA looks for its signing certificate and key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CaSource {
    /// The first of: a plugged-in CA in `cacerts`, `istio-ca-secret`, a `cacerts` of istiod, a new
    /// root.
    Store,
    /// Like `Store`, but an existing self-signed root comes first.
    SelfSigned,
    /// A self-signed root that another process creates.
    ExistingRoot,
    Directory(PathBuf),
    Paths(CaPaths),
}

/// The current authority, with what is needed to reload it and to judge its successor.
pub struct SigningCa {
    source: CaSource,
    options: RootOptions,
    origin: Origin,
    /// The authority exactly as its Secret or files have it.
    stored: Arc<Authority>,
    /// The roots that an edit took out of `stored` while its signer stayed.
    removed: RootBundle,
    /// The authority in use: `stored`, with the published roots and lists that must stay.
    authority: Arc<Authority>,
    published: Published,
}

enum Origin {
    /// The options name the Secret in which the root was found.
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
                Err(error) if error.is_transient() && waited < STARTUP_TIMEOUT => {
                    tracing::warn!(%error, "cannot load the CA certificate, retrying");
                    tokio::time::sleep(pause).await;
                    waited += pause;
                    pause = (pause * 3 / 2).min(MAX_RETRY_DELAY);
                }
                other => return other,
            }
        }
    }

    /// Loads the plugged-in CA or else the self-signed root, provided that workloads accept it.
    async fn load_once<S: CaStore>(
        store: &S,
        source: &CaSource,
        options: &RootOptions,
        now: OffsetDateTime,
    ) -> Result<Self, SigningCaError> {
        let published = Published::read(store, &options.storage_namespace).await?;
        let plugged = select_plugged(store, source, options, &published, now)
            .await
            .map_err(|error| explain_missing_files(error, &published, options))?;

        let (origin, stored) = match plugged {
            Some((plugged, authority)) => {
                published
                    .admit(&authority, None, options, now)
                    .map_err(|reason| plugged.refused(reason))?;
                tracing::info!(
                    subject = authority.signer().subject_text,
                    "using the plugged-in CA"
                );
                (Origin::Plugged(Box::new(plugged)), Arc::new(authority))
            }
            None => {
                let mut options = roots::locate(store, options).await?;
                // A key replacement waits for the default maximum in any case, so the Secret can
                // stay unchanged.
                options
                    .max_workload_ttl
                    .take_if(|ttl| *ttl <= TtlPolicy::default().max);

                let root = load_self_signed(store, source, &options, &published, now).await?;
                let authority = Arc::clone(&root.authority);
                tracing::info!(secret = %options.secret_name(), serial = authority.signer().serial, "using the self-signed CA");
                (Origin::SelfSigned(Box::new(root), options), authority)
            }
        };

        if published.is_replaced(options) {
            tracing::warn!(
                "the published root is given up, as the options say: remove its fingerprint from \
                 them afterwards"
            );
        }

        let mut this = Self {
            source: source.clone(),
            options: options.clone(),
            origin,
            authority: Arc::clone(&stored),
            stored,
            removed: RootBundle::default(),
            published,
        };
        // At a start, nothing is known about the clock.
        this.inherit(now, OffsetDateTime::UNIX_EPOCH);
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

    /// When the time alone changes a self-signed root or its bundle.
    pub fn next_change(&self, now: OffsetDateTime) -> Option<OffsetDateTime> {
        match &self.origin {
            Origin::SelfSigned(root, options) => Some(root.next_change(options, now)),
            Origin::Plugged(_) => None,
        }
    }

    /// When a self-signed root is due for renewal. Only the operator renews a plugged-in CA.
    pub fn due_at(&self) -> Option<OffsetDateTime> {
        match &self.origin {
            Origin::SelfSigned(root, options) => Some(roots::due_at(
                root.authority.signer(),
                options.grace_percent,
            )),
            Origin::Plugged(_) => None,
        }
    }

    /// Must precede [`Self::update`] if the store has changed. Read in this order, the Secret of
    /// the CA is never older than what is published, unless it comes from a backup.
    pub async fn read_published<S: CaStore>(&mut self, store: &S) -> Result<(), SigningCaError> {
        self.published = Published::read(store, &self.options.storage_namespace)
            .await?
            .or_roots_of(&self.authority);
        Ok(())
    }

    /// Follows changes of the Secret or files; the leader also renews a self-signed root.
    /// After an error, [`Self::authority`] still has a working signer. `proven` is a time that has
    /// come even if the clock is ahead.
    pub async fn update<S: CaStore>(
        &mut self,
        store: &S,
        is_leader: bool,
        now: OffsetDateTime,
        proven: OffsetDateTime,
    ) -> Result<(), SigningCaError> {
        // All steps run in any case: a refused `cacerts` must not stop the renewal of the root.
        let switched = self.switch_to_plugged(store, now).await;
        let reloaded = self.reload(store, is_leader, now).await;
        self.inherit(now, proven);
        switched.and(reloaded)
    }

    /// Moves from the self-signed root to a new `cacerts`, as a replica that starts now would.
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
        self.set_stored(Arc::new(next));
        Ok(())
    }

    /// Reads the current origin again, and uses a changed authority if workloads accept it.
    async fn reload<S: CaStore>(
        &mut self,
        store: &S,
        is_leader: bool,
        now: OffsetDateTime,
    ) -> Result<(), SigningCaError> {
        let admit = |next: &Authority| {
            self.published
                .admit(next, Some(&self.stored), &self.options, now)
        };

        let (root, options) = match &mut self.origin {
            Origin::SelfSigned(root, options) => (root, options),
            Origin::Plugged(plugged) => {
                if let Some(next) = plugged.reload(store, admit, now).await? {
                    self.set_stored(Arc::new(next));
                }
                return Ok(());
            }
        };

        // A backup is completed first, because it is no longer recognized after a renewal.
        let checked = async {
            if self.source != CaSource::ExistingRoot {
                self.published
                    .complete_backup(store, options, Some(root))
                    .await?;
            }
            roots::check(store, options, root, is_leader, now).await
        };

        match checked.await {
            Ok(RootCheck::Reloaded(next) | RootCheck::Renewed(next)) => {
                admit(&next.authority)?;
                let authority = Arc::clone(&next.authority);
                *root = next;
                self.set_stored(authority);
            }
            // After a conflict, the next reconciliation reads what another replica wrote.
            Ok(RootCheck::Unchanged) | Err(RootError::Store(StoreError::Conflict(_))) => {}
            // Every replica does this: there may be no leader, and creation never overwrites.
            Err(RootError::Missing(secret)) => {
                roots::restore(store, root).await?;
                tracing::warn!(%secret, "the Secret of the CA was deleted and is written back from memory");
            }
            // The file may be a restore in progress, or have a newer key.
            Err(RootError::Store(damage @ StoreError::Malformed { .. })) => {
                return Err(RootError::Damaged(damage).into());
            }
            Err(error) => return Err(error.into()),
        }
        Ok(())
    }

    fn set_stored(&mut self, next: Arc<Authority>) {
        // Roots that disappear while the signer stays were removed on purpose, and must not be
        // inherited back from the ConfigMaps.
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

    /// Replaces `authority` only if it changes, because that renews the certificates of this
    /// process.
    fn inherit(&mut self, now: OffsetDateTime, proven: OffsetDateTime) {
        let next =
            self.published
                .with_inherited(&self.stored, &self.removed, &self.options, now, proven);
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

/// Turns missing files into a refusal if workloads depend on a published root. The CA then waits
/// for a restore, instead of failing to start.
fn explain_missing_files(
    error: PluggedInCaError,
    published: &Published,
    options: &RootOptions,
) -> PluggedInCaError {
    if let PluggedInCaError::NotFound(_) | PluggedInCaError::Incomplete { .. } = error
        && let Err(reason) = published.admit_new_root(options)
    {
        return PluggedInCaError::Refused {
            location: error.to_string(),
            reason,
        };
    }
    error
}

/// Loads the self-signed root, and creates it only if no workload can depend on another one.
pub async fn load_self_signed<S: CaStore>(
    store: &S,
    source: &CaSource,
    options: &RootOptions,
    published: &Published,
    now: OffsetDateTime,
) -> Result<SelfSignedRoot, SigningCaError> {
    let is_read_only = *source == CaSource::ExistingRoot;
    if !is_read_only {
        match published.complete_backup(store, options, None).await {
            // After a conflict, the load below reads what the other writer has stored.
            Ok(()) | Err(RootError::Store(StoreError::Conflict(_))) => {}
            Err(error) => return Err(error.into()),
        }
    }

    let root = match roots::load(store, options, now).await {
        Err(error @ RootError::Missing(_)) => {
            published.admit_new_root(options)?;
            if is_read_only {
                return Err(error.into());
            }
            roots::load_or_create(store, options, now).await?
        }
        loaded => loaded?,
    };

    published.admit(&root.authority, None, options, now)?;
    Ok(root)
}

/// Loads the plugged-in CA that `source` selects, or returns `None` if the CA is self-signed.
pub async fn select_plugged<S: CaStore>(
    store: &S,
    source: &CaSource,
    options: &RootOptions,
    published: &Published,
    now: OffsetDateTime,
) -> Result<Option<(PluggedInCa, Authority)>, PluggedInCaError> {
    match source {
        CaSource::Directory(directory) => match PluggedInCa::load(directory, now)? {
            None => Err(PluggedInCaError::NotFound(directory.display().to_string())),
            found => Ok(found),
        },
        CaSource::Paths(paths) => PluggedInCa::load_paths(paths, now),
        CaSource::ExistingRoot => Ok(None),
        CaSource::SelfSigned if store.secret(&options.secret_name()).await?.is_some() => Ok(None),
        CaSource::SelfSigned | CaSource::Store => {
            select_cacerts(store, options, published, now).await
        }
    }
}

async fn select_cacerts<S: CaStore>(
    store: &S,
    options: &RootOptions,
    published: &Published,
    now: OffsetDateTime,
) -> Result<Option<(PluggedInCa, Authority)>, PluggedInCaError> {
    let found = PluggedInCa::load_secret(store, &options.storage_namespace, now).await?;
    let Some((plugged, authority)) = found else {
        return Ok(None);
    };

    // While workloads would not accept `cacerts`, a self-signed root that they trust keeps signing.
    if published.admit(&authority, None, options, now).is_err()
        && let Some(secret) = store.secret(&options.secret_name()).await?
        && let Ok(self_signed) = RootMaterial::from_secret(secret)
        && published.roots().has_key_of(&self_signed.certificate)
    {
        return Ok(None);
    }

    Ok(Some((plugged, authority)))
}
