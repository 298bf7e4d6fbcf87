//! Serialization of settings, which the supervisor passes to the next generation.

use std::collections::BTreeMap;

use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::schema::{FIELDS, Settings, field};
use super::snippet;
use super::value::Raw;

/// Settings are serialized in the same format as a settings file.
impl Serialize for Settings {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        // A setting that was left unset is omitted, because the previous release's supervisor may
        // require a value for it, as for `acme-key-type`.
        let defaults = Self::default();
        let stated = FIELDS
            .iter()
            .filter(|field| !((field.get)(self).is_null() && (field.get)(&defaults).is_null()));
        serializer.collect_map(stated.map(|field| (field.key, (field.get)(self))))
    }
}

/// Accepts settings from other releases: unknown keys are ignored, and missing ones get their
/// defaults.
impl<'de> Deserialize<'de> for Settings {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut settings = Self::default();
        let mut all = BTreeMap::<String, Raw>::deserialize(deserializer)?;

        // As in `load`, the snippets are deferred until the definitions are read, which depend on
        // other settings.
        let snippets =
            snippet::KEYS.map(|key| (key, all.remove(key).unwrap_or(Raw::Text(String::new()))));
        for (key, raw) in all {
            if let Some(field) = field(&key) {
                (field.set)(&mut settings, &raw)
                    .map_err(|error| D::Error::custom(format!("{key}: {error}")))?;
            }
        }

        settings.load_definitions(snippets.iter().map(|(key, raw)| (*key, raw)));
        for (key, raw) in snippets {
            // A last good snippet may read a variable that is no longer defined. Its routes must
            // then fail closed.
            if settings.set_snippet(key, &raw).is_err() {
                settings.unenforced_restrictions.push(key.into());
            }
        }
        Ok(settings)
    }
}
