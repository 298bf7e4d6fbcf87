//! Metrics of unhealthy endpoints. Healthy endpoints have no series.

use std::collections::BTreeMap;

use portcullis_snapshot::Snapshot;

use super::exposition::Exposition;
use super::families::{Family, MetricType};

static UNHEALTHY: Family = Family {
    name: "portcullis_endpoint_unhealthy",
    kind: MetricType::Gauge,
    labels: &["namespace", "service", "endpoint", "reason"],
    help: "1 for each unhealthy endpoint, which is skipped while a healthy one exists. Reasons: connect (the connection fails) and health_check.",
};

static FAILURES: Family = Family {
    name: "portcullis_endpoint_failures_total",
    kind: MetricType::Counter,
    labels: &["namespace", "service"],
    help: "How often an endpoint of a Service became unhealthy.",
};

pub fn endpoints(out: &mut Exposition, snapshot: &Snapshot) {
    // Several ports or names of one Service can have the same endpoints.
    let mut unhealthy = BTreeMap::new();
    let mut failures: BTreeMap<_, u64> = BTreeMap::new();
    for cluster in snapshot.clusters.0.values() {
        let service = &cluster.key.service;
        for (endpoint, failure) in cluster.failing() {
            unhealthy.insert((service, endpoint.to_string()), failure.kind.name());
        }
        let count = cluster.failures.get();
        if count > 0 {
            *failures.entry(service).or_default() += count;
        }
    }
    let mut family = out.family(&UNHEALTHY);
    for ((service, endpoint), reason) in &unhealthy {
        family.add(&[&service.namespace, &service.name, endpoint, reason], 1);
    }
    let mut family = out.family(&FAILURES);
    for (service, count) in failures {
        family.add(&[&service.namespace, &service.name], count);
    }
}
