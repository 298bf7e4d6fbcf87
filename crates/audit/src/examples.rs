//! Example requests that a rule or a location matches, and that more specific rules are unlikely to
//! match.

use std::sync::Arc;

use http::Request;
use http::header::{CONTENT_TYPE, HOST};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use portcullis_base::names::kind::Kind;
use portcullis_base::regex::BoundedRegex;
use portcullis_base::work;
use portcullis_snapshot::routing::conditions::ValueMatch;
use portcullis_snapshot::routing::hosts::guards::starred_prefix;
use portcullis_snapshot::routing::hosts::{HostConfig, Route};
use portcullis_snapshot::routing::paths::PathMatch;
use portcullis_snippets::Snippet;
use portcullis_snippets::locations::{LocationBlock, LocationPath};
use serde::{Deserialize, Serialize};

/// Path segments that no rule is likely to name.
const BELOW: &str = "/q0/q1";

/// No match can name this method, so a rule for one method does not take an example by accident.
const OTHER_METHOD: &str = "OTHER";

/// The costs of building an example and of skipping a regular expression, in work units.
const COST: usize = 500;
const SEARCH_COST: usize = 4;

/// A request without its host.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Example {
    pub path: String,
    /// `None` stands for GET.
    method: Option<String>,
    query: String,
    headers: Vec<(String, String)>,
}

impl Example {
    pub fn get(path: &str) -> Self {
        Self {
            path: path.into(),
            ..Self::default()
        }
    }

    pub(crate) fn with_path(&self, path: String) -> Self {
        Self {
            path,
            ..self.clone()
        }
    }

    /// Returns `None` if no client could send the example.
    pub(crate) fn request(&self, host: &str) -> Option<Request<()>> {
        let mut request = Request::builder()
            .method(self.method.as_deref().unwrap_or("GET"))
            .uri(format!("{}{}", self.path, self.query))
            .header(HOST, host);
        for (name, value) in &self.headers {
            request = request.header(name, value);
        }
        request.body(()).ok()
    }

    /// Adds what `rule` requires besides its path. Returns `None` if no value is found for one of
    /// its conditions.
    pub(crate) fn meeting(mut self, rule: &Route) -> Option<Self> {
        // A GRPCRoute can leave requests with another content type to an HTTPRoute.
        if rule.kind == Kind::GrpcRoute {
            self.add_header(CONTENT_TYPE.as_str(), "application/grpc".into());
        }
        let Some(conditions) = rule.conditions() else {
            return Some(self);
        };

        if let Some(method) = &conditions.method {
            self.method = Some(method.to_string());
        }
        for (name, wanted) in &conditions.headers {
            self.add_header(name.as_str(), value(wanted)?);
        }
        for (name, wanted) in &conditions.query {
            let escape = |text: &str| utf8_percent_encode(text, NON_ALPHANUMERIC).to_string();
            let pair = format!("{}={}", escape(name), escape(&value(wanted)?));
            if !self.query.contains(&pair) {
                self.query
                    .push(if self.query.is_empty() { '?' } else { '&' });
                self.query.push_str(&pair);
            }
        }
        Some(self)
    }

    /// Replaces a header, because a repeated one would make the request ambiguous.
    fn add_header(&mut self, name: &str, value: String) {
        self.headers.retain(|(known, _)| known != name);
        self.headers.push((name.into(), value));
    }
}

/// The requests for a rule that an example stands for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Extent {
    /// Any path that the rule matches.
    All,
    /// Only the prefix itself.
    Start,
    /// The paths below the prefix that a shorter regular expression matches.
    Files,
}

/// Makes examples for the rules of some hosts, which compete for the requests for one name.
pub(crate) struct Examples<'a> {
    /// The regular expressions of the hosts' rules and locations.
    patterns: Vec<&'a BoundedRegex>,
    template: Example,
}

impl<'a> Examples<'a> {
    pub fn new(hosts: impl IntoIterator<Item = &'a Arc<HostConfig>>) -> Self {
        let mut patterns = Vec::new();
        let mut template = Example::default();
        for host in hosts {
            patterns.extend(host.routes.patterns().filter_map(|(_, it)| it.regex()));
            for location in locations(host) {
                if let LocationPath::Pattern(pattern) = &location.path {
                    patterns.push(pattern);
                }
            }
            if host.guard_index.has_conditions {
                template.method = Some(OTHER_METHOD.into());
            }
        }
        Self { patterns, template }
    }

