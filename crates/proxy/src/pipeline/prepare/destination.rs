//! Selects the route or its canary, the cluster, and the session.

use std::sync::Arc;

use http::header::SET_COOKIE;
use http::{HeaderName, HeaderValue};
use portcullis_base::fields::{FieldValue, Fields};
use portcullis_base::message::Response;
use portcullis_settings::choices::LoadBalance;
use portcullis_snapshot::backends::affinity::SessionHeader;
use portcullis_snapshot::backends::clusters::{Cluster, RouteClusters, hash, ring};
use portcullis_snapshot::routing::fixed_response::FixedResponse;
use portcullis_snapshot::routing::hosts::{Route, RouteAction};
use portcullis_snippets::path_patterns::path_groups;
use portcullis_snippets::request_text::RequestText;
use portcullis_snippets::variables::{Assigned, RequestValues};
use portcullis_telemetry::reasons::Reason;

use super::affinity::AffinitySession;
use super::balancing::LoadPreference;
use super::canary;
use super::rewrite::{self, Rewritten};
use crate::client::body::RequestBody;
use crate::exchange::handles::{Handle, Handles};
use crate::exchange::record::RequestRecord;
use crate::pipeline::access::may_seek_approval;
use crate::pipeline::receive::request::ClientRequest;
use crate::pipeline::receive::sender::Sender;
use crate::pipeline::refusal::Refusal;
use crate::pipeline::scripted::{self, SnippetState};
use crate::pipeline::weighted;
use crate::upstream::SelectedBackend;
use crate::upstream::body::ResponseBody;
use crate::upstream::choice::Preference;

/// The backend of a request, and how one of its endpoints is selected.
pub struct RequestDestination {
    pub route: Handle<Route>,
    pub cluster: Handle<Cluster>,
    /// Takes the request if `cluster` fails before it responds.
    pub standby: Option<Arc<Cluster>>,
    /// Set if `cluster` is a folder, which has responded already.
    pub response: Option<Box<Response<ResponseBody<RequestBody>>>>,
    /// Set if the route has session affinity.
    pub session: Option<Box<AffinitySession>>,
    /// Set if `upstream-hash-by` selects the endpoint.
    pub hash: Option<Box<RequestHash>>,
    /// Set if endpoints are selected by load instead of round robin.
    pub by_load: Option<Box<LoadPreference>>,
}

/// Maps requests with the same hash to the same endpoints.
pub enum RequestHash {
    /// The request goes to any of the first `subset` endpoints in the ranking for `key`.
    Ranked { key: u64, subset: usize },
    /// The request goes to this point on ingress-nginx's consistent hash ring.
    OnRing(u32),
}

impl Preference for RequestHash {
    fn choose(&self, cluster: &Cluster, tried: &dyn Fn(usize) -> bool) -> Option<usize> {
        match *self {
            Self::OnRing(point) => cluster
                .next_on_ring(point, |at| !tried(at))
                .or_else(|| cluster.next_on_ring(point, |_| true)),
            Self::Ranked { key, subset } => {
                let subset = subset.min(cluster.endpoints.len());
                let drawn = if subset > 1 {
                    cluster.ranked_for(key, fastrand::usize(..subset))
                } else {
                    None
                };
                drawn
                    .filter(|at| !tried(*at))
                    .or_else(|| cluster.first_for(key, |at| !tried(at)))
                    .or_else(|| cluster.first_for(key, |_| true))
            }
        }
    }
}

