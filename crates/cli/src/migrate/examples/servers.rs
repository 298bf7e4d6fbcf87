//! A model of the servers and locations that ingress-nginx generates from the input, and example
//! requests for them.
//!
//! ingress-nginx has no host owners: the oldest Ingress wins each conflict, whatever its namespace.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::net::IpAddr;
use std::sync::Arc;

use portcullis_base::diagnostics::Reason;
use portcullis_base::names::HostPattern;
use portcullis_base::work;
use portcullis_compile::is_served;
use portcullis_snapshot::routing::paths::patterns::PathPattern;
use portcullis_store::routes::effects::PathSyntax;
use portcullis_store::routes::{CanaryRole, PathRule, PathType, RouteSet};
use portcullis_telemetry::reasons::Reason as ResponseReason;

use super::answers::{DryRunGateway, ExampleResult};
use super::visitors::{AllowedClients, UNLISTED_CLIENT};
use super::{ANY_LABEL, MigrationExample, paths};
use crate::examine::OfflineGateway;
use crate::migrate::controller::NginxController;

/// An alias has the same routes as its host, so a few paths are enough.
const PATHS_PER_ALIAS: usize = 8;
/// A snippet applies to each host of its Ingress, which multiplies its paths.
const PATHS_PER_SNIPPET: usize = 64;
/// The maximum number of expressions, and of paths, that are combined with each other on a shared
/// host.
const MAX_COMBINED: usize = 32;

/// All nginx servers that the input generates.
pub struct NginxServers<'a> {
    pub all: Vec<NginxServer<'a>>,
    visitors: AllowedClients<'a>,
}

/// The rules of all Ingresses for one host.
pub struct NginxServer<'a> {
    pub host: &'a HostPattern,
    /// The host's Ingresses, oldest first.
    pub sets: Vec<&'a RouteSet>,
    /// The oldest Ingress with a `server-snippet`. The snippets of the others have no effect.
    pub with_snippet: Option<&'a RouteSet>,
    /// Whether all paths are regular expressions.
    pub has_patterns: bool,
    names: Vec<(HostPattern, ServerNameKind<'a>)>,
    /// The locations, keyed by the literal start of their paths, in lower case for regular
    /// expressions.
    locations: HashMap<String, Vec<(LocationMatch, NginxLocation<'a>)>>,
    /// The location for paths without a rule.
    root: NginxLocation<'a>,
    paths: BTreeSet<String>,
    /// Paths such as `/admin.php`, which a guarded `/admin` only matches as text.
    longer_names: BTreeSet<String>,
}

/// The reason why a name belongs to a server.
#[derive(Clone, Copy)]
pub enum ServerNameKind<'a> {
    Host,
    /// The name is in this Ingress's `server-alias`.
    Alias(&'a RouteSet),
    /// This Ingress redirects the name with `from-to-www-redirect`.
    Redirected(&'a RouteSet),
}

/// The Ingress whose annotations apply to a request, and its rule if there is one.
#[derive(Clone, Copy)]
pub struct NginxLocation<'a> {
    pub set: &'a RouteSet,
    pub rule: Option<&'a PathRule>,
}

enum LocationMatch {
    Exact,
    /// The path of a `Prefix` rule itself, which yields to an `Exact` rule.
    Bare,
    Prefix,
    Pattern(Arc<PathPattern>),
}

/// An example request, with its location in ingress-nginx and its result in the gateway.
pub struct ExampleRun<'a> {
    pub example: MigrationExample,
    pub name: ServerNameKind<'a>,
    pub location: NginxLocation<'a>,
    pub answer: ExampleResult,
}

impl<'a> NginxServers<'a> {
    pub(in crate::migrate) fn new(
        examined: &'a OfflineGateway,
        controller: &NginxController,
    ) -> Self {
        let sets = served_sets(examined);
        let mut by_host = BTreeMap::<_, Vec<_>>::new();
        for &set in &sets {
            for rules in &set.hosts {
                by_host.entry(&rules.host).or_default().push(set);
            }

            // An Ingress with only a default backend configures the catch-all server.
            if set.hosts.is_empty() && set.default.is_some() {
                by_host.entry(&HostPattern::Any).or_default().push(set);
            }
        }

        let mut servers: BTreeMap<_, _> = by_host
            .into_iter()
            .filter_map(|(host, sets)| Some((host, NginxServer::new(host, sets)?)))
            .collect();
        add_names(&mut servers, &sets);
        Self {
            all: servers.into_values().collect(),
            visitors: AllowedClients::new(examined, controller),
        }
    }

