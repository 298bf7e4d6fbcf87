//! Workloads: pods with the policies that apply to them.
//!
//! When one policy changes, all policies are recompiled, because one can override another.
//! Comparing the results shows which workloads are affected. A changed pod is compiled on its own.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use portcullis_base::diagnostics::{Diagnostic, Effect, ObjectRef, Reason, Severity};
use portcullis_base::shared_map::SharedMap;
use portcullis_settings::Settings;
use portcullis_snapshot::Snapshot;
use portcullis_snapshot::mesh::policies::{WorkloadPolicies, is_peer_authentication};
use portcullis_snapshot::mesh::workloads::{AddressedService, DestinationWorkload, WorkloadMap};
use portcullis_store::Store;
use portcullis_store::objects::{
    AuthorizationPolicy, Kind, Membership, ObjectName, PeerAuthentication, Pod,
};
use portcullis_tls::spiffe::SpiffeId;

use super::pod_tokens::SelectingAuthentications;
use super::policies::{CompiledPolicies, MeshSettings, PolicyReferences, compile_policies};

/// The number of entries that `resolved` may always gain between two sweeps, however few are in
/// use.
const SPARE_ENTRIES: usize = 64;

/// Compiled policies, shared between workloads. Copies share structure.
#[derive(Clone)]
pub(crate) struct WorkloadTable {
    mesh: Arc<MeshSettings>,
    policies: Arc<CompiledPolicies>,
    authentications: SelectingAuthentications,
    /// The resolved policies. Workloads with the same namespace and references share an entry.
    resolved: SharedMap<(Arc<str>, PolicyReferences), Arc<WorkloadPolicies>>,
    /// The size of `resolved` when its unused entries were last removed.
    in_use: usize,
}

impl WorkloadTable {
    pub fn new(settings: &Settings) -> Self {
        let mesh = mesh_settings(settings);
        let policies = Arc::new(compile_policies(&mesh, &[], &[]));
        Self {
            mesh: Arc::new(mesh),
            policies,
            authentications: SelectingAuthentications::default(),
            resolved: SharedMap::default(),
            in_use: 0,
        }
    }

    pub fn policies(&self) -> &Arc<CompiledPolicies> {
        &self.policies
    }

    /// Returns whether `settings` change the root namespace or the trust domains.
    pub fn differs(&self, settings: &Settings) -> bool {
        *self.mesh != mesh_settings(settings)
    }

    /// Compiles all policies, and returns their diagnostics.
    pub fn recompile(&mut self, store: &Store, settings: &Settings) -> Vec<Diagnostic> {
        let mesh = mesh_settings(settings);
        let peer: Vec<PeerAuthentication> =
            store.peer_authentications().active().cloned().collect();
        let policies: Vec<AuthorizationPolicy> =
            store.authorization_policies().active().cloned().collect();
        let mut compiled = compile_policies(&mesh, &peer, &policies);

        // Ready policies are already compiled, and come from the operator's files.
        compiled.add_ready(store.ready_policies().active());

        let mut found = compiled.diagnostics.clone();

        // A policy is outdated if its newest version is invalid.
        found.extend(outdated(
            Kind::PeerAuthentication,
            store.peer_authentications().outdated(),
        ));
        found.extend(outdated(
            Kind::AuthorizationPolicy,
            store.authorization_policies().outdated(),
        ));
        found.extend(outdated(
            Kind::Authorization,
            store.ready_policies().outdated(),
        ));

        // A pod can list policies in an annotation, and each one that does not exist is reported.
        found.extend(store.listing_pods().flat_map(|pod| missing(&compiled, pod)));

        self.mesh = Arc::new(mesh);
        self.policies = Arc::new(compiled);
        self.authentications = SelectingAuthentications::new(store, settings);
        self.resolve_again();
        found
    }

    /// Resolves the known references with the new policies. An equal result keeps its `Arc`, so
    /// that its workloads count as unchanged.
    fn resolve_again(&mut self) {
        let mut resolved = SharedMap::default();
        for ((namespace, references), before) in &self.resolved {
            // Only this table holds the policies, so no workload uses them anymore.
            if Arc::strong_count(before) == 1 {
                continue;
            }

            let after = self.compile(namespace, references);
            let after = if after.is_same(before) {
                before.clone()
            } else {
                Arc::new(after)
            };
            resolved.insert((namespace.clone(), references.clone()), after);
        }
        self.in_use = resolved.len();
        self.resolved = resolved;
    }

    /// Removes the entries of deleted pods, which pile up while no policy changes. Waiting until
    /// the table has doubled keeps the average cost of a new pod constant.
    pub fn sweep(&mut self) {
        if self.resolved.len() < 2 * self.in_use + SPARE_ENTRIES {
            return;
        }

        let used = self
            .resolved
            .iter()
            .filter(|(_, policies)| Arc::strong_count(policies) > 1);
        self.resolved = used
            .map(|(key, policies)| (key.clone(), policies.clone()))
            .collect();
        self.in_use = self.resolved.len();
    }

