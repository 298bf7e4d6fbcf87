//! Forwards requests to backends: selects an endpoint, gets a connection, sends the request, and retries if that is
//! safe.
//!
//! Each worker has one [`Upstream`]. Invariant: a request that a backend may have processed is sent again only if its
//! method is idempotent or `retry-non-idempotent` is set.

pub mod admission;
pub mod body;
pub mod bound;
pub mod choice;
mod connect;
pub mod error;
mod head;
mod http1;
mod http2;
pub mod pool;
mod pools;
mod relayed;
pub mod resolver;
pub mod retries;
mod spare;
pub mod stream;
mod tcp;
#[cfg(test)]
mod tests;
mod throttle;
mod timer;
mod trailers;
mod tunnel;
pub mod upgraded;
pub mod upload_body;

use std::cell::RefCell;
use std::mem;
use std::net::{IpAddr, SocketAddr};
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::Duration;

use http::request::Parts;
use http::uri::Scheme;
use http::{Method, Request, Response, header};

use self::body::ResponseBody;
use self::bound::{Binding, BoundConnections};
use self::choice::{Attempts, Choice, Preference};
use self::connect::Connector;
use self::error::{FailureReason, Retry, SendFailure, UpstreamError};
use self::head::OutgoingHead;
use self::http1::connection::{IdleCheck, UpstreamConnection};
use self::pool::{PoolKey, PoolLimits, PoolProtocol, TlsIdentity};
use self::pools::Pools;
use self::resolver::ApiServerAddresses;
use self::retries::Retries;
use self::stream::BackendStream;
use self::timer::Timeouts;
use self::upload_body::UploadBody;
use super::exchange::headers::client_fields::ClientFields;
use super::exchange::in_place::pin_in_place;
use super::exchange::interim::Interim;
use crate::names::canonical_host;
use crate::net::deadlines::Deadlines;
use crate::snapshot::clusters::{Cluster, Endpoint};
use crate::snapshot::hosts::{BackendProtocol, RoutePolicy};
use crate::telemetry::route_stats::RouteStats;
use crate::tls::client::{ClientTls, MeshTls};
use crate::tls::hbone_client::Via;
use crate::tls::own_identity::OwnIdentity;
use crate::tls::spiffe::SpiffeId;

/// Authorizes the client for an endpoint, and returns the transport.
pub type Admit<'a> = dyn Fn(&Endpoint) -> Result<Transport, UpstreamError> + 'a;

#[derive(Clone, Debug, Default)]
pub struct Transport {
    /// HBONE tunnel to the workload.
    pub tunnel: Option<Via>,
    /// Required identity in the certificate of the backend.
    pub identity: Option<SpiffeId>,
}

#[derive(Clone, Copy)]
pub struct SelectedBackend<'a> {
    pub cluster: &'a Cluster,
    pub policy: &'a RoutePolicy,
    /// Set for session affinity and `upstream-hash-by`; otherwise round robin applies.
    pub preference: Option<&'a dyn Preference>,
    /// `None` for requests of the gateway itself.
    pub stats: Option<&'a RouteStats>,
}

/// One attempt to send a request.
struct Attempt<'a> {
    pools: &'a Pools,
    key: &'a PoolKey,
    choice: &'a Choice<'a>,
    policy: &'a RoutePolicy,
    is_retry: bool,
}

/// Connections of a worker to all backends.
pub struct Upstream {
    deadlines: Deadlines,
    connector: Connector,
    pools: Pools,
    /// The pools of logins, to sweep them.
    bound: RefCell<Vec<Weak<Pools>>>,
    tls: ClientTls,
    mesh: MeshTls,
}

impl Upstream {
    /// `tls` is for backends with HTTPS and GRPCS.
    pub fn new(limits: PoolLimits, tls: ClientTls, deadlines: Deadlines) -> Self {
        Self {
            connector: Connector::new(deadlines.clone()),
            pools: Pools::shared(limits, &deadlines),
            bound: RefCell::default(),
            tls,
            // Without an identity these handshakes fail.
            mesh: MeshTls::new(&OwnIdentity::default()),
            deadlines,
        }
    }

