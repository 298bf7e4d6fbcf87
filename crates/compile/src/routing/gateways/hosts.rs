//! Listener hosts: which of the attached routes serve them, and with which options.

mod frontend;
mod guarded;
mod paths;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use portcullis_base::clock::Timestamp;
use portcullis_base::crash_marks::{Blame, mark};
use portcullis_base::diagnostics::{Diagnostic, Reason};
use portcullis_base::names::HostPattern;
use portcullis_snapshot::Snapshot;
use portcullis_snapshot::routing::fail_closed::{FailClosed, FailClosedCause};
use portcullis_snapshot::routing::hosts::{HostConfig, HostOwnership, Passthrough, Route};
use portcullis_snapshot::routing::paths::PathMatch;
use portcullis_store::Store;
use portcullis_store::routes::gateway::GatewayRoute;
use portcullis_store::routes::{RouteOwner, RouteSet};
use portcullis_telemetry::route_stats::RouteStats;
use portcullis_tls::policy::TlsPolicy;

use self::frontend::Validations;
use super::GatewayCompiler;
use super::attach::ByHost;
use super::listener_precedence::{self, ShadowedListener};
use super::parents::CheckedParent;
use super::rules::{RouteBuilder, RuleCandidate, RuleTarget};
use super::service_stats::ServiceStats;
use super::sharing;
use super::state::{self, Attachment, Dirty, GatewayState, HostState, ListenerRoutes, MatchKey};
use super::unattached::UnattachedRoutes;
use crate::access::guarded::{GuardedHost, has_guards};
use crate::access::reserved_fields::{self, ReservingObject};
use crate::phase::PhaseInput;
use crate::rechecks::earliest;
use crate::report::ReportSubject;
use crate::routing::classes::Classes;
use crate::routing::host_ingresses::HostIngresses;
use crate::routing::host_wide::{HostWide, snippets};
use crate::routing::ownership::{GuestOutcome, OwnedHost};
use crate::tls::cipher_suites;
use crate::tls::client_auth::ClientAuths;
use crate::tls::host_policy::{self, HostPolicy};
use crate::tls::mounted;

const HOSTNAMES: &str = "spec.hostnames";

impl GatewayCompiler<'_> {
    /// Compiles the dirty hosts. `added` replaces the attachments of the dirty routes.
    pub(super) fn update_hosts(
        &mut self,
        input: PhaseInput<'_>,
        mut added: ByHost,
        dirty: &mut Dirty,
    ) {
        let state = &mut *self.state;
        let mut routes = RouteBuilder::new(input, self.snapshot);
        let mut reserved = Vec::new();
        let mut contested = Vec::new();
        let unattached = state.unattached.clone();

        // All hosts are cleared first, because a route's hostname can move to another host when a
        // listener changes.
        let cleared: Vec<_> = dirty
            .hosts
            .iter()
            .map(|host| (host, state.clear_host(host)))
            .collect();
        for (host, previous) in cleared {
            let unchanged = previous
                .attachments
                .iter()
                .filter(|attachment| !dirty.routes.contains(&attachment.route.key()));
            let mut attachments: Vec<_> = unchanged
                .cloned()
                .chain(added.remove(host).unwrap_or_default())
                .collect();
            attachments.sort_by(|a, b| order(a).cmp(&order(b)));
            let objects = attachments.iter().map(|it| ReservingObject {
                owner: &it.route.owner,
                effects: it.route.effects(),
                rules: &it.route.rules,
                is_authenticated_by_parent: state::find(&state.parents, &it.listener)
                    .is_some_and(|(_, listener)| listener.authenticates()),
            });
            reserved.push((host, reserved_fields::collect(objects, input.settings)));

            // If the process crashes here, the crash mark blames the route with the most rules. The
            // blame is partial, because any of the host's routes could be the cause.
            let largest = attachments
                .iter()
                .map(|attachment| &attachment.route)
                .max_by_key(|route| route.rules.len());
            let _mark =
                largest.map(|route| mark(route.owner.kind, &route.owner.name, Blame::Partial));
            let mut builder =
                HostBuilder::new(input, self.snapshot, &mut routes, &unattached, &previous);
            let mut new = builder.add_to_listeners(state, input.classes, host, &attachments);
            new.attachments = attachments.into();

            let subject = ReportSubject::GatewayHost(host.clone());
            self.rechecks.set(subject.clone(), builder.recheck_at);
            self.report.set(subject, builder.finish(&mut new));

            // A host is contested if it has an ownership conflict, or stays with an Ingress. The
            // previous state counts too, because the end of a conflict also changes the conditions.
            if previous.is_contested() || new.is_contested() {
                contested.extend(new.attachments.iter().map(|attached| attached.route.key()));
            }
            dirty
                .parents
                .extend(previous.parents().chain(new.parents()).cloned());
            let is_served = !new.attachments.is_empty();
            state::set(&mut state.hosts, host, is_served.then_some(new));
        }

        let fields = &mut self.snapshot.reserved_fields;
        for (host, new) in reserved {
            reserved_fields::set(&mut fields.of_routes, &mut fields.hosts, host, new);
        }
        // The conditions of these routes name the other objects that compete for their host, so
        // they must be updated.
        dirty.routes.extend(contested);
    }
}

