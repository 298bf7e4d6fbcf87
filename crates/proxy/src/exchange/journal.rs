//! A worker's access log and counters.

use std::cell::{Cell, RefCell, RefMut};
use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use http::{Method, StatusCode};
use portcullis_base::grpc::GrpcStatus;
use portcullis_base::message::Request;
use portcullis_base::names::HostName;
use portcullis_base::work;
use portcullis_net::deadlines::Deadlines;
use portcullis_settings::Settings;
use portcullis_settings::choices::LogLevel;
use portcullis_snapshot::backends::clusters::ClusterKey;
use portcullis_snapshot::routing::hosts::{Route, RouteAction};
use portcullis_snippets::facts::UpstreamResponse;
use portcullis_telemetry::access_log::custom::LogDetails;
use portcullis_telemetry::access_log::{
    AccessLog, AccessLogEntry, AccessLogFormat, LoggedEndpoint, RetriedAttempt, causes,
};
use portcullis_telemetry::host_events::HostEvents;
use portcullis_telemetry::route_stats::nginx::Buckets;
use portcullis_telemetry::worker_stats::WorkerStats;
use portcullis_tls::spiffe::SpiffeId;

use super::handles::Handle;
use super::headers::request_id;
use super::log_fields::{LogFields, LoggedUpstreams, NamedFields};
use super::matcher::Matcher;
use super::nginx_record::NginxRecord;

/// The most [`LogFields`] that a worker keeps for later requests.
const SPARE: usize = 256;
/// The reason in the access log if the client does not read the whole response.
pub const CLIENT_CLOSED: &str = "client_closed";

/// The destination for a worker's request records: its access log, counters and host events.
pub struct Journal {
    pub stats: Arc<WorkerStats>,
    /// `None` without `nginx-metrics`.
    pub(super) buckets: Option<Arc<Buckets>>,
    /// The nginx metrics or the log format need a [`NginxRecord`].
    measures_as_nginx: Cell<bool>,
    access_log: AccessLog,
    /// `None` if the access log is off.
    logging: RefCell<Option<AccessLogOptions>>,
    #[allow(
        clippy::vec_box,
        reason = "they move into records, which must stay small"
    )]
    spare: RefCell<Vec<Box<LogFields>>>,
    /// Woken after a write, so that the next tick flushes the log.
    deadlines: Deadlines,
    /// The reason for the requests that are currently being aborted, or else empty.
    aborting: Cell<&'static str>,
    host_events: RefCell<HostEvents>,
}

struct AccessLogOptions {
    lines: AccessLogFormat,
    /// Set for a custom format.
    named: Option<NamedFields>,
    /// Request targets that are not logged.
    skipped: Option<Matcher>,
    /// Lengths and canaries are logged as in ingress-nginx.
    is_nginx: bool,
}

/// The fields of a `Record` that its log line shares with the metrics.
pub(super) struct EndedRequest<'a> {
    pub method: &'a Method,
    pub status: StatusCode,
    pub grpc_status: Option<GrpcStatus>,
    pub is_broken: bool,
    pub retried: &'a [RetriedAttempt],
    pub route: &'a Option<Handle<Route>>,
    pub duration: Duration,
    pub upstream: &'a Option<Duration>,
    pub received: u64,
    pub counted: &'a Option<Rc<Cell<u64>>>,
    pub sent: u64,
    pub nginx: &'a Option<Box<NginxRecord>>,
}

impl EndedRequest<'_> {
    /// Returns the length of the request body in bytes.
    #[inline]
    fn body_length(&self) -> u64 {
        match self.counted {
            Some(counted) => counted.get(),
            None => self.received,
        }
    }

    /// Returns the backend whose response the client got, if any. `reason` is the reason in the log
    /// line.
    #[inline]
    fn responder(
        &self,
        upstreams: &LoggedUpstreams,
        address: Option<SocketAddr>,
        reason: &str,
    ) -> Option<UpstreamResponse> {
        if upstreams.page.is_some() {
            return upstreams.page;
        }

        let is_failed_tunnel =
            self.method == Method::CONNECT && !reason.is_empty() && !self.status.is_success();
        let has_responded = self.upstream.is_some() && !upstreams.is_discarded && !is_failed_tunnel;
        has_responded.then(|| {
            RetriedAttempt::followed_by(self.retried, self.status, address, *self.upstream)
        })
    }
}

