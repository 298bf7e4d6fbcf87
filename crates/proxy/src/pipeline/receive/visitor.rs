//! The sender of a request, and the header fields in which the gateway describes it to other
//! servers.

use std::cell::{Cell, OnceCell};
use std::rc::Rc;
use std::sync::Arc;

use http::{HeaderValue, Version};
use portcullis_base::fields::{AsValue, FieldValue, Fields, Known};
use portcullis_base::names::canonical_host;
use portcullis_snapshot::Snapshot;
use portcullis_tls::client_auth::ChainError;

use super::client_address::ClientAddress;
use super::client_cert_header;
use super::sender::Sender;
use super::target::authority_text;
use crate::exchange::headers::client_fields::ClientFields;
use crate::exchange::headers::forwarded::{ForwardedInfo, is_trusted};
use crate::exchange::headers::{FROM_PROXIES, request_id, strip_request};
use crate::pipeline::connection::ClientConnection;
use crate::pipeline::settings::RequestSettings;

/// Whether fields with an underscore in their name are forwarded.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Underscores {
    /// `enable-underscores-in-headers` decides.
    BySetting,
    /// Underscores are allowed, because gRPC metadata may have them.
    Allowed,
}

/// The client of one request: its connection, and what proxies in between report about it.
pub struct Visitor<'a> {
    pub connection: &'a ClientConnection,
    pub sender: Sender,
    pub settings: &'a RequestSettings,
    pub address: ClientAddress,
    /// Set if a trusted proxy sent the request.
    pub forwarded: Option<Box<ForwardedInfo>>,
    /// `Host`, or the authority of the target.
    pub authority: Option<&'a HeaderValue>,
    /// Generated for the first copy of the request or for a variable, so that all of them have the
    /// same ID.
    pub(super) request_id: OnceCell<HeaderValue>,
    /// The result of the client certificate check. Requests on one connection can get different
    /// results, because their routes differ.
    pub verdict: Cell<ClientCertStatus>,
}

/// The result of checking the connection's client certificate against a route's rules.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientCertStatus {
    /// No rule has been applied so far.
    Pending,
    /// The client presented no certificate, or the route does not request one.
    Ignored,
    Valid,
    Invalid(ChainError),
}

impl ClientCertStatus {
    /// Returns the value for `ssl-client-verify`.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Pending | Self::Ignored => "NONE",
            Self::Valid => "SUCCESS",
            Self::Invalid(fault) => fault.verify_header(),
        }
    }
}

impl<'a> Visitor<'a> {
    #[inline]
    pub fn new(
        connection: &'a ClientConnection,
        sender: Sender,
        settings: &'a RequestSettings,
        authority: Option<&'a HeaderValue>,
        headers: &Fields,
    ) -> Self {
        let (address, forwarded) = match &connection.subrequest {
            Some(subrequest) => (subrequest.address.clone(), subrequest.forwarded.clone()),
            None => ClientAddress::determine(connection.peer.ip(), headers, settings),
        };
        Self {
            connection,
            sender,
            settings,
            address,
            forwarded,
            authority,
            request_id: OnceCell::new(),
            verdict: Cell::new(ClientCertStatus::Pending),
        }
    }

    /// Whether the client used TLS, to the gateway or to a trusted proxy.
    pub fn is_https(&self) -> bool {
        self.forwarded
            .as_ref()
            .and_then(|forwarded| forwarded.https)
            .unwrap_or(self.connection.info.https)
    }

    /// Returns the host in the client's URL, if a trusted proxy sent it.
    pub fn forwarded_host(&self) -> Option<&HeaderValue> {
        self.forwarded.as_ref()?.host.as_ref()
    }

    /// Drops the forwarded host if it is not a host name, or if it has guards that a request for
    /// `host` does not pass. With `ingress-nginx-behavior`, the backend gets it as `Host`, and CDNs
    /// forward whatever a client writes.
    #[inline(never)]
    pub fn check_forwarded_host(&mut self, host: Option<&str>) {
        if !self.settings.settings.is_nginx() || !self.sender.is_peer() {
            return;
        }
        if let Some(forwarded) = &mut self.forwarded {
            forwarded
                .host
                .take_if(|forwarded| is_unsafe_host(forwarded, host, self.connection));
        }
    }

