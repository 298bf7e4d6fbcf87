//! The values for the Portcullis chart: the settings and class of one ingress-nginx installation,
//! without anything that the two cannot share.

use std::collections::BTreeMap;

use portcullis_base::diagnostics::{Diagnostic, Reason};
use portcullis_settings::Settings;
use portcullis_settings::log_line::NGINX_DEFAULT;
use serde_json::json;

use super::{ChartValues, LoadBalancer, literal};
use crate::migrate::controller::{NginxController, difference};
use crate::migrate::deployed::{Deployed, HEADER_SETTINGS};
use crate::migrate::installation::Installation;
use crate::migrate::services::OldService;

/// Prefixes of flags and keys that are not copied: the chart sets them, or they contain a secret
/// and have no effect.
const NOT_COPIED: [&str; 16] = [
    "configmap",
    "controller-class",
    "election-id",
    "healthz-",
    "http-port",
    "https-port",
    "ingress-class",
    "maxmind-license-key",
    "maxmind-mirror",
    "maxmind-retries-",
    "publish-",
    "ssl-session-ticket-key",
    "tcp-services-configmap",
    "udp-services-configmap",
    "validating-webhook",
    "watch-",
];

impl ChartValues {
    /// Returns the values that install Portcullis alongside `installation`, and a difference for
    /// each value that is left out or replaced.
    ///
    /// # Errors
    /// A new load balancer is requested, and could be more reachable than the old one.
    pub fn for_portcullis(
        installation: &Installation,
        load_balancer: LoadBalancer,
    ) -> anyhow::Result<(Self, Vec<Diagnostic>)> {
        let controller = &installation.controller;
        let deployed = installation.deployed.as_ref();
        let with_traffic = deployed.filter(|deployed| deployed.has_traffic());
        let mut values = installation.values.clone();

        let mut differences = Vec::new();
        if installation.has_values && with_traffic.is_none() {
            // The values are all that is known about the old Service, so the new one has them too.
            differences = values.withhold_load_balancers();
        } else if load_balancer == LoadBalancer::New {
            values.copy_load_balancer(deployed)?;
        } else {
            values.use_cluster_ip();
        }

        if let Some(deployed) = deployed {
            values.copy_pods(deployed);
            differences.extend(values.missing_sidecars(&deployed.workload));
        }
        let selected = deployed.map(|deployed| deployed.selected_labels.clone());
        differences.extend(values.separate(&selected.unwrap_or_default()));

        values.copy_settings(controller);
        values.use_existing_class(installation);
        values.set_ports(&installation.settings);
        values.set_scope(controller, &installation.settings);
        if let Some(deployed) = deployed {
            values.replace_objects_of(deployed);
        }

        match with_traffic {
            Some(deployed) => values.share_services(deployed, installation),
            None => differences.extend(values.leave_status(controller)),
        }
        Ok((values, differences))
    }

    fn copy_settings(&mut self, controller: &NginxController) {
        let mut config = copied(&controller.config);
        for (key, value) in &mut config {
            if !controller.templates.contains(key) {
                *value = literal(value);
            }
        }

        // Log pipelines keep getting the ingress-nginx format, which is not our default.
        config
            .entry("log-format-upstream".into())
            .or_insert_with(|| NGINX_DEFAULT.into());
        // ingress-nginx behaves the same under any controller name.
        config.insert("ingress-nginx-behavior".into(), "true".into());

        self.set("controller.config", json!(config));
        self.set("controller.extraArgs", json!(copied(&controller.flags)));

        // The key is a secret, and has no effect in our chart.
        self.remove("controller.maxmindLicenseKey");
    }

