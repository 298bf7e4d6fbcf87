//! Caches the keys and discovery documents of identity providers for all workers, and decides when
//! to fetch them.
//!
//! Requests drive the fetches, so a provider without traffic costs nothing. Documents stay until
//! valid ones replace them, so a provider outage does not invalidate the tokens that it has issued.

use std::collections::HashMap;
use std::sync::{Arc, Weak};

use parking_lot::{Mutex, MutexGuard};
use portcullis_base::clock::Timestamp;
use portcullis_base::fair_queue::FairSlots;
use portcullis_snapshot::access::providers::IdentityProvider;
use portcullis_tokens::claims::JwtClaims;
use portcullis_tokens::discovery::ProviderMetadata;
use portcullis_tokens::keys::KeySet;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use super::renewals::Renewals;

/// The age in seconds at which documents are refreshed in the background.
const REFRESH: u64 = 300;
/// The age from which a request waits for the refresh, because the issuer may have withdrawn a key
/// long ago.
const OUTDATED: u64 = 2 * REFRESH;
/// The pause after a failed fetch, in seconds.
const RETRY: u64 = 5;
/// The seconds between fetches for unknown keys, which any client can trigger.
const UNKNOWN_KEY_INTERVAL: u64 = 10;
/// The limit for the documents of all providers.
const MAX_BYTES: usize = 16 << 20;
/// The memory overhead of a provider, in addition to its name and documents.
const ENTRY_BYTES: usize = 512;
/// The memory overhead of a string in a list: its header and its own allocation.
const STRING_BYTES: usize = 48;

/// An identity provider's keys and discovery document.
pub struct ProviderDocuments {
    pub keys: KeySet,
    /// `None` if the provider does not use discovery.
    pub metadata: Option<Arc<ProviderMetadata>>,
    size: usize,
}

impl ProviderDocuments {
    pub fn new(keys: KeySet, metadata: Option<ProviderMetadata>) -> Self {
        let mut size = keys.to_json().len();
        if let Some(metadata) = &metadata {
            let strings = metadata.scopes_supported.len()
                + metadata.token_endpoint_auth_methods_supported.len();
            size += metadata.to_json().len() + STRING_BYTES * strings;
        }

        Self {
            keys,
            metadata: metadata.map(Arc::new),
            size,
        }
    }
}

/// The outcome of a fetch. A partial failure has both documents and an error.
pub struct DocumentFetchResult {
    pub documents: Option<ProviderDocuments>,
    pub error: Option<FetchFailure>,
}

/// Why a fetch failed.
#[derive(Clone)]
pub struct FetchFailure {
    pub cause: OutageCause,
    pub message: String,
}

/// Distinguishes outages that need different fixes.
#[derive(Clone, Copy)]
pub enum OutageCause {
    /// The gateway does not trust the issuer of the provider's certificate.
    UnknownCa,
    Other,
}

/// A run of consecutive failed fetches from a provider.
#[derive(Clone)]
pub struct ProviderOutage {
    /// The error of the last fetch.
    pub error: FetchFailure,
    pub since: Timestamp,
}

/// A valid token.
pub struct VerifiedJwt {
    pub claims: JwtClaims,
    /// The documents that verified the token. The reference dangles once the keys have changed.
    /// `None` if the keys are in the configuration.
    pub documents: Option<Weak<ProviderDocuments>>,
}

/// The identity provider state that all workers share.
pub struct IdentityProviders {
    table: Mutex<ProviderCache>,
    /// Limits the concurrent fetches of documents, by namespace.
    pub fetches: FairSlots<Arc<str>>,
    pub renewals: Renewals,
    /// Authorization codes are redeemed once too: with navigation preload, a browser sends its
    /// callback twice at the same time.
    pub redemptions: Renewals,
}

impl Default for IdentityProviders {
    fn default() -> Self {
        Self {
            table: Mutex::default(),
            fetches: FairSlots::new(64, 8, 1024),
            renewals: Renewals::default(),
            redemptions: Renewals::keeping(5),
        }
    }
}

/// The documents of a provider, or a fetch to wait for.
pub enum DocumentLookup {
    Ready(Option<Arc<ProviderDocuments>>),
    /// Use [`IdentityProviders::current`] when the sender is dropped.
    Pending(watch::Receiver<()>),
}

/// Obliges its holder to fetch a provider's documents. Requests wait until it is dropped.
pub struct FetchTicket(
    #[expect(dead_code, reason = "only its drop is observed")] watch::Sender<()>,
);

