//! Loads settings from flags, environment variables, the settings file and the ConfigMap, in this order of
//! precedence.
//!
//! Errors from all sources are collected and reported together. Errors in a ConfigMap are only notices, so that an
//! invalid key does not affect the others.

mod document;
pub mod report;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use portcullis_base::diagnostics::{Reason, Severity};
use portcullis_base::names::object::ObjectName;
use portcullis_base::text;

use super::Settings;
use super::check::{BrokenRule, broken_rules, unsupported_variables, warnings};
use super::field::{Field, display};
use super::ingress_nginx::{self, Treatment};
use super::openssl;
use super::schema::{FIELDS, field};
use super::snippet;
use super::value::Raw;
pub use report::{LoadError, Notice, Origin, SettingError, SettingProblem};

#[derive(Clone, Debug, Default)]
pub struct Inputs {
    /// From the command line, by settings key.
    pub flags: Vec<(&'static str, Raw)>,
    /// Includes variables of other programs, which are ignored.
    pub environment: Vec<(String, String)>,
    pub file: Option<PathBuf>,
    /// The ConfigMap in the setting `configmap`, when it has been read.
    pub config_map: Option<ConfigMapSettings>,
    /// Current settings, which replace invalid values of a ConfigMap. If `None`, the defaults do.
    pub in_force: Option<Box<Settings>>,
}

/// Settings in the `data` of a ConfigMap.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigMapSettings {
    pub name: ObjectName,
    pub data: BTreeMap<String, String>,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Loaded {
    pub settings: Settings,
    pub notices: Vec<Notice>,
}

impl Inputs {
    /// Returns the log settings from flags and environment variables, for use if loading fails.
    pub fn log_settings(&self) -> Settings {
        let mut settings = Settings::default();
        for field in ["log-level", "log-format"].into_iter().filter_map(field) {
            let variable = self
                .environment
                .iter()
                .find(|(name, value)| *name == field.env() && !value.is_empty());
            let variable = variable.map(|(_, value)| Raw::Text(value.clone()));
            let flag = self
                .flags
                .iter()
                .find(|(key, _)| *key == field.key)
                .map(|(_, value)| value.clone());
            if let Some(value) = flag.or(variable) {
                // Invalid values are reported by `load`.
                let _ = (field.set)(&mut settings, &value);
            }
        }
        settings
    }

    /// Merges all sources.
    pub fn load(&self) -> Result<Loaded, LoadError> {
        let mut merge = Merge {
            in_force: self.in_force.as_deref(),
            ..Merge::default()
        };
        if let Some(config_map) = &self.config_map {
            let origin = Origin::ConfigMap(config_map.name.clone());
            for (key, value) in &config_map.data {
                merge.config_map_entry(&origin, key, &Raw::Text(value.clone()));
            }
        }
        if let Some(file) = &self.file {
            let text = text::read_to_string(file).map_err(|source| LoadError::Read {
                file: file.clone(),
                source,
            })?;
            let name = Arc::new(file.clone());
            let document = document::parse(file, &text)?;
            let origin = if document.is_manifest {
                Origin::Manifest
            } else {
                Origin::File
            };
            for entry in document.entries {
                merge.entry(&origin(name.clone(), entry.line), &entry.key, &entry.value);
            }
        }
        for (name, value) in &self.environment {
            merge.variable(name, value);
        }
        for (key, value) in &self.flags {
            merge.entry(&Origin::Flag, key, value);
        }
        merge.finish()
    }
}

#[derive(Default)]
struct Merge<'a> {
    settings: Settings,
    in_force: Option<&'a Settings>,
    /// Source of each value.
    origins: BTreeMap<&'static str, Origin>,
    notices: Vec<Notice>,
    problems: Vec<SettingProblem>,
    /// They wait for the variables of `http-snippet`, which any source can set.
    snippets: Vec<(Origin, &'static Field, Raw)>,
}

impl Merge<'_> {
    fn entry(&mut self, origin: &Origin, key: &str, value: &Raw) {
        if let Some(field) = field(key) {
            return self.set(origin, field, value);
        }
        let treatment = match origin {
            Origin::Flag => ingress_nginx::flag(key, value),
            _ => ingress_nginx::key(key, value),
        };
        let Some(treatment) = treatment else {
            return self.fault(
                origin,
                key,
                SettingError::Unknown {
                    nearest: nearest(key),
                },
            );
        };
        self.treat(origin, key, treatment);
    }

