//! `<state-dir>/held-certificates.json`, which has the state of the gate for the next start.
//!
//! While that file belongs to another gateway, this one uses `held-certificates-<id>.json`.

use std::io;
use std::path::Path;

use aws_lc_rs::digest::{SHA256, digest};
use data_encoding::HEXLOWER;
use portcullis_base::state_files::{self, Loaded, StateFile};
use portcullis_settings::Settings;
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use super::{SavedBinding, SavedMemory};
use crate::app::inputs::state_dir::Author;

const NAME: &str = "held-certificates";

/// The content of the file.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct HoldFile {
    pub held: Vec<SavedBinding>,
    #[serde(flatten)]
    pub memory: SavedMemory,
    pub author: Author,
}

impl HoldFile {
    /// Reads what the last run has stored.
    pub fn load(settings: &Settings) -> Option<Self> {
        let state_dir = settings.state_dir.as_deref()?;

        // The common file counts whoever wrote it, because the manifests may have moved.
        for file in [own_file(state_dir, settings), common_file(state_dir)] {
            match read(&file) {
                Loaded::Whole(content) => return Some(content),
                Loaded::Absent => {}
                Loaded::Damaged(error) => {
                    tracing::error!(path = %file.path().display(), %error, "cannot read the held certificates: their holds end");
                    return None;
                }
            }
        }
        None
    }

    pub fn is_empty(&self) -> bool {
        self.held.is_empty() && self.memory.is_empty()
    }

    /// Replaces the file, or deletes it if there is nothing to store. Errors name the file.
    pub fn store(&self, state_dir: &Path, settings: &Settings) -> Result<(), String> {
        let own = own_file(state_dir, settings);
        let common = common_file(state_dir);
        let is_taken = |content: Self| content.author.is_another_gateway(settings);
        let file = if own.path().exists() || read(&common).whole().is_some_and(is_taken) {
            own
        } else {
            common
        };

        self.write(&file)
            .map_err(|error| format!("cannot write {}: {error}", file.path().display()))
    }

    fn write(&self, file: &StateFile) -> io::Result<()> {
        if self.is_empty() {
            return file.remove();
        }
        file.ensure(&Zeroizing::new(serde_json::to_vec(self)?))
    }
}

/// Deletes the keys that a killed process has left.
pub(crate) fn remove_abandoned_drafts(settings: &Settings) {
    if let Some(state_dir) = &settings.state_dir {
        state_files::remove_abandoned_drafts(state_dir, |name| name == "held-certificates.new");
    }
}

fn read(file: &StateFile) -> Loaded<HoldFile> {
    // The error of the parser could quote a key.
    file.load(|text| serde_json::from_slice(&text).ok())
}

fn common_file(state_dir: &Path) -> StateFile {
    StateFile::new(state_dir.join(format!("{NAME}.json")))
}

fn own_file(state_dir: &Path, settings: &Settings) -> StateFile {
    let id = digest(&SHA256, Author::of(settings).as_bytes());
    let id = HEXLOWER.encode(&id.as_ref()[..8]);
    StateFile::new(state_dir.join(format!("{NAME}-{id}.json")))
}
