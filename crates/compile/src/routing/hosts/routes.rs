//! Builds routes from the assigned paths and their canaries. Unchanged routes keep their `Arc` and
//! their counters.

use std::collections::BTreeSet;
use std::sync::Arc;

use ahash::HashMap;
use portcullis_base::names::HostPattern;
use portcullis_base::names::kind::Kind;
use portcullis_snapshot::backends::clusters::{ClusterKey, ClusterMap};
use portcullis_snapshot::routing::fail_closed::{FailClosed, FailClosedCause};
use portcullis_snapshot::routing::hosts::{
    BackendProtocol, Canary, HostConfig, Route, RouteAction, RoutePolicy,
};
use portcullis_snapshot::routing::paths::patterns::PathPattern;
use portcullis_snapshot::routing::paths::{PathMap, PathMatch};
use portcullis_snapshot::routing::redirects::Redirect;
use portcullis_snapshot::routing::rewrites::Rewrite;
use portcullis_store::objects::PathType;
use portcullis_store::routes::effects::Effects;
use portcullis_store::routes::{PathRule, RouteSet, RuleAction, RuleField, ServiceBackend};

use super::IngressHostCompiler;
use super::assignments::{PathAction, PathAssignment, PathAssignments};
use super::canaries::{Canaries, CanaryRule};
use super::paths::PathKey;
use super::policies::RulePath;
use crate::derived::{Derived, PointerKey, RoutePolicyChange};
use crate::routing::host_wide::HostWide;
use crate::same;

/// The inputs that all routes of a host share.
pub(super) struct RouteInputs<'h> {
    pub host: &'h HostPattern,
    pub options: &'h HostWide,
    pub tls_backends: BTreeSet<&'h ServiceBackend>,
    pub clusters: &'h ClusterMap,
}

impl<'a> IngressHostCompiler<'a> {
    /// Builds a host's path map. A path that stays with its Ingress keeps the counters of its route
    /// in `previous`. `covering_guest` is the guest whose `server-snippet` gets the paths without a
    /// rule.
    pub(super) fn build_routes(
        &mut self,
        assignments: PathAssignments<'a>,
        covering_guest: Option<&Arc<RouteSet>>,
        canaries: &Canaries<'a>,
        common: &RouteInputs<'_>,
        previous: Option<&Arc<HostConfig>>,
    ) -> PathMap<Arc<Route>> {
        let entries = previous.into_iter().flat_map(|host| host.routes.entries());
        let before: HashMap<_, _> = entries
            .map(|(kind, path, route)| ((kind, path, &route.owner), route))
            .collect();

        let mut routes = Vec::with_capacity(assignments.len());
        let mut patterns = HashMap::default();
        for (key, assignment) in assignments {
            let (kind, path) = &key;
            let pattern = self.compiled_pattern(&key, &assignment).cloned();
            let previous = before
                .get(&(*kind, &**path, assignment.set.name()))
                .copied();
            let mut route = self.build_route(&key, &assignment, pattern.as_ref(), common);

            // Only a route that forwards can have a canary.
            if let (RouteAction::Forward(_), Some(canary)) = (&route.action, canaries.get(&key)) {
                route.canary = self.canary(&route, *kind, canary, common.clusters, previous);
            }

            let route = reuse_route(route, previous, &self.policies.derived);
            let (kind, path) = key;
            if let Some(pattern) = pattern {
                patterns.insert(path.clone(), pattern);
            }
            routes.push((kind, path, route));
        }

        // The guest's snippet can forward requests, so its route goes into the path map. The checks
        // for other readings of a path, which are the ways a backend could interpret it, then find
        // that route too.
        if let Some(guest) = covering_guest {
            let route = self.route_without_rule(guest, Arc::default(), common);
            let previous = before.get(&(PathMatch::Prefix, "/", guest.name())).copied();
            let route = reuse_route(route, previous, &self.policies.derived);
            routes.push((PathMatch::Prefix, "/".into(), route));
        }
        PathMap::with_patterns(routes, |text| patterns.get(text).cloned())
    }

