//! Stores the result of choosing a signer: the self-signed Secret, the copy of the key, and the
//! root list. The keys come first, so that the list never names a key that no Secret holds.

use super::state::{CaState, LastKnown};
use super::{ActiveSigner, Actor, SignerProblem, SigningCaError};
use crate::candidates::KeyOrigin;
use crate::candidates::copy::{self, ReplacedKey};
use crate::choice::{SignerChoice, listed_root_for};
use crate::plugged_in;
use crate::root_list::{RootList, RootState, in_secret};
use crate::roots::RootMaterial;
use crate::store::{CaStore, RawSecret, StoreError};

/// How a self-signed root's Secret differs from its expected content.
#[derive(Clone, Copy, PartialEq, Eq)]
enum OwnSecretState {
    Current,
    /// The Secret has the right key, but its other content is out of date.
    Outdated,
    /// The Secret has a key that the CA no longer signs with.
    Superseded,
    Missing,
    /// The Secret is damaged or has an unknown key. That may be the key's only copy, so it is never
    /// overwritten.
    Unknown,
}

/// Stores the self-signed Secret, the key copy and the root list, as far as the actor may, and
/// returns the signer. Fails if another process wrote first, or if a renewed root cannot be stored.
/// Other failures are listed as the signer's problems.
///
/// `own` is the Secret of a self-signed root, and `None` for an operator-supplied (plugged-in) CA.
/// The key copy is a backup in a second Secret.
pub async fn store_choice<S: CaStore>(
    store: &S,
    state: &CaState,
    choice: SignerChoice<'_>,
    memory: &mut LastKnown,
) -> Result<ActiveSigner, SigningCaError> {
    let key = choice.key;

    // Commands that change the CA and the leader do the routine writes. A follower writes only in
    // the cases below, and a reader only to store a renewed root.
    let is_writer = matches!(state.actor, Actor::Command | Actor::Leader);
    let own = key
        .own
        .as_ref()
        .map(|own| expected_secret(own, state, &choice.list));
    let own_secret = own.as_ref().map(|(_, found)| *found);
    let own = own.map(|(own, _)| own);
    let mut problems = choice_problems(&choice, own_secret, state);

    if let (Some(own), Some(found)) = (&own, own_secret) {
        let name = own.secret.name.clone();

        // A renewed root must be stored before it signs, so any actor writes it, and a failure to
        // do so is fatal. An unknown key may be the only copy, so it is never overwritten.
        let should_write = match found {
            OwnSecretState::Current | OwnSecretState::Unknown => false,
            OwnSecretState::Outdated | OwnSecretState::Superseded => is_writer || key.is_renewed,
            // Every replica does this, because there may be no leader and a create never
            // overwrites.
            OwnSecretState::Missing => state.actor != Actor::Reader || key.is_renewed,
        };

        // An outdated Secret still has the signing key, whereas a superseded one has a former key.
        let lacks_key = matches!(found, OwnSecretState::Superseded | OwnSecretState::Missing);
        if should_write {
            match store.write_secret(&own.secret).await {
                Ok(()) if lacks_key => {
                    tracing::info!(secret = %name, "wrote the key that signs to the Secret of the CA")
                }
                Ok(()) => {}
                Err(error) if key.is_renewed => return Err(error.into()),
                Err(error) => problems.push(SignerProblem::OwnSecretNotStored(
                    name,
                    unless_conflict(error)?,
                )),
            }
        // A read-only command cannot repair the Secret, so it reports the problem.
        } else if lacks_key && state.actor == Actor::Reader {
            problems.push(SignerProblem::OwnSecretOutdated(name));
        }
    }

    // A key under another trusted root can sign as a last resort. It must not replace the copy of
    // the real signing key, which a wrong clock may be keeping out of use.
    if choice.list.state_of(&choice.root) == Some(RootState::Signing) {
        let original = match &own {
            Some(own) => copy::detached(&own.secret),
            None => plugged_in::as_secret(&key.authority, &state.options.storage_namespace),
        };

        // If the Secret cannot be overwritten, the copy is the only place where a renewed root can
        // be stored.
        let is_only_renewed_copy = key.is_renewed && own_secret == Some(OwnSecretState::Unknown);

        // A self-signed key is always copied. A plugged-in key from files is only copied on
        // request, because operators use files to keep it out of etcd.
        let may_copy = own.is_some() || state.copies_plugged_in;
        if (is_writer && may_copy) || is_only_renewed_copy {
            let copy = &state.locations.copy;
            match copy
                .write(store, &original, replaced_key(&choice, state))
                .await
            {
                Ok(()) => {}
                Err(error) if is_only_renewed_copy => return Err(error.into()),
                Err(error) => problems.push(SignerProblem::CopyNotStored(
                    copy.name().clone(),
                    unless_conflict(error)?,
                )),
            }
        }
        memory.key = Some(original);
    }

    // Operators use files to keep a key out of etcd, but an earlier release or `--key-copy` may
    // have left a copy there. A command must not remove it, because only the service knows whether
    // that flag is set.
    if state.actor == Actor::Leader && key.place == KeyOrigin::PluggedIn && !state.copies_plugged_in
    {
        let copy = &state.locations.copy;
        if let Err(error) = copy.remove_key(store, key.authority.signer()).await {
            problems.push(SignerProblem::CopyNotRemoved(
                copy.name().clone(),
                unless_conflict(error)?,
            ));
        }
    }

    let SignerChoice {
        mut list,
        mut authority,
        ..
    } = choice;

    // Changes to a stored list are only remembered once they are stored too. A list that was never
    // stored, which has revision 0, is remembered as it is.
    let mut remembered = if state.known_list.revision() == 0 {
        list.clone()
    } else {
        state.known_list.clone()
    };
    // A follower also writes back a list that the store has lost. If it kept a newer revision to
    // itself, it would miss later changes.
    if is_writer || (state.actor == Actor::Follower && state.has_store_lost_list()) {
        match state.store_list(store, &list).await {
            Ok(stored) => {
                // A CA in files may have no permission for Secrets. In any other case, copying the
                // key has failed too, and that is reported.
                if let Err(error) = state.locations.copy.write_list(store, &stored).await {
                    tracing::debug!(%error, "cannot copy the list of roots");
                }
                authority.set_list_revision(stored.revision());
                remembered = stored.clone();
                list = stored;
            }
            Err(error) => problems.push(SignerProblem::ListNotStored(unless_conflict(error)?)),
        }
    }
    memory.list = Some(remembered);

    Ok(ActiveSigner {
        authority: authority.into(),
        list,
        root: choice.root,
        own,
        problems,
        ignored: key.ignored.clone(),
    })
}

