//! A model of ztunnel: its state, and how it authorizes a connection.
//!
//! It works on the messages alone, and shares no code with the gateway's evaluation.

use std::collections::{BTreeMap, HashMap};
use std::net::IpAddr;

use ipnet::IpNet;
use portcullis_snapshot::mesh::policies::ConnectionAttributes;
use portcullis_xds::testing::Client;
use portcullis_xds::{ResourceType, XdsServer};
use prost::Message;

use crate::messages::security::{
    Action, Authorization, Match, Network, Pattern, Scope, StringMatch,
};
use crate::messages::workload::{Address, AddressKind, Service, Workload};

pub struct Ztunnel {
    node: String,
    client: Client,
    /// The Workloads and Services by name, each with its version.
    addresses: BTreeMap<String, (String, AddressKind)>,
    policies: BTreeMap<String, (String, Authorization)>,
    /// The name of the Service with each ClusterIP.
    pub cluster_ips: BTreeMap<Vec<u8>, String>,
}

impl Ztunnel {
    pub fn connect(server: &XdsServer, node: &str) -> Self {
        let ztunnel = Self {
            node: node.to_owned(),
            client: Client::connect(server, node).unwrap(),
            addresses: BTreeMap::new(),
            policies: BTreeMap::new(),
            cluster_ips: BTreeMap::new(),
        };
        ztunnel.subscribe(false);
        ztunnel
    }

    /// Release 1.30 sends empty versions.
    pub fn reconnect(&mut self, server: &XdsServer, with_versions: bool) {
        self.client = Client::connect(server, &self.node).unwrap();
        self.subscribe(with_versions);
    }

    fn subscribe(&self, with_versions: bool) {
        fn versions<T>(
            held: &BTreeMap<String, (String, T)>,
            are_sent: bool,
        ) -> HashMap<String, String> {
            let version = |version: &String| {
                if are_sent {
                    version.clone()
                } else {
                    String::new()
                }
            };
            held.iter()
                .map(|(name, held)| (name.clone(), version(&held.0)))
                .collect()
        }
        for (kind, versions) in [
            (
                ResourceType::Address,
                versions(&self.addresses, with_versions),
            ),
            (
                ResourceType::Authorization,
                versions(&self.policies, with_versions),
            ),
        ] {
            self.client.send(&Client::subscription(kind, versions));
        }
    }

    /// Applies and acknowledges one response. Returns `false` if there is none.
    pub async fn receive(&mut self) -> bool {
        let Some(response) = self.client.next().await.unwrap() else {
            return false;
        };
        self.client.answer(&response, None);

        let has_addresses = response.type_url == ResourceType::Address.url();
        for resource in response.resources {
            let bytes = &resource.content.value[..];
            if has_addresses {
                let address = Address::decode(bytes).unwrap().kind.unwrap();
                self.remove_address(&resource.name);
                if let AddressKind::Service(service) = &address {
                    for cluster_ip in &service.addresses {
                        self.cluster_ips
                            .insert(cluster_ip.address.clone(), service.name.clone());
                    }
                }
                self.addresses
                    .insert(resource.name, (resource.version, address));
            } else {
                let policy = Authorization::decode(bytes).unwrap();
                assert_eq!(
                    resource.name,
                    format!("{}/{}", policy.namespace, policy.name)
                );
                self.policies
                    .insert(resource.name, (resource.version, policy));
            }
        }
        for name in &response.removed {
            if has_addresses {
                self.remove_address(name);
            } else {
                self.policies.remove(name);
            }
        }
        true
    }

    /// Forgets the ClusterIPs of a Service, whichever Service has them now.
    fn remove_address(&mut self, name: &str) {
        if let Some((_, AddressKind::Service(service))) = self.addresses.remove(name) {
            for cluster_ip in &service.addresses {
                self.cluster_ips.remove(&cluster_ip.address);
            }
        }
    }

    pub fn holds_the_same_as(&self, other: &Self) -> bool {
        self.addresses == other.addresses && self.policies == other.policies
    }