    /// Returns requests that `rule` is meant to get, starting with one below its path. There are
    /// none if the work allowance is used up, or if a regular expression has no example.
    pub fn for_rule(
        &self,
        host: &HostConfig,
        kind: PathMatch,
        rule: &Route,
    ) -> Vec<(Example, Extent)> {
        let Some(template) = self.template.clone().meeting(rule) else {
            return Vec::new();
        };

        let mut paths = match (starred_prefix(kind, &rule.path), kind) {
            (Some(prefix), _) => self.paths_from(prefix),
            (None, PathMatch::Exact) => vec![(rule.path.to_string(), Extent::All)],
            (None, PathMatch::Prefix | PathMatch::Text) => self.paths_from(&rule.path),
            (None, PathMatch::Pattern) => self.paths_matching(host, &rule.path),
        };
        paths.retain(|(path, _)| work::spend(COST + path.len()));

        // An anchored expression has no paths below its example.
        if let [(_, extent)] = &mut paths[..] {
            *extent = Extent::All;
        }
        let example = |(path, extent)| (template.with_path(path), extent);
        paths.into_iter().map(example).collect()
    }

    /// Returns requests for the location.
    pub fn for_location(&self, location: &LocationBlock) -> Vec<Example> {
        let mut paths = match &location.path {
            LocationPath::Exact(path) | LocationPath::Prefix { path, .. } => vec![path.to_string()],
            LocationPath::Pattern(pattern) => pattern.examples(),
        };
        paths.retain(|path| work::spend(COST + path.len()));
        let example = |path: String| self.template.with_path(absolute(&path));
        paths.into_iter().map(example).collect()
    }

    /// Returns a path below `start`, then `start` itself, and then the files below it that regular
    /// expressions single out, such as `/admin/q.php` for `\.php$`.
    fn paths_from(&self, start: &str) -> Vec<(String, Extent)> {
        let stem = start.trim_end_matches('/');
        let mut paths = vec![
            (format!("{stem}{BELOW}"), Extent::All),
            (start.to_owned(), Extent::Start),
        ];

        for pattern in self
            .patterns
            .iter()
            .take_while(|_| work::spend(SEARCH_COST))
        {
            let prefix = pattern.prefix().trim_end_matches('/');
            let common = stem
                .get(..prefix.len())
                .filter(|_| prefix.len() < stem.len());
            if common.is_some_and(|common| common.eq_ignore_ascii_case(prefix)) {
                for example in pattern.examples() {
                    let rest = example.get(prefix.len()..).map(absolute);
                    paths.extend(rest.map(|rest| (format!("{stem}{rest}"), Extent::Files)));
                }
            }
        }
        paths
    }

    fn paths_matching(&self, host: &HostConfig, text: &str) -> Vec<(String, Extent)> {
        let mut patterns = host
            .routes
            .patterns()
            .take_while(|_| work::spend(SEARCH_COST));
        let Some((_, pattern)) = patterns.find(|(other, _)| *other == text) else {
            return Vec::new();
        };

        // A simple pattern has no compiled expression, and matches its own text.
        let starts = match pattern.regex() {
            Some(regex) => regex.examples(),
            None => vec![text.to_owned()],
        };
        let mut paths = Vec::from_iter(starts.iter().flat_map(|it| self.paths_from(&absolute(it))));
        paths.retain(|(path, _)| pattern.matches(path));
        paths
    }
}

/// Returns all rules of a host, including the alternatives for other headers or methods.
pub(crate) fn rules(host: &HostConfig) -> impl Iterator<Item = (PathMatch, &Arc<Route>)> {
    let entries = host.routes.entries();
    entries.flat_map(|(kind, _, first)| Route::with_alternatives(first).map(move |it| (kind, it)))
}

/// Returns the locations of the host's snippet, at any depth.
pub(crate) fn locations(host: &HostConfig) -> Vec<&LocationBlock> {
    host.snippet.as_deref().map_or_else(Vec::new, locations_in)
}

pub(crate) fn locations_in(snippet: &Snippet) -> Vec<&LocationBlock> {
    let mut all = Vec::new();
    for location in &snippet.locations {
        all.push(location);
        all.extend(locations_in(&location.snippet));
    }
    all
}

fn absolute(path: &str) -> String {
    format!("/{}", path.trim_start_matches('/'))
}

fn value(wanted: &ValueMatch) -> Option<String> {
    let value = match wanted {
        ValueMatch::Exact(text) => text.to_string(),
        ValueMatch::Pattern(pattern) => pattern.examples().into_iter().next()?,
        ValueMatch::Any => String::new(),
    };
    work::spend(COST + value.len()).then_some(value)
}
