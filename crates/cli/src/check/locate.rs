//! Finds the line and column of each diagnostic from its file, object and field.
//!
//! Decoders keep no positions, so that valid objects cost nothing. Instead, each file that has
//! diagnostics is read again and indexed.

#[cfg(test)]
mod tests;

use std::collections::{HashMap, HashSet};
use std::path::Path;
use std::sync::Arc;

use portcullis_base::diagnostics::{DefinitionIndex, Diagnostic, FilePosition};
use portcullis_base::text::{self, SecretText};
use portcullis_store::manifest::files::MAX_FILE_SIZE;
use portcullis_store::manifest::has_manifest_extension;
use serde::Serialize;

use super::definitions::ManifestIndex;
use super::lines::{FileLocation, LineIndex};
use crate::manifests::ManifestPaths;

const ALL_DOCUMENTS: usize = usize::MAX;

#[derive(Serialize)]
pub struct LocatedDiagnostic {
    #[serde(flatten)]
    pub diagnostic: Diagnostic,
    /// The location, or `None` if the problem concerns a whole file or no file.
    #[serde(flatten)]
    pub location: Option<FileLocation>,
}

/// Adds a location to each diagnostic, and keeps their order.
pub fn locate(
    diagnostics: &[Diagnostic],
    manifests: &ManifestPaths,
    settings: Option<&Path>,
) -> Vec<LocatedDiagnostic> {
    let mut all: Vec<_> = diagnostics
        .iter()
        .cloned()
        .map(|diagnostic| LocatedDiagnostic {
            diagnostic,
            location: None,
        })
        .collect();

    // Diagnostics are grouped so that each file is read only once.
    let mut of_settings = Vec::new();
    let mut by_file: HashMap<_, Vec<_>> = HashMap::new();
    for (diagnostic, found) in diagnostics.iter().zip(&mut all) {
        let file = diagnostic.file.as_ref().map(|file| file.as_path());

        // A field without an object is the name of a setting, unless the diagnostic names a file
        // other than the settings file. Any other diagnostic needs an object or a position to point
        // at, and has no location without them.
        let names_setting = diagnostic.object.is_none() && !diagnostic.field.is_empty();
        if names_setting && (file.is_none() || file == settings) {
            of_settings.push(found);
        } else if let Some(file) = file
            && (diagnostic.object.is_some() || diagnostic.position.is_some())
        {
            by_file.entry(file).or_default().push(found);
        }
    }

    for (file, found) in by_file {
        locate_in_file(manifests.path_of(file), found);
    }
    if let Some(file) = settings
        && !of_settings.is_empty()
    {
        locate_in_settings(file, of_settings);
    }
    all
}

/// Sets the locations of the diagnostics in `all`, which are all about `file`.
fn locate_in_file(file: &Path, all: Vec<&mut LocatedDiagnostic>) {
    // A problem with a key names the file that is expected next to the certificate, even if the key
    // was found elsewhere.
    if !file.exists() {
        return;
    }

    let rejected = all
        .iter()
        .filter_map(|found| match found.diagnostic.position.as_deref()? {
            FilePosition::Definition(index) => Some(index.clone()),
            FilePosition::Text { .. } => None,
        });
    // Certificates and keys are not read again.
    let text = if has_manifest_extension(file) {
        read(file)
    } else {
        None
    };

    let needed = all.iter().map(|found| documents_needed(&found.diagnostic));
    let count = needed.max().unwrap_or(0);
    let source = IndexedFile::new(text.unwrap_or_default(), count, rejected.collect());
    for found in all {
        found.location = source.locate(&found.diagnostic);
    }
}

/// Returns how many documents of the file must be read to locate `diagnostic`.
fn documents_needed(diagnostic: &Diagnostic) -> usize {
    match diagnostic.position.as_deref() {
        Some(FilePosition::Text { .. }) => 0,
        Some(FilePosition::Definition(index)) => index.document + 1,
        None => ALL_DOCUMENTS,
    }
}

fn locate_in_settings(file: &Path, all: Vec<&mut LocatedDiagnostic>) {
    let source = IndexedFile::new(
        read(file).unwrap_or_default(),
        ALL_DOCUMENTS,
        HashSet::new(),
    );
    for LocatedDiagnostic {
        diagnostic,
        location,
    } in all
    {
        *location = source
            .locate_setting(&diagnostic.field)
            .or_else(|| source.locate(diagnostic));
        // The compiler names a setting, but does not know where it was set.
        if location.is_some() {
            diagnostic.file = Some(Arc::new(file.to_owned()));
        }
    }
}

fn read(file: &Path) -> Option<SecretText> {
    // Only regular files are read again, because reopening a named pipe would block.
    let metadata = file.metadata().ok()?;
    if !metadata.is_file() || metadata.len() > MAX_FILE_SIZE {
        return None;
    }
    Some(text::decode_lossy(&text::read(file).ok()?))
}

/// An indexed file. Its own text decides what is hidden, so a file that has changed since it was
/// checked cannot reveal a secret.
struct IndexedFile {
    definitions: ManifestIndex,
    lines: LineIndex,
}

impl IndexedFile {
    /// Indexes the first `count` documents.
    fn new(text: SecretText, count: usize, rejected: HashSet<DefinitionIndex>) -> Self {
        let definitions = ManifestIndex::parse(&text, count, rejected);
        let lines = LineIndex::new(text, &definitions.sensitive);
        Self { definitions, lines }
    }

    /// Returns the location of the diagnostic's field, or of the nearest parent that exists.
    fn locate(&self, diagnostic: &Diagnostic) -> Option<FileLocation> {
        let root = match diagnostic.position.as_deref() {
            // Text that was not parsed as an object can be anything, so it gets no excerpt.
            Some(&FilePosition::Text { line, column }) => {
                let column = column
                    .or_else(|| self.lines.first_column(line))
                    .unwrap_or(1);
                return Some(FileLocation {
                    line,
                    column,
                    excerpt: None,
                });
            }
            Some(FilePosition::Definition(index)) => self.definitions.by_index.get(index)?,
            None => self
                .definitions
                .by_object
                .get(diagnostic.object.as_ref()?)?,
        };

        let node = match root.follow(&diagnostic.field) {
            // If no part of the path exists, point at the `kind` line instead of the whole object.
            (_, rest) if rest == diagnostic.field => root.field("kind").unwrap_or(root),
            (nearest, _) => nearest,
        };
        self.lines.locate(&node.range)
    }

    /// Locates the setting `key`. Settings get no excerpt: some hold keys or passwords, and an
    /// unknown setting may be a misspelling of those.
    fn locate_setting(&self, key: &str) -> Option<FileLocation> {
        let root = self.definitions.by_index.get(&DefinitionIndex::default())?;
        let node = root.field("data").unwrap_or(root).field(key)?;
        Some(FileLocation {
            excerpt: None,
            ..self.lines.locate(&node.range)?
        })
    }
}
