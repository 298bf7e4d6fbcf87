//! Requests that the gateway sends on behalf of a client, for authentication and mirroring.
//!
//! `Snapshot::resolve` decides who receives one. If the receiver is a route of this gateway, the
//! subrequest passes through all stages on its own virtual connection, which has no more privileges
//! than the client's.

use std::cell::Cell;
use std::future::poll_fn;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::Poll;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::LocalBoxFuture;
use http::{HeaderValue, Method, Uri};
use http_body::Body;
use portcullis_base::fields::FieldValue;
use portcullis_base::message::{Request, Response, ResponseParts};
use portcullis_base::names::{HostName, without_final_dot};
use portcullis_net::deadlines::Deadlines;
use portcullis_settings::Settings;
use portcullis_snapshot::backends::clusters::{Cluster, Endpoint};
use portcullis_snapshot::mesh::edge::{BackendLink, is_foreign_to};
use portcullis_snapshot::routing::conditions::RoutingHead;
use portcullis_snapshot::routing::hosts::{
    BackendProtocol, Passthrough, Route, RouteAction, RoutePolicy,
};
use portcullis_snapshot::routing::subrequests::server::SubrequestHost;
use portcullis_snapshot::routing::subrequests::{
    MAX_DEPTH, ReceiverReason, ResolutionError, SubrequestEntry, SubrequestPurpose,
    SubrequestTarget, is_same_resource,
};
use tokio::task::spawn_local;

use super::connection::{ClientConnection, Subrequest};
use super::fields::OutgoingFields;
use super::forward::mesh_request::verify_and_describe;
use super::receive::request::ClientRequest;
use super::shared::Pipeline;
use crate::client::body::RequestBody;
use crate::client::service::RequestService;
use crate::exchange::guards::{ExchangeGuard, ExchangePeer};
use crate::exchange::headers::forwarded::ForwardedInfo;
use crate::exchange::headers::{X_FORWARDED_HOST, strip_response};
use crate::upstream::SelectedBackend;
use crate::upstream::admission::admit;
use crate::upstream::body::{DRAIN_TIME, MAX_DRAINED, ResponseBody};
use crate::upstream::error::UpstreamError;
use crate::upstream::replay::Replay;
use crate::upstream::resolver::FailingEndpoints;
use crate::upstream::retries::RetryLimits;

/// A subrequest that is ready to be sent.
pub struct OutgoingSubrequest {
    pub method: Method,
    pub target: Uri,
    pub fields: OutgoingFields,
    pub body: RequestBody,
}

pub fn request_target(url: &Uri) -> Uri {
    url.path_and_query()
        .map_or_else(Uri::default, |target| target.clone().into())
}

/// Returns the `Host` header for a subrequest to `url`. ingress-nginx omits the port.
pub fn host_field(url: &Uri, settings: &Settings) -> Option<HeaderValue> {
    let authority = url.authority()?;
    let host = if settings.is_nginx() {
        authority.host()
    } else {
        authority.as_str()
    };
    HeaderValue::from_str(&without_final_dot(host)).ok()
}

/// Where a subrequest goes: to another server, or to a route of this gateway.
pub struct SubrequestReceiver {
    pipeline: Rc<Pipeline>,
    /// The original client, which the server's mesh policies may deny.
    peer: ExchangePeer,
    location: ReceiverLocation,
}

enum ReceiverLocation {
    /// Another server gets the subrequest.
    External(ExternalServer),
    /// A route of this gateway gets the subrequest, on this virtual connection.
    Internal(Box<ClientConnection>),
    /// Internal if the name resolves to an address of this gateway, otherwise external.
    Either(
        ExternalServer,
        Result<Box<ClientConnection>, ResolutionError>,
    ),
}

struct ExternalServer {
    cluster: Arc<Cluster>,
    /// Timeouts and protocol for connections to the server.
    policy: Arc<RoutePolicy>,
}

