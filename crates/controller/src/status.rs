//! Writes to the API server: the status of objects, Events for diagnostics, the Services of
//! Gateways, and the first session ticket key. Only the replica with the Lease writes, in tasks
//! that never block the control loop.
//!
//! The control loop passes the desired state to an [`Outbox`]. Writes are deferred while the Lease
//! or the API server is unavailable.
//!
//! The status of a new kind needs an implementation of `records::Status`, a table in
//! `wanted::DesiredStatus`, a line in `writer`, and `with_status` in `sources::kubernetes`.

mod addresses;
mod api;
mod conditions;
mod departures;
mod events;
mod gateways;
mod helm;
mod ingresses;
mod nodes;
mod policies;
mod records;
mod refresh;
mod replicas;
mod rights;
mod rotations;
mod routes;
mod schema;
mod services;
mod ticket_secret;
mod wanted;
mod writer;

use std::collections::BTreeSet;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use addresses::AddressCache;
use ingresses::LoadBalancer;
use kube::Client;
use portcullis_base::diagnostics::{Diagnostic, DiagnosticSet, Reason};
use portcullis_base::pod::PodIdentity;
use portcullis_compile::Compiled;
use portcullis_kube::lease::Election;
use portcullis_kube::{Api, ObjectStatus};
use portcullis_settings::Settings;
use portcullis_store::objects::{Kind, ObjectName};
use portcullis_store::{Changes, Event, Store};
use refresh::WriterWatches;
use replicas::Replicas;
use rights::general_warning;
pub use rotations::CertificateRotation;
use rotations::PendingRotations;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio::time::timeout;
use wanted::DesiredStatus;
use writer::WriterTask;

/// Timeout for pending Events at shutdown.
const FLUSH: Duration = Duration::from_secs(2);
/// Timeout for counting the other replicas, and for clearing the status.
const CLEAR: Duration = Duration::from_secs(5);

/// The control loop's handle to the status writer. It never blocks.
pub struct Outbox {
    wanted: watch::Sender<DesiredStatus>,
    rotations: mpsc::UnboundedSender<Vec<CertificateRotation>>,
    leader: watch::Receiver<bool>,
    /// The leader election's error, if it is failing.
    no_lease: watch::Receiver<Option<String>>,
    /// Problems that prevent writes.
    diagnostics: watch::Receiver<Vec<Diagnostic>>,
    /// Signals the writer to write pending Events and exit.
    flush: watch::Sender<bool>,
    writer: JoinHandle<()>,
    stop: watch::Sender<bool>,
    election: JoinHandle<()>,
    client: Client,
    namespace: String,
    replicas: Replicas,
}

impl Outbox {
    /// Starts the election and the writers, on the control runtime.
    pub fn start(api: &Api, settings: Arc<Settings>, pod: &PodIdentity) -> Self {
        let client = api.client().clone();
        let namespace = pod
            .namespace()
            .unwrap_or(client.default_namespace())
            .to_owned();
        let election = Election::new(
            client.clone(),
            &namespace,
            &settings.election_id,
            pod.lease_holder(),
        );
        let leader = election.leader();
        let no_lease = election.problem();
        let (stop, stopped) = watch::channel(false);

        let wanted = watch::Sender::new(DesiredStatus::new(settings));
        let flush = watch::Sender::new(false);
        let diagnostics = watch::Sender::new(Vec::new());
        let replicas = Replicas::new(pod.pod());
        let reported = diagnostics.subscribe();
        let (rotations, rotated) = mpsc::unbounded_channel();
        let writer = WriterTask {
            client: client.clone(),
            watches: WriterWatches::new(api.clone()),
            addresses: AddressCache::new(replicas.clone()),
            events: events::EventWriter::new(
                pod.instance().to_owned(),
                PendingRotations::new(rotated),
            ),
            wanted: wanted.subscribe(),
            leader: leader.clone(),
            flush: flush.subscribe(),
            diagnostics,
        };

        Self {
            wanted,
            rotations,
            leader,
            no_lease,
            diagnostics: reported,
            flush,
            writer: tokio::task::spawn_local(writer.run()),
            stop,
            election: tokio::task::spawn_local(election.run(stopped)),
            client,
            namespace,
            replicas,
        }
    }

    pub fn is_leader(&self) -> bool {
        *self.leader.borrow()
    }

    pub fn leader(&self) -> watch::Receiver<bool> {
        self.leader.clone()
    }

    /// Returns the namespace of the Lease and the gateway's other objects.
    pub fn namespace(&self) -> &str {
        &self.namespace
    }

