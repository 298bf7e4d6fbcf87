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

/// Each folder comes with its settings.
pub(super) fn problems(
    old: (&Path, Settings),
    new: (&Path, Settings),
) -> anyhow::Result<Vec<Diagnostic>> {
    let before = read(vec![old.0.into()], &old.1);
    let after = read(vec![new.0.into()], &new.1);
    let deleted: Vec<_> = objects(&before)
        .difference(&objects(&after))
        .cloned()
        .collect();
    let Examined {
        mut store,
        compiled,
        ..
    } = examine_batch(before, old.1)?;
    let deletions = deleted
        .into_iter()
        .map(|(kind, name)| Event::Delete(kind, name));
    after
        .events
        .into_iter()
        .chain(deletions)
        .for_each(|event| store.apply(event));
    let changes = store.take_changes();
    Ok(preview(
        &store,
        &changes,
        &Arc::new(new.1),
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
