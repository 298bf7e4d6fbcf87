//! Presents the fields that several responses of the admin port have in common.

use portcullis_admin::monitor::hosts::Weight;
use portcullis_admin::monitor::problem::Instructions;
use portcullis_base::names::object::{PASSWORD_FILE, site_key};
use serde::Serialize;

use super::output::Tone;
use super::table::Cell;

/// Returns the word that the API uses for a variant of an enum.
pub fn word(variant: impl Serialize) -> String {
    let json = serde_json::to_value(variant).unwrap_or_default();
    json.as_str().unwrap_or_default().into()
}

/// Returns the text of an optional field, or an empty one.
pub fn or_empty(field: &Option<impl ToString>) -> String {
    field.as_ref().map(ToString::to_string).unwrap_or_default()
}

/// Names an object as its user knows it, such as `Ingress shop/web` or `site example.com`.
pub fn describe_object(kind: &str, namespace: &str, name: &str) -> String {
    match (site_key(name), namespace) {
        (Some(key), _) => format!("site {key}"),
        _ if kind == "Secret" && name.ends_with(PASSWORD_FILE) => format!("file {name}"),
        (None, "") => format!("{kind} {name}"),
        (None, _) => format!("{kind} {namespace}/{name}"),
    }
}

/// Returns a colored cell for a host's state or a diagnostic's severity.
pub fn state(state: impl Serialize) -> Cell {
    let word = word(state);
    let tone = match &*word {
        "fails" | "error" => Tone::Bad,
        "degraded" | "warning" => Tone::Warning,
        _ => Tone::Plain,
    };
    Cell::new(word, tone)
}

/// Returns a backend's weight in percent, or an empty string for a rule's only backend.
pub fn share(weight: Option<Weight>) -> String {
    weight.as_ref().map(Weight::to_string).unwrap_or_default()
}

/// Returns the lines of a repair.
pub fn repair(repair: &Instructions) -> impl Iterator<Item = Cell> {
    let code = repair
        .code
        .lines()
        .map(|line| Cell::code(format!("  {line}")));
    [Cell::from(format!("{}:", repair.text))]
        .into_iter()
        .chain(code)
}

/// Decodes a response that has only the fields in `json`.
#[cfg(test)]
pub fn decoded<T: serde::de::DeserializeOwned>(json: serde_json::Value) -> T {
    serde_json::from_value(json).unwrap()
}
