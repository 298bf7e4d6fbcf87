//! State that only this generation has and the next one needs: last good certificates, OCSP
//! responses with the status revoked or unknown (a responder's cache may still have an older
//! "good"), revocations in CRLs, downloaded CRLs, and accepted manifests.
//!
//! The supervisor gets each change immediately, so the state survives a crash.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use portcullis_base::clock::Timestamp;
use portcullis_base::digests::Fingerprint;
use portcullis_base::names::HostPattern;
use portcullis_base::text::SecretText;
use portcullis_certs::ocsp::status::{NegativeStatus, OcspReport, OcspState};
use portcullis_certs::revocation::{CrlAnswer, RevocationStatus};
use portcullis_compile::Compiled;
use portcullis_settings::Settings;
use portcullis_snapshot::Snapshot;
use portcullis_sources::LastGood;
use portcullis_store::{Event, Store};
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use crate::app::certificates::gate_state::{
    GateState, RestoredCertificates, SavedBinding, SavedMemory,
};
use crate::app::certificates::kept_lists::{CrlCache, SavedList};
use crate::app::certificates::predecessors::{self, SavedPredecessor};
use crate::app::config::ConfigState;
use crate::supervisor::handover_state::HandoverState;
use crate::supervisor::link::SupervisorLink;
use crate::supervisor::messages::FromGeneration;

/// The maximum number of "revoked" and "unknown" OCSP responses in the state. The same limit
/// applies separately to revocations in CRLs.
const MAX_WITHDRAWALS: usize = 10_000;

#[derive(Default)]
pub(crate) struct SuccessorState {
    gate: GateState,
    lists: CrlCache,
    /// OCSP's "revoked" and "unknown" answers, by the SHA-256 digest of the certificate.
    withdrawals: BTreeMap<Fingerprint, NegativeStatus>,
    revocations: BTreeMap<Fingerprint, CrlAnswer>,
    manifests: Vec<LastGood>,
    /// No generation under this supervisor has been ready yet, so the replica may still wait for
    /// the others.
    is_new_replica: bool,
    /// The supervisor has the current state.
    is_sent: bool,
}

/// One item of the serialized state: a certificate, or one of the optional fields. The previous
/// release writes this form.
#[derive(Default, Serialize, Deserialize)]
struct SuccessorEntry {
    #[serde(flatten)]
    certificate: SavedBinding,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    withdrawn: Option<SavedWithdrawal>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    accepted: Option<InheritedManifest>,
    /// The fingerprint of a certificate that its CRL lists.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    revoked: Option<(Fingerprint, CrlAnswer)>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    memory: Option<SavedMemory>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    list: Option<SavedList>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    predecessor: Option<SavedPredecessor>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_new_replica: bool,
}

/// The accepted version of a manifest.
#[derive(Serialize, Deserialize)]
struct InheritedManifest {
    path: PathBuf,
    text: SecretText,
}

/// An OCSP response that reports a certificate as revoked or unknown.
#[derive(Serialize, Deserialize)]
struct SavedWithdrawal {
    fingerprint: Fingerprint,
    #[serde(flatten)]
    withdrawal: NegativeStatus,
}

impl SuccessorState {
    /// Returns the previous generation's state, or else the state that the last run left in the
    /// state directory.
    pub fn from_predecessor(link: &SupervisorLink, settings: &Settings) -> Self {
        let mut state = match link.inherited_state() {
            None => Self {
                gate: GateState::load(settings),
                is_new_replica: true,
                ..Self::default()
            },
            Some(serialized) => serialized
                .read()
                .ok()
                .and_then(|text| Self::from_json(&text))
                .unwrap_or_else(|| {
                    tracing::warn!("cannot read the certificates of the previous generation");
                    Self::default()
                }),
        };
        state.lists.load(settings);
        state
    }

    fn from_json(text: &[u8]) -> Option<Self> {
        let mut state = Self {
            is_sent: true,
            ..Self::default()
        };
        let mut restored = RestoredCertificates::default();
        for entry in serde_json::from_slice::<Vec<SuccessorEntry>>(text).ok()? {
            state.restore(entry, &mut restored);
        }
        Some(state)
    }

    /// Restores one entry that the previous generation's [`Self::to_json`] wrote.
    fn restore(&mut self, entry: SuccessorEntry, restored: &mut RestoredCertificates) {
        if let Some(InheritedManifest { path, text }) = entry.accepted {
            self.manifests.push(LastGood {
                path,
                text: Arc::new(text),
            });
        }
        if let Some(withdrawn) = entry.withdrawn {
            self.withdrawals
                .insert(withdrawn.fingerprint, withdrawn.withdrawal);
        }
        if let Some((fingerprint, answer)) = entry.revoked {
            self.revocations.insert(fingerprint, answer);
        }
        if let Some(memory) = entry.memory {
            self.gate.restore_memory(memory);
        }
        if let Some(list) = entry.list {
            self.lists.restore(list);
        }
        self.gate
            .predecessors
            .extend(entry.predecessor.and_then(|it| it.parse()));
        self.is_new_replica |= entry.is_new_replica;
        self.gate.restore(entry.certificate, restored);
    }