/// Decides what happens to the previously copied key. A restore can bring back an earlier key, and
/// the copy may be all that is left of the later one. So it is kept, unless the CA has stopped
/// using it or its certificate expires before the new one.
fn replaced_key(choice: &SignerChoice<'_>, state: &CaState) -> ReplacedKey {
    let signer = choice.key.authority.signer();
    let copied = state.locations.copy.content().and_then(copy::signer_in);
    let Some(copied) = copied.filter(|copied| !copied.has_key_of(signer)) else {
        return ReplacedKey::Same;
    };

    let mut keys = state.candidates.iter().flatten();
    let key = keys.find(|key| key.authority.signer().has_key_of(&copied));
    let root = key.and_then(|key| listed_root_for(key, &choice.list, state.now));
    let is_given_up = root.is_some_and(|root| root.state.is_previous() || !root.state.is_trusted());
    if is_given_up || copied.not_after < signer.not_after {
        ReplacedKey::Delete
    } else {
        ReplacedKey::Keep
    }
}

/// Returns the Secret as it should be while `own` signs, ready to replace the stored one, and how
/// the stored one differs.
fn expected_secret(
    own: &RootMaterial,
    state: &CaState,
    list: &RootList,
) -> (RootMaterial, OwnSecretState) {
    let mut expected = own.clone();

    // The next key is kept if the list names it as next. A key that the list does not name yet is
    // kept too, because a command is about to add it.
    let is_next = |own: &&RootMaterial| {
        list.state_of(&own.certificate)
            .is_some_and(RootState::is_next)
    };
    let mut own_keys = state
        .candidates
        .iter()
        .flatten()
        .filter_map(|key| key.own.as_ref());
    // Once the next key itself signs, it must not also be stored as the next key.
    let listed_next = own_keys
        .find(is_next)
        .filter(|next| !next.certificate.has_key_of(&own.certificate));
    let unlisted_next = own
        .next_key()
        .filter(|next| list.state_of(&next.certificate).is_none());
    expected.set_next_key(listed_next.or(unlisted_next.as_ref()));
    in_secret::export(list, &mut expected);

    let (name, stored) = state.locations.target_secret(own);
    let found = match stored {
        None => OwnSecretState::Missing,
        // A Secret that is damaged or forbidden may hold the only copy of a key. `Unknown` keeps it
        // from being overwritten.
        Some(Err(_)) => OwnSecretState::Unknown,
        Some(Ok(stored)) => compare(stored, &expected, list),
    };

    // The type, labels and owners come from the Secret that is being replaced. A missing or unknown
    // Secret is not replaced, so it is no template.
    let template = match stored {
        Some(Ok(stored)) if found != OwnSecretState::Unknown => stored.secret.clone(),
        _ => copy::detached(&expected.secret),
    };
    expected.secret = RawSecret {
        name,
        data: expected.secret.data,
        annotations: expected.secret.annotations,
        ..template
    };
    (expected, found)
}

