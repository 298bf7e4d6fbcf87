//! Reads manifests and compiles them as the gateway would.

pub(crate) mod cluster;
pub(crate) mod listing;
pub(crate) mod routes;
pub(crate) mod stricter;
pub(crate) mod workloads;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use portcullis_admin::monitor::inventory::Inventory;
use portcullis_audit::Auditor;
use portcullis_base::clock;
use portcullis_base::diagnostics::{Diagnostic, Reason};
use portcullis_compile::tls::certificates::preview;
use portcullis_compile::{Compiled, compile};
use portcullis_daemon::app::{empty_store, take_store_changes};
use portcullis_settings::Settings;
use portcullis_sources::Batch;
use portcullis_sources::directory::DirectorySource;
use portcullis_sources::origins::FileOrigins;
use portcullis_store::objects::{Ingress, Object};
use portcullis_store::{Changes, Event, Store};
use portcullis_tls::tickets::Tickets;

/// The compiled state of a gateway, without any listeners.
pub(super) struct OfflineGateway {
    /// The number of objects in the first batch.
    pub objects: usize,
    /// The Ingresses in the first batch.
    pub ingresses: Vec<Ingress>,
    pub store: Store,
    pub compiled: Compiled,
    pub auditor: Auditor,
    pub inventory: Inventory,
    pub origins: FileOrigins,
    /// Sorted diagnostics of files and objects.
    pub diagnostics: Vec<Diagnostic>,
    /// The source's diagnostics by file. Objects from an API server have no file.
    source_diagnostics: BTreeMap<Option<Arc<PathBuf>>, Vec<Diagnostic>>,
}

pub(super) fn directory(paths: Vec<PathBuf>, settings: &Settings) -> DirectorySource {
    DirectorySource {
        roots: paths,
        pem_namespace: settings.pem_namespace.clone(),
        ca_reads_accounts: settings.ca && settings.ca_accounts,
    }
}

/// Compiles the objects of `batch` once, and collects the problems of reading and compiling them.
pub(super) fn examine_batch(batch: Batch, settings: Settings) -> anyhow::Result<OfflineGateway> {
    // `Close` only carries the hosts and paths that fail closed for an unusable object. Neither it
    // nor a CA file counts as one of the user's objects.
    let objects = batch
        .events
        .iter()
        .filter(|event| {
            !matches!(
                event,
                Event::Close(_) | Event::CaFile(..) | Event::TrustFile(..)
            )
        })
        .count();
    let ingresses = batch.events.iter().filter_map(|event| match event {
        Event::Apply(Object::Ingress(ingress)) => Some(ingress.clone()),
        _ => None,
    });

    let settings = Arc::new(settings);
    let now = clock::now();
    let mut examined = OfflineGateway {
        objects,
        ingresses: ingresses.collect(),
        store: empty_store(&settings),
        compiled: Compiled::empty(&settings, &Tickets::new(settings.ssl_session_timeout)?, now)?,
        auditor: Auditor::default(),
        inventory: Inventory::default(),
        origins: FileOrigins::default(),
        diagnostics: Vec::new(),
        source_diagnostics: BTreeMap::new(),
    };
    examined.store.set_snippet_settings(&settings);

    let changes = examined.apply(batch, &settings);
    let compiled = compile(
        &examined.store,
        &changes,
        &settings,
        &examined.compiled,
        now,
    );
    examined.set_compiled(&changes, compiled);
    Ok(examined)
}

impl OfflineGateway {
    /// Applies a later batch, and skips the certificate gate's waits. Returns the new certificate
    /// problems.
    pub fn edit(&mut self, batch: Batch, settings: Settings) -> Vec<Diagnostic> {
        let settings = Arc::new(settings);
        let changes = self.apply(batch, &settings);
        let after = preview(
            &self.store,
            &changes,
            &settings,
            &self.compiled,
            clock::now(),
        );
        self.set_compiled(&changes, after.compiled);
        after.problems
    }

    fn apply(&mut self, batch: Batch, settings: &Settings) -> Changes {
        for origin in batch.origins {
            self.origins.apply(origin);
        }
        for (site, lines) in batch.sites {
            self.origins.set_lines(site, lines);
        }
        for found in batch.diagnostics {
            self.source_diagnostics
                .insert(Some(found.file), found.diagnostics);
        }

        // Objects from an API server have no file, so their diagnostics accumulate under `None`. A
        // file's new diagnostics replace its old ones.
        for found in batch.object_diagnostics {
            self.source_diagnostics
                .entry(None)
                .or_default()
                .extend(found.diagnostics);
        }

        for event in batch.events {
            self.store.apply(event);
        }

        // The field is only set if the record of unreadable files has changed.
        if let Some(unreadable) = batch.unreadable {
            self.store.set_unreadable(unreadable);
        }

        let changes = take_store_changes(&mut self.store, settings);
        self.inventory.update(&self.store, &changes);
        changes
    }

    fn set_compiled(&mut self, changes: &Changes, compiled: Compiled) {
        let compiled = (self.auditor).judge(&self.store, changes, compiled, clock::now());

        // A source checks each file in isolation, so it can report a CA file as unused although an
        // object refers to it.
        let ca_files: Vec<_> = self.store.referenced_ca_files().collect();
        let is_mistaken = |found: &Diagnostic| {
            let file = found.file.as_ref();
            found.reason == Reason::UnusedFile
                && file.is_some_and(|file| ca_files.contains(&file.as_path()))
        };
        let of_source = self.source_diagnostics.values().flatten();
        let of_source = of_source.filter(|found| !is_mistaken(found)).cloned();
        let of_compiler = compiled.report.all();
        let of_compiler = of_compiler.map(|found| self.origins.locate(found.clone()));

        self.diagnostics = of_source.chain(of_compiler).collect();
        self.diagnostics.sort();
        // The source and the compiler can report the same problem with a key pair.
        self.diagnostics.dedup();
        self.compiled = compiled;
    }
}
