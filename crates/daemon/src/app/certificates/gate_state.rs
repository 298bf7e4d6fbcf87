//! The gate's knowledge from earlier versions of objects: the certificates that stay in use, its
//! warnings, and the intermediates that completed chains.
//!
//! The next generation gets all of it. The [`HoldFile`] stores it for the next start, but includes
//! a private key only while its certificate is held in place of another, or for a day after a renewal
//! with a warning.

pub(crate) mod hold_file;
#[cfg(test)]
pub(super) mod simulation;
mod suspended_holds;

use std::collections::BTreeMap;
use std::sync::Arc;

use portcullis_base::clock::Timestamp;
use portcullis_base::diagnostics::{Diagnostic, Reason, Severity};
use portcullis_base::digests::{ChainDigest, Fingerprint};
use portcullis_base::names::HostPattern;
use portcullis_base::pem;
use portcullis_base::text::SecretText;
use portcullis_certs::gate::Rejection;
use portcullis_certs::keys::{CaCertificate, KeyPair};
use portcullis_certs::map::{CertificateBinding, Hold, ServedCertificate};
use portcullis_compile::Compiled;
use portcullis_compile::tls::certificates::predecessors::Predecessor;
use portcullis_compile::tls::certificates::renewal_warnings::{RenewalWarning, RenewalWarnings};
use portcullis_compile::tls::certificates::{EarlierLeaves, rank};
use portcullis_compile::tls::holds::{HeldCertificates, HoldSlot};
use portcullis_settings::Settings;
use portcullis_settings::choices::SourceKind;
use portcullis_snapshot::Snapshot;
use portcullis_store::objects::ObjectName;
use portcullis_store::{Event, Store};
use serde::{Deserialize, Serialize};

use self::hold_file::HoldFile;
use self::suspended_holds::{SuspendedHolds, has_same_pair};
use super::predecessors::{self, SavedPredecessor};
use crate::app::config::ConfigState;
use crate::app::inputs::state_dir::{self, StateFileAuthor};

/// The part of the gate's knowledge that cannot be computed again from the current objects.
#[derive(Default)]
pub(crate) struct GateState {
    holds: HeldCertificates,
    suspended: SuspendedHolds,
    renewal_warnings: RenewalWarnings,
    earlier_leaves: Arc<EarlierLeaves>,
    intermediates: Vec<(Arc<str>, CaCertificate)>,
    /// The predecessors that are stored, and the revision at which they were copied.
    pub predecessors: Vec<Predecessor>,
    predecessors_revision: u64,
    /// Whether the state was read from the file, rather than passed on by a running generation.
    is_from_file: bool,
    /// Whether the file's permissions have prevented this gateway from reading it.
    awaits_file: bool,
    /// Whether the file contains the current state.
    is_stored: bool,
    /// Why the file could not be written.
    store_error: Option<String>,
}

/// A binding in its stored form. The meaning of a field must never change, because other versions
/// read it.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct SavedBinding {
    /// Empty for the default certificate, and for all names of a listener.
    pub host: String,
    pub secret: (String, String),
    pub ingress: Option<(String, String)>,
    pub missing_since: Option<Timestamp>,
    /// The certificate chain and private key. In the file, it is empty if it is the same as in the
    /// previous entry.
    pub pem: SecretText,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub listener: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hold: Option<SavedHold>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub was_listed: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret_created: Option<Timestamp>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rejection: Option<Arc<Rejection>>,
}

/// Why a certificate is held. A reason from a later version is read as `Replacement`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum SavedHold {
    Unreadable,
    NameLost,
    Moving,
    /// The replacement has another CA or key type, and needs the operator's consent.
    NeedsConsent,
    #[serde(other)]
    Replacement,
}

impl SavedHold {
    /// Returns whether a wildcard or default certificate with this hold is a stand-in. Earlier
    /// releases store all replacement holds alike, so their holds do not block a name's own
    /// certificate either.
    pub fn is_for_stand_in(self) -> bool {
        self == Self::Replacement
    }

