//! The task that watches one fallback Secret, and keeps this replica's fallbacks in it.
//!
//! There is no leader, because a replica that holds a certificate may be the only one that has it.
//! Each replica adds what it serves, and removes what it does not. They converge, because each also
//! adopts what the others have stored.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use portcullis_kube::{ApiBackoff, ApiError, ApiObject, SecretDocument, WatchEvent};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep_until};

use super::document::{self, FallbackEntries, FallbackEntry};
use crate::runtime::wait_until;

/// Changes within this time share one write. Jitter lets one replica write first.
const PAUSE: Duration = Duration::from_millis(50);
/// How long another replica's key stays stored although this replica does not serve it. This
/// replica may not have seen the renewal yet.
const OTHER_KEY_STAYS: Duration = Duration::from_secs(10);
/// How long another replica's intermediate stays stored. It is public, and replicas can use two
/// versions of it for a long time.
const OTHER_INTERMEDIATE_STAYS: Duration = Duration::from_secs(24 * 3600);
/// How long another replica's other entries stay stored. This is long enough for the pods that
/// replace a crashed one to start.
const OTHER_FACT_STAYS: Duration = Duration::from_secs(20 * 60);
/// How long a new replica keeps its ports closed for a Secret that it cannot read.
const START_TIMEOUT: Duration = Duration::from_secs(20);
/// How long after a write the Secret is checked again, if the watch does not report the result.
const CONFIRMATION: Duration = Duration::from_secs(2);

/// The control loop's view of one Secret.
#[derive(Default)]
pub(super) struct ShardState {
    /// Whether startup no longer has to wait for this Secret.
    pub is_settled: bool,
    pub was_read: bool,
    pub stored: FallbackEntries,
    /// This replica's entries that do not fit.
    pub over_budget: Vec<FallbackEntry>,
    /// Why the Secret cannot be read or written.
    pub error: Option<String>,
    /// Whether the error can clear without a fix, as when the API server is overloaded.
    pub is_error_temporary: bool,
}

/// The Secret as the watch last reported it.
#[derive(PartialEq)]
enum ObservedSecret {
    /// The Secret must not be written, because it is unread or not ours.
    Unusable,
    Absent,
    Present {
        version: String,
        is_damaged: bool,
    },
}

pub(super) struct FallbackShard {
    secret: SecretDocument,
    /// This replica's entries. `None` until it serves.
    wanted: watch::Receiver<Option<FallbackEntries>>,
    state: watch::Sender<ShardState>,
    /// Wakes the control loop after a change of `state`.
    changed: Rc<Notify>,
    is_clock_wrong: Rc<Cell<bool>>,
    observed: ObservedSecret,
    /// When each stored entry is removed, unless this replica serves it then.
    removals: BTreeMap<FallbackEntry, Instant>,
    /// When the Secret is next compared with `wanted`.
    due: Option<Instant>,
    retries: ApiBackoff,
}

impl FallbackShard {
    pub fn new(
        secret: SecretDocument,
        wanted: watch::Receiver<Option<FallbackEntries>>,
        state: watch::Sender<ShardState>,
        changed: Rc<Notify>,
        is_clock_wrong: Rc<Cell<bool>>,
    ) -> Self {
        Self {
            secret,
            wanted,
            state,
            changed,
            is_clock_wrong,
            observed: ObservedSecret::Unusable,
            removals: BTreeMap::new(),
            due: None,
            retries: ApiBackoff::default(),
        }
    }

    /// Runs until the control loop drops its end of the channel.
    pub async fn run(mut self) {
        let mut watch = self.secret.watch();
        let start_timeout = Instant::now() + START_TIMEOUT;

        loop {
            let is_settled = self.state.borrow().is_settled;
            tokio::select! {
                event = watch.next() => self.follow(event),
                alive = self.wanted.changed() => {
                    if alive.is_err() {
                        return;
                    }
                    self.schedule_soon();
                }
                () = wait_until(self.due) => self.reconcile().await,
                () = sleep_until(start_timeout), if !is_settled => {
                    self.report(|state| state.is_settled = true);
                }
            }
        }
    }

    fn follow(&mut self, event: WatchEvent<'_>) {
        match event {
            WatchEvent::Page(page) => self.observe(page.objects.first()),
            WatchEvent::Applied(secret) => self.observe(Some(&secret)),
            WatchEvent::Deleted(_) => self.observe(None),
            WatchEvent::Failed(error) => {
                // The API server has just listed the other objects, so a 403 is really a missing
                // permission. Waiting would not help, so startup continues.
                let is_forbidden = matches!(error, ApiError::Refused { code: 403, .. });
                self.observed = ObservedSecret::Unusable;
                self.report_error("read", &error);
                if is_forbidden && !self.state.borrow().is_settled {
                    self.report(|state| state.is_settled = true);
                }
            }
            WatchEvent::Opened | WatchEvent::Idle | WatchEvent::Confirmed(_) => {}
        }
    }

