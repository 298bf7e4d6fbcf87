//! The request for an error page from the default backend (`custom-http-errors`). It is built from
//! the client's request, without what is meant for the route's backend.

use std::sync::Arc;

use http::header::{
    CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_TYPE, HOST, IF_MATCH, IF_MODIFIED_SINCE,
    IF_NONE_MATCH, IF_RANGE, IF_UNMODIFIED_SINCE, RANGE,
};
use http::{HeaderName, HeaderValue, Method, StatusCode, Uri};
use portcullis_base::fields::FieldValue;
use portcullis_base::message::{Request, Response};
use portcullis_base::names::object::ObjectName;
use portcullis_snapshot::backends::clusters::Cluster;
use portcullis_snapshot::routing::error_pages::ErrorPages;
use portcullis_snapshot::routing::hosts::{BackendProtocol, HostConfig, Route, RoutePolicy};

use crate::client::body::RequestBody;
use crate::exchange::headers::{X_FORWARDED_CLIENT_CERT, X_FORWARDED_HOST, X_REQUEST_ID};
use crate::exchange::record::RequestRecord;
use crate::pipeline::accel;
use crate::pipeline::connection::ClientConnection;
use crate::pipeline::fields::{self, OutgoingFields};
use crate::pipeline::forward::send::send;
use crate::pipeline::receive::request::ClientRequest;
use crate::pipeline::route::readings;
use crate::pipeline::scripted::{self, SnippetState};
use crate::upstream::SelectedBackend;
use crate::upstream::body::ResponseBody;
use crate::upstream::replay::Replay;
use crate::upstream::retries::RetryLimits;

/// Request headers that do not apply to the error page.
const DROPPED_FIELDS: [HeaderName; 10] = [
    CONTENT_ENCODING,
    CONTENT_LENGTH,
    CONTENT_TYPE,
    IF_MATCH,
    IF_MODIFIED_SINCE,
    IF_NONE_MATCH,
    IF_RANGE,
    IF_UNMODIFIED_SINCE,
    RANGE,
    X_FORWARDED_CLIENT_CERT,
];

/// The request for an error page, prepared before it is known whether an error occurs.
pub struct ErrorPage {
    pages: Arc<ErrorPages>,
    /// The default backend, in case an edit replaces it before the error occurs.
    cluster: Option<Arc<Cluster>>,
    route: Arc<Route>,
    /// Whether the request has passed the guards of the route and its host.
    is_admitted: bool,
    /// The hosts matching the request's name whose guards could protect the default backend.
    hosts: Vec<Arc<HostConfig>>,
    method: Method,
    /// The request target that the client sent.
    target: HeaderValue,
    fields: OutgoingFields,
}

impl ErrorPage {
    /// Saves what the page request needs, because `request` may be gone when the error occurs.
    /// Returns `None` if the route replaces no errors.
    pub fn new(
        request: &ClientRequest<'_>,
        route: &Arc<Route>,
        scripted: Option<&SnippetState>,
        is_admitted: bool,
    ) -> Option<Box<Self>> {
        let pages = route.policy.error_pages.clone()?;
        let settings = &request.visitor().settings.settings;

        // The `route` stage sets `is_denied_by_host` when the namespace that owns the host denies a
        // request for another namespace's route. With a page from its own Service, that namespace
        // could serve those clients anyway. The operator's default backend is safe.
        let service = pages.default_backend.as_ref().map(|key| &key.service);
        let is_global = service == settings.default_backend_service.as_ref();
        if scripted.is_some_and(|scripted| scripted.is_denied_by_host) && !is_global {
            return None;
        }

        let rules = scripted::header_rules(scripted, route.policy.headers.as_deref());
        let mut fields = request.copy_fields();
        let managed = fields::managed_names(&route.policy, rules, settings);
        fields.writer().remove_client_values(&managed);

        let target = HeaderValue::from_bytes(request.values().target.as_bytes())
            .unwrap_or(HeaderValue::from_static("/"));
        let hosts = guarded_hosts(request, route, service, is_admitted);
        let cluster = pages
            .default_backend
            .as_ref()
            .and_then(|key| request.cluster(key));
        let route = route.clone();
        let method = request.method().clone();
        Some(Box::new(Self {
            pages,
            cluster,
            route,
            is_admitted,
            hosts,
            method,
            target,
            fields,
        }))
    }

    /// Whether responses with this status are replaced.
    pub fn replaces(&self, status: StatusCode, is_from_backend: bool) -> bool {
        self.pages.statuses.contains(&status) && (self.pages.replaces_backend || !is_from_backend)
    }

