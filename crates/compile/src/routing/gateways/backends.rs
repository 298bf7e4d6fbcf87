//! Resolves the `backendRefs` of routes.

use portcullis_base::diagnostics::Reason;
use portcullis_base::names::kind::Kind;
use portcullis_base::names::object::PortProtocol;
use portcullis_snapshot::backends::clusters::ClusterKey;
use portcullis_snapshot::routing::hosts::BackendProtocol;
use portcullis_store::Store;
use portcullis_store::objects::ServicePort;
use portcullis_store::objects::reference_grant::Referent;
use portcullis_store::routes::gateway::{BackendRef, GatewayRoute, ObjectKey};

use super::assessments::GatewayProblem;
use super::backend_tls;
use super::certificates::check_reference;

/// Resolves a `backendRef` to its cluster and port. The port is `None` for a Service without ports,
/// such as an ExternalName Service.
pub(super) fn resolve<'a>(
    store: &'a Store,
    route: &GatewayRoute,
    backend: &BackendRef,
) -> Result<(ClusterKey, Option<&'a ServicePort>), GatewayProblem> {
    let name = &backend.name;
    let port = port(store, &route.key(), backend)?;
    let (Some(cluster), Some(number)) = (route.cluster(backend), backend.port) else {
        return Err(without_port(backend));
    };

    // `appProtocol` alone would enable TLS, but without the options in the annotations.
    let options = &route.effects().backend;
    if options.tls.is_some()
        && options.protocol.is_none()
        && expects_tls(route, port)
        && backend_tls::applying(store, name, port.and_then(|port| port.name.as_deref())).is_none()
    {
        let message = format!(
            "Port {number} of Service {name} requires TLS, and the proxy-ssl-* annotations would \
             not apply to it: set portcullis.dev/backend-protocol to HTTPS, or use a \
             BackendTLSPolicy."
        );
        return Err(GatewayProblem::new(Reason::UnsupportedProtocol, message));
    }
    Ok((cluster, port))
}

/// Returns the reference's cluster, or `None` if it fails the `ResolvedRefs` condition.
pub(crate) fn resolved_cluster(
    store: &Store,
    route: &GatewayRoute,
    backend: &BackendRef,
) -> Option<ClusterKey> {
    resolve(store, route, backend).ok().map(|(key, _)| key)
}

/// Returns the protocol that a route to the backend states, by its kind or with `backend-protocol`.
/// Only routes in the Service's namespace count, so that no other tenant can change its checks.
pub(crate) fn stated_protocol(store: &Store, key: &ClusterKey) -> Option<BackendProtocol> {
    let objects = store.gateways();
    let users = objects.routes_using(&(Kind::Service, key.service.clone()));
    let route = users
        .iter()
        .filter(|(_, name)| name.namespace == key.service.namespace)
        .filter_map(|user| objects.route(user))
        .find(|route| {
            let mut clusters = route
                .backends()
                .filter_map(|backend| route.cluster(backend));
            route.is_http() && clusters.any(|cluster| cluster == *key)
        })?;

    Some(match route.owner.kind {
        Kind::GrpcRoute => BackendProtocol::H2c,
        _ => route.effects().backend.protocol(),
    })
}

/// Checks that `from` may refer to the Service, and that the Service has the port. A Service that
/// lists no ports, such as an ExternalName Service, accepts any number and returns `None`.
pub(super) fn port<'a>(
    store: &'a Store,
    from: &ObjectKey,
    backend: &BackendRef,
) -> Result<Option<&'a ServicePort>, GatewayProblem> {
    let name = &backend.name;
    let to = Referent {
        group: backend.group.clone(),
        kind: backend.kind.clone(),
        name: name.clone(),
    };
    check_reference(store, from, &to, Kind::Service, Reason::InvalidKind)?;
    let Some(service) = store.service(name) else {
        return Err(GatewayProblem::missing(
            Reason::BackendNotFound,
            Kind::Service,
            name,
        ));
    };

    let number = backend.port.ok_or_else(|| without_port(backend))?;
    let (protocol, label) = match from.0 {
        Kind::UdpRoute => (PortProtocol::Udp, "UDP"),
        _ => (PortProtocol::Tcp, "TCP"),
    };
    let port = service
        .ports
        .iter()
        .find(|port| (port.protocol, port.port) == (protocol, number));
    if port.is_none() && !service.ports.is_empty() {
        let message = format!("Service {name} has no {label} port {number}.");
        return Err(GatewayProblem::new(Reason::BackendNotFound, message));
    }
    Ok(port)
}

pub(super) fn without_port(backend: &BackendRef) -> GatewayProblem {
    let message = format!("The reference to Service {} has no port.", backend.name);
    GatewayProblem::new(Reason::UnsupportedValue, message)
}

pub(super) fn expects_tls(route: &GatewayRoute, port: Option<&ServicePort>) -> bool {
    route.is_http() && names_tls(port)
}

/// Returns whether a port's `appProtocol` is HTTP over TLS.
pub(super) fn names_tls(port: Option<&ServicePort>) -> bool {
    let protocol = port
        .and_then(|port| port.app_protocol.as_deref())
        .unwrap_or_default();
    ["https", "wss", "kubernetes.io/wss"]
        .iter()
        .any(|name| protocol.eq_ignore_ascii_case(name))
}

pub(super) fn expects_h2c(port: Option<&ServicePort>) -> bool {
    port.is_some_and(|port| port.app_protocol.as_deref() == Some("kubernetes.io/h2c"))
}

pub(super) fn protocol(is_http2: bool, is_tls: bool) -> BackendProtocol {
    match (is_http2, is_tls) {
        (false, false) => BackendProtocol::Http1,
        (false, true) => BackendProtocol::Https,
        (true, false) => BackendProtocol::H2c,
        (true, true) => BackendProtocol::Grpcs,
    }
}
