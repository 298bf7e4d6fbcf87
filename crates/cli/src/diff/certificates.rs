//! What the gate does with the certificates of a new folder, in a gateway that serves the old one.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use portcullis_base::clock::now;
use portcullis_base::diagnostics::Diagnostic;
use portcullis_compile::tls::certificates::preview;
use portcullis_settings::Settings;
use portcullis_sources::Batch;
use portcullis_store::Event;
use portcullis_store::objects::{Kind, Object, ObjectName};

use crate::examine::{Examined, examine_batch, read};

/// Compiles the old folder, and then applies the new one as an update.
pub(super) fn problems(
    old: &Path,
    old_settings: Settings,
    new: &Path,
    new_settings: Settings,
) -> anyhow::Result<Vec<Diagnostic>> {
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
    Ok(preview(
        &store,
        &changes,
        &Arc::new(new_settings),
        &compiled,
        now(),
    ))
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
    let named = batch.events.iter().filter_map(|event| match event {
        Event::Apply(object) | Event::Close(object) => {
            Some((object.kind(), object.metadata().name.clone()))
        }
        _ => None,
    });
    named.collect()
}