/// Returns the sort key that orders attachments by listener, and then oldest route first.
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
            let routes = self.listener_routes_mut(listener);
            routes.hosts.remove(hostname);
            routes.backends.remove(hostname);
            routes.kept.remove(host);
        }
        for listener in &previous.ceding {
            self.listener_routes_mut(listener).ceded.remove(host);
        }
        previous
    }
}

/// Compiles one host for all listeners.
struct HostBuilder<'a, 'b> {
    store: &'a Store,
    snapshot: &'a Snapshot,
    routes: &'b mut RouteBuilder<'a>,
    unattached: &'b UnattachedRoutes,
    now: Timestamp,
    validations: Validations,
    previous_stats: HashMap<MatchKey, Arc<RouteStats>>,
    stats: HashMap<MatchKey, Arc<RouteStats>>,
    service_stats: ServiceStats,
    guarded: Vec<GuardedHost>,
    found: Vec<Diagnostic>,
    recheck_at: Option<Timestamp>,
}

impl<'a, 'b> HostBuilder<'a, 'b> {
    fn new(
        input: PhaseInput<'a>,
        snapshot: &'a Snapshot,
        routes: &'b mut RouteBuilder<'a>,
        unattached: &'b UnattachedRoutes,
        previous: &HostState,
    ) -> Self {
        Self {
            store: input.store,
            snapshot,
            routes,
            unattached,
            now: input.now,
            validations: Validations::default(),
            previous_stats: previous.stats.iter().cloned().collect(),
            stats: HashMap::new(),
            service_stats: ServiceStats::continuing(&previous.service_stats),
            guarded: Vec::new(),
            found: Vec::new(),
            recheck_at: None,
        }
    }

    /// Moves what the next compile needs to `state`, and returns the diagnostics.
    fn finish(mut self, state: &mut HostState) -> Vec<Diagnostic> {
        self.found.sort();
        self.found.dedup();
        state.conflicts = self
            .found
            .iter()
            .filter(|found| matches!(found.reason, Reason::HostNotOwned | Reason::HostContested))
            .cloned()
            .collect();
        state.stats = self.stats.into_iter().collect();
        state.service_stats = self.service_stats.finish();
        state.guarded = self.guarded.into();
        self.found
    }

