//! Selects the route or its canary, the cluster, and the session.

use std::sync::Arc;

use http::header::SET_COOKIE;
use http::{HeaderName, HeaderValue};
use portcullis_base::fields::Fields;
use portcullis_settings::choices::LoadBalance;
use portcullis_snapshot::Snapshot;
use portcullis_snapshot::backends::clusters::{Cluster, hash, ring};
use portcullis_snapshot::routing::fixed_response::FixedResponse;
use portcullis_snapshot::routing::hosts::{Route, RouteAction};
use portcullis_snippets::variables::{Assigned, RequestValues, decoded_path};
use portcullis_telemetry::reasons::Reason;

use super::affinity::Session;
use super::balancing::ByLoad;
use super::canary;
use super::rewrite::Rewritten;
use crate::exchange::record::Record;
use crate::pipeline::access::may_seek_approval;
use crate::pipeline::receive::request::ClientRequest;
use crate::pipeline::refusal::Refusal;
use crate::pipeline::scripted::{self, Scripted};
use crate::pipeline::weighted;
use crate::upstream::SelectedBackend;
use crate::upstream::choice::Preference;

pub struct Destination {
    pub route: Arc<Route>,
    pub cluster: Arc<Cluster>,
    /// Set if the route has session affinity.
    pub session: Option<Box<Session>>,
    /// Set if `upstream-hash-by` selects the endpoint.
    pub hash: Option<Box<RequestHash>>,
    /// Endpoint selection other than round robin.
    pub by_load: Option<Box<ByLoad>>,
}

/// Maps requests with the same hash to the same endpoints.
pub enum RequestHash {
    Ranked {
        key: u64,
        subset: usize,
    },
    /// As in ingress-nginx.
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

impl Destination {
    pub fn backend(&self) -> SelectedBackend<'_> {
        SelectedBackend {
            cluster: &self.cluster,
            policy: &self.route.policy,
            preference: self.preference(),
            stats: Some(&self.route.stats),
        }
    }

    /// Whether the default backend stands in for a Service without endpoints.
    #[inline]
    pub fn is_fallback(&self) -> bool {
        self.route
            .fallback
            .as_ref()
            .is_some_and(|fallback| *fallback == self.cluster.key)
    }

    /// `is_split` if the route has a canary that sessions stick to.
    #[inline(never)]
    fn prefer(&mut self, request: &ClientRequest<'_>, scripted: Option<&Scripted>, is_split: bool) {
        let policy = &self.route.policy;
        let visitor = request.visitor();
        let shared = self
            .cluster
            .balancing
            .shared
            .as_deref()
            .filter(|_| policy.is_nginx);
        let affinity = policy
            .affinity
            .as_ref()
            .or_else(|| shared?.affinity.as_ref());
        let new_session = if policy.is_nginx {
            Session::of_nginx
        } else {
            Session::new
        };
        self.session = affinity.map(|it| {
            Box::new(new_session(
                request.headers(),
                it,
                visitor.is_https(),
                is_split,
            ))
        });
        self.hash = policy
            .hash_by
            .as_ref()
            .or_else(|| shared?.hash_by.as_ref())
            .map(|hashing| {
                let assigned = self.after_rewrite(request, scripted, hashing.key.has_groups());
                let values = scripted::values(scripted, request, Some(&self.route));
                let values = RequestValues {
                    assigned: assigned.as_ref().or(values.assigned),
                    ..values
                };
                Box::new(match hashing.subset {
                    1 if policy.is_nginx => {
                        RequestHash::OnRing(ring::point(&hashing.key.fill_for_hash(&values)))
                    }
                    subset => RequestHash::Ranked {
                        key: hash(&[&hashing.key.fill(&values)]),
                        subset,
                    },
                })
            });
        let is_default = policy.balance == visitor.settings.settings.load_balance;
        self.by_load = ByLoad::new(
            shared
                .and_then(|it| it.balance)
                .filter(|_| is_default)
                .unwrap_or(policy.balance),
        );
    }

    /// The variables for a hash, if the rule changes them: its groups, and as in ingress-nginx the rewritten target.
    fn after_rewrite(
        &self,
        request: &ClientRequest<'_>,
        scripted: Option<&Scripted>,
        reads_groups: bool,
    ) -> Option<Assigned> {
        let rewrite = self
            .route
            .rewrite
            .as_ref()
            .filter(|_| reads_groups || self.route.policy.is_nginx)?;
        let mut assigned = scripted.map(|it| it.assigned.clone()).unwrap_or_default();
        let path = scripted.map_or(request.path(), |it| it.path(request));
        // The last expression that has matched supplies the groups.
        let last = rewrite
            .pattern
            .as_ref()
            .filter(|_| rewrite.target.is_some() || assigned.groups.is_empty());
        if let Some(groups) = last.and_then(|it| it.regex()?.groups(&decoded_path(path))) {
            assigned.groups = groups;
        }
        let rewritten = Rewritten::new(request, &self.route, scripted)
            .ok()
            .and_then(|it| it.target);
        assigned.target = rewritten.map(|it| it.to_string()).or(assigned.target);
        Some(assigned)
    }

