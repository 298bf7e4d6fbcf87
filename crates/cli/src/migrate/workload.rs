//! The Deployment or DaemonSet that runs ingress-nginx.

use std::collections::BTreeMap;

use serde_json::Value;

use super::scalars::strings;
use crate::arguments::CONTROLLER;
use crate::examine::workloads;

pub(super) type Labels = BTreeMap<String, String>;

pub(super) const INSTANCE_LABEL: &str = "app.kubernetes.io/instance";

/// The labels by which both charts select their pods.
pub(super) const SELECTOR_LABELS: [&str; 3] = [
    "app.kubernetes.io/name",
    INSTANCE_LABEL,
    "app.kubernetes.io/component",
];

#[derive(Clone, Debug)]
pub(super) struct Workload {
    /// Items of a list from the API server do not state their kind.
    pub kind: &'static str,
    pub object: Value,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct HelmRelease<'a> {
    pub namespace: &'a str,
    pub name: &'a str,
}

impl<'a> HelmRelease<'a> {
    fn of(object: &'a Value) -> Option<Self> {
        let annotations = &object["metadata"]["annotations"];
        Some(Self {
            namespace: annotations["meta.helm.sh/release-namespace"].as_str()?,
            name: annotations["meta.helm.sh/release-name"].as_str()?,
        })
    }
}

impl Workload {
    pub fn name(&self) -> &str {
        name(&self.object)
    }

    pub fn namespace(&self) -> &str {
        namespace(&self.object)
    }

    /// Returns `None` if Helm has not installed the workload. Argo CD only renders charts.
    pub fn helm_release(&self) -> Option<HelmRelease<'_>> {
        HelmRelease::of(&self.object)
    }

    /// Returns whether `object` was installed with the workload, and would be removed with it.
    pub fn is_installed_with(&self, object: &Value) -> bool {
        if let Some(release) = self.helm_release() {
            return HelmRelease::of(object) == Some(release);
        }

        let instance = &self.object["metadata"]["labels"][INSTANCE_LABEL];
        instance.is_string()
            && *instance == object["metadata"]["labels"][INSTANCE_LABEL]
            && namespace(object) == self.namespace()
    }

    pub fn selector(&self) -> Labels {
        strings(&self.object["spec"]["selector"]["matchLabels"])
    }

    pub fn pod(&self) -> &Value {
        &self.object["spec"]["template"]
    }

    pub fn pod_labels(&self) -> Labels {
        strings(&self.pod()["metadata"]["labels"])
    }

    pub fn containers(&self) -> impl Iterator<Item = &Value> {
        workloads::containers(&self.object)
    }

    /// Returns the container that runs ingress-nginx.
    pub fn controller(&self) -> &Value {
        self.containers()
            .find(|container| workloads::command_line(container).any(|word| word == CONTROLLER))
            .unwrap_or(&Value::Null)
    }

    /// Returns the number of the container port with this name.
    pub fn named_port(&self, name: &str) -> Option<u64> {
        let port = self.ports().find(|port| port["name"] == name)?;
        port["containerPort"].as_u64()
    }

    pub fn uses_host_network(&self) -> bool {
        self.pod()["spec"]["hostNetwork"] == true
    }

    /// Returns whether clients can reach the pods at their nodes' addresses, without a Service.
    pub fn uses_host_ports(&self) -> bool {
        self.uses_host_network() || self.ports().any(|port| port["hostPort"].as_u64() > Some(0))
    }

    pub fn ports(&self) -> impl Iterator<Item = &Value> {
        self.containers()
            .filter_map(|container| container["ports"].as_array())
            .flatten()
    }
}

pub(super) fn name(object: &Value) -> &str {
    object["metadata"]["name"].as_str().unwrap_or_default()
}

pub(super) fn namespace(object: &Value) -> &str {
    object["metadata"]["namespace"]
        .as_str()
        .unwrap_or("default")
}

/// Returns whether a Service's `selector` selects pods with `labels`. An empty one selects none.
pub(super) fn selects(selector: &Labels, labels: &Labels) -> bool {
    let has = |(key, value): (&String, &String)| labels.get(key) == Some(value);
    !selector.is_empty() && selector.iter().all(has)
}