    /// Returns the problems that prevent writes.
    pub fn diagnostics(&self) -> Vec<Diagnostic> {
        let no_lease = self.no_lease.borrow().as_deref().map(no_lease);
        self.diagnostics
            .borrow()
            .iter()
            .cloned()
            .chain(no_lease)
            .collect()
    }

    /// Waits until the leader or the diagnostics change.
    pub async fn changed(&mut self) {
        let changed = tokio::select! {
            changed = self.leader.changed() => changed,
            changed = self.no_lease.changed() => changed,
            changed = self.diagnostics.changed() => changed,
        };
        if changed.is_err() {
            pending().await
        }
    }

    /// Records observed statuses and deletions.
    pub fn observe(&self, events: &[Event], statuses: Vec<ObjectStatus>) {
        self.wanted.send_if_modified(|wanted| {
            let mut changed = !statuses.is_empty();
            for status in statuses {
                wanted.observe(status);
            }
            for (kind, name) in deleted(events) {
                changed |= wanted.forget(kind, name);
            }
            changed
        });
    }

    /// Records the result of compiling `changes`.
    pub fn compiled(
        &self,
        store: &Store,
        settings: &Arc<Settings>,
        changes: &Changes,
        compiled: &Compiled,
    ) {
        self.wanted.send_if_modified(|wanted| {
            let mut changed = wanted.set_gateway_assessments(compiled.gateway_assessments());
            changed |= wanted
                .assessments
                .set_acknowledgements(compiled.acknowledgements());
            changed |= wanted.set_missing_ticket_secret(ticket_secret::to_create(store, settings));
            changed |= wanted.compiled(store, settings, changes, compiled.policies());
            changed
        });
    }

    /// Reports new certificates as Events.
    pub fn rotated(&self, rotations: Vec<CertificateRotation>) {
        if !rotations.is_empty() && self.rotations.send(rotations).is_ok() {
            // This changes nothing, but wakes the writer.
            self.wanted.send_modify(|_| ());
        }
    }

    /// Sets the diagnostics that are reported as Events.
    pub fn diagnosed(&self, diagnostics: &DiagnosticSet) {
        self.wanted.send_if_modified(|wanted| {
            let changed = !wanted.diagnostics.is_same(diagnostics);
            wanted.diagnostics = diagnostics.clone();
            changed
        });
    }

    /// Writes pending Events and releases the Lease, in bounded time. With
    /// `update-status-on-shutdown`, the last replica also clears the Ingress status, unless it is
    /// only restarting.
    pub async fn end(self, is_shutdown: bool) {
        let leads = self.is_leader();
        self.flush.send_replace(true);
        let _ = timeout(FLUSH, self.writer).await;

        let wanted = self.wanted.borrow().clone();
        let settings = &wanted.settings;
        if is_shutdown && settings.update_status && settings.update_status_on_shutdown && leads {
            clear_if_last(&self.client, self.replicas, &wanted).await;
        }

        self.stop.send_replace(true);
        let _ = self.election.await;
    }
}

/// Removes the addresses from the served Ingresses, if it is certain that no other replica runs.
async fn clear_if_last(client: &Client, mut replicas: Replicas, wanted: &DesiredStatus) {
    match timeout(CLEAR, replicas.others(client)).await {
        Ok(Ok(0)) => {
            let nothing = LoadBalancer::default();
            let clear = records::overwrite(client, wanted.served(), &nothing);
            if let Ok(ingresses) = timeout(CLEAR, clear).await {
                tracing::info!(ingresses, "status cleared");
            }
        }
        Ok(Ok(others)) => tracing::debug!(others, "the status is left to the other replicas"),
        Ok(Err(error)) => tracing::warn!(%error, "status not cleared: other replicas may be left"),
        Err(_) => tracing::warn!("status not cleared: the API server did not answer in time"),
    }
}

/// Returns the objects whose last event is a deletion. One batch may delete an object and create it
/// again.
fn deleted(events: &[Event]) -> BTreeSet<(Kind, &ObjectName)> {
    let mut deleted = BTreeSet::new();
    for event in events {
        match event {
            Event::Delete(kind, name) => {
                deleted.insert((*kind, name));
            }
            _ => {
                if let Some(object) = event.object() {
                    deleted.remove(&(object.kind(), &object.metadata().name));
                }
            }
        }
    }
    deleted
}

fn no_lease(error: &str) -> Diagnostic {
    general_warning(
        Reason::NoLease,
        format!("Status and Events are not written, because the leader election failed: {error}."),
    )
}
