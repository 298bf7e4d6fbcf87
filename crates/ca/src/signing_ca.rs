//! The signer of a running CA or a command. This module reads the root list and the keys, lets
//! [`choose_signer`](crate::choice) decide, and stores the result.
//!
//! Startup, reloads and commands all take this same path. A running CA only adds its in-memory
//! state, from which it restores lost objects.

mod errors;
pub(crate) mod state;
mod storing;

use std::sync::Arc;
use std::time::Duration;

use time::OffsetDateTime;

pub use self::errors::{SignerProblem, SigningCaError};
use self::state::{CaState, LastKnown};
use crate::authority::Authority;
pub use crate::candidates::CaSource;
use crate::certificate::ParsedCertificate;
use crate::choice::NoSigner;
use crate::plugged_in::{CaFiles, PluggedInCaError};
use crate::root_list::RootList;
use crate::roots::{self, RootMaterial, RootOptions};
use crate::store::CaStore;

/// Limit for retries at startup.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(20 * 60);
const MIN_RETRY_DELAY: Duration = Duration::from_millis(500);
/// Short enough that a failed write stays reported between two attempts.
const MAX_RETRY_DELAY: Duration = Duration::from_secs(30);
/// A change takes up to three writes, and each of them can lose a race with another process.
pub(crate) const MAX_CONFLICTS: usize = 8;

/// Who chooses the signer. All actors get the same signer, but they differ in what they store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Actor {
    /// A command that only reads.
    Reader,
    /// A command that changes the CA.
    Command,
    /// A replica that is not the leader, or not yet.
    Follower,
    Leader,
}

impl Actor {
    fn is_service(self) -> bool {
        matches!(self, Self::Follower | Self::Leader)
    }
}

/// The signing key, with the root list that it was chosen by.
#[derive(Clone, Debug)]
pub struct ActiveSigner {
    pub authority: Arc<Authority>,
    pub list: RootList,
    /// The listed root that the key belongs to.
    pub root: ParsedCertificate,
    /// The Secret of a self-signed root; `None` for a plugged-in CA.
    pub own: Option<RootMaterial>,
    /// Sorted with the most serious problem first.
    pub problems: Vec<SignerProblem>,
    /// The files next to the key that the CA does not read.
    ignored: Vec<String>,
}

impl ActiveSigner {
    /// Loads the signer for a command.
    pub async fn load<S: CaStore>(
        store: &S,
        source: &CaSource,
        options: &RootOptions,
        actor: Actor,
        now: OffsetDateTime,
    ) -> Result<Self, SigningCaError> {
        let memory = &mut LastKnown::default();
        // Nothing is known about the clock yet, so no time has certainly passed.
        let proven = OffsetDateTime::UNIX_EPOCH;
        choose_and_store(store, source, options, actor, memory, now, proven).await
    }

    /// Fails if one of the CA's Secrets or files is unusable, even though another key signs.
    pub fn require_sound_files(&self) -> Result<(), SignerProblem> {
        match self.problems.iter().find(|problem| problem.is_fault()) {
            Some(fault) => Err(fault.clone()),
            None => Ok(()),
        }
    }
}

/// The signer of a running CA.
pub struct SigningCa {
    source: CaSource,
    options: RootOptions,
    signer: ActiveSigner,
    memory: LastKnown,
    /// The CA's files as of the last update, if the CA is stored in files.
    files: Option<Result<CaFiles, PluggedInCaError>>,
}

impl SigningCa {
    /// Loads the signer, and creates a root if the mesh has none. Retries while the store is
    /// unavailable, because creating a root then could replace an existing one.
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

    /// Makes one attempt to load the signer, and logs which CA is in use.
    async fn load_once<S: CaStore>(
        store: &S,
        source: &CaSource,
        options: &RootOptions,
        now: OffsetDateTime,
    ) -> Result<Self, SigningCaError> {
        // With `ExistingRoot`, another process creates the root.
        if *source != CaSource::ExistingRoot {
            create_first_root(store, source, options, now).await?;
        }

        let files = source.read_files();
        let mut memory = LastKnown::default();

        // At startup, the election has not run yet, so this replica acts as a follower. Nothing is
        // known about the clock either, so no time is proven to have passed.
        let proven = OffsetDateTime::UNIX_EPOCH;
        let signer = choose_and_store(
            store,
            source,
            options,
            Actor::Follower,
            &mut memory,
            now,
            proven,
        )
        .await?;

        let certificate = signer.authority.signer();

        // `own` is the Secret of a self-signed root. Without it, the operator has supplied (plugged
        // in) the CA.
        match &signer.own {
            Some(own) => {
                tracing::info!(secret = %own.secret.name, serial = certificate.serial, "using the self-signed CA")
            }
            None => tracing::info!(
                subject = certificate.subject_text,
                "using the plugged-in CA"
            ),
        }

        // The option is meant for a single recovery, so the operator is reminded to remove it.
        if options.replaced_root.is_some() {
            tracing::warn!(
                "the options specify a root to replace: remove its fingerprint from them once the \
                 CA has a new one"
            );
        }
        warn_about_ignored_files(&signer);

        Ok(Self {
            source: source.clone(),
            options: options.clone(),
            signer,
            memory,
            files,
        })
    }