    /// Returns the route for paths without a rule. It applies the annotations of `set`, and then
    /// forwards to the default backend or responds with 404.
    pub(super) fn unmatched(
        &mut self,
        set: &Arc<RouteSet>,
        common: &RouteInputs<'_>,
        previous: Option<&Arc<HostConfig>>,
    ) -> Arc<Route> {
        let route = self.route_without_rule(set, set.effects.clone(), common);
        let previous = previous
            .and_then(|host| host.unmatched.as_ref())
            .filter(|old| old.owner == *set.name() && old.host == *common.host);
        reuse_route(route, previous, &self.policies.derived)
    }

    /// Builds a catch-all route with `effects` that forwards to the default backend, or responds
    /// with 404.
    fn route_without_rule(
        &mut self,
        set: &Arc<RouteSet>,
        effects: Arc<Effects>,
        common: &RouteInputs<'_>,
    ) -> Route {
        let rule = PathRule {
            field: RuleField::DefaultBackend,
            path: "/".into(),
            path_type: PathType::Prefix,
            answer: RuleAction::NotFound,
            effects,
        };
        let assignment = PathAssignment::for_rule(set, &rule);
        let mut route =
            self.build_route(&(PathMatch::Prefix, "/".into()), &assignment, None, common);

        // A fixed response covers only the paths of its rules.
        if let RouteAction::Respond(_) = route.action {
            route.action = RouteAction::NotFound;
        }

        let derived = &self.policies.derived;
        if let (RouteAction::NotFound, Some(service)) =
            (&route.action, &self.settings.default_backend_service)
        {
            route.action =
                RouteAction::Forward(shared_key(ClusterKey::default_of(service), common.clusters));
            // These options describe the Ingress's Services, not the default backend.
            derived.change(
                &mut route.policy,
                RoutePolicyChange::DefaultBackend,
                |policy| {
                    policy.protocol = BackendProtocol::Http1;
                    policy.backend_mtls = false;
                    policy.backend_tls = None;
                    policy.affinity = None;
                },
            );
        }
        route
    }

    /// Returns the policy for an assigned path, and the reason why its route fails closed, if it
    /// does.
    fn route_policy(
        &mut self,
        assignment: &PathAssignment<'_>,
        path: RulePath<'_>,
        common: &RouteInputs<'_>,
    ) -> (Arc<RoutePolicy>, Option<FailClosed>) {
        let effects = &match &assignment.action {
            PathAction::Rule(rule) => match &rule.answer {
                RuleAction::Forward(backend) if common.tls_backends.contains(backend) => {
                    // This backend is also used for `ssl-passthrough`, so it expects TLS.
                    self.policies.with_tls(&rule.effects)
                }
                _ => rule.effects.clone(),
            },
            // The rule's path is invalid, so the route rejects requests, but it keeps the rule's
            // options.
            PathAction::Refusal(rule) => rule.effects.clone(),
            // These routes come from an annotation or a missing slash, not from a rule, so they use
            // the options of the whole Ingress.
            PathAction::Redirect(_) | PathAction::Closed(_) => assignment.set.effects.clone(),
        };
        let (mut policy, own_cause) = self.policies.for_path(effects, path, Kind::Ingress);

        // The host's options change the policy even if the route already fails closed.
        let derived = &self.policies.derived;
        let options = common.options;
        let tls_cause = options.inherit_backend_tls(
            assignment.set.name(),
            effects,
            (self.store, self.policies.for_backends),
            &mut policy,
            derived,
        );
        let owner = Some(&assignment.set.owner);
        options.client_rules.apply(
            owner,
            &assignment.set.name().namespace,
            &mut policy,
            derived,
        );
        let by_host = options.apply(assignment.set.name(), &mut policy, derived);

        let by_route = own_cause
            .or(tls_cause)
            .map(|cause| cause.of(assignment.set.object()));
        let mut fail_closed = by_host.or(by_route);

        // An unenforced guard can also make the route fail closed. ACME challenges are exempt, so
        // that certificates still renew.
        if fail_closed.is_none() && !policy.is_challenge {
            fail_closed = self
                .closures
                .for_ingress(assignment.set, assignment.backend());
        }
        (policy, fail_closed)
    }

