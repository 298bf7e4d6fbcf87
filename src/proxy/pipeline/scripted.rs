//! The results of the snippets that ran for a request.

use std::sync::Arc;

use super::receive::request::ClientRequest;
use crate::snippets::Snippet;
use crate::snippets::header_rules::{HeaderRules, ResponseRule};
use crate::snippets::request_text::{Assigned, RequestValues};

#[derive(Default)]
pub struct Scripted {
    /// The snippet of the host.
    pub host: Option<Arc<Snippet>>,
    pub assigned: Assigned,
    /// Of the `if` and `location` blocks that were entered.
    pub fields: Vec<ResponseRule>,
    /// The canonical path after a rewrite.
    pub path: Option<String>,
    /// The route's own rewrite does not apply to this path.
    pub is_final: bool,
    /// The snippet of the host responded, so the rules of the route do not apply.
    pub is_answered_by_host: bool,
    /// A snippet wrote the response, which error pages do not replace.
    pub has_own_body: bool,
}

/// The header rules of the host, then those of the route.
pub fn header_rules<'a>(
    scripted: Option<&'a Scripted>,
    route: Option<&'a HeaderRules>,
) -> impl Iterator<Item = &'a HeaderRules> + Clone {
    let host = scripted.and_then(|scripted| scripted.host.as_ref());
    host.map(|snippet| &snippet.headers).into_iter().chain(route)
}

/// The variables of `request`, with those that snippets assigned.
pub fn values<'a>(scripted: Option<&'a Scripted>, request: &'a ClientRequest<'_>) -> RequestValues<'a> {
    RequestValues { assigned: scripted.map(|scripted| &scripted.assigned), ..request.values() }
}