    /// `None` selects endpoints by round robin.
    fn preference(&self) -> Option<&dyn Preference> {
        let session = self
            .session
            .as_deref()
            .map(|session| session as &dyn Preference);
        let hash = || self.hash.as_deref().map(|hash| hash as &dyn Preference);
        session
            .or_else(hash)
            .or_else(|| self.by_load.as_deref().map(|load| load as &dyn Preference))
    }

    /// Returns the response field with the token of the session, if the client needs a new one.
    pub fn session_field(&self) -> Option<Box<(HeaderName, HeaderValue)>> {
        let affinity = self.route.policy.affinity.as_ref()?;
        let value =
            self.session
                .as_ref()?
                .field_value(&self.cluster, affinity, &self.route.path)?;
        Some(Box::new((
            affinity.header.clone().unwrap_or(SET_COOKIE),
            value,
        )))
    }
}

/// Selects the backend of `main` or of its canary; at a waypoint it is `service`. The record is for the selected route.
#[inline]
pub fn choose(
    request: &ClientRequest<'_>,
    main: Arc<Route>,
    service: Option<Arc<Cluster>>,
    scripted: Option<&Scripted>,
    record: &mut Record,
) -> Result<Destination, Box<Refusal>> {
    let visitor = request.visitor();
    let headers = request.headers();
    let is_split = main
        .canary
        .as_ref()
        .is_some_and(|canary| canary.rules.sticky);
    let (route, cluster) = match service {
        Some(service) => (main, service),
        None => visitor
            .connection
            .pipeline
            .worker
            .with_snapshot(|snapshot| {
                let route = share(main, headers, snapshot, record);
                if let RouteAction::Respond(response) = &route.action {
                    return Err(fixed_response(request, response));
                }
                let cluster =
                    cluster(snapshot, &route, visitor.sender.takes_substitutes())?.clone();
                Ok::<_, Box<Refusal>>((route, cluster))
            })?,
    };
    let mut destination = Destination {
        route,
        cluster,
        session: None,
        hash: None,
        by_load: None,
    };
    let policy = &destination.route.policy;
    if policy.affinity.is_some()
        || policy.hash_by.is_some()
        || policy.balance != LoadBalance::RoundRobin
        || destination.cluster.balancing.shared.is_some()
    {
        destination.prefer(request, scripted, is_split);
    }
    Ok(destination)
}

/// A 2xx status must not pass for the decision of an authentication service.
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

/// The route of the canary or of the weighted backend that gets this request.
#[inline]
fn share(
    main: Arc<Route>,
    headers: &Fields,
    snapshot: &Snapshot,
    record: &mut Record,
) -> Arc<Route> {
    match (&main.canary, &main.action) {
        (Some(canary), _) => {
            let chosen = canary::choose(&main, canary, headers, &snapshot.clusters);
            if main.policy.is_nginx && !Arc::ptr_eq(chosen, &main) {
                record.set_main_route(&main);
            }
            record.route.insert(chosen.clone()).clone()
        }
        (None, RouteAction::Split(split)) => {
            weighted::choose(&main, split, headers, &snapshot.clusters).clone()
        }
        (None, _) => main,
    }
}

/// Returns the cluster, or with `falls_back` the default backend if the cluster has no endpoints.
fn cluster<'s>(
    snapshot: &'s Snapshot,
    route: &Route,
    falls_back: bool,
) -> Result<&'s Arc<Cluster>, Box<Refusal>> {
    let own = match &route.action {
        RouteAction::Forward(key) => snapshot.clusters.get(key),
        RouteAction::NotFound | RouteAction::Redirect(_) | RouteAction::Respond(_) => {
            return Err(Refusal::no_route());
        }
        RouteAction::Split(_) | RouteAction::Fail | RouteAction::Refuse(_) => {
            return Err(Refusal::new(
                Reason::InvalidBackend,
                "the route has no valid backend",
            ));
        }
    };
    let has_endpoints = |cluster: &&Arc<Cluster>| !cluster.endpoints.is_empty();
    let fallback = || {
        snapshot
            .clusters
            .get(route.fallback.as_ref().filter(|_| falls_back)?)
            .filter(has_endpoints)
    };
    let cluster = own.filter(has_endpoints).or_else(fallback).or(own);
    cluster.ok_or_else(|| Refusal::new(Reason::NoBackend, "the backend Service is not known yet"))
}
