//! Authorization of the open exchanges on one worker.
//!
//! An exchange is a request, a tunnel or a mesh connection. It must be registered before its first
//! authorization: otherwise a policy change between the two could leave a denied exchange open.
//! Always authorize against the newest snapshot, even if the request started under an older one.

mod grants;
mod service;

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use portcullis_base::clock::{self, Timestamp};
use portcullis_base::names::object::ObjectName;
use portcullis_net::connections::OpenConnection;
use portcullis_snapshot::Snapshot;
use portcullis_snapshot::backends::clusters::{ClusterKey, Endpoint};
use portcullis_snapshot::mesh::edge::{BackendLink, EdgeHop};
use portcullis_snapshot::mesh::mesh_services::Waypoint;
use portcullis_snapshot::mesh::policies::{
    ConnectionAttributes, DecisionReason, MeshDecision, MeshPolicy, RequestAttributes,
    WorkloadPolicies,
};
use portcullis_snapshot::mesh::workloads::principal_in;
use portcullis_telemetry::policy_stats::{DryRunResult, PolicyStats};
use portcullis_tls::mesh::{ChainStatus, MeshClient};
use portcullis_tls::spiffe::SpiffeId;
use slab::Slab;

use self::grants::GrantCheckState;
pub use self::grants::{CredentialGrant, OpenGrant, UserCredentials};
pub use self::service::ServiceTunnel;
use super::budgets::{Budgets, Exhausted, InFlight};
use super::handles::{Handle, Handles};

/// The open exchanges of a worker, which a policy change can close. Clones share their state.
#[derive(Clone, Default)]
pub struct ExchangeRegistry(Rc<RegistryState>);

struct RegistryState {
    exchanges: RefCell<Slab<OpenExchange>>,
    /// The workloads' change count at the last [`ExchangeRegistry::reauthorize`].
    change_count: Cell<u64>,
    /// The earliest expiry of a client certificate. Closed exchanges do not update it, so it can be
    /// too early but never too late.
    next_expiry: Cell<Timestamp>,
    checked: Cell<GrantCheckState>,
    namespaces: Handles<str>,
    decisions: RefCell<HashMap<PolicyDecision, u64>>,
    dry_run_results: RefCell<HashMap<DryRunResult, u64>>,
}

impl Default for RegistryState {
    fn default() -> Self {
        Self {
            exchanges: RefCell::default(),
            change_count: Cell::default(),
            next_expiry: Cell::new(Timestamp::MAX),
            checked: Cell::default(),
            namespaces: Handles::default(),
            decisions: RefCell::default(),
            dry_run_results: RefCell::default(),
        }
    }
}

struct OpenExchange {
    peer: ExchangePeer,
    /// `None` for mesh connections, and for requests until an endpoint is selected.
    destination: Option<ExchangeDestination>,
    service: Option<Rc<ServiceTunnel>>,
    /// The backend of a route, if its Service has a waypoint.
    routed_to: Option<Arc<ClusterKey>>,
    /// `None` for a connection without HTTP, and if no policy could read it.
    request: Option<Box<RequestAttributes>>,
    /// `None` if it would only repeat the address of `destination`.
    authorization: Option<Box<AuthorizationRecord>>,
    /// The grant, with the snapshot revision at which it was last checked.
    grant: Option<(Rc<CredentialGrant>, Option<u64>)>,
    in_flight: Option<InFlight>,
    /// The client's certificate had expired before the exchange or its tunnel was opened.
    was_expired_at_open: bool,
    /// See `RoutePolicy::has_foreign_backend`.
    has_foreign_backend: bool,
    is_for_solver: bool,
    denied: bool,
    waker: Option<Waker>,
}

/// The client of an exchange, as mesh policies see it.
#[derive(Clone)]
pub struct ExchangePeer {
    pub source: IpAddr,
    pub origin: ExchangeOrigin,
    /// The identity in the client certificate that was verified on this connection.
    pub client: Option<Rc<MeshClient>>,
    /// The client connection, whose memory is charged to the backend. `None` for relays and
    /// tunnels.
    pub connection: Option<Rc<OpenConnection>>,
}

/// Where an exchange comes from, which decides whether it gets the edge identity.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum ExchangeOrigin {
    /// A public port.
    Public,
    /// The mesh port or a tunnel, with or without a client certificate.
    Mesh,
}