    /// Fetches the page. Returns `None` if there is no default backend or it does not respond.
    pub async fn request(
        mut self: Box<Self>,
        status: StatusCode,
        is_from_backend: bool,
        connection: &ClientConnection,
        retries: RetryLimits<'_>,
        record: &mut RequestRecord,
    ) -> Option<Response<ResponseBody<RequestBody>>> {
        let key = self.pages.default_backend.clone()?;
        // The gateway rejected the request. If the default backend is also the route's own Service,
        // it must not get that request as a request for a page either.
        if !is_from_backend && self.route.is_in_front_of(&key.service) {
            return None;
        }

        // The page is the Service's `/`, which must not be served to a client that has not passed
        // its guards.
        if self.is_protected(&key.service) {
            return None;
        }
        let worker = &connection.pipeline.worker;

        // The request may have taken long, so the current endpoints are preferred to the saved
        // ones.
        let newest = worker.with_snapshot(|snapshot| snapshot.clusters.get(&key).cloned());
        let cluster = newest.or(self.cluster.take())?;

        self.describe(status);
        let Self {
            route,
            method,
            target,
            fields,
            ..
        } = *self;
        if let Some(id) = fields.headers.get(X_REQUEST_ID) {
            record.set_request_id(id);
        }
        let mut request = Request::new(RequestBody::Empty);
        *request.method_mut() = method;
        *request.uri_mut() = root_with_query(&target).unwrap_or(Uri::from_static("/"));
        *request.headers_mut() = fields.headers;

        // The route's protocol and mesh identity are meant for its own backend.
        let policy = RoutePolicy {
            protocol: BackendProtocol::Http1,
            backend_mtls: false,
            ..(*route.policy).clone()
        };

        // Without `stats`, the page is not counted for the route, and does not use the backend
        // connections that are bound to this client.
        let backend = SelectedBackend {
            cluster: &cluster,
            policy: &policy,
            preference: None,
            stats: None,
            notes: None,
        };
        let guard = connection.register_exchange();
        let page = send(
            connection,
            &guard,
            backend,
            &fields.about_client,
            &mut request,
            &Replay::default(),
            &retries,
            None,
        )
        .await;
        let mut page = match page {
            Ok(page) => page,
            Err(error) => {
                tracing::debug!(client = %connection.peer, backend = %key, %error, "no error page");
                return None;
            }
        };

        // An error page cannot redirect, but its `X-Accel-*` fields must not reach the client.
        if policy.follows_accel {
            accel::strip(page.headers_mut(), || policy.headers.as_deref().into_iter());
        }

        // The exchange lasts while the page's body is sent.
        record.guard = Some(guard);
        Some(page)
    }

    /// Whether a guard that the request has not passed protects `service`. An application that does
    /// not know `X-Code` would respond with its start page.
    fn is_protected(&self, service: &ObjectName) -> bool {
        self.hosts.iter().any(|host| {
            if let Some(root) = start_page(host, service) {
                return self.misses_guard(host, root);
            }

            // Any route to the Service could be the one that serves its start page.
            let routes = host.routes.iter().flat_map(Route::with_alternatives);
            let mut to_service = routes.filter(|route| route.is_in_front_of(service));
            to_service.any(|route| self.misses_guard(host, route))
                || (self.pages.is_own_backend && self.misses_guard(host, &self.route))
        })
    }

    /// Whether `route` or its `host` has a guard that the request has not passed.
    fn misses_guard(&self, host: &HostConfig, route: &Route) -> bool {
        let mut guards = route.guards().filter(|guard| guard.protects_backend());
        if self.is_admitted {
            guards.any(|guard| !self.route.has_guard(guard))
        } else {
            guards.next().is_some() || host.guards().next().is_some()
        }
    }

    /// Sets the fields in which ingress-nginx describes the error.
    fn describe(&mut self, status: StatusCode) {
        let host = self
            .fields
            .headers
            .get(X_FORWARDED_HOST)
            .map(FieldValue::owned);
        let mut writer = self.fields.writer();
        writer.remove_client_values(&DROPPED_FIELDS);
        writer.describe_error(&self.route, status);
        writer.set(
            &HeaderName::from_static("x-original-uri"),
            Some(self.target.clone()),
        );
        writer.set(&HOST, host);
    }
}

/// Returns the request's hosts that have guards, except any on which this client could get the
/// start page of `service` anyway. That is decided now, because the address rules and snippets for
/// `/` can only be evaluated with the request.
#[inline]
fn guarded_hosts(
    request: &ClientRequest<'_>,
    route: &Route,
    service: Option<&ObjectName>,
    is_admitted: bool,
) -> Vec<Arc<HostConfig>> {
    let connection = request.visitor().connection;
    let snapshot = request.snapshot();
    let is_open = |host: &HostConfig| {
        let Some(root) = service.and_then(|service| start_page(host, service)) else {
            return false;
        };
        let needs_simulation = if is_admitted {
            // With the same policy, `is_protected` finds that the request has passed its
            // guards.
            !Arc::ptr_eq(&root.policy, &route.policy)
        } else {
            // Simulated routing does not check client certificates.
            host.client_auth.is_none()
        };
        needs_simulation && readings::is_root_open(request, snapshot, host, route)
    };

    snapshot
        .hosts_for(connection.site, request.host())
        .filter(|host| host.guard_index.has_guards && !is_open(host))
        .cloned()
        .collect()
}

/// Returns the path `/` with the query of `target`, if that has one.
fn root_with_query(target: &HeaderValue) -> Option<Uri> {
    let (_, query) = target.to_str().ok()?.split_once('?')?;
    format!("/?{query}").parse().ok()
}
/// Returns the route that serves the `/` of `service` as the host's `/`.
fn start_page<'a>(host: &'a HostConfig, service: &ObjectName) -> Option<&'a Arc<Route>> {
    let root = host.routes.find("/")?;
    let is_plain = root.rewrite.is_none() && root.conditional.is_none();
    let serves = root.action.forwards() || root.action.is_closed();
    (is_plain && serves && root.is_in_front_of(service)).then_some(root)
}
