//! The Services that bring traffic to the ingress-nginx pods. A migration switches their selectors.

use portcullis_base::diagnostics::{Diagnostic, Reason};
use portcullis_settings::Settings;
use serde_json::Value;

use super::controller::difference;
use super::release::Release;
use super::scalars::strings;
use super::workload::{INSTANCE_LABEL, Labels, Workload, name, selects};

/// The ports on which both gateways accept clients.
pub(super) struct GatewayPorts<'a> {
    pub settings: &'a Settings,
    /// The ports of TCP and UDP services, by their names in both charts, such as `5432-tcp`.
    pub streams: Vec<String>,
}

/// What a port of a Service leads to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Listener {
    Http,
    Https,
    Redirect,
    Stream,
    /// A sidecar, the metrics, the webhook, or nothing.
    Other,
}

impl GatewayPorts<'_> {
    fn listener(&self, number: u64, protocol: &str) -> Listener {
        let is = |port: u16| protocol == "tcp" && number == u64::from(port);
        if is(self.settings.http_port) {
            Listener::Http
        } else if is(self.settings.https_port) {
            Listener::Https
        } else if self.settings.redirect_port.is_some_and(is) {
            Listener::Redirect
        } else if self.streams.contains(&format!("{number}-{protocol}")) {
            Listener::Stream
        } else {
            Listener::Other
        }
    }
}

pub(super) struct ServicePort {
    pub name: String,
    pub port: u64,
    /// The pod's port.
    pub target: u64,
    pub listener: Listener,
    /// Whether the Service refers to the pod's port by a name that the new pods do not have.
    pub has_foreign_name: bool,
}

impl ServicePort {
    fn read(port: &Value, workload: &Workload, ports: &GatewayPorts<'_>) -> Self {
        let number = port["port"].as_u64().unwrap_or_default();
        let protocol = port["protocol"].as_str().unwrap_or("TCP").to_lowercase();
        let target_name = port["targetPort"].as_str();
        let target = match target_name {
            Some(name) => workload.named_port(name).unwrap_or_default(),
            None => port["targetPort"].as_u64().unwrap_or(number),
        };

        let listener = ports.listener(target, &protocol);
        let has_foreign_name = target_name.is_some_and(|name| match listener {
            Listener::Http => name != "http",
            Listener::Https => name != "https",
            Listener::Redirect => true,
            Listener::Stream => name != format!("{target}-{protocol}"),
            Listener::Other => false,
        });
        Self {
            name: port["name"].as_str().unwrap_or_default().to_owned(),
            port: number,
            target,
            listener,
            has_foreign_name,
        }
    }
}

/// A Service that selects the ingress-nginx pods, or did until its switch.
pub(super) struct OldService {
    pub object: Value,
    /// In the order of the Service's list.
    pub ports: Vec<ServicePort>,
    /// The selector for the ingress-nginx pods.
    pub selector: Labels,
    pub is_switched: bool,
}

impl OldService {
    /// Returns `None` if the Service is for other pods, or belongs to `release`.
    pub fn read(
        object: &Value,
        workload: &Workload,
        release: &Release,
        ports: &GatewayPorts<'_>,
    ) -> Option<Self> {
        let spec = &object["spec"];
        let mut selector = strings(&spec["selector"]);

        let is_new = object["metadata"]["labels"][INSTANCE_LABEL] == release.name;
        let is_switched =
            !is_new && [release.selector(), release.shared_label()].contains(&selector);
        if is_switched {
            selector = workload.selector();
        } else if !selects(&selector, &workload.pod_labels()) {
            return None;
        }

        let listed = spec["ports"].as_array().into_iter().flatten();
        Some(Self {
            ports: listed
                .map(|port| ServicePort::read(port, workload, ports))
                .collect(),
            object: object.clone(),
            selector,
            is_switched,
        })
    }

    pub fn name(&self) -> &str {
        name(&self.object)
    }

    pub fn annotations(&self) -> Labels {
        strings(&self.object["metadata"]["annotations"])
    }

    /// Returns false for the Services of the metrics and the webhook.
    pub fn carries_traffic(&self) -> bool {
        self.ports
            .iter()
            .any(|port| port.listener != Listener::Other)
    }

    pub fn is_load_balancer(&self) -> bool {
        self.object["spec"]["type"] == "LoadBalancer"
    }

    /// Returns whether a node without one of the selected pods drops the Service's traffic.
    pub fn is_node_local(&self) -> bool {
        let spec = &self.object["spec"];
        spec["externalTrafficPolicy"] == "Local" || spec["internalTrafficPolicy"] == "Local"
    }

    /// Returns whether the load balancer has the pods as its targets, instead of the nodes. It
    /// then needs time to register new pods.
    pub fn targets_pods(&self) -> bool {
        let spec = &self.object["spec"];
        let has_pod_targets = self.annotations().iter().any(|(key, value)| {
            key.ends_with("/aws-load-balancer-nlb-target-type") && value == "ip"
                || key.ends_with("/aws-load-balancer-type") && value == "nlb-ip"
                || key == "cloud.google.com/neg-status"
        });
        has_pod_targets
            || spec["allocateLoadBalancerNodePorts"] == false
            || spec["loadBalancerClass"] == "eks.amazonaws.com/nlb"
    }

    /// Reports the ports that would refuse connections after the switch.
    pub fn lost_ports(&self) -> impl Iterator<Item = Diagnostic> {
        let lost = self
            .ports
            .iter()
            .filter(|port| port.listener == Listener::Other);
        lost.map(|port| {
            let message = format!(
                "has port {}, which leads to no port of the gateway. If a sidecar serves it, add \
                 that to controller.extraContainers before you switch",
                port.port
            );
            let field = format!("Service {}", self.name());
            difference(field, Reason::UnsupportedValue, message)
        })
    }
}
