//! Hosts of listeners: which of the attached routes serve them, with which options.

mod guarded;
mod paths;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use portcullis_base::crash_marks::{Blame, mark};
use portcullis_base::diagnostics::{Diagnostic, Reason, Severity};
use portcullis_base::names::HostPattern;
use portcullis_snapshot::Snapshot;
use portcullis_snapshot::access::reserved_fields::ReservedFields;
use portcullis_snapshot::routing::closure::Cause;
use portcullis_snapshot::routing::hosts::{Host, Passthrough, Route, Tenure};
use portcullis_snapshot::routing::paths::PathMatch;
use portcullis_store::Store;
use portcullis_store::routes::gateway::GatewayRoute;
use portcullis_store::routes::{Owner, RouteSet};
use portcullis_telemetry::route_stats::RouteStats;

use super::attach::ByHost;
use super::listener_precedence::{self, Cession};
use super::parents::Parent;
use super::rules::{Candidate, RouteBuilder, RuleTarget};
use super::sharing;
use super::state::{self, Attachment, Dirty, GatewayState, HostState, ListenerRoutes, MatchKey};
use super::unattached::Unattached;
use crate::Compiled;
use crate::access::outranked::guarded::GuardedHost;
use crate::access::reserved_fields;
use crate::report::Subject;
use crate::routing::classes::Classes;
use crate::routing::host_ingresses::HostIngresses;
use crate::routing::host_wide::{HostWide, snippets};
use crate::routing::ownership::Ownership;
use crate::tls::client_auth::ClientAuths;

const HOSTNAMES: &str = "spec.hostnames";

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
        let Self {
            snapshot,
            gateways: state,
            report,
            rechecks,
            ..
        } = self;
        let mut routes = RouteBuilder::new(store, snapshot);
        let mut reserved = Vec::new();
        let mut contested = Vec::new();
        let unattached = state.unattached.clone();
        // All are cleared first: if a listener changes, the hostname of a route can move to another host.
        let cleared: Vec<_> = dirty
            .hosts
            .iter()
            .map(|host| (host, state.clear_host(host)))
            .collect();
        for (host, previous) in cleared {
            let unchanged = previous
                .attachments
                .iter()
                .filter(|it| !dirty.routes.contains(&it.route.key()));
            let mut attachments: Vec<_> = unchanged
                .cloned()
                .chain(added.remove(host).unwrap_or_default())
                .collect();
            attachments.sort_by(|a, b| order(a).cmp(&order(b)));
            let objects = attachments
                .iter()
                .map(|it| (&it.route.owner, &**it.route.effects()));
            reserved.push((host, reserved_fields::of(objects)));
            let largest = attachments
                .iter()
                .map(|it| &it.route)
                .max_by_key(|route| route.rules.len());
            let _mark =
                largest.map(|route| mark(route.owner.kind, &route.owner.name, Blame::Partial));
            let mut builder = HostBuilder {
                store,
                snapshot,
                routes: &mut routes,
                unattached: &unattached,
                now,
                previous_stats: previous.stats.iter().cloned().collect(),
                stats: HashMap::new(),
                guarded: Vec::new(),
                found: Vec::new(),
                recheck_at: None,
            };
            let mut new = builder.add_to_listeners(state, classes, host, &attachments);
            let HostBuilder {
                stats,
                guarded,
                mut found,
                recheck_at,
                ..
            } = builder;
            found.sort();
            found.dedup();
            new.conflicts = found
                .iter()
                .filter(|it| [Reason::HostNotOwned, Reason::HostContested].contains(&it.reason))
                .cloned()
                .collect();
            if previous.is_contested() || new.is_contested() {
                contested.extend(attachments.iter().map(|it| it.route.key()));
            }
            let attached = previous
                .attachments
                .iter()
                .chain(&attachments)
                .map(|it| &it.listener);
            let affected = attached.chain(&previous.ceding).chain(&new.ceding);
            dirty
                .parents
                .extend(affected.map(|listener| listener.parent.clone()));
            report.set(Subject::GatewayHost(host.clone()), found);
            rechecks.set(Subject::GatewayHost(host.clone()), recheck_at);
            let new = HostState {
                attachments: attachments.into(),
                stats: stats.into_iter().collect(),
                guarded: guarded.into(),
                ..new
            };
            state::set(
                &mut state.hosts,
                host,
                Some(new).filter(|new| !new.attachments.is_empty()),
            );
        }
        let ReservedFields {
            of_routes, hosts, ..
        } = &mut snapshot.reserved_fields;
        reserved
            .into_iter()
            .for_each(|(host, new)| reserved_fields::set(of_routes, hosts, host, new));
        // Their conditions name the other claims to the host.
        dirty.routes.extend(contested);
    }
}

