//! Finds what an unknown key was meant to be. If that is a guard, the key is an unusable
//! restriction (ADR 101).

use portcullis_base::diagnostics::{Effect, Reason};

use super::guards::is_guard;
use super::{Merge, SettingError, SettingOrigin};
use crate::Settings;
use crate::schema::{FIELDS, field};

/// Other names for guards among the settings. Edit distance alone would mistake a denylist for an
/// allowlist.
const SYNONYMS: [(&str, &str); 6] = [
    ("allowlist-source-range", "whitelist-source-range"),
    ("auth-url", "global-auth-url"),
    ("blacklist-source-range", "denylist-source-range"),
    ("blocklist-source-range", "denylist-source-range"),
    ("configuration-snippet", "location-snippet"),
    ("deny-source-range", "denylist-source-range"),
];

/// The guards that exist only as annotations. A test of the annotations checks that none is missing.
const GUARD_ANNOTATIONS: [&str; 20] = [
    "api-key-secret",
    "auth-secret",
    "auth-tls-match-cn",
    "auth-tls-match-san",
    "auth-tls-secret",
    "auth-tls-verify-client",
    "auth-type",
    "fixed-response-status",
    "global-rate-limit",
    "guard-path-variants",
    "jwt-audiences",
    "jwt-issuer",
    "jwt-issuers",
    "jwt-required-claims",
    "limit-connections",
    "limit-rpm",
    "limit-rps",
    "oidc-allow",
    "oidc-issuer",
    "oidc-secret",
];

/// Prefixes that can precede a name without a slash, which ConfigMap keys and variables cannot
/// contain.
const PREFIXES: [&str; 5] = [
    "nginx-ingress-kubernetes-io-",
    "ingress-kubernetes-io-",
    "portcullis-dev-",
    "portcullis-",
    "global-",
];

/// The name that an unknown key spells or nearly spells.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Meant {
    Setting(&'static str),
    GuardAnnotation(&'static str),
}

impl Meant {
    fn of(key: &str) -> Option<Self> {
        let name = key.rsplit('/').next().unwrap_or(key);
        let name = name.to_ascii_lowercase().replace(['_', '.'], "-");

        // Some settings start like a prefix, so the whole name is tried first.
        let mut stripped = PREFIXES.iter().filter_map(|it| name.strip_prefix(it));
        Self::nearest(&name).or_else(|| stripped.find_map(Self::nearest))
    }

    /// Returns the most similar name, if it is close enough to be a typo.
    fn nearest(name: &str) -> Option<Self> {
        let settings = FIELDS.iter().map(|it| (it.key, Self::Setting(it.key)));
        let synonyms = SYNONYMS.map(|(synonym, key)| (synonym, Self::Setting(key)));
        let annotations = GUARD_ANNOTATIONS.map(|it| (it, Self::GuardAnnotation(it)));

        let (edits, meant) = settings
            .chain(synonyms)
            .chain(annotations)
            .map(|(known, meant)| (strsim::osa_distance(known, name), meant))
            .min_by_key(|(edits, _)| *edits)?;

        // Harmless annotations have names close to a guard's, such as `auth-tls-verify-depth`.
        let max_edits = match meant {
            Self::Setting(_) => 1 + name.len() / 5,
            Self::GuardAnnotation(_) => 2,
        };
        (edits <= max_edits).then_some(meant)
    }

    fn is_guard(self) -> bool {
        match self {
            Self::Setting(key) => is_guard(key),
            Self::GuardAnnotation(_) => true,
        }
    }

    fn is_set(self, settings: &Settings) -> bool {
        match self {
            Self::Setting(key) => {
                field(key).is_some_and(|it| it.differs(settings, &Settings::default()))
            }
            Self::GuardAnnotation(_) => false,
        }
    }
}

/// An unknown key in a ConfigMap or the environment. Other sources fail to load with one.
pub(super) struct UnknownKey {
    pub origin: SettingOrigin,
    pub key: String,
    /// The value is empty or `false`, so it could not restrict anything.
    pub is_off: bool,
}

impl Merge<'_> {
    /// Reports the unknown keys. This needs the values from all sources.
    pub(super) fn report_unknown_keys(&mut self) {
        for unknown in std::mem::take(&mut self.unknown_keys) {
            let UnknownKey { origin, key, .. } = &unknown;
            let message = unknown_setting(key).to_string();
            let loses_guard = !unknown.is_off
                && Meant::of(key).is_some_and(|it| it.is_guard() && !it.is_set(&self.settings));

            if !loses_guard {
                self.warn(Reason::UnknownSetting, origin, key, message);
            } else if self.settings.has_strict_guards() {
                self.report_unusable(Reason::UnknownSetting, origin, key, message);
            } else {
                self.warn(Reason::UnknownSetting, origin, key, message)
                    .effect = Effect::Unguarded;
            }
        }
    }
}

/// Returns whether an unknown key spells or nearly spells a guard among the settings or annotations.
pub fn resembles_restriction(unknown: &str) -> bool {
    Meant::of(unknown).is_some_and(Meant::is_guard)
}

/// Returns the setting that `key` spells or nearly spells.
pub(super) fn meant_setting(key: &str) -> Option<&'static str> {
    match Meant::of(key)? {
        Meant::Setting(key) => Some(key),
        Meant::GuardAnnotation(_) => None,
    }
}

pub(super) fn unknown_setting(key: &str) -> SettingError {
    match Meant::of(key) {
        Some(Meant::GuardAnnotation(name)) => SettingError::Annotation { name },
        Some(Meant::Setting(key)) => SettingError::Unknown { nearest: Some(key) },
        None => SettingError::Unknown { nearest: None },
    }
}
