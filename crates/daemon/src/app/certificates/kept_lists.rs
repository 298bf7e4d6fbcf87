//! Downloaded revocation lists, stored for the next generation and the next start.
//!
//! Each is a file in `<state-dir>/revocation-lists`. Lists that cannot be written there are passed
//! through the supervisor.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::sync::Arc;

use aws_lc_rs::digest::{SHA256, digest};
use data_encoding::{BASE64, HEXLOWER};
use portcullis_base::state_files::{self, FileVersion, LoadedState, StateFile};
use portcullis_settings::Settings;
use portcullis_store::list_downloads::{CrlDownload, ListKey};
use portcullis_store::objects::{Kind, ObjectName};
use portcullis_store::{Event, Store};
use portcullis_tls::path::RevocationList;
use serde::{Deserialize, Serialize};

use crate::app::inputs::state_dir::StateFileAuthor;

const FOLDER: &str = "revocation-lists";
/// The most bytes of lists in the message to the supervisor, which has a size limit.
const MAX_HANDOVER_BYTES: usize = 24 << 20;

#[derive(Default)]
pub(crate) struct CrlCache(BTreeMap<ListKey, CachedCrl>);

struct CachedCrl {
    list: Arc<RevocationList>,
    /// The file's version when it was last seen intact. `None` if the list is not stored.
    stored: Option<FileVersion>,
}

/// A revocation list in its stored form. The meaning of a field must never change, because other
/// versions read it.
#[derive(Serialize, Deserialize)]
pub(crate) struct SavedList {
    kind: String,
    namespace: String,
    name: String,
    url: String,
    /// The list in DER, encoded as base64.
    der: String,
}

/// The content of a file.
#[derive(Serialize, Deserialize)]
struct ListFile {
    #[serde(flatten)]
    list: SavedList,
    #[serde(default)]
    author: StateFileAuthor,
}

impl CrlCache {
    /// Adds the lists in the state directory, except those that the previous generation passed on.
    pub fn load(&mut self, settings: &Settings) {
        let Some(folder) = folder(settings) else {
            return;
        };
        state_files::remove_abandoned_drafts(&folder);

        for entry in fs::read_dir(&folder).into_iter().flatten().flatten() {
            let file = StateFile::in_store(&folder, entry.file_name());
            let path = file.path();
            if path.extension().is_none_or(|extension| extension != "json") {
                continue;
            }

            // The version comes first, so that a change during the read is noticed later.
            let stored = FileVersion::of(path);
            match read(&file) {
                LoadedState::Whole((key, list)) => {
                    self.0.entry(key).or_insert(CachedCrl { list, stored });
                }
                LoadedState::Damaged(error) => {
                    tracing::warn!(path = %path.display(), %error, "cannot read a stored revocation list");
                }
                LoadedState::Absent => {}
            }
        }
    }

    /// Adds a list that the previous generation could not store.
    pub fn restore(&mut self, saved: SavedList) {
        if let Some((key, list)) = decode(saved) {
            self.0
                .entry(key)
                .or_insert(CachedCrl { list, stored: None });
        }
    }

    /// Makes the lists available to the first compile.
    pub fn apply_to(&self, store: &mut Store) {
        for (key, kept) in &self.0 {
            store.apply(Event::Download(
                key.clone(),
                Some(CrlDownload {
                    list: Some(kept.list.clone()),
                    error: None,
                }),
            ));
        }
    }

    /// Stores `list` in memory and on disk, or deletes it if it is `None`. Returns whether
    /// [`unstored`](Self::unstored) may have changed, in which case the supervisor needs it again.
    pub fn set(
        &mut self,
        key: &ListKey,
        list: Option<&Arc<RevocationList>>,
        settings: &Settings,
    ) -> bool {
        if self.0.get(key).map(|kept| kept.list.id) == list.map(|list| list.id) {
            return false;
        }

        let Some(list) = list else {
            remove(key, settings);
            return self.0.remove(key).is_some_and(|kept| kept.stored.is_none());
        };

        let stored = write(key, list, settings);
        let list = list.clone();
        let before = self.0.insert(key.clone(), CachedCrl { list, stored });
        stored.is_none() || before.is_some_and(|kept| kept.stored.is_none())
    }

