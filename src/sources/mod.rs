//! Sources of objects. Each is a task on the control runtime that sends [`Batch`]es to the owner of the store. No
//! data flows back into a source.

pub mod directory;
pub mod foreign_policies;
pub mod kubernetes;
pub mod mesh_files;
pub mod ocsp;
pub mod origins;

use std::path::PathBuf;
use std::sync::Arc;

use crate::diagnostics::{Diagnostic, ObjectRef};
use crate::store::Event;
use crate::store::objects::{Kind, ObjectName};
use crate::text::SecretText;
use origins::ObjectOrigin;

/// One consistent revision: everything in it is applied before the next compile.
#[derive(Debug, Default)]
pub struct Batch {
    /// Only changes since the previous batch.
    pub events: Vec<Event>,
    /// Objects whose defining file has changed.
    pub origins: Vec<ObjectOrigin>,
    /// Replaces the earlier diagnostics of these files.
    pub diagnostics: Vec<FileDiagnostics>,
    /// Replaces the earlier diagnostics of these API objects.
    pub object_diagnostics: Vec<ObjectDiagnostics>,
    /// The current status of changed objects, for kinds whose status the gateway writes.
    pub statuses: Vec<ObjectStatus>,
    /// Changed states of watches.
    pub states: Vec<WatchState>,
    /// Changed health of a source without watches.
    pub health: Option<Health>,
    /// The last good versions of all unusable manifests, if this set has changed.
    pub outdated: Option<Vec<LastGood>>,
    /// Names of watches that have stopped.
    pub ended: Vec<Arc<str>>,
    /// The source has listed all objects at least once.
    pub synced: bool,
}

/// All diagnostics of one file. Empty if it was repaired or deleted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileDiagnostics {
    pub file: Arc<PathBuf>,
    pub diagnostics: Vec<Diagnostic>,
}

/// The last usable text of a manifest. Its objects are still served, and the next generation cannot read them from
/// the file.
#[derive(Clone, Debug)]
pub struct LastGood {
    pub path: PathBuf,
    pub text: Arc<SecretText>,
}

/// All decoding diagnostics of one object. Empty if it was repaired or deleted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ObjectDiagnostics {
    pub about: ObjectRef,
    pub diagnostics: Vec<Diagnostic>,
}

/// The status of an object on the API server. It is separate from the object, so that status updates cause no
/// compile.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ObjectStatus {
    pub kind: Kind,
    pub name: ObjectName,
    pub uid: Arc<str>,
    /// The version that the API server serves.
    pub api_version: &'static str,
    /// `metadata.resourceVersion`.
    pub version: Box<str>,
    /// `metadata.generation`.
    pub generation: i64,
    /// `status` as JSON.
    pub status: Box<str>,
}

/// Health of a whole source. A failure is also reported as a diagnostic.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Health {
    #[default]
    Healthy,
    /// Objects may be outdated or missing, for this reason.
    Unhealthy(String),
}

/// State of one watch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WatchState {
    pub name: Arc<str>,
    /// It has listed everything at least once.
    pub synced: bool,
    /// The API server does not support the kind. This is not an error.
    pub absent: bool,
    /// A setting needs the kind, so its absence is reported.
    pub is_requested: bool,
    /// `None` while the watch works.
    pub last_error: Option<String>,
    /// Unix time in seconds of the last state change.
    pub since: i64,
    /// Set while objects come from the on-disk cache: the time at which they were last current.
    pub stale_since: Option<i64>,
}
