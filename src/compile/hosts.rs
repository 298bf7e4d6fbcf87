//! The routes of one host, merged from all route sets with rules for it.
//!
//! The oldest owner keeps a path, so the result does not depend on the order of arrival. Unchanged parts keep their
//! `Arc`, and a route keeps its counters when its policy or backend changes.
//!
//! As in ingress-nginx, one set with `use-regex` or `rewrite-target` turns all paths of its host into regular
//! expressions. The owners of the other sets get a diagnostic.

mod canaries;
mod claims;
mod nginx;
pub(super) mod passthrough;
mod paths;
pub(super) mod policies;
pub(super) mod routes;
pub(super) mod snippets;

use std::sync::Arc;

use super::aliases::Aliases;
use super::classes::Classes;
use super::client_auth::{ClientAuths, CompiledClientAuth};
use crate::diagnostics::Diagnostic;
use crate::names::HostPattern;
use crate::routes::effects::PathSyntax;
use crate::routes::{Role, RouteSet};
use crate::settings::Settings;
use crate::snapshot::clusters::ClusterMap;
use crate::snapshot::hosts::Host;
use crate::snapshot::paths::{PathMap, PathMatch};
use crate::snapshot::redirects::{Location, Redirect};
use crate::store::Store;
use crate::tls::policy::TlsPolicy;
use claims::{Claimed, PathClaim, PathClaims, serving};
use paths::Patterns;
use policies::{PolicyDefaults, RoutePolicies};

/// Compiles the hosts of one store. Shared parts are compiled once.
pub(super) struct Hosts<'a> {
    store: &'a Store,
    classes: &'a Classes<'a>,
    settings: &'a Settings,
    policies: RoutePolicies<'a>,
    patterns: Patterns,
    tls: Arc<TlsPolicy>,
    now: i64,
}

pub(super) struct CompiledHost {
    /// `None` if no object has rules for it.
    pub host: Option<Arc<Host>>,
    pub found: Vec<Diagnostic>,
    /// When to compile it again although nothing changed, in seconds since the Unix epoch.
    pub recheck_at: Option<i64>,
}

impl<'a> Hosts<'a> {
    /// `tls` is the TLS policy of hosts without client certificates, `now` in seconds since the Unix epoch.
    pub fn new(
        store: &'a Store,
        classes: &'a Classes<'a>,
        settings: &'a Settings,
        defaults: Arc<PolicyDefaults>,
        tls: Arc<TlsPolicy>,
        now: i64,
    ) -> Self {
        let policies = RoutePolicies::new(store, settings, defaults);
        Self { store, classes, settings, policies, patterns: Patterns::default(), tls, now }
    }

    pub fn compile_host(
        &mut self,
        pattern: &HostPattern,
        clusters: &ClusterMap,
        previous: Option<&Arc<Host>>,
    ) -> CompiledHost {
        let aliases = Aliases { store: self.store, classes: self.classes };
        let mut found = aliases.diagnose(pattern, self.settings);
        let origin = aliases.origin(pattern);
        let mut compiled = self.merge(origin.as_ref().unwrap_or(pattern), pattern, clusters, previous);
        // Diagnostics about the routes of an alias belong to the host itself.
        if origin.is_none() {
            found.append(&mut compiled.found);
        }
        CompiledHost { found, ..compiled }
    }

    /// The default backend for requests that match no rule.
    pub fn compile_unmatched(&self, clusters: &ClusterMap) -> Option<Arc<Host>> {
        let service = self.settings.default_backend_service.as_ref()?;
        let route = routes::unmatched(service, self.policies.plain().clone(), clusters);
        let routes = PathMap::new([(PathMatch::Prefix, route.path.clone(), Arc::new(route))]);
        Some(Arc::new(Host {
            pattern: HostPattern::Any,
            routes,
            has_tls: false,
            tls: None,
            client_auth: None,
            passthrough: None,
            snippet: self.settings.server_snippet.snippet(),
        }))
    }

