//! Compiles objects into a snapshot. The control loop calls this pure function after every batch of
//! events.
//!
//! It does no I/O, reads no clock and never panics. An invalid object causes a diagnostic in the
//! [`CompileReport`] and does not affect other objects. Only changed hosts, backends and Ingresses are
//! recompiled; everything else keeps its `Arc`, so the cost depends on the size of the change. The
//! result does not depend on the order of events. There is one exception: the first verification of
//! a renewal may read the machine's roots (ADR 69).
//!
//! Start reading at [`compile`], which lists the phases. The modules are organized like the
//! snapshot's. A Secret reaches the SNI map through [`tls`].

pub mod access;
pub mod backends;
mod derived;
pub mod mesh;
mod phase;
mod problem;
mod rechecks;
pub mod report;
pub mod routing;
mod scope;
#[cfg(test)]
mod tests;
pub mod tls;

use std::sync::Arc;

use portcullis_base::clock::Timestamp;
use portcullis_base::diagnostics::{Diagnostic, Effect, Reason, Severity};
use portcullis_base::names::HostPattern;
use portcullis_certs::keys::{GenerateError, KeyPair};
use portcullis_certs::map::ServedCertificate;
use portcullis_settings::Settings;
use portcullis_snapshot::Snapshot;
use portcullis_snapshot::access::limit_server::ConfiguredServer;
use portcullis_snapshot::routing::gateways::SiteKey;
use portcullis_store::routes::RouteSet;
use portcullis_store::{Changes, Store};
use portcullis_tls::policy::{TlsPolicy, TlsPolicyError};
use portcullis_tls::tickets::{SharedKeys, Tickets};
use rustls_pki_types::CertificateDer;

use self::access::limit_server;
pub use self::backends::backend_tls::verifies as verifies_backend;
pub use self::backends::clusters::not_ready::not_ready_endpoints;
pub use self::backends::clusters::{of_settings as backends_of_settings, tcp_service_port};
use self::mesh::policies::CompiledPolicies;
use self::mesh::state::MeshState;
use self::mesh::workloads;
use self::phase::{PhaseInput, PhaseOutput};
use self::rechecks::Rechecks;
use self::report::{CompileReport, ReportSubject};
use self::routing::classes::Classes;
pub use self::routing::header_fields::MAX_FIELDS as MAX_HEADER_FIELDS;
use self::routing::state::RoutingState;
use self::routing::{gateways, solvers, streams};
use self::scope::CompileScope;
use self::tls::certificates::EarlierLeaves;
use self::tls::certificates::RenewalGate;
use self::tls::certificates::predecessors::Predecessors;
use self::tls::certificates::renewal_warnings::RenewalWarnings;
use self::tls::certificates::{hosts, withdrawals};
use self::tls::expiries::ExpiryIndex;
use self::tls::holds::{HeldCertificates, HoldSlot};
use self::tls::host_certificates::{self, CertificateCompiler, CertificateState};
use self::tls::staples::{CompletedChains, LeafChanges, StatusDemand};
use self::tls::{bundles, ticket_keys};

/// The result of a compile. Clones share structure.
///
/// The public fields are for the control loop. The private ones are the state that the next
/// compile continues from.
#[derive(Clone)]
pub struct Compiled {
    pub snapshot: Snapshot,
    pub report: CompileReport,
    /// Hosts whose certificates changed or expired since this list was last taken. `Any` is the
    /// default certificate.
    pub recertified: Vec<HostPattern>,
    /// Hosts for which the last compile may have changed which listeners and routes request a
    /// certificate.
    pub changed_certificate_requests: Arc<[HostPattern]>,
    /// The hostnames whose listener the last compile may have added, replaced or removed.
    pub replaced_listeners: Arc<[(SiteKey, HostPattern)]>,
    /// The hosts for which the last compile may have changed the routes of a listener.
    pub rerouted_hosts: Arc<[HostPattern]>,
    /// Those, and the hosts whose Ingresses the last compile has merged again.
    pub changed_hosts: Arc<[HostPattern]>,
    /// Changes to the set of certificates that need OCSP staples.
    pub staple_demand: StatusDemand,
    /// Changes to the set of certificates that are checked for revocation.
    pub revocation_demand: StatusDemand,
    /// Revocation lists to download.
    pub crl_downloads: bundles::CrlDownloadsByBundle,
    /// Session ticket keys shared between replicas.
    pub ticket_keys: Option<SharedKeys>,
    /// The server for rate limits that replicas share.
    pub limit_server: ConfiguredServer,
    /// The gate's warnings about certificates in use. Before the first compile, the caller sets
    /// this to the warnings of the previous generation.
    pub renewal_warnings: RenewalWarnings,
    /// Earlier certificates that a name may return to. The caller initializes them like the
    /// warnings.
    pub earlier_leaves: Arc<EarlierLeaves>,
    /// Replaced key pairs. The caller adds those of the previous generation.
    pub predecessors: Predecessors,
    pub completed_chains: CompletedChains,
    /// The certificates in use that another process could not rebuild from the objects alone.
    pub holds: HeldCertificates,
    /// The holds of another process. The caller adds them, and the next compile treats them as the
    /// previous certificates of their slots.
    pub inherited: HeldCertificates,

