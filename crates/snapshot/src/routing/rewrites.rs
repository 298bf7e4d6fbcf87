//! Request rewrites for the backend: the path, `Host` and `X-Forwarded-Prefix`.
//!
//! Text that a client contributes through capture groups cannot add `..` segments, start a query or
//! fragment, or add query parameters.

mod url;

use std::borrow::Cow;
use std::fmt::Write;
use std::sync::Arc;

use http::HeaderValue;
use portcullis_snippets::request_text::{RequestText, RequestValues, split_name};

pub use self::url::UrlTarget;
use super::path_change::PathChange;
use super::paths::nginx_spelling::nginx_spelled_path;
use super::paths::patterns::{Captures, MAX_GROUPS, PathPattern};
use super::paths::{PathError, assembled_path, canonical_path};

/// The longest URI that `http::Uri` supports, in bytes.
const MAX_URI_LENGTH: usize = u16::MAX as usize - 1;

/// The changes that a route makes to a request before it is forwarded.
#[derive(Clone, Debug, Default)]
pub struct Rewrite {
    /// Provides the capture groups for the templates.
    pub pattern: Option<Arc<PathPattern>>,
    /// Replaces the whole path.
    pub target: Option<Arc<PathTarget>>,
    /// Redirects the client instead of forwarding the request.
    pub redirect: Option<Arc<UrlTarget>>,
    /// Replaces the path or its prefix, as in the Gateway API.
    pub path: Option<PathChange>,
    /// Replaces `Host`.
    pub host: Option<HeaderValue>,
    /// `X-Forwarded-Prefix`.
    pub prefix: Option<Arc<Template>>,
}

impl Rewrite {
    pub fn is_empty(&self) -> bool {
        matches!(
            self,
            Self {
                pattern: _,
                target: None,
                redirect: None,
                path: None,
                host: None,
                prefix: None
            }
        )
    }

    /// Returns the new path without the parts that come from the request, or `None` if the rule
    /// keeps paths.
    pub fn written(&self) -> Option<String> {
        match &self.path {
            Some(change) => Some(change.apply("")),
            None => Some(self.target.as_ref()?.written()),
        }
    }

    pub fn captures<'p>(&self, path: &'p str) -> Captures<'p> {
        self.pattern
            .as_ref()
            .map_or_else(Captures::none, |pattern| pattern.captures(path))
    }
}

/// Compares patterns by pointer: they are shared as long as their text does not change.
impl PartialEq for Rewrite {
    fn eq(&self, other: &Self) -> bool {
        let same_pattern = match (&self.pattern, &other.pattern) {
            (Some(one), Some(other)) => Arc::ptr_eq(one, other),
            (one, other) => one.is_none() && other.is_none(),
        };
        same_pattern
            && self.target == other.target
            && self.redirect == other.redirect
            && self.path == other.path
            && self.host == other.host
            && self.prefix == other.prefix
    }
}

/// Text with references to capture groups, such as `/a/$1`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Template {
    pieces: Box<[RewritePiece]>,
    groups: usize,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum RewritePiece {
    Text(Box<str>),
    /// `$1` to `$9`.
    Group(usize),
    /// Empty until `for_request` replaces it.
    Variable(RequestText),
}

impl RewritePiece {
    /// Parses the name after a `$`: the number of a group, or a variable.
    fn parse_reference(name: &str, own: &[Box<str>]) -> Result<Self, TemplateError> {
        if let Ok(group @ 1..=MAX_GROUPS) = name.parse() {
            return Ok(Self::Group(group));
        }
        RequestText::parse_with_own(&format!("${{{name}}}"), own)
            .map(Self::Variable)
            .map_err(|_| TemplateError::UnknownVariable)
    }

    fn group(&self) -> Option<usize> {
        match self {
            Self::Group(group) => Some(*group),
            Self::Text(_) | Self::Variable(_) => None,
        }
    }

    #[inline]
    fn is_empty_text(&self) -> bool {
        matches!(self, Self::Text(text) if text.is_empty())
    }

    /// Whether its literal text is valid in a request target without further escapes.
    fn fits_request_target(&self) -> bool {
        let is_valid = |byte: u8| byte.is_ascii_graphic() && !b"\"#<>\\^`{|}".contains(&byte);
        match self {
            Self::Text(text) => text.bytes().all(is_valid),
            Self::Group(_) | Self::Variable(_) => true,
        }
    }
}

/// The URL part that a template is in, which determines how values are escaped.
#[derive(Clone, Copy, PartialEq)]
enum UrlPart {
    Path,
    Query,
}

