//! What happens if a restriction is unusable (ADR 12).
//!
//! A gateway does not start with an unusable restriction, so the mistake stops a rollout. A running
//! gateway keeps the restrictions that it has, so the mistake does not stop the site.

use portcullis_base::diagnostics::{Detail, Effect, Reason, Severity};

use super::guards::removed_guards;
use super::misspelled::meant_setting;
use super::{Merge, SettingOrigin};
use crate::Settings;
use crate::schema::FIELDS;

/// Returns the first invalid `global-auth-*` setting, and what it must be. These settings have the
/// syntax of annotations, whose parsers are in a crate that depends on this one.
pub type GlobalAuthCheck = fn(&Settings) -> Result<(), (String, String)>;

/// The snippets, and the settings that define their variables.
const SNIPPETS: &[&str] = &[
    "http-snippet",
    "server-snippet",
    "location-snippet",
    "use-geoip2",
    "maxmind-edition-ids",
    "geoip2-dir",
];

/// Returns whether the last good value of `key` is only safe with that of `other`.
fn is_kept_with(key: &str, other: &str) -> bool {
    match key {
        "proxy-real-ip-cidr" => other == key || other == "use-proxy-protocol",
        _ if key.starts_with("global-auth-") => other.starts_with("global-auth-"),
        _ if SNIPPETS.contains(&key) => SNIPPETS.contains(&other),
        _ => other == key,
    }
}

impl Merge<'_> {
    /// Reports a key that is meant to restrict access, but cannot be enforced.
    pub(super) fn report_unusable(
        &mut self,
        reason: Reason,
        origin: &SettingOrigin,
        key: &str,
        message: String,
    ) {
        self.notice(Severity::Error, reason, origin, key, message)
            .is_unusable_restriction = true;
    }

    /// Leaves only a warning about the unusable values of `key`, because a source with higher
    /// precedence has replaced them.
    pub(super) fn supersede_unusable(&mut self, key: &str) {
        for notice in &mut self.notices {
            if notice.is_unusable_restriction && notice.key == key {
                notice.is_unusable_restriction = false;
                notice.severity = Severity::Warning;
            }
        }
    }

    pub(super) fn check_global_auth(&mut self) {
        if let Some((key, expected)) = self.invalid_global_auth() {
            let origin = self.value_origin(&key);
            let message = format!("must be {expected}");
            self.report_unusable(Reason::InvalidSetting, &origin, &key, message);
        }
    }

    fn invalid_global_auth(&self) -> Option<(String, String)> {
        let check = self.global_auth_check?;
        check(&self.settings).err()
    }

    /// Decides what the unusable restrictions lead to, once all of them are known.
    pub(super) fn resolve_unusable_restrictions(&mut self) {
        let (effect, outcome) = match self.in_force {
            Some(_) => (Effect::KeptPrevious, KEPT),
            None => (Effect::Unstated, NOT_STARTED),
        };

        let mut keys = Vec::new();
        for notice in &mut self.notices {
            if !notice.is_unusable_restriction {
                continue;
            }
            let mut message = Detail::from(&notice.message);
            message.add_sentence(outcome);
            notice.message = message.to_string();
            notice.effect = effect;

            if !keys.contains(&notice.key) {
                keys.push(notice.key.clone());
            }
        }
        if keys.is_empty() {
            return;
        }

        match self.in_force {
            Some(in_force) => self.keep_restrictions(in_force, &keys),
            None => self.settings.unenforced_restrictions.extend(keys),
        }
    }

    /// Restores the values that depend on the `unusable` keys. All other changes apply.
    fn keep_restrictions(&mut self, in_force: &Settings, unusable: &[String]) {
        // An unusable key can be the replacement for a restriction that the same edit removed, as
        // when a key is renamed.
        for key in removed_guards(in_force, &self.settings) {
            self.keep(key, in_force, unusable);
        }
        for key in unusable.iter().filter_map(|key| meant_setting(key)) {
            self.keep(key, in_force, unusable);
        }

        // External authentication can read the snippets' variables, so the old version of one may
        // not fit the new version of the other.
        if self.invalid_global_auth().is_some() {
            self.keep("global-auth-url", in_force, unusable);
            self.keep("http-snippet", in_force, unusable);
        }
    }

    /// Restores `key` and the settings that belong to it, and reports each valid change that this
    /// delays.
    fn keep(&mut self, key: &str, in_force: &Settings, unusable: &[String]) {
        for field in FIELDS.iter().filter(|it| is_kept_with(key, it.key)) {
            let has_changed = field.differs(in_force, &self.settings);
            (field.copy)(in_force, &mut self.settings);

            if has_changed && !unusable.iter().any(|key| key == field.key) {
                let message = format!(
                    "keeps its last value until you correct {}",
                    unusable.join(", ")
                );
                let origin = self.value_origin(field.key);
                self.notice(
                    Severity::Warning,
                    Reason::SettingsRejected,
                    &origin,
                    field.key,
                    message,
                )
                .effect = Effect::KeptPrevious;
            }
        }
    }
}

const NOT_STARTED: &str = "A new gateway or pod does not start until this is corrected.";
const KEPT: &str = "The previous restrictions stay in effect, but a new gateway or pod does not \
                    start until this is corrected.";

#[cfg(test)]
mod tests;