    pub fn authority(&self) -> &Arc<Authority> {
        &self.signer.authority
    }

    /// Returns whether the CA's files have changed. They have no change notification, so they are
    /// read and compared.
    pub fn have_files_changed(&self) -> bool {
        self.source.read_files() != self.files
    }

    /// Returns when the signer or the roots next change through the passage of time alone.
    pub fn next_change(&self, now: OffsetDateTime) -> Option<OffsetDateTime> {
        let ActiveSigner {
            authority,
            list,
            own,
            ..
        } = &self.signer;

        let mut changes = vec![authority.expires_at()];
        changes.extend(list.next_change(now));
        for root in own.iter().flat_map(|own| own.roots.iter()) {
            changes.extend(root.validity_boundaries());
        }
        changes.retain(|change| *change > now);

        // A past due time is included, because a follower must keep checking until the leader has
        // renewed the root.
        changes.extend(self.due_at());
        changes.into_iter().min()
    }

    /// Returns when a self-signed root is due for renewal. Only the operator renews a plugged-in
    /// CA.
    pub fn due_at(&self) -> Option<OffsetDateTime> {
        self.signer.own.as_ref()?;
        Some(roots::due_at(
            self.authority().signer(),
            self.options.grace_percent,
        ))
    }

    /// Chooses the signer again, and returns the most serious problem. [`Self::authority`] stays
    /// unchanged if no key can sign. `proven` is a time that has certainly passed, even if the
    /// clock is ahead.
    pub async fn update<S: CaStore>(
        &mut self,
        store: &S,
        is_leader: bool,
        now: OffsetDateTime,
        proven: OffsetDateTime,
    ) -> Option<String> {
        self.files = self.source.read_files();
        let actor = if is_leader {
            Actor::Leader
        } else {
            Actor::Follower
        };
        let chosen = choose_and_store(
            store,
            &self.source,
            &self.options,
            actor,
            &mut self.memory,
            now,
            proven,
        )
        .await;
        let mut next = match chosen {
            Ok(next) => next,
            Err(error) => return Some(error.to_string()),
        };

        // An equal authority is reused, because a new instance would trigger a renewal of this
        // process's certificates. The root list revision must match too, because roots are not
        // published from an authority with an outdated one.
        let has_same_list = next.authority.list_revision() == self.authority().list_revision();
        if has_same_list && next.authority.is_same_as(self.authority()) {
            next.authority = Arc::clone(self.authority());
        }

        // The warning is logged only when the set of ignored files changes, not on every update.
        if next.ignored != self.signer.ignored {
            warn_about_ignored_files(&next);
        }

        self.signer = next;
        self.signer.problems.first().map(SignerProblem::to_string)
    }
}

/// Creates a self-signed root if there is no key, and no workload can depend on another root.
pub(crate) async fn create_first_root<S: CaStore>(
    store: &S,
    source: &CaSource,
    options: &RootOptions,
    now: OffsetDateTime,
) -> Result<(), SigningCaError> {
    let state = CaState::read(
        store,
        source,
        options,
        Actor::Reader,
        &LastKnown::default(),
        now,
    )
    .await?;
    if let Err(NoSigner::NoRootYet) = state.choose(&state.list, OffsetDateTime::UNIX_EPOCH) {
        roots::load_or_create(store, options, now).await?;
    }
    Ok(())
}

/// Chooses the signer and stores the result. Starts over if another process has written in the
/// meantime.
async fn choose_and_store<S: CaStore>(
    store: &S,
    source: &CaSource,
    options: &RootOptions,
    actor: Actor,
    memory: &mut LastKnown,
    now: OffsetDateTime,
    proven: OffsetDateTime,
) -> Result<ActiveSigner, SigningCaError> {
    let mut conflicts = 0;
    loop {
        let state = CaState::read(store, source, options, actor, memory, now).await?;
        let chosen = state.choose(&state.list, proven);
        let choice = chosen.map_err(|error| SigningCaError::without_signer(error, options))?;
        match storing::store_choice(store, &state, choice, memory).await {
            Err(error) if error.is_conflict() && conflicts < MAX_CONFLICTS => conflicts += 1,
            result => return result,
        }
    }
}

fn warn_about_ignored_files(signer: &ActiveSigner) {
    if !signer.ignored.is_empty() {
        tracing::warn!(files = ?signer.ignored, "the CA ignores these files next to its own; correct their names or remove them");
    }
}

#[cfg(test)]
mod tests;
