//! Store in local files, for use without a cluster.
//!
//! ```text
//! DIR/secrets/NAMESPACE/NAME.json      0600, directories 0700
//! DIR/configmaps/NAMESPACE/NAME.json
//! ```
//!
//! The files are valid manifests for `kubectl apply -f`. They are replaced atomically, so readers
//! never see a partial file. ServiceAccounts, Namespaces and Ingresses come from the directories of
//! `manifests`.
//!
//! An invalid file does not affect others. If the CA can re-create its content, it is read as an
//! empty object.

mod manifests;
mod namespaces;
mod watches;

use std::collections::BTreeMap;
use std::fs::{self, File, OpenOptions, TryLockError};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use aws_lc_rs::digest::{Context, SHA256, digest};
use data_encoding::HEXLOWER;
use portcullis_base::names::object::ObjectName;
use portcullis_base::state_files::{self, StateFile};
use portcullis_base::text;
use portcullis_store::manifest::files::is_hidden;
use zeroize::Zeroizing;

use self::manifests::CaManifestReader;
use self::watches::DirectoryWatches;
use super::documents::ManifestObjects;
use super::{
    AccountList, CaStore, ChangeToken, IngressHosts, Namespace, RawConfigMap, RawSecret,
    ResourceVersion, StoreError, documents,
};
use crate::{accounts, hosts};

/// The size limit in bytes, which is somewhat more than the API server accepts for one object.
const MAX_FILE_BYTES: u64 = 2 * 1024 * 1024;

/// The process that has locked this file in the state directory is the leader.
const LEADER_FILE: &str = ".leader";

/// A [`CaStore`] with one file for each object.
#[derive(Clone)]
pub struct DirectoryStore {
    state: PathBuf,
    manifests: Arc<CaManifestReader>,
    /// Set for a running CA, whose namespace exists even without a manifest.
    storage_namespace: Option<String>,
    watches: Option<Arc<DirectoryWatches>>,
}

impl DirectoryStore {
    /// The CA writes to `state` and reads manifests from the directories in `manifests`. Does not
    /// access the files yet.
    pub fn new(state: impl Into<PathBuf>, manifests: Vec<PathBuf>) -> Self {
        let state = state.into();
        Self {
            manifests: Arc::new(CaManifestReader::new(manifests, &state)),
            state,
            storage_namespace: None,
            watches: None,
        }
    }

    pub fn has_manifests(&self) -> bool {
        !self.manifests.folders().is_empty()
    }

    /// Watches the directories for changes. If that fails, every call of `change_token` checks all
    /// files.
    pub fn follow(mut self, storage_namespace: &str) -> Self {
        self.storage_namespace = Some(storage_namespace.to_owned());
        self.remove_abandoned_drafts();
        let own = self.create_state_directories();
        match DirectoryWatches::new(&own, self.manifests.folders()) {
            Ok(watches) => self.watches = Some(Arc::new(watches)),
            Err(error) => {
                tracing::warn!(%error, "cannot watch the directories for changes, polling them instead")
            }
        }
        self
    }

    /// Creates and returns the directories that the CA writes to.
    pub fn create_state_directories(&self) -> [PathBuf; 2] {
        let own = self.own_folders();
        for folder in &own {
            if let Err(error) = state_files::create_store(folder) {
                tracing::warn!(folder = %folder.display(), %error, "cannot create the directory");
            }
        }
        own
    }

    /// Deletes the temporary files of killed processes, which may contain private keys.
    pub fn remove_abandoned_drafts(&self) {
        for folder in self.own_folders() {
            for namespace in list(&folder).unwrap_or_default() {
                state_files::remove_abandoned_drafts(&namespace);
            }
        }
    }

    fn own_folders(&self) -> [PathBuf; 2] {
        [StoredKind::Secret, StoredKind::ConfigMap].map(|kind| self.state.join(kind.folder()))
    }

    fn file(&self, kind: StoredKind, name: &ObjectName) -> Result<StateFile, StoreError> {
        let namespace = file_name(&name.namespace)?;
        let name = file_name(&name.name)?;
        let store = self.state.join(kind.folder());
        Ok(StateFile::in_store(
            &store,
            format!("{namespace}/{name}.json"),
        ))
    }

