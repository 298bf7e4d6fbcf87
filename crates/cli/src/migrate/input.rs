//! Reads the objects of a migration from folders or from a cluster. Nothing is written to the
//! cluster.

use std::collections::BTreeMap;
use std::hash::RandomState;

use anyhow::Context;
use portcullis_base::diagnostics::Diagnostic;
use portcullis_base::names::object::ObjectName;
use portcullis_kube::Api;
use portcullis_settings::Settings;
use portcullis_sources::Batch;
use portcullis_sources::directory::DirectorySource;
use portcullis_sources::directory::content::decode_manifest;
use portcullis_sources::kubernetes::read_config_map;
use portcullis_store::objects::Object;
use serde_json::{Value, json};

use super::scalars::strings;
use super::scope;
use crate::examine::cluster::list_once;
use crate::examine::listing::Resource;
use crate::manifests::ManifestPaths;

pub(super) enum MigrationInput {
    Folders(ManifestPaths),
    Cluster(Api),
}

impl MigrationInput {
    /// Returns the objects of one kind, in `namespace` or everywhere.
    pub async fn list(
        &self,
        resource: Resource,
        namespace: Option<&str>,
    ) -> anyhow::Result<Vec<Value>> {
        match self {
            Self::Folders(ManifestPaths { paths, .. }) => {
                let mut objects = Vec::new();
                DirectorySource::visit(paths.clone(), &[resource.kind], &mut |object| {
                    // Other APIs use the same kinds, such as Calico's NetworkPolicy.
                    let version = object.get_str("apiVersion").unwrap_or_default();
                    let own_namespace = object.text_at(["metadata", "namespace"]);
                    if object.get_str("kind") == Some(resource.kind)
                        && resource.versions.contains(&version)
                        && namespace.is_none_or(|name| name == own_namespace.unwrap_or("default"))
                    {
                        objects.extend(serde_json::to_value(object));
                    }
                });
                Ok(objects)
            }
            Self::Cluster(api) => resource.list(api, namespace).await,
        }
    }

    /// Reads the data of one ConfigMap, which is needed before the other objects can be read.
    pub async fn config_map(
        &self,
        name: &ObjectName,
    ) -> anyhow::Result<Option<BTreeMap<String, String>>> {
        match self {
            Self::Folders(ManifestPaths { paths, .. }) => {
                let mut data = None;
                DirectorySource::visit(paths.clone(), &[&name.name], &mut |object| {
                    if object.get_str("kind") == Some("ConfigMap")
                        && object.text_at(["metadata", "name"]) == Some(&*name.name)
                        && object
                            .text_at(["metadata", "namespace"])
                            .unwrap_or("default")
                            == &*name.namespace
                    {
                        data.get_or_insert_with(|| strings(&json!(object.get("data"))));
                    }
                });
                Ok(data)
            }
            Self::Cluster(api) => {
                let found = read_config_map(api, name).await;
                Ok(found
                    .with_context(|| format!("cannot read ConfigMap {name}"))?
                    .map(|found| found.data))
            }
        }
    }

    /// Returns the objects that a gateway with these settings would read.
    pub async fn objects(self, settings: &Settings) -> anyhow::Result<Batch> {
        match self {
            Self::Folders(manifests) => {
                let mut batch = manifests.read(settings);
                scope::apply(&mut batch, settings);
                Ok(batch)
            }
            Self::Cluster(api) => list_once(api, settings).await,
        }
    }
}

/// Returns the objects in a manifest that this command wrote, and the problems with their fields.
pub(super) fn decode(text: &str) -> (Vec<Object>, Vec<Diagnostic>) {
    let content = decode_manifest(text.as_bytes(), &RandomState::new());
    (
        content
            .objects
            .into_iter()
            .map(|decoded| decoded.object)
            .collect(),
        content.diagnostics,
    )
}
