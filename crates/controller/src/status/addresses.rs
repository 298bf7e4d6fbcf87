//! Public addresses of the gateway, for the status of Ingresses: from the setting
//! `publish-status-address`, otherwise from the Service in `publish-service`, otherwise from the
//! nodes of its pods.

use std::net::IpAddr;
use std::time::Duration;

use k8s_openapi::api::core::v1::Service;
use kube::api::Api;
use kube::{Client, Error};
use portcullis_base::diagnostics::{Diagnostic, Reason};
use portcullis_settings::Settings;
use portcullis_store::objects::ObjectName;
use tokio::time::Instant;

use super::replicas::Replicas;
use super::rights::general_warning;

/// Interval of reading the Service or the nodes, which rarely change.
const REREAD: Duration = Duration::from_secs(10);

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Address {
    Ip(String),
    Hostname(String),
}

pub(super) struct Addresses {
    replicas: Replicas,
    last: Option<Lookup>,
}

/// The result of reading the addresses from the API server.
struct Lookup {
    origin: Origin,
    at: Instant,
    addresses: Vec<Address>,
    /// The response of the API server, if it refused the request.
    refusal: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Origin {
    Service(ObjectName),
    Nodes { internal: bool },
}

impl Addresses {
    pub fn new(replicas: Replicas) -> Self {
        Self {
            replicas,
            last: None,
        }
    }

    /// Returns the addresses to publish, sorted and without duplicates. Those from the API server
    /// are cached. The list is empty if nothing is published or the addresses are unknown.
    pub async fn current(&mut self, client: &Client, settings: &Settings) -> Vec<Address> {
        if !settings.update_status {
            return Vec::new();
        }
        if let Some(addresses) = &settings.publish_status_address {
            return parse_list(addresses);
        }

        let origin = match &settings.publish_service {
            Some(name) => Origin::Service(name.clone()),
            None => Origin::Nodes {
                internal: settings.report_node_internal_ip_address,
            },
        };
        self.last.take_if(|last| last.origin != origin);
        if let Some(last) = &self.last
            && last.at.elapsed() < REREAD
        {
            return last.addresses.clone();
        }

        // After an error, the last addresses stay in use until they can be read again.
        let before = self.last.take();
        let mut refusal = None;
        let addresses = match self.read(client, &origin).await {
            Ok(addresses) => addresses,
            Err(error) => {
                tracing::warn!(from = ?origin, %error, "cannot read the addresses to publish");
                if let Error::Api(status) = error {
                    refusal = Some(status.message);
                }
                before.map(|last| last.addresses).unwrap_or_default()
            }
        };
        self.last = Some(Lookup {
            origin,
            at: Instant::now(),
            addresses: addresses.clone(),
            refusal,
        });
        addresses
    }

    /// Why no address is published, if one should be.
    pub fn diagnostic(&self, settings: &Settings) -> Option<Diagnostic> {
        let is_read = settings.update_status && settings.publish_status_address.is_none();
        let last = self.last.as_ref()?;
        if !is_read || !last.addresses.is_empty() {
            return None;
        }

        let why = match (&last.origin, &last.refusal) {
            (Origin::Service(name), Some(refusal)) => format!(
                "Service {name} of publish-service cannot be read: {refusal}. Correct that, or \
                 remove the setting to publish the addresses of the nodes"
            ),
            (Origin::Service(name), None) => format!(
                "Service {name} has none yet. Without a load balancer, remove publish-service or \
                 set publish-status-address"
            ),
            (Origin::Nodes { .. }, Some(refusal)) => {
                format!("the nodes of the gateway cannot be read: {refusal}. Check the RBAC rules")
            }
            // This is normal outside a cluster, where the gateway has no pods and so no nodes.
            (Origin::Nodes { .. }, None) => return None,
        };
        Some(general_warning(
            Reason::AddressNotPublished,
            format!("Ingresses get no address, because {why}."),
        ))
    }

