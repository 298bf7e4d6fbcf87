//! DNS-01 (RFC 8555, section 8.4) with the providers in the `acme-dns` file
//! (`docs/adr/0032-acme-with-shared-state.md`).

mod hook;
mod propagation;
mod record;
mod resolver;
mod rfc2136;
mod server;
#[cfg(test)]
mod tests;
mod tsig;

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use hickory_proto::rr::Name;
use hook::Hook;
use portcullis_base::names::HostName;
use portcullis_base::names::domains::is_within;
use portcullis_base::text;
use record::{TxtChange, absolute, display_name};
use resolver::ChallengeResolver;
use rfc2136::Rfc2136;
use serde::de::Error;
use serde::{Deserialize, Deserializer};
use server::DnsServer;
use tokio::sync::{Mutex, MutexGuard};

const ALL_NAMESPACES: &str = "*";
/// This provider has one TXT value for a domain and all names below it.
const DUCK_DNS: &str = "duckdns.org";
/// The maximum `timeout` and `delay`, in seconds.
const MAX_WAIT: u64 = 3600;
/// The delays between attempts to delete a value, in seconds.
const WITHDRAWAL_DELAYS: [u64; 2] = [1, 3];

/// The contents of the `acme-dns` file.
#[derive(Default)]
pub struct DnsProviders(Vec<DnsProvider>);

/// A way to change the TXT records of some domains, and the namespaces that may use it.
#[derive(Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub struct DnsProvider {
    domains: Vec<String>,
    namespaces: Vec<String>,
    rfc2136: Option<Rfc2136>,
    hook: Option<Hook>,
    /// The recursive resolvers. If there are none, the system's are used.
    #[serde(default)]
    resolvers: Vec<DnsServer>,
    /// The servers to check instead of those in the zone's NS records.
    name_servers: Option<Vec<DnsServer>>,
    /// How many seconds the name servers have to serve a new value.
    #[serde(default = "default_timeout", deserialize_with = "seconds")]
    timeout: u64,
    /// How many more seconds to wait after they do.
    #[serde(default, deserialize_with = "seconds")]
    delay: u64,
    #[serde(skip)]
    turns: Mutex<()>,
}

fn default_timeout() -> u64 {
    300
}

fn seconds<'de, D: Deserializer<'de>>(from: D) -> Result<u64, D::Error> {
    u64::deserialize(from)
        .map_err(|_| D::Error::custom("timeout and delay: expected seconds, without a unit"))
}

impl DnsProviders {
    pub fn load(file: Option<&Path>) -> anyhow::Result<Self> {
        let Some(file) = file else {
            return Ok(Self::default());
        };
        let read = || Self::parse(&text::read_to_string(file)?);
        read().with_context(|| format!("acme-dns: {}", file.display()))
    }

    pub fn parse(yaml: &str) -> anyhow::Result<Self> {
        let mut providers: Vec<DnsProvider> = super::yaml::parse(yaml)?;
        let mut domains = BTreeSet::new();
        for (provider, number) in providers.iter_mut().zip(1..) {
            provider
                .validate(&mut domains)
                .with_context(|| format!("provider {number}"))?;
        }
        Ok(Self(providers))
    }

    /// Returns the provider with the longest domain that contains `name`.
    pub fn for_name(&self, name: &HostName) -> Option<&DnsProvider> {
        let domains = self.0.iter().flat_map(|provider| {
            provider
                .domains
                .iter()
                .map(move |domain| (domain, provider))
        });
        let matching = domains.filter(|(domain, _)| is_within(name.as_str(), domain));
        matching
            .max_by_key(|(domain, _)| domain.len())
            .map(|(_, provider)| provider)
    }
}

