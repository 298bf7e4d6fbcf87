//! Authorization of exchanges in a tunnel to a Service.

use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;

use portcullis_base::names::object::ObjectName;
use portcullis_snapshot::Snapshot;
use portcullis_snapshot::mesh::mesh_services::Waypoint;
use portcullis_snapshot::mesh::policies::ConnectionAttributes;
use portcullis_tls::mesh::MeshClient;

/// An HBONE tunnel to a Service.
pub struct ServiceTunnel {
    pub service: ObjectName,
    /// ClusterIP and port of the Service.
    pub address: SocketAddr,
    pub peer: SocketAddr,
    /// The tunnel's client certificate, which is the only source of an identity.
    pub client: Option<Rc<MeshClient>>,
    /// The gateway's address.
    pub local: IpAddr,
}

impl ServiceTunnel {
    pub(super) fn waypoint<'s>(&self, snapshot: &'s Snapshot) -> Option<&'s Waypoint> {
        let waypoint = snapshot.workloads.waypoints.get(&self.service)?;
        Some(waypoint)
    }

    /// Returns the connection as the waypoint's policies see it.
    pub(super) fn to_service(&self) -> ConnectionAttributes<'_> {
        let Self {
            address,
            peer,
            client,
            ..
        } = self;
        let principal = client.as_ref().map(|client| &client.id);
        ConnectionAttributes {
            principal,
            source: peer.ip(),
            destination: address.ip(),
            port: address.port(),
        }
    }

    /// Returns the connection as a pod's policies see it. Behind a waypoint it comes from the
    /// gateway, with two exceptions: a client without an identity does not gain one, and a Service
    /// cannot vouch for clients to pods in another namespace.
    pub(super) fn to_pod<'a>(
        &self,
        snapshot: &'a Snapshot,
        from_client: ConnectionAttributes<'a>,
    ) -> ConnectionAttributes<'a> {
        let namespace = &self.service.namespace;
        let vouches = from_client.principal.is_some()
            && matches!(self.waypoint(snapshot), Some(Waypoint::Own { .. }))
            && snapshot
                .workloads
                .is_in_namespace(from_client.destination, namespace);
        if !vouches {
            return from_client;
        }

        let principal = snapshot
            .hbone
            .as_ref()
            .and_then(|own| own.identity.as_ref());
        ConnectionAttributes {
            principal,
            source: self.local,
            ..from_client
        }
    }
}
