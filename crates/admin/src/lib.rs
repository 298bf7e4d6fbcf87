//! The admin port: health checks, metrics, a JSON API and a status page, all read-only.
//!
//! The app runs [`serve`] on its own thread, so that it neither delays traffic nor waits for a
//! compile. There is no authentication: the port listens on the loopback address by default,
//! rejects unknown host names, and returns no private keys or Secret values.
//!
//! Start reading at `server`, which maps each path to a function in `api` or [`metrics`]. Most of
//! the API presents the results of the [`monitor`], which finds out which hosts fail, and why.

pub mod api;
#[cfg(test)]
mod fixtures;
#[cfg(any(test, feature = "testing"))]
pub mod fuzz;
pub mod issuance;
pub mod metrics;
pub mod monitor;
mod page;
mod rfc3339;
mod scrape;
mod server;
#[cfg(test)]
mod tests;
pub mod view;

use std::collections::BTreeMap;
use std::sync::Arc;

use http::header::CONTENT_TYPE;
use http::{HeaderValue, Response, StatusCode};

pub use self::api::certificates::{CertificateInUse, served as served_certificates};
use portcullis_snapshot::Snapshot;
use portcullis_snapshot::routing::hosts::Route;
use portcullis_snapshot::shared::SharedSnapshot;
use portcullis_telemetry::access_log::AccessLogs;
use portcullis_telemetry::histogram::Histogram;
use portcullis_telemetry::worker_stats::WorkerStats;
use prometheus_client::registry::Registry;
use serde::Serialize;
use tokio::sync::watch;

pub use self::rfc3339::Rfc3339Time;
pub use self::server::{EDITS_WAITING, POD, serve};
use self::view::View;
use crate::monitor::Monitor;
use crate::monitor::hosts::host_rules;

/// Data for all responses of the admin port.
pub struct AdminState {
    pub shared: SharedSnapshot,
    pub workers: Vec<Arc<WorkerStats>>,
    pub access_logs: Option<Arc<AccessLogs>>,
    /// Time to apply configuration changes, in microseconds.
    pub applied: Arc<Histogram>,
    /// Metrics of components with their own registry, such as the workload CA.
    pub registry: Option<Arc<Registry>>,
    pub monitor: Arc<Monitor>,
    pub view: watch::Receiver<Arc<View>>,
}

/// Serializes `answer`. Falls back to an empty object, although the API's types always serialize.
fn to_json(answer: &impl Serialize) -> String {
    serde_json::to_string(answer).unwrap_or_else(|_| "{}".into())
}

fn response<B>(status: StatusCode, content_type: &'static str, body: B) -> Response<B> {
    let mut answer = Response::new(body);
    *answer.status_mut() = status;
    answer
        .headers_mut()
        .insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    answer
}

fn sum_by_key<K: Ord>(counts: impl IntoIterator<Item = (K, u64)>) -> BTreeMap<K, u64> {
    let mut sums = BTreeMap::new();
    for (key, count) in counts {
        *sums.entry(key).or_default() += count;
    }
    sums
}

impl AdminState {
    fn view(&self) -> Arc<View> {
        self.view.borrow().clone()
    }
}

fn routes(snapshot: &Snapshot) -> impl Iterator<Item = &Route> {
    snapshot
        .hosts()
        .flat_map(|host| host_rules(host))
        .map(|(_, route)| route)
        .chain(snapshot.solver_routes())
        .map(|route| &**route)
}
