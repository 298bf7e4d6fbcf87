//! The steps that describe a request's backend and its endpoints.

use http::StatusCode;
use portcullis_base::diagnostics::Reason;
use portcullis_proxy::dry_run::Forwarding;
use portcullis_snapshot::backends::clusters::balancing::ZoneHints;
use portcullis_snapshot::backends::clusters::{Cluster, Endpoint};
use portcullis_snapshot::backends::endpoint_health::FailureKind;

use super::{ExplainStage, Steps};
use crate::monitor::hosts::ServedRoute;
use crate::monitor::hosts::describe_backend;
use crate::monitor::problem::{ServingProblem, ServingState, plural};
use crate::monitor::relays::PortTransport;

impl Steps<'_> {
    /// Describes the backend and its problems. Returns the status if no endpoint would get the
    /// request: there is none (503), policies deny the client (403), or none is reachable (502).
    pub(super) fn explain_backend(
        &mut self,
        forwarding: &Forwarding,
        shares: &[&ServedRoute],
    ) -> Option<StatusCode> {
        let cluster = &*forwarding.cluster.live();
        for served in shares {
            let problem = self.checks.check_route(served);
            if served.backend() != Some(&cluster.key) {
                // A resting backend has weight 0 and gets no requests, so it is left out of the
                // explanation.
                if served.is_resting() {
                    continue;
                }
                // Another backend of the rule affects only its own share of the requests.
                self.add_problem(
                    ExplainStage::Backend,
                    problem.map(|problem| ServingProblem {
                        state: ServingState::Degraded,
                        ..problem
                    }),
                );
            } else if cluster.endpoints.is_empty() {
                // If the backend has endpoints, their problems are reported below for this
                // particular client.
                self.add_problem(ExplainStage::Backend, problem);
            }
        }
        if cluster.endpoints.is_empty() {
            return Some(StatusCode::SERVICE_UNAVAILABLE);
        }

        let denied = self
            .checks
            .denied(cluster, forwarding.link, Some(self.question.client));
        // If only some endpoints deny the client, the state is `Degraded` and the others can still
        // serve the request.
        let is_denied = denied
            .as_ref()
            .is_some_and(|problem| problem.state == ServingState::Fails);
        self.add_problem(ExplainStage::Access, denied);
        if is_denied {
            return Some(StatusCode::FORBIDDEN);
        }

        // A relayed connection has no request target, and needs no HTTP response from a healthy
        // endpoint.
        let relayed = forwarding.target.is_none().then_some(PortTransport::Tcp);

        // A site is an entry in a site file. Its Service is generated, so the user only knows the
        // site's name.
        let service = || match cluster.key.service.site() {
            Some(site) => Some(format!("site {site}")),
            None => Some(format!("Service {}", cluster.key)),
        };
        match self.checks.unhealthy(cluster, relayed) {
            None => self.add_about(
                ExplainStage::Backend,
                self.describe_endpoints(forwarding),
                service(),
            ),
            problem => self.add_problem(ExplainStage::Backend, problem),
        }
        if let Some(text) = describe_zones(cluster) {
            self.add_about(ExplainStage::Backend, text, service());
        }
        if let Some(text) = describe_slow_start(cluster) {
            self.add_about(ExplainStage::Backend, text, service());
        }

        self.explain_traffic(shares);

        if cluster.is_folder && cluster.fails_checks() {
            return Some(StatusCode::SERVICE_UNAVAILABLE);
        }

        // Only failed connections make a 502 certain. An endpoint that is unhealthy in another way
        // can still respond.
        let unreachable = cluster
            .failing()
            .filter(|(_, failure)| failure.kind == FailureKind::Connect);
        (unreachable.count() == cluster.endpoints.len()).then_some(StatusCode::BAD_GATEWAY)
    }

    fn describe_endpoints(&self, forwarding: &Forwarding) -> String {
        let cluster = &*forwarding.cluster.live();
        if cluster.key.service.site().is_some() {
            let clusters = &self.survey.configuration.snapshot.clusters;
            return format!(
                "The target is {}.",
                describe_backend(&cluster.key, clusters)
            );
        }

        match cluster.endpoints.first().map(|endpoint| &**endpoint) {
            Some(path @ (Endpoint::Unix(_) | Endpoint::Folder(_))) => {
                format!("The backend is {path}.")
            }
            _ => format!(
                "The backend has {}.",
                plural(cluster.endpoints.len(), "ready endpoint")
            ),
        }
    }

    /// Adds the failures that only real requests reveal, such as a failing `auth-url` server.
    fn explain_traffic(&mut self, shares: &[&ServedRoute]) {
        let Some(verdict) = self.verdict else { return };

        for problem in &verdict.problems {
            let is_from_traffic = matches!(
                problem.reason,
                Reason::ServerErrors | Reason::RequestsAbandoned | Reason::ResponsesSlow
            );
            let is_named = |served: &&ServedRoute| problem.object == Some(served.owner());
            if !is_from_traffic || !shares.iter().any(is_named) {
                continue;
            }

            // The counts cover the whole host, so another rule may be the one that fails.
            let mut problem = ServingProblem::clone(problem);
            if verdict.host.routes.len() > shares.len() {
                problem.state = ServingState::Degraded;
            }
            self.add_problem(ExplainStage::Backend, Some(problem));
        }
    }
}

fn describe_zones(cluster: &Cluster) -> Option<String> {
    let ignored = |why: &str| format!("Zone hints are ignored: {why}.");
    Some(match cluster.balancing.hints.as_ref()? {
        ZoneHints::Followed { zone, .. } if cluster.has_lost_zone() => {
            ignored(&format!("no endpoint for zone {zone} is healthy"))
        }
        ZoneHints::Followed { zone, local } => {
            let local = plural(local.len(), "endpoint");
            format!("Requests without a session or hash prefer the {local} for zone {zone}.")
        }
        ZoneHints::NoneFor { zone } => ignored(&format!("no ready endpoint is for zone {zone}")),
        ZoneHints::Incomplete => ignored("a ready endpoint has none"),
        ZoneHints::UnknownZone => ignored("the zone of this replica is unknown"),
    })
}

fn describe_slow_start(cluster: &Cluster) -> Option<String> {
    let seconds = cluster.balancing.slow_start?.as_secs();
    let starting = cluster.starting().count();
    Some(format!(
        "New endpoints reach their full share of requests in {seconds} s. In slow start: \
         {starting}."
    ))
}
