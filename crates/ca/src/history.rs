//! The editions of the CA that were published, by which a backup is recognized. They are a key of
//! the ConfigMap `istio-security`.

use portcullis_base::names::object::ObjectName;

use super::authority::Authority;
use super::bundle::Edition;
use super::store::{CaStore, RawConfigMap, StoreError};

/// The ConfigMap with the history, in the storage namespace. Its name is from Citadel.
pub const HISTORY_MAP: &str = "istio-security";
const HISTORY_KEY: &str = "portcullis-history";
/// Twenty years of a signing certificate that is renewed monthly.
const MAX_HISTORY: usize = 256;
/// A service writes the ConfigMap once for each change, so conflicts rarely repeat.
const MAX_RETRIES: usize = 3;

/// Returns the editions, with the current one last.
pub fn read(map: &RawConfigMap) -> Vec<Edition> {
    map.data
        .get(HISTORY_KEY)
        .iter()
        .flat_map(|text| text.split_whitespace())
        .filter_map(Edition::parse)
        .collect()
}

/// Notes that the roots of `authority` are the published ones. Returns whether that is a change.
pub fn record(map: &mut RawConfigMap, authority: &Authority) -> bool {
    let mut history = read(map);
    let Some(edition) = authority.published_edition() else {
        return false;
    };
    if history.last() == Some(&edition) {
        return false;
    }

    history.retain(|earlier| *earlier != edition);
    history.push(edition);
    write(map, &history);
    true
}

/// Takes `edition` out of the history, so that a Secret with it is no longer a backup.
///
/// Fails if the store does, or after repeated conflicts. A malformed ConfigMap is no error.
pub async fn forget<S: CaStore>(
    store: &S,
    storage_namespace: &str,
    edition: Edition,
) -> Result<(), StoreError> {
    let name = ObjectName::new(storage_namespace, HISTORY_MAP);
    let mut retries = 0;
    loop {
        match forget_once(store, &name, edition).await {
            Err(StoreError::Conflict(_)) if retries < MAX_RETRIES => retries += 1,
            // A service cannot read it either, so it takes no Secret for a backup.
            Err(StoreError::Malformed { .. }) => return Ok(()),
            other => return other,
        }
    }
}

async fn forget_once<S: CaStore>(
    store: &S,
    name: &ObjectName,
    edition: Edition,
) -> Result<(), StoreError> {
    let Some(mut map) = store.config_map(name).await? else {
        return Ok(());
    };
    let mut history = read(&map);
    if !history.contains(&edition) {
        return Ok(());
    }

    history.retain(|earlier| *earlier != edition);
    write(&mut map, &history);
    store.write_config_map(&map).await
}

fn write(map: &mut RawConfigMap, history: &[Edition]) {
    let excess = history.len().saturating_sub(MAX_HISTORY);
    let kept: Vec<_> = history
        .iter()
        .skip(excess)
        .map(Edition::to_string)
        .collect();
    map.data.insert(HISTORY_KEY.to_owned(), kept.join(" "));
}
