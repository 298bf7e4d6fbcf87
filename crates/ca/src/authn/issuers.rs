//! JWT issuers and their key sets, from files or https URLs.
//!
//! A missing file is an error at startup. A URL is retried; until its first response, the tokens of
//! its issuer are rejected. Later failures keep the last valid keys. Tokens with an unknown key ID
//! trigger an early, rate-limited fetch.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use http::Uri;
use parking_lot::Mutex;
use portcullis_base::text;
use portcullis_tokens::keys::{KeySet, KeySetError};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

use super::https;
use super::jwt::JwtIssuer;
use crate::bundle::RootBundle;

/// How often files are read and URLs are checked for a due fetch.
const POLL_INTERVAL: Duration = Duration::from_secs(5);
const REFRESH_INTERVAL: Duration = Duration::from_secs(300);
/// The delay after a failed fetch, which is also the minimum interval between two fetches.
const RETRY_DELAY: Duration = Duration::from_secs(10);
const MIN_INTERVAL: Duration = Duration::from_secs(1);

/// Where the key set (JWKS) of an issuer comes from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum IssuerKeySource {
    File(PathBuf),
    Url(Uri),
}

impl IssuerKeySource {
    /// Accepts an https URL or a file path.
    pub fn parse(text: &str) -> Result<Self, &'static str> {
        if !text.contains("://") {
            return Ok(Self::File(text.into()));
        }
        let url: Uri = text.parse().map_err(|_| "not a URL")?;
        match url.authority() {
            _ if url.scheme_str() != Some("https") => Err("only https URLs are supported"),
            Some(authority) if authority.as_str().contains('@') => {
                Err("the URL must not contain credentials")
            }
            Some(_) => Ok(Self::Url(url)),
            None => Err("the URL has no host"),
        }
    }
}

/// A configured issuer of tokens.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IssuerOptions {
    /// Must equal the `iss` claim.
    pub issuer: String,
    pub keys: IssuerKeySource,
}

/// The last fetched key sets, by URL. They let [`TokenIssuers`] start while a URL is unreachable. Clones
/// share them.
#[derive(Clone, Debug, Default)]
pub struct FetchedKeys(Arc<Mutex<BTreeMap<String, String>>>);

impl FetchedKeys {
    pub fn all(&self) -> BTreeMap<String, String> {
        self.0.lock().clone()
    }

    /// Replaces the key sets with the result of [`all`](Self::all), for example from another
    /// process.
    pub fn replace(&self, all: BTreeMap<String, String>) {
        *self.0.lock() = all;
    }

    fn get(&self, url: &Uri) -> Option<String> {
        self.0.lock().get(&url.to_string()).cloned()
    }

    fn set(&self, url: &Uri, keys: &[u8]) {
        let keys = String::from_utf8_lossy(keys).into_owned();
        self.0.lock().insert(url.to_string(), keys);
    }
}

/// Why a key set could not be read or parsed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeysError {
    #[error("{path}: {reason}")]
    File { path: String, reason: String },
    #[error("{path}: {reason}")]
    FileKeys { path: String, reason: KeySetError },
    #[error("{url}: {reason}")]
    Fetch { url: String, reason: String },
    #[error("{url}: {reason}")]
    FetchedKeys { url: String, reason: KeySetError },
}

/// Keeps the keys of all configured issuers up to date.
pub struct TokenIssuers {
    audiences: Vec<String>,
    /// Root certificates for https URLs. `None` means the public roots and the system trust store.
    roots: Option<RootBundle>,
    entries: Vec<IssuerState>,
    fetched: FetchedKeys,
    unknown_key: Arc<Notify>,
}

struct IssuerState {
    options: IssuerOptions,
    keys: Option<KeySet>,
    /// The last file content or response body, valid or not.
    last_content: Vec<u8>,
    last_fetch: Instant,
    next_fetch: Instant,
}

impl TokenIssuers {
    /// Reads all files and fetches all URLs once. For a URL that does not respond, it uses the keys
    /// in `fetched`.
    ///
    /// # Errors
    ///
    /// A file is missing or contains no usable keys.
    pub async fn load(
        issuers: Vec<IssuerOptions>,
        audiences: Vec<String>,
        roots: Option<RootBundle>,
        fetched: FetchedKeys,
    ) -> Result<Self, KeysError> {
        let entries = issuers
            .into_iter()
            .map(|options| IssuerState::new(options, &fetched))
            .collect();
        let mut this = Self {
            audiences,
            roots,
            entries,
            fetched,
            unknown_key: Arc::default(),
        };

        for (entry, outcome) in this.refresh_all().await {
            match (&entry.options.keys, outcome) {
                // A bad file is a configuration error, whereas a URL may recover and is retried.
                (IssuerKeySource::File(_), Err(error)) => return Err(error),
                // The keys in `fetched` have been loaded for this URL.
                (IssuerKeySource::Url(_), Err(error)) if entry.keys.is_some() => {
                    tracing::warn!(%error, "cannot fetch a token issuer's keys; the last fetched keys stay in use");
                }
                (IssuerKeySource::Url(_), Err(error)) => {
                    tracing::warn!(%error, "cannot fetch a token issuer's keys; its tokens are rejected until a \
                         retry succeeds")
                }
                (_, Ok(_)) => {}
            }
        }
        Ok(this)
    }

