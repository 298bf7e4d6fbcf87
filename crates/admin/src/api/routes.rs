//! `/api/v1/hosts`, and the routes of `/api/v1/host` with the state of each endpoint.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;

use ahash::{HashMap, HashSet};
use portcullis_base::names::kind::Kind;
use portcullis_snapshot::backends::clusters::{Cluster, ClusterKey, ClusterMap, Endpoint};
use portcullis_snapshot::backends::endpoint_health::{EndpointFailure, FailureKind};
use portcullis_snapshot::mesh::edge::BackendLink;
use portcullis_snapshot::routing::conditions::Conditions;
use portcullis_snapshot::routing::hosts::{BackendProtocol, RouteAction};
use portcullis_store::batch::SitePlace;
use serde::{Deserialize, Serialize};

use super::access::{RouteAccess, RuleJson};
use super::query::Query;
use crate::monitor::checks::policies::denial;
use crate::monitor::configuration::Configuration;
use crate::monitor::hosts::{
    BackendShare, ServedHost, ServedRoute, Weight, describe_backend, served_hosts,
};
use crate::rfc3339::Rfc3339Time;
use crate::{AdminState, to_json};

/// [`hosts`] writes this form one host at a time.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct HostsResponse {
    pub hosts: Vec<HostJson>,
}

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct HostJson {
    pub host: String,
    pub tls: bool,
    pub routes: Vec<RouteJson>,
}

