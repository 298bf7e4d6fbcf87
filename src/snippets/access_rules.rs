//! `allow` and `deny`: the first rule that contains the address of the client decides.

use std::net::IpAddr;

use ipnet::IpNet;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AccessRules(Vec<Rule>);

#[derive(Clone, Debug, PartialEq, Eq)]
struct Rule {
    allows: bool,
    /// `None` is `all`.
    network: Option<IpNet>,
}

impl AccessRules {
    /// Adds a rule; `None` if `who` is neither `all` nor a network.
    pub fn add(&mut self, allows: bool, who: &str) -> Option<()> {
        let network = || who.parse::<IpNet>().or_else(|_| who.parse::<IpAddr>().map(IpNet::from));
        let network = if who == "all" { None } else { Some(network().ok()?) };
        self.0.push(Rule { allows, network });
        Some(())
    }

    pub fn extend(&mut self, other: &Self) {
        self.0.extend(other.0.iter().cloned());
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether the first matching rule allows the client. `None` if no rule matches.
    pub fn verdict(&self, client: IpAddr) -> Option<bool> {
        let client = client.to_canonical();
        let matches = |rule: &&Rule| rule.network.is_none_or(|network| network.contains(&client));
        self.0.iter().find(matches).map(|rule| rule.allows)
    }

    /// Without a matching rule the client is allowed.
    pub fn admit(&self, client: IpAddr) -> bool {
        self.verdict(client) != Some(false)
    }
}
