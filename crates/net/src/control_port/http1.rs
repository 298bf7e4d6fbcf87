//! An HTTP/1.1 connection on a control port.

use std::convert::Infallible;
use std::error::Error;
use std::future::pending;
use std::pin::pin;
use std::time::Duration;

use http::header::{CONNECTION, HeaderValue};
use http::{Request, Response};
use http_body::Body;
use hyper::body::Incoming;
use hyper::server::conn::http1::Builder;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::{Instant, sleep};

use super::activity::observe;
use super::{Stop, is_stopped, stopped};

/// Maximum bytes of a request head.
const HEAD: usize = 16 * 1024;
/// Time for the last response after [`ControlTimeouts::lifetime`].
pub(super) const GRACE: Duration = Duration::from_secs(60);

/// The time limits of a connection.
#[derive(Clone, Copy)]
pub struct ControlTimeouts {
    /// The time limit for a request head, and for an idle connection.
    pub header: Duration,
    /// Age at which a connection drains.
    pub lifetime: Option<Duration>,
}

/// Serves requests until the connection closes. While it drains, the next response has
/// `Connection: close`.
pub async fn serve<F, B>(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    timeouts: ControlTimeouts,
    stop: Stop,
    answer: impl Fn(Request<Incoming>) -> F,
) where
    F: Future<Output = Response<B>>,
    B: Body<Error: Into<Box<dyn Error + Send + Sync>>> + 'static,
{
    let opened = Instant::now();
    let mut draining = stop.clone();
    let service = service_fn(move |request| {
        let answer = answer(request);
        let stop = stop.clone();
        async move {
            let mut response = answer.await;
            let is_too_old = timeouts
                .lifetime
                .is_some_and(|lifetime| opened.elapsed() >= lifetime);
            if is_stopped(&stop) || is_too_old {
                response
                    .headers_mut()
                    .insert(CONNECTION, HeaderValue::from_static("close"));
            }
            Ok::<_, Infallible>(response)
        }
    });

    let (stream, mut activity) = observe(stream);
    let connection = Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(timeouts.header)
        .max_buf_size(HEAD)
        .serve_connection(TokioIo::new(stream), service);
    let mut connection = pin!(connection);

    // Without another request, no response can announce the drain. The connection then closes when
    // it has been idle for a while.
    let idle = async {
        tokio::select! {
            () = stopped(&mut draining) => {}
            () = sleep_for(timeouts.lifetime) => {}
        }
        activity.idle().await;
    };
    let served = async {
        // Errors only affect this client, and hyper has responded to them.
        tokio::select! {
            biased;
            _ = connection.as_mut() => return,
            // A graceful shutdown still completes a response that is stalled.
            () = idle => connection.as_mut().graceful_shutdown(),
        }
        let _ = connection.await;
    };

    // A client that keeps the connection busy cannot extend its lifetime beyond the grace period.
    tokio::select! {
        () = served => {}
        () = sleep_for(timeouts.lifetime.map(|lifetime| lifetime + GRACE)) => {}
    }
}

async fn sleep_for(duration: Option<Duration>) {
    match duration {
        Some(duration) => sleep(duration).await,
        None => pending().await,
    }
}