/// Why a text is not a valid [`Template`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TemplateError {
    Malformed,
    UnknownVariable,
}

impl Template {
    pub fn parse(text: &str) -> Result<Self, TemplateError> {
        Self::parse_with_own(text, &[])
    }

    /// Like `parse`, but also accepts the variables that snippets assign.
    pub fn parse_with_own(text: &str, own: &[Box<str>]) -> Result<Self, TemplateError> {
        // The path may start with a group.
        if !text.starts_with(['/', '$']) || !text.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(TemplateError::Malformed);
        }

        let mut parts = text.split('$');
        let mut pieces = vec![RewritePiece::Text(parts.next().unwrap_or_default().into())];
        for (name, rest) in parts.map(split_name) {
            pieces.push(RewritePiece::parse_reference(name, own)?);
            pieces.push(RewritePiece::Text(rest.into()));
        }
        pieces.retain(|piece| !piece.is_empty_text());

        Ok(Self {
            groups: pieces
                .iter()
                .filter_map(RewritePiece::group)
                .max()
                .unwrap_or(0),
            pieces: pieces.into(),
        })
    }

    /// Parses a query. The parser requires a leading slash, so one is added and removed again.
    fn parse_query(query: &str, own: &[Box<str>]) -> Result<Self, TemplateError> {
        let mut template = Self::parse_with_own(&format!("/{query}"), own)?;
        if let Some(RewritePiece::Text(text)) = template.pieces.first_mut() {
            *text = text.strip_prefix('/').unwrap_or(text).into();
        }
        Ok(template)
    }

    /// Replaces the variables.
    pub fn for_request<'a>(&self, values: impl FnOnce() -> RequestValues<'a>) -> Cow<'_, Self> {
        if self.has_variables() {
            Cow::Owned(self.resolved(&values(), UrlPart::Path))
        } else {
            Cow::Borrowed(self)
        }
    }

    fn has_variables(&self) -> bool {
        self.pieces
            .iter()
            .any(|piece| matches!(piece, RewritePiece::Variable(_)))
    }

    fn resolved(&self, values: &RequestValues<'_>, part: UrlPart) -> Self {
        let is_query = part == UrlPart::Query;
        let resolve = |piece: &RewritePiece| match piece {
            RewritePiece::Variable(variable) if is_query => {
                RewritePiece::Text(variable.fill_for_query(values).into())
            }
            RewritePiece::Variable(variable) => {
                RewritePiece::Text(variable.fill_for_path(values).into())
            }
            piece => piece.clone(),
        };
        Self {
            pieces: self.pieces.iter().map(resolve).collect(),
            groups: self.groups,
        }
    }

    /// Returns the highest group number, or 0 if there are no groups.
    pub fn groups(&self) -> usize {
        self.groups
    }

    /// Fills in the template, using `write` to append each group. Returns `None` if the result is
    /// too long for a request target.
    fn fill_with(
        &self,
        captures: &Captures<'_>,
        write: impl Fn(&mut String, &str),
    ) -> Option<String> {
        let mut out = String::new();
        for piece in &self.pieces {
            match piece {
                RewritePiece::Text(text) => out.push_str(text),
                RewritePiece::Group(group) => write(&mut out, captures.get(*group)),
                RewritePiece::Variable(_) => {}
            }
            if out.len() > MAX_URI_LENGTH {
                return None;
            }
        }
        Some(out)
    }

    /// Fills in the template. Returns `None` if the result is too long for a request target.
    pub fn fill(&self, captures: &Captures<'_>) -> Option<String> {
        self.fill_with(captures, |out, group| out.push_str(group))
    }

    /// Whether all literal parts are valid in a path, whatever the groups contain.
    fn is_path(&self) -> bool {
        let is_fit = |piece: &RewritePiece| match piece {
            // Parts in the middle need a leading slash for this check.
            RewritePiece::Text(text) => canonical_path(&format!("/{text}")).is_ok(),
            RewritePiece::Group(_) | RewritePiece::Variable(_) => true,
        };
        let filled = self
            .fill_with(&Captures::none(), |out, _| out.push('x'))
            .unwrap_or_default();
        self.pieces.iter().all(is_fit) && assembled_path(&format!("/{filled}")).is_ok()
    }
}

/// Value of `rewrite-target`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PathTarget {
    text: Box<str>,
    path: Template,
    /// Precedes the request's query. If it is empty, the request's query is removed, as in nginx.
    query: Option<Template>,
}

/// Why the rewrite of one request failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RewriteError {
    #[error(transparent)]
    Path(#[from] PathError),
    #[error("the rewritten path is too long")]
    TooLong,
}

