//! Leader election with a Lease, compatible with `client-go`. Only the leader writes to the API server; all replicas
//! serve traffic.
//!
//! Clocks of different machines are never compared: a Lease has expired if this replica has seen no change in it for
//! its whole duration.

use std::mem;
use std::time::Duration;

use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
use k8s_openapi::jiff::Timestamp;
use kube::api::{Api, ObjectMeta, PostParams};
use kube::{Client, Error};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

/// After this time without renewal other replicas may take the Lease.
const DURATION: Duration = Duration::from_secs(15);
/// After this time without renewal the leader stops writing, before others may take the Lease.
const DEADLINE: Duration = Duration::from_secs(10);
/// Time between attempts to renew or take the Lease.
const RETRY: Duration = Duration::from_secs(2);
/// Timeout of one request, as in `client-go`.
const REQUEST: Duration = Duration::from_secs(10);

pub struct Election {
    leases: Api<Lease>,
    name: String,
    identity: String,
    leader: watch::Sender<bool>,
    /// Another holder's last update, and when this replica first saw it.
    seen: Option<(LeaseSpec, Instant)>,
    renewed: Option<Instant>,
    /// When the Lease was last read or written, or the election started.
    known: Instant,
    /// The last error, to log it only once.
    last_logged: Option<String>,
    problem: watch::Sender<Option<String>>,
}

impl Election {
    /// `identity` must be unique among the replicas.
    pub fn new(client: Client, namespace: &str, name: &str, identity: String) -> Self {
        Self {
            leases: Api::namespaced(client, namespace),
            name: name.to_owned(),
            identity,
            leader: watch::channel(false).0,
            seen: None,
            renewed: None,
            known: Instant::now(),
            last_logged: None,
            problem: watch::channel(None).0,
        }
    }

    /// Whether this replica is the leader.
    pub fn leader(&self) -> watch::Receiver<bool> {
        self.leader.subscribe()
    }

    /// Why the Lease has been unreachable for so long that no replica can still be the leader.
    pub fn problem(&self) -> watch::Receiver<Option<String>> {
        self.problem.subscribe()
    }

    /// Takes part until `stop` is true, then releases the Lease so that another replica does not have to wait.
    pub async fn run(mut self, mut stop: watch::Receiver<bool>) {
        loop {
            let error = match timeout(REQUEST, self.attempt()).await {
                Ok(Ok(())) => None,
                Ok(Err(Error::Api(status))) => Some(status.message),
                Ok(Err(error)) => Some(error.to_string()),
                Err(_) => Some("the API server did not respond in time".to_owned()),
            };
            self.note(error);
            self.publish();
            tokio::select! {
                () = sleep(RETRY.mul_f64(0.75 + fastrand::f64() / 2.0)) => self.publish(),
                _ = stop.wait_for(|stop| *stop) => break,
            }
        }
        if self.leader.send_replace(false) {
            let _ = timeout(REQUEST, self.release()).await;
        }
    }

    /// Logs a new error immediately, and reports it as a problem once it has lasted.
    fn note(&mut self, error: Option<String>) {
        match &error {
            None => self.known = Instant::now(),
            Some(message) if self.last_logged != error => {
                tracing::warn!(
                    lease = self.name,
                    "leader election failed, no status is written until it works: {message}"
                );
            }
            Some(_) => {}
        }
        let problem = error.clone().filter(|_| self.known.elapsed() >= DEADLINE);
        self.last_logged = error;
        self.problem
            .send_if_modified(|known| mem::replace(known, problem) != *known);
    }

    fn publish(&self) {
        let leads = self
            .renewed
            .is_some_and(|renewed| renewed.elapsed() < DEADLINE);
        self.leader
            .send_if_modified(|known| mem::replace(known, leads) != leads);
    }

