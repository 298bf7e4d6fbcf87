//! Writer task of the leader: one pass over all objects after each change, and periodically.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use imbl::OrdSet;
use imbl::ordset::DiffItem;
use kube::Client;
use portcullis_base::diagnostics::Diagnostic;
use portcullis_base::names::kind::Kind;
use portcullis_store::objects::ObjectName;
use tokio::sync::watch;
use tokio::time::sleep;

use super::addresses::{Address, Addresses};
use super::departures::{Addressed, Departures};
use super::events;
use super::gateways::{ClassStatus, GatewayStatus, SetStatus};
use super::helm::Adoption;
use super::ingresses::LoadBalancer;
use super::policies::PolicyStatus;
use super::records::{Record, StatusWriter};
use super::routes::RouteStatus;
use super::schema::ClassSchema;
use super::services::Services;
use super::ticket_secret::TicketSecretWriter;
use super::wanted::DesiredStatus;

/// Delay that combines consecutive changes into one write.
const PAUSE: Duration = Duration::from_millis(100);
/// The longest time between two passes.
const RESYNC: Duration = Duration::from_secs(10);

/// Input of one pass over all objects.
#[derive(Clone, Copy)]
struct Pass<'a> {
    client: &'a Client,
    wanted: &'a DesiredStatus,
    addresses: &'a LoadBalancer,
    leader: &'a watch::Receiver<bool>,
}

#[derive(Default)]
struct IngressWriter {
    status: StatusWriter<LoadBalancer>,
    /// The served Ingresses and their addresses in the last pass.
    last: (OrdSet<ObjectName>, Arc<[Address]>),
    departures: Departures,
}

impl IngressWriter {
    /// Returns whether another pass must follow.
    async fn write(
        &mut self,
        Pass {
            client,
            wanted,
            addresses,
            leader,
        }: Pass<'_>,
    ) -> bool {
        let (served, published) = std::mem::replace(
            &mut self.last,
            (wanted.served.clone(), addresses.0[..].into()),
        );
        for change in served.diff(&wanted.served) {
            if let DiffItem::Remove(name) = change {
                self.departures.add(name.clone(), published.clone());
            }
        }
        self.departures
            .check(&wanted.ingresses, |name| wanted.served.contains(name));
        let status = |ingress: &Record<LoadBalancer>| {
            let is_ours = !addresses.0.is_empty() && wanted.served.contains(&ingress.name);
            let cleared = || {
                self.departures
                    .contains(ingress)
                    .then(|| Cow::Owned(LoadBalancer::default()))
            };
            is_ours.then_some(Cow::Borrowed(addresses)).or_else(cleared)
        };
        let has_more = self
            .status
            .write(client, &wanted.ingresses, status, leader)
            .await;
        self.departures.settle(&self.status);
        has_more
    }
}

/// Writers for the objects of the Gateway API.
#[derive(Default)]
struct GatewayWriters {
    classes: StatusWriter<ClassStatus>,
    schema: ClassSchema,
    adoption: Adoption,
    gateways: StatusWriter<GatewayStatus>,
    /// The addresses of the served Gateways.
    published: BTreeMap<ObjectName, Arc<[Address]>>,
    departures: Departures,
    routes: BTreeMap<Kind, StatusWriter<RouteStatus>>,
    services: Services,
    sets: StatusWriter<SetStatus>,
}

impl GatewayWriters {
    /// Returns whether another pass must follow.
    async fn write(&mut self, pass: Pass<'_>) -> bool {
        let Pass {
            client,
            wanted,
            leader,
            ..
        } = pass;
        let assessments = &wanted.gateway_assessments;
        let controller = &wanted.settings.gateway_controller;
        let mut classes = assessments
            .classes
            .keys()
            .filter_map(|name| wanted.classes.get(name));
        let with_features =
            classes.all(|it| it.status.has_features()) || self.schema.has_features(client).await;
        let class = |record: &_| ClassStatus::wanted(assessments, record, with_features);
        let mut has_more = self
            .classes
            .write(client, &wanted.classes, class, leader)
            .await;
        if *leader.borrow() {
            self.adoption.reconcile(client, wanted).await;
            has_more |= self
                .services
                .reconcile(client, &wanted.settings, assessments)
                .await;
        }
        has_more |= self.write_gateways(pass).await;
        for (kind, records) in &wanted.routes {
            let route = |record: &_| RouteStatus::wanted(assessments, *kind, record, controller);
            has_more |= self
                .routes
                .entry(*kind)
                .or_default()
                .write(client, records, route, leader)
                .await;
        }
        let set = |record: &_| SetStatus::wanted(assessments, record);
        has_more | self.sets.write(client, &wanted.sets, set, leader).await
    }

