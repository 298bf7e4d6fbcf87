//! Deployments and DaemonSets, whose containers have a controller's flags.

use anyhow::Context;
use portcullis_kube::{Api, Collection, List};
use serde_json::Value;

/// Lists the workloads of `namespace`, or of the whole cluster.
pub(crate) async fn list(api: &Api, namespace: Option<&str>) -> anyhow::Result<Vec<Value>> {
    let mut workloads = Vec::new();
    for plural in ["deployments", "daemonsets"] {
        let mut collection = Collection::new(&["apps/v1"], plural);
        if let Some(namespace) = namespace {
            collection = collection.in_namespace(namespace);
        }

        let mut list = List::new(api.clone(), collection);
        loop {
            let page = list
                .next_page()
                .await
                .with_context(|| format!("cannot list {plural}"))?;
            workloads.extend(
                page.objects
                    .iter()
                    .filter_map(|object| serde_json::to_value(&object.document).ok()),
            );
            if page.completes.is_some() {
                break;
            }
        }
    }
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
