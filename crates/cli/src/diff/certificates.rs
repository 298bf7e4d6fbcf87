//! What the gate does with the certificates of a new folder, in a gateway that serves the old one.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::Path;
use std::sync::Arc;

use portcullis_admin::{Served, served_certificates};
use portcullis_base::clock::now;
use portcullis_base::diagnostics::Diagnostic;
use portcullis_base::names::HostPattern;
use portcullis_certs::keys::KeyPair;
use portcullis_compile::tls::certificates::preview;
use portcullis_settings::Settings;
use portcullis_snapshot::Snapshot;
use portcullis_sources::Batch;
use portcullis_store::objects::{Kind, Object, ObjectName};
use portcullis_store::{Event, Store};
use serde::Serialize;

use crate::examine::{Examined, examine_batch, read};

/// What the gateway would do with the certificates of the new folder.
#[derive(Debug, Default, Serialize)]
pub(super) struct Forecast {
    /// New certificates, and those that get further names.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub served: Vec<NewlyServed>,
    /// Certificates that the gate would hold or report.
    #[serde(rename = "certificates", skip_serializing_if = "Vec::is_empty")]
    pub problems: Vec<Diagnostic>,
}

/// A certificate with the names that get it only after the change.
#[derive(Debug, Serialize)]
pub(super) struct NewlyServed {
    source: String,
    serial: String,
    hosts: Vec<String>,
    /// It becomes the default certificate.
    default: bool,
}

impl fmt::Display for NewlyServed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut names = self.hosts.clone();
        if self.default {
            names.push("all names without a certificate".into());
        }
        if names.is_empty() {
            names.push("no name".into());
        }

        let Self { source, serial, .. } = self;
        write!(f, "{source}, serial {serial}: serves {}", names.join(", "))
    }
}

/// Compiles the old folder, and then applies the new one as an update.
pub(super) fn forecast(
    old: &Path,
    old_settings: Settings,
    new: &Path,
    new_settings: Settings,
) -> anyhow::Result<Forecast> {
    let mut before = read(vec![old.into()], &old_settings);
    relocate(&mut before, old, new);
    let after = read(vec![new.into()], &new_settings);
    let deleted: Vec<_> = objects(&before)
        .difference(&objects(&after))
        .cloned()
        .collect();

    let mut old_ca_files = Vec::new();
    for event in &before.events {
        if let Event::TrustFile(name, path, _) = event {
            old_ca_files.push((name.clone(), path.clone()));
        }
    }

    let Examined {
        mut store,
        compiled,
        ..
    } = examine_batch(before, old_settings)?;
    let mut new_pairs = Vec::new();
    for event in &after.events {
        if let Event::Apply(Object::Secret(secret)) = event
            && let Some(pair) = secret.key_pair()
        {
            let name = &secret.metadata.name;
            let old = store.secret(name).and_then(|old| old.key_pair());
            if old.is_none_or(|old| old.fingerprint != pair.fingerprint) {
                new_pairs.push((name.clone(), pair.clone()));
            }
        }
    }

    for (name, path) in old_ca_files {
        store.apply(Event::TrustFile(name, path, None));
    }
    for event in after.events {
        store.apply(event);
    }
    for (kind, name) in deleted {
        store.apply(Event::Delete(kind, name));
    }

    let changes = store.take_changes();
    let after = preview(&store, &changes, &Arc::new(new_settings), &compiled, now());
    Ok(Forecast {
        served: newly_served(&store, &compiled.snapshot, &after.snapshot, &new_pairs),
        problems: after.problems,
    })
}

fn newly_served(
    store: &Store,
    before: &Snapshot,
    after: &Snapshot,
    new_pairs: &[(ObjectName, Arc<KeyPair>)],
) -> Vec<NewlyServed> {
    let key = |row: &Served| {
        Some((
            row.certificate.secret.clone()?,
            row.certificate.pair.fingerprint,
        ))
    };
    let by_key = |snapshot| -> BTreeMap<_, _> {
        let rows = served_certificates(snapshot).into_iter();
        rows.filter_map(|row| Some((key(&row)?, row))).collect()
    };
    let (before, after) = (by_key(before), by_key(after));

    let mut found = Vec::new();
    for (key @ (secret, fingerprint), row) in &after {
        // A held certificate passes to the Secret that has replaced its own, but is not from there.
        let current = store.secret(secret).and_then(|secret| secret.key_pair());
        if current.is_none_or(|pair| pair.fingerprint != *fingerprint) {
            continue;
        }

        let old = before.get(key);
        let is_new =
            |host: &&HostPattern| old.is_none_or(|old| old.hosts.binary_search(host).is_err());
        let hosts: Vec<_> = row
            .hosts
            .iter()
            .filter(is_new)
            .map(ToString::to_string)
            .collect();
        let default = row.default && old.is_none_or(|old| !old.default);
        if old.is_none() || default || !hosts.is_empty() {
            found.push(NewlyServed {
                source: store.source_of(secret),
                serial: row.certificate.pair.serial.to_string(),
                hosts,
                default,
            });
        }
    }

    for (secret, pair) in new_pairs {
        if !after.contains_key(&(secret.clone(), pair.fingerprint)) {
            found.push(NewlyServed {
                source: store.source_of(secret),
                serial: pair.serial.to_string(),
                hosts: Vec::new(),
                default: false,
            });
        }
    }
    found
}

/// Messages name files. With the path of the old folder, an unchanged problem would count as new.
fn relocate(batch: &mut Batch, old: &Path, new: &Path) {
    for event in &mut batch.events {
        let path = match event {
            Event::Apply(Object::Secret(secret)) => secret.file.as_mut().map(Arc::make_mut),
            Event::TrustFile(_, path, _) => Some(path),
            _ => None,
        };
        if let Some(path) = path
            && let Ok(relative) = path.strip_prefix(old)
        {
            *path = new.iter().chain(relative).collect();
        }
    }
}

fn objects(batch: &Batch) -> BTreeSet<(Kind, ObjectName)> {
    let objects = batch.events.iter().filter_map(Event::object);
    let named = objects.map(|object| (object.kind(), object.metadata().name.clone()));
    named.collect()
}
