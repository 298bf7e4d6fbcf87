//! Another server's certificate files, which are replaced atomically and keep their owner and mode.

use std::fs::{self, File, Metadata, Permissions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{MetadataExt, PermissionsExt, fchown};
use std::path::{Path, PathBuf};

use anyhow::{Context, bail, ensure};
use portcullis_base::pem;
use portcullis_base::state_files::{self, LoadedState, StateBytes, StateFile};
use portcullis_base::text::SecretText;
use portcullis_certs::keys::{FileContents, KeyPair, MAX_PEM_BYTES};
use tempfile::NamedTempFile;
use x509_parser::parse_x509_certificate;

const READABLE_BY_OTHERS: u32 = 0o004;

/// The files that a key pair is written to.
pub struct ExportDestination {
    chain: ExportFile,
    /// The key file, or `None` if the key is in the same file as the chain.
    key: Option<ExportFile>,
}

/// One file, as it was before the export.
struct ExportFile {
    path: PathBuf,
    role: FileRole,
    /// The content, which is empty if the file does not exist.
    content: StateBytes,
    metadata: Option<Metadata>,
}

#[derive(Clone, Copy, PartialEq)]
enum FileRole {
    Chain,
    Key,
    Both,
}

/// A file's new content, fully written but under a temporary name.
pub struct StagedFile<'a> {
    file: NamedTempFile,
    path: &'a Path,
}

impl ExportDestination {
    pub fn one_file(path: &Path) -> anyhow::Result<Self> {
        Ok(Self {
            chain: ExportFile::read(path, FileRole::Both)?,
            key: None,
        })
    }

    pub fn two_files(chain: &Path, key: &Path) -> anyhow::Result<Self> {
        Ok(Self {
            chain: ExportFile::read(chain, FileRole::Chain)?,
            key: Some(ExportFile::read(key, FileRole::Key)?),
        })
    }

    pub fn chain_path(&self) -> &Path {
        &self.chain.path
    }

    /// Returns the key pair in the files, if they form one.
    pub fn pair(&self) -> Option<KeyPair> {
        let key = self.key.as_ref().unwrap_or(&self.chain);
        KeyPair::parse(&self.chain.content, &key.content).ok()
    }

    /// Describes any content, other than an earlier server certificate, that writing `new` would
    /// destroy.
    pub fn foreign_content(&self, new: &KeyPair) -> Option<String> {
        for target in self.key.iter().chain([&self.chain]) {
            if let Some(label) = target.other_block() {
                return Some(format!("{} also has {label}", target.path.display()));
            }
        }

        let chain = self.chain.path.display();
        if self.chain.has_only_authorities() {
            return Some(format!("{chain} is the certificate of a CA"));
        }
        if self.pair().is_some() {
            return None;
        }

        // An interrupted export leaves the new key next to the old chain. That content is safe to
        // overwrite.
        let new = SecretText::from(new.to_pem());
        let is_exported = |target: &ExportFile| {
            str::from_utf8(&target.content).is_ok_and(|text| new.contains(text))
        };
        match &self.key {
            Some(key) if !key.content.is_empty() => (!is_exported(key))
                .then(|| format!("{} is not the key of {chain}", key.path.display())),
            _ => (!is_exported(&self.chain))
                .then(|| format!("{chain} is not a certificate with its key")),
        }
    }

    /// Prepares each file that differs from `pair`. All are staged before the first is replaced, so
    /// that a full disk or a missing permission does not leave a key without its certificate.
    pub fn stage(&self, pair: &KeyPair) -> anyhow::Result<Vec<StagedFile<'_>>> {
        let text = SecretText::from(pair.to_pem());

        // The key is the last PEM block.
        let (chain, key) = text.split_at(text.rfind("-----BEGIN ").unwrap_or(0));
        // Postfix requires the key before its chain.
        let both = SecretText::from([key, chain].concat());

        let mut staged = Vec::new();
        for target in self.key.iter().chain([&self.chain]) {
            let content = match target.role {
                FileRole::Chain => chain,
                FileRole::Key => key,
                FileRole::Both => &both,
            };
            if *target.content != content.as_bytes() {
                let file = target.stage(content.as_bytes());
                staged.push(file.with_context(|| cannot_write(&target.path))?);
            }
        }
        Ok(staged)
    }
}

