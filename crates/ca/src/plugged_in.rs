//! A CA certificate and key that the operator provides (a "plugged-in CA"), in a directory or a
//! Secret.
//!
//! Istio's `cacerts` format and `kubernetes.io/tls` are supported. An incomplete set of files is an
//! error, so that it is never replaced by a self-signed root. A read returns a consistent set of
//! files or none.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::slice;

use portcullis_base::names::object::ObjectName;
use portcullis_base::{pem, text};
use portcullis_store::manifest::files::is_hidden;
use rustls_pki_types::CertificateRevocationListDer;
use time::OffsetDateTime;

use super::authority::{Authority, CaMaterialError, TrustWarning, trust_in};
use super::bundle::RootBundle;
use super::certificate::ParsedCertificate;
use super::key::CaPrivateKey;
use super::store::directory::read_limited;
use super::store::{RawSecret, SecretBytes, StoreError};

/// The name of the Secret, which is in the storage namespace.
pub const SECRET_NAME: &str = "cacerts";

/// Istio adds this empty key to a `cacerts` Secret that it generated itself, which is not a
/// plugged-in CA.
pub(super) const GENERATED_MARKER: &str = "istio-generated";

/// The CRL file names, which are the same in both formats.
const CRL_FILES: [&str; 2] = ["ca-crl.pem", "ca.crl"];

const MAX_FILE_BYTES: u64 = 1024 * 1024;

/// The file names that one format uses.
#[derive(Debug)]
struct FileLayout {
    certificate: &'static str,
    key: &'static str,
    roots: &'static str,
    chain: &'static [&'static str],
}

const CACERTS: FileLayout = FileLayout {
    certificate: "ca-cert.pem",
    key: "ca-key.pem",
    roots: "root-cert.pem",
    chain: &["cert-chain.pem"],
};

/// `tls.crt` contains the signing certificate and its chain.
const TLS: FileLayout = FileLayout {
    certificate: "tls.crt",
    key: "tls.key",
    roots: "ca.crt",
    chain: &["tls.crt", "ca.crt"],
};

impl FileLayout {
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
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// The paths of a plugged-in CA whose files have arbitrary names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CaPaths {
    pub certificate: PathBuf,
    pub key: PathBuf,
    pub roots: PathBuf,
    pub chain: Option<PathBuf>,
}

impl CaPaths {
    /// Returns whether the CA reads a file with the same name as `path`.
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
    /// File contents by name. Files with unknown names are not read, and are empty here.
    contents: BTreeMap<String, SecretBytes>,
}

impl CaFiles {
    pub fn read(directory: &Path) -> Result<Self, PluggedInCaError> {
        Self::read_stable(|| Self::read_once(directory))
    }

    pub fn read_paths(paths: &CaPaths) -> Result<Self, PluggedInCaError> {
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

        // CRLs are optional, and are read from the certificate's directory.
        for name in CRL_FILES {
            if let Some(bytes) = read_file(&certificate.with_file_name(name))? {
                contents.insert(name.to_owned(), bytes.into());
            }
        }

        // Other files are listed for the warning about ignored files. They keep their full paths,
        // so that they are not mistaken for a format's files.
        let directory = Path::new(".").join(certificate).with_file_name("");
        for path in files_in(&directory).filter(|path| !paths.uses(path)) {
            contents.insert(path.display().to_string(), Vec::new().into());
        }

        Ok(Self {
            location: certificate.display().to_string(),
            contents,
        })
    }

    /// Reads until two consecutive reads are equal, because a mounted Secret may be replaced during
    /// a read.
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

    /// Returns the folder, file or Secret, as named in messages.
    pub fn location(&self) -> &str {
        &self.location
    }

    /// Returns whether any file of a plugged-in CA is present.
    pub fn has_ca(&self) -> bool {
        !self.has(GENERATED_MARKER) && self.format().files().any(|name| self.has(name))
    }

    /// Returns the files that are present but unused.
    pub fn ignored(&self) -> Vec<String> {
        let used: Vec<_> = self.format().files().chain(CRL_FILES).collect();
        let names = self.contents.keys();
        names
            .filter(|name| !used.contains(&name.as_str()))
            .cloned()
            .collect()
    }

