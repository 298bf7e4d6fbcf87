//! The store of all objects, with the indexes that `compile` needs.
//!
//! Sources send [`Event`]s. For each one, the store records the affected hosts and backends in
//! [`Changes`], so that the cost of a compile depends on the size of the change, not on the number
//! of objects.
//!
//! Start reading at [`Store::apply`], which calls into `updates.rs` and, for a certificate,
//! `secrets.rs`. Before that, [`manifest`] and [`objects`] decode documents. On the way into the
//! store, [`ingress`] and [`annotations`] translate an Ingress into [`routes`], and [`budget`]
//! decides which version of an object is served.

mod affected_hosts;
pub mod annotations;
pub mod batch;
pub mod budget;
mod changes;
pub mod classes;
pub mod decisions;
mod foreign_policies;
#[cfg(any(test, feature = "testing"))]
pub mod fuzz;
pub mod gateways;
pub mod grants;
mod guard_annotations;
mod index;
pub mod ingress;
mod intermediates;
pub mod list_downloads;
pub mod manifest;
pub mod near_misses;
pub mod objects;
mod policies;
pub mod protects;
mod references;
pub mod routes;
mod secrets;
pub mod shared_variables;
mod solvers;
mod table;
#[cfg(test)]
mod tests;
mod trust_files;
mod updates;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;

use budget::BudgetLedger;
pub use changes::Changes;
use gateways::GatewayObjects;
use index::ObjectIndex;
use objects::gateway::AllowedNamespaces;
use objects::{
    AuthorizationPolicy, ConfigMap, EndpointSlice, IngressClass, Kind, Namespace, Object,
    ObjectName, PairFields, PeerAuthentication, PlainObjects, Pod, PortProtocol, ReadyPolicy,
    RequestAuthentication, Secret, Service,
};
pub use policies::{Policy, PolicyTable};
use portcullis_base::diagnostics::Diagnostic;
use portcullis_base::digests::Fingerprint;
use portcullis_base::names::HostPattern;
use portcullis_certs::keys::CaCertificate;
use portcullis_certs::ocsp::OcspReport;
use portcullis_certs::revocation::{RevocationStatus, RevocationVerdict};
use portcullis_certs::stapler::StapleEvent;
use portcullis_snapshot::access::providers::ClusterIssuer;
use portcullis_snapshot::backends::clusters::ClusterKey;
use shared_variables::SharedVariables;
use solvers::SolverServices;
use table::ObjectTable;
pub use trust_files::TrustFile;

use crate::annotations::AnnotationOptions;
use crate::routes::streams::StreamServices;
use crate::routes::{Reference, RouteSet};

/// The ConfigMap key that holds a mesh's root certificates, as istiod writes it.
pub const ROOT_CERTIFICATES: &str = "root-cert.pem";
/// The ConfigMap key that holds the revocation lists.
pub const REVOCATION_LISTS: &str = "ca-crl.pem";
/// The suffix of the ConfigMap keys in which CA replicas report their nodes.
pub const NODE_REPORT_SUFFIX: &str = ".nodes.json";

/// A change that a source reports to the store.
#[derive(Debug)]
pub enum Event {
    /// The object is new or changed.
    Apply(Object),
    /// The coverage of a version that a source has refused and reported. It is sent after whatever
    /// may stay in use: the last good version, or the valid parts of this one.
    Close(objects::Coverage),
    Delete(Kind, ObjectName),
    /// A file whose objects share a budget. It is sent before the changes to those objects.
    File(budget::SharedFile),
    /// CA certificates that were downloaded or remembered, which complete the chains of this
    /// namespace.
    Intermediates(Arc<str>, Vec<CaCertificate>),
    /// Like `Intermediates`, for all CA certificates in a file. A deleted file has none.
    CaFile(Arc<str>, PathBuf, Vec<CaCertificate>),
    /// A CA file that references can name. `None` if the file was deleted or now contains something
    /// else.
    TrustFile(ObjectName, PathBuf, Option<TrustFile>),
    /// The result of downloading a revocation list. `None` if no object names its URL any more.
    Download(list_downloads::ListKey, Option<list_downloads::CrlDownload>),
    /// A new OCSP status of a leaf certificate.
    Staple(Arc<OcspReport>),
    /// The OCSP source no longer tracks the leaf certificate with this fingerprint.
    StapleGone(Fingerprint),
    /// New CRL and ARI results for the leaf certificate with this fingerprint. `None` if it is no
    /// longer checked.
    Revocation(Fingerprint, Option<Arc<RevocationStatus>>),
    /// The API server's keys, or the reason why they cannot be read.
    ClusterIssuer(Result<Arc<ClusterIssuer>, String>),
    /// The result of opening a Gateway's port. `None` if the port was closed.
    Listening(gateways::GatewayPort, Option<Result<(), Arc<str>>>),
}

