//! Subrequests for external authentication and mirroring.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use http::{Request, Response, Uri};

use super::matching::own_route;
use super::shared::Pipeline;
use super::view::RequestView;
use crate::names::canonical_host;
use crate::names::object::ServicePortRef;
use crate::proxy::client::body::RequestBody;
use crate::proxy::exchange::guards::{Denial, Peer};
use crate::proxy::exchange::headers::client_fields::ClientFields;
use crate::proxy::upstream::body::ResponseBody;
use crate::proxy::upstream::error::{FailureReason, UpstreamError};
use crate::proxy::upstream::retries::Retries;
use crate::proxy::upstream::{SelectedBackend, Transport};
use crate::snapshot::clusters::{Cluster, ClusterKey, Endpoint};
use crate::snapshot::external_auth::AuthServer;
use crate::snapshot::hosts::{BackendProtocol, Route, RouteAction, RoutePolicy};
use crate::snapshot::paths;

/// The server of a URL.
pub struct SideServer {
    cluster: Arc<Cluster>,
    /// Timeouts and protocol for connections to the server.
    policy: Arc<RoutePolicy>,
}

impl SideServer {
    pub fn new(cluster: Arc<Cluster>, policy: Arc<RoutePolicy>) -> Self {
        Self { cluster, policy }
    }

    /// `route` provides the timeouts. `None` if the URL must refer to a host of this gateway and does not.
    pub fn find(view: &RequestView<'_>, server: &AuthServer, url: &Uri, route: &Route) -> Option<Self> {
        match server {
            AuthServer::Service(key, endpoint) => {
                let known = view.snapshot.clusters.get(key).filter(|cluster| !cluster.endpoints.is_empty());
                let named = Self::named(endpoint, url, route);
                Some(Self { cluster: known.cloned().unwrap_or(named.cluster), policy: named.policy })
            }
            AuthServer::Host(endpoint) => {
                Self::own(view, url).or_else(|| Some(Self::named(endpoint, url, route)))
            }
            AuthServer::OwnHost => Self::own(view, url),
        }
    }

    fn named(endpoint: &Endpoint, url: &Uri, route: &Route) -> Self {
        let is_secure = url.scheme_str() == Some("https");
        let protocol = if is_secure { BackendProtocol::Https } else { BackendProtocol::Http1 };
        let service = route.ingress.clone();
        let key = ClusterKey { service, port: ServicePortRef::First, by_service: false };
        let policy =
            RoutePolicy { protocol, backend_mtls: false, backend_tls: None, ..(*route.policy).clone() };
        let cluster = Cluster::new(Arc::new(key), [Arc::new(endpoint.clone())], None);
        Self { cluster: Arc::new(cluster), policy: Arc::new(policy) }
    }

    /// Returns the backend if this gateway itself has a route for `url`.
    fn own(view: &RequestView<'_>, url: &Uri) -> Option<Self> {
        let host = canonical_host(url.host()?).ok()?;
        let path = paths::canonical_path(url.path()).ok()?;
        let route = own_route(view, url.scheme_str() == Some("https"), &host, &path)?;
        let RouteAction::Forward(key) = &route.action else { return None };
        let cluster = view.snapshot.clusters.get(key)?;
        Some(Self { cluster: cluster.clone(), policy: route.policy.clone() })
    }

    /// `peer` is the client, whom the policies of the server may deny.
    pub async fn send(
        &self,
        pipeline: &Pipeline,
        peer: Peer,
        retries: Retries,
        client_fields: &ClientFields,
        mut request: Request<RequestBody>,
    ) -> Result<Response<ResponseBody<RequestBody>>, UpstreamError> {
        let guard = pipeline.worker.exchanges.register(peer);
        let admit = |endpoint: &Endpoint| {
            let address = match endpoint {
                Endpoint::Address(address) => *address,
                Endpoint::Name { port, .. } => SocketAddr::from((Ipv4Addr::UNSPECIFIED, *port)),
            };
            let namespace = &self.cluster.key.service.namespace;
            let admitted =
                pipeline.worker.with_snapshot(|snapshot| guard.authorize(snapshot, address, namespace));
            let denied = |denial: Denial| UpstreamError::from(FailureReason::Denied(denial.reason));
            admitted.map(|_| Transport::default()).map_err(denied)
        };
        let backend =
            SelectedBackend { cluster: &self.cluster, policy: &self.policy, preference: None, stats: None };
        pipeline.upstream.forward(backend, retries, &admit, client_fields, None, &mut request, None).await
    }
}
