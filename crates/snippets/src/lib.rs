//! Snippets of nginx configuration, as far as the gateway has an equivalent.
//!
//! A snippet is parsed once into plain data: rules for header fields, a script for the rewrite
//! phase, and access rules. nginx is not involved. A directive without an equivalent makes the
//! whole snippet invalid, unless it is known to restrict no access.
//!
//! Start with [`Snippet::parse`]: [`syntax`] splits the text, and `directives` interprets it. For
//! a request, [`locations::find`] selects a block, [`script::Run`] runs its statements, and
//! [`request_text`] fills in the [`variables`]. That work is charged to the request's allowance
//! with [`portcullis_base::work::spend`], whose argument is the cost in about nanoseconds.

pub mod access_rules;
pub mod body_rules;
pub mod cookie_flags;
pub mod definitions;
mod directives;
pub mod error;
pub mod error_rules;
pub mod facts;
pub mod geoip;
pub mod header_rules;
pub mod identity;
pub mod locations;
pub mod modsecurity;
pub mod name_pattern;
pub mod path_patterns;
pub mod places;
pub mod proxying;
pub mod rate_rules;
pub mod readings;
pub mod replacements;
pub mod request_text;
pub mod script;
pub mod syntax;
#[cfg(test)]
mod tests;
mod typos;
pub mod variables;

use std::net::IpAddr;
use std::sync::Arc;

use access_rules::{AccessRules, MethodRule};
use cookie_flags::Cookies;
use directives::declarations::Declarations;
use error::SnippetCauses;
pub use error::SnippetError;
use error_rules::{ErrorPageTarget, ErrorRule};
use header_rules::HeaderRules;
use http::{HeaderName, Method};
use locations::{LocationBlock, LocationPath};
use portcullis_base::cipher_suites::SuiteSet;
use portcullis_base::regex::BoundedRegex;
use proxying::{ProxyOptions, ProxyPass, UpstreamService};
use rate_rules::RateRules;
use replacements::ResponseReplacement;
use request_text::{RequestText, variable_names};
use script::ScriptStatement;

/// The maximum snippet size in bytes, which is the API server's limit for all annotations of an
/// object.
const MAX_LENGTH: usize = 256 << 10;

/// A parsed snippet, or a `location` in one. Statements run first, in order, then the access rules
/// apply, and then the header rules.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Snippet {
    pub statements: Vec<ScriptStatement>,
    /// The number of leading statements that come from earlier snippets. They also run for a
    /// request that one of `locations` handles.
    pub common_statements: usize,
    /// The `server-snippet` of a guest's namespace, whose statements and locations come first. Only
    /// a guest's route has one.
    pub server: Option<Arc<Self>>,
    /// Whether the snippet would be passive without `server` and the rules that it inherits from
    /// there.
    pub only_inherits: bool,
    /// The number of trailing statements that neither `break` nor a location can skip. See
    /// [`Self::defer`].
    pub deferred_statements: usize,
    pub access: AccessRules,
    pub method_rules: Vec<MethodRule>,
    pub headers: HeaderRules,
    /// `grpc_set_header`.
    pub grpc_fields: Vec<(HeaderName, RequestText)>,
    pub locations: Vec<LocationBlock>,
    pub rates: RateRules,
    pub error_rules: Vec<ErrorRule>,
    /// The named locations that `error_page` can point to.
    pub pages: Vec<(Box<str>, Arc<Self>)>,
    /// `proxy_pass`, which only a location can have.
    pub pass: Option<Arc<ProxyPass>>,
    /// Whether the location is reachable only through `X-Accel-Redirect` and rewrites.
    pub is_internal: bool,
    pub proxy: ProxyOptions,
    /// `default_type`: the media type of response bodies that the snippet generates.
    pub media_type: Option<Box<str>>,
    /// The cipher suites that `ssl_protocols` and `ssl_conf_command Ciphersuites` allow.
    pub suites: Option<SuiteSet>,
    /// The annotations, with their values, that are equivalent to some of the directives.
    pub annotations: Vec<(&'static str, String)>,
    /// The annotations that are equivalent to the `grpc_ssl_*` directives.
    pub grpc_annotations: Vec<(&'static str, String)>,
    /// The variables that any block assigns.
    pub variables: Vec<Box<str>>,
    /// The Services that any block forwards to.
    pub services: Vec<UpstreamService>,
    /// Whether the snippet uses `$1` to `$9`, which start out as the captures from the route's
    /// path.
    pub reads_groups: bool,
    /// The zones that `limit_req` names in any block.
    pub zones: Vec<Box<str>>,
    /// Ignored directives that have an effect in nginx.
    pub left_out: Vec<Box<str>>,
    /// Variables that do not have their nginx value in a directive, or that cause a directive to be
    /// ignored.
    pub gaps: SnippetCauses,
}

/// The block of nginx configuration that a snippet is inserted into.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BlockContext {
    Server,
    /// A route's location.
    Route,
    /// The location that sends the request to `auth-url`.
    Login,
    /// A `location` in a snippet.
    Location,
    If,
}