    pub fn of(binding: &CertificateBinding) -> Option<Self> {
        Some(match binding.hold? {
            Hold::Replacement(
                Reason::PublicTrustLost
                | Reason::RootChanged
                | Reason::SelfSignedCertificate
                | Reason::IntermediateMissing
                | Reason::KeyTypeLost
                | Reason::AlternativeNamesMissing,
            ) if !binding.is_stand_in => Self::NeedsConsent,
            Hold::Replacement(_) => Self::Replacement,
            Hold::NameLost => Self::NameLost,
            Hold::Moving => Self::Moving,
            Hold::Unreadable => Self::Unreadable,
        })
    }
}

impl From<SavedHold> for Hold {
    /// The exact reason for a replacement is not stored, because the next compile determines it
    /// again.
    fn from(hold: SavedHold) -> Self {
        match hold {
            SavedHold::NameLost => Self::NameLost,
            SavedHold::Moving => Self::Moving,
            SavedHold::Unreadable => Self::Unreadable,
            SavedHold::NeedsConsent => Self::Replacement(Reason::RootChanged),
            SavedHold::Replacement => Self::Replacement(Reason::AwaitingCertificate),
        }
    }
}

/// The gate's warnings, and the leaves and intermediates that it has seen. It has no private key.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct SavedMemory {
    /// The renewal warnings. Each is parsed separately, because a later version may know other
    /// flaws.
    doubts: Vec<serde_json::Value>,
    #[serde(skip_serializing_if = "EarlierLeaves::is_empty")]
    earlier_leaves: EarlierLeaves,
    /// Namespaces and certificates in PEM.
    intermediates: Vec<(String, String)>,
    /// Only passed to the next generation.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    awaits_file: bool,
}

impl SavedMemory {
    pub fn is_empty(&self) -> bool {
        self.doubts.is_empty() && self.earlier_leaves.is_empty() && self.intermediates.is_empty()
    }
}

/// The certificates restored so far, so that their hosts share one copy.
#[derive(Default)]
pub(crate) struct RestoredCertificates {
    all: BTreeMap<(ObjectName, ChainDigest), Arc<ServedCertificate>>,
    /// An entry without PEM text refers to the pair of the entry before it.
    last: Option<Arc<KeyPair>>,
}

impl GateState {
    /// Makes the certificates available to the first compile. `store` must have all objects.
    pub fn pass_on_certificates(
        &mut self,
        compiled: &mut Compiled,
        store: &Store,
        settings: &Settings,
    ) {
        // While no process watched the cluster, a Secret may have been withdrawn, or replaced by
        // another owner's. With the directory source, creation times cannot show that.
        if self.is_from_file && settings.source == SourceKind::Kubernetes {
            for (slot, binding) in std::mem::take(&mut self.holds).iter() {
                if has_same_secret(store, binding) {
                    self.holds.push(slot.clone(), binding.clone());
                }
            }
        }

        for slot in self.holds.slots() {
            let bindings = self.holds.get(slot).to_vec();
            compiled.inherited.set(slot.clone(), bindings);
        }
    }

    /// Makes the warnings and intermediates available, before any object arrives.
    pub fn apply_to(&self, compiled: &mut Compiled, store: &mut Store) {
        compiled.renewal_warnings = self.renewal_warnings.clone();
        compiled.earlier_leaves = self.earlier_leaves.clone();
        for old in &self.predecessors {
            predecessors::restore(old.clone(), compiled, store);
        }

        for (namespace, certificate) in &self.intermediates {
            store.apply(Event::Intermediates(
                namespace.clone(),
                vec![certificate.clone()],
            ));
        }
    }

