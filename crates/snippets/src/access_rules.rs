//! `allow` and `deny`: the first rule that contains the address of the client decides.

use std::net::IpAddr;

use http::Method;
use ipnet::IpNet;
use portcullis_base::work;

/// How the address rules and the ways to authenticate of a route combine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Satisfy {
    All,
    /// An allowed address or one credential is enough.
    Any,
}

/// The `allow` and `deny` directives of a block, in their order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AccessRules {
    rules: Vec<Rule>,
    /// A client that these deny is denied, whatever `rules` say.
    outer: Option<Box<Self>>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Rule {
    allows: bool,
    /// `None` is `all`.
    network: Option<IpNet>,
}

/// `limit_except`: rules for all other methods.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MethodRule {
    pub exempt: Vec<Method>,
    pub access: AccessRules,
}

impl MethodRule {
    pub fn admit(&self, method: &Method, client: IpAddr) -> bool {
        work::spend(20 * self.exempt.len())
            && (self.exempt.contains(method) || self.access.admit(client))
    }
}

/// Parses a network, or a single address as a network.
pub(super) fn parse_network(text: &str) -> Option<IpNet> {
    match text.parse::<IpNet>() {
        Ok(network) => Some(network),
        Err(_) => text.parse::<IpAddr>().ok().map(IpNet::from),
    }
}

impl AccessRules {
    /// Adds a rule; `None` if `who` is neither `all` nor a network.
    pub fn add(&mut self, allows: bool, who: &str) -> Option<()> {
        let network = match who {
            "all" => None,
            _ => Some(parse_network(who)?),
        };
        self.rules.push(Rule { allows, network });
        Some(())
    }

    pub fn extend(&mut self, other: &Self) {
        self.rules.extend(other.rules.iter().cloned());
    }

    /// Admits only clients that `outer` admits too.
    pub fn limit_to(&mut self, outer: &Self) {
        self.outer = Some(outer.clone().into());
    }

    pub fn is_empty(&self) -> bool {
        self.rules.is_empty() && self.outer.is_none()
    }

    /// Whether the first matching rule allows the client. `None` if no rule matches.
    pub fn outcome(&self, client: IpAddr) -> Option<bool> {
        if !work::spend(4 * self.rules.len()) {
            return Some(false);
        }

        let client = client.to_canonical();
        let outer = self.outer.as_ref().and_then(|outer| outer.outcome(client));
        if outer == Some(false) {
            return outer;
        }

        let matches = |rule: &&Rule| rule.network.is_none_or(|network| network.contains(&client));
        match self.rules.iter().find(matches) {
            Some(rule) => Some(rule.allows),
            None => outer,
        }
    }

    /// Without a matching rule the client is allowed.
    pub fn admit(&self, client: IpAddr) -> bool {
        self.outcome(client) != Some(false)
    }
}
