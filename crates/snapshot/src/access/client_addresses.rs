//! Access control by client address.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::Arc;

use ipnet::{IpNet, Ipv4Subnets, Ipv6Subnets};
use portcullis_snippets::Snippet;

use crate::mesh::policies::canonical_network;

/// A set of networks with logarithmic lookup time, because some lists have thousands of entries.
///
/// IPv4-mapped IPv6 addresses count as IPv4, so `::/0` contains no IPv4 address, as in nginx.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Networks {
    v4: Ranges,
    v6: Ranges,
}

/// First and last address of each range, sorted, without adjacent or overlapping ranges.
type Ranges = Box<[(u128, u128)]>;

impl Networks {
    pub fn new(networks: &[IpNet]) -> Self {
        let (v4, v6): (Vec<_>, Vec<_>) = networks
            .iter()
            .map(|network| canonical_network(*network))
            .partition(|n| n.addr().is_ipv4());
        Self {
            v4: merged(&v4),
            v6: merged(&v6),
        }
    }

    pub fn is_empty(&self) -> bool {
        self.v4.is_empty() && self.v6.is_empty()
    }

    /// Returns the fewest networks that cover the set, in ascending order.
    pub fn networks(&self) -> impl Iterator<Item = IpNet> {
        let v4 = |number: u128| Ipv4Addr::from_bits(number as u32);
        let v6 = Ipv6Addr::from_bits;
        let v4 = self
            .v4
            .iter()
            .flat_map(move |&(first, last)| Ipv4Subnets::new(v4(first), v4(last), 0));
        let v6 = self
            .v6
            .iter()
            .flat_map(move |&(first, last)| Ipv6Subnets::new(v6(first), v6(last), 0));
        v4.map(IpNet::V4).chain(v6.map(IpNet::V6))
    }

    pub fn contains(&self, address: IpAddr) -> bool {
        let address = address.to_canonical();
        let ranges = if address.is_ipv4() {
            &self.v4
        } else {
            &self.v6
        };

        let number = number(address);
        let after = ranges.partition_point(|(first, _)| *first <= number);
        after
            .checked_sub(1)
            .and_then(|at| ranges.get(at))
            .is_some_and(|(_, last)| number <= *last)
    }
}

fn merged(networks: &[IpNet]) -> Ranges {
    let ends = |network: &IpNet| (number(network.network()), number(network.broadcast()));
    let mut ranges: Vec<_> = networks.iter().map(ends).collect();
    ranges.sort_unstable();

    let mut merged: Vec<(u128, u128)> = Vec::with_capacity(ranges.len());
    for (first, last) in ranges {
        match merged.last_mut() {
            Some((_, end)) if first <= end.saturating_add(1) => *end = last.max(*end),
            _ => merged.push((first, last)),
        }
    }
    merged.into()
}

/// Returns the first address in `network`, and the first one after it. Only there can a rule that
/// names the network change its answer.
pub fn boundaries(network: &IpNet) -> [IpAddr; 2] {
    let after = match network.broadcast() {
        IpAddr::V4(last) => Ipv4Addr::from_bits(last.to_bits().wrapping_add(1)).into(),
        IpAddr::V6(last) => Ipv6Addr::from_bits(last.to_bits().wrapping_add(1)).into(),
    };
    [network.network(), after]
}

fn number(address: IpAddr) -> u128 {
    match address {
        IpAddr::V4(address) => address.to_bits().into(),
        IpAddr::V6(address) => address.to_bits(),
    }
}

/// Allowed and denied client addresses of a route. Denied ones take precedence.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SourceRanges {
    allowed: Option<Networks>,
    denied: Networks,
}

impl SourceRanges {
    /// Returns `None` if all clients are allowed. An empty `allowed` list allows all that are not
    /// denied.
    pub fn new(allowed: &[IpNet], denied: &[IpNet]) -> Option<Arc<Self>> {
        if allowed.is_empty() && denied.is_empty() {
            return None;
        }

        Some(Arc::new(Self {
            allowed: (!allowed.is_empty()).then(|| Networks::new(allowed)),
            denied: Networks::new(denied),
        }))
    }

    /// Returns whether there is an allowlist, and not just a denylist.
    pub fn has_allowlist(&self) -> bool {
        self.allowed.is_some()
    }

    pub fn allowed(&self) -> Option<&Networks> {
        self.allowed.as_ref()
    }

    pub fn denied(&self) -> &Networks {
        &self.denied
    }

    pub fn admit(&self, client: IpAddr) -> bool {
        !self.denied.contains(client)
            && self
                .allowed
                .as_ref()
                .is_none_or(|allowed| allowed.contains(client))
    }
}

