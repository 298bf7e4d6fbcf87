//! CA certificate and key provided by the operator ("plugged-in CA"), in a directory or a Secret.
//!
//! Supported are the `cacerts` format of Istio and `kubernetes.io/tls`. An incomplete set of files
//! is an error, so that it is never replaced by a self-signed root. A reload uses a consistent set
//! of files or none.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::slice;

use portcullis_base::names::object::ObjectName;
use portcullis_base::pem;
use portcullis_store::manifest::files::is_hidden;
use rustls_pki_types::CertificateRevocationListDer;
use time::OffsetDateTime;

use super::authority::{Authority, CaMaterialError, TrustWarning, trust_in};
use super::bundle::RootBundle;
use super::certificate::ParsedCertificate;
use super::discontinuity::Discontinuity;
use super::key::PrivateKey;
use super::store::directory::read_limited;
use super::store::{CaStore, RawSecret, SecretBytes, StoreError};

/// In the storage namespace.
pub const SECRET_NAME: &str = "cacerts";

/// Istio adds this empty key to a `cacerts` Secret that it generated itself, which is not a
/// plugged-in CA.
pub(super) const GENERATED_MARKER: &str = "istio-generated";

/// The names of the files with CRLs, which are the same in both formats.
const CRL_FILES: [&str; 2] = ["ca-crl.pem", "ca.crl"];

const MAX_FILE_BYTES: u64 = 1024 * 1024;

/// File names of a format.
#[derive(Debug)]
struct Format {
    certificate: &'static str,
    key: &'static str,
    roots: &'static str,
    chain: &'static [&'static str],
}

const CACERTS: Format = Format {
    certificate: "ca-cert.pem",
    key: "ca-key.pem",
    roots: "root-cert.pem",
    chain: &["cert-chain.pem"],
};

/// `tls.crt` contains the signing certificate and its chain.
const TLS: Format = Format {
    certificate: "tls.crt",
    key: "tls.key",
    roots: "ca.crt",
    chain: &["tls.crt", "ca.crt"],
};

impl Format {
    fn files(&self) -> impl Iterator<Item = &'static str> {
        let chain = self
            .chain
            .iter()
            .copied()
            .filter(|name| *name != self.certificate && *name != self.roots);
        [self.certificate, self.key, self.roots]
            .into_iter()
            .chain(chain)
    }
}

/// Why the operator's CA could not be loaded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PluggedInCaError {
    #[error("{location}: incomplete signing CA bundle, missing {}", .missing.join(", "))]
    Incomplete {
        location: String,
        missing: Vec<&'static str>,
    },
    #[error("{0}: no plugged-in CA found")]
    NotFound(String),
    #[error("{location}: {reason}")]
    Material {
        location: String,
        reason: CaMaterialError,
    },
    #[error("{path}: {reason}")]
    Unreadable { path: String, reason: String },
    #[error("{0}: the files changed during every attempt to read them")]
    Unstable(String),
    #[error("{location}: {reason}")]
    Refused {
        location: String,
        reason: Discontinuity,
    },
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

impl CaPaths {
    /// Whether the CA reads a file with the same name as `path`.
    fn uses(&self, path: &Path) -> bool {
        let mut configured = [&self.certificate, &self.key, &self.roots]
            .into_iter()
            .chain(&self.chain);
        configured.any(|used| used.file_name() == path.file_name())
            || CRL_FILES.iter().any(|name| path.ends_with(name))
    }
}

/// A consistent set of files.
#[derive(Clone, PartialEq, Eq)]
pub struct CaFiles {
    location: String,
    /// Files without a known name are not read, and empty here.
    contents: BTreeMap<String, SecretBytes>,
}

impl CaFiles {
    pub fn read(directory: &Path) -> Result<Self, PluggedInCaError> {
        Self::read_stable(|| Self::read_once(directory))
    }

    fn read_paths(paths: &CaPaths) -> Result<Self, PluggedInCaError> {
        Self::read_stable(|| Self::read_paths_once(paths))
    }