    fn treat(&mut self, origin: &Origin, key: &str, treatment: Treatment) {
        match treatment {
            Treatment::SameAs(key, value) => {
                if let Some(field) = field(key) {
                    self.set(origin, field, &value);
                }
            }
            Treatment::NotNeeded(why) => {
                let message = format!("has no effect: {why}");
                self.notice(
                    Severity::Info,
                    Reason::SettingWithoutEffect,
                    origin,
                    key,
                    message,
                );
            }
            Treatment::Unsupported(why) => {
                let message = format!("is not supported: {why}");
                self.notice(
                    Severity::Warning,
                    Reason::UnsupportedSetting,
                    origin,
                    key,
                    message,
                );
            }
            Treatment::Invalid(expected) => {
                let message = format!("has an invalid value and is ignored: expected {expected}");
                self.notice(
                    Severity::Warning,
                    Reason::InvalidSetting,
                    origin,
                    key,
                    message,
                );
            }
            Treatment::Unenforced(why) => {
                self.settings.unenforced_restrictions.push(key.to_owned());
                let message = format!("restricts access and is not supported: {why}. {CLOSED}");
                self.notice(
                    Severity::Error,
                    Reason::UnenforcedRestriction,
                    origin,
                    key,
                    message,
                );
            }
        }
    }

    fn config_map_entry(&mut self, origin: &Origin, key: &str, value: &Raw) {
        if NEEDED_FOR_CONFIG_MAP.contains(&key) {
            let message = "cannot be set in the ConfigMap, because it is needed to read it: use a flag or an environment variable";
            return self.notice(
                Severity::Warning,
                Reason::InvalidSetting,
                origin,
                key,
                message.into(),
            );
        }
        self.entry(origin, key, value);
    }

    fn variable(&mut self, name: &str, value: &str) {
        let Some(suffix) = name.strip_prefix(ENVIRONMENT_PREFIX) else {
            return;
        };
        // Scripts often set empty variables.
        if value.is_empty() || suffix == "SETTINGS" || is_service_link(suffix, value) {
            return;
        }
        let key = suffix.to_ascii_lowercase().replace('_', "-");
        match FIELDS.iter().find(|field| field.key == key) {
            Some(field) => self.set(&Origin::Environment, field, &Raw::Text(value.to_owned())),
            // Other programs can have variables with the same prefix.
            None => {
                let message = SettingError::Unknown {
                    nearest: nearest(&key),
                }
                .to_string();
                self.notice(
                    Severity::Warning,
                    Reason::UnknownSetting,
                    &Origin::Environment,
                    &key,
                    message,
                );
            }
        }
    }

    fn set(&mut self, origin: &Origin, field: &'static Field, value: &Raw) {
        if snippet::KEYS.contains(&field.key) {
            self.snippets.push((origin.clone(), field, value.clone()));
        } else {
            self.apply(origin, field, value);
        }
    }

    fn apply(&mut self, origin: &Origin, field: &Field, value: &Raw) {
        let settings = &mut self.settings;
        let set = openssl::fit(field.key, value).and_then(|filtered| {
            match field.key {
                key if snippet::KEYS.contains(&key) => settings.set_snippet(key, value)?,
                _ => (field.set)(settings, &filtered.value)?,
            }
            Ok(filtered.ignored)
        });
        match set {
            Ok(ignored) => {
                self.origins.insert(field.key, origin.clone());
                // A source with lower precedence may have had an invalid value.
                self.settings
                    .unenforced_restrictions
                    .retain(|key| key != field.key);
                if let Some(message) = ignored {
                    self.notice(
                        Severity::Info,
                        Reason::SettingWithoutEffect,
                        origin,
                        field.key,
                        message,
                    );
                }
                let unsupported = match field.key {
                    "server-snippet" => self.settings.server_snippet.unsupported(),
                    "location-snippet" => self.settings.location_snippet.unsupported(),
                    _ => Vec::new(),
                };
                for message in unsupported {
                    self.notice(
                        Severity::Warning,
                        Reason::UnsupportedSetting,
                        origin,
                        field.key,
                        message,
                    );
                }
                if field.key == "http-snippet" {
                    let treatments = self.settings.http_snippet.treatments();
                    treatments
                        .into_iter()
                        .for_each(|it| self.treat(origin, field.key, it));
                }
            }
            Err(invalid) => self.fault(origin, field.key, invalid.into()),
        }
    }

