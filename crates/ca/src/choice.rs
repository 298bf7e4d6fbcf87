//! `choose_signer` decides which key signs. It is used at startup, after a change and in commands,
//! for both self-signed and plugged-in CAs. It does no I/O.

mod refusals;

use portcullis_base::clock::Timestamp;
use time::OffsetDateTime;

pub use self::refusals::{KeyRejection, NoSigner};
use crate::authority::{Authority, TrustWarning};
use crate::bundle::RootBundle;
use crate::candidates::{CandidateKey, CandidateResult, KeyOrigin};
use crate::certificate::{ParsedCertificate, RootFingerprint};
use crate::published::PublishedTrust;
use crate::root_list::{ListedRoot, PeerOrigin, RootList, RootState};

/// The inputs to the choice, other than the root list and the keys.
pub(crate) struct SignerContext<'a> {
    /// Supplies the CRLs that workloads already have.
    pub published: &'a PublishedTrust,
    /// The roots from `--root-cert`.
    pub flag_roots: &'a RootBundle,
    /// The root that `--replace-root` abandons.
    pub replaced_root: Option<&'a RootFingerprint>,
    pub now: OffsetDateTime,
    /// A time that has certainly passed, even if the clock is ahead.
    pub proven: OffsetDateTime,
}

/// How suitable a key is for signing, best first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum SignerRank {
    /// The key belongs to the signing root.
    Signs,
    /// The key belongs to the signing root, but a CRL revokes it. It issues nothing, but the CRL
    /// must still be published.
    Revoked,
    /// The key belongs to another trusted root, and is a last resort.
    StandsIn,
    /// No workload can depend on a root yet, so the key's own root becomes the signing root.
    Bootstraps,
}

/// The key that signs, with the root list and authority that result from choosing it.
pub(crate) struct SignerChoice<'a> {
    pub key: &'a CandidateKey,
    pub rank: SignerRank,
    /// The root that the key belongs to.
    pub root: ParsedCertificate,
    /// The root list, including the roots that this key and `--root-cert` add.
    pub list: RootList,
    /// The authority, which trusts the roots in `list`.
    pub authority: Authority,
    /// Why the operator's higher-precedence keys were not chosen.
    pub refusals: Vec<KeyRejection>,
}

/// Chooses the best-ranked candidate key. Candidates are in order of precedence, so the first one
/// wins a tie.
///
/// A spare is a key that the CA has set aside, such as its backup copy. To bootstrap is to make a
/// key's root the first one that workloads trust.
pub(crate) fn choose_signer<'a>(
    list: &RootList,
    candidates: &'a [CandidateResult],
    context: &SignerContext<'_>,
) -> Result<SignerChoice<'a>, NoSigner> {
    let list = apply_replace_root(list, candidates, context);

    let mut best: Option<SignerChoice<'a>> = None;
    let mut refusals = Vec::new();
    for (position, candidate) in candidates.iter().enumerate() {
        let key = match candidate {
            Ok(key) => key,
            Err(fault) => {
                refusals.push(KeyRejection::Fault(fault.clone()));
                continue;
            }
        };

        // The CA's copy of a revoked key lacks the CRL, so it would seem usable and outrank the
        // original. It is skipped.
        if best
            .as_ref()
            .is_some_and(|best| best.rank == SignerRank::Revoked && has_same_key(best.key, key))
        {
            continue;
        }

        // Only the operator's top-precedence key may bootstrap a mesh. A spare must not define new
        // trust.
        let may_bootstrap = position == 0 && key.place != KeyOrigin::Spare;
        let evaluated = evaluate_key(key, may_bootstrap, &list, candidates, context);
        let refusal = match &evaluated {
            Ok(choice) => why_not_first_choice(choice),
            Err(refusal) => Some(refusal.clone()),
        };

        // Ranks are ordered best first. The choice keeps the refusals so far, which explain why
        // earlier candidates were passed over.
        if let Ok(choice) = evaluated
            && best.as_ref().is_none_or(|best| choice.rank < best.rank)
        {
            let refusals = refusals.clone();
            best = Some(SignerChoice { refusals, ..choice });
        }

        // No later candidate can rank higher.
        if best
            .as_ref()
            .is_some_and(|best| best.rank == SignerRank::Signs)
        {
            break;
        }

        // Spares are the CA's own, so the operator has nothing to fix if one is skipped.
        if key.place != KeyOrigin::Spare {
            refusals.extend(refusal);
        }
    }

    best.ok_or_else(|| NoSigner::new(&list, refusals, context.published.damage()))
}