    /// Compiles all addresses and namespaces after a policy change.
    pub fn compile_all(&mut self, store: &Store, workloads: &mut WorkloadMap) {
        let mut addresses: BTreeSet<IpAddr> = workloads.by_address.keys().copied().collect();
        addresses.extend(store.pod_addresses());
        for address in addresses {
            self.compile_address(store, workloads, address);
        }

        // A pod's annotation can refer to policies in other namespaces, so its own namespace needs
        // an entry even without policies.
        let listing = store.listing_pods().map(|pod| &pod.metadata.name.namespace);
        let namespaces: BTreeSet<Arc<str>> =
            self.policies.namespaces().chain(listing).cloned().collect();
        let mut by_namespace = SharedMap::default();
        for namespace in namespaces {
            let before = workloads.by_namespace.get(&namespace);
            let after = self.without_pod(&namespace, before);
            by_namespace.insert(namespace, after);
        }
        workloads.by_namespace = by_namespace;

        // In all other namespaces, only mesh-wide policies apply.
        let elsewhere = self.without_pod("", workloads.elsewhere.as_ref());
        workloads.elsewhere = elsewhere
            .iter()
            .any(|workload| workload.policies.any())
            .then_some(elsewhere);

        workloads.has_mesh_wide_policies = workloads.elsewhere.is_some()
            || workloads
                .by_namespace
                .contains_key(&*self.mesh.root_namespace);
        workloads.has_http_policies = self.policies.reads_requests();
        workloads.has_pod_tokens = !self.authentications.is_empty();

        // A denial can also name a policy that a pod lists but that does not exist.
        let listed = store.listing_pods().flat_map(|pod| &pod.listed);
        workloads.policy_names = Arc::new(self.policies.names().chain(listed).cloned().collect());
    }

    pub fn compile_address(&mut self, store: &Store, workloads: &mut WorkloadMap, address: IpAddr) {
        let found: Arc<[DestinationWorkload]> = store
            .pods_at(&address)
            .map(|pod| self.workload(pod))
            .collect();
        let known = &mut workloads.by_address;
        if found.is_empty() {
            known.remove(&address);
        } else if known
            .get(&address)
            .is_none_or(|before| !same(before, &found))
        {
            known.insert(address, found);
        }
    }

    fn workload(&mut self, pod: &Pod) -> DestinationWorkload {
        let name = &pod.metadata.name;
        let mut references = references_of(&self.policies, pod);
        self.add_for_requests(&mut references, &name.namespace, &pod.metadata.labels);

        DestinationWorkload {
            pod: Some(name.clone()),
            principal: SpiffeId::new(
                &self.mesh.trust_domain,
                &name.namespace,
                &pod.service_account,
            )
            .ok(),
            host_network: pod.host_network,
            hbone: pod.hbone,
            policies: self.resolve(&name.namespace, references),
        }
    }

    /// Returns the placeholder workload for an address in `namespace` whose pod is unknown.
    fn without_pod(
        &mut self,
        namespace: &str,
        before: Option<&Arc<[DestinationWorkload]>>,
    ) -> Arc<[DestinationWorkload]> {
        let labels = &BTreeMap::new();
        let mut references = self
            .policies
            .references(namespace, labels, &[], Membership::Usual);
        self.add_for_requests(&mut references, namespace, labels);

        let policies = self.resolve(namespace, references);
        let after = [DestinationWorkload {
            pod: None,
            principal: None,
            host_network: false,
            hbone: false,
            policies,
        }];
        match before {
            Some(before) if same(before, &after) => before.clone(),
            _ => after.into(),
        }
    }

    fn resolve(&mut self, namespace: &str, references: PolicyReferences) -> Arc<WorkloadPolicies> {
        let key = (Arc::from(namespace), references);
        if let Some(known) = self.resolved.get(&key) {
            return known.clone();
        }
        let fresh = Arc::new(self.compile(namespace, &key.1));
        self.resolved.insert(key, fresh.clone());
        fresh
    }

    fn compile(&self, namespace: &str, references: &PolicyReferences) -> WorkloadPolicies {
        let mut policies = self.policies.resolve(namespace, references);
        policies.tokens = self.authentications.tokens(&references.authentications);
        policies
    }

    /// Adds what the gateway enforces beyond ztunnel to the references of a workload.
    fn add_for_requests(
        &self,
        references: &mut PolicyReferences,
        namespace: &str,
        labels: &BTreeMap<String, String>,
    ) {
        let root = &self.mesh.root_namespace;
        references.at_gateway = self.policies.at_gateway(namespace, labels);
        if !references.at_gateway.is_empty() {
            references.authentications = self.authentications.selecting(root, namespace, labels);
        }
    }
}

fn references_of(policies: &CompiledPolicies, pod: &Pod) -> PolicyReferences {
    policies.references(
        &pod.metadata.name.namespace,
        &pod.metadata.labels,
        &pod.listed,
        pod.membership,
    )
}

