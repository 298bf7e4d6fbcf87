//! Lookups that precede a challenge: where its record belongs, and which servers must have it.

use std::iter::successors;
use std::net::IpAddr;

use anyhow::{Context, anyhow, bail, ensure};
use portcullis_base::names::domains::is_within;

use super::message::{Data, Name, Response, Type};
use super::server::Server;

const SYSTEM_CONFIGURATION: &str = "/etc/resolv.conf";
const MAX_ALIASES: usize = 8;
/// Of the names of a zone's servers, and of the addresses of each in one family.
const MAX_SERVERS: usize = 13;

/// Recursive servers, which are tried in order.
pub struct Resolver(Vec<Server>);

impl Resolver {
    /// Without `servers`, those of the system are used.
    pub async fn new(servers: &[Server]) -> Self {
        if !servers.is_empty() {
            return Self(servers.to_vec());
        }
        let text = tokio::fs::read_to_string(SYSTEM_CONFIGURATION).await;
        Self(name_servers_in(&text.unwrap_or_default()))
    }

    /// The end of the CNAME chain that starts at `name`.
    pub async fn canonical(&self, mut name: Name) -> anyhow::Result<Name> {
        for _ in 0..=MAX_ALIASES {
            match self.delegation(&name).await? {
                Some(target) => name = target,
                None => return Ok(name),
            }
        }
        bail!("more than {MAX_ALIASES} CNAME records lead to {name}: check for a loop")
    }

    /// A CNAME that a sibling has too comes from a wildcard record. That usually points to a load balancer, and
    /// ceases to apply when the TXT record exists.
    async fn delegation(&self, name: &Name) -> anyhow::Result<Option<Name>> {
        let Some(target) = self.alias(name).await? else { return Ok(None) };
        let sibling = name.parent().and_then(|parent| Name::new(&format!("_wildcard.{parent}")));
        let Some(sibling) = sibling else { return Ok(Some(target)) };
        Ok((self.alias(&sibling).await?.as_ref() != Some(&target)).then_some(target))
    }

    async fn alias(&self, name: &Name) -> anyhow::Result<Option<Name>> {
        let response = self.query(name, Type::CNAME).await?;
        let mut answers = response.answers_for(name);
        Ok(answers.find_map(|data| if let Data::Alias(target) = data { Some(target.clone()) } else { None }))
    }

    /// The zone that contains `name`.
    pub async fn zone(&self, name: &Name) -> anyhow::Result<Name> {
        for name in successors(Some(name.clone()), Name::parent) {
            // The SOA record of an alias is that of its target.
            if self.alias(&name).await?.is_some() {
                continue;
            }
            let response = self.query(&name, Type::SOA).await?;
            let mut records = response.answers.into_iter().chain(response.authority);
            let zone =
                records.find(|it| it.data == Data::StartOfZone && is_within(name.as_str(), it.name.as_str()));
            if let Some(zone) = zone {
                return Ok(zone.name);
            }
        }
        bail!("no zone contains {name}: check resolvers")
    }

    /// Each address of each server in the NS records of `zone`.
    pub async fn authoritative(&self, zone: &Name) -> anyhow::Result<Vec<Server>> {
        let mut servers = Vec::new();
        for data in self.query(zone, Type::NS).await?.answers_for(zone).take(MAX_SERVERS) {
            let Data::NameServer(server) = data else { continue };
            for kind in [Type::A, Type::AAAA] {
                // Like the CA, this tolerates a server whose name does not resolve.
                let answers = self.query(server, kind).await.map(|response| response.answers);
                for record in answers.unwrap_or_default().into_iter().take(MAX_SERVERS) {
                    if let Data::Address(address) = record.data {
                        servers.push(address.into());
                    }
                }
            }
        }
        ensure!(!servers.is_empty(), "no name server of zone {zone} has an address: set name-servers");
        Ok(servers)
    }

    async fn query(&self, name: &Name, kind: Type) -> anyhow::Result<Response> {
        let mut outcome = Err(anyhow!("{SYSTEM_CONFIGURATION} has no nameserver: set resolvers"));
        for server in &self.0 {
            outcome = server.query(name, kind).await;
            if outcome.is_ok() {
                break;
            }
        }
        outcome.with_context(|| format!("cannot look up {name}"))
    }
}

fn name_servers_in(configuration: &str) -> Vec<Server> {
    let values =
        configuration.lines().filter_map(|line| line.strip_prefix("nameserver")?.split_whitespace().next());
    values.filter_map(|value| value.parse::<IpAddr>().ok()).map(Server::from).collect()
}
