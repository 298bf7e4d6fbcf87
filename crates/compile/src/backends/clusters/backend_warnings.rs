//! Common mistakes in the backends of a manifest folder.

use std::net::IpAddr;

use portcullis_base::diagnostics::{Effect, Finding, Reason};
use portcullis_settings::Settings;
use portcullis_snapshot::backends::clusters::{Cluster, Endpoint};
use portcullis_snapshot::routing::hosts::BackendProtocol;
use portcullis_store::routes::RouteSet;

use super::BackendProblem;

pub const DEFINE_SERVICE: &str = " Correct the name or the errors of the Service, or add it; for \
                                  a local server, with type: ExternalName and externalName: \
                                  localhost.";

pub const DEFINE_ENDPOINTS: &str = " In a folder, a selector finds no pods: add an EndpointSlice, \
                                    or set type: ExternalName with the host in externalName.";

type Affects = fn(&RouteSet) -> bool;

/// Returns the problem of a backend that does have endpoints, along with a predicate for the route
/// sets that it affects.
pub fn find_problem(cluster: &Cluster, settings: &Settings) -> Option<(BackendProblem, Affects)> {
    // Only a Kubernetes source is `shared`, and it allows neither Unix sockets nor loopback
    // addresses as endpoints.
    if settings.source.capabilities().shared {
        return None;
    }

    // A Unix socket comes from an ExternalName Service, whose only endpoint it is.
    if let socket @ Endpoint::Unix(_) = &**cluster.endpoints.first()? {
        let message =
            format!("TLS to {socket} is not supported. Set backend-protocol to HTTP or GRPC.");
        let has_tls: Affects = |set| {
            matches!(
                set.effects.backend.protocol(),
                BackendProtocol::Https | BackendProtocol::Grpcs
            )
        };
        let problem = BackendProblem {
            finding: Finding::error(Reason::UnsupportedProtocol, message)
                .with_effect(Effect::BAD_GATEWAY),
            unavailable: "TLS is not supported",
        };
        return Some((problem, has_tls));
    }

    let (endpoint, setting) = cluster
        .endpoints
        .iter()
        .find_map(|endpoint| Some((endpoint, own_port(endpoint, settings)?)))?;
    let message = format!(
        "With these settings, {endpoint} is the gateway itself, so requests come back to it. \
         Correct the backend's port, or change the {setting} setting."
    );
    let problem = BackendProblem {
        finding: Finding::warning(Reason::BackendIsGateway, message),
        unavailable: "the backend is the gateway",
    };
    // A request with a different `Host` reaches another route, so it does not loop.
    let keeps_host: Affects = |set| set.effects.rewriting.host.is_none();
    Some((problem, keeps_host))
}

/// Returns the setting that makes the gateway itself listen on a loopback `endpoint`.
fn own_port(endpoint: &Endpoint, settings: &Settings) -> Option<&'static str> {
    let port = endpoint.policy_address().port();
    let ports = [
        ("http-port", settings.http_port),
        ("https-port", settings.https_port),
    ];
    let (setting, _) = ports.into_iter().find(|(_, own)| *own == port)?;

    let is_reached = |own: &IpAddr| match endpoint {
        Endpoint::Address(address) => {
            address.ip().is_loopback() && (own.is_unspecified() || *own == address.ip())
        }
        Endpoint::Name { host, .. } => {
            &**host == "localhost" && (own.is_unspecified() || own.is_loopback())
        }
        Endpoint::Resolved(_) | Endpoint::Unix(_) | Endpoint::Folder(_) => false,
    };
    settings
        .bind_address
        .iter()
        .any(is_reached)
        .then_some(setting)
}