    /// Builds the route for one assigned path, without its canary. `pattern` is set if the path is
    /// a regular expression.
    fn build_route(
        &mut self,
        (kind, path): &PathKey,
        assignment: &PathAssignment<'_>,
        pattern: Option<&Arc<PathPattern>>,
        common: &RouteInputs<'_>,
    ) -> Route {
        let rule_path = RulePath {
            text: path,
            pattern,
        };
        let (policy, fail_closed) = self.route_policy(assignment, rule_path, common);
        let action = match fail_closed {
            Some(fail_closed) => fail_closed.into(),
            None => self.action(assignment, common.clusters),
        };

        // A route that does not forward still records the Service that it keeps requests from, so
        // that it still counts as being in front of that Service.
        let withheld = if let PathAction::Rule(rule) | PathAction::Refusal(rule) =
            &assignment.action
            && let RuleAction::Forward(backend) = &rule.answer
            && !action.forwards()
        {
            [backend.service.clone()].into()
        } else {
            Box::default()
        };

        // Rewrites and fallback backends only matter for a valid rule. The other actions forward
        // nothing.
        let rule = match assignment.action {
            PathAction::Rule(rule) => Some(rule),
            _ => None,
        };

        Route {
            host: common.host.clone(),
            path: path.clone(),
            owner: assignment.set.name().clone(),
            kind: Kind::Ingress,
            created: assignment.set.owner.created,
            rewrite: rule.and_then(|rule| self.rewrite(assignment.set, rule, pattern, &policy)),
            policy: fit_cookie_path(policy, *kind, &self.policies.derived),
            action,
            withheld,
            fallback: rule.and_then(|rule| fallback(rule, common.clusters)),
            canary: None,
            conditional: None,
            stats: Arc::default(),
            service_stats: None,
        }
    }

    /// Builds the canary for the route `main`. Returns `None` if the canary's rule has no backend.
    fn canary(
        &mut self,
        main: &Route,
        kind: PathMatch,
        canary: &CanaryRule<'a>,
        clusters: &ClusterMap,
        previous: Option<&Arc<Route>>,
    ) -> Option<Box<Canary>> {
        let RuleAction::Forward(backend) = &canary.rule.answer else {
            return None;
        };
        let effects = &canary.rule.effects;
        let by_service = effects
            .backend
            .by_service
            .unwrap_or(self.settings.service_upstream);

        let mut policy = main.policy.clone();
        let derived = &self.policies.derived;

        // A sticky canary inherits the main route's session affinity. Any other uses its own.
        if !canary.rules.sticky {
            let change = RoutePolicyChange::Affinity(effects.affinity.as_ref().map(PointerKey::of));
            derived.change(&mut policy, change, |policy| {
                policy.affinity.clone_from(&effects.affinity)
            });
            policy = fit_cookie_path(policy, kind, derived);
        }

        // The canary inherits the main route's guards, so it denies the same clients.
        let route = Route {
            action: forward(backend, by_service, clusters),
            policy,
            canary: None,
            stats: Arc::default(),
            ..main.clone()
        };
        let previous = previous.and_then(|route| route.canary.as_ref());
        let route = reuse_route(route, previous.map(|canary| &canary.route), derived);
        Some(Box::new(Canary {
            rules: canary.rules.clone(),
            route,
        }))
    }

