//! A setting's metadata: name, class, unit and documentation. The table in `schema` defines it for
//! each setting.
//!
//! The [`ChangeClass`] in that row decides between a dynamic change and a restart. It is declared,
//! never inferred from the values. [`Settings::diff`] attaches it to each change, and
//! [`reload`](crate::reload) acts on it.

use serde::{Deserialize, Serialize, Serializer};
use serde_json::Value as Json;

use super::Settings;
pub use super::value::SettingUnit;
use super::value::{InvalidSettingValue, Raw};

/// Whether a change applies to the running generation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChangeClass {
    /// Applies immediately, without closing connections.
    Dynamic,
    /// Requires a new generation. The text gives users the reason.
    Restart(&'static str),
}

impl ChangeClass {
    /// Returns the name used in tables, JSON and metrics.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Dynamic => "dynamic",
            Self::Restart(_) => "restart",
        }
    }
}

/// Counts of changes to settings and objects by class, and of rejected settings changes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ChangeCounts {
    pub dynamic: u64,
    pub restart: u64,
    pub rejected: u64,
}

impl ChangeCounts {
    /// Counts the changes to settings.
    pub fn add(&mut self, changes: &[SettingChange]) {
        for change in changes {
            match change.class {
                ChangeClass::Dynamic => self.dynamic += 1,
                ChangeClass::Restart(_) => self.restart += 1,
            }
        }
    }

    /// Returns the larger values, because counters must not decrease.
    pub fn max(self, other: Self) -> Self {
        Self {
            dynamic: self.dynamic.max(other.dynamic),
            restart: self.restart.max(other.restart),
            rejected: self.rejected.max(other.rejected),
        }
    }
}

/// Describes one setting, and accesses its value in [`Settings`] without knowing its type.
#[derive(Debug)]
pub struct SettingField {
    /// The key in the settings file and the ConfigMap, which is also the flag name.
    pub key: &'static str,
    /// One paragraph of Markdown.
    pub doc: &'static str,
    pub class: ChangeClass,
    /// Whether hosts, backends or certificates may depend on the setting, so that a change
    /// recompiles them.
    pub is_compiled: bool,
    pub unit: SettingUnit,
    /// A valid value other than the default.
    pub example: &'static str,
    /// Parses `raw` and sets the field.
    pub set: fn(&mut Settings, raw: &Raw) -> Result<(), InvalidSettingValue>,
    /// Copies the field from the first settings to the second.
    pub copy: fn(&Settings, &mut Settings),
    /// Returns the value in a form that `set` accepts.
    pub get: fn(&Settings) -> Json,
}

impl SettingField {
    /// Returns the name of the environment variable.
    pub fn env(&self) -> String {
        format!(
            "PORTCULLIS_{}",
            self.key.to_ascii_uppercase().replace('-', "_")
        )
    }

    /// Returns whether this setting has different values in `a` and `b`.
    pub(crate) fn differs(&self, a: &Settings, b: &Settings) -> bool {
        (self.get)(a) != (self.get)(b)
    }
}

/// One setting that differs between two [`Settings`], with the class of that change.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct SettingChange {
    pub key: &'static str,
    #[serde(flatten)]
    pub class: ChangeClass,
    pub old: Json,
    pub new: Json,
}

/// Writes `"class": "dynamic"`, or `"class": "restart", "reason": …`.
impl Serialize for ChangeClass {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut entries = vec![("class", self.as_str())];
        if let Self::Restart(reason) = self {
            entries.push(("reason", reason));
        }
        serializer.collect_map(entries)
    }
}

/// Formats a value for users: text without quotes, and lists separated by commas.
pub fn display(value: &Json) -> String {
    match value {
        Json::Null => String::new(),
        Json::String(text) => text.clone(),
        Json::Array(items) => items.iter().map(display).collect::<Vec<_>>().join(", "),
        Json::Object(entries) => {
            let entries: Vec<_> = entries
                .iter()
                .map(|(key, value)| format!("{key}={}", display(value)))
                .collect();
            entries.join(", ")
        }
        Json::Bool(_) | Json::Number(_) => value.to_string(),
    }
}

/// Converts a field name such as `http_port` to a key such as `http-port`.
pub(super) const fn kebab_case<const N: usize>(name: &str) -> [u8; N] {
    let mut key = [0; N];
    let mut i = 0;
    while i < N {
        key[i] = if name.as_bytes()[i] == b'_' {
            b'-'
        } else {
            name.as_bytes()[i]
        };
        i += 1;
    }
    key
}