    /// Reads one object. Returns `None` only if the file does not exist; a damaged file is an
    /// error.
    fn read_one<T>(
        &self,
        kind: StoredKind,
        name: &ObjectName,
        parse: impl Fn(&[u8], ObjectName) -> Result<T, String>,
    ) -> Result<Option<T>, StoreError> {
        let file = self.file(kind, name)?;
        let Some(bytes) = read(file.path())? else {
            return Ok(None);
        };
        parse(&bytes, name.clone())
            .map(Some)
            .map_err(|reason| malformed(file.path(), reason))
    }

    /// Reads all objects of one kind.
    ///
    /// The names come from the paths, not from the content. For an invalid file, `unreadable`
    /// returns a replacement or `None` to skip it.
    fn read_all<T>(
        &self,
        kind: StoredKind,
        parse: impl Fn(&[u8], ObjectName) -> Result<T, String>,
        unreadable: impl Fn(ObjectName, ResourceVersion) -> Option<T>,
    ) -> Result<Vec<T>, StoreError> {
        let mut all = Vec::new();
        for namespace in list(&self.state.join(kind.folder()))? {
            for path in object_files(&namespace)? {
                // A path that is not UTF-8 cannot be the name of an object.
                let Some(name) = name_of(&path) else { continue };
                let (version, parsed) = match read(&path) {
                    // The file was deleted after the folder was listed.
                    Ok(None) => continue,
                    Ok(Some(bytes)) => {
                        let parsed =
                            parse(&bytes, name.clone()).map_err(|reason| malformed(&path, reason));
                        (version_of(&bytes), parsed)
                    }
                    // The empty version matches no content, so a write reports the cause.
                    Err(error) => (ResourceVersion(String::new()), Err(error)),
                };

                match parsed {
                    Ok(object) => all.push(object),
                    Err(error) => {
                        if let Some(object) = unreadable(name, version) {
                            tracing::warn!(%error, "invalid file, its content will be re-created");
                            all.push(object);
                        }
                    }
                }
            }
        }
        Ok(all)
    }

