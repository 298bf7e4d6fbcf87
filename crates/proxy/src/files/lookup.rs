//! Finds the file for a path. The kernel keeps each lookup inside the folder, and follows no link:
//! a link is resolved here, so that the path of its target is known.

use std::ffi::OsStr;
use std::fs::{File, Metadata};
use std::io::{self, ErrorKind};
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use percent_encoding::{AsciiSet, CONTROLS, percent_decode_str, percent_encode};
use rustix::fs::{Mode, OFlags, ResolveFlags, openat2};
use rustix::io::Errno;
use smallvec::SmallVec;

use super::folder::{PublicFolder, is_local};

const INDEX: &str = "index.html";
/// The page for missing files, as generators of static sites write it.
const NOT_FOUND: &str = "404.html";
/// The content codings of precompressed twins, each with its file extension.
pub const TWINS: [(&str, &str); 3] = [("br", "br"), ("zstd", "zst"), ("gzip", "gz")];
/// The characters of a file's name that would mean something else in a URL.
const ESCAPED: &AsciiSet = &CONTROLS.add(b' ').add(b'%').add(b'?').add(b'#').add(b'\\');

/// What a request asks of a folder.
pub struct Wanted {
    /// The path below the folder, or `None` if no file can have it.
    pub path: Option<PathBuf>,
    /// The request's path ends with a slash.
    pub is_folder: bool,
    pub fallback: Option<Arc<Path>>,
    /// The twins that the client accepts, best first.
    pub twins: SmallVec<(&'static str, &'static str), 3>,
}

pub enum Found {
    File(Box<FoundFile>),
    /// The file is missing, and this is the folder's page for that.
    ErrorPage(Box<FoundFile>),
    /// The path is a folder with an index, and lacks the final slash.
    Folder,
    Nothing,
}

pub struct FoundFile {
    pub file: File,
    pub metadata: Metadata,
    /// The name that determines the media type.
    pub name: PathBuf,
    /// The content coding, if this is a twin.
    pub coding: Option<&'static str>,
    /// Each path below the folder that stands for this content.
    pub own_paths: SmallVec<PathBuf, 2>,
    /// The kernel can tell without blocking whether the content is in its cache.
    pub is_local: bool,
}

/// Turns the canonical path of a request into a path below the folder. Returns `None` if it has a
/// name that is never served, or that no file can have.
pub fn file_path(canonical: &str) -> Option<PathBuf> {
    let mut path = PathBuf::with_capacity(canonical.len() + INDEX.len());
    for segment in canonical.split('/').filter(|segment| !segment.is_empty()) {
        let name: std::borrow::Cow<'_, [u8]> = percent_decode_str(segment).into();
        if name.contains(&b'/') || name.contains(&0) || is_hidden(&name) {
            return None;
        }
        path.push(OsStr::from_bytes(&name));
    }
    Some(path)
}

/// Returns the path at which a client would request a file.
pub fn url_path(file: &Path) -> String {
    format!("/{}", percent_encode(file.as_os_str().as_bytes(), ESCAPED))
}

fn is_hidden(name: &[u8]) -> bool {
    name.starts_with(b".") && name != b".well-known"
}

impl PublicFolder {
    /// Like [`Self::find`], but fails if the kernel's caches cannot answer.
    pub(super) fn find_cached(&self, path: &Path, wanted: &Wanted) -> io::Result<Found> {
        let root = self.reopen(path)?;
        Search {
            folder: self,
            root: &root,
            may_block: false,
        }
        .find(wanted)
    }

    pub(super) fn find(&self, root: &OwnedFd, wanted: &Wanted) -> io::Result<Found> {
        Search {
            folder: self,
            root,
            may_block: true,
        }
        .find(wanted)
    }
}

struct Search<'a> {
    folder: &'a PublicFolder,
    root: &'a OwnedFd,
    may_block: bool,
}

