//! `error_page`: a snippet's response that replaces the gateway's own errors.

use std::sync::Arc;

use http::StatusCode;

use super::Snippet;

/// One `error_page` directive.
#[derive(Clone, Debug, PartialEq)]
pub struct ErrorRule {
    pub statuses: Box<[StatusCode]>,
    pub status: PageStatus,
    pub page: ErrorPageTarget,
}

/// The target of an `error_page`.
#[derive(Clone, Debug, PartialEq)]
pub enum ErrorPageTarget {
    /// A URL, represented as a snippet with only a `return`.
    Redirect(Arc<Snippet>),
    /// The name of a location, with its `@`.
    Named(Box<str>),
}

/// The status to send with an error page that has a body. A redirect always uses its own status.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PageStatus {
    OfError,
    /// `=`: the status that the page returns.
    OfPage,
    /// `=200`: a fixed status.
    Fixed(StatusCode),
}
