//! A compile's diagnostics, by subject. Unchanged subjects keep their diagnostics, and copies share
//! structure.

use std::cmp::Reverse;
use std::sync::Arc;

use imbl::OrdMap;
use imbl::ordmap::DiffItem;
use portcullis_base::diagnostics::{Diagnostic, Finding, ObjectRef, Reason};
use portcullis_base::digests::Fingerprint;
use portcullis_base::names::HostPattern;
use portcullis_base::names::object::ObjectName;
use portcullis_snapshot::backends::clusters::ClusterKey;
use portcullis_snapshot::tls::expiries::ExpirySource;

/// A part of the snapshot whose diagnostics are replaced together.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ReportSubject {
    Settings,
    /// Objects that settings for all routes refer to.
    RouteDefaults,
    DefaultCertificate,
    /// All policies together, because one can override another.
    Policies,
    /// The CA replicas' reports about ztunnel.
    Nodes,
    /// Why `mesh-edge-certificate` is not used.
    EdgeIdentity,
    /// Public hosts that mesh policies block.
    ClosedHosts,
    /// `portLevelMtls` entries that name a Service port.
    PortModes,
    /// Gateways of the waypoint class.
    Waypoints,
    /// Routes whose parent is a waypoint or one of its Services.
    WaypointRoutes,
    /// The waypoint of a Service and the policies that it enforces.
    MeshService(ObjectName),
    /// The mesh's root certificates.
    Trust,
    /// Session ticket keys that all replicas share.
    TicketKeys,
    /// The Secret for the shared rate limit server.
    LimitServer,
    /// The `reject-certificates` setting.
    Rejections,
    /// Routes of a host.
    Host(HostPattern),
    /// Certificates of a host.
    Certificates(HostPattern),
    Cluster(Box<ClusterKey>),
    /// The `backendRefs` of a Gateway API route.
    Backends(ObjectRef),
    /// A host that Gateway API routes serve.
    GatewayHost(HostPattern),
    /// The cert-manager challenges for a host.
    Solvers(HostPattern),
    /// The auditor's findings about a host's guards and subrequests.
    Audit(HostPattern),
    /// The auditor's warning about the guards that an edit has removed.
    RemovedGuards(ObjectRef),
    /// OCSP staple of the leaf certificate with this fingerprint.
    Staple(Fingerprint),
    Object(ObjectRef),
    /// Files and issued certificates on the listeners of a Gateway or ListenerSet.
    Listeners(ObjectRef),
    /// CA certificates, revocation lists or a client certificate.
    Expiry(ExpirySource),
    /// A refused object that is neither an Ingress nor a route.
    Refusal(ObjectRef),
    /// Access annotations on an object without routes.
    Misplaced(ObjectRef),
    /// An object's unenforced guards.
    Enforcement(ObjectRef),
}

/// All current diagnostics, by the subject that they were found for.
#[derive(Clone, Debug, Default)]
pub struct CompileReport {
    by_subject: OrdMap<ReportSubject, Arc<[Diagnostic]>>,
}

/// Limits the memory that a malicious object can use. Further diagnostics are only counted.
const MAX_PER_SUBJECT: usize = 100;

impl CompileReport {
    /// Returns all diagnostics without duplicates, sorted by object and field, with the most severe
    /// first.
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

    pub fn about(&self, subject: &ReportSubject) -> &[Diagnostic] {
        self.by_subject.get(subject).map_or(&[], |found| found)
    }

    /// Returns the diagnostics that `before` did not have.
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

    /// Returns the subjects whose diagnostics changed, with their current diagnostics. The cost
    /// depends only on the difference.
    pub fn changes_since<'a>(
        &'a self,
        before: &'a Self,
    ) -> impl Iterator<Item = (&'a ReportSubject, &'a [Diagnostic])> {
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

    /// Replaces the diagnostics of `subject`.
    pub fn set(&mut self, subject: ReportSubject, mut found: Vec<Diagnostic>) {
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

    pub(super) fn subjects(&self) -> impl Iterator<Item = &ReportSubject> {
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
