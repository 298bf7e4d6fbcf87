//! Compiles objects into a snapshot. The control loop calls this pure function after every batch of events.
//!
//! It does no I/O, reads no clock and never panics. An invalid object causes a diagnostic in the [`Report`] and does
//! not affect other objects. Only changed hosts, backends and Ingresses are recompiled; everything else keeps its
//! `Arc`, so the cost depends on the size of the change. The result does not depend on the order of events.

pub mod access;
pub mod backends;
mod derived;
pub mod mesh;
mod problem;
mod rechecks;
pub mod report;
pub mod routing;
mod scope;
#[cfg(test)]
mod tests;
pub mod tls;

use std::collections::BTreeSet;
use std::sync::Arc;

use portcullis_base::crash_marks::{Blame, mark};
use portcullis_base::diagnostics::{Diagnostic, ObjectRef, Reason, Severity};
use portcullis_base::names::HostPattern;
use portcullis_certs::keys::{GenerateError, KeyPair};
use portcullis_certs::map::Certificate;
use portcullis_settings::Settings;
use portcullis_snapshot::Snapshot;
use portcullis_snapshot::access::limit_server::ConfiguredServer;
use portcullis_snapshot::access::reserved_fields::ReservedFields;
use portcullis_snapshot::backends::clusters::ClusterKey;
use portcullis_snapshot::routing::gateways::SiteKey;
use portcullis_store::objects::{Kind, ObjectName};
use portcullis_store::routes::RouteSet;
use portcullis_store::routes::effects::RouteDefaults;
use portcullis_store::{Changes, Store};
use portcullis_tls::hbone::HboneTls;
use portcullis_tls::policy::{TlsPolicy, TlsPolicyError};
use portcullis_tls::tickets::{SharedKeys, Tickets};
use rechecks::Rechecks;
use report::{Report, Subject};
use scope::Scope;

use self::access::{outranked, reserved_fields};
use self::backends::clusters;
pub use self::backends::clusters::not_ready::not_ready_endpoints;
pub use self::backends::clusters::of_settings as backends_of_settings;
use self::mesh::policies::Policies;
use self::mesh::{closed_hosts, trust, waypoints, workloads};
use self::routing::classes::Classes;
pub use self::routing::header_fields::MAX_FIELDS as MAX_HEADER_FIELDS;
use self::routing::hosts::Hosts;
use self::routing::hosts::policies::PolicyDefaults;
use self::routing::{contents, gateways, hosts, streams, subrequests, traces};
use self::tls::certificates::Gate;
use self::tls::certificates::doubts::Doubts;
use self::tls::inherited_certificates::InheritedCertificates;
use self::tls::staples::{Demand, Leaves, StapleChanges};
use self::tls::{bundles, certificates, expiries, ticket_keys};