impl RequestDestination {
    pub fn backend(&self) -> SelectedBackend<'_> {
        SelectedBackend {
            cluster: &self.cluster,
            policy: &self.route.policy,
            preference: self.preference(),
            stats: Some(self.route.request_stats()),
            notes: None,
        }
    }

    /// See [`rewrite::plan`].
    #[inline]
    pub fn plan_rewrite(
        &mut self,
        request: &ClientRequest<'_>,
        scripted: &mut Option<Box<SnippetState>>,
    ) -> Result<Option<Box<Rewritten>>, Box<Refusal>> {
        rewrite::plan(
            request,
            &self.route,
            &self.cluster,
            &mut self.standby,
            scripted,
        )
    }

    /// Whether the default backend stands in for a Service without healthy endpoints.
    #[inline]
    pub fn is_fallback(&self) -> bool {
        self.route
            .fallback
            .as_ref()
            .is_some_and(|fallback| *fallback == self.cluster.key)
    }

    /// Sets up affinity, hashing and load-based endpoint selection. `is_split` is set if the route
    /// has a canary that sessions stick to.
    #[inline(never)]
    fn set_preferences(
        &mut self,
        request: &ClientRequest<'_>,
        scripted: Option<&SnippetState>,
        is_split: bool,
    ) {
        let policy = &self.route.policy;
        let visitor = request.visitor();
        // In ingress-nginx, these options belong to the backend, so other routes to it can set
        // them.
        let shared = if policy.is_nginx {
            self.cluster.balancing.shared.as_deref()
        } else {
            None
        };

        let affinity = policy
            .affinity
            .as_ref()
            .or_else(|| shared?.affinity.as_ref());
        let new_session = if policy.is_nginx {
            AffinitySession::nginx_compatible
        } else {
            AffinitySession::new
        };
        let is_https = visitor.is_https();
        self.session = affinity
            .map(|affinity| Box::new(new_session(request.headers(), affinity, is_https, is_split)));

        let hashing = policy.hash_by.as_ref().or_else(|| shared?.hash_by.as_ref());
        self.hash = hashing.map(|hashing| {
            Box::new(self.hash_request(&hashing.key, hashing.subset, request, scripted))
        });

        // The backend's shared algorithm applies only if this route uses the default.
        let is_default = policy.balance == visitor.settings.settings.load_balance;
        let algorithm = match shared.and_then(|shared| shared.balance) {
            Some(shared) if is_default => shared,
            _ => policy.balance,
        };
        self.by_load = LoadPreference::new(algorithm);

        // The Service's affinity is a default for its routes. ingress-nginx ignores it.
        if self.cluster.balancing.by_client_address && is_default && !policy.is_nginx {
            let key = hash(&[&visitor.address.client.to_string()]);
            self.hash
                .get_or_insert_with(|| Box::new(RequestHash::Ranked { key, subset: 1 }));
        }

        if let Some(session) = &self.session
            && let Some(all) = self
                .cluster
                .for_terminating_session(|all| session.home(all))
        {
            self.cluster = Handle::new(all.clone());
        }
    }

    /// Hashes the value of `key` (`upstream-hash-by`). ingress-nginx routes use its ring, unless
    /// they have subsets.
    #[inline]
    fn hash_request(
        &self,
        key: &RequestText,
        subset: usize,
        request: &ClientRequest<'_>,
        scripted: Option<&SnippetState>,
    ) -> RequestHash {
        let is_nginx = self.route.policy.is_nginx;
        let assigned = if key.has_groups() || is_nginx {
            self.after_rewrite(request, scripted)
        } else {
            None
        };
        let values = scripted::values(scripted, request, Some(&self.route));
        let values = RequestValues {
            assigned: assigned.as_ref().or(values.assigned),
            ..values
        };

        if is_nginx && subset == 1 {
            return RequestHash::OnRing(ring::point(&key.fill_for_hash(&values)));
        }
        RequestHash::Ranked {
            key: hash(&[&key.fill(&values)]),
            subset,
        }
    }

    /// Returns the variables for a hash, if the rule changes them: its capture groups and, as in
    /// ingress-nginx, the rewritten target.
    fn after_rewrite(
        &self,
        request: &ClientRequest<'_>,
        scripted: Option<&SnippetState>,
    ) -> Option<Assigned> {
        let rewrite = self.route.rewrite.as_ref()?;
        let mut assigned = scripted
            .map(|scripted| scripted.assigned.clone())
            .unwrap_or_default();
        let path = scripted.map_or(request.path(), |scripted| scripted.path(request));

        // The last regular expression that matched supplies the groups.
        if (rewrite.target.is_some() || assigned.groups.is_empty())
            && let Some(regex) = rewrite.pattern.as_ref().and_then(|pattern| pattern.regex())
            && let Some(groups) = path_groups(regex, path)
        {
            assigned.groups = groups;
        }

        if let Ok(rewritten) = Rewritten::new(request, &self.route, scripted)
            && let Some(target) = rewritten.target
        {
            assigned.target = Some(target.to_string());
        }
        Some(assigned)
    }

    /// Returns how endpoints are selected, or `None` for round robin.
    fn preference(&self) -> Option<&dyn Preference> {
        match (&self.session, &self.hash, &self.by_load) {
            (Some(session), _, _) => Some(&**session),
            (None, Some(hash), _) => Some(&**hash),
            (None, None, Some(by_load)) => Some(&**by_load),
            (None, None, None) => None,
        }
    }

    /// Removes the token from a session header that also carries the backend's own value.
    #[inline(never)]
    pub fn unwrap_session_header(&self, request: &mut Fields) {
        if let Some(affinity) = &self.route.policy.affinity
            && let Some(name) = &affinity.header
            && let Some(sent) = request.get(name)
            && let SessionHeader {
                token: Some(_),
                of_backend: Some(own),
            } = SessionHeader::parse(sent.as_bytes())
            && let Ok(own) = HeaderValue::from_bytes(own)
        {
            request.insert(name, own);
        }
    }

    /// Returns the field with the session's token, if the backend's `response` needs one.
    pub fn session_field(&self, response: &Fields) -> Option<Box<(HeaderName, HeaderValue)>> {
        let affinity = self.route.policy.affinity.as_ref()?;
        let session = self.session.as_ref()?;
        let new = session.field_value(&self.cluster, affinity, &self.route.path);
        let Some(name) = &affinity.header else {
            return Some(Box::new((SET_COOKIE, new?)));
        };

        let of_backend = response.get(name).map(FieldValue::as_bytes);
        let value = session.header_value(new.as_ref().map(HeaderValue::as_bytes), of_backend)?;
        Some(Box::new((name.clone(), value)))
    }
}

