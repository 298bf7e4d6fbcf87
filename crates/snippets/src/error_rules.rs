//! `error_page`: a response of a snippet that replaces errors of the gateway.

use std::sync::Arc;

use http::StatusCode;

use super::Snippet;

#[derive(Clone, Debug, PartialEq)]
pub struct ErrorRule {
    pub statuses: Box<[StatusCode]>,
    pub status: PageStatus,
    pub page: Page,
}

#[derive(Clone, Debug, PartialEq)]
pub enum Page {
    /// Has only a `return`.
    Redirect(Arc<Snippet>),
    /// With its `@`.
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
