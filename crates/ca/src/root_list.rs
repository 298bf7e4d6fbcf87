//! The one list of roots that workloads trust or have trusted
//! (`docs/adr/0108-one-list-of-roots.md`).
//!
//! ```text
//! Next ──► Signing ──► Previous ──► Retired
//! Peer ───────┘
//! ```
//!
//! A state belongs to a key, so the renewed versions of a root share it.

pub(crate) mod in_secret;
pub(crate) mod stored;

use std::time::Duration;

use portcullis_base::clock::Timestamp;
use portcullis_tls::path::RevocationList;
use serde::{Deserialize, Serialize};
use time::OffsetDateTime;

use crate::authority::Authority;
use crate::bundle::RootBundle;
use crate::certificate::{ParsedCertificate, RootFingerprint};

/// A root's role in the mesh. Workloads trust all roots except the retired ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "state", rename_all = "lowercase")]
pub enum RootState {
    /// Phase 1 of a rotation: the root is being distributed, and signs from phase 2 on.
    Next {
        since: Timestamp,
        is_routine: bool,
    },
    Signing,
    /// Phase 2 of a rotation: certificates under the root are still in use.
    Previous {
        since: Timestamp,
        may_renew: bool,
    },
    /// Another CA's root. Its certificates cannot be exchanged for certificates from this CA.
    Peer {
        added_by: PeerOrigin,
    },
    /// The root stays in the list so that no restored file can bring it back.
    Retired,
}

impl RootState {
    pub fn is_trusted(self) -> bool {
        self != Self::Retired
    }

    pub fn is_signing(self) -> bool {
        self == Self::Signing
    }

    pub fn is_next(self) -> bool {
        matches!(self, Self::Next { .. })
    }

    pub fn is_previous(self) -> bool {
        matches!(self, Self::Previous { .. })
    }

    /// Returns whether a certificate under such a root may authenticate its own renewal.
    pub fn may_renew(self) -> bool {
        match self {
            Self::Signing => true,
            Self::Previous { may_renew, .. } => may_renew,
            // A next root has already signed certificates if phase 2 was cancelled.
            Self::Next { is_routine, .. } => is_routine,
            Self::Peer { .. } | Self::Retired => false,
        }
    }

    /// Returns whether the last phase of a rotation retires such a root.
    pub fn ends_with_rotation(self) -> bool {
        // A root of unknown origin may be a former root of this CA whose key has leaked.
        self.is_previous() || self == Self::peer(PeerOrigin::Unknown)
    }

    pub fn peer(added_by: PeerOrigin) -> Self {
        Self::Peer { added_by }
    }
}

/// How a peer got into the list.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum PeerOrigin {
    /// `ca trust`.
    Command,
    /// `--root-cert`. The root leaves the list when the service runs without it.
    Flag,
    /// The roots in the files of a plugged-in CA.
    Files,
    /// The root was published before the list existed.
    Unknown,
}

/// The phase of a rotation that is in progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum RotationPhase {
    /// The next root is being distributed.
    Trust,
    /// The new key signs, and the previous root is still trusted.
    Sign,
}

/// A rotation in progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RootRotation {
    pub phase: RotationPhase,
    pub since: Timestamp,
    /// Whether certificates from the old key may authenticate their own renewal until the last
    /// phase.
    pub is_routine: bool,
}

/// One version of a root.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListedRoot {
    pub certificate: ParsedCertificate,
    pub state: RootState,
}

/// The CA service's options that commands need, stored so that the operator does not have to repeat
/// them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ServiceOptions {
    pub trust_domain: Option<String>,
    pub root_lifetime: Option<Duration>,
    /// The highest maximum TTL that the CSR service ever had, which a rotation has to wait for.
    pub longest_ttl: Option<Duration>,
}

/// What a plugged-in CA's files contained when their key last signed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct SuppliedRoots {
    /// The fingerprint of the signing certificate.
    signer: String,
    /// The key digests of the roots.
    roots: Vec<String>,
    /// Whether these files have retired a root, and no command for phase 3 has followed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    has_retired: bool,
}

/// A mesh's roots and their states. The list contains no private keys.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RootList {
    /// Grows with each stored change. It is 0 for a list that was never stored.
    revision: u64,
    pub service: ServiceOptions,
    roots: Vec<ListedRoot>,
    /// `None` in a list written by 0.5 or earlier, so that an upgrade treats no root as dropped.
    supplied: Option<SuppliedRoots>,
    /// The signing certificates that a plugged-in CA has used, and their chains. They tell a new
    /// certificate from a restored one, and show how long a CRL is needed.
    issuers: Vec<ParsedCertificate>,
}

impl RootList {
    pub fn revision(&self) -> u64 {
        self.revision
    }

