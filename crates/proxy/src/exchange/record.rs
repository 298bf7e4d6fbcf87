//! Per-request record: counted and logged when the response ends, however it ends.

mod grpc;

use std::cell::Cell;
use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use http::{HeaderName, HeaderValue, Method, StatusCode, Uri, Version};
use portcullis_base::fields::{FieldValue, Fields};
use portcullis_base::message::Request;
use portcullis_snapshot::backends::endpoint_load::OpenRequest;
use portcullis_snapshot::routing::hosts::Route;
use portcullis_snippets::facts::UpstreamResponse;
use portcullis_telemetry::access_log::{LoggedProtocol, RetriedAttempt};
use portcullis_telemetry::host_events::HostErrorEvent;
use portcullis_telemetry::route_stats::Observation;
use portcullis_tls::accept::ServedIdentity;
use portcullis_tls::spiffe::SpiffeId;

use self::grpc::CallState;
use super::attempts::{AttemptNotes, Failures};
use super::guards::ExchangeGuard;
use super::handles::Handle;
use super::journal::{EndedRequest, Journal};
use super::limiter::InFlightSlot;
use super::log_fields::{LogFields, LoggedUpstreams};
use super::nginx_record::NginxRecord;
use super::trace::Trace;

/// The status that is logged, as in nginx, if the client cancels the request before the response
/// starts.
const CLIENT_LEFT: u16 = 499;

/// Whether the connection of a request is encrypted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientTransport {
    Plain,
    Tls,
}

/// Counts and logs the request when dropped.
pub struct RequestRecord {
    journal: Rc<Journal>,
    started: Instant,
    /// Set once the request is counted.
    duration: Option<Duration>,
    is_broken: bool,
    /// Whether the attempt was dropped while its response was overdue.
    is_abandoned: bool,
    call: CallState,
    /// The attempts before the last one.
    retried: Box<[RetriedAttempt]>,
    method: Method,
    transport: ClientTransport,
    pub status: StatusCode,
    /// The 5xx status of a failure, if the client gets a page or a gRPC status instead. Metrics
    /// count the failure, or a broken release would pass its analysis.
    pub hidden_failure: Option<StatusCode>,
    pub route: Option<Handle<Route>>,
    /// The time until the backend responded or failed. `None` if the request was not forwarded.
    pub upstream: Option<Duration>,
    /// Bytes of the request body, from Content-Length if available.
    pub received: u64,
    /// Bytes received so far, for requests without Content-Length.
    pub counted: Option<Rc<Cell<u64>>>,
    pub sent: u64,
    /// Closes the exchange if a policy change denies it.
    pub guard: Option<ExchangeGuard>,
    /// In-flight request slot of the client, if its concurrent requests are limited.
    pub slot: Option<InFlightSlot>,
    /// Counts the request as in flight at its endpoint, for load-based balancing.
    pub open: Option<OpenRequest>,
    pub trace: Option<Box<Trace>>,
    /// Whether this is a tunnel, which is logged but does not count as a request to a route.
    pub tunnel: bool,
    log: Option<Box<LogFields>>,
    nginx: Option<Box<NginxRecord>>,
}

impl RequestRecord {
    /// Starts the record when the request head has arrived.
    pub fn new<B>(
        journal: &Rc<Journal>,
        request: &Request<B>,
        client: IpAddr,
        transport: ClientTransport,
    ) -> Self {
        let log = journal.open(request, client, transport == ClientTransport::Tls);
        journal.stats.start_request();

        Self {
            journal: journal.clone(),
            started: Instant::now(),
            duration: None,
            is_broken: false,
            is_abandoned: false,
            call: CallState::None,
            retried: Box::default(),
            method: request.method().clone(),
            transport,
            // This status remains if the record is dropped before there is a response.
            status: StatusCode::from_u16(CLIENT_LEFT).unwrap_or(StatusCode::BAD_REQUEST),
            hidden_failure: None,
            route: None,
            upstream: None,
            received: 0,
            counted: None,
            sent: 0,
            guard: None,
            slot: None,
            open: None,
            trace: None,
            tunnel: false,
            log,
            nginx: journal
                .measures_as_nginx()
                .then(|| NginxRecord::new(request)),
        }
    }

