//! One attempt of a request: finds or opens the connection that it needs, and sends it there.

use std::future::poll_fn;
use std::ptr;
use std::rc::Rc;
use std::task::Poll;
use std::time::Duration;

use http::header;
use http::uri::Scheme;
use http_body::Body;
use portcullis_base::fields::Known;
use portcullis_base::message::{RequestParts, Response};
use portcullis_base::names::canonical_host;
use portcullis_net::liveness::LivenessProbe;
use portcullis_net::relay::RelayStream;
use portcullis_snapshot::backends::clusters::{Cluster, Endpoint};
use portcullis_snapshot::mesh::edge::BackendLink;
use portcullis_snapshot::routing::hosts::RoutePolicy;

use super::body::ResponseBody;
use super::choice::{Dial, EndpointChoice};
use super::connect::confirm_server;
use super::error::{FailureReason, RetrySafety, UpstreamError, connect_timeout};
use super::head::OutgoingHead;
use super::http1::connection::UpstreamConnection;
use super::multiplexed::connection::SharedConnection;
use super::multiplexed::windows::UploadSize;
use super::pool::{PoolKey, PoolProtocol, TlsIdentity};
use super::replay::AttemptBody;
use super::stream::BackendStream;
use super::{MeshTransport, SendAttempt, Upstream, http1, http2};
use crate::exchange::upload_body::UploadBody;

impl Upstream {
    /// Sends one attempt on an idle connection. Opens a new one if none is idle or `attempt.check`
    /// is `None`.
    pub(super) async fn send_http1<B: UploadBody>(
        &self,
        attempt: &SendAttempt<'_>,
        head: OutgoingHead<'_>,
        body: AttemptBody<B>,
    ) -> Result<Response<ResponseBody<B>>, UpstreamError> {
        let &SendAttempt {
            pools,
            key,
            choice,
            policy,
            check,
            ..
        } = attempt;

        let stack = pools.http1.stack(key);
        let idle = check.and_then(|check| stack.take(check)).filter(|idle| {
            // A congested tunnel is replaced, unless it carries an NTLM or Negotiate login that a
            // new one would lack. Such a connection is in the login's own pools, not in
            // `self.pools`.
            !(idle.stream.is_congested() && ptr::eq(pools, &self.pools))
        });
        let connection = match idle {
            Some(connection) => connection,
            None => Box::pin(self.connect(key, choice, policy)).await?,
        };

        http1::send(
            connection,
            stack,
            head,
            body,
            &attempt.response_wait,
            &self.deadlines,
        )
        .await
    }

    /// Sends one attempt on a shared connection with room for its head and body, or on a new one.
    pub(super) async fn send_http2<B: UploadBody>(
        &self,
        attempt: &SendAttempt<'_>,
        head: OutgoingHead<'_>,
        body: AttemptBody<B>,
    ) -> Result<Response<ResponseBody<B>>, UpstreamError> {
        let &SendAttempt {
            pools,
            key,
            choice,
            policy,
            too_late,
            ..
        } = attempt;

        // A server can still refuse the stream, so data that waits for flow control is kept for a
        // retry.
        body.keep_unsent();

        // The size of the upload determines which connections have enough window for it.
        let length = match body.size_hint().exact() {
            // gRPC calls have no Content-Length, but most arrive in one piece. With `Expect`,
            // reading the body would send `100 Continue` too early.
            None if !head.parts.headers.contains(Known::Expect) => {
                poll_fn(|cx| Poll::Ready(body.read_ahead(cx))).await?
            }
            stated => stated,
        };
        let upload = match length {
            _ if body.is_end_stream() => UploadSize::None,
            Some(length) => UploadSize::Exact(length),
            None => UploadSize::Unknown,
        };

        let size = http2::HeadSize::of(head);
        let has_trailers = http2::forwards_trailers(head) && !body.is_end_stream();
        let position = max_earlier_streams(too_late);

        // Trailers or a large head can make a server close the whole connection, so such a request
        // gets its own. After repeated GOAWAYs, a request needs a connection with few earlier
        // streams.
        let may_use = |open: &SharedConnection| {
            !has_trailers && size.is_safe(open.max_header_list()) && open.streams() <= position
        };

        let connect = async || {
            let dial = choice.dial(&self.deadlines, policy.connect_timeout);
            let opened = self.connect_http2(key, &dial).await;
            dial.conclude(opened)
        };
        let lease = pools
            .http2
            .lease(key, upload, policy.connect_timeout, may_use, connect)
            .await?;

        let scheme = if key.tls.is_some() {
            Scheme::HTTPS
        } else {
            Scheme::HTTP
        };
        http2::send(lease, head, &scheme, body, &attempt.response_wait).await
    }

