//! Deployments and DaemonSets, whose containers have a controller's flags.

use portcullis_kube::Api;
use serde_json::Value;

use super::listing::{DAEMON_SETS, DEPLOYMENTS};

/// Lists the workloads of `namespace`.
pub(crate) async fn list(api: &Api, namespace: &str) -> anyhow::Result<Vec<Value>> {
    let mut workloads = DEPLOYMENTS.list(api, Some(namespace)).await?;
    workloads.extend(DAEMON_SETS.list(api, Some(namespace)).await?);
    Ok(workloads)
}

pub(crate) fn containers(workload: &Value) -> impl Iterator<Item = &Value> {
    let containers = &workload["spec"]["template"]["spec"]["containers"];
    containers.as_array().into_iter().flatten()
}

/// Returns a container's `command`, followed by its `args`.
pub(crate) fn command_line(container: &Value) -> impl Iterator<Item = &str> {
    let lists = ["command", "args"]
        .into_iter()
        .filter_map(|list| container[list].as_array());
    lists.flatten().filter_map(Value::as_str)
}