/// Returns the listed root that `key` chains to. A cross-signed key has several, and the most
/// active one is returned.
pub(crate) fn listed_root_for<'a>(
    key: &CandidateKey,
    list: &'a RootList,
    now: OffsetDateTime,
) -> Option<&'a ListedRoot> {
    let activity = |listed: &&ListedRoot| match listed.state {
        RootState::Signing => 0,
        RootState::Peer { .. } => 1,
        RootState::Next { .. } => 2,
        RootState::Previous { .. } => 3,
        RootState::Retired => 4,
    };
    list.iter()
        .filter(|listed| key.authority.chains_to(&listed.certificate, now))
        .min_by_key(activity)
}

/// Returns the state in which a root that the operator adds enters the list.
///
/// If a key is already waiting for this root, adding it as a peer would make that key sign at once,
/// before any workload has the root. Such a root goes through the three rotation phases instead.
pub(crate) fn initial_root_state(
    root: &ParsedCertificate,
    origin: PeerOrigin,
    list: &RootList,
    candidates: &[CandidateResult],
    now: OffsetDateTime,
) -> RootState {
    let is_waiting = |key: &CandidateKey| {
        key.place != KeyOrigin::Spare
            && key.authority.chains_to(root, now)
            && !listed_root_for(key, list, now).is_some_and(|listed| listed.state.is_trusted())
    };
    if candidates.iter().flatten().any(is_waiting) {
        return RootState::Next {
            since: now.into(),
            is_routine: false,
        };
    }
    RootState::peer(origin)
}

/// Applies `--replace-root`: retires all roots if the flag names a trusted one and the operator has
/// no key for the signing root.
fn apply_replace_root(
    list: &RootList,
    candidates: &[CandidateResult],
    context: &SignerContext<'_>,
) -> RootList {
    let mut list = list.clone();
    let named = context
        .replaced_root
        .and_then(|fingerprint| list.find(fingerprint));
    // Once the named root is retired, a flag that is still set has no further effect.
    if !named.is_some_and(|named| named.state.is_trusted()) {
        return list;
    }

    let first_key = candidates.first().and_then(|offer| offer.as_ref().ok());

    // A spare is the CA's own backup, not a key that the operator supplies.
    let first_key = first_key.filter(|key| key.place != KeyOrigin::Spare);
    let root_of_first = first_key.and_then(|key| listed_root_for(key, &list, context.now));

    // The signing key is not lost, so there is no reason to start over.
    if root_of_first.is_some_and(|root| root.state.is_signing()) {
        return list;
    }

    list.set_all(RootState::is_trusted, RootState::Retired);

    // A retired root cannot return, so the roots that the operator still supplies are forgotten
    // instead.
    for root in context.flag_roots.iter() {
        list.forget(root);
    }
    if let Some(key) = first_key {
        for root in key.authority.roots().iter() {
            // Only the root that the key needs may return. Other roots in its files stay retired.
            if key.authority.chains_to(root, context.now) {
                list.forget(root);
            }
        }
    }
    list
}