impl ExchangePeer {
    fn principal(&self) -> Option<&SpiffeId> {
        self.client.as_ref().map(|client| &client.id)
    }
}

struct ExchangeDestination {
    address: SocketAddr,
    service_namespace: Handle<str>,
    /// The edge identity with which the exchange was admitted.
    edge_principal: Option<SpiffeId>,
}

impl ExchangeDestination {
    /// Returns the edge identity that policies see now. An open connection keeps the certificate
    /// from its handshake, so it never gains an identity, and it loses one that the gateway no
    /// longer has.
    fn edge_principal<'a>(&self, snapshot: &'a Snapshot) -> Option<&'a SpiffeId> {
        let current = &snapshot.edge.as_ref()?.id;
        (self.edge_principal.as_ref() == Some(current)).then_some(current)
    }
}

/// The last authorization of an exchange, for the access log.
#[derive(Clone, Debug, Default)]
pub struct AuthorizationRecord {
    pub endpoint: Option<SocketAddr>,
    /// An endpoint that has no address.
    pub named: Option<Endpoint>,
    pub source: Option<SpiffeId>,
    pub destination: Option<SpiffeId>,
    pub policy: Option<ObjectName>,
}

/// The policy that decided on an exchange, and why. Metrics are keyed by it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct PolicyDecision {
    /// `None` if no policy applies.
    pub policy: Option<ObjectName>,
    pub reason: DecisionReason,
}

impl PolicyDecision {
    /// An exchange is allowed if no ALLOW policy restricts it.
    const BY_DEFAULT: Self = Self {
        policy: None,
        reason: DecisionReason::NoAllowPolicy,
    };
}

/// Why the mesh denies an exchange.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MeshDenial {
    pub policy: Option<ObjectName>,
    pub reason: DecisionReason,
}

impl MeshDenial {
    #[inline]
    fn without_policy(reason: DecisionReason) -> Self {
        Self {
            policy: None,
            reason,
        }
    }

    fn into_decision(self) -> PolicyDecision {
        PolicyDecision {
            policy: self.policy,
            reason: self.reason,
        }
    }

    pub fn describe(&self) -> String {
        match &self.policy {
            Some(policy) => format!("{}: {policy}", self.reason),
            None => self.reason.to_string(),
        }
    }
}

impl OpenExchange {
    fn endpoint(&self) -> Option<SocketAddr> {
        // ExternalName endpoints have the unspecified address until DNS resolution.
        let address = self.destination.as_ref()?.address;
        (!address.ip().is_unspecified()).then_some(address)
    }

    fn authorization(&self) -> AuthorizationRecord {
        match &self.authorization {
            Some(record) => AuthorizationRecord::clone(record),
            None => AuthorizationRecord {
                endpoint: self.endpoint(),
                ..AuthorizationRecord::default()
            },
        }
    }

    /// Returns the client certificate's expiry, or `Timestamp::MAX` without one.
    fn certificate_expiry(&self) -> Timestamp {
        self.peer
            .client
            .as_ref()
            .map_or(Timestamp::MAX, |client| client.not_after())
    }

    fn verify_certificate(
        &self,
        snapshot: &Snapshot,
        now: impl Fn() -> Timestamp,
    ) -> Result<(), DecisionReason> {
        let Some(client) = &self.peer.client else {
            return Ok(());
        };
        if self.was_expired_at_open
            || (snapshot.settings.mesh_close_at_expiry && now() > client.not_after())
        {
            return Err(DecisionReason::Untrusted);
        }

        let trust = snapshot.trust.as_ref();
        match trust.map(|trust| client.chain_status(trust)) {
            None | Some(ChainStatus::Valid) => Ok(()),
            Some(ChainStatus::Revoked) => Err(DecisionReason::Revoked),
            Some(ChainStatus::Untrusted) => Err(DecisionReason::Untrusted),
        }
    }

