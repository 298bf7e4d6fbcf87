//! Finds the request headers in which snippets pass a result of `auth-url` to the backend.

use std::collections::HashSet;

use http::HeaderName;

use crate::Snippet;

/// Returns the headers whose value reads a variable from `auth_request_set`. The two directives can
/// be in different snippets or locations.
pub fn fields<'a>(snippets: impl IntoIterator<Item = &'a Snippet>) -> Vec<&'a HeaderName> {
    let mut variables = HashSet::new();
    let mut rules = Vec::new();

    let mut blocks = Vec::from_iter(snippets);
    while let Some(block) = blocks.pop() {
        let assignments = block.headers.login_variables.iter();
        variables.extend(assignments.map(|(name, _)| name.to_ascii_lowercase()));
        rules.extend(block.headers.request.iter().chain(&block.grpc_fields));
        blocks.extend(block.locations.iter().map(|location| &*location.snippet));
    }

    let is_from_login = |name: &str| variables.contains(&name.to_ascii_lowercase());
    rules.retain(|(_, value)| value.own_variables().any(is_from_login));
    rules.into_iter().map(|(name, _)| name).collect()
}