    /// Runs `work` on a blocking thread, because the runtime also answers probes.
    async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Self) -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, StoreError> {
        let this = self.clone();
        let panicked = |_| Err(StoreError::Unavailable("the access was aborted".to_owned()));
        tokio::task::spawn_blocking(move || work(&this))
            .await
            .unwrap_or_else(panicked)
    }

    /// Returns the objects from all manifests, with an error if they may be incomplete.
    async fn read_manifests(&self) -> Result<(ManifestObjects, Option<StoreError>), StoreError> {
        self.blocking(|store| Ok(store.manifests.read())).await
    }

    /// Writes on a blocking thread: `fsync` is slow, but several can run at the same time.
    async fn write_blocking(
        &self,
        kind: StoredKind,
        name: &ObjectName,
        version: Option<&ResourceVersion>,
        content: Zeroizing<String>,
    ) -> Result<(), StoreError> {
        let name = name.clone();
        let version = version.cloned();
        self.blocking(move |store| store.write(kind, &name, version.as_ref(), content.as_bytes()))
            .await
    }

    /// Creates the file (`version` is `None`) or replaces exactly that version.
    fn write(
        &self,
        kind: StoredKind,
        name: &ObjectName,
        version: Option<&ResourceVersion>,
        content: &[u8],
    ) -> Result<(), StoreError> {
        let file = self.file(kind, name)?;
        let Some(version) = version else {
            return match file.try_create(content) {
                Ok(true) => Ok(()),
                Ok(false) => Err(StoreError::AlreadyExists(name.clone())),
                Err(error) => Err(failed(file.path(), &error)),
            };
        };

        // The content hash is the version. The lock keeps other processes from writing between the
        // comparison and the replacement.
        let lock_if_unchanged = || {
            let lock = self.lock().map_err(io::Error::other)?;
            let current = read_limited(file.path(), MAX_FILE_BYTES)?.map(Zeroizing::new);
            let is_unchanged = current.is_some_and(|current| version_of(&current) == *version);
            Ok(is_unchanged.then_some(lock))
        };
        match file.write_if(content, lock_if_unchanged) {
            Ok(true) => Ok(()),
            Ok(false) => Err(StoreError::Conflict(name.clone())),
            // A lock error already names its own file.
            Err(error) => Err(error
                .downcast::<StoreError>()
                .unwrap_or_else(|error| failed(file.path(), &error))),
        }
    }

    /// Makes comparing a file and replacing or deleting it atomic among processes.
    fn lock(&self) -> Result<File, StoreError> {
        let path = self.state.join(".lock");
        open_lock(&path)
            .and_then(|file| file.lock().map(|()| file))
            .map_err(|error| failed(&path, &error))
    }

    /// Tries to take the leader lock. Returns `None` if another process is the leader. Closing the
    /// file releases the lock.
    pub fn try_lock_leadership(&self) -> Result<Option<File>, StoreError> {
        let path = self.state.join(LEADER_FILE);
        let file = open_lock(&path).map_err(|error| failed(&path, &error))?;
        match file.try_lock() {
            Ok(()) => Ok(Some(file)),
            Err(TryLockError::WouldBlock) => Ok(None),
            Err(TryLockError::Error(error)) => Err(failed(&path, &error)),
        }
    }

    /// Returns false once the locked file is deleted or replaced, because other processes can lock
    /// the new one.
    pub fn holds_leadership(&self, lock: &File) -> bool {
        match (lock.metadata(), self.state.join(LEADER_FILE).metadata()) {
            (Ok(locked), Ok(current)) => {
                locked.dev() == current.dev() && locked.ino() == current.ino()
            }
            _ => false,
        }
    }

    /// Hashes path, inode, size and times of all files. Each write of the CA creates a new inode.
    fn scan(&self) -> Result<ChangeToken, StoreError> {
        let mut hash = Context::new(&SHA256);
        for folder in self.own_folders() {
            for namespace in list(&folder)? {
                for path in object_files(&namespace)? {
                    hash_metadata(&path, &mut hash);
                }
            }
        }
        for path in self.manifests.list().manifests() {
            hash_metadata(path, &mut hash);
        }
        Ok(ChangeToken(HEXLOWER.encode(hash.finish().as_ref())))
    }
}

fn open_lock(path: &Path) -> io::Result<File> {
    // A lock file owned by root would lock out the state directory's owner for good.
    StateFile::new(path.to_owned()).unsynced().create(b"")?;
    OpenOptions::new().append(true).open(path)
}

impl CaStore for DirectoryStore {
    async fn change_token(&self) -> Result<ChangeToken, StoreError> {
        match &self.watches {
            Some(watches) => watches.change_token(|| self.scan()),
            None => self.scan(),
        }
    }

    async fn changed(&self, since: &ChangeToken) {
        match &self.watches {
            Some(watches) => watches.changed(since).await,
            None => std::future::pending().await,
        }
    }

    async fn secret(&self, name: &ObjectName) -> Result<Option<RawSecret>, StoreError> {
        self.read_one(StoredKind::Secret, name, parse_secret)
    }

    async fn secrets(&self, kind: &str) -> Result<Vec<RawSecret>, StoreError> {
        let is_account_type = kind == accounts::SECRET_TYPE;
        let unreadable = move |name: ObjectName, version| {
            let ours = is_account_type && accounts::account_name(&name).is_some();
            ours.then(|| RawSecret {
                version: Some(version),
                ..RawSecret::new(name, accounts::SECRET_TYPE)
            })
        };
        let mut all = self
            .blocking(move |store| store.read_all(StoredKind::Secret, parse_secret, unreadable))
            .await?;
        all.retain(|secret| secret.kind == kind);
        Ok(all)
    }

    async fn write_secret(&self, secret: &RawSecret) -> Result<(), StoreError> {
        let content = documents::encode_secret(secret);
        self.write_blocking(
            StoredKind::Secret,
            &secret.name,
            secret.version.as_ref(),
            content,
        )
        .await
    }

