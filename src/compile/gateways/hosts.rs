//! Hosts of listeners: the rules of all attached routes, in order of precedence.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use super::attach::ByHost;
use super::rules::{Candidate, RouteBuilder, RuleTarget};
use super::sharing;
use super::state::{self, Attachment, Dirty, GatewayState, HostState, ListenerRoutes, MatchKey};
use crate::compile::Compiled;
use crate::compile::classes::Classes;
use crate::compile::client_auth::{ClientAuths, CompiledClientAuth};
use crate::compile::hosts::snippets;
use crate::compile::report::Subject;
use crate::names::HostPattern;
use crate::routes::gateway::GatewayRoute;
use crate::snapshot::Snapshot;
use crate::snapshot::hosts::{Conditional, Host, Passthrough, Route, RouteAction};
use crate::snapshot::paths::{PathMap, PathMatch};
use crate::store::Store;
use crate::telemetry::route_stats::RouteStats;

impl Compiled {
    /// Compiles the dirty hosts. `added` replaces the attachments of the dirty routes.
    pub(super) fn compile_gateway_hosts(
        &mut self,
        store: &Store,
        classes: &Classes<'_>,
        mut added: ByHost,
        dirty: &mut Dirty,
        now: i64,
    ) {
        let Self { snapshot, gateways: state, report, rechecks, .. } = self;
        let mut routes = RouteBuilder::new(store, snapshot);
        let mut contested = Vec::new();
        // All are cleared first: if a listener changes, the hostname of a route can move to another host.
        let cleared: Vec<_> = dirty.hosts.iter().map(|host| (host, state.clear_host(host))).collect();
        for (host, (previous, was_kept)) in cleared {
            let unchanged = previous.attachments.iter().filter(|it| !dirty.routes.contains(&it.route.key()));
            let mut attachments: Vec<_> =
                unchanged.cloned().chain(added.remove(host).unwrap_or_default()).collect();
            attachments.sort_by(|a, b| order(a).cmp(&order(b)));
            let mut builder = HostBuilder {
                store,
                snapshot,
                routes: &mut routes,
                now,
                previous_stats: previous.stats.iter().cloned().collect(),
                stats: HashMap::new(),
                about_clients: CompiledClientAuth::default(),
            };
            if builder.add_to_listeners(state, classes, host, &attachments) || was_kept {
                contested.extend(attachments.iter().map(|it| it.route.key()));
            }
            let affected = previous.attachments.iter().chain(&attachments);
            dirty.parents.extend(affected.map(|it| it.listener.parent.clone()));
            report.set(Subject::GatewayHost(host.clone()), builder.about_clients.found);
            rechecks.set(Subject::GatewayHost(host.clone()), builder.about_clients.recheck_at);
            let new =
                HostState { attachments: attachments.into(), stats: builder.stats.into_iter().collect() };
            state::set(&mut state.hosts, host, Some(new).filter(|new| !new.attachments.is_empty()));
        }
        // Their conditions name the Ingress that keeps the host.
        dirty.routes.extend(contested);
    }
}

fn order(attachment: &Attachment) -> impl Ord {
    (&attachment.listener, attachment.route.owner.age_order(), attachment.route.owner.kind)
}

impl GatewayState {
    /// Removes a host from its listeners. Returns its state, and whether an Ingress kept it.
    fn clear_host(&mut self, host: &HostPattern) -> (Arc<HostState>, bool) {
        let previous = self.hosts.remove(host).unwrap_or_default();
        let mut was_kept = false;
        for Attachment { listener, hostname, .. } in previous.attachments.iter().map(Arc::as_ref) {
            let routes = self.routes_of(listener);
            routes.hosts.remove(hostname);
            routes.backends.remove(hostname);
            was_kept |= routes.kept.remove(host).is_some();
        }
        (previous, was_kept)
    }
}

/// Compiles one host for all listeners.
struct HostBuilder<'a, 'b> {
    store: &'a Store,
    snapshot: &'a Snapshot,
    routes: &'b mut RouteBuilder<'a>,
    now: i64,
    previous_stats: HashMap<MatchKey, Arc<RouteStats>>,
    stats: HashMap<MatchKey, Arc<RouteStats>>,
    about_clients: CompiledClientAuth,
}

