//! On-disk cache of OCSP responses, so that staples and revocations survive a restart.
//!
//! Each certificate has a file in `<state-dir>/ocsp/`, named by the fingerprint of the leaf, with
//! the original response: `.der` for a staple, `.withdrawn` for a response with the status
//! `revoked` or `unknown`. Files are replaced by rename, so a crash leaves a complete one. Staples
//! are verified again when they are loaded.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use data_encoding::HEXLOWER;
use parking_lot::Mutex;
use portcullis_base::clock::Timestamp;
use portcullis_base::digests::Fingerprint;
use portcullis_base::state_files::{self, StateFile};
use rustls_pki_types::CertificateDer;

use super::fetch::MAX_RESPONSE;
use crate::ocsp::response::{ResponseError, Staple, unverified_window, verify};
use crate::ocsp::status::NegativeStatus;

const STAPLE: &str = "der";
const WITHDRAWN: &str = "withdrawn";

/// The maximum number of responses that stay in memory for [`OcspCache::repair`].
const MAX_WATCHED: usize = 10_000;

/// How long a `revoked` or `unknown` response is kept after `thisUpdate`, in seconds: 400 days,
/// longer than the lifetime of public certificates. It outlives `nextUpdate`, because an older
/// `good` response may be valid for longer.
const WITHDRAWAL_KEPT: i64 = 400 * 24 * 3600;

/// Cached responses for a certificate.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CachedResponses {
    /// Set only if the staple is newer than `withdrawal`.
    pub staple: Option<Staple>,
    pub withdrawal: Option<NegativeStatus>,
}

/// The folder of cached responses. All methods block on I/O.
#[derive(Clone, Debug)]
pub struct OcspCache {
    dir: PathBuf,
    /// Staples whose write has failed, and all `revoked` or `unknown` responses. A lost staple is
    /// just fetched again, but losing one of the others could hide a revocation.
    watched: Arc<Mutex<BTreeMap<Fingerprint, CachedResponse>>>,
}

#[derive(Debug)]
enum CachedResponse {
    Staple(Vec<u8>),
    Withdrawal(Vec<u8>),
}

impl OcspCache {
    /// Creates the cache. The first write creates `dir`.
    pub fn new(dir: impl Into<PathBuf>) -> Self {
        Self {
            dir: dir.into(),
            watched: Arc::default(),
        }
    }

    /// Loads and verifies the responses for a certificate.
    pub fn recall(
        &self,
        fingerprint: &Fingerprint,
        leaf: &CertificateDer<'_>,
        issuer: &CertificateDer<'_>,
        now: Timestamp,
    ) -> CachedResponses {
        let withdrawal = self
            .file(fingerprint, WITHDRAWN)
            .read()
            .whole()
            .and_then(|der| {
                // The response is verified as of its `thisUpdate`, because it still counts after
                // `nextUpdate`.
                let (this_update, _) = unverified_window(&der)?;
                NegativeStatus::of(&verify(&der, leaf, issuer, this_update).err()?)
            });

        let staple = self.load(fingerprint, leaf, issuer, now);
        let staple = staple
            .filter(|staple| !withdrawal.is_some_and(|withdrawal| withdrawal.outdates(staple)));
        CachedResponses { staple, withdrawal }
    }

    /// Loads the staple, if it is valid at `now`. An expired one is deleted; other invalid files
    /// are kept until they are overwritten.
    pub fn load(
        &self,
        fingerprint: &Fingerprint,
        leaf: &CertificateDer<'_>,
        issuer: &CertificateDer<'_>,
        now: Timestamp,
    ) -> Option<Staple> {
        let file = self.file(fingerprint, STAPLE);
        let der = file.read().whole()?;
        match verify(&der, leaf, issuer, now) {
            Ok(staple) if staple.is_fresh(now) => Some(staple),
            Ok(_) | Err(ResponseError::Expired) => {
                remove(&file);
                None
            }
            Err(refusal) => {
                tracing::debug!(file = %file.path().display(), %refusal, "stored staple ignored");
                None
            }
        }
    }

    /// Saves a staple, and deletes an earlier `revoked` or `unknown` response.
    pub fn save(&self, fingerprint: &Fingerprint, staple: &Staple) -> io::Result<()> {
        self.store(fingerprint, CachedResponse::Staple(staple.der.to_vec()))
    }

