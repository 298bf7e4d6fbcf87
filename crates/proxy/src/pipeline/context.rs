//! Per-request state that outlives the [`ClientRequest`], because the response needs it.

use std::net::IpAddr;
use std::num::NonZeroU16;
use std::rc::Rc;
use std::sync::Arc;

use http::{HeaderName, HeaderValue, Version};
use portcullis_base::message::Request;
use portcullis_base::work::Allowance;
use portcullis_settings::snippets::request_text::RequestText;
use portcullis_snapshot::gateways::ListenerFilters;
use portcullis_snapshot::hosts::Route;
use portcullis_tokens::claims::Claims;

use super::accel::Accel;
use super::access::identities::Identities;
use super::connection::ClientConnection;
use super::receive::request::ClientRequest;
use super::respond::compression::Coding;
use super::respond::cors::CrossOrigin;
use super::respond::error_page::ErrorPage;
use super::respond::rules::ResponseRules;
use super::responses;
use super::route::snippets::error_rules::{self, ErrorReply};
use super::scripted::{self, Scripted};
use super::settings::RequestSettings;
use crate::client::body::RequestBody;
use crate::exchange::guards::Grant;
use crate::exchange::headers::websocket::ExtendedConnect;
use crate::exchange::record::Record;
use crate::exchange::renewals::RenewedCookies;

pub struct RequestContext<'a> {
    pub connection: &'a ClientConnection,
    /// Settings at the start of the request.
    pub settings: &'a RequestSettings,
    pub record: Record,
    /// From the connection or a trusted proxy.
    pub client: IpAddr,
    pub version: Version,
    pub is_extended_connect: bool,
    /// Content type of gRPC responses, for gRPC clients.
    pub grpc: Option<HeaderValue>,
    /// Content coding for compression.
    pub coding: Option<Coding>,
    /// Port for `Alt-Svc`.
    pub http3_port: Option<NonZeroU16>,
    /// Set once a snippet has run or a variable is assigned.
    pub scripted: Option<Box<Scripted>>,
    /// What the stages up to `prepare` have left for the response.
    pub allowance: Allowance,
    pub cors: Option<CrossOrigin>,
    pub rules: Option<Box<ResponseRules>>,
    pub auth_service_cookies: Option<Box<AuthServiceCookies>>,
    /// At a waypoint: of the verified token, for the policies.
    pub claims: Option<Arc<Claims>>,
    pub filtering: Option<Box<Filtering>>,
    /// Set if an API key or a password has admitted the request.
    pub grant: Option<Rc<Grant>>,
    /// The `Cookie` field as the client sent it, if it has a cookie of the gateway's own login.
    pub own_cookies: Option<HeaderValue>,
    pub login_role: LoginRole,
    /// Set if the default backend can replace error responses.
    pub error_page: Option<Box<ErrorPage>>,
    #[expect(clippy::box_collection, reason = "every request moves this field")]
    pub error_replies: Option<Box<Vec<ErrorReply>>>,
    pub is_from_backend: bool,
    /// Set if there is something to keep for an `X-Accel-Redirect`, or from one.
    pub accel: Option<Box<Accel>>,
    /// Whether the host may get HSTS; `None` if the request has no valid host.
    pub allows_hsts: Option<bool>,
}

/// What the gateway's own login has to do with a response.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum LoginRole {
    /// No object has a login, or the request is one at a waypoint.
    None,
    /// The response must not set its cookies.
    Guards,
    /// Likewise, and the response is for one browser only.
    Responds,
}

/// `Set-Cookie` of the authentication service.
pub struct AuthServiceCookies {
    pub lines: Vec<HeaderValue>,
    pub for_all_statuses: bool,
}

/// State of the `ExternalAuth` filters, of the guards of a Gateway, and of renewals.
#[derive(Default)]
pub struct Filtering {
    /// The guards of the Gateway, once they have allowed the request.
    pub gateway: Option<Arc<Route>>,
    /// What they have verified, for the limits of the route.
    pub identities: Identities,
    pub renewed: Vec<RenewedCookies>,
    pub listener: Option<ListenerPass>,
    /// The request fields that those guards and the Services of the listener have set.
    pub vouched: Vec<HeaderName>,
    /// Fields for the response, from the Services that allowed the request, each with whether it is appended.
    pub for_client: Vec<(HeaderName, HeaderValue, bool)>,
}

/// The filters of a listener that have allowed a request.
#[derive(Clone)]
pub struct ListenerPass {
    pub filters: Arc<ListenerFilters>,
    /// For a subrequest, the route that matched before the filters.
    pub route: Option<Arc<Route>>,
}