    /// Updates the state after a compile that has replaced `before`, and may have changed `hosts`.
    /// Returns whether anything differs.
    pub fn update(
        &mut self,
        before: &Snapshot,
        config: &ConfigState,
        hosts: &[HostPattern],
    ) -> bool {
        let ConfigState {
            store, compiled, ..
        } = config;
        let mut has_changed = self.suspended.suspend_replaced(before, config, hosts);

        let previous = std::mem::replace(&mut self.holds, compiled.holds.clone());
        if !previous.is_same(&self.holds) {
            // A hold keeps the previous certificate in service instead of a flawed renewal. If only
            // the clock has ended one, it is suspended (stored but not served), because the clock
            // may be wrong.
            for (slot, old) in previous.iter() {
                if !self.holds.get(slot).iter().any(|new| new.is_same(old)) {
                    self.suspended.suspend_hold(slot.clone(), old, config);
                }
            }
            has_changed = true;
        }

        // These cannot be computed again from the current objects either, so a change must be
        // stored as well.
        if self.renewal_warnings != compiled.renewal_warnings
            || self.earlier_leaves != compiled.earlier_leaves
            || !self.intermediates().eq(store.used_intermediates())
        {
            self.renewal_warnings = compiled.renewal_warnings.clone();
            self.earlier_leaves = compiled.earlier_leaves.clone();
            self.intermediates = store
                .used_intermediates()
                .map(|(namespace, certificate)| (namespace.clone(), certificate.clone()))
                .collect();
            has_changed = true;
        }

        let revision = compiled.predecessors.stored_revision;
        if std::mem::replace(&mut self.predecessors_revision, revision) != revision {
            let stored = compiled.predecessors.iter().filter(|old| old.is_stored());
            self.predecessors = stored.cloned().collect();
            has_changed = true;
        }

        if has_changed {
            self.is_stored = false;
        }
        has_changed
    }

    /// Offers the next compile the suspended holds that the clock allows again, and deletes those
    /// that have expired. Returns whether there were any.
    pub fn resume_holds(
        &mut self,
        compiled: &mut Compiled,
        store: &Store,
        is_revoked: impl Fn(&Fingerprint) -> bool,
        now: Timestamp,
    ) -> bool {
        let has_pruned = self.suspended.prune(store, is_revoked, now);
        let due = self.suspended.take_due(now);
        if !has_pruned && due.is_empty() {
            return false;
        }

        for slot in due.slots() {
            // The inherited list replaces all of a slot's previous certificates, so it must include
            // the current holds, such as one for another key type.
            let mut bindings = due.get(slot).to_vec();
            for binding in self.holds.get(slot) {
                if !bindings.iter().any(|known| has_same_pair(known, binding)) {
                    bindings.push(binding.clone());
                }
            }
            bindings.sort_by_key(|binding| rank(binding, now));
            compiled.inherited.set(slot.clone(), bindings);
        }

        self.is_stored = false;
        true
    }

    /// Returns the bindings that the next process starts from. Its first compile suspends the same
    /// holds again.
    fn for_next_process(&self) -> Vec<(&HoldSlot, &CertificateBinding)> {
        // A certificate whose Secret is invalid stays in use while its hold is suspended.
        let in_use = self
            .holds
            .iter()
            .filter(|(slot, binding)| !self.suspended.contains(slot, binding));
        in_use.chain(self.suspended.iter()).collect()
    }

    pub fn has_suspended_holds(&self) -> bool {
        self.suspended.iter().next().is_some()
    }

    pub fn holds(&self) -> &HeldCertificates {
        &self.holds
    }

    pub fn bindings(&self) -> impl Iterator<Item = SavedBinding> {
        self.for_next_process()
            .into_iter()
            .filter_map(|(slot, binding)| {
                saved(slot, binding, binding.certificate.pair.to_pem().into())
            })
    }

    /// Returns the intermediates that complete chains, with their namespace.
    pub fn intermediates(&self) -> impl Iterator<Item = (&Arc<str>, &CaCertificate)> {
        self.intermediates
            .iter()
            .map(|(namespace, certificate)| (namespace, certificate))
    }

