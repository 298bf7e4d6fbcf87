//! State that only this generation has and the next one needs: last good certificates, OCSP responses that a
//! certificate is revoked or unknown (the cache of a responder may still have an older "good"), revocations in
//! CRLs, downloaded CRLs, and last good manifests.
//!
//! The supervisor gets each change at once, so the state survives a crash.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use portcullis_base::names::HostPattern;
use portcullis_base::text::SecretText;
use portcullis_certs::ocsp::status::{OcspState, OcspStatus, Withdrawal};
use portcullis_certs::revocation::{CrlAnswer, RevocationStatus};
use portcullis_compile::Compiled;
use portcullis_settings::Settings;
use portcullis_sources::LastGood;
use portcullis_store::Store;
use portcullis_store::list_downloads::ListKey;
use portcullis_tls::path::RevocationList;
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use crate::app::certificates::gate_state::{GateState, SavedBinding, SavedMemory};
use crate::app::certificates::kept_lists::{KeptLists, SavedList};
use crate::supervisor::handover_state::HandoverState;
use crate::supervisor::link::Link;
use crate::supervisor::messages::FromGeneration;

/// Limit for withdrawals in the state, and for revocations in CRLs.
const MAX_WITHDRAWALS: usize = 10_000;

#[derive(Default)]
pub(crate) struct SuccessorState {
    gate: GateState,
    lists: KeptLists,
    /// By the SHA-256 digest of the certificate.
    withdrawals: BTreeMap<[u8; 32], Withdrawal>,
    revocations: BTreeMap<[u8; 32], CrlAnswer>,
    manifests: Vec<LastGood>,
    /// The supervisor has the current state.
    is_sent: bool,
}

/// The meaning of a field must never change, because other versions read it. Each entry has either a certificate or one
/// of the optional fields, so that older versions skip those that they do not know.
#[derive(Default, Serialize, Deserialize)]
struct Entry {
    #[serde(flatten)]
    certificate: SavedBinding,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    withdrawn: Option<Withdrawn>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    manifest: Option<Manifest>,
    /// The fingerprint of a certificate that its CRL lists.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    revoked: Option<([u8; 32], CrlAnswer)>,
    /// A certificate of a Gateway or ListenerSet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    gateway: Option<SavedBinding>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    memory: Option<SavedMemory>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    list: Option<SavedList>,
}

/// A manifest in its last valid version.
#[derive(Serialize, Deserialize)]
struct Manifest {
    path: PathBuf,
    text: SecretText,
}

/// OCSP response that a certificate is revoked or unknown.
#[derive(Serialize, Deserialize)]
struct Withdrawn {
    fingerprint: [u8; 32],
    #[serde(flatten)]
    withdrawal: Withdrawal,
}

