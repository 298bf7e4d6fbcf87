//! Decides whether a folder may be served.

use std::io::{self, ErrorKind};
use std::os::fd::{AsFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use portcullis_base::state_files;
use portcullis_settings::Settings;
use rustix::fs::{AtFlags, CWD, Mode, OFlags, ResolveFlags, StatxFlags, fstatfs, openat2, statx};

/// The magic numbers of ext4, XFS, Btrfs, tmpfs, overlayfs, F2FS and ZFS. With others, such as NFS
/// and FUSE, even opening a cached file can wait for a server.
const LOCAL_FILE_SYSTEMS: [u32; 7] = [
    0xEF53,
    0x5846_5342,
    0x9123_683E,
    0x0102_1994,
    0x794C_7630,
    0xF2F5_2010,
    0x2FC1_2FC1,
];

/// Why a folder cannot be served. The text follows the folder's path.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FolderFault {
    #[error("does not exist: create it, or correct its path, which starts at the site file")]
    Missing,
    #[error("is not a folder: name the folder that contains the file")]
    NotAFolder,
    #[error(
        "is not readable for the gateway's user: allow it to enter each folder of the path. The \
         package's service cannot read /home, so use /srv or /var/www"
    )]
    Forbidden,
    #[error("cannot be opened: {0}")]
    Unreadable(String),
    #[error(
        "and the gateway's own {} contain each other, so a key could be downloaded, or an upload \
         become configuration: keep them side by side, as sites/ and public/, with files: ../public",
        .0.display()
    )]
    Overlaps(PathBuf),
}

impl From<io::Error> for FolderFault {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            ErrorKind::NotFound => Self::Missing,
            ErrorKind::NotADirectory => Self::NotAFolder,
            ErrorKind::PermissionDenied => Self::Forbidden,
            _ => Self::Unreadable(error.to_string()),
        }
    }
}

/// A folder that was found to be apart from the gateway's own.
#[derive(Clone)]
pub struct PublicFolder {
    /// The path without links.
    pub(super) real_path: Arc<Path>,
    identity: Identity,
    is_local: bool,
}

/// A device and an inode, with the time of its last change, because inodes are reused.
type Identity = (u32, u32, u64, i64, u32);

impl PublicFolder {
    /// Opens the folder at `path`, unless it overlaps one of the gateway's `own` paths. This blocks.
    pub fn open(path: &Path, own: &[PathBuf]) -> Result<(Self, OwnedFd), FolderFault> {
        let real_path = path.canonicalize()?;
        for own in own {
            let real = without_links(own);
            if real.starts_with(&real_path) || real_path.starts_with(&real) {
                return Err(FolderFault::Overlaps(own.clone()));
            }
        }

        // The final dot requires the permission to enter the folder.
        let root = open_folder(&real_path.join("."), ResolveFlags::NO_SYMLINKS)?;
        let folder = Self {
            real_path: real_path.into(),
            identity: identify(&root)?,
            is_local: is_local(&root)?,
        };
        Ok((folder, root))
    }

    /// Opens `path` without blocking. Fails if it leads to another folder by now, as after a
    /// deployment that swaps a link. A descriptor that stayed open would miss that, and would keep
    /// the disk from being unmounted.
    pub(super) fn reopen(&self, path: &Path) -> io::Result<OwnedFd> {
        if self.is_local {
            let root = open_folder(path, ResolveFlags::CACHED)?;
            if identify(&root)? == self.identity {
                return Ok(root);
            }
        }
        Err(ErrorKind::WouldBlock.into())
    }
}

/// Returns the paths with the gateway's configuration, keys and state.
pub fn own_paths(settings: &Settings) -> Vec<PathBuf> {
    let mut paths = settings.manifests.clone();
    paths.extend(state_files::folder(settings.state_dir.as_deref()).ok());
    let secrets = [
        &settings.ca_dir,
        &settings.acme_dns,
        &settings.acme_accounts,
        &settings.acme_eab_key_file,
    ];
    paths.extend(secrets.into_iter().flatten().cloned());
    paths
}

/// Resolves the links in as much of `path` as exists.
fn without_links(path: &Path) -> PathBuf {
    let path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    for start in path.ancestors() {
        if let (Ok(real), Ok(rest)) = (start.canonicalize(), path.strip_prefix(start)) {
            return real.join(rest);
        }
    }
    path
}

pub(super) fn is_local(file: impl AsFd) -> io::Result<bool> {
    Ok(LOCAL_FILE_SYSTEMS.contains(&(fstatfs(file)?.f_type as u32)))
}

fn open_folder(path: &Path, resolve: ResolveFlags) -> io::Result<OwnedFd> {
    let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
    Ok(openat2(CWD, path, flags, Mode::empty(), resolve)?)
}

fn identify(folder: &OwnedFd) -> io::Result<Identity> {
    let flags = AtFlags::EMPTY_PATH | AtFlags::STATX_DONT_SYNC;
    let it = statx(folder, c"", flags, StatxFlags::INO | StatxFlags::CTIME)?;
    let changed = it.stx_ctime;
    Ok((
        it.stx_dev_major,
        it.stx_dev_minor,
        it.stx_ino,
        changed.tv_sec,
        changed.tv_nsec,
    ))
}