fn order(attachment: &Attachment) -> impl Ord {
    (
        &attachment.listener,
        attachment.route.owner.age_order(),
        attachment.route.owner.kind,
    )
}

impl GatewayState {
    /// Removes a host from its listeners, and returns its state.
    fn clear_host(&mut self, host: &HostPattern) -> Arc<HostState> {
        let previous = self.hosts.remove(host).unwrap_or_default();
        for Attachment {
            listener, hostname, ..
        } in previous.attachments.iter().map(Arc::as_ref)
        {
            let routes = self.routes_of(listener);
            routes.hosts.remove(hostname);
            routes.backends.remove(hostname);
            routes.kept.remove(host);
        }
        for listener in &previous.ceding {
            self.routes_of(listener).ceded.remove(host);
        }
        previous
    }
}

/// Compiles one host for all listeners.
struct HostBuilder<'a, 'b> {
    store: &'a Store,
    snapshot: &'a Snapshot,
    routes: &'b mut RouteBuilder<'a>,
    unattached: &'b Unattached,
    now: i64,
    previous_stats: HashMap<MatchKey, Arc<RouteStats>>,
    stats: HashMap<MatchKey, Arc<RouteStats>>,
    guarded: Vec<GuardedHost>,
    found: Vec<Diagnostic>,
    recheck_at: Option<i64>,
}

impl HostBuilder<'_, '_> {
    /// `attachments` are sorted by [`order`]. The result has only the outcome of conflicts.
    fn add_to_listeners(
        &mut self,
        state: &mut GatewayState,
        classes: &Classes<'_>,
        host: &HostPattern,
        attachments: &[Arc<Attachment>],
    ) -> HostState {
        let parents = state.parents.clone();
        let settings = &self.snapshot.settings;
        let mut outcome = HostState::default();
        for cession in
            listener_precedence::cessions(&parents, &state.by_hostname, host, attachments)
        {
            self.cede(state, &cession, attachments, &mut outcome);
        }
        let ingresses = HostIngresses::of(self.store, classes, settings, host);
        for attachments in attachments.chunk_by(|a, b| a.listener == b.listener) {
            let Some(oldest) = sharing::oldest(attachments.iter()) else {
                continue;
            };
            let found = state::find(&parents, &oldest.listener);
            let Some((parent, listener)) =
                found.filter(|_| !outcome.ceding.contains(&oldest.listener))
            else {
                continue;
            };
            let served = state.routes_of(&listener.id);
            if listener.is_shared()
                && let Some(ingress) = self.keeper(&ingresses, parent, oldest, attachments)
            {
                served.kept.insert(host.clone(), ingress.name().clone());
                outcome.is_kept = true;
                continue;
            }
            let ownership = Ownership {
                host,
                oldest: &oldest.route.owner,
            };
            let is_allowed = |it: &Arc<Attachment>| {
                settings.allow_shared_hosts || !ownership.is_guest(&it.route.owner)
            };
            let (allowed, excluded): (Vec<_>, Vec<_>) =
                attachments.iter().cloned().partition(is_allowed);
            self.found.extend(
                excluded
                    .iter()
                    .flat_map(|it| ownership.report_excluded(&it.route.owner, HOSTNAMES)),
            );
            outcome.unserved.extend(excluded);
            let client_certificate = parent.gateway.client_certificate.first();
            let target = RuleTarget {
                host,
                listener,
                client_certificate,
                options: &HostWide::default(),
            };
            self.add(served, target, ownership, &allowed);
        }
        outcome
    }