impl DnsProvider {
    /// Checks the provider, and normalizes its domains.
    ///
    /// Errors start with the field name. `listed` has the domains of earlier providers.
    fn validate(&mut self, listed: &mut BTreeSet<String>) -> anyhow::Result<()> {
        ensure!(!self.domains.is_empty(), "domains: list at least one");
        let mut own = BTreeSet::new();
        for domain in &self.domains {
            // A domain includes its subdomains, so a wildcard prefix adds nothing.
            let domain = HostName::new(domain.trim_start_matches("*."))
                .context("domains")?
                .to_string();
            ensure!(
                !listed.contains(&domain),
                "domains: {domain} already has a provider"
            );
            own.insert(domain);
        }
        self.domains = own.iter().cloned().collect();
        listed.extend(own);

        ensure!(
            !self.namespaces.is_empty(),
            "namespaces: list those that may use it, or \"{ALL_NAMESPACES}\""
        );
        ensure!(
            self.timeout.max(self.delay) <= MAX_WAIT,
            "timeout and delay: at most {MAX_WAIT} seconds"
        );
        ensure!(
            self.rfc2136.is_some() != self.hook.is_some(),
            "set either rfc2136 or hook"
        );
        Ok(())
    }

    pub fn permits(&self, namespace: &str) -> bool {
        self.namespaces
            .iter()
            .any(|listed| listed == namespace || listed == ALL_NAMESPACES)
    }

    /// Waits for the other orders, if the record of `domain` has room for only one value.
    pub async fn turn(&self, domain: &HostName) -> Option<MutexGuard<'_, ()>> {
        self.hook.as_ref()?;

        // A CNAME can delegate the record. If the lookup fails, the order reports that.
        let resolver = ChallengeResolver::new(&self.resolvers).await;
        let name = record_name(&resolver, domain).await.ok()?;
        if !is_within(&display_name(&name).to_ascii_lowercase(), DUCK_DNS) {
            return None;
        }
        Some(self.turns.lock().await)
    }

    /// Adds `value` to the challenge record of `domain`, and returns when the CA can find it.
    pub async fn publish(&self, domain: &HostName, value: &str) -> anyhow::Result<()> {
        let resolver = ChallengeResolver::new(&self.resolvers).await;
        let name = self
            .change(&resolver, TxtChange::Add, domain, value)
            .await?;

        let servers = match &self.name_servers {
            Some(servers) => servers.clone(),
            None => resolver.authoritative(&resolver.zone(&name).await?).await?,
        };
        propagation::wait(&servers, &name, value, Duration::from_secs(self.timeout)).await?;
        tokio::time::sleep(Duration::from_secs(self.delay)).await;
        Ok(())
    }

    pub async fn withdraw(&self, domain: &HostName, value: &str) -> anyhow::Result<()> {
        let resolver = ChallengeResolver::new(&self.resolvers).await;
        let delete = async || {
            self.change(&resolver, TxtChange::Delete, domain, value)
                .await
                .map(drop)
        };
        for seconds in WITHDRAWAL_DELAYS {
            if delete().await.is_ok() {
                return Ok(());
            }
            tokio::time::sleep(Duration::from_secs(seconds)).await;
        }
        delete().await
    }

    /// Adds or deletes `value`, and returns the name of its record.
    async fn change(
        &self,
        resolver: &ChallengeResolver,
        change: TxtChange,
        domain: &HostName,
        value: &str,
    ) -> anyhow::Result<Name> {
        let name = record_name(resolver, domain).await?;
        let changed = match (&self.rfc2136, &self.hook) {
            (Some(server), _) => {
                server
                    .change(change, &resolver.zone(&name).await?, &name, value)
                    .await
            }
            (None, Some(hook)) => hook.change(change, &name, value).await,
            (None, None) => bail!("set either rfc2136 or hook"),
        };
        changed
            .with_context(|| format!("cannot change the TXT record of {}", display_name(&name)))?;
        Ok(name)
    }
}

/// Returns the name of the challenge record for `domain`, which a CNAME can delegate.
async fn record_name(resolver: &ChallengeResolver, domain: &HostName) -> anyhow::Result<Name> {
    let name = absolute(&format!("_acme-challenge.{domain}"))
        .context("the name is too long for DNS-01")?;
    resolver.canonical(name).await
}