    /// Retries failed writes, and rewrites the lists whose file is lost. Returns the same as
    /// [`set`](Self::set).
    pub fn repair(&mut self, settings: &Settings) -> bool {
        let mut has_changed = false;
        for (key, kept) in &mut self.0 {
            let Some(file) = file(key, settings) else {
                return false;
            };
            let version = FileVersion::of(file.path());
            let was_stored = kept.stored.is_some();
            if was_stored && version == kept.stored {
                continue;
            }

            // Another gateway may have stored a newer list, so a changed file is kept if it is
            // intact.
            kept.stored = if was_stored && read(&file).whole().is_some() {
                version
            } else {
                write(key, &kept.list, settings)
            };
            has_changed |= was_stored != kept.stored.is_some();

            // Lists can be large, and the other writes would fail too.
            if kept.stored.is_none() {
                break;
            }
        }
        has_changed
    }

    /// Returns the lists that must pass through the supervisor, smallest first, as many as fit.
    pub fn unstored(&self) -> impl Iterator<Item = SavedList> {
        let mut all: Vec<_> = self
            .0
            .iter()
            .filter(|(_, kept)| kept.stored.is_none())
            .map(|(key, kept)| (key, &kept.list))
            .collect();
        all.sort_by_key(|(_, list)| list.der().len());

        all.into_iter()
            .scan(MAX_HANDOVER_BYTES, |left, (key, list)| {
                *left = left.checked_sub(list.der().len())?;
                Some(saved(key, list))
            })
    }
}

fn read(file: &StateFile) -> LoadedState<(ListKey, Arc<RevocationList>)> {
    file.load(|text| decode(serde_json::from_slice(&text).ok()?))
}

fn decode(saved: SavedList) -> Option<(ListKey, Arc<RevocationList>)> {
    let kinds = [Kind::Secret, Kind::ConfigMap, Kind::ClusterTrustBundle];
    let kind = kinds.into_iter().find(|kind| kind.as_str() == saved.kind)?;
    let object = (kind, ObjectName::of_stored(&saved.namespace, &saved.name));

    let der = BASE64.decode(saved.der.as_bytes()).ok()?;
    let list = RevocationList::parse(&der)?;
    Some(((object, saved.url.into()), list.into()))
}

fn saved(((kind, name), url): &ListKey, list: &RevocationList) -> SavedList {
    SavedList {
        kind: kind.as_str().into(),
        namespace: name.namespace.to_string(),
        name: name.name.to_string(),
        url: url.to_string(),
        der: BASE64.encode(list.der()),
    }
}

fn folder(settings: &Settings) -> Option<PathBuf> {
    settings
        .state_dir
        .as_ref()
        .map(|folder| folder.join(FOLDER))
}

fn file(((kind, name), url): &ListKey, settings: &Settings) -> Option<StateFile> {
    let id = digest(&SHA256, format!("{kind} {name} {url}").as_bytes());
    let name = format!("{}.json", HEXLOWER.encode(id.as_ref()));
    Some(StateFile::in_store(&folder(settings)?, name))
}

/// Writes a list, and returns the file's version or `None` on failure. `StateFile` reports the
/// failure itself.
fn write(key: &ListKey, list: &RevocationList, settings: &Settings) -> Option<FileVersion> {
    let file = file(key, settings)?;
    let content = ListFile {
        list: saved(key, list),
        author: StateFileAuthor::of(settings),
    };
    file.ensure_version(&serde_json::to_vec(&content).ok()?)
        .ok()
}

fn remove(key: &ListKey, settings: &Settings) {
    let Some(file) = file(key, settings) else {
        return;
    };

    // At startup a gateway loads the lists of all gateways that share the folder, and then drops
    // the unused ones. It must not delete their files.
    let content = file.load(|text| serde_json::from_slice::<ListFile>(&text).ok());
    if content
        .whole()
        .is_some_and(|content| content.author.is_another_gateway(settings))
    {
        return;
    }
    // After a failure, the next start drops the list again.
    let _ = file.remove();
}
