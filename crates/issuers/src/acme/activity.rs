//! The results of orders and of requests to `acme-ask-url`, for the admin port. Any client can cause
//! such a request, so they do not pass through the control loop or the storage.

use std::collections::{BTreeMap, VecDeque};

use parking_lot::Mutex;
use portcullis_base::clock::Timestamp;
use portcullis_base::names::HostName;

use super::failure::OrderFailureKind;
use super::planner::OrderOutcome;

/// The maximum number of names whose last answer is remembered.
const MAX_NAMES: usize = 4096;

/// The result of a request to `acme-ask-url`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AskResult {
    Approved,
    /// The service answered with this status.
    Refused(u16),
    /// The service gave neither an approval nor a refusal.
    Failed(String),
    /// The service approved the name, but this limit has been reached.
    Limited(String),
}

/// This process's counters and recent answers.
#[derive(Default)]
pub struct AcmeActivity(Mutex<ActivityLog>);

#[derive(Default)]
struct ActivityLog {
    orders: BTreeMap<&'static str, u64>,
    asks: BTreeMap<&'static str, u64>,
    /// The recent answers, newest last.
    answers: VecDeque<(HostName, AskResult, Timestamp)>,
}

impl AcmeActivity {
    /// Returns the number of order attempts for each result, including results that have not
    /// occurred.
    pub fn orders(&self) -> Vec<(&'static str, u64)> {
        counts(
            &self.0.lock().orders,
            &["issued", "failed", "limited", "unavailable"],
        )
    }

    /// Returns the number of requests to `acme-ask-url` for each result.
    pub fn asks(&self) -> Vec<(&'static str, u64)> {
        counts(
            &self.0.lock().asks,
            &["approved", "refused", "failed", "limited"],
        )
    }

    pub fn last_answer(&self, name: &HostName) -> Option<(AskResult, Timestamp)> {
        let recorded = self.0.lock();
        let (_, result, at) = recorded.answers.iter().find(|(known, ..)| known == name)?;
        Some((result.clone(), *at))
    }

    pub(super) fn record_order(&self, outcome: &OrderOutcome) {
        let label = match outcome {
            OrderOutcome::NotNow | OrderOutcome::Premature(_) => return,
            OrderOutcome::Issued => "issued",
            OrderOutcome::NotStorable(_) => "unavailable",
            OrderOutcome::Failed(failure) => match failure.cause {
                OrderFailureKind::Limit(_) => "limited",
                OrderFailureKind::Outage => "unavailable",
                _ => "failed",
            },
        };
        *self.0.lock().orders.entry(label).or_default() += 1;
    }

    pub(super) fn record_answer(&self, name: HostName, result: AskResult, now: Timestamp) {
        let label = match result {
            AskResult::Approved => "approved",
            AskResult::Refused(_) => "refused",
            AskResult::Failed(_) => "failed",
            AskResult::Limited(_) => "limited",
        };
        let mut recorded = self.0.lock();
        *recorded.asks.entry(label).or_default() += 1;

        recorded.answers.retain(|(known, ..)| *known != name);
        if recorded.answers.len() == MAX_NAMES {
            recorded.answers.pop_front();
        }
        recorded.answers.push_back((name, result, now));
    }
}

fn counts(counted: &BTreeMap<&str, u64>, labels: &[&'static str]) -> Vec<(&'static str, u64)> {
    labels
        .iter()
        .map(|label| (*label, counted.get(label).copied().unwrap_or(0)))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_names_with_the_latest_answers_are_remembered() {
        let activity = AcmeActivity::default();
        let name = |number: usize| HostName::new(&format!("{number}.example")).unwrap();
        let refuse = |number| {
            activity.record_answer(name(number), AskResult::Refused(404), Timestamp::EPOCH)
        };

        for number in (0..MAX_NAMES).chain([0, 0]) {
            refuse(number);
        }
        assert!(activity.last_answer(&name(1)).is_some());

        refuse(MAX_NAMES);
        assert!(activity.last_answer(&name(1)).is_none());
        assert!(activity.last_answer(&name(0)).is_some());
    }
}
