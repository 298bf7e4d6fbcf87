//! A stand-in for the cloud's load balancers, kube-proxy and the network plugin. It follows the
//! objects in the API server, and sends real requests to the pods that they lead to.

use std::net::Ipv4Addr;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use kube::core::{Selector, SelectorExt};
use portcullis_testing::curl;
use serde_json::Value;

use super::node::Node;
use super::{NAMESPACE, Visitor};
use crate::control_plane::ControlPlane;
use crate::control_plane::objects::select;

pub struct Network<'a> {
    pub plane: &'a ControlPlane,
    pub node: &'a Node<'a>,
}

impl Network<'_> {
    /// Returns the Services that have a load balancer or a node port.
    pub fn entrances(&self) -> Vec<Value> {
        let mut services = self.list("", "service", "");
        services.retain(|service| service["spec"]["type"] != "ClusterIP");
        services
    }

    /// Returns each pod that the Service sends its `port` to, with the pod's port.
    pub fn endpoints(&self, service: &Value, port: u16) -> Vec<(Value, String)> {
        let port_name = select(service, &format!("spec/ports/port={port}/name"));
        let name = select(service, "metadata/name");
        let query = format!("?labelSelector=kubernetes.io/service-name={name}");

        let mut endpoints = Vec::new();
        for slice in self.list(NAMESPACE, "endpointslice", &query) {
            let target = select(&slice, &format!("ports/name={port_name}/port"));
            let pods = select(&slice, "endpoints/*/targetRef/name");
            for pod in pods.split_whitespace() {
                let pod = self.plane.get(NAMESPACE, "pod", pod);
                endpoints.extend(pod.map(|pod| (pod, target.clone())));
            }
        }
        endpoints
    }

    /// Returns what the visitor gets from each pod behind the Service.
    pub fn visit(&self, visitor: Visitor, service: &Value, url: &str) -> Vec<String> {
        if !admits(service, visitor) {
            return vec!["unreachable".into()];
        }

        let port = if url.starts_with("https") { 443 } else { 80 };
        let endpoints = self.endpoints(service, port).into_iter();
        endpoints
            .map(|(pod, port)| self.request(visitor, &pod, &port, url))
            .collect()
    }

    fn request(&self, visitor: Visitor, pod: &Value, port: &str, url: &str) -> String {
        let Some(address) = self.node.address(&select(pod, "metadata/name"), port) else {
            return format!("port {port:?} is closed");
        };
        if !self.accepts(NAMESPACE, &pod["metadata"]["labels"], None) {
            return "a NetworkPolicy blocks the visitor".into();
        }

        let output = curl::command()
            .args([
                "--silent",
                "--show-error",
                "--interface",
                &visitor.address().to_string(),
            ])
            .args(["--connect-to", &format!("::{address}"), "--cacert"])
            .arg(self.plane.path().join("root.pem"))
            .args([
                "--write-out",
                "\n%{http_code} %header{x-frame-options}",
                url,
            ])
            .output()
            .unwrap();
        let text = String::from_utf8_lossy(&output.stdout);
        let (body, head) = text.rsplit_once('\n').unwrap();
        let (status, header) = head.split_once(' ').unwrap();
        if status != "200" {
            return format!("{status}{}", String::from_utf8_lossy(&output.stderr));
        }

        // Each backend responds with the name of its namespace.
        if !self.accepts(body, &Value::Null, Some(pod)) {
            return "a NetworkPolicy blocks the gateway".into();
        }
        format!("{status} {body} {header}").trim_end().into()
    }

    /// Returns whether a pod with `labels` accepts a connection from `source`, which is a gateway's
    /// pod, or else a client outside the cluster. All rules here allow the ports in question.
    fn accepts(&self, namespace: &str, labels: &Value, source: Option<&Value>) -> bool {
        let mut policies = self.list(namespace, "networkpolicy", "");
        policies.retain(|policy| matches(&policy["spec"]["podSelector"], labels));

        let gateway_namespace = self.plane.get("", "namespace", NAMESPACE).unwrap();
        let is_source = |peer: &Value| {
            source.is_some_and(|pod| {
                matches(
                    &peer["namespaceSelector"],
                    &gateway_namespace["metadata"]["labels"],
                ) && matches(&peer["podSelector"], &pod["metadata"]["labels"])
            })
        };
        let mut rules = policies
            .iter()
            .filter_map(|policy| policy["spec"]["ingress"].as_array())
            .flatten();
        policies.is_empty()
            || rules.any(|rule| {
                rule["from"]
                    .as_array()
                    .is_none_or(|peers| peers.iter().any(is_source))
            })
    }

    pub fn list(&self, namespace: &str, kind: &str, query: &str) -> Vec<Value> {
        let list = self.plane.get(namespace, kind, query).unwrap();
        list["items"].as_array().cloned().unwrap_or_default()
    }
}

/// Returns whether the Service's load balancer accepts the visitor's connections.
fn admits(service: &Value, visitor: Visitor) -> bool {
    let annotations = &service["metadata"]["annotations"];
    let is_internal =
        annotations["service.beta.kubernetes.io/aws-load-balancer-scheme"] == "internal";
    if is_internal && !visitor.is_inside() {
        return false;
    }

    let [a, b, c, _] = visitor.address().octets();
    let network = format!("{}/24", Ipv4Addr::new(a, b, c, 0));
    let ranges = select(service, "spec/loadBalancerSourceRanges/*");
    ranges.is_empty() || ranges.split(' ').any(|range| range == network)
}

fn matches(selector: &Value, labels: &Value) -> bool {
    let selector: LabelSelector = serde_json::from_value(selector.clone()).unwrap();
    let labels = serde_json::from_value(labels.clone()).unwrap_or_default();
    Selector::try_from(selector).unwrap().matches(&labels)
}
