//! Writer task of the leader: one pass over all objects after each change, and periodically.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::time::Duration;

use kube::Client;
use tokio::sync::watch;
use tokio::time::sleep;

use super::addresses::{Address, Addresses};
use super::events;
use super::gateways::{ClassStatus, GatewayStatus, SetStatus};
use super::ingresses::LoadBalancer;
use super::policies::PolicyStatus;
use super::records::{Record, StatusWriter};
use super::routes::RouteStatus;
use super::services::Services;
use super::wanted::DesiredStatus;
use crate::diagnostics::Diagnostic;
use crate::names::kind::Kind;

/// Delay that combines consecutive changes into one write.
const PAUSE: Duration = Duration::from_millis(100);
/// The longest time between two passes.
const RESYNC: Duration = Duration::from_secs(10);

/// Writers for the objects of the Gateway API.
#[derive(Default)]
struct GatewayWriters {
    classes: StatusWriter<ClassStatus>,
    gateways: StatusWriter<GatewayStatus>,
    routes: BTreeMap<Kind, StatusWriter<RouteStatus>>,
    services: Services,
    sets: StatusWriter<SetStatus>,
}

impl GatewayWriters {
    async fn write(
        &mut self,
        client: &Client,
        wanted: &DesiredStatus,
        addresses: &[Address],
        leader: &watch::Receiver<bool>,
    ) {
        let verdicts = &wanted.gateway_verdicts;
        let controller = &wanted.settings.gateway_controller;
        let class = |record: &_| ClassStatus::wanted(verdicts, record);
        self.classes.write(client, &wanted.classes, class, leader).await;
        if *leader.borrow() {
            self.services.reconcile(client, &wanted.settings, verdicts).await;
        }
        let gateway = |record: &_| GatewayStatus::wanted(verdicts, record, addresses, &self.services);
        self.gateways.write(client, &wanted.gateways, gateway, leader).await;
        for (kind, records) in &wanted.routes {
            let route = |record: &_| RouteStatus::wanted(verdicts, *kind, record, controller);
            self.routes.entry(*kind).or_default().write(client, records, route, leader).await;
        }
        let set = |record: &_| SetStatus::wanted(verdicts, record);
        self.sets.write(client, &wanted.sets, set, leader).await;
    }

    fn diagnostics(&self) -> Vec<Diagnostic> {
        let gateways = self.classes.diagnostics().into_iter().chain(self.gateways.diagnostics());
        let routes = self.routes.values().flat_map(StatusWriter::diagnostics);
        gateways.chain(self.sets.diagnostics()).chain(routes).chain(self.services.diagnostic()).collect()
    }
}

pub(super) struct Writer {
    pub client: Client,
    pub addresses: Addresses,
    pub events: events::EventWriter,
    pub wanted: watch::Receiver<DesiredStatus>,
    pub leader: watch::Receiver<bool>,
    /// Signals the task to write pending Events and exit.
    pub flush: watch::Receiver<bool>,
    /// Problems that prevent writes.
    pub diagnostics: watch::Sender<Vec<Diagnostic>>,
}

impl Writer {
    /// Runs until `flush` is set or the outbox is dropped.
    pub async fn run(mut self) {
        let mut ingresses = StatusWriter::<LoadBalancer>::default();
        let mut policies = StatusWriter::<PolicyStatus>::default();
        let mut gateways = GatewayWriters::default();
        let mut left = false;
        loop {
            let again = if left { events::LASTING } else { RESYNC };
            tokio::select! {
                changed = self.wanted.changed() => if changed.is_err() { return },
                changed = self.leader.changed() => if changed.is_err() { return },
                () = sleep(again) => {}
                _ = self.flush.wait_for(|last| *last) => break,
            }
            tokio::select! {
                () = sleep(PAUSE) => {}
                _ = self.flush.wait_for(|last| *last) => continue,
            }
            if !*self.leader.borrow_and_update() {
                self.events.observe(&self.wanted.borrow_and_update().diagnostics);
                left = false;
                self.report(Vec::new());
                continue;
            }
            let wanted = self.wanted.borrow_and_update().clone();
            let addresses = LoadBalancer(self.addresses.current(&self.client, &wanted.settings).await);
            let published = |ingress: &Record<LoadBalancer>| {
                let is_ours = !addresses.0.is_empty() && wanted.served.contains(&ingress.name);
                is_ours.then_some(Cow::Borrowed(&addresses))
            };
            ingresses.write(&self.client, &wanted.ingresses, published, &self.leader).await;
            let accepted = |policy: &Record<PolicyStatus>| wanted.verdicts.wanted(policy);
            policies.write(&self.client, &wanted.policies, accepted, &self.leader).await;
            gateways.write(&self.client, &wanted, &addresses.0, &self.leader).await;
            left = self.write_events(&wanted).await;
            let mut diagnostics = ingresses.diagnostics();
            diagnostics.extend(policies.diagnostics());
            diagnostics.extend(gateways.diagnostics());
            diagnostics.extend(self.events.diagnostics());
            self.report(diagnostics);
        }
        let wanted = self.wanted.borrow().clone();
        self.write_events(&wanted).await;
    }

    /// Returns whether some are left for later.
    async fn write_events(&mut self, wanted: &DesiredStatus) -> bool {
        self.events.observe(&wanted.diagnostics);
        self.events.write(&self.client, |object| wanted.uid(object).cloned(), &self.leader).await
    }

    fn report(&self, now: Vec<Diagnostic>) {
        self.diagnostics.send_if_modified(|before| {
            let changed = *before != now;
            *before = now;
            changed
        });
    }
}
