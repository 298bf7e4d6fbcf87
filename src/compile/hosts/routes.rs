//! Builds routes from claims and their canaries. Unchanged routes keep their `Arc` and their counters.

use std::sync::Arc;

use ahash::HashMap;

use super::Hosts;
use super::canaries::{Canaries, CanaryRule};
use super::claims::{Claimed, PathClaim, PathClaims};
use super::policies::GLOBAL_AUTH;
use crate::compile::host_wide::HostWide;
use crate::names::HostPattern;
use crate::names::kind::Kind;
use crate::names::object::ObjectName;
use crate::routes::{Rule, RuleAction, ServiceBackend};
use crate::snapshot::affinity::Affinity;
use crate::snapshot::clusters::{ClusterKey, ClusterMap};
use crate::snapshot::hosts::{Canary, Host, Route, RouteAction, RoutePolicy};
use crate::snapshot::paths::{PathMap, PathMatch};
use crate::snapshot::rewrites::Rewrite;

impl<'a> Hosts<'a> {
    /// The routes of `host`.
    pub(super) fn routes(
        &mut self,
        host: &HostPattern,
        claims: PathClaims<'a>,
        canaries: &Canaries<'a>,
        options: &HostWide,
        clusters: &ClusterMap,
        previous: Option<&Arc<Host>>,
    ) -> PathMap<Arc<Route>> {
        let entries = previous.into_iter().flat_map(|host| host.routes.entries());
        let before: HashMap<_, _> =
            entries.map(|(kind, path, route)| ((kind, path, &route.ingress), route)).collect();
        let mut routes = Vec::with_capacity(claims.len());
        for (key, claim) in claims {
            let (kind, path) = &key;
            let owner = claim.set.name();
            let previous = before.get(&(*kind, &**path, owner)).copied();
            let (rule, effects) = match &claim.claimed {
                Claimed::Rule(rule) => (Some(*rule), &rule.effects),
                Claimed::Refusal(rule) => (None, &rule.effects),
                Claimed::Redirect(_) => (None, &claim.set.effects),
            };
            // ACME challenges always arrive over plain HTTP.
            let is_unredirected = self.is_unredirected(path);
            let resolved = self.policies.of(effects);
            let policy = if is_unredirected { &resolved.unredirected } else { &resolved.policy };
            let (mut policy, mut own_refusal) = (policy.clone(), resolved.refusal);
            if starts_with_any(path, &self.settings.no_auth_locations) {
                policy = self.policies.without_global_auth(policy, effects);
                own_refusal = own_refusal.filter(|setting| *setting != GLOBAL_AUTH);
            }
            let refusal = options.apply(owner, &mut policy).or(own_refusal);
            let mut route = Route {
                host: host.clone(),
                path: path.clone(),
                ingress: owner.clone(),
                kind: Kind::Ingress,
                created: claim.set.owner.created,
                policy: fit(policy, *kind),
                action: match refusal {
                    Some(annotation) => RouteAction::Refuse(annotation),
                    None => self.action(&claim, clusters),
                },
                fallback: rule.and_then(|rule| fallback(rule, clusters)),
                rewrite: rule.and_then(|rule| self.rewrite(rule)),
                canary: None,
                conditional: None,
                stats: Arc::default(),
            };
            if let (RouteAction::Forward(_), Some(canary)) = (&route.action, canaries.get(&key)) {
                route.canary = self.canary(&route, *kind, canary, clusters, previous);
            }
            let route = reuse_route(route, previous);
            routes.push((key.0, key.1, route));
        }
        PathMap::with_patterns(routes, |text| self.patterns.get(text).cloned())
    }

    /// The canary of the route `main`.
    fn canary(
        &mut self,
        main: &Route,
        kind: PathMatch,
        canary: &CanaryRule<'a>,
        clusters: &ClusterMap,
        previous: Option<&Arc<Route>>,
    ) -> Option<Box<Canary>> {
        let RuleAction::Forward(backend) = &canary.rule.answer else { return None };
        let effects = &canary.rule.effects;
        let by_service = effects.backend.by_service.unwrap_or(self.settings.service_upstream);
        let mut policy = main.policy.clone();
        if !canary.rules.sticky {
            let affinity = effects.affinity.clone();
            policy = fit(Arc::new(RoutePolicy { affinity, ..(*policy).clone() }), kind);
        }
        // A client that the main route denies is denied here too.
        let route = Route {
            action: forward(backend, by_service, clusters),
            policy,
            canary: None,
            stats: Arc::default(),
            ..main.clone()
        };
        let previous = previous.and_then(|route| route.canary.as_ref());
        let route = reuse_route(route, previous.map(|canary| &canary.route));
        Some(Box::new(Canary { rules: canary.rules.clone(), route }))
    }

    fn action(&self, claim: &PathClaim<'_>, clusters: &ClusterMap) -> RouteAction {
        let (rule, answer) = match &claim.claimed {
            Claimed::Redirect(redirect) => return RouteAction::Redirect(redirect.clone()),
            Claimed::Refusal(rule) => (rule, &RuleAction::Refuse),
            Claimed::Rule(rule) => (rule, &rule.answer),
        };
        if let Some(redirect) = &rule.effects.redirect {
            return RouteAction::Redirect(redirect.clone());
        }
        match answer {
            RuleAction::Forward(backend) => {
                let by_service = rule.effects.backend.by_service.unwrap_or(self.settings.service_upstream);
                forward(backend, by_service, clusters)
            }
            RuleAction::NotFound => RouteAction::NotFound,
            RuleAction::Refuse => RouteAction::Refuse("path"),
        }
    }

