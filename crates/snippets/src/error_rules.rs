//! `error_page`: a response of a snippet that replaces errors of the gateway.

use std::sync::Arc;

use http::StatusCode;

use super::Snippet;

/// One `error_page` directive.
#[derive(Clone, Debug, PartialEq)]
pub struct ErrorRule {
    pub statuses: Box<[StatusCode]>,
    pub status: PageStatus,
    pub page: Page,
}

/// The target of an `error_page`.
#[derive(Clone, Debug, PartialEq)]
pub enum Page {
    /// A URL, as a snippet that has only a `return`.
    Redirect(Arc<Snippet>),
    /// The name of a location, with its `@`.
    Named(Box<str>),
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
