//! Access log and counters of a worker.

use std::cell::{Cell, RefCell, RefMut};
use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use http::header::COOKIE;
use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, Uri};
use portcullis_base::names::HostName;
use portcullis_base::work;
use portcullis_net::deadlines::Deadlines;
use portcullis_settings::Settings;
use portcullis_settings::choices::LogLevel;
use portcullis_settings::log_line::{LogLineFormat, Variable};
use portcullis_settings::snippets::facts::Upstream;
use portcullis_settings::snippets::variables::user;
use portcullis_snapshot::hosts::{Route, RouteAction};
use portcullis_snapshot::oidc::CALLBACK_PATH;
use portcullis_telemetry::access_log::custom::Details;
use portcullis_telemetry::access_log::{AccessLog, AccessLogEntry, Lines, LoggedProtocol};
use portcullis_telemetry::host_events::HostEvents;
use portcullis_telemetry::worker_stats::WorkerStats;
use portcullis_tls::spiffe::SpiffeId;

use super::guards::AuthorizationRecord;
use super::headers::X_FORWARDED_FOR;
use super::headers::request_id::new_request_id;
use super::matcher::Matcher;
use super::own_cookies;

pub struct Journal {
    pub stats: Arc<WorkerStats>,
    access_log: AccessLog,
    /// `None` if the access log is off.
    logging: RefCell<Option<Rc<AccessLogOptions>>>,
    /// The next tick writes the log.
    deadlines: Deadlines,
    /// Reason for the requests that are currently being aborted, otherwise empty.
    aborting: Cell<&'static str>,
    host_events: RefCell<HostEvents>,
}

pub struct AccessLogOptions {
    pub lines: Lines,
    /// Request targets that are not logged.
    skipped: Option<Matcher>,
}

/// Fields that only the access log needs.
pub(super) struct LogFields {
    pub client: IpAddr,
    pub tls: bool,
    pub protocol: LoggedProtocol,
    pub host: String,
    pub target: Uri,
    pub user_agent: Option<HeaderValue>,
    pub request_id: Option<HeaderValue>,
    pub reason: &'static str,
    pub authorization: AuthorizationRecord,
    pub custom_fields: Option<CustomFields>,
}

/// Fields for a custom log format.
pub(super) struct CustomFields {
    pub fields: Vec<(HeaderName, Option<HeaderValue>)>,
    /// Those of snippets that the format names.
    pub variables: Vec<(Box<str>, Vec<u8>)>,
    pub upstreams: LoggedUpstreams,
    user: Vec<u8>,
    forwarded_for: Option<HeaderValue>,
    pub tls_version: &'static str,
    /// Server name that the client requested.
    pub sni: Option<HostName>,
}

/// The backends of a request, as far as they differ from one that responds to the client.
#[derive(Default)]
pub struct LoggedUpstreams {
    /// Those that failed or redirected, or whose response was replaced.
    pub earlier: Vec<Upstream>,
    /// The client gets no response of the route's backend.
    pub(super) is_discarded: bool,
    /// The one that sent an error page.
    pub page: Option<Upstream>,
}

impl CustomFields {
    pub fn new(form: &LogLineFormat, headers: &HeaderMap) -> Self {
        let user = form.has(Variable::User).then(|| user(headers)).flatten();
        let value = |name: &HeaderName| match headers.get(name)? {
            cookies if name == COOKIE && own_cookies::are_in(cookies) => own_cookies::others(cookies),
            value => Some(value.clone()),
        };
        Self {
            fields: form.fields().map(|name| (name.clone(), value(name))).collect(),
            variables: Vec::new(),
            upstreams: LoggedUpstreams::default(),
            user: user.unwrap_or_default(),
            forwarded_for: headers.get(X_FORWARDED_FOR).cloned(),
            tls_version: "",
            sni: None,
        }
    }
}

