//! The CA's control loop, which updates the root, ConfigMaps and Secrets.
//!
//! [`CaController::reconcile`] is level-triggered and safe to repeat. Its parts fail independently:
//! errors are logged and retried, and the current authority stays in use. All replicas follow the
//! root, but only the leader writes.

use std::collections::BTreeSet;
use std::sync::Arc;

use arc_swap::ArcSwap;
use portcullis_base::names::object::ObjectName;
use time::OffsetDateTime;
use tokio::sync::watch;

use super::accounts::{self, AccountCache, AccountHistory, AccountOptions, ReconcileSummary};
use super::authority::{Authority, TrustWarning};
use super::clock::{ClockProblem, GuardedClock, WallAndMonotonic};
use super::distribution::{self, DistributionSummary, Distributor, RootConfigMaps};
use super::hosts::{self, HostCache, HostOptions};
use super::metrics::CaMetrics;
use super::ownership::NamespaceOwners;
use super::roots::RootOptions;
use super::signing_ca::{CaSource, SigningCa, SigningCaError};
use super::store::{CaStore, ChangeToken, StoreError};
use super::write_backoff::WriteBackoff;

const EXPIRY_WARNING_PERIOD: time::Duration = time::Duration::days(30);
const EXPIRY_WARNING_INTERVAL: time::Duration = time::Duration::hours(1);

/// The objects that a [`CaController`] maintains.
#[derive(Clone, Debug)]
pub struct ControllerOptions {
    pub root: RootOptions,
    /// `None` disables Secrets for ServiceAccounts.
    pub accounts: Option<AccountOptions>,
    /// `None` disables Secrets for Ingress hosts.
    pub hosts: Option<HostOptions>,
    pub maps: RootConfigMaps,
}

/// Keeps the authority, its ConfigMaps and the issued Secrets up to date.
pub struct CaController<S> {
    store: S,
    options: ControllerOptions,
    signing_ca: SigningCa,
    clock: GuardedClock,
    /// Set while the signing certificate is not valid yet.
    is_clock_behind: bool,
    history: AccountHistory,
    caches: ControllerCaches,
    authority: Arc<ArcSwap<Authority>>,
    metrics: CaMetrics,
    /// Whether this replica is the leader; `None` without leader election.
    election: Option<watch::Receiver<bool>>,
    /// The election result, sampled once per reconciliation so that no replica publishes roots
    /// without having stored the root list.
    is_leader: bool,
    /// The state of the store before the last reconciliation.
    last_token: Option<ChangeToken>,
    steady_state: Option<SteadyState>,
    last_expiry_warning: Option<OffsetDateTime>,
    /// The last error in reading or renewing the root, kept to log it once. The root is read again
    /// until the error is gone.
    root_error: Option<String>,
    /// Errors of the last reconciliation, to log each one once.
    reported_errors: BTreeSet<String>,
}

/// The up-to-date Secrets and refused writes under the current authority. This is reset when the
/// authority changes, so new roots are written without a backoff.
#[derive(Default)]
struct ControllerCaches {
    accounts: AccountCache,
    hosts: HostCache,
    maps: WriteBackoff,
}

/// The state in which a reconciliation found nothing to do.
struct SteadyState {
    token: ChangeToken,
    authority: Arc<Authority>,
    is_leader: bool,
    /// If the clock goes back before this time, certificates may be not yet valid.
    since: OffsetDateTime,
    /// The next renewal.
    until: Option<OffsetDateTime>,
}

impl<S: CaStore> CaController<S> {
    /// Loads or creates the signing CA. Other objects are first written by [`Self::reconcile`].
    pub async fn start(
        store: S,
        options: ControllerOptions,
        source: &CaSource,
        metrics: CaMetrics,
        clock: impl Fn() -> OffsetDateTime,
    ) -> Result<Self, SigningCaError> {
        let signing_ca = SigningCa::load(&store, source, &options.root, &clock).await?;
        let authority = Arc::clone(signing_ca.authority());
        metrics.set_expiry(&authority, clock());
        Ok(Self {
            store,
            options,
            signing_ca,
            clock: GuardedClock::default(),
            is_clock_behind: false,
            history: AccountHistory::default(),
            caches: ControllerCaches::default(),
            authority: Arc::new(ArcSwap::new(authority)),
            metrics,
            election: None,
            is_leader: true,
            last_token: None,
            steady_state: None,
            last_expiry_warning: None,
            root_error: None,
            reported_errors: BTreeSet::new(),
        })
    }

