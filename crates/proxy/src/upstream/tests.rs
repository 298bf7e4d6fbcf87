//! Test backends and a small gateway. The tests are in the submodules.

mod addresses;
mod bodies;
mod failing;
mod framing;
mod idle;
mod interim;
mod retries;
mod secured;

use std::cell::{Cell, RefCell};
use std::mem;
use std::net::SocketAddr;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use http::{StatusCode, Version};
use http_body::{Frame, SizeHint};
use http_body_util::BodyExt;
use portcullis_base::fields::Fields;
use portcullis_base::names::object::{ObjectName, ServicePortRef};
use portcullis_net::drain::Drain;
use portcullis_net::testing::ports;
use portcullis_settings::Settings;
use portcullis_snapshot::backends::clusters::ClusterKey;
use portcullis_snapshot::routing::hosts::BackendProtocol;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::oneshot;
use tokio::task::spawn_local;

use portcullis_base::message::Request;

use super::*;
use crate::client::body::RequestBody;
use crate::client::http1::head::{HeadError, HeadLimits};
use crate::client::http1::serve;
use crate::client::service::{ClientLimits, DownloadBody, RequestService, UpgradedClient};
use crate::client::stream::ClientStream;
use crate::exchange::body_error::RequestBodyError;

/// A request body that is delayed until the signal in `awaited`.
#[derive(Default)]
pub struct Upload {
    pub data: Bytes,
    pub awaited: Option<oneshot::Receiver<()>>,
}

impl UploadBody for Upload {}

impl http_body::Body for Upload {
    type Data = Bytes;
    type Error = RequestBodyError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, RequestBodyError>>> {
        if let Some(awaited) = &mut self.awaited {
            ready!(Pin::new(awaited).poll(cx)).unwrap();
            self.awaited = None;
        }
        let data = mem::take(&mut self.data);
        Poll::Ready((!data.is_empty()).then(|| Ok(Frame::data(data))))
    }

    fn is_end_stream(&self) -> bool {
        self.data.is_empty()
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.data.len() as u64)
    }
}

/// Starts a backend that calls `handle` with each connection and its number.
pub async fn backend<F: Future<Output = ()> + 'static>(
    handle: impl Fn(usize, TcpStream) -> F + 'static,
) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    spawn_local(async move {
        for number in 1..=usize::MAX {
            let (stream, _) = listener.accept().await.unwrap();
            spawn_local(handle(number, stream));
        }
    });
    address
}

/// Starts a backend with a fixed response. Returns its address and the number of its connections.
pub async fn replying(response: impl Into<Vec<u8>>) -> (SocketAddr, Rc<Cell<usize>>) {
    let response: Rc<[u8]> = response.into().into();
    let count = Rc::new(Cell::new(0));
    let seen = count.clone();
    let address = backend(move |number, mut stream| {
        seen.set(number);
        let response = response.clone();
        async move {
            while read_head(&mut stream).await.is_some() {
                stream.write_all(&response).await.unwrap();
            }
        }
    });
    (address.await, count)
}

/// Reads a request or response head. Returns `None` at the end of the connection.
pub async fn read_head(stream: &mut TcpStream) -> Option<String> {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(stream.read_u8().await.ok()?);
    }
    Some(String::from_utf8(head).unwrap())
}

/// Returns an address that refuses connections.
pub fn refusing() -> SocketAddr {
    let [address] = ports::free_addresses();
    address
}

