//! Storage of the [`AcmeState`] in a file or a Secret. Updates are compare-and-swap, so that no writer overwrites another.

mod file;
mod secret;

use std::fmt;
use std::time::Duration;

use anyhow::{Context, anyhow, bail};
use portcullis_base::clock::now;
use portcullis_base::state_files;
use portcullis_kube::Api;
use portcullis_settings::Settings;
use tokio::sync::{Mutex, Notify};
use zeroize::Zeroizing;

use super::state::AcmeState;
use file::StateFile;
use secret::StateSecret;

const MAX_CONFLICTS: usize = 20;

pub struct Storage {
    location: Location,
    /// Prevents conflicts between the orders of this process.
    writing: Mutex<()>,
    pub(super) changed: Notify,
}

enum Location {
    File(StateFile),
    Secret(StateSecret),
}

#[derive(Default)]
struct Document {
    json: Zeroizing<Vec<u8>>,
    /// `None` if the file or Secret does not exist.
    version: Option<String>,
}

enum Written {
    Done,
    Conflict,
}

impl Storage {
    /// `api` is `None` with the directory source.
    pub fn new(settings: &Settings, api: Option<&Api>) -> anyhow::Result<Self> {
        let location = match (api, &settings.acme_secret) {
            (Some(api), Some(name)) => Location::Secret(StateSecret { api: api.clone(), name: name.clone() }),
            (Some(_), None) => bail!("set acme-secret, so that all pods share their certificates"),
            (None, Some(_)) => bail!("acme-secret requires the Kubernetes source: use state-dir instead"),
            (None, None) => {
                let folder = state_files::folder(settings.state_dir.as_deref())?.join("acme");
                Location::File(StateFile { folder })
            }
        };
        Ok(Self { location, writing: Mutex::default(), changed: Notify::new() })
    }

    pub(super) async fn load(&self) -> anyhow::Result<AcmeState> {
        Ok(self.read().await?.0)
    }

    /// Applies `change` to the latest state, again after each conflict. Writes nothing if it returns `false`.
    pub(super) async fn update(
        &self,
        mut change: impl FnMut(&mut AcmeState) -> bool,
    ) -> anyhow::Result<bool> {
        let _writing = self.writing.lock().await;
        for _ in 0..MAX_CONFLICTS {
            let (mut state, version) = self.read().await?;
            if !change(&mut state) {
                return Ok(false);
            }
            state.prune(now());
            let document = Document { json: serde_json::to_vec(&state)?.into(), version };
            let written = match &self.location {
                Location::File(file) => file.write(document).await,
                Location::Secret(secret) => secret.write(document).await,
            };
            if let Written::Done = written.with_context(|| format!("cannot write {self}"))? {
                self.changed.notify_one();
                return Ok(true);
            }
            tokio::time::sleep(Duration::from_millis(fastrand::u64(..100))).await;
        }
        bail!("cannot write {self}: other writers keep changing it")
    }

    /// Whether the certificate of another host fits.
    pub(super) fn has_room(&self, state: &AcmeState) -> bool {
        matches!(self.location, Location::File(_)) || secret::has_room(state)
    }

    /// Notifies `changed` about the updates of other processes. Never returns.
    pub(super) async fn watch(&self) {
        match &self.location {
            Location::File(file) => file.watch(&self.changed).await,
            Location::Secret(secret) => secret.watch(&self.changed).await,
        }
    }

    async fn read(&self) -> anyhow::Result<(AcmeState, Option<String>)> {
        let document = match &self.location {
            Location::File(file) => file.read().await,
            Location::Secret(secret) => secret.read().await,
        };
        let Document { json, version } = document.with_context(|| format!("cannot read {self}"))?;
        if json.is_empty() {
            return Ok((AcmeState::default(), version));
        }
        // The error of the parser can quote a key.
        let state =
            serde_json::from_slice(&json).map_err(|_| anyhow!("{self} is damaged: restore or delete it"))?;
        Ok((state, version))
    }
}

impl fmt::Display for Storage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.location {
            Location::File(file) => file.path().display().fmt(f),
            Location::Secret(secret) => write!(f, "Secret {}", secret.name),
        }
    }
}
