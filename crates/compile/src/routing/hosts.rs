//! The routes of one host, merged from all route sets with rules for it.
//!
//! The oldest set keeps a path, so the result does not depend on the order of arrival. Sets of other namespaces than
//! the owner of the host are limited to their own paths: see [`super::ownership`]. Unchanged parts keep their `Arc`,
//! and a route keeps its counters when its policy or backend changes.

mod canaries;
mod claims;
mod nginx;
pub(crate) mod passthrough;
mod paths;
pub(crate) mod policies;
mod refused;
pub(crate) mod routes;
mod syntax;

use std::sync::Arc;

use ahash::HashMap;
use claims::{Claimed, PathClaim, PathClaims, guests};
use paths::Patterns;
use policies::{PolicyDefaults, RoutePolicies};
use portcullis_base::crash_marks::{Blame, mark};
use portcullis_base::diagnostics::{Diagnostic, Reason, Severity};
use portcullis_base::names::HostPattern;
use portcullis_base::names::domains::is_for_development;
use portcullis_base::work;
use portcullis_settings::Settings;
use portcullis_snapshot::access::reserved_fields::Reservation;
use portcullis_snapshot::backends::clusters::ClusterMap;
use portcullis_snapshot::routing::hosts::{Host, Route};
use portcullis_snapshot::routing::paths::{PathMap, PathMatch};
use portcullis_snapshot::routing::redirects::{Location, Redirect};
use portcullis_store::routes::RouteSet;
use portcullis_store::{Store, annotations};
use portcullis_tls::policy::TlsPolicy;
use routes::SharedByRoutes;
use syntax::Syntax;

use super::classes::Classes;
use super::host_ingresses::HostIngresses;
use super::host_wide::HostWide;
use crate::access::reserved_fields;
use crate::derived::Identity;
use crate::tls::client_auth::ClientAuths;

/// Compiles the hosts of one store. Shared parts are compiled once.
pub(crate) struct Hosts<'a> {
    store: &'a Store,
    classes: &'a Classes<'a>,
    settings: &'a Settings,
    policies: RoutePolicies<'a>,
    patterns: Patterns,
    /// The route that the hosts of a refused set share.
    refused: HashMap<Identity, Arc<Route>>,
    tls: Arc<TlsPolicy>,
    now: i64,
}