    /// `mesh` is for workloads of the mesh.
    #[must_use]
    pub fn with_mesh(self, mesh: MeshTls) -> Self {
        Self { mesh, ..self }
    }

    /// Prevents ExternalName Services from resolving to addresses to which policies can apply.
    #[must_use]
    pub fn protecting_addresses(mut self, is_protected: impl Fn(IpAddr) -> bool + 'static) -> Self {
        self.connector.protect_addresses(Box::new(is_protected));
        self
    }

    /// With the addresses of an API server, the address rule applies to the names of tenants.
    #[must_use]
    pub fn in_cluster(mut self, api_server: Option<Arc<ApiServerAddresses>>) -> Self {
        self.connector.resolver.api_server = api_server;
        self
    }

    /// The next [`Self::sweep`] closes idle connections above the new limits.
    pub fn set_limits(&self, limits: PoolLimits) {
        self.pools.http1.set_limits(limits);
        self.pools.http2.set_idle_timeout(limits.idle_timeout);
    }

    /// Takes `request`, sends it to an endpoint of `backend` and waits for the response head. `admit` is called for each
    /// endpoint before anything is sent to it.
    ///
    /// Hop-by-hop fields must be removed before, except `Upgrade` in an upgrade request; a 101 then has the body
    /// [`ResponseBody::Upgraded`]. `Upgrade` is not sent to HTTP/2 backends, and CONNECT is not forwarded. Interim
    /// responses other than 100 are added to `interim`. `bound` belongs to the client connection, and is `None` for
    /// subrequests.
    #[expect(clippy::too_many_arguments, reason = "a struct would be stored twice in the future")]
    pub async fn forward<B: UploadBody>(
        &self,
        backend: SelectedBackend<'_>,
        retries: Retries,
        admit: &Admit<'_>,
        client_fields: &ClientFields,
        bound: Option<&BoundConnections>,
        request: &mut Request<B>,
        interim: Option<&Interim>,
    ) -> Result<Response<ResponseBody<B>>, UpstreamError> {
        // Passed by reference, because each `async fn` on the way would store a value twice.
        let (parts, mut body) = mem::take(request).into_parts();
        if parts.method == Method::CONNECT {
            return Err(FailureReason::Method.into());
        }
        let head =
            OutgoingHead { parts: &parts, client_fields, interim, persistence: backend.policy.persistence };
        let SelectedBackend { cluster, policy, preference, stats } = backend;
        let binding = Binding::of(head, bound, cluster, preference);
        let preference = binding.as_ref().map_or(preference, |binding| binding.preference());
        let mut tried = Attempts::default();
        let started = self.deadlines.now();
        let is_late = || !retries.timeout.is_zero() && self.deadlines.now().since(started) >= retries.timeout;
        loop {
            let Some(mut choice) = tried.next(cluster, preference) else {
                return Err(FailureReason::NoEndpoint(cluster.unavailable.unwrap_or("no endpoint")).into());
            };
            choice.stats = stats;
            let endpoint = choice.endpoint;
            let transport = admit(endpoint)?;
            let key = self.key(endpoint, transport, policy, head);
            let again = if retries.statuses == 0 { None } else { body.replay() };
            let of_login = binding.as_ref().and_then(|binding| binding.pools(&key, || self.bound_pools()));
            let pools = of_login.as_deref().unwrap_or(&self.pools);
            let attempt = Attempt { pools, key: &key, choice: &choice, policy, is_retry: tried.count > 1 };
            let error = match self.attempt(&attempt, head, &mut body).await {
                Ok(mut response) => {
                    choice.answered();
                    if let Some(binding) = &binding {
                        binding.answered(&response);
                    }
                    match again {
                        Some(whole)
                            if retries.refuse(response.status(), &parts.method)
                                && tried.may_retry_response(cluster, retries)
                                && !is_late() =>
                        {
                            tracing::debug!(%endpoint, status = %response.status(), "trying another endpoint");
                            response.body_mut().drain().await;
                            body = whole;
                            continue;
                        }
                        _ => return Ok(response),
                    }
                }
                Err(error) => error,
            };
            let may_retry = tried.may_retry(cluster, retries, &error) && !is_late();
            if !retries.allow(&error, &parts.method) || !may_retry {
                return Err(error);
            }
            tracing::debug!(%endpoint, %error, "retrying request");
        }
    }

