//! The gateway's public addresses, for the Ingress status. They come from the
//! `publish-status-address` setting, or else from the Service in `publish-service`, or else from
//! the nodes of its ready pods.

use std::net::IpAddr;
use std::time::Duration;

use k8s_openapi::api::core::v1::Service;
use kube::api::Api;
use kube::{Client, Error};
use portcullis_base::diagnostics::{Diagnostic, Reason};
use portcullis_kube::Collection;
use portcullis_settings::Settings;
use portcullis_store::objects::ObjectName;
use tokio::time::Instant;

use super::nodes::NodeAddresses;
use super::refresh::{Refresh, WriterWatches};
use super::replicas::Replicas;
use super::rights::general_warning;

/// How often the Service or the pods are read while their watch reports no change.
const RESYNC: Duration = Duration::from_secs(30);
/// Delay after an error that is probably temporary.
const RETRY: Duration = Duration::from_secs(2);

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum PublishedAddress {
    Ip(String),
    Hostname(String),
}

pub(super) struct AddressCache {
    replicas: Replicas,
    nodes: NodeAddresses,
    refresh: Option<Refresh>,
    last: Option<AddressLookup>,
}

/// The result of reading the addresses from the API server.
struct AddressLookup {
    origin: AddressOrigin,
    retry_at: Option<Instant>,
    addresses: Vec<PublishedAddress>,
    /// The API server's message, if it refused the request.
    refusal: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum AddressOrigin {
    Service(ObjectName),
    Nodes { internal: bool },
}

impl AddressCache {
    pub fn new(replicas: Replicas) -> Self {
        Self {
            replicas,
            nodes: NodeAddresses::default(),
            refresh: None,
            last: None,
        }
    }

    /// Closes the watch, and drops the addresses, which would become outdated without it.
    pub fn reset(&mut self) {
        *self = Self::new(self.replicas.clone());
    }

    /// Returns the addresses to publish, sorted and without duplicates. Those from the API server
    /// are cached. The list is empty if nothing is published or the addresses are unknown.
    pub async fn current(
        &mut self,
        client: &Client,
        watches: &WriterWatches,
        settings: &Settings,
    ) -> Vec<PublishedAddress> {
        if !settings.update_status {
            return Vec::new();
        }
        if let Some(addresses) = &settings.publish_status_address {
            return parse_list(addresses);
        }

        let origin = match &settings.publish_service {
            Some(name) => AddressOrigin::Service(name.clone()),
            None => AddressOrigin::Nodes {
                internal: settings.report_node_internal_ip_address,
            },
        };

        // The settings now name another source, so the cache and its watch are obsolete.
        if self.last.as_ref().is_some_and(|last| last.origin != origin) {
            self.reset();
        }
        let is_due = self
            .refresh
            .as_mut()
            .is_some_and(|refresh| refresh.take_due(RESYNC));
        // The cached result stays in use until the watch reports a change, or a resync or retry is
        // due.
        if let Some(last) = &self.last
            && !is_due
            && last.retry_at.is_none_or(|at| Instant::now() < at)
        {
            return last.addresses.clone();
        }

        let replicas = self.replicas.clone();
        let lookup = self.look_up(client, origin).await;
        // The lookup can change the pod selector, which then needs a new watch.
        if self.refresh.is_none() || replicas != self.replicas {
            let collection = match &lookup.origin {
                AddressOrigin::Service(name) => {
                    Some(Collection::new(&["v1"], "services").single(name))
                }
                AddressOrigin::Nodes { .. } => self.replicas.collection(),
            };
            self.refresh = collection.map(|collection| watches.start(collection));
        }
        self.last.insert(lookup).addresses.clone()
    }

    /// Reads the addresses. After an error, the last ones stay in use.
    async fn look_up(&mut self, client: &Client, origin: AddressOrigin) -> AddressLookup {
        let mut lookup = AddressLookup {
            origin,
            retry_at: None,
            addresses: self
                .last
                .take()
                .map(|last| last.addresses)
                .unwrap_or_default(),
            refusal: None,
        };

        match self.read(client, &lookup.origin).await {
            // No pod is ready, so the last addresses stay. Without any, external-dns would delete
            // the records, and resolvers would cache their absence beyond the outage.
            Ok(found)
                if found.is_empty() && matches!(lookup.origin, AddressOrigin::Nodes { .. }) => {}
            Ok(found) => lookup.addresses = found,
            Err(error) => {
                tracing::warn!(from = ?lookup.origin, %error, "cannot read the addresses to publish");
                match error {
                    // These errors need a fix by the operator, so they are reported and get no
                    // early retry.
                    Error::Api(status) if matches!(status.code, 401 | 403 | 404) => {
                        lookup.refusal = Some(status.message);
                    }
                    _ => lookup.retry_at = Some(Instant::now() + RETRY),
                }
            }
        }
        lookup
    }

    /// Explains why no address is published, if one should be.
    pub fn diagnostic(&self, settings: &Settings) -> Option<Diagnostic> {
        let is_read = settings.update_status && settings.publish_status_address.is_none();
        let last = self.last.as_ref()?;

        // A pending retry means that the error is probably temporary, so it is not reported.
        if !is_read || !last.addresses.is_empty() || last.retry_at.is_some() {
            return None;
        }

        let why = match (&last.origin, &last.refusal) {
            (AddressOrigin::Service(name), Some(refusal)) => format!(
                "Service {name} of publish-service cannot be read: {refusal}. Correct that, or \
                 remove the setting to publish the addresses of the nodes"
            ),
            (AddressOrigin::Service(name), None) => format!(
                "Service {name} has none yet. Without a load balancer, remove publish-service or \
                 set publish-status-address"
            ),
            (AddressOrigin::Nodes { .. }, Some(refusal)) => {
                format!("the nodes of the gateway cannot be read: {refusal}. Check the RBAC rules")
            }
            // This is normal outside a cluster, where the gateway has no pods and so no nodes.
            (AddressOrigin::Nodes { .. }, None) => return None,
        };
        Some(general_warning(
            Reason::AddressNotPublished,
            format!("Ingresses get no address, because {why}."),
        ))
    }

