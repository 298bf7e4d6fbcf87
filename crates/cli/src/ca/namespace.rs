//! `ca create-namespace`. The namespace holds the key of the root, so it must belong to no set of manifests that a tool
//! deletes or prunes.

use std::process::ExitCode;

use anyhow::Context as _;
use http::Method;
use portcullis_kube::{ApiError, Collection};
use serde_json::{Value, json};

use super::Context;

pub async fn create(context: &Context) -> anyhow::Result<ExitCode> {
    let name = &context.root.storage_namespace;
    let all = Collection::new(&["v1"], "namespaces");
    let api = portcullis_kube::connect(context.kubeconfig.as_deref()).await?;
    let write = async |method, path: &str, media_type, body: Value| {
        api.write(method, path, media_type, body.to_string().into())
            .await
    };
    match api.get(&all.path_of(name)).await {
        Err(ApiError::Refused { code: 404, .. }) => {
            let namespace =
                json!({ "apiVersion": "v1", "kind": "Namespace", "metadata": { "name": name } });
            match write(Method::POST, &all.path(&[]), "application/json", namespace).await {
                Ok(_) | Err(ApiError::Refused { code: 409, .. }) => {
                    outln!("Created namespace {name}.")
                }
                Err(error) => {
                    return Err(error).with_context(|| format!("cannot create namespace {name}"));
                }
            }
        }
        found => {
            let found: Value = serde_json::from_slice(
                &found.with_context(|| format!("cannot read namespace {name}"))?,
            )?;
            anyhow::ensure!(
                found["status"]["phase"] != "Terminating",
                "namespace {name} is being deleted: try again when it no longer exists"
            );
            // Earlier charts rendered it with this annotation. Tools that have applied it would now prune it.
            if found["metadata"]["annotations"]["helm.sh/resource-policy"] == "keep" {
                let patch = json!({ "metadata": { "annotations": {
                    "argocd.argoproj.io/sync-options": "Prune=false,Delete=false",
                    "kustomize.toolkit.fluxcd.io/prune": "disabled",
                    "kubectl.kubernetes.io/last-applied-configuration": null,
                }}});
                let patched = write(
                    Method::PATCH,
                    &all.path_of(name),
                    "application/merge-patch+json",
                    patch,
                )
                .await;
                patched.with_context(|| format!("cannot protect namespace {name} from pruning"))?;
            }
            outln!("Namespace {name} exists.");
        }
    }
    Ok(ExitCode::SUCCESS)
}