    fn cede(
        &mut self,
        state: &mut GatewayState,
        Cession {
            parent,
            listener,
            keeper,
        }: &Cession<'_>,
        attachments: &[Arc<Attachment>],
        outcome: &mut HostState,
    ) {
        let ownership = Ownership {
            host: &keeper.host,
            oldest: &keeper.route.owner,
        };
        let consequence = "does not get its requests: use another hostname";
        let index = parent.position_of(&listener.id.name).unwrap_or_default();
        let field = format!("spec.listeners[{index}]");
        let reports = ownership.report(
            parent.object.object(),
            field,
            Severity::Warning,
            consequence,
        );
        state
            .routes_of(&listener.id)
            .ceded
            .insert(keeper.host.clone(), reports[0].message.clone());
        self.found.extend(reports);
        outcome.ceding.push(listener.id.clone());
        for attachment in attachments.iter().filter(|it| it.listener == listener.id) {
            let route = attachment.route.owner.object();
            self.found
                .extend(ownership.report(route, HOSTNAMES, Severity::Error, consequence));
            outcome.unserved.push(attachment.clone());
        }
    }

    /// The Ingress that keeps the host from the `attachments` of a listener. Reports the losing namespaces.
    fn keeper<'i>(
        &mut self,
        ingresses: &HostIngresses<'i, '_>,
        parent: &Parent,
        oldest: &Attachment,
        attachments: &[Arc<Attachment>],
    ) -> Option<&'i Arc<RouteSet>> {
        let host = ingresses.host;
        let claims = sharing::claims(ingresses);
        let routes = || attachments.iter().map(|it| &it.route.owner);
        let keeper = sharing::keeper(&claims, parent, oldest, attachments);
        if let Some(keeper) = keeper {
            let ownership = Ownership {
                host,
                oldest: &keeper.owner,
            };
            let consequence = "does not get its requests: use another hostname";
            for route in
                routes().filter(|route| claims.iter().all(|set| !set.owner.is_beside(route)))
            {
                self.found.extend(ownership.report(
                    route.object(),
                    HOSTNAMES,
                    Severity::Warning,
                    consequence,
                ));
            }
        } else {
            let ownership = Ownership {
                host,
                oldest: &oldest.route.owner,
            };
            let consequence =
                "does not get its requests on the ports of the Gateway: use another host";
            for set in claims
                .iter()
                .filter(|set| routes().all(|route| !route.is_beside(&set.owner)))
            {
                self.found.extend(ownership.report(
                    set.object(),
                    "spec.rules",
                    Severity::Warning,
                    consequence,
                ));
            }
        }
        keeper
    }

    fn add(
        &mut self,
        served: &mut ListenerRoutes,
        target: RuleTarget<'_>,
        ownership: Ownership<'_>,
        attachments: &[Arc<Attachment>],
    ) {
        let mut by_hostname = BTreeMap::<_, Vec<&GatewayRoute>>::new();
        for attachment in attachments {
            by_hostname
                .entry(&attachment.hostname)
                .or_default()
                .push(&attachment.route);
        }
        let oversized: Vec<_> = attachments
            .iter()
            .filter(|it| it.is_oversized)
            .map(|it| &it.route.owner)
            .collect();
        for (hostname, routes) in by_hostname {
            let owners = routes.iter().map(|route| &route.owner);
            let exposed = owners.filter(|it| self.unattached.closes(&it.name.namespace, hostname));
            let closed: Vec<_> = exposed.chain(oversized.iter().copied()).collect();
            if routes.iter().all(|route| route.is_http()) {
                // A handshake uses the most specific hostname, so that of a guest needs the options of the owner.
                let is_of_guests = routes.iter().all(|route| ownership.is_guest(&route.owner));
                let own = attachments.iter().map(|it| &*it.route);
                let own = own.filter(|route| is_of_guests && !ownership.is_guest(&route.owner));
                let sets: Vec<_> = own
                    .chain(routes.iter().copied())
                    .flat_map(|it| &it.annotated)
                    .collect();
                let host = Arc::new(self.host(target, ownership, &sets, &routes, &closed));
                self.note_guards(target, &host, &routes);
                served.hosts.insert(hostname.clone(), host);
            } else if let Some(first) = routes.iter().copied().flat_map(Candidate::all).next() {
                let mut backend = self.passthrough(target, first);
                if let Some(refused) = closed.iter().find(|it| it.is_beside(&first.route.owner)) {
                    backend
                        .closed_by
                        .get_or_insert(Cause::Object.of(refused.object()));
                }
                self.report_unused(target, &backend, &routes);
                served.backends.insert(hostname.clone(), backend.into());
            }
        }
    }

    /// `routes` are sorted, the oldest first. `sets` are the annotations for the host. The namespaces of `closed`
    /// have a refused route, whose paths could have restricted those of their other routes.
    fn host(
        &mut self,
        target: RuleTarget<'_>,
        ownership: Ownership<'_>,
        sets: &[&Arc<RouteSet>],
        routes: &[&GatewayRoute],
        closed: &[&Owner],
    ) -> Host {
        let Snapshot { settings, tls, .. } = self.snapshot;
        let context = ClientAuths {
            store: self.store,
            settings,
            tls,
            now: self.now,
        };
        let mut options = HostWide::compile(
            context,
            self.routes.derived(),
            ownership,
            sets,
            None,
            &mut self.found,
        );
        closed
            .iter()
            .for_each(|route| options.close(Cause::Object.of(route.object())));
        self.recheck_at = self.recheck_at.into_iter().chain(options.recheck_at).min();
        let is_rest = |Candidate { matched, .. }: Candidate<'_>| {
            (matched.kind, &*matched.path) == (PathMatch::Prefix, "/")
                && matched.conditions.is_empty()
        };
        let tenure = routes
            .iter()
            .any(|route| !sharing::is_solver_route(route))
            .then(|| Tenure {
                namespace: ownership.oldest.name.namespace.clone(),
                since: ownership.oldest.age_order().0,
                is_exclusive: !settings.allow_shared_hosts,
                has_all_paths: routes.iter().copied().flat_map(Candidate::all).any(is_rest),
            });
        let routes = self.paths(
            RuleTarget {
                options: &options,
                ..target
            },
            ownership,
            routes,
        );
        let location_route = options.location_route(target.host, &routes, self.store, |it| {
            self.routes.with_refusal(it)
        });
        let of_listener = target
            .listener
            .clients
            .as_ref()
            .map(|clients| clients.auth.clone());
        let client_auth = of_listener.or(options.client_auth);
        Host {
            has_tls: target.listener.terminates_tls(),
            tls: options.tls,
            location_route,
            owner: options.owner,
            tenure: tenure.map(Box::new),
            ..Host::new(target.host.clone(), routes, client_auth, options.snippet)
        }
    }

    fn passthrough(&mut self, target: RuleTarget<'_>, candidate: Candidate<'_>) -> Passthrough {
        let route = Arc::new(self.route(target, candidate));
        let requires_http = |name| Cause::RequiresHttp(name).of(candidate.route.owner.object());
        let closed_by = route
            .action
            .closure()
            .cloned()
            .or_else(|| candidate.route.http_restriction().map(requires_http))
            .or_else(|| target.listener.for_routes.as_ref()?.http_restriction())
            .or_else(|| snippets::restricting_setting(&self.snapshot.settings).map(requires_http));
        let proxy_header = candidate
            .route
            .annotated
            .as_ref()
            .and_then(|set| set.host_effects.passthrough?.proxy_header);
        Passthrough {
            route,
            proxy_header,
            closed_by,
        }
    }

    fn route(&mut self, target: RuleTarget<'_>, candidate: Candidate<'_>) -> Route {
        let key = (
            candidate.route.key(),
            candidate.position.0,
            candidate.position.1,
        );
        let previous = |key: &MatchKey| self.previous_stats.remove(key).unwrap_or_default();
        self.routes.build(
            target,
            candidate,
            self.stats.entry(key).or_insert_with_key(previous).clone(),
        )
    }
}
