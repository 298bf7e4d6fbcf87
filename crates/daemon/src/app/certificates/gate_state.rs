//! What the gate knows from earlier versions of objects: the certificates that stay in use, its warnings, and the
//! intermediates that completed chains.
//!
//! The next generation gets all of it. `<state-dir>/held-certificates.json` has it for the next start, but a private key
//! only while that holds back another certificate.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use portcullis_base::diagnostics::Reason;
use portcullis_base::names::HostPattern;
use portcullis_base::text::SecretText;
use portcullis_base::{pem, state_files};
use portcullis_certs::keys::{CaCertificate, KeyPair};
use portcullis_certs::map::{Binding, Certificate, Hold};
use portcullis_compile::Compiled;
use portcullis_compile::tls::certificates::doubts::{Doubt, Doubts};
use portcullis_settings::Settings;
use portcullis_store::objects::ObjectName;
use portcullis_store::{Event, Store};
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

const FILE: &str = "held-certificates.json";

#[derive(Default)]
pub(crate) struct GateState {
    by_host: BTreeMap<HostPattern, Vec<Binding>>,
    /// With their listeners.
    of_gateways: Vec<(String, Binding)>,
    doubts: Doubts,
    intermediates: Vec<(Arc<str>, CaCertificate)>,
    /// The file has the current state.
    is_stored: bool,
}

/// The meaning of a field must never change, because other versions read it.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct SavedBinding {
    /// Empty for the default certificate, and for Gateways.
    pub host: String,
    pub secret: (String, String),
    pub ingress: Option<(String, String)>,
    pub missing_since: Option<i64>,
    /// Certificate chain and private key. In the file, it is empty if the previous entry has the same.
    pub pem: SecretText,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub listener: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hold: Option<SavedHold>,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum SavedHold {
    Unreadable,
    NameLost,
    Moving,
    #[serde(other)]
    Replacement,
}

/// Has no keys.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct SavedMemory {
    /// Each is read on its own, because a later version may know other flaws.
    doubts: Vec<serde_json::Value>,
    /// Namespaces and certificates in PEM.
    intermediates: Vec<(String, String)>,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct File {
    held: Vec<SavedBinding>,
    #[serde(flatten)]
    memory: SavedMemory,
}

/// The certificates that were restored, so that their hosts share one copy.
#[derive(Default)]
pub(crate) struct Restored {
    all: BTreeMap<(ObjectName, [u8; 32]), Arc<Certificate>>,
    last: Option<Arc<KeyPair>>,
}

impl GateState {
    /// Makes it available to the first compile.
    pub fn apply_to(&self, compiled: &mut Compiled, store: &mut Store) {
        self.of_gateways
            .iter()
            .cloned()
            .for_each(|(listener, binding)| compiled.hand_on_to_gateways(listener, binding));
        self.by_host
            .iter()
            .for_each(|(host, bindings)| compiled.hand_on(host.clone(), bindings.clone()));
        compiled.doubts = self.doubts.clone();
        for (namespace, certificate) in &self.intermediates {
            store.apply(Event::Intermediates(
                namespace.clone(),
                vec![certificate.clone()],
            ));
        }
    }

