//! The routes of one host, merged from all route sets that have rules for it.
//!
//! The oldest set keeps a path, so the result does not depend on the order in which objects arrive.
//! Sets outside the owner's namespace are limited to their own paths: see [`super::ownership`].
//! Unchanged parts keep their `Arc`, and a route keeps its counters when its policy or backend
//! changes.

mod assignments;
mod canaries;
mod nginx;
pub(crate) mod passthrough;
mod paths;
pub(crate) mod policies;
mod refused;
pub(crate) mod routes;
mod syntax;

use std::sync::Arc;

use ahash::HashMap;
use assignments::{PathAction, PathAssignment, PathAssignments, guests};
use canaries::Canaries;
use paths::Patterns;
use policies::{PolicyDefaults, RoutePolicies, RulePath};
use portcullis_base::clock::Timestamp;
use portcullis_base::crash_marks::{Blame, mark};
use portcullis_base::diagnostics::{Diagnostic, ObjectRef, Reason};
use portcullis_base::names::HostPattern;
use portcullis_base::names::domains::is_for_development;
use portcullis_base::names::kind::Kind;
use portcullis_base::names::object::ObjectName;
use portcullis_base::work;
use portcullis_settings::Settings;
use portcullis_snapshot::access::reserved_fields::Reservation;
use portcullis_snapshot::backends::clusters::{ClusterKey, ClusterMap};
use portcullis_snapshot::routing::hosts::{HostConfig, Route, RouteAction};
use portcullis_snapshot::routing::paths::{PathMap, PathMatch};
use portcullis_snapshot::routing::redirects::{LocationTemplate, Redirect};
use portcullis_store::routes::RouteSet;
use portcullis_store::routes::effects::Effects;
use portcullis_store::{Store, annotations};
use portcullis_tls::policy::TlsPolicy;
use routes::RouteInputs;
use syntax::RegexScope;

use super::classes::Classes;
use super::host_ingresses::HostIngresses;
use super::host_wide::HostWide;
use super::ownership::{GuestOutcome, OwnedHost};
use crate::access::fail_closed::FailClosedIndex;
use crate::access::reserved_fields::{self, ReservingObject};
use crate::derived::PointerKey;
use crate::phase::PhaseInput;
use crate::tls::client_auth::ClientAuths;

/// Compiles the hosts of one store. Shared parts are compiled once.
pub(crate) struct IngressHostCompiler<'a> {
    store: &'a Store,
    classes: &'a Classes<'a>,
    settings: &'a Settings,
    closures: &'a FailClosedIndex,
    policies: RoutePolicies<'a>,
    patterns: Patterns,
    /// The route that all hosts of a refused set share, by set.
    refused: HashMap<PointerKey, Arc<Route>>,
    tls: Arc<TlsPolicy>,
    now: Timestamp,
}

/// The result for one host.
#[derive(Default)]
pub(crate) struct CompiledHost {
    /// `None` if no object has rules for the host.
    pub host: Option<Arc<HostConfig>>,
    pub reserved: Vec<Reservation>,
    pub found: Vec<Diagnostic>,
    /// When to recompile the host even if nothing changes.
    pub recheck_at: Option<Timestamp>,
}

/// The owner of each path of a host, before the routes are built.
struct AssignedPaths<'a> {
    assignments: PathAssignments<'a>,
    canaries: Canaries<'a>,
    /// The set whose `from-to-www-redirect` applies.
    redirecting: Option<&'a Arc<RouteSet>>,
}

impl<'a> IngressHostCompiler<'a> {
    /// `tls` is the TLS policy of hosts without client certificates.
    pub fn new(input: PhaseInput<'a>, defaults: Arc<PolicyDefaults>, tls: Arc<TlsPolicy>) -> Self {
        let PhaseInput {
            store,
            classes,
            settings,
            now,
            ..
        } = input;
        let policies = RoutePolicies::new(store, settings, input.for_backends, defaults);
        Self {
            store,
            classes,
            settings,
            closures: input.fail_closed,
            policies,
            patterns: Patterns::default(),
            refused: HashMap::default(),
            tls,
            now,
        }
    }

