//! Downloaded revocation lists, for the next generation and the next start.
//!
//! Each is a file in `<state-dir>/revocation-lists`. Those that cannot be written there pass
//! through the supervisor.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use aws_lc_rs::digest::{SHA256, digest};
use data_encoding::{BASE64, HEXLOWER};
use portcullis_base::state_files;
use portcullis_settings::Settings;
use portcullis_store::list_downloads::{Download, ListKey};
use portcullis_store::objects::{Kind, ObjectName};
use portcullis_store::{Event, Store};
use portcullis_tls::path::RevocationList;
use serde::{Deserialize, Serialize};

const FOLDER: &str = "revocation-lists";
/// Bytes of lists in the message to the supervisor, which has a limit.
const MAX_HANDED_ON: usize = 24 << 20;

#[derive(Default)]
pub(crate) struct KeptLists(BTreeMap<ListKey, Kept>);

struct Kept {
    list: Arc<RevocationList>,
    is_stored: bool,
}

/// The meaning of a field must never change, because other versions read it.
#[derive(Serialize, Deserialize)]
pub(crate) struct SavedList {
    kind: String,
    namespace: String,
    name: String,
    url: String,
    /// The list in DER, encoded as base64.
    der: String,
}

impl KeptLists {
    /// Adds the lists in the state directory, except those that the previous generation passed on.
    pub fn load(&mut self, settings: &Settings) {
        let Some(Ok(files)) = folder(settings).map(fs::read_dir) else {
            return;
        };

        for file in files.flatten() {
            let path = file.path();
            if path.extension().is_none_or(|extension| extension != "json") {
                continue;
            }

            let Some((key, list)) = read(&path) else {
                tracing::warn!(path = %path.display(), "cannot read a stored revocation list");
                continue;
            };
            self.0.entry(key).or_insert(Kept {
                list,
                is_stored: true,
            });
        }
    }

    /// Adds a list that the previous generation could not store.
    pub fn restore(&mut self, saved: SavedList) {
        if let Some((key, list)) = decode(saved) {
            self.0.entry(key).or_insert(Kept {
                list,
                is_stored: false,
            });
        }
    }

    /// Makes them available to the first compile.
    pub fn apply_to(&self, store: &mut Store) {
        for (key, kept) in &self.0 {
            store.apply(Event::Download(
                key.clone(),
                Some(Download {
                    list: Some(kept.list.clone()),
                    error: None,
                }),
            ));
        }
    }

    /// Keeps `list` in memory and on disk, or with `None` deletes it. Returns whether
    /// [`unstored`](Self::unstored) may have changed, which the supervisor must then get again.
    pub fn set(
        &mut self,
        key: &ListKey,
        list: Option<&Arc<RevocationList>>,
        settings: &Settings,
    ) -> bool {
        if self.0.get(key).map(|kept| kept.list.id) == list.map(|list| list.id) {
            return false;
        }

        let mut is_stored = false;
        if let Some(folder) = folder(settings) {
            match write(&folder, key, list.map(|list| saved(key, list))) {
                Ok(()) => is_stored = true,
                Err(error) => {
                    tracing::warn!(path = %folder.display(), %error, "cannot store a revocation list");
                }
            }
        }

        let before = match list {
            Some(list) => self.0.insert(
                key.clone(),
                Kept {
                    list: list.clone(),
                    is_stored,
                },
            ),
            None => self.0.remove(key),
        };
        !is_stored || before.is_some_and(|kept| !kept.is_stored)
    }

    /// The lists that must pass through the supervisor: the smallest first, as far as they fit.
    pub fn unstored(&self) -> impl Iterator<Item = SavedList> {
        let mut all: Vec<_> = self
            .0
            .iter()
            .filter(|(_, kept)| !kept.is_stored)
            .map(|(key, kept)| (key, &kept.list))
            .collect();
        all.sort_by_key(|(_, list)| list.der().len());

        all.into_iter().scan(MAX_HANDED_ON, |left, (key, list)| {
            *left = left.checked_sub(list.der().len())?;
            Some(saved(key, list))
        })
    }
}

fn read(path: &Path) -> Option<(ListKey, Arc<RevocationList>)> {
    let text = fs::read(path).ok()?;
    decode(serde_json::from_slice(&text).ok()?)
}

fn decode(saved: SavedList) -> Option<(ListKey, Arc<RevocationList>)> {
    let kinds = [Kind::Secret, Kind::ConfigMap, Kind::ClusterTrustBundle];
    let kind = kinds.into_iter().find(|kind| kind.as_str() == saved.kind)?;
    let object = (kind, ObjectName::new(saved.namespace, saved.name));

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

fn write(folder: &Path, ((kind, name), url): &ListKey, list: Option<SavedList>) -> io::Result<()> {
    let id = digest(&SHA256, format!("{kind} {name} {url}").as_bytes());
    let path = folder
        .join(HEXLOWER.encode(id.as_ref()))
        .with_extension("json");

    // A crash can leave this file.
    let draft = path.with_extension("new");
    let _ = fs::remove_file(&draft);

    let Some(list) = list else {
        return if path.exists() {
            fs::remove_file(path)
        } else {
            Ok(())
        };
    };
    state_files::create_folder(folder)?;
    state_files::stage_at(&draft, 0o600, &serde_json::to_vec(&list)?)?.persist(path)?;
    Ok(())
}