impl IdentityProviders {
    /// Returns the documents or a way to wait for them, and a [`FetchTicket`] if the caller must start
    /// one. `insufficient` are documents that lack the key of a token.
    pub fn look_up(
        &self,
        provider: &IdentityProvider,
        insufficient: Option<&Weak<ProviderDocuments>>,
        now: Timestamp,
    ) -> (DocumentLookup, Option<FetchTicket>) {
        self.lock()
            .update(&provider.namespace, &provider.id, |entry| {
                entry.look_up(insufficient, now)
            })
    }

    pub fn current(&self, provider: &IdentityProvider) -> Option<Arc<ProviderDocuments>> {
        self.lock().get(provider)?.documents.clone()
    }

    /// Returns the outage if the last fetch failed, and whether keys are still available.
    pub fn outage(&self, provider: &IdentityProvider) -> Option<(ProviderOutage, bool)> {
        let table = self.lock();
        let entry = table.get(provider)?;
        let documents = entry.documents.as_ref();
        let has_keys = documents.is_some_and(|documents| !documents.keys.is_empty());
        Some((entry.outage.clone()?, has_keys))
    }

    /// Stores the outcome of a fetch, and then wakes the requests that wait for it.
    pub fn finish(
        &self,
        provider: &IdentityProvider,
        fetch: FetchTicket,
        outcome: DocumentFetchResult,
        now: Timestamp,
    ) {
        self.lock()
            .update(&provider.namespace, &provider.id, |entry| {
                entry.store(outcome, now)
            });
        drop(fetch);
    }

    /// Exports the documents that have been fetched, each with the time of its last check.
    pub fn save_state(&self) -> Vec<SavedProvider> {
        // The documents are serialized after the lock is released.
        let mut known = Vec::new();
        for (namespace, tenant) in &self.lock().namespaces {
            let entries = tenant.entries.iter();

            // An entry without documents has never been fetched successfully, so it has nothing to
            // save.
            known.extend(entries.filter_map(|(id, entry)| {
                Some((
                    namespace.clone(),
                    id.clone(),
                    entry.checked,
                    entry.documents.clone()?,
                ))
            }));
        }

        let saved = known
            .into_iter()
            .map(|(namespace, id, checked, documents)| {
                let keys = documents.keys.to_json();
                let metadata = documents.metadata.as_deref().cloned();
                SavedProvider {
                    namespace,
                    id,
                    checked,
                    keys,
                    metadata,
                }
            });
        saved.collect()
    }

    pub fn restore_state(&self, saved: Vec<SavedProvider>) {
        for provider in saved {
            let Ok(keys) = KeySet::from_json(provider.keys.as_bytes()) else {
                continue;
            };

            let restored = CachedProvider {
                documents: Some(Arc::new(ProviderDocuments::new(keys, provider.metadata))),
                checked: provider.checked,
                used: provider.checked,
                ..CachedProvider::default()
            };
            self.lock()
                .update(&provider.namespace, &provider.id, |entry| *entry = restored);
        }
    }

    fn lock(&self) -> MutexGuard<'_, ProviderCache> {
        self.table.lock()
    }
}

/// The documents of one provider, as the next generation receives them.
#[derive(Serialize, Deserialize)]
pub struct SavedProvider {
    namespace: Arc<str>,
    id: Arc<str>,
    checked: Timestamp,
    keys: String,
    metadata: Option<ProviderMetadata>,
}

#[derive(Default)]
struct CachedProvider {
    documents: Option<Arc<ProviderDocuments>>,
    /// When the last fetch ended.
    checked: Timestamp,
    outage: Option<ProviderOutage>,
    /// When the last fetch for an unknown key started.
    searched: Timestamp,
    used: Timestamp,
    /// A channel that is open while a fetch is running.
    fetching: Option<watch::Receiver<()>>,
}