    /// Renews the Lease, or takes it if it is free.
    async fn attempt(&mut self) -> Result<(), Error> {
        let started = Instant::now();
        let Some(lease) = self.leases.get_opt(&self.name).await? else {
            let spec = self.spec(None);
            let metadata = ObjectMeta {
                name: Some(self.name.clone()),
                ..ObjectMeta::default()
            };
            match self
                .leases
                .create(
                    &PostParams::default(),
                    &Lease {
                        metadata,
                        spec: Some(spec),
                    },
                )
                .await
            {
                Ok(_) => self.renewed = Some(started),
                // Another replica was faster.
                Err(Error::Api(status)) if status.code == 409 => {}
                Err(error) => return Err(error),
            }
            return Ok(());
        };
        let spec = lease.spec.clone().unwrap_or_default();
        let holder = spec.holder_identity.as_deref().unwrap_or_default();
        if holder != self.identity && !holder.is_empty() && !self.is_abandoned(&spec) {
            self.renewed = None;
            return Ok(());
        }
        // The `resourceVersion` in the metadata makes this fail if another replica was faster.
        let lease = Lease {
            metadata: lease.metadata,
            spec: Some(self.spec(Some(&spec))),
        };
        match self
            .leases
            .replace(&self.name, &PostParams::default(), &lease)
            .await
        {
            Ok(_) => self.renewed = Some(started),
            Err(Error::Api(status)) if status.code == 409 => self.seen = None,
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Whether this replica has seen no renewal for the duration of the Lease.
    fn is_abandoned(&mut self, spec: &LeaseSpec) -> bool {
        let seconds = spec
            .lease_duration_seconds
            .and_then(|seconds| u64::try_from(seconds).ok());
        let duration = seconds.map_or(DURATION, Duration::from_secs);
        match &self.seen {
            Some((seen, since)) if seen == spec => since.elapsed() > duration,
            _ => {
                self.seen = Some((spec.clone(), Instant::now()));
                false
            }
        }
    }

    fn spec(&self, before: Option<&LeaseSpec>) -> LeaseSpec {
        let now = MicroTime(Timestamp::now());
        let transitions = before
            .and_then(|spec| spec.lease_transitions)
            .unwrap_or_default();
        let ours = before.and_then(|spec| spec.holder_identity.as_ref()) == Some(&self.identity);
        let acquired = before
            .and_then(|spec| spec.acquire_time.clone())
            .filter(|_| ours);
        LeaseSpec {
            holder_identity: Some(self.identity.clone()),
            lease_duration_seconds: i32::try_from(DURATION.as_secs()).ok(),
            acquire_time: Some(acquired.unwrap_or_else(|| now.clone())),
            renew_time: Some(now),
            lease_transitions: Some(
                transitions.saturating_add(i32::from(before.is_some() && !ours)),
            ),
            ..LeaseSpec::default()
        }
    }

    async fn release(&self) -> Result<(), Error> {
        let lease = self.leases.get(&self.name).await?;
        let mut spec = lease.spec.clone().unwrap_or_default();
        if spec.holder_identity.as_ref() == Some(&self.identity) {
            spec.holder_identity = Some(String::new());
            let lease = Lease {
                metadata: lease.metadata,
                spec: Some(spec),
            };
            self.leases
                .replace(&self.name, &PostParams::default(), &lease)
                .await?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_lasting_error_is_a_problem_until_the_lease_is_reachable() {
        let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
        let config = kube::Config::new("http://127.0.0.1:1".parse().unwrap());
        let client = Client::try_from(config).unwrap();
        let mut election = Election::new(client, "edge", "portcullis-leader", "pod".into());
        let problem = election.problem();
        let forbidden = || Some("leases is forbidden".to_owned());
        election.note(forbidden());
        assert_eq!(*problem.borrow(), None, "it may be temporary");
        tokio::time::advance(DEADLINE).await;
        election.note(forbidden());
        assert_eq!(*problem.borrow(), forbidden());
        election.note(None);
        assert_eq!(*problem.borrow(), None);
        election.note(forbidden());
        assert_eq!(*problem.borrow(), None);
    }
}
