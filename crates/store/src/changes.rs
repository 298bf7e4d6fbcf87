//! The parts of a snapshot that must be rebuilt. The store records them as it applies events, and
//! `compile` rebuilds nothing else.

use std::net::IpAddr;
use std::sync::Arc;

use ahash::HashSet;
use portcullis_base::digests::Fingerprint;
use portcullis_base::names::HostPattern;
use portcullis_snapshot::backends::clusters::ClusterKey;

use super::objects::{Kind, ObjectName};
use super::routes::gateway::ObjectKey;

/// Everything that the events since the last compile have affected.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Changes {
    /// A change affects all hosts.
    pub all_hosts: bool,
    /// Hosts whose routes changed.
    pub hosts: HashSet<HostPattern>,
    /// Hosts for which only the certificates may have changed.
    pub certificates: HashSet<HostPattern>,
    pub clusters: HashSet<ClusterKey>,
    /// Ingresses whose diagnostics must be updated.
    pub ingresses: HashSet<ObjectName>,
    /// Changed Secrets; one of them may be the default certificate.
    pub secrets: HashSet<ObjectName>,
    /// The list of unusable certificate files changed.
    pub unusable_files: bool,
    /// A policy changed, or the policies that a pod lists.
    pub policies: bool,
    /// Addresses of changed pods.
    pub pods: HashSet<IpAddr>,
    /// Addresses of changed Services.
    pub services: HashSet<IpAddr>,
    /// Services that changed, or whose endpoints changed. Only the HBONE port serves Services
    /// without a route, so [`Self::is_empty`] ignores them.
    pub mesh_services: HashSet<ObjectName>,
    /// Changed Namespaces, which can name a waypoint. [`Self::is_empty`] ignores them too.
    pub namespaces: HashSet<Arc<str>>,
    /// A ConfigMap with root certificates changed.
    pub trust: bool,
    /// A ConfigMap with node reports changed.
    pub node_reports: bool,
    /// The listeners of all Gateways must be checked again.
    pub gateways: bool,
    /// ListenerSets whose listeners must be checked again.
    pub listener_sets: HashSet<ObjectName>,
    /// Changed routes, BackendTLSPolicies and Namespaces, and parents whose certificates may have
    /// changed.
    pub gateway_objects: HashSet<(Kind, ObjectName)>,
    /// Routes that started or stopped sharing the budget of a changed file.
    pub routes_of_files: HashSet<(Kind, ObjectName)>,
    /// Objects other than Ingresses and routes whose refusal has changed.
    pub refusals: HashSet<(Kind, ObjectName)>,
    /// Gateways, ListenerSets, classes and Namespaces whose misplaced access annotations have
    /// changed.
    pub misplaced: HashSet<(Kind, ObjectName)>,
    /// Changed policies of other implementations, and routes whose labels changed, which those
    /// policies select by.
    pub policy_inputs: HashSet<ObjectKey>,
    /// The Node's zone changed. `all_hosts` is then set too.
    pub zone: bool,
    /// TCP or UDP services were added, removed or changed.
    pub streams: bool,
    /// Fingerprints of leaf certificates whose OCSP, CRL or ARI status changed.
    pub staples: HashSet<Fingerprint>,
}

impl Changes {
    pub fn is_empty(&self) -> bool {
        !self.all_hosts
            && self.hosts.is_empty()
            && self.certificates.is_empty()
            && self.clusters.is_empty()
            && self.ingresses.is_empty()
            && self.secrets.is_empty()
            && !self.unusable_files
            && !self.policies
            && self.pods.is_empty()
            && self.services.is_empty()
            && !self.trust
            && !self.node_reports
            && !self.gateways
            && self.listener_sets.is_empty()
            && self.gateway_objects.is_empty()
            && self.routes_of_files.is_empty()
            && self.refusals.is_empty()
            && self.misplaced.is_empty()
            && self.policy_inputs.is_empty()
            && !self.streams
            && self.staples.is_empty()
    }
}
