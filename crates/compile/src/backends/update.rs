//! Replaces the changed clusters in the snapshot, and their diagnostics in the report.

use std::collections::BTreeSet;

use portcullis_base::names::HostPattern;
use portcullis_snapshot::backends::clusters::ClusterKey;

use super::clusters;
use crate::phase::{PhaseInput, PhaseOutput};
use crate::routing::gateways::assessments::Assessments;
use crate::{Compiled, same};

pub(crate) fn compile_clusters(input: PhaseInput<'_>, out: &mut PhaseOutput<'_>) {
    let before = out.snapshot.clusters.clone();
    for key in &input.scope.clusters {
        // Routes reach a port through its endpoints or, with `service-upstream`, its ClusterIP.
        for variant in [key.via_endpoints(), key.via_cluster_ip()] {
            update_cluster(input, &variant, out);
        }
    }

    // An edit of a site's targets replaces its Service, but the servers that stay are the same.
    let keys = &input.scope.clusters;
    let earlier = keys.iter().filter_map(|key| before.get(key));
    for failing in earlier.filter(|it| it.check.is_some() && it.live().failing().next().is_some()) {
        let added = keys.iter().filter(|key| before.get(key).is_none());
        for cluster in added.filter_map(|key| out.snapshot.clusters.get(key)) {
            cluster.inherit_failed_checks(failing);
        }
    }
}

pub(crate) fn report_problems(
    input: PhaseInput<'_>,
    previous: &Compiled,
    served: &Assessments,
    closed: &BTreeSet<HostPattern>,
    out: &mut PhaseOutput<'_>,
) {
    clusters::problems::report(input, &previous.snapshot, closed, out);
    clusters::route_problems::report(input, previous, served, out);
}

/// Recompiles one backend, and removes it from the snapshot if nothing uses it anymore.
fn update_cluster(input: PhaseInput<'_>, key: &ClusterKey, out: &mut PhaseOutput<'_>) {
    let PhaseInput {
        store, settings, ..
    } = input;
    let clusters = &mut out.snapshot.clusters.0;
    let before = clusters.get(key).cloned();

    // Few setups use `service-upstream`, and this shortcut saves a search through all Ingresses of
    // the Service.
    if key.by_service && before.is_none() {
        let may_be_used =
            settings.service_upstream || store.has_service_upstream() || store.gateways().uses(key);
        if !may_be_used {
            return;
        }
    }

    let after = clusters::compile_cluster(store, input.classes, settings, key, before.as_ref());
    if same(&before, &after) {
        return;
    }

    // With this index, the health checker need not visit all clusters after each change.
    let checked = &mut out.snapshot.checked_clusters.0;
    match after.as_ref().filter(|after| after.check.is_some()) {
        Some(after) => checked.insert(after.key.clone(), after.clone()),
        None => checked.remove(key),
    };
    match after {
        Some(after) => clusters.insert(after.key.clone(), after),
        None => clusters.remove(key),
    };
}
