//! Repeats the requests that a busy API server rejects with 429.
//!
//! The server has not started such a request, so repeating it is safe for writes too. The retry
//! layer of the crate kube also repeats writes after a 504, and lets all replicas return at once.

use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::future::BoxFuture;
use http::header::RETRY_AFTER;
use http::{HeaderMap, Request, Response, StatusCode};
use kube::Client;
use kube::client::Body;
use tokio::time::sleep;
use tower_service::Service;

use super::backoff::at_least;

/// How long one request waits in all. Then its caller gets the rejection, and can report it.
const MAX_WAIT: Duration = Duration::from_secs(10);
/// For a rejection without `Retry-After`, as proxies send it.
const DEFAULT_WAIT: Duration = Duration::from_secs(1);

pub(super) fn repeating(client: Client) -> Client {
    let namespace = client.default_namespace().to_owned();
    Client::new(Repeating(client), namespace)
}

pub(super) fn retry_after(response: &HeaderMap) -> Option<Duration> {
    let seconds = response.get(RETRY_AFTER)?.to_str().ok()?.parse().ok()?;
    Some(Duration::from_secs(seconds))
}

struct Repeating(Client);

impl Service<Request<Body>> for Repeating {
    type Response = Response<Body>;
    type Error = kube::Error;
    type Future = BoxFuture<'static, Result<Response<Body>, kube::Error>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), kube::Error>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        Box::pin(send(self.0.clone(), request))
    }
}

async fn send(client: Client, request: Request<Body>) -> Result<Response<Body>, kube::Error> {
    let (head, body) = request.into_parts();
    let mut waited = Duration::ZERO;
    loop {
        let Some(copy) = body.try_clone() else {
            return client.send(Request::from_parts(head, body)).await;
        };
        let response = client.send(Request::from_parts(head.clone(), copy)).await?;
        if response.status() != StatusCode::TOO_MANY_REQUESTS {
            return Ok(response);
        }

        // Each wait is at least half of all earlier ones, in case the server asks for none.
        let asked = retry_after(response.headers()).unwrap_or(DEFAULT_WAIT);
        let wait = at_least(asked).max(waited / 2);
        waited += wait;
        if waited > MAX_WAIT {
            return Ok(response);
        }

        // A connection is only used again after its response was read.
        let _ = super::read_body(response.into_body()).await;
        sleep(wait).await;
    }
}