    /// Saves a response with the status `revoked` or `unknown`, and deletes the staple.
    pub fn withdraw(&self, fingerprint: &Fingerprint, response: &[u8]) -> io::Result<()> {
        self.store(fingerprint, CachedResponse::Withdrawal(response.to_vec()))
    }

    fn store(&self, fingerprint: &Fingerprint, response: CachedResponse) -> io::Result<()> {
        // The lock keeps a repair from writing an older response after this one.
        let mut watched = self.watched.lock();
        watched.remove(fingerprint);

        let written = self.write(fingerprint, &response);
        let is_withdrawal = matches!(response, CachedResponse::Withdrawal(_));
        if is_withdrawal {
            remove(&self.file(fingerprint, STAPLE));
        }

        if (is_withdrawal || written.is_err()) && watched.len() < MAX_WATCHED {
            watched.insert(*fingerprint, response);
        }
        written
    }

    /// Retries failed writes, and restores `revoked` or `unknown` responses whose file is lost.
    pub fn repair(&self) {
        self.watched.lock().retain(|fingerprint, response| {
            let is_written = self.write(fingerprint, response).is_ok();
            !is_written || matches!(response, CachedResponse::Withdrawal(_))
        });
    }

    fn write(&self, fingerprint: &Fingerprint, response: &CachedResponse) -> io::Result<()> {
        match response {
            CachedResponse::Withdrawal(der) => self.file(fingerprint, WITHDRAWN).ensure(der),
            CachedResponse::Staple(der) => {
                self.file(fingerprint, STAPLE).write(der)?;
                remove(&self.file(fingerprint, WITHDRAWN));
                Ok(())
            }
        }
    }

    /// Deletes expired responses and temporary files of crashed processes. Other files are kept.
    pub fn sweep(&self, now: Timestamp) {
        self.sweep_where(|file| is_stale(file, now));
    }

    /// Like [`Self::sweep`], but for a clock that may be wrong: it keeps all `revoked` and
    /// `unknown` responses.
    pub fn sweep_staples(&self, now: Timestamp) {
        let is_withdrawal = |file: &StateFile| file.path().extension() == Some(WITHDRAWN.as_ref());
        self.sweep_where(|file| !is_withdrawal(file) && is_stale(file, now));
    }

    fn sweep_where(&self, is_obsolete: impl Fn(&StateFile) -> bool) {
        state_files::remove_abandoned_drafts(&self.dir);

        for entry in fs::read_dir(&self.dir).into_iter().flatten().flatten() {
            let file = self.file_named(entry.file_name());
            if is_cache_file(file.path()) && is_obsolete(&file) {
                remove(&file);
            }
        }
    }

    fn file(&self, fingerprint: &Fingerprint, extension: &str) -> StateFile {
        let stem = HEXLOWER.encode(fingerprint.as_bytes());
        self.file_named(format!("{stem}.{extension}"))
    }

    fn file_named(&self, name: impl AsRef<Path>) -> StateFile {
        StateFile::in_store(&self.dir, name).at_most(MAX_RESPONSE as u64)
    }
}

/// Whether a cache file is of no further use. An unreadable response is not stale.
fn is_stale(file: &StateFile, now: Timestamp) -> bool {
    let path = file.path();
    let window = || unverified_window(&file.read().whole()?);
    match path.extension().and_then(|extension| extension.to_str()) {
        Some(STAPLE) => window().is_some_and(|(_, next_update)| next_update <= now),
        Some(WITHDRAWN) => {
            window().is_some_and(|(this_update, _)| this_update + WITHDRAWAL_KEPT <= now)
        }
        _ => false,
    }
}

fn remove(file: &StateFile) {
    if let Err(error) = file.remove() {
        tracing::debug!(file = %file.path().display(), %error, "staple not deleted");
    }
}

/// Whether the file name starts with a fingerprint and a dot.
fn is_cache_file(path: &Path) -> bool {
    let name = path
        .file_name()
        .and_then(|name| name.to_str())
        .unwrap_or_default();
    name.split_once('.').is_some_and(|(stem, _)| {
        stem.len() == 64 && stem.bytes().all(|byte| byte.is_ascii_hexdigit())
    })
}

#[cfg(test)]
mod tests;
