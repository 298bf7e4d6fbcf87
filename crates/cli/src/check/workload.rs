//! The flags and environment variables of a gateway in a cluster. They take precedence over its
//! ConfigMap, and the chart uses them for the classes, the mesh and the TCP services.

use std::ffi::OsString;

use anyhow::{Context, anyhow};
use clap::{Args, Command, FromArgMatches};
use portcullis_base::names::object::ObjectName;
use portcullis_kube::Api;
use portcullis_settings::flags::ServeArgs;
use portcullis_settings::load::SettingsInputs;
use serde_json::Value;

use crate::arguments::{CONTROLLER, translated};
use crate::examine::workloads;

/// Returns the flags and variables of the workload that uses `config_map`, and warns about those
/// that only exist in its pods.
pub(super) async fn inputs(api: &Api, config_map: &ObjectName) -> anyhow::Result<SettingsInputs> {
    let namespace = &*config_map.namespace;
    let mut users = Vec::new();
    for workload in workloads::list(api, namespace).await? {
        let name = workload["metadata"]["name"].as_str().unwrap_or_default();
        for container in workloads::containers(&workload) {
            let container = Container::new(container, namespace);
            if container.uses(&config_map.to_string()) {
                users.push((ObjectName::new(namespace, name), container));
            }
        }
    }

    let mut users = users.into_iter();
    let (name, mut container) = users.next().with_context(|| {
        format!("no Deployment or DaemonSet in namespace {namespace} uses ConfigMap {config_map}")
    })?;
    for (other, _) in users {
        errln!("warning: workload {other} uses the ConfigMap too, but its flags are not checked");
    }

    let inputs = container
        .parse()
        .with_context(|| format!("cannot read the flags of {name}"))?;
    if !container.unknown.is_empty() {
        let unknown = container.unknown.join(", ");
        errln!("warning: checking without {unknown}, which only the gateway's pods can read");
    }
    Ok(inputs)
}

/// A container's arguments and variables, with `$(NAME)` expanded.
#[derive(Default)]
struct Container {
    /// The arguments from `serve` on.
    arguments: Vec<String>,
    variables: Vec<(String, String)>,
    /// The sources of settings that are left out, because only a pod has their values.
    unknown: Vec<String>,
}

impl Container {
    fn new(spec: &Value, namespace: &str) -> Self {
        let mut container = Self::default();
        for variable in spec["env"].as_array().into_iter().flatten() {
            let name = variable["name"].as_str().unwrap_or_default().to_owned();
            let source = &variable["valueFrom"];
            let value = if source["fieldRef"]["fieldPath"] == "metadata.namespace" {
                Some(namespace.to_owned())
            } else if source.is_null() {
                container.expand(variable["value"].as_str().unwrap_or_default())
            } else {
                None
            };
            match value {
                Some(value) => container.variables.push((name, value)),
                None if name.starts_with("PORTCULLIS_") => container.unknown.push(name),
                None => {}
            }
        }
        if !spec["envFrom"].is_null() {
            container.unknown.push("envFrom".into());
        }

        let words = workloads::command_line(spec);
        for word in words.skip_while(|word| !["serve", CONTROLLER].contains(word)) {
            match container.expand(word) {
                Some(word) => container.arguments.push(word),
                None => container.unknown.push(word.into()),
            }
        }
        container
    }

    /// Returns `None` if `text` refers to a variable whose value is unknown.
    fn expand(&self, text: &str) -> Option<String> {
        let mut text = text.to_owned();
        for (name, value) in &self.variables {
            text = text.replace(&format!("$({name})"), value);
        }
        (!text.contains("$(")).then_some(text)
    }

    /// Does not use the parser, so that a gateway with an invalid flag is still found.
    fn uses(&self, config_map: &str) -> bool {
        let words = self.arguments.iter().flat_map(|word| word.split('='));
        let words = Vec::from_iter(words);
        let variable = ("PORTCULLIS_CONFIGMAP".into(), config_map.into());
        words
            .array_windows()
            .any(|pair| *pair == ["--configmap", config_map])
            || self.variables.contains(&variable)
    }

    fn parse(&mut self) -> anyhow::Result<SettingsInputs> {
        let words = self.arguments.iter().map(OsString::from);
        let arguments = translated(["portcullis".into()].into_iter().chain(words).collect());
        let matches = ServeArgs::augment_args(Command::new("serve"))
            .try_get_matches_from(arguments.into_iter().skip(1))
            // The other lines are usage hints for a command line.
            .map_err(|error| anyhow!("{}", error.to_string().lines().next().unwrap_or_default()))?;

        let variables = self.variables.iter();
        let variables = variables.map(|(name, value)| (name.into(), value.into()));
        let mut inputs = ServeArgs::from_arg_matches(&matches)?.inputs(variables);
        if let Some(file) = inputs.file.take() {
            self.unknown.push(file.display().to_string());
        }
        Ok(inputs)
    }
}
