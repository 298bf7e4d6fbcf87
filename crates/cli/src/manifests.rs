//! The paths of `check` and `migrate`, one of which can be standard input.

use std::io::{self, IsTerminal, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, ensure};
use portcullis_base::diagnostics::Repair;
use portcullis_settings::Settings;
use portcullis_sources::Batch;
use portcullis_store::manifest::files::MAX_FILE_SIZE;
use tempfile::NamedTempFile;

use crate::examine::read;

const STANDARD_INPUT: &str = "standard input";

/// Files and folders that can be read several times.
pub(super) struct Manifests {
    pub paths: Vec<PathBuf>,
    /// A copy of standard input, which only this user can read. Dropping it deletes the file.
    piped: Option<NamedTempFile>,
}

impl Manifests {
    pub fn open(mut paths: Vec<PathBuf>) -> anyhow::Result<Self> {
        let is_piped = paths.iter().any(|path| is_standard_input(path));
        let piped = is_piped.then(copy_standard_input).transpose()?;
        paths.retain(|path| !is_standard_input(path));
        paths.extend(piped.iter().map(|copy| copy.path().to_owned()));
        Ok(Self { paths, piped })
    }

    /// The path from which a diagnostic's `file` can be read again.
    pub fn path_of<'a>(&'a self, file: &'a Path) -> &'a Path {
        match &self.piped {
            Some(copy) if file == Path::new(STANDARD_INPUT) => copy.path(),
            _ => file,
        }
    }

    pub fn read(&self, settings: &Settings) -> Batch {
        let mut batch = read(self.paths.clone(), settings);
        if let Some(copy) = &self.piped {
            name_standard_input(&mut batch, copy.path());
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
        // With one byte more, the copy is reported like any file that is too large.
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

/// Replaces the path of the copy, which means nothing to the user.
fn name_standard_input(batch: &mut Batch, copy: &Path) {
    let rename = |file: &mut Option<Arc<PathBuf>>| {
        if file.as_ref().is_some_and(|file| file.as_path() == copy) {
            *file = Some(Arc::new(STANDARD_INPUT.into()));
        }
    };

    for (_, file) in &mut batch.origins {
        rename(file);
    }
    for file in &mut batch.diagnostics {
        for found in &mut file.diagnostics {
            rename(&mut found.file);
            if let Repair::Deduplicate(first) = &mut found.repair
                && first.as_path() == copy
            {
                *first = Arc::new(STANDARD_INPUT.into());
            }
        }
    }
}
