//! CA certificate and key provided by the operator ("plugged-in CA"), in a directory or a Secret.
//!
//! Supported are the `cacerts` format of Istio and `kubernetes.io/tls`. An incomplete set of files is an error, so
//! that it is never replaced by a self-signed root. A reload uses a consistent set of files or none.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use portcullis_base::names::object::ObjectName;
use portcullis_base::text;
use rustls_pki_types::CertificateRevocationListDer;
use rustls_pki_types::pem::PemObject;
use time::OffsetDateTime;

use super::authority::{Authority, CaMaterialError};
use super::bundle::RootBundle;
use super::certificate::Certificate;
use super::key::PrivateKey;
use super::store::{CaStore, RawSecret, SecretBytes, StoreError};

/// In the storage namespace.
pub const SECRET_NAME: &str = "cacerts";

/// Istio adds this empty key to a `cacerts` Secret that it generated itself, which is not a plugged-in CA.
pub(super) const GENERATED_MARKER: &str = "istio-generated";

const CRL_FILE: &str = "ca-crl.pem";

const MAX_FILE_BYTES: u64 = 1024 * 1024;

/// File names of a format.
#[derive(Debug)]
struct Format {
    certificate: &'static str,
    key: &'static str,
    roots: &'static str,
    chain: &'static [&'static str],
    crl: Option<&'static str>,
}

const CACERTS: Format = Format {
    certificate: "ca-cert.pem",
    key: "ca-key.pem",
    roots: "root-cert.pem",
    chain: &["cert-chain.pem"],
    crl: Some(CRL_FILE),
};

/// `tls.crt` contains the signing certificate and its chain.
const TLS: Format = Format {
    certificate: "tls.crt",
    key: "tls.key",
    roots: "ca.crt",
    chain: &["tls.crt", "ca.crt"],
    crl: None,
};

impl Format {
    fn files(&self) -> impl Iterator<Item = &'static str> {
        let chain =
            self.chain.iter().copied().filter(|name| *name != self.certificate && *name != self.roots);
        [self.certificate, self.key, self.roots].into_iter().chain(chain)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PluggedInCaError {
    #[error("{location}: incomplete signing CA bundle, missing {}", .missing.join(", "))]
    Incomplete { location: String, missing: Vec<&'static str> },
    #[error("{0}: no plugged-in CA found")]
    NotFound(String),
    #[error("{location}: {reason}")]
    Material { location: String, reason: CaMaterialError },
    #[error("{path}: {reason}")]
    Unreadable { path: String, reason: String },
    #[error("{0}: the files changed during every attempt to read them")]
    Unstable(String),
    #[error(
        "{0}: the new roots must contain all current roots or be a subset of them, otherwise running workloads no longer trust each other; add the new root to the current ones first"
    )]
    UnrelatedRoots(String),
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// A plugged-in CA in files with any names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CaPaths {
    pub certificate: PathBuf,
    pub key: PathBuf,
    pub roots: PathBuf,
    pub chain: Option<PathBuf>,
}

/// A consistent set of files.
#[derive(Clone, PartialEq, Eq)]
pub struct CaFiles {
    location: String,
    contents: BTreeMap<String, SecretBytes>,
}

impl CaFiles {
    pub fn read(directory: &Path) -> Result<Self, PluggedInCaError> {
        Self::read_stable(|| Self::read_once(directory))
    }

    fn read_paths(paths: &CaPaths) -> Result<Self, PluggedInCaError> {
        let CaPaths { certificate, key, roots, chain } = paths;
        let read = |(name, path): (&str, &PathBuf)| {
            let bytes =
                read_file(path)?.ok_or_else(|| PluggedInCaError::NotFound(path.display().to_string()))?;
            Ok((name.to_owned(), bytes.into()))
        };
        Self::read_stable(|| {
            let files = CACERTS.files().zip([certificate, key, roots, chain.as_ref().unwrap_or(certificate)]);
            let contents = files.map(read).collect::<Result<_, PluggedInCaError>>()?;
            Ok(Self { location: certificate.display().to_string(), contents })
        })
    }