    /// Starts the record of a request whose head is invalid.
    pub fn unread(
        journal: &Rc<Journal>,
        version: Version,
        client: IpAddr,
        transport: ClientTransport,
    ) -> Self {
        let mut placeholder = Request::new(());
        *placeholder.version_mut() = version;
        // Not a valid method, so that it cannot be mistaken for one that a client sent.
        *placeholder.method_mut() = Method::from_bytes(b"-").unwrap_or_default();
        *placeholder.uri_mut() = Uri::from_static("*");
        Self::new(journal, &placeholder, client, transport)
    }

    /// Starts the record of a connection that is relayed without HTTP.
    pub fn relayed(journal: &Rc<Journal>, protocol: LoggedProtocol, client: IpAddr) -> Self {
        let mut placeholder = Request::new(());
        *placeholder.method_mut() = Method::CONNECT;
        // This URI has no path, so none is logged.
        *placeholder.uri_mut() = Uri::from_static("relayed");

        let transport = match protocol {
            LoggedProtocol::Tls => ClientTransport::Tls,
            _ => ClientTransport::Plain,
        };
        let mut record = Self::new(journal, &placeholder, client, transport);
        record.tunnel = true;
        if let Some(log) = &mut record.log {
            log.protocol = protocol;
        }
        record
    }

    pub fn started(&self) -> Instant {
        self.started
    }

    /// Records the TLS version and the requested server name, if the log has them.
    pub fn set_tls(&mut self, identity: &ServedIdentity) {
        if let Some(fields) = self.log.as_mut().and_then(|log| log.custom_mut()) {
            fields.tls_version = identity.version;
            fields.tls_cipher = identity.cipher;
            fields.sni = identity.sni.clone();
        }
    }

    /// Records variables of snippets, if the request is logged in a custom format.
    pub fn add_variables(&mut self, variables: impl IntoIterator<Item = (Box<str>, Vec<u8>)>) {
        if let Some(fields) = self.log.as_mut().and_then(|log| log.custom_mut()) {
            fields.variables.extend(variables);
        }
    }

    /// Records how many bytes were read of a response body that is compressed or changed.
    pub fn set_original_length(&mut self, bytes: u64) {
        if let Some(fields) = self.log.as_mut().and_then(|log| log.custom_mut()) {
            fields.original_length = Some(bytes);
        }
    }

    /// Whether the log line includes a request field that matches `is_meant`.
    pub fn logs_field(&self, is_meant: impl Fn(&HeaderName) -> bool) -> bool {
        self.log.as_ref().is_some_and(|log| log.has_field(is_meant))
    }

    /// Keeps the values of these request fields out of the log line, including `$cookie_NAME`.
    pub fn withhold_fields(&mut self, is_withheld: impl Fn(&HeaderName) -> bool) {
        if let Some(log) = &mut self.log {
            log.withhold_fields(is_withheld);
        }
    }

    /// Logs the value that the gateway has given to a request field.
    pub fn set_field(&mut self, field: &HeaderName, new: &HeaderValue) {
        if let Some(log) = &mut self.log {
            log.set_field(field, new.as_bytes());
        }
    }

    /// Keeps the query out of the log line, including `$arg_NAME`.
    pub fn withhold_query(&mut self) {
        if let Some(log) = &mut self.log {
            log.withhold_query();
        }
    }

    /// Records the request's host, which must be canonical.
    pub fn set_host(&mut self, host: &str) {
        if let Some(log) = &mut self.log {
            log.host = log.texts.add(host.as_bytes());
        }
    }

    /// Replaces the peer address with the client address that a trusted proxy reported.
    pub fn set_client(&mut self, client: IpAddr) {
        if let Some(log) = &mut self.log {
            log.client = client;
        }
    }

    pub fn set_request_id(&mut self, id: FieldValue<'_>) {
        if let Some(log) = &mut self.log {
            log.request_id = Some(log.texts.add(id.as_bytes()));
        }
    }

    pub fn set_authorization(&mut self, guard: &ExchangeGuard) {
        if let Some(log) = &mut self.log {
            // The guard has no source before an endpoint is selected.
            let source = log.authorization.source.take();
            log.authorization = guard.authorization();
            log.authorization.source = log.authorization.source.take().or(source);
        }
    }

    /// Records the identity of a mesh client.
    pub fn set_source(&mut self, id: &SpiffeId) {
        if let Some(log) = &mut self.log {
            log.authorization.source = Some(id.clone());
        }
    }

