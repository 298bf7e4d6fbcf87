//! Snippets of nginx configuration, as far as the gateway has an equivalent.
//!
//! A snippet is parsed once into plain data: rules for header fields, a script for the rewrite phase, and access
//! rules. nginx is not involved. A directive without an equivalent makes the whole snippet invalid, because it may
//! restrict access.

pub mod access_rules;
mod directives;
pub mod header_rules;
pub mod locations;
pub mod replacements;
pub mod request_text;
pub mod script;
mod syntax;
#[cfg(test)]
mod tests;
pub mod variables;

use crate::diagnostics::quoted;
use access_rules::AccessRules;
use header_rules::HeaderRules;
use locations::LocationBlock;
use script::Statement;

/// A parsed snippet. Statements run in their order, then the access rules apply, and the header fields last.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Snippet {
    pub statements: Vec<Statement>,
    pub access: AccessRules,
    pub headers: HeaderRules,
    /// Only in the snippet of a server.
    pub locations: Vec<LocationBlock>,
    /// `default_type`: the media type of responses with a text of the snippet.
    pub media_type: Option<Box<str>>,
    pub backend_tls: BackendName,
    /// The variables that `set` assigns.
    pub variables: Vec<Box<str>>,
    /// Ignored directives.
    pub left_out: Vec<Box<str>>,
}

/// `proxy_ssl_name` and `proxy_ssl_server_name`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BackendName {
    pub name: Option<Box<str>>,
    pub sends_name: Option<bool>,
}

/// The block of nginx configuration that a snippet is inserted into.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Context {
    Server,
    /// The location of a route.
    Route,
    /// A `location` in the snippet of a server.
    Location,
    If,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SnippetError {
    #[error("the text is not valid nginx configuration")]
    Malformed,
    #[error("the directive {} is not supported: {instead}", quoted(.name))]
    Directive { name: Box<str>, instead: &'static str },
}

impl Snippet {
    /// Parses a snippet. `variables` are those that another snippet of the same host sets. Directives that are
    /// `dispensable` are left out if they are not supported.
    pub fn parse(
        text: &str,
        context: Context,
        variables: &[Box<str>],
        dispensable: fn(&str) -> bool,
    ) -> Result<Self, SnippetError> {
        let directives = syntax::directives(text).ok_or_else(|| directives::syntax_error(text))?;
        directives::read(directives, context, variables, dispensable)
    }

    /// Whether requests pass without being changed or denied, apart from header fields.
    pub fn is_passive(&self) -> bool {
        self.statements.is_empty() && self.access.is_empty() && self.locations.is_empty()
    }

    /// Appends the directives of `other`.
    pub fn extend(&mut self, other: &Self) {
        self.statements.extend(other.statements.iter().cloned());
        self.access.extend(&other.access);
        self.headers.extend(&other.headers);
        self.locations.extend(other.locations.iter().cloned());
        self.media_type = other.media_type.clone().or(self.media_type.take());
        self.variables.extend(other.variables.iter().cloned());
    }
}