    /// Reads until two consecutive reads are equal: a mounted Secret may be replaced meanwhile.
    fn read_stable(read: impl Fn() -> Result<Self, PluggedInCaError>) -> Result<Self, PluggedInCaError> {
        const ATTEMPTS: usize = 5;
        let mut previous = read()?;
        for _ in 0..ATTEMPTS {
            let again = read()?;
            if again == previous {
                return Ok(again);
            }
            previous = again;
        }
        Err(PluggedInCaError::Unstable(previous.location))
    }

    pub fn from_secret(secret: &RawSecret) -> Self {
        Self { location: format!("Secret {}", secret.name), contents: secret.data.clone() }
    }

    /// Returns `None` if there is no plugged-in CA.
    pub fn authority(&self, now: OffsetDateTime) -> Result<Option<Authority>, PluggedInCaError> {
        if self.contents.contains_key(GENERATED_MARKER) {
            return Ok(None);
        }
        let format = if self.has(TLS.certificate) || (self.has(TLS.key) && !self.has(CACERTS.key)) {
            TLS
        } else {
            CACERTS
        };
        let missing: Vec<&'static str> = format.files().filter(|name| !self.has(name)).collect();
        match missing.len() {
            0 => {}
            _ if missing.len() == format.files().count() => return Ok(None),
            _ => return Err(PluggedInCaError::Incomplete { location: self.location.clone(), missing }),
        }
        let material = |reason| PluggedInCaError::Material { location: self.location.clone(), reason };
        self.assemble(&format, now).map(Some).map_err(material)
    }

