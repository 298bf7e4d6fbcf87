//! Account registration, which happens once for all replicas and before the first order.

use std::time::Duration;

use portcullis_base::backoff::{Backoff, with_jitter};
use portcullis_base::causes::with_causes;
use tokio::time::{Instant, sleep, timeout};

use super::{AcmeClient, SAVE_RETRY, storage_failure};
use crate::acme::accounts::AccountConfig;
use crate::acme::certificate::Confidential;
use crate::acme::document::{DocumentId, StateDocument};
use crate::acme::failure::{OrderFailure, OrderFailureKind};
use crate::acme::record::LEASE;
use crate::acme::session::register;

const BACKOFF: Backoff = Backoff::new(Duration::from_secs(5), Duration::from_secs(600));
/// How often the in-memory state is read while another job or replica may be registering.
const POLL: Duration = Duration::from_millis(250);

impl AcmeClient {
    /// Registers the account before it is needed, and returns when it is stored.
    ///
    /// A fallback account, or one that takes over from other certificates, may get its first order
    /// after months. By then its external account binding may have expired, and it is too late to
    /// learn of a mistyped key. These failures do not count as an outage, so they delay no order.
    pub async fn register_in_advance(&self, issuer: usize, config: &AccountConfig) {
        let state = &self.account_states[issuer];
        let id = config.id();
        let mut failures: u32 = 0;

        while let Err(failure) = self.credentials(issuer, config).await {
            self.share_pause(config, &failure).await;
            // An interruption is a storage error, which the storage reports itself.
            if failure.cause != OrderFailureKind::Interrupted {
                let AccountConfig {
                    email, directory, ..
                } = config;
                let warning = format!(
                    "no certificate can be ordered from {directory} as {email}: {}",
                    failure.message
                );
                state.warning.replace(Some(warning));
            }

            let backoff = with_jitter(BACKOFF.delay(failures), fastrand::f64());
            let retry_after = Duration::from_secs(failure.retry_after.unwrap_or(0).unsigned_abs());
            failures = failures.saturating_add(1);

            // The wait ends early if another job or replica registers the account.
            let registered_elsewhere = async {
                while self.stored_account(&id).is_none() {
                    sleep(POLL).await;
                }
            };
            _ = timeout(backoff.max(retry_after), registered_elsewhere).await;
        }
        state.warning.take();
    }

    pub(super) fn stored_account(&self, id: &str) -> Option<Confidential> {
        self.storage
            .stored()
            .at(DocumentId::Main)
            .accounts
            .get(id)
            .cloned()
    }

    /// Returns the stored account, or registers one.
    pub(super) async fn credentials(
        &self,
        issuer: usize,
        config: &AccountConfig,
    ) -> Result<Confidential, OrderFailure> {
        let id = config.id();
        let state = &self.account_states[issuer];
        let started = Instant::now();
        if let Some(credentials) = self.stored_account(&id) {
            return Ok(credentials);
        }

        let mut failed = state.registration.lock().await;
        // Jobs that waited for the same registration share its failure instead of repeating it.
        if let Some((failed_at, failure)) = &*failed
            && *failed_at > started
        {
            return Err(failure.clone());
        }

        self.lock_registration(&id).await.map_err(storage_failure)?;
        // Another job or replica may have registered the account during the wait.
        if let Some(credentials) = self.stored_account(&id) {
            return Ok(credentials);
        }

        match register(config, state.breaker.new_recorder()).await {
            Ok(new) => {
                self.store_account(&id, &new).await;

                // If another replica stored an account first, all replicas use that one.
                Ok(self.stored_account(&id).unwrap_or(new))
            }
            Err(failure) => {
                // If the lock cannot be released, it only delays the next attempt.
                let release = |main: &mut StateDocument| main.registrations.remove(&id).is_some();
                _ = self.storage.update(DocumentId::Main, release).await;
                *failed = Some((Instant::now(), failure.clone()));
                Err(failure)
            }
        }
    }

    /// Takes the registration lock. Returns when the account is stored, or this process may
    /// register it.
    ///
    /// Replicas start together, and an external account binding can often be used only once. The
    /// lock also proves that the storage is writable before the binding is spent.
    async fn lock_registration(&self, id: &str) -> anyhow::Result<()> {
        // A lock that lasts as long as a lease belongs to a crashed process.
        let deadline = Instant::now() + Duration::from_secs(LEASE.unsigned_abs());
        let must_wait = |main: &StateDocument| {
            !main.accounts.contains_key(id)
                && main.registrations.contains_key(id)
                && Instant::now() < deadline
        };

        loop {
            let take_lock = |main: &mut StateDocument| {
                if main.accounts.contains_key(id) || must_wait(main) {
                    return false;
                }
                main.registrations.insert(id.into(), self.holder.clone());
                true
            };
            if self.storage.update(DocumentId::Main, take_lock).await?
                || self.stored_account(id).is_some()
            {
                return Ok(());
            }

            while must_wait(self.storage.stored().at(DocumentId::Main)) {
                sleep(POLL).await;
            }
        }
    }

    /// Stores a new account, unless there already is one. The lock can expire during a
    /// registration, so all replicas use the account that is stored first.
    async fn store_account(&self, id: &str, new: &Confidential) {
        let add = |main: &mut StateDocument| {
            main.registrations.remove(id);
            main.accounts.entry(id.into()).or_insert(new.clone());
            true
        };

        // The binding may be spent, so the key is kept until it can be stored.
        while let Err(error) = self.storage.update(DocumentId::Main, add).await {
            tracing::warn!(error = with_causes(&error), "cannot store an ACME account");
            sleep(SAVE_RETRY).await;
        }
    }

    /// Removes an account that the CA no longer accepts, unless another replica has replaced it.
    pub(super) async fn forget_account(
        &self,
        id: &str,
        credentials: &Confidential,
    ) -> Result<(), OrderFailure> {
        let forget =
            |main: &mut StateDocument| main.accounts.remove(id).as_ref() == Some(credentials);
        self.storage
            .update(DocumentId::Main, forget)
            .await
            .map_err(storage_failure)?;
        Ok(())
    }
}