    /// Checks the client certificate, the waypoint's policies and the pod's. Each must allow the
    /// exchange.
    fn authorize(
        &self,
        snapshot: &Snapshot,
        now: impl Fn() -> Timestamp,
    ) -> Result<PolicyDecision, MeshDenial> {
        self.verify_certificate(snapshot, now)
            .map_err(MeshDenial::without_policy)?;
        let workloads = &snapshot.workloads;

        // Any tenant can name a solver, so the ports of node proxies stay closed.
        if self.is_for_solver
            && !self
                .endpoint()
                .is_some_and(|it| workloads.is_node_proxy(it))
        {
            return Ok(PolicyDecision::BY_DEFAULT);
        }
        let at_waypoint = self.authorize_at_waypoint(snapshot)?;

        // Until an endpoint is selected, there are no pod policies to check.
        let Some(destination) = &self.destination else {
            return Ok(at_waypoint);
        };
        let connection = self.connection(snapshot, destination);
        let at_pod = outcome(workloads.decide(
            &destination.service_namespace,
            &connection,
            self.request.as_deref(),
        ))?;

        // Both have allowed it, but only one policy is reported.
        Ok(if at_waypoint.policy.is_some() {
            at_waypoint
        } else {
            at_pod
        })
    }

    fn authorize_at_waypoint(&self, snapshot: &Snapshot) -> Result<PolicyDecision, MeshDenial> {
        match self
            .at_waypoint(snapshot)
            .map_err(MeshDenial::without_policy)?
        {
            Some((policies, connection)) => {
                outcome(policies.decide_request(&connection, self.request.as_deref()))
            }
            None => Ok(PolicyDecision::BY_DEFAULT),
        }
    }

    /// Returns the policies of the Service's waypoint that apply, and the connection as they see it.
    fn at_waypoint<'a>(
        &'a self,
        snapshot: &'a Snapshot,
    ) -> Result<Option<(&'a WorkloadPolicies, ConnectionAttributes<'a>)>, DecisionReason> {
        let (waypoint, connection, refusal) = if let Some(tunnel) = &self.service {
            let Some(waypoint) = tunnel.waypoint(snapshot) else {
                return Ok(None);
            };
            (waypoint, tunnel.to_service(), DecisionReason::OtherWaypoint)
        } else if let Some(key) = &self.routed_to
            && let Some(found) = snapshot.workloads.route_waypoint(&key.service)
        {
            // Without usable rules for tokens, the waypoint serves nothing.
            if found.waypoint.routes().is_some() && found.waypoint.tokens().is_none() {
                return Err(DecisionReason::Undecidable);
            }
            let is_edge = self.peer.origin == ExchangeOrigin::Public
                && !self.has_foreign_backend
                && found.exists;
            let edge = snapshot.edge.as_ref().filter(|_| is_edge);
            let connection = ConnectionAttributes {
                principal: self.peer.principal().or(edge.map(|edge| &edge.id)),
                source: self.peer.source,
                destination: found.address.unwrap_or(Ipv4Addr::UNSPECIFIED.into()),
                port: found.port(&key.port).ok_or(DecisionReason::Undecidable)?,
            };
            (
                &*found.waypoint,
                connection,
                DecisionReason::WaypointRequired,
            )
        } else {
            return Ok(None);
        };

        match waypoint {
            Waypoint::Other => Err(refusal),
            Waypoint::Own { http, .. } if self.request.is_some() => Ok(Some((http, connection))),
            Waypoint::Own { tcp, .. } => Ok(Some((tcp, connection))),
        }
    }

    /// Returns the connection as the destination pod's policies see it.
    fn connection<'a>(
        &'a self,
        snapshot: &'a Snapshot,
        destination: &ExchangeDestination,
    ) -> ConnectionAttributes<'a> {
        // The source stays the client's address even with the edge identity, so that a DENY rule
        // for that address still applies.
        let from_client = ConnectionAttributes {
            principal: self
                .peer
                .principal()
                .or_else(|| destination.edge_principal(snapshot)),
            source: self.peer.source,
            destination: destination.address.ip(),
            port: destination.address.port(),
        };
        match &self.service {
            Some(service) => service.to_pod(snapshot, from_client),
            None => from_client,
        }
    }
}

fn outcome(
    MeshDecision {
        allowed,
        policy,
        reason,
    }: MeshDecision<'_>,
) -> Result<PolicyDecision, MeshDenial> {
    let policy = policy.cloned();
    if allowed {
        Ok(PolicyDecision { policy, reason })
    } else {
        Err(MeshDenial { policy, reason })
    }
}

