//! Counts of authorization decisions by policy and reason. Each worker counts locally and adds its
//! counts here at each tick, so that requests take no lock.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

use portcullis_base::names::object::ObjectName;

/// Decision of a policy in dry-run mode.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct DryRunResult {
    pub policy: ObjectName,
    /// `ALLOW` or `DENY`.
    pub action: &'static str,
    pub matches: bool,
}

/// The most series with a policy name; further policies are counted without it.
const MAX_SERIES: usize = 1000;

/// The authorization decisions of one worker, for the metrics.
#[derive(Debug, Default)]
pub struct PolicyStats {
    decided: Mutex<BTreeMap<(Option<ObjectName>, &'static str), u64>>,
    dry_run_results: Mutex<BTreeMap<DryRunResult, u64>>,
}

impl PolicyStats {
    /// Adds decisions: policy (`None` if no policy applied), reason and count.
    pub fn add(&self, decided: impl Iterator<Item = (Option<ObjectName>, &'static str, u64)>) {
        let mut counts = self.decided.lock().unwrap_or_else(PoisonError::into_inner);
        for (policy, reason, count) in decided {
            let key = (policy, reason);
            let key = if counts.len() < MAX_SERIES || counts.contains_key(&key) {
                key
            } else {
                (None, key.1)
            };
            *counts.entry(key).or_default() += count;
        }
    }

    /// Policy, reason and count, sorted.
    pub fn read(&self) -> Vec<(Option<ObjectName>, &'static str, u64)> {
        let counts = self.decided.lock().unwrap_or_else(PoisonError::into_inner);
        counts
            .iter()
            .map(|((policy, reason), count)| (policy.clone(), *reason, *count))
            .collect()
    }

    /// Policies beyond the limit are ignored, because a dry-run count without the policy name is
    /// useless.
    pub fn add_dry_run(&self, dry_run_results: impl Iterator<Item = (DryRunResult, u64)>) {
        let mut counts = self
            .dry_run_results
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        for (result, count) in dry_run_results {
            if counts.len() < MAX_SERIES || counts.contains_key(&result) {
                *counts.entry(result).or_default() += count;
            }
        }
    }

    pub fn read_dry_run(&self) -> BTreeMap<DryRunResult, u64> {
        self.dry_run_results
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }
}
