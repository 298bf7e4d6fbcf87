//! The paths of an Ingress that lead to solvers of cert-manager.

use portcullis_base::few::Few;
use portcullis_base::names::HostPattern;

use super::{HostRules, Rule, RuleIndex, ServiceBackend};

/// The rules for solvers, by host. They claim neither a host nor a path of one.
#[derive(Clone, Debug, PartialEq)]
pub struct SolverRules {
    /// Without duplicates, in the order of patterns.
    hosts: Few<HostRules>,
    index: RuleIndex,
}

impl SolverRules {
    /// `None` without hosts.
    pub(crate) fn new(hosts: Few<HostRules>) -> Option<Box<Self>> {
        if hosts.is_empty() {
            return None;
        }
        let index = RuleIndex::new(&hosts, None);
        Some(Box::new(Self { hosts, index }))
    }

    pub fn hosts(&self) -> impl Iterator<Item = &HostPattern> {
        self.hosts.iter().map(|rules| &rules.host)
    }

    /// The rules for exactly this host pattern.
    pub fn of(&self, host: &HostPattern) -> &[Rule] {
        super::rules_of(&self.hosts, host)
    }

    pub(super) fn all(&self) -> impl Iterator<Item = &Rule> {
        self.hosts.iter().flat_map(|host| &host.rules)
    }

    pub(super) fn first_to(&self, backend: &ServiceBackend) -> Option<&Rule> {
        self.index.first_to(&self.hosts, backend)
    }
}
