//! Tracks which files define a thing. Of several, the first in sort order counts.

use std::hash::Hash;
use std::sync::Arc;

use ahash::AHashMap;
use smallvec::SmallVec;

use super::file_group::RankedFileGroup;

/// A file, and the digest of what it defines.
pub type Definition = (Arc<RankedFileGroup>, u64);

/// The definitions of each key `K`, such as an object.
pub struct Definitions<K>(AHashMap<K, SmallVec<Definition, 1>>);

impl<K> Default for Definitions<K> {
    fn default() -> Self {
        Self(AHashMap::new())
    }
}

impl<K: Clone + Eq + Hash> Definitions<K> {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn all(&self, key: &K) -> &[Definition] {
        self.0.get(key).map_or(&[], |all| all)
    }

    pub fn first_file(&self, key: &K) -> Option<&Arc<RankedFileGroup>> {
        self.all(key).first().map(|(place, _)| place)
    }

    /// Adds or replaces the definition in `place`.
    pub fn insert(&mut self, key: &K, place: &Arc<RankedFileGroup>, digest: u64) {
        let all = self.0.entry(key.clone()).or_default();
        match all.binary_search_by(|(other, _)| other.cmp(place)) {
            Ok(position) => all[position].1 = digest,
            Err(position) => all.insert(position, (place.clone(), digest)),
        }
    }

    pub fn remove(&mut self, key: &K, place: &Arc<RankedFileGroup>) {
        let Some(all) = self.0.get_mut(key) else {
            return;
        };
        all.retain(|(other, _)| other != place);
        if all.is_empty() {
            self.0.remove(key);
        }
    }
}