    /// Follows a compile that may have changed `hosts`. Returns whether anything differs.
    pub fn update<'a>(
        &mut self,
        compiled: &Compiled,
        store: &Store,
        hosts: impl Iterator<Item = &'a HostPattern>,
    ) -> bool {
        let mut current = compiled.last_good_of_gateways();
        let mut has_changed = !self.of_gateways.iter().all(|old| {
            current
                .next()
                .is_some_and(|new| old.0 == new.0 && old.1.is_same(&new.1))
        }) || current.next().is_some();
        if has_changed {
            self.of_gateways = compiled.last_good_of_gateways().cloned().collect();
        }
        for host in hosts {
            let now = compiled.last_good(store, host);
            let before = self.by_host.get(host).map_or(&[][..], |before| before);
            if before.len() != now.len() || !before.iter().zip(&now).all(|(a, b)| a.is_same(b)) {
                has_changed = true;
                self.by_host.remove(host);
                self.by_host
                    .extend((!now.is_empty()).then(|| (host.clone(), now)));
            }
        }
        if self.doubts != compiled.doubts || self.intermediates != store.used_intermediates() {
            (self.doubts, self.intermediates) =
                (compiled.doubts.clone(), store.used_intermediates().to_vec());
            has_changed = true;
        }
        self.is_stored &= !has_changed;
        has_changed
    }

    pub fn hosts(&self) -> impl Iterator<Item = &HostPattern> {
        self.by_host.keys()
    }

    pub fn bindings(&self) -> impl Iterator<Item = SavedBinding> {
        self.places()
            .filter_map(|(place, binding)| saved(place, binding, true))
    }

    fn places(&self) -> impl Iterator<Item = (Place<'_>, &Binding)> {
        let of_hosts = self
            .by_host
            .iter()
            .flat_map(|(host, all)| all.iter().map(move |it| (Place::Host(host), it)));
        of_hosts.chain(
            self.of_gateways
                .iter()
                .map(|(listener, binding)| (Place::Listener(listener), binding)),
        )
    }

    pub fn memory(&self) -> SavedMemory {
        let encoded = |(namespace, it): &(Arc<str>, CaCertificate)| {
            (namespace.to_string(), pem::encode("CERTIFICATE", &it.der))
        };
        SavedMemory {
            doubts: self
                .doubts
                .values()
                .filter_map(|doubt| serde_json::to_value(doubt).ok())
                .collect(),
            intermediates: self.intermediates.iter().map(encoded).collect(),
        }
    }

    pub fn restore_memory(
        &mut self,
        SavedMemory {
            doubts,
            intermediates,
        }: SavedMemory,
    ) {
        let doubts = doubts
            .into_iter()
            .filter_map(|value| serde_json::from_value::<Doubt>(value).ok());
        self.doubts.extend(doubts.map(|doubt| (doubt.leaf, doubt)));
        for (namespace, pem) in intermediates {
            self.intermediates.extend(
                CaCertificate::all_of(pem.as_bytes())
                    .into_iter()
                    .map(|it| (namespace.as_str().into(), it)),
            );
        }
    }

    /// Ignores an entry without a usable certificate.
    pub fn restore(&mut self, saved: SavedBinding, restored: &mut Restored) {
        let name = |(namespace, name): &(String, String)| ObjectName::new(&**namespace, &**name);
        if !saved.pem.is_empty() {
            restored.last = KeyPair::parse(saved.pem.as_bytes(), saved.pem.as_bytes())
                .ok()
                .map(Arc::new);
        }
        let pair = restored.last.clone().filter(|_| !saved.secret.1.is_empty());
        let Some((pair, host)) = pair.zip(HostPattern::parse(&saved.host).ok()) else {
            return;
        };
        let secret = name(&saved.secret);
        let known = restored.all.entry((secret.clone(), pair.digest));
        let certificate = known.or_insert_with(|| {
            Certificate {
                pair,
                secret: Some(secret),
                handshakes: Arc::default(),
            }
            .into()
        });
        let hold = saved.hold.map(|hold| match hold {
            SavedHold::NameLost => Hold::NameLost,
            SavedHold::Moving => Hold::Moving,
            SavedHold::Unreadable => Hold::Unreadable,
            SavedHold::Replacement => Hold::Replacement(Reason::AwaitingCertificate),
        });
        let ingress = saved.ingress.as_ref().map(name);
        let binding = Binding {
            certificate: certificate.clone(),
            ingress,
            missing_since: saved.missing_since,
            hold,
        };
        match saved.listener {
            Some(listener) => self.of_gateways.push((listener, binding)),
            None => self.by_host.entry(host).or_default().push(binding),
        }
    }

    /// Reads what the last run has stored.
    pub fn load(settings: &Settings) -> Self {
        let mut state = Self::default();
        let mut restored = Restored::default();
        let Some(path) = path(settings).filter(|_| settings.keep_objects) else {
            return state;
        };
        let read = fs::read(&path).map(Zeroizing::new);
        // The error of the parser could quote a key.
        match read.and_then(|text| {
            serde_json::from_slice::<File>(&text).map_err(|_| io::ErrorKind::InvalidData.into())
        }) {
            Ok(File { held, memory }) => {
                held.into_iter()
                    .for_each(|saved| state.restore(saved, &mut restored));
                state.restore_memory(memory);
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => {
                tracing::warn!(path = %path.display(), %error, "cannot read the held certificates")
            }
        }
        state
    }

    /// Writes or deletes the file if the state has changed.
    pub fn store(&mut self, settings: &Settings) {
        if std::mem::replace(&mut self.is_stored, true) {
            return;
        }
        let Some(path) = path(settings) else { return };
        if let Err(error) = write(&path, settings.keep_objects.then(|| self.file())) {
            tracing::warn!(path = %path.display(), %error, "cannot store the held certificates: a stop ends their holds");
        }
    }

    fn file(&self) -> File {
        let mut held: Vec<_> = self
            .places()
            .filter(|(_, binding)| binding.hold.is_some())
            .collect();
        held.sort_by_key(|(_, binding)| binding.certificate.pair.digest);
        let mut last = None;
        let held = held.into_iter().filter_map(|(place, binding)| {
            let digest = Some(binding.certificate.pair.digest);
            saved(
                place,
                binding,
                std::mem::replace(&mut last, digest) != digest,
            )
        });
        File {
            held: held.collect(),
            memory: self.memory(),
        }
    }
}