/// Works out the rank, root list and authority that would result from signing with `key`. A
/// plugged-in key comes from the operator's files or `cacerts`, which also list the roots to trust.
fn evaluate_key<'a>(
    key: &'a CandidateKey,
    may_bootstrap: bool,
    list: &RootList,
    candidates: &[CandidateResult],
    context: &SignerContext<'_>,
) -> Result<SignerChoice<'a>, KeyRejection> {
    let now = context.now;
    let (mut rank, root) = rank_key(key, may_bootstrap, list, now)?;

    // Even under its own roots, name constraints can exclude the trust domain. The list has none
    // until the CA service has recorded it.
    if let Some(trust_domain) = &list.service.trust_domain {
        key.authority
            .check_trust_domain(trust_domain, now)
            .map_err(|error| KeyRejection::unfit(key, error))?;
    }

    let mut next_list = list.clone();
    let state = list.state_of(&root);

    // A first root, or a peer (another CA's root) that workloads already trust, becomes the signing
    // root at once. This is a routine change (`true`), so certificates under the previous root can
    // still authenticate their own renewal.
    if matches!(state, None | Some(RootState::Peer { .. })) {
        next_list.sign_under(&root, true, Timestamp::from(now));
    }
    add_supplied_roots(key, &mut next_list, now);

    // A key stands in if its root is trusted but is not the signing root. It must not remove trust,
    // because its files may be outdated.
    if key.place == KeyOrigin::PluggedIn && rank != SignerRank::StandsIn {
        remove_dropped_roots(key, &mut next_list, context.flag_roots);

        // An expired issuer is remembered until its CRL is withdrawn, which depends on that date.
        next_list.retain_issuers(|issuer| {
            context.proven <= issuer.not_after || context.published.has_crl_of(issuer)
        });
    }
    for root in context.flag_roots.iter() {
        let new = initial_root_state(root, PeerOrigin::Flag, &next_list, candidates, now);
        next_list.add_if_unknown(root, new);
    }

    let mut authority = build_authority(key, &root, &next_list, context)?;

    // Running workloads may lack the next root, and would reject its certificates. Its key still
    // distributes the roots, so that phase 1 can complete.
    if state.is_some_and(RootState::is_next) && list.has_valid_certificates(now) {
        authority.wait_for_phase_2();
    }

    if let Some(refusal) = authority.revocation() {
        // A revoked key issues nothing, so it must not displace the current signing root. If it is
        // under that root itself, or no root signs, it is kept so that its CRL is still published.
        if state.is_some_and(|state| !state.is_signing())
            && !list.roots(RootState::is_signing).is_empty()
        {
            return Err(KeyRejection::revoked(key, refusal));
        }

        // Ranks are ordered best first, so this only ever demotes the key.
        rank = rank.max(SignerRank::Revoked);
    }

    Ok(SignerChoice {
        key,
        rank,
        root,
        list: next_list,
        authority,
        refusals: Vec::new(),
    })
}

/// Ranks `key` by the state of its root, and returns that root too. `may_bootstrap` allows the
/// key's root to become the first one that workloads trust.
fn rank_key(
    key: &CandidateKey,
    may_bootstrap: bool,
    list: &RootList,
    now: OffsetDateTime,
) -> Result<(SignerRank, ParsedCertificate), KeyRejection> {
    if let Some(listed) = listed_root_for(key, list, now) {
        let rank = match listed.state {
            RootState::Signing => SignerRank::Signs,
            // A peer is a trusted root of another CA, and a plugged-in key comes from the operator.
            // So the operator has distributed the root first, and now supplies its key.
            RootState::Peer { .. } if key.place == KeyOrigin::PluggedIn => SignerRank::Signs,
            // Workloads trust this root although it is not the signing root. Its key is a last
            // resort.
            RootState::Peer { .. } | RootState::Next { .. } | RootState::Previous { .. } => {
                SignerRank::StandsIn
            }
            RootState::Retired => return Err(KeyRejection::retired(key, &listed.certificate)),
        };
        return Ok((rank, listed.certificate.clone()));
    }

    // Workloads do not trust an unlisted root, so it is only usable while no other root is in use.
    // The root must also have no state in the list, so that a retired one cannot return this way.
    let roots_in_use = list.roots(RootState::is_trusted).without_expired(now);
    let mut own_roots = key.authority.roots().iter();
    match own_roots.find(|root| key.authority.chains_to(root, now)) {
        Some(root) if may_bootstrap && roots_in_use.is_empty() && list.state_of(root).is_none() => {
            Ok((SignerRank::Bootstraps, root.clone()))
        }
        root => Err(KeyRejection::unrelated(
            key,
            root.unwrap_or(key.authority.signer()),
        )),
    }
}