    /// Adds the host to each listener, unless a wider listener or an Ingress keeps it.
    ///
    /// `attachments` must be sorted by [`order`]. The result only records the outcome of conflicts.
    fn add_to_listeners(
        &mut self,
        state: &mut GatewayState,
        classes: &Classes<'_>,
        host: &HostPattern,
        attachments: &[Arc<Attachment>],
    ) -> HostState {
        let parents = state.parents.clone();
        let settings = &self.snapshot.settings;
        self.validations = Validations::new(&parents, attachments);
        let mut outcome = HostState::default();
        for cession in
            listener_precedence::shadowed_listeners(&parents, &state.by_hostname, host, attachments)
        {
            self.shadow_listener(state, &cession, attachments, &mut outcome);
        }

        let ingresses = HostIngresses::of(self.store, classes, settings, host);
        for attachments in attachments.chunk_by(|a, b| a.listener == b.listener) {
            // Neither lookup fails: a chunk is never empty, and routes are attached again when
            // their listener is removed.
            let Some(oldest) = sharing::oldest(attachments.iter()) else {
                continue;
            };
            let Some((parent, listener)) = state::find(&parents, &oldest.listener) else {
                continue;
            };

            // This listener has lost the host to a wider one.
            if outcome.ceding.contains(&oldest.listener) {
                continue;
            }

            // Ingresses compete for the host only on the ports that listeners share with them.
            let served = state.listener_routes_mut(&listener.id);
            if listener.is_shared()
                && let Some(ingress) = self.keeping_ingress(&ingresses, parent, oldest, attachments)
            {
                served.kept.insert(host.clone(), ingress.name().clone());
                outcome.is_kept = true;
                continue;
            }

            // The namespace of the oldest route owns the host on this listener. Routes from other
            // namespaces are guests, which need `allow-shared-hosts`.
            let ownership = OwnedHost {
                host,
                oldest: &oldest.route.owner,
            };
            let is_allowed = |attachment: &Arc<Attachment>| {
                settings.allow_shared_hosts || !ownership.is_guest(&attachment.route.owner)
            };
            let (allowed, excluded): (Vec<_>, Vec<_>) =
                attachments.iter().cloned().partition(is_allowed);
            self.found.extend(excluded.iter().flat_map(|attachment| {
                ownership.report_excluded(&attachment.route.owner, HOSTNAMES)
            }));
            outcome.unserved.extend(excluded);

            // The listener may use a mounted certificate, so report if the route's or the
            // listener's namespace is denied access to it.
            if listener.spec.uses_default_certificate() {
                let users = [&ownership.oldest.name, &listener.id.parent.1];
                let denial = users
                    .iter()
                    .find_map(|user| mounted::denial(self.store, settings, host, &user.namespace));
                self.found
                    .extend(denial.map(|denial| denial.at(ownership.oldest.object(), HOSTNAMES)));
            }

            let client_certificate = parent.gateway.client_certificate.pair();
            let target = RuleTarget {
                host,
                listener,
                client_certificate,
                // This is a placeholder: `build_host` compiles the options for each HTTP hostname.
                options: &HostWide::default(),
            };
            self.add_hostnames(served, target, ownership, &allowed);
        }
        outcome
    }

    /// Leaves the host to a wider listener, and reports the listener and the routes that lose it.
    /// The listener may still serve other hosts, so it gets a warning (`Limited`). The routes get
    /// an error (`NotServed`).
    fn shadow_listener(
        &mut self,
        state: &mut GatewayState,
        ShadowedListener {
            parent,
            listener,
            keeper,
        }: &ShadowedListener<'_>,
        attachments: &[Arc<Attachment>],
        outcome: &mut HostState,
    ) {
        let ownership = OwnedHost {
            host: &keeper.host,
            oldest: &keeper.route.owner,
        };
        let consequence = "does not get its requests: use another hostname";
        let index = parent.position_of(&listener.id.name).unwrap_or_default();
        let field = format!("spec.listeners[{index}]");
        let reports = ownership.report(
            parent.object.object(),
            field,
            GuestOutcome::Limited,
            consequence,
        );

        state
            .listener_routes_mut(&listener.id)
            .ceded
            .insert(keeper.host.clone(), reports[0].message());
        self.found.extend(reports);
        outcome.ceding.push(listener.id.clone());
        for attachment in attachments
            .iter()
            .filter(|attachment| attachment.listener == listener.id)
        {
            let route = attachment.route.owner.object();
            self.found.extend(ownership.report(
                route,
                HOSTNAMES,
                GuestOutcome::NotServed,
                consequence,
            ));
            outcome.unserved.push(attachment.clone());
        }
    }