    /// Adds an error, or a notice for ConfigMaps.
    fn fault(&mut self, origin: &Origin, key: &str, fault: SettingError) {
        if !origin.is_config_map() {
            return self.problems.push(SettingProblem {
                origin: origin.clone(),
                key: key.into(),
                fault,
            });
        }
        match field(key) {
            Some(field) => {
                let (severity, outcome) = if !self.restore(field) {
                    (Severity::Error, CLOSED)
                } else if (field.get)(&self.settings) == (field.get)(&Settings::default()) {
                    (Severity::Warning, "The default is used.")
                } else {
                    (
                        Severity::Warning,
                        "The last value stays in use, but a new pod will not have it.",
                    )
                };
                self.notice(
                    severity,
                    Reason::InvalidSetting,
                    origin,
                    key,
                    format!("{fault}. {outcome}"),
                );
            }
            None => self.notice(
                Severity::Warning,
                Reason::UnknownSetting,
                origin,
                key,
                fault.to_string(),
            ),
        }
    }

    /// Replaces an invalid value with the current one or the default. Returns `false` if the setting restricts access
    /// and was never valid, because it then cannot be enforced.
    fn restore(&mut self, field: &Field) -> bool {
        let default = Settings::default();
        (field.copy)(self.in_force.unwrap_or(&default), &mut self.settings);
        let is_closed = match self.in_force {
            Some(settings) => {
                settings
                    .unenforced_restrictions
                    .iter()
                    .any(|key| key == field.key)
                    || self.settings.lacks_definition(field.key)
            }
            None => RESTRICTIONS.contains(&field.key),
        };
        if is_closed {
            self.settings
                .unenforced_restrictions
                .push(field.key.to_owned());
        }
        !is_closed
    }

    fn origin_of(&self, key: &str) -> Origin {
        self.origins.get(key).cloned().unwrap_or(Origin::Default)
    }

    fn notice(
        &mut self,
        severity: Severity,
        reason: Reason,
        origin: &Origin,
        key: &str,
        message: String,
    ) {
        self.notices.push(Notice {
            severity,
            reason,
            origin: origin.clone(),
            key: key.into(),
            message,
        });
    }

    fn finish(mut self) -> Result<Loaded, LoadError> {
        let mut snippets = std::mem::take(&mut self.snippets);
        let origin = self.origin_of("http-snippet");
        for treatment in self
            .settings
            .define(snippets.iter().map(|(_, field, value)| (field.key, value)))
        {
            self.treat(&origin, "http-snippet", treatment);
        }
        // Even an empty one inherits directives.
        let _ = self
            .settings
            .set_snippet("server-snippet", &Raw::Text(String::new()));
        snippets
            .sort_by_key(|(_, field, _)| snippet::KEYS.iter().position(|key| *key == field.key));
        for (origin, field, value) in snippets {
            self.apply(&origin, field, &value);
        }
        self.remove_invalid_combinations();
        for broken in broken_rules(&self.settings) {
            let fault = self.broken(broken.key, &broken);
            self.problems.push(SettingProblem {
                origin: self.origin_of(broken.key),
                key: broken.key.into(),
                fault,
            });
        }
        if !self.problems.is_empty() {
            return Err(LoadError::Problems(self.problems));
        }
        for warning in warnings(&self.settings) {
            let origin = self.origin_of(warning.key);
            self.notice(
                Severity::Warning,
                Reason::DoubtfulSetting,
                &origin,
                warning.key,
                warning.reason.into(),
            );
        }
        for (key, message) in unsupported_variables(&self.settings) {
            self.notice(
                Severity::Warning,
                Reason::DoubtfulSetting,
                &self.origin_of(key),
                key,
                message,
            );
        }
        Ok(Loaded {
            settings: self.settings,
            notices: self.notices,
        })
    }