    /// Reads the files under the names that they would have in the `cacerts` format.
    fn read_paths_once(paths: &CaPaths) -> Result<Self, PluggedInCaError> {
        let certificate = &paths.certificate;
        let chain = paths.chain.as_ref().unwrap_or(certificate);
        let required = [certificate, &paths.key, &paths.roots, chain];

        let mut contents = BTreeMap::new();
        for (name, path) in CACERTS.files().zip(required) {
            let Some(bytes) = read_file(path)? else {
                return Err(PluggedInCaError::NotFound(path.display().to_string()));
            };
            contents.insert(name.to_owned(), bytes.into());
        }

        for name in CRL_FILES {
            if let Some(bytes) = read_file(&certificate.with_file_name(name))? {
                contents.insert(name.to_owned(), bytes.into());
            }
        }

        // Other files are listed for the warning about ignored ones. They keep their whole paths,
        // so that they do not count as files of a format.
        let directory = Path::new(".").join(certificate).with_file_name("");
        for path in files_in(&directory).filter(|path| !paths.uses(path)) {
            contents.insert(path.display().to_string(), Vec::new().into());
        }

        Ok(Self {
            location: certificate.display().to_string(),
            contents,
        })
    }

    /// Reads until two consecutive reads are equal: a mounted Secret may be replaced meanwhile.
    fn read_stable(
        read: impl Fn() -> Result<Self, PluggedInCaError>,
    ) -> Result<Self, PluggedInCaError> {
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
        Self {
            location: format!("Secret {}", secret.name),
            contents: secret.data.clone(),
        }
    }

    /// Returns `None` if there is no plugged-in CA.
    pub fn authority(&self, now: OffsetDateTime) -> Result<Option<Authority>, PluggedInCaError> {
        if self.contents.contains_key(GENERATED_MARKER) {
            return Ok(None);
        }

        let format = self.format();
        let missing: Vec<&'static str> = format.files().filter(|name| !self.has(name)).collect();
        if missing.len() == format.files().count() {
            return Ok(None);
        }
        if !missing.is_empty() {
            return Err(PluggedInCaError::Incomplete {
                location: self.location.clone(),
                missing,
            });
        }

        let material = |reason| PluggedInCaError::Material {
            location: self.location.clone(),
            reason,
        };
        self.assemble(&format, now).map(Some).map_err(material)
    }

    /// The set of file names in use. `tls.crt` takes precedence. A `tls.key` without any other key
    /// selects its set too, so that the error names the files that this set lacks.
    fn format(&self) -> Format {
        if self.has(TLS.certificate) || (self.has(TLS.key) && !self.has(CACERTS.key)) {
            TLS
        } else {
            CACERTS
        }
    }

    fn assemble(&self, format: &Format, now: OffsetDateTime) -> Result<Authority, CaMaterialError> {
        let certificates = |name: &'static str| {
            ParsedCertificate::from_pem(self.bytes(name))
                .map_err(|error| CaMaterialError::Certificate(name, error))
        };

        let signer = ParsedCertificate::first_from_pem(self.bytes(format.certificate))
            .map_err(|error| CaMaterialError::Certificate(format.certificate, error))?;
        let key = PrivateKey::from_pem(self.bytes(format.key))
            .map_err(|error| CaMaterialError::Key(format.key, error))?;
        let roots = RootBundle::new(certificates(format.roots)?);
        let mut chain = Vec::new();
        for name in format.chain {
            chain.extend(certificates(name)?);
        }

        let (revocations, file_warnings) = self.revocation_lists(&chain, &signer, &roots);
        Ok(Authority::new(signer, key, chain, roots, revocations, now)?
            .with_file_warnings(file_warnings))
    }

    /// Returns the CRLs that peers can use, and warnings about the others. An unusable CRL stops no
    /// issuance, and the published one stays in its place.
    fn revocation_lists(
        &self,
        chain: &[ParsedCertificate],
        signer: &ParsedCertificate,
        roots: &RootBundle,
    ) -> (
        Vec<CertificateRevocationListDer<'static>>,
        Vec<TrustWarning>,
    ) {
        let mut usable = Vec::new();
        let mut file_warnings = Vec::new();

        for name in CRL_FILES {
            let content = self.bytes(name);
            if content.trim_ascii().is_empty() {
                continue;
            }

            let lists = pem::parse_saved_file(content).unwrap_or_default();
            if lists.is_empty() {
                file_warnings.push(TrustWarning::ListUnusable(format!(
                    "{name}, which has no revocation list in PEM or DER"
                )));
            }

            for (at, list) in lists.into_iter().enumerate() {
                let issuers = chain.iter().chain([signer]).chain(roots.iter());
                match trust_in(issuers, slice::from_ref(&list)) {
                    Ok(_) => usable.push(list),
                    Err(error) => file_warnings.push(TrustWarning::ListUnusable(format!(
                        "list {} in {name} ({error})",
                        at + 1
                    ))),
                }
            }
        }
        (usable, file_warnings)
    }

    fn read_once(directory: &Path) -> Result<Self, PluggedInCaError> {
        // All files are listed, for the warning about ignored ones, but only known ones are read.
        let mut contents = BTreeMap::new();
        for path in files_in(directory) {
            if let Some(name) = path.file_name() {
                contents.insert(name.to_string_lossy().into_owned(), Vec::new().into());
            }
        }

        let known = CACERTS
            .files()
            .chain(TLS.files())
            .chain(CRL_FILES)
            .chain([GENERATED_MARKER]);
        for name in known {
            if let Some(bytes) = read_file(&directory.join(name))? {
                contents.insert(name.to_owned(), bytes.into());
            }
        }

        Ok(Self {
            location: directory.display().to_string(),
            contents,
        })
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
}

