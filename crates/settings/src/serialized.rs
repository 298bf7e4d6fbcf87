//! Serialization of settings, which the supervisor passes to the next generation.

use std::collections::BTreeMap;

use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::schema::{FIELDS, Settings, field};
use super::value::Raw;

/// Same format as a settings file.
impl Serialize for Settings {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(FIELDS.iter().map(|field| (field.key, (field.get)(self))))
    }
}

/// Accepts the format of other versions: unknown settings are ignored, and missing ones get their defaults.
impl<'de> Deserialize<'de> for Settings {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut settings = Self::default();
        for (key, raw) in BTreeMap::<String, Raw>::deserialize(deserializer)? {
            if let Some(field) = field(&key) {
                (field.set)(&mut settings, &raw).map_err(|e| D::Error::custom(format!("{key}: {e}")))?;
            }
        }
        Ok(settings)
    }
}
