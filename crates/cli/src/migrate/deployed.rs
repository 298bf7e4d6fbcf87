//! The objects around the ingress-nginx workload that a migration keeps, copies or deletes.

use std::collections::BTreeMap;

use serde_json::Value;

use super::controller::NginxController;
use super::input::MigrationInput;
use super::network_policies::NetworkPolicies;
use super::release::Release;
use super::scalars::strings;
use super::services::{GatewayPorts, OldService};
use super::workload::{Labels, Workload, name, namespace};
use crate::examine::listing::{CONFIG_MAPS, SERVICES, WEBHOOKS};

/// Settings that name a ConfigMap of headers, and the chart values that create one.
pub(super) const HEADER_SETTINGS: [(&str, &str); 2] = [
    ("add-headers", "controller.addHeaders"),
    ("proxy-set-headers", "controller.proxySetHeaders"),
];

pub(super) struct Deployed {
    pub workload: Workload,
    /// The Services that bring traffic to the pods. The one in `--publish-service` is first.
    pub services: Vec<OldService>,
    /// The labels by which the workload and any Service select the pods.
    pub selected_labels: Labels,
    /// By setting, the headers whose ConfigMap would be removed with ingress-nginx.
    pub headers: BTreeMap<&'static str, Labels>,
    /// Whether the default backend would be removed with ingress-nginx.
    pub has_default_backend: bool,
    /// The ValidatingWebhookConfigurations that call the pods. Not read if Helm removes them.
    pub webhooks: Vec<String>,
    pub network_policies: NetworkPolicies,
    pub stream_ports: usize,
}

impl Deployed {
    /// Returns `None` if the input has no workload for `controller`.
    pub async fn read(
        input: &MigrationInput,
        controller: &NginxController,
        release: &Release,
        ports: &GatewayPorts<'_>,
    ) -> anyhow::Result<Option<Self>> {
        let Some(workload) = controller.workload.clone() else {
            return Ok(None);
        };
        let objects = input.list(SERVICES, Some(workload.namespace())).await?;
        let is_named_by = |flag: &str, object: &Value| {
            controller.flags.get(flag) == Some(&qualified_name(object))
        };

        let mut services: Vec<_> = objects
            .iter()
            .filter_map(|object| OldService::read(object, &workload, release, ports))
            .collect();
        let mut selected_labels = workload.selector();
        selected_labels.extend(services.iter().flat_map(|service| service.selector.clone()));
        let webhooks = read_webhooks(input, &workload, &services).await;

        services.retain(OldService::carries_traffic);
        services.sort_by_key(|service| !is_named_by("publish-service", &service.object));

        let has_default_backend = objects.iter().any(|object| {
            is_named_by("default-backend-service", object) && workload.is_installed_with(object)
        });
        Ok(Some(Self {
            services,
            selected_labels,
            headers: read_headers(input, controller, &workload).await?,
            has_default_backend,
            webhooks,
            network_policies: NetworkPolicies::read(input, &workload).await,
            stream_ports: ports.streams.len(),
            workload,
        }))
    }

    /// Returns whether the input shows how clients reach the pods. A folder may lack the Services.
    pub fn has_traffic(&self) -> bool {
        !self.services.is_empty() || self.workload.uses_host_ports()
    }
}

async fn read_headers(
    input: &MigrationInput,
    controller: &NginxController,
    workload: &Workload,
) -> anyhow::Result<BTreeMap<&'static str, Labels>> {
    let mut headers = BTreeMap::new();
    for (setting, _) in HEADER_SETTINGS {
        let Some(wanted) = controller.config.get(setting) else {
            continue;
        };
        for object in input.list(CONFIG_MAPS, Some(workload.namespace())).await? {
            if qualified_name(&object) == wanted.trim() && workload.is_installed_with(&object) {
                headers.insert(setting, strings(&object["data"]));
            }
        }
    }
    Ok(headers)
}

async fn read_webhooks(
    input: &MigrationInput,
    workload: &Workload,
    services: &[OldService],
) -> Vec<String> {
    if workload.helm_release().is_some() {
        return Vec::new();
    }
    let configurations = match input.list(WEBHOOKS, None).await {
        Ok(configurations) => configurations,
        Err(error) => {
            errln!("warning: the steps do not delete the webhook of ingress-nginx: {error:#}");
            return Vec::new();
        }
    };

    let calls_pods = |webhook: &Value| {
        let called = &webhook["clientConfig"]["service"];
        called["namespace"] == workload.namespace()
            && services.iter().any(|own| called["name"] == own.name())
    };
    let mut names = Vec::new();
    for configuration in &configurations {
        let mut webhooks = configuration["webhooks"].as_array().into_iter().flatten();
        if webhooks.any(calls_pods) {
            names.push(name(configuration).to_owned());
        }
    }
    names
}

fn qualified_name(object: &Value) -> String {
    format!("{}/{}", namespace(object), name(object))
}
