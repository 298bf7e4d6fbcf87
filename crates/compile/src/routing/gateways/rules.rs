//! Compiles one match of a rule into a route: settings first, then annotations, then filters.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use portcullis_base::names::kind::Kind;
use portcullis_base::names::{HostPattern, shared_name};
use portcullis_certs::keys::KeyPair;
use portcullis_snapshot::Snapshot;
use portcullis_snapshot::backends::clusters::ClusterKey;
use portcullis_snapshot::routing::fail_closed::{FailClosed, FailClosedCause};
use portcullis_snapshot::routing::hosts::{BackendProtocol, Route, RouteAction, RoutePolicy};
use portcullis_snapshot::routing::mirror::{RouteMirrors, ServiceMirror};
use portcullis_snapshot::routing::rewrites::Rewrite;
use portcullis_store::Store;
use portcullis_store::routes::ServiceBackend;
use portcullis_store::routes::effects::{Effects, RouteDefaults};
use portcullis_store::routes::gateway::{
    BackendRef, Filters, GatewayRoute, GatewayRule, RuleMatch,
};
use portcullis_telemetry::route_stats::RouteStats;

use super::auth_filters::AuthServices;
use super::backend_tls::TlsPolicies;
use super::gateway_annotations::GatewayAnnotations;
use super::listeners::CheckedListener;
use super::service_stats::ServiceStats;
use super::state::MatchKey;
use super::{backends, redirects, weights};
use crate::access::fail_closed::FailClosedIndex;
use crate::derived::{Derived, PointerKey, RoutePolicyChange};
use crate::phase::PhaseInput;
use crate::routing::host_wide::HostWide;
use crate::routing::hosts::policies::{PolicyDefaults, RoutePolicies, RulePath};
use crate::routing::hosts::routes::reads_groups;
use crate::routing::hosts::routes::{fit_cookie_path, own_response, shared_key};

/// The host on a listener for which a route is compiled.
#[derive(Clone, Copy)]
pub(super) struct RuleTarget<'a> {
    pub host: &'a HostPattern,
    pub listener: &'a CheckedListener,
    /// Presented to backends with a BackendTLSPolicy.
    pub client_certificate: Option<&'a KeyPair>,
    pub options: &'a HostWide,
}

/// One match of a rule.
#[derive(Clone, Copy)]
pub(super) struct RuleCandidate<'a> {
    pub route: &'a GatewayRoute,
    pub rule: &'a GatewayRule,
    pub matched: &'a RuleMatch,
    /// Indexes of the rule and the match.
    pub position: (usize, usize),
}

impl<'a> RuleCandidate<'a> {
    pub fn key(&self) -> MatchKey {
        let (rule, matched) = self.position;
        MatchKey {
            route: self.route.key(),
            rule,
            matched,
        }
    }

    pub fn all(route: &'a GatewayRoute) -> impl Iterator<Item = Self> {
        route
            .rules
            .iter()
            .enumerate()
            .flat_map(move |(index, rule)| {
                let matches = rule.matches.iter().enumerate();
                matches.map(move |(at, matched)| Self {
                    route,
                    rule,
                    matched,
                    position: (index, at),
                })
            })
    }
}

/// The role of a backend in its route.
#[derive(Clone, Copy, PartialEq, Eq)]
enum BackendRole {
    Primary,
    /// The route's `backend-protocol` does not apply to a mirror.
    Mirror,
}

/// Builds the routes of one compile, which share its caches.
pub(super) struct RouteBuilder<'a> {
    store: &'a Store,
    snapshot: &'a Snapshot,
    pub closures: &'a FailClosedIndex,
    policies: RoutePolicies<'a>,
    tls: TlsPolicies,
    /// Caches a route's effects merged with its Gateway's defaults, keyed by the addresses of both.
    with_defaults: HashMap<[PointerKey; 2], Arc<Effects>>,
}

impl<'a> RouteBuilder<'a> {
    pub fn new(input: PhaseInput<'a>, snapshot: &'a Snapshot) -> Self {
        let store = input.store;
        let settings = &snapshot.settings;
        let defaults =
            PolicyDefaults::new(store, settings, RouteDefaults::of_gateway_api(settings));
        let policies = RoutePolicies::new(store, settings, input.for_backends, defaults);
        Self {
            store,
            snapshot,
            closures: input.fail_closed,
            policies,
            tls: TlsPolicies::default(),
            with_defaults: HashMap::new(),
        }
    }

