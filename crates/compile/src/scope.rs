//! Determines which parts of a snapshot must be recompiled.

use std::collections::BTreeSet;
use std::sync::Arc;

use portcullis_base::clock::Timestamp;
use portcullis_base::names::HostPattern;
use portcullis_settings::Settings;
use portcullis_snapshot::backends::clusters::ClusterKey;
use portcullis_store::objects::{Kind, ObjectName};
use portcullis_store::routes::gateway::ObjectKey;
use portcullis_store::{Changes, Store};

use super::Compiled;
use super::report::ReportSubject;
use crate::backends::clusters;
use crate::mesh::trust;
use crate::tls::certificates::withdrawals;
use crate::tls::holds::HoldSlot;
use crate::tls::mounted;

/// The work for one compile: everything that changed objects, changed settings or due rechecks
/// affect.
pub(super) struct CompileScope {
    /// Whether this is the first compile, or the settings were replaced, even by equivalent ones.
    pub new_settings: bool,
    /// Hosts whose routes changed.
    pub hosts: BTreeSet<HostPattern>,
    /// Hosts whose certificates changed.
    pub certificates: BTreeSet<HostPattern>,
    /// Each key also stands for its `service-upstream` variant.
    pub clusters: BTreeSet<ClusterKey>,
    pub ingresses: BTreeSet<ObjectName>,
    pub route_defaults: bool,
    pub default_certificate: bool,
    /// All policies and workloads.
    pub policies: bool,
    pub trust: bool,
    pub ticket_keys: bool,
    pub limit_server: bool,
    /// Everything about the Gateway API.
    pub gateways: bool,
    /// Gateways and ListenerSets whose certificates are checked again.
    pub parents: Vec<ObjectKey>,
    /// TCP and UDP services.
    pub streams: bool,
}

impl CompileScope {
    /// Determines what must be recompiled. Different settings can affect anything, so they cause a
    /// full compile.
    pub fn new(
        store: &Store,
        changes: &Changes,
        settings: &Arc<Settings>,
        previous: &Compiled,
        now: Timestamp,
    ) -> Self {
        // `compiles_like` ignores the settings that affect no host, backend or certificate.
        let same_settings = Arc::ptr_eq(settings, &previous.snapshot.settings)
            || previous.snapshot.settings.compiles_like(settings);
        if changes.all_hosts || !same_settings {
            return Self::everything(store, changes, settings, previous);
        }

        let is_first = previous.snapshot.revision == 0;
        let changed = |secret: &Option<ObjectName>| {
            secret
                .as_ref()
                .is_some_and(|secret| changes.secrets.contains(secret))
        };

        let hosts: BTreeSet<_> = changes.hosts.iter().cloned().collect();
        let mut certificates = hosts.clone();
        certificates.extend(changes.certificates.iter().cloned());

        let mut scope = Self {
            new_settings: has_new_settings(settings, previous),
            hosts,
            certificates,
            clusters: changes
                .clusters
                .iter()
                .cloned()
                // Backends that the settings name are always compiled, because the store tracks
                // only those that objects refer to.
                .chain(clusters::of_settings(settings).map(|(_, key)| key))
                .collect(),
            ingresses: changes.ingresses.iter().cloned().collect(),
            // The route defaults are rebuilt whenever the settings are replaced, even by ones that
            // compile alike.
            route_defaults: has_new_settings(settings, previous),
            // The first compile must report referenced objects that are missing, although no change
            // names them. That is the reason for each `is_first` below.
            policies: changes.policies || is_first,
            trust: changes.trust
                || is_first
                || changes
                    .secrets
                    .iter()
                    .any(|secret| trust::uses_secret(settings, secret)),
            default_certificate: is_first || changed(&settings.default_ssl_certificate),
            ticket_keys: is_first || changed(&settings.ssl_session_ticket_secret),
            limit_server: is_first || changed(&settings.rate_limit_server_secret),
            // This flag would recompile the whole Gateway API state. Otherwise that phase finds its
            // own work in `changes` and `parents`.
            gateways: false,
            parents: Vec::new(),
            streams: changes.streams || is_first,
        };

        // The store cannot list these dependencies: hosts that use a mounted wildcard, due
        // rechecks, and holds. A hold keeps a previous certificate in service, and can be inherited
        // from another process.
        let dependent = mounted::dependent_hosts(store, changes, &previous.snapshot);
        scope.certificates.extend(dependent);
        for subject in due_subjects(store, changes, previous, now) {
            scope.add_due(subject);
        }
        for subject in withdrawals::affected_subjects(changes, previous) {
            scope.add_due(&subject);
        }
        scope.add_inherited(previous);
        scope
    }

    fn add_inherited(&mut self, previous: &Compiled) {
        for subject in previous.inherited.slots().filter_map(HoldSlot::subject) {
            self.add_due(&subject);
        }
    }

