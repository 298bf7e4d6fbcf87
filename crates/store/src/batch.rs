//! The updates that sources and issuers send to the owner of the store.

use std::path::PathBuf;
use std::sync::Arc;

use portcullis_base::clock::Timestamp;
use portcullis_base::diagnostics::{Diagnostic, ObjectRef};
use portcullis_base::object_status::ObjectStatus;
use portcullis_base::text::SecretText;

use crate::grants::GrantChange;
use crate::objects::{Kind, ObjectName};
use crate::{Event, Unreadable};

/// One consistent update: everything in it is applied before the next compile.
#[derive(Debug, Default)]
pub struct Batch {
    /// The changes since the previous batch.
    pub events: Vec<Event>,
    /// Objects whose defining file has changed.
    pub origins: Vec<ObjectOrigin>,
    /// The line numbers of the sites in the files that were read.
    pub sites: Vec<(ObjectName, SiteLines)>,
    /// Replaces the earlier diagnostics of these files.
    pub diagnostics: Vec<FileDiagnostics>,
    /// Replaces the earlier diagnostics of these API objects.
    pub object_diagnostics: Vec<ObjectDiagnostics>,
    /// The current status of changed objects, for kinds whose status the gateway writes.
    pub statuses: Vec<ObjectStatus>,
    /// The watches whose state changed.
    pub states: Vec<WatchState>,
    /// The new health of a source that has no watches.
    pub health: Option<SourceHealth>,
    /// The accepted versions of all manifests whose files have another one, if this set has changed.
    pub outdated: Option<Vec<LastGood>>,
    /// If set, replaces the store's record of unreadable files.
    pub unreadable: Option<Unreadable>,
    /// Changes in the gateway's access to Secrets.
    pub grants: Vec<GrantChange>,
    /// Names of watches that have stopped.
    pub ended: Vec<Arc<str>>,
    /// This completes the last accepted configuration of a folder. The edits that were made while
    /// the gateway was stopped follow.
    pub precedes_edits: bool,
    /// The source has listed all objects at least once.
    pub synced: bool,
}

/// An object and the file that now defines it, or `None` if the object was removed.
pub type ObjectOrigin = (ObjectRef, Option<Arc<PathBuf>>);

/// The line numbers of a site in its file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SiteLines {
    pub entry: u64,
    /// The line of each option, including inherited ones.
    pub options: Vec<(String, u64)>,
}

/// Where the entry of a site starts.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
pub struct SitePlace {
    pub file: Arc<PathBuf>,
    pub line: u64,
}

/// The place of each site, by its key.
pub type SitePlaces = portcullis_base::shared_map::SharedMap<Box<str>, SitePlace>;

/// All diagnostics of one file. The list is empty if the file was fixed or deleted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileDiagnostics {
    pub file: Arc<PathBuf>,
    pub diagnostics: Vec<Diagnostic>,
}

/// The accepted text of a manifest, which the next generation cannot read from the file. It is empty
/// for a file that has never been accepted.
#[derive(Clone, Debug)]
pub struct LastGood {
    pub path: PathBuf,
    pub text: Arc<SecretText>,
}

/// All decoding diagnostics of one object. The list is empty if the object was fixed or deleted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ObjectDiagnostics {
    pub about: ObjectRef,
    pub diagnostics: Vec<Diagnostic>,
}

impl ObjectDiagnostics {
    pub fn cleared(kind: Kind, name: &ObjectName) -> Self {
        Self {
            about: ObjectRef::new(kind, name),
            diagnostics: Vec::new(),
        }
    }
}

/// Health of a whole source. A failure is also reported as a diagnostic.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum SourceHealth {
    #[default]
    Healthy,
    /// Objects may be outdated or missing, for this reason.
    Unhealthy(String),
    Refused(FolderRefusal),
}

/// Why the manifest folders are refused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FolderRefusal {
    /// The errors, of which there is at least one. Each names its file.
    pub errors: Vec<Diagnostic>,
    /// The line of the first error.
    pub line: Option<u64>,
    /// An earlier configuration was accepted, and is served instead.
    pub has_accepted: bool,
}

/// The state of one watch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WatchState {
    pub name: Arc<str>,
    /// The watch has listed all objects at least once.
    pub synced: bool,
    /// The API server does not support the kind. This is not an error.
    pub absent: bool,
    /// A setting needs the kind, so its absence is reported.
    pub is_requested: bool,
    /// `None` while the watch works.
    pub last_error: Option<String>,
    /// The API server answered the last failed request with 403.
    pub is_forbidden: bool,
    /// When the state last changed.
    pub since: Timestamp,
    /// Set while objects come from the on-disk cache: the time at which they were last current.
    pub stale_since: Option<Timestamp>,
}