    /// Removes ConfigMap settings that violate rules between settings.
    fn remove_invalid_combinations(&mut self) {
        let next = |merge: &Self| {
            let broken = broken_rules(&merge.settings);
            broken
                .into_iter()
                .find_map(|broken| Some((merge.culprit(broken.key)?, broken)))
        };
        while let Some((key, broken)) = next(self) {
            let fault = self.broken(key, &broken);
            if let Some(origin) = self.origins.remove(key) {
                self.fault(&origin, key, fault);
            }
        }
    }

    /// Returns the ConfigMap setting that violates the rule for `key`: the key itself, or another one without which
    /// the rule is satisfied.
    fn culprit(&self, key: &'static str) -> Option<&'static str> {
        let is_from_config_map =
            |key: &&str| self.origins.get(key).is_some_and(Origin::is_config_map);
        if is_from_config_map(&key) {
            return Some(key);
        }
        let default = Settings::default();
        self.origins
            .keys()
            .copied()
            .filter(is_from_config_map)
            .find(|other| {
                let mut without = self.settings.clone();
                if let Some(field) = field(other) {
                    (field.copy)(&default, &mut without);
                }
                broken_rules(&without)
                    .iter()
                    .all(|broken| broken.key != key)
            })
    }

    fn broken(&self, key: &str, broken: &BrokenRule) -> SettingError {
        let value = field(key).map(|field| display(&(field.get)(&self.settings)));
        // A URL may contain a password.
        let value = value
            .filter(|value| !value.contains('@'))
            .unwrap_or_else(|| "…".into());
        SettingError::BrokenRule {
            value,
            expected: broken.reason,
        }
    }
}

const ENVIRONMENT_PREFIX: &str = "PORTCULLIS_";

/// Needed to read the ConfigMap.
const NEEDED_FOR_CONFIG_MAP: &[&str] = &[
    "source",
    "manifests",
    "kubeconfig",
    "watch-namespace",
    "configmap",
];

/// Settings that restrict access. If they have no valid value, all routes are closed.
const RESTRICTIONS: &[&str] = &[
    "whitelist-source-range",
    "denylist-source-range",
    "block-cidrs",
    "block-user-agents",
    "block-referers",
    "server-snippet",
    "location-snippet",
    "annotations-risk-level",
];

/// Returns the keys of the settings that restricted access `before` and are empty `now`.
pub fn removed_restrictions(before: &Settings, now: &Settings) -> Vec<&'static str> {
    if std::ptr::eq(before, now) {
        return Vec::new();
    }
    let default = Settings::default();
    let is_set = |field: &Field, settings| (field.get)(settings) != (field.get)(&default);
    let fields = RESTRICTIONS
        .iter()
        .chain(&["global-auth-url"])
        .filter_map(|key| field(key));
    fields
        .filter(|field| is_set(field, before) && !is_set(field, now))
        .map(|field| field.key)
        .collect()
}

const CLOSED: &str = "All requests get 503 until this is corrected.";

/// Whether Kubernetes set the variable: for a Service `portcullis-http`, containers in its namespace get variables
/// such as `PORTCULLIS_HTTP_PORT=tcp://10.0.0.1:80`.
fn is_service_link(suffix: &str, value: &str) -> bool {
    let is_address = ["tcp://", "udp://", "sctp://"]
        .iter()
        .any(|scheme| value.starts_with(scheme));
    let ends = ["SERVICE_HOST", "SERVICE_PORT", "_TCP", "_UDP", "_SCTP"];
    let parts = ["SERVICE_PORT_", "_TCP_", "_UDP_", "_SCTP_"];
    (is_address && suffix.ends_with("PORT"))
        || ends.iter().any(|end| suffix.ends_with(end))
        || parts.iter().any(|part| suffix.contains(part))
}

/// Returns the most similar key.
fn nearest(unknown: &str) -> Option<&'static str> {
    let distance = |field: &Field| strsim::damerau_levenshtein(field.key, unknown);
    let (closest, edits) = FIELDS
        .iter()
        .map(|field| (field, distance(field)))
        .min_by_key(|(_, d)| *d)?;
    (edits <= 1 + unknown.len() / 5).then_some(closest.key)
}

#[cfg(test)]
mod tests;