    /// All addresses of `endpoint`, including those to which no connection may be opened.
    pub async fn look_up(
        &self,
        endpoint: &Endpoint,
        timeout: Duration,
    ) -> Result<Rc<[SocketAddr]>, UpstreamError> {
        match endpoint {
            Endpoint::Address(address) => Ok([*address].into()),
            Endpoint::Name { host, port } => {
                let host = host.clone().of_operator();
                let found = self.deadlines.timeout(timeout, self.connector.resolver.resolve(&host, *port));
                found.await.unwrap_or_else(|_| Err(connect_timeout()))
            }
        }
    }

    /// Closes connections that were idle for too long. Must be called about every second.
    pub fn sweep(&self) {
        self.pools.sweep();
        self.connector.tunnels.sweep();
        self.bound.borrow_mut().retain(|pools| pools.upgrade().inspect(|pools| pools.sweep()).is_some());
    }

    /// Whether there are no connections to sweep.
    pub fn is_empty(&self) -> bool {
        self.pools.is_empty() && self.connector.tunnels.is_empty() && self.bound.borrow().is_empty()
    }

    /// Number of idle HTTP/1.1 connections that all clients share.
    pub fn idle(&self) -> usize {
        self.pools.http1.idle()
    }

    fn bound_pools(&self) -> Rc<Pools> {
        let pools = Rc::new(Pools::bound(self.pools.http1.limits(), &self.deadlines));
        self.bound.borrow_mut().push(Rc::downgrade(&pools));
        pools
    }

    /// Sends the request once. If the error allows a retry, `body` is unchanged.
    async fn attempt<B: UploadBody>(
        &self,
        attempt: &Attempt<'_>,
        head: OutgoingHead<'_>,
        body: &mut B,
    ) -> Result<Response<ResponseBody<B>>, UpstreamError> {
        let sent = match attempt.key.protocol {
            PoolProtocol::Http1 | PoolProtocol::Opaque => self.send_http1(attempt, head, body).await,
            // Boxed, as is connecting, to keep the future of the common case small.
            PoolProtocol::Http2 => pin_in_place(|| self.send_http2(attempt, head, body)).await,
        };
        match sent {
            Ok(response) => Ok(response),
            Err(SendFailure { error, unsent: Some(whole) }) => {
                *body = whole;
                Err(error)
            }
            Err(SendFailure { error, unsent: None }) => Err(error.retry(Retry::Never)),
        }
    }

    async fn send_http1<B: UploadBody>(
        &self,
        attempt: &Attempt<'_>,
        head: OutgoingHead<'_>,
        body: &mut B,
    ) -> Result<Response<ResponseBody<B>>, SendFailure<B>> {
        let &Attempt { pools, key, choice, policy, is_retry } = attempt;
        let stack = pools.http1.stack(key);
        // If one idle connection is stale, others probably are too. Retries therefore use a new one.
        let idle = if is_retry { None } else { stack.take(check(&head.parts.method, body)) };
        let idle = idle.filter(|idle| self.connector.may_use(&key.endpoint, || idle.peer()));
        let connection = match idle {
            Some(connection) => connection,
            None => match Box::pin(self.connect(key, choice, policy)).await {
                Ok(connection) => connection,
                Err(error) => return Err(SendFailure { error, unsent: Some(mem::take(body)) }),
            },
        };
        let replay = body.replay();
        let sent = mem::take(body);
        let response = http1::send(connection, stack, head, sent, timeouts(policy), &self.deadlines).await;
        response.map_err(|failure| SendFailure { unsent: failure.unsent.or(replay), ..failure })
    }

