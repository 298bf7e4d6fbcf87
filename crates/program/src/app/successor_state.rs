//! State that only this generation has and the next one needs: last good certificates, OCSP responses that a
//! certificate is revoked or unknown (the cache of a responder may still have an older "good"), revocations in
//! CRLs, and last good manifests.
//!
//! The supervisor gets each change at once, so the state survives a crash.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use portcullis_base::names::HostPattern;
use portcullis_base::text::SecretText;
use portcullis_certs::keys::KeyPair;
use portcullis_certs::map::{Binding, Certificate};
use portcullis_certs::ocsp::status::{OcspState, OcspStatus, Withdrawal};
use portcullis_certs::revocation::{CrlAnswer, RevocationStatus};
use portcullis_compile::Compiled;
use portcullis_sources::LastGood;
use portcullis_store::Store;
use portcullis_store::objects::ObjectName;
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use crate::supervisor::handover_state::HandoverState;
use crate::supervisor::link::Link;
use crate::supervisor::messages::FromGeneration;

/// Limit for withdrawals in the state, and for revocations in CRLs.
const MAX_WITHDRAWALS: usize = 10_000;

#[derive(Default)]
pub(super) struct SuccessorState {
    by_host: BTreeMap<HostPattern, Vec<Binding>>,
    of_gateways: Vec<Binding>,
    /// By the SHA-256 digest of the certificate.
    withdrawals: BTreeMap<[u8; 32], Withdrawal>,
    revocations: BTreeMap<[u8; 32], CrlAnswer>,
    manifests: Vec<LastGood>,
    /// The supervisor has the current state.
    is_sent: bool,
}

/// Serialized certificate of one host. The meaning of a field must never change, because other versions read it.
#[derive(Default, Serialize, Deserialize)]
struct Entry {
    /// Empty for the default certificate.
    host: String,
    secret: (String, String),
    ingress: Option<(String, String)>,
    missing_since: Option<i64>,
    /// Certificate chain and private key.
    pem: SecretText,
    /// Set in entries without a certificate, which older versions skip.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    withdrawn: Option<Withdrawn>,
    /// Set in entries without a certificate, which older versions skip.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    manifest: Option<Manifest>,
    /// The fingerprint of a certificate that its CRL lists. Set in entries without a certificate, which older versions
    /// skip.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    revoked: Option<([u8; 32], CrlAnswer)>,
    /// A certificate of a Gateway or ListenerSet. Nested, so that older versions skip it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    gateway: Option<Box<Entry>>,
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
    /// Returns the state of the previous generation, or an empty one.
    pub fn from_predecessor(link: &Link) -> Self {
        let Some(serialized) = link.inherited_state() else { return Self::default() };
        serialized.read().ok().and_then(|text| Self::from_json(&text)).unwrap_or_else(|| {
            tracing::warn!("cannot read the certificates of the previous generation");
            Self::default()
        })
    }

    fn from_json(text: &[u8]) -> Option<Self> {
        let entries: Vec<Entry> = serde_json::from_slice(text).ok()?;
        let mut by_host: BTreeMap<_, Vec<_>> = BTreeMap::new();
        let (mut certificates, mut withdrawals) = (BTreeMap::new(), BTreeMap::new());
        let (mut manifests, mut revocations) = (Vec::new(), BTreeMap::new());
        let mut of_gateways = Vec::new();
        for entry in entries {
            if let Some(nested) = entry.gateway {
                of_gateways.extend(nested.into_binding(&mut certificates).map(|(_, binding)| binding));
                continue;
            }
            if let Some(Manifest { path, text }) = entry.manifest {
                manifests.push(LastGood { path, text: Arc::new(text) });
                continue;
            }
            if let Some(Withdrawn { fingerprint, withdrawal }) = entry.withdrawn {
                withdrawals.insert(fingerprint, withdrawal);
                continue;
            }
            if let Some((fingerprint, answer)) = entry.revoked {
                revocations.insert(fingerprint, answer);
                continue;
            }
            if let Some((host, binding)) = entry.into_binding(&mut certificates) {
                by_host.entry(host).or_default().push(binding);
            }
        }
        Some(Self { by_host, of_gateways, withdrawals, revocations, manifests, is_sent: true })
    }

