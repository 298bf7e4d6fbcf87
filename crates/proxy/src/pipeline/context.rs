//! Per-request state that outlives the [`ClientRequest`](super::receive::request::ClientRequest).

use std::rc::Rc;
use std::sync::Arc;

use http::{HeaderName, HeaderValue};
use portcullis_base::message::Request;
use portcullis_snapshot::routing::gateways::ListenerFilters;
use portcullis_snapshot::routing::hosts::Route;

use super::accel::Accel;
use super::access::identities::Identities;
use super::connection::ClientConnection;
use super::receive::sender::Sender;
use super::respond::plan::{Recipient, ResponsePlan};
use super::responses;
use super::scripted::SnippetState;
use super::settings::RequestSettings;
use crate::client::body::RequestBody;
use crate::exchange::guards::CredentialGrant;
use crate::exchange::headers::websocket::ExtendedConnect;
use crate::exchange::record::RequestRecord;
use crate::exchange::renewals::RenewedCookies;

/// The state that the stages of one request pass on to each other, up to its response.
pub struct RequestContext<'a> {
    pub connection: &'a ClientConnection,
    /// The settings at the start of the request.
    pub settings: &'a RequestSettings,
    pub record: RequestRecord,
    pub recipient: Recipient,
    /// Set by `route`, once a snippet has run or a variable is assigned.
    pub scripted: Option<Box<SnippetState>>,
    /// The `Cookie` field as the client sent it. The `route` stage sets this if the field has a
    /// login cookie.
    pub own_cookies: Option<HeaderValue>,
    /// Set by `access`, for the few requests that need it.
    pub filtering: Option<Box<AccessState>>,
    /// Set if state must be kept for an `X-Accel-Redirect`, or was inherited from one.
    pub accel: Option<Box<Accel>>,
    pub plan: ResponsePlan,
}

/// A header field that an `ExternalAuth` filter's Service sets.
pub struct FilterField {
    pub name: HeaderName,
    pub value: HeaderValue,
    /// The value is added to the existing ones instead of replacing them.
    pub appends: bool,
}

/// The state of `ExternalAuth` filters, a Gateway's guards, session renewals and revocable
/// credentials.
#[derive(Default)]
pub struct AccessState {
    /// The Gateway's guards, once they have allowed the request.
    pub gateway: Option<Arc<Route>>,
    /// Set by `route`, if the request must pass the guards of another rule besides its own.
    pub covering: Option<CoveringRule>,
    /// The identities that the Gateway's guards have verified, for the route's limits.
    pub identities: Identities,
    /// Set if an API key or a password has admitted the request.
    pub grant: Option<Rc<CredentialGrant>>,
    pub renewed: Vec<RenewedCookies>,
    pub listener: Option<ListenerPass>,
    /// The request fields that the Gateway's guards and the listener's Services have set. They do
    /// not count as forged.
    pub trusted_fields: Vec<HeaderName>,
    /// Fields for the response, from the Services that allowed the request.
    pub for_client: Vec<FilterField>,
}

/// A rule whose guards cover a request that a less specific route forwards.
pub struct CoveringRule {
    pub route: Arc<Route>,
    /// The results of its snippet.
    pub scripted: Box<SnippetState>,
}

/// Proof that a listener's filters have allowed a request.
#[derive(Clone)]
pub struct ListenerPass {
    pub filters: Arc<ListenerFilters>,
    /// For a subrequest, the route that matched before the filters.
    pub route: Option<Arc<Route>>,
}

impl<'a> RequestContext<'a> {
    /// Starts the log record, and notes what the response needs to know about its recipient.
    /// `accel` is set for the target of an `X-Accel-Redirect`.
    pub fn new(
        connection: &'a ClientConnection,
        settings: &'a RequestSettings,
        request: &Request<RequestBody>,
        accel: Option<Box<Accel>>,
    ) -> Self {
        let journal = &connection.pipeline.worker.journal;
        let address = connection.peer.ip();
        let mut record = RequestRecord::new(journal, request, address, connection.transport());
        if let Some(identity) = &connection.tls {
            record.set_tls(identity);
        }
        if let Some(client) = connection.mesh_client() {
            record.set_source(&client.id);
        }

        let sender = match (&connection.subrequest, &accel) {
            (None, None) => Sender::Client,
            (None, Some(_)) => Sender::Redirect,
            (Some(_), _) => Sender::Subrequest,
        };
        let is_extended_connect = ExtendedConnect::marks(request);

        // Only a response that reaches the client needs gRPC errors or compression. A subrequest's
        // body is discarded. An extended CONNECT opens a WebSocket, so it is no gRPC call whatever
        // its `Content-Type` says.
        let is_for_client = sender.accepts_local_response();
        let grpc = if is_for_client && !is_extended_connect {
            responses::grpc_type(request.headers())
        } else {
            None
        };
        if grpc.is_some() {
            record.start_call(request.headers());
        }
        let coding = match &settings.compression {
            Some(compression) if is_for_client => compression.choose(request),
            _ => None,
        };
        let recipient = Recipient {
            sender,
            address,
            version: request.version(),
            is_extended_connect,
            grpc,
            coding,
            http3_port: settings
                .alt_svc
                .as_ref()
                .and_then(|alt_svc| connection.http3_port(alt_svc, request.headers())),
            allows_hsts: None,
        };

        let plan = ResponsePlan::default();
        Self {
            connection,
            settings,
            record,
            recipient,
            scripted: None,
            own_cookies: None,
            filtering: None,
            accel,
            plan,
        }
    }

    /// Takes the rule whose guards the request must pass besides those of its route.
    #[inline]
    pub fn take_covering(&mut self) -> Option<CoveringRule> {
        self.filtering.as_mut()?.covering.take()
    }

    /// Whether a Gateway's guard or a listener's filter has set this request field, or a subrequest
    /// carries it to the authentication service.
    pub fn is_trusted_field(&self, name: &HeaderName) -> bool {
        let subrequest = self.connection.subrequest.as_ref();
        subrequest.is_some_and(|subrequest| subrequest.kept_fields.contains(name))
            || self
                .filtering
                .as_ref()
                .is_some_and(|filtering| filtering.trusted_fields.contains(name))
    }
}