/// Returns all hosts that match the search, with their routes.
pub fn hosts(state: &AdminState, query: &Query) -> String {
    let snapshot = state.shared.load();
    let mut all = served_hosts(&snapshot);
    let search = query.search();
    all.retain(|host| search.finds_host(&host.pattern));
    let mut unhealthy = PerBackend::new(all.iter().map(|host| host.routes.len()).sum());

    // Hosts are serialized one at a time, because the values take more memory than their text.
    let mut json = String::from(r#"{"hosts":["#);
    for (position, host) in all.into_iter().enumerate() {
        let parents = host.parents();
        let routes = host.routes.iter().map(|route| RouteJson {
            parents: parents
                .get(&route.owner())
                .into_iter()
                .flatten()
                .map(ToString::to_string)
                .collect(),
            ..RouteJson::new(&host, route, &snapshot.clusters, &mut unhealthy)
        });
        if position > 0 {
            json.push(',');
        }
        json += &to_json(&HostJson {
            host: host.pattern.to_string(),
            tls: host.has_tls(),
            routes: routes.collect(),
        });
    }
    json + "]}"
}

/// A cache of endpoint lists, which every route to a backend repeats. The routes in one response
/// share a limit on their total length.
pub struct PerBackend<T> {
    known: HashMap<Arc<ClusterKey>, Rc<[T]>>,
    limit: usize,
}

impl<T> PerBackend<T> {
    const MAX_PER_RESPONSE: usize = 200_000;

    pub fn new(routes: usize) -> Self {
        Self {
            known: HashMap::default(),
            limit: (Self::MAX_PER_RESPONSE / routes.max(1)).max(1),
        }
    }

    pub fn of(
        &mut self,
        cluster: Option<&Arc<Cluster>>,
        list: impl FnOnce(&Cluster) -> Vec<T>,
    ) -> Rc<[T]> {
        let Some(cluster) = cluster else {
            return Rc::default();
        };
        let limited = || list(cluster).into_iter().take(self.limit).collect();
        self.known
            .entry(cluster.key.clone())
            .or_insert_with(limited)
            .clone()
    }
}

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct RouteJson {
    pub path: String,
    /// The name of the Ingress, or of the object of `kind`.
    pub ingress: String,
    /// The kind of the route's object. It is left out for an Ingress.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kind: Option<String>,
    /// The key of the site that defines the route.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub site: Option<String>,
    /// The Gateways and ListenerSets that serve the route for this host.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub parents: BTreeSet<String>,
    /// Service and port, or the targets of a site; null if the route forwards to no backend.
    pub backend: Option<String>,
    /// The status of a redirect or a fixed response.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub status: Option<u16>,
    pub protocol: String,
    /// This route gets a share of the requests of the one before it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub canary: bool,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub canary_by: Vec<String>,
    #[serde(flatten)]
    pub weight: Option<Weight>,
    /// TLS connections are relayed as bytes.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub relayed: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub access: Option<String>,
    pub endpoints: usize,
    /// Unhealthy endpoints, which are skipped while a healthy one exists.
    pub unhealthy: Rc<[UnhealthyJson]>,
    /// Why requests get an error response.
    pub unavailable: Option<String>,
    pub requests: u64,
    /// Requests with a status of 500 or more.
    pub failed: u64,
}

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct UnhealthyJson {
    pub endpoint: String,
    pub reason: String,
    pub since: Rfc3339Time,
}

impl UnhealthyJson {
    fn new((endpoint, failure): (&Endpoint, EndpointFailure)) -> Self {
        Self {
            endpoint: endpoint.to_string(),
            reason: failure.kind.name().into(),
            since: Rfc3339Time(failure.since),
        }
    }
}

impl RouteJson {
    /// Describes one backend of a rule. Routes with the same backend share its list in `unhealthy`.
    fn new(
        host: &ServedHost,
        served: &ServedRoute,
        clusters: &ClusterMap,
        unhealthy: &mut PerBackend<UnhealthyJson>,
    ) -> Self {
        let route = &served.route;
        let cluster = served.backend().and_then(|key| clusters.get(key));
        let unavailable = match &route.action {
            RouteAction::Forward(_) => cluster
                .and_then(|cluster| cluster.unavailable)
                .map(Into::into),
            RouteAction::Refuse(closure) => Some(format!("closed: {closure}")),
            RouteAction::NotFound => Some("resource backends are not supported".into()),
            RouteAction::Fail => Some("the route has no valid backend".into()),
            // These actions need no backend, and a split is listed as one route for each of its
            // backends.
            RouteAction::Redirect(_) | RouteAction::Respond(_) | RouteAction::Split(_) => None,
        };

        let classes = || served.counters().map(|counters| counters.by_class());
        Self {
            path: route.path.to_string(),
            ingress: route.owner.to_string(),
            // The kind is omitted for an Ingress, which the `ingress` field already implies.
            kind: (route.kind != Kind::Ingress).then(|| route.kind.as_str().into()),
            site: route.owner.site().map(Into::into),
            parents: BTreeSet::new(),
            backend: served.backend().map(|key| describe_backend(key, clusters)),
            status: match &route.action {
                RouteAction::Redirect(redirect) => Some(redirect.status.as_u16()),
                RouteAction::Respond(response) => Some(response.status.as_u16()),
                _ => None,
            },
            protocol: protocol_name(route.policy.protocol).into(),
            canary: served.share == BackendShare::Canary,
            canary_by: served.canary_selectors(),
            weight: served.weight,
            relayed: host.relays(served),
            access: RouteAccess::of(host, served).summary(),
            endpoints: cluster.map_or(0, |cluster| cluster.live().endpoints.len()),
            unhealthy: unhealthy.of(cluster, |cluster| {
                cluster.live().failing().map(UnhealthyJson::new).collect()
            }),
            unavailable,
            requests: classes().flatten().sum(),
            failed: classes().map(|[.., failed]| failed).sum(),
        }
    }
}

fn protocol_name(protocol: BackendProtocol) -> &'static str {
    match protocol {
        BackendProtocol::Http1 => "HTTP/1.1",
        BackendProtocol::H2c => "HTTP/2",
        BackendProtocol::Https => "HTTPS",
        BackendProtocol::ClientScheme => "HTTP/1.1 or HTTPS",
        BackendProtocol::Grpcs => "HTTP/2 over TLS",
    }
}

/// A route with its conditions, access rules and endpoints.
#[derive(Serialize)]
pub struct RouteDetails {
    #[serde(flatten)]
    route: RouteJson,
    /// The file and line of a site.
    #[serde(flatten)]
    place: Option<SitePlace>,
    /// The `default-backend`, described like `backend`.
    #[serde(skip_serializing_if = "Option::is_none")]
    standby: Option<String>,
    path_type: &'static str,
    conditions: Vec<String>,
    access_rules: Vec<RuleJson>,
    /// Endpoints with a problem come first.
    addresses: Rc<[EndpointJson]>,
}

