//! Configuration of the data plane: built by `compile`, read by `proxy`.
//!
//! A snapshot is replaced as a whole by one pointer swap, so routes and certificates are always
//! consistent. Its maps share structure with those of the previous snapshot, which makes small
//! changes cheap. It contains no Kubernetes types except names.
//!
//! Its configuration never changes. The health and load of endpoints, counters and ACME challenges
//! do, without locks.
//!
//! Start reading at [`Snapshot`] and at [`shared`], which publishes it. `tls/handshake.rs` selects
//! the certificate for a ClientHello, and [`routing::hosts`] the route for a request. [`access`]
//! has the rules that guard a route, [`backends`] its endpoints, and [`mesh`] their policies.

pub mod access;
pub mod backends;
#[cfg(any(test, feature = "testing"))]
pub mod fuzz;
pub mod mesh;
pub mod routing;
pub mod shared;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
pub mod tls;

use std::net::IpAddr;
use std::sync::Arc;

use portcullis_base::names::object::ObjectName;
pub use portcullis_base::shared_map::SharedMap;
use portcullis_certs::map::{CertificateMap, HostCertificates};
use portcullis_settings::Settings;
use portcullis_snippets::header_rules::HeaderRules;
use portcullis_tls::accept::TlsPort;
use portcullis_tls::hbone::HboneTls;
use portcullis_tls::hbone_client::HboneClient;
use portcullis_tls::mesh::MeshTrust;
use portcullis_tls::policy::TlsPolicy;

use self::access::reserved_fields::ReservedFields;
use self::backends::clusters::{Cluster, ClusterKey, ClusterMap};
use self::mesh::mesh_services::MeshServices;
use self::mesh::workloads::WorkloadMap;
use self::routing::gateways::{Gateways, Listener, UdpListeners};
use self::routing::hosts::HostConfig;
use self::routing::solvers::Solvers;
use self::routing::streams::Layer4Services;
use self::routing::traces::TraceOptions;
use self::tls::address_certificates::AddressCertificates;
use self::tls::challenges::Challenges;
use self::tls::expiries;

/// One revision of everything that workers need to serve connections.
#[derive(Clone)]
pub struct Snapshot {
    /// Incremented for each published snapshot.
    pub revision: u64,
    pub settings: Arc<Settings>,

    pub certificates: CertificateMap,
    pub address_certificates: AddressCertificates,
    pub expiries: expiries::Expiries,
    /// `None` without ACME.
    pub challenges: Option<Arc<Challenges>>,

    /// The hosts of all Ingresses, modeled as one more listener on the HTTP and HTTPS ports.
    pub ingresses: Arc<Listener>,
    /// The default backend for requests that no Ingress matches, as a host with one route.
    pub default_backend: Option<Arc<HostConfig>>,
    /// Header rules from the settings, for responses without a route.
    pub default_headers: Option<Arc<HeaderRules>>,
    /// Listeners and routes of the Gateway API.
    pub gateways: Arc<Gateways>,
    pub udp_listeners: Arc<UdpListeners>,
    pub solvers: Solvers,
    /// Some object uses OpenID Connect login, so requests may carry login cookies.
    pub has_logins: bool,
    pub reserved_fields: ReservedFields,
    pub clusters: ClusterMap,
    /// Those of `clusters` that have a health check.
    pub checked_clusters: ClusterMap,
    pub streams: Arc<Layer4Services>,
    /// The addresses at which clients reach the gateway through a Service or a load balancer.
    pub published: Arc<[IpAddr]>,
    /// Tracing options, only for the Ingresses that have such annotations.
    pub traces: SharedMap<ObjectName, TraceOptions>,

    /// TLS policy of the HTTPS port for hosts without client certificate authentication.
    pub tls: Arc<TlsPolicy>,
    /// TLS policy of the mesh port; `None` without root certificates.
    pub mesh: Option<Arc<TlsPolicy>>,
    /// Root certificates for mesh clients. Open connections are verified again when they change.
    pub trust: Option<Arc<MeshTrust>>,
    /// TLS configuration of the HBONE port; `None` without root certificates or a certificate for
    /// the gateway itself.
    pub hbone: Option<Arc<HboneTls>>,
    /// The client for HBONE tunnels to workloads; `None` if the gateway has no mesh identity.
    pub hbone_client: Option<Arc<HboneClient>>,
    /// The identity that is used instead for clients of the public ports; `None` without
    /// `mesh-edge-certificate`.
    pub edge: Option<Arc<mesh::edge::EdgeIdentity>>,
    pub workloads: WorkloadMap,
    pub mesh_services: MeshServices,
}

