//! On-disk cache of OCSP responses, so that staples and revocations survive a restart.
//!
//! Each certificate has a file in `<state-dir>/ocsp/`, named by the fingerprint of the leaf, with
//! the original response: `.der` for a staple, `.withdrawn` for a response with the status
//! `revoked` or `unknown`. Files are replaced by rename, so a crash leaves a complete one. Staples
//! are verified again when they are loaded.

use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use data_encoding::HEXLOWER;
use portcullis_base::clock::Timestamp;
use portcullis_base::digests::Fingerprint;
use portcullis_base::state_files;
use rustls_pki_types::CertificateDer;

use super::fetch::MAX_RESPONSE;
use crate::ocsp::response::{ResponseError, Staple, unverified_window, verify};
use crate::ocsp::status::Withdrawal;

const STAPLE: &str = "der";
const WITHDRAWN: &str = "withdrawn";

/// Older temporary files were left by a crash; younger ones may belong to another process.
const ORPHAN_AGE: Duration = Duration::from_secs(3600);

/// In seconds after `thisUpdate`: 400 days, longer than the lifetime of public certificates. This
/// exceeds `nextUpdate`, because an older response with the status `good` may be valid for longer.
const WITHDRAWAL_KEPT: i64 = 400 * 24 * 3600;

/// Cached responses for a certificate.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Stored {
    /// Only if it is newer than `withdrawal`.
    pub staple: Option<Staple>,
    pub withdrawal: Option<Withdrawal>,
}

/// The folder of cached responses. All methods block on I/O.
#[derive(Clone, Debug)]
pub struct Cache {
    dir: PathBuf,
}

impl Cache {
    /// `dir` is created by the first write.
    pub fn new(dir: impl Into<PathBuf>) -> Self {
        Self { dir: dir.into() }
    }

    /// Loads and verifies the responses for a certificate.
    pub fn recall(
        &self,
        fingerprint: &Fingerprint,
        leaf: &CertificateDer<'_>,
        issuer: &CertificateDer<'_>,
        now: Timestamp,
    ) -> Stored {
        let withdrawal = read_bounded(&self.path(fingerprint, WITHDRAWN))
            .ok()
            .and_then(|der| {
                // Verified at its own time, because it also counts after `nextUpdate`.
                let (this_update, _) = unverified_window(&der)?;
                Withdrawal::of(&verify(&der, leaf, issuer, this_update).err()?)
            });

        let staple = self.load(fingerprint, leaf, issuer, now);
        let staple = staple
            .filter(|staple| !withdrawal.is_some_and(|withdrawal| withdrawal.outdates(staple)));
        Stored { staple, withdrawal }
    }

    /// The staple, if it is valid at `now`. An expired one is deleted; other invalid files are kept
    /// until they are overwritten.
    pub fn load(
        &self,
        fingerprint: &Fingerprint,
        leaf: &CertificateDer<'_>,
        issuer: &CertificateDer<'_>,
        now: Timestamp,
    ) -> Option<Staple> {
        let path = self.path(fingerprint, STAPLE);
        let der = read_bounded(&path).ok()?;
        match verify(&der, leaf, issuer, now) {
            Ok(staple) if staple.is_fresh(now) => Some(staple),
            Ok(_) | Err(ResponseError::Expired) => {
                remove(&path);
                None
            }
            Err(refusal) => {
                tracing::debug!(file = %path.display(), %refusal, "stored staple ignored");
                None
            }
        }
    }

    /// Saves a staple, and deletes an earlier withdrawal.
    pub fn save(&self, fingerprint: &Fingerprint, staple: &Staple) -> io::Result<()> {
        self.write(fingerprint, STAPLE, &staple.der)?;
        remove(&self.path(fingerprint, WITHDRAWN));
        Ok(())
    }

    /// Saves a response with the status `revoked` or `unknown`, and deletes the staple.
    pub fn withdraw(&self, fingerprint: &Fingerprint, response: &[u8]) -> io::Result<()> {
        let written = self.write(fingerprint, WITHDRAWN, response);
        remove(&self.path(fingerprint, STAPLE));
        written
    }

    fn write(&self, fingerprint: &Fingerprint, extension: &str, response: &[u8]) -> io::Result<()> {
        static COUNTER: AtomicU64 = AtomicU64::new(0);
        fs::create_dir_all(&self.dir)?;
        let count = COUNTER.fetch_add(1, Ordering::Relaxed);
        let temporary = self.dir.join(format!(
            "{}.{}-{count}.tmp",
            HEXLOWER.encode(fingerprint.as_bytes()),
            std::process::id()
        ));

        let staged = match state_files::stage_at(&temporary, 0o666, response) {
            Ok(staged) => staged,
            Err(error) => {
                remove(&temporary);
                return Err(error);
            }
        };
        staged.persist(self.path(fingerprint, extension))?;
        state_files::sync_folder(&self.dir)
    }

    /// Deletes expired responses and temporary files of crashed processes. Other files are kept.
    pub fn sweep(&self, now: Timestamp) {
        let Ok(files) = fs::read_dir(&self.dir) else {
            return;
        };
        for path in files.flatten().map(|file| file.path()) {
            if is_ours(&path) && is_stale(&path, now) {
                remove(&path);
            }
        }
    }

    fn path(&self, fingerprint: &Fingerprint, extension: &str) -> PathBuf {
        self.dir.join(format!(
            "{}.{extension}",
            HEXLOWER.encode(fingerprint.as_bytes())
        ))
    }
}

/// Whether a file of the cache is of no further use. An unreadable response is not stale.
fn is_stale(path: &Path, now: Timestamp) -> bool {
    let window = || unverified_window(&read_bounded(path).ok()?);
    match path.extension().and_then(|extension| extension.to_str()) {
        Some(STAPLE) => window().is_some_and(|(_, next_update)| next_update <= now),
        Some(WITHDRAWN) => {
            window().is_some_and(|(this_update, _)| this_update + WITHDRAWAL_KEPT <= now)
        }
        Some("tmp") => is_orphan(path),
        _ => false,
    }
}

fn read_bounded(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    File::open(path)?
        .take(MAX_RESPONSE as u64 + 1)
        .read_to_end(&mut bytes)?;

    if bytes.len() > MAX_RESPONSE {
        Err(io::ErrorKind::FileTooLarge.into())
    } else {
        Ok(bytes)
    }
}

fn remove(path: &Path) {
    if let Err(error) = fs::remove_file(path)
        && error.kind() != io::ErrorKind::NotFound
    {
        tracing::debug!(file = %path.display(), %error, "staple not deleted");
    }
}

/// Whether the file name starts with a fingerprint and a dot.
fn is_ours(path: &Path) -> bool {
    let name = path
        .file_name()
        .and_then(|name| name.to_str())
        .unwrap_or_default();
    name.split_once('.').is_some_and(|(stem, _)| {
        stem.len() == 64 && stem.bytes().all(|byte| byte.is_ascii_hexdigit())
    })
}

fn is_orphan(path: &Path) -> bool {
    let age = fs::metadata(path)
        .and_then(|metadata| metadata.modified())
        .map(|time| time.elapsed());
    matches!(age, Ok(Ok(age)) if age > ORPHAN_AGE)
}

#[cfg(test)]
mod tests;