enum Place<'a> {
    Host(&'a HostPattern),
    Listener(&'a str),
}

fn saved(place: Place<'_>, binding: &Binding, with_pem: bool) -> Option<SavedBinding> {
    let pair = |name: &ObjectName| (name.namespace.to_string(), name.name.to_string());
    let (host, listener) = match place {
        Place::Host(HostPattern::Any) => (String::new(), None),
        Place::Host(host) => (host.to_string(), None),
        Place::Listener(listener) => (String::new(), Some(listener.to_owned())),
    };
    Some(SavedBinding {
        host,
        secret: binding.certificate.secret.as_ref().map(pair)?,
        ingress: binding.ingress.as_ref().map(pair),
        missing_since: binding.missing_since,
        pem: if with_pem {
            binding.certificate.pair.to_pem().into()
        } else {
            SecretText::default()
        },
        listener,
        hold: binding.hold.map(|hold| match hold {
            Hold::Replacement(_) => SavedHold::Replacement,
            Hold::NameLost => SavedHold::NameLost,
            Hold::Moving => SavedHold::Moving,
            Hold::Unreadable => SavedHold::Unreadable,
        }),
    })
}

fn path(settings: &Settings) -> Option<PathBuf> {
    settings.state_dir.as_ref().map(|folder| folder.join(FILE))
}

fn write(path: &Path, file: Option<File>) -> io::Result<()> {
    let is_empty = |it: &File| {
        it.held.is_empty() && it.memory.doubts.is_empty() && it.memory.intermediates.is_empty()
    };
    // A crash can leave this file, and the next write replaces it.
    let draft = path.with_extension("new");
    remove(&draft)?;
    let Some(file) = file.filter(|file| !is_empty(file)) else {
        return remove(path);
    };
    state_files::stage_at(&draft, 0o600, &Zeroizing::new(serde_json::to_vec(&file)?))?
        .persist(path)?;
    Ok(())
}

fn remove(path: &Path) -> io::Result<()> {
    // On a read-only file system, even the removal of a missing file fails.
    if path.exists() {
        fs::remove_file(path)
    } else {
        Ok(())
    }
}