    /// Builds the authority with the roots and CRLs from these files.
    pub fn authority(&self, now: OffsetDateTime) -> Result<Authority, PluggedInCaError> {
        if !self.has_ca() {
            return Err(PluggedInCaError::NotFound(self.location.clone()));
        }

        let format = self.format();
        let missing: Vec<&'static str> = format.files().filter(|name| !self.has(name)).collect();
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
        self.assemble(&format, now).map_err(material)
    }

    /// Returns the set of file names in use. `tls.crt` takes precedence. A `tls.key` without any
    /// other key also selects that set, so that the error names the files that it lacks.
    fn format(&self) -> FileLayout {
        if self.has(TLS.certificate) || (self.has(TLS.key) && !self.has(CACERTS.key)) {
            TLS
        } else {
            CACERTS
        }
    }

    /// Parses the files and builds the authority. Unusable CRLs and skipped root blocks only cause
    /// warnings.
    fn assemble(
        &self,
        format: &FileLayout,
        now: OffsetDateTime,
    ) -> Result<Authority, CaMaterialError> {
        let certificates = |name: &'static str| {
            ParsedCertificate::from_pem(self.bytes(name))
                .map_err(|error| CaMaterialError::Certificate(name, error))
        };

        let signer = ParsedCertificate::first_from_pem(self.bytes(format.certificate))
            .map_err(|error| CaMaterialError::Certificate(format.certificate, error))?;
        let key = CaPrivateKey::from_pem(self.bytes(format.key))
            .map_err(|error| CaMaterialError::Key(format.key, error))?;
        let roots = certificates(format.roots)?;

        // Each parsed root has two boundary lines, so any extra line belongs to a block that the
        // parser skipped.
        let has_unread_roots = count_boundaries(self.bytes(format.roots)) > 2 * roots.len();
        let roots = RootBundle::new(roots);
        let mut chain = Vec::new();
        for name in format.chain {
            chain.extend(certificates(name)?);
        }

        let (revocations, mut file_warnings) = self.revocation_lists(&chain, &signer, &roots);
        if has_unread_roots {
            file_warnings.push(TrustWarning::RootsUnread(format.roots));
        }
        Ok(Authority::new(signer, key, chain, roots, revocations, now)?
            .with_file_warnings(file_warnings))
    }

    /// Returns the CRLs that peers can use, and warnings about the others. An unusable CRL does not
    /// stop issuance, and the published CRL stays in its place.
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

            // A file with content but no CRL is a mistake, whereas an empty or missing one means
            // that nothing is revoked.
            if lists.is_empty() {
                file_warnings.push(TrustWarning::ListUnusable(format!(
                    "{name}, which has no revocation list in PEM or DER"
                )));
            }

            for (at, list) in lists.into_iter().enumerate() {
                let issuers = chain.iter().chain([signer]).chain(roots.iter());

                // This checks the CRL as a peer would, including its signature.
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

/// Returns a `cacerts` Secret with the key and certificates of `authority`. It has no CRLs, because
/// the published ones are kept anyway.
pub(crate) fn as_secret(authority: &Authority, namespace: &str) -> RawSecret {
    let chain: String = authority
        .chain()
        .iter()
        .map(ParsedCertificate::to_pem)
        .collect();
    let contents: [SecretBytes; 4] = [
        authority.signer().to_pem().into(),
        authority.key().to_pem().as_str().into(),
        authority.roots().to_pem().into(),
        chain.into(),
    ];

    let mut secret = RawSecret::new(ObjectName::new(namespace, SECRET_NAME), "Opaque");
    secret.data = CACERTS.files().map(str::to_owned).zip(contents).collect();
    secret
}

/// Counts the PEM BEGIN and END lines, including those in a damaged block that the parser skips.
fn count_boundaries(file: &[u8]) -> usize {
    let text = text::decode_lossy(file);
    text.matches("--BEGIN").count() + text.matches("--END").count()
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
