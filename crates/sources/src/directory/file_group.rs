//! File groups: a manifest, or a certificate file with its key file. A password file counts as a
//! manifest with one Secret.

use std::cmp::Ordering;
use std::ffi::OsStr;
use std::hash::{Hash, Hasher};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use portcullis_base::names::object::PASSWORD_FILE;
use portcullis_certs::keys::KeyPairPart;
use portcullis_store::TrustFile;
pub use portcullis_store::manifest::files::is_hidden;
use portcullis_store::manifest::has_manifest_extension;
use portcullis_store::objects::{ObjectName, PairFields};

/// Maximum length of the name of a Kubernetes object.
const MAX_NAME: usize = 253;

/// A unit of reading: one manifest, or a certificate with its key.
#[derive(Clone, Debug)]
pub struct FileGroup {
    /// The manifest or the certificate file. The path is shared with the origins of its objects.
    pub path: Arc<PathBuf>,
    /// The conventional name of the certificate's key file, or `path` itself if there is no such
    /// name. It is `None` for a manifest.
    pub key: Option<PathBuf>,
}

/// A file group with its rank, which decides between duplicate objects: by root, then by path.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RankedFileGroup {
    pub root: usize,
    pub unit: FileGroup,
}

/// File groups are compared and hashed by bytes, because comparing paths by component would be slow
/// for thousands of files.
impl FileGroup {
    fn bytes(&self) -> (&[u8], Option<&[u8]>) {
        let key = self
            .key
            .as_ref()
            .map(|key| key.as_os_str().as_encoded_bytes());
        (self.path.as_os_str().as_encoded_bytes(), key)
    }
}

impl PartialEq for FileGroup {
    fn eq(&self, other: &Self) -> bool {
        self.bytes() == other.bytes()
    }
}

impl Eq for FileGroup {}

impl PartialOrd for FileGroup {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for FileGroup {
    fn cmp(&self, other: &Self) -> Ordering {
        self.bytes().cmp(&other.bytes())
    }
}

impl Hash for FileGroup {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.bytes().hash(state);
    }
}

impl FileGroup {
    /// Returns the file group that `path` belongs to, judging by its name alone. Returns `None` for
    /// a file that is not read.
    pub fn of(path: &Path) -> Option<Self> {
        let name = path.file_name()?.to_str()?;

        // Hidden files are editors' temporary files, or the internals of a mounted volume.
        if is_hidden(path) {
            return None;
        }

        let (stem, written) = name.rsplit_once('.')?;
        let extension = written.to_ascii_lowercase();
        // The partner's extension is expected in the same letter case.
        let named = |stem: &str, extension: &str| {
            if written.bytes().any(|byte| byte.is_ascii_uppercase()) {
                path.with_file_name(format!("{stem}.{}", extension.to_ascii_uppercase()))
            } else {
                path.with_file_name(format!("{stem}.{extension}"))
            }
        };
        let pair = |certificate, key| {
            Some(Self {
                path: Arc::new(certificate),
                key: Some(key),
            })
        };
        // A file without a partner by name contains its key, is paired by public key, or has none.
        let single = || pair(path.to_owned(), path.to_owned());
        let pem = |certificate: &str, key: &str| pair(named(certificate, "pem"), named(key, "pem"));

        match (stem, &*extension) {
            // A manifest or a password file stands alone, and has no key file.
            _ if has_manifest_extension(path) || name.ends_with(PASSWORD_FILE) => Some(Self {
                path: Arc::new(path.to_owned()),
                key: None,
            }),
            // certbot uses these names.
            ("fullchain" | "privkey", "pem") => pem("fullchain", "privkey"),
            // Many guides for `openssl req` use these names. certbot's `cert.pem` has no `key.pem`,
            // and is skipped when it is read.
            ("cert" | "key", "pem") => pem("cert", "key"),
            // A CA's private key is never read.
            ("ca-key" | "rootCA-key", "pem") | ("ca", "key") => None,
            // A bundle is read for its intermediates, and must not be paired with a key by name.
            _ if is_ca_bundle(path) => single(),
            // mkcert uses these names. Without the key file, the first file may contain both.
            (stem, "pem") => {
                let stem = stem.strip_suffix("-key").unwrap_or(stem);
                pem(stem, &format!("{stem}-key"))
            }
            (stem, "crt" | "key") => pair(named(stem, "crt"), named(stem, "key")),
            // No convention names the key files for these extensions.
            (_, "cer" | "cert" | "der" | "pfx" | "p12") => single(),
            _ => None,
        }
    }