/// Where a snippet is written, which decides what it may use.
#[derive(Clone, Copy)]
pub enum SnippetOrigin<'a> {
    /// A snippet in the settings. Unsupported directives are ignored if they are `dispensable`.
    /// `variables` are the ones that `http-snippet` defines.
    Setting {
        dispensable: fn(&str) -> bool,
        variables: &'a [Box<str>],
    },
    /// A snippet in an annotation. `variables` are the ones that other snippets assign for the
    /// object.
    Annotation {
        namespace: &'a str,
        variables: &'a [Box<str>],
    },
}

impl Snippet {
    pub fn parse(
        text: &str,
        context: BlockContext,
        origin: SnippetOrigin<'_>,
    ) -> Result<Self, SnippetError> {
        let reads_groups =
            variable_names(text).any(|name| name.starts_with(|first: char| first.is_ascii_digit()));
        Ok(Self {
            reads_groups,
            ..directives::read(&split(text)?, context, origin)?
        })
    }

    /// Returns the variables that a snippet assigns. A malformed snippet assigns none.
    pub fn variables_in(text: &str) -> Vec<Box<str>> {
        split(text)
            .and_then(|directives| Declarations::of(&directives))
            .unwrap_or_default()
            .names
    }

    /// Returns whether the snippet neither denies nor changes requests, apart from their headers.
    pub fn is_passive(&self) -> bool {
        self.statements.is_empty()
            && self.server.is_none()
            && self.access.is_empty()
            && self.method_rules.is_empty()
            && self.locations.is_empty()
            && self.rates == RateRules::default()
            && self.error_rules.is_empty()
            && self.pages.is_empty()
    }

    /// Returns whether the snippet can refuse a request, as opposed to changing or redirecting it.
    pub fn may_deny(&self) -> bool {
        self.access.may_deny()
            || self.may_deny_by_request()
            || !self.rates.rules.is_empty()
            || self.server.as_ref().is_some_and(|server| server.may_deny())
    }

    /// Returns whether `limit_except` or `return` can refuse a request.
    pub fn may_deny_by_request(&self) -> bool {
        !self.method_rules.is_empty() || self.statements.iter().any(ScriptStatement::may_deny)
    }

    /// Returns whether the snippet answers every request itself, so that no backend is needed.
    pub fn always_responds(&self) -> bool {
        let mut statements = self.statements.iter();
        let first = statements.find(|statement| !matches!(statement, ScriptStatement::Set(..)));
        matches!(first, Some(ScriptStatement::Return(_))) && self.locations.is_empty()
    }

    pub fn page(&self, name: &str) -> Option<&Arc<Self>> {
        self.pages
            .iter()
            .find(|(known, _)| **known == *name)
            .map(|(_, page)| page)
    }

    /// Returns the named locations that `error_page` points to but this snippet lacks. They are
    /// expected in the `server-snippet`.
    pub fn missing_pages(&self) -> impl Iterator<Item = &str> {
        let names = self.error_rules.iter().filter_map(|rule| match &rule.page {
            ErrorPageTarget::Named(name) => Some(&**name),
            ErrorPageTarget::Redirect(_) => None,
        });
        names.filter(|name| self.page(name).is_none())
    }

