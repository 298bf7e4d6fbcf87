//! Reads the options of one entry. An option that cannot be read may be meant as a guard (an access
//! rule), so it still makes the site fail closed.

use portcullis_base::diagnostics::Reason;
use portcullis_store::annotations::{NGINX_PREFIX, OWN_PREFIX, rows};
use portcullis_store::near_misses::words::nearest;
use portcullis_store::objects::Element;
use serde_json::json;

use super::anchors::aliases_in;
use super::{OptionValue, SiteEntry, SiteMistake};
use crate::sites::SiteTarget;

/// The options that are not annotations: the target, and the `portcullis proxy` flags for it.
pub const TARGET_OPTIONS: [&str; 6] = [
    "to",
    "strip-prefix",
    "preserve-host",
    "target-ca",
    "target-fingerprint",
    "target-name",
];

/// The placeholder for an option value that cannot be read. It differs from the value in any
/// running version.
pub(super) const UNREADABLE: &str = "?";

impl SiteEntry {
    /// Adds each guard whose name occurs in an unreadable `text`, so that the site fails closed.
    pub(super) fn assume_guards_in(&mut self, text: &str, line: u64) {
        for name in guards_in(text) {
            let text = UNREADABLE.into();
            let option = self.options.entry(name.into());
            option.or_insert(OptionValue { text, line });
        }
    }

    /// Adds a guard for an alias that cannot be resolved, and so may stand for any of them. One
    /// suffices for the site to fail closed.
    pub(super) fn assume_some_guard(&mut self, line: u64) {
        self.assume_guards_in("auth-secret", line);
    }

    /// Adds an option, and records a mistake if it is invalid. Even an invalid one is kept, because
    /// it may be meant as a guard.
    pub(super) fn add_option(&mut self, name: &str, value: &Element<'_>, line: u64) {
        // The parser resolves an intact merge key, so this one has a typo.
        if name.contains('<') {
            self.assume_some_guard(line);
        }

        // YAML reads `name:value` without a space as one key. After a space, the colon is that of
        // a URL, and the option lacks its own.
        if let Some((name, text)) = name.split_once(':')
            && !name.contains(' ')
        {
            let message = "add a space after the colon";
            self.mistakes
                .push(SiteMistake::new(name, line, Reason::WrongType, message));
            // After a doubled colon the rest is empty, which would unset a guard.
            let text = if text.is_empty() { UNREADABLE } else { text }.into();
            self.options.insert(name.into(), OptionValue { text, line });
            return;
        }

        let text = annotation_text(name, value);
        if !option_names().any(|known| known == name) {
            // The guard that may be meant is added under its own name, so that the site
            // fails closed.
            let meant = nearest_option(name);
            self.assume_guards_in(meant.unwrap_or(name), line);
            let message = match meant {
                Some(meant) => format!("unknown option; did you mean {meant}?"),
                None => "unknown option; expected to, or an annotation for Ingresses".into(),
            };
            let mistake = SiteMistake::new(name, line, Reason::UnknownField, message);
            self.mistakes.push(mistake);
        } else if text.is_none() {
            // A lost value must not remove an inherited guard.
            let found = value.shape();
            let message = format!("expected a value, found {found}; to unset it, write \"\"");
            let mistake = SiteMistake::new(name, line, Reason::WrongType, message);
            self.mistakes.push(mistake);
        }

        // A map, or a list of maps, may hold options that are nested too deeply.
        if text.is_none() {
            self.assume_guards_in(&json!(value).to_string(), line);
        }

        let text = text.unwrap_or(UNREADABLE.into());
        if name == "to" {
            self.check_target(&text, line);
        }
        self.options.insert(name.into(), OptionValue { text, line });
    }

    /// Records a mistake if `text` is an option or an alias that YAML has read as the target. The
    /// site must then fail closed instead of losing a guard.
    fn check_target(&mut self, text: &str, line: u64) {
        let is_invalid = || SiteTarget::parse(text).is_err();
        // An option without a space after its colon looks like `HOST:PORT`.
        let host = text.split_once(':').map(|(host, _)| host);
        let is_option_name = host.is_some_and(|host| option_names().any(|name| name == host));

        let message = if is_option_name || (guards_in(text).next().is_some() && is_invalid()) {
            self.assume_guards_in(text, line);
            "add a space after the colon of each option"
        } else if aliases_in(text).next().is_some() && is_invalid() {
            self.assume_some_guard(line);
            "remove the characters before the * of the alias"
        } else {
            return;
        };
        self.mistakes
            .push(SiteMistake::new("", line, Reason::WrongType, message));
    }
}

fn option_names() -> impl Iterator<Item = &'static str> {
    TARGET_OPTIONS.into_iter().chain(rows().map(|row| row.name))
}

/// Returns whether `key` is an option, possibly misspelled, and not a host.
pub(super) fn is_option(key: &str) -> bool {
    let name = option_name(key).split(':').next().unwrap_or_default();

    // A scheme resembles no option, and finding that out for each site would slow down the start.
    if ["http", "https"].contains(&name) {
        return false;
    }
    !name.contains(['.', '/']) && nearest(name, option_names()).is_some()
}

/// Returns whether a key with a dot or a slash is still meant as an option.
pub(super) fn is_misspelled_option(key: &str, value: &Element<'_>) -> bool {
    // No option has a map as its value.
    if matches!(value, Element::Map(_)) {
        return false;
    }

    // Without its colon, an option takes its value into the key: `auth-secret users.htpasswd`.
    let has_value = key.contains(char::is_whitespace) || guards_in(key).next().is_some();
    has_value || nearest_option(key).is_some()
}

/// Returns the names of the guards that occur in `text`.
fn guards_in(text: &str) -> impl Iterator<Item = &'static str> {
    let guards = rows().filter(|row| row.is_guard()).map(|row| row.name);
    guards.filter(move |name| text.contains(name))
}

/// Returns the option that the first word of `key` resembles, whatever its prefix.
fn nearest_option(key: &str) -> Option<&'static str> {
    let word = key.split_whitespace().next()?;
    nearest(word.rsplit('/').next()?, option_names())
}

/// Strips the annotation prefix, because an annotation may be pasted with it.
pub(super) fn option_name(key: &str) -> &str {
    match key.split_once('/') {
        Some((OWN_PREFIX | NGINX_PREFIX, name)) if !name.contains('/') => name,
        _ => key,
    }
}

/// Converts the value of the option `name` to annotation text. Returns `None` if that is
/// impossible.
pub(super) fn annotation_text(name: &str, value: &Element<'_>) -> Option<String> {
    let takes_on = || rows().any(|row| row.name == name && row.expects.contains("`on`"));
    match value {
        Element::String(text) => Some(text.to_string()),
        Element::Integer(number) => Some(number.to_string()),
        Element::Number(bits) => Some(f64::from_bits(*bits).to_string()),
        // YAML reads `on` as a boolean.
        Element::Bool(is_on) if takes_on() => Some(if *is_on { "on" } else { "off" }.into()),
        Element::Bool(is_true) => Some(is_true.to_string()),
        Element::List(items) if !items.is_empty() => {
            let texts: Option<Vec<_>> = items
                .iter()
                .map(|item| annotation_text(name, item))
                .collect();
            // Targets are separated by line breaks, because a socket path can contain a comma.
            Some(texts?.join(if name == "to" { "\n" } else { "," }))
        }
        Element::List(_) | Element::Map(_) | Element::Null => None,
    }
}
