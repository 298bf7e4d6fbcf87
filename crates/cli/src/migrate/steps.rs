//! The commands that move one installation's traffic to Portcullis, and then remove ingress-nginx.
//!
//! The Services of ingress-nginx stay, and only their selectors change. So the load balancer, its
//! addresses and its restrictions are the same before and after.

use std::path::Path;

use serde::Serialize;
use serde_json::json;

use super::chart::LoadBalancer;
use super::deployed::Deployed;
use super::installation::Installation;
use super::release::Tools;
use super::services::{Listener, OldService};
use super::workload::{HelmRelease, Labels};
use crate::quoting::shell;

pub(super) const CHART: &str = "config/helm/portcullis";
const REMOVAL_CHART: &str = "config/helm/remove-ingress-nginx";

/// The local ports that are forwarded to the two gateways.
const OLD_PORT: u16 = 9001;
const NEW_PORT: u16 = 9002;

#[derive(Debug, Serialize)]
pub(super) struct Step {
    pub text: String,
    /// Lines for a shell. One that ends in `&&` continues in the next.
    pub commands: Vec<String>,
}

impl Step {
    fn new(text: impl Into<String>, commands: Vec<String>) -> Self {
        Self {
            text: text.into(),
            commands,
        }
    }
}

pub(super) struct Move<'a> {
    pub installation: &'a Installation,
    pub deployed: &'a Deployed,
    pub load_balancer: LoadBalancer,
    pub values_file: &'a Path,
    /// A host to compare.
    pub host: &'a str,
    pub tools: Tools<'a>,
}