impl PluggedInCa {
    /// Returns `None` if the directory contains no plugged-in CA.
    pub fn load(
        directory: &Path,
        now: OffsetDateTime,
    ) -> Result<Option<(Self, Authority)>, PluggedInCaError> {
        Self::new(
            Location::Directory(directory.to_owned()),
            CaFiles::read(directory)?,
            now,
        )
    }

    pub fn load_paths(
        paths: &CaPaths,
        now: OffsetDateTime,
    ) -> Result<Option<(Self, Authority)>, PluggedInCaError> {
        Self::new(
            Location::Paths(paths.clone()),
            CaFiles::read_paths(paths)?,
            now,
        )
    }

    /// Reads the Secret `cacerts`. Returns `None` if it does not exist or contains no plugged-in
    /// CA.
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

    /// The files beside those in use.
    pub fn ignored(&self) -> Vec<&str> {
        let used: Vec<_> = self.files.format().files().chain(CRL_FILES).collect();
        self.files
            .contents
            .keys()
            .map(String::as_str)
            .filter(|name| !used.contains(name))
            .collect()
    }

    /// Names the source of a refused authority.
    pub fn refused(&self, reason: Discontinuity) -> PluggedInCaError {
        PluggedInCaError::Refused {
            location: self.files.location.clone(),
            reason,
        }
    }

    /// Returns the authority of changed files, if `admit` accepts it. Otherwise the next call tries
    /// them again, because they can become valid without another change.
    pub async fn reload<S: CaStore>(
        &mut self,
        store: &S,
        admit: impl FnOnce(&Authority) -> Result<(), Discontinuity>,
        now: OffsetDateTime,
    ) -> Result<Option<Authority>, PluggedInCaError> {
        let files = match &self.location {
            Location::Directory(directory) => CaFiles::read(directory)?,
            Location::Paths(paths) => CaFiles::read_paths(paths)?,
            Location::Secret(name) => match store.secret(name).await? {
                Some(secret) => CaFiles::from_secret(&secret),
                None => CaFiles {
                    location: self.files.location.clone(),
                    contents: BTreeMap::new(),
                },
            },
        };
        if files == self.files {
            return Ok(None);
        }

        let gone = || PluggedInCaError::NotFound(files.location.clone());
        let next = files.authority(now)?.ok_or_else(gone)?;
        admit(&next).map_err(|reason| self.refused(reason))?;
        self.files = files;
        Ok(Some(next))
    }

    fn new(
        location: Location,
        files: CaFiles,
        now: OffsetDateTime,
    ) -> Result<Option<(Self, Authority)>, PluggedInCaError> {
        let authority = files.authority(now)?;
        Ok(authority.map(|authority| (Self { location, files }, authority)))
    }
}

fn files_in(directory: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    let entries = fs::read_dir(directory)
        .into_iter()
        .flatten()
        .flatten()
        .map(|entry| entry.path());
    entries.filter(|path| !is_hidden(path) && path.is_file())
}

fn read_file(path: &Path) -> Result<Option<Vec<u8>>, PluggedInCaError> {
    read_limited(path, MAX_FILE_BYTES).map_err(|error| PluggedInCaError::Unreadable {
        path: path.display().to_string(),
        reason: error.to_string(),
    })
}

#[cfg(test)]
mod tests;
