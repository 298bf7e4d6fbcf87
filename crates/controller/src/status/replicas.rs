//! Pods of this gateway, found by the labels of the own pod.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::{Node, Pod};
use kube::api::{ApiResource, DynamicObject, ListParams};
use kube::{Client, Error};
use portcullis_store::objects::ObjectName;
use serde_json::Value;

use super::api::objects;
use super::conditions::items;

/// Labels that differ between pods or versions of a workload.
const OF_ONE_POD: [&str; 5] = [
    "apps.kubernetes.io/pod-index",
    "controller-revision-hash",
    "pod-template-generation",
    "pod-template-hash",
    "statefulset.kubernetes.io/pod-name",
];

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Replicas {
    own: Option<ObjectName>,
}

impl Replicas {
    pub fn of(own: Option<ObjectName>) -> Self {
        Self { own }
    }

    /// Number of other pods that are not terminating.
    pub async fn others(&self, client: &Client) -> Result<usize, Error> {
        let Some(own) = &self.own else { return Ok(0) };
        let pods = self.pods(client).await?;
        let is_other = |pod: &&DynamicObject| {
            pod.metadata.name.as_deref() != Some(&*own.name)
                && pod.metadata.deletion_timestamp.is_none()
        };
        Ok(pods.iter().filter(is_other).count())
    }

    /// Returns one address for each node with a pod.
    pub async fn node_addresses(
        &self,
        client: &Client,
        internal: bool,
    ) -> Result<BTreeSet<String>, Error> {
        let pods = self.pods(client).await?;
        let names: BTreeSet<_> = pods
            .iter()
            .filter_map(|pod| pod.data["spec"]["nodeName"].as_str())
            .collect();

        let nodes = objects(client, &ApiResource::erase::<Node>(&()), "");
        let mut addresses = BTreeSet::new();
        for name in names {
            addresses.extend(address_of(&nodes.get(name).await?.data, internal));
        }
        Ok(addresses)
    }

    /// Returns the running pods, or none outside a cluster.
    async fn pods(&self, client: &Client) -> Result<Vec<DynamicObject>, Error> {
        let Some(own) = &self.own else {
            return Ok(Vec::new());
        };

        let pods = objects(client, &ApiResource::erase::<Pod>(&()), &own.namespace);
        let by_name = ListParams::default().fields(&format!("metadata.name={}", own.name));
        let Some(pod) = pods.list(&by_name).await?.items.into_iter().next() else {
            return Ok(Vec::new());
        };

        // An empty selector would match all pods of the namespace.
        let selector = selector(&pod.metadata.labels.clone().unwrap_or_default());
        if selector.is_empty() {
            return Ok(vec![pod]);
        }
        let mut found = pods
            .list(&ListParams::default().labels(&selector))
            .await?
            .items;
        found.retain(|pod| pod.data["status"]["phase"] == "Running");
        Ok(found)
    }
}

/// Returns a selector with the common labels of all pods.
fn selector(labels: &BTreeMap<String, String>) -> String {
    let common = labels
        .iter()
        .filter(|(key, _)| !OF_ONE_POD.contains(&key.as_str()));
    common
        .map(|(key, value)| format!("{key}={value}"))
        .collect::<Vec<_>>()
        .join(",")
}

/// Returns the external address. Returns the internal one if there is no other or `internal` is
/// set.
fn address_of(node: &Value, internal: bool) -> Option<String> {
    let of = |kind: &str| {
        let entries = items(&node["status"]["addresses"])
            .iter()
            .filter(|entry| entry["type"] == kind);
        entries
            .filter_map(|entry| entry["address"].as_str())
            .find(|address| !address.is_empty())
            .map(str::to_owned)
    };

    if !internal && let Some(external) = of("ExternalIP") {
        return Some(external);
    }
    of("InternalIP")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn address(addresses: Value, internal: bool) -> Option<String> {
        address_of(&json!({"status": {"addresses": addresses}}), internal)
    }

    #[test]
    fn prefers_the_external_address() {
        let both = json!([
            {"type": "Hostname", "address": "node-1"},
            {"type": "InternalIP", "address": "10.0.0.1"},
            {"type": "ExternalIP", "address": "203.0.113.1"},
        ]);
        assert_eq!(address(both.clone(), false).as_deref(), Some("203.0.113.1"));
        assert_eq!(address(both, true).as_deref(), Some("10.0.0.1"));
        let internal = json!([{"type": "InternalIP", "address": "10.0.0.1"}]);
        assert_eq!(address(internal, false).as_deref(), Some("10.0.0.1"));
        let external = json!([{"type": "ExternalIP", "address": "203.0.113.1"}]);
        assert_eq!(
            address(external, true),
            None,
            "the internal address was requested"
        );
        assert_eq!(address(json!([]), false), None);
    }

    #[test]
    fn the_selector_contains_only_common_labels() {
        let labels = [
            ("app", "portcullis"),
            ("pod-template-hash", "5d4f"),
            ("tier", "edge"),
        ];
        let labels = labels.map(|(key, value)| (key.to_owned(), value.to_owned()));
        assert_eq!(
            selector(&BTreeMap::from(labels)),
            "app=portcullis,tier=edge"
        );
    }
}
