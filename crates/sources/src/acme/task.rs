//! The task that compares the requested hosts with the stored state, starts orders and publishes the results.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use portcullis_base::causes::with_causes;
use portcullis_base::clock::now;
use portcullis_base::names::HostName;
use portcullis_certs::keys::KeyPair;
use portcullis_settings::Settings;
use portcullis_snapshot::challenges::Challenges;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::accounts::Accounts;
use super::order::{Client, OrderRequest};
use super::renewal::{Renewal, Suggestion};
use super::state::{AcmeState, HostState};
use super::storage::Storage;

const MAX_JOBS: usize = 8;
const TICK: Duration = Duration::from_secs(1);
/// Seconds without orders after an error of the storage.
const STORAGE_RETRY: i64 = 5;

#[derive(Default)]
pub struct Issued {
    /// All stored certificates, also of hosts that are not requested.
    pub pairs: BTreeMap<HostName, Arc<KeyPair>>,
    pub failures: BTreeMap<HostName, String>,
    /// Why no certificate can be ordered.
    pub problem: Option<String>,
}

pub struct AcmeTask {
    client: Rc<Client>,
    accounts: Result<Accounts, String>,
    on_demand: bool,
    started: i64,
    hosts: watch::Receiver<BTreeSet<HostName>>,
    state: AcmeState,
    certificates: BTreeMap<HostName, (Arc<KeyPair>, Renewal)>,
    /// With the time of the next attempt.
    storage_error: Option<(String, i64)>,
    jobs: JoinSet<(HostName, Finished)>,
    busy: BTreeSet<HostName>,
    challenges: Arc<Challenges>,
    issued: watch::Sender<Issued>,
}

enum Finished {
    Order(anyhow::Result<()>),
    Check(Arc<KeyPair>, Option<Suggestion>),
}

impl AcmeTask {
    /// Reads the stored certificates, so that the first snapshot has them. Does not contact a CA.
    pub async fn restore(
        settings: &Settings,
        storage: Storage,
        holder: String,
        hosts: watch::Receiver<BTreeSet<HostName>>,
    ) -> Self {
        let mut task = Self {
            client: Rc::new(Client { storage, holder, challenges: settings.acme_challenges.clone() }),
            accounts: Accounts::load(settings).map_err(|error| with_causes(&error)),
            on_demand: settings.acme_on_demand,
            started: now(),
            hosts,
            state: AcmeState::default(),
            certificates: BTreeMap::new(),
            storage_error: None,
            jobs: JoinSet::new(),
            busy: BTreeSet::new(),
            challenges: Arc::default(),
            issued: watch::Sender::default(),
        };
        task.reload().await;
        task.certificates.values_mut().for_each(|(pair, renewal)| *renewal = Renewal::of_restored(pair));
        task.publish();
        task
    }

    pub fn storage_error(&self) -> Option<&str> {
        self.storage_error.as_ref().map(|(error, _)| error.as_str())
    }

    pub fn challenges(&self) -> Arc<Challenges> {
        self.challenges.clone()
    }

    pub fn issued(&self) -> watch::Receiver<Issued> {
        self.issued.subscribe()
    }

    /// Runs until the sender of the hosts is dropped, then releases its leases.
    pub async fn run(mut self) {
        let client = self.client.clone();
        tokio::select! {
            () = client.storage.watch() => {}
            () = self.reconcile() => {}
        }
        if self.jobs.is_empty() {
            return;
        }
        self.jobs.shutdown().await;
        let release = |state: &mut AcmeState| {
            state.hosts.values_mut().fold(false, |any, host| host.release(&client.holder) | any)
        };
        if let Err(error) = client.storage.update(release).await {
            tracing::warn!(
                error = with_causes(&error),
                "interrupted ACME orders wait until their leases expire"
            );
        }
    }

    async fn reconcile(&mut self) {
        loop {
            self.start_jobs();
            tokio::select! {
                changed = self.hosts.changed() => if changed.is_err() { return },
                () = self.client.storage.changed.notified() => self.reload().await,
                Some(Ok((host, finished))) = self.jobs.join_next() => self.finish(&host, finished).await,
                () = tokio::time::sleep(TICK) => match self.storage_error {
                    Some((_, retry_at)) if retry_at <= now() => self.retry_storage().await,
                    _ => continue,
                },
            }
            self.publish();
        }
    }

    /// The error ends only with a successful write, because a storage can be read-only.
    async fn retry_storage(&mut self) {
        match self.client.storage.update(|_| true).await {
            Ok(_) => self.storage_error = None,
            Err(error) => self.pause(&error),
        }
        self.reload().await;
    }

    fn pause(&mut self, error: &anyhow::Error) {
        self.storage_error = Some((with_causes(error), now() + STORAGE_RETRY));
    }