pub(crate) struct CompiledHost {
    /// `None` if no object has rules for it.
    pub host: Option<Arc<Host>>,
    pub reserved: Vec<Reservation>,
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
        Self {
            store,
            classes,
            settings,
            policies,
            patterns: Patterns::default(),
            refused: HashMap::default(),
            tls,
            now,
        }
    }

    pub fn compile_host(
        &mut self,
        pattern: &HostPattern,
        clusters: &ClusterMap,
        previous: Option<&Arc<Host>>,
    ) -> CompiledHost {
        let ingresses = HostIngresses::of(self.store, self.classes, self.settings, pattern);
        let largest = ingresses
            .sets
            .iter()
            .max_by_key(|set| ingresses.rules_of(set).len());
        let blame = if ingresses.sets.len() + ingresses.canaries.len() == 1 {
            Blame::Full
        } else {
            Blame::Partial
        };
        let _mark = largest.map(|set| mark(set.owner.kind, set.name(), blame));
        let mut compiled = match self.refused_host(&ingresses, clusters, previous) {
            None => self.merge(&ingresses, clusters, previous),
            host => CompiledHost {
                host,
                reserved: Vec::new(),
                found: Vec::new(),
                recheck_at: None,
            },
        };
        if ingresses.origin.is_some() {
            // Diagnostics about the routes of an alias belong to the host itself.
            let with_rules = ingresses
                .sets
                .iter()
                .chain(&ingresses.canaries)
                .filter(|it| it.has_host(pattern));
            let with_rules: Vec<_> = with_rules.map(|set| Some(set.object())).collect();
            let is_new =
                |it: &Diagnostic| it.reason == Reason::HostContested && !with_rules.is_empty();
            compiled
                .found
                .retain(|it| with_rules.contains(&it.object) || is_new(it));
        }
        compiled
            .found
            .extend(ingresses.diagnose(self.store, self.classes, self.settings));
        compiled
    }

    /// The default backend for requests that match no rule.
    pub fn compile_unmatched(&self, clusters: &ClusterMap) -> Option<Arc<Host>> {
        let service = self.settings.default_backend_service.as_ref()?;
        let route = routes::of_default_backend(service, self.policies.plain().clone(), clusters);
        let routes = PathMap::new([(PathMatch::Prefix, route.path.clone(), Arc::new(route))]);
        let snippet = self.settings.server_snippet.snippet();
        Some(Arc::new(Host::new(HostPattern::Any, routes, None, snippet)))
    }

    fn merge(
        &mut self,
        ingresses: &HostIngresses<'a, '_>,
        clusters: &ClusterMap,
        previous: Option<&Arc<Host>>,
    ) -> CompiledHost {
        let pattern = ingresses.host;
        let mut found = Vec::new();
        previous
            .into_iter()
            .for_each(|host| self.patterns.keep(host));
        let syntax = Syntax::of(ingresses, &mut found);
        let mut claims = self.claims(ingresses, &syntax, &mut found);
        let redirecting = self.redirect_www(ingresses, &mut claims, &mut found);
        self.redirect_as_nginx(&mut claims);
        self.redirect_root(ingresses, &mut claims, &mut found);
        let canaries = self.canaries(ingresses, &syntax, &claims, &mut found);

        // A host without paths still exists: its requests get 404, not the routes of a wildcard.
        let is_declared = *pattern != HostPattern::Any && !ingresses.sets.is_empty();
        let Some(ownership) = ingresses
            .ownership()
            .filter(|_| is_declared || !claims.is_empty())
        else {
            return CompiledHost {
                host: None,
                reserved: Vec::new(),
                found,
                recheck_at: None,
            };
        };
        let context = ClientAuths {
            store: self.store,
            settings: self.settings,
            tls: &self.tls,
            now: self.now,
        };
        let auth = previous.and_then(|previous| previous.client_auth.as_ref());
        let mut options = HostWide::compile(
            context,
            &self.policies.derived,
            ownership,
            &ingresses.sets,
            auth,
            &mut found,
        );
        self.close_passthrough_of_guests(ingresses, &mut options, &mut found);
        let has_tls = self.has_tls(ingresses, redirecting, &mut found);
        let reservations = self.reservations(ingresses, &claims, &mut found);
        let tls_backends = passthrough::tls_backends(ingresses, self.settings);
        let shared = SharedByRoutes {
            host: pattern,
            options: &options,
            tls_backends,
            clusters,
        };
        let unmatched = self
            .covering_set(ingresses, &claims)
            .map(|set| self.unmatched(set, &shared, previous));
        let routes = self.routes(claims, &canaries, &shared, previous);
        let location_route = options.location_route(pattern, &routes, self.store, |it| {
            self.policies.with_refusal(it)
        });
        let HostWide {
            tls,
            client_auth,
            snippet,
            owner,
            recheck_at,
            ..
        } = options;
        let host = Host::new(
            pattern.clone(),
            routes.reserving(&reservations),
            client_auth,
            snippet,
        );
        let mut host = Host {
            unmatched,
            has_tls,
            tls,
            location_route,
            owner,
            ..host
        };
        host.passthrough = self.passthrough(&host, ingresses, &mut found);
        CompiledHost {
            host: Some(routes::reuse_host(host, previous, &self.policies.derived)),
            reserved: reserved_fields::of(
                ingresses.sets.iter().map(|set| (&set.owner, &*set.effects)),
            ),
            found,
            recheck_at,
        }
    }

    /// Whether the owner has `spec.tls`, which redirects the host to HTTPS.
    fn has_tls(
        &self,
        ingresses: &HostIngresses<'a, '_>,
        redirecting: Option<&'a Arc<RouteSet>>,
        found: &mut Vec<Diagnostic>,
    ) -> bool {
        // Rules without a host have no certificate of their own, so there is no HTTPS to redirect to.
        if *ingresses.host == HostPattern::Any {
            return false;
        }
        let mut own = ingresses
            .own()
            .chain(redirecting.filter(|_| ingresses.own().next().is_none()));
        let has_tls = own.any(|set| !set.tls.is_empty());
        for guest in ingresses
            .guests()
            .filter(|set| !has_tls && !set.tls.is_empty())
        {
            let consequence = "redirects only the paths of its own namespace to HTTPS. For the whole host, add \
                               spec.tls to an Ingress of the owner";
            found.extend(ingresses.report(
                guest,
                "spec.tls".into(),
                Severity::Warning,
                consequence,
            ));
        }
        if self.settings.local_ca && !has_tls && is_for_development(&ingresses.host.to_string()) {
            let message = format!(
                "The local CA issues no certificate for {0}. To get one, add tls: [{{ hosts: [\"{0}\"] }}] to spec.",
                ingresses.host
            );
            let report =
                |set: &Arc<RouteSet>| set.warning("spec.tls", Reason::TlsNotRequested, message);
            found.extend(ingresses.own().next().map(report));
        }
        has_tls
    }

    /// Applies `app-root` of the set that serves `/`. With the controller class of ingress-nginx, the oldest one of the
    /// owner applies in any case.
    fn redirect_root(
        &self,
        ingresses: &HostIngresses<'a, '_>,
        claims: &mut PathClaims<'a>,
        found: &mut Vec<Diagnostic>,
    ) {
        let mut stating = ingresses
            .sets
            .iter()
            .copied()
            .filter(|set| set.host_effects.app_root.is_some());
        if stating.clone().next().is_none() {
            return;
        }
        let served = self.serving(ingresses, claims);
        let Some(root) = work::bounded(|| served.find("/").map(|claim| claim.set)) else {
            return;
        };
        let may_redirect = |set: &&Arc<RouteSet>| {
            !ingresses.is_guest(set) || root.is_none_or(|root| root.owner.is_beside(&set.owner))
        };
        for guest in stating
            .clone()
            .filter(|set| self.is_nginx() && !may_redirect(set))
        {
            let field = annotations::field_in(guest, "app-root", self.settings);
            found.extend(ingresses.report(
                guest,
                field,
                Severity::Warning,
                "has no effect there: remove it",
            ));
        }
        let set = if self.is_nginx() {
            stating.find(may_redirect)
        } else {
            root
        };
        if let Some((set, redirect)) =
            set.and_then(|set| Some((set, set.host_effects.app_root.clone()?)))
        {
            claims.insert(
                (PathMatch::Exact, "/".into()),
                PathClaim {
                    set,
                    claimed: Claimed::Redirect(redirect),
                },
            );
        }
    }

    /// Redirects requests that no rule of the host matches to the host with or without `www.`, if a set requests it
    /// (`from-to-www-redirect`). Returns that set.
    fn redirect_www(
        &self,
        ingresses: &HostIngresses<'a, '_>,
        claims: &mut PathClaims<'a>,
        found: &mut Vec<Diagnostic>,
    ) -> Option<&'a Arc<RouteSet>> {
        let (HostPattern::Exact(name), None) = (ingresses.host, ingresses.origin) else {
            return None;
        };
        let set = *ingresses.redirecting.first()?;
        let location = Location::of_host(name.with_or_without_www()?.as_str());
        let redirect = Redirect {
            status: Redirect::status(self.settings.http_redirect_code),
            location,
            is_guard: false,
        };
        let claim = PathClaim {
            set,
            claimed: Claimed::Redirect(redirect.into()),
        };
        guests::claim_rest(ingresses, claims, claim, found);
        Some(set)
    }
}
