//! What the log, the admin port and the API server learn about the configuration.

pub(crate) mod announcement;
pub(crate) mod diagnostics;
pub(crate) mod lost_guards;
pub(crate) mod source_state;
pub(crate) mod view;