/// The form in which a backend gets a rewritten path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Spelling {
    Canonical,
    Nginx,
}

impl Spelling {
    pub fn of(is_nginx: bool) -> Self {
        if is_nginx {
            Self::Nginx
        } else {
            Self::Canonical
        }
    }

    pub fn apply(self, path: &str) -> Result<Cow<'_, str>, PathError> {
        match self {
            Self::Canonical => assembled_path(path),
            Self::Nginx => nginx_spelled_path(path).map(Cow::Owned),
        }
    }
}

impl PathTarget {
    /// Parses a path with an optional query.
    pub fn parse(text: &str) -> Result<Self, TemplateError> {
        Self::parse_with_own(text, &[])
    }

    /// Like `parse`, but also accepts the variables that snippets assign.
    pub fn parse_with_own(text: &str, own: &[Box<str>]) -> Result<Self, TemplateError> {
        let (path, query) = match text.split_once('?') {
            Some((path, query)) => (path, Some(Template::parse_query(query, own)?)),
            None => (text, None),
        };
        let path = Template::parse_with_own(path, own)?;

        let query_pieces = query.iter().flat_map(|query| &query.pieces);
        let mut pieces = path.pieces.iter().chain(query_pieces);
        if !path.is_path() || !pieces.all(RewritePiece::fits_request_target) {
            return Err(TemplateError::Malformed);
        }

        Ok(Self {
            text: text.into(),
            path,
            query,
        })
    }

    /// Replaces the variables.
    pub fn for_request<'a>(&self, values: impl FnOnce() -> RequestValues<'a>) -> Cow<'_, Self> {
        if !self.path.has_variables() && !self.query.as_ref().is_some_and(Template::has_variables) {
            return Cow::Borrowed(self);
        }

        let values = values();
        let query = self
            .query
            .as_ref()
            .map(|query| query.resolved(&values, UrlPart::Query));
        Cow::Owned(Self {
            text: Box::default(),
            path: self.path.resolved(&values, UrlPart::Path),
            query,
        })
    }

    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// Returns the path without the parts that come from the request.
    pub fn written(&self) -> String {
        self.path.fill(&Captures::none()).unwrap_or_default()
    }

    /// Returns the highest group number, or 0 if there are no groups.
    pub fn groups(&self) -> usize {
        self.path
            .groups()
            .max(self.query.as_ref().map_or(0, Template::groups))
    }

    /// Returns the path and query for the backend. `query` is the request's query.
    pub fn fill(
        &self,
        captures: &Captures<'_>,
        query: Option<&str>,
    ) -> Result<String, RewriteError> {
        self.fill_as(Spelling::Canonical, captures, query)
    }

    /// Builds the request target for the backend: the path in the given spelling, the template's
    /// query, and then the request's `query`.
    pub fn fill_as(
        &self,
        spelling: Spelling,
        captures: &Captures<'_>,
        query: Option<&str>,
    ) -> Result<String, RewriteError> {
        let mut path = self.path.fill(captures).ok_or(RewriteError::TooLong)?;

        // A template can start with a group, which need not start with a slash.
        if !path.starts_with('/') {
            path.insert(0, '/');
        }
        let mut target = match spelling.apply(&path)? {
            Cow::Borrowed(_) => path,
            Cow::Owned(respelled) => respelled,
        };

        let mut separator = '?';
        if let Some(ours) = &self.query {
            // As in nginx, a target that ends with `?` removes the request's query.
            if ours.pieces.iter().all(RewritePiece::is_empty_text) {
                return Ok(target);
            }
            let filled = ours.fill_with(captures, write_parameter);
            target.push(separator);
            target.push_str(&filled.ok_or(RewriteError::TooLong)?);
            separator = '&';
        }

        // nginx drops an empty query together with its `?`, so only the canonical spelling keeps
        // it.
        if let Some(query) = query
            && (spelling == Spelling::Canonical || !query.is_empty())
        {
            target.push(separator);
            target.push_str(query);
        }

        if target.len() > MAX_URI_LENGTH {
            Err(RewriteError::TooLong)
        } else {
            Ok(target)
        }
    }
}

/// Escapes separators, so that the group stays within one query parameter.
fn write_parameter(out: &mut String, group: &str) {
    for char in group.chars() {
        match char {
            '&' | '=' | '+' | ';' => _ = write!(out, "%{:02X}", u32::from(char)),
            _ => out.push(char),
        }
    }
}

// A template has one digit for the group.
const _: () = assert!(MAX_GROUPS == 9);

#[cfg(test)]
mod tests;