/// Returns whether the address lists and the `allow` and `deny` rules allow `client` (`true`), deny
/// it, or do not name it. The first of `blocks` with a rule for the client decides for all of them.
#[inline]
pub fn verdict<'a>(
    sources: Option<&SourceRanges>,
    blocks: impl IntoIterator<Item = &'a Arc<Snippet>>,
    client: IpAddr,
) -> Option<bool> {
    if sources.is_some_and(|sources| !sources.admit(client)) {
        return Some(false);
    }

    // An allowlist that has not denied the client names it. Being absent from a denylist is no
    // allowance, and so no credential for `satisfy: any`.
    let is_listed = sources.is_some_and(SourceRanges::has_allowlist);
    let mut blocks = blocks.into_iter();
    let outcome = blocks.find_map(|block| block.access.outcome(client));
    outcome.or(is_listed.then_some(true))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn networks(texts: &[&str]) -> Vec<IpNet> {
        texts.iter().map(|text| text.parse().unwrap()).collect()
    }

    fn contains(texts: &[&str], address: &str) -> bool {
        Networks::new(&networks(texts)).contains(address.parse().unwrap())
    }

    #[test]
    fn address_matches_only_its_network() {
        for (texts, inside, outside) in [
            (
                &["10.0.0.0/8"][..],
                &["10.0.0.0", "10.255.255.255", "::ffff:10.1.2.3"][..],
                &["11.0.0.0"][..],
            ),
            (
                &["192.0.2.1/32"],
                &["192.0.2.1"],
                &["192.0.2.0", "192.0.2.2", "::c000:201"],
            ),
            (
                &["0.0.0.0/0"],
                &["0.0.0.0", "255.255.255.255", "::ffff:1.2.3.4"],
                &["::1", "2001:db8::1"],
            ),
            (
                &["::/0"],
                &["::", "ffff::1"],
                &["1.2.3.4", "::ffff:1.2.3.4"],
            ),
            (
                &["::ffff:10.0.0.0/104"],
                &["10.1.2.3", "::ffff:10.1.2.3"],
                &["11.0.0.0"],
            ),
            (
                &["2001:db8::/64", "2001:db8:0:1::/64"],
                &["2001:db8:0:1:ff::"],
                &["2001:db8:0:2::"],
            ),
            (
                &["10.0.0.0/8", "10.1.0.0/16", "12.0.0.0/8"],
                &["10.200.0.1", "12.0.0.1"],
                &["11.1.1.1"],
            ),
            (&[], &[], &["1.2.3.4", "::1"]),
        ] {
            for address in inside {
                assert!(contains(texts, address), "{address} in {texts:?}");
            }
            for address in outside {
                assert!(!contains(texts, address), "{address} in {texts:?}");
            }
        }
    }

    #[test]
    fn denied_addresses_take_precedence_over_allowed_ones() {
        let admits = |allowed: &[&str], denied: &[&str], client: &str| {
            let ranges = SourceRanges::new(&networks(allowed), &networks(denied));
            ranges.is_none_or(|ranges| ranges.admit(client.parse().unwrap()))
        };
        assert!(admits(&[], &[], "192.0.2.1"));
        assert!(admits(&["192.0.2.0/24"], &[], "192.0.2.1"));
        assert!(!admits(&["192.0.2.0/24"], &[], "192.0.3.1"));
        assert!(!admits(&["192.0.2.0/24"], &["192.0.2.1/32"], "192.0.2.1"));
        assert!(admits(&[], &["192.0.2.1/32"], "192.0.2.2"));
        assert!(!admits(&[], &["192.0.2.1/32"], "::ffff:192.0.2.1"));
    }

    fn network() -> impl Strategy<Value = IpNet> {
        let v4 =
            (any::<[u8; 4]>(), 0..=32u8).prop_map(|(a, p)| IpNet::new(IpAddr::from(a), p).unwrap());
        let v6 = (any::<[u8; 16]>(), 0..=128u8)
            .prop_map(|(a, p)| IpNet::new(IpAddr::from(a), p).unwrap());
        prop_oneof![v4, v6]
    }

    proptest! {
        #[test]
        fn a_set_contains_what_any_of_its_networks_contains(
            networks in prop::collection::vec(network(), 0..12),
            addresses in prop::collection::vec(network(), 1..20),
        ) {
            let set = Networks::new(&networks);
            let edges = networks.iter().flat_map(|network| [network.network(), network.broadcast()]);
            for address in addresses.iter().map(IpNet::addr).chain(edges).map(|a| a.to_canonical()) {
                let one_by_one = networks.iter().any(|network| canonical_network(*network).contains(&address));
                prop_assert_eq!(set.contains(address), one_by_one, "{}", address);
            }
        }
    }
}