    pub fn workloads(&self) -> impl Iterator<Item = &Workload> {
        self.addresses
            .values()
            .filter_map(|(_, address)| match address {
                AddressKind::Workload(workload) => Some(&**workload),
                AddressKind::Service(_) => None,
            })
    }

    /// ztunnel finds a local pod by its name, whatever node its Workload has.
    pub fn workload(&self, pod: &str) -> Option<&Workload> {
        self.workloads()
            .find(|workload| format!("{}/{}", workload.namespace, workload.name) == pod)
    }

    pub fn service(&self, name: &str) -> Option<&Service> {
        match &self
            .addresses
            .get(&format!("shop/{name}.shop.svc.cluster.local"))?
            .1
        {
            AddressKind::Service(service) => Some(service),
            AddressKind::Workload(_) => None,
        }
    }

    /// Authorizes a connection. An open connection keeps the `workload` that it started with.
    pub fn allows(&self, workload: &Workload, connection: &ConnectionAttributes<'_>) -> bool {
        // References to missing policies are skipped.
        let applicable = self.policies.iter().filter(|(name, (_, policy))| {
            policy.scope() == Scope::Global
                || (policy.scope() == Scope::Namespace && policy.namespace == workload.namespace)
                || workload.authorization_policies.contains(name)
        });
        let (denying, allowing): (Vec<_>, Vec<_>) = applicable
            .map(|(_, (_, policy))| policy)
            .filter(|policy| !policy.dry_run)
            .partition(|policy| policy.action() == Action::Deny);

        let any_matches =
            |policies: &[&Authorization]| policies.iter().any(|policy| matches(policy, connection));
        !any_matches(&denying) && (allowing.is_empty() || any_matches(&allowing))
    }
}

fn matches(policy: &Authorization, connection: &ConnectionAttributes<'_>) -> bool {
    policy.groups.iter().any(|group| {
        group.rules.iter().all(|rule| {
            let is_deny = policy.action == i32::from(Action::Deny);
            let mut stated = rule
                .matches
                .iter()
                .filter(|one| is_deny || **one != Match::default());
            rule.matches.is_empty() || stated.any(|one| holds(one, connection))
        })
    })
}

fn holds(one: &Match, connection: &ConnectionAttributes<'_>) -> bool {
    fn lists<T>(wanted: &[T], unwanted: &[T], test: impl Fn(&T) -> bool) -> bool {
        (wanted.is_empty() || wanted.iter().any(&test)) && !unwanted.iter().any(&test)
    }

    let peer = connection.principal;
    let namespace = peer.map_or("", |id| id.namespace());
    lists(&one.namespaces, &one.not_namespaces, |text| {
        fits(text, namespace)
    }) && lists(&one.principals, &one.not_principals, |text| {
        peer.is_some_and(|id| fits(text, id.principal()))
    }) && lists(
        &one.service_accounts,
        &one.not_service_accounts,
        |account| {
            peer.is_some_and(|id| {
                id.namespace() == account.namespace && id.service_account() == account.name
            })
        },
    ) && lists(&one.source_ips, &one.not_source_ips, |network| {
        contains(network, connection.source)
    }) && lists(&one.destination_ips, &one.not_destination_ips, |network| {
        contains(network, connection.destination)
    }) && lists(&one.destination_ports, &one.not_destination_ports, |port| {
        *port == u32::from(connection.port)
    })
}

fn fits(text: &StringMatch, value: &str) -> bool {
    match text.pattern.as_ref().unwrap() {
        Pattern::Exact(text) => value == text,
        Pattern::Prefix(text) => value.starts_with(text),
        Pattern::Suffix(text) => value.ends_with(text),
        Pattern::Presence(()) => !value.is_empty(),
    }
}

fn contains(network: &Network, address: IpAddr) -> bool {
    let first = <[u8; 4]>::try_from(&network.address[..]).unwrap();
    IpNet::new(first.into(), network.length as u8)
        .unwrap()
        .contains(&address)
}
