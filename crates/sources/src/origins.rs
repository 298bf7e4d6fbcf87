//! Files of objects, so that diagnostics can refer to them. Only the directory source has files.

use std::path::PathBuf;
use std::sync::Arc;

use ahash::HashMap;
use portcullis_base::diagnostics::{Diagnostic, ObjectRef};

pub use portcullis_store::batch::ObjectOrigin;

use super::directory::unit::Unit;

/// The file that defines each object.
#[derive(Debug, Default)]
pub struct Origins(HashMap<ObjectRef, Arc<PathBuf>>);

impl Origins {
    pub fn apply(&mut self, (object, file): ObjectOrigin) {
        match file {
            Some(file) => self.0.insert(object, file),
            None => self.0.remove(&object),
        };
    }

    pub fn file_of(&self, object: &ObjectRef) -> Option<&Arc<PathBuf>> {
        self.0.get(object)
    }

    /// Adds the file of the object to a diagnostic without a file. For a PEM file, it depends on
    /// the field.
    pub fn locate(&self, mut diagnostic: Diagnostic) -> Diagnostic {
        if diagnostic.file.is_none()
            && let Some(object) = &diagnostic.object
            && let Some(file) = self.0.get(object)
        {
            diagnostic.file = Some(match Unit::of(file) {
                Some(unit) if unit.is_pair() => {
                    Arc::new(unit.file_of(&diagnostic.field).to_owned())
                }
                _ => file.clone(),
            });
        }
        diagnostic
    }
}