impl Event {
    /// Returns the new version of an object, or its coverage.
    pub fn object(&self) -> Option<&Object> {
        match self {
            Self::Apply(object) => Some(object),
            Self::Close(coverage) => Some(coverage.object()),
            _ => None,
        }
    }
}

impl From<StapleEvent> for Event {
    fn from(event: StapleEvent) -> Self {
        match event {
            StapleEvent::Status(status) => Self::Staple(status),
            StapleEvent::Gone(fingerprint) => Self::StapleGone(fingerprint),
        }
    }
}

/// The parts of a folder that currently cannot be read. Their last good objects stay in the store,
/// but a new generation will lack them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Unreadable {
    pub secrets: BTreeSet<ObjectName>,
    /// A manifest is invalid, and could contain any Secret.
    pub has_manifests: bool,
    pub certificate_files: BTreeSet<UnusableFile>,
}

/// A certificate file or a folder whose certificates cannot be served.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct UnusableFile {
    pub path: ObjectName,
    /// The Secret that a file would define.
    pub secret: Option<ObjectName>,
    /// The hosts that it may cover. `Any` if its content does not say.
    pub hosts: Vec<HostPattern>,
}

#[derive(Default)]
struct StreamTables {
    tcp: StreamList,
    udp: StreamList,
    by_cluster: ObjectIndex<ClusterKey>,
}

/// The services for one protocol, and the ConfigMap that lists them.
#[derive(Default)]
struct StreamList {
    config_map: Option<ObjectName>,
    services: Option<Arc<StreamServices>>,
}

/// The current objects of all sources. Ingresses are stored as [`RouteSet`]s.
#[derive(Default)]
pub struct Store {
    annotation_options: AnnotationOptions,
    /// Backends that the settings name.
    settings_backends: Vec<ClusterKey>,
    node_zone: Option<Arc<str>>,
    cluster_issuer: Option<Result<Arc<ClusterIssuer>, String>>,
    /// The ConfigMaps in the settings that hold headers for all routes.
    header_maps: [Option<ObjectName>; 2],
    decisions: decisions::Decisions,

    streams: StreamTables,
    gateways: GatewayObjects,
    authorization_policies: PolicyTable<AuthorizationPolicy>,
    config_maps: ObjectTable<ConfigMap>,
    endpoint_slices: ObjectTable<EndpointSlice>,
    foreign_policies: ObjectTable<objects::foreign_policy::ForeignPolicy>,
    route_labels: foreign_policies::PackedRouteLabels,
    routes: ObjectTable<RouteSet>,
    /// The number of route sets with `service-upstream`.
    routes_by_service: usize,
    /// The number of route sets that use OpenID Connect login.
    logins: usize,
    ingress_classes: ObjectTable<IngressClass>,
    plain: PlainObjects,
    peer_authentications: PolicyTable<PeerAuthentication>,
    pods: ObjectTable<Pod>,
    ready_policies: PolicyTable<ReadyPolicy>,
    request_authentications: PolicyTable<RequestAuthentication>,

    secrets: ObjectTable<Secret>,
    intermediates: intermediates::Intermediates,
    trust_files: trust_files::TrustFiles,
    /// The namespace of CA files. `None` in a cluster.
    pem_namespace: Option<String>,
    downloads: list_downloads::Downloads,
    unreadable: Unreadable,
    grants: Arc<grants::Grants>,
    services: ObjectTable<Service>,
    staples: HashMap<Fingerprint, Arc<OcspReport>>,
    revocations: HashMap<Fingerprint, Arc<RevocationStatus>>,