impl Journal {
    pub fn new(
        stats: Arc<WorkerStats>,
        access_log: AccessLog,
        deadlines: Deadlines,
        settings: &Settings,
    ) -> Rc<Self> {
        let journal = Self {
            stats,
            buckets: Buckets::new(settings),
            measures_as_nginx: Cell::default(),
            access_log,
            logging: RefCell::default(),
            spare: RefCell::default(),
            deadlines,
            aborting: Cell::default(),
            host_events: RefCell::default(),
        };
        journal.apply(settings);
        Rc::new(journal)
    }

    /// Stops logging, until the settings change.
    pub fn silence(&self) {
        self.logging.take();
    }

    pub fn apply(&self, settings: &Settings) {
        // The access log uses level info.
        let logged = settings.access_log && settings.log_level >= LogLevel::Info;
        self.logging.replace(logged.then(|| AccessLogOptions {
            lines: AccessLogFormat::new(settings),
            named: settings.log_line().as_ref().map(NamedFields::new),
            skipped: Matcher::new(&settings.skip_access_log_urls),
            is_nginx: settings.is_nginx(),
        }));

        let is_for_log = logged && settings.is_nginx() && settings.log_format_upstream.is_some();
        self.measures_as_nginx
            .set(is_for_log || self.buckets.is_some());
    }

    #[inline]
    pub(super) fn measures_as_nginx(&self) -> bool {
        self.measures_as_nginx.get()
    }

    /// Starts the log line for a request. Returns `None` if the request is not logged.
    #[inline]
    pub(super) fn open<B>(
        &self,
        request: &Request<B>,
        client: IpAddr,
        tls: bool,
    ) -> Option<Box<LogFields>> {
        let logging = self.logging.borrow();
        let AccessLogOptions { named, skipped, .. } = logging.as_ref()?;

        if let Some(skipped) = skipped {
            let target = request.uri().path_and_query();
            let target = target.map_or("", |target| target.as_str());
            // A target that is too expensive to match is logged.
            if work::bounded(|| skipped.matches(target.as_bytes())) == Some(true) {
                return None;
            }
        }

        let mut log = self.spare.borrow_mut().pop().unwrap_or_default();
        log.start(request, client, tls, named.as_ref());
        Some(log)
    }

    /// Writes a request's log line, unless its route has logging turned off.
    pub(super) fn close(&self, mut log: Box<LogFields>, request: &EndedRequest<'_>) {
        if let Some(logging) = &*self.logging.borrow()
            && request
                .route
                .as_ref()
                .is_none_or(|route| route.policy.is_logged)
        {
            self.write(&log, request, logging);
            self.deadlines.wake();
        }

        let mut spare = self.spare.borrow_mut();
        if log.clear() && spare.len() < SPARE {
            spare.push(log);
        }
    }

