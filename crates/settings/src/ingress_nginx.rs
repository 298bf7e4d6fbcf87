//! ingress-nginx ConfigMap keys and flags that are not Portcullis settings.
//!
//! Keys that configure nginx internals are accepted with a notice, and keys whose effect is missing
//! with a warning. Keys that restrict access are unusable restrictions, because ignoring them
//! would leave the gateway more open than intended.

mod flags;
mod keys;
mod snippet;

use std::borrow::Cow;

pub use flags::INGRESS_NGINX_DEFAULTS;
pub(super) use flags::{DEFAULTS, FlagArity, all as all_flags};
use portcullis_snippets::{modsecurity, name_pattern};
pub(super) use snippet::{HttpParts, is_harmless};

use super::field::SettingUnit;
use super::value::{Raw, SettingScalar};

/// How a key or flag is handled.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KeyTreatment {
    /// An alias for this setting and value.
    SameAs(&'static str, Raw),
    /// Not needed, for this reason.
    NotNeeded(&'static str),
    /// Not supported, for this reason.
    Unsupported(Cow<'static, str>),
    /// The value is invalid. The text describes the expected value.
    Invalid(&'static str),
    /// Restricts access, but is not enforced.
    Unenforced(Cow<'static, str>),
}

/// A row in the key and flag tables. Applying it to a value gives a [`KeyTreatment`].
#[derive(Clone, Copy, Debug)]
enum KeyRule {
    NotNeeded(&'static str),
    /// Not supported. The first text is the value that matches how Portcullis behaves, which needs
    /// no warning.
    Unsupported(&'static str, &'static str),
    /// Like `Unsupported`, but `false` has an effect too. The listed values match how Portcullis
    /// behaves.
    Differs(&'static [&'static str], &'static str),
    /// An alias for a setting. The text describes its valid values.
    Expects(&'static str),
    /// ModSecurity rules, with one message for detection-only rules and one for all others.
    Firewall(&'static str, &'static str),
    /// nginx configuration that applies to no route.
    UnrelatedSnippet,
}

impl KeyRule {
    /// Decides what to report for `value`. A value that matches the gateway's own behavior needs no
    /// warning.
    fn apply(self, value: &Raw) -> KeyTreatment {
        match self {
            Self::NotNeeded(why) => KeyTreatment::NotNeeded(why),
            Self::Differs(own_behavior, _)
                if is(value, "") || own_behavior.iter().any(|own| is(value, own)) =>
            {
                KeyTreatment::NotNeeded("this is the default behavior")
            }
            Self::Differs(_, why) => KeyTreatment::Unsupported(why.into()),
            // For the remaining rules, switching a missing feature off needs no warning.
            _ if is_off(value) => KeyTreatment::NotNeeded("it is always off"),
            Self::Unsupported(own_behavior, _) if is(value, own_behavior) => {
                KeyTreatment::NotNeeded("this is the default behavior")
            }
            Self::Unsupported(_, why) => KeyTreatment::Unsupported(why.into()),
            Self::Expects(expected) => KeyTreatment::Invalid(expected),
            // ModSecurity never runs. Rules that only log can be ignored, but ignoring any others
            // could allow requests that they deny.
            Self::Firewall(why, _) if modsecurity::only_detects(&value.to_string()) => {
                KeyTreatment::Unsupported(why.into())
            }
            Self::Firewall(_, why) => KeyTreatment::Unenforced(why.into()),
            Self::UnrelatedSnippet => {
                KeyTreatment::Unsupported(snippet::never_executed(&value.to_string()).into())
            }
        }
    }
}

/// Looks up a key from the ConfigMap or the settings file.
pub(super) fn key(key: &str, value: &Raw) -> Option<KeyTreatment> {
    keys::alias(key, value).or_else(|| find(keys::KEYS, key).map(|rule| rule.apply(value)))
}

/// Looks up a flag.
pub(super) fn flag(flag: &str, value: &Raw) -> Option<KeyTreatment> {
    flags::alias(flag, value).or_else(|| flags::rule(flag).map(|rule| rule.apply(value)))
}

/// Finds the rule for `key`. Names in the table can end with `*`.
fn find(table: &[(&str, KeyRule)], key: &str) -> Option<KeyRule> {
    table
        .iter()
        .find(|(name, _)| name_pattern::matches(name, key))
        .map(|(_, rule)| *rule)
}

fn is(value: &Raw, text: &str) -> bool {
    matches!(value, Raw::Text(value) if value.trim().eq_ignore_ascii_case(text))
}

/// Returns whether the value turns the feature off.
pub(super) fn is_off(value: &Raw) -> bool {
    match value {
        Raw::Text(text) => {
            let text = text.trim();
            text.is_empty() || text == "off" || bool::read(text, SettingUnit::None) == Some(false)
        }
        Raw::List(items) => items.is_empty(),
        Raw::Map(entries) => entries.is_empty(),
    }
}

#[cfg(test)]
mod tests;