    routes_by_host: ObjectIndex<HostPattern>,
    routes_by_redirected_host: ObjectIndex<HostPattern>,
    routes_by_alias: ObjectIndex<HostPattern>,
    routes_by_solver_host: ObjectIndex<HostPattern>,
    /// Route sets with aliases, by their own hosts.
    aliasing_by_host: ObjectIndex<HostPattern>,
    routes_by_reference: ObjectIndex<Reference>,
    routes_by_cluster: ObjectIndex<ClusterKey>,
    slices_by_service: ObjectIndex<ObjectName>,
    pem_pairs_by_name: ObjectIndex<HostPattern>,
    spares_by_host: ObjectIndex<HostPattern>,
    pods_by_address: ObjectIndex<IpAddr>,
    /// Pods that refer to policies.
    listing_pods: BTreeSet<ObjectName>,
    services_by_address: ObjectIndex<IpAddr>,
    /// Only Secrets whose certificate names an OCSP responder.
    secrets_by_leaf: ObjectIndex<Fingerprint>,

    /// Warnings about access annotations on objects that do not support them.
    misplaced: BTreeMap<(Kind, ObjectName), Vec<Diagnostic>>,
    shared_variables: SharedVariables,
    solver_services: SolverServices,
    ledger: BudgetLedger,
    changes: Changes,
}

impl Store {
    /// Creates an empty store that reads ingress-nginx annotations.
    pub fn new() -> Self {
        Self::default()
    }

    pub fn with_annotation_options(annotation_options: AnnotationOptions) -> Self {
        Self {
            annotation_options,
            ..Self::default()
        }
    }

    /// Tracks changes of these backends even if no route refers to them.
    pub fn set_backends_of_settings(&mut self, backends: Vec<ClusterKey>) {
        self.settings_backends = backends;
    }

    /// Returns the zone in which this replica runs, according to the API server.
    pub fn zone_of_node(&self) -> Option<&Arc<str>> {
        self.node_zone.as_ref()
    }

    pub fn set_zone_of_node(&mut self, zone: Arc<str>) {
        self.node_zone = Some(zone);
        self.changes.zone = true;
        self.changes.all_hosts = true;
    }

    /// Sets the header ConfigMaps. A change to one of them affects all routes.
    pub fn set_header_maps(&mut self, names: [Option<&ObjectName>; 2]) {
        self.header_maps = names.map(Option::<&ObjectName>::cloned);
    }

    /// Sets the ConfigMaps that list TCP and UDP services.
    #[must_use]
    pub fn with_services(mut self, tcp: Option<ObjectName>, udp: Option<ObjectName>) -> Self {
        self.streams.tcp.config_map = tcp;
        self.streams.udp.config_map = udp;
        self
    }

    /// Returns `None` unless the source requests the issuer from an API server.
    pub fn cluster_issuer(&self) -> Option<&Result<Arc<ClusterIssuer>, String>> {
        self.cluster_issuer.as_ref()
    }

    /// Returns whether any Ingress, Gateway or route uses OpenID Connect login, even if it fails
    /// closed.
    pub fn has_logins(&self) -> bool {
        self.logins + self.gateways.logins > 0
    }

    /// Applies one event, and records its effects for [`take_changes`](Self::take_changes).
    pub fn apply(&mut self, event: Event) {
        match event {
            Event::Apply(object) => self.put(object),
            // `Close` stands for an invalid version, with the hosts and paths that may have to fail
            // closed.
            Event::Close(coverage) => self.put_coverage(coverage),
            Event::Delete(kind, name) => self.remove(kind, &name),
            Event::File(file) => {
                self.changes.routes_of_files.extend(file.routes().cloned());
                self.ledger.set_file(file);
            }
            Event::Intermediates(namespace, certificates) => {
                // `take_changes` completes the chains with them, and records those changes.
                for certificate in certificates {
                    self.intermediates.add(&namespace, certificate);
                }
            }
            Event::CaFile(namespace, path, certificates) => {
                self.set_ca_file(&namespace, path, certificates)
            }
            Event::TrustFile(name, path, file) => self.set_trust_file(&name, path, file),
            Event::Download(key, download) => self.set_download(key, download),
            Event::Staple(status) => self.put_staple(status),
            Event::StapleGone(leaf) => {
                if self.staples.remove(&leaf).is_some() {
                    self.changes.staples.insert(leaf);
                }
            }
            Event::Revocation(leaf, status) => {
                match status {
                    Some(status) => self.revocations.insert(leaf, status),
                    None => self.revocations.remove(&leaf),
                };

                // Despite its name, this set lists every leaf with a new status, including from a
                // CRL or ARI.
                self.changes.staples.insert(leaf);
            }
            Event::ClusterIssuer(issuer) => {
                // Any route can have `jwt-issuer: cluster`, and no index lists the ones that do.
                self.changes.all_hosts |= self.cluster_issuer.as_ref() != Some(&issuer);
                self.cluster_issuer = Some(issuer);
            }
            Event::Listening(address, outcome) => {
                self.changes.gateways |= self.gateways.set_listening(address, outcome);
            }
        }
    }