    async fn delete_secret(&self, secret: &RawSecret) -> Result<(), StoreError> {
        // A deletion that a power failure undoes is repeated by the next reconciliation.
        let file = self.file(StoredKind::Secret, &secret.name)?.unsynced();
        let _lock = self.lock()?;
        match read(file.path())? {
            None => Ok(()),
            Some(current) if secret.version.as_ref() != Some(&version_of(&current)) => {
                Err(StoreError::Conflict(secret.name.clone()))
            }
            Some(_) => file.remove().map_err(|error| failed(file.path(), &error)),
        }
    }

    async fn config_maps(&self, name: &str) -> Result<Vec<RawConfigMap>, StoreError> {
        let wanted = name.to_owned();
        let unreadable = move |found: ObjectName, version| {
            let labels = BTreeMap::new();
            let data = BTreeMap::new();
            (*found.name == *wanted).then_some(RawConfigMap {
                name: found,
                labels,
                data,
                version: Some(version),
            })
        };
        let mut all = self
            .blocking(move |store| {
                store.read_all(StoredKind::ConfigMap, parse_config_map, unreadable)
            })
            .await?;
        all.retain(|map| &*map.name.name == name);
        Ok(all)
    }

    async fn config_map(&self, name: &ObjectName) -> Result<Option<RawConfigMap>, StoreError> {
        self.read_one(StoredKind::ConfigMap, name, parse_config_map)
    }

    async fn write_config_map(&self, map: &RawConfigMap) -> Result<(), StoreError> {
        let content = documents::encode_config_map(map);
        self.write_blocking(
            StoredKind::ConfigMap,
            &map.name,
            map.version.as_ref(),
            content,
        )
        .await
    }

    async fn accounts(&self) -> Result<AccountList, StoreError> {
        let (documents, unread) = self.read_manifests().await?;
        let complete = unread.is_none();
        Ok(AccountList {
            list: documents.accounts.into_iter().collect(),
            complete,
        })
    }

    /// Fails if any manifest is invalid, because an Ingress in it may own a host.
    async fn ingresses(&self) -> Result<Vec<IngressHosts>, StoreError> {
        let (mut documents, unread) = self.read_manifests().await?;
        if let Some(error) = unread {
            return Err(error);
        }
        for ingress in &mut documents.ingresses {
            ingress
                .requests
                .retain(|request| !documents.secrets.contains(&request.secret));
        }
        Ok(documents.ingresses)
    }

    async fn issued_secrets(&self) -> Result<Vec<RawSecret>, StoreError> {
        let mut all = self
            .blocking(|store| store.read_all(StoredKind::Secret, parse_secret, |_, _| None))
            .await?;
        all.retain(hosts::is_managed);
        Ok(all)
    }

    async fn namespaces(&self) -> Result<Vec<Namespace>, StoreError> {
        self.blocking(|store| {
            let (documents, _) = store.manifests.read();
            let all = namespaces::existing(store, documents)?;
            Ok(all.into_values().collect())
        })
        .await
    }

    async fn forget_deleted_namespaces(&self, storage_namespace: &str) -> Result<(), StoreError> {
        let storage_namespace = storage_namespace.to_owned();
        self.blocking(move |store| namespaces::forget_deleted(store, &storage_namespace))
            .await
    }
}

#[derive(Clone, Copy)]
enum StoredKind {
    Secret,
    ConfigMap,
}

impl StoredKind {
    fn folder(self) -> &'static str {
        match self {
            Self::Secret => "secrets",
            Self::ConfigMap => "configmaps",
        }
    }
}

/// Prevents path traversal: accepts only characters that Kubernetes allows in names.
fn file_name(name: &str) -> Result<&str, StoreError> {
    let allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.' | b'_');
    let fits = !name.is_empty()
        && !name.starts_with('.')
        && name.len() <= 240
        && name.bytes().all(allowed);
    if !fits {
        return Err(StoreError::Malformed {
            object: format!("name {name:?}"),
            reason: "expected letters, digits, '-', '_' and '.'".to_owned(),
        });
    }
    Ok(name)
}

