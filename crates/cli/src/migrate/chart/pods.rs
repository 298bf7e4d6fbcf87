//! Values that make the new pods run where, and as often as, the ingress-nginx pods do.

use portcullis_base::diagnostics::{Diagnostic, Reason};
use serde_json::{Value, json};

use super::{ChartValues, is_set};
use crate::migrate::controller::difference;
use crate::migrate::deployed::Deployed;
use crate::migrate::release::Release;
use crate::migrate::scalars::{string, strings};
use crate::migrate::workload::{Labels, SELECTOR_LABELS, Workload};

/// The values that end up as labels of the pods, in rising precedence.
pub(super) const POD_LABELS: [&str; 3] =
    ["commonLabels", "controller.labels", "controller.podLabels"];

/// Fields of a pod's `spec` with a value of the same name under `controller`.
const POD_FIELDS: [&str; 8] = [
    "affinity",
    "dnsConfig",
    "hostAliases",
    "nodeSelector",
    "priorityClassName",
    "runtimeClassName",
    "tolerations",
    "topologySpreadConstraints",
];

/// Prefixes of labels and annotations in which tools record the state of one object or release.
const BOOKKEEPING: [&str; 11] = [
    "app.kubernetes.io/managed-by",
    "app.kubernetes.io/part-of",
    "app.kubernetes.io/version",
    "argocd.argoproj.io/",
    "checksum/",
    "field.cattle.io/",
    "helm.sh/",
    "helm.toolkit.fluxcd.io/",
    "kubectl.kubernetes.io/",
    "kustomize.toolkit.fluxcd.io/",
    "meta.helm.sh/",
];

impl ChartValues {
    /// Copies the workload's fields. They replace the values, which may be incomplete or outdated.
    pub(super) fn copy_pods(&mut self, deployed: &Deployed) {
        let workload = &deployed.workload;
        self.set("controller.kind", json!(workload.kind));
        self.copy(
            "controller.replicaCount",
            &workload.object["spec"]["replicas"],
        );
        self.copy("controller.resources", &workload.controller()["resources"]);

        let pod = workload.pod();
        self.copy("imagePullSecrets", &pod["spec"]["imagePullSecrets"]);
        for field in POD_FIELDS {
            self.copy(&format!("controller.{field}"), &pod["spec"][field]);
        }

        // Policies and other tools may rely on the labels that no Service selects.
        let mut labels = without_bookkeeping(&pod["metadata"]["labels"]);
        labels.retain(|key, _| !deployed.selected_labels.contains_key(key));
        self.copy("controller.podLabels", &json!(labels));

        let annotations = without_bookkeeping(&pod["metadata"]["annotations"]);
        self.copy("controller.podAnnotations", &json!(annotations));
    }

    /// Reports the workload's other containers, unless the values have some.
    pub(super) fn missing_sidecars(&self, workload: &Workload) -> Vec<Diagnostic> {
        let mut found = Vec::new();
        if is_set(self.get("controller.extraContainers")) {
            return found;
        }

        for container in workload.containers() {
            if container != workload.controller() {
                let field = format!("container {}", string(&container["name"]));
                let message = "is not copied: add it with --values or controller.extraContainers, \
                               and switch any Service that leads only to its ports";
                found.push(difference(field, Reason::UnsupportedValue, message.into()));
            }
        }
        found
    }

    /// Sets a value, unless `value` is empty.
    fn copy(&mut self, path: &str, value: &Value) {
        if ![Value::Null, json!(0), json!([]), json!({})].contains(value) {
            self.set(path, value.clone());
        }
    }

    /// Makes the scheduler prefer the nodes of the old pods.
    ///
    /// With a node-local Service, the load balancer sends traffic only to those nodes, and needs
    /// seconds to notice a change. A required affinity would keep the new pods from starting once
    /// the old ones are gone.
    pub(super) fn prefer_nodes_of(&mut self, workload: &Workload) {
        let path =
            "controller.affinity.podAffinity.preferredDuringSchedulingIgnoredDuringExecution";
        let mut terms = self.get(path).as_array().cloned().unwrap_or_default();
        terms.push(json!({
            "weight": 100,
            "podAffinityTerm": {
                "topologyKey": "kubernetes.io/hostname",
                "labelSelector": {"matchLabels": workload.selector()},
            },
        }));
        self.set(path, json!(terms));
    }

    /// Returns the labels that the chart gives the pods.
    pub fn pod_labels(&self, release: &Release) -> Labels {
        let mut labels = Labels::new();
        for path in POD_LABELS {
            labels.extend(strings(self.get(path)));
        }
        labels.extend(release.selector());
        labels
    }
}

/// Returns the labels or annotations that an operator has added.
pub(super) fn without_bookkeeping(entries: &Value) -> Labels {
    let mut entries = strings(entries);
    entries.retain(|key, _| {
        !SELECTOR_LABELS.contains(&&**key)
            && !BOOKKEEPING.iter().any(|start| key.starts_with(start))
    });
    entries
}
