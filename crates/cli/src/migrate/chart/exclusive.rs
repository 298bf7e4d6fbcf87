//! Values that belong to the ingress-nginx installation. In a second installation they would take
//! its traffic, or refer to its pods.

use std::net::IpAddr;

use portcullis_base::diagnostics::{Diagnostic, Reason, quoted};
use serde_json::{Value, json};

use super::pods::POD_LABELS;
use super::{ChartValues, is_set};
use crate::migrate::controller::{difference, is_template};
use crate::migrate::scalars::{string, strings};
use crate::migrate::workload::{Labels, SELECTOR_LABELS};

/// Values that refer to the ingress-nginx image, or to something that only one installation can
/// have.
const EXCLUSIVE: [&str; 12] = [
    "nameOverride",
    "fullnameOverride",
    "namespaceOverride",
    "controller.image",
    "controller.electionID",
    "controller.hostNetwork",
    "controller.hostPort",
    // These are node addresses, at which the kubelet would not reach a pod without `hostNetwork`.
    "controller.healthCheckHost",
    "controller.startupProbe.httpGet.host",
    "controller.livenessProbe.httpGet.host",
    "controller.readinessProbe.httpGet.host",
    "controller.publishService.pathOverride",
];

/// Fields of `controller.image` that apply to any image.
const GENERIC_IMAGE_FIELDS: [&str; 3] = ["runAsUser", "runAsGroup", "seccompProfile"];

const SERVICES: [&str; 5] = [
    "controller.service",
    "controller.service.internal",
    "controller.metrics.service",
    "controller.admissionWebhooks.service",
    "defaultBackend.service",
];

/// Service fields whose value only one Service can have.
const ADDRESSES: [&str; 7] = [
    "clusterIP",
    "clusterIPs",
    "externalIPs",
    "loadBalancerIP",
    "nodePort",
    "nodePorts",
    "healthCheckNodePort",
];

const ANNOTATIONS: [&str; 4] = [
    "controller.service.annotations",
    "controller.service.internal.annotations",
    "controller.metrics.service.annotations",
    "controller.podAnnotations",
];

/// The last words of annotation keys that name a DNS record, an address or a load balancer.
const IDENTITIES: &str = "address addresses allocations dnsnames domainname eip fqdn hostname \
                          hostnames id ids ip ipaddrs ips ipv4 ipv6 key loadbalancerips name \
                          names neg vip";

/// Words in annotation keys about things that load balancers can share. Without these annotations,
/// the new load balancer could be less restricted.
const SHARED: &str = "acl allowed allowlist backend bucket cert certificate certificates check \
                      firewall flavor group groups health healthcheck network policy pool profile \
                      project proxy range ranges resolver security source ssl subnet subnets tls \
                      vpc vswitch whitelist zone";

impl ChartValues {
    /// Removes or replaces the values that belong to ingress-nginx, and returns a difference for
    /// each. `selected` has the labels by which its workload and Services select its pods.
    pub(super) fn separate(&mut self, selected: &Labels) -> Vec<Diagnostic> {
        let mut found = self.replace_selectors(selected);
        self.remove_exclusive(&mut found);
        self.remove_annotations(&mut found);
        self.remove_labels(selected, &mut found);

        // Both releases are in one namespace, and cannot create the same account.
        if self.get("serviceAccount.create") != false {
            self.remove("serviceAccount.name");
        }
        found
    }

    fn remove_exclusive(&mut self, found: &mut Vec<Diagnostic>) {
        // These fields are set aside, so that they are neither reported nor removed with the image.
        let image = self
            .get_mut("controller.image")
            .and_then(Value::as_object_mut);
        let kept = image.map(|image| GENERIC_IMAGE_FIELDS.map(|field| image.remove_entry(field)));

        let addresses = SERVICES
            .iter()
            .flat_map(|service| ADDRESSES.map(|field| format!("{service}.{field}")));
        for path in EXCLUSIVE.map(String::from).into_iter().chain(addresses) {
            if is_set(self.get(&path)) {
                found.push(left_out(
                    path.clone(),
                    "belongs to the installation of ingress-nginx",
                ));
            }
            self.remove(&path);
        }

        for (field, value) in kept.into_iter().flatten().flatten() {
            self.set(&format!("controller.image.{field}"), value);
        }
    }

