//! Replaces the changed clusters in the snapshot.

use portcullis_snapshot::backends::clusters::ClusterKey;

use super::clusters;
use crate::phase::{Input, Output};
use crate::report::Subject;
use crate::same;

pub(crate) fn compile_clusters(input: Input<'_>, out: &mut Output<'_>) {
    for key in &input.scope.clusters {
        // Routes reach a port through its endpoints or, with `service-upstream`, its ClusterIP.
        for variant in [key.via_endpoints(), key.via_cluster_ip()] {
            update_cluster(input, &variant, out);
        }
    }
}

/// Compiles one backend again, and removes it from the snapshot if nothing uses it any more.
fn update_cluster(input: Input<'_>, key: &ClusterKey, out: &mut Output<'_>) {
    let Input {
        store, settings, ..
    } = input;
    let clusters = &mut out.snapshot.clusters.0;
    let before = clusters.get(key).cloned();

    // This shortcut saves a search through all Ingresses of the Service.
    if key.by_service && before.is_none() {
        let may_be_used =
            settings.service_upstream || store.has_service_upstream() || store.gateways().uses(key);
        if !may_be_used {
            return;
        }
    }

    let (after, found) =
        clusters::compile_cluster(store, input.classes, settings, key, before.as_ref());
    if !same(&before, &after) {
        match after {
            Some(after) => clusters.insert(after.key.clone(), after),
            None => clusters.remove(key),
        };
    }
    out.report.set(Subject::Cluster(key.clone().into()), found);
}
