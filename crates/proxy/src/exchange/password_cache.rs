//! A cache of verified passwords, because many password hashes are slow by design. All workers
//! share it. A restarted gateway receives it from the previous process, because otherwise all
//! clients would wait for slow checks at the same time.
//!
//! Each entry is a keyed hash of the password and its hash in the Secret, so the cache contains no
//! passwords.

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, OnceLock, Weak};

use arc_swap::ArcSwap;
use aws_lc_rs::{hmac, rand};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use parking_lot::Mutex;
use portcullis_base::text::SecretText;
use portcullis_snapshot::access::passwords::PasswordHash;
use tokio::sync::OnceCell;
use zeroize::Zeroizing;

const MAX_ENTRIES: usize = 4096;
/// How many entries a full cache drops. Each of these users then needs a slow check again.
const EVICTED: usize = MAX_ENTRIES / 8;

/// The passwords that are known to match their hash. Reading it takes no lock.
#[derive(Default)]
pub struct PasswordCache {
    /// The HMAC key, generated on first use. If the system has no random numbers, it is `None` and
    /// nothing is cached.
    key: OnceLock<Option<CacheHmacKey>>,
    entries: ArcSwap<HashSet<PasswordDigest>>,
    pending: Mutex<PendingChecks>,
}

/// The results that requests wait for, by password and user name.
type PendingChecks = HashMap<(PasswordDigest, Vec<u8>), Weak<OnceCell<bool>>>;

/// The keyed hash of a password together with its hash in the Secret.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct PasswordDigest([u8; 32]);

struct CacheHmacKey {
    bytes: Zeroizing<[u8; 32]>,
    hmac: hmac::Key,
}

impl CacheHmacKey {
    fn new(bytes: [u8; 32]) -> Self {
        Self {
            bytes: Zeroizing::new(bytes),
            hmac: hmac::Key::new(hmac::HMAC_SHA256, &bytes),
        }
    }

    fn random() -> Option<Self> {
        let mut bytes = [0; 32];
        rand::fill(&mut bytes).ok()?;
        Some(Self::new(bytes))
    }
}

impl PasswordCache {
    /// Returns the cache in base64 for the next process. Empty if there are no entries.
    pub fn save_state(&self) -> SecretText {
        let Some(Some(key)) = self.key.get() else {
            return SecretText::default();
        };
        let entries = self.entries.load();
        if entries.is_empty() {
            return SecretText::default();
        }

        let bytes = key
            .bytes
            .iter()
            .chain(entries.iter().flat_map(|entry| &entry.0));
        STANDARD
            .encode(Zeroizing::new(bytes.copied().collect::<Vec<_>>()))
            .into()
    }

    /// Restores the result of [`Self::save_state`].
    pub fn restore_state(text: &str) -> Self {
        let bytes = Zeroizing::new(STANDARD.decode(text).unwrap_or_default());
        let (parts, _) = bytes.as_chunks::<32>();
        let Some((key, entries)) = parts.split_first() else {
            return Self::default();
        };
        Self {
            key: OnceLock::from(Some(CacheHmacKey::new(*key))),
            entries: ArcSwap::from_pointee(entries.iter().copied().map(PasswordDigest).collect()),
            pending: Mutex::default(),
        }
    }

    pub fn entry(&self, hash: &PasswordHash, password: &[u8]) -> Option<PasswordDigest> {
        // The hash contains no line break, so the input is unambiguous.
        self.sign([hash.identity(), b"\n", password])
            .map(PasswordDigest)
    }

    /// Signs a nonce for digest authentication. The signature differs from all cache entries,
    /// because no password hash is empty.
    pub fn sign_nonce(&self, nonce: &str) -> Option<[u8; 32]> {
        self.sign([b"", b"\n", nonce.as_bytes()])
    }

    fn sign(&self, parts: [&[u8]; 3]) -> Option<[u8; 32]> {
        let key = self.key.get_or_init(CacheHmacKey::random).as_ref()?;
        let mut context = hmac::Context::with_key(&key.hmac);
        for part in parts {
            context.update(part);
        }
        context.sign().as_ref().try_into().ok()
    }

    pub fn contains(&self, entry: &PasswordDigest) -> bool {
        self.entries.load().contains(entry)
    }

    /// Returns the place for the result of a check, which all requests with these credentials
    /// share while they wait. The name is part of the key because unknown users have the same decoy
    /// hash, and would reveal themselves by finishing together.
    pub fn pending_result(&self, entry: PasswordDigest, name: &[u8]) -> Arc<OnceCell<bool>> {
        let mut pending = self.pending.lock();
        let key = (entry, name.to_vec());
        if let Some(result) = pending.get(&key).and_then(Weak::upgrade) {
            return result;
        }

        pending.retain(|_, result| result.strong_count() > 0);
        let result = Arc::default();
        pending.insert(key, Arc::downgrade(&result));
        result
    }

    /// Adds an entry. This copies the whole set, which is still much faster than a password check.
    pub fn insert(&self, entry: PasswordDigest) {
        self.entries.rcu(|entries| {
            let evicted = if entries.len() < MAX_ENTRIES {
                0
            } else {
                EVICTED
            };
            entries
                .iter()
                .copied()
                .skip(evicted)
                .chain([entry])
                .collect::<HashSet<_>>()
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_cache_keeps_most_entries() {
        let entry = |number: usize| -> PasswordDigest {
            PasswordDigest(number.to_le_bytes().repeat(4).try_into().unwrap())
        };
        let entries = ArcSwap::from_pointee((1..MAX_ENTRIES).map(entry).collect());
        let cache = PasswordCache {
            entries,
            ..PasswordCache::default()
        };
        let held = || {
            (0..=MAX_ENTRIES)
                .filter(|number| cache.contains(&entry(*number)))
                .count()
        };
        cache.insert(entry(0));
        assert_eq!(held(), MAX_ENTRIES);
        cache.insert(entry(MAX_ENTRIES));
        assert!(held() == MAX_ENTRIES - EVICTED + 1 && cache.contains(&entry(MAX_ENTRIES)));
    }
}
