//! Properties of a client connection that its requests use.

use std::cell::RefCell;
use std::net::SocketAddr;
use std::num::NonZeroU16;
use std::rc::Rc;

use http::header::HOST;
use http::{HeaderMap, HeaderValue};

use super::alt_svc::AltSvc;
use super::shared::Pipeline;
use super::target::port;
use crate::names::HostName;
use crate::proxy::exchange::guards::{Peer, ServiceTunnel};
use crate::proxy::exchange::headers::client_fields::ClientFields;
use crate::proxy::exchange::headers::forwarded::{ConnectionInfo, ForwardedInfo};
use crate::proxy::upstream::bound::BoundConnections;
use crate::snapshot::gateways::SiteKey;
use crate::tls::accept::{ServedIdentity, TlsPort};
use crate::tls::mesh::MeshClient;

pub struct ClientConnection {
    pub pipeline: Rc<Pipeline>,
    pub peer: SocketAddr,
    pub info: ConnectionInfo,
    pub site: SiteKey,
    /// `None` over plain HTTP.
    pub tls: Option<ServedIdentity>,
    /// Set at a waypoint: the tunnel that carries the connection.
    pub tunnel: Option<Rc<ServiceTunnel>>,
    /// Backend connections on which this client has logged in.
    pub bound: BoundConnections,
    /// Fields of the last request, with the port they contain.
    fields: RefCell<Option<(u16, Rc<ClientFields>)>>,
}

impl ClientConnection {
    /// `port` is the port at the load balancer, from the PROXY protocol header.
    pub fn new(
        pipeline: Rc<Pipeline>,
        peer: SocketAddr,
        port: Option<u16>,
        tls: Option<ServedIdentity>,
    ) -> Self {
        let address = peer.ip().to_canonical();
        let info = ConnectionInfo {
            peer: HeaderValue::from_str(&address.to_string()).unwrap_or(HeaderValue::from_static("unknown")),
            port,
            https: tls.is_some(),
        };
        let peer = SocketAddr::new(address, peer.port());
        let site = if tls.is_some() { SiteKey::Https } else { SiteKey::Http };
        Self {
            pipeline,
            peer,
            info,
            site,
            tls,
            tunnel: None,
            bound: BoundConnections::default(),
            fields: RefCell::default(),
        }
    }

    /// Sets the site at which the connection arrived, if it is not one of the shared ports.
    #[must_use]
    pub fn at(self, site: SiteKey) -> Self {
        Self { site, ..self }
    }

    /// Marks the connection as secure if a load balancer terminated TLS.
    pub fn set_secure(&mut self, secure: bool) {
        self.info.https |= secure;
    }

    /// Host from the TLS handshake.
    pub fn sni(&self) -> Option<&str> {
        self.tls.as_ref()?.sni.as_ref().map(HostName::as_str)
    }

    /// Identity from the client certificate, verified in the handshake.
    pub fn mesh_client(&self) -> Option<&Rc<MeshClient>> {
        match &self.tls {
            Some(tls) => tls.client.as_ref(),
            None => self.tunnel.as_ref()?.client.as_ref(),
        }
    }

    /// The port to advertise, if this client should use HTTP/3. Hosts with client certificates serve it but do not
    /// advertise it, because not all browsers present a certificate over QUIC.
    pub fn http3_port(&self, alt_svc: &AltSvc, request: &HeaderMap) -> Option<NonZeroU16> {
        let tls = self.tls.as_ref().filter(|tls| tls.policy.authorities().is_none())?;
        let is_served =
            self.pipeline.serves_http3.get() && tls.port == TlsPort::Https && self.site == SiteKey::Https;
        is_served.then(|| alt_svc.port(request.get(HOST).and_then(port)))?
    }

    pub fn policy_peer(&self) -> Peer {
        Peer { source: self.peer.ip(), client: self.mesh_client().cloned() }
    }

    /// Returns the header fields about the client. They are cached for requests with the same port, unless they come
    /// from a trusted proxy.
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