    /// Returns whether every `limit_except` allows the request.
    pub fn admits_method(&self, method: &Method, client: IpAddr) -> bool {
        self.method_rules
            .iter()
            .all(|rule| rule.admit(method, client))
    }

    /// Calls `visit` with each regular expression.
    pub fn visit_patterns<'a>(&'a self, visit: &mut impl FnMut(&'a BoundedRegex)) {
        for statement in &self.statements {
            statement.visit_patterns(visit);
        }

        let headers = &self.headers;
        for pattern in headers
            .replacements
            .iter()
            .filter_map(ResponseReplacement::pattern)
        {
            visit(pattern);
        }
        for flags in headers.cookie_flags.as_deref().into_iter().flatten() {
            if let Cookies::Matching(pattern) = &flags.cookies {
                visit(pattern);
            }
        }

        for (_, page) in &self.pages {
            page.visit_patterns(visit);
        }
        for location in &self.locations {
            if let LocationPath::Pattern(pattern) = &location.path {
                visit(pattern);
            }
            location.snippet.visit_patterns(visit);
        }
    }

    /// Appends the directives of `other`.
    pub fn extend(&mut self, other: &Self) {
        // The statements so far belong to earlier snippets, so they also run before the new
        // locations.
        if !other.locations.is_empty() {
            self.common_statements = self.statements.len() + other.common_statements;
        }
        self.statements.extend(other.statements.iter().cloned());
        self.deferred_statements = other.deferred_statements;

        self.access.extend(&other.access);
        self.method_rules.extend(other.method_rules.iter().cloned());
        self.headers.extend(&other.headers);
        self.locations.extend(other.locations.iter().cloned());
        self.reads_groups |= other.reads_groups;
        self.rates.extend(&other.rates);

        // The first rule for a status applies, so the rules of `other` go first to take precedence.
        self.error_rules
            .splice(..0, other.error_rules.iter().cloned());
        self.pages.extend_from_slice(&other.pages);

        self.proxy = other.proxy.within(self.proxy);
        self.media_type = other.media_type.clone().or(self.media_type.take());
        self.variables.extend(other.variables.iter().cloned());
    }

    /// Reorders a snippet that extends `setting`. If the rest of the snippet assigns one of the
    /// `shared` variables, the statements of `setting` move to the end, where ingress-nginx has
    /// them. Otherwise they stay first and see the request before any rewrite.
    pub fn defer(&mut self, setting: &Self, shared: &[Box<str>]) {
        let is_shared = |name: &str| shared.iter().any(|other| other.eq_ignore_ascii_case(name));
        let count = setting.statements.len().min(self.statements.len());
        let mut assigned_by_rest = self.variables.iter().skip(setting.variables.len());
        if assigned_by_rest.any(|name| is_shared(name)) {
            self.statements.rotate_left(count);
            self.common_statements = self.common_statements.saturating_sub(count);
            self.deferred_statements = count;
        }
    }

    /// Returns the statements for a request, and the deferred statements that follow unless there
    /// is a response by then.
    pub fn script(&self) -> [&[ScriptStatement]; 2] {
        let first = self
            .statements
            .len()
            .saturating_sub(self.deferred_statements);
        let (first, deferred) = self.statements.split_at(first);
        [first, deferred]
    }

    /// Like [`Self::script`], but for a request that one of the snippet's locations handles.
    pub fn script_before_location(&self) -> [&[ScriptStatement]; 2] {
        let [first, deferred] = self.script();
        let common = first.get(..self.common_statements).unwrap_or(first);
        [common, deferred]
    }
}

fn split(text: &str) -> Result<Vec<syntax::Directive>, SnippetError> {
    if text.len() > MAX_LENGTH {
        return Err(SnippetError::Limit {
            limit: MAX_LENGTH,
            what: "bytes",
        });
    }
    syntax::directives(text).ok_or(SnippetError::Malformed)
}
