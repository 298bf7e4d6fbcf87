//! Reads manifests and compiles them as the gateway would.

use std::path::PathBuf;
use std::sync::Arc;

use portcullis_base::clock;
use portcullis_base::diagnostics::{Diagnostic, Reason};
use portcullis_compile::{Compiled, compile};
use portcullis_daemon::app::empty_store;
use portcullis_settings::Settings;
use portcullis_sources::Batch;
use portcullis_sources::directory::Directory;
use portcullis_sources::origins::Origins;
use portcullis_store::objects::{Ingress, Object};
use portcullis_store::{Event, Store};
use portcullis_tls::tickets::Tickets;

/// The result of compiling a set of objects once.
pub(super) struct Examined {
    /// Number of objects.
    pub objects: usize,
    pub ingresses: Vec<Ingress>,
    pub store: Store,
    pub compiled: Compiled,
    pub origins: Origins,
    /// Sorted diagnostics of files and objects.
    pub diagnostics: Vec<Diagnostic>,
}

pub(super) fn read(paths: Vec<PathBuf>, settings: &Settings) -> Batch {
    Directory {
        roots: paths,
        pem_namespace: settings.pem_namespace.clone(),
        ca_reads_accounts: settings.ca && settings.ca_accounts,
    }
    .read()
}

/// Compiles the objects of `batch` once, and collects the problems of reading and compiling them.
pub(super) fn examine_batch(batch: Batch, settings: Settings) -> anyhow::Result<Examined> {
    // What invalid objects cover, and files of CAs, are no objects of the user.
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
    let mut origins = Origins::default();
    for origin in batch.origins {
        origins.apply(origin);
    }

    let mut ingresses = Vec::new();
    let mut store = empty_store(&settings);
    store.set_snippet_settings(&settings);
    for event in batch.events {
        if let Event::Apply(Object::Ingress(ingress)) = &event {
            ingresses.push(ingress.clone());
        }
        store.apply(event);
    }

    let settings = Arc::new(settings);
    let now = clock::now();
    let empty = Compiled::empty(&settings, &Tickets::new(settings.ssl_session_timeout)?, now)?;
    let changes = store.take_changes();
    let compiled = compile(&store, &changes, &settings, &empty, now);

    let about_objects = compiled
        .report
        .all()
        .cloned()
        .map(|diagnostic| origins.locate(diagnostic));
    // A source judges each file alone, so it does not know which CA files are in use.
    let ca_files: Vec<_> = store.referenced_ca_files().collect();
    let is_mistaken = |found: &Diagnostic| {
        let file = found.file.as_ref();
        found.reason == Reason::UnusedFile
            && file.is_some_and(|file| ca_files.contains(&file.as_path()))
    };
    let about_files = batch
        .diagnostics
        .into_iter()
        .flat_map(|file| file.diagnostics)
        .filter(|found| !is_mistaken(found));
    let decoding = batch
        .object_diagnostics
        .into_iter()
        .flat_map(|object| object.diagnostics);
    let mut diagnostics: Vec<_> = about_files.chain(decoding).chain(about_objects).collect();
    diagnostics.sort();
    // The source and the compiler report the same problem of a key pair.
    diagnostics.dedup();
    Ok(Examined {
        objects,
        ingresses,
        store,
        compiled,
        origins,
        diagnostics,
    })
}
