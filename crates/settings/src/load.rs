//! Loads settings from flags, environment variables, the settings file and the ConfigMap, in this
//! order of precedence.
//!
//! Errors from all sources are collected and reported together. Errors in a ConfigMap are only
//! notices, so that an invalid key does not affect the others.

mod document;
mod guards;
mod misspelled;
pub mod report;
mod restrictions;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use portcullis_base::diagnostics::{Effect, Reason, Severity};
use portcullis_base::names::object::ObjectName;
use portcullis_base::text;

use self::document::SettingsDocument;
use self::misspelled::{UnknownKey, unknown_setting};
use super::Settings;
use super::certificate_folders;
use super::check::{BrokenRule, broken_rules, unsupported_variables, warnings};
use super::field::{SettingField, display};
use super::gateway_addresses::GatewayAddresses;
use super::ingress_nginx::{self, INGRESS_NGINX_DEFAULTS, KeyTreatment};
use super::openssl;
use super::schema::field;
use super::serial::Serial;
use super::snippet;
use super::value::{InvalidSettingValue, Raw};
pub use guards::{is_restriction, removed_restrictions};
pub use misspelled::resembles_restriction;
pub use report::{LoadError, Notice, SettingError, SettingOrigin, SettingProblem};
pub use restrictions::GlobalAuthCheck;

/// The sources of settings. Each [`load`](Self::load) reads the file again.
#[derive(Clone, Debug, Default)]
pub struct SettingsInputs {
    /// The values from the command line, by settings key.
    pub flags: Vec<(&'static str, Raw)>,
    /// All environment variables. Variables that belong to other programs are ignored.
    pub environment: Vec<(String, String)>,
    pub file: Option<PathBuf>,
    /// The ConfigMap named by the `configmap` setting, once it has been read.
    pub config_map: Option<ConfigMapSettings>,
    /// The running gateway's settings, which replace unusable values. `None` for a new gateway.
    pub in_force: Option<Box<Settings>>,
    /// The current settings' [`LoadedSettings::uses_file`]. If it is set, an empty file is an error.
    pub used_file: bool,
    /// If `None`, the `global-auth-*` settings are only validated when routes are compiled.
    pub global_auth_check: Option<GlobalAuthCheck>,
}

/// Settings in the `data` of a ConfigMap.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigMapSettings {
    pub name: ObjectName,
    pub data: BTreeMap<String, String>,
}

/// Valid settings, with the notices about values that may not have the intended effect.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct LoadedSettings {
    pub settings: Settings,
    pub notices: Vec<Notice>,
    /// The settings file has at least one key.
    pub uses_file: bool,
}

impl LoadedSettings {
    /// Returns whether a restriction is unusable, and no running gateway's value replaces it.
    pub fn prevents_start(&self) -> bool {
        let mut notices = self.notices.iter();
        !self.settings.unenforced_restrictions.is_empty()
            && notices.any(|notice| notice.is_unusable_restriction)
    }
}

impl SettingsInputs {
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

    /// Reads all sources, merges them by precedence, and validates the result.
    pub fn load(&self) -> Result<LoadedSettings, LoadError> {
        // Settings that close all routes are no state to continue from.
        let in_force = self.in_force.as_deref();
        let mut merge = Merge {
            in_force: in_force.filter(|it| it.unenforced_restrictions.is_empty()),
            global_auth_check: self.global_auth_check,
            ..Merge::default()
        };

        // A later value replaces an earlier one, so the source with the lowest precedence is first.
        if let Some(config_map) = &self.config_map {
            let origin = SettingOrigin::ConfigMap(config_map.name.clone());
            for (key, value) in &config_map.data {
                merge.add_config_map_entry(&origin, key, &Raw::Text(value.clone()));
            }
        }
        if let Some(file) = &self.file {
            let document = read_file(file)?;
            // A failed command, as in `render > settings.yaml`, leaves an empty file. Falling back
            // to the defaults would lift all restrictions.
            if document.is_blank && self.used_file {
                return Err(LoadError::Emptied { file: file.clone() });
            }
            merge.add_file(file, document);
        }
        for (name, value) in &self.environment {
            merge.add_variable(name, value);
        }
        for (key, value) in &self.flags {
            if *key == INGRESS_NGINX_DEFAULTS {
                // Unlike a flag, this default yields to every other source.
                merge.settings.ingress_nginx_behavior.get_or_insert(true);
            } else {
                merge.add_entry(&SettingOrigin::Flag, key, value);
            }
        }

        merge.finish()
    }
}

