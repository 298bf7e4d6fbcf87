//! The result that the `route` stage passes on to access control.

use std::sync::Arc;

use portcullis_snapshot::backends::clusters::Cluster;
use portcullis_snapshot::routing::hosts::Route;

use crate::exchange::handles::Handle;
use crate::pipeline::access::certificate::CertificateFields;

/// The route of a request, before its access rules have run.
pub struct MatchedRoute {
    pub route: Handle<Route>,
    /// Set if the host requests client certificates.
    pub certificate: Option<Box<CertificateFields>>,
    /// At a waypoint: the Service of the tunnel.
    pub service: Option<Arc<Cluster>>,
    /// Set if a backend could read the request in several ways, on a host with guards.
    pub readings: Option<Box<OtherReadings>>,
}

/// The limits that a request's other readings add to its route's access rules.
#[derive(Default)]
pub struct OtherReadings {
    /// The routes whose limits count the request too, one for each object.
    pub limited: Vec<Arc<Route>>,
    pub max_body: Option<u64>,
    /// The reading that has selected the route, if the path itself selects another.
    pub selecting_path: Option<String>,
}

impl OtherReadings {
    pub fn add_limits(&mut self, route: &Arc<Route>) {
        let is_same_object =
            |known: &Arc<Route>| known.kind == route.kind && known.owner == route.owner;
        if !self.limited.iter().any(is_same_object) {
            self.limited.push(route.clone());
        }
    }

    /// Returns the lower of these readings' body size limit and `route_limit`.
    pub fn body_limit(&self, route_limit: Option<u64>) -> Option<u64> {
        self.max_body.into_iter().chain(route_limit).min()
    }
}

impl MatchedRoute {
    /// Wraps a route that only lends its guards to a request.
    pub fn for_guards(route: Arc<Route>) -> Self {
        Self {
            route: Handle::new(route),
            certificate: None,
            service: None,
            readings: None,
        }
    }

    /// Returns the body size limit, from the route or from another reading.
    #[inline]
    pub fn max_body(&self) -> Option<u64> {
        match &self.readings {
            Some(readings) => readings.body_limit(self.route.policy.max_body),
            None => self.route.policy.max_body,
        }
    }
}
