//! Properties of a client connection that its requests use.

use std::cell::{Cell, RefCell};
use std::net::SocketAddr;
use std::num::NonZeroU16;
use std::rc::Rc;
use std::sync::Arc;

use http::{HeaderName, HeaderValue, Uri};
use portcullis_base::cipher_suites::SuiteSet;
use portcullis_base::fields::{FieldValue, Fields, Known};
use portcullis_base::names::HostName;
use portcullis_net::connections::OpenConnection;
use portcullis_snapshot::Snapshot;
use portcullis_snapshot::routing::gateways::{Listener, SiteKey};
use portcullis_snapshot::routing::hosts::{HostConfig, Route};
use portcullis_tls::accept::{ServedIdentity, TlsPort};
use portcullis_tls::client_auth::PresentedCertificate;
use portcullis_tls::mesh::MeshClient;

use super::last_reservations::LastReservations;
use super::receive::client_address::ClientAddress;
use super::receive::target::port;
use super::respond::alt_svc::AltSvc;
use super::settings::RequestSettings;
use super::shared::Pipeline;
use crate::exchange::guards::{ExchangeGuard, ExchangeOrigin, ExchangePeer, ServiceTunnel};
use crate::exchange::handles::Handle;
use crate::exchange::headers::client_fields::ClientFields;
use crate::exchange::headers::forwarded::{ConnectionInfo, ForwardedInfo};
use crate::exchange::record::ClientTransport;
use crate::upstream::bound::BoundConnections;

/// A longer authority is not a valid host, and not worth keeping for an idle connection.
const MAX_KEPT_AUTHORITY: usize = 300;

/// A client connection as the pipeline sees it. The HTTP servers call it for each request.
pub struct ClientConnection {
    pub pipeline: Rc<Pipeline>,
    pub peer: SocketAddr,
    pub info: ConnectionInfo,
    pub site: SiteKey,
    /// Whether the connection arrived at `redirect-port`.
    pub only_redirects: bool,
    /// In a dry run: the client counts as one that every guard admits.
    pub(super) is_admitted: bool,
    /// `None` over plain HTTP.
    pub tls: Option<ServedIdentity>,
    /// Set at a waypoint: the tunnel that carries the connection.
    pub tunnel: Option<Rc<ServiceTunnel>>,
    /// Backend connections on which this client has logged in.
    pub bound: BoundConnections,
    /// Set if this is not a real connection, but carries one subrequest to one of the gateway's
    /// routes.
    pub subrequest: Option<Box<Subrequest>>,
    /// The connection that its requests' memory is counted against.
    pub counted: Option<Rc<OpenConnection>>,
    /// The last request's fields, with the port that they contain.
    fields: RefCell<Option<(u16, Rc<ClientFields>)>>,
    /// The authority of the last request.
    authority: RefCell<Option<HeaderValue>>,
    pub(super) reservations: LastReservations,
}

/// A subrequest's route, and the values that it inherits from the client's request.
pub struct Subrequest {
    /// The snapshot that contains the route. The request takes it out, because this struct outlasts
    /// the exchange.
    pub snapshot: Cell<Option<Handle<Snapshot>>>,
    pub host: HostName,
    pub rules: Arc<HostConfig>,
    pub route: Arc<Route>,
    pub listener: Arc<Listener>,
    pub address: ClientAddress,
    pub forwarded: Option<Box<ForwardedInfo>>,
    pub origin: ExchangeOrigin,
    pub mesh_client: Option<Rc<MeshClient>>,
    /// The client certificate, but only on the host to which the client presented it.
    pub certificate: Option<Rc<PresentedCertificate>>,
    /// The URLs of the subrequests that led to this one, and its own.
    pub chain: Vec<Uri>,
    /// The identity headers that the route gets, because it is the service that fills them.
    pub kept_fields: Vec<HeaderName>,
}

impl ClientConnection {
    /// Creates a connection on one of the shared ports. `port` is the load balancer's port, from
    /// the PROXY protocol header.
    pub fn new(
        pipeline: Rc<Pipeline>,
        peer: SocketAddr,
        port: Option<u16>,
        tls: Option<ServedIdentity>,
    ) -> Self {
        let address = peer.ip().to_canonical();
        let info = ConnectionInfo {
            peer: HeaderValue::from_str(&address.to_string())
                .unwrap_or(HeaderValue::from_static("unknown")),
            port,
            https: tls.is_some(),
        };
        let peer = SocketAddr::new(address, peer.port());
        let site = if tls.is_some() {
            SiteKey::Https
        } else {
            SiteKey::Http
        };

        Self {
            pipeline,
            peer,
            info,
            site,
            only_redirects: false,
            is_admitted: false,
            tls,
            tunnel: None,
            subrequest: None,
            counted: None,
            bound: BoundConnections::default(),
            fields: RefCell::default(),
            authority: RefCell::default(),
            reservations: LastReservations::default(),
        }
    }

    /// Sets the site at which the connection arrived, if it is not one of the shared ports.
    #[must_use]
    pub fn at_site(self, site: SiteKey) -> Self {
        Self { site, ..self }
    }

