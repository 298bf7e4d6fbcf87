//! Simulates a start with the old manifests and then an edit to the new ones, using the gateway's
//! own source, store and compiler.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::os::unix::fs::symlink;
use std::path::Path;
use std::{fmt, fs, io};

use anyhow::Context;
use portcullis_admin::monitor::relays::{ListeningPort, PortTransport};
use portcullis_audit::comparison;
use portcullis_audit::probe::Port;
use portcullis_base::diagnostics::{Diagnostic, ObjectRef, Reason, Severity};
use portcullis_settings::Settings;
use portcullis_snapshot::Snapshot;
use portcullis_snapshot::routing::gateways::SiteKey;
use portcullis_sources::origins::FileOrigins;
use portcullis_sources::{Batch, SourceHealth};
use portcullis_store::Event;
use serde::Serialize;

use super::certificates::{CertificateForecast, hosts_of_deleted, new_pairs, newly_served};
use crate::examine::routes::{ClientTarget, ClosedRoute, ExaminedRoute, Routes};
use crate::examine::{OfflineGateway, directory, examine_batch};
use crate::manifests::rename_files;

/// The consequences of an edit.
#[derive(Default, Serialize)]
pub(super) struct Prediction {
    /// The new folder has an error, so the gateway would go on with the old one.
    #[serde(rename = "refused", skip_serializing_if = "std::ops::Not::not")]
    pub is_refused: bool,
    /// The paths that admit requests which a guard has refused.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub opened: Vec<OpenedRoute>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub closed: Vec<ClosedRoute>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub removed: Vec<ExaminedRoute>,
    /// New errors and warnings, except the ones in `certificates`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub problems: Vec<Diagnostic>,
    #[serde(flatten)]
    pub certificates: CertificateForecast,
    #[serde(skip)]
    pub updates: StoreUpdates,
    /// All diagnostics after the edit.
    #[serde(skip)]
    pub diagnostics: Vec<Diagnostic>,
    #[serde(skip)]
    pub origins: FileOrigins,
}

#[derive(Serialize)]
pub(super) struct OpenedRoute {
    #[serde(flatten)]
    route: ExaminedRoute,
    /// The guards that are gone, for which the gateway also warns.
    lost: BTreeSet<String>,
    /// The guards that have another value, or were only meant for a while.
    changed: BTreeSet<String>,
}

/// The events that the source has sent to the store for the edit.
#[derive(Default)]
pub(super) struct StoreUpdates {
    /// The objects that were replaced or deleted.
    pub applied: HashSet<ObjectRef>,
    /// The objects for which the source sent only their coverage.
    pub covered: HashSet<ObjectRef>,
}

impl Prediction {
    /// Manifests for a cluster have no endpoints, so a lack of them does not count.
    pub fn closes_route(&self) -> bool {
        self.closed
            .iter()
            .any(|it| it.reason != Reason::NoEndpoints)
            || self
                .problems
                .iter()
                .any(|it| it.effect.closes() && it.reason != Reason::NoEndpoints)
    }

    /// Compiles `old`, applies the edit to `new`, and compares routes, problems and certificates.
    pub fn new(
        old: &Path,
        old_settings: Settings,
        new: &Path,
        new_settings: Settings,
    ) -> anyhow::Result<Self> {
        let [start, edit] = read_as_edit(old, new, &old_settings)
            .context("cannot create a temporary link: set TMPDIR to a writable folder")?;

        // The health is only sent if it changes.
        let health = edit.health.as_ref().or(start.health.as_ref());
        let is_refused = matches!(health, Some(SourceHealth::Refused(_)));

        let mut gateway = examine_batch(start, old_settings)?;
        let old_snapshot = gateway.compiled.snapshot.clone();
        let old_routes = Routes::of(&gateway);
        let old_diagnostics: HashSet<_> = gateway.diagnostics.iter().cloned().collect();

        let updates = StoreUpdates::from_events(&edit.events);
        let new_pairs = new_pairs(&gateway.store, &edit.events);
        let mut certificate_problems = gateway.edit(edit, new_settings);
        // A Secret that an annotation names has passwords, keys or a CA, and no host's certificate.
        certificate_problems
            .retain(|found| found.reason != Reason::SecretNotFound || found.annotation().is_none());

        let routes = Routes::of(&gateway);
        let OfflineGateway {
            store,
            compiled,
            origins,
            diagnostics,
            ..
        } = gateway;

        // Existing problems are not reported, and certificate problems have their own section.
        let mut known = old_diagnostics;
        let certificate_problems = Vec::from_iter(
            certificate_problems
                .into_iter()
                .map(|it| origins.locate(it)),
        );
        known.extend(certificate_problems.iter().cloned());
        let problems = diagnostics
            .iter()
            .filter(|found| found.severity > Severity::Info && !known.contains(found));

        let opened = opened_routes(&old_snapshot, &compiled.snapshot);
        let targets = BTreeSet::from_iter(opened.iter().map(|it| &it.route.target));
        let mut removed = routes.removed_since(&old_routes);
        removed.retain(|route| !targets.contains(&route.target));

        Ok(Self {
            is_refused,
            opened,
            closed: routes.closed_since(&old_routes),
            removed,
            problems: problems.cloned().collect(),
            certificates: CertificateForecast {
                served: newly_served(&store, &old_snapshot, &compiled.snapshot, &new_pairs),
                lost: hosts_of_deleted(&store, &compiled.snapshot, &routes),
                problems: certificate_problems,
            },
            updates,
            diagnostics,
            origins,
        })
    }
}