    async fn read(&self, client: &Client, origin: &Origin) -> Result<Vec<Address>, Error> {
        match origin {
            Origin::Service(name) => {
                let services: Api<Service> = Api::namespaced(client.clone(), &name.namespace);
                Ok(addresses_of(&services.get(&name.name).await?))
            }
            Origin::Nodes { internal } => {
                let found = self.replicas.node_addresses(client, *internal).await?;
                Ok(in_order(
                    found.iter().map(|address| parse(address)).collect(),
                ))
            }
        }
    }
}

/// Parses the comma-separated setting.
fn parse_list(text: &str) -> Vec<Address> {
    in_order(
        text.split(',')
            .map(str::trim)
            .filter(|part| !part.is_empty())
            .map(parse)
            .collect(),
    )
}

fn parse(text: &str) -> Address {
    match text.parse::<IpAddr>() {
        Ok(address) => Address::Ip(address.to_string()),
        Err(_) => Address::Hostname(text.to_owned()),
    }
}

fn in_order(mut addresses: Vec<Address>) -> Vec<Address> {
    addresses.sort();
    addresses.dedup();
    addresses
}

/// Returns the external addresses of a Service, or its cluster IP if it has none.
pub(super) fn addresses_of(service: &Service) -> Vec<Address> {
    let Some(spec) = &service.spec else {
        return Vec::new();
    };
    let kind = spec.type_.as_deref().unwrap_or("ClusterIP");
    if kind == "ExternalName" {
        return spec
            .external_name
            .iter()
            .map(|name| Address::Hostname(name.clone()))
            .collect();
    }

    let balancer = service
        .status
        .as_ref()
        .and_then(|status| status.load_balancer.as_ref());
    let ingress = balancer
        .and_then(|balancer| balancer.ingress.as_deref())
        .unwrap_or_default();
    let mut addresses: Vec<_> = ingress
        .iter()
        .filter_map(|point| {
            let ip = point.ip.as_deref().filter(|ip| !ip.is_empty()).map(parse);
            ip.or_else(|| point.hostname.clone().map(Address::Hostname))
        })
        .collect();
    addresses.extend(spec.external_ips.iter().flatten().map(|ip| parse(ip)));

    // A load balancer that is being created has no address yet, and the cluster IP would be wrong.
    if addresses.is_empty() && kind != "LoadBalancer" {
        let cluster = spec
            .cluster_ip
            .as_deref()
            .filter(|ip| !ip.is_empty() && *ip != "None");
        addresses.extend(cluster.map(parse));
    }
    in_order(addresses)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn of(service: serde_json::Value) -> Vec<String> {
        let service: Service = serde_json::from_value(service).unwrap();
        let text = |(Address::Ip(text) | Address::Hostname(text))| text;
        addresses_of(&service).into_iter().map(text).collect()
    }

    #[test]
    fn parses_sorted_addresses_without_duplicates() {
        let list = parse_list("lb.example.com, 203.0.113.9,203.0.113.7,,203.0.113.9,2001:DB8::1");
        let ip = |text: &str| Address::Ip(text.into());
        let expected = [
            ip("2001:db8::1"),
            ip("203.0.113.7"),
            ip("203.0.113.9"),
            Address::Hostname("lb.example.com".into()),
        ];
        assert_eq!(list, expected);
    }

    #[test]
    fn a_load_balancer_publishes_only_its_own_addresses() {
        let spec = json!({"type": "LoadBalancer", "clusterIP": "10.96.0.9"});
        assert!(of(json!({"spec": spec})).is_empty());
        let ingress =
            json!([{"hostname": "b.example.com"}, {"ip": "203.0.113.7"}, {"ip": "203.0.113.1"}]);
        let service = json!({"spec": spec, "status": {"loadBalancer": {"ingress": ingress}}});
        assert_eq!(of(service), ["203.0.113.1", "203.0.113.7", "b.example.com"]);
    }

    #[test]
    fn other_services_publish_external_or_cluster_addresses() {
        let external =
            json!({"type": "NodePort", "clusterIP": "10.96.0.9", "externalIPs": ["198.51.100.4"]});
        assert_eq!(of(json!({"spec": external})), ["198.51.100.4"]);
        assert_eq!(
            of(json!({"spec": {"type": "NodePort", "clusterIP": "10.96.0.9"}})),
            ["10.96.0.9"]
        );
        assert_eq!(
            of(json!({"spec": {"externalName": "a.example.com", "type": "ExternalName"}})),
            ["a.example.com"]
        );
        assert!(of(json!({"spec": {"clusterIP": "None"}})).is_empty());
        assert!(of(json!({})).is_empty());
    }
}