/// A snapshot with its diagnostics and recheck times. Clones share structure.
#[derive(Clone)]
pub struct Compiled {
    pub snapshot: Snapshot,
    pub report: Report,
    /// Hosts whose certificates changed or expired since this list was last taken. `Any` is the default certificate.
    pub recertified: Vec<HostPattern>,
    /// Hosts for which the last compile may have changed the listeners and routes that request a certificate.
    pub hosts_of_listeners: Arc<[HostPattern]>,
    /// The hostnames whose listener the last compile may have added, replaced or removed.
    pub replaced_listeners: Arc<[(SiteKey, HostPattern)]>,
    /// Changes to the set of certificates that need OCSP staples.
    pub staple_demand: Demand,
    /// Changes to the set of certificates that are checked for revocation.
    pub revocation_demand: Demand,
    /// Revocation lists to download.
    pub wanted_lists: bundles::WantedLists,
    /// Session ticket keys shared between replicas.
    pub ticket_keys: Option<SharedKeys>,
    pub limit_server: ConfiguredServer,
    /// Before the first compile, those of the previous generation.
    pub doubts: Doubts,
    expiry_users: expiries::Users,
    /// Certificates of the previous generation, until the first compile.
    inherited_certificates: InheritedCertificates,
    /// Hosts whose certificate depends on that of their wildcard or on the default one.
    heirs: imbl::OrdSet<HostPattern>,
    leaves: Leaves,
    rechecks: Rechecks,
    subrequests: subrequests::SubrequestIndex,
    displaced: outranked::Displaced,
    ingress_defaults: Arc<PolicyDefaults>,
    tickets: Arc<Tickets>,
    /// The default certificate if no Secret provides one.
    generated: Arc<KeyPair>,
    closed_backends: closed_hosts::ClosedBackends,
    waypoints: waypoints::Waypoints,
    authentications: waypoints::Authentications,
    /// The Services that policies name, whether they exist or not.
    targeted_services: Arc<BTreeSet<ObjectName>>,
    assessments: waypoints::AllAssessments,
    policies: workloads::WorkloadTable,
    gateways: gateways::GatewayState,
    /// The last usable mesh certificate of the gateway.
    own: Option<Arc<KeyPair>>,
}

