//! Resolves the `backendRefs` of routes.

use portcullis_base::names::kind::Kind;
use portcullis_base::names::object::PortProtocol;
use portcullis_snapshot::clusters::ClusterKey;
use portcullis_store::Store;
use portcullis_store::objects::ServicePort;
use portcullis_store::objects::reference_grant::Referent;
use portcullis_store::routes::gateway::{BackendRef, GatewayRoute};

use super::assessments::GatewayProblem;
use super::backend_tls;
use super::certificates::check_reference;

/// The port is `None` for a Service without ports, such as one of type ExternalName.
pub(super) fn resolve<'a>(
    store: &'a Store,
    route: &GatewayRoute,
    backend: &BackendRef,
) -> Result<(ClusterKey, Option<&'a ServicePort>), GatewayProblem> {
    let name = &backend.name;
    let to = Referent { group: backend.group.clone(), kind: backend.kind.clone(), name: name.clone() };
    check_reference(store, &route.key(), &to, Kind::Service, "InvalidKind")?;
    let Some(service) = store.service(name) else {
        return Err(GatewayProblem::new("BackendNotFound", format!("Service {name} does not exist.")));
    };
    let Some((cluster, number)) = route.cluster(backend).zip(backend.port) else {
        return Err(GatewayProblem::new(
            "UnsupportedValue",
            format!("The reference to Service {name} has no port."),
        ));
    };
    let (protocol, label) = match route.owner.kind {
        Kind::UdpRoute => (PortProtocol::Udp, "UDP"),
        _ => (PortProtocol::Tcp, "TCP"),
    };
    let port = service.ports.iter().find(|port| (port.protocol, port.port) == (protocol, number));
    if port.is_none() && !service.ports.is_empty() {
        return Err(GatewayProblem::new(
            "BackendNotFound",
            format!("Service {name} has no {label} port {number}."),
        ));
    }
    let options = &route.effects().backend;
    if options.tls.is_some()
        && options.protocol.is_none()
        && expects_tls(route, port)
        && backend_tls::applying(store, name, port.and_then(|port| port.name.as_deref())).is_none()
    {
        let message = format!(
            "Port {number} of Service {name} requires TLS, and the proxy-ssl annotations would not apply to it: set \
             portcullis.dev/backend-protocol to HTTPS, or use a BackendTLSPolicy."
        );
        return Err(GatewayProblem::new("UnsupportedProtocol", message));
    }
    Ok((cluster, port))
}

/// Whether the `appProtocol` of a port names HTTP over TLS.
pub(super) fn expects_tls(route: &GatewayRoute, port: Option<&ServicePort>) -> bool {
    let protocol = port.and_then(|port| port.app_protocol.as_deref()).unwrap_or_default();
    route.is_http()
        && ["https", "wss", "kubernetes.io/wss"].iter().any(|it| protocol.eq_ignore_ascii_case(it))
}