    /// Returns the Ingress that keeps the host from a listener's `attachments`, if any. Objects on
    /// the losing side are reported, unless their namespace is also on the winning side: that is a
    /// migration between the two APIs, not a conflict between tenants.
    fn keeping_ingress<'i>(
        &mut self,
        ingresses: &HostIngresses<'i, '_>,
        parent: &CheckedParent,
        oldest: &Attachment,
        attachments: &[Arc<Attachment>],
    ) -> Option<&'i Arc<RouteSet>> {
        let host = ingresses.host;
        let claims = sharing::competing_ingresses(ingresses);
        let routes = || attachments.iter().map(|attachment| &attachment.route.owner);
        let keeper = sharing::winning_ingress(&claims, parent, oldest, attachments);

        if let Some(keeper) = keeper {
            let ownership = OwnedHost {
                host,
                oldest: &keeper.owner,
            };
            let consequence = "does not get its requests: use another hostname";
            for route in routes().filter(|route| {
                claims
                    .iter()
                    .all(|set| !set.owner.shares_namespace_with(route))
            }) {
                self.found.extend(ownership.report(
                    route.object(),
                    HOSTNAMES,
                    GuestOutcome::Limited,
                    consequence,
                ));
            }
        } else {
            let ownership = OwnedHost {
                host,
                oldest: &oldest.route.owner,
            };
            let consequence =
                "does not get its requests on the ports of the Gateway: use another host";
            for set in claims
                .iter()
                .filter(|set| routes().all(|route| !route.shares_namespace_with(&set.owner)))
            {
                self.found.extend(ownership.report(
                    set.object(),
                    "spec.rules",
                    GuestOutcome::Limited,
                    consequence,
                ));
            }
        }
        keeper
    }

    /// Adds one entry to the listener for each hostname under which routes refer to this host.
    fn add_hostnames(
        &mut self,
        served: &mut ListenerRoutes,
        target: RuleTarget<'_>,
        ownership: OwnedHost<'_>,
        attachments: &[Arc<Attachment>],
    ) {
        let mut by_hostname = BTreeMap::<_, Vec<&GatewayRoute>>::new();
        for attachment in attachments {
            by_hostname
                .entry(&attachment.hostname)
                .or_default()
                .push(&attachment.route);
        }

        // A route that exceeds a budget may have had guards, so the other routes in its namespace
        // fail closed. If it is attached to this host, that applies to all of the host's hostnames.
        let oversized: Vec<_> = attachments
            .iter()
            .filter(|attachment| attachment.is_oversized)
            .map(|attachment| &attachment.route.owner)
            .collect();

        for (hostname, routes) in by_hostname {
            // An unattached route that exceeds a budget only closes the hostnames that would get
            // its requests.
            let owners = routes.iter().map(|route| &route.owner);
            let closed_by_unattached =
                owners.filter(|owner| self.unattached.closes(&owner.name.namespace, hostname));
            let closed: Vec<_> = closed_by_unattached
                .chain(oversized.iter().copied())
                .collect();

            if routes.iter().all(|route| route.is_http()) {
                // A handshake uses the options of the most specific hostname. If only guests, the
                // routes from namespaces that do not own the host, use this hostname, it needs the
                // options from the owner's routes too.
                let has_only_guests = routes.iter().all(|route| ownership.is_guest(&route.owner));
                let routes_of_owner = attachments
                    .iter()
                    .map(|attachment| &*attachment.route)
                    .filter(|route| has_only_guests && !ownership.is_guest(&route.owner));
                let sets: Vec<_> = routes_of_owner
                    .chain(routes.iter().copied())
                    .flat_map(|route| &route.annotated)
                    .collect();
                let host = self.build_host(target, ownership, &sets, &routes, &closed);
                served.hosts.insert(hostname.clone(), host);
            } else if let Some(first) = routes.iter().copied().flat_map(RuleCandidate::all).next() {
                // A connection has no path to route by, so the oldest route gets all connections.
                let mut backend = self.passthrough(target, first);

                // As for HTTP, a route that exceeds a budget only closes routes in its own
                // namespace.
                if let Some(refused) = closed
                    .iter()
                    .find(|owner| owner.shares_namespace_with(&first.route.owner))
                {
                    backend
                        .closed_by
                        .get_or_insert(FailClosedCause::Object.of(refused.object()));
                }
                self.report_unused(target, &backend, &routes);
                served.backends.insert(hostname.clone(), backend.into());
            }
        }
    }

    /// Builds one HTTP host. `routes` must be sorted oldest first, and `sets` holds the annotations
    /// for the host. The namespaces in `closed` fail closed, because each has a refused route whose
    /// paths could have restricted its other routes.
    fn build_host(
        &mut self,
        target: RuleTarget<'_>,
        ownership: OwnedHost<'_>,
        sets: &[&Arc<RouteSet>],
        routes: &[&GatewayRoute],
        closed: &[&RouteOwner],
    ) -> Arc<HostConfig> {
        let Snapshot { settings, tls, .. } = self.snapshot;
        let context = ClientAuths {
            store: self.store,
            settings,
            tls: target.listener.own_policy().unwrap_or(tls),
            frontend: self.validations.frontend(target.listener, routes),
            now: self.now,
        };
        let mut options = HostWide::compile(
            context,
            self.routes.derived(),
            ownership,
            sets,
            // A previous client certificate rule would only let an unchanged one keep its `Arc`.
            None,
            &mut self.found,
        );
        for route in closed {
            options.close(FailClosedCause::Object.of(route.object()));
        }
        self.recheck_at = earliest(self.recheck_at, options.recheck_at);

        if let Some(policy) = &options.tls {
            let bindings = target.listener.certificates.bindings();
            self.found
                .extend(cipher_suites::diagnose(policy, target.host, bindings));
        }

        let host_ownership = self.host_ownership(ownership, routes);

        let with_options = RuleTarget {
            options: &options,
            ..target
        };
        let paths = self.paths(with_options, ownership, routes);
        let hidden = self.hidden_matches(with_options, &paths, routes);

        let of_gateway = target.listener.for_routes.as_ref();
        let (mut location_route, mut of_guests) = options.location_routes(
            target.host,
            sets,
            &paths,
            of_gateway.map(|gateway| gateway.effects()),
            self.store,
            self.routes.policies(),
        );
        // Guests are the namespaces that do not own the host. Their snippet locations also get the
        // paths without a rule, where no fail-closed route precedes them. So they are dropped if
        // the listener fails closed, either on its own (`closed_by`) or because one of its
        // Gateway's guards is unusable.
        if target.listener.closed_by.is_some()
            || of_gateway.is_some_and(|gateway| gateway.refusal().is_some())
        {
            of_guests.clear();
        }

        let closures = self.routes.closures;
        let closure = closures.for_listener(&target.listener.id.parent, &target.listener.id.name);
        closures.close_locations(
            location_route.iter_mut().chain(&mut of_guests),
            closure.as_ref(),
        );

        let RuleTarget { host, listener, .. } = target;
        let host = Arc::new(HostConfig {
            has_tls: listener.terminates_tls(),
            tls: options.tls,
            client_request: options.client_rules.request,
            location_route,
            guest_location_routes: of_guests.into(),
            owner: options.owner,
            ownership: host_ownership.map(Box::new),
            ..HostConfig::new(host.clone(), paths, options.client_auth, options.snippet)
        });

        // The host is remembered for the auditor. `hidden` are the matches that
        // an earlier match has kept out of the host, so their guards are not among the host's.
        if !hidden.is_empty() || has_guards(&host) {
            self.guarded.push(GuardedHost {
                host: host.clone(),
                sites: listener.sites.to_vec(),
                hidden,
            });
        }
        host
    }

    /// Returns the owner's record for the host. Routes that only solve ACME challenges do not take
    /// ownership.
    fn host_ownership(
        &self,
        ownership: OwnedHost<'_>,
        routes: &[&GatewayRoute],
    ) -> Option<HostOwnership> {
        if routes
            .iter()
            .all(|route| sharing::has_only_challenges(route))
        {
            return None;
        }

        let mut candidates = routes.iter().copied().flat_map(RuleCandidate::all);
        let has_all_paths = candidates.any(|RuleCandidate { matched, .. }| {
            matched.kind == PathMatch::Prefix
                && &*matched.path == "/"
                && matched.conditions.is_empty()
        });
        Some(HostOwnership {
            namespace: ownership.oldest.name.namespace.clone(),
            since: ownership.oldest.age_order().0,
            is_exclusive: !self.snapshot.settings.allow_shared_hosts,
            has_all_paths,
        })
    }

    /// Builds the backend for a route whose connections are relayed without reading HTTP.
    fn passthrough(&mut self, target: RuleTarget<'_>, candidate: RuleCandidate<'_>) -> Passthrough {
        let route = Arc::new(self.route(target, candidate));

        let tls = self.relayed_policy(target, candidate.route);

        // The gateway reads no requests here, so any guard that needs one makes the route fail
        // closed.
        let requires_http =
            |name| FailClosedCause::RequiresHttp(name).of(candidate.route.owner.object());
        let closed_by = route
            .action
            .closure()
            .cloned()
            .or_else(|| candidate.route.http_restriction().map(requires_http))
            .or_else(|| target.listener.for_routes.as_ref()?.http_restriction())
            .or_else(|| snippets::restricting_setting(&self.snapshot.settings).map(requires_http))
            .or_else(|| tls.as_ref().err().cloned());

        let proxy_header = candidate
            .route
            .annotated
            .as_ref()
            .and_then(|set| set.host_effects.passthrough?.proxy_header);
        Passthrough {
            route,
            proxy_header,
            closed_by,
            tls: tls.unwrap_or_default(),
        }
    }

    /// Returns the TLS policy for a route whose connections are relayed. Its TLS options only apply
    /// if the listener terminates TLS.
    fn relayed_policy(
        &mut self,
        target: RuleTarget<'_>,
        route: &GatewayRoute,
    ) -> Result<Option<Arc<TlsPolicy>>, FailClosed> {
        let Snapshot { settings, tls, .. } = self.snapshot;
        let Some(set) = &route.annotated else {
            return Ok(None);
        };
        if !target.listener.terminates_tls() {
            self.found
                .extend(host_policy::report_relayed(set, settings));
            return Ok(None);
        }

        let policy = HostPolicy {
            settings,
            inherited: target.listener.own_policy().unwrap_or(tls),
            host: target.host,
        };
        policy.compile(&[set], &mut self.found)
    }

    /// Builds the route for one match. Its counters continue from the previous snapshot.
    fn route(&mut self, target: RuleTarget<'_>, candidate: RuleCandidate<'_>) -> Route {
        let key = candidate.key();
        let previous = |key: &MatchKey| self.previous_stats.remove(key).unwrap_or_default();
        self.routes.build(
            target,
            candidate,
            self.stats.entry(key).or_insert_with_key(previous).clone(),
            &mut self.service_stats,
        )
    }
}
