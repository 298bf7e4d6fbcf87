//! The commands that change the CA. Each one changes the root list or the self-signed Secret, and
//! then loads the signer as a running CA would, so an interrupted command leaves nothing to clean
//! up.

use std::time::Duration;

use portcullis_base::clock::Timestamp;
use portcullis_base::names::object::ObjectName;
use time::OffsetDateTime;

use crate::bundle::RootBundle;
use crate::candidates::{CaSource, KeyFault};
use crate::certificate::{ParsedCertificate, RootFingerprint};
use crate::choice::{SignerRank, initial_root_state, listed_root_for};
use crate::distribution::RootConfigMaps;
use crate::rollover::{self, RotationReadiness, RotationStep};
use crate::root_list::{PeerOrigin, RootList, RootState, RotationPhase};
use crate::roots::{self, RootError, RootOptions};
use crate::signing_ca::state::CaState;
use crate::signing_ca::{self, ActiveSigner, Actor, MAX_CONFLICTS, SignerProblem, SigningCaError};
use crate::store::{CaStore, StoreError};

/// Why a command failed.
#[derive(Debug, thiserror::Error)]
pub enum CommandError {
    #[error(transparent)]
    Signer(#[from] SigningCaError),
    #[error(transparent)]
    Problem(#[from] SignerProblem),
    #[error("the change was not made: {0}")]
    NotMade(SignerProblem),
    #[error("the change is stored, so do not repeat this command, but {0}")]
    Unfinished(Box<Self>),
    #[error("the CA is plugged in and has its own root certificate: `ca init` is not needed")]
    InitNotNeeded,
    #[error(
        "the CA is plugged in: change its files or its Secret instead. For another root, run `ca \
         trust` with it. If the key of an intermediate has leaked, its certificates stay valid \
         until you revoke it: add the revocation list of its issuer to ca-crl.pem"
    )]
    PluggedIn,
    #[error("the current phase is not complete: {}", .0.missing.join("; "))]
    NotReady(RotationReadiness),
    #[error("another command has changed the rotation meanwhile: see `ca show`")]
    Overtaken,
    #[error("no rotation is in progress")]
    NoRotation,
    #[error(
        "the key of the next root was not found: supply it, or end the rotation with `ca rotate-key \
         --cancel`"
    )]
    NoNextKey,
    #[error(
        "the new key signs already, and the previous one was not found: stop the CA and restore \
         it first, or finish the rotation"
    )]
    NoPreviousKey,
    #[error("the change was not made, because no key could sign afterwards")]
    WouldLoseSigner,
    #[error("{0} is not a CA certificate, or is not valid now")]
    NoRoot(String),
    #[error("{0} is a root of this CA: use `ca rotate-key` to replace it")]
    SigningRoot(String),
    #[error("{0} is the next root of this CA: use `ca rotate-key --cancel` to remove it")]
    NextRoot(String),
    #[error("no root has the fingerprint {0}: `ca show` lists them")]
    UnknownFingerprint(RootFingerprint),
}

impl CommandError {
    /// Returns whether the CA has no root yet.
    pub fn is_missing_root(&self) -> bool {
        matches!(
            self,
            Self::Signer(SigningCaError::Root(RootError::Missing(_)))
        )
    }
}

impl From<RootError> for CommandError {
    fn from(error: RootError) -> Self {
        Self::Signer(error.into())
    }
}

impl From<StoreError> for CommandError {
    fn from(error: StoreError) -> Self {
        Self::Signer(error.into())
    }
}

/// The options of `ca rotate-key`.
#[derive(Clone, Copy, Debug, Default)]
pub struct RotateKeyOptions {
    /// See [`rollover::readiness`].
    pub settle: Option<Duration>,
    /// Starts the next phase even if workloads are not ready for it.
    pub force: bool,
    /// Lets certificates from the old key authenticate their own renewal until the last phase.
    pub is_routine: bool,
}

/// The result of a command that changes the trusted roots.
#[derive(Debug)]
pub struct TrustChange {
    pub signer: ActiveSigner,
    pub warnings: Vec<String>,
}

/// The CA that commands work on.
pub struct Commands<'a, S> {
    pub store: &'a S,
    pub source: &'a CaSource,
    pub options: &'a RootOptions,
    pub maps: &'a RootConfigMaps,
    pub now: OffsetDateTime,
}