fn name_of(path: &Path) -> Option<ObjectName> {
    let namespace = path.parent()?.file_name()?.to_str()?;
    Some(ObjectName::new(namespace, path.file_stem()?.to_str()?))
}

fn object_files(folder: &Path) -> Result<Vec<PathBuf>, StoreError> {
    let mut paths = list(folder)?;
    paths.retain(|path| is_object_file(path));
    Ok(paths)
}

fn is_object_file(path: &Path) -> bool {
    !is_hidden(path)
        && path
            .extension()
            .is_some_and(|extension| extension == "json")
}

fn list(folder: &Path) -> Result<Vec<PathBuf>, StoreError> {
    let entries = match fs::read_dir(folder) {
        Err(error)
            if matches!(
                error.kind(),
                io::ErrorKind::NotFound | io::ErrorKind::NotADirectory
            ) =>
        {
            return Ok(Vec::new());
        }
        other => other.map_err(|error| failed(folder, &error))?,
    };
    let mut paths = Vec::new();
    for entry in entries {
        paths.push(entry.map_err(|error| failed(folder, &error))?.path());
    }
    paths.sort();
    Ok(paths)
}

/// Adds a file's metadata to `hash`. A file that was deleted in the meantime adds nothing, which
/// also changes the hash.
fn hash_metadata(path: &Path, hash: &mut Context) {
    let Ok(found) = fs::metadata(path) else {
        return;
    };
    hash.update(path.as_os_str().as_encoded_bytes());
    for number in [found.ino(), found.size()] {
        hash.update(&number.to_le_bytes());
    }
    for number in [
        found.mtime(),
        found.mtime_nsec(),
        found.ctime(),
        found.ctime_nsec(),
    ] {
        hash.update(&number.to_le_bytes());
    }
}

fn read(path: &Path) -> Result<Option<Zeroizing<Vec<u8>>>, StoreError> {
    read_up_to(path, MAX_FILE_BYTES)
}

fn read_up_to(path: &Path, limit: u64) -> Result<Option<Zeroizing<Vec<u8>>>, StoreError> {
    match read_limited(path, limit) {
        Ok(bytes) => Ok(bytes.map(Zeroizing::new)),
        Err(error) if error.kind() == io::ErrorKind::FileTooLarge => {
            Err(malformed(path, error.to_string()))
        }
        Err(error) => Err(failed(path, &error)),
    }
}

/// Reads a file of at most `limit` bytes. Returns `None` if it does not exist.
pub(crate) fn read_limited(path: &Path, limit: u64) -> io::Result<Option<Vec<u8>>> {
    let content = fs::metadata(path).and_then(|metadata| match metadata.len() {
        size if size > limit => {
            let message = format!("{size} bytes, more than the limit of {limit}");
            Err(io::Error::new(io::ErrorKind::FileTooLarge, message))
        }
        _ => text::read(path),
    });
    match content {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        other => other.map(Some),
    }
}

fn parse_secret(content: &[u8], name: ObjectName) -> Result<RawSecret, String> {
    RawSecret::decode(
        name,
        &documents::parse(content, "Secret")?.document,
        version_of(content),
    )
}

fn parse_config_map(content: &[u8], name: ObjectName) -> Result<RawConfigMap, String> {
    Ok(RawConfigMap::decode(
        name,
        &documents::parse(content, "ConfigMap")?.document,
        version_of(content),
    ))
}

fn version_of(content: &[u8]) -> ResourceVersion {
    ResourceVersion(HEXLOWER.encode(digest(&SHA256, content).as_ref()))
}

fn failed(path: &Path, error: &io::Error) -> StoreError {
    match error.kind() {
        io::ErrorKind::PermissionDenied => StoreError::Forbidden(path.display().to_string()),
        _ => StoreError::Unavailable(format!("{}: {error}", path.display())),
    }
}

fn malformed(path: &Path, reason: String) -> StoreError {
    StoreError::Malformed {
        object: path.display().to_string(),
        reason,
    }
}

#[cfg(test)]
mod tests;