    async fn read(
        &mut self,
        client: &Client,
        origin: &AddressOrigin,
    ) -> Result<Vec<PublishedAddress>, Error> {
        match origin {
            AddressOrigin::Service(name) => {
                let services: Api<Service> = Api::namespaced(client.clone(), &name.namespace);
                Ok(service_addresses(&services.get(&name.name).await?))
            }
            AddressOrigin::Nodes { internal } => {
                let pods = self.replicas.pods(client).await?;
                let found = self.nodes.addresses(client, &pods, *internal).await?;
                Ok(in_order(
                    found
                        .iter()
                        .map(|ip| PublishedAddress::Ip(ip.to_string()))
                        .collect(),
                ))
            }
        }
    }
}

/// Parses the comma-separated setting.
fn parse_list(text: &str) -> Vec<PublishedAddress> {
    in_order(
        text.split(',')
            .map(str::trim)
            .filter(|part| !part.is_empty())
            .map(parse)
            .collect(),
    )
}

fn parse(text: &str) -> PublishedAddress {
    match text.parse::<IpAddr>() {
        Ok(address) => PublishedAddress::Ip(address.to_string()),
        // An API server rejects a status with capitals or a final dot.
        Err(_) => PublishedAddress::Hostname(text.trim_end_matches('.').to_ascii_lowercase()),
    }
}

fn in_order(mut addresses: Vec<PublishedAddress>) -> Vec<PublishedAddress> {
    addresses.sort();
    addresses.dedup();
    addresses
}

/// Shortens the list to `limit`. The larger address family loses entries first, so that both
/// families remain.
pub(super) fn truncate(addresses: &mut Vec<PublishedAddress>, limit: usize) {
    let is_ipv6 = |address: &PublishedAddress| matches!(address, PublishedAddress::Ip(ip) if ip.contains(':'));
    let ipv6 = addresses.iter().filter(|address| is_ipv6(address)).count();
    let mut other_room = (addresses.len() - ipv6).min(limit - ipv6.min(limit / 2));
    let mut ipv6_room = limit - other_room;

    addresses.retain(|address| {
        let room = if is_ipv6(address) {
            &mut ipv6_room
        } else {
            &mut other_room
        };
        let fits = *room > 0;
        *room = room.saturating_sub(1);
        fits
    });
}

/// Returns the external addresses of a Service, or its cluster IPs if it has none.
pub(super) fn service_addresses(service: &Service) -> Vec<PublishedAddress> {
    let Some(spec) = &service.spec else {
        return Vec::new();
    };
    let kind = spec.type_.as_deref().unwrap_or("ClusterIP");
    if kind == "ExternalName" {
        return spec.external_name.iter().map(|name| parse(name)).collect();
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
            ip.or_else(|| point.hostname.clone().map(PublishedAddress::Hostname))
        })
        .collect();
    addresses.extend(spec.external_ips.iter().flatten().map(|ip| parse(ip)));

    // A load balancer that is being created has no address yet, and the cluster IP would be wrong.
    // A headless Service has the cluster IP `None`.
    if addresses.is_empty() && kind != "LoadBalancer" {
        let cluster = spec
            .cluster_ip
            .iter()
            .chain(spec.cluster_ips.iter().flatten());
        addresses.extend(
            cluster
                .filter(|ip| !ip.is_empty() && *ip != "None")
                .map(|ip| parse(ip)),
        );
    }
    in_order(addresses)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn of(service: serde_json::Value) -> Vec<String> {
        let service: Service = serde_json::from_value(service).unwrap();
        let text = |(PublishedAddress::Ip(text) | PublishedAddress::Hostname(text))| text;
        service_addresses(&service).into_iter().map(text).collect()
    }

    #[test]
    fn a_dual_stack_service_publishes_both_cluster_ips() {
        let spec = json!({"clusterIP": "fd00::9", "clusterIPs": ["fd00::9", "10.96.0.9"]});
        assert_eq!(of(json!({"spec": spec})), ["10.96.0.9", "fd00::9"]);
    }

    #[test]
    fn a_truncated_list_keeps_both_families() {
        for (all, kept) in [
            ("10.0.0.1,10.0.0.2,fd00::1,fd00::2", "10.0.0.1,fd00::1"),
            ("10.0.0.1,10.0.0.2,10.0.0.3", "10.0.0.1,10.0.0.2"),
            ("fd00::1,fd00::2", "fd00::1,fd00::2"),
        ] {
            let mut addresses = parse_list(all);
            truncate(&mut addresses, 2);
            assert_eq!(addresses, parse_list(kept));
        }
    }

    #[test]
    fn parses_sorted_addresses_without_duplicates() {
        let list = parse_list("LB.example.com., 203.0.113.9,203.0.113.7,,203.0.113.9,2001:DB8::1");
        let ip = |text: &str| PublishedAddress::Ip(text.into());
        let expected = [
            ip("2001:db8::1"),
            ip("203.0.113.7"),
            ip("203.0.113.9"),
            PublishedAddress::Hostname("lb.example.com".into()),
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