impl<S: CaStore> Commands<'_, S> {
    /// Loads the signer for a read-only command.
    pub async fn signer(&self) -> Result<ActiveSigner, CommandError> {
        self.load(Actor::Reader).await
    }

    /// Creates a self-signed root if there is none, and stores what is missing.
    pub async fn init(&self) -> Result<ActiveSigner, CommandError> {
        signing_ca::create_first_root(self.store, self.source, self.options, self.now).await?;

        let found = self.signer().await?;
        found.require_sound_files()?;
        if found.own.is_none() && self.options.replaced_root.is_none() {
            return Err(CommandError::InitNotNeeded);
        }
        self.prepare().await
    }

    /// Renews the self-signed root with the same key and subject.
    pub async fn renew(&self, only_if_due: bool) -> Result<ActiveSigner, CommandError> {
        let state = self.read().await?;
        let secret = match state.candidates.first() {
            // A root that is not yet valid cannot be loaded, and renewing it is the fix.
            Some(Err(KeyFault::SelfSigned(RootError::NotYetValid { secret, .. })))
                if !only_if_due =>
            {
                secret.clone()
            }
            _ => {
                let signer = self.prepare().await?;
                let secret = self_signed_secret(&signer)?;
                if only_if_due
                    && !roots::is_due(
                        signer.authority.signer(),
                        self.options.grace_percent,
                        self.now,
                    )
                {
                    return Ok(signer);
                }
                secret
            }
        };

        roots::rotate(self.store, &options_for(&secret, &state), self.now).await?;
        self.finish().await
    }

    /// Enters the next phase of a key rotation, once workloads are ready for it or if forced. The
    /// phases are: trust the new root, sign with its key, and drop the old root.
    pub async fn advance(&self, advance: RotateKeyOptions) -> Result<ActiveSigner, CommandError> {
        let before = self.prepare().await?;
        let readiness = rollover::readiness(
            self.store,
            &before,
            self.options,
            self.maps,
            advance.settle,
            self.now,
        )
        .await?;
        if !advance.force && !readiness.is_complete() {
            return Err(CommandError::NotReady(readiness));
        }

        let since = Timestamp::from(self.now);
        let rotation = before.list.rotation();
        let step = RotationStep::after(&before);

        // The key is stored before the list, so that the list never names a root whose key is
        // missing.
        let new_root = match step {
            RotationStep::Trust => Some(self.store_next_key(&before).await?),
            RotationStep::Sign | RotationStep::Drop => None,
        };

        let edit = |list: &mut RootList, state: &CaState| {
            // Another process has changed the phase since readiness was checked.
            if list.rotation() != rotation {
                return Err(CommandError::Overtaken);
            }

            if let Some(root) = &new_root {
                let is_routine = advance.is_routine;
                list.set(root, RootState::Next { since, is_routine });
            } else if step == RotationStep::Sign {
                let root = root_with_key(state, list, RootState::is_next)
                    .ok_or(CommandError::NoNextKey)?;
                // `--routine` lets certificates from the old key authenticate their own renewal
                // until the last phase. It only has to be given once per rotation.
                let was_routine = rotation.is_some_and(|rotation| rotation.is_routine);
                list.sign_under(&root, advance.is_routine || was_routine, since);
            } else {
                list.end_rotation();
            }
            Ok(Vec::new())
        };
        Ok(self.change(edit).await?.signer)
    }

    /// Moves a rotation back by one phase.
    pub async fn cancel(&self) -> Result<ActiveSigner, CommandError> {
        let edit = |list: &mut RootList, state: &CaState| {
            let rotation = list.rotation().ok_or(CommandError::NoRotation)?;
            match rotation.phase {
                RotationPhase::Trust => list.set_all(RootState::is_next, RootState::Retired),
                // Certificates from the new key are in use, so its root must stay trusted for now.
                RotationPhase::Sign => {
                    let root = root_with_key(state, list, RootState::is_previous)
                        .ok_or(CommandError::NoPreviousKey)?;
                    let next = RootState::Next {
                        since: self.now.into(),
                        is_routine: rotation.is_routine,
                    };
                    list.set_all(RootState::is_signing, next);
                    list.set(&root, RootState::Signing);
                }
            }
            Ok(Vec::new())
        };
        Ok(self.change(edit).await?.signer)
    }

    /// Makes workloads trust `roots`, even if they were retired.
    pub async fn trust(&self, roots: &RootBundle) -> Result<TrustChange, CommandError> {
        for root in roots.iter() {
            // A certificate that is not a CA, or not currently valid, cannot verify any workload.
            if !root.permissions.is_ca || !root.is_valid_at(self.now) {
                return Err(CommandError::NoRoot(root.describe()));
            }
        }

        // `PluggedInMissing` means that this command cannot see the operator's CA files. They may
        // have a key under the new root, which would sign at once, before workloads trust that
        // root.
        match self.signer().await {
            Ok(signer) if signer.problems.contains(&SignerProblem::PluggedInMissing) => {
                return Err(CommandError::NotMade(SignerProblem::PluggedInMissing));
            }
            // A failure to load the signer is only fatal if there are no keys at all, because
            // trusting a key's root may be the fix.
            Err(error) if self.read().await?.candidates.is_empty() => return Err(error),
            Ok(_) | Err(_) => {}
        }

        self.change(|list, state| {
            let mut warnings = Vec::new();
            for root in roots.iter() {
                warnings.extend(add_root(root, list, state));
            }

            // A self-signed root is its own issuer, so it passes this check.
            let trusted = list.roots(RootState::is_trusted);
            for root in roots.iter() {
                if !trusted.iter().any(|issuer| root.is_issued_by(issuer)) {
                    warnings.push(format!(
                        "{} is not self-signed, so peers with OpenSSL reject its certificates: add \
                         its root",
                        root.describe()
                    ));
                }
            }
            Ok(warnings)
        })
        .await
    }

    /// Retires `roots`, along with all versions that share their keys.
    pub async fn distrust(&self, roots: &RootBundle) -> Result<TrustChange, CommandError> {
        self.change(|list, state| {
            let mut warnings = Vec::new();
            for root in roots.iter() {
                warnings.extend(retire_root(root, list, state)?);
            }
            Ok(warnings)
        })
        .await
    }

    /// Returns the listed root that has this fingerprint.
    pub async fn listed_root(
        &self,
        fingerprint: &RootFingerprint,
    ) -> Result<RootBundle, CommandError> {
        let state = self.read().await?;
        match state.list.find(fingerprint) {
            Some(listed) => Ok(RootBundle::new([listed.certificate.clone()])),
            None => Err(CommandError::UnknownFingerprint(fingerprint.clone())),
        }
    }

    /// Generates the next key and root for a rotation, and stores them alongside the signing key.
    async fn store_next_key(
        &self,
        signer: &ActiveSigner,
    ) -> Result<ParsedCertificate, CommandError> {
        let options = options_for(&self_signed_secret(signer)?, &self.read().await?);
        let mut own = roots::read(self.store, &options).await?;
        if !own.certificate.has_key_of(&signer.root) {
            return Err(CommandError::Overtaken);
        }

        let root = own.generate_next_key(&options, self.now)?;
        self.store.write_secret(&own.secret).await?;
        Ok(root)
    }

    /// Applies `edit` to the root list and stores the result. `edit` returns warnings, and runs
    /// again if another process changes the list in the meantime.
    async fn change(
        &self,
        edit: impl Fn(&mut RootList, &CaState) -> Result<Vec<String>, CommandError>,
    ) -> Result<TrustChange, CommandError> {
        let mut conflicts = 0;
        loop {
            let state = self.read().await?;

            // `UNPROVEN` says that no time is known to have passed, because a command has not
            // observed the clock.
            let (mut list, had_signer) = match state.choose(&state.list, UNPROVEN) {
                Ok(choice) => (choice.list, true),
                // After a key is lost, trusting the root of a new key is one way to recover. That
                // needs an existing list to add the root to.
                Err(error) if error.is_loss() && state.list.iter().len() > 0 => {
                    (state.list.clone(), false)
                }
                Err(error) => {
                    return Err(SigningCaError::without_signer(error, self.options).into());
                }
            };

            let warnings = edit(&mut list, &state)?;

            // An edit must not leave a working CA without a signer.
            if had_signer && state.choose(&list, UNPROVEN).is_err() {
                return Err(CommandError::WouldLoseSigner);
            }

            match state.store_list(self.store, &list).await {
                Ok(_) => {
                    let signer = self.finish().await?;
                    return Ok(TrustChange { signer, warnings });
                }
                // Another process has changed the list, so the edit is applied again to the new
                // version.
                Err(error) if error.is_conflict() && conflicts < MAX_CONFLICTS => conflicts += 1,
                Err(error) => {
                    return Err(CommandError::NotMade(SignerProblem::ListNotStored(error)));
                }
            }
        }
    }

    /// Reads the CA's state. Fails if the root list cannot be read, because a command would then
    /// undo earlier changes.
    async fn read(&self) -> Result<CaState, CommandError> {
        let memory = Default::default();
        let state = CaState::read(
            self.store,
            self.source,
            self.options,
            Actor::Command,
            &memory,
            self.now,
        )
        .await?;
        match state.published.list_map() {
            Ok(_) => Ok(state),
            Err(error) => Err(CommandError::NotMade(SignerProblem::ListNotStored(error))),
        }
    }

    /// Brings the Secrets in line with the root list before a command builds on them.
    async fn prepare(&self) -> Result<ActiveSigner, CommandError> {
        self.read().await?;
        let signer = self.load(Actor::Command).await?;
        signer.require_sound_files()?;
        match list_problem(&signer) {
            Some(problem) => Err(CommandError::NotMade(problem)),
            None => Ok(signer),
        }
    }

    /// Stores the consequences of the change that a command has just made.
    async fn finish(&self) -> Result<ActiveSigner, CommandError> {
        let unfinished = |error: CommandError| CommandError::Unfinished(Box::new(error));
        let signer = self.load(Actor::Command).await.map_err(unfinished)?;
        match list_problem(&signer) {
            Some(problem) => Err(unfinished(problem.into())),
            None => Ok(signer),
        }
    }

    async fn load(&self, actor: Actor) -> Result<ActiveSigner, CommandError> {
        Ok(ActiveSigner::load(self.store, self.source, self.options, actor, self.now).await?)
    }
}