    /// Makes the gateway serve the ingress-nginx IngressClass, without creating one.
    fn use_existing_class(&mut self, installation: &Installation) {
        let settings = &installation.settings;
        for (path, value) in [
            ("ingressClass", json!(settings.ingress_class)),
            ("ingressClassByName", json!(settings.ingress_class_by_name)),
            (
                "watchIngressWithoutClass",
                json!(settings.watch_ingress_without_class),
            ),
            ("ingressClassResource.enabled", json!(false)),
            ("ingressClassResource.name", json!(installation.class_name)),
            (
                "ingressClassResource.controllerValue",
                json!(settings.controller_class),
            ),
            (
                "gatewayClassResource.name",
                json!(installation.release.name),
            ),
        ] {
            self.set(&format!("controller.{path}"), value);
        }
    }

    /// The chart sets the flags for the ports from these values. A value that the user has set
    /// stays.
    fn set_ports(&mut self, settings: &Settings) {
        for (name, port) in [("http", settings.http_port), ("https", settings.https_port)] {
            let path = format!("controller.containerPort.{name}");
            if self.get(&path).is_null() {
                self.set(&path, json!(port));
            }
        }
    }

    /// The `watch-` flags become the chart's scope. A single namespace needs no selector.
    fn set_scope(&mut self, controller: &NginxController, settings: &Settings) {
        if let Some(namespace) = &settings.watch_namespace {
            self.set(
                "controller.scope",
                json!({"enabled": true, "namespace": namespace}),
            );
        } else if let Some(selector) = controller.flags.get("watch-namespace-selector") {
            self.set("controller.scope.namespaceSelector", json!(selector));
        }
    }

    /// Lets the new release create the objects that are removed with ingress-nginx.
    fn replace_objects_of(&mut self, deployed: &Deployed) {
        for (setting, path) in HEADER_SETTINGS {
            if let Some(headers) = deployed.headers.get(setting) {
                self.set(path, json!(headers));
                self.remove(&format!("controller.config.{setting}"));
            }
        }

        if deployed.network_policies.has_chart_policy {
            self.set("controller.networkPolicy.enabled", json!(true));
        }

        // The default backend stays in service instead. The ConfigMaps of a second one would have
        // the same names.
        if deployed.has_default_backend {
            self.remove("defaultBackend");
        }
    }

    /// Prepares the new pods for the Services of ingress-nginx.
    fn share_services(&mut self, deployed: &Deployed, installation: &Installation) {
        // A Service that refers to a port by number reaches both kinds of pods.
        let settings = &installation.settings;
        let mut ports = json!({"http": settings.http_port, "https": settings.https_port});
        if let Some(port) = settings.redirect_port {
            ports["redirect"] = json!(port);
        }
        self.set("controller.containerPort", ports);
        self.remove("portNamePrefix");

        if deployed.services.iter().any(OldService::is_node_local) {
            self.prefer_nodes_of(&deployed.workload);
        }

        // Both gateways write the same addresses to the status, so they do not compete. This also
        // restores the status, which the last ingress-nginx pod clears when it stops.
        let flags = &installation.controller.flags;
        if let Some(addresses) = flags.get("publish-status-address") {
            self.set("controller.publishService", json!({"enabled": false}));
            self.set(
                "controller.extraArgs.publish-status-address",
                json!(addresses),
            );
        } else if let Some(service) = flags.get("publish-service") {
            self.set(
                "controller.publishService",
                json!({"enabled": true, "pathOverride": service}),
            );
        } else {
            // Each would publish the nodes of its own pods.
            self.set("controller.publishService", json!({"enabled": false}));
            self.set("controller.extraArgs.update-status", json!("false"));
        }
    }

    /// Leaves the status to ingress-nginx, because the new installation has other addresses.
    fn leave_status(&mut self, controller: &NginxController) -> Option<Diagnostic> {
        self.set("controller.extraArgs.update-status", json!("false"));

        controller.flags.get("publish-status-address")?;
        let message = "has the addresses of ingress-nginx, so --write-values leaves it out";
        Some(difference(
            "--publish-status-address".into(),
            Reason::ExclusiveValue,
            message.into(),
        ))
    }
}

fn copied(entries: &BTreeMap<String, String>) -> BTreeMap<String, String> {
    let mut entries = entries.clone();
    entries.retain(|name, _| !NOT_COPIED.iter().any(|start| name.starts_with(start)));
    entries
}