impl CachedProvider {
    /// Returns the documents or the fetch to wait for, and a [`FetchTicket`] if the caller must run it.
    ///
    /// `insufficient` are documents that lack the key of a token. That allows an early fetch, but
    /// only one per interval, because any client can send such a token.
    fn look_up(
        &mut self,
        insufficient: Option<&Weak<ProviderDocuments>>,
        now: Timestamp,
    ) -> (DocumentLookup, Option<FetchTicket>) {
        self.used = now;
        // The channel closes when a fetch ends, however it ends.
        self.fetching
            .take_if(|fetching| fetching.has_changed().is_err());

        // A clock that was set back must not delay a fetch.
        let age = now.abs_diff(self.checked);

        // After a failed fetch, the next one is due sooner.
        let interval = if self.outage.is_some() {
            RETRY
        } else {
            REFRESH
        };

        // If the documents were replaced since the caller tried them, the new ones may have the
        // key.
        let lacks_key = match (insufficient, &self.documents) {
            (Some(tried), Some(current)) => tried.as_ptr() == Arc::as_ptr(current),
            _ => false,
        };
        let may_search = lacks_key && now.abs_diff(self.searched) >= UNKNOWN_KEY_INTERVAL;

        let mut fetch = None;

        // Only one fetch runs at a time, and concurrent requests share it.
        if self.fetching.is_none() && (age >= interval || may_search) {
            let (sender, receiver) = watch::channel(());
            self.fetching = Some(receiver);
            fetch = Some(FetchTicket(sender));
            if lacks_key {
                self.searched = now;
            }
        }

        // A routine refresh runs in the background. The request waits only if the cached documents
        // are of no use to it: they are missing, lack its key, or are so old that the issuer may
        // have withdrawn a key long ago.
        let must_wait = self.documents.is_none() || lacks_key || age >= OUTDATED;
        match &self.fetching {
            Some(fetching) if must_wait => (DocumentLookup::Pending(fetching.clone()), fetch),
            _ => (DocumentLookup::Ready(self.documents.clone()), fetch),
        }
    }

    fn store(
        &mut self,
        DocumentFetchResult { documents, error }: DocumentFetchResult,
        now: Timestamp,
    ) {
        let since = self.outage.as_ref().map_or(now, |outage| outage.since);
        self.outage = error.map(|error| ProviderOutage { error, since });
        self.checked = now;

        // Equal documents stay, because replacing them makes the workers verify their cached tokens
        // again.
        let Some(fetched) = documents else { return };
        let is_unchanged = self
            .documents
            .as_ref()
            .is_some_and(|known| known.keys == fetched.keys && known.metadata == fetched.metadata);
        if !is_unchanged {
            self.documents = Some(Arc::new(fetched));
        }
    }

    fn size(&self, id: &str) -> usize {
        ENTRY_BYTES
            + id.len()
            + self
                .documents
                .as_ref()
                .map_or(0, |documents| documents.size)
    }
}

#[derive(Default)]
struct ProviderCache {
    namespaces: HashMap<Arc<str>, NamespaceProviders>,
    bytes: usize,
}

#[derive(Default)]
struct NamespaceProviders {
    entries: HashMap<Arc<str>, CachedProvider>,
    bytes: usize,
}

impl ProviderCache {
    fn get(&self, provider: &IdentityProvider) -> Option<&CachedProvider> {
        let tenant = self.namespaces.get(&provider.namespace)?;
        tenant.entries.get(&provider.id)
    }

    /// Applies `change` to the provider's entry, which is created if necessary, and then evicts
    /// entries until the cache is within its size limit.
    fn update<T>(
        &mut self,
        namespace: &Arc<str>,
        id: &Arc<str>,
        change: impl FnOnce(&mut CachedProvider) -> T,
    ) -> T {
        let tenant = self.namespaces.entry(namespace.clone()).or_default();
        let before = tenant.entries.get(id).map_or(0, |entry| entry.size(id));
        let entry = tenant.entries.entry(id.clone()).or_default();
        let result = change(entry);

        let after = entry.size(id);
        tenant.bytes = tenant.bytes + after - before;
        self.bytes = self.bytes + after - before;
        while self.bytes > MAX_BYTES && self.evict().is_some() {}
        result
    }

    /// Removes the least recently used provider of the namespace that has the most bytes.
    fn evict(&mut self) -> Option<()> {
        let (namespace, tenant) = self
            .namespaces
            .iter_mut()
            .max_by_key(|(_, tenant)| tenant.bytes)?;
        let (id, _) = tenant.entries.iter().min_by_key(|(_, entry)| entry.used)?;
        let id = id.clone();

        let size = tenant.entries.remove(&id)?.size(&id);
        tenant.bytes -= size;
        self.bytes -= size;
        if tenant.entries.is_empty() {
            let namespace = namespace.clone();
            self.namespaces.remove(&namespace);
        }
        Some(())
    }
}

#[cfg(test)]
mod tests;
