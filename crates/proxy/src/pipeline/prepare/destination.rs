//! Selects the route or its canary, the cluster, and the session.

use std::sync::Arc;

use http::header::SET_COOKIE;
use http::{HeaderName, HeaderValue};
use portcullis_base::fields::Fields;
use portcullis_snapshot::Snapshot;
use portcullis_snapshot::clusters::{Cluster, hash};
use portcullis_snapshot::fixed_response::FixedResponse;
use portcullis_snapshot::hosts::{Route, RouteAction};
use portcullis_telemetry::reasons::Reason;

use super::affinity::Session;
use super::balancing::ByLoad;
use super::canary;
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
pub struct RequestHash {
    key: u64,
    subset: usize,
}

impl Preference for RequestHash {
    fn choose(&self, cluster: &Cluster, tried: &dyn Fn(usize) -> bool) -> Option<usize> {
        let subset = self.subset.min(cluster.endpoints.len());
        let drawn = if subset > 1 { cluster.ranked_for(self.key, fastrand::usize(..subset)) } else { None };
        drawn
            .filter(|at| !tried(*at))
            .or_else(|| cluster.first_for(self.key, |at| !tried(at)))
            .or_else(|| cluster.first_for(self.key, |_| true))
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
        self.route.fallback.as_ref().is_some_and(|fallback| *fallback == self.cluster.key)
    }

    /// `None` selects endpoints by round robin.
    fn preference(&self) -> Option<&dyn Preference> {
        let session = self.session.as_deref().map(|session| session as &dyn Preference);
        let hash = || self.hash.as_deref().map(|hash| hash as &dyn Preference);
        session.or_else(hash).or_else(|| self.by_load.as_deref().map(|load| load as &dyn Preference))
    }

    /// Returns the response field with the token of the session, if the client needs a new one.
    pub fn session_field(&self) -> Option<Box<(HeaderName, HeaderValue)>> {
        let affinity = self.route.policy.affinity.as_ref()?;
        let value = self.session.as_ref()?.field_value(&self.cluster, affinity, &self.route.path)?;
        Some(Box::new((affinity.header.clone().unwrap_or(SET_COOKIE), value)))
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
    let (visitor, headers) = (request.visitor(), request.headers());
    let is_split = main.canary.as_ref().is_some_and(|canary| canary.rules.sticky);
    let (route, cluster) = match service {
        Some(service) => (main, service),
        None => visitor.connection.pipeline.worker.with_snapshot(|snapshot| {
            let route = share(main, headers, snapshot, record);
            if let RouteAction::Respond(response) = &route.action {
                return Err(fixed_response(request, response));
            }
            // The default backend must not answer in place of an authentication service.
            let cluster = cluster(snapshot, &route, visitor.connection.subrequest.is_none())?.clone();
            Ok::<_, Box<Refusal>>((route, cluster))
        })?,
    };
    let affinity = route.policy.affinity.as_ref();
    let session =
        affinity.map(|affinity| Box::new(Session::new(headers, affinity, visitor.is_https(), is_split)));
    let hash = route.policy.hash_by.as_ref().map(|hashing| {
        let key = hash(&[&hashing.key.fill(&scripted::values(scripted, request, Some(&route)))]);
        Box::new(RequestHash { key, subset: hashing.subset })
    });
    let by_load = ByLoad::new(route.policy.balance);
    Ok(Destination { route, cluster, session, hash, by_load })
}

/// A 2xx status must not pass for the decision of an authentication service.
#[cold]
fn fixed_response(request: &ClientRequest<'_>, fixed: &FixedResponse) -> Box<Refusal> {
    if fixed.status.is_success() && may_seek_approval(request) {
        return Refusal::new(Reason::FixedResponseToAuth, "a fixed response cannot approve a subrequest");
    }
    Refusal::ready(fixed.response(), Reason::FixedResponse)
}

/// The route of the canary or of the weighted backend that gets this request.
#[inline]
fn share(main: Arc<Route>, headers: &Fields, snapshot: &Snapshot, record: &mut Record) -> Arc<Route> {
    match (&main.canary, &main.action) {
        (Some(canary), _) => {
            record.route.insert(canary::choose(&main, canary, headers, &snapshot.clusters).clone()).clone()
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
            return Err(Refusal::new(Reason::InvalidBackend, "the route has no valid backend"));
        }
    };
    let has_endpoints = |cluster: &&Arc<Cluster>| !cluster.endpoints.is_empty();
    let fallback =
        || snapshot.clusters.get(route.fallback.as_ref().filter(|_| falls_back)?).filter(has_endpoints);
    let cluster = own.filter(has_endpoints).or_else(fallback).or(own);
    cluster.ok_or_else(|| Refusal::new(Reason::NoBackend, "the backend Service is not known yet"))
}