    /// Revoked and unknown certificates, by the SHA-256 digest of the certificate.
    pub fn withdrawals(&self) -> impl Iterator<Item = ([u8; 32], Withdrawal)> {
        self.withdrawals.iter().map(|(fingerprint, withdrawal)| (*fingerprint, *withdrawal))
    }

    pub fn record_ocsp_status(&mut self, status: &OcspStatus) {
        let known = self.withdrawals.get(&status.fingerprint).copied();
        match status.withdrawal {
            Some(withdrawal) => drop(self.withdrawals.insert(status.fingerprint, withdrawal)),
            None if status.state == OcspState::Good => drop(self.withdrawals.remove(&status.fingerprint)),
            None => return,
        }
        if self.withdrawals.len() > MAX_WITHDRAWALS {
            self.withdrawals.pop_first();
        }
        self.is_sent &= known == status.withdrawal;
    }

    /// Certificates that their CRLs list, by the SHA-256 digest of the certificate.
    pub fn revocations(&self) -> impl Iterator<Item = ([u8; 32], CrlAnswer)> {
        self.revocations.iter().map(|(fingerprint, answer)| (*fingerprint, *answer))
    }

    pub fn record_crl_status(&mut self, fingerprint: [u8; 32], status: &RevocationStatus) {
        let Some(&answer) = status.crl_answer() else { return };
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

    /// Makes the bindings available to the first compile.
    pub fn apply_to(&self, compiled: &mut Compiled) {
        self.of_gateways.iter().for_each(|binding| compiled.hand_on_to_gateways(binding.clone()));
        for (host, bindings) in &self.by_host {
            compiled.hand_on(host.clone(), bindings.clone());
        }
    }

    /// Updates `hosts` after a compile.
    pub fn update<'a>(
        &mut self,
        compiled: &Compiled,
        store: &Store,
        hosts: impl Iterator<Item = &'a HostPattern>,
    ) {
        let certificate = |binding: &Binding| Arc::as_ptr(&binding.certificate);
        if !compiled.last_good_of_gateways().map(certificate).eq(self.of_gateways.iter().map(certificate)) {
            self.of_gateways = compiled.last_good_of_gateways().cloned().collect();
            self.is_sent = false;
        }
        for host in hosts {
            let now = compiled.last_good(store, host);
            let before = self.by_host.get(host).map_or(&[][..], |before| before);
            let same = before.len() == now.len() && before.iter().zip(&now).all(|(a, b)| a.is_same(b));
            if same {
                continue;
            }
            self.is_sent = false;
            if now.is_empty() {
                drop(self.by_host.remove(host))
            } else {
                drop(self.by_host.insert(host.clone(), now))
            }
        }
    }

    pub fn hosts(&self) -> impl Iterator<Item = &HostPattern> {
        self.by_host.keys()
    }

    /// Sends the state to the supervisor if it changed. A failed attempt is repeated with the next change.
    pub fn send(&mut self, link: &Link) {
        if self.is_sent {
            return;
        }
        match self.to_json().and_then(|text| HandoverState::of(&text)) {
            Ok(serialized) => self.is_sent = link.send_state(&FromGeneration::Certificates, &serialized),
            Err(error) => {
                tracing::warn!(%error, "cannot pass the certificates in use to the next generation")
            }
        }
    }

    fn to_json(&self) -> std::io::Result<Zeroizing<Vec<u8>>> {
        let entries: Vec<_> = self
            .by_host
            .iter()
            .flat_map(|(host, bindings)| bindings.iter().filter_map(|binding| Entry::new(host, binding)))
            .chain(self.withdrawals().map(|(fingerprint, withdrawal)| Entry {
                withdrawn: Some(Withdrawn { fingerprint, withdrawal }),
                ..Entry::default()
            }))
            .chain(self.revocations().map(|revoked| Entry { revoked: Some(revoked), ..Entry::default() }))
            .chain(self.manifests.iter().filter_map(Entry::of_manifest))
            .chain(self.of_gateways.iter().filter_map(Entry::of_gateway))
            .collect();
        Ok(Zeroizing::new(serde_json::to_vec(&entries)?))
    }
}

impl Entry {
    fn new(host: &HostPattern, binding: &Binding) -> Option<Self> {
        let pair = |name: &ObjectName| (name.namespace.to_string(), name.name.to_string());
        Some(Self {
            host: if *host == HostPattern::Any { String::new() } else { host.to_string() },
            secret: binding.certificate.secret.as_ref().map(pair)?,
            ingress: binding.ingress.as_ref().map(pair),
            missing_since: binding.missing_since,
            pem: binding.certificate.pair.to_pem().into(),
            ..Self::default()
        })
    }