fn read_file(file: &Path) -> Result<SettingsDocument, LoadError> {
    let text = text::read_to_string(file).map_err(|source| LoadError::Read {
        file: file.to_owned(),
        source,
    })?;
    document::parse(file, &text)
}

/// The state of one [`SettingsInputs::load`].
#[derive(Default)]
struct Merge<'a> {
    settings: Settings,
    in_force: Option<&'a Settings>,
    global_auth_check: Option<GlobalAuthCheck>,
    uses_file: bool,
    /// The source of each value.
    origins: BTreeMap<&'static str, SettingOrigin>,
    notices: Vec<Notice>,
    problems: Vec<SettingProblem>,
    unknown_keys: Vec<UnknownKey>,
    /// Snippets are deferred until the `http-snippet` variables are known, because any source can
    /// set it.
    snippets: Vec<DeferredSnippet>,
}

struct DeferredSnippet {
    origin: SettingOrigin,
    field: &'static SettingField,
    value: Raw,
}

/// What replaces an invalid value in a ConfigMap.
enum ValueFallback {
    Default,
    LastValue,
    /// The switch has no last value, and takes the one that allows less.
    Restrictive,
}

impl Merge<'_> {
    fn add_file(&mut self, file: &Path, document: SettingsDocument) {
        self.uses_file = !document.entries.is_empty();

        let name = Arc::new(file.to_owned());
        for entry in document.entries {
            let origin = if document.is_manifest {
                SettingOrigin::Manifest(name.clone(), entry.line)
            } else {
                SettingOrigin::File(name.clone(), entry.line)
            };
            self.add_entry(&origin, &entry.key, &entry.value);
        }
    }

    /// Adds a key, which is a setting, an ingress-nginx key or flag, or unknown.
    fn add_entry(&mut self, origin: &SettingOrigin, key: &str, value: &Raw) {
        if let Some(field) = field(key) {
            self.set(origin, field, value);
            return;
        }

        let treatment = match origin {
            SettingOrigin::Flag => ingress_nginx::flag(key, value),
            _ => ingress_nginx::key(key, value),
        };
        match treatment {
            Some(treatment) => self.treat(origin, key, treatment),
            None => self.add_unknown(origin, key, value),
        }
    }

    /// Handles an unknown key. It fails the whole load, except in the sources that other programs
    /// share: a ConfigMap and the environment.
    fn add_unknown(&mut self, origin: &SettingOrigin, key: &str, value: &Raw) {
        if origin.is_config_map() || *origin == SettingOrigin::Environment {
            self.unknown_keys.push(UnknownKey {
                origin: origin.clone(),
                key: key.into(),
                is_off: ingress_nginx::is_off(value),
            });
        } else {
            self.problems.push(SettingProblem {
                origin: origin.clone(),
                key: key.into(),
                fault: unknown_setting(key),
            });
        }
    }

    /// Handles an ingress-nginx key: sets the equivalent setting, or reports why there is none.
    fn treat(&mut self, origin: &SettingOrigin, key: &str, treatment: KeyTreatment) {
        match treatment {
            KeyTreatment::SameAs(key, value) => {
                if let Some(field) = field(key) {
                    self.set(origin, field, &value);
                }
            }
            KeyTreatment::NotNeeded(why) => {
                let message = format!("has no effect: {why}");
                self.note_no_effect(origin, key, message);
            }
            KeyTreatment::Unsupported(why) => {
                let message = format!("is not supported: {why}");
                self.warn(Reason::UnsupportedSetting, origin, key, message);
            }
            KeyTreatment::Invalid(expected) => {
                let message = format!("has an invalid value and is ignored: expected {expected}");
                self.warn(Reason::InvalidSetting, origin, key, message);
            }
            KeyTreatment::Unenforced(why) => {
                let message = format!("restricts access and is not supported: {why}");
                self.report_unusable(Reason::UnenforcedRestriction, origin, key, message);
            }
        }
    }

    fn add_config_map_entry(&mut self, origin: &SettingOrigin, key: &str, value: &Raw) {
        if NEEDED_FOR_CONFIG_MAP.contains(&key) {
            let message = "cannot be set in the ConfigMap, because it is needed to read it: use a \
                           flag or an environment variable";
            self.warn(Reason::InvalidSetting, origin, key, message.into());
            return;
        }
        self.add_entry(origin, key, value);
    }

    fn add_variable(&mut self, name: &str, value: &str) {
        let Some(suffix) = name.strip_prefix(ENVIRONMENT_PREFIX) else {
            return;
        };
        // Scripts often set empty variables, `PORTCULLIS_SETTINGS` names the settings file, and
        // Kubernetes sets variables for Services.
        if value.is_empty() || suffix == "SETTINGS" || is_service_link(suffix, value) {
            return;
        }

        let key = suffix.to_ascii_lowercase().replace('_', "-");
        let value = Raw::Text(value.to_owned());
        match field(&key) {
            Some(field) => self.set(&SettingOrigin::Environment, field, &value),
            None => self.add_unknown(&SettingOrigin::Environment, &key, &value),
        }
    }

    fn set(&mut self, origin: &SettingOrigin, field: &'static SettingField, value: &Raw) {
        if snippet::KEYS.contains(&field.key) {
            self.snippets.push(DeferredSnippet {
                origin: origin.clone(),
                field,
                value: value.clone(),
            });
        } else {
            self.apply(origin, field, value);
        }
    }

    /// Sets a value immediately, and reports any parts of it that have no effect.
    fn apply(&mut self, origin: &SettingOrigin, field: &SettingField, value: &Raw) {
        // In a ConfigMap, one invalid folder must not invalidate the others.
        if field.key == "certificate-folders"
            && origin.is_config_map()
            && let Raw::Text(text) = value
        {
            self.apply_certificate_folders(origin, field.key, text);
            return;
        }

        if field.key == "reject-certificates"
            && origin.is_config_map()
            && let Raw::Text(text) = value
            && Serial::parse_each(text).any(|serial| serial.is_none())
        {
            self.apply_valid_rejections(origin, field.key, text);
            return;
        }

        let ignored = match self.store(field, value) {
            Ok(ignored) => ignored,
            Err(invalid) => {
                self.reject(origin, field.key, invalid.into());
                return;
            }
        };

        self.origins.insert(field.key, origin.clone());
        self.supersede_unusable(field.key);

        if let Some(message) = ignored {
            self.note_no_effect(origin, field.key, message);
        }

        // A valid snippet can still contain directives that are skipped, because they cannot
        // restrict access.
        let unsupported = match field.key {
            "server-snippet" => self.settings.server_snippet.unsupported(),
            "location-snippet" => self.settings.location_snippet.unsupported(),
            _ => Vec::new(),
        };
        for message in unsupported {
            self.warn(Reason::UnsupportedSetting, origin, field.key, message);
        }

        // The rest of `http-snippet` can set `redirect-port`, or contain directives that must be
        // reported.
        if field.key == "http-snippet" {
            for treatment in self.settings.http_snippet.treatments() {
                self.treat(origin, field.key, treatment);
            }
        }
    }

    /// Applies `certificate-folders` entry by entry, so that one invalid entry does not leave a new
    /// pod without the other folders' certificates.
    fn apply_certificate_folders(&mut self, origin: &SettingOrigin, key: &'static str, text: &str) {
        let in_force = self.in_force.map(|settings| &*settings.certificate_folders);
        let (folders, errors) = certificate_folders::read_each(text, in_force.unwrap_or_default());
        self.settings.certificate_folders = folders;
        self.origins.insert(key, origin.clone());

        for message in errors {
            self.notice(
                Severity::Error,
                Reason::InvalidSetting,
                origin,
                key,
                message,
            );
        }
    }

    /// Applies the valid entries of `reject-certificates`, so that a typo in another one does not
    /// make a new pod serve a rejected certificate.
    fn apply_valid_rejections(&mut self, origin: &SettingOrigin, key: &'static str, text: &str) {
        let mut serials = self
            .in_force
            .map_or(Vec::new(), |it| it.reject_certificates.clone());
        for serial in Serial::parse_each(text).flatten() {
            if !serials.contains(&serial) {
                serials.push(serial);
            }
        }
        self.settings.reject_certificates = serials;
        self.origins.insert(key, origin.clone());

        let message = format!(
            "each entry must be {}. The valid ones apply.",
            Serial::EXPECTED
        );
        self.notice(
            Severity::Error,
            Reason::InvalidSetting,
            origin,
            key,
            message,
        );
    }

    /// Parses `value` into the settings. Returns a message if entries of a TLS list were ignored.
    fn store(
        &mut self,
        field: &SettingField,
        value: &Raw,
    ) -> Result<Option<String>, InvalidSettingValue> {
        let filtered = openssl::remove_unsupported(field.key, value)?;
        if snippet::KEYS.contains(&field.key) {
            self.settings.set_snippet(field.key, value)?;
        } else {
            (field.set)(&mut self.settings, &filtered.value)?;
        }
        Ok(filtered.ignored)
    }

    /// Handles an invalid value. It fails the whole load, except in a ConfigMap, where one key must
    /// not affect the others.
    fn reject(&mut self, origin: &SettingOrigin, key: &str, fault: SettingError) {
        let Some(field) = field(key).filter(|_| origin.is_config_map()) else {
            self.problems.push(SettingProblem {
                origin: origin.clone(),
                key: key.into(),
                fault,
            });
            return;
        };

        let fallback = self.fall_back(field);

        // Going on with the shared address could expose a Gateway that was meant to be internal
        // (ADR 102). `None` means that an earlier invalid value has already had that result.
        let addresses = &mut self.settings.gateway_addresses;
        if key == "gateway-addresses"
            && self.in_force.is_some()
            && matches!(addresses, GatewayAddresses::Shared | GatewayAddresses::None)
        {
            *addresses = GatewayAddresses::None;
            let message = format!("{fault}. No Gateway is served, and a new pod does not start.");
            self.notice(
                Severity::Error,
                Reason::InvalidSetting,
                origin,
                key,
                message,
            )
            .effect = Effect::Ignored;
            return;
        }

        if guards::may_restrict(key, &fault) {
            self.report_unusable(Reason::InvalidSetting, origin, key, fault.to_string());
            return;
        }

        let (severity, effect, outcome) = match fallback {
            ValueFallback::Default => (Severity::Warning, Effect::Ignored, "The default is used."),
            ValueFallback::Restrictive => (
                Severity::Error,
                Effect::Unstated,
                "The more restrictive value is used.",
            ),
            ValueFallback::LastValue => (
                Severity::Warning,
                Effect::KeptPrevious,
                "The last value stays in use, but a new pod will not have it.",
            ),
        };
        let message = format!("{fault}. {outcome}");
        self.notice(severity, Reason::InvalidSetting, origin, key, message)
            .effect = effect;
    }

    /// Replaces an invalid value with the current one, or with the default at startup.
    fn fall_back(&mut self, field: &SettingField) -> ValueFallback {
        let default = Settings::default();
        (field.copy)(self.in_force.unwrap_or(&default), &mut self.settings);

        let restrictive = RESTRICTIVE_VALUES.iter().find(|(key, _)| *key == field.key);
        if self.in_force.is_none()
            && let Some((_, value)) = restrictive
            && (field.set)(&mut self.settings, &Raw::Text((*value).into())).is_ok()
        {
            return ValueFallback::Restrictive;
        }

        // The value that was copied above is only worth calling the last value if a new pod, which
        // starts from the default, would not have it too.
        if field.differs(&self.settings, &default) {
            ValueFallback::LastValue
        } else {
            ValueFallback::Default
        }
    }

    fn value_origin(&self, key: &str) -> SettingOrigin {
        self.origins
            .get(key)
            .cloned()
            .unwrap_or(SettingOrigin::Default)
    }

    fn note_no_effect(&mut self, origin: &SettingOrigin, key: &str, message: String) {
        self.notice(
            Severity::Info,
            Reason::SettingWithoutEffect,
            origin,
            key,
            message,
        );
    }

    fn warn(
        &mut self,
        reason: Reason,
        origin: &SettingOrigin,
        key: &str,
        message: String,
    ) -> &mut Notice {
        self.notice(Severity::Warning, reason, origin, key, message)
    }

    fn notice(
        &mut self,
        severity: Severity,
        reason: Reason,
        origin: &SettingOrigin,
        key: &str,
        message: String,
    ) -> &mut Notice {
        let position = self.notices.len();
        self.notices.push(Notice {
            severity,
            reason,
            origin: origin.clone(),
            key: key.into(),
            message,
            effect: Effect::Unstated,
            is_unusable_restriction: false,
        });
        &mut self.notices[position]
    }

    /// Runs the steps that need the values from all sources: applying snippets, and checking the
    /// rules between settings.
    fn finish(mut self) -> Result<LoadedSettings, LoadError> {
        self.apply_snippets();
        self.report_unknown_keys();
        self.check_global_auth();

        // A ConfigMap must not fail the load, so its keys that break a rule fall back first.
        self.remove_invalid_combinations();
        self.resolve_unusable_restrictions();

        for broken in broken_rules(&self.settings) {
            let fault = self.rule_error(broken.key, &broken);
            self.problems.push(SettingProblem {
                origin: self.value_origin(broken.key),
                key: broken.key.into(),
                fault,
            });
        }
        if !self.problems.is_empty() {
            return Err(LoadError::Problems(self.problems));
        }

        for BrokenRule { key, reason } in warnings(&self.settings) {
            let origin = self.value_origin(key);
            self.warn(Reason::DoubtfulSetting, &origin, key, reason.into());
        }
        for (key, message) in unsupported_variables(&self.settings) {
            self.warn(
                Reason::DoubtfulSetting,
                &self.value_origin(key),
                key,
                message,
            );
        }
        Ok(LoadedSettings {
            settings: self.settings,
            notices: self.notices,
            uses_file: self.uses_file,
        })
    }

    /// Reads the `http-snippet` definitions, and then applies the deferred snippets.
    fn apply_snippets(&mut self) {
        let mut snippets = std::mem::take(&mut self.snippets);
        let origin = self.value_origin("http-snippet");
        let texts = snippets
            .iter()
            .map(|deferred| (deferred.field.key, &deferred.value));
        for treatment in self.settings.load_definitions(texts) {
            self.treat(&origin, "http-snippet", treatment);
        }

        // Even an empty server snippet inherits directives.
        let empty = Raw::Text(String::new());
        let _ = self.settings.set_snippet("server-snippet", &empty);

        // The location snippet can use the named locations of the server snippet. The sort is
        // stable, so the sources keep their precedence.
        snippets.sort_by_key(|deferred| {
            snippet::KEYS
                .iter()
                .position(|key| *key == deferred.field.key)
        });
        for deferred in snippets {
            self.apply(&deferred.origin, deferred.field, &deferred.value);
        }
    }

    /// Removes ConfigMap settings that violate rules between settings.
    fn remove_invalid_combinations(&mut self) {
        // Each round takes one key out of `origins`, so the loop ends.
        while let Some((key, broken)) = self.rule_broken_by_config_map() {
            let fault = self.rule_error(key, &broken);
            if let Some(origin) = self.origins.remove(key) {
                self.reject(&origin, key, fault);
            }
        }
    }

    fn rule_broken_by_config_map(&self) -> Option<(&'static str, BrokenRule)> {
        broken_rules(&self.settings)
            .into_iter()
            .find_map(|broken| Some((self.culprit(broken.key)?, broken)))
    }

    /// Returns the ConfigMap setting that violates the rule for `key`: the key itself, or another
    /// one without which the rule is satisfied.
    fn culprit(&self, key: &'static str) -> Option<&'static str> {
        let is_from_config_map = |key: &&str| {
            self.origins
                .get(key)
                .is_some_and(SettingOrigin::is_config_map)
        };
        if is_from_config_map(&key) {
            return Some(key);
        }

        let default = Settings::default();
        for other in self.origins.keys().copied().filter(is_from_config_map) {
            let mut without = self.settings.clone();
            if let Some(field) = field(other) {
                (field.copy)(&default, &mut without);
            }
            if broken_rules(&without).iter().all(|rule| rule.key != key) {
                return Some(other);
            }
        }
        None
    }

    fn rule_error(&self, key: &str, broken: &BrokenRule) -> SettingError {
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

/// These settings are needed to read the ConfigMap, so it cannot set them.
const NEEDED_FOR_CONFIG_MAP: &[&str] = &[
    "source",
    "manifests",
    "kubeconfig",
    "watch-namespace",
    "configmap",
];

/// Settings whose default allows more than another value, each with that value.
const RESTRICTIVE_VALUES: &[(&str, &str)] = &[
    ("admin-local-only", "true"),
    ("allow-external-name", "false"),
    ("allow-shared-hosts", "false"),
    ("allow-snippet-annotations", "false"),
    ("ca-enable-namespaces-by-default", "false"),
    ("ca-ingress-certificates", "false"),
    ("default-certificate-any-host", "false"),
    ("disable-catch-all", "true"),
    ("mesh-close-at-expiry", "true"),
    ("ssl-reject-handshake", "true"),
    ("strict-guards", "true"),
    ("strict-renewals", "true"),
];

/// Returns whether Kubernetes set the variable. For a Service named `portcullis-http`, containers
/// in its namespace get variables such as `PORTCULLIS_HTTP_PORT=tcp://10.0.0.1:80`.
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

#[cfg(test)]
mod tests;
