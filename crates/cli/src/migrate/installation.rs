//! Combines the controller in the input with the chart values and the class that the user gave.

use std::collections::BTreeSet;

use portcullis_base::diagnostics::{Diagnostic, Reason, Severity};
use portcullis_compile::is_served;
use portcullis_settings::Settings;
use portcullis_settings::choices::SourceKind;
use portcullis_settings::load::{LoadedSettings, Notice};
use portcullis_store::Event;
use portcullis_store::routes::Class;
use serde_json::json;

use super::chart::ChartValues;
use super::controller::{NginxController, difference};
use super::deployed::Deployed;
use super::discovery::{self, Candidate};
use super::input::{MigrationInput, decode};
use super::release::Release;
use super::services::{GatewayPorts, OldService};
use super::settings::is_difference;
use super::workload::selects;
use crate::examine::{OfflineGateway, examine_batch};

/// The known facts about ingress-nginx, and the settings of a gateway that replaces it.
pub(super) struct Installation {
    pub controller: NginxController,
    /// `None` if the input does not have the controller's workload.
    pub deployed: Option<Deployed>,
    /// The values from `--values`, or else the chart's defaults.
    pub values: ChartValues,
    pub has_values: bool,
    /// The class by which users know the installation.
    pub class_name: String,
    /// The IngressClasses that the workload serves.
    pub ingress_classes: Vec<String>,
    /// The release that replaces the installation.
    pub release: Release,
    /// The gateway's resulting settings.
    pub settings: Settings,
    /// Flags, ConfigMap keys and chart values with a different effect.
    pub differences: Vec<Diagnostic>,
}

impl Installation {
    /// Derives the gateway's settings from the ingress-nginx installation. A workload in the input
    /// takes precedence over `values`.
    pub async fn read(
        input: &MigrationInput,
        values: Option<ChartValues>,
        ingress_class: Option<String>,
        controller_class: Option<String>,
    ) -> anyhow::Result<Self> {
        let found = find(input, values.as_ref(), ingress_class, controller_class).await?;
        let class_name = found.class_name().to_owned();
        let Candidate {
            mut controller,
            ingress_classes,
        } = found;
        let has_values = values.is_some();
        let mut values = values.unwrap_or_default();

        let mut differences = values.differences()?;
        differences.extend(read_config_maps(input, &mut controller, &mut values).await?);

        let (loaded, left_out) = controller.load()?;
        let LoadedSettings {
            mut settings,
            notices,
            ..
        } = loaded;
        differences.extend(left_out);
        let notices = notices
            .iter()
            .filter(|notice| is_difference(notice, &controller))
            .map(Notice::diagnostic);
        // A `stream-snippet` with `listen` opens ports that the gateway will not serve, which is an
        // error. Any other difference is at least a warning.
        let streams = controller.config.get("stream-snippet");
        let loses_ports = streams.is_some_and(|text| text.contains("listen"));
        for mut notice in notices {
            notice.severity = if loses_ports && notice.field == "stream-snippet" {
                Severity::Error
            } else {
                notice.severity.max(Severity::Warning)
            };
            differences.push(notice);
        }

        if !has_values && controller.workload.is_none() {
            // The flags are unknown, so passthrough is assumed in order to report as much as
            // possible.
            settings.enable_ssl_passthrough = true;
        }

        let ports = GatewayPorts {
            settings: &settings,
            streams: values.stream_ports(),
        };
        let release = Release::for_class(&class_name);
        let deployed = Deployed::read(input, &controller, &release, &ports).await?;
        let services = deployed.iter().flat_map(|deployed| &deployed.services);
        differences.extend(services.flat_map(OldService::lost_ports));

        Ok(Self {
            controller,
            deployed,
            values,
            has_values,
            release,
            class_name,
            ingress_classes,
            settings,
            differences,
        })
    }

    /// Returns whether the input has the controller's workload or its values.
    pub fn is_known(&self) -> bool {
        self.has_values || self.deployed.is_some()
    }

    /// Compiles the input's objects as this installation's gateway would.
    pub async fn examine(&self, input: MigrationInput) -> anyhow::Result<OfflineGateway> {
        let mut settings = self.settings.clone();
        let mut chart_objects = Vec::new();
        if let MigrationInput::Folders(_) = input {
            // The default class is rarely among the manifests.
            settings.watch_ingress_without_class = true;
            chart_objects = self.values.objects(&mut settings);

            // Without a known controller, the files are treated like a manifest folder, in which
            // all objects are meant for this gateway.
            if !self.is_known() {
                settings.source = SourceKind::Directory;
            }
        }

        let mut batch = input.objects(&settings).await?;
        // An object that cannot be read is reported as unread, not through the paths that would
        // fail closed.
        batch
            .events
            .retain(|event| !matches!(event, Event::Close(_)));
        // The chart's objects come first, so that the input's objects replace them.
        let chart_events = chart_objects
            .iter()
            .flat_map(|object| decode(&object.to_string()).0)
            .map(Event::Apply);
        batch.events = chart_events.chain(batch.events).collect();
        examine_batch(batch, settings)
    }