    pub fn memory(&self) -> SavedMemory {
        let encoded = |(namespace, certificate): &(Arc<str>, CaCertificate)| {
            (
                namespace.to_string(),
                pem::encode("CERTIFICATE", &certificate.der),
            )
        };
        SavedMemory {
            doubts: self
                .renewal_warnings
                .values()
                .filter_map(|warning| serde_json::to_value(warning).ok())
                .collect(),
            earlier_leaves: (*self.earlier_leaves).clone(),
            intermediates: self.intermediates.iter().map(encoded).collect(),
            awaits_file: self.awaits_file,
        }
    }

    pub fn restore_memory(&mut self, saved: SavedMemory) {
        self.awaits_file = saved.awaits_file;
        self.earlier_leaves = saved.earlier_leaves.into();

        for value in saved.doubts {
            if let Ok(warning) = serde_json::from_value::<RenewalWarning>(value) {
                self.renewal_warnings.insert(warning.leaf, warning);
            }
        }

        for (namespace, pem) in saved.intermediates {
            for certificate in CaCertificate::all_of(pem.as_bytes()) {
                self.intermediates
                    .push((namespace.as_str().into(), certificate));
            }
        }
    }

    /// Restores a saved certificate to its host or listener. An entry without a usable certificate
    /// is ignored. `restored` lets the entries in one file share their certificates.
    pub fn restore(&mut self, saved: SavedBinding, restored: &mut RestoredCertificates) {
        let name = |(namespace, name): &(String, String)| ObjectName::of_stored(namespace, name);

        // An entry without PEM text uses the previous entry's key pair.
        if !saved.pem.is_empty() {
            restored.last = KeyPair::parse(saved.pem.as_bytes(), saved.pem.as_bytes())
                .ok()
                .map(Arc::new);
        }

        // Entries for other kinds of state have no Secret.
        let secret = name(&saved.secret);
        if secret.name.is_empty() {
            return;
        }
        let slot = HoldSlot::from_fields(&saved.host, saved.listener.as_deref());

        // The key pair or the host name (`slot`) could not be parsed.
        let (Some(pair), Some(slot)) = (restored.last.clone(), slot) else {
            return;
        };

        let known = restored.all.entry((secret.clone(), pair.digest));
        let certificate = known.or_insert_with(|| {
            ServedCertificate {
                secret_created: saved.secret_created,
                ..ServedCertificate::new(pair, Some(secret))
            }
            .into()
        });

        let ingress = saved.ingress.as_ref().map(name);
        let binding = CertificateBinding {
            certificate: certificate.clone(),
            ingress,
            missing_since: saved.missing_since,
            hold: saved.hold.map(Hold::from),
            was_listed: saved.was_listed,
            // A stand-in is a wildcard or default certificate that is served only because the name
            // has no working one of its own. Earlier releases store all replacement holds alike, so
            // those count as stand-ins, which never block the name's own certificate.
            is_stand_in: saved.hold.is_some_and(SavedHold::is_for_stand_in),
            rejection: saved.rejection,
        };

        self.holds.push(slot, binding);
    }

    /// Reads what the last run has stored.
    pub fn load(settings: &Settings) -> Self {
        let mut state = Self::default();
        if settings.keep_objects
            && let Some(file) = HoldFile::load(settings)
        {
            let mut restored = RestoredCertificates::default();
            for saved in file.held {
                state.restore(saved, &mut restored);
            }
            state.restore_memory(file.memory);
            state.predecessors = file
                .predecessors
                .iter()
                .filter_map(SavedPredecessor::parse)
                .collect();
            state.is_from_file = true;
        }
        state
    }

    /// Writes or deletes the file if the state has changed.
    pub fn store(&mut self, settings: &Settings) {
        if !std::mem::replace(&mut self.is_stored, true) {
            self.write(settings);
        }
    }

    /// Retries a failed write, and rewrites the file if it was deleted or damaged.
    pub fn repair(&mut self, settings: &Settings) {
        if self.store_error.is_some() || !self.file(settings).is_empty() {
            self.write(settings);
        }
    }

