//! Diagnostics about objects, settings and files, for `check`, the admin API, metrics and Events.
//! They never contain the value of a Secret.
//!
//! Code uses only their structured fields. The message is rendered from those fields, and is meant
//! only for people (ADR 97).

mod catalog;
mod effect;
mod finding;
pub mod json;
mod repair;
mod set;
mod text;

use std::borrow::Cow;
use std::fmt;
use std::ops::Deref;
use std::path::PathBuf;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

pub use self::catalog::Reason;
pub use self::effect::Effect;
pub use self::finding::Finding;
pub use self::repair::{
    CertificateReplacement, CertificateWriter, NginxPart, Repair, ReplacementAlternative,
    SecretGrant,
};
pub use self::set::DiagnosticSet;
pub use self::text::Detail;
use crate::names::HostPattern;
use crate::names::kind::{Kind, RouteTraffic};
use crate::names::object::{NameParts, ObjectName, PASSWORD_FILE};

/// Maximum number of hosts that a diagnostic lists. An object can have thousands of hosts and a
/// hundred problems.
const MAX_HOSTS: usize = 20;

/// Site options that correspond to an annotation with a different name.
pub const TARGET_ANNOTATIONS: [(&str, &str); 4] = [
    ("fallback", "fallback-file"),
    ("target-ca", "proxy-ssl-secret"),
    ("target-fingerprint", "proxy-ssl-fingerprint"),
    ("target-name", "proxy-ssl-name"),
];

/// How serious a diagnostic is. Errors make `check` fail, and with `--strict` so do warnings.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    #[default]
    Info,
    Warning,
    Error,
}

/// A problem in the configuration, with the file, object and field that it concerns.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Diagnostic {
    pub severity: Severity,
    /// The manifest that contains the object. Only the directory source sets it.
    pub file: Option<Arc<PathBuf>>,
    /// `None` if the file is invalid.
    pub object: Option<ObjectRef>,
    /// A field path such as `spec.rules[0].http.paths[1].path`. Empty for the whole object.
    pub field: String,
    pub reason: Reason,
    /// Describes the problem. `effect` and `repair` add the rest of the message.
    pub detail: Detail,
    pub effect: Effect,
    pub repair: Repair,
    /// The first few hosts that the field applies to, or all that the mistake removes.
    pub hosts: Arc<[HostPattern]>,
    /// Set only if `object` and `field` are not enough to find the problem in `file`.
    pub position: Option<Box<FilePosition>>,
}

/// The part of a file that was being read when a problem was found.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum FilePosition {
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

/// Identifies an object by its kind, namespace and name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ObjectRef {
    pub kind: Kind,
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

    /// Returns what its author calls the object: its kind, or `site`.
    pub fn noun(&self) -> &'static str {
        match self.site() {
            Some(_) => "site",
            None => self.kind.as_str(),
        }
    }
}

impl fmt::Display for ObjectRef {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &*self.namespace {
            _ if self.site().is_some() => write!(f, "site {}", self.id),
            _ if self.kind == Kind::Secret && self.name.ends_with(PASSWORD_FILE) => {
                f.write_str(&self.id.as_source())
            }
            // A file, a folder or an issued certificate that stands in for a Secret.
            "" if self.kind == Kind::Secret || self.id.is_path() => f.write_str(&self.name),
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
        detail: impl Into<Detail>,
    ) -> Self {
        Finding::new(severity, reason, detail).at(object, field)
    }

    #[must_use]
    pub fn with_position(mut self, position: FilePosition) -> Self {
        self.position = Some(Box::new(position));
        self
    }

    /// Returns the name of the annotation in `field`, without its prefix.
    pub fn annotation(&self) -> Option<&str> {
        // For a site, the field is an option name.
        let is_site = self.object.as_ref().is_some_and(|it| it.site().is_some());
        if is_site && !self.field.is_empty() && !self.field.contains('.') {
            let mut renamed = TARGET_ANNOTATIONS.iter();
            let renamed = renamed.find(|(option, _)| *option == self.field);
            return Some(renamed.map_or(&self.field, |(_, annotation)| annotation));
        }

        let key = self
            .field
            .strip_prefix("metadata.annotations[\"")?
            .strip_suffix("\"]")?;
        key.rsplit('/').next()
    }

    /// Creates a diagnostic that concerns no object. `field` is a setting, or empty.
    pub fn general(
        severity: Severity,
        field: impl Into<String>,
        reason: Reason,
        detail: impl Into<Detail>,
    ) -> Self {
        Finding::new(severity, reason, detail).located(None, field)
    }