    pub fn policies(&mut self) -> &mut RoutePolicies<'a> {
        &mut self.policies
    }

    pub fn derived(&self) -> &Derived {
        &self.policies.derived
    }

    /// Builds the route for one match of a rule. An invalid rule gets a failing route, so that its
    /// requests do not reach another rule.
    pub fn build(
        &mut self,
        target: RuleTarget<'_>,
        candidate: RuleCandidate<'_>,
        stats: Arc<RouteStats>,
        service_stats: &mut ServiceStats,
    ) -> Route {
        let rule = candidate.rule;
        let (policy, refusal) = self.policy(target, candidate);
        let mut built = self.failing_route(target, candidate, policy, stats);
        self.apply_filters(&rule.filters, &mut built, target, candidate);
        let lacks_auth_service = self
            .add_auth_filters(&mut built.policy, target, candidate)
            .is_none();

        // An invalid rule must not even redirect. That includes a rule whose `ExternalAuth` Service
        // is unusable, and every rule on a listener that fails closed.
        let is_invalid =
            rule.unsupported.is_some() || lacks_auth_service || target.listener.closed_by.is_some();
        let redirect = redirects::compile(&rule.filters, candidate.matched, target.listener);
        if let Some(fail_closed) = refusal {
            built.action = fail_closed.into();
        } else if is_invalid {
            built.action = RouteAction::Fail;
        // A redirect or a fixed response takes the place of the backends.
        } else if let Some(action) = own_response(redirect, candidate.route.effects()) {
            built.action = action;
        } else {
            built = self.forward(built, target, candidate, service_stats);
        }

        if !built.action.forwards() {
            // The route still records the Services that it keeps requests from, as for a redirect
            // that guards them.
            built.withheld = rule
                .backends
                .iter()
                .map(|backend| backend.name.clone())
                .collect();
        }
        built
    }

    /// Returns the route for a match before its filters and backends are applied. It responds with
    /// 500.
    fn failing_route(
        &self,
        target: RuleTarget<'_>,
        candidate: RuleCandidate<'_>,
        policy: Arc<RoutePolicy>,
        stats: Arc<RouteStats>,
    ) -> Route {
        let RuleCandidate { route, matched, .. } = candidate;
        let effects = route.effects();
        let fallback = effects
            .backend
            .fallback
            .as_ref()
            .map(ClusterKey::default_of);
        let rewrite = Rewrite {
            pattern: matched.pattern.clone(),
            target: effects.rewriting.target.clone(),
            redirect: effects.rewriting.redirect.clone(),
            path: effects.rewriting.path_change(),
            prefix: effects.rewriting.prefix.clone(),
            ..Rewrite::default()
        };

        // The rewrite also carries the path's pattern, whose capture groups a snippet or
        // `upstream-hash-by` may read even if nothing is rewritten.
        let needs_rewrite = !rewrite.is_empty() || reads_groups(&policy, matched.pattern.as_ref());

        Route {
            host: target.host.clone(),
            path: shared_name(&matched.path),
            owner: route.owner.name.clone(),
            kind: route.owner.kind,
            created: route.owner.created,
            action: RouteAction::Fail,
            withheld: Box::default(),
            fallback: fallback.map(|key| shared_key(key, &self.snapshot.clusters)),
            rewrite: needs_rewrite.then(|| rewrite.into()),
            policy,
            canary: None,
            conditional: None,
            stats,
            service_stats: None,
        }
    }

    fn with_defaults(
        &mut self,
        route: &GatewayRoute,
        gateway: &Arc<GatewayAnnotations>,
    ) -> Arc<Effects> {
        let known = self
            .with_defaults
            .entry([PointerKey::of(route.effects()), PointerKey::of(gateway)]);
        known
            .or_insert_with(|| {
                route
                    .effects()
                    .with_gateway_defaults(gateway.effects(), route.own_annotations())
                    .into()
            })
            .clone()
    }

    /// Returns the policy for a match, and the reason why its route fails closed, if it does.
    fn policy(
        &mut self,
        target: RuleTarget<'_>,
        candidate: RuleCandidate<'_>,
    ) -> (Arc<RoutePolicy>, Option<FailClosed>) {
        let RuleCandidate {
            route,
            rule,
            matched,
            ..
        } = candidate;
        // `migrate` writes some Ingress paths as regular expressions. This recovers their plain
        // text.
        let text = &matched
            .path
            .trim_start_matches("(?i:")
            .replace("\\.", ".")
            .replace("\\-", "-");
        let path = RulePath {
            text,
            pattern: matched.pattern.as_ref(),
        };

        let gateway_options = target.listener.for_routes.as_ref();
        let effects = &match gateway_options {
            Some(gateway) => self.with_defaults(route, gateway),
            None => route.effects().clone(),
        };
        let (mut policy, mut own_refusal) = self.policies.for_path(effects, path, route.owner.kind);
        if let Some(gateway) = gateway_options {
            // The policy records what the route inherits from its Gateway's annotations.
            let change = RoutePolicyChange::FromGateway(PointerKey::of(effects));
            let describe = |policy: &mut RoutePolicy| {
                policy.from_gateway = Some(gateway.describe_for(route).into())
            };
            self.derived().change(&mut policy, change, describe);
        }
        if !route.is_http() {
            // Global external authentication needs HTTP requests, which layer 4 routes don't have.
            self.policies
                .remove_global_auth(&mut policy, &mut own_refusal, effects);
        }

        let client_rules = &target.options.client_rules;
        client_rules.apply(
            Some(&route.owner),
            &route.owner.name.namespace,
            &mut policy,
            self.derived(),
        );

        // The host, the route and its Gateway can each make the route fail closed. The first cause
        // is reported.
        let mut refusal = target
            .options
            .apply(&route.owner.name, &mut policy, self.derived())
            .or_else(|| Some(own_refusal?.of(route.owner.object())))
            .or_else(|| gateway_options?.refusal().cloned());
        // An unenforced guard on the listener or the rule also makes the route fail closed. ACME
        // challenges are exempt, so that certificates still renew.
        if refusal.is_none() && !policy.is_challenge {
            let listener = &target.listener.id;
            let listener_refusal = self.closures.for_listener(&listener.parent, &listener.name);
            refusal = listener_refusal.or_else(|| self.closures.for_rule(route, rule));
        }
        // A handshake verifies the client against only one set of CAs, so a route cannot add its
        // own to the listener's.
        if target.listener.clients.is_some() && route.names_client_ca() {
            refusal = Some(FailClosedCause::Annotation("auth-tls-secret").of(route.owner.object()));
        }

        self.apply_rule_options(rule, &mut policy);
        (
            fit_cookie_path(policy, matched.kind, self.derived()),
            refusal,
        )
    }

    /// Applies the timeouts, retries and session persistence of a rule.
    fn apply_rule_options(&self, rule: &GatewayRule, policy: &mut Arc<RoutePolicy>) {
        if let Some(attempts) = &rule.attempts {
            let change = RoutePolicyChange::Attempts(PointerKey::of(attempts));
            self.derived().change(policy, change, |policy| {
                policy.retries.get_or_insert_default().attempts = Some(attempts.clone());
                let timeouts = [attempts.request_timeout, attempts.backend_timeout];
                if let Some(shortest) = timeouts.into_iter().flatten().min() {
                    policy.read_timeout = shortest;
                }
            });
        }

        if let Some(sessions) = &rule.sessions {
            let change = RoutePolicyChange::Affinity(Some(PointerKey::of(sessions)));
            self.derived().change(policy, change, |policy| {
                policy.affinity = Some(sessions.clone());
            });
        }
    }

    /// Adds a rule's `ExternalAuth` filters to `policy`. Returns `None` if a Service or its
    /// BackendTLSPolicy is invalid.
    fn add_auth_filters(
        &mut self,
        policy: &mut Arc<RoutePolicy>,
        RuleTarget {
            client_certificate, ..
        }: RuleTarget<'_>,
        RuleCandidate { route, rule, .. }: RuleCandidate<'_>,
    ) -> Option<()> {
        // A rule without filters has nothing to add, which is not a failure.
        let Some(first) = rule.filters.auth.first() else {
            return Some(());
        };

        let store = self.store;
        let snapshot = self.snapshot;
        let mut services = AuthServices {
            store,
            snapshot,
            tls: &mut self.tls,
            client_certificate,
        };
        let resolved = rule.filters.auth.iter().map(|filter| {
            let (cluster, port) = backends::resolve(store, route, &filter.backend).ok()?;
            services.resolve(filter, cluster, port).ok()
        });
        let resolved = resolved.collect::<Option<_>>()?;

        // Routes share the derived policy if they have the same filters and the same client
        // certificate.
        let change = RoutePolicyChange::AuthFilters(
            PointerKey::of(&first.filter),
            client_certificate.map(|pair| pair.digest),
        );
        self.derived().change(policy, change, |policy| {
            policy.auth_filters = Some(resolved)
        });
        Some(())
    }

    /// Applies the filters of a rule or of a backend. The policy stays shared unless one changes
    /// it.
    fn apply_filters(
        &mut self,
        filters: &Filters,
        built: &mut Route,
        target: RuleTarget<'_>,
        candidate: RuleCandidate<'_>,
    ) {
        if let Some(headers) = &filters.headers {
            let change = RoutePolicyChange::HeaderFilter(PointerKey::of(headers));
            self.derived().change(&mut built.policy, change, |policy| {
                let rules = Arc::make_mut(policy.headers.get_or_insert_default());
                // The proxy appends added fields last, but a backend's `set` and `remove` must
                // override its rule's `add`.
                let replaced: HashSet<_> = headers.request.iter().map(|(name, _)| name).collect();
                rules.added.retain(|(name, _)| !replaced.contains(name));
                rules.extend(headers);

                // Edits that follow the last `ExternalAuth` filter are also listed separately, to
                // run after it. That filter is either among these filters or, for a backend's
                // filters, already in the policy from its rule.
                if !filters.auth.is_empty() || policy.auth_filters.is_some() {
                    policy.late_edits.extend(filters.late_edits.iter().cloned());
                }
            });
        }

        if let Some(cors) = &filters.cors {
            let change = RoutePolicyChange::Cors(PointerKey::of(cors));
            self.derived().change(&mut built.policy, change, |policy| {
                policy.cors = Some(cors.clone())
            });
        }

        if let Some(host) = &filters.host {
            built.rewrite.get_or_insert_default().host = Some(host.clone());
        }
        if let Some(path) = &filters.path {
            let rewrite = built.rewrite.get_or_insert_default();
            rewrite.path = Some(path.for_match(candidate.matched));
            // The filter replaces `rewrite-target`, including the redirect that such a target can
            // stand for.
            rewrite.target = None;
            rewrite.redirect = None;
        }

        // An invalid mirror is skipped and does not affect the route's requests.
        for mirror in &filters.mirrors {
            let mut policy = self.policies.plain().clone();
            let Some(cluster) = self.resolve_backend(
                &mirror.backend,
                &mut policy,
                BackendRole::Mirror,
                target,
                candidate.route,
            ) else {
                continue;
            };
            let mirrors = Arc::make_mut(&mut built.policy)
                .mirror
                .get_or_insert_with(|| RouteMirrors::new(None));
            Arc::make_mut(mirrors).services.push(ServiceMirror {
                cluster,
                policy,
                fraction: mirror.fraction,
            });
        }
    }

    /// Completes the route with its backends, which share the requests by weight. An invalid
    /// backend's share gets 500.
    fn forward(
        &mut self,
        built: Route,
        target: RuleTarget<'_>,
        candidate: RuleCandidate<'_>,
        service_stats: &mut ServiceStats,
    ) -> Route {
        let backends = &*candidate.rule.backends;

        // A single backend needs no split.
        if let [only] = backends
            && only.weight > 0
        {
            let mut route = self.route_to(only, built, target, candidate);
            service_stats.assign(&mut route);
            return route;
        }

        let mut legs = Vec::new();
        for backend in backends {
            let leg = self.route_to(backend, built.clone(), target, candidate);
            legs.push((backend, leg));
        }
        Route {
            action: weights::split(legs, self.derived(), service_stats),
            ..built
        }
    }

    /// Completes `route` for one backend. If that is invalid, the route keeps its failing action.
    fn route_to(
        &mut self,
        backend: &BackendRef,
        mut route: Route,
        target: RuleTarget<'_>,
        candidate: RuleCandidate<'_>,
    ) -> Route {
        // The backend has an unsupported filter or value, so its requests get 500, as the Gateway
        // API prescribes.
        if backend.unsupported.is_some() {
            return route;
        }

        self.apply_filters(&backend.filters, &mut route, target, candidate);
        if let Some(redirect) =
            redirects::compile(&backend.filters, candidate.matched, target.listener)
        {
            route.action = RouteAction::Redirect(redirect);
            return route;
        }

        let role = BackendRole::Primary;
        let Some(cluster) =
            self.resolve_backend(backend, &mut route.policy, role, target, candidate.route)
        else {
            return route;
        };

        // The standby is verified by its own BackendTLSPolicy, if it has one.
        if let Some(standby) = &route.fallback
            && let Some(service) = self.store.service(&standby.service)
            && let port = service.ports.first().and_then(|port| port.name.as_deref())
            && let Some(tls) = self.tls.for_port(
                self.store,
                &standby.service,
                port,
                target.client_certificate,
            )
        {
            match tls {
                Ok(tls) => Arc::make_mut(&mut route.policy).standby_tls = Some(tls),
                Err(_) => route.fallback = None,
            }
        }

        // A filter's hostname takes precedence over an annotation's.
        if let Some(host) = &candidate.route.effects().rewriting.host {
            let host = host.fill(&ServiceBackend {
                service: cluster.service.clone(),
                port: cluster.port.clone(),
            });
            let rewrite = route.rewrite.get_or_insert_default();
            rewrite.host = rewrite.host.take().or(host);
        }
        route.action = RouteAction::Forward(cluster);
        route
    }

    /// Sets the protocol and TLS for a backend in `policy`, and returns its cluster. Returns `None`
    /// if the backend or its BackendTLSPolicy is invalid.
    fn resolve_backend(
        &mut self,
        backend: &BackendRef,
        policy: &mut Arc<RoutePolicy>,
        role: BackendRole,
        target: RuleTarget<'_>,
        route: &GatewayRoute,
    ) -> Option<Arc<ClusterKey>> {
        use BackendProtocol::{Grpcs, H2c, Https};
        let (cluster, port) = backends::resolve(self.store, route, backend).ok()?;
        let name = port.and_then(|port| port.name.as_deref());

        // TLS follows from `backend-protocol`, or else from the port's `appProtocol`. The
        // annotation is only meant for the route's own backends, so a mirror follows its port. A
        // BackendTLSPolicy overrides both, unless the gateway only relays the client's bytes: on a
        // layer 4 route whose listener does not terminate TLS.
        let has_stated_protocol =
            role == BackendRole::Primary && route.effects().backend.protocol.is_some();
        let mut is_tls = matches!(policy.protocol, Https | Grpcs)
            || (!has_stated_protocol && backends::expects_tls(route, port));
        if (route.is_http() || target.listener.terminates_tls())
            && let Some(tls) =
                self.tls
                    .for_port(self.store, &backend.name, name, target.client_certificate)
        {
            Arc::make_mut(policy).backend_tls = Some(tls.ok()?);
            is_tls = true;
        }

        // gRPC always needs HTTP/2. For other routes, the annotation or the port's `appProtocol`
        // can request it.
        let is_http2 = route.owner.kind == Kind::GrpcRoute
            || matches!(policy.protocol, H2c | Grpcs)
            || backends::expects_h2c(port);
        // Without a reason for HTTP/2 or TLS, the protocol from the annotations stays.
        let protocol = if is_http2 || is_tls {
            backends::protocol(is_http2, is_tls)
        } else {
            policy.protocol
        };
        // An unchanged policy stays shared.
        if protocol != policy.protocol {
            Arc::make_mut(policy).protocol = protocol;
        }
        Some(shared_key(cluster, &self.snapshot.clusters))
    }
}