    fn of_gateway(binding: &Binding) -> Option<Self> {
        Some(Self { gateway: Some(Self::new(&HostPattern::Any, binding)?.into()), ..Self::default() })
    }

    /// Returns `None` if the path is not valid UTF-8.
    fn of_manifest(manifest: &LastGood) -> Option<Self> {
        manifest.path.to_str()?;
        let (path, text) = (manifest.path.clone(), manifest.text.to_string().into());
        Some(Self { manifest: Some(Manifest { path, text }), ..Self::default() })
    }

    /// Hosts with the same certificate share one copy.
    fn into_binding(
        self,
        known: &mut BTreeMap<(ObjectName, [u8; 32]), Arc<Certificate>>,
    ) -> Option<(HostPattern, Binding)> {
        let name = |(namespace, name): &(String, String)| ObjectName::new(&**namespace, &**name);
        let host = HostPattern::parse(&self.host).ok()?;
        let pair = KeyPair::parse(self.pem.as_bytes(), self.pem.as_bytes()).ok()?;
        let secret = name(&self.secret);
        let certificate = known.entry((secret.clone(), pair.digest));
        let certificate = certificate
            .or_insert_with(|| {
                Arc::new(Certificate {
                    pair: Arc::new(pair),
                    secret: Some(secret),
                    handshakes: Arc::default(),
                })
            })
            .clone();
        let ingress = self.ingress.as_ref().map(name);
        Some((host, Binding { certificate, ingress, missing_since: self.missing_since }))
    }
}

#[cfg(test)]
mod tests {
    use portcullis_certs::testing::certificates::Authority;

    use super::*;

    #[test]
    fn bindings_survive_serialization() {
        let pair = Arc::new(Authority::new("test").pair(&["*.a.test"]));
        let secret = Some(ObjectName::new("default", "a"));
        let certificate = Arc::new(Certificate { pair: pair.clone(), secret, handshakes: Arc::default() });
        let ingress = Some(ObjectName::new("default", "web"));
        let binding = Binding { certificate, ingress, missing_since: Some(7) };
        for host in ["*.a.test", "x.a.test", ""].map(|host| HostPattern::parse(host).unwrap()) {
            let text = serde_json::to_string(&Entry::new(&host, &binding).unwrap()).unwrap();
            let entry: Entry = serde_json::from_str(&text).unwrap();
            let (arrived_host, arrived) = entry.into_binding(&mut BTreeMap::new()).unwrap();
            assert_eq!(arrived_host, host);
            assert_eq!(arrived.certificate.pair.digest, pair.digest);
            assert_eq!(arrived.certificate.secret, binding.certificate.secret);
            assert_eq!((arrived.ingress, arrived.missing_since), (binding.ingress.clone(), Some(7)));
        }
    }

    #[test]
    fn revocations_are_passed_on_until_the_certificate_is_good() {
        let withdrawal = Withdrawal { revoked: true, this_update: 7 };
        let (state, of_leaf) = (OcspState::Revoked, OcspStatus::pending([9; 32]));
        let revoked = OcspStatus { withdrawal: Some(withdrawal), state, ..of_leaf };
        let mut successor_state = SuccessorState { is_sent: true, ..SuccessorState::default() };
        successor_state.record_ocsp_status(&revoked);
        assert!(!successor_state.is_sent, "must be sent");

        let text = successor_state.to_json().unwrap();
        let successor = SuccessorState::from_json(&text).unwrap();
        assert_eq!(successor.withdrawals().collect::<Vec<_>>(), [([9; 32], withdrawal)]);
        assert_eq!(successor.hosts().count(), 0);
        successor_state.is_sent = true;
        successor_state.record_ocsp_status(&revoked);
        successor_state.record_ocsp_status(&OcspStatus::pending([9; 32]));
        assert!(successor_state.is_sent, "nothing changed");
        successor_state
            .record_ocsp_status(&OcspStatus { state: OcspState::Good, ..OcspStatus::pending([9; 32]) });
        assert!(!successor_state.is_sent && successor_state.withdrawals().next().is_none());
    }
}
