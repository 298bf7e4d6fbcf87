//! Interface between the HTTP servers and the pipeline.

use std::error::Error;
use std::io;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use http::Version;
use http_body::Body;
use portcullis_base::message::{Request, Response};
use portcullis_net::relay::RelayStream;
use portcullis_settings::Settings;

use super::body::RequestBody;
use super::http1::head::{HeadError, HeadLimits};
use super::stream::ClientStream;
use crate::exchange::interim::Interim;

/// Timeouts and limits for a client, from the current settings.
#[derive(Clone, Copy, Debug)]
pub struct ClientLimits {
    pub head: HeadLimits,
    /// The time for the whole request head.
    pub header_timeout: Duration,
    /// The idle time between two requests. Zero closes the connection after each response.
    pub keep_alive: Duration,
    /// The number of requests after which the connection closes.
    pub requests: u32,
    /// The longest pause in the request body, or in reading the response.
    pub body_timeout: Duration,
}

impl ClientLimits {
    pub fn new(settings: &Settings) -> Self {
        Self {
            head: HeadLimits {
                bytes: settings.client_max_header_bytes,
                fields: settings.client_max_header_count,
                keeps_case: settings.preserve_header_case,
                is_tolerant: settings.is_tolerant(),
            },
            header_timeout: settings.client_header_timeout,
            keep_alive: settings.keep_alive,
            requests: settings.requests_per_client_connection(),
            body_timeout: settings.client_body_timeout,
        }
    }
}

/// A response body, with the hooks through which a server reports on its delivery.
pub trait DownloadBody: Body<Data = Bytes, Error: Error> + Unpin {
    /// Connection to a backend after a protocol upgrade.
    type Tunnel;

    /// Returns the tunnel of a 101 response.
    fn take_tunnel(&mut self) -> Option<Self::Tunnel>;

    /// Called while the client is not reading the response. It sends the rest of the request body,
    /// because some clients send the whole request first, and fills the response buffer.
    fn drive_upload(&mut self, cx: &mut Context<'_>);

    /// Returns how long the client may pause, if the route allows more than the usual limit.
    fn pause_limit(&mut self) -> Duration {
        Duration::ZERO
    }

    /// Called when the whole body is queued for the client, if the server then waits for its
    /// delivery. It releases the request's resources.
    fn set_queued(&mut self) {}

    /// Records that the last `bytes` that the body returned never left the gateway.
    fn set_undelivered(&mut self, _bytes: u64) {}
}

/// The client's side of a tunnel: a connection, or an HTTP/2 or HTTP/3 stream.
pub trait UpgradedClient: RelayStream {
    /// Resolves when the client has reset its stream.
    fn poll_reset(&mut self, cx: &mut Context<'_>) -> Poll<ClientReset>;
}

/// The point at which a client reset a tunnel's stream.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum ClientReset {
    /// The client's data is incomplete.
    WhileSending,
    /// The client had closed its direction, and all of its data was read.
    AfterEnd,
}

impl UpgradedClient for ClientStream {
    fn poll_reset(&mut self, _: &mut Context<'_>) -> Poll<ClientReset> {
        Poll::Pending
    }
}

/// Handles the requests of one client connection, in any HTTP version.
pub trait RequestService {
    type Body: DownloadBody;

    /// Handles a request. Adds interim responses to `interim` if the client supports them.
    fn call(
        &self,
        request: Request<RequestBody>,
        interim: Option<&Interim>,
    ) -> impl Future<Output = Response<Self::Body>>;

    /// Returns the response to an invalid request head.
    fn refuse(&self, error: HeadError, version: Version) -> Response<Self::Body>;

    /// Logs an invalid request head that gets no response.
    fn log_refused(&self, error: HeadError, version: Version);

    fn limits(&self) -> ClientLimits;

    /// Counts a panic that did not close the connection.
    fn panicked(&self);

    /// Relays bytes after a protocol upgrade. Fails unless both directions close cleanly.
    fn upgraded(
        &self,
        client: impl UpgradedClient,
        read_ahead: BytesMut,
        tunnel: <Self::Body as DownloadBody>::Tunnel,
    ) -> impl Future<Output = io::Result<()>>;
}