impl ExportFile {
    /// Reads the file, and checks that replacing it can do no harm.
    fn read(path: &Path, holds: FileRole) -> anyhow::Result<Self> {
        let name = path.display();
        ensure!(
            path != Path::new("-"),
            "nothing is written to standard output: name a file"
        );

        let mut target = Self {
            path: path.to_owned(),
            role: holds,
            content: StateBytes::default(),
            metadata: None,
        };
        let metadata = match fs::symlink_metadata(path) {
            Ok(metadata) => metadata,
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(target),
            Err(error) => return Err(error).context(format!("cannot read {name}")),
        };

        // Distribution packages link their certificate to a placeholder that other servers share.
        ensure!(
            !metadata.is_symlink(),
            "{name} is a symbolic link: remove it, or name the file that it points to"
        );
        ensure!(metadata.is_file(), "{name} is not a regular file");

        let file = StateFile::new(path.to_owned()).at_most(MAX_PEM_BYTES as u64);
        target.content = match file.read() {
            LoadedState::Whole(content) => content,
            // The file was deleted after its metadata was read.
            LoadedState::Absent => return Ok(target),
            LoadedState::Damaged(damage) => bail!("cannot read {name}: {damage}"),
        };

        let contents = FileContents::of(&target.content);

        // Other content suggests a wrong path, and would be destroyed. A PKCS #12 file must not be
        // replaced with PEM either. An empty file has nothing to lose.
        ensure!(
            target.content.is_empty()
                || !matches!(contents, FileContents::Other | FileContents::Pkcs12),
            "{name} is neither a PEM certificate nor an unencrypted key: check the path, or remove \
             the file"
        );
        // A key must not be written to a world-readable file, unless the file already has a key and
        // its owner chose that mode. A `Chain` file gets only public certificates.
        let has_key = matches!(contents, FileContents::Key(_) | FileContents::Both);
        ensure!(
            holds == FileRole::Chain || has_key || metadata.mode() & READABLE_BY_OTHERS == 0,
            "all users can read {name}, and it would get the private key: run chmod o= on it"
        );

        target.metadata = Some(metadata);
        Ok(target)
    }

    /// Returns the label of a PEM block that an export would not write to this file, such as
    /// `DH PARAMETERS`.
    fn other_block(&self) -> Option<String> {
        let mut labels = pem::blocks(&self.content).map(|it| it.label);
        labels.find(|label| match &**label {
            "CERTIFICATE" => self.role == FileRole::Key,
            "PRIVATE KEY" | "RSA PRIVATE KEY" | "EC PRIVATE KEY" | "EC PARAMETERS" => {
                self.role == FileRole::Chain
            }
            _ => true,
        })
    }

    fn has_only_authorities(&self) -> bool {
        let certificates: Vec<_> = pem::blocks(&self.content)
            .filter(|block| block.label == "CERTIFICATE")
            .filter_map(|block| block.der.ok())
            .collect();
        let is_ca = |der: &[u8]| parse_x509_certificate(der).is_ok_and(|(_, it)| it.is_ca());
        !certificates.is_empty() && certificates.iter().all(|der| is_ca(der))
    }

    /// Writes `content` to a temporary file in the same folder, with the owner and mode of the file
    /// that it will replace.
    fn stage(&self, content: &[u8]) -> anyhow::Result<StagedFile<'_>> {
        let folder = parent_folder(&self.path);
        ensure!(folder.is_dir(), "create the folder {}", folder.display());

        // Only this user can read the file until it has its final owner.
        let file = state_files::stage_in(folder, ".portcullis-", content)?;
        let mode = match &self.metadata {
            Some(old) => {
                copy_owner(old, file.as_file()).with_context(|| {
                    format!(
                        "cannot keep its owner {}:{}, which may require root",
                        old.uid(),
                        old.gid()
                    )
                })?;
                old.mode() & 0o777
            }
            // A new chain file is public, and a new file with a key is private.
            None if self.role == FileRole::Chain => 0o644,
            None => 0o600,
        };
        file.as_file()
            .set_permissions(Permissions::from_mode(mode))?;

        Ok(StagedFile {
            file,
            path: &self.path,
        })
    }
}

impl StagedFile<'_> {
    pub fn commit(self) -> anyhow::Result<()> {
        let failed = || cannot_write(self.path);
        self.file.persist(self.path).with_context(failed)?;
        state_files::sync_folder(parent_folder(self.path)).with_context(failed)
    }
}

fn copy_owner(old: &Metadata, file: &File) -> io::Result<()> {
    let new = file.metadata()?;
    // Some file systems reject every `chown`, even to the same owner.
    if (new.uid(), new.gid()) == (old.uid(), old.gid()) {
        return Ok(());
    }
    fchown(file, Some(old.uid()), Some(old.gid()))
}

fn cannot_write(path: &Path) -> String {
    format!("cannot write {}", path.display())
}

fn parent_folder(path: &Path) -> &Path {
    match path.parent() {
        Some(folder) if !folder.as_os_str().is_empty() => folder,
        _ => Path::new("."),
    }
}

/// Returns whether two paths name the same file, which need not exist yet.
pub fn is_same_file(first: &Path, second: &Path) -> bool {
    let folder = |path| {
        let folder = parent_folder(path);
        folder.canonicalize().unwrap_or_else(|_| folder.to_owned())
    };
    first.file_name() == second.file_name() && folder(first) == folder(second)
}