    /// Opens an HTTP/2 connection and waits for the backend's SETTINGS.
    async fn connect_http2(
        &self,
        key: &PoolKey,
        dial: &Dial<'_>,
    ) -> Result<Rc<SharedConnection>, UpstreamError> {
        let stream = self.dial(key, Some(dial)).await?;
        let probe = stream.socket().map(LivenessProbe::of);
        let connection =
            SharedConnection::establish(stream, probe, http2::STREAM_WINDOW, &self.deadlines).await;
        connection.map_err(|error| {
            UpstreamError::new(FailureReason::Http2)
                .caused_by(error)
                .retry(RetrySafety::Safe)
        })
    }

    async fn connect(
        &self,
        key: &PoolKey,
        choice: &EndpointChoice<'_>,
        policy: &RoutePolicy,
    ) -> Result<Box<UpstreamConnection>, UpstreamError> {
        let stream = self.open(key, choice, policy.connect_timeout).await?;
        Ok(Box::new(UpstreamConnection::new(
            stream,
            self.deadlines.now(),
        )))
    }

    pub(super) async fn open(
        &self,
        key: &PoolKey,
        choice: &EndpointChoice<'_>,
        timeout: Duration,
    ) -> Result<BackendStream, UpstreamError> {
        let connect = async {
            let dial = choice.dial(&self.deadlines, timeout);
            let mut opened = self.dial(key, Some(&dial)).await;
            if key.protocol == PoolProtocol::Http1
                && let Some(health) = choice.health()
            {
                opened = confirm_server(opened, health).await;
            }
            dial.conclude(opened)
        };
        let stream = self.deadlines.timeout(timeout, connect).await;
        stream.unwrap_or_else(|_| Err(connect_timeout()))
    }

    /// Describes the connection that the request needs. Requests with equal keys share connections.
    pub(super) fn pool_key(
        &self,
        cluster: &Cluster,
        endpoint: &Endpoint,
        transport: MeshTransport,
        policy: &RoutePolicy,
        head: OutgoingHead<'_>,
    ) -> PoolKey {
        let protocol = if policy.protocol.is_http2() {
            PoolProtocol::Http2
        } else {
            PoolProtocol::Http1
        };

        let link = BackendLink::of_request(policy, || head.client_fields.selects_tls());

        // Without TLS, the connection may go through an HBONE tunnel, which is then part of its
        // identity.
        if link == BackendLink::Plain {
            return PoolKey {
                endpoint: endpoint.clone(),
                tls: None,
                protocol,
                via: transport.tunnel,
            };
        }

        let configured = policy.tls_to(&cluster.key);

        // Mesh mTLS takes precedence over the route's TLS configuration, which takes precedence
        // over the default.
        let tls = match (policy.backend_mtls, configured) {
            (true, _) => {
                // The edge identity, if it applies, stands for clients that have no mesh identity.
                // If the endpoint's workload is known, only its certificate is accepted.
                let own = transport.edge.as_ref().map_or(&self.mesh, |edge| &edge.tls);
                own.to(transport.identity.as_ref())
            }
            (false, Some(stated)) => stated.tls.clone(),
            (false, None) => self.tls.clone(),
        };
        let configured_name = configured.and_then(|stated| stated.name.clone());
        let server_name = configured_name.unwrap_or_else(|| server_name(head.parts));
        PoolKey {
            endpoint: endpoint.clone(),
            tls: Some(TlsIdentity { tls, server_name }),
            protocol,
            // HBONE tunnels are only used for plain connections.
            via: None,
        }
    }
}

/// Returns how many earlier streams a connection may have had, for a request that GOAWAYs have
/// excluded `too_late` times. A backend may accept only a few requests per connection, so each
/// retry moves closer to the start of one.
#[inline]
fn max_earlier_streams(too_late: u32) -> u32 {
    if too_late < 2 {
        u32::MAX
    } else {
        128_u32.checked_shr(too_late).unwrap_or(0)
    }
}

/// Returns the name for SNI and certificate verification: the host of the request.
fn server_name(parts: &RequestParts) -> Box<str> {
    let host = parts
        .headers
        .get(header::HOST)
        .and_then(|host| host.to_str().ok());
    let host = host
        .or_else(|| parts.uri.authority().map(|authority| authority.as_str()))
        .unwrap_or("");
    canonical_host(host).map_or_else(|_| host.into(), |name| name.into())
}
