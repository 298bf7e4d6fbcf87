//! Forwards requests to backends: selects an endpoint, gets a connection, sends the request, and
//! retries if that is safe.
//!
//! Each worker has one [`Upstream`]. Invariant: a request that a backend may have processed is sent
//! again only if its method is idempotent or the [retry policy](retries) allows it.
//!
//! Start at [`Upstream::forward`], the loop over a request's attempts. `choice` selects the
//! endpoint, `attempt` gets a connection from `pool` or `multiplexed`, and `http1` and `http2`
//! implement the protocols. `waiting` queues a request between two attempts while its backend restarts.

mod addresses;
pub mod admission;
mod attempt;
pub mod body;
pub mod bound;
pub mod choice;
mod connect;
mod dns;
pub mod error;
mod head;
mod http1;
mod http2;
mod idle;
mod interim;
pub(crate) mod multiplexed;
pub mod pool;
mod pools;
pub mod postgres;
mod probe;
mod relayed;
pub(crate) mod replay;
pub mod resolver;
pub mod retries;
mod spare;
pub mod stream;
pub mod substitution;
pub(crate) mod tcp;
#[cfg(test)]
mod tests;
mod throttle;
mod timer;
mod trailers;
pub(crate) mod tunnel;
pub mod upgraded;
mod waiting;

use std::cell::{Cell, RefCell};
use std::net::IpAddr;
use std::pin::pin;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::Duration;

use http::{Method, header};
use portcullis_base::fields::Fields;
use portcullis_base::message::{RequestParts, Response};
use portcullis_net::deadlines::{Deadlines, Tick};
use portcullis_snapshot::backends::clusters::resolution::LiveCluster;
use portcullis_snapshot::backends::clusters::{Cluster, ClusterKey, Endpoint};
use portcullis_snapshot::backends::retries::AttemptRules;
use portcullis_snapshot::mesh::edge::EdgeIdentity;
use portcullis_snapshot::routing::hosts::RoutePolicy;
use portcullis_telemetry::route_stats::RouteStats;
use portcullis_tls::client::{ClientTls, MeshTls};
use portcullis_tls::hbone_client::TunnelTls;
use portcullis_tls::own_identity::OwnIdentity;
use portcullis_tls::spiffe::SpiffeId;

use self::addresses::FindCluster;
use self::body::ResponseBody;
use self::bound::{BoundConnections, LoginBinding};
use self::choice::abandonment::{AbandonmentGuard, is_subscription};
use self::choice::outcome::RequestTimeout;
use self::choice::{AttemptHistory, EndpointChoice, Preference};
use self::connect::BackendConnector;
use self::error::{FailureReason, UpstreamError, no_endpoint};
use self::head::OutgoingHead;
use self::http1::connection::IdleCheck;
use self::pool::{PoolKey, PoolLimits, PoolProtocol};
use self::pools::Pools;
use self::replay::{AttemptBody, Replay};
use self::resolver::ApiServerAddresses;
use self::retries::{AttemptFailure, RetryLimits};
use self::timer::{ExchangeTimeouts, ResponseWait};
use super::exchange::headers::client_fields::ClientFields;
use super::exchange::in_place::pin_in_place;
use super::exchange::interim::Interim;
use crate::exchange::attempts::AttemptNotes;
use crate::exchange::last_addresses::LastAddresses;
use crate::exchange::upload_body::UploadBody;

/// Authorizes the client for an endpoint, and returns the transport.
pub type Admit<'a> = dyn Fn(&Endpoint) -> Result<MeshTransport, UpstreamError> + 'a;

/// The mesh's requirements for a connection to an endpoint.
#[derive(Clone, Debug, Default)]
pub struct MeshTransport {
    /// The HBONE tunnel to the workload.
    pub tunnel: Option<TunnelTls>,
    /// The identity that the backend's certificate must have.
    pub identity: Option<SpiffeId>,
    /// Presented to a backend with `backend-mtls`, instead of the gateway's own identity.
    pub edge: Option<Arc<EdgeIdentity>>,
}

