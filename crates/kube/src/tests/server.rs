//! An API server without sockets, so that a test can let hours pass.

use std::future::{Ready, pending, ready};
use std::io;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll};

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::{self, BoxStream};
use http::{Request, Response};
use http_body::Frame;
use http_body_util::StreamBody;
use kube::client::Body;
use kube::{Client, Config};
use serde_json::{Value, json};
use tower::Service;

use super::pass;
use crate::Api;

type Reply = Response<StreamBody<BoxStream<'static, io::Result<Frame<Bytes>>>>>;

pub struct State {
    pub version: u64,
    /// Determines the number of pages, which are all empty.
    pub objects: u64,
    /// Every nth request gets this status.
    pub fails_every: Option<(usize, u16)>,
    pub retry_after: u64,
    pub has_aggregated_discovery: bool,
    /// `gateway.test/v1beta1` has the type `routes`.
    pub has_routes: bool,
    /// New watches never end.
    pub hangs: bool,
    /// Watches are cut off after this many seconds.
    pub cuts_after: Option<u64>,
    /// For this many minutes, a watch gets a bookmark each minute.
    pub bookmarks: u64,
    pub requests: Vec<String>,
}

impl Default for State {
    fn default() -> Self {
        Self {
            version: 100,
            objects: 0,
            fails_every: None,
            retry_after: 1,
            has_aggregated_discovery: true,
            has_routes: false,
            hangs: false,
            cuts_after: None,
            bookmarks: 0,
            requests: Vec::new(),
        }
    }
}

#[derive(Clone)]
pub struct Server(Arc<Mutex<State>>);

impl Server {
    pub fn start(state: State) -> (Self, Api) {
        let server = Self(Arc::new(Mutex::new(state)));
        let config = Config::new("http://api.test".parse().unwrap());
        let api = Api::with_client(Client::new(server.clone(), "default"), config);
        (server, api)
    }

    pub fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap()
    }

    pub fn take_requests(&self) -> Vec<String> {
        std::mem::take(&mut self.state().requests)
    }

    pub fn take_watches(&self) -> usize {
        let requests = self.take_requests();
        requests
            .iter()
            .filter(|path| path.contains("watch=1"))
            .count()
    }
}

impl Service<Request<Body>> for Server {
    type Response = Reply;
    type Error = io::Error;
    type Future = Ready<io::Result<Reply>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        ready(Ok(self.state().answer(&request)))
    }
}

impl State {
    fn answer(&mut self, request: &Request<Body>) -> Reply {
        self.requests.push(request.uri().to_string());
        if let Some((every, code)) = self.fails_every
            && self.requests.len().is_multiple_of(every)
        {
            let mut failure = reply(code, &json!({}));
            failure
                .headers_mut()
                .insert("retry-after", self.retry_after.into());
            return failure;
        }

        let plural = if self.has_routes { "routes" } else { "others" };
        match request.uri().path() {
            "/apis" if self.has_aggregated_discovery => aggregated_discovery(request, plural),
            "/apis" => {
                let version = json!({ "groupVersion": "gateway.test/v1beta1" });
                reply(200, &json!({ "groups": [{ "versions": [version] }] }))
            }
            "/apis/gateway.test/v1beta1" => {
                reply(200, &json!({ "resources": [{ "name": plural }] }))
            }
            "/apis/gateway.test/v1/routes" => reply(404, &json!({})),
            _ => match parameter(request, "timeoutSeconds") {
                Some(lifetime) => self.watch(lifetime),
                None => self.page(request),
            },
        }
    }

    fn page(&self, request: &Request<Body>) -> Reply {
        let end =
            parameter(request, "continue").unwrap_or(0) + parameter(request, "limit").unwrap_or(0);
        let next = if end < self.objects {
            end.to_string()
        } else {
            String::new()
        };
        let metadata = json!({ "resourceVersion": self.version.to_string(), "continue": next });
        reply(200, &json!({ "kind": "List", "metadata": metadata }))
    }

    fn watch(&self, lifetime: u64) -> Reply {
        let Self {
            version,
            hangs,
            cuts_after,
            bookmarks,
            ..
        } = *self;
        let lines = stream::iter(1..=bookmarks).then(move |minute| async move {
            pass(60).await;
            let metadata = json!({ "resourceVersion": (version + minute).to_string() });
            Ok(line(
                &json!({ "type": "BOOKMARK", "object": { "metadata": metadata } }),
            ))
        });

        let end = stream::once(async move {
            if hangs {
                pending::<()>().await;
            }
            if let Some(seconds) = cuts_after {
                pass(seconds).await;
                return Err(io::ErrorKind::ConnectionReset.into());
            }
            pass(lifetime - 60 * bookmarks).await;
            Ok(Frame::data(Bytes::new()))
        });
        Response::new(StreamBody::new(lines.chain(end).fuse().boxed()))
    }
}

fn aggregated_discovery(request: &Request<Body>, plural: &str) -> Reply {
    if request
        .headers()
        .get("if-none-match")
        .is_some_and(|etag| etag == plural)
    {
        return reply(304, &json!({}));
    }

    let version = json!({ "version": "v1beta1", "resources": [{ "resource": plural }] });
    let group = json!({ "metadata": { "name": "gateway.test" }, "versions": [version] });
    let mut document = reply(
        200,
        &json!({ "kind": "APIGroupDiscoveryList", "items": [group] }),
    );
    document
        .headers_mut()
        .insert("etag", plural.parse().unwrap());
    document
}

fn parameter(request: &Request<Body>, name: &str) -> Option<u64> {
    let mut pairs = request.uri().query()?.split('&');
    pairs.find_map(|pair| pair.strip_prefix(name)?.strip_prefix('=')?.parse().ok())
}

fn line(document: &Value) -> Frame<Bytes> {
    Frame::data(format!("{document}\n").into())
}

fn reply(code: u16, document: &Value) -> Reply {
    let body = StreamBody::new(stream::iter([Ok(line(document))]).boxed());
    Response::builder().status(code).body(body).unwrap()
}