    /// Merges the rules for `origin` into the host `pattern`, which is the same unless it is an alias.
    fn merge(
        &mut self,
        origin: &HostPattern,
        pattern: &HostPattern,
        clusters: &ClusterMap,
        previous: Option<&Arc<Host>>,
    ) -> CompiledHost {
        let (sets, canaries) = self.serving_sets(origin);
        let mut found = Vec::new();
        previous.into_iter().for_each(|host| self.patterns.keep(host));
        let has_patterns = report_syntax(&sets, origin, &mut found);
        let mut claims = self.claims(&sets, origin, has_patterns, &mut found);
        self.redirect_root(&mut claims);
        self.redirect_as_nginx(&sets, &mut claims);
        let canaries = self.canaries(&canaries, origin, has_patterns, &claims, &mut found);

        // A host without paths still exists: its requests get 404, not the routes of a wildcard.
        let is_declared = *pattern != HostPattern::Any && !sets.is_empty();
        let redirecting = if origin == pattern { self.redirect_www(pattern, &mut claims) } else { None };
        if claims.is_empty() && !is_declared {
            return CompiledHost { host: None, found, recheck_at: None };
        }
        let auth = previous.and_then(|previous| previous.client_auth.as_ref());
        let ciphers = sets.iter().find_map(|set| set.host_effects.ciphers.as_ref());
        // The annotation only accepts supported suites.
        let tls = ciphers.and_then(|ciphers| self.tls.with_ciphers(ciphers).ok());
        let policy = tls.as_ref().unwrap_or(&self.tls);
        let client_auths =
            ClientAuths { store: self.store, settings: self.settings, tls: policy, now: self.now };
        let CompiledClientAuth { auth: client_auth, found: about_clients, recheck_at } =
            client_auths.compile(pattern, &sets, auth);
        found.extend(about_clients);
        let refusal = sets.iter().find_map(|set| set.host_effects.refusal);
        let mut with_tls = sets.iter().copied().chain(redirecting.filter(|_| !is_declared));
        // Rules without a host have no certificate of their own, so there is no HTTPS to redirect to.
        let has_tls = *pattern != HostPattern::Any && with_tls.any(|set| !set.tls.is_empty());
        let routes = self.routes(pattern, claims, &canaries, refusal, clusters, previous);
        let snippet = snippets::of_host(self.settings, &sets);
        let mut host =
            Host { pattern: pattern.clone(), routes, has_tls, tls, client_auth, passthrough: None, snippet };
        host.passthrough = self.passthrough(&host, &sets, &mut found);
        CompiledHost { host: Some(routes::reuse_host(host, previous)), found, recheck_at }
    }

    /// The sets that serve `host`, the oldest first, and the canaries among them.
    fn serving_sets(&self, host: &HostPattern) -> (Vec<&'a Arc<RouteSet>>, Vec<&'a Arc<RouteSet>>) {
        let sets = self.store.routes_for(host).into_iter().filter(|set| self.classes.serves(set));
        let (canaries, mut sets): (Vec<_>, Vec<_>) = sets.partition(|set| set.is_canary());
        // A set that may be a canary must not take a path from another set.
        sets.sort_by_key(|set| set.role == Role::Unreadable);
        (sets, canaries)
    }

    /// Applies `app-root` of the set that serves `/`.
    fn redirect_root(&self, claims: &mut PathClaims<'a>) {
        if claims.values().all(|claim| claim.set.host_effects.app_root.is_none()) {
            return;
        }
        let Some(PathClaim { set, .. }) = serving(claims, &self.patterns).find("/").copied() else { return };
        if let Some(redirect) = &set.host_effects.app_root {
            let claim = PathClaim { set, claimed: Claimed::Redirect(redirect.clone()) };
            claims.insert((PathMatch::Exact, "/".into()), claim);
        }
    }

    /// Redirects requests that no rule of the host `pattern` matches to the host with or without `www.`, if a set
    /// requests it (`from-to-www-redirect`). Returns that set.
    fn redirect_www(&self, pattern: &HostPattern, claims: &mut PathClaims<'a>) -> Option<&'a Arc<RouteSet>> {
        let HostPattern::Exact(name) = pattern else { return None };
        let mut redirecting = self.store.routes_redirecting(pattern).into_iter();
        let set = redirecting.find(|set| self.classes.serves_as_main(set))?;
        let location = Location::of_host(name.with_or_without_www()?.as_str());
        let redirect = Redirect { status: Redirect::status(self.settings.http_redirect_code), location };
        let claim = PathClaim { set, claimed: Claimed::Redirect(redirect.into()) };
        claims.entry((PathMatch::Prefix, "/".into())).or_insert(claim);
        Some(set)
    }
}

/// Whether the paths of `host` are regular expressions. Sets that did not request it get a diagnostic.
fn report_syntax(sets: &[&Arc<RouteSet>], host: &HostPattern, found: &mut Vec<Diagnostic>) -> bool {
    let Some(cause) = sets.iter().find(|set| makes_patterns(set, host)) else { return false };
    let affected = sets.iter().filter(|set| !makes_patterns(set, host));
    found.extend(affected.filter_map(|set| paths::turned_into_patterns(set, host, cause.name())));
    true
}

/// Whether a set turns the paths of `host` into regular expressions, by `use-regex` or a rewrite.
fn makes_patterns(set: &RouteSet, host: &HostPattern) -> bool {
    set.host_effects.paths == PathSyntax::Patterns
        || set.effects.rewriting.redirect.is_some()
        || set.rules_of(host).iter().chain(&set.default).any(|rule| {
            let target = rule.effects.rewriting.target.as_ref();
            target.is_some_and(|target| target.as_str() != &*rule.path)
        })
}