/// Classifies the `stored` Secret. A different key may only be overwritten if the CA has stopped
/// using it, or keeps it as the next key.
fn compare(stored: &RootMaterial, expected: &RootMaterial, list: &RootList) -> OwnSecretState {
    if stored.certificate.has_key_of(&expected.certificate) {
        let is_current = stored.secret.data == expected.secret.data
            && stored.secret.annotations == expected.secret.annotations;
        return if is_current {
            OwnSecretState::Current
        } else {
            OwnSecretState::Outdated
        };
    }

    let is_kept = expected
        .next_key()
        .is_some_and(|next| next.certificate.has_key_of(&stored.certificate));
    match list.state_of(&stored.certificate) {
        Some(RootState::Previous { .. } | RootState::Retired) => OwnSecretState::Superseded,
        _ if is_kept => OwnSecretState::Superseded,
        _ => OwnSecretState::Unknown,
    }
}

/// Returns the problems with `choice` itself that the operator must know about.
fn choice_problems(
    choice: &SignerChoice<'_>,
    own_secret: Option<OwnSecretState>,
    state: &CaState,
) -> Vec<SignerProblem> {
    let mut problems = Vec::new();
    for refusal in &choice.refusals {
        // A rejected self-signed Secret does not matter if the CA repairs it, or signs with a
        // plugged-in CA.
        if !refusal.is_about_self_signed() {
            problems.push(SignerProblem::Refused(refusal.clone()));
        } else if own_secret == Some(OwnSecretState::Unknown) {
            problems.push(SignerProblem::OwnSecretRefused(refusal.clone()));
        }
    }

    let key = choice.key;
    if choice.authority.is_waiting() {
        problems.push(SignerProblem::Waiting(choice.root.describe()));
    } else if choice.list.state_of(&choice.root) != Some(RootState::Signing) {
        problems.push(SignerProblem::StandIn(choice.root.describe()));
    // A spare that is not self-signed is the copy of a plugged-in CA whose original is gone.
    } else if key.place == KeyOrigin::Spare
        && key.own.is_none()
        && state.locations.plugged_in().is_none()
    {
        problems.push(SignerProblem::PluggedInMissing);
    }
    problems
}

/// Returns a conflict as `Err`, so that everything is read again, and any other error as `Ok`, to
/// be reported.
fn unless_conflict(error: StoreError) -> Result<StoreError, StoreError> {
    if error.is_conflict() {
        Err(error)
    } else {
        Ok(error)
    }
}