    /// Records the current version of the Secret, or its absence.
    fn observe(&mut self, secret: Option<&ApiObject<'_>>) {
        let mut stored = None;
        let mut error = None;
        self.observed = match secret {
            None => ObservedSecret::Absent,
            // Only the dedicated Secret type prevents other objects from referring to these keys.
            Some(secret) if secret.document.text_at(["type"]) != Some(self.secret.secret_type) => {
                error = Some(format!(
                    "Secret {} has another type: delete it",
                    self.secret.name
                ));
                ObservedSecret::Unusable
            }
            Some(secret) => {
                let json = self.secret.content_of(secret).unwrap_or_default();
                stored = document::decode(&json);
                ObservedSecret::Present {
                    version: secret.version().to_owned(),
                    is_damaged: stored.is_none(),
                }
            }
        };

        self.report(|state| {
            state.is_settled = true;
            state.was_read = true;
            state.stored = stored.unwrap_or_default();
            state.error = error;
            state.is_error_temporary = false;
        });
        self.schedule_soon();
    }

    /// Writes the Secret if it differs from what it should contain.
    async fn reconcile(&mut self) {
        self.due = None;

        // The Secret has not been read yet, or has another type and so is not the gateway's.
        if self.observed == ObservedSecret::Unusable {
            return;
        }

        // A replica that does not serve yet has nothing to store.
        let Some(next) = self.next_entries() else {
            return;
        };

        // An entry's key includes the digest of its content, so comparing keys is enough. A damaged
        // document appears empty but can still contain private keys, so it is replaced too.
        let is_damaged = matches!(
            self.observed,
            ObservedSecret::Present {
                is_damaged: true,
                ..
            }
        );
        if !is_damaged && next.keys().eq(self.state.borrow().stored.keys()) {
            return;
        }

        match self.write(&next).await {
            // The watch reports the result, whether this write or another replica's has won.
            Ok(()) => {
                self.retries.reset();
                self.schedule(Instant::now() + CONFIRMATION);
            }
            Err(error) => {
                let delay = self.retries.delay_after(&error);
                self.due = Some(Instant::now() + delay);
                self.report_error("write", &error);
            }
        }
    }

    /// Computes the Secret's next content: this replica's entries, and other replicas' entries
    /// until their removal time. Returns `None` until this replica serves.
    fn next_entries(&mut self) -> Option<FallbackEntries> {
        let wanted = self.wanted.borrow().clone()?;
        let now = Instant::now();

        // A hold is a previous certificate that is served instead of a renewal. With a wrong clock,
        // this replica cannot tell which holds have ended. So the removal timers restart in each
        // pass.
        if self.is_clock_wrong.get() {
            self.removals.clear();
        }

        // This replica's own entries get a removal time that has passed, so they are removed as
        // soon as it stops wanting them.
        let mut removals: BTreeMap<_, _> =
            wanted.keys().map(|entry| (entry.clone(), now)).collect();
        let mut next = wanted.clone();
        let mut first_removal = None;
        for (entry, pem) in &self.state.borrow().stored {
            if wanted.contains_key(entry) {
                continue;
            }

            // Another replica's entry stays for a while, because this replica may be the one that
            // lags behind. A private key stays only briefly. An intermediate is public, and
            // replicas can use different ones for a long time. The rest stays until a crashed pod's
            // replacement has started.
            let stay = match entry {
                FallbackEntry::Held(_) | FallbackEntry::Predecessor { .. } => OTHER_KEY_STAYS,
                FallbackEntry::Intermediate { .. } => OTHER_INTERMEDIATE_STAYS,
                FallbackEntry::Revoked(_)
                | FallbackEntry::Mounted(_)
                | FallbackEntry::Question(_)
                | FallbackEntry::Answer(_) => OTHER_FACT_STAYS,
            };
            let at = self.removals.get(entry).copied().unwrap_or(now + stay);
            removals.insert(entry.clone(), at);
            if now < at {
                next.insert(entry.clone(), pem.clone());
                first_removal = Some(first_removal.map_or(at, |first| at.min(first)));
            }
        }
        self.removals = removals;
        self.due = first_removal;

        document::fit(&mut next);
        let over_budget: Vec<_> = wanted
            .into_keys()
            .filter(|entry| !next.contains_key(entry))
            .collect();
        if over_budget != self.state.borrow().over_budget {
            self.report(|state| state.over_budget = over_budget);
        }
        Some(next)
    }

    async fn write(&self, entries: &FallbackEntries) -> Result<(), ApiError> {
        // A new Secret starts empty. The permission to create Secrets alone must not leave a key
        // that the gateway cannot remove.
        let (json, version) = match &self.observed {
            ObservedSecret::Present { version, .. } => {
                (document::encode(entries), Some(version.as_str()))
            }
            ObservedSecret::Absent | ObservedSecret::Unusable => {
                (document::encode(&FallbackEntries::new()), None)
            }
        };
        self.secret.write(&json, version).await.map(drop)
    }

    fn schedule_soon(&mut self) {
        self.schedule(Instant::now() + PAUSE.mul_f64(1.0 + 2.0 * fastrand::f64()));
    }

    fn schedule(&mut self, at: Instant) {
        self.due = Some(self.due.map_or(at, |due| due.min(at)));
    }

    fn report_error(&self, verb: &str, error: &ApiError) {
        let message = format!("cannot {verb} Secret {}: {error}", self.secret.name);
        if self.state.borrow().error.as_ref() != Some(&message) {
            self.report(|state| {
                state.error = Some(message);
                state.is_error_temporary = is_temporary(error);
            });
        }
    }

    fn report(&self, change: impl FnOnce(&mut ShardState)) {
        self.state.send_modify(change);
        self.changed.notify_one();
    }
}

fn is_temporary(error: &ApiError) -> bool {
    match error {
        ApiError::Refused { code, .. } => matches!(code, 408 | 429 | 500..),
        _ => true,
    }
}
