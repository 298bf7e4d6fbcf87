//! Ingress paths that lead to cert-manager's solvers.

use portcullis_base::names::HostPattern;
use smallvec::SmallVec;

use super::{HostRules, PathRule, RuleIndex, ServiceBackend};

/// Solver rules, grouped by host. They confer no ownership of a host or a path.
#[derive(Clone, Debug, PartialEq)]
pub struct SolverRules {
    /// Sorted by host pattern, without duplicates.
    hosts: SmallVec<HostRules, 1>,
    index: RuleIndex,
}

impl SolverRules {
    /// Returns `None` if there are no hosts.
    pub(crate) fn new(hosts: SmallVec<HostRules, 1>) -> Option<Box<Self>> {
        if hosts.is_empty() {
            return None;
        }
        let index = RuleIndex::new(&hosts, None);
        Some(Box::new(Self { hosts, index }))
    }

    pub fn hosts(&self) -> impl Iterator<Item = &HostPattern> {
        self.hosts.iter().map(|rules| &rules.host)
    }

    /// Returns the rules for exactly this host pattern.
    pub fn of(&self, host: &HostPattern) -> &[PathRule] {
        super::find_rules(&self.hosts, host)
    }

    pub(super) fn all(&self) -> impl Iterator<Item = &PathRule> {
        self.hosts.iter().flat_map(|host| &host.rules)
    }

    pub(super) fn first_to(&self, backend: &ServiceBackend) -> Option<&PathRule> {
        self.index.first_to(&self.hosts, backend)
    }
}
