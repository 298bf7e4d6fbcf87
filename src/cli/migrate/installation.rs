//! Combines the controller in the input with the chart values and the class that the user gave.

use serde_json::json;

use super::chart::Values;
use super::controller::{Controller, difference};
use super::input::Input;
use crate::diagnostics::Diagnostic;
use crate::settings::Settings;
use crate::settings::choices::Source;
use crate::store::Store;

pub(super) struct Installation {
    controller: Controller,
    values: Values,
    /// The resulting settings of the gateway.
    pub settings: Settings,
    /// Flags, ConfigMap keys and chart values with a different effect.
    pub differences: Vec<Diagnostic>,
}

impl Installation {
    pub async fn read(
        input: &Input,
        values: Option<Values>,
        ingress_class: Option<String>,
        controller_class: Option<String>,
    ) -> anyhow::Result<Self> {
        let of_values = values.as_ref().map(Values::controller);
        let class = ingress_class.as_ref().or_else(|| of_values.as_ref()?.flags.get("ingress-class"));
        let found = input.controller(class.map(String::as_str)).await?.or(of_values);
        let is_unknown = found.is_none();
        let (mut controller, mut values) = (found.unwrap_or_default(), values.unwrap_or_default());
        controller.flags.extend(ingress_class.map(|class| ("ingress-class".into(), class)));
        controller.flags.extend(controller_class.map(|class| ("controller-class".into(), class)));

        let mut differences = values.differences()?;
        for flag in ["configmap", "tcp-services-configmap", "udp-services-configmap"] {
            let Some(name) = controller.object(flag) else { continue };
            match (input.config_map(&name).await?, flag.split_once('-')) {
                (Some(data), None) => controller.config = data,
                (Some(data), Some((protocol, _))) => values.set(protocol, json!(data)),
                (None, _) => {
                    let message =
                        format!("ConfigMap {name} was not found, so its keys are not part of this report");
                    differences.push(difference(format!("--{flag}"), "ConfigMapNotFound", message));
                }
            }
        }
        let (mut settings, of_settings) = controller.load()?;
        differences.extend(of_settings);
        if is_unknown {
            // The flags are unknown, so report as much as possible.
            settings.enable_ssl_passthrough = true;
        }
        if let Input::Folders { .. } = input {
            settings.source = Source::Directory;
        }
        Ok(Self { controller, values, settings, differences })
    }

    /// Returns the values file for the chart of Portcullis.
    pub fn values(&self, store: &Store) -> anyhow::Result<String> {
        let (mut values, mut settings) = (self.values.clone(), self.settings.clone());
        if store.ingress_class(&settings.ingress_class).is_some_and(|class| class.default) {
            values.set("controller.ingressClassResource.default", json!(true));
            // No default class exists between the removal of ingress-nginx and the next upgrade.
            settings.watch_ingress_without_class = true;
        }
        values.for_portcullis(&self.controller, &settings)
    }
}