impl ExchangeRegistry {
    /// Tracks an exchange for `peer` until the guard is dropped.
    pub fn register(&self, peer: ExchangePeer) -> ExchangeGuard {
        let exchange = OpenExchange {
            was_expired_at_open: peer
                .client
                .as_ref()
                .is_some_and(|client| client.has_expired()),
            peer,
            destination: None,
            service: None,
            routed_to: None,
            request: None,
            authorization: None,
            grant: None,
            in_flight: None,
            has_foreign_backend: false,
            is_for_solver: false,
            denied: false,
            waker: None,
        };

        // An already expired certificate is denied at the first authorization, so it needs no
        // timer.
        if !exchange.was_expired_at_open {
            let next_expiry = &self.0.next_expiry;
            next_expiry.set(next_expiry.get().min(exchange.certificate_expiry()));
        }

        ExchangeGuard {
            registry: self.clone(),
            key: self.0.exchanges.borrow_mut().insert(exchange),
        }
    }

    pub fn is_empty(&self) -> bool {
        self.0.exchanges.borrow().is_empty()
    }

    pub fn time_to_next_expiry(&self, now: Timestamp) -> Option<Duration> {
        let expiry = self.0.next_expiry.get();
        // `notAfter` is inclusive (RFC 5280, section 4.1.2.5).
        (expiry < Timestamp::MAX).then(|| expiry.duration_since(now) + Duration::from_secs(1))
    }

    /// Closes exchanges (in-flight requests and tunnels) that are no longer allowed after a policy
    /// change or the expiry of a client certificate.
    pub fn reauthorize(&self, snapshot: &Snapshot, now: Timestamp) {
        let change_count = snapshot.workloads.change_count;
        let unchanged = self.0.change_count.replace(change_count) == change_count;

        // A decision can change only with the workloads and their policies, or when the first
        // client certificate expires.
        if unchanged && now <= self.0.next_expiry.get() {
            return;
        }

        let mut next_expiry = Timestamp::MAX;
        let mut wakers = Vec::new();
        for (_, exchange) in self.0.exchanges.borrow_mut().iter_mut() {
            // This exchange is already closing, and must not be logged or counted twice.
            if exchange.denied {
                continue;
            }
            if let Err(denial) = exchange.authorize(snapshot, || now) {
                tracing::info!(
                    source = %exchange.peer.source,
                    reason = denial.reason.label(),
                    policy = denial.policy.as_ref().map(tracing::field::display),
                    "connection closed due to policy change"
                );
                exchange.denied = true;
                wakers.extend(exchange.waker.take());
                self.count(denial.into_decision());
            // An exchange may be allowed to outlive its certificate, and a past expiry must not
            // trigger another pass.
            } else if now <= exchange.certificate_expiry() {
                next_expiry = next_expiry.min(exchange.certificate_expiry());
            }
        }

        self.0.next_expiry.set(next_expiry);
        for waker in wakers {
            waker.wake();
        }
    }

    /// Divides the memory of each connection among the backends of its requests.
    pub fn divide_memory(&self, budgets: &Budgets) {
        let exchanges = self.0.exchanges.borrow();
        let requests = exchanges.iter().filter_map(|(_, exchange)| {
            let in_flight = exchange.in_flight.as_ref()?;
            Some((in_flight, exchange.peer.connection.as_ref()?))
        });

        let mut counts = HashMap::<_, usize>::new();
        for (_, connection) in requests.clone() {
            *counts.entry(Rc::as_ptr(connection)).or_default() += 1;
        }

        let part = |connection: &Rc<OpenConnection>| {
            connection.held() / counts.get(&Rc::as_ptr(connection)).unwrap_or(&1)
        };
        budgets.set_held(requests.map(|(in_flight, connection)| (in_flight, part(connection))));
    }

    /// Moves the decision counts to the metrics that all workers share.
    pub fn flush(&self, stats: &PolicyStats) {
        let mut decisions = self.0.decisions.borrow_mut();
        let mut dry_run_results = self.0.dry_run_results.borrow_mut();

        if !decisions.is_empty() {
            let counts = decisions
                .drain()
                .map(|(decision, count)| (decision.policy, decision.reason.label(), count));
            stats.add(counts);
        }
        if !dry_run_results.is_empty() {
            stats.add_dry_run(dry_run_results.drain());
        }
    }

    fn count_dry_run<'a>(&self, results: impl Iterator<Item = (&'a MeshPolicy, bool)>) {
        for (policy, matches) in results {
            let result = DryRunResult {
                policy: policy.name.clone(),
                action: policy.action.as_str(),
                matches,
            };
            let mut counts = self.0.dry_run_results.borrow_mut();
            *counts.entry(result).or_default() += 1;
        }
    }

    fn count(&self, decision: PolicyDecision) {
        *self.0.decisions.borrow_mut().entry(decision).or_default() += 1;
    }
}