/// A request's backend, with the route's options.
#[derive(Clone, Copy)]
pub struct SelectedBackend<'a> {
    pub cluster: &'a Cluster,
    pub policy: &'a RoutePolicy,
    /// Set for session affinity and `upstream-hash-by`; otherwise round robin applies.
    pub preference: Option<&'a dyn Preference>,
    /// `None` for the gateway's own requests.
    pub stats: Option<&'a RouteStats>,
    /// `None` for the gateway's own requests.
    pub notes: Option<&'a AttemptNotes>,
}

/// One attempt to send a request.
struct SendAttempt<'a> {
    pools: &'a Pools,
    key: &'a PoolKey,
    choice: &'a EndpointChoice<'a>,
    policy: &'a RoutePolicy,
    /// How an idle HTTP/1.1 connection is checked before reuse. `None` forces a new connection.
    check: Option<IdleCheck>,
    /// See [`AttemptHistory::too_late`].
    too_late: u32,
    response_wait: ResponseWait<'a>,
}

/// A worker's connections to all backends.
pub struct Upstream {
    deadlines: Deadlines,
    connector: BackendConnector,
    find_cluster: Box<FindCluster>,
    pools: Pools,
    /// The pools that are bound to NTLM or Negotiate logins, listed here so that they can be swept.
    bound: RefCell<Vec<Weak<Pools>>>,
    /// The limit on idle connections across all pools.
    max_idle: usize,
    /// Connections that were opened since `max_idle` was last applied.
    opened: Cell<usize>,
    tls: ClientTls,
    mesh: MeshTls,
}

impl Upstream {
    /// Creates empty pools. `tls` is the client configuration for HTTPS and GRPCS backends.
    pub fn new(limits: PoolLimits, tls: ClientTls, deadlines: Deadlines) -> Self {
        Self {
            connector: BackendConnector::new(deadlines.clone()),
            find_cluster: Box::new(|_| None),
            pools: Pools::shared(limits, &deadlines),
            bound: RefCell::default(),
            max_idle: usize::MAX,
            opened: Cell::default(),
            tls,
            // Without an identity these handshakes fail.
            mesh: MeshTls::new(&OwnIdentity::default()),
            deadlines,
        }
    }

    /// Sets the TLS client configuration for mesh workloads.
    #[must_use]
    pub fn with_mesh(self, mesh: MeshTls) -> Self {
        Self { mesh, ..self }
    }

    /// Prevents ExternalName Services from resolving to addresses that mesh policies may protect.
    #[must_use]
    pub fn protecting_addresses(mut self, is_protected: impl Fn(IpAddr) -> bool + 'static) -> Self {
        self.connector.resolver.is_protected = Rc::new(is_protected);
        self
    }

    /// Lets retries use the endpoints of the newest snapshot.
    #[must_use]
    pub fn following(
        self,
        find: impl Fn(&Arc<ClusterKey>) -> Option<Arc<Cluster>> + 'static,
    ) -> Self {
        Self {
            find_cluster: Box::new(find),
            ..self
        }
    }

    /// Shares the last known addresses of DNS names, which stay in use while DNS fails.
    #[must_use]
    pub fn remembering(mut self, addresses: Arc<LastAddresses>) -> Self {
        self.connector.resolver.last = addresses;
        self
    }

    /// Sets the API server's addresses. If there are any, the address rule applies to DNS names
    /// that tenants configure.
    #[must_use]
    pub fn in_cluster(mut self, api_server: Option<Arc<ApiServerAddresses>>) -> Self {
        self.connector.resolver.api_server = api_server;
        self
    }

    /// The next [`Self::sweep`] closes idle connections above the new limits.
    pub fn set_limits(&self, limits: PoolLimits) {
        self.pools.set_limits(limits);
    }