    /// Returns the action for a route that does not already fail closed.
    fn action(&self, assignment: &PathAssignment<'_>, clusters: &ClusterMap) -> RouteAction {
        let (rule, answer) = match &assignment.action {
            PathAction::Redirect(redirect) => return RouteAction::Redirect(redirect.clone()),
            PathAction::Closed(annotation) => {
                return FailClosedCause::Annotation(annotation)
                    .of(assignment.set.object())
                    .into();
            }
            PathAction::Refusal(rule) => (rule, &RuleAction::Refuse),
            PathAction::Rule(rule) => (rule, &rule.answer),
        };

        match (own_response(None, &rule.effects), answer) {
            // A refused path may still redirect, but it must not send a fixed response.
            (None | Some(RouteAction::Respond(_)), RuleAction::Refuse) => {
                FailClosedCause::Path.of(assignment.set.object()).into()
            }
            (Some(response), _) => response,
            (None, RuleAction::Forward(backend)) => {
                let by_service = rule
                    .effects
                    .backend
                    .by_service
                    .unwrap_or(self.settings.service_upstream);
                forward(backend, by_service, clusters)
            }
            (None, RuleAction::NotFound) => RouteAction::NotFound,
        }
    }

    /// Returns the changes that a rule makes to forwarded requests, if there are any.
    fn rewrite(
        &self,
        set: &RouteSet,
        rule: &PathRule,
        pattern: Option<&Arc<PathPattern>>,
        policy: &RoutePolicy,
    ) -> Option<Box<Rewrite>> {
        let rewriting = &rule.effects.rewriting;
        let host = rewriting
            .host
            .as_ref()
            .and_then(|host| host.of(&rule.answer));
        // As in ingress-nginx, a target that equals the rule's path is not a rewrite. With
        // `ingress-nginx-behavior`, a `Prefix` path gains a trailing slash before that
        // comparison, so the two differ.
        let gains_slash = self.adds_slash(set, rule);
        let target = rewriting
            .target
            .as_ref()
            .filter(|target| gains_slash || target.as_str() != &*rule.path)
            .cloned();

        let prefix = rewriting.prefix.clone();
        let groups = target.as_ref().map_or(0, |target| target.groups());
        let groups = groups.max(prefix.as_ref().map_or(0, |prefix| prefix.groups()));
        let redirect = rewriting.redirect.clone();
        let mut rewrite = Rewrite {
            pattern: None,
            path: rewriting.path_change(),
            target,
            redirect,
            host,
            prefix,
        };

        // The pattern is kept only if something needs its captures: the target or prefix
        // (`groups`), the redirect, or a snippet or `upstream-hash-by` (`has_readers`).
        let has_readers = reads_groups(policy, pattern);
        if groups > 0 || rewrite.redirect.is_some() || has_readers {
            rewrite.pattern = pattern.cloned();
        }

        // Those readers get the captures through the rewrite, so it must exist even if it changes
        // nothing.
        (!rewrite.is_empty() || has_readers).then(|| Box::new(rewrite))
    }
}

/// Returns the redirect or fixed response that a route sends instead of forwarding. `filter` is a
/// Gateway API redirect, which takes precedence.
pub(crate) fn own_response(
    filter: Option<Arc<Redirect>>,
    effects: &Effects,
) -> Option<RouteAction> {
    let redirect = filter.or_else(|| effects.redirect.clone());
    redirect
        .map(RouteAction::Redirect)
        .or_else(|| effects.response.clone().map(RouteAction::Respond))
}

/// Sets the session cookie's default path to `/` if the route's path is a regular expression, which
/// a cookie cannot use.
pub(crate) fn fit_cookie_path(
    mut policy: Arc<RoutePolicy>,
    kind: PathMatch,
    derived: &Derived,
) -> Arc<RoutePolicy> {
    if kind == PathMatch::Pattern
        && policy
            .affinity
            .as_ref()
            .is_some_and(|affinity| affinity.cookie.path.is_none())
    {
        derived.change(&mut policy, RoutePolicyChange::CookieOfRoot, |policy| {
            if let Some(affinity) = &mut policy.affinity {
                Arc::make_mut(affinity).cookie.path = Some("/".into());
            }
        });
    }
    policy
}

fn forward(backend: &ServiceBackend, by_service: bool, clusters: &ClusterMap) -> RouteAction {
    RouteAction::Forward(shared_key(
        ClusterKey {
            by_service,
            ..backend.cluster()
        },
        clusters,
    ))
}