    fn remove_annotations(&mut self, found: &mut Vec<Diagnostic>) {
        for path in ANNOTATIONS {
            let of_pods = path.ends_with("podAnnotations");
            let is_exclusive = |key: &str, value: &str| {
                if of_pods {
                    key.starts_with("external-dns.")
                } else {
                    reserves_address(key, value)
                }
            };
            for field in self.remove_entries(path, is_exclusive) {
                let why =
                    "would take a DNS name, an address or the load balancer from ingress-nginx";
                found.push(left_out(field, why));
            }
        }
    }

    fn remove_labels(&mut self, selected: &Labels, found: &mut Vec<Diagnostic>) {
        // Without the selectors, any label that mentions nginx could be one of them.
        let identifies = |key: &str, value: &str| {
            SELECTOR_LABELS.contains(&key)
                || selected.contains_key(key)
                || selected.is_empty() && value.contains("nginx")
        };
        for path in POD_LABELS {
            for field in self.remove_entries(path, identifies) {
                let why = "would let a Service of ingress-nginx select the new pods";
                found.push(left_out(field, why));
            }
        }
    }

    /// Removes the matching entries of the mapping at `path`, and returns their field paths.
    fn remove_entries(
        &mut self,
        path: &str,
        is_removed: impl Fn(&str, &str) -> bool,
    ) -> Vec<String> {
        let mut fields = Vec::new();
        if let Some(Value::Object(entries)) = self.get_mut(path) {
            entries.retain(|key, value| {
                let is_removed = is_removed(key, &string(value));
                if is_removed {
                    fields.push(format!("{path}[{}]", quoted(key)));
                }
                !is_removed
            });
        }
        fields
    }

    /// Points the selectors of scheduling rules at the new pods. Rules that spread the
    /// ingress-nginx pods would keep the new pods off its nodes, and would not spread them.
    fn replace_selectors(&mut self, selected: &Labels) -> Vec<Diagnostic> {
        let name = string(self.get("nameOverride"));
        let mut labels = strings(self.get("controller.podLabels"));
        labels.extend(selected.clone());
        // Many charts use this component, so it does not identify the pods.
        labels.remove("app.kubernetes.io/component");

        let mut found = Vec::new();
        for path in [
            "controller.affinity",
            "controller.topologySpreadConstraints",
        ] {
            let mut selectors = Vec::new();
            if let Some(value) = self.get_mut(path) {
                find_selectors(value, &mut selectors);
            }

            // A topology spread constraint is about the controller's own pods, whatever its labels.
            // An affinity rule may be about other pods.
            let spreads = path.ends_with("Constraints");
            selectors.retain(|selector| selects_controller(selector, &name, &labels, spreads));

            if !selectors.is_empty() {
                let message = "selects the pods of ingress-nginx, so --write-values selects the \
                               new ones instead";
                found.push(difference(
                    path.into(),
                    Reason::ReplacedSelector,
                    message.into(),
                ));
            }
            for selector in selectors {
                let [name, instance, component] = SELECTOR_LABELS;
                *selector = json!({"matchLabels": {
                    name: r#"{{ include "portcullis.name" . }}"#, instance: "{{ .Release.Name }}", component: "controller",
                }});
            }
        }
        found
    }
}

fn left_out(field: String, why: &str) -> Diagnostic {
    let message = format!("{why}, so --write-values leaves it out");
    difference(field, Reason::ExclusiveValue, message)
}

/// Returns whether a Service annotation reserves a DNS name, an address or a load balancer.
///
/// Providers have no common names for these annotations, so this is a heuristic on the words of the
/// key and the value.
pub(super) fn reserves_address(key: &str, value: &str) -> bool {
    if key.starts_with("external-dns.") {
        return true;
    }

    let name = key.rsplit('/').next().unwrap_or(key).to_ascii_lowercase();
    let words: Vec<_> = name
        .split(|char: char| !char.is_ascii_alphanumeric())
        .collect();
    let is_in = |list: &str, word: &str| list.split(' ').any(|listed| listed == word);

    // A switch names nothing, except in MetalLB's `allow-shared-ip`, where any value is a sharing
    // key.
    let is_switch = ["", "true", "false"].contains(&value) && !name.contains("shared-ip");
    if is_switch || words.iter().any(|word| is_in(SHARED, word)) {
        return false;
    }

    let names_identity = words.last().is_some_and(|word| is_in(IDENTITIES, word));
    names_identity
        || value
            .split(',')
            .all(|item| item.trim().parse::<IpAddr>().is_ok())
}