    /// Sends a request to an endpoint of `backend` and waits for the response head. `admit` is
    /// called for each endpoint before anything is sent to it.
    ///
    /// The caller must have removed hop-by-hop fields, except `Upgrade` in an upgrade request; a
    /// 101 then has the body [`ResponseBody::Upgraded`]. `Upgrade` is not sent to HTTP/2 backends,
    /// and CONNECT is not forwarded. Interim responses other than 100 are added to `interim`.
    /// `bound` belongs to the client connection, and is `None` for subrequests.
    #[expect(
        clippy::too_many_arguments,
        reason = "a struct would be stored twice in the future"
    )]
    pub async fn forward<B: UploadBody>(
        &self,
        backend: SelectedBackend<'_>,
        retries: &RetryLimits<'_>,
        admit: &Admit<'_>,
        client_fields: &ClientFields,
        bound: Option<&BoundConnections>,
        parts: &RequestParts,
        body: &Replay<B>,
        interim: Option<&Interim>,
    ) -> Result<Response<ResponseBody<B>>, UpstreamError> {
        let mut check = Some(idle_check(&parts.method, body));

        // CONNECT opens a tunnel, which cannot be forwarded as a request and a response.
        if parts.method == Method::CONNECT {
            return Err(FailureReason::Method.into());
        }
        let head = OutgoingHead {
            parts,
            client_fields,
            interim,
            persistence: backend.policy.persistence,
            keeps_case: backend.policy.keeps_case,
            is_tolerant: backend.policy.is_tolerant,
        };
        let SelectedBackend {
            cluster: configured,
            policy,
            preference,
            stats,
            notes,
        } = backend;

        let started = self.deadlines.now();

        // If the backend is a DNS name, its endpoints are the name's current addresses.
        let mut live = match configured.name() {
            None => LiveCluster::Configured(configured),
            Some(_) => Box::pin(self.live_or_wait(configured, policy, notes, admit, body)).await?,
        };

        // An NTLM or Negotiate login ties the client to one endpoint and to dedicated connections.
        let binding = LoginBinding::of(head, bound, configured, preference);
        let preference = binding
            .as_ref()
            .map_or(preference, |binding| binding.preference());

        let mut tried = AttemptHistory::default();
        loop {
            // Select an endpoint. Policies differ between endpoints, so each attempt is authorized.
            let cluster = &*live;
            let Some(mut choice) = tried.next(cluster, preference) else {
                // The backend may be restarting, so the request waits if its route allows that.
                let error = no_endpoint(cluster);
                live = Box::pin(self.wait(configured, policy, notes, admit, body, error)).await?;
                continue;
            };

            // A request that cannot be repeated avoids an endpoint that may lose it too. It does not
            // go to the standby for that: any visitor could send all writes to a sorry page.
            if check != Some(IdleCheck::Cheap)
                && choice
                    .health()
                    .is_some_and(|health| health.abandoned_requests.is_in_doubt())
                && !parts.method.is_idempotent()
                && !is_pinned(preference, cluster)
                && tried.pass_on(cluster)
            {
                continue;
            }

            choice.stats = stats;
            let endpoint = choice.endpoint;
            let transport = admit(endpoint)?;

            // Unlike a pod endpoint, an address from DNS is refused if mesh policies may protect
            // it.
            self.connector.check(endpoint)?;

            let key = self.pool_key(configured, endpoint, transport, policy, head);
            let login_pools = binding
                .as_ref()
                .and_then(|binding| binding.pools(&key, || self.bound_pools()));
            let pools = login_pools.as_deref().unwrap_or(&self.pools);

            // A request that is safe to repeat may give up on an endpoint that has become
            // unreachable or was removed. `is_possible` says that the whole body is still there to
            // send again.
            let may_move = &|| {
                parts.method.is_idempotent()
                    && body.is_possible()
                    && (choice.health().is_some_and(|health| !health.is_reachable())
                        || self.is_removed(configured, endpoint))
            };
            let attempt = SendAttempt {
                pools,
                key: &key,
                choice: &choice,
                policy,
                check,
                too_late: tried.too_late,
                response_wait: ResponseWait {
                    timeouts: ExchangeTimeouts::of(policy),
                    health: choice.health(),
                    may_move,
                },
            };

            // The block keeps the outcome from being stored in the future during the delay.
            let retry = 'attempt: {
                let is_abandoned = notes.map(|notes| &notes.is_abandoned);
                let waiting =
                    AbandonmentGuard::start(&choice, &self.deadlines, is_abandoned, || {
                        // A client that gives up can mean that the endpoint hangs. The endpoint is
                        // not to blame if the route's timeout has passed (which counts as a 504),
                        // the client is still uploading, or the request subscribes to events, whose
                        // head may come only with the first event.
                        let timeout = retries.rule.and_then(|rule| rule.request_timeout);
                        timeout
                            .is_some_and(|timeout| self.deadlines.now().since(started) >= timeout)
                            || !body.has_arrived()
                            || is_subscription(&parts.headers)
                    });
                let outcome = match (retries.rule, key.protocol) {
                    // The common case: HTTP/1 without an HTTPRoute's timeouts or retry rules.
                    (None, PoolProtocol::Http1) => {
                        self.send_http1(&attempt, head, body.start()).await
                    }
                    // Boxed, like connecting, to keep the future small in the common case.
                    (rule, _) => {
                        pin_in_place(|| {
                            self.send_within(rule, started, &attempt, head, body.start())
                        })
                        .await
                    }
                };
                waiting.end();

                // Record the outcome in the endpoint's health. Most requests return here.
                let failure = match &outcome {
                    Ok(response) => {
                        choice.record_response(response, key.protocol, client_fields);
                        if let Some(binding) = &binding {
                            binding.answered(response);
                        }

                        // A status counts as a failure only if the route lists it for retries.
                        if !retries.lists(response.status()) {
                            return outcome;
                        }
                        AttemptFailure::Status(response.status())
                    }
                    Err(error) => {
                        choice.record_error(error, client_fields);
                        AttemptFailure::Error(error)
                    }
                };

                if let Some(notes) = notes {
                    failure.add_to(notes, endpoint);
                    tried.deliveries = notes.deliveries.get();
                    tried.has_later_chance = notes.has_standby || policy.backend_wait.is_enabled();
                }

                if configured.name().is_some()
                    && outcome.as_ref().is_err_and(UpstreamError::is_unreachable)
                {
                    // The name may have new addresses. If the lookup fails, the original error is
                    // kept.
                    let _ = Box::pin(self.connector.resolver.resolve(configured)).await;
                }

                // If the endpoints have changed meanwhile, a retry chooses among the new ones.
                let elapsed = self.deadlines.now().since(started);
                // Only a stale connection leaves a session at its terminating endpoint.
                let is_stale = outcome.as_ref().is_err_and(|error| error.is_stale);
                let newer = if is_stale && self.serves_terminating(cluster) {
                    None
                } else {
                    self.follow_endpoints(configured, cluster, &mut tried)
                };
                let next = newer.as_deref().unwrap_or(cluster);

                // A slow endpoint still has the session, and no other one knows it.
                let retries = RetryLimits {
                    repeats_timeouts: retries.repeats_timeouts && !is_pinned(preference, cluster),
                    ..*retries
                };
                let Some(delay) = retries.plan(failure, &parts.method, next, &mut tried, elapsed)
                else {
                    match outcome {
                        Ok(response) => return Ok(response),
                        Err(error) => {
                            break 'attempt Err(retries.conclude(
                                error,
                                &parts.method,
                                next,
                                &tried,
                            ));
                        }
                    }
                };
                if !body.is_possible() {
                    tracing::debug!(%endpoint, %failure, "cannot retry: the request body is too large to keep");
                    return outcome;
                }

                tracing::debug!(%endpoint, %failure, "retrying request");
                // After an error the retry opens a new connection: if one idle connection is stale,
                // others probably are too. A response shows that connections work, so an idle one
                // may be used once the kernel confirms that it is open.
                check = outcome.is_ok().then_some(IdleCheck::Thorough);
                if let Ok(response) = outcome {
                    response.into_body().discard(&self.deadlines);
                }
                if let Some(newer) = newer {
                    live = LiveCluster::Newer(newer);
                }
                Ok(delay)
            };

            // With no retry left, a request that is safe to send again may wait for its backend.
            // Mapping the error keeps it from being stored in the future.
            let wait = |error| Box::pin(self.wait(configured, policy, notes, admit, body, error));
            let delay = match retry.map_err(wait) {
                Ok(delay) => delay,
                Err(wait) => {
                    live = wait.await?;
                    tried.resume_after_wait();
                    check = Some(IdleCheck::Thorough);
                    Duration::ZERO
                }
            };
            if let Some(notes) = notes {
                notes.add_retry();
            }
            if !delay.is_zero() {
                Box::pin(tokio::time::sleep(delay)).await;
            }
        }
    }

    /// Closes connections that were idle for too long. Must be called about every second.
    pub fn sweep(&self) {
        self.pools.sweep();
        self.connector.tunnels.sweep();
        self.bound.borrow_mut().retain(|pools| {
            let Some(pools) = pools.upgrade() else {
                return false;
            };
            pools.sweep();
            true
        });
    }

    /// Whether there are no connections to sweep.
    pub fn is_empty(&self) -> bool {
        self.pools.is_empty() && self.connector.tunnels.is_empty() && self.bound.borrow().is_empty()
    }

    /// Returns the number of idle HTTP/1.1 connections in the shared pool.
    pub fn idle(&self) -> usize {
        self.pools.http1.idle()
    }

    fn bound_pools(&self) -> Rc<Pools> {
        let pools = Rc::new(Pools::bound(self.pools.http1.limits(), &self.deadlines));
        self.bound.borrow_mut().push(Rc::downgrade(&pools));
        pools
    }

    /// Sends one attempt over HTTP/1 or HTTP/2, within the HTTPRoute's backend timeout.
    ///
    /// `started` is the start of the first attempt. The caller of [`Self::forward`] enforces the
    /// request timeout until the response head has arrived. The body gets the rest of both.
    async fn send_within<B: UploadBody>(
        &self,
        rule: Option<&AttemptRules>,
        started: Tick,
        attempt: &SendAttempt<'_>,
        head: OutgoingHead<'_>,
        body: AttemptBody<B>,
    ) -> Result<Response<ResponseBody<B>>, UpstreamError> {
        let sent = pin!(async {
            match attempt.key.protocol {
                // `Opaque` and `Postgres` are for relayed connections, and no request has such a
                // key.
                PoolProtocol::Http1 | PoolProtocol::Opaque | PoolProtocol::Postgres => {
                    self.send_http1(attempt, head, body).await
                }
                PoolProtocol::Http2 => self.send_http2(attempt, head, body).await,
            }
        });

        let Some(rule) = rule else { return sent.await };
        let deadlines = &self.deadlines;

        // The caller drops this future when the request timeout passes. This guard then records the
        // endpoint's failure.
        let overdue = RequestTimeout {
            choice: attempt.choice,
            client: head.client_fields,
            deadlines,
            started,
            timeout: rule.request_timeout,
        };
        let attempt_started = deadlines.now();
        let outcome = match rule.backend_timeout {
            Some(timeout) => deadlines.timeout(timeout, sent).await,
            None => Ok(sent.await),
        };
        overdue.disarm();
        let response = outcome.unwrap_or_else(|_| Err(FailureReason::ReadTimeout.into()))?;

        let now = deadlines.now();
        let timeouts = [
            (rule.request_timeout, started),
            (rule.backend_timeout, attempt_started),
        ];
        let remaining = timeouts
            .into_iter()
            .filter_map(|(timeout, start)| Some(timeout?.saturating_sub(now.since(start))))
            .min();
        Ok(match remaining {
            Some(remaining) if !is_stream(response.headers()) => {
                response.map(|body| body.timed(remaining, deadlines))
            }
            _ => response,
        })
    }
}

fn is_pinned(preference: Option<&dyn Preference>, cluster: &Cluster) -> bool {
    preference.is_some_and(|preference| preference.is_pinned(cluster))
}

/// Selects the check for an idle connection. The thorough one costs a system call, which a
/// repeatable request does not need.
fn idle_check(method: &Method, body: &Replay<impl UploadBody>) -> IdleCheck {
    if method.is_idempotent() && body.is_empty() {
        IdleCheck::Cheap
    } else {
        IdleCheck::Thorough
    }
}

/// Whether a response is an event stream or a gRPC call, which need not ever end. An HTTPRoute's
/// timeouts limit only its pauses.
fn is_stream(fields: &Fields) -> bool {
    fields.get(header::CONTENT_TYPE).is_some_and(|value| {
        let value = value.as_bytes();
        value.starts_with(b"text/event-stream") || value.starts_with(b"application/grpc")
    })
}