impl<'a> RequestContext<'a> {
    pub fn new(
        connection: &'a ClientConnection,
        settings: &'a RequestSettings,
        request: &Request<RequestBody>,
    ) -> Self {
        let (journal, client) = (&connection.pipeline.worker.journal, connection.peer.ip());
        let mut record = Record::new(journal, request, client, connection.tls.is_some());
        if let Some(identity) = &connection.tls {
            record.set_tls(identity);
        }
        if let Some(client) = connection.mesh_client() {
            record.set_source(&client.id);
        }
        let is_extended_connect = ExtendedConnect::marks(request);
        // The body of the response to a subrequest is discarded.
        let compression = settings.compression.as_ref().filter(|_| connection.subrequest.is_none());
        Self {
            connection,
            settings,
            record,
            client,
            version: request.version(),
            is_extended_connect,
            grpc: responses::grpc_type(request.headers())
                .filter(|_| connection.subrequest.is_none() && !is_extended_connect),
            coding: compression.and_then(|compression| compression.choose(request)),
            http3_port: settings.alt_svc.as_ref().and_then(|it| connection.http3_port(it, request.headers())),
            scripted: None,
            allowance: Allowance::default(),
            cors: None,
            rules: None,
            auth_service_cookies: None,
            claims: None,
            filtering: None,
            grant: None,
            own_cookies: None,
            login_role: LoginRole::None,
            error_page: None,
            error_replies: None,
            is_from_backend: false,
            accel: None,
            allows_hsts: None,
        }
    }

    /// Whether a field of the request is from a filter of its listener.
    pub fn is_vouched(&self, name: &HeaderName) -> bool {
        self.filtering.as_ref().is_some_and(|filtering| filtering.vouched.contains(name))
    }

    /// Keeps what the response needs of `request`: its header rules with their variables, and the request for an error
    /// page. `forwarding` is the route of the selected backend; without one, the route that matched applies.
    #[inline]
    pub fn plan_response(&mut self, request: &ClientRequest<'_>, forwarding: Option<&Arc<Route>>) {
        let is_plain =
            |route: &Arc<Route>| route.policy.headers.is_none() && route.policy.error_pages.is_none();
        if self.scripted.is_some() || !self.settings.logged.is_empty() || !forwarding.is_some_and(is_plain) {
            self.plan_configured_response(request, forwarding);
        }
    }

    #[inline(never)]
    fn plan_configured_response(&mut self, request: &ClientRequest<'_>, forwarding: Option<&Arc<Route>>) {
        let (scripted, matched) = (self.scripted.as_deref(), self.record.route.as_ref());
        let is_answered_by_host = scripted.is_some_and(|it| it.is_answered_by_host || it.is_barred);
        let rules = match forwarding.or(matched).filter(|_| !is_answered_by_host) {
            Some(route) => route.policy.headers.clone(),
            None if self.connection.tunnel.is_some() => None,
            None => self.connection.pipeline.worker.with_snapshot(|it| it.hosts.default_headers.clone()),
        };
        let route = forwarding.or(matched).map(|route| &**route);
        self.rules = ResponseRules::new(rules.as_deref(), scripted, request, route);
        let values = scripted::values_for_response(scripted, request, route);
        let logged = self.settings.logged.iter().filter(|(_, text)| !text.is_late());
        let of_owner = scripted.and_then(|it| it.of_owner.as_ref()).map(|(variables, _)| variables);
        let value = |text: &RequestText| match text.fill_bytes(&values) {
            own if own.is_empty() && of_owner.is_some() => text.fill_bytes(&values.for_host(of_owner)),
            own => own,
        };
        let logged: Vec<_> = logged.map(|(name, text)| (name.clone(), value(text))).collect();
        if let Some(compression) = self.rules.as_ref().and_then(|rules| rules.compression.as_ref()) {
            self.coding = compression.choose(request.head()).filter(|_| self.connection.subrequest.is_none());
        }
        // gRPC clients cannot read a page. In the response to a subrequest, its status could turn a denial into 200.
        let gets_page = self.grpc.is_none()
            && self.connection.subrequest.is_none()
            && scripted.is_none_or(|scripted| !scripted.has_own_body);
        let page_for = |route| ErrorPage::new(request, route, scripted, forwarding.is_some());
        self.error_page = matched.filter(|_| gets_page).and_then(page_for);
        let replies = scripted.filter(|_| gets_page).map(|it| error_rules::prepare(request, route, it));
        self.error_replies = replies.filter(|it| !it.is_empty()).map(Box::new);
        self.record.add_variables(logged);
        if let Some(id) = request.subrequest_id() {
            self.record.set_request_id(id);
        }
    }
}