impl<'a> HostBuilder<'a, '_> {
    /// `attachments` are sorted by [`order`]. Returns whether an Ingress keeps the host on one of the listeners.
    fn add_to_listeners(
        &mut self,
        state: &mut GatewayState,
        classes: &Classes<'_>,
        host: &HostPattern,
        attachments: &[Arc<Attachment>],
    ) -> bool {
        let (parents, mut is_kept) = (state.parents.clone(), false);
        for attachments in attachments.chunk_by(|a, b| a.listener == b.listener) {
            let Some(oldest) = attachments.first() else { continue };
            let Some((parent, listener)) = state::find(&parents, &oldest.listener) else { continue };
            let served = state.routes_of(&listener.id);
            if listener.is_shared()
                && let Some(ingress) = sharing::keeper(self.store, classes, host, &oldest.route)
            {
                served.kept.insert(host.clone(), ingress.clone());
                is_kept = true;
            } else {
                let client_certificate = parent.gateway.client_certificate.first();
                self.add(
                    served,
                    RuleTarget { host, listener, client_certificate, refusal: None },
                    attachments,
                );
            }
        }
        is_kept
    }

    fn add(&mut self, served: &mut ListenerRoutes, target: RuleTarget<'_>, attachments: &[Arc<Attachment>]) {
        let mut by_hostname = BTreeMap::<_, Vec<&GatewayRoute>>::new();
        for attachment in attachments {
            let route = self.store.gateways().route(&attachment.route.key());
            by_hostname.entry(&attachment.hostname).or_default().extend(route.map(Arc::as_ref));
        }
        for (hostname, routes) in by_hostname {
            if routes.iter().all(|route| route.is_http()) {
                served.hosts.insert(hostname.clone(), self.host(target, &routes).into());
            } else if let Some(first) = routes.into_iter().flat_map(Candidate::all).next() {
                served.backends.insert(hostname.clone(), self.passthrough(target, first).into());
            }
        }
    }

    /// `routes` are sorted, the oldest first.
    fn host(&mut self, target: RuleTarget<'_>, routes: &[&'a GatewayRoute]) -> Host {
        let sets: Vec<_> = routes.iter().filter_map(|route| route.annotated.as_ref()).collect();
        let refusal = sets.iter().find_map(|set| set.host_effects.refusal);
        let Snapshot { settings, tls: default, .. } = self.snapshot;
        let ciphers = sets.iter().find_map(|set| set.host_effects.ciphers.as_ref());
        let tls = ciphers.and_then(|ciphers| default.with_ciphers(ciphers).ok());
        let client_auths =
            ClientAuths { store: self.store, settings, tls: tls.as_ref().unwrap_or(default), now: self.now };
        let CompiledClientAuth { auth, found, recheck_at } = client_auths.compile(target.host, &sets, None);
        self.about_clients.found.extend(found);
        self.about_clients.recheck_at = self.about_clients.recheck_at.into_iter().chain(recheck_at).min();
        Host {
            pattern: target.host.clone(),
            routes: self.paths(RuleTarget { refusal, ..target }, routes),
            has_tls: target.listener.terminates_tls(),
            tls,
            client_auth: target.listener.clients.as_ref().map(|clients| clients.auth.clone()).or(auth),
            passthrough: None,
            snippet: snippets::of_host(settings, &sets),
        }
    }

    fn paths(&mut self, target: RuleTarget<'_>, routes: &[&'a GatewayRoute]) -> PathMap<Arc<Route>> {
        let mut by_path = BTreeMap::<_, Vec<_>>::new();
        let mut patterns = HashMap::new();
        for candidate in routes.iter().copied().flat_map(Candidate::all) {
            let matched = candidate.matched;
            by_path.entry((matched.kind, &*matched.path)).or_default().push(candidate);
            patterns.extend(matched.pattern.clone().map(|pattern| (&*matched.path, pattern)));
        }
        let mut entries = Vec::from_iter(routes.iter().find_map(|route| self.app_root(target, route)));
        for ((kind, path), candidates) in by_path {
            entries.extend(self.chain(target, candidates).map(|route| (kind, path.into(), route)));
        }
        entries.extend(sharing::challenges(self.store, &self.snapshot.hosts, target.host, target.listener));
        PathMap::with_patterns(entries, |source| patterns.get(source).cloned())
    }

    /// Links the matches for one path, those with more conditions first.
    fn chain(&mut self, target: RuleTarget<'_>, mut candidates: Vec<Candidate<'a>>) -> Option<Arc<Route>> {
        // The sort is stable: among equals, the order of routes and rules decides.
        candidates.sort_by_key(|candidate| candidate.matched.conditions.order());
        let unconditional = candidates.iter().position(|candidate| candidate.matched.conditions.is_empty());
        candidates.truncate(unconditional.map_or(usize::MAX, |last| last + 1));
        candidates.into_iter().rev().fold(None, |otherwise, candidate| {
            let conditions = candidate.matched.conditions.clone();
            let conditional =
                (!conditions.is_empty()).then(|| Box::new(Conditional { conditions, otherwise }));
            Some(Arc::new(Route { conditional, ..self.route(target, candidate) }))
        })
    }

    fn app_root(&mut self, target: RuleTarget<'_>, route: &'a GatewayRoute) -> Option<sharing::PathEntry> {
        let action = RouteAction::Redirect(route.annotated.as_ref()?.host_effects.app_root.clone()?);
        // No rule has this index, so the redirect has its own counters.
        let candidate = Candidate { position: (route.rules.len(), 0), ..Candidate::all(route).next()? };
        let route = Route { path: "/".into(), action, ..self.route(target, candidate) };
        Some((PathMatch::Exact, route.path.clone(), route.into()))
    }

    fn passthrough(&mut self, target: RuleTarget<'_>, candidate: Candidate<'a>) -> Passthrough {
        let route = Arc::new(self.route(target, candidate));
        let closed_by = match route.action {
            RouteAction::Refuse(annotation) => Some(annotation),
            _ => candidate
                .route
                .http_restriction()
                .or_else(|| snippets::restricting_setting(&self.snapshot.settings)),
        };
        let proxy_header =
            candidate.route.annotated.as_ref().and_then(|set| set.host_effects.passthrough?.proxy_header);
        Passthrough { route, proxy_header, closed_by }
    }

    fn route(&mut self, target: RuleTarget<'_>, candidate: Candidate<'a>) -> Route {
        let key = (candidate.route.key(), candidate.position.0, candidate.position.1);
        let previous = |key: &MatchKey| self.previous_stats.remove(key).unwrap_or_default();
        self.routes.build(target, candidate, self.stats.entry(key).or_insert_with_key(previous).clone())
    }
}
