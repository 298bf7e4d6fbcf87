//! The roots and the rotation phase in the self-signed Secret. That Secret is the CA's whole backup,
//! and all that Citadel reads. [`export`] keeps it current, and [`import`] builds a list from it.

use std::time::Duration;

use portcullis_base::clock::Timestamp;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use super::{PeerOrigin, RootList, RootState, RotationPhase};
use crate::bundle::RootBundle;
use crate::roots::RootMaterial;

const PHASE: &str = "ca.portcullis.dev/rollover-phase";
const TRUST_PHASE: &str = "trust";
const SIGN_PHASE: &str = "sign";
const SINCE: &str = "ca.portcullis.dev/rollover-since";
/// The longest workload TTL, in seconds.
const LONGEST_TTL: &str = "ca.portcullis.dev/longest-life";
/// The fingerprints of the roots that outlast a rotation, separated by spaces.
const FOREIGN_ROOTS: &str = "ca.portcullis.dev/foreign-roots";

/// Builds the list of the `published` roots, with the states that the self-signed Secret `own`
/// gives them. `outdated` is a stored list that [no longer counts](super::stored::is_outdated), or
/// an empty one.
pub fn import(
    published: &RootBundle,
    own: Option<&RootMaterial>,
    outdated: &RootList,
    now: OffsetDateTime,
) -> RootList {
    let mut list = outdated.clone();

    // Anything may have changed since that list, so only peers (roots of other CAs) and
    // previous roots that are still published keep their state. The other published roots become
    // peers below, until the Secret says otherwise.
    for listed in outdated.iter() {
        let root = &listed.certificate;
        match listed.state {
            RootState::Peer { .. } | RootState::Previous { .. } if published.has_key_of(root) => {}

            // A root from `--root-cert` is forgotten instead of retired, so that the flag can add
            // it again.
            RootState::Peer {
                added_by: PeerOrigin::Flag,
            } => list.forget(root),
            _ => list.set(root, RootState::Retired),
        }
    }
    for root in published.iter() {
        let state = list.state_of(root).filter(|state| state.is_trusted());
        list.set(root, state.unwrap_or(RootState::peer(PeerOrigin::Unknown)));
    }

    // A Secret whose key no workload trusts is a leftover or comes from a backup. The same goes for
    // one whose root is a previous root while its successor, the signing root, is still published.
    // Such a Secret's annotations are ignored.
    let signing_roots = outdated.roots(RootState::is_signing);
    let has_successor = signing_roots.iter().any(|root| published.has_key_of(root));
    if let Some(own) = own
        && let Some(state) = list.state_of(&own.certificate)
        && state.is_trusted()
        && !(state.is_previous() && has_successor)
    {
        apply_annotations(&mut list, own, outdated, now);
    }
    list
}

/// Gives the roots in the self-signed Secret `own` the states in its annotations.
fn apply_annotations(
    list: &mut RootList,
    own: &RootMaterial,
    outdated: &RootList,
    now: OffsetDateTime,
) {
    let annotation = |name| own.secret.annotations.get(name).map_or("", String::as_str);
    let since = Timestamp::from(OffsetDateTime::parse(annotation(SINCE), &Rfc3339).unwrap_or(now));

    // The annotations do not record whether a rotation is routine, which lets certificates under
    // the previous root authenticate their own renewal. So only the outdated list can tell.
    let is_routine = outdated
        .rotation()
        .is_some_and(|rotation| rotation.is_routine);

    for root in own.roots.iter() {
        // The Secret may come from a backup, so it cannot add trust in a root that is not
        // published.
        if !list.state_of(root).is_some_and(RootState::is_trusted) {
            continue;
        }

        // These roots belong to other CAs, so they must outlast a rotation, like a root from
        // `ca trust`.
        if annotation(FOREIGN_ROOTS).contains(&root.fingerprint().to_string()) {
            list.set(root, RootState::peer(PeerOrigin::Command));
        // In the sign phase, the CA's other roots are the ones being replaced.
        } else if annotation(PHASE) == SIGN_PHASE {
            let may_renew = is_routine;
            list.set(root, RootState::Previous { since, may_renew });
        }
    }
    list.set(&own.certificate, RootState::Signing);

    if let Some(next) = own.next_key() {
        let state = list.state_of(&next.certificate);

        // An unlisted next root only counts during the trust phase, and a retired one never
        // returns.
        if state.map_or(annotation(PHASE) == TRUST_PHASE, RootState::is_trusted) {
            list.set(&next.certificate, RootState::Next { since, is_routine });
        }
    }

    let longest_ttl = annotation(LONGEST_TTL)
        .parse()
        .ok()
        .map(Duration::from_secs);
    // A rotation must wait for the longest TTL that was ever in use, so the value never decreases.
    list.service.longest_ttl = list.service.longest_ttl.max(longest_ttl);
}

/// Writes the state of `list` into the self-signed Secret `own`, which must hold the signing key.
pub fn export(list: &RootList, own: &mut RootMaterial) {
    // The `--root-cert` roots must disappear when that flag is removed.
    let others =
        list.roots(|state| state.is_trusted() && state != RootState::peer(PeerOrigin::Flag));
    own.set_other_roots(&others);

    // After a restore, a rotation retires all other roots, except the ones marked as foreign.
    let is_foreign = |state| {
        state == RootState::peer(PeerOrigin::Command) || state == RootState::peer(PeerOrigin::Files)
    };
    let foreign = list.roots(is_foreign);
    let foreign: Vec<_> = foreign
        .iter()
        .map(|root| root.fingerprint().to_string())
        .collect();

    let mut annotations = rotation_annotations(list, own);
    if !foreign.is_empty() {
        annotations.push((FOREIGN_ROOTS, foreign.join(" ")));
    }
    if let Some(ttl) = list.service.longest_ttl {
        annotations.push((LONGEST_TTL, ttl.as_secs().to_string()));
    }

    // The annotations of a finished rotation or of a removed root must not remain. `LONGEST_TTL`
    // never decreases, so it needs no removal.
    for name in [PHASE, SINCE, FOREIGN_ROOTS] {
        own.secret.annotations.remove(name);
    }
    for (name, value) in annotations {
        own.secret.annotations.insert(name.to_owned(), value);
    }
}

/// Returns the annotations that describe the rotation. There are none unless a restored CA could
/// continue it with the keys in `own`.
fn rotation_annotations(list: &RootList, own: &RootMaterial) -> Vec<(&'static str, String)> {
    let Some(rotation) = list.rotation() else {
        return Vec::new();
    };
    let since = OffsetDateTime::from_unix_timestamp(rotation.since.unix()).ok();
    let Some(since) = since.and_then(|since| since.format(&Rfc3339).ok()) else {
        return Vec::new();
    };

    let next = own.next_key();
    let has_next_key = next.is_some_and(|next| {
        list.state_of(&next.certificate)
            .is_some_and(RootState::is_next)
    });
    let has_new_key = list.state_of(&own.certificate) == Some(RootState::Signing);

    let phase = match rotation.phase {
        RotationPhase::Trust if has_next_key => TRUST_PHASE,
        RotationPhase::Sign if has_new_key => SIGN_PHASE,
        RotationPhase::Trust | RotationPhase::Sign => return Vec::new(),
    };
    vec![(PHASE, phase.to_owned()), (SINCE, since)]
}