impl SuccessorState {
    /// Returns the state of the previous generation, otherwise what the last run left in the state directory.
    pub fn from_predecessor(link: &Link, settings: &Settings) -> Self {
        let mut state = match link.inherited_state() {
            None => Self {
                gate: GateState::load(settings),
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
        let mut known = Default::default();
        for entry in serde_json::from_slice::<Vec<Entry>>(text).ok()? {
            state.manifests.extend(entry.manifest.map(|it| LastGood {
                path: it.path,
                text: Arc::new(it.text),
            }));
            state
                .withdrawals
                .extend(entry.withdrawn.map(|it| (it.fingerprint, it.withdrawal)));
            state.revocations.extend(entry.revoked);
            entry
                .memory
                .into_iter()
                .for_each(|memory| state.gate.restore_memory(memory));
            entry
                .list
                .into_iter()
                .for_each(|list| state.lists.restore(list));
            match entry.gateway {
                Some(saved) => state.gate.restore(
                    SavedBinding {
                        listener: saved.listener.or(Some(String::new())),
                        ..saved
                    },
                    &mut known,
                ),
                None => state.gate.restore(entry.certificate, &mut known),
            }
        }
        Some(state)
    }

    /// Revoked and unknown certificates, by the SHA-256 digest of the certificate.
    pub fn withdrawals(&self) -> impl Iterator<Item = ([u8; 32], Withdrawal)> {
        self.withdrawals
            .iter()
            .map(|(fingerprint, withdrawal)| (*fingerprint, *withdrawal))
    }

    pub fn record_ocsp_status(&mut self, status: &OcspStatus) {
        let known = self.withdrawals.get(&status.fingerprint).copied();
        match status.withdrawal {
            Some(withdrawal) => drop(self.withdrawals.insert(status.fingerprint, withdrawal)),
            None if status.state == OcspState::Good => {
                drop(self.withdrawals.remove(&status.fingerprint))
            }
            None => return,
        }
        if self.withdrawals.len() > MAX_WITHDRAWALS {
            self.withdrawals.pop_first();
        }
        self.is_sent &= known == status.withdrawal;
    }

    /// Certificates that their CRLs list, by the SHA-256 digest of the certificate.
    pub fn revocations(&self) -> impl Iterator<Item = ([u8; 32], CrlAnswer)> {
        self.revocations
            .iter()
            .map(|(fingerprint, answer)| (*fingerprint, *answer))
    }

    pub fn record_crl_status(&mut self, fingerprint: [u8; 32], status: &RevocationStatus) {
        let Some(&answer) = status.crl_answer() else {
            return;
        };
        self.is_sent &= match answer.revocation {
            Some(_) => self.revocations.insert(fingerprint, answer) == Some(answer),
            None => self.revocations.remove(&fingerprint).is_none(),
        };
        if self.revocations.len() > MAX_WITHDRAWALS {
            self.revocations.pop_first();
        }
    }

    /// The last valid versions of invalid manifests.
    pub fn manifests(&self) -> Vec<LastGood> {
        self.manifests.clone()
    }

    pub fn set_manifests(&mut self, manifests: Vec<LastGood>) {
        self.is_sent &= manifests.is_empty() && self.manifests.is_empty();
        self.manifests = manifests;
    }

    pub fn lists(&self) -> &KeptLists {
        &self.lists
    }

    pub fn record_list(
        &mut self,
        key: &ListKey,
        list: Option<&Arc<RevocationList>>,
        settings: &Settings,
    ) {
        self.is_sent &= !self.lists.set(key, list, settings);
    }

    pub fn gate(&self) -> &GateState {
        &self.gate
    }

    /// Updates `hosts` after a compile.
    pub fn update<'a>(
        &mut self,
        compiled: &Compiled,
        store: &Store,
        hosts: impl Iterator<Item = &'a HostPattern>,
    ) {
        self.is_sent &= !self.gate.update(compiled, store, hosts);
    }

    /// Sends the state to the supervisor if it changed. A failed attempt is repeated with the next change.
    pub fn send(&mut self, link: &Link, settings: &Settings) {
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

    fn to_json(&self) -> std::io::Result<Zeroizing<Vec<u8>>> {
        let of_binding = |saved: SavedBinding| match saved.listener {
            Some(_) => Entry {
                gateway: Some(saved),
                ..Entry::default()
            },
            None => Entry {
                certificate: saved,
                ..Entry::default()
            },
        };
        let entries: Vec<_> = self
            .gate
            .bindings()
            .map(of_binding)
            .chain(self.withdrawals().map(|(fingerprint, withdrawal)| Entry {
                withdrawn: Some(Withdrawn {
                    fingerprint,
                    withdrawal,
                }),
                ..Entry::default()
            }))
            .chain(self.revocations().map(|revoked| Entry {
                revoked: Some(revoked),
                ..Entry::default()
            }))
            .chain(self.manifests.iter().filter_map(Entry::of_manifest))
            .chain(self.lists.unstored().map(|list| Entry {
                list: Some(list),
                ..Entry::default()
            }))
            .chain([Entry {
                memory: Some(self.gate.memory()),
                ..Entry::default()
            }])
            .collect();
        Ok(Zeroizing::new(serde_json::to_vec(&entries)?))
    }
}

impl Entry {
    /// Returns `None` if the path is not valid UTF-8.
    fn of_manifest(manifest: &LastGood) -> Option<Self> {
        manifest.path.to_str()?;
        let path = manifest.path.clone();
        let text = manifest.text.to_string().into();
        Some(Self {
            manifest: Some(Manifest { path, text }),
            ..Self::default()
        })
    }
}

#[cfg(test)]
mod tests {
    use portcullis_certs::testing::certificates::Authority;
    use serde_json::json;

    use super::*;

    #[test]
    fn certificates_of_older_versions_are_read_and_written_in_their_form() {
        let pem = Authority::new("test").pair(&["*.a.test"]).to_pem();
        let entry = |host| json!({ "host": host, "secret": ["default", "a"], "ingress": ["default", "web"], "missing_since": 7, "pem": pem });
        let nested = json!({ "host": "", "secret": ["", ""], "ingress": null, "missing_since": null, "pem": "", "gateway": entry("") });
        let old = json!([entry("x.a.test"), entry("*.a.test"), entry(""), nested]);
        let state = SuccessorState::from_json(old.to_string().as_bytes()).unwrap();
        let mut new: serde_json::Value = serde_json::from_slice(&state.to_json().unwrap()).unwrap();
        assert_eq!(
            new[3]["gateway"]
                .as_object_mut()
                .unwrap()
                .remove("listener"),
            Some(json!(""))
        );
        let new = new.as_array().unwrap();
        assert!(
            old.as_array()
                .unwrap()
                .iter()
                .all(|entry| new.contains(entry)),
            "{new:?}"
        );
    }

    #[test]
    fn revocations_are_passed_on_until_the_certificate_is_good() {
        let withdrawal = Withdrawal {
            revoked: true,
            this_update: 7,
        };
        let (state, of_leaf) = (OcspState::Revoked, OcspStatus::pending([9; 32]));
        let revoked = OcspStatus {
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
            [([9; 32], withdrawal)]
        );
        assert_eq!(successor.gate.hosts().count(), 0);
        successor_state.is_sent = true;
        successor_state.record_ocsp_status(&revoked);
        successor_state.record_ocsp_status(&OcspStatus::pending([9; 32]));
        assert!(successor_state.is_sent, "nothing changed");
        successor_state.record_ocsp_status(&OcspStatus {
            state: OcspState::Good,
            ..OcspStatus::pending([9; 32])
        });
        assert!(!successor_state.is_sent && successor_state.withdrawals().next().is_none());
    }
}
