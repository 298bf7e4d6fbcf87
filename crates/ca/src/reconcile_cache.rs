//! A cache of the Secrets that a reconciliation found up to date, so that the next one only parses
//! and verifies those that changed or became due.

use std::collections::HashMap;
use std::ops::Range;

use parking_lot::Mutex;
use portcullis_base::names::object::ObjectName;
use time::OffsetDateTime;

use super::renewal::RenewalAction;
use super::store::{RawSecret, ResourceVersion};
use super::write_backoff::WriteBackoff;

/// The state that one reconciliation of Secrets passes on to the next.
pub(crate) struct ReconcileCache<T> {
    pub checked: CheckedSecrets<T>,
    pub backoff: WriteBackoff,
}

impl<T> Default for ReconcileCache<T> {
    fn default() -> Self {
        Self {
            checked: CheckedSecrets::default(),
            backoff: WriteBackoff::default(),
        }
    }
}

/// Cached plans, valid for one authority and one set of options. `T` holds the other inputs that a
/// plan depends on.
pub(crate) struct CheckedSecrets<T>(Mutex<HashMap<ObjectName, CachedPlan<T>>>);

struct CachedPlan<T> {
    version: ResourceVersion,
    inputs: T,
    /// The time from the check until the renewal is due.
    period: Range<OffsetDateTime>,
}

impl<T> Default for CheckedSecrets<T> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<T: PartialEq> CheckedSecrets<T> {
    /// Returns the result of `plan`, which is only called if the cached result may be out of date.
    pub fn plan(
        &self,
        secret: Option<&RawSecret>,
        inputs: T,
        now: OffsetDateTime,
        plan: impl FnOnce() -> RenewalAction,
    ) -> RenewalAction {
        // Without a resource version, there is no way to detect a change.
        let Some(RawSecret {
            name,
            version: Some(version),
            ..
        }) = secret
        else {
            return plan();
        };

        let mut all = self.0.lock();

        // The result holds while the Secret and the inputs are unchanged, until the renewal time.
        // The period starts at the check, so a clock that is set back invalidates it too.
        if let Some(checked) = all.get(name)
            && checked.version == *version
            && checked.inputs == inputs
            && checked.period.contains(&now)
        {
            return RenewalAction::Keep {
                until: Some(checked.period.end),
            };
        }

        // A result without a renewal time is not cached, because a wrong clock may have caused it.
        let action = plan();
        if let RenewalAction::Keep { until: Some(until) } = action {
            let checked = CachedPlan {
                version: version.clone(),
                inputs,
                period: now..until,
            };
            all.insert(name.clone(), checked);
        }
        action
    }

    /// Drops the entries for deleted Secrets.
    pub fn retain(&self, exists: impl Fn(&ObjectName) -> bool) {
        let mut all = self.0.lock();
        all.retain(|name, _| exists(name));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{HOUR, NOW};

    #[test]
    fn a_secret_is_planned_again_only_if_something_changed() {
        let checked = CheckedSecrets::default();
        let is_planned = |version: &str, inputs: u8, now| {
            let secret = RawSecret {
                version: Some(ResourceVersion(version.to_owned())),
                ..RawSecret::new(ObjectName::new("shop", "istio.web"), "Opaque")
            };
            let mut is_called = false;
            checked.plan(Some(&secret), inputs, now, || {
                is_called = true;
                RenewalAction::Keep {
                    until: Some(now + 2 * HOUR),
                }
            });
            is_called
        };

        assert!(is_planned("1", 0, NOW));
        assert!(!is_planned("1", 0, NOW + HOUR));
        assert!(is_planned("2", 0, NOW), "another version");
        assert!(is_planned("2", 1, NOW), "other inputs");
        assert!(is_planned("2", 1, NOW + 2 * HOUR), "due");
        assert!(is_planned("2", 1, NOW), "the clock went back");
        checked.retain(|_| false);
        assert!(is_planned("2", 1, NOW), "deleted");
    }
}
