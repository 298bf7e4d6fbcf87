//! Admin port: health checks, metrics, a JSON API and a status page, all read-only.
//!
//! The app runs [`serve`] on the control runtime, so that requests to it do not delay traffic. There is no
//! authentication: the port listens on the loopback address by default, rejects unknown host names, and returns no
//! private keys or Secret values.

mod api;
mod certificates;
mod changes;
mod charts;
mod expiry;
pub(crate) mod explain;
#[cfg(test)]
mod fixtures;
mod host;
pub(crate) mod metrics;
mod overview;
mod page;
mod policies;
mod problems;
pub(crate) mod query;
mod rfc3339;
mod routes;
mod scrape;
mod server;
#[cfg(test)]
mod tests;
mod verdicts;
pub mod view;

use std::sync::Arc;

use prometheus_client::registry::Registry;
use serde::Serialize;
use tokio::sync::watch;

pub use self::server::serve;
use self::view::View;
use crate::monitor::Monitor;
use crate::monitor::hosts::rules_of;
use crate::snapshot::Snapshot;
use crate::snapshot::hosts::{Host, Route};
use crate::snapshot::shared::Shared;
use crate::telemetry::access_log::AccessLogs;
use crate::telemetry::histogram::Histogram;
use crate::telemetry::worker_stats::WorkerStats;

/// Data for all responses of the admin port.
pub struct AdminState {
    pub shared: Shared,
    pub workers: Vec<Arc<WorkerStats>>,
    pub access_logs: Option<Arc<AccessLogs>>,
    /// Time to apply configuration changes, in microseconds.
    pub applied: Arc<Histogram>,
    /// Metrics of components with their own registry, such as the workload CA.
    pub registry: Option<Arc<Registry>>,
    pub monitor: Arc<Monitor>,
    pub view: watch::Receiver<Arc<View>>,
}

/// Falls back to an empty object, but the types of the API always serialize.
fn to_json(answer: &impl Serialize) -> String {
    serde_json::to_string(answer).unwrap_or_else(|_| "{}".into())
}

impl AdminState {
    fn view(&self) -> Arc<View> {
        self.view.borrow().clone()
    }
}

fn hosts(snapshot: &Snapshot) -> impl Iterator<Item = &Host> {
    let map = &snapshot.hosts;
    let of_ingresses = map.exact.values().chain(map.wildcard.values()).chain(&map.any);
    of_ingresses.chain(snapshot.gateways.hosts()).map(|host| &**host)
}

fn routes(snapshot: &Snapshot) -> impl Iterator<Item = &Route> {
    hosts(snapshot).flat_map(rules_of).map(|(_, route)| &**route)
}
