//! Limits the writes of each namespace in one reconciliation, so that the next one starts soon and sees the changes of
//! other namespaces.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::{ReconcileOutcome, SecretError};
use crate::renewal::RenewalAction;

/// Only successful writes count: they cause the next reconciliation, and failures must not block a namespace.
pub const WRITES_PER_NAMESPACE: usize = 128;

#[derive(Default)]
pub struct WriteShares(Mutex<HashMap<Arc<str>, usize>>);

impl WriteShares {
    /// Runs `apply`, unless `action` is a write and `namespace` has used its share.
    pub async fn apply(
        &self,
        namespace: &Arc<str>,
        action: &RenewalAction,
        apply: impl Future<Output = Result<ReconcileOutcome, SecretError>>,
    ) -> Result<ReconcileOutcome, SecretError> {
        if matches!(
            action,
            RenewalAction::Keep { .. } | RenewalAction::Unmanaged | RenewalAction::Contested(_)
        ) {
            return apply.await;
        }
        if self.counts().get(namespace).is_some_and(|written| *written >= WRITES_PER_NAMESPACE) {
            return Ok(ReconcileOutcome::Deferred);
        }
        let outcome = apply.await;
        if outcome == Ok(ReconcileOutcome::Done) {
            *self.counts().entry(namespace.clone()).or_default() += 1;
        }
        outcome
    }

    fn counts(&self) -> MutexGuard<'_, HashMap<Arc<str>, usize>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
