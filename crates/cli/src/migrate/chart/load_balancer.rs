//! The values of the new Service, which is never more reachable than the old one.

use std::net::IpAddr;

use anyhow::{bail, ensure};
use portcullis_base::diagnostics::{Diagnostic, Reason};
use portcullis_base::ip::is_private;
use portcullis_store::objects::gateway::load_balancer::is_internal;
use serde_json::{Value, json};

use super::exclusive::reserves_address;
use super::pods::without_bookkeeping;
use super::{ChartValues, literal};
use crate::migrate::controller::difference;
use crate::migrate::deployed::Deployed;
use crate::migrate::scalars::strings;
use crate::migrate::services::{Listener, OldService};

/// The load balancer that clients use after the migration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LoadBalancer {
    /// The one of ingress-nginx, whose Service then selects the new pods.
    Keep,
    New,
}

/// Fields of a Service's `spec` with a value of the same name.
const SERVICE_FIELDS: [&str; 10] = [
    "allocateLoadBalancerNodePorts",
    "externalIPs",
    "externalTrafficPolicy",
    "ipFamilies",
    "ipFamilyPolicy",
    "loadBalancerClass",
    "loadBalancerIP",
    "loadBalancerSourceRanges",
    "sessionAffinity",
    "type",
];

const MAY_BE_PUBLIC: &str = "has a fixed address or load balancer that may be private, and a new \
                             one could be public";

impl ChartValues {
    /// Gives the chart a Service that is only reachable inside the cluster.
    pub(super) fn use_cluster_ip(&mut self) {
        self.set("controller.service", json!({"type": "ClusterIP"}));
    }

    /// Gives the chart a load balancer with the restrictions of the published one.
    ///
    /// # Errors
    /// There is no load balancer, or the chart cannot express its restrictions.
    pub(super) fn copy_load_balancer(&mut self, deployed: Option<&Deployed>) -> anyhow::Result<()> {
        let advice = "omit --new-load-balancer, and set controller.service in the values yourself";
        let Some(deployed) = deployed else {
            bail!("the input has no Deployment or DaemonSet of ingress-nginx: {advice}");
        };
        let Some(old) = deployed
            .services
            .first()
            .filter(|old| old.is_load_balancer())
        else {
            bail!("the input has no Service of type LoadBalancer for ingress-nginx: {advice}");
        };
        let name = old.name();

        // The chart publishes all TCP and UDP services.
        let streams = old
            .ports
            .iter()
            .filter(|port| port.listener == Listener::Stream);
        ensure!(
            streams.filter(|port| port.port == port.target).count() == deployed.stream_ports,
            "Service {name} lacks a port of the TCP and UDP services, which a new load balancer \
             would publish: {advice}"
        );

        let service = service_values(old);
        let assigned = old.object["status"]["loadBalancer"]["ingress"].as_array();
        let assigned = assigned.into_iter().flatten().map(|point| &point["ip"]);
        ensure!(
            !may_become_public(&service, assigned),
            "Service {name} {MAY_BE_PUBLIC}: {advice}"
        );
        self.set("controller.service", service);
        Ok(())
    }

    /// Turns each load balancer in the values that could become public into a cluster IP.
    pub(super) fn withhold_load_balancers(&mut self) -> Vec<Diagnostic> {
        let mut found = Vec::new();
        for path in ["controller.service", "controller.service.internal"] {
            if may_become_public(self.get(path), []) {
                let message = format!(
                    "{MAY_BE_PUBLIC}, so --write-values sets its type to ClusterIP. Choose an \
                     address before you change that"
                );
                found.push(difference(path.into(), Reason::ExclusiveValue, message));
                self.set(&format!("{path}.type"), json!("ClusterIP"));
            }
        }
        found
    }
}

fn service_values(old: &OldService) -> Value {
    let mut annotations = without_bookkeeping(&old.object["metadata"]["annotations"]);
    for value in annotations.values_mut() {
        *value = literal(value);
    }

    // An address pool can select Services by their labels.
    let mut values = json!({
        "annotations": annotations,
        "labels": without_bookkeeping(&old.object["metadata"]["labels"]),
    });
    for field in SERVICE_FIELDS {
        if let Some(value) = old.object["spec"].get(field) {
            values[field] = value.clone();
        }
    }

    for (name, usual_port, switch) in [("http", 80, "enableHttp"), ("https", 443, "enableHttps")] {
        let port = old.ports.iter().find(|port| {
            (port.name == name || port.port == usual_port)
                && !matches!(port.listener, Listener::Stream | Listener::Other)
        });
        values[switch] = json!(port.is_some());
        if let Some(port) = port {
            values["ports"][name] = json!(port.port);
            values["targetPorts"][name] = json!(port.target);
        }
    }
    values
}

/// Returns whether only a value that cannot be copied may keep the load balancer private.
/// `assigned` has the addresses in the Service's status.
fn may_become_public<'a>(service: &Value, assigned: impl IntoIterator<Item = &'a Value>) -> bool {
    let mut fixed = Vec::from_iter(service["loadBalancerIP"].as_str().map(String::from));
    let mut names_load_balancer = false;
    for (key, value) in strings(&service["annotations"]) {
        if key.starts_with("external-dns.") {
            continue;
        }
        if reserves_address(&key, &value) {
            names_load_balancer |= key.ends_with("id");
            fixed.extend(value.split(',').map(String::from));
        } else if is_internal(&key, &value) {
            return false;
        }
    }

    let fixed: Vec<IpAddr> = fixed
        .iter()
        .filter_map(|text| text.trim().parse().ok())
        .collect();
    let mut assigned = assigned
        .into_iter()
        .filter_map(|address| address.as_str()?.parse().ok());
    let is_known_as_public = assigned.any(|address| !is_private(address));
    fixed.into_iter().any(is_private) || names_load_balancer && !is_known_as_public
}