    /// Sends the examples for `server`, with both schemes. The examples for its own host come
    /// first.
    pub fn run_examples(
        &self,
        server: &NginxServer<'a>,
        gateway: &mut DryRunGateway,
    ) -> Vec<ExampleRun<'a>> {
        self.run_paths(server, &server.paths, gateway)
    }

    /// Sends the examples that continue the last segment of a guarded path.
    pub fn run_longer_names(
        &self,
        server: &NginxServer<'a>,
        gateway: &mut DryRunGateway,
    ) -> Vec<ExampleRun<'a>> {
        self.run_paths(server, &server.longer_names, gateway)
    }

    fn run_paths(
        &self,
        server: &NginxServer<'a>,
        paths: &BTreeSet<String>,
        gateway: &mut DryRunGateway,
    ) -> Vec<ExampleRun<'a>> {
        let paths: Vec<_> = paths
            .iter()
            .map(|path| (path, server.locate(path)))
            .collect();

        let mut visits = Vec::new();
        for (host, name) in &server.names {
            // An alias has the same routes as its host, so a few paths are enough.
            let count = match name {
                ServerNameKind::Host => paths.len(),
                ServerNameKind::Alias(_) | ServerNameKind::Redirected(_) => PATHS_PER_ALIAS,
            };
            for &(path, location) in paths.iter().take(count) {
                for is_https in [true, false] {
                    let mut example = MigrationExample {
                        host: host.clone(),
                        path: path.clone(),
                        is_https,
                        // The address is only the first one to try. If it is denied,
                        // `send_as_allowed` replaces it with an allowed one.
                        visitor: UNLISTED_CLIENT,
                    };

                    // An example has no result if no client could send it, for instance because TLS
                    // forbids its name.
                    if let Some(answer) =
                        self.send_as_allowed(&mut example, server, location, gateway)
                    {
                        visits.push(ExampleRun {
                            example,
                            name: *name,
                            location,
                            answer,
                        });
                    }
                }
            }
        }
        visits
    }

    /// Returns an unlisted client address, and the addresses that the rules for `location` name.
    pub fn visitors(
        &self,
        server: &NginxServer<'_>,
        location: NginxLocation<'_>,
    ) -> BTreeSet<IpAddr> {
        let named = self.visitors.allowed(location.set, server.with_snippet);
        named.into_iter().chain([UNLISTED_CLIENT]).collect()
    }

    /// Sends `example` from the first client address that is not denied, and returns the result.
    fn send_as_allowed(
        &self,
        example: &mut MigrationExample,
        server: &NginxServer<'_>,
        location: NginxLocation<'_>,
        gateway: &mut DryRunGateway,
    ) -> Option<ExampleResult> {
        for visitor in self.visitors.allowed(location.set, server.with_snippet) {
            example.visitor = visitor;
            let answer = gateway.answer(example)?;
            let is_turned_away =
                answer.reason() == Some(ResponseReason::Snippet) && !answer.is_served();
            if !answer.is_denied() && !is_turned_away {
                return Some(answer);
            }
        }
        example.visitor = UNLISTED_CLIENT;
        gateway.answer(example)
    }
}

/// Returns the Ingresses that define servers, oldest first.
fn served_sets(examined: &OfflineGateway) -> Vec<&RouteSet> {
    let store = &examined.store;
    let forbidden: HashSet<_> = examined
        .diagnostics
        .iter()
        .filter(|diagnostic| diagnostic.reason == Reason::ForbiddenByOperator)
        .filter_map(|diagnostic| diagnostic.object.as_ref())
        .collect();

    let mut sets: Vec<_> = store
        .routes()
        .filter(|set| is_served(store, &examined.compiled.snapshot.settings, set))
        .filter(|set| set.role == CanaryRole::Main && !forbidden.contains(&set.object()))
        .map(Arc::as_ref)
        .collect();
    sets.sort_by_key(|set| set.owner.age_order());
    sets
}

