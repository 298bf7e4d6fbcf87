//! A problem with an annotation that refers to other objects or to settings.

use std::fmt::Display;
use std::sync::Arc;

use portcullis_base::diagnostics::{Reason, Severity};
use portcullis_base::names::object::ObjectName;
use portcullis_store::Store;
use portcullis_store::objects::Secret;

#[derive(Clone, Debug)]
pub(super) struct Problem {
    pub severity: Severity,
    pub annotation: &'static str,
    pub reason: Reason,
    pub message: String,
    /// Serving the routes without the data could expose them.
    pub closes: bool,
}

impl Problem {
    pub fn error(annotation: &'static str, reason: Reason, message: String) -> Self {
        Self {
            severity: Severity::Error,
            annotation,
            reason,
            message,
            closes: false,
        }
    }

    pub fn warning(annotation: &'static str, reason: Reason, message: String) -> Self {
        Self {
            severity: Severity::Warning,
            ..Self::error(annotation, reason, message)
        }
    }

    pub fn closing(annotation: &'static str, reason: Reason, error: impl Display) -> Self {
        let message = format!("{error}. Requests get 503 until this is corrected.");
        Self {
            closes: true,
            ..Self::error(annotation, reason, message)
        }
    }
}

/// The Secret that `annotation` names. Routes are closed without it.
pub(super) fn required_secret<'a>(
    store: &'a Store,
    annotation: &'static str,
    name: &ObjectName,
) -> Result<&'a Arc<Secret>, Problem> {
    let missing = || {
        let absence = store.absence_of(name);
        Problem::closing(
            annotation,
            absence.reason(),
            format!("Secret {name} {absence}"),
        )
    };
    store.secret(name).ok_or_else(missing)
}