/// A command has not observed the clock, so it cannot be sure that any time has passed.
const UNPROVEN: OffsetDateTime = OffsetDateTime::UNIX_EPOCH;

/// Makes `root` trusted, and returns a warning if the operator needs to know more.
fn add_root(root: &ParsedCertificate, list: &mut RootList, state: &CaState) -> Option<String> {
    let before = list.state_of(root);
    let after = match before {
        None | Some(RootState::Retired) => initial_root_state(
            root,
            PeerOrigin::Command,
            list,
            &state.candidates,
            state.now,
        ),
        // A peer is another CA's root. Recording the command as its origin keeps it trusted even if
        // the flag or file that added it drops it.
        Some(RootState::Peer { .. }) => RootState::peer(PeerOrigin::Command),
        // A bundle often includes the CA's own roots, which keep their state so that a rotation
        // still retires them.
        Some(own) => own,
    };
    list.set(root, after);

    let name = root.describe();

    // A root that a key is already waiting for starts a rotation as its next root. The advice is
    // given only once, when the root enters that state.
    if after.is_next() && before != Some(after) {
        return Some(format!(
            "{name} is the next root. Unless the current key has leaked, continue with `ca \
             rotate-key --routine`: otherwise clients without a token cannot renew from phase 2 on"
        ));
    }
    match before? {
        RootState::Retired => Some(format!("{name} was retired, and is trusted again")),
        RootState::Previous { .. } => Some(format!(
            "phase 3 still drops {name}: if it belongs to another CA, add it again afterwards"
        )),
        RootState::Next { .. } | RootState::Signing | RootState::Peer { .. } => None,
    }
}