/// Reports references to missing policies.
fn missing(policies: &CompiledPolicies, pod: &Pod) -> Vec<Diagnostic> {
    let resolved = policies.resolve(&pod.metadata.name.namespace, &references_of(policies, pod));
    let diagnostic = |key: &ObjectName| {
        let refused = if is_peer_authentication(key) {
            "plaintext"
        } else {
            "all connections"
        };
        let message = format!("the policy {key} does not exist: {refused} to the pod is denied");
        pod.policy_list_error(Reason::PolicyNotFound, message)
    };
    // Invalid references have no namespace and were already reported.
    resolved
        .dangling()
        .iter()
        .filter(|key| !key.namespace.is_empty())
        .map(diagnostic)
        .collect()
}

/// Records where a ClusterIP leads.
pub(crate) fn compile_service_address(store: &Store, workloads: &mut WorkloadMap, address: IpAddr) {
    let has_policies = workloads.has_policies();
    let compile = |name: &ObjectName| AddressedService {
        namespace: name.namespace.clone(),
        endpoints: if has_policies {
            endpoints_of(store, name)
        } else {
            Box::default()
        },
    };
    let services: Arc<[_]> = store.services_at(&address).map(compile).collect();

    let known = &mut workloads.services;
    if services.is_empty() {
        known.remove(&address);
    } else if known.get(&address) != Some(&services) {
        known.insert(address, services);
    }
}

/// Includes the endpoints that are not ready, because kube-proxy may see a change first.
fn endpoints_of(store: &Store, name: &ObjectName) -> Box<[(u16, SocketAddr)]> {
    let mut all = BTreeSet::new();
    for port in store
        .service(name)
        .iter()
        .flat_map(|service| &service.ports)
    {
        for slice in store.endpoint_slices_of(name) {
            let targets = slice.ports.iter().filter(|target| target.name == port.name);
            for target in targets.filter_map(|target| target.port) {
                let addresses = slice.endpoints.iter().flat_map(|it| &it.addresses);
                all.extend(addresses.map(|address| (port.port, SocketAddr::new(*address, target))));
            }
        }
    }
    all.into_iter().collect()
}

/// Returns whether the new snapshot can change an authorization decision. Workers only recheck
/// in-flight requests and open connections if it can.
pub(crate) fn affects_authorization(before: &Snapshot, after: &Snapshot) -> bool {
    // All fields are listed, so that a new one cannot be forgotten here.
    let WorkloadMap {
        by_address,
        by_namespace,
        elsewhere,
        services,
        waypoints,
        route_waypoints,
        has_mesh_wide_policies: _,
        has_http_policies: _,
        has_pod_tokens: _,
        policy_names: _,
        change_count: _,
    } = &after.workloads;

    let identity = |snapshot: &Snapshot| snapshot.hbone.as_ref()?.identity.clone();
    let edge_identity = |snapshot: &Snapshot| Some(snapshot.edge.as_ref()?.id.clone());
    let is_same = by_address.ptr_eq(&before.workloads.by_address)
        && by_namespace.ptr_eq(&before.workloads.by_namespace)
        && elsewhere.as_ref().map(|at| at.as_ptr())
            == before.workloads.elsewhere.as_ref().map(|at| at.as_ptr())
        // Without pods and policies, all connections are allowed, whatever the Services are.
        && (services.ptr_eq(&before.workloads.services) || after.workloads.is_empty())
        && waypoints.ptr_eq(&before.workloads.waypoints)
        && route_waypoints.ptr_eq(&before.workloads.route_waypoints)
        && after.trust.as_ref().map(Arc::as_ptr) == before.trust.as_ref().map(Arc::as_ptr)
        && after.settings.mesh_root_namespace == before.settings.mesh_root_namespace
        && identity(after) == identity(before)
        && edge_identity(after) == edge_identity(before);
    !is_same
}

fn mesh_settings(settings: &Settings) -> MeshSettings {
    MeshSettings {
        root_namespace: settings.mesh_root_namespace.clone(),
        trust_domain: settings.mesh_trust_domain.clone(),
        trust_domain_aliases: settings.mesh_trust_domain_aliases.clone(),
    }
}

fn same(before: &[DestinationWorkload], after: &[DestinationWorkload]) -> bool {
    let same = |(a, b): (&DestinationWorkload, &DestinationWorkload)| {
        a.pod == b.pod
            && a.principal == b.principal
            && (a.host_network, a.hbone) == (b.host_network, b.hbone)
            && Arc::ptr_eq(&a.policies, &b.policies)
    };
    before.len() == after.len() && before.iter().zip(after).all(same)
}

/// Reports the policies whose last valid version stays in use.
pub(crate) fn outdated<'a>(
    kind: Kind,
    names: impl Iterator<Item = &'a ObjectName>,
) -> Vec<Diagnostic> {
    let message =
        "the newest version is invalid, so the last valid one stays in use until it is fixed";
    let diagnostic = |name| {
        Diagnostic::new(
            Severity::Warning,
            ObjectRef::new(kind, name),
            "",
            Reason::LastGoodStays,
            message,
        )
        .with_effect(Effect::KeptPrevious)
    };
    names.map(diagnostic).collect()
}
