//! The hosts whose findings depend on how other hosts are served.

use std::collections::BTreeSet;
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use portcullis_base::names::HostPattern;
use portcullis_snapshot::routing::host_tree::HostTree;

/// A host depends on the names in its subrequests. It also depends on its own name, if a wider host
/// can get its requests.
#[derive(Clone, Default)]
pub struct Dependents {
    names: OrdMap<HostPattern, Arc<BTreeSet<String>>>,
    /// The reverse of `names`.
    hosts: OrdMap<String, OrdSet<HostPattern>>,
}

impl Dependents {
    /// Returns the `changed` hosts, and the hosts that depend on a name that they cover.
    pub fn with_affected(&self, changed: &BTreeSet<HostPattern>) -> BTreeSet<HostPattern> {
        let mut affected = changed.clone();
        let mut wide = HostTree::default();
        for host in changed {
            match host {
                HostPattern::Exact(name) => {
                    affected.extend(self.hosts.get(name.as_str()).into_iter().flatten().cloned());
                }
                HostPattern::Wildcard(_) | HostPattern::Any => wide.insert(host.clone(), ()),
            }
        }

        if !wide.is_empty() {
            for (name, hosts) in &self.hosts {
                if wide.covering(Some(name)).next().is_some() {
                    affected.extend(hosts.iter().cloned());
                }
            }
        }
        affected
    }

    pub fn set(&mut self, host: &HostPattern, names: BTreeSet<String>) {
        let known = self.names.get(host);
        if known.map_or(names.is_empty(), |known| **known == names) {
            return;
        }

        for name in self.names.remove(host).iter().flat_map(|known| &**known) {
            if let Some(hosts) = self.hosts.get_mut(name) {
                hosts.remove(host);
                if hosts.is_empty() {
                    self.hosts.remove(name);
                }
            }
        }
        for name in &names {
            self.hosts
                .entry(name.clone())
                .or_default()
                .insert(host.clone());
        }
        if !names.is_empty() {
            self.names.insert(host.clone(), names.into());
        }
    }
}
