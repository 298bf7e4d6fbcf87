//! Per-worker counters, except the route counters. Each worker has its own, so that workers do not
//! share cache lines; a scrape adds them up.

use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use portcullis_base::names::object::ObjectName;

pub use super::gauge::Gauge;
use super::handshake_failures::HandshakeFailures;
use super::host_events::SharedHostEvents;
use super::negotiations::WorkerNegotiations;
use super::overload::OverloadStats;
use super::policy_stats::PolicyStats;
use super::route_stats::RouteStats;
use super::traces::export::SpanQueue;
pub use portcullis_base::counter::Counter;

/// The counters and gauges that one worker writes and the admin port reads.
#[derive(Debug, Default)]
#[repr(align(64))]
pub struct WorkerStats {
    pub accepted: Counter,
    /// Open client connections.
    pub connections: Gauge,
    /// Idle connections that were closed to make room for new ones.
    pub evicted: Counter,
    pub overload: OverloadStats,
    pub http2_closed: Http2Closed,
    /// All requests so far.
    pub requests: Gauge,
    /// Requests whose response is not complete.
    pub requests_in_flight: Gauge,
    /// The requests at each backend, by its Service, as of the worker's last sweep.
    service_requests: Mutex<Vec<(ObjectName, u64)>>,
    /// Responses that were aborted, by the client, the backend or the gateway.
    pub responses_broken: Counter,
    /// Shared by all workers, and set before they start.
    pub spans: OnceLock<Arc<SpanQueue>>,
    /// Handshakes in progress.
    pub handshakes: Gauge,
    pub handshakes_full: Counter,
    pub handshakes_resumed: Counter,
    /// Full handshakes with a valid OCSP response, which is sent to clients that request it.
    pub handshakes_stapled: Counter,
    /// Full handshakes without an OCSP response although the certificate names a responder.
    pub handshakes_unstapled: Counter,
    /// Full handshakes without an OCSP response although the certificate requires one (must-staple,
    /// RFC 7633).
    pub must_staple_unstapled: Counter,
    pub handshakes_failed: HandshakeFailures,
    pub negotiations: WorkerNegotiations,
    /// Handshakes with a server name that has no certificate; they got the default certificate.
    pub sni_no_match: Counter,
    /// Full handshakes with the default certificate for a host that has routes: its own certificate
    /// is missing.
    pub default_for_host: Counter,
    /// Full handshakes with the default certificate without a server name, or with one that has no
    /// routes.
    pub default_for_others: Counter,
    /// Requests that match no route.
    pub unrouted: RouteStats,
    /// Panics while serving a connection or stream; the worker continues.
    pub panics: Counter,
    /// Connections without a valid PROXY protocol header on a port that requires one.
    pub proxy_headers_refused: Counter,
    pub upstream_idle: Gauge,
    pub policies: PolicyStats,
    pub host_events: SharedHostEvents,
    pub tunnels: TunnelStats,
    /// TLS passthrough connections.
    pub passed_through: Relayed,
    pub tcp_services: Relayed,
    /// Sessions of UDP services, which count like connections.
    pub udp_services: Relayed,
    pub udp_dropped: DroppedDatagrams,
    pub quic: QuicStats,
}

impl WorkerStats {
    pub fn set_service_requests(&self, requests: Vec<(ObjectName, u64)>) {
        *self.service_requests.lock() = requests;
    }

    pub fn service_requests(&self) -> Vec<(ObjectName, u64)> {
        self.service_requests.lock().clone()
    }

    /// Only the worker itself counts requests, so that needs no atomic read-modify-write.
    #[inline]
    pub fn start_request(&self) {
        self.requests.set(self.requests.get() + 1);
        self.requests_in_flight
            .set(self.requests_in_flight.get() + 1);
    }

    #[inline]
    pub fn end_request(&self) {
        self.requests_in_flight
            .set(self.requests_in_flight.get().saturating_sub(1));
    }
}

/// Datagrams of UDP services that were not relayed, in both directions.
#[derive(Debug, Default)]
pub struct DroppedDatagrams {
    /// The kernel dropped these, because the receive buffer of a socket was full.
    pub buffer_full: Counter,
    pub queue_full: Counter,
    /// No session could be opened because of `max-connections`.
    pub connection_limit: Counter,
    /// The session was denied, had no endpoint, or closed while the datagram waited.
    pub session_closed: Counter,
    pub send_failed: Counter,
}

/// Counters of the QUIC endpoints of a worker.
#[derive(Debug, Default)]
pub struct QuicStats {
    /// Connections that completed the handshake.
    pub established: Counter,
    pub retries: Counter,
    /// Datagrams that did not fit into the receive buffer.
    pub dropped: Counter,
    /// Datagrams for a connection of another socket.
    pub misrouted: Counter,
    pub closed_for_flood: Counter,
    pub closed_for_resets: Counter,
    pub closed_for_protocol_error: Counter,
}

/// Connections relayed as bytes.
#[derive(Debug, Default)]
pub struct Relayed {
    pub open: Gauge,
    pub opened: Counter,
    /// The client is not allowed to connect.
    pub denied: Counter,
    /// No endpoint was reachable.
    pub unavailable: Counter,
}

/// Tunnels of the HBONE port.
#[derive(Debug, Default)]
pub struct TunnelStats {
    pub open: Gauge,
    pub opened: Counter,
    /// Tunnels that an authorization policy denied (401).
    pub denied: Counter,
    /// The requested destination is not a workload of this gateway (400).
    pub refused: Counter,
    /// The workload was unreachable (503).
    pub unavailable: Counter,
}

/// HTTP/2 connections that the gateway closed because of client behavior.
#[derive(Debug, Default)]
pub struct Http2Closed {
    pub flood: Counter,
    pub resets: Counter,
    pub header_timeout: Counter,
    pub protocol_error: Counter,
}