    async fn write_gateways(
        &mut self,
        Pass {
            client,
            wanted,
            addresses,
            leader,
        }: Pass<'_>,
    ) -> bool {
        let assessments = &wanted.gateway_assessments;
        let is_served = |name: &ObjectName| assessments.gateways.contains_key(name);
        self.published.retain(|name, addresses| {
            if !is_served(name) {
                self.departures.add(name.clone(), addresses.clone());
            }
            is_served(name)
        });
        self.departures.check(&wanted.gateways, is_served);
        let served = |record: &Record<_>| {
            GatewayStatus::wanted(assessments, record, &addresses.0, &self.services)
        };
        for record in wanted.gateways.values() {
            self.published.extend(
                served(record).map(|status| (record.name.clone(), status.addresses().into())),
            );
        }
        let status = |record: &Record<_>| {
            let released = || {
                self.departures
                    .contains(record)
                    .then(|| Cow::Owned(GatewayStatus::released(record)))
            };
            served(record).or_else(released)
        };
        let has_more = self
            .gateways
            .write(client, &wanted.gateways, status, leader)
            .await;
        self.departures.settle(&self.gateways);
        has_more
    }

    fn diagnostics(&self) -> Vec<Diagnostic> {
        let gateways = self
            .classes
            .diagnostics()
            .into_iter()
            .chain(self.gateways.diagnostics());
        let routes = self.routes.values().flat_map(StatusWriter::diagnostics);
        gateways
            .chain(self.sets.diagnostics())
            .chain(routes)
            .chain(self.services.diagnostic())
            .collect()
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
        let mut ingresses = IngressWriter::default();
        let mut policies = StatusWriter::<PolicyStatus>::default();
        let mut gateways = GatewayWriters::default();
        let mut ticket_secret = TicketSecretWriter::default();
        let mut left = false;
        let mut has_more = false;
        loop {
            let again = if left { events::LASTING } else { RESYNC };
            tokio::select! {
                changed = self.wanted.changed() => if changed.is_err() { return },
                changed = self.leader.changed() => if changed.is_err() { return },
                () = sleep(again) => {}
                () = ready(()), if has_more => {}
                _ = self.flush.wait_for(|last| *last) => break,
            }
            tokio::select! {
                () = sleep(PAUSE) => {}
                _ = self.flush.wait_for(|last| *last) => continue,
            }
            if !*self.leader.borrow_and_update() {
                self.events
                    .observe(&self.wanted.borrow_and_update().diagnostics);
                self.events.rotations.receive(false);
                (left, has_more) = (false, false);
                self.report(Vec::new());
                continue;
            }
            let wanted = self.wanted.borrow_and_update().clone();
            ticket_secret
                .reconcile(&self.client, wanted.missing_ticket_secret.as_ref())
                .await;
            let addresses =
                LoadBalancer(self.addresses.current(&self.client, &wanted.settings).await);
            let pass = Pass {
                client: &self.client,
                wanted: &wanted,
                addresses: &addresses,
                leader: &self.leader,
            };
            has_more = ingresses.write(pass).await;
            let accepted = |policy: &Record<PolicyStatus>| wanted.assessments.wanted(policy);
            has_more |= policies
                .write(&self.client, &wanted.policies, accepted, &self.leader)
                .await;
            has_more |= gateways.write(pass).await;
            left = self.write_events(&wanted).await;
            let mut diagnostics = ingresses.status.diagnostics();
            diagnostics.extend(policies.diagnostics());
            diagnostics.extend(gateways.diagnostics());
            diagnostics.extend(self.events.diagnostics());
            diagnostics.extend(
                self.addresses
                    .diagnostic(&wanted.settings)
                    .filter(|_| !wanted.served.is_empty()),
            );
            self.report(diagnostics);
        }
        let wanted = self.wanted.borrow().clone();
        self.write_events(&wanted).await;
    }

    /// Returns whether some are left for later.
    async fn write_events(&mut self, wanted: &DesiredStatus) -> bool {
        self.events.observe(&wanted.diagnostics);
        self.events
            .write(
                &self.client,
                |object| wanted.uid(object).cloned(),
                &self.leader,
            )
            .await
    }

    fn report(&self, now: Vec<Diagnostic>) {
        self.diagnostics.send_if_modified(|before| {
            let changed = *before != now;
            *before = now;
            changed
        });
    }
}