    /// A certificate that disappears from the storage stays in use until it is replaced or expires.
    async fn reload(&mut self) {
        let state = match self.client.storage.load().await {
            Ok(state) => state,
            Err(error) => return self.pause(&error),
        };
        for (name, host) in &state.hosts {
            let (Ok(name), Some(stored)) = (HostName::new(name), &host.certificate) else { continue };
            let before = self.state.hosts.get(name.as_str()).and_then(|host| host.certificate.as_ref());
            if before.is_none_or(|before| *before.pem != *stored.pem)
                && let Ok(pair) = KeyPair::parse(stored.pem.as_bytes(), stored.pem.as_bytes())
            {
                let renewal = Renewal::of_new(&pair, now());
                self.certificates.insert(name, (Arc::new(pair), renewal));
            }
        }
        self.certificates
            .retain(|name, (pair, _)| pair.not_after > now() || state.hosts.contains_key(name.as_str()));
        self.state = state;
    }

    async fn finish(&mut self, host: &HostName, finished: Finished) {
        self.busy.remove(host);
        match finished {
            Finished::Order(Ok(())) => self.reload().await,
            Finished::Order(Err(error)) => self.pause(&error),
            Finished::Check(checked, suggestion) => {
                if let Some((pair, renewal)) = self.certificates.get_mut(host)
                    && Arc::ptr_eq(pair, &checked)
                {
                    renewal.update(pair, suggestion, now());
                }
            }
        }
    }

    fn start_jobs(&mut self) {
        let (Ok(accounts), None) = (&self.accounts, &self.storage_error) else { return };
        let (now, unknown) = (now(), HostState::default());
        let has_room = self.client.storage.has_room(&self.state);
        for host in self.hosts.borrow().iter() {
            if self.jobs.len() >= MAX_JOBS {
                return;
            }
            let Some(account) = accounts.of(host).filter(|_| !self.busy.contains(host)).cloned() else {
                continue;
            };
            let stored = self.state.hosts.get(host.as_str()).unwrap_or(&unknown);
            // A change of the CA, as from staging to production, replaces the certificate.
            let is_same_ca = stored.certificate.as_ref().is_some_and(|it| it.directory == account.directory);
            let current = self.certificates.get(host).filter(|_| is_same_ca).cloned();
            let may_order = !stored.is_leased(now)
                && stored.failure.as_ref().is_none_or(|failure| failure.retry_at(self.started) <= now)
                && (has_room || stored.certificate.is_some())
                && (!self.waits_for_client(host) || self.challenges.is_demanded(host));
            let (client, name) = (self.client.clone(), host.clone());
            match current {
                Some((pair, renewal)) if renewal.check_at <= now => self.jobs.spawn_local(async move {
                    let suggestion = client.suggestion(&account, &pair).await;
                    let suggestion =
                        suggestion.inspect_err(|error| tracing::debug!(%error, "no renewal information"));
                    (name, Finished::Check(pair, suggestion.ok()))
                }),
                Some((_, renewal)) if renewal.at > now => continue,
                _ if !may_order => continue,
                _ => {
                    let HostState { sequence, challenge_turn, .. } = *stored;
                    let replaces = current.map(|(pair, _)| pair);
                    let request = OrderRequest { host: name, account, sequence, challenge_turn, replaces };
                    self.jobs.spawn_local(async move {
                        let outcome = client.order(&request).await;
                        (request.host, Finished::Order(outcome))
                    })
                }
            };
            self.busy.insert(host.clone());
        }
    }

    fn waits_for_client(&self, host: &HostName) -> bool {
        self.on_demand
            && !self.certificates.contains_key(host)
            && !self.state.hosts.contains_key(host.as_str())
    }

    fn publish(&self) {
        let hosts = self.hosts.borrow();
        let pending = self.state.hosts.iter().filter_map(|(name, host)| {
            Some((HostName::new(name).ok()?, host.lease.as_ref()?.key_authorization.as_deref()?))
        });
        self.challenges.set(pending, hosts.iter().filter(|host| self.waits_for_client(host)));
        let has_room = self.client.storage.has_room(&self.state);
        self.issued.send_replace(Issued {
            pairs: self.certificates.iter().map(|(host, (pair, _))| (host.clone(), pair.clone())).collect(),
            failures: hosts
                .iter()
                .filter_map(|host| Some((host.clone(), self.failure(host, has_room)?)))
                .collect(),
            problem: self
                .accounts
                .as_ref()
                .err()
                .map(String::as_str)
                .or(self.storage_error())
                .map(str::to_owned),
        });
    }

    fn failure(&self, host: &HostName, has_room: bool) -> Option<String> {
        if self.accounts.as_ref().ok()?.of(host).is_none() {
            return Some(
                "no ACME account covers it: set acme-email, or add its domain to acme-accounts".into(),
            );
        }
        if !has_room && !self.certificates.contains_key(host) {
            return Some(format!("{} is full: use cert-manager for further hosts", self.client.storage));
        }
        let failure = self.state.hosts.get(host.as_str())?.failure.as_ref()?;
        let retry_at = OffsetDateTime::from_unix_timestamp(failure.retry_at(self.started)).ok()?;
        Some(format!("{}; next attempt at {}", failure.message, retry_at.format(&Rfc3339).ok()?))
    }
}