    /// The changes that a rule makes to forwarded requests.
    fn rewrite(&self, rule: &Rule) -> Option<Box<Rewrite>> {
        let rewriting = &rule.effects.rewriting;
        let host = rewriting.host.as_ref().and_then(|host| host.of(&rule.answer));
        let target = rewriting.target.as_ref().filter(|target| target.as_str() != &*rule.path).cloned();
        let prefix = rewriting.prefix.clone();
        let groups = target.as_ref().map_or(0, |target| target.groups());
        let groups = groups.max(prefix.as_ref().map_or(0, |prefix| prefix.groups()));
        let redirect = rewriting.redirect.clone();
        let mut rewrite = Rewrite { pattern: None, target, redirect, path: None, host, prefix };
        if groups > 0 || rewrite.redirect.is_some() {
            rewrite.pattern = self.patterns.get(&rule.path).cloned();
        }
        (!rewrite.is_empty()).then(|| Box::new(rewrite))
    }

    /// Whether a path is served over plain HTTP even if its host requires HTTPS.
    fn is_unredirected(&self, path: &str) -> bool {
        starts_with_any(path, &self.settings.no_tls_redirect_locations)
    }
}

pub(in crate::compile) fn starts_with_any(path: &str, locations: &[String]) -> bool {
    locations.iter().any(|location| !location.is_empty() && path.starts_with(location.as_str()))
}

/// Adapts a policy to the kind of path: a cookie cannot have a regular expression as its path, so it gets `/`.
pub(in crate::compile) fn fit(policy: Arc<RoutePolicy>, kind: PathMatch) -> Arc<RoutePolicy> {
    match &policy.affinity {
        Some(affinity) if kind == PathMatch::Pattern && affinity.cookie.path.is_none() => {
            let mut affinity = Affinity::clone(affinity);
            affinity.cookie.path = Some("/".into());
            Arc::new(RoutePolicy { affinity: Some(Arc::new(affinity)), ..(*policy).clone() })
        }
        _ => policy,
    }
}

fn forward(backend: &ServiceBackend, by_service: bool, clusters: &ClusterMap) -> RouteAction {
    let ServiceBackend { service, port } = backend.clone();
    RouteAction::Forward(shared(ClusterKey { service, port, by_service }, clusters))
}

/// The backend that is used while the rule's Service has no endpoints.
fn fallback(rule: &Rule, clusters: &ClusterMap) -> Option<Arc<ClusterKey>> {
    let RuleAction::Forward(_) = rule.answer else { return None };
    let service = rule.effects.backend.fallback.as_ref()?;
    Some(shared(ClusterKey::default_of(service), clusters))
}

/// The route of requests that no rule matches.
pub(super) fn unmatched(service: &ObjectName, policy: Arc<RoutePolicy>, clusters: &ClusterMap) -> Route {
    Route {
        host: HostPattern::Any,
        path: "/".into(),
        ingress: ObjectName::new("", ""),
        kind: Kind::Ingress,
        created: None,
        action: RouteAction::Forward(shared(ClusterKey::default_of(service), clusters)),
        fallback: None,
        rewrite: None,
        policy,
        canary: None,
        conditional: None,
        stats: Arc::default(),
    }
}

/// Reuses the key of an existing cluster, so that routes share one allocation.
pub(in crate::compile) fn shared(key: ClusterKey, clusters: &ClusterMap) -> Arc<ClusterKey> {
    let known = clusters.get(&key).map(|cluster| cluster.key.clone());
    known.unwrap_or_else(|| Arc::new(key))
}

fn reuse_route(new: Route, previous: Option<&Arc<Route>>) -> Arc<Route> {
    let Some(previous) = previous else { return Arc::new(new) };
    let same =
        previous.action == new.action && previous.policy == new.policy && previous.fallback == new.fallback;
    if same
        && previous.created == new.created
        && previous.rewrite == new.rewrite
        && previous.canary == new.canary
    {
        return previous.clone();
    }
    Arc::new(Route { stats: previous.stats.clone(), ..new })
}

pub(super) fn reuse_host(new: Host, previous: Option<&Arc<Host>>) -> Arc<Host> {
    let same = |previous: &&Arc<Host>| {
        let auths = previous.client_auth.as_ref().zip(new.client_auth.as_ref());
        previous.has_tls == new.has_tls
            && previous.snippet == new.snippet
            && previous.tls.as_ref().map(Arc::as_ptr) == new.tls.as_ref().map(Arc::as_ptr)
            && previous.passthrough == new.passthrough
            && auths.map_or(previous.client_auth.is_none() == new.client_auth.is_none(), |(a, b)| {
                Arc::ptr_eq(a, b)
            })
            && previous.routes.reserves_like(&new.routes)
            && previous.routes.iter().count() == new.routes.iter().count()
            && previous.routes.entries().zip(new.routes.entries()).all(
                |((old_kind, old_path, old), (kind, path, route))| {
                    old_kind == kind && old_path == path && Arc::ptr_eq(old, route)
                },
            )
    };
    match previous.filter(same) {
        Some(previous) => previous.clone(),
        None => Arc::new(new),
    }
}