    /// Adds a subject to the scope. Other subjects are ignored, because the phases for staples,
    /// expiries and Gateway hosts look up their own.
    fn add_due(&mut self, subject: &ReportSubject) {
        match subject {
            ReportSubject::Host(pattern) => {
                self.hosts.insert(pattern.clone());
            }
            ReportSubject::Certificates(pattern) => {
                self.certificates.insert(pattern.clone());
            }
            ReportSubject::DefaultCertificate => self.default_certificate = true,
            ReportSubject::Trust => self.trust = true,
            ReportSubject::Object(object) | ReportSubject::Listeners(object)
                if matches!(object.kind, Kind::Gateway | Kind::ListenerSet) =>
            {
                self.parents.push((object.kind, object.id.clone()));
            }
            _ => {}
        }
    }

    /// Returns a scope with all current and all previous objects.
    pub fn everything(
        store: &Store,
        changes: &Changes,
        settings: &Arc<Settings>,
        previous: &Compiled,
    ) -> Self {
        let snapshot = &previous.snapshot;
        let mut scope = Self {
            new_settings: has_new_settings(settings, previous),
            hosts: store.hosts(),
            certificates: BTreeSet::new(),
            clusters: store.clusters().cloned().collect(),
            ingresses: store.routes().map(|set| set.name().clone()).collect(),
            route_defaults: true,
            default_certificate: true,
            // The mesh is only recompiled if its own objects or settings have changed, or in the
            // first compile (revision 0).
            policies: changes.policies
                || previous.snapshot.revision == 0
                || previous.mesh.workloads.differs(settings),
            trust: true,
            ticket_keys: true,
            limit_server: true,
            gateways: true,
            parents: Vec::new(),
            streams: true,
        };

        // Anything that the store no longer has must be compiled too, so that it leaves the
        // snapshot.
        scope.hosts.extend(snapshot.ingresses.hosts.patterns());
        scope.hosts.extend(snapshot.certificates.patterns());
        scope
            .clusters
            .extend(clusters::of_settings(settings).map(|(_, key)| key));
        // In a scope, the key that uses endpoints also stands for its `service-upstream` variant.
        scope
            .clusters
            .extend(snapshot.clusters.0.keys().map(|key| key.via_endpoints()));

        // The same goes for subjects that have left nothing but diagnostics.
        for subject in previous.report.subjects() {
            match subject {
                ReportSubject::Host(pattern) | ReportSubject::Certificates(pattern) => {
                    scope.hosts.insert(pattern.clone());
                }
                ReportSubject::Cluster(key) => {
                    scope.clusters.insert(key.via_endpoints());
                }
                ReportSubject::Object(object) if object.kind == Kind::Ingress => {
                    scope.ingresses.insert(object.id.clone());
                }

                // The scope has no list for these subjects. Their phases derive the work from the
                // hosts, backends and flags above.
                ReportSubject::Object(_)
                | ReportSubject::Listeners(_)
                | ReportSubject::Expiry(_)
                | ReportSubject::Backends(_)
                | ReportSubject::Refusal(_)
                | ReportSubject::Misplaced(_)
                | ReportSubject::Enforcement(_)
                | ReportSubject::Settings
                | ReportSubject::RouteDefaults
                | ReportSubject::DefaultCertificate
                | ReportSubject::Policies
                | ReportSubject::Nodes
                | ReportSubject::EdgeIdentity
                | ReportSubject::ClosedHosts
                | ReportSubject::PortModes
                | ReportSubject::Waypoints
                | ReportSubject::WaypointRoutes
                | ReportSubject::MeshService(_)
                | ReportSubject::Staple(_)
                | ReportSubject::Trust
                | ReportSubject::TicketKeys
                | ReportSubject::LimitServer
                | ReportSubject::Rejections
                | ReportSubject::Audit(_)
                | ReportSubject::Solvers(_)
                | ReportSubject::RemovedGuards(_)
                | ReportSubject::GatewayHost(_) => {}
            }
        }

        scope.certificates.clone_from(&scope.hosts);
        scope.add_inherited(previous);
        scope
    }
}

fn has_new_settings(settings: &Arc<Settings>, previous: &Compiled) -> bool {
    previous.snapshot.revision == 0 || !Arc::ptr_eq(settings, &previous.snapshot.settings)
}

/// Returns the subjects to recompile although none of their objects has changed.
fn due_subjects<'a>(
    store: &Store,
    changes: &Changes,
    previous: &'a Compiled,
    now: Timestamp,
) -> BTreeSet<&'a ReportSubject> {
    let mut due: BTreeSet<_> = previous.rechecks.due(now).collect();

    // A revocation can end a hold. Each hold has a diagnostic, so the report lists all subjects
    // that may have one.
    if changes.staples.iter().any(|leaf| store.is_revoked(leaf)) {
        due.extend(previous.report.subjects().filter(|subject| {
            matches!(
                subject,
                ReportSubject::Certificates(_)
                    | ReportSubject::DefaultCertificate
                    | ReportSubject::Object(_)
                    | ReportSubject::Listeners(_)
            )
        }));
    }
    due
}
