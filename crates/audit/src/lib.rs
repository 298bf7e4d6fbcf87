//! Judges what `compile` has built. Nothing here changes how a request is served.
//!
//! The auditor has no rules of precedence of its own. It makes up [`examples`] for a host's rules,
//! sends them through the proxy's dry run with a [`Prober`], and compares the `checks` that they
//! meet:
//!
//! - in one snapshot, with those of the rule that they were made for (`bypasses`);
//! - in two snapshots, with each other ([`comparison`]).
//!
//! The [`Auditor`] does both for the hosts that have changed, and adds its findings to the report.

mod bypasses;
mod checks;
pub mod comparison;
mod dependents;
pub mod examples;
mod mesh;
pub mod probe;
pub mod removed;
mod subrequests;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::mem::take;
use std::sync::Arc;

use portcullis_base::clock::Timestamp;
use portcullis_base::diagnostics::{Diagnostic, ObjectRef};
use portcullis_base::names::HostPattern;
use portcullis_base::names::kind::Kind;
use portcullis_compile::Compiled;
use portcullis_compile::report::{CompileReport, ReportSubject};
use portcullis_snapshot::Snapshot;
use portcullis_store::{Changes, Store};

use self::dependents::Dependents;
use self::mesh::{MeshChanges, MeshModes};
use self::probe::Prober;
use self::removed::{Edit, RemovedGuards};

/// Follows the compiles of one gateway. Clones share structure.
#[derive(Clone, Default)]
pub struct Auditor {
    pub removed: RemovedGuards,
    /// The snapshot of the last run.
    audited: Option<Arc<Snapshot>>,
    pending: PendingChanges,
    dependents: Dependents,
    mesh: MeshModes,
}

/// What the compiles since the last run have changed.
#[derive(Clone, Default)]
struct PendingChanges {
    hosts: BTreeSet<HostPattern>,
    /// The hosts that changed together with an object, and not only with a setting or the time.
    edited_hosts: BTreeSet<HostPattern>,
    objects: BTreeSet<ObjectRef>,
    mesh: MeshChanges,
}

impl Auditor {
    /// Returns `compiled`, the result of `changes`, with the findings in its report.
    pub fn judge(
        &mut self,
        store: &Store,
        changes: &Changes,
        mut compiled: Compiled,
        now: Timestamp,
    ) -> Compiled {
        self.follow(changes, &compiled);
        self.run(store, &mut compiled, now);
        compiled
    }

    /// Makes the first run compare with `earlier`, a configuration that an earlier process served.
    pub fn start_from(&mut self, earlier: Snapshot) {
        self.audited = Some(Arc::new(earlier));
    }

    /// Notes what the next run must check. `compiled` is the result of `changes`.
    pub fn follow(&mut self, changes: &Changes, compiled: &Compiled) {
        let pending = &mut self.pending;
        pending.hosts.extend(compiled.changed_hosts.iter().cloned());
        pending.mesh.add(changes, compiled);

        // One setting changes all hosts in the same way, and has its own warning in the log.
        if self.audited.is_some() && !changes.is_empty() {
            let ingresses = changes.ingresses.iter().map(|name| (Kind::Ingress, name));
            let others = changes
                .gateway_objects
                .iter()
                .map(|(kind, name)| (*kind, name));
            let objects = ingresses.chain(others);
            (pending.objects).extend(objects.map(|(kind, name)| ObjectRef::new(kind, name)));
            (pending.edited_hosts).extend(compiled.changed_hosts.iter().cloned());
        }
    }

    /// Checks what has changed since the last run, and updates the report of `compiled`, which must
    /// be the last result for `store`.
    pub fn run(&mut self, store: &Store, compiled: &mut Compiled, now: Timestamp) {
        let pending = take(&mut self.pending);
        let prober = Prober::new(Arc::new(compiled.snapshot.clone()));
        let before = self.audited.replace(prober.snapshot.clone());
        let mut report = take(&mut compiled.report);
        let mut findings = Findings {
            store,
            report: &mut report,
        };

        let gateways = compiled.gateway_hosts();
        for host in self.dependents.with_affected(&pending.hosts) {
            let mut names = BTreeSet::new();
            let mut found = bypasses::check(store, gateways, &prober, &host, &mut names);
            found.extend(subrequests::check(
                store,
                gateways,
                &prober.snapshot,
                &host,
                &mut names,
            ));
            self.dependents.set(&host, names);
            findings.set(ReportSubject::Audit(host), found);
        }

        let previous = before.as_deref();
        (self.mesh).update(pending.mesh, previous, compiled, &mut findings);

        let before = before.map(Prober::new);
        let edit = Edit {
            before: before.as_ref(),
            after: &prober,
            changed_hosts: &pending.hosts,
            edited_hosts: &pending.edited_hosts,
            objects: &pending.objects,
        };
        self.removed.update(&edit, now, &mut findings);
        compiled.report = report;
    }
}

/// The report, and the objects that its diagnostics refer to.
struct Findings<'a> {
    store: &'a Store,
    report: &'a mut CompileReport,
}

impl Findings<'_> {
    fn set(&mut self, subject: ReportSubject, mut found: Vec<Diagnostic>) {
        for diagnostic in &mut found {
            self.store.add_hosts(diagnostic);
        }
        self.report.set(subject, found);
    }
}
