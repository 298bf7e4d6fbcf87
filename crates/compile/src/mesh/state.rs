//! The mesh phases of a compile, and the state that they carry over between compiles.

use std::sync::Arc;

use portcullis_base::clock::Timestamp;
use portcullis_certs::keys::KeyPair;
use portcullis_settings::Settings;
use portcullis_snapshot::Snapshot;
use portcullis_store::Changes;
use portcullis_tls::hbone::HboneTls;
use portcullis_tls::policy::TlsPolicy;

use super::node_reports::{self, Acknowledgements};
use super::waypoints::{self, WaypointState};
use super::workloads::{self, WorkloadTable};
use super::{edge, mesh_services, trust};
use crate::phase::{PhaseInput, PhaseOutput};
use crate::rechecks::earliest;
use crate::report::ReportSubject;
use crate::routing::gateways::GatewayState;

/// The mesh results that are not part of the snapshot. Clones share structure.
#[derive(Clone)]
pub(crate) struct MeshState {
    pub workloads: WorkloadTable,
    pub waypoints: WaypointState,
    /// The gateway's last usable mesh certificate.
    pub own_certificate: Option<Arc<KeyPair>>,
    pub acknowledgements: Arc<Acknowledgements>,
    /// The last usable certificate in `mesh-edge-certificate`.
    pub edge_certificate: Option<Arc<KeyPair>>,
}

/// Returns whether there are changes that only affect the mesh.
pub(crate) fn has_changes(changes: &Changes, snapshot: &Snapshot) -> bool {
    let follows_services =
        waypoints::has_mesh_port(&snapshot.settings) || snapshot.workloads.has_policies();
    !changes.namespaces.is_empty() || follows_services && !changes.mesh_services.is_empty()
}

impl MeshState {
    pub fn new(settings: &Settings) -> Self {
        Self {
            workloads: WorkloadTable::new(settings),
            waypoints: WaypointState::default(),
            own_certificate: None,
            acknowledgements: Arc::default(),
            edge_certificate: None,
        }
    }

    /// Compiles the policies, and then the workloads that they apply to.
    pub fn compile_workloads(&mut self, input: PhaseInput<'_>, out: &mut PhaseOutput<'_>) {
        let store = input.store;
        let workloads = &mut out.snapshot.workloads;
        if input.scope.policies {
            let found = self.workloads.recompile(store, input.settings);
            self.workloads.compile_all(store, workloads);
            out.report.set(ReportSubject::Policies, found);
        }

        self.workloads.sweep();
        for address in &input.changes.pods {
            self.workloads.compile_address(store, workloads, *address);
        }

        // With policies, a ClusterIP is judged by its endpoints.
        let mut addresses = input.changes.services.clone();
        if input.scope.policies {
            addresses.extend(workloads.services.keys());
        } else if workloads.has_policies() {
            let changed = input
                .changes
                .mesh_services
                .iter()
                .filter_map(|name| store.service(name));
            addresses.extend(changed.flat_map(|service| &service.addresses));
        }
        for address in addresses {
            workloads::compile_service_address(store, workloads, address);
        }

        node_reports::compile(
            input,
            self.workloads.policies(),
            &mut self.acknowledgements,
            out,
        );
    }

    /// Compiles the roots and the gateway's own certificates. The previous ones stay in use if the
    /// new ones are unusable.
    pub fn compile_trust(&mut self, input: PhaseInput<'_>, out: &mut PhaseOutput<'_>) {
        if !input.scope.trust {
            return;
        }
        let PhaseInput {
            store,
            settings,
            now,
            ..
        } = input;

        let (roots, mut found) =
            trust::compile_trust(store, settings, out.snapshot.trust.take(), now);
        // Expired roots that stay in use for lack of a replacement need no recheck. Neither does an
        // expiry of `MAX`, which is never reached.
        let next_root_expiry = roots
            .as_ref()
            .map(|roots| roots.next_expiry())
            .filter(|end| now < *end && *end < Timestamp::MAX);
        out.snapshot.trust = roots;

        let (own, about_own) =
            trust::compile_own_certificate(store, settings, self.own_certificate.take());
        let place = settings.hbone_certificate.as_ref();
        let (about_validity, own_change) = trust::check_validity(place, own.as_deref(), now);
        found.extend(about_own);
        found.extend(about_validity);
        self.own_certificate = own;

        let (edge, about_edge) =
            trust::compile_edge_certificate(store, settings, self.edge_certificate.take());
        let place = settings.mesh_edge_certificate.as_ref();
        let (about_validity, edge_change) = trust::check_validity(place, edge.as_deref(), now);
        found.extend(about_edge);
        found.extend(about_validity);
        self.edge_certificate = edge;

        self.configure_tls(out.snapshot);
        out.report.set(ReportSubject::Trust, found);
        let next_change = earliest(own_change, edge_change);
        out.rechecks.set(
            ReportSubject::Trust,
            earliest(next_root_expiry, next_change),
        );
    }

    /// Builds the TLS configurations for the mesh port, the HBONE port and outgoing tunnels.
    ///
    /// After an error, a port keeps its previous configuration. The other ports use the same TLS
    /// settings, so the error has already been reported.
    fn configure_tls(&self, snapshot: &mut Snapshot) {
        let settings = &snapshot.settings;
        let roots = &snapshot.trust;
        let own = &self.own_certificate;

        let policy = roots.clone().map(|roots| TlsPolicy::mesh(settings, roots));
        if let Ok(policy) = policy.transpose() {
            snapshot.mesh = policy.map(Arc::new);
        }

        let hbone = match (roots, own) {
            (Some(roots), Some(own)) => HboneTls::new(settings, roots.clone(), own).map(Some),
            _ => Ok(None),
        };
        if let Ok(hbone) = hbone {
            snapshot.hbone = hbone.map(Arc::new);
        }

        snapshot.hbone_client = trust::compile_client(roots, own, snapshot.hbone_client.take());
    }

    /// Compiles the mesh Services with their waypoints.
    pub fn compile_services(
        &mut self,
        input: PhaseInput<'_>,
        gateways: &GatewayState,
        out: &mut PhaseOutput<'_>,
    ) {
        // Only HBONE tunnels address mesh Services, so they are not needed without that port.
        if input.settings.hbone_port.is_some() {
            mesh_services::compile(input, &mut out.snapshot.mesh_services);
        }

        let policies = self.workloads.policies();
        self.waypoints
            .compile(input, policies, &gateways.assessments, out);

        // The edge identity is the one that the gateway uses in the mesh on behalf of public
        // clients. A new waypoint can disable it if both share a ServiceAccount.
        if input.scope.trust || input.scope.new_settings || input.changes.gateways {
            self.compile_edge(input.settings, out);
        }
    }

    fn compile_edge(&self, settings: &Settings, out: &mut PhaseOutput<'_>) {
        let mut identity = None;
        let mut found = Vec::new();
        if let Some(place) = &settings.mesh_edge_certificate
            && let Some(certificate) = &self.edge_certificate
        {
            let own = self.own_certificate.as_deref();
            let of_waypoints = own.filter(|_| self.waypoints.serves_any());
            match edge::compile_identity(out.snapshot, certificate, of_waypoints) {
                Ok(compiled) => identity = Some(compiled),
                Err(finding) => found.push(trust::at_location(finding, place)),
            }
        }

        out.snapshot.edge = identity;
        out.report.set(ReportSubject::EdgeIdentity, found);
    }
}
