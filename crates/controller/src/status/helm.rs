//! Records the Helm release as the owner of GatewayClasses that a user has created by hand.
//!
//! The chart cannot create a class before the CRDs exist, and `helm upgrade` refuses an existing
//! object with the same name that lacks Helm's label and annotations.

use std::collections::HashSet;
use std::sync::Arc;

use kube::api::{ListParams, Patch, PatchParams};
use kube::{Client, Error};
use portcullis_store::objects::{Kind, ObjectName};
use serde_json::json;
use tokio::time::timeout;

use super::api::{REQUEST_TIMEOUT, api_resource, objects};
use super::wanted::DesiredStatus;

const RELEASE: &str = "meta.helm.sh/release-name";

#[derive(Default)]
pub(super) struct Adoption {
    /// The uids of the classes that need no further attempt.
    done: HashSet<Arc<str>>,
}

impl Adoption {
    /// Marks each of the chart's classes as owned by the release, once. Otherwise `helm upgrade`
    /// would refuse a class that a user has created.
    pub async fn reconcile(&mut self, client: &Client, wanted: &DesiredStatus) {
        let Some(release) = &wanted.settings.helm_release else {
            return;
        };

        let ours = wanted
            .gateway_assessments
            .classes
            .keys()
            .filter_map(|name| wanted.classes.get(name));
        let chart_classes = &wanted.settings.helm_gateway_classes;
        for class in ours {
            let is_in_chart = chart_classes.iter().any(|name| **name == *class.name.name);
            if !is_in_chart || self.done.contains(&class.uid) {
                continue;
            }

            let adoption = adopt(client, class.api_version, &class.name.name, release);
            match timeout(REQUEST_TIMEOUT, adoption).await {
                Ok(Ok(())) => {}
                Ok(Err(Error::Api(status))) if status.code == 403 => {
                    tracing::warn!(class = %class.name, error = status.message, "cannot record the Helm release of a GatewayClass");
                }
                // Unlike a missing permission, other errors are retried in the next pass.
                Ok(Err(_)) | Err(_) => continue,
            }
            self.done.insert(class.uid.clone());
        }
    }
}

/// Adds Helm's label and annotations to a class, unless it already belongs to a release.
async fn adopt(
    client: &Client,
    api_version: &str,
    name: &str,
    release: &ObjectName,
) -> Result<(), Error> {
    let classes = objects(client, &api_resource(Kind::GatewayClass, api_version), "");

    // The gateway has permission to list objects, but not to get them.
    let found = classes
        .list_metadata(&ListParams::default().fields(&format!("metadata.name={name}")))
        .await?;

    for metadata in found.items.into_iter().map(|class| class.metadata) {
        let annotations = metadata.annotations.unwrap_or_default();
        if !annotations.contains_key(RELEASE) {
            let marks = json!({ "metadata": {
                "resourceVersion": metadata.resource_version,
                "labels": { "app.kubernetes.io/managed-by": "Helm" },
                "annotations": { RELEASE: *release.name, "meta.helm.sh/release-namespace": *release.namespace },
            }});
            classes
                .patch(name, &PatchParams::default(), &Patch::Merge(marks))
                .await?;
            tracing::info!(class = name, %release, "recorded the Helm release as the owner of a GatewayClass");
        }
    }
    Ok(())
}