/// Returns the paths and ports that the edit makes easier to reach, each with its guards.
fn opened_routes(before: &Snapshot, after: &Snapshot) -> Vec<OpenedRoute> {
    let mut opened = BTreeMap::new();
    for loss in comparison::opened(before, after) {
        let target = match (loss.path, loss.port) {
            (Some(path), _) => ClientTarget::Path {
                host: loss.host,
                path,
            },
            (None, Port::Tcp(site)) => ClientTarget::Port(ListeningPort::of_site(site, after)),
            (None, Port::Udp(address)) => ClientTarget::Port(ListeningPort {
                transport: PortTransport::Udp,
                ..ListeningPort::of_site(SiteKey::Own(address), after)
            }),
        };
        let entry = opened.entry(target.clone()).or_insert(OpenedRoute {
            route: ExaminedRoute {
                target,
                object: loss.object,
            },
            lost: BTreeSet::new(),
            changed: BTreeSet::new(),
        });
        let guards = if loss.is_removed {
            &mut entry.lost
        } else {
            &mut entry.changed
        };
        guards.insert(loss.guard);
    }
    opened.into_values().collect()
}

impl fmt::Display for OpenedRoute {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let lost = self.lost.iter().map(|guard| format!("{guard} removed"));
        let changed = self.changed.iter().map(|guard| format!("{guard} changed"));
        write!(
            f,
            "{}: {}",
            self.route,
            Vec::from_iter(lost.chain(changed)).join(", ")
        )
    }
}

/// Reads `old` and then `new` as two batches. The source keeps accepted versions by path, so both
/// are read through one symbolic link.
fn read_as_edit(old: &Path, new: &Path, settings: &Settings) -> io::Result<[Batch; 2]> {
    let old_target = std::path::absolute(old)?;
    let new_target = std::path::absolute(new)?;

    // The container image has no `/tmp`.
    let folder = tempfile::tempdir().or_else(|_| tempfile::tempdir_in("/dev/shm"))?;
    // A folder's name can become a Secret's name, so it is preserved. A single manifest needs an
    // extension.
    let link = match old_target.file_name() {
        Some(name) if old.is_dir() => folder.path().join(name),
        _ => folder.path().join("manifests.yaml"),
    };
    symlink(&old_target, &link)?;

    let mut batches = directory(vec![link.clone()], settings).read_edit(|| {
        fs::remove_file(&link)?;
        symlink(&new_target, &link)
    })?;
    // With the old path in its message, an unchanged problem would count as new.
    for batch in &mut batches {
        rename_files(batch, &link, new);
    }
    Ok(batches)
}

impl StoreUpdates {
    /// Sorts the objects in `events` by whether they were applied.
    fn from_events(events: &[Event]) -> Self {
        let mut updates = Self::default();
        for event in events {
            match event {
                Event::Apply(object) => {
                    let name = &object.metadata().name;
                    updates.applied.insert(ObjectRef::new(object.kind(), name));
                }
                Event::Delete(kind, name) => {
                    updates.applied.insert(ObjectRef::new(*kind, name));
                }
                Event::Close(coverage) => {
                    let (kind, name) = coverage.id();
                    updates.covered.insert(ObjectRef::new(kind, &name));
                }
                _ => {}
            }
        }
        updates
    }
}