    pub fn iter(&self) -> std::slice::Iter<'_, ListedRoot> {
        self.roots.iter()
    }

    pub fn state_of(&self, root: &ParsedCertificate) -> Option<RootState> {
        let listed = self
            .iter()
            .find(|listed| listed.certificate.has_key_of(root))?;
        Some(listed.state)
    }

    pub fn find(&self, fingerprint: &RootFingerprint) -> Option<&ListedRoot> {
        self.iter()
            .find(|listed| listed.certificate.fingerprint() == *fingerprint)
    }

    /// Returns all versions of the roots whose state passes `is_wanted`.
    pub fn roots(&self, is_wanted: impl Fn(RootState) -> bool) -> RootBundle {
        let wanted = self.iter().filter(|listed| is_wanted(listed.state));
        RootBundle::new(wanted.map(|listed| listed.certificate.clone()))
    }

    /// Returns the rotation in progress. If a new one started before the last one dropped its root,
    /// the new one is returned.
    pub fn rotation(&self) -> Option<RootRotation> {
        let rotation_of = |listed: &ListedRoot| match listed.state {
            RootState::Next { since, is_routine } => Some(RootRotation {
                phase: RotationPhase::Trust,
                since,
                is_routine,
            }),
            RootState::Previous { since, may_renew } => Some(RootRotation {
                phase: RotationPhase::Sign,
                since,
                is_routine: may_renew,
            }),
            RootState::Signing | RootState::Peer { .. } | RootState::Retired => None,
        };
        self.iter().filter_map(rotation_of).max_by_key(|rotation| {
            (
                rotation.phase == RotationPhase::Trust,
                rotation.since,
                rotation.is_routine,
            )
        })
    }

    /// Returns the roots that workloads get at `now`, with the signing root first. `signer_roots`
    /// holds the roots that came with the signing key, which are included whatever their dates.
    pub fn bundle(&self, signer_roots: &RootBundle, now: OffsetDateTime) -> RootBundle {
        let mut roots = Vec::new();
        for root in signer_roots.iter() {
            if self.state_of(root).is_some_and(RootState::is_trusted) {
                roots.push(root);
            }
        }
        for listed in self.iter() {
            if listed.state.is_trusted() && self.is_current(&listed.certificate, now) {
                roots.push(&listed.certificate);
            }
        }

        roots.sort_by_key(|root| self.state_of(root) != Some(RootState::Signing));
        RootBundle::new(roots.into_iter().cloned())
    }

    fn is_current(&self, root: &ParsedCertificate, now: OffsetDateTime) -> bool {
        if now < root.not_before {
            // A wrong clock may have dated this version, and workloads do not need it alongside a
            // valid one.
            return !self.versions_of(root).any(|other| other.is_valid_at(now));
        }
        now <= root.not_after
    }

    fn versions_of<'a>(
        &'a self,
        root: &'a ParsedCertificate,
    ) -> impl Iterator<Item = &'a ParsedCertificate> {
        self.iter()
            .map(|listed| &listed.certificate)
            .filter(|other| other.has_key_of(root))
    }

    /// Returns when [`Self::bundle`] next changes through the passage of time alone.
    pub fn next_change(&self, now: OffsetDateTime) -> Option<OffsetDateTime> {
        let trusted = self.iter().filter(|listed| listed.state.is_trusted());
        trusted
            .flat_map(|listed| listed.certificate.validity_boundaries())
            .filter(|change| *change > now)
            .min()
    }

    /// Lists `root`, and gives all of its versions this state.
    pub(crate) fn set(&mut self, root: &ParsedCertificate, state: RootState) {
        // If a retired key is trusted again, only the requested certificate returns.
        if self.state_of(root) == Some(RootState::Retired) && state.is_trusted() {
            self.forget(root);
        }

        if !self.iter().any(|listed| listed.certificate == *root) {
            let certificate = root.clone();
            self.roots.push(ListedRoot { certificate, state });
        }
        for listed in &mut self.roots {
            if listed.certificate.has_key_of(root) {
                listed.state = state;
            }
        }
    }

    /// Gives all roots whose state passes `is_wanted` the state `next`.
    pub(crate) fn set_all(&mut self, is_wanted: impl Fn(RootState) -> bool, next: RootState) {
        for listed in &mut self.roots {
            if is_wanted(listed.state) {
                listed.state = next;
            }
        }
    }

    /// Takes `root` out of the list. Unlike a retired root, it can return with a file or a flag.
    pub(crate) fn forget(&mut self, root: &ParsedCertificate) {
        self.roots
            .retain(|listed| !listed.certificate.has_key_of(root));
    }

    /// Enters phase 2: `root` signs, and the roots that were signing or next become previous roots.
    pub(crate) fn sign_under(&mut self, root: &ParsedCertificate, may_renew: bool, now: Timestamp) {
        let previous = |may_renew| RootState::Previous {
            since: now,
            may_renew,
        };

        // A certificate from a leaked key may have been exchanged for one under any of the earlier
        // roots.
        if !may_renew {
            self.set_all(RootState::is_previous, previous(false));
        }
        self.set_all(RootState::is_next, previous(false));
        self.set_all(RootState::is_signing, previous(may_renew));
        self.set(root, RootState::Signing);

        // Workloads still have certificates under the previous root, so only a later edit to the
        // files drops it.
        self.supplied = None;
    }

    /// Enters phase 3 by a command.
    pub(crate) fn end_rotation(&mut self) {
        self.set_all(RootState::ends_with_rotation, RootState::Retired);
        if let Some(supplied) = &mut self.supplied {
            supplied.has_retired = false;
        }
    }

    /// Retires a previous root that the files have dropped.
    pub(crate) fn retire_by_files(&mut self, root: &ParsedCertificate) {
        self.set(root, RootState::Retired);
        if let Some(supplied) = &mut self.supplied {
            supplied.has_retired = true;
        }
    }

    /// Returns whether an edit to the files has ended a rotation, in which case the phase 3 command
    /// may still follow.
    pub fn is_rotation_ended_by_files(&self) -> bool {
        let supplied = self.supplied.as_ref();
        self.rotation().is_none() && supplied.is_some_and(|supplied| supplied.has_retired)
    }

    /// Records the certificates in a plugged-in CA's `files`, and returns the roots that the files
    /// have dropped.
    ///
    /// Files that return to an earlier signing certificate drop nothing, because they may be a
    /// restored backup.
    pub(crate) fn record_supplied(&mut self, files: &Authority) -> RootBundle {
        let (signer, roots) = (files.signer(), files.roots());
        let fingerprint = signer.fingerprint().to_string();
        let is_new = self.is_new_signer(signer);
        let before = self.supplied.take();
        let before = before.filter(|before| is_new || before.signer == fingerprint);

        let mut dropped = RootBundle::default();
        for ListedRoot { certificate, state } in self.iter() {
            let digest = certificate.key_digest();
            let was_supplied = before.iter().any(|before| before.roots.contains(&digest))
                || (is_new && *state == RootState::peer(PeerOrigin::Files));
            if was_supplied && !roots.has_key_of(certificate) {
                dropped.insert(certificate.clone());
            }
        }

        self.supplied = Some(SuppliedRoots {
            signer: fingerprint,
            roots: roots.iter().map(ParsedCertificate::key_digest).collect(),
            has_retired: before.is_some_and(|before| before.has_retired),
        });
        for issuer in std::iter::once(signer).chain(files.chain()) {
            if !self.issuers.contains(issuer) {
                self.issuers.push(issuer.clone());
            }
        }
        dropped
    }

    /// Returns whether `signer` succeeds all recorded certificates, so that no backup can hold it.
    fn is_new_signer(&self, signer: &ParsedCertificate) -> bool {
        let is_predecessor =
            |known: &ParsedCertificate| known != signer && known.not_before <= signer.not_before;
        !self.issuers.is_empty() && self.issuers.iter().all(is_predecessor)
    }

    /// Returns when the issuer of `crl` expires, or `None` if the list does not know that issuer.
    pub(crate) fn issuer_expiry(&self, crl: &RevocationList) -> Option<OffsetDateTime> {
        let roots = self.iter().map(|listed| &listed.certificate);
        roots
            .chain(&self.issuers)
            .filter(|issuer| crl.is_of(&issuer.subject))
            .map(|issuer| issuer.not_after)
            .max()
    }

    /// Returns whether workloads can still have valid certificates from before the rotation.
    pub(crate) fn has_valid_certificates(&self, now: OffsetDateTime) -> bool {
        let last_signer = self.supplied.as_ref().and_then(|supplied| {
            let mut issuers = self.issuers.iter();
            issuers.find(|issuer| issuer.fingerprint().to_string() == supplied.signer)
        });
        let roots = self.roots(|state| state.is_trusted() && !state.is_next());
        last_signer.is_none_or(|signer| now <= signer.not_after)
            && !roots.without_expired(now).is_empty()
    }

    pub(crate) fn retain_issuers(&mut self, is_needed: impl Fn(&ParsedCertificate) -> bool) {
        self.issuers.retain(is_needed);
    }

    /// Records a root that a file or flag names. Only a root that is unlisted or of unknown origin
    /// gets the state `new`, so that naming a root again after a restore changes nothing.
    pub(crate) fn add_if_unknown(&mut self, root: &ParsedCertificate, new: RootState) {
        match self.state_of(root) {
            Some(RootState::Retired) => {}
            Some(known) if known != RootState::peer(PeerOrigin::Unknown) => self.set(root, known),
            Some(_) | None => self.set(root, new),
        }
    }

    /// Forgets the versions that had expired before a later one started, except those in `needed`.
    /// Relying on the current time alone would let a wrong clock delete a root.
    pub(crate) fn forget_superseded(&mut self, needed: &RootBundle, now: OffsetDateTime) {
        let before = self.clone();
        self.roots.retain(|listed| {
            let root = &listed.certificate;
            let is_superseded = before
                .versions_of(root)
                .any(|later| root.not_after < later.not_before && later.not_before <= now);
            !is_superseded || needed.contains(root)
        });
    }
}