    /// Makes the gate's state and the revocation lists available to the first compile.
    pub fn apply_to(&self, compiled: &mut Compiled, store: &mut Store) {
        self.gate.apply_to(compiled, store);
        self.lists.apply_to(store);
    }

    /// Records the OCSP status, CRL status or downloaded CRL in `event`.
    pub fn record(&mut self, event: &Event, settings: &Settings) {
        match event {
            Event::Staple(status) => self.record_ocsp_status(status),
            Event::Revocation(leaf, Some(status)) => self.record_crl_status(*leaf, status),
            Event::Download(key, download) => {
                let list = download
                    .as_ref()
                    .and_then(|download| download.list.as_ref());
                if self.lists.set(key, list, settings) {
                    self.is_sent = false;
                }
            }
            _ => {}
        }
    }

    /// Returns the certificates that OCSP reports as revoked or unknown, by SHA-256 fingerprint.
    pub fn withdrawals(&self) -> impl Iterator<Item = (Fingerprint, NegativeStatus)> {
        self.withdrawals
            .iter()
            .map(|(fingerprint, withdrawal)| (*fingerprint, *withdrawal))
    }

    fn record_ocsp_status(&mut self, status: &OcspReport) {
        let before = match status.withdrawal {
            Some(withdrawal) => self.withdrawals.insert(status.fingerprint, withdrawal),
            None if status.state == OcspState::Good => self.withdrawals.remove(&status.fingerprint),
            // A failed or pending request says nothing about the certificate.
            None => return,
        };
        if before != status.withdrawal {
            self.is_sent = false;
        }

        if self.withdrawals.len() > MAX_WITHDRAWALS {
            self.withdrawals.pop_first();
        }
    }

    /// Returns the certificates that a CRL lists as revoked, by SHA-256 fingerprint.
    pub fn revocations(&self) -> impl Iterator<Item = (Fingerprint, CrlAnswer)> {
        self.revocations
            .iter()
            .map(|(fingerprint, answer)| (*fingerprint, *answer))
    }

    pub fn is_revoked(&self, leaf: &Fingerprint) -> bool {
        let by_ocsp = self
            .withdrawals
            .get(leaf)
            .is_some_and(|withdrawal| withdrawal.revoked);
        by_ocsp || self.revocations.contains_key(leaf)
    }

    fn record_crl_status(&mut self, fingerprint: Fingerprint, status: &RevocationStatus) {
        let Some(&answer) = status.crl_answer() else {
            return;
        };

        let has_changed = match answer.revocation {
            Some(_) => self.revocations.insert(fingerprint, answer) != Some(answer),
            None => self.revocations.remove(&fingerprint).is_some(),
        };
        if has_changed {
            self.is_sent = false;
        }

        if self.revocations.len() > MAX_WITHDRAWALS {
            self.revocations.pop_first();
        }
    }

    /// Returns the accepted versions of the manifests that differ from their files.
    pub fn manifests(&self) -> Vec<LastGood> {
        self.manifests.clone()
    }

    pub fn set_manifests(&mut self, manifests: Vec<LastGood>) {
        if !manifests.is_empty() || !self.manifests.is_empty() {
            self.is_sent = false;
        }
        self.manifests = manifests;
    }

    pub fn is_new_replica(&self) -> bool {
        self.is_new_replica
    }

    pub fn mark_ready(&mut self) {
        self.is_new_replica = false;
        self.is_sent = false;
    }

    pub fn gate_mut(&mut self) -> &mut GateState {
        &mut self.gate
    }

    pub fn gate(&self) -> &GateState {
        &self.gate
    }

    /// Updates `hosts` after a compile. Returns whether the state of the gate has changed.
    pub fn update(
        &mut self,
        before: &Snapshot,
        config: &ConfigState,
        hosts: &[HostPattern],
    ) -> bool {
        let has_changed = self.gate.update(before, config, hosts);
        if has_changed {
            self.is_sent = false;
        }
        has_changed
    }

    /// See [`GateState::resume_holds`].
    pub fn resume_holds(&mut self, compiled: &mut Compiled, store: &Store, now: Timestamp) -> bool {
        let mut gate = std::mem::take(&mut self.gate);
        let has_changed = gate.resume_holds(compiled, store, |leaf| self.is_revoked(leaf), now);
        self.gate = gate;

        if has_changed {
            self.is_sent = false;
        }
        has_changed
    }

    /// Retries failed writes to the state directory, and rewrites lost files.
    pub fn repair(&mut self, settings: &Settings) {
        self.gate.repair(settings);
        if self.lists.repair(settings) {
            self.is_sent = false;
        }
    }