    pub fn set_leadership(&mut self, is_leader: watch::Receiver<bool>) {
        self.election = Some(is_leader);
    }

    /// Returns the shared authority, which is replaced on rotation and reload.
    pub fn authority(&self) -> Arc<ArcSwap<Authority>> {
        Arc::clone(&self.authority)
    }

    pub fn warnings(&self, now: OffsetDateTime) -> Vec<TrustWarning> {
        self.authority.load().warnings(now)
    }

    /// Returns why the last reconciliation could not read, renew or restore the CA certificate.
    pub fn root_error(&self) -> Option<&str> {
        self.root_error.as_deref()
    }

    pub fn clock_problem(&self) -> Option<ClockProblem> {
        if self.is_clock_behind {
            let start = self.authority.load().signer().not_before;
            return Some(ClockProblem::Behind(start));
        }
        self.clock.problem()
    }

    /// Returns the time for the next reconciliation, which does not follow every jump of the wall
    /// clock.
    pub(crate) fn time(&mut self, reading: WallAndMonotonic) -> OffsetDateTime {
        self.clock.read(reading, self.signing_ca.due_at())
    }

    /// Runs one reconciliation. The change token is read first, so that changes during the run
    /// cause another one. If nothing has changed or become due, no object is read.
    pub async fn reconcile(&mut self, now: OffsetDateTime) {
        // Without an election, this process is the only writer.
        self.is_leader = self
            .election
            .as_ref()
            .is_none_or(|election| *election.borrow());
        let token = self.store.change_token().await;

        // The steady state records that a run with this token and authority had nothing to write.
        // If the token cannot be read, anything may have changed.
        let has_changed = !token
            .as_ref()
            .is_ok_and(|token| self.is_steady(token, &self.authority.load(), now));
        // Files are outside the store, so the change token does not cover them.
        if has_changed || self.signing_ca.have_files_changed() {
            self.update_authority(now).await;
        }

        let authority = self.authority.load_full();
        self.metrics.set_expiry(&authority, now);
        self.metrics.is_leader.set(self.is_leader.into());
        self.warn_before_expiry(&authority, now);

        // Before the signer's `notBefore`, no certificate verifies and no CRL is in effect, so
        // nothing is written. The token is still recorded, so that the controller waits for the
        // next change.
        self.is_clock_behind = now < authority.signer().not_before;
        if self.is_clock_behind {
            self.steady_state = None;
            self.last_token = token.ok();
            return;
        }

        match token {
            // This is checked again, because the authority may have just been replaced.
            Ok(token) if self.is_steady(&token, &authority, now) => {}
            Ok(token) => self.update_objects(token, authority, now).await,
            Err(error) => {
                tracing::warn!(%error, "cannot read the state of ConfigMaps and Secrets, retrying")
            }
        }
    }

    /// Completes when the store or the leadership may have changed since the last reconciliation.
    pub async fn changed(&mut self) {
        let Self {
            store,
            last_token,
            election,
            ..
        } = self;
        let store_changed = async {
            match last_token {
                Some(last_token) => store.changed(last_token).await,
                None => std::future::pending().await,
            }
        };
        let leader_changed = async {
            let alive = match election {
                Some(election) => election.changed().await.is_ok(),
                None => false,
            };
            // Without an election, or after it has ended, the leadership never changes.
            if !alive {
                std::future::pending().await
            }
        };

        tokio::select! {
            () = store_changed => {}
            () = leader_changed => {}
        }
    }

    /// Returns whether nothing has changed or become due since a reconciliation last found nothing
    /// to do.
    fn is_steady(
        &self,
        token: &ChangeToken,
        authority: &Arc<Authority>,
        now: OffsetDateTime,
    ) -> bool {
        self.steady_state.as_ref().is_some_and(|steady| {
            steady.token == *token
                && Arc::ptr_eq(&steady.authority, authority)
                && steady.is_leader == self.is_leader
                && steady.since <= now
                && steady.until.is_none_or(|until| now < until)
        })
    }