    /// Turns the client's header into one for another server: removes hop-by-hop fields and the
    /// client's statements about itself, and adds the gateway's. Passes the request ID to
    /// `identified`.
    #[inline]
    pub fn write_forwarding_fields(
        &self,
        fields: &mut Fields,
        version: Version,
        underscores: Underscores,
        identified: impl FnOnce(Option<FieldValue<'_>>),
    ) -> Rc<ClientFields> {
        let connection = self.connection;
        let settings = &self.settings.settings;

        let keeps_underscores =
            settings.enable_underscores_in_headers || underscores == Underscores::Allowed;
        // `Upgrade` is hop-by-hop, but is passed on for WebSockets. It must be ignored in HTTP/1.0
        // (RFC 9110, section 7.8).
        if let Some(protocol) = strip_request(fields, keeps_underscores)
            && version >= Version::HTTP_11
        {
            fields.insert(Known::Upgrade, protocol);
        }

        // ingress-nginx passes these on from any client, and chains of proxies rely on that.
        if fields.contains_any(FROM_PROXIES)
            && self.forwarded.is_none()
            && self.sender.is_peer()
            && !settings.is_nginx()
        {
            fields.remove_all(FROM_PROXIES);
        }

        // A subrequest or a variable may have generated the ID already, and the backend must get
        // the same one. An ID from the client takes precedence. `$request_id` generates one even
        // with `generate-request-id` off, and that one is not sent.
        if let Some(id) = self.request_id.get()
            && settings.generate_request_id
            && request_id::sent(fields).is_none()
        {
            fields.insert(Known::XRequestId, id);
        }
        identified(request_id::ensure(fields, settings.generate_request_id));

        self.set_client_cert_header(fields);
        if let Some(via) = &self.settings.via {
            via.append_to(fields, version);
        }

        if let Some(host) = self.forwarded_host().or(self.authority) {
            fields.insert(Known::XForwardedHost, host);
        }

        // The authority of the request target takes precedence over `Host`. Usually the two are
        // equal, and the field need not be written.
        if let Some(authority) = self.authority
            && !fields.get_all(Known::Host).eq([authority])
        {
            fields.insert(Known::Host, authority);
        }

        let about_client = connection.client_fields(
            self.authority,
            self.forwarded.as_deref(),
            settings.compute_full_forwarded_for,
        );
        self.address.add_unverified(about_client)
    }

    #[inline]
    fn set_client_cert_header(&self, fields: &mut Fields) {
        let connection = self.connection;
        if connection.mesh_client().is_none() && !fields.contains(Known::XForwardedClientCert) {
            return;
        }

        let settings = &self.settings.settings;
        let trusts_received = is_trusted(connection.peer.ip(), &settings.forward_client_cert_cidr)
            && self.sender.is_peer();

        let client = connection.mesh_client().map(|client| &**client);
        let own_identity = |snapshot: &Snapshot| snapshot.hbone.as_ref()?.identity.clone();
        let by = match client {
            Some(_) => connection.pipeline.worker.with_snapshot(own_identity),
            None => None,
        };

        let mode = settings.forward_client_cert;
        client_cert_header::set(fields, mode, client, by.as_ref(), trusts_received);
    }
}

/// Whether `forwarded` is not a host name, or has guards that a request for `host` does not pass.
#[inline]
fn is_unsafe_host(
    forwarded: &HeaderValue,
    host: Option<&str>,
    connection: &ClientConnection,
) -> bool {
    let Ok(name) = canonical_host(authority_text(forwarded.as_value())) else {
        return true;
    };

    connection.pipeline.worker.with_snapshot(|snapshot| {
        let is_own = |other| {
            snapshot
                .hosts_for(connection.site, host)
                .any(|own| Arc::ptr_eq(own, other))
        };
        snapshot
            .hosts_for(connection.site, Some(&name))
            .any(|other| other.guard_index.has_guards && !is_own(other))
    })
}