/// Keeps an exchange registered until dropped.
pub struct ExchangeGuard {
    registry: ExchangeRegistry,
    key: usize,
}

impl ExchangeGuard {
    /// Makes later authorizations include the waypoint of the tunnel's Service.
    pub fn set_service(&self, tunnel: &Rc<ServiceTunnel>) {
        if let Some(exchange) = self.registry.0.exchanges.borrow_mut().get_mut(self.key) {
            exchange.service = Some(tunnel.clone());
            // The certificate was checked when the tunnel was opened, and this exchange is part of
            // that tunnel.
            exchange.was_expired_at_open = false;
        }
    }

    /// Makes later authorizations include the waypoint of a route's backend.
    #[cold]
    pub fn set_routed_to(&self, backend: &Arc<ClusterKey>) {
        if let Some(exchange) = self.registry.0.exchanges.borrow_mut().get_mut(self.key) {
            exchange.routed_to = Some(backend.clone());
        }
    }

    /// Exempts the request for a solver from all policies, so that none stops a renewal.
    #[cold]
    pub fn set_for_solver(&self) {
        if let Some(exchange) = self.registry.0.exchanges.borrow_mut().get_mut(self.key) {
            exchange.is_for_solver = true;
        }
    }

    pub fn set_request(&self, mut request: RequestAttributes) {
        if let Some(exchange) = self.registry.0.exchanges.borrow_mut().get_mut(self.key) {
            if request.clients.is_empty() {
                request.clients = [exchange.peer.source].into();
            }
            exchange.request = Some(request.into());
        }
    }

    /// Hides the edge identity from policies in later authorizations.
    pub fn set_foreign_backend(&self) {
        if let Some(exchange) = self.registry.0.exchanges.borrow_mut().get_mut(self.key) {
            exchange.has_foreign_backend = true;
        }
    }