    /// Reports what the gateway would serve, although ingress-nginx does not.
    pub fn exposures(&self, examined: &OfflineGateway) -> Vec<Diagnostic> {
        let mut found = Vec::new();
        let Some(deployed) = &self.deployed else {
            return found;
        };

        for service in &deployed.services {
            if selects(&service.selector, &self.release.selector()) {
                let message = "would select the new pods as soon as they start. Add a label of \
                               ingress-nginx to its selector";
                let field = format!("Service {}", service.name());
                found.push(error(field, Reason::ExclusiveValue, message));
            }
        }

        // The API server gives the default class only to new Ingresses. The gateway also serves
        // the older ones, which can belong to another controller.
        let is_default = |name: &String| {
            let class = examined.store.ingress_class(name);
            class.is_some_and(|class| class.default)
        };
        if self.settings.watch_ingress_without_class || !self.ingress_classes.iter().any(is_default)
        {
            return found;
        }
        for ingress in &examined.ingresses {
            let name = &ingress.metadata.name;
            let set = examined.store.routes_of(name);
            // An Ingress without a creation time is not in a cluster yet.
            if ingress.metadata.created.is_some() && set.is_some_and(|set| set.class == Class::None)
            {
                let message = "has no class, so this ingress-nginx ignores it. The gateway would \
                               serve it, because its class is the default: set ingressClassName";
                found.push(error(
                    format!("Ingress {name}"),
                    Reason::NoIngressClass,
                    message,
                ));
            }
        }
        found
    }
}

fn error(field: String, reason: Reason, message: &str) -> Diagnostic {
    Diagnostic::general(Severity::Error, field, reason, message.to_owned())
}

/// Returns the installation in the input that has these classes. Without one, `values` and the
/// classes describe it.
async fn find(
    input: &MigrationInput,
    values: Option<&ChartValues>,
    ingress_class: Option<String>,
    controller_class: Option<String>,
) -> anyhow::Result<Candidate> {
    let candidates = discovery::find(input).await?;
    let class = ingress_class.as_deref().or_else(|| values?.class_name());
    let described = values.map(ChartValues::controller).unwrap_or_default();

    let mut found = match discovery::select(&candidates, class, controller_class.as_deref())? {
        Some(mut found) => {
            // These apply if the input does not have the ConfigMap.
            found.controller.config = described.config;
            found.controller.templates = described.templates;
            found
        }
        None => {
            // Without the controller's settings, a misspelled class would hide refusals. With
            // values or `--controller-class`, the user has described another installation.
            if values.is_none()
                && controller_class.is_none()
                && let (Some(class), Some(other)) = (class, candidates.first())
            {
                anyhow::bail!(
                    "ingress-nginx is installed for the class {:?}, not {class:?}: correct \
                     --ingress-class, or add --values or --controller-class for another \
                     installation",
                    other.class_name()
                );
            }

            let mut found = Candidate {
                controller: described,
                ingress_classes: Vec::from_iter(class.map(String::from)),
            };
            if let Some(class) = ingress_class {
                found.controller.flags.insert("ingress-class".into(), class);
            }
            found
        }
    };

    if let Some(name) = controller_class {
        found
            .controller
            .flags
            .insert("controller-class".into(), name);
    }
    Ok(found)
}

/// Fails if the controller name skips every Ingress that has an IngressClass, as a misspelled name
/// does. The report would otherwise show no refusals.
pub(super) fn check_controller_class(examined: &OfflineGateway) -> anyhow::Result<()> {
    let store = &examined.store;
    let settings = &examined.compiled.snapshot.settings;
    let mut others = BTreeSet::new();
    for set in store.routes() {
        if let Class::Named(name) = &set.class
            && let Some(class) = store.ingress_class(name)
        {
            if is_served(store, settings, set) {
                return Ok(());
            }
            others.insert(format!("{:?}", class.controller));
        }
    }

    // An installation may serve only Ingresses with the older annotation, or without a class.
    let own = store.ingress_class(&settings.ingress_class);
    anyhow::ensure!(
        others.is_empty() || own.is_some_and(|own| own.controller == settings.controller_class),
        "the classes of the Ingresses have the controller {}, not {:?}: correct --controller-class",
        Vec::from_iter(others).join(" or "),
        settings.controller_class
    );
    Ok(())
}

/// Reads the ConfigMaps that the controller's flags name, and reports those that are missing.
async fn read_config_maps(
    input: &MigrationInput,
    controller: &mut NginxController,
    values: &mut ChartValues,
) -> anyhow::Result<Vec<Diagnostic>> {
    let mut differences = Vec::new();

    // Each flag names a ConfigMap, whose data become either the settings or a chart value.
    for (flag, chart_value) in [
        ("configmap", None),
        ("tcp-services-configmap", Some("tcp")),
        ("udp-services-configmap", Some("udp")),
    ] {
        // A flag that is not set names no ConfigMap, so nothing is missing.
        let Some(name) = controller.object(flag) else {
            continue;
        };
        match (input.config_map(&name).await?, chart_value) {
            (Some(data), None) => {
                controller.config = data;
                controller.templates.clear();
            }
            (Some(data), Some(path)) => values.set(path, json!(data)),
            (None, _) => {
                let message = format!(
                    "ConfigMap {name} was not found, so its keys are not part of this report"
                );
                differences.push(difference(
                    format!("--{flag}"),
                    Reason::ConfigMapNotFound,
                    message,
                ));
            }
        }
    }

    Ok(differences)
}
