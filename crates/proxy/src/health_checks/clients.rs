//! Finds how routes reach each backend that has a health check, so that the check does the same.

use std::collections::HashMap;
use std::sync::Arc;

use http::HeaderValue;
use http::header::{HOST, USER_AGENT};
use http::uri::PathAndQuery;
use portcullis_base::message::Request;
use portcullis_base::names::HostPattern;
use portcullis_snapshot::Snapshot;
use portcullis_snapshot::backends::clusters::{ClusterKey, Endpoint};
use portcullis_snapshot::routing::hosts::{BackendProtocol, Route, RoutePolicy};

use crate::client::body::RequestBody;

/// A check tries at most this many ways to reach its endpoint.
const MAX_CLIENTS: usize = 3;

/// One way to reach a backend.
#[derive(Clone)]
pub struct CheckClient {
    pub policy: Arc<RoutePolicy>,
    /// `None` if the route serves more than one host.
    host: Option<String>,
}

/// The clients of each backend that has a health check.
#[derive(Default)]
pub struct CheckClients(HashMap<Arc<ClusterKey>, Vec<CheckClient>>);

impl CheckClients {
    pub fn new(snapshot: &Snapshot) -> Self {
        let mut users = HashMap::<_, Vec<_>>::new();
        for host in snapshot.hosts().chain(&snapshot.default_backend) {
            let routes = host.routes.iter().chain(&host.unmatched);
            let routes = routes.flat_map(Route::with_alternatives);
            for (leg, backend) in routes.flat_map(|route| route.legs()) {
                for key in [backend].into_iter().chain(&leg.fallback) {
                    users.entry(key).or_default().push(leg);
                }
            }
        }

        let mut all = HashMap::new();
        for (key, cluster) in snapshot.checked_clusters.0.iter() {
            let Some(check) = &cluster.check else {
                continue;
            };

            // The routes of the Service's own namespace come first, so that no other can crowd
            // them out.
            let mut routes = users.remove(key).unwrap_or_default();
            let is_foreign = |route: &Route| route.owner.namespace != key.service.namespace;
            routes.sort_by_key(|route| (is_foreign(route), route.age_order(), &route.host));

            let mut clients = Vec::<CheckClient>::new();
            for client in routes.into_iter().map(|route| CheckClient::of(route, key)) {
                if clients.len() < MAX_CLIENTS && !clients.iter().any(|it| it.is_like(&client)) {
                    clients.push(client);
                }
            }

            // Only mirrors, authentication or relayed connections use this backend.
            if clients.is_empty() {
                let mut policy = RoutePolicy::new(&snapshot.settings);
                policy.protocol = BackendProtocol::ClientScheme;
                clients.push(CheckClient {
                    policy: policy.into(),
                    host: None,
                });
            }

            // A check has no client whose scheme it could follow, so the port decides.
            for client in &mut clients {
                if client.policy.protocol == BackendProtocol::ClientScheme && check.tls {
                    Arc::make_mut(&mut client.policy).protocol = BackendProtocol::Https;
                }
            }
            all.insert(key.clone(), clients);
        }
        Self(all)
    }

    pub fn of(&self, backend: &ClusterKey) -> Vec<CheckClient> {
        self.0.get(backend).cloned().unwrap_or_default()
    }
}

impl CheckClient {
    fn of(route: &Route, backend: &Arc<ClusterKey>) -> Self {
        let is_standby = route.fallback.as_ref() == Some(backend);
        let of_standby = route.policy.standby_host.as_ref().filter(|_| is_standby);
        let text = |host: &HeaderValue| host.to_str().ok().map(str::to_owned);

        // A header rule overrides a rewrite. One with variables usually passes on the route's host.
        let rules = route.policy.headers.iter().flat_map(|it| &it.request);
        let of_rule = rules
            .rev()
            .find(|(name, _)| name == HOST)
            .and_then(|(_, value)| {
                Some(value.without_variables()).filter(|host| !host.is_empty() && value.is(host))
            });
        let of_rewrite = || text(route.rewrite.as_ref()?.host.as_ref()?);
        let of_route = || match &route.host {
            HostPattern::Exact(name) => Some(name.to_string()),
            _ => None,
        };
        let host = of_standby
            .and_then(text)
            .or(of_rule)
            .or_else(of_rewrite)
            .or_else(of_route);
        Self {
            policy: route.policy.clone(),
            host,
        }
    }

    fn is_like(&self, other: &Self) -> bool {
        self.host == other.host
            && self.policy.protocol == other.policy.protocol
            && self.policy.backend_tls == other.policy.backend_tls
    }

    /// Returns the value of `Host`: the route's, or else the endpoint's own name.
    pub fn host_at(&self, endpoint: &Endpoint) -> String {
        match (&self.host, endpoint) {
            (Some(host), _) => host.clone(),
            (None, Endpoint::Unix(_)) => "localhost".into(),
            (None, Endpoint::Resolved(resolved)) => resolved.name().to_string(),
            (None, _) => endpoint.to_string(),
        }
    }
}

pub fn request(path: &PathAndQuery, host: &str) -> Request<RequestBody> {
    let mut request = http::Request::new(RequestBody::Empty);
    *request.uri_mut() = path.clone().into();
    let fields = request.headers_mut();
    fields.extend(host.parse().ok().map(|host: HeaderValue| (HOST, host)));
    fields.insert(
        USER_AGENT,
        HeaderValue::from_static("portcullis-health-check"),
    );
    request.into()
}