/// Returns the backend that is used while the rule's Service has no endpoints.
fn fallback(rule: &PathRule, clusters: &ClusterMap) -> Option<Arc<ClusterKey>> {
    let RuleAction::Forward(_) = rule.answer else {
        return None;
    };
    let service = rule.effects.backend.fallback.as_ref()?;
    Some(shared_key(ClusterKey::default_of(service), clusters))
}

/// Reuses the key of an existing cluster, so that routes share one allocation.
pub(crate) fn shared_key(key: ClusterKey, clusters: &ClusterMap) -> Arc<ClusterKey> {
    let known = clusters.get(&key).map(|cluster| cluster.key.clone());
    known.unwrap_or_else(|| Arc::new(key))
}

/// Returns `previous` if it is equal to `new`. Otherwise the new route takes over its counters.
fn reuse_route(new: Route, previous: Option<&Arc<Route>>, derived: &Derived) -> Arc<Route> {
    let Some(previous) = previous else {
        return Arc::new(new);
    };
    let acts_alike = previous.action == new.action
        && derived.equal(&previous.policy, &new.policy)
        && previous.withheld == new.withheld
        && previous.fallback == new.fallback;
    if acts_alike
        && previous.created == new.created
        && previous.rewrite == new.rewrite
        && previous.canary == new.canary
    {
        return previous.clone();
    }

    Arc::new(Route {
        stats: previous.stats.clone(),
        ..new
    })
}

pub(super) fn reuse_host(
    new: HostConfig,
    previous: Option<&Arc<HostConfig>>,
    derived: &Derived,
) -> Arc<HostConfig> {
    match previous {
        Some(previous) if is_same_host(previous, &new, derived) => previous.clone(),
        _ => Arc::new(new),
    }
}

/// Returns whether `previous` can stay in the snapshot. Most parts are compared by address, because
/// `new` already reuses the unchanged ones.
fn is_same_host(previous: &HostConfig, new: &HostConfig, derived: &Derived) -> bool {
    // Location routes are rebuilt in each compile, so they cannot be compared by address.
    let [old_routes, new_routes] = [previous, new].map(|host| {
        host.location_route
            .iter()
            .chain(&host.guest_location_routes)
    });
    let has_same_locations = old_routes.clone().count() == new_routes.clone().count()
        && old_routes.zip(new_routes).all(|(old, new)| {
            old.action == new.action
                && derived.equal(&old.policy, &new.policy)
                && Arc::ptr_eq(&old.stats, &new.stats)
                && old.created == new.created
        });

    // `has_tls` says that an Ingress has a `tls` section, which redirects plain HTTP, while `tls`
    // is the host's own policy for versions and cipher suites. `reserves_like` compares the paths
    // that another namespace's regular expressions must not match.
    previous.has_tls == new.has_tls
        && has_same_locations
        && derived.equal_if_set(previous.snippet.as_ref(), new.snippet.as_ref())
        && same(&previous.tls, &new.tls)
        && previous.owner == new.owner
        && previous.passthrough == new.passthrough
        && same(&previous.unmatched, &new.unmatched)
        && same(&previous.client_auth, &new.client_auth)
        && same(&previous.client_request, &new.client_request)
        && previous.routes.reserves_like(&new.routes)
        && previous.routes.iter().count() == new.routes.iter().count()
        && previous.routes.entries().zip(new.routes.entries()).all(
            |((old_kind, old_path, old), (kind, path, route))| {
                old_kind == kind && old_path == path && Arc::ptr_eq(old, route)
            },
        )
}

/// Returns whether a snippet or `upstream-hash-by` reads the path's capture groups.
pub(crate) fn reads_groups(policy: &RoutePolicy, pattern: Option<&Arc<PathPattern>>) -> bool {
    let snippet = policy.snippet.as_ref();
    let hash = policy.hash_by.as_ref();
    let has_reader = snippet.is_some_and(|snippet| snippet.reads_groups)
        || hash.is_some_and(|hash| hash.key.has_groups());
    has_reader && pattern.is_some_and(|pattern| pattern.groups() > 0)
}
