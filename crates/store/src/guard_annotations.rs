//! The annotations that are guards, according to their rows.

use std::collections::{BTreeMap, HashSet};
use std::sync::LazyLock;

use portcullis_snapshot::routing::closure::Cause;

use crate::annotations::{OWN_PREFIX, rows};
use crate::routes::effects::Effects;
use crate::routes::guards::{NamedGuard, digest};

/// The guards among `annotations`, which have these `effects`.
pub(crate) fn among(
    annotations: &BTreeMap<String, String>,
    prefix: &str,
    effects: &Effects,
) -> Box<[NamedGuard]> {
    let guard = |(key, text): (&String, &String)| {
        let (given, name) = key.split_once('/')?;
        let is_read = (given == prefix || given == OWN_PREFIX) && !text.is_empty();
        Some(NamedGuard {
            name: named(name).filter(|_| is_read)?,
            digest: digest(text),
        })
    };
    let mut guards: Vec<_> = annotations.iter().filter_map(guard).collect();
    // Such as a guard that is misspelled or not supported.
    let closing = effects
        .refusal
        .map(Cause::name)
        .filter(|name| guards.iter().all(|guard| guard.name != *name));
    guards.extend(closing.map(|name| NamedGuard { name, digest: 0 }));
    guards.into()
}

/// `name` has no prefix.
pub(crate) fn named(name: &str) -> Option<&'static str> {
    static NAMES: LazyLock<HashSet<&str>> = LazyLock::new(|| {
        rows()
            .filter(|row| row.is_guard())
            .map(|row| row.name)
            .collect()
    });
    NAMES.get(name).copied()
}