/// The fields of a `Record` that its log line shares with the metrics.
pub(super) struct EndedRequest<'a> {
    pub method: &'a Method,
    pub status: StatusCode,
    pub route: &'a Option<Arc<Route>>,
    pub duration: Duration,
    pub upstream: &'a Option<Duration>,
    pub received: u64,
    pub counted: &'a Option<Rc<Cell<u64>>>,
    pub sent: u64,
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
            access_log,
            logging: RefCell::default(),
            deadlines,
            aborting: Cell::default(),
            host_events: RefCell::default(),
        };
        journal.apply(settings);
        Rc::new(journal)
    }

    pub fn apply(&self, settings: &Settings) {
        // The access log uses level info.
        let logged = settings.access_log && settings.log_level >= LogLevel::Info;
        let skipped = || Matcher::new(&settings.skip_access_log_urls);
        let logging =
            logged.then(|| Rc::new(AccessLogOptions { lines: Lines::new(settings), skipped: skipped() }));
        self.logging.replace(logging);
    }

    /// Returns `None` if requests for `target` are not logged.
    pub fn logging(&self, target: &Uri) -> Option<Rc<AccessLogOptions>> {
        let logging = self.logging.borrow().clone()?;
        let target = || target.path_and_query().map_or("", |target| target.as_str()).as_bytes();
        let is_skipped = logging
            .skipped
            .as_ref()
            .is_some_and(|skipped| work::bounded(|| skipped.matches(target())) == Some(true));
        (!is_skipped).then_some(logging)
    }

    /// Assembles the log line of a request and writes it.
    #[inline]
    pub(super) fn log(&self, log: &mut LogFields, request: EndedRequest<'_>) {
        if log.reason.is_empty() {
            log.reason = self.aborting().unwrap_or_default();
        }
        let text = |value: &HeaderValue| String::from_utf8_lossy(value.as_bytes()).into_owned();
        // Responses without a request ID get one too, so that log lines can be distinguished.
        let request_id = log.request_id.clone().unwrap_or_else(new_request_id);
        let ingress = request.route.as_ref().map(|route| route.ingress.to_string()).unwrap_or_default();
        let upstream = log.authorization.endpoint.map(|endpoint| endpoint.to_string()).unwrap_or_default();
        let path = match log.target.path_and_query() {
            // The query has an authorization code.
            Some(target) if target.path() == CALLBACK_PATH => CALLBACK_PATH,
            target => target.map_or("", |target| target.as_str()),
        };
        let policy = log.authorization.policy.as_ref().map(ToString::to_string).unwrap_or_default();
        let backend = match request.route.as_ref().map(|route| &route.action) {
            Some(RouteAction::Forward(backend)) if log.custom_fields.is_some() => Some(backend),
            _ => None,
        };
        let port = backend.map(|backend| backend.port.to_string()).unwrap_or_default();
        let details = log.custom_fields.as_ref().map(|custom_fields| Details {
            fields: &custom_fields.fields,
            variables: &custom_fields.variables,
            user: &custom_fields.user,
            received: request.counted.as_ref().map_or(request.received, |counted| counted.get()),
            earlier_upstreams: &custom_fields.upstreams.earlier,
            upstream: custom_fields.upstreams.page.or_else(|| {
                let is_failed_tunnel = request.method == Method::CONNECT && !log.reason.is_empty();
                let has_responded =
                    request.upstream.is_some() && !custom_fields.upstreams.is_discarded && !is_failed_tunnel;
                let (status, address) = (request.status, log.authorization.endpoint);
                has_responded.then_some(Upstream { status, address, duration: *request.upstream })
            }),
            service: backend.map(|backend| (&*backend.service.name, &*port)),
            forwarded_for: custom_fields.forwarded_for.as_ref(),
            tls_version: custom_fields.tls_version,
            sni: custom_fields.sni.as_ref().map_or("", HostName::as_str),
        });
        self.write(&AccessLogEntry {
            client: log.client,
            method: request.method,
            host: &log.host,
            path,
            protocol: log.protocol,
            tls: log.tls,
            status: request.status,
            bytes: request.sent,
            duration: request.duration,
            ingress: &ingress,
            upstream: &upstream,
            request_id: &text(&request_id),
            reason: log.reason,
            source_principal: principal(&log.authorization.source),
            destination_principal: principal(&log.authorization.destination),
            policy: &policy,
            user_agent: &log.user_agent.as_ref().map(text).unwrap_or_default(),
            details: details.unwrap_or_default(),
        });
    }

    fn write(&self, entry: &AccessLogEntry<'_>) {
        if let Some(logging) = &*self.logging.borrow() {
            self.access_log.write(entry, &logging.lines);
            self.deadlines.wake();
        }
    }

    /// The next tick hands over what the caller adds.
    pub fn host_events(&self) -> RefMut<'_, HostEvents> {
        self.deadlines.wake();
        self.host_events.borrow_mut()
    }

    /// Passes buffered lines and events to the threads that read them.
    pub fn flush(&self) {
        self.access_log.flush();
        self.stats.host_events.append(&mut self.host_events.borrow_mut());
    }

    /// Drops a request, which logs it with `reason`.
    pub fn abort<T>(&self, request: T, reason: &'static str) {
        self.aborting.set(reason);
        drop(request);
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

fn principal(id: &Option<SpiffeId>) -> &str {
    id.as_ref().map_or("", SpiffeId::principal)
}