impl Search<'_> {
    fn find(&self, wanted: &Wanted) -> io::Result<Found> {
        let mut found = match &wanted.path {
            None => None,
            Some(path) if wanted.is_folder => self.open_file(path.join(INDEX))?,
            Some(path) => match self.open(path.clone())? {
                Some(folder) if folder.metadata.is_dir() => {
                    match self.open_file(path.join(INDEX))? {
                        Some(_) => return Ok(Found::Folder),
                        None => None,
                    }
                }
                other => other.filter(|it| it.metadata.is_file()),
            },
        };
        if let (None, Some(fallback)) = (&found, &wanted.fallback) {
            found = self.open_file(fallback.to_path_buf())?;
        }
        let Some(mut found) = found else {
            let page = self.open_file(NOT_FOUND.into())?;
            return Ok(page.map_or(Found::Nothing, Found::ErrorPage));
        };

        for (coding, extension) in &wanted.twins {
            // A twin that cannot be read is no reason to withhold the file.
            match self.open_file(found.name.with_added_extension(extension)) {
                Ok(Some(twin)) => {
                    (found.file, found.metadata) = (twin.file, twin.metadata);
                    found.coding = Some(coding);
                    found.own_paths.extend(twin.own_paths);
                    break;
                }
                Err(error) if !self.may_block => return Err(error),
                Ok(None) | Err(_) => {}
            }
        }

        // A twin has the content of its original, however it was reached.
        let is_twin = |path: &&PathBuf| {
            let extension = path.extension().unwrap_or_default();
            TWINS.iter().any(|(_, known)| extension == *known)
        };
        let twins = found.own_paths.iter().filter(is_twin);
        let originals: Vec<_> = twins.map(|twin| twin.with_extension("")).collect();
        found.own_paths.extend(originals);
        Ok(Found::File(found))
    }

    fn open_file(&self, path: PathBuf) -> io::Result<Option<Box<FoundFile>>> {
        Ok(self.open(path)?.filter(|it| it.metadata.is_file()))
    }

    /// Opens whatever has this path. Returns `None` if it is missing, or must not be served.
    fn open(&self, path: PathBuf) -> io::Result<Option<Box<FoundFile>>> {
        let mut own_paths = SmallVec::new();
        let opened = match self.open_without_links(&path) {
            Err(Errno::LOOP) if self.may_block => {
                let Some(target) = self.target_of(&path) else {
                    return Ok(None);
                };
                let opened = self.open_without_links(&target);
                own_paths.push(target);
                opened
            }
            opened => opened,
        };
        let file = match opened {
            Ok(descriptor) => File::from(descriptor),
            // `NXIO` is the error for a socket.
            Err(Errno::NOENT | Errno::NOTDIR | Errno::NAMETOOLONG | Errno::NXIO) => {
                return Ok(None);
            }
            Err(_) if !self.may_block => return Err(ErrorKind::WouldBlock.into()),
            Err(error) => return Err(error.into()),
        };

        // Another file system can be mounted inside the folder, but only a search that may block
        // enters it.
        let is_local = !self.may_block || is_local(&file)?;
        let metadata = file.metadata()?;
        own_paths.push(path.clone());
        Ok(Some(Box::new(FoundFile {
            file,
            metadata,
            name: path,
            coding: None,
            own_paths,
            is_local,
        })))
    }

    fn open_without_links(&self, path: &Path) -> Result<OwnedFd, Errno> {
        let mut resolve = ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS;
        if !self.may_block {
            resolve |= ResolveFlags::CACHED | ResolveFlags::NO_XDEV;
        }
        // Without `NONBLOCK`, opening a named pipe would wait for a writer.
        let flags = OFlags::RDONLY | OFlags::CLOEXEC | OFlags::NONBLOCK | OFlags::NOCTTY;
        let path = if path.as_os_str().is_empty() {
            Path::new(".")
        } else {
            path
        };
        openat2(self.root, path, flags, Mode::empty(), resolve)
    }

    /// Returns where the links in `path` lead, if that is inside the folder and not hidden.
    fn target_of(&self, path: &Path) -> Option<PathBuf> {
        let folder = &*self.folder.real_path;
        let real = folder.join(path).canonicalize().ok()?;
        let target = real.strip_prefix(folder).ok()?;
        let mut names = target.iter();
        (!names.any(|name| is_hidden(name.as_bytes()))).then(|| target.to_owned())
    }
}