    /// Calls `inspect` with a store that contains `routes`, and with the resulting changes.
    /// Restores the previous state afterwards.
    pub fn with_candidate<R>(
        &mut self,
        routes: RouteSet,
        inspect: impl FnOnce(&Self, &Changes) -> R,
    ) -> R {
        let name = routes.name().clone();

        self.admit_waiting();
        let pending = std::mem::take(&mut self.changes);
        let before = self.routes.get(&name).cloned();

        // The candidate is applied even if the store has an equal one: `inspect` needs the changes.
        let refusal = self.try_candidate(routes);
        let changes = std::mem::take(&mut self.changes);
        let result = inspect(self, &changes);

        self.set_routes(&name, before);

        self.ledger.set_refusal(&(Kind::Ingress, name), refusal);
        self.changes = pending;
        result
    }

    /// Like [`with_candidate`](Self::with_candidate), but for a Secret.
    pub fn with_secret<R>(
        &mut self,
        secret: Secret,
        inspect: impl FnOnce(&Self, &Changes) -> R,
    ) -> R {
        let name = secret.metadata.name.clone();
        let pending = std::mem::take(&mut self.changes);
        let before = self.secrets.get(&name).cloned();

        let secret = self.intermediates.completed(&secret).unwrap_or(secret);
        self.set_secret(&name, Some(secret.into()));

        let changes = std::mem::take(&mut self.changes);
        let result = inspect(self, &changes);

        self.set_secret(&name, before);
        self.changes = pending;
        result
    }

    pub fn unreadable(&self) -> &Unreadable {
        &self.unreadable
    }

    pub fn set_unreadable(&mut self, new: Unreadable) {
        let changed: Vec<_> = self
            .unreadable
            .secrets
            .symmetric_difference(&new.secrets)
            .cloned()
            .collect();
        self.changes.unusable_files |= self.unreadable.certificate_files != new.certificate_files;
        self.unreadable = new;
        for secret in &changed {
            self.touch_secret(secret);
        }
    }

    /// Returns whether OCSP or a CRL reports the leaf with this fingerprint as revoked.
    pub fn is_revoked(&self, leaf: &Fingerprint) -> bool {
        let ocsp = self.staple(leaf).map(Arc::as_ref);
        let revocation = self.revocation(leaf).map(Arc::as_ref);
        RevocationVerdict::of(ocsp, revocation) == RevocationVerdict::Revoked
    }

    /// Returns and resets the recorded changes. Objects that need more of their namespace's
    /// [`budget`], or that read [`shared_variables`], only take effect now.
    pub fn take_changes(&mut self) -> Changes {
        self.translate_and_admit();
        self.close_covered();
        self.complete_chains();
        std::mem::take(&mut self.changes)
    }

    /// Undoes [`Self::take_changes`]. No event may have been applied since.
    pub fn put_back(&mut self, changes: Changes) {
        self.changes = changes;
    }

    pub fn authorization_policies(&self) -> &PolicyTable<AuthorizationPolicy> {
        &self.authorization_policies
    }

    pub fn request_authentications(&self) -> &PolicyTable<RequestAuthentication> {
        &self.request_authentications
    }

    pub fn peer_authentications(&self) -> &PolicyTable<PeerAuthentication> {
        &self.peer_authentications
    }

    pub fn ready_policies(&self) -> &PolicyTable<ReadyPolicy> {
        &self.ready_policies
    }

    /// Returns the pods that refer to policies, sorted by name.
    pub fn listing_pods(&self) -> impl Iterator<Item = &Arc<Pod>> {
        self.listing_pods
            .iter()
            .filter_map(|name| self.pods.get(name))
    }

    pub fn secrets(&self) -> impl Iterator<Item = &Arc<Secret>> {
        self.secrets.values()
    }