    /// Writes the access log line of a request that has ended.
    #[inline]
    fn write(&self, log: &LogFields, request: &EndedRequest<'_>, options: &AccessLogOptions) {
        let texts = &log.texts;
        let authorization = &log.authorization;

        // A request without its own reason may be ending because the worker is aborting it.
        let reason = if log.reason.is_empty() {
            self.aborting.get()
        } else {
            log.reason
        };

        // ingress-nginx includes heads in its lengths. For a request to a canary, it logs the main
        // route's Service, and the canary in a separate field.
        let nginx = if options.is_nginx {
            request.nginx.as_deref()
        } else {
            None
        };
        let main = nginx.and_then(|nginx| nginx.main.as_ref());

        // `main` is set only for a request that went to a canary, so `route` is then the canary's
        // route.
        let canary = match (main, request.route) {
            (Some(_), Some(route)) => backend(route).map(ClusterKey::upstream_name),
            _ => None,
        };

        // Only a custom format reads these.
        let details = log.custom().map(|custom| LogDetails {
            named: Some(log),
            user: &custom.user,
            received: request
                .body_length()
                .saturating_add(nginx.map_or(0, |nginx| nginx.request_head)),
            response_head: nginx.map_or(0, |nginx| nginx.response_head),
            path: custom.path.as_ref().map(|text| texts.get(text)),
            original_length: custom.original_length,
            earlier_upstreams: &custom.upstreams.earlier,
            upstream: request.responder(&custom.upstreams, authorization.endpoint, reason),
            service: main
                .or(request.route.as_deref())
                .and_then(|route| backend(route))
                .map(|key| (&*key.service.name, &key.port)),
            canary: nginx.map(|_| canary.as_deref().unwrap_or_default()),
            forwarded_for: custom.forwarded_for.as_ref().map(|text| texts.get(text)),
            tls_version: custom.tls_version,
            tls_cipher: custom.tls_cipher,
            sni: custom.sni.as_ref().map_or("", HostName::as_str),
        });

        let entry = AccessLogEntry {
            client: log.client,
            method: request.method,
            host: texts.get(&log.host),
            path: texts.get(&log.target),
            protocol: log.protocol,
            tls: log.tls,
            status: request.status,
            grpc_status: request.grpc_status,
            retried: request.retried,
            bytes: request.sent,
            duration: request.duration,
            ingress: request.route.as_ref().map(|route| &route.owner),
            // `named` is an endpoint that has no IP address.
            upstream: match &authorization.named {
                Some(endpoint) => Some(LoggedEndpoint::Named(endpoint)),
                None => authorization.endpoint.map(LoggedEndpoint::Address),
            },
            request_id: match &log.request_id {
                Some(id) => texts.get(id),
                // Responses without a request ID get one too, so that log lines can be
                // distinguished.
                None => &request_id::random(),
            },
            reason,
            source_principal: principal(&authorization.source),
            destination_principal: principal(&authorization.destination),
            policy: authorization.policy.as_ref(),
            user_agent: texts.get(&log.user_agent),
            details: details.as_ref(),
        };
        self.access_log.write(&entry, &options.lines);

        if let AccessLogFormat::Custom(format, _) = &options.lines {
            let is_aborted = request.is_broken && reason != CLIENT_CLOSED;
            causes::log_omitted(format, &entry, is_aborted);
        }
    }

    /// Returns the event buffer. The next tick hands over what the caller adds.
    pub fn host_events(&self) -> RefMut<'_, HostEvents> {
        self.deadlines.wake();
        self.host_events.borrow_mut()
    }

    /// Passes buffered lines and events to the threads that read them.
    pub fn flush(&self) {
        self.access_log.flush();
        self.stats
            .host_events
            .append(&mut self.host_events.borrow_mut());
    }

    /// Calls `drop_request`, and logs the request that it ends with `reason`.
    pub fn abort(&self, reason: &'static str, drop_request: impl FnOnce()) {
        self.aborting.set(reason);
        drop_request();
        self.aborting.set("");
    }

    /// Logs all requests that end from now on with `reason`.
    pub fn abort_all(&self, reason: &'static str) {
        self.aborting.set(reason);
    }

    pub fn aborting(&self) -> Option<&'static str> {
        Some(self.aborting.get()).filter(|reason| !reason.is_empty())
    }
}

fn backend(route: &Route) -> Option<&ClusterKey> {
    if let RouteAction::Forward(backend) = &route.action {
        Some(backend)
    } else {
        None
    }
}

fn principal(id: &Option<SpiffeId>) -> &str {
    id.as_ref().map_or("", SpiffeId::principal)
}
