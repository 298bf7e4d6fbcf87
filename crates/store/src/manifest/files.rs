//! The rules for which files in a folder are read. The gateway applies them to each file event, and
//! all other readers use [`FileListing`].

use std::collections::{HashSet, VecDeque};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

use super::has_manifest_extension;

/// The maximum number of folder levels below a root.
pub const MAX_DEPTH: usize = 16;
/// The maximum file size in bytes.
pub const MAX_FILE_SIZE: u64 = 8 << 20;

/// Returns whether a file is hidden. That includes editors' swap files and the internal folders of
/// mounted volumes.
pub fn is_hidden(path: &Path) -> bool {
    path.file_name()
        .is_some_and(|name| name.as_encoded_bytes().starts_with(b"."))
}

/// The files below some roots. Symbolic links are followed. Each folder is read once, by its real
/// path if possible.
#[derive(Debug, Default)]
pub struct FileListing {
    /// The files, sorted within each root.
    pub files: Vec<PathBuf>,
    /// Folders whose files are unknown.
    pub unreadable: Vec<(PathBuf, io::Error)>,
}

impl FileListing {
    /// Lists the files below each root, sorted by path. A root can also be a file.
    pub fn of<'a>(roots: impl IntoIterator<Item = &'a Path>) -> Self {
        let mut listing = Self::default();
        let mut seen = HashSet::new();

        for root in roots {
            let start = listing.files.len();
            let mut pending = VecDeque::from([(root.to_owned(), 0)]);
            while let Some((path, depth)) = pending.pop_front() {
                match listing.visit(&path, depth, &mut seen) {
                    // Links come last, so that a folder is found by its real path first.
                    Ok(below) => {
                        for path in below {
                            if path.is_symlink() {
                                pending.push_back((path, depth + 1));
                            } else {
                                pending.push_front((path, depth + 1));
                            }
                        }
                    }
                    // The entry was deleted in the meantime, or is a dangling link.
                    Err(error) if error.kind() == io::ErrorKind::NotFound && depth > 0 => {}
                    Err(error) => listing.unreadable.push((path, error)),
                }
            }
            listing.files.get_mut(start..).unwrap_or_default().sort();
        }
        listing
    }

    pub fn manifests(&self) -> impl Iterator<Item = &PathBuf> {
        self.files
            .iter()
            .filter(|path| has_manifest_extension(path))
    }

    /// Records a file, or returns a folder's entries. `seen` holds the device and inode of each
    /// visited folder.
    fn visit(
        &mut self,
        path: &Path,
        depth: usize,
        seen: &mut HashSet<(u64, u64)>,
    ) -> io::Result<Vec<PathBuf>> {
        let metadata = fs::metadata(path)?;
        if metadata.is_file() {
            self.files.push(path.to_owned());
        }
        // Links can form a cycle, so each folder is entered only once.
        if !metadata.is_dir() || !seen.insert((metadata.dev(), metadata.ino())) {
            return Ok(Vec::new());
        }
        if depth > MAX_DEPTH {
            return Err(io::Error::other(format!(
                "the folder is more than {MAX_DEPTH} levels below the root"
            )));
        }

        let mut entries = fs::read_dir(path)?
            .map(|entry| Ok(entry?.path()))
            .collect::<io::Result<Vec<_>>>()?;
        entries.retain(|path| !is_hidden(path));
        entries.sort();
        Ok(entries)
    }
}