    /// Counts the memory of requests against the connection `counted`.
    #[must_use]
    pub fn counted_on(self, counted: &Rc<OpenConnection>) -> Self {
        Self {
            counted: Some(counted.clone()),
            ..self
        }
    }

    #[inline]
    pub fn transport(&self) -> ClientTransport {
        match self.tls {
            Some(_) => ClientTransport::Tls,
            None => ClientTransport::Plain,
        }
    }

    /// Marks the connection as secure if a load balancer terminated TLS.
    pub fn set_secure(&mut self, secure: bool) {
        self.info.https |= secure;
    }

    /// Returns the current settings for this connection's requests.
    #[inline]
    pub fn settings(&self) -> Rc<RequestSettings> {
        if self.tunnel.is_some() {
            self.pipeline.waypoint_settings()
        } else {
            self.pipeline.settings()
        }
    }

    /// Returns the snapshot for a new request: the current one, or for a subrequest the one that
    /// the client's request uses.
    #[inline]
    pub(super) fn snapshot_for_request(&self) -> Handle<Snapshot> {
        if let Some(subrequest) = &self.subrequest
            && let Some(inherited) = subrequest.snapshot.take()
        {
            return inherited;
        }
        self.pipeline.worker.snapshot()
    }

    /// Returns a copy of the authority that outlives changes to the header. Requests for the same
    /// host share it.
    #[inline]
    pub fn keep_authority(&self, sent: FieldValue<'_>) -> HeaderValue {
        let mut last = self.authority.borrow_mut();
        match &*last {
            Some(known) if sent == known => known.clone(),
            _ if sent.len() > MAX_KEPT_AUTHORITY => sent.owned(),
            _ => last.insert(sent.owned()).clone(),
        }
    }

    /// Returns the server name from the TLS handshake.
    pub fn sni(&self) -> Option<&str> {
        self.tls.as_ref()?.sni.as_ref().map(HostName::as_str)
    }

    /// Returns the mesh identity from the client certificate, as verified in the handshake.
    pub fn mesh_client(&self) -> Option<&Rc<MeshClient>> {
        match (&self.tls, &self.subrequest) {
            (Some(tls), _) => tls.client.as_ref(),
            (None, Some(subrequest)) => subrequest.mesh_client.as_ref(),
            (None, None) => self.tunnel.as_ref()?.client.as_ref(),
        }
    }

    #[inline]
    pub fn origin(&self) -> ExchangeOrigin {
        match (&self.tls, &self.subrequest) {
            (Some(tls), _) if tls.port == TlsPort::Mesh => ExchangeOrigin::Mesh,
            (None, Some(subrequest)) => subrequest.origin,
            _ if self.tunnel.is_some() => ExchangeOrigin::Mesh,
            _ => ExchangeOrigin::Public,
        }
    }

    /// Returns the client certificate, on a host that requests one.
    pub fn client_certificate(&self) -> Option<&Rc<PresentedCertificate>> {
        match &self.tls {
            Some(tls) => tls.client_certificate.as_ref(),
            None => self.subrequest.as_ref()?.certificate.as_ref(),
        }
    }

    /// Returns the port to advertise, if this client should use HTTP/3. Hosts with client
    /// certificates serve HTTP/3 but do not advertise it, because not all browsers present a
    /// certificate over QUIC.
    pub fn http3_port(&self, alt_svc: &AltSvc, request: &Fields) -> Option<NonZeroU16> {
        let tls = self
            .tls
            .as_ref()
            .filter(|tls| tls.policy.authorities().is_none())?;
        let is_served = self.pipeline.serves_http3.get()
            && tls.port == TlsPort::Https
            // QUIC requires TLS 1.3.
            && tls.policy.suites().overlaps(SuiteSet::TLS13)
            && self.site == SiteKey::Https;
        if !is_served {
            return None;
        }
        alt_svc.port(request.get(Known::Host).and_then(port))
    }

    /// Registers an exchange of this client with a backend, for mesh policies to authorize.
    #[inline(always)]
    pub(super) fn register_exchange(&self) -> ExchangeGuard {
        self.pipeline.worker.exchanges.register(self.policy_peer())
    }

    /// Returns the client as mesh policies see it.
    pub fn policy_peer(&self) -> ExchangePeer {
        ExchangePeer {
            source: self.peer.ip(),
            origin: self.origin(),
            client: self.mesh_client().cloned(),
            connection: self.counted.clone(),
        }
    }

    /// Returns the header fields about the client. They are cached for requests with the same port,
    /// unless they come from a trusted proxy.
    pub fn client_fields(
        &self,
        authority: Option<&HeaderValue>,
        forwarded: Option<&ForwardedInfo>,
        compute_full_forwarded_for: bool,
    ) -> Rc<ClientFields> {
        if let Some(forwarded) = forwarded {
            let port = forwarded.host.as_ref().or(authority).and_then(port);
            return Rc::new(forwarded.fields(&self.info, port, compute_full_forwarded_for));
        }

        let port = self.info.port(self.info.https, authority.and_then(port));
        let mut last = self.fields.borrow_mut();
        match &*last {
            Some((known, fields)) if *known == port => fields.clone(),
            _ => {
                let fields = Rc::new(self.info.fields(port));
                *last = Some((port, fields.clone()));
                fields
            }
        }
    }
}
