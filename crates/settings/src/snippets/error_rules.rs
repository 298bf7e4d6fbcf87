//! `error_page`: a response of a snippet that replaces errors of the gateway.

use std::sync::Arc;

use http::StatusCode;

use super::Snippet;

#[derive(Clone, Debug, PartialEq)]
pub struct ErrorRule {
    pub statuses: Box<[StatusCode]>,
    pub status: PageStatus,
    /// Has only statements, and ends with `return`.
    pub page: Arc<Snippet>,
}

/// The status of a page with a text. A redirect always has its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PageStatus {
    OfError,
    /// `=`
    OfPage,
    /// `=200`
    Fixed(StatusCode),
}
