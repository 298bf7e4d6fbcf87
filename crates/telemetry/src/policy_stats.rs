//! Counts of authorization decisions by policy and reason. Each worker counts locally and adds its
//! counts here at each tick, so that requests take no lock.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::Mutex;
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
pub struct PolicyStats(Mutex<PolicyCounts>);

#[derive(Debug, Default)]
struct PolicyCounts {
    /// The policies that can have series. `None` until they are known.
    policies: Option<Arc<BTreeSet<ObjectName>>>,
    decided: BTreeMap<(Option<ObjectName>, &'static str), u64>,
    /// Decision counts of deleted policies, by reason. If they were added to the series without a
    /// policy, they would look like a burst of new decisions.
    deleted_totals: BTreeMap<&'static str, u64>,
    dry_run_results: BTreeMap<DryRunResult, u64>,
}

impl PolicyStats {
    /// Removes the series of all policies that are not in `policies`. Does nothing if the last call
    /// passed the same `Arc`.
    pub fn set_policies(&self, policies: &Arc<BTreeSet<ObjectName>>) {
        let mut counts = self.0.lock();
        let before = counts.policies.as_ref();
        if before.is_some_and(|before| Arc::ptr_eq(before, policies)) {
            return;
        }

        counts.policies = Some(policies.clone());
        for ((policy, reason), count) in std::mem::take(&mut counts.decided) {
            counts.add(policy, reason, count);
        }
        counts
            .dry_run_results
            .retain(|result, _| policies.contains(&result.policy));
    }

    /// Adds decisions: policy (`None` if no policy applied), reason and count.
    pub fn add(&self, decided: impl Iterator<Item = (Option<ObjectName>, &'static str, u64)>) {
        let mut counts = self.0.lock();
        for (policy, reason, count) in decided {
            let key = (policy, reason);
            if counts.decided.len() < MAX_SERIES || counts.decided.contains_key(&key) {
                counts.add(key.0, reason, count);
            } else {
                counts.add(None, reason, count);
            }
        }
    }

    /// Returns the policy, reason and count of each series, sorted.
    pub fn read(&self) -> Vec<(Option<ObjectName>, &'static str, u64)> {
        self.0
            .lock()
            .decided
            .iter()
            .map(|((policy, reason), count)| (policy.clone(), *reason, *count))
            .collect()
    }

    /// Returns all decisions so far by reason, including those of deleted policies.
    pub fn totals(&self) -> BTreeMap<&'static str, u64> {
        let counts = self.0.lock();
        let mut totals = counts.deleted_totals.clone();
        for ((_, reason), count) in &counts.decided {
            *totals.entry(*reason).or_default() += count;
        }
        totals
    }

    /// Adds dry-run results. Policies beyond the limit are ignored, because a dry-run count without
    /// the policy name is useless.
    pub fn add_dry_run(&self, dry_run_results: impl Iterator<Item = (DryRunResult, u64)>) {
        let mut counts = self.0.lock();
        for (result, count) in dry_run_results {
            if counts.is_deleted(&result.policy) {
                continue;
            }
            let series = &mut counts.dry_run_results;
            if series.len() < MAX_SERIES || series.contains_key(&result) {
                *series.entry(result).or_default() += count;
            }
        }
    }

    pub fn read_dry_run(&self) -> BTreeMap<DryRunResult, u64> {
        self.0.lock().dry_run_results.clone()
    }
}

impl PolicyCounts {
    fn add(&mut self, policy: Option<ObjectName>, reason: &'static str, count: u64) {
        if policy.as_ref().is_some_and(|name| self.is_deleted(name)) {
            *self.deleted_totals.entry(reason).or_default() += count;
        } else {
            *self.decided.entry((policy, reason)).or_default() += count;
        }
    }

    fn is_deleted(&self, policy: &ObjectName) -> bool {
        self.policies
            .as_ref()
            .is_some_and(|policies| !policies.contains(policy))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn policy(number: usize) -> ObjectName {
        ObjectName::new("shop", format!("policy-{number}"))
    }

    fn deny(stats: &PolicyStats, number: usize) {
        stats.add([(Some(policy(number)), "denied", 1)].into_iter());
        let result = DryRunResult {
            policy: policy(number),
            action: "DENY",
            matches: true,
        };
        stats.add_dry_run([(result, 1)].into_iter());
    }

    #[test]
    fn deleted_policies_lose_their_series_but_stay_in_the_totals() {
        let stats = PolicyStats::default();
        for number in 1..=2 * MAX_SERIES {
            stats.set_policies(&Arc::new([policy(number)].into()));
            // A worker reports its last decisions after the deletion.
            deny(&stats, number - 1);
            deny(&stats, number);

            assert_eq!(stats.read(), [(Some(policy(number)), "denied", 1)]);
            assert_eq!(stats.read_dry_run().len(), 1);
            assert_eq!(stats.totals()["denied"], 2 * number as u64);
        }
    }

    #[test]
    fn existing_policies_keep_their_series_up_to_the_limit() {
        let stats = PolicyStats::default();
        for number in 0..MAX_SERIES + 5 {
            deny(&stats, number);
        }
        stats.set_policies(&Arc::new((0..MAX_SERIES + 5).map(policy).collect()));

        assert_eq!(stats.read()[0], (None, "denied", 5));
        assert_eq!(stats.read().len(), MAX_SERIES + 1);
        assert_eq!(stats.read_dry_run().len(), MAX_SERIES);
    }
}