    /// Returns the hop to `address`, if this exchange uses the edge identity for it.
    #[inline]
    pub fn edge_hop<'a>(
        &self,
        snapshot: &'a Snapshot,
        link: BackendLink,
        address: IpAddr,
        service_namespace: &str,
    ) -> Option<EdgeHop<'a>> {
        let hop = snapshot.edge_hop(link, address, service_namespace)?;
        let exchanges = self.registry.0.exchanges.borrow();
        let exchange = exchanges.get(self.key)?;
        match exchange.peer.origin {
            ExchangeOrigin::Public if exchange.has_foreign_backend => Some(EdgeHop {
                principal: None,
                ..hop
            }),
            ExchangeOrigin::Public => Some(hop),
            ExchangeOrigin::Mesh => None,
        }
    }

    /// Decides whether the exchange may reach the endpoint at `address`, and records that for the
    /// access log and the metrics.
    ///
    /// Must be called for each endpoint that is tried, before anything is sent to it. `edge` is the
    /// result of [`Self::edge_hop`], and has the gateway's own mesh identity for this hop.
    pub fn authorize(
        &self,
        snapshot: &Snapshot,
        address: SocketAddr,
        service_namespace: &Arc<str>,
        edge: Option<EdgeHop<'_>>,
    ) -> Result<PolicyDecision, MeshDenial> {
        let mut exchanges = self.registry.0.exchanges.borrow_mut();

        // The guard keeps its exchange registered, so this cannot happen. Fail closed anyway.
        let Some(exchange) = exchanges.get_mut(self.key) else {
            return Err(MeshDenial::without_policy(DecisionReason::DanglingPolicy));
        };
        exchange.destination = Some(ExchangeDestination {
            address,
            service_namespace: self.registry.0.namespaces.of(service_namespace),
            edge_principal: edge.and_then(|hop| hop.principal).cloned(),
        });

        // Without a mesh, there is nothing to decide: the client has no mesh identity, the gateway
        // is not its waypoint, and no workloads are known.
        if exchange.peer.client.is_none()
            && exchange.service.is_none()
            && exchange.routed_to.is_none()
            && snapshot.workloads.is_empty()
        {
            exchange.authorization = None;
            return Ok(PolicyDecision::BY_DEFAULT);
        }

        let result = exchange.authorize(snapshot, clock::for_credentials);
        let workloads = snapshot.workloads.at(address.ip(), service_namespace);
        exchange.authorization = Some(Box::new(AuthorizationRecord {
            endpoint: exchange.endpoint(),
            named: None,
            source: exchange.peer.principal().cloned(),
            destination: principal_in(workloads, service_namespace).cloned(),
            policy: match &result {
                Ok(decision) => decision.policy.clone(),
                Err(denial) => denial.policy.clone(),
            },
        }));

        // Another waypoint is an error, which has already denied the exchange above.
        let waypoint = exchange.at_waypoint(snapshot).ok().flatten();
        let has_policies = workloads.iter().any(|workload| workload.policies.any())
            || waypoint
                .as_ref()
                .is_some_and(|(policies, _)| policies.any());
        // Where no policy applies, only denials are counted.
        if result.is_err() || has_policies {
            let decision = match &result {
                Ok(decision) => decision.clone(),
                Err(denial) => denial.clone().into_decision(),
            };
            self.registry.count(decision);
        }

        // Policies in dry-run mode decide nothing, but their results are counted.
        let request = exchange.request.as_deref();
        if has_policies && let Some(destination) = &exchange.destination {
            let connection = exchange.connection(snapshot, destination);
            let results = workloads
                .iter()
                .flat_map(|workload| workload.policies.dry_run_request(&connection, request));
            self.registry.count_dry_run(results);
        }
        if let Some((policies, connection)) = waypoint {
            self.registry
                .count_dry_run(policies.dry_run_request(&connection, request));
        }
        result
    }

    /// Counts the exchange against its backend's budget until it ends. `admit` is called only for
    /// the first attempt.
    #[inline]
    pub fn hold(
        &self,
        admit: impl FnOnce() -> Result<InFlight, Exhausted>,
    ) -> Result<(), Exhausted> {
        let mut exchanges = self.registry.0.exchanges.borrow_mut();
        if let Some(exchange) = exchanges.get_mut(self.key)
            && exchange.in_flight.is_none()
        {
            exchange.in_flight = Some(admit()?);
        }
        Ok(())
    }

    /// Returns whether this is the worker's only exchange with its backend.
    pub fn is_alone_at_backend(&self) -> bool {
        let exchanges = self.registry.0.exchanges.borrow();
        let in_flight = exchanges
            .get(self.key)
            .and_then(|exchange| exchange.in_flight.as_ref());
        in_flight.is_some_and(InFlight::is_alone)
    }

    /// Authorizes the exchange as it is now, without recording or counting the result.
    pub fn check(&self, snapshot: &Snapshot) -> Result<(), MeshDenial> {
        let exchanges = self.registry.0.exchanges.borrow();
        if let Some(exchange) = exchanges.get(self.key) {
            exchange.authorize(snapshot, clock::for_credentials)?;
        }
        Ok(())
    }

    /// Records an endpoint that has no address. Call it after [`Self::authorize`].
    pub fn set_named(&self, endpoint: Endpoint) {
        if let Some(exchange) = self.registry.0.exchanges.borrow_mut().get_mut(self.key) {
            exchange.authorization = Some(Box::new(AuthorizationRecord {
                named: Some(endpoint),
                ..exchange.authorization()
            }));
        }
    }

    pub fn authorization(&self) -> AuthorizationRecord {
        let exchanges = self.registry.0.exchanges.borrow();
        exchanges
            .get(self.key)
            .map(OpenExchange::authorization)
            .unwrap_or_default()
    }

    /// Resolves when the exchange is no longer allowed. The caller must then close it.
    pub fn poll_denied(&self, cx: &mut Context<'_>) -> Poll<()> {
        let mut exchanges = self.registry.0.exchanges.borrow_mut();
        let Some(exchange) = exchanges.get_mut(self.key) else {
            return Poll::Ready(());
        };
        if exchange.denied {
            return Poll::Ready(());
        }

        match &mut exchange.waker {
            Some(waker) => waker.clone_from(cx.waker()),
            None => exchange.waker = Some(cx.waker().clone()),
        }
        Poll::Pending
    }
}

impl Drop for ExchangeGuard {
    fn drop(&mut self) {
        self.registry.0.exchanges.borrow_mut().try_remove(self.key);
    }
}

#[cfg(test)]
mod tests;
