//! Detects misspelled keys. In a ConfigMap, a misspelled key that was meant to restrict access is
//! an unenforced guard (ADR 101).

use portcullis_base::diagnostics::{Detail, Effect, Reason, Severity};

use super::{CLOSED, Merge, is_restriction};
use crate::Settings;
use crate::field::SettingField;
use crate::schema::{FIELDS, field};

/// Annotations whose equivalent setting has a different name.
const ANNOTATION_ALIASES: [(&str, &str); 2] = [
    ("allowlist-source-range", "whitelist-source-range"),
    ("allowlist-source-ranges", "whitelist-source-range"),
];

impl Merge<'_> {
    /// Treats unknown ConfigMap keys that resemble a restriction as unenforced guards. A setting
    /// covers all routes, so with `strict-guards` they all fail closed.
    pub(super) fn check_misspelled_restrictions(&mut self) {
        let default = Settings::default();
        for notice in &mut self.notices {
            // Outside a ConfigMap, an unknown key fails the whole load, so nothing is served
            // unprotected.
            if notice.reason != Reason::UnknownSetting || !notice.origin.is_config_map() {
                continue;
            }

            // The key resembles no setting that restricts access, so ignoring it is safe.
            let Some(meant) = meant_restriction(&notice.key).and_then(field) else {
                continue;
            };

            // The intended setting is set too, so the restriction is enforced.
            if meant.differs(&self.settings, &default) {
                continue;
            }

            if self.settings.has_strict_guards() {
                self.settings
                    .unenforced_restrictions
                    .push(notice.key.clone());
                notice.severity = Severity::Error;
                notice.effect = Effect::UNAVAILABLE;

                let mut message = Detail::from(&notice.message);
                message.add_sentence(CLOSED);
                notice.message = message.to_string();
            } else {
                // Without `strict-guards`, the routes stay open and the notice only reports the
                // missing restriction.
                notice.effect = Effect::Unguarded;
            }
        }
    }
}

/// Returns whether an unknown key is probably a misspelled setting that restricts access.
pub fn resembles_restriction(unknown: &str) -> bool {
    meant_restriction(unknown).is_some()
}

fn meant_restriction(key: &str) -> Option<&'static str> {
    if let Some((_, setting)) = ANNOTATION_ALIASES.iter().find(|(name, _)| *name == key) {
        return Some(setting);
    }
    nearest(key).filter(|meant| is_restriction(meant))
}

/// Returns the most similar key, if it is close enough to be a typo.
pub(super) fn nearest(unknown: &str) -> Option<&'static str> {
    let distance = |field: &SettingField| strsim::damerau_levenshtein(field.key, unknown);
    let (closest, edits) = FIELDS
        .iter()
        .map(|field| (field, distance(field)))
        .min_by_key(|(_, edits)| *edits)?;
    (edits <= 1 + unknown.len() / 5).then_some(closest.key)
}
