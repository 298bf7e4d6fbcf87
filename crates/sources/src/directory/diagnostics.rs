//! Limits the number of diagnostics per file, and reports them only when they change.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use portcullis_base::diagnostics::{Diagnostic, ObjectRef, Reason, Severity};

use crate::FileDiagnostics;

/// Limit for the diagnostics of one file, because a malicious file could cause millions.
pub const MAX_PER_FILE: usize = 200;

/// Creates an error about a file instead of an object.
pub fn file_error(reason: Reason, message: String) -> Diagnostic {
    Diagnostic::general(Severity::Error, "", reason, message)
}

/// Warns that `other` has an equal definition of `object`. It is usually a backup, which keeps in
/// service what the original has dropped.
pub fn defined_again(object: ObjectRef, other: &Path) -> Diagnostic {
    let message = format!(
        "{} has the same definition, so deleting one of them has no effect: keep copies outside the \
         folder",
        other.display()
    );
    Diagnostic::new(Severity::Warning, object, "", Reason::Duplicate, message)
}

/// Collects diagnostics up to the limit and counts the rest.
#[derive(Default)]
pub struct Capped {
    list: Vec<Diagnostic>,
    more: usize,
    /// Highest severity of the diagnostics beyond the limit.
    worst: Option<Severity>,
}

impl Capped {
    pub fn push(&mut self, diagnostic: Diagnostic) {
        if self.list.len() < MAX_PER_FILE {
            self.list.push(diagnostic);
            return;
        }
        self.more += 1;
        self.worst = self.worst.max(Some(diagnostic.severity));
    }

    pub fn into_list(mut self) -> Vec<Diagnostic> {
        if let Some(severity) = self.worst {
            let message = format!("{} more problems in this file are not shown", self.more);
            self.list.push(Diagnostic {
                severity,
                ..file_error(Reason::MoreFindings, message)
            });
        }
        self.list
    }
}

/// The last reported diagnostics of each file.
#[derive(Default)]
pub struct Reported(HashMap<PathBuf, Vec<Diagnostic>>);

impl Reported {
    pub fn contains(&self, path: &Path) -> bool {
        self.0.contains_key(path)
    }

    /// Returns the diagnostics of a file if they changed.
    pub fn update(
        &mut self,
        path: PathBuf,
        mut diagnostics: Vec<Diagnostic>,
    ) -> Option<FileDiagnostics> {
        let file = Arc::new(path);
        for diagnostic in &mut diagnostics {
            diagnostic.file = Some(file.clone());
        }

        let before = if diagnostics.is_empty() {
            self.0.remove(&*file)
        } else {
            self.0.insert(file.to_path_buf(), diagnostics.clone())
        };
        (before.unwrap_or_default() != diagnostics).then_some(FileDiagnostics { file, diagnostics })
    }
}
