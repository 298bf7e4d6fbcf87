//! HTTP/2 server. One task drives the connection and one task serves each stream, all on the same
//! worker. The protocol implementation is in [`portcullis_http::http2`].

pub mod abuse;
pub mod activity;
pub mod connection;
pub mod limits;
pub(super) mod open_stream;
pub mod request;
mod response;
pub(super) mod stream;
mod websocket;
pub(super) mod websocket_count;

use std::rc::Rc;

use http::Version;
use portcullis_http::http2::Request;
use portcullis_net::drain::DrainWatch;

use self::activity::Activity;
use self::connection::{StreamHandler, Timing, Transport, drive};
use self::limits::{Http2Limits, REQUEST_WINDOWS};
use self::open_stream::ServedConnection;
use self::websocket_count::WebSockets;
use super::http1::head::HeadError;
use super::service::Service;
use crate::exchange::worker_state::WorkerState;

/// Serves one connection until it ends.
pub async fn serve<S: Service + 'static>(
    worker: &Rc<WorkerState>,
    stream: impl Transport,
    service: S,
    limits: Http2Limits,
    drain: DrainWatch,
) {
    let timing = Timing::from(service.limits());
    let activity = Activity::new(drain.connection.clone());
    let websockets = WebSockets::new(limits.extended_connect, limits.streams);
    let requests = Requests(Rc::new(ServedConnection {
        worker: worker.clone(),
        service,
        activity,
        websockets,
    }));

    drive(
        worker,
        stream,
        &limits.config(REQUEST_WINDOWS),
        timing,
        &requests,
        drain,
    )
    .await;
}

struct Requests<S>(Rc<ServedConnection<S>>);

impl<S: Service + 'static> StreamHandler for Requests<S> {
    fn activity(&self) -> &Activity {
        &self.0.activity
    }

    fn serve(&self, request: Request) {
        stream::spawn(&self.0, request);
    }

    fn log_invalid_head(&self) {
        self.0
            .service
            .log_refused(HeadError::HeaderBlock, Version::HTTP_2);
    }
}