impl Move<'_> {
    pub fn steps(&self) -> Vec<Step> {
        let services = &self.deployed.services;
        let mut steps = Vec::new();

        if !services.iter().any(|service| service.is_switched) {
            steps.extend([self.install(), self.forward_ports(), self.compare()]);
        }
        if services.iter().any(OldService::is_node_local) {
            steps.push(self.check_nodes());
        }
        steps.extend(self.number_ports());
        if services.iter().any(OldService::targets_pods) {
            steps.push(self.select_both());
        }
        if !services.is_empty() {
            steps.extend([self.switch(), self.switch_back()]);
        }

        steps.push(self.remove());
        steps.extend(self.take_over());
        if self.load_balancer == LoadBalancer::New {
            steps.extend(self.delete_load_balancer());
        }
        steps
    }

    fn install(&self) -> Step {
        let text = format!(
            "Set controller.image.registry in {}, and install Portcullis. It gets no traffic yet.",
            self.values_file.display()
        );
        Step::new(text, vec![self.helm_with_values("install")])
    }

    fn forward_ports(&self) -> Step {
        let kubectl = self.kubectl();
        let (_, port) = self.compared_port();
        let commands = [
            (self.old_workload(), OLD_PORT),
            (self.new_workload(), NEW_PORT),
        ]
        .map(|(workload, local)| format!("{kubectl} port-forward {workload} {local}:{port} &"));
        Step::new("Forward a local port to each gateway.", commands.into())
    }

    fn compare(&self) -> Step {
        let (scheme, _) = self.compared_port();
        let mut command = format!(
            "{} logs {} --since 1h | portcullis migrate compare - --old \
             {scheme}://localhost:{OLD_PORT} --new {scheme}://localhost:{NEW_PORT} --host {}",
            self.kubectl(),
            self.old_workload(),
            shell(self.host),
        );
        if self.installation.settings.use_proxy_protocol {
            command += " --proxy-protocol";
        }
        Step::new(
            "Compare their responses. Repeat this for each host that matters.",
            vec![command],
        )
    }

    /// Returns the scheme and port of the pods that clients use.
    fn compared_port(&self) -> (&'static str, u16) {
        let settings = &self.installation.settings;
        let services = &self.deployed.services;
        let mut ports = services.iter().flat_map(|service| &service.ports);

        // Otherwise the load balancer terminates TLS.
        if services.is_empty() || ports.any(|port| port.listener == Listener::Https) {
            ("https", settings.https_port)
        } else {
            ("http", settings.http_port)
        }
    }

    fn check_nodes(&self) -> Step {
        let commands = self
            .both_selectors()
            .map(|selector| format!("{} get pods -o wide -l {}", self.kubectl(), list(&selector)));
        Step::new(
            "Check that both lists have ready pods on the same nodes, before a switch in either \
             direction. The traffic policy is Local, so a node without such a pod drops requests \
             until the load balancer notices.",
            commands.into(),
        )
    }

    fn number_ports(&self) -> Option<Step> {
        let mut commands = Vec::new();
        for service in &self.deployed.services {
            let mut patch = Vec::new();
            for (index, port) in service.ports.iter().enumerate() {
                if port.has_foreign_name {
                    let path = format!("/spec/ports/{index}");
                    patch.extend([
                        json!({"op": "test", "path": format!("{path}/port"), "value": port.port}),
                        json!({"op": "add", "path": format!("{path}/targetPort"), "value": port.target}),
                    ]);
                }
            }
            if !patch.is_empty() {
                let (name, patch) = (shell(service.name()), shell(json!(patch).to_string()));
                let kubectl = self.kubectl();
                commands.push(format!(
                    "{kubectl} patch service {name} --type json -p {patch}"
                ));
            }
        }

        let text = "Refer to the pods' ports by number, because the new pods use other names.";
        (!commands.is_empty()).then(|| Step::new(text, commands))
    }

    fn select_both(&self) -> Step {
        let shared = self.installation.release.shared_label();
        let mut commands = vec![self.check_ready()];
        for selector in self.both_selectors() {
            let (kubectl, selector, label) = (self.kubectl(), list(&selector), list(&shared));
            commands.push(format!(
                "{kubectl} label pods -l {selector} --overwrite {label}"
            ));
        }
        for service in &self.deployed.services {
            commands.push(self.select(service, &shared));
        }
        Step::new(
            "The load balancer registers each pod, which takes time. Before a switch in either \
             direction, send traffic to both gateways, and wait until it reports all pods as healthy.",
            chained(commands),
        )
    }

    fn switch(&self) -> Step {
        let selector = self.installation.release.selector();
        let mut commands = vec![self.check_ready()];
        for service in &self.deployed.services {
            commands.push(self.select(service, &selector));
        }
        Step::new(
            "Switch the traffic to Portcullis. If Argo CD or Flux manages ingress-nginx, suspend \
             that first, or it reverts the change.",
            chained(commands),
        )
    }

    /// Returns a command that fails unless the new pods are ready.
    fn check_ready(&self) -> String {
        let (kubectl, workload) = (self.kubectl(), self.new_workload());
        format!("{kubectl} rollout status {workload} --timeout 1m")
    }

    fn switch_back(&self) -> Step {
        let services = self.deployed.services.iter();
        Step::new(
            "Only if something fails, switch back.",
            services
                .map(|old| self.select(old, &old.selector))
                .collect(),
        )
    }

    fn select(&self, service: &OldService, selector: &Labels) -> String {
        let (name, selector) = (shell(service.name()), list(selector));
        format!("{} set selector service {name} {selector}", self.kubectl())
    }

    fn remove(&self) -> Step {
        let (mut text, commands) = match self.deployed.workload.helm_release() {
            Some(release) => (
                "Remove ingress-nginx, except for its Services and IngressClass. Do not skip the \
                 upgrade: without it, helm uninstall deletes them, with the load balancer."
                    .to_owned(),
                self.uninstall(&release),
            ),
            None => (
                "Remove ingress-nginx. Do not delete all its manifests, because they include its \
                 Services, its IngressClass and often the namespace."
                    .to_owned(),
                self.delete_workload(),
            ),
        };
        if self.deployed.workload.uses_host_ports() {
            text += " Clients that connect to the nodes' own ports fail until the next step ends.";
        }
        Step::new(text, chained(commands))
    }

    /// `helm uninstall` honors `helm.sh/resource-policy` only in the stored release, whereas
    /// `helm upgrade` reads it from the live object. So an upgrade to a chart without objects does
    /// the removal.
    fn uninstall(&self, release: &HelmRelease<'_>) -> Vec<String> {
        let annotate = format!("{} annotate --overwrite", self.kubectl());
        let keep = "helm.sh/resource-policy=keep";

        let mut kept = Vec::new();
        for service in &self.deployed.services {
            kept.push(shell(format!("service/{}", service.name())));
        }
        for class in &self.installation.ingress_classes {
            kept.push(shell(format!("ingressclass/{class}")));
        }

        let mut commands = Vec::new();
        if !kept.is_empty() {
            commands.push(format!("{annotate} {} {keep}", kept.join(" ")));
        }
        if self.deployed.has_default_backend {
            let mut selector = self.deployed.workload.selector();
            selector.insert(
                "app.kubernetes.io/component".into(),
                "default-backend".into(),
            );
            let kinds = "deployment,service,serviceaccount,configmap,networkpolicy";
            commands.push(format!("{annotate} {kinds} -l {} {keep}", list(&selector)));
        }

        let (helm, name) = (self.tools.helm(release.namespace), shell(release.name));
        commands.push(format!("{helm} upgrade {name} {REMOVAL_CHART}"));
        commands.push(format!("{helm} uninstall {name}"));
        commands
    }

    fn delete_workload(&self) -> Vec<String> {
        let kubectl = self.kubectl();
        let mut commands = Vec::new();

        // Without its pods, a webhook would reject all changes to Ingresses.
        for webhook in &self.deployed.webhooks {
            let name = shell(webhook);
            commands.push(format!(
                "{kubectl} delete validatingwebhookconfiguration {name}"
            ));
        }
        commands.push(format!("{kubectl} delete {}", self.old_workload()));
        commands
    }

    /// Returns the upgrade that sets the values which only one of the two installations can have.
    fn take_over(&self) -> Option<Step> {
        let values = self.later_values();
        if values.is_empty() {
            return None;
        }

        let mut command = self.helm_with_values("upgrade");
        for value in values {
            command += &format!(" --set {}", shell(format!("controller.{value}")));
        }
        let text = format!(
            "Let Portcullis publish and use its own addresses. Put these values into {} too, or the \
             next upgrade reverts them.",
            self.values_file.display()
        );
        Some(Step::new(text, vec![command]))
    }

    /// Returns the values under `controller` that must wait until ingress-nginx is removed.
    fn later_values(&self) -> Vec<String> {
        let (workload, settings) = (&self.deployed.workload, &self.installation.settings);
        let mut values = Vec::new();

        if workload.uses_host_network() {
            values.push("hostNetwork=true".into());
            values.push("dnsPolicy=ClusterFirstWithHostNet".into());
        } else if workload.uses_host_ports() {
            values.push("hostPort.enabled=true".into());
            for (name, number) in [("http", settings.http_port), ("https", settings.https_port)] {
                let port = workload
                    .ports()
                    .find(|port| port["containerPort"] == number);
                if let Some(on_node) = port.and_then(|port| port["hostPort"].as_u64()) {
                    values.push(format!("hostPort.ports.{name}={on_node}"));
                }
            }
        }

        let publishes_nodes =
            settings.publish_service.is_none() && settings.publish_status_address.is_none();
        if publishes_nodes && settings.update_status {
            values.push("extraArgs.update-status=true".into());
        }
        if self.load_balancer == LoadBalancer::New {
            values.push("publishService.enabled=true".into());
            values.push("publishService.pathOverride=".into());
        }
        values
    }

    fn delete_load_balancer(&self) -> Option<Step> {
        let name = shell(self.deployed.services.first()?.name());
        let text = format!(
            "Point DNS at Service {}. When no client uses the old address, delete its load \
             balancer.",
            self.installation.release.name
        );
        let command = format!("{} delete service {name}", self.kubectl());
        Some(Step::new(text, vec![command]))
    }

    fn kubectl(&self) -> String {
        self.tools.kubectl(self.deployed.workload.namespace())
    }

    fn helm_with_values(&self, verb: &str) -> String {
        format!(
            "{} {verb} {} {CHART} -f {} --wait",
            self.tools.helm(self.deployed.workload.namespace()),
            self.installation.release.name,
            shell(self.values_file)
        )
    }

    fn old_workload(&self) -> String {
        let workload = &self.deployed.workload;
        shell(format!(
            "{}/{}",
            workload.kind.to_lowercase(),
            workload.name()
        ))
    }

    fn new_workload(&self) -> String {
        let kind = self.deployed.workload.kind.to_lowercase();
        format!("{kind}/{}", self.installation.release.name)
    }

    fn both_selectors(&self) -> [Labels; 2] {
        [
            self.deployed.workload.selector(),
            self.installation.release.selector(),
        ]
    }
}

/// Formats labels as one argument for kubectl.
fn list(labels: &Labels) -> String {
    let pairs = labels.iter().map(|(key, value)| format!("{key}={value}"));
    shell(Vec::from_iter(pairs).join(","))
}

/// Joins commands so that a failure stops the rest, even if all are pasted at once.
fn chained(mut commands: Vec<String>) -> Vec<String> {
    if let Some((_, earlier)) = commands.split_last_mut() {
        for command in earlier {
            *command += " &&";
        }
    }
    commands
}