    /// Writes the file, unless that could overwrite keys that this process was not permitted to
    /// read.
    fn write(&mut self, settings: &Settings) {
        let Some(state_dir) = &state_dir::for_certificates(settings) else {
            return;
        };

        // With the directory source, an unreadable file may have the only copy of a key. In a
        // cluster, Secrets have the keys too.
        if settings.keep_objects
            && settings.source == SourceKind::Directory
            && let Err(error) = HoldFile::check_permissions(state_dir)
        {
            self.awaits_file = true;
            self.store_error = Some(error);
            return;
        }

        // The file has become readable, so its holds are loaded before it is replaced.
        if std::mem::take(&mut self.awaits_file) {
            for (slot, binding) in Self::load(settings).holds.iter() {
                self.suspended.offer(slot.clone(), binding.clone());
            }
        }

        self.store_error = self.file(settings).store(state_dir, settings).err();
    }

    /// Reports a file whose holds cannot be read.
    pub fn unread_file(&self) -> Option<Diagnostic> {
        let (true, Some(error)) = (self.awaits_file, &self.store_error) else {
            return None;
        };
        let message = format!("{error}; its holds resume when you give it to the gateway's user");
        Some(Diagnostic::general(
            Severity::Warning,
            "state-dir",
            Reason::StateNotStored,
            message,
        ))
    }

    pub fn store_error(&self) -> Option<&str> {
        self.store_error.as_deref()
    }

    /// Returns the part of the state that survives a restart: the held certificates and the gate's
    /// memory.
    fn file(&self, settings: &Settings) -> HoldFile {
        if !settings.keep_objects {
            return HoldFile::default();
        }

        let mut held = self.for_next_process();
        held.retain(|(_, binding)| {
            // A rejection never causes the key of a mounted file to be written.
            let is_mounted = binding.certificate.secret.iter().any(ObjectName::is_path);
            binding.hold.is_some() && !(is_mounted && binding.rejection.is_some())
        });

        // Many hosts can share a certificate. After sorting, only the first of them needs the PEM
        // text.
        held.sort_by_key(|(_, binding)| binding.certificate.pair.digest);
        let mut entries = Vec::new();
        let mut previous = None;
        for (slot, binding) in held {
            let pair = &binding.certificate.pair;
            let pem = if previous == Some(pair.digest) {
                SecretText::default()
            } else {
                pair.to_pem().into()
            };
            entries.extend(saved(slot, binding, pem));
            previous = Some(pair.digest);
        }

        HoldFile {
            author: StateFileAuthor::of(settings),
            held: entries,
            predecessors: predecessors::save(&self.predecessors),
            memory: self.memory(),
        }
    }
}

/// Returns whether the Secret of `binding` is still the object that its certificate came from.
/// Issued certificates and those stored by earlier releases have no creation time, and always pass.
fn has_same_secret(store: &Store, binding: &CertificateBinding) -> bool {
    let certificate = &binding.certificate;
    let (Some(name), Some(created)) = (&certificate.secret, certificate.secret_created) else {
        return true;
    };
    store
        .secret(name)
        .is_some_and(|secret| secret.metadata.created == Some(created))
}

/// Converts a binding to its stored form. Returns `None` for a certificate that does not come from
/// a Secret.
fn saved(slot: &HoldSlot, binding: &CertificateBinding, pem: SecretText) -> Option<SavedBinding> {
    let pair = |name: &ObjectName| (name.namespace.to_string(), name.name.to_string());
    let (host, listener) = slot.to_fields();

    Some(SavedBinding {
        host,
        secret: binding.certificate.secret.as_ref().map(pair)?,
        ingress: binding.ingress.as_ref().map(pair),
        missing_since: binding.missing_since,
        pem,
        listener,
        hold: SavedHold::of(binding),
        was_listed: binding.was_listed,
        secret_created: binding.certificate.secret_created,
        rejection: binding.rejection.clone(),
    })
}