/// Selects the backend of `main` or of its canary, or `service` at a waypoint. Updates `record`
/// with the selected route.
#[inline]
pub fn choose(
    request: &ClientRequest<'_>,
    main: Handle<Route>,
    service: Option<Arc<Cluster>>,
    scripted: Option<&SnippetState>,
    record: &mut RequestRecord,
) -> Result<RequestDestination, Box<Refusal>> {
    let visitor = request.visitor();
    let worker = &visitor.connection.pipeline.worker;
    let headers = request.headers();
    let is_split = main
        .canary
        .as_ref()
        .is_some_and(|canary| canary.rules.sticky);

    let mut standby = None;
    let (route, cluster) = match service {
        Some(service) => (main, Handle::new(service)),
        None => request.with_clusters(|clusters| {
            let route = split_traffic(main, headers, clusters, &worker.routes, record);
            if let RouteAction::Respond(response) = &route.action {
                return Err(fixed_response(request, response));
            }
            let cluster = find_cluster(clusters, &route, visitor.sender, record, &mut standby)?;
            Ok::<_, Box<Refusal>>((route, worker.clusters.of(cluster)))
        })?,
    };

    let mut destination = RequestDestination {
        route,
        cluster,
        standby,
        response: None,
        session: None,
        hash: None,
        by_load: None,
    };
    let policy = &destination.route.policy;

    // Most routes use plain round robin, which needs no setup. `shared` holds options that other
    // routes to the same backend have set, which apply here too in nginx mode.
    if policy.affinity.is_some()
        || policy.hash_by.is_some()
        || policy.balance != LoadBalance::RoundRobin
        || destination.cluster.balancing.shared.is_some()
        || destination.cluster.balancing.by_client_address
    {
        destination.set_preferences(request, scripted, is_split);
    }
    Ok(destination)
}

/// Returns a route's fixed response. A 2xx status must not be mistaken for an authentication
/// service's approval.
#[cold]
fn fixed_response(request: &ClientRequest<'_>, fixed: &FixedResponse) -> Box<Refusal> {
    if fixed.status.is_success() && may_seek_approval(request) {
        return Refusal::new(
            Reason::FixedResponseToAuth,
            "a fixed response cannot approve a subrequest",
        );
    }
    Refusal::ready(fixed.response(), Reason::FixedResponse)
}

/// Returns the route of the canary or weighted backend that gets this request.
#[inline]
fn split_traffic(
    main: Handle<Route>,
    headers: &Fields,
    clusters: RouteClusters<'_>,
    handles: &Handles<Route>,
    record: &mut RequestRecord,
) -> Handle<Route> {
    match (&main.canary, &main.action) {
        (Some(canary), _) => {
            let chosen = canary::choose(&main, canary, headers, clusters);
            if main.policy.is_nginx && !Arc::ptr_eq(chosen, &main) {
                record.set_main_route(&main);
            }
            record.route.insert(handles.of(chosen)).clone()
        }
        (None, RouteAction::Split(split)) => {
            let chosen = weighted::choose(&main, split, headers, clusters);
            record.route.insert(handles.of(chosen)).clone()
        }
        (None, _) => main,
    }
}

/// Returns the cluster of `route`, or the default backend if that cluster has no healthy
/// endpoints. Sets `standby` if the default backend may still take the request later.
fn find_cluster<'s>(
    clusters: RouteClusters<'s>,
    route: &Route,
    sender: Sender,
    record: &mut RequestRecord,
    standby: &mut Option<Arc<Cluster>>,
) -> Result<&'s Arc<Cluster>, Box<Refusal>> {
    let own = match &route.action {
        RouteAction::Forward(key) => clusters.get(key),
        // Redirects and fixed responses were sent earlier, and have no backend.
        RouteAction::NotFound | RouteAction::Redirect(_) | RouteAction::Respond(_) => {
            return Err(Refusal::no_route());
        }
        // A split is still here only if it has no backend to choose. The other two actions fail
        // closed.
        RouteAction::Split(_) | RouteAction::Fail | RouteAction::Refuse(_) => {
            return Err(Refusal::new(
                Reason::InvalidBackend,
                "the route has no valid backend",
            ));
        }
    };

    // `fallback` is the default backend, which only helps if it has endpoints itself. A subrequest
    // never gets it, because its 200 could be mistaken for an approval.
    if let Some(key) = &route.fallback
        && sender.accepts_local_response()
        && let Some(fallback) = clusters.get(key)
        && !fallback.endpoints.is_empty()
    {
        if own.is_none_or(|own| own.endpoints.is_empty() || route.prefers_standby(own, fallback)) {
            record.count_standby(route);
            return Ok(fallback);
        }
        *standby = (route.fails_over() && fallback.is_usable() && !fallback.is_folder)
            .then(|| fallback.clone());
    }
    own.ok_or_else(|| Refusal::new(Reason::NoBackend, "the backend Service is not known yet"))
}