    /// Compiles one host from all Ingresses that use it. Unchanged parts of `previous` are reused,
    /// so that they keep their counters.
    pub fn compile_host(
        &mut self,
        pattern: &HostPattern,
        clusters: &ClusterMap,
        previous: Option<&Arc<HostConfig>>,
    ) -> CompiledHost {
        let ingresses = HostIngresses::of(self.store, self.classes, self.settings, pattern);

        // If the process crashes here, the set with the most rules is the suspect.
        let largest = ingresses
            .sets
            .iter()
            .max_by_key(|set| ingresses.rules_of(set).len());
        // If several sets share the host, any of them could be the cause.
        let blame = if ingresses.sets.len() + ingresses.canaries.len() == 1 {
            Blame::Full
        } else {
            Blame::Partial
        };
        let _mark = largest.map(|set| mark(set.owner.kind, set.name(), blame));

        // The hosts of a large refused Ingress share one route, and need no merge.
        let mut compiled = match self.refused_host(&ingresses, clusters, previous) {
            None => self.merge(&ingresses, clusters, previous),
            host => CompiledHost {
                host,
                ..CompiledHost::default()
            },
        };

        // An alias copies its routes, whose problems are already reported for the original host.
        if ingresses.origin.is_some() {
            drop_copied_diagnostics(&ingresses, &mut compiled.found);
        }
        compiled
            .found
            .extend(ingresses.diagnose(self.store, self.classes, self.settings));
        compiled
    }

    /// Compiles the default backend for requests that match no rule.
    pub fn compile_unmatched(mut self, clusters: &ClusterMap) -> Option<Arc<HostConfig>> {
        let service = self.settings.default_backend_service.as_ref()?;

        // ingress-nginx does not apply `global-auth-url` to unknown hosts.
        let effects = Arc::new(Effects {
            global_login: Some(!self.settings.is_nginx()),
            ..Effects::default()
        });
        let root = RulePath {
            text: "/",
            pattern: None,
        };
        let (policy, refusal) = self.policies.for_path(&effects, root, Kind::Ingress);

        let owner = ObjectName::new("", "");
        let action = match refusal {
            Some(cause) => cause.of(ObjectRef::new(Kind::Ingress, &owner)).into(),
            None => RouteAction::Forward(routes::shared_key(
                ClusterKey::default_of(service),
                clusters,
            )),
        };
        let route = Route::catch_all(Kind::Ingress, owner, action, policy);
        let routes = PathMap::new([(PathMatch::Prefix, route.path.clone(), Arc::new(route))]);
        let snippet = self.settings.server_snippet.snippet();
        Some(Arc::new(HostConfig::new(
            HostPattern::Any,
            routes,
            None,
            snippet,
        )))
    }

    /// Merges the sets of a host: first assigns the paths, then compiles the options, then builds
    /// the routes.
    fn merge(
        &mut self,
        ingresses: &HostIngresses<'a, '_>,
        clusters: &ClusterMap,
        previous: Option<&Arc<HostConfig>>,
    ) -> CompiledHost {
        // Reuse the regular expressions that the previous version has compiled.
        if let Some(host) = previous {
            self.patterns.keep(host);
        }
        let mut found = Vec::new();
        let paths = self.assign_paths(ingresses, &mut found);

        // A named host without paths still exists: its requests get 404, not the routes of a
        // wildcard. The catch-all has nothing wider to hide, so it needs paths. Without any served
        // Ingress, a host has no owner and does not exist.
        let is_declared = *ingresses.host != HostPattern::Any && !ingresses.sets.is_empty();
        let ownership = match ingresses.ownership() {
            Some(ownership) if is_declared || !paths.assignments.is_empty() => ownership,
            _ => {
                return CompiledHost {
                    found,
                    ..CompiledHost::default()
                };
            }
        };

        let options = self.host_options(ingresses, ownership, previous, &mut found);
        let recheck_at = options.recheck_at;
        let mut host = self.build_host(ingresses, paths, options, clusters, previous, &mut found);
        // Passthrough comes last, because it depends on the guards of the finished route for `/`.
        host.passthrough = self.passthrough(&host, ingresses, &mut found);

        let objects = ingresses.sets.iter().map(|set| ReservingObject {
            owner: &set.owner,
            effects: &set.effects,
            rules: &[],
            is_authenticated_by_parent: false,
        });
        CompiledHost {
            host: Some(routes::reuse_host(host, previous, &self.policies.derived)),
            reserved: reserved_fields::collect(objects, self.settings),
            found,
            recheck_at,
        }
    }

    fn assign_paths(
        &mut self,
        ingresses: &HostIngresses<'a, '_>,
        found: &mut Vec<Diagnostic>,
    ) -> AssignedPaths<'a> {
        // One set can turn the paths of others into regular expressions, so that comes first.
        let syntax = RegexScope::of(ingresses, found);
        let mut assignments = self.assign_rule_paths(ingresses, &syntax, found);