    async fn send_http2<B: UploadBody>(
        &self,
        attempt: &Attempt<'_>,
        head: OutgoingHead<'_>,
        body: &mut B,
    ) -> Result<Response<ResponseBody<B>>, SendFailure<B>> {
        let &Attempt { pools, key, choice, policy, .. } = attempt;
        let dial = || choice.dial(&self.deadlines, policy.connect_timeout);
        let lease = pools.http2.lease(key, &self.connector, dial);
        let lease = self.deadlines.timeout(policy.connect_timeout, lease).await;
        let lease = match lease.unwrap_or_else(|_| Err(connect_timeout())) {
            Ok(lease) => lease,
            Err(error) => return Err(SendFailure { error, unsent: Some(mem::take(body)) }),
        };
        let scheme = if key.tls.is_some() { Scheme::HTTPS } else { Scheme::HTTP };
        let replay = body.replay();
        let response = http2::send(lease, head, scheme, mem::take(body), timeouts(policy)).await;
        response.map_err(|failure| SendFailure { unsent: failure.unsent.or(replay), ..failure })
    }

    async fn connect(
        &self,
        key: &PoolKey,
        choice: &Choice<'_>,
        policy: &RoutePolicy,
    ) -> Result<Box<UpstreamConnection>, UpstreamError> {
        let stream = self.open(key, choice, policy.connect_timeout).await?;
        Ok(Box::new(UpstreamConnection::new(stream)))
    }

    async fn open(
        &self,
        key: &PoolKey,
        choice: &Choice<'_>,
        timeout: Duration,
    ) -> Result<BackendStream, UpstreamError> {
        let connect = async {
            let dial = choice.dial(&self.deadlines, timeout);
            dial.conclude(self.connector.connect(key).await)
        };
        let stream = self.deadlines.timeout(timeout, connect).await;
        stream.unwrap_or_else(|_| Err(connect_timeout()))
    }

    fn key(
        &self,
        endpoint: &Endpoint,
        transport: Transport,
        policy: &RoutePolicy,
        head: OutgoingHead<'_>,
    ) -> PoolKey {
        let (protocol, secured) = match policy.protocol {
            BackendProtocol::Http1 => (PoolProtocol::Http1, false),
            BackendProtocol::Https => (PoolProtocol::Http1, true),
            BackendProtocol::ClientScheme => (PoolProtocol::Http1, head.client_fields.is_https()),
            BackendProtocol::H2c => (PoolProtocol::Http2, false),
            BackendProtocol::Grpcs => (PoolProtocol::Http2, true),
        };
        let stated = policy.backend_tls.as_deref();
        let tls = || match (policy.backend_mtls, stated) {
            (true, _) => self.mesh.to(transport.identity.as_ref()),
            (false, Some(stated)) => stated.tls.clone(),
            (false, None) => self.tls.clone(),
        };
        let name =
            || stated.and_then(|stated| stated.name.clone()).unwrap_or_else(|| server_name(head.parts));
        let tls = secured.then(|| TlsIdentity { tls: tls(), server_name: name() });
        // HBONE tunnels are only used for plain connections.
        let via = transport.tunnel.filter(|_| tls.is_none());
        PoolKey { endpoint: endpoint.clone(), tls, protocol, via }
    }
}

/// The thorough check costs a system call.
fn check(method: &Method, body: &impl UploadBody) -> IdleCheck {
    if method.is_idempotent() && body.replay().is_some() { IdleCheck::Cheap } else { IdleCheck::Thorough }
}

/// Returns the name for SNI and certificate verification: the host of the request.
fn server_name(parts: &Parts) -> Box<str> {
    let host = parts.headers.get(header::HOST).and_then(|host| host.to_str().ok());
    let host = host.or_else(|| parts.uri.authority().map(|authority| authority.as_str())).unwrap_or("");
    canonical_host(host).map_or_else(|_| host.into(), |name| name.into())
}

fn timeouts(policy: &RoutePolicy) -> Timeouts {
    Timeouts { send: policy.send_timeout, read: policy.read_timeout }
}

fn connect_timeout() -> UpstreamError {
    UpstreamError::new(FailureReason::ConnectTimeout).retry(Retry::Safe)
}
