//! Which namespaces exist without a cluster, and the removal of the others.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use super::{DirectoryStore, Kind, failed, list, name_of, object_files, parse_config_map, read};
use crate::ownership::writer_of;
use crate::store::documents::Documents;
use crate::store::{Namespace, StoreError};

/// Without a manifest, a namespace exists if it contains a Secret, a ServiceAccount or the CA.
pub fn existing(
    store: &DirectoryStore,
    documents: Documents,
) -> Result<BTreeMap<String, Namespace>, StoreError> {
    let mut implied = Vec::from_iter(store.storage_namespace.clone());
    for folder in list(&store.state.join(Kind::Secret.folder()))? {
        if let Some(name) = namespace_of(&folder)
            && !object_files(&folder)?.is_empty()
        {
            implied.push(name.to_owned());
        }
    }
    for account in &documents.accounts {
        implied.push(account.name.namespace.to_string());
    }

    // A manifest replaces the implied namespace, which has no labels.
    let implied = implied.iter().map(|name| Namespace::named(name));
    Ok(implied
        .chain(documents.namespaces)
        .map(|namespace| (namespace.name().to_owned(), namespace))
        .collect())
}

/// Deletes the CA's ConfigMaps in namespaces that no longer exist. Their folders stay, because
/// a container that has mounted one would not see its replacement.
pub fn forget_deleted(store: &DirectoryStore, storage_namespace: &str) -> Result<(), StoreError> {
    // A manifest that cannot be read may declare any namespace.
    let (documents, None) = store.manifests.read() else {
        return Ok(());
    };
    let existing = existing(store, documents)?;

    for folder in list(&store.state.join(Kind::ConfigMap.folder()))? {
        let is_deleted = namespace_of(&folder)
            .is_some_and(|name| name != storage_namespace && !existing.contains_key(name));
        if is_deleted {
            delete_config_maps(&folder, storage_namespace)?;
        }
    }
    Ok(())
}

fn delete_config_maps(folder: &Path, storage_namespace: &str) -> Result<(), StoreError> {
    for path in object_files(folder)? {
        if let Some(name) = name_of(&path)
            && let Ok(Some(content)) = read(&path)
            && let Ok(map) = parse_config_map(&content, name)
            && writer_of(&map.labels) == Some(storage_namespace)
        {
            fs::remove_file(&path).map_err(|error| failed(&path, &error))?;
        }
    }
    Ok(())
}

fn namespace_of(folder: &Path) -> Option<&str> {
    folder.file_name()?.to_str()
}
