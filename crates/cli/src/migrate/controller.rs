//! The ingress-nginx installation: its flags and ConfigMap, from its Deployment or from its chart
//! values.

use std::collections::{BTreeMap, BTreeSet};

use clap::{Args, Command, FromArgMatches};
use portcullis_base::diagnostics::{Diagnostic, Reason, Severity};
use portcullis_base::names::object::ObjectName;
use portcullis_settings::flags::{INGRESS_NGINX_DEFAULTS, NGINX_CONTROLLER, ServeArgs};
use portcullis_settings::load::{ConfigMapSettings, LoadedSettings};
use serde_json::Value;

use super::workload::Workload;
use crate::arguments::CONTROLLER;
use crate::examine::workloads;

#[derive(Clone, Debug, Default)]
pub(super) struct NginxController {
    /// The flags by name, without the leading dashes.
    pub flags: BTreeMap<String, String>,
    /// The ConfigMap's `data`.
    pub config: BTreeMap<String, String>,
    /// The keys of `config` whose values are Helm templates. Only chart values have any.
    pub templates: BTreeSet<String>,
    /// The major and minor version in the image tag.
    pub version: Option<(u32, u32)>,
    /// `None` if only the chart values are known.
    pub workload: Option<Workload>,
}

impl NginxController {
    /// Reads a Deployment or DaemonSet. Returns `None` if it does not run ingress-nginx.
    pub fn from_workload(workload: Workload) -> Option<Self> {
        let controller = workload
            .containers()
            .find_map(|container| Self::from_container(container, workload.namespace()))?;
        Some(Self {
            workload: Some(workload),
            ..controller
        })
    }

    /// Reads a container's flags and version. Returns `None` if it does not run ingress-nginx.
    fn from_container(container: &Value, namespace: &str) -> Option<Self> {
        let mut words = workloads::command_line(container).peekable();
        words.find(|word| *word == CONTROLLER)?;

        let mut flags = BTreeMap::new();
        while let Some(word) = words.next() {
            // A flag is written as `--name=value`, as `--name value`, or alone as a switch.
            let (name, value) = match word.split_once('=') {
                Some(pair) => pair,
                None => {
                    let value = words.next_if(|next| !next.starts_with('-'));
                    (word, value.unwrap_or("true"))
                }
            };
            flags.insert(
                name.trim_start_matches('-').to_owned(),
                value.replace("$(POD_NAMESPACE)", namespace),
            );
        }

        Some(Self {
            flags,
            version: container["image"].as_str().and_then(version),
            ..Self::default()
        })
    }

    /// Returns whether this version's defaults forbid snippet annotations, which the gateway allows
    /// by default.
    pub fn forbids_snippets(&self) -> bool {
        let has_level = self.config.contains_key("annotations-risk-level");
        !self.config.contains_key("allow-snippet-annotations") && self.version >= Some((1, 9))
            || !has_level && self.version >= Some((1, 12))
    }

    pub fn class(&self) -> &str {
        self.flags
            .get("ingress-class")
            .map_or("nginx", String::as_str)
    }

    pub fn controller_class(&self) -> &str {
        self.flags
            .get("controller-class")
            .map_or(NGINX_CONTROLLER, String::as_str)
    }

    /// Returns the object that a flag such as `configmap` refers to.
    pub fn object(&self, flag: &str) -> Option<ObjectName> {
        let (namespace, name) = self.flags.get(flag)?.split_once('/')?;
        Some(ObjectName::new(namespace, name))
    }

    /// Removes the flags that would prevent the gateway from starting, and reports each.
    fn remove_invalid_flags(&mut self) -> Vec<Diagnostic> {
        let mut differences = Vec::new();
        self.flags.retain(|name, value| {
            let Err(error) = parse([(name, &*value)]) else {
                return true;
            };
            let message = format!(
                "{}. Remove or correct the flag: it prevents the start.",
                error.kind()
            );
            differences.push(difference(
                format!("--{name}"),
                Reason::UnsupportedFlag,
                message,
            ));
            false
        });
        differences
    }

    /// Returns the settings that the gateway would have, and the flags and keys that were left out.
    pub fn load(&mut self) -> anyhow::Result<(LoadedSettings, Vec<Diagnostic>)> {
        let mut differences = self.remove_invalid_flags();
        let mut inputs = parse(&self.flags)?.inputs([]);

        let name = self
            .object("configmap")
            // With chart values there is no ConfigMap, so messages name the value that holds its
            // keys.
            .unwrap_or_else(|| ObjectName::new("", "controller.config"));
        let mut data = self.config.clone();
        for key in &self.templates {
            data.remove(key);
            let message = "contains a template, which only Helm expands, so its effect is not \
                           part of this report";
            differences.push(difference(
                key.clone(),
                Reason::TemplateNotExpanded,
                message.into(),
            ));
        }

        inputs.config_map = Some(ConfigMapSettings { name, data });
        Ok((inputs.load()?, differences))
    }
}

fn version(image: &str) -> Option<(u32, u32)> {
    let (_, tag) = image.split('@').next()?.rsplit_once(":v")?;
    let mut numbers = tag.split('.').map(|number| number.parse().ok());
    let major = numbers.next()??;
    let minor = numbers.next()??;
    Some((major, minor))
}

fn parse<'a>(
    flags: impl IntoIterator<Item = (&'a String, &'a String)>,
) -> Result<ServeArgs, clap::Error> {
    let flags = flags
        .into_iter()
        .map(|(name, value)| format!("--{name}={value}"));
    let arguments = ["serve".to_owned(), format!("--{INGRESS_NGINX_DEFAULTS}")]
        .into_iter()
        .chain(flags);
    ServeArgs::from_arg_matches(
        &ServeArgs::augment_args(Command::new("serve")).try_get_matches_from(arguments)?,
    )
}

pub(super) fn difference(field: String, reason: Reason, message: String) -> Diagnostic {
    Diagnostic::general(Severity::Warning, field, reason, message)
}

pub(super) fn is_template(value: &str) -> bool {
    value.contains("{{")
}