impl Snapshot {
    /// Collects the backends of UDP services and UDPRoutes, which are not among `clusters`.
    pub fn udp_clusters(&self) -> ClusterMap {
        let listeners = self.udp_listeners.0.values();
        let of_routes = listeners.flat_map(|listener| listener.clusters.0.values());

        let mut all = ClusterMap::default();
        for cluster in self.streams.udp.values().chain(of_routes) {
            all.0.insert(cluster.key.clone(), cluster.clone());
        }
        all
    }

    /// Returns revision 0, which has no hosts and only the default certificate.
    pub fn empty(
        settings: Arc<Settings>,
        tls: Arc<TlsPolicy>,
        default: Arc<HostCertificates>,
    ) -> Self {
        Self {
            revision: 0,
            settings,
            certificates: CertificateMap {
                exact: Default::default(),
                wildcard: Default::default(),
                default,
                staples: Default::default(),
                revocations: Default::default(),
            },
            address_certificates: AddressCertificates::default(),
            expiries: expiries::Expiries::default(),
            challenges: None,
            ingresses: Listener::for_ingresses().into(),
            default_backend: None,
            default_headers: None,
            gateways: Arc::default(),
            udp_listeners: Arc::default(),
            solvers: Solvers::default(),
            has_logins: false,
            reserved_fields: ReservedFields::default(),
            clusters: ClusterMap::default(),
            checked_clusters: ClusterMap::default(),
            streams: Arc::default(),
            published: Arc::default(),
            traces: SharedMap::default(),
            tls,
            mesh: None,
            trust: None,
            hbone: None,
            hbone_client: None,
            edge: None,
            workloads: WorkloadMap::default(),
            mesh_services: MeshServices::default(),
        }
    }

    /// Returns this snapshot's version of the backend with `key`. Keys are compared by pointer: a
    /// route, a waypoint and a URL can each have their own backend for one Service port, and only
    /// versions of the same backend share the key's allocation.
    pub fn newest_cluster(&self, key: &Arc<ClusterKey>) -> Option<&Arc<Cluster>> {
        let is_same_backend = |cluster: &&Arc<Cluster>| Arc::ptr_eq(&cluster.key, key);
        if let Some(cluster) = self.clusters.get(key).filter(is_same_backend) {
            return Some(cluster);
        }

        let ports = &self.mesh_services.by_name.get(&key.service)?.ports;
        ports.iter().map(|port| &port.cluster).find(is_same_backend)
    }

    /// Returns the TLS policy for a host on `port`, or `None` if the port has none yet. It is used
    /// in the handshake and again for each request.
    pub fn tls_policy<'a>(
        &'a self,
        port: TlsPort,
        host: Option<&'a Arc<HostConfig>>,
    ) -> Option<&'a Arc<TlsPolicy>> {
        match port {
            TlsPort::Https => Some(self.https_policy(None, host)),
            TlsPort::Mesh => self.mesh.as_ref(),
        }
    }

    /// Returns the TLS policy for a host on a listener. The most specific one wins, and each is
    /// derived from the next: the host's client certificate policy, the host's, the listener's, and
    /// the default from the settings.
    #[inline]
    pub fn https_policy<'a>(
        &'a self,
        listener: Option<&'a Listener>,
        host: Option<&'a Arc<HostConfig>>,
    ) -> &'a Arc<TlsPolicy> {
        let check = host.and_then(|host| host.client_auth.as_ref()?.check());
        host.and_then(|host| host.client_request.as_ref())
            .or_else(|| check?.policy.as_ref())
            .or_else(|| host?.tls.as_ref())
            .or_else(|| listener?.tls.as_ref())
            .unwrap_or(&self.tls)
    }
}
