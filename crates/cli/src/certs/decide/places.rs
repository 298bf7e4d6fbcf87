//! The places that list rejected and accepted serial numbers: an annotation, a setting in the
//! ConfigMap, or a file in the state directory.

use std::os::unix::fs::{MetadataExt, fchown};
use std::path::Path;

use anyhow::{Context, bail};
use http::Method;
use portcullis_admin::api::renewal::{RenewalRequest, RequestPlace};
use portcullis_base::names::object::ObjectName;
use portcullis_base::state_files;
use portcullis_kube::Collection;
use portcullis_store::decisions::{Decision, Decisions, FILE};
use serde_json::{Value, json};

use crate::cluster::ClusterClient;
use crate::report::TargetArgs;
use crate::restart::local_supervisor;

pub struct SerialList<'a> {
    decision: Decision,
    source: ObjectName,
    place: Place<'a>,
}

enum Place<'a> {
    StateDir(&'a Path),
    /// The path of a Secret or a ConfigMap on the API server.
    Annotation(ClusterClient, String),
    Setting(ClusterClient, String),
}

impl<'a> SerialList<'a> {
    pub fn open(
        decision: Decision,
        request: &'a RenewalRequest,
        target: &TargetArgs,
    ) -> anyhow::Result<Self> {
        let (namespace, name) = &request.source;
        let path = |plural, namespace: &str, name: &str| {
            Collection::new(&["v1"], plural)
                .in_namespace(namespace)
                .path_of(name)
        };

        // If the admin port was addressed directly, this uses the current context, as kubectl does.
        let connect = || ClusterClient::connect(&target.cluster);
        let place = match &request.place {
            Some(RequestPlace::StateDir(folder)) if !target.cluster.is_used() => {
                local_supervisor(&target.admin.get("/api/v1/status")?).ok()
                    .context("the gateway runs on another machine or in a container: run the command there")?;
                Place::StateDir(folder)
            }
            Some(RequestPlace::Secret) => {
                Place::Annotation(connect()?, path("secrets", namespace, name))
            }
            Some(RequestPlace::ConfigMap(namespace, name)) => {
                Place::Setting(connect()?, path("configmaps", namespace, name))
            }
            Some(RequestPlace::StateDir(_)) | None => bail!(
                "the gateway has no ConfigMap or state directory that the command can write: set {}: \"{}\"",
                decision.setting(),
                request.serials.join(",")
            ),
        };
        Ok(Self {
            decision,
            source: ObjectName::of_stored(namespace, name),
            place,
        })
    }

    /// Adds `serials` to the list, and returns what it was before.
    pub fn add(&self, serials: &[String]) -> anyhow::Result<Option<String>> {
        let earlier = self.read()?;
        let mut all = Vec::from_iter(
            earlier
                .iter()
                .flat_map(|text| text.split(','))
                .map(str::trim),
        );
        all.retain(|known| !known.is_empty() && !serials.iter().any(|new| new == known));
        all.extend(serials.iter().map(String::as_str));
        self.write(Some(all.join(",")))?;
        Ok(earlier)
    }

    fn read(&self) -> anyhow::Result<Option<String>> {
        let get = |cluster: &ClusterClient, path: &str| {
            anyhow::Ok(serde_json::from_slice::<Value>(
                &cluster.run(cluster.api.get(path))?,
            )?)
        };
        let text = |value: &Value| value.as_str().map(String::from);
        Ok(match &self.place {
            Place::StateDir(folder) => read_file(folder)?
                .serials(self.decision, &self.source)
                .map(String::from),
            Place::Annotation(cluster, path) => {
                text(&get(cluster, path)?["metadata"]["annotations"][self.decision.annotation()])
            }
            Place::Setting(cluster, path) => {
                text(&get(cluster, path)?["data"][self.decision.setting()])
            }
        })
    }

    pub fn write(&self, serials: Option<String>) -> anyhow::Result<()> {
        let (cluster, path, patch) = match &self.place {
            Place::StateDir(folder) => {
                let mut all = read_file(folder)?;
                all.set(self.decision, &self.source, serials);
                return write_file(folder, &all).with_context(|| advice("write", folder));
            }
            Place::Annotation(cluster, path) => (
                cluster,
                path,
                json!({ "metadata": { "annotations": { self.decision.annotation(): serials } } }),
            ),
            Place::Setting(cluster, path) => (
                cluster,
                path,
                json!({ "data": { self.decision.setting(): serials } }),
            ),
        };
        let media_type = "application/merge-patch+json";
        cluster.run(cluster.api.write(
            Method::PATCH,
            path,
            media_type,
            patch.to_string().into(),
        ))?;
        Ok(())
    }
}

fn read_file(folder: &Path) -> anyhow::Result<Decisions> {
    Decisions::read(folder).with_context(|| advice("read", folder))
}

fn write_file(folder: &Path, all: &Decisions) -> anyhow::Result<()> {
    state_files::create_folder(folder)?;
    let staged = state_files::stage(folder, &serde_json::to_vec(all)?)?;

    // With sudo, the gateway's user must still be able to read the file.
    if rustix::process::geteuid().is_root() {
        let owner = folder.metadata()?;
        fchown(staged.as_file(), Some(owner.uid()), Some(owner.gid()))?;
    }
    staged.persist(folder.join(FILE))?;
    Ok(state_files::sync_folder(folder)?)
}

fn advice(verb: &str, folder: &Path) -> String {
    format!(
        "cannot {verb} {}, which may require sudo",
        folder.join(FILE).display()
    )
}