    /// Sends the state to the supervisor if it has changed. A failed attempt is retried with the
    /// next change.
    pub fn send(&mut self, link: &SupervisorLink, settings: &Settings) {
        self.gate.store(settings);
        if self.is_sent {
            return;
        }

        match self.to_json().and_then(|text| HandoverState::of(&text)) {
            Ok(serialized) => {
                self.is_sent = link.send_state(&FromGeneration::Certificates, &serialized)
            }
            Err(error) => {
                tracing::warn!(%error, "cannot pass the certificates in use to the next generation")
            }
        }
    }

    /// Serializes the state for the next generation, which may run another version.
    fn to_json(&self) -> std::io::Result<Zeroizing<Vec<u8>>> {
        let mut entries = Vec::new();

        for certificate in self.gate.bindings() {
            entries.push(SuccessorEntry {
                certificate,
                ..SuccessorEntry::default()
            });
        }
        for (fingerprint, withdrawal) in self.withdrawals() {
            entries.push(SuccessorEntry {
                withdrawn: Some(SavedWithdrawal {
                    fingerprint,
                    withdrawal,
                }),
                ..SuccessorEntry::default()
            });
        }
        for predecessor in predecessors::save(&self.gate.predecessors) {
            entries.push(SuccessorEntry {
                predecessor: Some(predecessor),
                ..SuccessorEntry::default()
            });
        }
        for revoked in self.revocations() {
            entries.push(SuccessorEntry {
                revoked: Some(revoked),
                ..SuccessorEntry::default()
            });
        }

        // A manifest whose path is not UTF-8 cannot be written as JSON, and is omitted.
        entries.extend(
            self.manifests
                .iter()
                .filter_map(SuccessorEntry::from_manifest),
        );

        // The next generation reads all other CRLs from the state directory.
        for list in self.lists.unstored() {
            entries.push(SuccessorEntry {
                list: Some(list),
                ..SuccessorEntry::default()
            });
        }
        entries.push(SuccessorEntry {
            memory: Some(self.gate.memory()),
            is_new_replica: self.is_new_replica,
            ..SuccessorEntry::default()
        });
        Ok(Zeroizing::new(serde_json::to_vec(&entries)?))
    }
}

impl SuccessorEntry {
    /// Returns `None` if the path is not valid UTF-8.
    fn from_manifest(manifest: &LastGood) -> Option<Self> {
        manifest.path.to_str()?;
        let path = manifest.path.clone();
        let text = manifest.text.to_string().into();
        Some(Self {
            accepted: Some(InheritedManifest { path, text }),
            ..Self::default()
        })
    }
}

#[cfg(test)]
mod tests {
    use portcullis_base::clock::Timestamp;
    use portcullis_certs::testing::certificates::Authority;
    use serde_json::json;

    use super::*;

    #[test]
    fn certificates_of_the_previous_release_are_passed_on() {
        let pem = Authority::new("test").pair(&["*.a.test"]).to_pem();
        let entry = |host| json!({ "host": host, "secret": ["default", "a"], "ingress": ["default", "web"], "missing_since": 7, "pem": pem });
        let mut of_listener = entry("");
        of_listener["listener"] = json!("Gateway default/edge/https");
        let received = json!([entry("x.a.test"), entry("*.a.test"), entry(""), of_listener]);

        let state = SuccessorState::from_json(received.to_string().as_bytes()).unwrap();
        let sent: Vec<serde_json::Value> =
            serde_json::from_slice(&state.to_json().unwrap()).unwrap();

        for expected in [entry("x.a.test"), entry("*.a.test"), entry(""), of_listener] {
            assert!(sent.contains(&expected), "{sent:?}");
        }
    }

    #[test]
    fn revocations_are_passed_on_until_the_certificate_is_good() {
        let withdrawal = NegativeStatus {
            revoked: true,
            this_update: Timestamp::from_unix(7),
        };
        let (state, of_leaf) = (
            OcspState::Revoked,
            OcspReport::pending(Fingerprint([9; 32])),
        );
        let revoked = OcspReport {
            withdrawal: Some(withdrawal),
            state,
            ..of_leaf
        };
        let mut successor_state = SuccessorState {
            is_sent: true,
            ..SuccessorState::default()
        };
        successor_state.record_ocsp_status(&revoked);
        assert!(!successor_state.is_sent, "must be sent");

        let text = successor_state.to_json().unwrap();
        let successor = SuccessorState::from_json(&text).unwrap();
        assert_eq!(
            successor.withdrawals().collect::<Vec<_>>(),
            [(Fingerprint([9; 32]), withdrawal)]
        );
        assert_eq!(successor.gate.holds().iter().count(), 0);
        successor_state.is_sent = true;
        successor_state.record_ocsp_status(&revoked);
        successor_state.record_ocsp_status(&OcspReport::pending(Fingerprint([9; 32])));
        assert!(successor_state.is_sent, "nothing changed");
        successor_state.record_ocsp_status(&OcspReport {
            state: OcspState::Good,
            ..OcspReport::pending(Fingerprint([9; 32]))
        });
        assert!(!successor_state.is_sent && successor_state.withdrawals().next().is_none());
    }
}
