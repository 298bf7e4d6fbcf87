//! Finds a gateway's pods. Chart values can change any name and label, so pods are recognized by
//! their containers.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{anyhow, bail};
use portcullis_base::names::object::ObjectName;
use portcullis_kube::{ApiError, Collection};
use serde_json::Value;

use super::ClusterClient;
use crate::admin::PORT;
use crate::arguments::CONTROLLER;

/// The manifests and the chart set at least one of these.
const LABELS: [&str; 2] = [
    "app.kubernetes.io/name=portcullis",
    "app.kubernetes.io/component=controller",
];
const INSTANCE: &str = "app.kubernetes.io/instance";
/// The namespaces that are searched after the context's own, if the user may not list pods in all
/// namespaces.
const USUAL_NAMESPACES: [&str; 2] = ["portcullis", "ingress-nginx"];

/// A pod that runs the gateway.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Replica {
    pub pod: ObjectName,
    /// The pod's ServiceAccount.
    pub account: ObjectName,
    /// Whether its container is started with `secret-access: granted`.
    pub needs_grants: bool,
    pub node: String,
    pub is_ready: bool,
    /// The pod's phase, unless it is `Running`.
    pub not_running: Option<String>,
    pub admin_port: u16,
    /// The Helm release, or an empty string if the pod has none.
    instance: String,
}

impl ClusterClient {
    /// Returns the gateway's pods sorted by name, except those that are terminating or have exited.
    /// Fails unless exactly one gateway is found.
    pub async fn replicas(&self) -> anyhow::Result<Vec<Replica>> {
        let found = match (self.list(self.namespace.as_deref()).await, &self.namespace) {
            (
                Err(ApiError::Refused {
                    code: 403, message, ..
                }),
                Some(namespace),
            ) => {
                bail!(
                    "this command requires the verb list on pods in namespace {namespace}: \
                     {message}"
                )
            }
            (
                Err(ApiError::Refused {
                    code: 403, message, ..
                }),
                None,
                // A user without cluster-wide access may still be allowed to list pods in the gateway's
                // namespace.
            ) => self.search_usual_namespaces().await.ok_or_else(|| {
                anyhow!(
                    "this command requires the verb list on pods; name the gateway's namespace \
                     with -n: {message}"
                )
            })?,
            (found, _) => found?,
        };

        // Pods belong to the same gateway if they share a namespace and a Helm release.
        let gateways: BTreeSet<_> = found.iter().map(Replica::flags).collect();
        match gateways.len() {
            1 => Ok(found),
            0 => bail!(
                "no pod of a gateway was found in {}: check the context, or select the pods with \
                 -n NAMESPACE and -l LABELS",
                self.namespace
                    .as_ref()
                    .map_or("the cluster".into(), |name| format!("namespace {name}"))
            ),
            _ => bail!(
                "the cluster has several gateways: select one with {}. With certs wait, also \
                 write the Secret as NAMESPACE/NAME",
                Vec::from_iter(gateways).join(", or ")
            ),
        }
    }

    async fn search_usual_namespaces(&self) -> Option<Vec<Replica>> {
        for namespace in [self.api.client().default_namespace()]
            .into_iter()
            .chain(USUAL_NAMESPACES)
        {
            if let Ok(found @ [_, ..]) = self.list(Some(namespace)).await.as_deref() {
                return Some(found.to_vec());
            }
        }
        None
    }

    async fn list(&self, namespace: Option<&str>) -> Result<Vec<Replica>, ApiError> {
        let selectors = match self.selector.as_deref() {
            Some(selector) => vec![selector],
            None => LABELS.to_vec(),
        };

        // A pod can match both selectors, and is listed once.
        let mut found = BTreeMap::new();
        for labels in selectors {
            let mut pods = Collection::new(&["v1"], "pods").with_labels(labels);
            if let Some(namespace) = namespace {
                pods = pods.in_namespace(namespace);
            }
            let page: Value = serde_json::from_slice(&self.api.get(&pods.path(&[])).await?)
                .map_err(|_| ApiError::Unreadable)?;
            found.extend(
                list(&page, "items")
                    .iter()
                    .filter_map(Replica::from_pod)
                    .map(|replica| (replica.pod.clone(), replica)),
            );
        }
        Ok(found.into_values().collect())
    }
}

