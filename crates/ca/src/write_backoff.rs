//! Backoff for the Secrets and ConfigMaps whose writes a store refuses.
//!
//! Each object has its own pause, because a refusal says little about the rest of its namespace: a
//! full quota still allows renewals, and a webhook may deny a single name.

use std::collections::{BTreeMap, HashMap};
use std::ops::Range;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use portcullis_base::backoff::Backoff;
use portcullis_base::names::object::ObjectName;
use time::OffsetDateTime;

use super::store::{ResourceVersion, StoreError};

const PAUSE: Backoff = Backoff::new(Duration::from_secs(2), Duration::from_secs(120));

/// Limits the retries of one run, so that a namespace with thousands of refused objects does not
/// delay the others.
const RETRIES_PER_NAMESPACE: usize = 16;

/// The refused writes of one kind of object.
#[derive(Default)]
pub(crate) struct WriteBackoff(Mutex<BTreeMap<ObjectName, RefusedWrite>>);

struct RefusedWrite {
    /// The version that the write tried to replace, or `None` if it tried to create the object.
    version: Option<ResourceVersion>,
    error: StoreError,
    /// How many refusals in a row preceded this one.
    earlier: u32,
    pause: Range<OffsetDateTime>,
    may_retry: bool,
    /// Whether the current run still needs the write.
    is_needed: bool,
}

impl WriteBackoff {
    /// Selects the writes that this run retries, and forgets those that the last run did not need.
    pub fn start_run(&self, now: OffsetDateTime) {
        let mut refused = self.refused();
        refused.retain(|_, write| write.is_needed);

        // The most overdue writes come first, so that every object gets its turn.
        let mut writes: Vec<_> = refused.iter_mut().collect();
        writes.sort_by_key(|(_, write)| write.pause.end);

        let mut retries = HashMap::<&str, usize>::new();
        for (name, write) in writes {
            let count = retries.entry(&*name.namespace).or_default();
            // A clock that goes back also ends the pause.
            write.may_retry = !write.pause.contains(&now) && *count < RETRIES_PER_NAMESPACE;
            write.is_needed = false;
            *count += usize::from(write.may_retry);
        }
    }

    /// Fails with the last refusal while a write has to wait, so that it stays reported.
    pub fn check(
        &self,
        name: &ObjectName,
        version: Option<&ResourceVersion>,
    ) -> Result<(), StoreError> {
        let mut refused = self.refused();
        let Some(write) = refused.get_mut(name) else {
            return Ok(());
        };
        write.is_needed = true;

        // A change to the object, such as deleting an immutable ConfigMap, can be the fix.
        if write.may_retry || write.version.as_ref() != version {
            Ok(())
        } else {
            Err(write.error.clone())
        }
    }

    /// Starts the next pause if the store refused the write, and otherwise ends the backoff.
    pub fn record(
        &self,
        name: &ObjectName,
        version: Option<&ResourceVersion>,
        result: &Result<(), StoreError>,
        now: OffsetDateTime,
    ) {
        let mut refused = self.refused();
        let previous = refused.remove(name);

        if let Err(error) = result
            && error.is_refusal()
        {
            let earlier = previous.map_or(0, |write| write.earlier.saturating_add(1));
            let write = RefusedWrite {
                version: version.cloned(),
                error: error.clone(),
                earlier,
                pause: now..now + PAUSE.delay(earlier),
                may_retry: false,
                is_needed: true,
            };
            refused.insert(name.clone(), write);
        }
    }

    fn refused(&self) -> MutexGuard<'_, BTreeMap<ObjectName, RefusedWrite>> {
        self.0.lock()
    }
}

#[cfg(test)]
mod tests;
