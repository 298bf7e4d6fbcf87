//! Lists all routes and the ones that fail, using the checks of the gateway's monitor.

use std::collections::BTreeMap;
use std::fmt;
use std::mem::take;
use std::sync::Arc;

use portcullis_admin::monitor::checks::HostChecks;
use portcullis_admin::monitor::checks::certificates::TlsState;
use portcullis_admin::monitor::configuration::Configuration;
use portcullis_admin::monitor::hosts::served_hosts;
use portcullis_admin::monitor::problem::{ServingProblem, ServingState};
use portcullis_admin::monitor::relays::{ListeningPort, relays};
use portcullis_base::clock::now;
use portcullis_base::diagnostics::{ObjectRef, Reason};
use portcullis_base::names::HostPattern;
use serde::Serialize;

use super::OfflineGateway;

/// The host and path, or the port, that a client requests.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(untagged)]
pub(crate) enum ClientTarget {
    Path { host: HostPattern, path: Arc<str> },
    Port(ListeningPort),
}

#[derive(Clone, Serialize)]
pub(crate) struct ExaminedRoute {
    #[serde(flatten)]
    pub target: ClientTarget,
    /// The object with the rule.
    pub object: ObjectRef,
}

#[derive(Clone, Serialize)]
pub(crate) struct ClosedRoute {
    #[serde(flatten)]
    pub route: ExaminedRoute,
    /// The object to correct.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cause: Option<ObjectRef>,
    pub reason: Reason,
    pub symptom: &'static str,
    message: String,
}

/// All routes of one snapshot.
#[derive(Default)]
pub(crate) struct Routes {
    all: BTreeMap<ClientTarget, ExaminedRoute>,
    /// The failing routes, keyed by target and [`ServingProblem::cause`].
    closed: BTreeMap<(ClientTarget, String), ClosedRoute>,
}

impl Routes {
    /// Checks every rule of every host, and every relayed port, in the gateway's snapshot.
    pub fn of(gateway: &OfflineGateway) -> Self {
        let configuration = Configuration::new(
            Arc::new(gateway.compiled.snapshot.clone()),
            gateway.compiled.report.clone(),
            gateway.inventory.clone(),
            gateway.diagnostics.iter().cloned().collect(),
        );
        let mut checks = HostChecks::new(&configuration, now());
        let mut routes = Self::default();

        for mut host in served_hosts(&configuration.snapshot) {
            // Only a missing certificate fails a route. Other certificate problems do not, and an
            // issuer may solve them.
            let tls = checks.check_tls(&host);
            let failed_handshake = tls.problem.filter(|_| tls.state == TlsState::Missing);

            // A problem names no path, so each rule is checked as if the host had no other.
            let rules = take(&mut host.routes);

            // A rule with weighted backends has one consecutive entry for each backend.
            for shares in rules.chunk_by(|a, b| Arc::ptr_eq(&a.rule, &b.rule)) {
                let Some(first) = shares.first() else {
                    continue;
                };
                host.routes = shares.to_vec();
                let mut problems = checks.check_requests(&host);
                problems.extend(failed_handshake.clone());

                let target = ClientTarget::Path {
                    host: host.pattern.clone(),
                    path: first.rule.path.clone(),
                };
                routes.add(target, first.owner(), problems);
            }
        }

        for relay in relays(&configuration.snapshot) {
            let problems = checks.check_relay(&relay);

            // A listener without a route has no owner, and no route that could fail.
            if let Some(object) = relay.owner {
                routes.add(ClientTarget::Port(relay.port), object, problems);
            }
        }
        routes
    }

    fn add(&mut self, target: ClientTarget, object: ObjectRef, problems: Vec<ServingProblem>) {
        let route = ExaminedRoute { target, object };
        for problem in problems
            .into_iter()
            .filter(|problem| problem.state == ServingState::Fails)
        {
            let key = (route.target.clone(), problem.cause());
            let closed = ClosedRoute {
                route: route.clone(),
                cause: problem.object,
                reason: problem.reason,
                symptom: problem.symptom,
                message: problem.message,
            };
            self.closed.insert(key, closed);
        }
        self.all.insert(route.target.clone(), route);
    }

    pub fn all(&self) -> impl Iterator<Item = &ExaminedRoute> {
        self.all.values()
    }

    pub fn closed(&self) -> impl Iterator<Item = &ClosedRoute> {
        self.closed.values()
    }

    /// Returns the failures that are new since `before`. A new cause counts even if the route
    /// already failed, because manifests for a cluster lack endpoints.
    pub fn closed_since(&self, before: &Self) -> Vec<ClosedRoute> {
        only_in(&self.closed, &before.closed)
    }

    pub fn removed_since(&self, before: &Self) -> Vec<ExaminedRoute> {
        only_in(&before.all, &self.all)
    }
}

fn only_in<K: Ord, V: Clone>(one: &BTreeMap<K, V>, other: &BTreeMap<K, V>) -> Vec<V> {
    let entries = one.iter().filter(|(key, _)| !other.contains_key(key));
    entries.map(|(_, value)| value.clone()).collect()
}

impl fmt::Display for ClientTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Path { host, path } => write!(f, "{host}{path}"),
            Self::Port(port) => port.fmt(f),
        }
    }
}

impl fmt::Display for ExaminedRoute {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({})", self.target, self.object)
    }
}

impl fmt::Display for ClosedRoute {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{}: {}. {}",
            self.route.target, self.symptom, self.message
        )
    }
}
