//! Collects the addresses of the API server, which names of tenants must not lead to.

use std::env;
use std::net::SocketAddr;
use std::sync::Arc;

use http::uri::Authority;
use portcullis_kube::Api;
use portcullis_proxy::worker::ApiServerAddresses;
use portcullis_store::Store;
use portcullis_store::objects::ObjectName;

const HTTPS: u16 = 443;

/// The server of `api`, and the one that the kubelet names, which differs if there is a kubeconfig.
pub(crate) fn configured(api: &Api) -> ApiServerAddresses {
    let own = api
        .server()
        .split('/')
        .next()
        .and_then(|authority| authority.parse::<Authority>().ok());
    let own = own.map(|it| {
        (
            it.host().trim_matches(['[', ']']).to_owned(),
            it.port_u16().unwrap_or(HTTPS),
        )
    });
    let port = env::var("KUBERNETES_SERVICE_PORT")
        .ok()
        .and_then(|port| port.parse().ok());
    let of_pod = env::var("KUBERNETES_SERVICE_HOST")
        .ok()
        .map(|host| (host, port.unwrap_or(HTTPS)));
    ApiServerAddresses {
        configured: own.into_iter().chain(of_pod).collect(),
        ..Default::default()
    }
}

/// Follows the Service of the API server, if its namespace is watched.
pub(crate) fn update(addresses: &ApiServerAddresses, store: &Store) {
    let name = ObjectName::new("default", "kubernetes");
    let mut listed = Vec::new();
    if let Some(service) = store.service(&name) {
        for port in &service.ports {
            listed.extend(
                service
                    .addresses
                    .iter()
                    .map(|address| SocketAddr::new(*address, port.port)),
            );
        }
    }
    for slice in store.endpoint_slices_of(&name) {
        for port in slice.ports.iter().filter_map(|port| port.port) {
            let endpoints = slice
                .endpoints
                .iter()
                .flat_map(|endpoint| &endpoint.addresses);
            listed.extend(endpoints.map(|address| SocketAddr::new(*address, port)));
        }
    }
    addresses.listed.store(Arc::new(listed));
}
