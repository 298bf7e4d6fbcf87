//! The settings that restrict access.

use super::SettingError;
use crate::schema::field;
use crate::{Settings, openssl};

/// Settings without which more requests get through.
const RESTRICTIONS: &[&str] = &[
    "whitelist-source-range",
    "denylist-source-range",
    "block-cidrs",
    "block-user-agents",
    "block-referers",
    "server-snippet",
    "location-snippet",
    "annotations-risk-level",
    "global-auth-url",
];

/// Settings that deny no request, but whose default can admit a client that another value keeps
/// out. For example, an empty `proxy-real-ip-cidr` trusts every PROXY protocol header.
const SAFEGUARDS: &[&str] = &[
    "gateway-addresses",
    "ingress-nginx-behavior",
    "proxy-real-ip-cidr",
    "ssl-protocols",
];

/// Returns whether removing the setting would let more requests through.
pub fn is_restriction(key: &str) -> bool {
    RESTRICTIONS.contains(&key)
}

/// Returns whether a gateway must not start if the setting is lost.
pub(super) fn is_guard(key: &str) -> bool {
    is_restriction(key) || SAFEGUARDS.contains(&key)
}

/// Returns whether the invalid value may be meant to deny something that the default allows.
pub(super) fn may_restrict(key: &str, fault: &SettingError) -> bool {
    match (key, fault) {
        ("ssl-protocols" | "ssl-ciphers", SettingError::Invalid(invalid)) => {
            openssl::may_be_strict(key, invalid)
        }
        _ => is_guard(key),
    }
}

/// Returns the keys of the settings that restricted access `before` and are empty `now`.
pub fn removed_restrictions(before: &Settings, now: &Settings) -> Vec<&'static str> {
    if std::ptr::eq(before, now) {
        return Vec::new();
    }
    removed(RESTRICTIONS, before, now)
}

/// Like [`removed_restrictions`], for every setting that can be or hold a guard.
pub(super) fn removed_guards(before: &Settings, now: &Settings) -> Vec<&'static str> {
    let keys = [RESTRICTIONS, SAFEGUARDS, &["http-snippet"]].concat();
    removed(&keys, before, now)
}

fn removed(keys: &[&str], before: &Settings, now: &Settings) -> Vec<&'static str> {
    let default = Settings::default();
    keys.iter()
        .filter_map(|key| field(key))
        .filter(|field| field.differs(before, &default) && !field.differs(now, &default))
        .map(|field| field.key)
        .collect()
}