/// Adds the aliases and redirected names that are not the host of a rule.
fn add_names<'a>(servers: &mut BTreeMap<&'a HostPattern, NginxServer<'a>>, sets: &[&'a RouteSet]) {
    let mut taken: HashSet<_> = servers.keys().copied().collect();
    for &set in sets {
        // The names attach to the server of the Ingress's first host. An Ingress without a named
        // host has no server for them.
        let Some(server) = set
            .named_hosts()
            .next()
            .and_then(|host| servers.get_mut(host))
        else {
            continue;
        };
        for alias in &set.host_effects.aliases {
            // A rule's host takes precedence, and then the oldest Ingress with the name.
            if !taken.insert(alias) {
                continue;
            }
            server
                .names
                .push((alias.clone(), ServerNameKind::Alias(set)));

            // Unlike a rule's wildcard, an alias's wildcard stands for several labels.
            if let HostPattern::Wildcard(parent) = alias
                && let Ok(deeper) =
                    HostPattern::parse(&format!("*.{ANY_LABEL}.{}", parent.as_str()))
            {
                server.names.push((deeper, ServerNameKind::Alias(set)));
            }
        }
        for name in &set.host_effects.redirected {
            if taken.insert(name) {
                server
                    .names
                    .push((name.clone(), ServerNameKind::Redirected(set)));
            }
        }
    }
}

impl<'a> NginxServer<'a> {
    /// Builds the server for `host` from its Ingresses, oldest first, with the example paths to
    /// send.
    fn new(host: &'a HostPattern, sets: Vec<&'a RouteSet>) -> Option<Self> {
        // Only the catch-all server has Ingresses without rules, which provide its root location.
        let first = *sets
            .iter()
            .find(|set| set.hosts.is_empty())
            .or(sets.first())?;
        let mut server = Self {
            host,
            sets: Vec::new(),
            with_snippet: sets
                .iter()
                .copied()
                .find(|set| set.host_effects.snippet.is_some()),
            has_patterns: sets.iter().any(|set| makes_patterns(set, host)),
            names: vec![(host.clone(), ServerNameKind::Host)],
            locations: HashMap::new(),
            root: NginxLocation {
                set: first,
                rule: first.default.as_deref(),
            },
            paths: ["/".into(), paths::below("/")].into(),
            longer_names: BTreeSet::new(),
        };

        for &set in &sets {
            for rule in set.rules_of(host) {
                server.add(set, rule);
            }
            for snippet in set.host_effects.snippet.iter().chain(&set.effects.snippet) {
                server.paths.extend(
                    paths::for_snippet(snippet)
                        .into_iter()
                        .take(PATHS_PER_SNIPPET),
                );
            }
        }
        server.sets = sets;
        server.add_contested_paths();

        // The model does not decode or normalize paths as nginx does, so it only keeps paths that
        // need neither.
        server.paths.retain(|path| paths::is_normal(path));
        Some(server)
    }

    /// Returns whether the server's Ingresses are in several namespaces.
    pub fn is_shared(&self) -> bool {
        let root = &self.root.set.owner;
        self.sets
            .iter()
            .any(|set| !set.owner.shares_namespace_with(root))
    }

    /// Adds paths that one namespace's regular expression matches below another namespace's rule.
    fn add_contested_paths(&mut self) {
        let mut combined = 0;
        for set in &self.sets {
            let mut patterns = Vec::new();
            if let Some(snippet) = &set.host_effects.snippet {
                snippet.visit_patterns(&mut |pattern| patterns.push(pattern.as_str().to_owned()));
            }
            for rule in set.rules_of(self.host) {
                // Without `has_patterns`, nginx takes the host's paths literally. A path that needs
                // no automaton is plain text, which the ordinary examples already cover.
                if self.has_patterns && PathPattern::needs_automaton(&rule.path) {
                    patterns.push(format!("^{}", rule.path));
                }
            }

            // Each expression is combined with each prefix, so both are limited.
            patterns.truncate(MAX_COMBINED - combined);
            combined += patterns.len();

            for pattern in patterns {
                let others = self
                    .sets
                    .iter()
                    .filter(|other| !other.owner.shares_namespace_with(&set.owner));
                let prefixes: Vec<_> = others
                    .flat_map(|other| other.rules_of(self.host))
                    .map(|rule| &*rule.path)
                    // Only a literal path can be the start of an example path.
                    .filter(|path| !PathPattern::needs_automaton(path))
                    .take(MAX_COMBINED)
                    .collect();
                self.paths
                    .extend(paths::matching_below(&pattern, &prefixes));
            }
        }
    }