    fn assemble(&self, format: &Format, now: OffsetDateTime) -> Result<Authority, CaMaterialError> {
        let certificates = |name: &'static str| {
            Certificate::from_pem(self.bytes(name)).map_err(|error| CaMaterialError::Certificate(name, error))
        };
        let signer = Certificate::first_from_pem(self.bytes(format.certificate))
            .map_err(|error| CaMaterialError::Certificate(format.certificate, error))?;
        let key = PrivateKey::from_pem(self.bytes(format.key))
            .map_err(|error| CaMaterialError::Key(format.key, error))?;
        let roots = RootBundle::new(certificates(format.roots)?);
        let mut chain = Vec::new();
        for name in format.chain {
            chain.extend(certificates(name)?);
        }
        let revocations = match format.crl {
            Some(name) if self.has(name) => revocation_lists(self.bytes(name))?,
            _ => Vec::new(),
        };
        Authority::new(signer, key, chain, roots, revocations, now)
    }

    fn read_once(directory: &Path) -> Result<Self, PluggedInCaError> {
        let names = CACERTS.files().chain(TLS.files()).chain([CRL_FILE, GENERATED_MARKER]);
        let mut contents = BTreeMap::new();
        for name in names {
            if let Some(bytes) = read_file(&directory.join(name))? {
                contents.insert(name.to_owned(), bytes.into());
            }
        }
        Ok(Self { location: directory.display().to_string(), contents })
    }

    fn has(&self, name: &str) -> bool {
        self.contents.contains_key(name)
    }

    fn bytes(&self, name: &str) -> &[u8] {
        self.contents.get(name).map_or(&[], SecretBytes::as_slice)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Location {
    Directory(PathBuf),
    Paths(CaPaths),
    Secret(ObjectName),
}

/// A loaded plugged-in CA with its source, for reloads.
pub struct PluggedInCa {
    location: Location,
    /// The files in use.
    files: CaFiles,
    /// The last rejected update. It is retried, because a certificate may become valid later, but reported once.
    rejected: Option<(CaFiles, PluggedInCaError)>,
}

impl PluggedInCa {
    /// Returns `None` if the directory contains no plugged-in CA.
    pub fn load(
        directory: &Path,
        now: OffsetDateTime,
    ) -> Result<Option<(Self, Authority)>, PluggedInCaError> {
        Self::new(Location::Directory(directory.to_owned()), CaFiles::read(directory)?, now)
    }

    pub fn load_paths(
        paths: &CaPaths,
        now: OffsetDateTime,
    ) -> Result<Option<(Self, Authority)>, PluggedInCaError> {
        Self::new(Location::Paths(paths.clone()), CaFiles::read_paths(paths)?, now)
    }

    /// Reads the Secret `cacerts`. Returns `None` if it does not exist or contains no plugged-in CA.
    pub async fn load_secret<S: CaStore>(
        store: &S,
        namespace: &str,
        now: OffsetDateTime,
    ) -> Result<Option<(Self, Authority)>, PluggedInCaError> {
        let name = ObjectName::new(namespace, SECRET_NAME);
        match store.secret(&name).await? {
            Some(secret) => Self::new(Location::Secret(name), CaFiles::from_secret(&secret), now),
            None => Ok(None),
        }
    }

    /// Files have no change notification.
    pub fn is_in_files(&self) -> bool {
        matches!(self.location, Location::Directory(_) | Location::Paths(_))
    }

    /// Whether an update was rejected, which may become valid without another change.
    pub fn has_rejected_update(&self) -> bool {
        self.rejected.is_some()
    }

    /// Returns the new authority if the CA changed. After an error the current authority stays valid; each error is
    /// returned once.
    pub async fn reload<S: CaStore>(
        &mut self,
        store: &S,
        current: &Authority,
        now: OffsetDateTime,
    ) -> Result<Option<Authority>, PluggedInCaError> {
        let files = match &self.location {
            Location::Directory(directory) => CaFiles::read(directory)?,
            Location::Paths(paths) => CaFiles::read_paths(paths)?,
            Location::Secret(name) => match store.secret(name).await? {
                Some(secret) => CaFiles::from_secret(&secret),
                None => CaFiles { location: self.files.location.clone(), contents: BTreeMap::new() },
            },
        };
        self.update(files, current, now)
    }

    fn new(
        location: Location,
        files: CaFiles,
        now: OffsetDateTime,
    ) -> Result<Option<(Self, Authority)>, PluggedInCaError> {
        let authority = files.authority(now)?;
        Ok(authority.map(|authority| (Self { location, files, rejected: None }, authority)))
    }

    fn update(
        &mut self,
        files: CaFiles,
        current: &Authority,
        now: OffsetDateTime,
    ) -> Result<Option<Authority>, PluggedInCaError> {
        if files == self.files {
            self.rejected = None;
            return Ok(None);
        }
        match next_authority(&files, current, now) {
            Ok(next) => {
                self.files = files;
                self.rejected = None;
                Ok(next)
            }
            Err(error) => {
                let refused = Some((files, error.clone()));
                let said = self.rejected == refused;
                self.rejected = refused;
                if said { Ok(None) } else { Err(error) }
            }
        }
    }
}

/// Returns `None` if it equals `current`.
fn next_authority(
    files: &CaFiles,
    current: &Authority,
    now: OffsetDateTime,
) -> Result<Option<Authority>, PluggedInCaError> {
    let location = || files.location.clone();
    let gone = || PluggedInCaError::Incomplete { location: location(), missing: CACERTS.files().collect() };
    let next = files.authority(now)?.ok_or_else(gone)?;
    if is_same(current, &next) {
        return Ok(None);
    }
    if !(next.roots().contains_all(current.roots()) || current.roots().contains_all(next.roots())) {
        return Err(PluggedInCaError::UnrelatedRoots(location()));
    }
    Ok(Some(next))
}

/// Expects at least one CRL.
fn revocation_lists(text: &[u8]) -> Result<Vec<CertificateRevocationListDer<'static>>, CaMaterialError> {
    let refused = |why: &str| CaMaterialError::RevocationList(why.to_owned());
    let lists = CertificateRevocationListDer::pem_slice_iter(text).collect::<Result<Vec<_>, _>>();
    match lists.map_err(|_| refused("malformed PEM"))? {
        lists if lists.is_empty() => Err(refused("no CRL found")),
        lists => Ok(lists),
    }
}

/// Ignores formatting and the order of the roots.
fn is_same(one: &Authority, other: &Authority) -> bool {
    one.signer() == other.signer()
        && one.chain() == other.chain()
        && one.roots().same_as(other.roots())
        && one.revocations() == other.revocations()
}

fn read_file(path: &Path) -> Result<Option<Vec<u8>>, PluggedInCaError> {
    let unreadable =
        |reason: String| PluggedInCaError::Unreadable { path: path.display().to_string(), reason };
    let size = match fs::metadata(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        other => other.map_err(|error| unreadable(error.to_string()))?.len(),
    };
    if size > MAX_FILE_BYTES {
        return Err(unreadable(format!("{size} bytes, more than the limit of {MAX_FILE_BYTES}")));
    }
    match text::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        other => other.map(Some).map_err(|error| unreadable(error.to_string())),
    }
}

#[cfg(test)]
mod tests;