    /// Returns the notifier that triggers an early fetch.
    pub fn unknown_key(&self) -> Arc<Notify> {
        Arc::clone(&self.unknown_key)
    }

    /// Returns the issuers that have keys.
    pub fn current(&self) -> Vec<JwtIssuer> {
        let known = self
            .entries
            .iter()
            .filter_map(|entry| Some((entry, entry.keys.clone()?)));
        known
            .map(|(entry, keys)| JwtIssuer {
                issuer: entry.options.issuer.clone(),
                audiences: self.audiences.clone(),
                keys,
            })
            .collect()
    }

    /// Updates the keys until dropped, and calls `on_change` with all issuers after a change.
    pub async fn follow(mut self, on_change: impl Fn(Vec<JwtIssuer>)) {
        let unknown_key = self.unknown_key();
        loop {
            tokio::select! {
                () = sleep(POLL_INTERVAL) => {}
                () = unknown_key.notified() => {
                    // Any caller can name an unknown key, so the pause keeps this loop from
                    // spinning.
                    sleep(MIN_INTERVAL).await;
                    self.schedule_early_fetch();
                }
            }

            let mut changed = false;
            for (_, outcome) in self.refresh_all().await {
                match outcome {
                    Ok(new) => changed |= new,
                    Err(error) => {
                        tracing::error!(%error, "cannot update a token issuer's keys; the current keys stay in use")
                    }
                }
            }
            if changed {
                on_change(self.current());
            }
        }
    }

    /// Schedules every URL for a fetch now, or [`RETRY_DELAY`] after its last fetch if that is
    /// later.
    fn schedule_early_fetch(&mut self) {
        let now = Instant::now();
        for entry in &mut self.entries {
            entry.next_fetch = entry
                .next_fetch
                .min(now.max(entry.last_fetch + RETRY_DELAY));
        }
    }

    /// Updates all sources that are due and returns whether the keys of each changed.
    async fn refresh_all(&mut self) -> Vec<(&IssuerState, Result<bool, KeysError>)> {
        let mut outcomes = Vec::new();
        for entry in &mut self.entries {
            let outcome = match &entry.options.keys {
                IssuerKeySource::File(path) => {
                    let path = path.clone();
                    entry.read(&path)
                }
                IssuerKeySource::Url(_) if Instant::now() < entry.next_fetch => continue,
                IssuerKeySource::Url(url) => {
                    let url = url.clone();
                    entry.fetch(&url, self.roots.as_ref(), &self.fetched).await
                }
            };
            outcomes.push((&*entry, outcome));
        }
        outcomes
    }
}

impl IssuerState {
    fn new(options: IssuerOptions, fetched: &FetchedKeys) -> Self {
        let now = Instant::now();
        let known = match &options.keys {
            IssuerKeySource::File(_) => None,
            IssuerKeySource::Url(url) => fetched.get(url),
        };
        let mut entry = Self {
            options,
            keys: None,
            last_content: Vec::new(),
            last_fetch: now,
            next_fetch: now,
        };
        if let Some(known) = known {
            // Keys that another version stored may not parse. The issuer then has none until the
            // first fetch.
            let _ = entry.update_keys(known.as_bytes());
        }
        entry
    }

    fn read(&mut self, path: &Path) -> Result<bool, KeysError> {
        let path_text = || path.display().to_string();
        let bytes = text::read(path).map_err(|error| KeysError::File {
            path: path_text(),
            reason: error.to_string(),
        })?;
        self.update_keys(&bytes)
            .map_err(|reason| KeysError::FileKeys {
                path: path_text(),
                reason,
            })
    }

    /// Downloads the key set, and records it in `known`. Returns whether the keys changed.
    async fn fetch(
        &mut self,
        url: &Uri,
        roots: Option<&RootBundle>,
        known: &FetchedKeys,
    ) -> Result<bool, KeysError> {
        // Until this fetch has succeeded, the next one is scheduled as a retry.
        self.last_fetch = Instant::now();
        self.next_fetch = self.last_fetch + RETRY_DELAY;

        let fetched = https::get(url, roots).await;
        let bytes = fetched.map_err(|reason| KeysError::Fetch {
            url: url.to_string(),
            reason: reason.to_string(),
        })?;
        let changed = self.update_keys(&bytes);
        let changed = changed.map_err(|reason| KeysError::FetchedKeys {
            url: url.to_string(),
            reason,
        })?;

        self.next_fetch = self.last_fetch + REFRESH_INTERVAL;
        known.set(url, &self.last_content);
        Ok(changed)
    }

    /// Returns whether the keys changed. Unchanged bytes are not parsed again, so that an error is
    /// reported once.
    fn update_keys(&mut self, bytes: &[u8]) -> Result<bool, KeySetError> {
        if self.last_content == bytes {
            return Ok(false);
        }

        self.last_content = bytes.to_vec();
        let keys = KeySet::from_json(bytes)?;
        let changed = self.keys.as_ref() != Some(&keys);
        self.keys = Some(keys);
        Ok(changed)
    }
}

#[cfg(test)]
mod tests;