    certificates: CertificateState,
    routing: RoutingState,
    mesh: MeshState,
    expiries: ExpiryIndex,
    rechecks: Rechecks,
    tickets: Arc<Tickets>,
    /// The time of the compile.
    time: Timestamp,
    /// `None` stands for Mozilla's roots plus the machine's.
    public_roots: Option<Arc<[CertificateDer<'static>]>>,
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
    /// Creates the initial snapshot, with revision 0, no hosts and a generated default certificate.
    /// Fails if the TLS library does not support the TLS settings.
    pub fn empty(
        settings: &Arc<Settings>,
        tickets: &Arc<Tickets>,
        now: Timestamp,
    ) -> Result<Self, EmptyError> {
        let generated = Arc::new(KeyPair::generate_default()?);
        let store = Store::new();
        let gate = RenewalGate::new(&store, settings, RenewalWarnings::new(), now);
        let (default, _) = hosts::compile_default(&gate, &generated, None);
        let tls = Arc::new(TlsPolicy::new(settings, tickets)?);

        Ok(Self {
            snapshot: Snapshot::empty(settings.clone(), tls, default),
            report: CompileReport::default(),
            recertified: Vec::new(),
            changed_certificate_requests: Arc::default(),
            replaced_listeners: Arc::default(),
            rerouted_hosts: Arc::default(),
            changed_hosts: Arc::default(),
            staple_demand: StatusDemand::default(),
            revocation_demand: StatusDemand::default(),
            crl_downloads: bundles::CrlDownloadsByBundle::new(),
            ticket_keys: None,
            limit_server: ConfiguredServer::None,
            renewal_warnings: RenewalWarnings::new(),
            earlier_leaves: Arc::default(),
            predecessors: Predecessors::default(),
            completed_chains: CompletedChains::new(),
            holds: HeldCertificates::default(),
            inherited: HeldCertificates::default(),
            certificates: CertificateState::new(generated),
            routing: RoutingState::new(&store, settings),
            mesh: MeshState::new(settings),
            expiries: ExpiryIndex::default(),
            rechecks: Rechecks::default(),
            tickets: tickets.clone(),
            time: now,
            public_roots: None,
        })
    }

    /// Returns whether [`compile`] can be skipped, because objects and settings are unchanged and
    /// no recheck is due at `now`. It is always `false` before the first compile.
    pub fn is_current(&self, changes: &Changes, settings: &Arc<Settings>, now: Timestamp) -> bool {
        self.snapshot.revision > 0
            && changes.is_empty()
            && self.inherited.is_empty()
            && withdrawals::affected_subjects(changes, self).is_empty()
            && !mesh::state::has_changes(changes, &self.snapshot)
            && !gateways::infrastructure::has_new_shared_service(changes, settings)
            && Arc::ptr_eq(settings, &self.snapshot.settings)
            && self.recheck_at().is_none_or(|at| at > now)
    }

    /// Returns the default certificate that is used if no Secret provides one.
    pub fn generated_certificate(&self) -> &KeyPair {
        &self.certificates.generated
    }

    /// Replaces the generated certificate, starting with the next compile of all hosts.
    pub fn set_generated_certificate(&mut self, pair: KeyPair) {
        self.certificates.generated = Arc::new(pair);
    }

    /// Replaces the public roots for later compiles. The machine's roots are read once per process,
    /// so a test could not choose them otherwise.
    pub fn trust_as_public(&mut self, roots: Vec<CertificateDer<'static>>) {
        self.public_roots = Some(roots.into());
    }

    /// Returns when the control loop must call [`compile`] even without changes.
    pub fn recheck_at(&self) -> Option<Timestamp> {
        let CertificateState {
            deleted_hosts: departed,
            for_backends,
            ..
        } = &self.certificates;
        let all = [
            self.rechecks.next(),
            departed.next_end,
            self.predecessors.next_end,
            for_backends.recheck_at(),
        ];
        all.into_iter().flatten().min()
    }

    pub fn policies(&self) -> &Arc<CompiledPolicies> {
        self.mesh.workloads.policies()
    }

    /// Returns what is known about the hosts of listeners beyond the snapshot.
    pub fn gateway_hosts(&self) -> &gateways::GatewayState {
        &self.routing.gateways
    }

    /// Returns how many nodes have acknowledged each policy.
    pub fn acknowledgements(&self) -> &Arc<mesh::node_reports::Acknowledgements> {
        &self.mesh.acknowledgements
    }

    /// Returns the desired status of the Gateway API objects.
    pub fn gateway_assessments(&self) -> &Arc<gateways::assessments::Assessments> {
        &self.mesh.waypoints.assessments.merged
    }

    /// Returns the certificates that hosts and listeners serve or are waiting to serve, one per
    /// leaf. The generated certificate is not included.
    pub fn certificates_in_use(&self) -> impl Iterator<Item = &Arc<ServedCertificate>> {
        self.certificates.leaves.wanted()
    }

    /// Returns the certificates that need a staple, one per leaf.
    pub fn wanted_staples(&self) -> impl Iterator<Item = &Arc<ServedCertificate>> {
        self.certificates_in_use()
            .filter(|certificate| certificate.pair.ocsp_responder.is_some())
    }

    /// Applies new settings. The previous TLS policy stays in use if the TLS settings are
    /// unsupported.
    fn set_settings(&mut self, settings: &Arc<Settings>) {
        if Arc::ptr_eq(settings, &self.snapshot.settings) {
            return;
        }

        let mut found = Vec::new();
        match TlsPolicy::new(settings, &self.tickets) {
            Ok(policy) => self.snapshot.tls = Arc::new(policy),
            Err(error) => {
                let message = format!("{error}; the previous TLS policy stays in use");
                found.push(
                    Diagnostic::general(Severity::Error, "", Reason::InvalidTlsSettings, message)
                        .with_effect(Effect::KeptPrevious),
                );
            }
        }
        self.report.set(ReportSubject::Settings, found);
        self.snapshot.settings = settings.clone();
    }
}

/// Compiles the next revision. `changes` are the changes to `store` since `previous`.
pub fn compile(
    store: &Store,
    changes: &Changes,
    settings: &Arc<Settings>,
    previous: &Compiled,
    now: Timestamp,
) -> Compiled {
    let mut gate =
        RenewalGate::new(store, settings, previous.renewal_warnings.clone(), now).after(previous);
    // The gate holds back a new certificate that fails its checks, and keeps the previous one in
    // use. If a client certificate for backends changes although its Secret has not, as when a hold
    // ends, the store cannot name the affected routes, so everything is recompiled.
    let mut for_backends = previous.certificates.for_backends.clone();
    let scope = &if for_backends.update(&gate, changes) {
        CompileScope::everything(store, changes, settings, previous)
    } else {
        CompileScope::new(store, changes, settings, previous, now)
    };
    gate.for_backends = for_backends;
    gate.released_names = (previous.routing.gateways).released_names(&gate, changes, &scope.hosts);

    let gate = &gate;
    let classes = &Classes::new(store, settings);
    let input = PhaseInput {
        store,
        changes,
        settings,
        scope,
        classes,
        for_backends: &gate.for_backends,
        fail_closed: &previous.routing.enforcement.fail_closed,
        now,
    };

    let mut next = previous.clone();
    next.snapshot.revision += 1;
    next.time = now;

    // `inherited` lists the certificates that another process was holding. They serve as history
    // for one compile only, after which this process has its own holds.
    next.inherited = HeldCertificates::default();
    next.set_settings(settings);
    let out = &mut PhaseOutput {
        snapshot: &mut next.snapshot,
        report: &mut next.report,
        rechecks: &mut next.rechecks,
        holds: &mut next.holds,
    };
    let routing = &mut next.routing;
    let mesh = &mut next.mesh;
    let mut leaves = LeafChanges::new(previous, input);

    RoutingState::compile_objects(input, out);

    // Clusters precede hosts and TCP services, which share their keys.
    backends::update::compile_clusters(input, out);
    routing.compile_ingress_hosts(input, out);

    // Certificates follow their hosts, whose cipher suites they must fit.
    let certificates = CertificateCompiler::new(&mut next.certificates, gate, classes);
    let recertified = certificates.compile(scope, &mut leaves, out);

    // Gateways follow Ingresses, because listeners serve the Ingresses' HTTP-01 challenges and fall
    // back to the SNI map.
    let mut listeners = gateways::compile(
        &mut routing.gateways,
        input,
        (gate, &recertified),
        &mut leaves,
        out,
    );

    // Only now is it known which guards are unenforced. That can make parts of some hosts fail
    // closed.
    routing.enforce_guards(input, &mut listeners, &mut leaves, out);
    next.certificates.deleted_hosts.follow_listeners(
        gate,
        &listeners.replaced_listeners,
        out.snapshot,
    );

    // Solvers depend on the owner of their host and on its listener.
    solvers::compile(input, &routing.gateways, &listeners, out);

    next.changed_certificate_requests = listeners.requesting_hosts;
    next.replaced_listeners = listeners.replaced_listeners;
    next.rerouted_hosts = listeners.hosts.iter().cloned().collect();
    next.changed_hosts = scope.hosts.union(&listeners.hosts).cloned().collect();

    // The routes determine how a backend's problem affects clients.
    let served = &routing.gateways.assessments;
    backends::update::report_problems(input, previous, served, &listeners.hosts, out);

    // No later phase reads these results.
    routing::state::compile_globals(input, out);
    streams::compile(input, out);
    host_certificates::report_secrets(input, out);

    // Staples follow the last change to the set of certificates in use.
    let staples = leaves.compile_staples(
        gate,
        &mut next.renewal_warnings,
        &mut next.completed_chains,
        out,
    );
    gate.update_earlier_leaves(&mut next.earlier_leaves);
    next.predecessors.update(gate, changes, scope.new_settings);
    next.recertified.extend(recertified);
    next.certificates.leaves = staples.leaves;
    next.staple_demand = staples.staple_demand;
    next.revocation_demand = staples.revocation_demand;

    // Workloads and roots depend on no host or Gateway.
    mesh.compile_workloads(input, out);
    mesh.compile_trust(input, out);

    // The Gateways and the mesh's trust settings determine which CA bundles are in use.
    let has_new_users =
        next.expiries
            .compile(input, &routing.gateways, mesh, &mut next.crl_downloads, out);
    next.certificates.for_backends = gate.for_backends.clone();

    // Which client certificates for backends are in use is only known now. That can only change if
    // `expiries` has found new users, or if all Gateways were compiled again.
    if has_new_users || scope.gateways {
        let in_use = next.expiries.backend_credentials();
        next.certificates.for_backends.follow_use(gate, in_use);
    }
    let last_good = next.certificates.for_backends.last_good();
    out.holds
        .set(HoldSlot::Backends, last_good.cloned().collect());

    // Each of these depends only on the settings and one Secret.
    ticket_keys::compile(input, &mut next.ticket_keys, out);
    limit_server::compile(input, &mut next.limit_server, out);

    // Mesh Services come last, because they need policies, clusters and hosts together.
    mesh.compile_services(input, &routing.gateways, out);

    // A new count makes workers authorize their open connections again.
    if workloads::affects_authorization(&previous.snapshot, out.snapshot) {
        out.snapshot.workloads.change_count += 1;
    }

    // A new `strict-guards` value changes the severity of existing diagnostics too. Against an
    // empty report, all of them count as new and are revised.
    let none = CompileReport::default();
    let is_new_rule = settings.strict_guards != previous.snapshot.settings.strict_guards;
    let completed = if is_new_rule { &none } else { &previous.report };
    next.report.complete(completed, |diagnostic| {
        store.add_hosts(diagnostic);
        next.routing.enforcement.revise(diagnostic);
    });
    next
}

/// Compares by address, which is enough because an unchanged part keeps its `Arc`.
fn same<T>(before: &Option<Arc<T>>, after: &Option<Arc<T>>) -> bool {
    before.as_ref().map(Arc::as_ptr) == after.as_ref().map(Arc::as_ptr)
}

/// Returns whether an Ingress's class assigns it to this gateway.
pub fn is_served(store: &Store, settings: &Settings, set: &RouteSet) -> bool {
    Classes::new(store, settings).serves(set)
}