    pub fn pod(&self, name: &ObjectName) -> Option<&Arc<Pod>> {
        self.pods.get(name)
    }

    /// Returns the pods with this address, sorted by name. There can be several if they use their
    /// node's address.
    pub fn pods_at(&self, address: &IpAddr) -> impl Iterator<Item = &Arc<Pod>> {
        let listing = || {
            let names = self.pods_by_address.get(address);
            names.filter_map(|name| self.pods.get(name))
        };
        let newest_live = listing()
            .filter(|pod| !pod.terminating)
            .max_by_key(|pod| pod.metadata.created);
        listing().filter(move |pod| !newest_live.is_some_and(|live| pod.has_lost_address_to(live)))
    }

    pub fn pod_addresses(&self) -> impl Iterator<Item = IpAddr> {
        self.pods_by_address.keys().copied()
    }

    /// Returns the names of the Services with this ClusterIP. A cluster has at most one, but files
    /// can have duplicates.
    pub fn services_at(&self, address: &IpAddr) -> impl Iterator<Item = &ObjectName> {
        self.services_by_address.get(address)
    }

    /// Returns whether any Ingress enables the `service-upstream` annotation.
    pub fn has_service_upstream(&self) -> bool {
        self.routes_by_service > 0
    }

    /// Returns the warnings about access annotations on Gateways, ListenerSets, classes and
    /// Namespaces, regardless of which controller they belong to.
    pub fn misplaced(&self) -> &BTreeMap<(Kind, ObjectName), Vec<Diagnostic>> {
        &self.misplaced
    }

    pub fn plain(&self) -> &PlainObjects {
        &self.plain
    }

    pub fn gateways(&self) -> &GatewayObjects {
        &self.gateways
    }

    pub fn config_map(&self, name: &ObjectName) -> Option<&Arc<ConfigMap>> {
        self.config_maps.get(name)
    }

    /// Returns an Ingress's routes.
    pub fn routes_of(&self, ingress: &ObjectName) -> Option<&Arc<RouteSet>> {
        self.routes.get(ingress)
    }

    pub fn routes(&self) -> impl Iterator<Item = &Arc<RouteSet>> {
        self.routes.values()
    }

    pub fn ingress_class(&self, name: &str) -> Option<&Arc<IngressClass>> {
        self.ingress_classes.get(&ObjectName::new("", name))
    }

    pub fn ingress_classes(&self) -> impl Iterator<Item = &Arc<IngressClass>> {
        self.ingress_classes.values()
    }

    pub fn namespace(&self, name: &str) -> Option<&Arc<Namespace>> {
        self.plain().namespace.get(&ObjectName::new("", name))
    }

    /// Returns whether `allowed` includes `namespace`. `own` is the namespace of the object that
    /// specifies `allowed`.
    pub fn allows_namespace(
        &self,
        allowed: &AllowedNamespaces,
        own: &str,
        namespace: &str,
    ) -> bool {
        match allowed {
            AllowedNamespaces::All => true,
            AllowedNamespaces::Same => own == namespace,
            AllowedNamespaces::Selected(selector) => self
                .namespace(namespace)
                .is_some_and(|object| selector.selects(&object.labels())),
            AllowedNamespaces::None => false,
        }
    }

    pub fn cluster_trust_bundle(
        &self,
        name: &ObjectName,
    ) -> Option<&Arc<objects::ClusterTrustBundle>> {
        self.plain().cluster_trust_bundle.get(name)
    }

    pub fn secret(&self, name: &ObjectName) -> Option<&Arc<Secret>> {
        self.secrets.get(name)
    }