fn find_selectors<'a>(value: &'a mut Value, found: &mut Vec<&'a mut Value>) {
    match value {
        Value::Array(items) => {
            for item in items {
                find_selectors(item, found);
            }
        }
        Value::Object(entries) => {
            for (key, entry) in entries {
                if key == "labelSelector" {
                    found.push(entry)
                } else {
                    find_selectors(entry, found)
                }
            }
        }
        _ => {}
    }
}

/// Returns the labels, with their values, that a selector matches with `matchLabels` or the `In`
/// operator.
fn selected_labels(selector: &Value) -> Vec<(String, String)> {
    let mut labels = Vec::from_iter(strings(&selector["matchLabels"]));
    let expressions = selector["matchExpressions"].as_array();
    for expression in expressions.into_iter().flatten() {
        if expression["operator"] == "In"
            && let Some(values) = expression["values"].as_array()
        {
            let key = string(&expression["key"]);
            labels.extend(values.iter().map(|value| (key.clone(), string(value))));
        }
    }
    labels
}

/// Returns whether `selector` selects the ingress-nginx pods. `name` is `nameOverride`.
fn selects_controller(selector: &Value, name: &str, pod_labels: &Labels, spreads: bool) -> bool {
    let all = selected_labels(selector);

    let is_old = |(key, value): &(String, String)| {
        let is_own = value.contains("nginx") || value == name || pod_labels.get(key) == Some(value);
        is_own && !is_template(value)
    };
    if all.iter().any(is_old) {
        return true;
    }

    // Helm expands a template for the new release, so such a selector can stay.
    if all.is_empty() || all.iter().any(|(_, value)| is_template(value)) {
        return false;
    }
    // A selector that spreads pods is about the controller itself, whatever its labels.
    if spreads {
        return true;
    }

    let is_controller = all
        .iter()
        .any(|(key, value)| key.ends_with("/component") && value == "controller");
    let is_other_chart = all.iter().any(|(key, _)| key.ends_with("/name"));
    is_controller && !is_other_chart
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_exclusive_but_restrictions_are_not() {
        let beta = |name: &str| format!("service.beta.kubernetes.io/{name}");
        for (key, value, expected) in [
            (
                "external-dns.alpha.kubernetes.io/hostname".into(),
                "a.example",
                true,
            ),
            ("metallb.io/loadBalancerIPs".into(), "${ADDRESS}", true),
            ("metallb.io/allow-shared-ip".into(), "true", true),
            ("lbipam.cilium.io/sharing-key".into(), "edge", true),
            ("load-balancer.hetzner.cloud/name".into(), "edge", true),
            (
                "kubernetes.digitalocean.com/load-balancer-id".into(),
                "1a",
                true,
            ),
            (
                "networking.gke.io/load-balancer-ip-addresses".into(),
                "edge",
                true,
            ),
            ("a.example/fixed".into(), "192.0.2.1, 2001:db8::1", true),
            (
                beta("aws-load-balancer-eip-allocations"),
                "eipalloc-1",
                true,
            ),
            (beta("azure-dns-label-name"), "edge", true),
            (beta("azure-load-balancer-ipv4"), "192.0.2.1", true),
            (beta("aws-load-balancer-scheme"), "internal", false),
            (beta("aws-load-balancer-internal"), "0.0.0.0/0", false),
            (
                beta("aws-load-balancer-access-log-s3-bucket-name"),
                "logs",
                false,
            ),
            (beta("azure-allowed-ip-ranges"), "192.0.2.1", false),
            (beta("do-loadbalancer-certificate-id"), "1a", false),
            (
                "load-balancer.hetzner.cloud/use-private-ip".into(),
                "true",
                false,
            ),
            ("loadbalancer.openstack.org/subnet-id".into(), "1a", false),
            ("metallb.io/address-pool".into(), "inner", false),
        ] {
            let key: String = key;
            assert_eq!(reserves_address(&key, value), expected, "{key}");
        }
    }
}