/// An endpoint with its state.
#[derive(Clone, Serialize, Deserialize)]
pub struct EndpointJson {
    address: String,
    state: EndpointJsonState,
    since: Option<Rfc3339Time>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum EndpointJsonState {
    Unreachable,
    Unhealthy,
    Ejected,
    Denied,
    NotReady,
    Starting,
    Ready,
    OtherZone,
}

impl RouteDetails {
    pub fn of(host: &ServedHost, configuration: &Configuration) -> Vec<Self> {
        let clusters = &configuration.snapshot.clusters;
        let mut unhealthy = PerBackend::new(host.routes.len());
        // Whether policies deny an endpoint also depends on how the gateway connects to it.
        let mut by_link = HashMap::default();
        let mut addresses_of = |served: &ServedRoute| {
            let link = host.link_of(served);
            let lists = by_link
                .entry(link)
                .or_insert_with(|| PerBackend::new(host.routes.len()));
            let cluster = served.backend().and_then(|key| clusters.get(key));
            lists.of(cluster, |cluster| addresses(cluster, link, configuration))
        };
        let details = |served: &ServedRoute| Self {
            route: RouteJson::new(host, served, clusters, &mut unhealthy),
            place: served
                .route
                .owner
                .site()
                .and_then(|key| configuration.sites.get(key).cloned()),
            standby: served
                .route
                .fallback
                .as_ref()
                .map(|key| describe_backend(key, clusters)),
            path_type: served.path_type(),
            conditions: served.conditions().map(condition_names).unwrap_or_default(),
            access_rules: RouteAccess::of(host, served).rules(&configuration.snapshot.settings),
            addresses: addresses_of(served),
        };
        host.routes.iter().map(details).collect()
    }
}

/// Names a rule's conditions. Header and parameter values are left out, because some users treat
/// them as passwords.
pub fn condition_names(conditions: &Conditions) -> Vec<String> {
    let headers = conditions
        .headers
        .iter()
        .map(|(name, _)| format!("header {name}"));
    let parameters = conditions
        .query
        .iter()
        .map(|(name, _)| format!("parameter {name}"));
    conditions
        .method
        .iter()
        .map(|method| format!("method {method}"))
        .chain(headers)
        .chain(parameters)
        .collect()
}

/// Returns all endpoints of a backend, including ones that are not ready. Endpoints with a problem
/// come first.
pub fn addresses(
    cluster: &Cluster,
    link: BackendLink,
    configuration: &Configuration,
) -> Vec<EndpointJson> {
    let cluster = &*cluster.live();
    let starting = cluster.starting().collect::<HashSet<_>>();
    let has_lost_zone = cluster.has_lost_zone();
    let used = cluster.endpoints.iter().enumerate().map(|(at, endpoint)| {
        let failure = cluster.health(at).and_then(|health| health.failure());
        let state = match failure.map(|failure| failure.kind) {
            Some(FailureKind::Connect) => EndpointJsonState::Unreachable,
            Some(FailureKind::Check) => EndpointJsonState::Unhealthy,
            Some(FailureKind::Ejected) => EndpointJsonState::Ejected,
            // `denial` gets no client address, so it only finds a policy that denies every client.
            None if denial(&configuration.snapshot, cluster, link, endpoint, None).is_some() => {
                EndpointJsonState::Denied
            }
            // Other zones get requests once this one has no healthy endpoint.
            None if cluster.balancing.is_remote(at) && !has_lost_zone => {
                EndpointJsonState::OtherZone
            }
            // A new endpoint in slow start does not get its full share of requests yet.
            None if starting.contains(&at) => EndpointJsonState::Starting,
            None => EndpointJsonState::Ready,
        };
        EndpointJson {
            address: endpoint.to_string(),
            state,
            since: failure.map(|failure| Rfc3339Time(failure.since)),
        }
    });

    let unused = not_ready(cluster, configuration).map(|endpoint| EndpointJson {
        address: endpoint.to_string(),
        state: EndpointJsonState::NotReady,
        since: None,
    });
    let mut all: Vec<_> = used.chain(unused).collect();
    all.sort_by_key(|address| address.state);
    all
}

/// Returns the endpoints that are not ready, except terminating ones that are in use because no
/// other is left.
pub fn not_ready(
    cluster: &Cluster,
    configuration: &Configuration,
) -> impl Iterator<Item = Endpoint> {
    let all = configuration.inventory.not_ready(&cluster.key);
    let used: HashSet<&Endpoint> = if all.is_empty() {
        HashSet::default()
    } else {
        cluster.endpoints.iter().map(Arc::as_ref).collect()
    };
    all.iter()
        .copied()
        .map(Endpoint::Address)
        .filter(move |endpoint| !used.contains(endpoint))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::object;

    #[test]
    fn routes_in_a_response_share_the_endpoint_limit() {
        let key = Arc::new(ClusterKey::default_of(&object("shop/web")));
        let cluster = Arc::new(Cluster::new(key, Vec::new(), None));
        let listed = |routes| {
            PerBackend::new(routes)
                .of(Some(&cluster), |_| vec![(); 1000])
                .len()
        };
        assert_eq!([100, 10_000, 1_000_000].map(listed), [1000, 20, 1]);
    }
}
