//! `allow` and `deny`: the first rule that contains the client address decides.

use std::fmt;
use std::net::IpAddr;

use http::Method;
use ipnet::IpNet;
use portcullis_base::work;

/// How a route's address rules and authentication methods are combined.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Satisfy {
    All,
    /// An allowed address or one credential is enough.
    Any,
}

/// A block's `allow` and `deny` directives, in order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AccessRules {
    rules: Vec<AddressRule>,
    /// Outer rules. A client that they deny is denied regardless of `rules`.
    outer: Option<Box<Self>>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct AddressRule {
    allows: bool,
    /// `None` means `all`.
    network: Option<IpNet>,
}

/// Writes the first few directives, as in `allow 10.0.0.0/8; deny all;`.
impl fmt::Display for AccessRules {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const SHOWN: usize = 8;

        let outer = self.outer.iter().flat_map(|outer| &outer.rules);
        let mut rules = outer.chain(&self.rules);
        let mut directives = Vec::new();
        for AddressRule { allows, network } in rules.by_ref().take(SHOWN) {
            let name = if *allows { "allow" } else { "deny" };
            let network = network.map_or("all".into(), |network| network.to_string());
            directives.push(format!("{name} {network};"));
        }
        directives.extend(rules.next().map(|_| "…".into()));
        f.write_str(&directives.join(" "))
    }
}

/// `limit_except`: address rules for all methods except the exempt ones.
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
    /// Adds a rule. Returns `None` if `who` is neither `all` nor a network.
    pub fn add(&mut self, allows: bool, who: &str) -> Option<()> {
        let network = match who {
            "all" => None,
            _ => Some(parse_network(who)?),
        };
        self.rules.push(AddressRule { allows, network });
        Some(())
    }

    pub fn extend(&mut self, other: &Self) {
        self.rules.extend(other.rules.iter().cloned());
    }

    /// Restricts access to clients that `outer` also allows.
    pub fn limit_to(&mut self, outer: &Self) {
        self.outer = Some(outer.clone().into());
    }

    pub fn is_empty(&self) -> bool {
        self.rules.is_empty() && self.outer.is_none()
    }

    /// Returns the networks that the rules name.
    pub fn networks(&self) -> impl Iterator<Item = IpNet> {
        let outer = self.outer.iter().flat_map(|outer| &outer.rules);
        outer.chain(&self.rules).filter_map(|rule| rule.network)
    }

    pub fn may_allow(&self) -> bool {
        self.rules.iter().any(|rule| rule.allows)
    }

    pub fn may_deny(&self) -> bool {
        self.rules.iter().any(|rule| !rule.allows)
            || self.outer.as_ref().is_some_and(|outer| outer.may_deny())
    }

    /// Returns whether the first matching rule allows the client, or `None` if no rule matches.
    pub fn outcome(&self, client: IpAddr) -> Option<bool> {
        // An exhausted allowance fails closed.
        if !work::spend(4 * self.rules.len()) {
            return Some(false);
        }

        let client = client.to_canonical();
        let outer = self.outer.as_ref().and_then(|outer| outer.outcome(client));
        if outer == Some(false) {
            return outer;
        }

        let matches =
            |rule: &&AddressRule| rule.network.is_none_or(|network| network.contains(&client));
        match self.rules.iter().find(matches) {
            Some(rule) => Some(rule.allows),
            None => outer,
        }
    }

    /// Returns whether the client is allowed, which is the default if no rule matches.
    pub fn admit(&self, client: IpAddr) -> bool {
        self.outcome(client) != Some(false)
    }
}
