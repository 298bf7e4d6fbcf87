//! Sources of objects. Each is a task on the control runtime that sends [`Batch`]es to the store's
//! owner. No data flows back into a source.
//!
//! Start reading at [`kubernetes`], which lists and watches the API server, or at [`directory`],
//! which watches folders. Both decode through `refusals`, and send only an object's coverage if the
//! object cannot be used.

pub mod directory;
#[cfg(any(test, feature = "testing"))]
pub mod fuzz;
pub mod kubernetes;
pub mod mesh_files;
pub mod origins;
mod refusals;
pub mod sites;

pub use portcullis_base::object_status::ObjectStatus;
pub use portcullis_store::batch::{
    Batch, FileDiagnostics, FolderRefusal, LastGood, ObjectDiagnostics, SourceHealth, WatchState,
};