    pub fn is_manifest(&self) -> bool {
        self.key.is_none()
    }

    /// Returns the file name, if this is an htpasswd file.
    pub fn password_file(&self) -> Option<&str> {
        let name = self.path.file_name()?.to_str()?;
        name.ends_with(PASSWORD_FILE).then_some(name)
    }

    pub fn is_pair(&self) -> bool {
        self.key.is_some()
    }

    /// Returns the name of the Secret that a certificate becomes. Without a namespace, the name is
    /// the path, to which no object can refer.
    pub fn secret_in(&self, namespace: &Arc<str>) -> ObjectName {
        if namespace.is_empty() {
            return ObjectName::of_file(&*self.path);
        }
        ObjectName::new(namespace.clone(), self.secret_name())
    }

    /// Returns the Secret name for a certificate, as an RFC 1123 name: the folder's name for
    /// `tls.crt`, `fullchain.pem` and `cert.pem`, otherwise the file's name. A wildcard prefix
    /// (`_.` or `*.`) becomes `wildcard.`.
    pub fn secret_name(&self) -> String {
        let stem = self
            .path
            .file_stem()
            .and_then(OsStr::to_str)
            .unwrap_or_default();
        // The path is made absolute, because the folder `.` has no name.
        let path = std::path::absolute(&*self.path).unwrap_or_default();
        let folder = path
            .parent()
            .and_then(|parent| parent.file_name())
            .and_then(OsStr::to_str);
        let name = match stem {
            "tls" | "fullchain" | "cert" => folder.unwrap_or(stem),
            _ => stem,
        };

        let label = |(at, label): (usize, &str)| match label {
            "_" | "*" if at == 0 => "wildcard".to_owned(),
            _ => to_dns_label(label),
        };
        let labels = name
            .split('.')
            .enumerate()
            .map(label)
            .filter(|label| !label.is_empty());
        match labels.collect::<Vec<_>>().join(".") {
            // No character of the name is allowed in a Secret name.
            name if name.is_empty() => stem.to_owned(),
            name => name.chars().take(MAX_NAME).collect(),
        }
    }

    /// Returns the name by which a reference to a CA finds the file. It includes the extension.
    pub fn ca_name(&self) -> String {
        let name = self.path.file_name().unwrap_or_default().to_string_lossy();
        if TrustFile::is_plain_name(&name) {
            return name.into_owned();
        }

        // No reference can contain a space or the like, so `My CA.crt` becomes `my-ca.crt`.
        let extension = self.path.extension().unwrap_or_default().to_string_lossy();
        format!("{}.{}", self.secret_name(), extension.to_ascii_lowercase())
    }

    /// Returns the file that a field of the Secret comes from.
    pub fn file_of(&self, field: &str) -> &Path {
        match &self.key {
            // Without that file, the key is in the one with the certificate.
            Some(key)
                if field == PairFields::default().of(KeyPairPart::Key)
                    && key.symlink_metadata().is_ok() =>
            {
                key
            }
            _ => &self.path,
        }
    }

    pub fn files(&self) -> impl Iterator<Item = &Path> {
        std::iter::once(self.path.as_path()).chain(self.key.as_deref())
    }
}

fn to_dns_label(text: &str) -> String {
    let label = text.replace(|char: char| !char.is_ascii_alphanumeric(), "-");
    label.trim_matches('-').to_ascii_lowercase()
}
/// Returns whether the file's certificates only complete chains, and are never served as a leaf.
pub fn is_ca_bundle(path: &Path) -> bool {
    let name = path
        .file_name()
        .and_then(OsStr::to_str)
        .and_then(|name| name.rsplit_once('.'));
    name.is_some_and(|(stem, extension)| {
        matches!(
            (stem, &*extension.to_ascii_lowercase()),
            ("chain" | "rootCA", "pem") | ("ca", "pem" | "cer" | "crt") | (_, "ca-bundle")
        )
    })
}

/// Returns whether `path` is the symbolic link that is replaced when a mounted volume is updated.
pub fn is_volume(path: &Path) -> bool {
    path.file_name().is_some_and(|name| name == "..data")
}