    #[must_use]
    pub fn with_effect(mut self, effect: Effect) -> Self {
        self.set_effect(effect);
        self
    }

    pub fn set_effect(&mut self, effect: Effect) {
        self.effect = match self
            .object
            .as_ref()
            .and_then(|object| object.kind.traffic())
        {
            None | Some(RouteTraffic::Http) => effect,
            // All kinds of routes share their checks, but only HTTP has a status.
            Some(_) => effect.without_http(),
        };
    }

    #[must_use]
    pub fn with_repair(self, repair: Repair) -> Self {
        Self { repair, ..self }
    }

    #[must_use]
    pub fn with_hosts<'a>(mut self, hosts: impl IntoIterator<Item = &'a HostPattern>) -> Self {
        self.set_hosts(hosts.into_iter().cloned());
        self
    }

    pub fn set_hosts(&mut self, hosts: impl Iterator<Item = HostPattern>) {
        // The monitor counts each host that is not served.
        let limit = if self.can_remove_hosts() {
            usize::MAX
        } else {
            MAX_HOSTS
        };
        self.hosts = hosts.take(limit).collect();
    }

    /// Whether this can be why none of the object's hosts is served. An object has only a few such
    /// problems: the first of its parents stands for all.
    fn can_remove_hosts(&self) -> bool {
        if self.field.starts_with("spec.parentRefs") {
            return matches!(self.index_in("spec.parentRefs"), None | Some(0));
        }
        match self.reason {
            Reason::IngressClassNotFound | Reason::OverBudget => self.severity > Severity::Info,
            Reason::MissingField => self.field == "spec",
            _ => false,
        }
    }

    /// Returns the index of the item that contains the field, in a list such as `spec.rules`.
    pub fn index_in(&self, list: &str) -> Option<usize> {
        let (index, _) = self
            .field
            .strip_prefix(list)?
            .strip_prefix('[')?
            .split_once(']')?;
        index.parse().ok()
    }

    /// Returns whether both report the same mistake. The effect and hosts are ignored, because they
    /// change with the rest of the object.
    pub fn is_same_mistake(&self, other: &Self) -> bool {
        self.severity == other.severity
            && self.reason == other.reason
            && self.object == other.object
            && self.field == other.field
            && self.detail == other.detail
            && self.repair == other.repair
    }

    /// Returns the human-readable message: what is wrong, how to fix it, and how clients fail.
    pub fn message(&self) -> String {
        text::render(&self.detail, self.effect, &self.repair)
    }

    /// Returns the message without the advice on supplying a Secret, for output that shows that
    /// advice separately.
    pub fn brief_message(&self) -> String {
        match self.repair {
            Repair::Grant(_) | Repair::AddCertificate { .. } => {
                text::render(&self.detail, self.effect, &Repair::Correct)
            }
            _ => self.message(),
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
        write!(f, "{} ({})", self.message(), self.reason)
    }
}

/// Returns untrusted text in quotes, escaped and shortened. Not for values of Secrets.
pub fn quoted(text: &str) -> String {
    format!("\"{}\"", Short(&without_query(&without_credentials(text))))
}

/// Returns whether `text` is an IPv4 address or network with a padded number, such as
/// `198.051.100.0/24`. Some programs read that as octal, so it is invalid, but it looks right.
pub fn has_leading_zeros(text: &str) -> bool {
    let numbers: Vec<_> = text.split(['.', '/']).collect();
    let is_padded = |number: &&str| number.len() > 1 && number.starts_with('0');

    matches!(numbers.len(), 4 | 5)
        && numbers.iter().all(|number| number.parse::<u8>().is_ok())
        && numbers.iter().any(is_padded)
}

/// Hides the query of a URL, which often has a token.
fn without_query(text: &str) -> Cow<'_, str> {
    match text.split_once('?') {
        Some((url, query)) if url.contains("//") && query.contains('=') => {
            format!("{url}?…").into()
        }
        _ => text.into(),
    }
}

/// Hides the user and password of a URL. The URL is often invalid, so it is not parsed.
fn without_credentials(text: &str) -> Cow<'_, str> {
    let Some((before, host)) = text.rsplit_once('@') else {
        return text.into();
    };
    match before.split_once("//") {
        Some((scheme, _)) => format!("{scheme}//…@{host}").into(),
        None if before.contains(':') && !before.contains(char::is_whitespace) => {
            format!("…@{host}").into()
        }
        None => text.into(),
    }
}

/// Displays text without quotes, with control characters escaped, and truncated to 80 characters.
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
