//! Values of manifests and charts as text.

use std::collections::BTreeMap;

use serde_json::Value;

/// Returns a mapping's entries as strings, as Helm writes them into flags and ConfigMaps.
pub(super) fn strings(map: &Value) -> BTreeMap<String, String> {
    map.as_object()
        .into_iter()
        .flatten()
        .map(|(key, value)| (key.clone(), string(value)))
        .collect()
}

pub(super) fn string(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::String(text) => text.clone(),
        other => other.to_string(),
    }
}