/// Why a subrequest got no response.
#[derive(Debug, thiserror::Error)]
pub enum SubrequestError {
    #[error(transparent)]
    Upstream(#[from] UpstreamError),
    #[error(transparent)]
    Fault(#[from] ResolutionError),
}

impl SubrequestReceiver {
    pub fn service(
        connection: &ClientConnection,
        cluster: Arc<Cluster>,
        policy: Arc<RoutePolicy>,
    ) -> Self {
        Self::new(
            connection,
            ReceiverLocation::External(ExternalServer { cluster, policy }),
        )
    }

    fn new(connection: &ClientConnection, place: ReceiverLocation) -> Self {
        Self {
            pipeline: connection.pipeline.clone(),
            peer: connection.policy_peer(),
            location: place,
        }
    }

    /// Finds the receiver of `outgoing`, a subrequest to `url` that route `from` makes for
    /// `request`.
    pub fn find(
        request: &ClientRequest<'_>,
        from: &Route,
        purpose: SubrequestPurpose<'_>,
        server: &SubrequestHost,
        url: &Uri,
        outgoing: &OutgoingSubrequest,
    ) -> Result<Self, ResolutionError> {
        let place = ReceiverLocation::find(request, from, purpose, server, url, outgoing)?;
        Ok(Self::new(request.visitor().connection, place))
    }

    /// Returns the response head as soon as it has arrived, however slow the body is.
    pub async fn send(
        self,
        outgoing: OutgoingSubrequest,
        retries: RetryLimits<'_>,
    ) -> Result<ResponseParts, SubrequestError> {
        let deadlines = self.pipeline.worker.deadlines.clone();
        let (head, body) = self.exchange(outgoing, retries).await?;
        drain(body, &deadlines).await;
        Ok(head)
    }

    /// Sends `outgoing` through the pipeline if the gateway serves its URL, or else to the external
    /// server. Returns the response head and a future that discards the body.
    pub async fn exchange(
        self,
        outgoing: OutgoingSubrequest,
        retries: RetryLimits<'_>,
    ) -> Result<(ResponseParts, LocalBoxFuture<'static, ()>), SubrequestError> {
        let Self {
            pipeline,
            peer,
            location: place,
        } = self;

        let outside = match place {
            ReceiverLocation::Internal(connection) => {
                return Ok(serve_internally(*connection, outgoing).await);
            }
            ReceiverLocation::External(outside) => outside,
            ReceiverLocation::Either(outside, inside) => {
                // The gateway has a route for the host, but it applies only if DNS points the name
                // at this gateway.
                let lookup = pipeline
                    .upstream
                    .look_up(&outside.cluster, outside.policy.connect_timeout);
                let addresses = lookup.await?;
                let is_own = pipeline.worker.with_snapshot(|snapshot| {
                    addresses
                        .iter()
                        .any(|address| snapshot.is_served_at(*address))
                });
                if is_own {
                    return Ok(serve_internally(*inside?, outgoing).await);
                }
                outside
            }
        };

        let ExternalServer { cluster, policy } = &outside;
        let (response, guard) =
            send_to(&pipeline, peer, cluster, policy, outgoing, retries).await?;
        let (head, body) = response.into_parts();

        // The guard counts the exchange as in flight until the body has been read.
        Ok((head, discard(body).map(move |()| drop(guard)).boxed_local()))
    }
}

impl ReceiverLocation {
    /// Decides whether a subrequest goes to an external server or to a route of this gateway.
    fn find(
        request: &ClientRequest<'_>,
        from: &Route,
        purpose: SubrequestPurpose<'_>,
        server: &SubrequestHost,
        url: &Uri,
        outgoing: &OutgoingSubrequest,
    ) -> Result<Self, ResolutionError> {
        let snapshot = request.snapshot();
        let connection = request.visitor().connection;
        let protocol = match url.scheme_str() {
            Some("https") => BackendProtocol::Https,
            _ => BackendProtocol::Http1,
        };

        // The route provides the timeouts, but not its credentials.
        let outside = |cluster| {
            let mut policy = without_credentials(from, protocol);
            if let (SubrequestPurpose::Login(_), Some(auth)) =
                (purpose, from.policy.authentication.service())
            {
                Arc::make_mut(&mut policy).backend_tls = auth.tls.clone();
            }
            ExternalServer { cluster, policy }
        };
        let upstream = &connection.pipeline.upstream;
        let failing = if snapshot.settings.eject_endpoints {
            FailingEndpoints::Eject
        } else {
            FailingEndpoints::Keep
        };
        let backend_of = |endpoint| Arc::new(upstream.backend_of(&from.owner, endpoint, failing));

        // A cluster Service is never a route of the gateway, so it needs no route lookup.
        let endpoint = match server {
            SubrequestHost::Service(key, endpoint) => {
                // Without known endpoints, the Service is reached through its DNS name.
                let known = request
                    .cluster(key)
                    .filter(|cluster| !cluster.endpoints.is_empty());
                let cluster = known.unwrap_or_else(|| backend_of(endpoint));
                let mut outside = outside(cluster);

                // Another namespace's Service must not see the edge identity (the gateway's own
                // mesh certificate), or a tenant could bypass the guards on that namespace's
                // routes.
                Arc::make_mut(&mut outside.policy).has_foreign_backend =
                    is_foreign_to(from, &key.service.namespace, &snapshot.settings);
                return Ok(Self::External(outside));
            }
            SubrequestHost::Name(endpoint) => Some(endpoint),
            // The client can influence this host, so it may match a route but never goes to DNS.
            SubrequestHost::Variable => None,
        };

        let head = RoutingHead {
            method: &outgoing.method,
            query: url.query(),
            headers: &outgoing.fields.headers,
        };
        let lookup = SubrequestTarget {
            from,
            site: connection.site,
            host: request.host(),
            purpose,
            url,
            is_named: endpoint.is_some(),
            head,
        };
        let by_name = || {
            endpoint
                .map(backend_of)
                .map(outside)
                .ok_or(ResolutionError::NoRoute)
        };
        let Some(found) = snapshot.resolve(&lookup) else {
            return by_name().map(Self::External);
        };

        // The gateway serves the host. With `ReceiverReason::Dns`, the route is neither on the
        // client's host nor in a trusted namespace, so it counts only if the name resolves to this
        // gateway.
        let inside = || {
            connect(
                request,
                from,
                url,
                found.target.clone()?,
                found.reach,
                outgoing,
            )
        };
        let target = found.target.as_ref().ok();

        // A TLS passthrough host has no HTTP routes to enter. It is reached by name, or directly at
        // its backend.
        match (
            found.reach,
            target.and_then(|target| target.passthrough.as_ref()),
        ) {
            (ReceiverReason::Dns, Some(_)) => by_name().map(Self::External),
            (ReceiverReason::Dns, None) => Ok(Self::Either(by_name()?, inside())),
            (_, Some(passthrough)) => ExternalServer::passed_through(request, passthrough)
                .map(Self::External)
                .ok_or(ResolutionError::NoRoute),
            (_, None) => inside().map(Self::Internal),
        }
    }
}

/// Sends a request for `peer` to an endpoint of `cluster`. The request counts as in flight until
/// the returned guard is dropped.
pub async fn send_to(
    pipeline: &Rc<Pipeline>,
    peer: ExchangePeer,
    cluster: &Cluster,
    policy: &RoutePolicy,
    outgoing: OutgoingSubrequest,
    retries: RetryLimits<'_>,
) -> Result<(Response<ResponseBody<RequestBody>>, ExchangeGuard), UpstreamError> {
    let guard = pipeline.worker.exchanges.register(peer);

    // Mesh policies must not see the edge identity (the gateway's own mesh certificate) when the
    // route calls another namespace's Service.
    if policy.has_foreign_backend {
        guard.set_foreign_backend();
    }
    let about_client = outgoing.fields.about_client.clone();
    let link = BackendLink::of_request(policy, || about_client.selects_tls());
    let admit = |endpoint: &Endpoint| admit(&pipeline.worker, &guard, cluster, link, endpoint);
    let backend = SelectedBackend {
        cluster,
        policy,
        preference: None,
        stats: None,
        notes: None,
    };

    let request = &mut outgoing.into_request();
    if pipeline
        .worker
        .with_snapshot(|it| it.workloads.reads_requests())
    {
        Box::pin(verify_and_describe(
            pipeline,
            &guard,
            cluster,
            request,
            &about_client,
        ))
        .await?;
    }

    let (parts, body) = request.parts_and_body();
    let body = Replay::new(std::mem::take(body));

    // The two `None` arguments mean that a subrequest uses no connection that is bound to the
    // client, and forwards no interim responses.
    let mut response = pipeline
        .upstream
        .forward(
            backend,
            &retries,
            &admit,
            &about_client,
            None,
            parts,
            &body,
            None,
        )
        .await?;

    let status = response.status();
    strip_response(response.headers_mut(), status);
    Ok((response, guard))
}

/// Runs a future that discards a body. It moves to the background if the body has not arrived yet.
pub async fn drain(body: impl Future<Output = ()> + 'static, deadlines: &Deadlines) {
    let mut body = Box::pin(body);
    let first_poll = poll_fn(|cx| Poll::Ready(body.as_mut().poll(cx))).await;
    if first_poll.is_pending() {
        spawn_local(deadlines.timeout(DRAIN_TIME, body));
    }
}

impl ExternalServer {
    /// Returns the backend of a TLS passthrough host, or `None` if the gateway would close the
    /// client's own connection to that host.
    fn passed_through(request: &ClientRequest<'_>, passthrough: &Passthrough) -> Option<Self> {
        // A subrequest cannot send a PROXY protocol header, and must not reach a host that fails
        // closed.
        let Passthrough {
            route,
            proxy_header: None,
            closed_by: None,
            ..
        } = passthrough
        else {
            return None;
        };

        // The subrequest must not bypass the source IP rules of the Gateway or of the route.
        let gateway_sources = route
            .policy
            .gateway_guards()
            .and_then(|(_, guards)| guards.sources.as_deref());
        let mut sources = gateway_sources
            .into_iter()
            .chain(route.policy.sources.as_deref());
        let addresses = &request.visitor().address;
        let is_allowed = sources.all(|sources| addresses.all(|address| sources.admit(address)));

        // Only a route that forwards has a backend to reach. A split chooses one by weight.
        let route = match &route.action {
            RouteAction::Split(split) => split.choose()?,
            _ => route,
        };
        let RouteAction::Forward(key) = &route.action else {
            return None;
        };
        if !is_allowed {
            return None;
        }
        let cluster = request.cluster(key)?;
        Some(Self {
            cluster,
            policy: without_credentials(route, BackendProtocol::Https),
        })
    }
}

/// Returns the policy of `route` without the certificates that the gateway presents to the route's
/// backend.
fn without_credentials(route: &Route, protocol: BackendProtocol) -> Arc<RoutePolicy> {
    Arc::new(RoutePolicy {
        protocol,
        backend_mtls: false,
        backend_tls: None,
        ..(*route.policy).clone()
    })
}

/// Returns the URLs of the subrequests that led to `request`, followed by `url`. Fails if they form
/// a loop.
#[inline]
fn extend_chain(request: &ClientRequest<'_>, url: &Uri) -> Result<Vec<Uri>, ResolutionError> {
    let parent = request.visitor().connection.subrequest.as_ref();
    let mut chain = parent.map_or_else(Vec::new, |parent| parent.chain.clone());
    let is_repeated = parent.is_some() && is_same_resource(url, &request.url());
    if chain.len() >= MAX_DEPTH || chain.contains(url) || is_repeated {
        return Err(ResolutionError::Loop);
    }

    chain.push(url.clone());
    Ok(chain)
}

/// Builds the virtual connection on which a subrequest of `request` arrives at `target`.
fn connect(
    request: &ClientRequest<'_>,
    from: &Route,
    url: &Uri,
    target: SubrequestEntry,
    reach: ReceiverReason,
    outgoing: &OutgoingSubrequest,
) -> Result<Box<ClientConnection>, ResolutionError> {
    let visitor = request.visitor();
    let parent = visitor.connection;
    let chain = extend_chain(request, url)?;
    let host = url
        .host()
        .and_then(|host| HostName::new(host).ok())
        .ok_or(ResolutionError::NoRoute)?;

    // The receiving route sees the client as if a trusted proxy had forwarded the request. The
    // subrequest never leaves the process, so it counts as HTTPS if either its URL or the client's
    // request does.
    let is_https = url.scheme_str() == Some("https") || visitor.is_https();
    let forwarded = ForwardedInfo {
        client: Some(visitor.address.client),
        https: Some(is_https),
        host: match reach {
            // The receiving route is in the same namespace, or in one of `subrequest-namespaces`.
            ReceiverReason::Trusted => outgoing
                .fields
                .headers
                .get(X_FORWARDED_HOST)
                .map(FieldValue::owned),
            // A route in another namespace gets nothing that a client could not send itself.
            _ => None,
        },
        port: None,
        chain: visitor
            .forwarded
            .as_ref()
            .and_then(|forwarded| forwarded.chain.clone()),
    };

    // Only a TLS passthrough target has no host rules, and it cannot be entered over HTTP.
    let SubrequestEntry {
        site,
        listener,
        host: Some(rules),
        route,
        ..
    } = target
    else {
        return Err(ResolutionError::NoRoute);
    };
    // A client certificate only counts for the host that it was presented to.
    let certificate = match parent.client_certificate() {
        Some(certificate) if request.host() == Some(host.as_str()) => Some(certificate.clone()),
        _ => None,
    };

    // The client's copies for an authentication service must not get past the reservations of
    // another namespace.
    let mut kept_fields = Vec::new();
    if route.owner.namespace == from.owner.namespace && !rules.is_guest(&route) {
        kept_fields.extend(request.withheld().map(|(name, _)| name.clone()));
    }

    let mut connection =
        ClientConnection::new(parent.pipeline.clone(), parent.peer, None, None).at_site(site);
    connection.counted = parent.counted.clone();
    connection.subrequest = Some(Box::new(Subrequest {
        snapshot: Cell::new(Some(request.snapshot().clone())),
        certificate,
        origin: parent.origin(),
        mesh_client: parent.mesh_client().cloned(),
        address: visitor.address.clone(),
        forwarded: Some(Box::new(forwarded)),
        host,
        rules,
        route,
        listener,
        chain,
        kept_fields,
    }));
    Ok(Box::new(connection))
}

/// Runs a subrequest through the pipeline. The future is boxed because the pipeline can recurse
/// into this function.
fn serve_internally(
    connection: ClientConnection,
    outgoing: OutgoingSubrequest,
) -> LocalBoxFuture<'static, (ResponseParts, LocalBoxFuture<'static, ()>)> {
    Box::pin(async move {
        let (head, body) = connection
            .call(outgoing.into_request(), None)
            .await
            .into_parts();
        (head, discard(body).boxed_local())
    })
}

/// Reads and drops a short body, so that its connection can be reused.
pub async fn discard(body: impl Body<Data = Bytes>) {
    let mut body = pin!(body);
    let mut read = 0;
    while read <= MAX_DRAINED
        && let Some(Ok(frame)) = poll_fn(|cx| body.as_mut().poll_frame(cx)).await
    {
        read += frame.data_ref().map_or(0, Bytes::len);
    }
}

impl OutgoingSubrequest {
    fn into_request(self) -> Request<RequestBody> {
        let mut request = Request::new(self.body);
        *request.method_mut() = self.method;
        *request.uri_mut() = self.target;
        *request.headers_mut() = self.fields.headers;
        request
    }
}