/// Adds the renewed roots that came with `key` to the list. A plugged-in CA's files can also add
/// peers.
fn add_supplied_roots(key: &CandidateKey, list: &mut RootList, now: OffsetDateTime) {
    let roots = key.authority.roots();
    for root in roots.iter() {
        if key.place == KeyOrigin::PluggedIn {
            list.add_if_unknown(root, RootState::peer(PeerOrigin::Files));
        } else if let Some(state) = list.state_of(root) {
            list.add_if_unknown(root, state);
        }
    }
    list.forget_superseded(roots, now);
}

/// Stops trusting the roots that the operator has removed from the files that supply `key`.
fn remove_dropped_roots(key: &CandidateKey, list: &mut RootList, flag_roots: &RootBundle) {
    // A typo must not retire a root.
    if key.authority.has_unread_roots() {
        return;
    }

    let dropped = list.record_supplied(&key.authority);
    for root in dropped.iter().filter(|root| !flag_roots.has_key_of(root)) {
        match list.state_of(root) {
            Some(RootState::Previous { .. }) => list.retire_by_files(root),
            // Restoring a backup from before this root was added looks the same, so the root is
            // allowed to return.
            Some(RootState::Peer {
                added_by: PeerOrigin::Files,
            }) => list.forget(root),
            _ => {}
        }
    }
}

/// Builds the authority for `key` with the roots in `list`, plus the published CRLs that must be
/// kept.
fn build_authority(
    key: &CandidateKey,
    root: &ParsedCertificate,
    list: &RootList,
    context: &SignerContext<'_>,
) -> Result<Authority, KeyRejection> {
    let now = context.now;
    let roots = list.bundle(key.authority.roots(), now);

    // If the next key has to stand in, the certificates that it issues must be able to renew.
    let may_renew = |other: &&ParsedCertificate| {
        list.state_of(other)
            .is_some_and(|state| state.may_renew() || (state.is_next() && other.has_key_of(root)))
    };
    let renewing = RootBundle::new(roots.iter().filter(may_renew).cloned());

    let warnings = root_mismatch_warnings(key, list, context.flag_roots);
    let authority = key
        .authority
        .with_roots(roots, renewing, list.revision(), warnings, now)
        .map_err(|error| KeyRejection::unfit(key, error))?;

    let kept = context
        .published
        .crls_to_keep(&authority, list, context.proven);
    Ok(authority.with_inherited_crls(kept, now))
}

/// Returns warnings for the roots on which the list disagrees with the operator's files and
/// `--root-cert`.
fn root_mismatch_warnings(
    key: &CandidateKey,
    list: &RootList,
    flag_roots: &RootBundle,
) -> Vec<TrustWarning> {
    // Only an operator-supplied (plugged-in) CA has files that list roots.
    let has_files = key.place == KeyOrigin::PluggedIn;
    let named = if has_files {
        key.authority.roots().union(flag_roots)
    } else {
        flag_roots.clone()
    };

    let mut warnings = Vec::new();
    for root in named.iter() {
        // A retired root never returns by itself, so naming it has no effect.
        if list.state_of(root) == Some(RootState::Retired) {
            warnings.push(TrustWarning::RootRetired(root.describe()));
        }
    }

    // A root that the files once supplied, or that awaits the end of a rotation, stays trusted
    // although the files lack it. Roots from a command or flag are not expected in the files.
    let came_with_files = |state: RootState| {
        state.ends_with_rotation() || state == RootState::peer(PeerOrigin::Files)
    };
    if has_files {
        for root in list.roots(came_with_files).iter() {
            if !named.has_key_of(root) {
                warnings.push(TrustWarning::RootNotInFiles(root.describe()));
            }
        }
    }
    warnings
}

/// Returns what to report if a usable key is passed over. The next key of a rotation is not
/// reported, because it is only waiting for its phase.
fn why_not_first_choice(choice: &SignerChoice<'_>) -> Option<KeyRejection> {
    if let Some(refusal) = choice.authority.revocation() {
        return Some(KeyRejection::revoked(choice.key, refusal));
    }
    let state = choice.list.state_of(&choice.root)?;
    state
        .is_previous()
        .then(|| KeyRejection::previous(choice.key, &choice.root))
}

fn has_same_key(one: &CandidateKey, other: &CandidateKey) -> bool {
    one.authority.signer().has_key_of(other.authority.signer())
}