/// Lets the other tasks of this thread exchange their data. It counts turns of the runtime, because
/// a single sleep can pass while the thread does not run.
pub async fn settle() {
    for _ in 0..30 {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}

pub fn upstream() -> Upstream {
    Upstream::new(
        PoolLimits::default(),
        ClientTls::unverified(),
        Deadlines::new(),
    )
}

impl Upstream {
    /// Forwards without policies and client information.
    pub async fn forward_plainly<B: UploadBody>(
        &self,
        cluster: &Cluster,
        policy: &RoutePolicy,
        request: Request<B>,
    ) -> Result<Response<ResponseBody<B>>, UpstreamError> {
        self.forward_within(
            RetryLimits {
                tries: 3,
                non_idempotent: false,
                ..RetryLimits::default()
            },
            cluster,
            policy,
            request,
        )
        .await
    }

    pub async fn forward_within<B: UploadBody>(
        &self,
        retries: RetryLimits<'_>,
        cluster: &Cluster,
        policy: &RoutePolicy,
        mut request: Request<B>,
    ) -> Result<Response<ResponseBody<B>>, UpstreamError> {
        let backend = SelectedBackend {
            cluster,
            policy,
            preference: None,
            stats: None,
            notes: None,
        };
        let (parts, body) = request.parts_and_body();
        let body = Replay::new(mem::take(body));
        self.forward(
            backend,
            &retries,
            &|_| Ok(MeshTransport::default()),
            &ClientFields::default(),
            None,
            parts,
            &body,
            None,
        )
        .await
    }
}

pub fn cluster(addresses: &[SocketAddr]) -> Cluster {
    let service = ObjectName::new("shop", "web");
    let key = Arc::new(ClusterKey {
        service,
        port: ServicePortRef::Number(80),
        by_service: false,
    });
    let endpoints: Vec<_> = addresses
        .iter()
        .map(|&address| Arc::new(Endpoint::Address(address)))
        .collect();
    Cluster::new(key, endpoints, None)
}

pub fn policy(protocol: BackendProtocol) -> RoutePolicy {
    RoutePolicy {
        protocol,
        max_body: None,
        ..RoutePolicy::new(&Settings::default())
    }
}

pub fn request(method: Method, body: impl Into<Bytes>) -> Request<Upload> {
    let request = http::Request::builder()
        .method(method)
        .uri("/a?b=c")
        .header("host", "shop.example");
    request
        .body(Upload {
            data: body.into(),
            ..Upload::default()
        })
        .unwrap()
        .into()
}

pub async fn get(
    upstream: &Upstream,
    cluster: &Cluster,
) -> Result<Response<ResponseBody<Upload>>, UpstreamError> {
    upstream
        .forward_plainly(
            cluster,
            &policy(BackendProtocol::Http1),
            request(Method::GET, ""),
        )
        .await
}

pub async fn collect(
    response: Response<ResponseBody<Upload>>,
) -> Result<(Bytes, Option<http::HeaderMap>), UpstreamError> {
    let collected = response.into_body().collect().await?;
    let trailers = collected.trailers().cloned();
    Ok((collected.to_bytes(), trailers))
}

/// Starts a server that forwards everything to `address`, so that request bodies come from a real
/// client.
pub async fn gateway(
    address: SocketAddr,
    protocol: BackendProtocol,
    deadlines: Deadlines,
) -> SocketAddr {
    let upstream = Upstream::new(
        PoolLimits::default(),
        ClientTls::unverified(),
        deadlines.clone(),
    );
    let forwarder = Rc::new(Forwarder {
        upstream,
        cluster: cluster(&[address]),
        policy: policy(protocol),
    });
    backend(move |_, stream| {
        let (forwarder, deadlines) = (forwarder.clone(), deadlines.clone());
        async move {
            let drain = Drain::default();
            serve(
                ClientStream::Plain(stream),
                &*forwarder,
                &deadlines,
                drain.watch(),
            )
            .await;
        }
    })
    .await
}

struct Forwarder {
    upstream: Upstream,
    cluster: Cluster,
    policy: RoutePolicy,
}

impl DownloadBody for ResponseBody<RequestBody> {
    type Tunnel = ();

    fn take_tunnel(&mut self) -> Option<()> {
        None
    }

    fn drive_upload(&mut self, cx: &mut Context<'_>) {
        self.drive_upload(cx);
    }
}

impl RequestService for Forwarder {
    type Body = ResponseBody<RequestBody>;

    async fn call(
        &self,
        request: Request<RequestBody>,
        _: Option<&Interim>,
    ) -> Response<Self::Body> {
        match self
            .upstream
            .forward_plainly(&self.cluster, &self.policy, request)
            .await
        {
            Ok(response) => response,
            Err(error) => {
                let mut response = Response::new(Bytes::from(error.to_string()).into());
                *response.status_mut() = error.status();
                response
            }
        }
    }

    fn refuse(&self, error: HeadError, _: Version) -> Response<Self::Body> {
        panic!("{error}")
    }

    fn log_refused(&self, error: HeadError, _: Version) {
        panic!("{error}")
    }

    fn limits(&self) -> ClientLimits {
        let hour = Duration::from_secs(3600);
        let head = HeadLimits {
            bytes: 64 * 1024,
            fields: 100,
            keeps_case: false,
            is_tolerant: false,
        };
        ClientLimits {
            head,
            header_timeout: hour,
            keep_alive: hour,
            requests: u32::MAX,
            body_timeout: hour,
        }
    }

    fn panicked(&self) {}

    async fn upgraded(&self, _: impl UpgradedClient, _: BytesMut, (): ()) -> std::io::Result<()> {
        panic!("unexpected upgrade")
    }
}

async fn http1_gateway(address: SocketAddr) -> SocketAddr {
    gateway(address, BackendProtocol::Http1, Deadlines::new()).await
}