    /// Adds the locations for a rule, and example paths that lead to them.
    fn add(&mut self, set: &'a RouteSet, rule: &'a PathRule) {
        let path = &*rule.path;
        let mut add_location = |start: String, selector| {
            let location = NginxLocation {
                set,
                rule: Some(rule),
            };
            self.locations
                .entry(start)
                .or_default()
                .push((selector, location));
        };

        match rule.path_type {
            // One Ingress can turn all paths of the host into regular expressions, whatever their
            // type.
            _ if self.has_patterns => {
                let pattern = match set.patterns.get(path) {
                    Some(parsed) => parsed.as_ref().ok().cloned(),
                    None => PathPattern::new(path).ok().map(Arc::new),
                };
                // An expression that cannot be parsed has a diagnostic, which refuses its Ingress.
                let Some(pattern) = pattern else { return };

                // In ingress-nginx, only the first alternative of `a|b` is anchored at the start of
                // the path.
                let floating = paths::with_floating_alternatives(path)
                    .and_then(|text| PathPattern::new(&text).ok());
                let pattern = floating.map_or(pattern, Arc::new);

                // `locate` finds a location by the literal start of its expression, unescaped and
                // in lower case.
                add_location(
                    pattern.prefix().replace("%20", " ").to_ascii_lowercase(),
                    LocationMatch::Pattern(pattern),
                );
            }
            PathType::Exact => add_location(path.into(), LocationMatch::Exact),
            // As in ingress-nginx, `/a` becomes two locations, so that it matches `/a` and `/a/b`
            // but not `/ab`.
            PathType::Prefix if !path.ends_with('/') => {
                add_location(path.into(), LocationMatch::Bare);
                add_location(format!("{path}/"), LocationMatch::Prefix);
            }
            _ => add_location(path.into(), LocationMatch::Prefix),
        }

        // A real regular expression is not a path itself, so examples are generated from it. A path
        // that needs no automaton is plain text, even on a host whose paths are all expressions.
        if self.has_patterns && PathPattern::needs_automaton(path) {
            self.paths.extend(paths::for_rule(path));
            return;
        }
        self.paths.insert(path.into());
        if rule.path_type != PathType::Exact {
            self.paths.insert(paths::below(path));
        }

        // As a regular expression, even an `Exact` or `Prefix` path matches longer names.
        if self.has_patterns && set.guards_own_rules() && paths::is_normal(path) {
            self.longer_names.insert(format!("{path}.php"));
        }
    }

    /// Returns the location that nginx selects for `path`. An exact location wins, then the longest
    /// prefix or the longest expression, then the oldest.
    fn locate(&self, path: &str) -> NginxLocation<'a> {
        // ingress-nginx matches regular expressions without regard to case.
        let text = if self.has_patterns {
            path.to_ascii_lowercase()
        } else {
            path.into()
        };

        // A literal space in an expression is stored as `%20`.
        let escaped = path.replace(' ', "%20");
        let mut best = None;
        let mut found = self.root;

        // Matching runs under a work limit, because the expressions come from the input.
        work::bounded(|| {
            for start in (0..=text.len()).filter_map(|end| text.get(..end)) {
                for (selector, location) in self.locations.get(start).into_iter().flatten() {
                    // `Bare` is the path of a `Prefix` rule itself, which yields to an `Exact`
                    // rule. Expressions of equal length are ordered by their text.
                    let written = location.rule.map_or("", |rule| &rule.path);
                    let rank = match selector {
                        LocationMatch::Exact if start == text => (2, 0, ""),
                        LocationMatch::Bare if start == text => (1, 0, ""),
                        LocationMatch::Prefix => (0, start.len(), ""),
                        LocationMatch::Pattern(pattern)
                            if pattern.matches(path) || pattern.matches(&escaped) =>
                        {
                            (0, written.len(), written)
                        }
                        _ => continue,
                    };

                    // Locations are stored oldest first, so the oldest wins a tie.
                    if Some(rank) > best {
                        best = Some(rank);
                        found = *location;
                    }
                }
            }
        });
        found
    }
}

/// Returns whether `use-regex` or `rewrite-target` turns all paths of `host` into regular
/// expressions.
fn makes_patterns(set: &RouteSet, host: &HostPattern) -> bool {
    let mut rules = set.rules_of(host).iter().chain(set.default.as_deref());
    set.host_effects.paths == PathSyntax::Patterns
        || set.effects.rewriting.redirect.is_some()
        || rules.any(|rule| {
            let target = rule.effects.rewriting.target.as_ref();
            target.is_some_and(|target| target.as_str() != &*rule.path)
        })
}
