//! The identity with which clients of the public ports reach workloads (ADR 110).
//!
//! [`Snapshot::edge_hop`] decides for the connection, for its authorization and for all reports, so
//! a policy never sees an identity that the pod does not get.

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use portcullis_base::names::kind::Kind;
use portcullis_certs::keys::KeyPair;
use portcullis_settings::Settings;
use portcullis_tls::client::MeshTls;
use portcullis_tls::hbone_client::HboneClient;
use portcullis_tls::mesh::MeshTrust;
use portcullis_tls::own_identity::OwnIdentity;
use portcullis_tls::spiffe::SpiffeId;

use crate::Snapshot;
use crate::routing::hosts::{BackendProtocol, Route, RoutePolicy};

/// `mesh-edge-certificate`, ready for use. Pools compare TLS configurations by address, so its
/// connections are never shared with those of the waypoint.
pub struct EdgeIdentity {
    pub id: SpiffeId,
    /// For HBONE tunnels.
    pub tunnels: Arc<HboneClient>,
    /// For routes with `backend-mtls`.
    pub tls: MeshTls,
}

impl EdgeIdentity {
    /// `id` must be the SPIFFE ID in `certificate`.
    pub fn new(id: SpiffeId, certificate: &Arc<KeyPair>, trust: &Arc<MeshTrust>) -> Self {
        let own = OwnIdentity::default();
        own.follow(Some((certificate, trust)));
        Self {
            id,
            tunnels: Arc::new(HboneClient::new(trust.clone(), certificate.clone())),
            tls: MeshTls::new(&own),
        }
    }
}

impl fmt::Debug for EdgeIdentity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("EdgeIdentity").field(&self.id).finish()
    }
}

/// How a route connects to its backend, as far as the mesh is concerned.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum BackendLink {
    /// TCP to which the gateway adds no TLS. It uses a tunnel if the pod accepts HBONE.
    Plain,
    /// Mutual TLS with certificates of the mesh (`backend-mtls`).
    MeshTls,
    /// Other TLS, or UDP. Neither uses a tunnel or a certificate of the mesh.
    Direct,
}

impl BackendLink {
    pub const ALL: [Self; 3] = [Self::Plain, Self::MeshTls, Self::Direct];

    /// The link of one request. `client_has_tls` is only called if the protocol depends on it.
    #[inline]
    pub fn of_request(policy: &RoutePolicy, client_has_tls: impl FnOnce() -> bool) -> Self {
        let has_tls = match policy.protocol {
            BackendProtocol::Http1 | BackendProtocol::H2c => false,
            BackendProtocol::Https | BackendProtocol::Grpcs => true,
            BackendProtocol::ClientScheme => client_has_tls(),
        };
        match (has_tls, policy.backend_mtls) {
            (false, _) => Self::Plain,
            (true, true) => Self::MeshTls,
            (true, false) => Self::Direct,
        }
    }

    /// The link of an HTTP route in reports, which assume a client with HTTPS.
    pub fn of_route(route: &Route) -> Self {
        Self::of_request(&route.policy, || true)
    }

    /// The link of a route whose TCP connections are relayed as bytes.
    pub fn of_relayed(route: &Route) -> Self {
        // The TLS options of an Ingress are for its requests, not for `ssl-passthrough`.
        if route.kind != Kind::Ingress && route.policy.backend_tls.is_some() {
            Self::Direct
        } else {
            Self::Plain
        }
    }
}

/// Whether `route` must not use the edge identity for a Service in `namespace` that a URL or a
/// snippet names. A tenant could otherwise bypass the guards of another tenant's routes.
pub fn is_foreign_to(route: &Route, namespace: &str, settings: &Settings) -> bool {
    let shared = &settings.subrequest_namespaces;
    *route.owner.namespace != *namespace && !shared.iter().any(|listed| listed == namespace)
}

/// A connection to a workload on which the gateway presents the edge identity.
#[derive(Clone, Copy)]
pub struct EdgeHop<'a> {
    pub identity: &'a Arc<EdgeIdentity>,
    /// The identity that the policies of the workload see.
    pub principal: Option<&'a SpiffeId>,
}

impl Snapshot {
    /// The hop to `address`, an endpoint of a Service in `namespace`, for a client of the public
    /// ports. `None` unless it is mTLS with the edge identity.
    #[inline]
    pub fn edge_hop(
        &self,
        link: BackendLink,
        address: IpAddr,
        namespace: &str,
    ) -> Option<EdgeHop<'_>> {
        let identity = self.edge.as_ref()?;
        let is_mtls = match link {
            BackendLink::Plain => self.workloads.tunnel_to(address).is_some(),
            BackendLink::MeshTls => true,
            BackendLink::Direct => false,
        };
        if !is_mtls {
            return None;
        }

        // Otherwise anyone who can create an Ingress and an EndpointSlice could use the identity
        // against the pods of all namespaces.
        let is_own_pod = self.workloads.is_in_namespace(address, namespace);
        Some(EdgeHop {
            identity,
            principal: is_own_pod.then_some(&identity.id),
        })
    }
}
