//! Ownership of objects that several files define: the first file in the sort order wins.

use std::hash::Hash;
use std::num::NonZeroU64;
use std::slice;
use std::sync::Arc;

use ahash::AHashMap;

pub struct Claims<K, C>(AHashMap<K, Claim<C>>);

struct Claim<C> {
    claimants: Claimants<C>,
    /// Digest of the version in use. It outlives a change of the winner.
    version: Option<NonZeroU64>,
}

/// Sorted. Usually there is only one, which needs no allocation.
enum Claimants<C> {
    One(Arc<C>),
    Several(Vec<Arc<C>>),
}

impl<K, C> Default for Claims<K, C> {
    fn default() -> Self {
        Self(AHashMap::new())
    }
}

impl<K: Clone + Eq + Hash, C: Ord> Claims<K, C> {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The claimant that wins.
    pub fn first(&self, key: &K) -> Option<&Arc<C>> {
        self.all(key).first()
    }

    /// Sorted.
    pub fn all(&self, key: &K) -> &[Arc<C>] {
        match self.0.get(key).map(|claim| &claim.claimants) {
            None => &[],
            Some(Claimants::One(only)) => slice::from_ref(only),
            Some(Claimants::Several(all)) => all,
        }
    }

    /// Returns the previous winner.
    pub fn add(&mut self, key: &K, claimant: &Arc<C>) -> Option<Arc<C>> {
        let Some(Claim { claimants, .. }) = self.0.get_mut(key) else {
            self.0.insert(key.clone(), Claim { claimants: Claimants::One(claimant.clone()), version: None });
            return None;
        };
        if let Claimants::One(only) = claimants
            && only != claimant
        {
            *claimants = Claimants::Several(vec![only.clone()]);
        }
        match claimants {
            Claimants::One(only) => Some(only.clone()),
            Claimants::Several(all) => {
                let before = all.first().cloned();
                if let Err(position) = all.binary_search(claimant) {
                    all.insert(position, claimant.clone());
                }
                before
            }
        }
    }

    /// Returns the new winner.
    pub fn withdraw(&mut self, key: &K, claimant: &Arc<C>) -> Option<&Arc<C>> {
        let was_last = match &mut self.0.get_mut(key)?.claimants {
            Claimants::One(only) => only == claimant,
            Claimants::Several(all) => {
                all.retain(|other| other != claimant);
                all.is_empty()
            }
        };
        if was_last {
            self.0.remove(key);
        }
        self.first(key)
    }

    /// Records the version in use of a claimed key. Returns whether it changed.
    pub fn set_version(&mut self, key: &K, digest: u64) -> bool {
        let version = NonZeroU64::MIN | digest;
        self.0.get_mut(key).is_some_and(|claim| claim.version.replace(version) != Some(version))
    }
}