    /// Returns the Secret field that holds the certificate, for diagnostics. If the Secret is
    /// missing, this is the default field.
    pub fn certificate_field(&self, secret: &ObjectName) -> &'static str {
        self.secret(secret)
            .map_or_else(PairFields::default, |secret| secret.fields)
            .certificate
    }

    pub fn service(&self, name: &ObjectName) -> Option<&Arc<Service>> {
        self.services.get(name)
    }

    pub fn services(&self) -> impl Iterator<Item = &ObjectName> {
        self.services.values().map(|service| &service.metadata.name)
    }

    /// Returns the OCSP status of the leaf certificate with this fingerprint.
    pub fn staple(&self, leaf: &Fingerprint) -> Option<&Arc<OcspReport>> {
        self.staples.get(leaf)
    }

    /// Returns the CRL and ARI results for the leaf certificate with this fingerprint.
    pub fn revocation(&self, leaf: &Fingerprint) -> Option<&Arc<RevocationStatus>> {
        self.revocations.get(leaf)
    }

    /// Returns the route sets with rules for exactly this pattern, oldest first, whether or not
    /// their class is served.
    pub fn routes_for(&self, host: &HostPattern) -> Vec<&Arc<RouteSet>> {
        self.oldest_first(self.routes_by_host.get(host))
    }

    /// Returns the route sets that redirect `host` to one of their own hosts
    /// (`from-to-www-redirect`), oldest first.
    pub fn routes_redirecting(&self, host: &HostPattern) -> Vec<&Arc<RouteSet>> {
        self.oldest_first(self.routes_by_redirected_host.get(host))
    }

    /// Returns the route sets that have `host` as an alias, oldest first.
    pub fn routes_with_alias(&self, host: &HostPattern) -> Vec<&Arc<RouteSet>> {
        self.oldest_first(self.routes_by_alias.get(host))
    }

    /// Returns the route sets that have aliases and rules for `host`, oldest first.
    pub fn routes_aliasing(&self, host: &HostPattern) -> Vec<&Arc<RouteSet>> {
        self.oldest_first(self.aliasing_by_host.get(host))
    }

    /// Returns the route sets with a solver for exactly this pattern, oldest first.
    pub fn routes_with_solver(&self, host: &HostPattern) -> Vec<&Arc<RouteSet>> {
        self.oldest_first(self.routes_by_solver_host.get(host))
    }

    /// Returns the hosts for which an Ingress has a solver.
    pub fn solver_hosts(&self) -> impl Iterator<Item = &HostPattern> {
        self.routes_by_solver_host.keys()
    }

    fn oldest_first<'a>(
        &'a self,
        names: impl Iterator<Item = &'a ObjectName>,
    ) -> Vec<&'a Arc<RouteSet>> {
        let mut found: Vec<_> = names.filter_map(|name| self.routes.get(name)).collect();
        found.sort_by(|a, b| a.owner.age_order().cmp(&b.owner.age_order()));
        found
    }

    /// Returns the route sets with a rule for this backend.
    pub fn routes_to(&self, cluster: &ClusterKey) -> impl Iterator<Item = &Arc<RouteSet>> {
        self.routes_by_cluster
            .get(cluster)
            .filter_map(|name| self.routes.get(name))
    }

    /// Returns the TCP or UDP services, if a ConfigMap lists them.
    pub fn stream_services(&self, protocol: PortProtocol) -> Option<&Arc<StreamServices>> {
        match protocol {
            PortProtocol::Tcp => self.streams.tcp.services.as_ref(),
            PortProtocol::Udp => self.streams.udp.services.as_ref(),
        }
    }

    /// Returns a Service's EndpointSlices, sorted by name.
    pub fn endpoint_slices_of(
        &self,
        service: &ObjectName,
    ) -> impl Iterator<Item = &Arc<EndpointSlice>> {
        self.slices_by_service
            .get(service)
            .filter_map(|name| self.endpoint_slices.get(name))
    }

    /// Returns the PEM files that have this pattern among their DNS names, sorted by name.
    pub fn pem_pairs_of(&self, host: &HostPattern) -> impl Iterator<Item = &Arc<Secret>> {
        self.pem_pairs_by_name
            .get(host)
            .filter_map(|name| self.secrets.get(name))
    }

    /// Returns the DNS names of all PEM files, in no particular order.
    pub fn pem_hosts(&self) -> impl Iterator<Item = &HostPattern> {
        self.pem_pairs_by_name.keys()
    }

    /// Returns all hosts in route sets and PEM files.
    pub fn hosts(&self) -> BTreeSet<HostPattern> {
        self.routes_by_host
            .keys()
            .chain(self.routes_by_redirected_host.keys())
            .chain(self.routes_by_alias.keys())
            .chain(self.pem_pairs_by_name.keys())
            .cloned()
            .collect()
    }

    /// Returns all backends that rules, TCP services and UDP services use.
    pub fn clusters(&self) -> impl Iterator<Item = &ClusterKey> {
        self.routes_by_cluster
            .keys()
            .chain(self.streams.by_cluster.keys())
            .chain(self.gateways.clusters())
    }
}
