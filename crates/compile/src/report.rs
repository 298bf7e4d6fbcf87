//! Diagnostics of a compile by subject. Unchanged subjects keep theirs, and copies share structure.

use std::cmp::Reverse;
use std::sync::Arc;

use imbl::OrdMap;
use imbl::ordmap::DiffItem;
use portcullis_base::diagnostics::{Diagnostic, Finding, ObjectRef, Reason};
use portcullis_base::digests::Fingerprint;
use portcullis_base::names::HostPattern;
use portcullis_base::names::object::ObjectName;
use portcullis_snapshot::backends::clusters::ClusterKey;
use portcullis_snapshot::tls::expiries::Source;

/// A part of the snapshot whose diagnostics are replaced together.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Subject {
    Settings,
    /// Objects that settings for all routes refer to.
    RouteDefaults,
    DefaultCertificate,
    /// All policies together, because one can override another.
    Policies,
    /// What the replicas of the CA report about ztunnel.
    Nodes,
    /// Why `mesh-edge-certificate` is not used.
    EdgeIdentity,
    /// Public hosts that the policies close.
    ClosedHosts,
    /// Entries of `portLevelMtls` that name the port of a Service.
    PortModes,
    /// Gateways of the waypoint class.
    Waypoints,
    /// Routes whose parent is a waypoint or one of its Services.
    WaypointRoutes,
    /// The waypoint of a Service and the policies that it enforces.
    MeshService(ObjectName),
    /// Root certificates of the mesh.
    Trust,
    /// Session ticket keys that all replicas share.
    TicketKeys,
    /// The Secret of the server for shared rate limits.
    LimitServer,
    /// Routes of a host.
    Host(HostPattern),
    /// Certificates of a host.
    Certificates(HostPattern),
    Cluster(Box<ClusterKey>),
    /// The `backendRefs` of a route of the Gateway API.
    Backends(ObjectRef),
    /// A host of routes of the Gateway API.
    GatewayHost(HostPattern),
    /// `auth-url` and `mirror-target` of the routes of a host.
    Subrequests(HostPattern),
    /// The challenges of cert-manager for a host.
    Solvers(HostPattern),
    /// Guards of a host that something else outranks.
    Guards(HostPattern),
    /// OCSP staple of the leaf certificate with this fingerprint.
    Staple(Fingerprint),
    Object(ObjectRef),
    /// Files and issued certificates on the listeners of a Gateway or ListenerSet.
    Listeners(ObjectRef),
    /// CA certificates, revocation lists or a client certificate.
    Expiry(Source),
    /// A refused object that is neither an Ingress nor a route.
    Refusal(ObjectRef),
    /// Access annotations on an object without routes.
    Misplaced(ObjectRef),
    /// Guards of an object that nothing enforces.
    Enforcement(ObjectRef),
}

/// All current diagnostics, by the subject that they were found for.
#[derive(Clone, Debug, Default)]
pub struct Report {
    by_subject: OrdMap<Subject, Arc<[Diagnostic]>>,
}

/// Limits the memory that a malicious object can use. Further diagnostics are only counted.
const MAX_PER_SUBJECT: usize = 100;

impl Report {
    /// Without duplicates, sorted by object and field, the most severe first.
    pub fn all(&self) -> impl Iterator<Item = &Diagnostic> {
        let mut all: Vec<&Diagnostic> = self
            .by_subject
            .values()
            .flat_map(|found| found.iter())
            .collect();
        all.sort_by(|a, b| display_order(a).cmp(&display_order(b)));
        all.dedup();
        all.into_iter()
    }

    pub fn about(&self, subject: &Subject) -> &[Diagnostic] {
        self.by_subject.get(subject).map_or(&[], |found| found)
    }

    /// Diagnostics that `before` did not have.
    pub fn new_since<'a>(&'a self, before: &'a Self) -> Vec<&'a Diagnostic> {
        let changed = self
            .changes_since(before)
            .map(|(subject, found)| (before.about(subject), found));
        changed
            .flat_map(|(old, found)| {
                found
                    .iter()
                    .filter(|new| !old.iter().any(|old| old.is_same_mistake(new)))
            })
            .collect()
    }

    /// The subjects whose diagnostics changed, with their current ones. The cost depends on the
    /// difference only.
    pub fn changes_since<'a>(
        &'a self,
        before: &'a Self,
    ) -> impl Iterator<Item = (&'a Subject, &'a [Diagnostic])> {
        before
            .by_subject
            .diff(&self.by_subject)
            .map(|difference| match difference {
                DiffItem::Add(subject, found)
                | DiffItem::Update {
                    new: (subject, found),
                    ..
                } => (subject, &**found),
                DiffItem::Remove(subject, _) => (subject, &[][..]),
            })
    }

    pub fn is_empty(&self) -> bool {
        self.by_subject.is_empty()
    }

    #[doc(hidden)]
    pub fn set(&mut self, subject: Subject, mut found: Vec<Diagnostic>) {
        if found.is_empty() {
            // Removing a missing key would still copy a part of the map.
            if self.by_subject.contains_key(&subject) {
                self.by_subject.remove(&subject);
            }
            return;
        }

        found.sort_by(|a, b| display_order(a).cmp(&display_order(b)));
        if found.len() > MAX_PER_SUBJECT {
            let more = found.len() - MAX_PER_SUBJECT;
            found.truncate(MAX_PER_SUBJECT);
            if let Some(object) = found.first().and_then(|first| first.object.clone()) {
                let message = format!("{more} more problems are not shown.");
                found.push(Finding::info(Reason::MoreFindings, message).at(object, ""));
            }
        }

        if self.about(&subject) != found {
            self.by_subject.insert(subject, found.into());
        }
    }

    /// Calls `complete` for the diagnostics that were set since `before`.
    pub(super) fn complete(&mut self, before: &Self, complete: impl Fn(&mut Diagnostic)) {
        let changed: Vec<_> = self
            .changes_since(before)
            .filter(|(_, found)| !found.is_empty())
            .map(|(subject, found)| (subject.clone(), found.to_vec()))
            .collect();
        for (subject, mut found) in changed {
            for diagnostic in &mut found {
                complete(diagnostic);
            }
            self.by_subject.insert(subject, found.into());
        }
    }

    pub(super) fn subjects(&self) -> impl Iterator<Item = &Subject> {
        self.by_subject.keys()
    }
}

fn display_order(diagnostic: &Diagnostic) -> impl Ord {
    (
        &diagnostic.object,
        &diagnostic.field,
        Reverse(diagnostic.severity),
        diagnostic.reason,
        &diagnostic.detail,
        diagnostic,
    )
}