/// Failure to create the initial snapshot.
#[derive(Debug, thiserror::Error)]
pub enum EmptyError {
    #[error(transparent)]
    Tls(#[from] TlsPolicyError),
    #[error(transparent)]
    Certificate(#[from] GenerateError),
}

impl Compiled {
    /// The initial snapshot: revision 0, no hosts and a generated default certificate. Fails if the TLS library
    /// does not support the TLS settings.
    pub fn empty(
        settings: &Arc<Settings>,
        tickets: &Arc<Tickets>,
        now: i64,
    ) -> Result<Self, EmptyError> {
        let generated = Arc::new(KeyPair::generate_default()?);
        let store = Store::new();
        let gate = Gate::new(&store, settings, Doubts::new(), now);
        let default = certificates::compile_default_certificate(&gate, &generated, None);
        let tls = Arc::new(TlsPolicy::new(settings, tickets)?);
        let snapshot = Snapshot::empty(settings.clone(), tls, default.certificates);
        let policies = workloads::WorkloadTable::new(settings);
        Ok(Self {
            snapshot,
            report: Report::default(),
            recertified: Vec::new(),
            hosts_of_listeners: Arc::default(),
            replaced_listeners: Arc::default(),
            staple_demand: Demand::default(),
            revocation_demand: Demand::default(),
            wanted_lists: bundles::WantedLists::new(),
            ticket_keys: None,
            limit_server: ConfiguredServer::None,
            inherited_certificates: InheritedCertificates::default(),
            heirs: imbl::OrdSet::new(),
            doubts: Doubts::new(),
            expiry_users: expiries::Users::default(),
            leaves: Leaves::default(),
            rechecks: Rechecks::default(),
            subrequests: subrequests::SubrequestIndex::default(),
            displaced: outranked::Displaced::new(),
            ingress_defaults: PolicyDefaults::new(
                &store,
                settings,
                RouteDefaults::of_settings(settings),
            ),
            tickets: tickets.clone(),
            generated,
            closed_backends: closed_hosts::ClosedBackends::default(),
            waypoints: waypoints::Waypoints::default(),
            authentications: waypoints::Authentications::default(),
            targeted_services: Arc::default(),
            assessments: waypoints::AllAssessments::default(),
            policies,
            gateways: gateways::GatewayState::default(),
            own: None,
        })
    }

    /// Whether [`compile`] can be skipped: objects and settings are unchanged, and no recheck is due at `now`.
    /// Always `false` before the first compile.
    pub fn is_current(&self, changes: &Changes, settings: &Arc<Settings>, now: i64) -> bool {
        self.snapshot.revision > 0
            && changes.is_empty()
            && !mesh::has_changes(changes, settings)
            && Arc::ptr_eq(settings, &self.snapshot.settings)
            && self.recheck_at().is_none_or(|at| at > now)
    }

    /// Unix time in seconds at which the control loop must call [`compile`] even without changes.
    pub fn recheck_at(&self) -> Option<i64> {
        self.rechecks.next()
    }

    pub fn policies(&self) -> &Arc<Policies> {
        self.policies.policies()
    }

    /// Results about the objects of the Gateway API.
    pub fn gateway_assessments(&self) -> &Arc<gateways::assessments::Assessments> {
        &self.assessments.merged
    }

    /// The certificates that need a staple, one per leaf.
    pub fn wanted_staples(&self) -> impl Iterator<Item = &Arc<Certificate>> {
        self.leaves
            .wanted()
            .filter(|certificate| certificate.pair.ocsp_responder.is_some())
    }
}

/// Compiles the next revision. `changes` are the changes to `store` since `previous`. `now` is Unix time in
/// seconds.
pub fn compile(
    store: &Store,
    changes: &Changes,
    settings: &Arc<Settings>,
    previous: &Compiled,
    now: i64,
) -> Compiled {
    let scope = Scope::new(store, changes, settings, previous, now);
    let classes = Classes::new(store, settings);
    let gate = Gate::new(store, settings, previous.doubts.clone(), now).after(&previous.snapshot);
    let mut staples = StapleChanges::new(previous, store, changes, &scope, now);
    let mut next = previous.clone();
    next.snapshot.revision += 1;
    next.hosts_of_listeners = Arc::default();
    next.replaced_listeners = Arc::default();
    next.set_settings(settings);

    for name in &scope.ingresses {
        let _mark = mark(Kind::Ingress, name, Blame::Full);
        next.diagnose_routes(store, &classes, name);
        next.compile_trace_options(store, name);
    }
    for key in &changes.refusals {
        let removed = store
            .removed_guard(key)
            .filter(|_| previous.gateways.has_parent(key));
        let found = store.refusal(key).into_iter().chain(removed);
        next.report.set(
            Subject::Refusal(ObjectRef::new(key.0, &key.1)),
            found.collect(),
        );
    }
    next.report_misplaced(store, changes, &scope);
    // Before hosts and TCP services, which share the keys of clusters.
    for key in &scope.clusters {
        for by_service in [false, true] {
            next.compile_cluster(store, &classes, &key.reached(by_service));
        }
    }
    if scope.route_defaults {
        next.ingress_defaults =
            PolicyDefaults::new(store, settings, RouteDefaults::of_settings(settings));
        next.snapshot.hosts.default_headers = next.ingress_defaults.headers();
        next.report.set(
            Subject::RouteDefaults,
            contents::diagnose_defaults(store, settings),
        );
    }
    if scope.route_defaults || !scope.hosts.is_empty() {
        let defaults = next.ingress_defaults.clone();
        let tls = next.snapshot.tls.clone();
        let mut hosts = Hosts::new(store, &classes, settings, defaults, tls, now);
        for pattern in &scope.hosts {
            next.compile_host(&mut hosts, pattern);
        }
        if scope.route_defaults {
            next.snapshot.hosts.unmatched = hosts.compile_unmatched(&next.snapshot.clusters);
        }
    }
    let mut entries = certificates::TlsEntries::default();
    for pattern in &scope.certificates {
        next.compile_host_certificates(&gate, &classes, pattern, &mut entries, &mut staples);
    }
    let gateway_hosts = next.compile_gateways(&gate, &classes, changes, &scope, &mut staples);
    next.check_subrequests(store, scope.hosts.iter().chain(&gateway_hosts));
    next.check_guards(store, scope.hosts.iter().chain(&gateway_hosts));
    next.snapshot.has_logins = store.has_logins();
    next.snapshot.published = subrequests::published_addresses(store, settings);
    if scope.streams || streams::is_about_datagrams(store, &scope.clusters) {
        next.compile_streams(store);
    }
    for name in &changes.secrets {
        next.compile_secret(store, name);
    }
    let lost = if scope.default_certificate {
        next.compile_default_certificate(&gate, &mut staples)
    } else {
        Vec::new()
    };
    let heirs = next.heirs_of(
        next.recertified
            .get(previous.recertified.len()..)
            .unwrap_or_default(),
    );
    for pattern in lost.iter().chain(&heirs) {
        next.compile_host_certificates(&gate, &classes, pattern, &mut entries, &mut staples);
    }
    next.compile_staples(&gate, staples);
    next.compile_workloads(store, changes, &scope);
    if scope.trust {
        next.compile_trust(store, now);
    }
    next.compile_expiries(store, &classes, changes, &scope, now);
    if scope.ticket_keys {
        next.compile_ticket_keys(store);
    }
    if scope.limit_server {
        next.compile_limit_server(store);
    }
    next.compile_mesh(store, changes, &previous.snapshot);
    next.inherited_certificates.clear();
    next
}

impl Compiled {
    /// Keeps the previous TLS policy if the TLS settings are unsupported.
    fn set_settings(&mut self, settings: &Arc<Settings>) {
        if Arc::ptr_eq(settings, &self.snapshot.settings) {
            return;
        }
        let mut found = Vec::new();
        match TlsPolicy::new(settings, &self.tickets) {
            Ok(policy) => self.snapshot.tls = Arc::new(policy),
            Err(error) => {
                let message = format!("{error}; the previous TLS policy stays in use");
                found.push(Diagnostic::general(
                    Severity::Error,
                    "",
                    Reason::InvalidTlsSettings,
                    message,
                ));
            }
        }
        self.report.set(Subject::Settings, found);
        self.snapshot.settings = settings.clone();
    }

    /// Reports problems within one object. Paths and conflicts between objects are reported by `hosts`, missing
    /// Services by `clusters`.
    fn diagnose_routes(&mut self, store: &Store, classes: &Classes, name: &ObjectName) {
        let found = match store.routes_of(name) {
            None => Vec::new(),
            Some(set) if !classes.serves(set) => classes.diagnose(set).into_iter().collect(),
            Some(set) => {
                let settings = &self.snapshot.settings;
                let contents = if set.is_canary() {
                    Vec::new()
                } else {
                    contents::diagnose(set, store, settings)
                };
                let passthrough = hosts::passthrough::diagnose(set, settings);
                let traces = traces::diagnose(set, settings);
                let key = (Kind::Ingress, name.clone());
                let refusal = store.refusal(&key).or_else(|| store.removed_guard(&key));
                set.diagnostics
                    .iter()
                    .cloned()
                    .chain(refusal)
                    .chain(contents)
                    .chain(passthrough)
                    .chain(traces)
                    .collect()
            }
        };
        self.report
            .set(Subject::Object(ObjectRef::new(Kind::Ingress, name)), found);
    }

    fn compile_cluster(&mut self, store: &Store, classes: &Classes, key: &ClusterKey) {
        let clusters = &mut self.snapshot.clusters.0;
        let before = clusters.get(key).cloned();
        // Saves a search through all Ingresses of the Service.
        let may_be_used = || {
            self.snapshot.settings.service_upstream
                || store.has_service_upstream()
                || store.gateways().uses(key)
        };
        if key.by_service && before.is_none() && !may_be_used() {
            return;
        }
        let (after, found) = clusters::compile_cluster(
            store,
            classes,
            &self.snapshot.settings,
            key,
            before.as_ref(),
        );
        match after {
            _ if same(&before, &after) => {}
            Some(after) => _ = clusters.insert(after.key.clone(), after),
            None => _ = clusters.remove(key),
        }
        self.report.set(Subject::Cluster(key.clone().into()), found);
    }

    fn compile_host(&mut self, hosts: &mut Hosts, pattern: &HostPattern) {
        let before = self.snapshot.hosts.get(pattern).cloned();
        let after = hosts.compile_host(pattern, &self.snapshot.clusters, before.as_ref());
        if !same(&before, &after.host) {
            self.snapshot.hosts.set(pattern, after.host);
        }
        let ReservedFields {
            of_ingresses,
            hosts,
            ..
        } = &mut self.snapshot.reserved_fields;
        reserved_fields::set(of_ingresses, hosts, pattern, after.reserved);
        let subject = Subject::Host(pattern.clone());
        self.report.set(subject.clone(), after.found);
        self.rechecks.set(subject, after.recheck_at);
    }

    /// Compiles policies first, because workloads depend on them.
    fn compile_workloads(&mut self, store: &Store, changes: &Changes, scope: &Scope) {
        let workloads = &mut self.snapshot.workloads;
        if scope.policies {
            let found = self.policies.recompile(store, &self.snapshot.settings);
            self.policies.compile_all(store, workloads);
            self.report.set(Subject::Policies, found);
        }
        for address in &changes.pods {
            self.policies.compile_address(store, workloads, *address);
        }
        for address in &changes.services {
            workloads::compile_service_address(store, workloads, *address);
        }
    }

    /// Keeps the previous roots and mesh certificate if the new ones are unusable.
    fn compile_trust(&mut self, store: &Store, now: i64) {
        let snapshot = &mut self.snapshot;
        let settings = &snapshot.settings;
        let (trust, mut found) = trust::compile_trust(store, settings, snapshot.trust.take(), now);
        let (own, about_own) = trust::compile_own_certificate(store, settings, self.own.take());
        found.extend(about_own);
        let (about_validity, next_change) = trust::validity_of_own(settings, own.as_deref(), now);
        found.extend(about_validity);
        // Expired roots that stay in use for lack of a replacement need no recheck.
        let next_end = trust
            .as_ref()
            .map(|trust| trust.next_expiry())
            .filter(|end| now < *end && *end < i64::MAX);
        let policy = trust.clone().map(|trust| TlsPolicy::mesh(settings, trust));
        // The other ports use the same TLS settings, so the error is already reported.
        if let Ok(policy) = policy.transpose() {
            snapshot.mesh = policy.map(Arc::new);
        }
        let hbone = trust
            .clone()
            .zip(own.as_ref())
            .map(|(trust, own)| HboneTls::new(settings, trust, own));
        if let Ok(hbone) = hbone.transpose() {
            snapshot.hbone = hbone.map(Arc::new);
        }
        snapshot.hbone_client = trust::compile_client(&trust, &own, snapshot.hbone_client.take());
        snapshot.trust = trust;
        self.own = own;
        self.report.set(Subject::Trust, found);
        self.rechecks.set(
            Subject::Trust,
            next_end.into_iter().chain(next_change).min(),
        );
    }

    /// Keeps the previous keys if the new ones are unusable.
    fn compile_ticket_keys(&mut self, store: &Store) {
        let previous = self.ticket_keys.take();
        let (keys, found) =
            ticket_keys::compile_ticket_keys(store, &self.snapshot.settings, previous);
        self.ticket_keys = keys;
        self.report.set(Subject::TicketKeys, found);
    }

    fn compile_secret(&mut self, store: &Store, name: &ObjectName) {
        let found = store.secret(name).map(|secret| secret.diagnostics());
        self.report.set(
            Subject::Object(ObjectRef::new(Kind::Secret, name)),
            found.unwrap_or_default(),
        );
    }
}

fn same<T>(before: &Option<Arc<T>>, after: &Option<Arc<T>>) -> bool {
    before.as_ref().map(Arc::as_ptr) == after.as_ref().map(Arc::as_ptr)
}

pub fn is_served(store: &Store, settings: &Settings, set: &RouteSet) -> bool {
    Classes::new(store, settings).serves(set)
}