        // Redirects and canaries depend on the paths that the rules have taken.
        let redirecting = self.redirect_www(ingresses, &mut assignments, found);
        self.redirect_as_nginx(&mut assignments);
        self.redirect_root(ingresses, &mut assignments, found);
        let canaries = self.assign_canaries(ingresses, &syntax, &assignments, found);

        AssignedPaths {
            assignments,
            canaries,
            redirecting,
        }
    }

    fn host_options(
        &self,
        ingresses: &HostIngresses<'a, '_>,
        ownership: OwnedHost<'_>,
        previous: Option<&Arc<HostConfig>>,
        found: &mut Vec<Diagnostic>,
    ) -> HostWide {
        let context = ClientAuths {
            store: self.store,
            settings: self.settings,
            tls: &self.tls,
            frontend: None,
            now: self.now,
        };
        let derived = &self.policies.derived;
        let auth = previous.and_then(|previous| previous.client_auth.as_ref());

        let mut options =
            HostWide::compile(context, derived, ownership, &ingresses.sets, auth, found);
        self.close_passthrough_of_guests(ingresses, &mut options, found);
        options
    }

    /// Builds a route for each assigned path, and assembles the host from them and its `options`.
    fn build_host(
        &mut self,
        ingresses: &HostIngresses<'a, '_>,
        paths: AssignedPaths<'a>,
        options: HostWide,
        clusters: &ClusterMap,
        previous: Option<&Arc<HostConfig>>,
        found: &mut Vec<Diagnostic>,
    ) -> HostConfig {
        let pattern = ingresses.host;
        let has_tls = self.check_tls(ingresses, paths.redirecting, found);
        let reservations = self.reservations(ingresses, &paths.assignments, found);
        let shared = RouteInputs {
            host: pattern,
            options: &options,
            tls_backends: passthrough::tls_backends(ingresses, self.settings),
            clusters,
        };

        // A guest's `server-snippet` gets the paths without a rule, if the owner has no use for
        // them.
        let guest = self.covering_guest(ingresses, &paths.assignments, &options);
        // In ingress-nginx, annotations also apply to the paths that no rule matches.
        let unmatched = self
            .covering_set(ingresses, &paths.assignments)
            .filter(|_| guest.is_none())
            .map(|set| self.unmatched(set, &shared, previous));
        let routes =
            self.build_routes(paths.assignments, guest, &paths.canaries, &shared, previous);
        // An Ingress has no Gateway whose annotations would supply defaults (`None`).
        let (mut location_route, mut guest_locations) = options.location_routes(
            pattern,
            &ingresses.sets,
            &routes,
            None,
            self.store,
            &mut self.policies,
        );

        // Unenforced guards can make locations and paths fail closed. An alias follows its original
        // host. An Ingress has no listener that could close them too (`None`).
        let locations = location_route.iter_mut().chain(&mut guest_locations);
        self.closures.close_locations(locations, None);
        let origin = ingresses.origin.unwrap_or(pattern);
        let routes = self.closures.close_paths(self.store, origin, routes);

        // A guest's regular expressions must not take the paths of other namespaces.
        let routes = routes.reserving(&reservations);

        HostConfig {
            guest_location_routes: guest_locations.into(),
            unmatched,
            has_tls,
            tls: options.tls,
            client_request: options.client_rules.request,
            location_route,
            owner: options.owner,
            ..HostConfig::new(
                pattern.clone(),
                routes,
                options.client_auth,
                options.snippet,
            )
        }
    }

    /// Returns whether the owner has `spec.tls`, which redirects the host to HTTPS. If not, warns
    /// the objects that may expect HTTPS. `redirecting` is the Ingress whose `from-to-www-redirect`
    /// uses this host.
    fn check_tls(
        &self,
        ingresses: &HostIngresses<'a, '_>,
        redirecting: Option<&'a Arc<RouteSet>>,
        found: &mut Vec<Diagnostic>,
    ) -> bool {
        // Rules without a host have no certificate of their own, so there is no HTTPS to redirect
        // to.
        if *ingresses.host == HostPattern::Any {
            return false;
        }

        let requests_tls = |set: &Arc<RouteSet>| !set.tls.is_empty();
        let oldest = ingresses.own().next();
        let has_tls = match oldest {
            Some(_) => ingresses.own().any(requests_tls),
            // A host without rules may exist only for `from-to-www-redirect`.
            None => redirecting.is_some_and(requests_tls),
        };
        if has_tls {
            return true;
        }

        // A guest is a namespace that does not own the host, so its `spec.tls` must not redirect
        // the owner's paths.
        for guest in ingresses.guests().filter(|set| requests_tls(set)) {
            let consequence = "redirects only the paths of its own namespace to HTTPS. For the \
                               whole host, add spec.tls to one of the owner's Ingresses";
            found.extend(ingresses.report(
                guest,
                "spec.tls".into(),
                GuestOutcome::Limited,
                consequence,
            ));
        }

        // With passthrough, the backend presents the certificate.
        let is_passed_through = self.settings.enable_ssl_passthrough
            && ingresses
                .own()
                .any(|set| set.host_effects.passthrough.is_some());
        // With the local CA enabled, users expect a certificate for names under `.test` and
        // `.localhost`, but it is only issued on request in `spec.tls`. Other names are not assumed
        // to be meant for that CA.
        if let Some(set) = oldest
            && !is_passed_through
            && self.settings.local_ca
            && is_for_development(&ingresses.host.to_string())
        {
            let message = format!(
                "The local CA issues no certificate for {0}. To get one, add tls: [{{ hosts: \
                 [\"{0}\"] }}] to spec.",
                ingresses.host
            );
            found.push(set.warning("spec.tls", Reason::TlsNotRequested, message));
        }
        false
    }

    /// Applies the `app-root` annotation of the set that serves `/`. With
    /// `ingress-nginx-behavior`, the oldest permitted `app-root` applies, whichever set serves `/`.
    fn redirect_root(
        &self,
        ingresses: &HostIngresses<'a, '_>,
        assignments: &mut PathAssignments<'a>,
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

        let served = self.serving(ingresses, assignments);

        // Regular expressions can exhaust the work allowance. The set that serves `/` is then
        // unknown, so nothing is redirected.
        let Some(root) = work::bounded(|| served.find("/").map(|claim| claim.set)) else {
            return;
        };
        drop(served);

        // A guest, a namespace that does not own the host, must not redirect a root that another
        // namespace serves.
        let may_redirect = |set: &&Arc<RouteSet>| {
            !ingresses.is_guest(set)
                || root.is_none_or(|root| root.owner.shares_namespace_with(&set.owner))
        };
        let deciding = if self.is_nginx() {
            for guest in stating.clone().filter(|set| !may_redirect(set)) {
                let field = annotations::field_in(guest, "app-root", self.settings);
                let consequence = "has no effect there: remove it";
                found.extend(ingresses.report(guest, field, GuestOutcome::Limited, consequence));
            }
            stating.find(may_redirect)
        } else {
            // If no rule serves `/`, the set whose annotations apply to the paths without a rule
            // decides.
            root.or_else(|| self.covering_set(ingresses, assignments))
        };

        if let Some(set) = deciding
            && let Some(redirect) = &set.host_effects.app_root
        {
            let action = PathAction::Redirect(redirect.clone());
            assignments.insert(
                (PathMatch::Exact, "/".into()),
                PathAssignment { set, action },
            );
        }
    }

    /// Redirects requests that no rule of the host matches to the host with or without `www.`, if a
    /// set requests it (`from-to-www-redirect`). Returns that set.
    fn redirect_www(
        &self,
        ingresses: &HostIngresses<'a, '_>,
        assignments: &mut PathAssignments<'a>,
        found: &mut Vec<Diagnostic>,
    ) -> Option<&'a Arc<RouteSet>> {
        let (HostPattern::Exact(name), None) = (ingresses.host, ingresses.origin) else {
            return None;
        };

        let set = *ingresses.redirecting.first()?;
        let location = LocationTemplate::of_host(name.with_or_without_www()?.as_str());
        let redirect = Redirect {
            status: Redirect::status(self.settings.http_redirect_code),
            location,
            is_guard: false,
        };
        let assignment = PathAssignment {
            set,
            action: PathAction::Redirect(redirect.into()),
        };
        guests::assign_catch_all(ingresses, assignments, assignment, found);
        Some(set)
    }
}

/// Drops the diagnostics about routes that an alias copies, which are reported for the original
/// host. Keeps those that involve a set with rules for the alias itself.
fn drop_copied_diagnostics(ingresses: &HostIngresses<'_, '_>, found: &mut Vec<Diagnostic>) {
    let with_rules: Vec<_> = ingresses
        .sets
        .iter()
        .chain(&ingresses.canaries)
        .filter(|set| set.has_host(ingresses.host))
        .map(|set| Some(set.object()))
        .collect();

    found.retain(|diagnostic| {
        with_rules.contains(&diagnostic.object)
            || (diagnostic.reason == Reason::HostContested && !with_rules.is_empty())
    });
}
