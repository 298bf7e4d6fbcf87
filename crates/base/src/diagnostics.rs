//! Diagnostics about objects, settings and files, for `check`, the admin API, metrics and Events.
//! They never contain the value of a Secret.

mod catalog;
mod set;

use std::fmt;
use std::ops::Deref;
use std::path::PathBuf;
use std::sync::Arc;

use serde::Serialize;

pub use self::catalog::Reason;
pub use self::set::DiagnosticSet;
use crate::names::kind::Kind;
use crate::names::object::{NameParts, ObjectName};

/// How serious a diagnostic is. Errors make `check` fail, and with `--strict` so do warnings.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    Info,
    Warning,
    Error,
}

/// A problem in the configuration, with the file, object and field that it concerns.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
pub struct Diagnostic {
    pub severity: Severity,
    /// The manifest that contains the object. Only the directory source sets it.
    #[serde(skip_serializing_if = "Option::is_none", serialize_with = "as_text")]
    pub file: Option<Arc<PathBuf>>,
    /// `None` if the file is invalid.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub object: Option<ObjectRef>,
    /// Such as `spec.rules[0].http.paths[1].path`. Empty for the whole object.
    pub field: String,
    pub reason: Reason,
    /// A sentence for users, which also says how to fix the problem if possible.
    pub message: String,
    /// Set only if `object` and `field` are not enough to find the problem in `file`.
    #[serde(skip)]
    pub position: Option<Box<Position>>,
}

/// The part of a file that was being read when a problem was found.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Position {
    /// Both numbers start at 1. The column counts characters.
    Text { line: u64, column: Option<u64> },
    /// The diagnostic's field path starts at this document or list item.
    Definition(DefinitionIndex),
}

/// Identifies a document of a manifest, or an item of a `List`, without relying on its name.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct DefinitionIndex {
    /// Empty documents do not count.
    pub document: usize,
    /// The index in each enclosing `List`, the outermost first.
    pub items: Vec<usize>,
}

/// Replaces invalid UTF-8 in a path, which serde would reject.
fn as_text<S: serde::Serializer>(
    file: &Option<Arc<PathBuf>>,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    file.as_ref()
        .map(|file| file.to_string_lossy())
        .serialize(serializer)
}

/// Identifies an object by its kind, namespace and name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
pub struct ObjectRef {
    pub kind: Kind,
    #[serde(flatten)]
    pub id: ObjectName,
}

impl Deref for ObjectRef {
    type Target = NameParts;

    fn deref(&self) -> &NameParts {
        &self.id
    }
}

impl ObjectRef {
    pub fn new(kind: Kind, name: &ObjectName) -> Self {
        Self {
            kind,
            id: name.clone(),
        }
    }
}

impl fmt::Display for ObjectRef {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &*self.namespace {
            // A file or folder that stands in for a Secret.
            "" if self.name.starts_with('/') => f.write_str(&self.name),
            "" => write!(f, "{} {}", self.kind, self.name),
            namespace => write!(f, "{} {namespace}/{}", self.kind, self.name),
        }
    }
}

impl Diagnostic {
    pub fn new(
        severity: Severity,
        object: ObjectRef,
        field: impl Into<String>,
        reason: Reason,
        message: impl Into<String>,
    ) -> Self {
        Self {
            severity,
            file: None,
            position: None,
            object: Some(object),
            field: field.into(),
            reason,
            message: message.into(),
        }
    }

    #[must_use]
    pub fn with_position(mut self, position: Position) -> Self {
        self.position = Some(Box::new(position));
        self
    }

    /// The name of the annotation in `field`, without its prefix.
    pub fn annotation(&self) -> Option<&str> {
        let key = self
            .field
            .strip_prefix("metadata.annotations[\"")?
            .strip_suffix("\"]")?;
        key.rsplit('/').next()
    }

    /// A diagnostic about no object. `field` is a setting, or empty.
    pub fn general(
        severity: Severity,
        field: impl Into<String>,
        reason: Reason,
        message: impl Into<String>,
    ) -> Self {
        Self {
            severity,
            file: None,
            position: None,
            object: None,
            field: field.into(),
            reason,
            message: message.into(),
        }
    }
}

impl fmt::Display for Diagnostic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(file) = &self.file {
            write!(f, "{}: ", file.display())?;
        }
        if let Some(object) = &self.object {
            write!(f, "{object}: ")?;
        }
        if !self.field.is_empty() {
            write!(f, "{}: ", self.field)?;
        }
        write!(f, "{} ({})", self.message, self.reason)
    }
}

/// Returns untrusted text in quotes, escaped and shortened. Not for values of Secrets.
pub fn quoted(text: &str) -> String {
    format!("\"{}\"", Short(text))
}

/// Without quotes: control characters are escaped, and the length is limited to 80 characters.
pub struct Short<'a>(pub &'a str);

impl fmt::Display for Short<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let end = self.0.char_indices().nth(80).map(|(end, _)| end);
        match end.and_then(|end| self.0.get(..end)) {
            Some(start) => write!(f, "{}…", start.escape_debug()),
            None => write!(f, "{}", self.0.escape_debug()),
        }
    }
}