impl Replica {
    /// Reads a pod. Returns `None` if it is terminating, has exited, or runs no gateway.
    pub(super) fn from_pod(pod: &Value) -> Option<Self> {
        let metadata = &pod["metadata"];
        let status = &pod["status"];
        let phase = string(status, "phase");
        if metadata["deletionTimestamp"].is_string() || matches!(phase, "Succeeded" | "Failed") {
            return None;
        }

        let container = list(&pod["spec"], "containers")
            .iter()
            .find(|container| is_gateway(container))?;
        Some(Self {
            pod: ObjectName::new(string(metadata, "namespace"), string(metadata, "name")),
            account: ObjectName::new(
                string(metadata, "namespace"),
                string(&pod["spec"], "serviceAccountName"),
            ),
            needs_grants: needs_grants(container),
            node: string(&pod["spec"], "nodeName").into(),
            is_ready: list(status, "conditions")
                .iter()
                .any(|condition| condition["type"] == "Ready" && condition["status"] == "True"),
            not_running: (phase != "Running").then(|| phase.into()),
            admin_port: admin_port(container).unwrap_or(PORT),
            instance: string(&metadata["labels"], INSTANCE).into(),
        })
    }

    /// Returns the flags that select this replica's gateway.
    fn flags(&self) -> String {
        match self.instance.as_str() {
            "" => format!("-n {} -l '!{INSTANCE}'", self.pod.namespace),
            instance => format!("-n {} -l {INSTANCE}={instance}", self.pod.namespace),
        }
    }
}

fn string<'a>(value: &'a Value, key: &str) -> &'a str {
    value[key].as_str().unwrap_or_default()
}

fn list<'a>(value: &'a Value, key: &str) -> &'a [Value] {
    value[key].as_array().map_or(&[], Vec::as_slice)
}

fn arguments(container: &Value) -> Vec<&str> {
    list(container, "command")
        .iter()
        .chain(list(container, "args"))
        .filter_map(Value::as_str)
        .collect()
}

fn is_gateway(container: &Value) -> bool {
    let arguments = arguments(container);
    let is_our_image = string(container, "image").contains("portcullis");
    match arguments.as_slice() {
        ["serve", ..] => is_our_image || arguments.contains(&"--source=kubernetes"),
        [program, "serve", ..] => program.ends_with("portcullis"),
        [CONTROLLER, ..] => is_our_image,
        _ => false,
    }
}

fn needs_grants(container: &Value) -> bool {
    let arguments = arguments(container);
    arguments.contains(&"--secret-access=granted")
        || arguments
            .windows(2)
            .any(|pair| pair == ["--secret-access", "granted"])
        || list(container, "env")
            .iter()
            .any(|entry| entry["name"] == "PORTCULLIS_SECRET_ACCESS" && entry["value"] == "granted")
}

/// Returns the admin port from the last flag, or else from the environment variable, or else from
/// the container port named `admin`.
fn admin_port(container: &Value) -> Option<u16> {
    let words: Vec<_> = arguments(container)
        .into_iter()
        .flat_map(|word| word.splitn(2, '='))
        .collect();
    let flag = words.windows(2).rev().find_map(|pair| match pair {
        ["--admin-port" | "--healthz-port", port] => port.parse().ok(),
        _ => None,
    });

    let named = |key, name: &str| {
        list(container, key)
            .iter()
            .find(|entry| entry["name"] == name)
    };
    flag.or_else(|| {
        string(named("env", "PORTCULLIS_ADMIN_PORT")?, "value")
            .parse()
            .ok()
    })
    .or_else(|| {
        named("ports", "admin")?["containerPort"]
            .as_u64()?
            .try_into()
            .ok()
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn port(container: &Value) -> Option<u16> {
        let sidecar = json!({ "image": "other", "args": ["serve", "--admin-port=1"] });
        let pod = json!({ "spec": { "containers": [sidecar, container] }, "status": { "phase": "Running" } });
        Replica::from_pod(&pod).map(|it| it.admin_port)
    }

    #[test]
    fn gateways_are_recognized_by_their_container() {
        let ports = json!([{ "name": "admin", "containerPort": 9002 }]);
        for (container, expected) in [
            (
                json!({ "image": "edge:1", "args": ["serve", "--source=kubernetes"] }),
                Some(10254),
            ),
            (
                json!({ "image": "portcullis", "args": ["serve", "--admin-port=1", "--admin-port", "9000"] }),
                Some(9000),
            ),
            (
                json!({ "image": "portcullis", "args": [CONTROLLER, "--healthz-port=9001"] }),
                Some(9001),
            ),
            (
                json!({ "command": ["/usr/bin/portcullis"], "args": ["serve"], "ports": ports }),
                Some(9002),
            ),
            (
                json!({ "image": "ingress-nginx/controller", "args": [CONTROLLER] }),
                None,
            ),
            (
                json!({ "image": "portcullis", "args": ["ca", "serve", "--source=kubernetes"] }),
                None,
            ),
            (
                json!({ "image": "portcullis", "args": ["tickets", "rotate"] }),
                None,
            ),
        ] {
            assert_eq!(port(&container), expected, "{container}");
        }
    }
}