/// Retires `root`, or returns a warning if it was not trusted. Fails for the next root of a
/// rotation, and for a root that the signer needs.
fn retire_root(
    root: &ParsedCertificate,
    list: &mut RootList,
    state: &CaState,
) -> Result<Option<String>, CommandError> {
    let name = root.describe();
    let before = match list.state_of(root) {
        // This is not an error, so that a script can repeat the command.
        None | Some(RootState::Retired) => {
            return Ok(Some(format!(
                "{name} was not removed, because it is not trusted: compare it with the trusted roots"
            )));
        }
        Some(RootState::Next { .. }) => return Err(CommandError::NextRoot(name)),
        Some(before) => before,
    };
    list.set(root, RootState::Retired);

    // A cross-signed key still signs, under its other root.
    let still_signs = || {
        state.choose(list, UNPROVEN).is_ok_and(|choice| {
            choice.rank == SignerRank::Signs && choice.key.authority.chains_to(root, state.now)
        })
    };
    if before.is_signing() && !still_signs() {
        return Err(CommandError::SigningRoot(name));
    }
    Ok(None)
}

/// Returns the first root in a wanted state for which a candidate key exists.
fn root_with_key(
    state: &CaState,
    list: &RootList,
    is_wanted: fn(RootState) -> bool,
) -> Option<ParsedCertificate> {
    let keys = state.candidates.iter().flatten();
    let listed = keys
        .filter_map(|key| listed_root_for(key, list, state.now))
        .find(|listed| is_wanted(listed.state))?;
    Some(listed.certificate.clone())
}

/// Returns the name of the self-signed Secret, provided that it holds the signing key.
fn self_signed_secret(signer: &ActiveSigner) -> Result<ObjectName, CommandError> {
    let own = signer.own.as_ref().ok_or(CommandError::PluggedIn)?;
    for problem in &signer.problems {
        if let SignerProblem::OwnSecretRefused(_) | SignerProblem::OwnSecretNotStored(..) = problem
        {
            return Err(CommandError::NotMade(problem.clone()));
        }
    }
    Ok(own.secret.name.clone())
}

fn list_problem(signer: &ActiveSigner) -> Option<SignerProblem> {
    let mut problems = signer.problems.iter();
    problems
        .find(|problem| matches!(problem, SignerProblem::ListNotStored(_)))
        .cloned()
}

fn options_for(secret: &ObjectName, state: &CaState) -> RootOptions {
    RootOptions {
        secret: secret.name.to_string(),
        ..state.options.clone()
    }
}
