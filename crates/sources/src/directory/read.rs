//! Reads files with a size limit. A certificate and its key are read as a consistent pair.

use std::fs::{self, File};
use std::io::{self, Read};
use std::num::NonZeroU64;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use portcullis_base::diagnostics::{Reason, Severity};
use portcullis_base::text;
pub use portcullis_store::manifest::files::MAX_FILE_SIZE;
use zeroize::Zeroizing;

use super::file_group::FileGroup;

/// A digest of a file's device, inode, size and times, which detects changes without reading the
/// file. It includes the ctime, to catch files that are written with an old modification time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FileStamp(NonZeroU64);

impl FileStamp {
    fn of(metadata: &fs::Metadata) -> Self {
        let modified = (metadata.mtime(), metadata.mtime_nsec());
        let changed = (metadata.ctime(), metadata.ctime_nsec());
        let facts = (
            metadata.dev(),
            metadata.ino(),
            metadata.size(),
            modified,
            changed,
        );
        Self(NonZeroU64::MIN | DIGESTS.hash_one(facts))
    }
}

/// Digests are only compared within one process.
static DIGESTS: LazyLock<ahash::RandomState> = LazyLock::new(ahash::RandomState::new);

/// The stamps of a file group's files, with `None` for a missing file.
pub type Stamps = [Option<FileStamp>; 2];

/// An error in reading one file of a file group.
#[derive(Debug)]
pub struct ReadError {
    pub file: PathBuf,
    pub problem: FileProblem,
}

/// Why a file cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum FileProblem {
    #[error("the file cannot be read: {}", with_advice(.0))]
    Io(io::Error),
    #[error("the file is larger than 8 MiB")]
    TooLarge,
    #[error("the path is not a regular file")]
    NotAFile,
    #[error("the path is a folder, not a file")]
    Folder,
    #[error("the link's target does not exist: restore it, or delete the link")]
    BrokenLink,
    #[error("no private key for this certificate was found in its folder")]
    KeyMissing,
    #[error(
        "its private key was removed, so it can verify peers as a CA. Restore the key only if a \
         host is served with it; otherwise portcullis restart ends this warning"
    )]
    CaKeyRemoved,
    #[error(
        "this CA certificate is in a subfolder: to verify peers, move it to the top, without its \
         private key. Only a certificate that is served needs one"
    )]
    CaInSubfolder,
    #[error("no certificate for this private key was found in its folder")]
    CertificateMissing,
    #[error("the file has no valid certificate and no supported, unencrypted private key")]
    Unrecognized,
    #[error("the certificate and key kept changing while they were read")]
    Unsteady,
}

/// Formats an error in reading a file or a folder, with the usual fix if there is one.
pub fn with_advice(error: &io::Error) -> String {
    if error.kind() != io::ErrorKind::PermissionDenied {
        return error.to_string();
    }
    format!(
        "{error}. Let the gateway's user read it, and enter the folders above it. For the files \
         of certbot, use the deploy hook in docs/single-machine.md"
    )
}

impl FileProblem {
    pub fn reason(&self) -> Reason {
        match self {
            Self::Io(_) | Self::BrokenLink => Reason::Unreadable,
            Self::TooLarge => Reason::TooLarge,
            Self::NotAFile | Self::Folder => Reason::NotAFile,
            Self::KeyMissing | Self::CaKeyRemoved | Self::CaInSubfolder => Reason::KeyMissing,
            Self::CertificateMissing => Reason::CertificateMissing,
            Self::Unrecognized => Reason::UnusedFile,
            Self::Unsteady => Reason::Unsteady,
        }
    }

    /// Returns the severity. Half of a pair is only a warning, because it may be something else,
    /// such as a CA bundle.
    pub fn severity(&self) -> Severity {
        match self {
            Self::KeyMissing
            | Self::CaKeyRemoved
            | Self::CaInSubfolder
            | Self::CertificateMissing
            | Self::Unrecognized => Severity::Warning,
            _ => Severity::Error,
        }
    }

    /// Returns whether the problem can disappear without a file event, as "too many open files"
    /// does.
    pub fn is_transient(&self) -> bool {
        matches!(self, Self::Io(_) | Self::BrokenLink | Self::Unsteady)
    }
}

impl ReadError {
    fn io(file: &Path, error: io::Error) -> Self {
        Self {
            file: file.to_owned(),
            problem: FileProblem::Io(error),
        }
    }

    /// Returns whether the file does not exist.
    pub fn is_absence(&self) -> bool {
        matches!(&self.problem, FileProblem::Io(error) if is_absence(error))
    }

    /// Returns whether the path is a folder now.
    pub fn is_folder(&self) -> bool {
        matches!(self.problem, FileProblem::Folder)
    }
}