    /// Updates ConfigMaps and Secrets if this replica is the leader. The three parts fail
    /// independently.
    async fn update_objects(
        &mut self,
        token: ChangeToken,
        authority: Arc<Authority>,
        now: OffsetDateTime,
    ) {
        self.steady_state = None;
        self.last_token = Some(token.clone());

        let is_leader = self.is_leader;
        let next_change = self.signing_ca.next_change(now);
        if !is_leader {
            // The leader keeps changing the Secrets, which would make this record stale.
            self.history = AccountHistory::default();

            // The steady state lets later runs skip reading the objects. A root error prevents it,
            // so that the root is read again.
            if self.root_error.is_none() {
                self.steady_state = Some(SteadyState {
                    token,
                    authority,
                    is_leader,
                    since: now,
                    until: next_change,
                });
            }
            return;
        }

        let mut errors = BTreeSet::new();
        let maps = self.distribute(&authority, now, &mut errors).await;

        // After a store error, nothing is known about the ConfigMaps or about who owns each
        // namespace.
        let (maps_are_current, claims) = match log_store_error("ConfigMaps", maps) {
            Some(maps) => (maps.written == 0 && maps.failed.is_empty(), maps.claims),
            None => (false, NamespaceOwners::default()),
        };

        // Secrets come second, because the ConfigMaps show which namespaces another CA owns.
        let accounts = self
            .reconcile_accounts(&authority, &claims, now, &mut errors)
            .await;
        let accounts = log_store_error("accounts", accounts);
        let hosts = self.reconcile_hosts(&authority, now, &mut errors).await;
        let hosts = log_store_error("hosts", hosts);

        // In a directory store, a namespace disappears with its last Secret, so this comes last.
        let storage_namespace = &self.options.root.storage_namespace;
        if let Err(error) = self
            .store
            .forget_deleted_namespaces(storage_namespace)
            .await
        {
            errors.insert(format!("cannot remove a deleted namespace: {error}"));
        }
        self.log_new_errors(errors);

        // Only a run without writes and errors lets later runs skip reading the objects. That
        // includes an error about the root, which must be read again until it is gone.
        let (Some(accounts), Some(hosts)) = (accounts, hosts) else {
            return;
        };
        let is_unchanged = maps_are_current && accounts.is_unchanged() && hosts.is_unchanged();
        if is_unchanged && self.root_error.is_none() {
            let renewals = [next_change, accounts.next, hosts.next];
            self.steady_state = Some(SteadyState {
                token,
                authority,
                is_leader,
                since: now,
                until: renewals.into_iter().flatten().min(),
            });
        }
    }

    fn log_new_errors(&mut self, errors: BTreeSet<String>) {
        for error in errors.difference(&self.reported_errors) {
            tracing::warn!("{error}");
        }
        self.reported_errors = errors;
    }

    fn warn_before_expiry(&mut self, authority: &Authority, now: OffsetDateTime) {
        let left = authority.expires_at() - now;
        if left < EXPIRY_WARNING_PERIOD
            && self
                .last_expiry_warning
                .is_none_or(|last| now - last >= EXPIRY_WARNING_INTERVAL)
        {
            self.last_expiry_warning = Some(now);
            let end = authority.expires_at();
            tracing::error!(days = left.whole_days(), %end, "the CA certificate expires soon; renew it");
        }
    }

    async fn update_authority(&mut self, now: OffsetDateTime) {
        let is_leader = self.is_leader;
        let proven = self.clock.proven(now);
        let error = self
            .signing_ca
            .update(&self.store, is_leader, now, proven)
            .await;

        if error != self.root_error
            && let Some(error) = &error
        {
            tracing::error!(%error, "the CA keeps its current signing certificate");
        }
        // Unchanged files trigger no further read, so an error must force another reconciliation.
        if error.is_some() {
            self.steady_state = None;
        }
        self.root_error = error;

        self.swap_authority(now);
    }

    /// Publishes a changed authority to the components that issue certificates.
    fn swap_authority(&mut self, now: OffsetDateTime) {
        let next = self.signing_ca.authority();
        let previous = self.authority.load_full();
        if Arc::ptr_eq(next, &previous) {
            return;
        }

        let trust_domain = &self.options.root.trust_domain;

        // The new roots and CRLs no longer accept the previous signer, for example because it was
        // revoked or its root was retired.
        if previous
            .check_accepted_by(next.trust(), trust_domain, now)
            .is_err()
        {
            tracing::warn!(
                "workloads that read the new roots and lists reject all certificates of the \
                 previous signer"
            );
        }

        // If only the root list revision changed, there is nothing to log.
        if !next.is_same_as(&previous) {
            tracing::info!(
                serial = next.signer().serial,
                roots = next.roots().len(),
                "the CA certificate, its roots or its lists were replaced"
            );
        }
        self.authority.store(Arc::clone(next));

        // Cached checks and backoffs only apply to the previous authority.
        self.caches = ControllerCaches::default();
    }

