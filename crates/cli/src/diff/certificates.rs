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
use portcullis_store::objects::{Kind, ObjectName};

use crate::examine::{Examined, examine_batch, read};

/// Compiles the old folder, and then applies the new one as an update.
pub(super) fn problems(
    old: &Path,
    old_settings: Settings,
    new: &Path,
    new_settings: Settings,
) -> anyhow::Result<Vec<Diagnostic>> {
    let before = read(vec![old.into()], &old_settings);
    let after = read(vec![new.into()], &new_settings);
    let deleted: Vec<_> = objects(&before)
        .difference(&objects(&after))
        .cloned()
        .collect();

    let Examined {
        mut store,
        compiled,
        ..
    } = examine_batch(before, old_settings)?;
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

fn objects(batch: &Batch) -> BTreeSet<(Kind, ObjectName)> {
    let named = batch.events.iter().filter_map(|event| match event {
        Event::Apply(object) | Event::Close(object) => {
            Some((object.kind(), object.metadata().name.clone()))
        }
        _ => None,
    });
    named.collect()
}