/// Maps "not found" to `None`. Other errors stay errors, because they do not show whether the file
/// exists.
pub fn found<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Ok(found) => Ok(Some(found)),
        Err(error) if is_absence(&error) => Ok(None),
        Err(error) => Err(error),
    }
}

fn is_absence(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::NotFound | io::ErrorKind::NotADirectory
    )
}

/// Contents of a manifest, or of a certificate and its key.
pub type GroupContents = [Zeroizing<Vec<u8>>; 2];

/// Returns the current stamps of a file group's files.
pub fn stamps(unit: &FileGroup) -> Result<Stamps, ReadError> {
    let stamp = |path: &Path| match found(fs::metadata(path)) {
        Ok(metadata) => Ok(metadata.as_ref().map(FileStamp::of)),
        Err(error) => Err(ReadError::io(path, error)),
    };
    Ok([
        stamp(&unit.path)?,
        unit.key.as_deref().map(stamp).transpose()?.flatten(),
    ])
}

/// Reads a file group. A pair is read again until neither the files nor their link targets have
/// changed during the read. Otherwise a rotation could yield a certificate with the wrong key.
pub fn read(unit: &FileGroup) -> Result<(GroupContents, Stamps), ReadError> {
    const TRIES: usize = 5;
    let Some(key_path) = &unit.key else {
        let (content, stamp) = read_file(&unit.path)?;
        return Ok(([content, Zeroizing::default()], [Some(stamp), None]));
    };

    let failed = |file: &Path, problem| {
        Err(ReadError {
            file: file.to_owned(),
            problem,
        })
    };
    for _ in 0..TRIES {
        let targets = (target(&unit.path)?, target(key_path)?);

        // Half a pair is reported at the file that exists, as a missing partner.
        match &targets {
            (Some(_), None) => return failed(&unit.path, FileProblem::KeyMissing),
            (None, Some(_)) => return failed(key_path, FileProblem::CertificateMissing),
            _ => {}
        }

        let ((certificates, certificates_stamp), (key, key_stamp)) =
            match (read_file(&unit.path), read_file(key_path)) {
                (Ok(certificates), Ok(key)) => (certificates, key),
                // A file disappeared after its link was resolved, so a rotation is probably in
                // progress.
                (Err(error), _) | (_, Err(error)) if error.is_absence() => continue,
                (Err(error), _) | (_, Err(error)) => return Err(error),
            };

        let read = [Some(certificates_stamp), Some(key_stamp)];
        if stamps(unit)? == read && (target(&unit.path)?, target(key_path)?) == targets {
            return Ok(([certificates, key], read));
        }
    }
    failed(&unit.path, FileProblem::Unsteady)
}

fn target(path: &Path) -> Result<Option<PathBuf>, ReadError> {
    found(fs::canonicalize(path)).map_err(|error| ReadError::io(path, error))
}

/// Reads a regular file within the size limit, and converts text to UTF-8 without a byte-order mark.
pub fn read_file(path: &Path) -> Result<(Zeroizing<Vec<u8>>, FileStamp), ReadError> {
    let failed = |problem| ReadError {
        file: path.to_owned(),
        problem,
    };
    let io = |error| ReadError::io(path, error);

    // Opening a named pipe must not wait for a writer.
    let nonblocking = rustix::fs::OFlags::NONBLOCK.bits().cast_signed();
    let file = File::options()
        .read(true)
        .custom_flags(nonblocking)
        .open(path)
        .map_err(io)?;

    let metadata = file.metadata().map_err(io)?;
    if metadata.is_dir() {
        return Err(failed(FileProblem::Folder));
    }
    if !metadata.is_file() {
        return Err(failed(FileProblem::NotAFile));
    }
    if metadata.len() > MAX_FILE_SIZE {
        return Err(failed(FileProblem::TooLarge));
    }

    // The buffer has spare room, because a reallocation would leave a copy of the key in memory.
    let mut content = Zeroizing::new(vec![0; metadata.len() as usize + 64]);
    // An error is ignored here, because the second read below reports it or succeeds.
    let length = (&file).read(&mut content).unwrap_or(0);
    content.truncate(length);
    // A short read that ends at the known size needs no second one to find the end. A length of 0
    // can also be the ignored error, so it proves nothing.
    if length == 0 || length as u64 != metadata.len() {
        file.take(MAX_FILE_SIZE + 1)
            .read_to_end(&mut content)
            .map_err(io)?;
    }

    // The file may have grown since its metadata was read.
    if content.len() as u64 > MAX_FILE_SIZE {
        return Err(failed(FileProblem::TooLarge));
    }
    Ok((text::decode_secret(&content), FileStamp::of(&metadata)))
}
