//! The admin server of `ca serve`: `/metrics` in the Prometheus text format, `/healthz`, and
//! `/readyz`, which fails until the CA can sign.

use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::header::{ALLOW, CONTENT_TYPE, HeaderValue};
use http::{Method, Request, Response, StatusCode};
use http_body_util::Full;
use hyper::body::Incoming;
use portcullis_admin::metrics::{self, process_metrics};
use portcullis_base::clock::Timestamp;
use portcullis_net::control_port::http1::{self, ControlTimeouts};
use portcullis_net::control_port::{ControlPort, Stop};
use prometheus_client::encoding::prometheus_text;
use prometheus_client::registry::Registry;
use tokio::net::TcpListener;

const CONNECTIONS: usize = 16;
const TIMEOUTS: ControlTimeouts = ControlTimeouts {
    header: Duration::from_secs(10),
    lifetime: Some(Duration::from_secs(120)),
};

/// Serves metrics and probes until `stop`, and returns when the port has drained.
pub async fn serve(
    listener: TcpListener,
    registry: Registry,
    is_ready: impl Fn() -> bool + Clone + Send + Sync + 'static,
    stop: Stop,
) {
    let registry = Arc::new(registry);
    let started = portcullis_base::clock::now();
    let port = ControlPort {
        listener,
        name: "admin",
        max_connections: CONNECTIONS,
        stop,
    };

    port.serve(|stream, stop| {
        let registry = Arc::clone(&registry);
        let is_ready = is_ready.clone();
        http1::serve(stream, TIMEOUTS, stop, move |request| {
            ready(answer(&request, &registry, is_ready(), started))
        })
    })
    .await;
}

/// Responds to one request. A CA that waits for its certificate is healthy, but not ready.
fn answer(
    request: &Request<Incoming>,
    registry: &Registry,
    is_ready: bool,
    started: Timestamp,
) -> Response<Full<Bytes>> {
    let (status, body) = match (request.method(), request.uri().path()) {
        (&Method::GET | &Method::HEAD, "/readyz") if !is_ready => (
            StatusCode::SERVICE_UNAVAILABLE,
            "no signing certificate yet, or with --xds no complete list of objects; the log has the reason\n".to_owned(),
        ),
        (&Method::GET | &Method::HEAD, "/healthz" | "/readyz") => {
            (StatusCode::OK, "ok\n".to_owned())
        }
        (&Method::GET | &Method::HEAD, "/metrics") => {
            let mut text = process_metrics(started);
            // Writing to a string cannot fail.
            let _ = prometheus_text::encode(&mut text, registry);
            (StatusCode::OK, text)
        }
        (&Method::GET | &Method::HEAD, _) => (
            StatusCode::NOT_FOUND,
            "not found: use /metrics, /healthz or /readyz\n".to_owned(),
        ),
        _ => (
            StatusCode::METHOD_NOT_ALLOWED,
            "method not allowed: use GET or HEAD\n".to_owned(),
        ),
    };

    let mut response = Response::new(Full::new(Bytes::from(body)));
    *response.status_mut() = status;
    let text = HeaderValue::from_static(metrics::CONTENT_TYPE);
    response.headers_mut().insert(CONTENT_TYPE, text);
    if status == StatusCode::METHOD_NOT_ALLOWED {
        response
            .headers_mut()
            .insert(ALLOW, HeaderValue::from_static("GET, HEAD"));
    }
    response
}
