//! The path arguments of `check` and `migrate`, one of which can be standard input.

use std::io::{self, IsTerminal, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, ensure};
use portcullis_base::diagnostics::Repair;
use portcullis_settings::Settings;
use portcullis_sources::Batch;
use portcullis_store::Event;
use portcullis_store::manifest::files::MAX_FILE_SIZE;
use portcullis_store::objects::Object;
use tempfile::NamedTempFile;

use crate::examine::directory;

const STANDARD_INPUT: &str = "standard input";

/// Files and folders that can be read several times.
pub(super) struct ManifestPaths {
    pub paths: Vec<PathBuf>,
    /// A copy of standard input, which only this user can read. Dropping it deletes the file.
    piped: Option<NamedTempFile>,
}

impl ManifestPaths {
    pub fn open(mut paths: Vec<PathBuf>) -> anyhow::Result<Self> {
        let is_piped = paths.iter().any(|path| is_standard_input(path));
        let piped = is_piped.then(copy_standard_input).transpose()?;
        paths.retain(|path| !is_standard_input(path));
        paths.extend(piped.iter().map(|copy| copy.path().to_owned()));
        Ok(Self { paths, piped })
    }

    /// Returns the path from which a diagnostic's `file` can be read again.
    pub fn path_of<'a>(&'a self, file: &'a Path) -> &'a Path {
        match &self.piped {
            Some(copy) if file == Path::new(STANDARD_INPUT) => copy.path(),
            _ => file,
        }
    }

    pub fn read(&self, settings: &Settings) -> Batch {
        let mut batch = directory(self.paths.clone(), settings).read();
        if let Some(copy) = &self.piped {
            rename_files(&mut batch, copy.path(), Path::new(STANDARD_INPUT));
        }
        batch
    }
}

pub(super) fn is_standard_input(path: &Path) -> bool {
    matches!(path.to_str(), Some("-" | "/dev/stdin"))
}

fn copy_standard_input() -> anyhow::Result<NamedTempFile> {
    let mut content = Vec::new();
    if !io::stdin().is_terminal() {
        // Reading one byte over the limit gets the copy reported like any other file that is too
        // large.
        io::stdin()
            .take(MAX_FILE_SIZE + 1)
            .read_to_end(&mut content)
            .context("cannot read standard input")?;
    }
    // Otherwise a pipeline would succeed although its first command failed.
    ensure!(
        !content.is_empty(),
        "standard input is empty: pipe manifests into this command, or name a file"
    );

    tempfile::Builder::new()
        .prefix("portcullis-")
        .suffix(".yaml")
        .tempfile()
        .and_then(|mut copy| copy.write_all(&content).map(|()| copy))
        .context("cannot copy standard input: set TMPDIR to a writable folder")
}

/// Replaces the prefix `temporary`, which means nothing to the user, with `shown` in every file
/// path in `batch`.
pub(super) fn rename_files(batch: &mut Batch, temporary: &Path, shown: &Path) {
    let mut files = Vec::new();
    for event in &mut batch.events {
        match event {
            Event::Apply(Object::Secret(secret)) => {
                files.extend(secret.file.as_mut().map(Arc::make_mut));
            }
            Event::TrustFile(_, file, _) | Event::CaFile(_, file, _) => files.push(file),
            // No other event carries a file path.
            _ => {}
        }
    }
    for (_, file) in &mut batch.origins {
        files.extend(file.as_mut().map(Arc::make_mut));
    }
    for found in batch
        .diagnostics
        .iter_mut()
        .flat_map(|file| &mut file.diagnostics)
    {
        files.extend(found.file.as_mut().map(Arc::make_mut));

        // This repair names the file with the other definition of a duplicate object.
        if let Repair::Deduplicate(first) = &mut found.repair {
            files.push(Arc::make_mut(first));
        }
    }

    for file in files {
        // A path outside the temporary folder is already one that the user knows.
        if let Ok(relative) = file.strip_prefix(temporary) {
            *file = shown.iter().chain(relative).collect();
        }
    }
}
