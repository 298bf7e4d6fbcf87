//! Retries the requests that a busy API server rejects with 429.
//!
//! The server has not started such a request, so retrying is safe even for writes. The `kube`
//! crate's retry layer is not used, because it also retries writes after a 504, and makes all
//! replicas retry at the same time.

use std::time::Duration;

use http::header::RETRY_AFTER;
use http::{HeaderMap, Request, Response, StatusCode};
use kube::Client;
use kube::client::Body;
use tokio::time::sleep;
use tower::service_fn;

use super::backoff::at_least;

/// The total time that one request waits. After that its caller gets the 429, and can report it.
const MAX_WAIT: Duration = Duration::from_secs(10);
/// The wait after a 429 without `Retry-After`, which proxies send.
const DEFAULT_WAIT: Duration = Duration::from_secs(1);

pub(super) fn with_retries(client: Client) -> Client {
    let namespace = client.default_namespace().to_owned();
    let service = service_fn(move |request| send(client.clone(), request));
    Client::new(service, namespace)
}

pub(super) fn retry_after(response: &HeaderMap) -> Option<Duration> {
    let seconds = response.get(RETRY_AFTER)?.to_str().ok()?.parse().ok()?;
    Some(Duration::from_secs(seconds))
}

/// Sends a request, and retries it after each 429 for up to `MAX_WAIT`. A streaming body cannot be
/// copied, so it is sent only once.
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

        // Each wait is at least half the sum of the earlier ones, in case the server requests no
        // delay.
        let asked = retry_after(response.headers()).unwrap_or(DEFAULT_WAIT);
        let wait = at_least(asked).max(waited / 2);
        waited += wait;
        if waited > MAX_WAIT {
            return Ok(response);
        }

        // A connection is only reused after its response has been read.
        let _ = super::read_body(response.into_body()).await;
        sleep(wait).await;
    }
}