    /// Writes roots and CRLs to the ConfigMaps, and adds each failed one to `errors`.
    async fn distribute(
        &self,
        authority: &Authority,
        now: OffsetDateTime,
        errors: &mut BTreeSet<String>,
    ) -> Result<DistributionSummary, StoreError> {
        let namespace = &self.options.root.storage_namespace;

        // Unlike a command, the CA service labels the ConfigMaps as its own. Its account options
        // say in which namespaces it issues.
        let role = Distributor::Service(self.options.accounts.as_ref());
        let backoff = Some((&self.caches.maps, now));
        let done = distribution::distribute_with_backoff(
            &self.store,
            authority,
            namespace,
            &self.options.maps,
            role,
            backoff,
        )
        .await?;

        if done.replaced > 0 {
            tracing::warn!(
                config_maps = done.replaced,
                "replaced unrelated root certificates: certificates issued under them no longer \
                 verify; if they are still in use, add those roots with `portcullis ca trust`"
            );
        }

        for (name, error) in &done.failed {
            errors.insert(write_failure(name, error));
        }
        for (name, other) in &done.contested {
            errors.insert(format!("cannot update ConfigMap {name}: {other}"));
        }
        Ok(done)
    }

    /// Reconciles the ServiceAccount Secrets, if enabled, and records the metrics and errors.
    async fn reconcile_accounts(
        &mut self,
        authority: &Authority,
        claims: &NamespaceOwners,
        now: OffsetDateTime,
        errors: &mut BTreeSet<String>,
    ) -> Result<ReconcileSummary, StoreError> {
        let Some(options) = &self.options.accounts else {
            return Ok(ReconcileSummary::default());
        };
        let checked = &self.caches.accounts;
        let proven = self.clock.proven(now);
        let done = accounts::reconcile_changed(
            &self.store,
            authority,
            options,
            claims,
            checked,
            now,
            proven,
        )
        .await?;
        let causes = self.history.record(&done.accounts);
        self.metrics.count_accounts(&done, causes);
        log_summary("ServiceAccounts", &done, errors);
        Ok(done)
    }

    async fn reconcile_hosts(
        &self,
        authority: &Authority,
        now: OffsetDateTime,
        errors: &mut BTreeSet<String>,
    ) -> Result<ReconcileSummary, StoreError> {
        let Some(options) = &self.options.hosts else {
            return Ok(ReconcileSummary::default());
        };
        let checked = &self.caches.hosts;
        let (done, refused) =
            hosts::reconcile_changed(&self.store, authority, options, checked, now).await?;
        self.metrics.count_hosts(&done);
        log_summary("hosts", &done, errors);
        for (ingress, error) in refused {
            errors.insert(format!("Ingress {ingress}: {error}"));
        }
        Ok(done)
    }
}

/// Describes a failed ConfigMap write. An immutable ConfigMap can only be recognized by the API
/// server's message, and the CA has no permission to delete it.
fn write_failure(map: &ObjectName, error: &StoreError) -> String {
    let is_immutable = error.to_string().contains("immutable");
    let advice = if is_immutable {
        "; delete the ConfigMap, and the CA re-creates it"
    } else {
        ""
    };
    format!("cannot write the root certificates to ConfigMap {map}: {error}{advice}")
}

fn log_store_error<T>(of: &'static str, result: Result<T, StoreError>) -> Option<T> {
    if let Err(error) = &result {
        tracing::warn!(of, %error, "cannot read all objects, retrying");
    }
    result.ok()
}

/// Logs the writes to one kind of Secret, and adds its failures and warnings to `errors`.
fn log_summary(of: &'static str, done: &ReconcileSummary, errors: &mut BTreeSet<String>) {
    let ReconcileSummary {
        created,
        refreshed,
        roots_updated,
        deleted,
        failed,
        warnings,
        ..
    } = done;
    if created + refreshed + roots_updated + deleted > 0 {
        tracing::info!(
            of,
            created,
            refreshed,
            roots_updated,
            deleted,
            "Secrets written"
        );
    }

    errors.extend(warnings.iter().cloned());
    for (name, error) in failed {
        errors.insert(format!(
            "cannot update the Secret for {name} ({of}): {error}"
        ));
    }
}

#[cfg(test)]
mod tests;
