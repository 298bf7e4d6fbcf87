//! An index of a route set's rules, which `compile` queries for each host and backend.

use super::{HostRules, PathRule, RuleAction, RuleField, ServiceBackend};
use smallvec::SmallVec;

/// Lookups into the rules of a route set, computed once.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RuleIndex {
    /// The first rule of each backend, sorted by backend.
    by_backend: SmallVec<RulePosition, 1>,
    /// Positions of the hosts, in the order of `spec.rules`.
    written: SmallVec<usize, 1>,
    /// Items of `spec.rules` that repeat an earlier host, each with the position of that host.
    /// Sorted.
    repeated: Box<[(usize, usize)]>,
    /// All rules are for HTTP-01 challenges, so the set owns no host.
    pub has_only_challenges: bool,
}

/// The position of a host and of one of its rules. The object size limit keeps both small.
type RulePosition = (u32, u32);

impl RuleIndex {
    pub fn new(hosts: &[HostRules], default: Option<&PathRule>) -> Self {
        let positions = (0..)
            .zip(hosts)
            .flat_map(|(host, entry)| (0..entry.rules.len() as u32).map(move |rule| (host, rule)));
        let mut by_backend: Vec<_> = positions
            .filter(|at| backend_at(hosts, *at).is_some())
            .collect();
        by_backend.sort_by_key(|at| backend_at(hosts, *at));
        by_backend.dedup_by_key(|at| backend_at(hosts, *at));

        let mut written: SmallVec<_, 1> = (0..hosts.len()).collect();
        written.sort_by_key(|at| hosts.get(*at).map(|host| host.written_at));

        let rules = hosts.iter().flat_map(|host| &host.rules).chain(default);
        Self {
            by_backend: by_backend.into_iter().collect(),
            written,
            repeated: repeated_items(hosts),
            has_only_challenges: only_challenges(rules.map(|rule| &*rule.path)),
        }
    }

    pub(super) fn first_to<'a>(
        &self,
        hosts: &'a [HostRules],
        backend: &ServiceBackend,
    ) -> Option<&'a PathRule> {
        let found = self
            .by_backend
            .binary_search_by_key(&Some(backend), |at| backend_at(hosts, *at))
            .ok()?;
        rule_at(hosts, *self.by_backend.get(found)?)
    }

    pub(super) fn as_written<'a>(
        &self,
        hosts: &'a [HostRules],
    ) -> impl Iterator<Item = &'a HostRules> {
        self.written.iter().filter_map(|at| hosts.get(*at))
    }

    /// Returns the host of an item in `spec.rules`.
    pub(crate) fn host_of_item<'a>(
        &self,
        hosts: &'a [HostRules],
        item: usize,
    ) -> Option<&'a HostRules> {
        let written_at = |at: &usize| hosts.get(*at).map(|host| host.written_at);
        if let Ok(found) = self.written.binary_search_by_key(&Some(item), written_at) {
            return hosts.get(self.written[found]);
        }

        let found = self.repeated.binary_search_by_key(&item, |(item, _)| *item);
        hosts.get(self.repeated[found.ok()?].1)
    }
}

fn repeated_items(hosts: &[HostRules]) -> Box<[(usize, usize)]> {
    let mut repeated = Vec::new();
    for (position, host) in hosts.iter().enumerate() {
        for rule in &host.rules {
            if let RuleField::Path { rule: item, .. } = rule.field
                && item != host.written_at
            {
                repeated.push((item, position));
            }
        }
    }
    repeated.sort_unstable();
    repeated.dedup();
    repeated.into()
}

fn rule_at(hosts: &[HostRules], (host, rule): RulePosition) -> Option<&PathRule> {
    hosts.get(host as usize)?.rules.get(rule as usize)
}

fn backend_at(hosts: &[HostRules], at: RulePosition) -> Option<&ServiceBackend> {
    match &rule_at(hosts, at)?.answer {
        RuleAction::Forward(backend) => Some(backend),
        _ => None,
    }
}

/// Returns whether `path` belongs to a single HTTP-01 challenge (RFC 8555, section 8.3).
pub fn is_challenge(path: &str) -> bool {
    path.strip_prefix("/.well-known/acme-challenge/")
        .is_some_and(|token| !token.is_empty())
}

/// Returns whether there is at least one path, and all paths are HTTP-01 challenges.
pub fn only_challenges<'a>(mut paths: impl Iterator<Item = &'a str>) -> bool {
    paths.next().is_some_and(is_challenge) && paths.all(is_challenge)
}