    /// Notes that the default backend responds instead of the Service of `route`.
    pub fn count_standby(&mut self, route: &Route) {
        // Only a Gateway API backend has `service_stats`. Unlike an Ingress canary, it keeps its
        // share while it is down, so the response must not count as a success of that Service.
        if route.service_stats.is_some() {
            self.hidden_failure = Some(StatusCode::SERVICE_UNAVAILABLE);
        }
    }

    /// Returns a guard that must be held while endpoints are tried, from the time `sent`.
    pub fn attempts<'a>(
        &'a mut self,
        guard: &'a ExchangeGuard,
        sent: Instant,
    ) -> AttemptRecorder<'a> {
        AttemptRecorder {
            record: self,
            guard,
            notes: AttemptNotes::new(sent),
        }
    }

    #[cold]
    fn set_failures(&mut self, failures: Failures) {
        if let Some(route) = &self.route {
            route.request_stats().observe_retries(failures.retries);
        }
        if let Some(logged) = self.logged_upstreams() {
            let attempts = failures.retried.iter();
            logged.earlier.extend(attempts.map(UpstreamResponse::from));
        }
        self.retried = failures.retried.into();

        // The request has ended during a wait only if its client has given up.
        self.set_reason(failures.wait);
    }

    pub fn retried(&self) -> &[RetriedAttempt] {
        &self.retried
    }

    /// Records that the request was forwarded and spent `took` at the backend. If the backend
    /// `responds`, the guard is kept while the response is sent.
    pub fn set_forwarded(&mut self, took: Duration, guard: ExchangeGuard, responds: bool) {
        self.upstream = Some(took);
        self.guard = responds.then_some(guard);
        if let Some(nginx) = &mut self.nginx {
            nginx.before_upstream = self.started.elapsed().saturating_sub(took);
        }
    }

    /// Records the response head that the client gets.
    #[inline]
    pub fn set_response(&mut self, status: StatusCode, headers: &Fields) {
        self.status = status;
        if let Some(nginx) = &mut self.nginx {
            nginx.set_response(status, headers);
        }
    }

    /// Records that the request goes to the canary of `main`.
    pub fn set_main_route(&mut self, main: &Arc<Route>) {
        if let Some(nginx) = &mut self.nginx {
            nginx.main = Some(main.clone());
        }
    }

    /// Describes the current backend, which has responded with `status`.
    pub fn as_upstream(&self, status: StatusCode) -> UpstreamResponse {
        let address = self
            .guard
            .as_ref()
            .and_then(|guard| guard.authorization().endpoint);
        RetriedAttempt::followed_by(&self.retried, status, address, self.upstream)
    }

    /// Returns the backends to log, or `None` unless the request is logged in a custom format.
    pub fn logged_upstreams(&mut self) -> Option<&mut LoggedUpstreams> {
        Some(&mut self.log.as_mut()?.custom_mut()?.upstreams)
    }

    /// Records that the current backend's response does not reach the client. `status` is `None` if
    /// the backend is not at fault.
    pub fn discard_upstream(&mut self, status: Option<StatusCode>) {
        let address = self.log.as_ref().and_then(|log| log.authorization.endpoint);
        let discarded = status.filter(|_| self.upstream.is_some()).map(|status| {
            RetriedAttempt::followed_by(&self.retried, status, address, self.upstream)
        });
        let Some(logged) = self.logged_upstreams() else {
            return;
        };

        // The route's backend is listed only once. A later call discards the error page instead.
        let was_discarded = std::mem::replace(&mut logged.is_discarded, true);
        if !was_discarded {
            logged.earlier.extend(discarded);
        }
        logged.earlier.extend(logged.page.take());
    }

    /// Records that an error page with the status `page` replaces the response `error`.
    pub fn set_error_page(&mut self, error: StatusCode, page: StatusCode) {
        // A request that was never forwarded, such as one over a rate limit, is not a backend
        // failure.
        if self.upstream.is_some() && error.is_server_error() && !page.is_server_error() {
            self.hidden_failure = Some(error);
        }
    }

    pub fn is_without_body(&self) -> bool {
        self.method == Method::HEAD
            || matches!(
                self.status,
                StatusCode::NO_CONTENT | StatusCode::NOT_MODIFIED
            )
    }

    pub fn is_broken(&self) -> bool {
        self.is_broken
    }

    /// Records that the client did not get the whole response. Only the first reason is kept.
    pub fn set_broken(&mut self, reason: &'static str) {
        if std::mem::replace(&mut self.is_broken, true) {
            return;
        }

        self.journal.stats.responses_broken.add_one();
        if let Some(trace) = &mut self.trace {
            trace.is_broken = true;
        }
        self.set_reason(self.journal.aborting().unwrap_or(reason));
    }

    /// Ends the request, except for its log line, which waits until the response is delivered.
    pub fn finish(&mut self) {
        self.guard = None;
        self.slot = None;
        self.open = None;
        if self.duration.is_none() {
            self.duration = Some(self.count());
        }
    }

    /// Adds the request to the metrics, and returns its duration.
    #[inline]
    fn count(&mut self) -> Duration {
        self.journal.stats.end_request();
        let duration = self.started.elapsed();
        let grpc_status = match self.call {
            CallState::None => None,
            _ => self.conclude_call(duration),
        };
        if let Some(trace) = &mut self.trace {
            trace.finish(self.status, grpc_status, duration);
        }

        // A tunnel is logged, but does not count as a request to its route.
        if self.tunnel {
            return duration;
        }

        let stats = self
            .route
            .as_ref()
            .map_or(&self.journal.stats.unrouted, |route| route.request_stats());
        // Progressive delivery controllers treat 499 as a success, so a client that gave up on an
        // overdue backend counts as 504. A policy change also drops an attempt, but then the client
        // gets a response.
        if self.is_abandoned && self.status == CLIENT_LEFT {
            stats.observe_abandoned();
            self.hidden_failure = Some(StatusCode::GATEWAY_TIMEOUT);
        }

        // `hidden_failure` is a 5xx that the client did not see, for example because it got an
        // error page or a gRPC status. Metrics count it, or a broken release would pass its
        // analysis.
        let status = self.hidden_failure.unwrap_or(self.status);
        let observation = Observation {
            is_tls: self.transport == ClientTransport::Tls,
            method: &self.method,
            status,
            duration,
            upstream: self.upstream,
            // `counted` is the running total of a body without Content-Length.
            received: self
                .counted
                .as_ref()
                .map_or(self.received, |counted| counted.get()),
            sent: self.sent,
        };
        stats.observe(&observation);
        if let Some(status) = grpc_status {
            stats.observe_call(status);
        }

        // These are set only if the ingress-nginx metrics are enabled.
        if let (Some(nginx), Some(buckets)) = (&self.nginx, &self.journal.buckets) {
            let measured = nginx.measured(&observation);
            stats.observe_as_nginx(&self.method, status, buckets, &measured);
        }
        duration
    }

    /// Counts an error for the route's host.
    pub fn count_error(&self, error: HostErrorEvent) {
        if let Some(route) = &self.route {
            if error.is_limited() {
                route.request_stats().observe_limited();
            }
            self.journal
                .host_events()
                .add_errors(route.host.clone(), error, 1);
        }
    }

    pub fn set_reason(&mut self, reason: &'static str) {
        if let Some(log) = &mut self.log {
            log.reason = reason;
        }
        if let Some(trace) = &mut self.trace {
            trace.reason = reason;
        }
    }
}

/// Records the attempts when dropped, even if the client disconnects before the response.
pub struct AttemptRecorder<'a> {
    record: &'a mut RequestRecord,
    guard: &'a ExchangeGuard,
    pub notes: AttemptNotes,
}

impl Drop for AttemptRecorder<'_> {
    fn drop(&mut self) {
        self.record.set_authorization(self.guard);
        self.record.is_abandoned = self.notes.is_abandoned.get();
        if let Some(failures) = self.notes.take_failures() {
            self.record.set_failures(*failures);
        }
    }
}

impl Drop for RequestRecord {
    fn drop(&mut self) {
        let duration = self.duration.unwrap_or_else(|| self.count());
        if let Some(log) = self.log.take() {
            let request = EndedRequest {
                method: &self.method,
                status: self.status,
                grpc_status: self.grpc_status(),
                is_broken: self.is_broken,
                retried: &self.retried,
                route: &self.route,
                duration,
                upstream: &self.upstream,
                received: self.received,
                counted: &self.counted,
                sent: self.sent,
                nginx: &self.nginx,
            };
            self.journal.close(log, &request);
        }
    }
}
