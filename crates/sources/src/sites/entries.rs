//! Reads the entries of a `Sites` document as they are written, each with its line and its
//! mistakes.
//!
//! A key with the wrong indentation is an error, but still counts where it was meant. Otherwise a
//! site would be served without its guard.

mod anchors;
mod damaged;

use std::collections::BTreeMap;

use ahash::{AHashMap, AHashSet};
use portcullis_base::diagnostics::{Reason, quoted};
use portcullis_store::annotations::{NGINX_PREFIX, OWN_PREFIX, rows};
use portcullis_store::manifest::ManifestDocument;
use portcullis_store::near_misses::words::nearest;
use portcullis_store::objects::Element;
use serde_json::json;

use self::anchors::{Anchors, names};
pub use self::damaged::{is_continuation, read_continuation};
use super::SiteTarget;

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
const UNREADABLE: &str = "?";

/// An option's value as annotation text, and its line.
#[derive(Clone)]
pub struct OptionValue {
    pub text: String,
    pub line: u64,
}

pub type SiteOptions = BTreeMap<String, OptionValue>;

#[derive(Clone)]
pub struct SiteMistake {
    /// The option's name, or empty if the mistake is in the key or concerns the whole entry.
    pub option: String,
    pub line: u64,
    pub reason: Reason,
    pub message: String,
}

#[derive(Clone)]
pub struct SiteEntry {
    pub key: String,
    pub line: u64,
    pub options: SiteOptions,
    pub mistakes: Vec<SiteMistake>,
}

/// The content of a document.
#[derive(Default)]
pub struct SiteEntries {
    pub list: Vec<SiteEntry>,
    /// The mistakes outside of entries.
    pub mistakes: Vec<SiteMistake>,
}

impl SiteMistake {
    pub fn new(option: &str, line: u64, reason: Reason, message: impl Into<String>) -> Self {
        Self {
            option: option.into(),
            line,
            reason,
            message: message.into(),
        }
    }
}

/// Reads a `Sites` document, even if its kind is misspelled or its YAML is broken. Returns `None`
/// for a document of another kind.
pub fn read(document: &ManifestDocument<'_>) -> Option<SiteEntries> {
    let is_meant = match &document.content {
        Ok(element) => match element.get_str("kind") {
            // A document with a `spec` is a Kubernetes object whose kind only resembles `Sites`.
            Some(kind) => {
                nearest(kind.trim(), ["Sites"]).is_some() && element.get("spec").is_none()
            }
            None => element.get("sites").is_some(),
        },
        // A document over the parser's limits must not be parsed again entry by entry.
        Err(fault) if fault.reason == Reason::TooComplex => false,
        Err(_) => {
            let mut lines = document.text.lines();
            lines.any(|line| line.starts_with("sites:") || line.starts_with("kind: Sites"))
        }
    };
    if !is_meant {
        return None;
    }

    let mut reader = SitesReader::new(document);
    let fault = match &document.content {
        Ok(element) => {
            reader.add_document(element);
            reader.layout_fault(element, document.text)
        }
        Err(fault) => Some(SiteMistake::new(
            "",
            fault.line,
            fault.reason,
            fault.problem,
        )),
    };
    if let Some(fault) = fault {
        reader.read_by_lines(fault);
    }
    Some(reader.finish())
}

struct SitesReader<'a> {
    lines: Vec<&'a str>,
    first_line: u64,
    /// The index of the first line that starts with each key.
    by_key: AHashMap<&'a str, usize>,
    /// The hosts of the keys that have a path.
    hosts_with_paths: AHashSet<&'a str>,
    entries: SiteEntries,
    /// Misplaced options before the first entry, which may be meant for every entry.
    for_all: SiteOptions,
    /// The first misplaced option after an entry.
    misplaced: Option<SiteMistake>,
    anchors: Anchors,
}

impl<'a> SitesReader<'a> {
    fn new(document: &ManifestDocument<'a>) -> Self {
        let lines: Vec<_> = document.text.lines().collect();
        let keys = lines.iter().map(|line| leading_key(line)).enumerate();
        let by_key: AHashMap<_, _> = keys.rev().map(|(index, key)| (key, index)).collect();
        let paths = by_key.keys().filter_map(|key| key.split_once('/'));
        Self {
            hosts_with_paths: paths.map(|(host, _)| host).collect(),
            by_key,
            lines,
            first_line: document.line,
            entries: SiteEntries::default(),
            for_all: SiteOptions::new(),
            misplaced: None,
            anchors: Anchors::default(),
        }
    }

    fn finish(mut self) -> SiteEntries {
        for (name, written) in self.for_all {
            for entry in &mut self.entries.list {
                entry.mistakes.push(misplaced_option(&name, written.line));
                entry.options.insert(name.clone(), written.clone());
            }
        }
        self.entries
    }

    fn add_document(&mut self, document: &Element<'_>) {
        for (key, value) in members(document) {
            match key {
                "sites" if matches!(value, Element::Map(_)) => self.add_entries(value, None),
                "sites" | "site" => {
                    let message = "expected sites: and below it lines such as example.com: 3000";
                    let line = self.line_of(key, None);
                    let mistake = SiteMistake::new("", line, Reason::WrongType, message);
                    self.entries.mistakes.push(mistake);
                    for item in value.items_at([]).iter().chain([value]) {
                        self.add_entries(item, None);
                    }
                }
                // Keys with `x-` hold anchors, as in a Compose file.
                _ if ["kind", "apiVersion"].contains(&key) || key.starts_with("x-") => {}
                _ => self.add_misplaced(key, value, None),
            }
        }
    }

    fn add_entries(&mut self, entries: &Element<'_>, index: Option<usize>) {
        for (key, value) in members(entries) {
            if is_option(key) {
                self.add_misplaced(key, value, index);
            } else {
                self.add_entry(key, value, index);
            }
        }
    }

    /// Records a key with the wrong indentation as a mistake, and applies it where it was probably
    /// meant.
    fn add_misplaced(&mut self, key: &str, value: &Element<'_>, index: Option<usize>) {
        let line = self.line_of(key, index);
        if !is_option(key) {
            let position = self.entries.list.len();
            self.add_entry(key, value, index);
            let message = "check the indentation: a site belongs directly under sites";
            let mistake = SiteMistake::new("", line, Reason::UnknownField, message);
            self.entries.list[position].mistakes = vec![mistake];
            return;
        }

        let name = option_name(key).split(':').next().unwrap_or_default();
        let text = annotation_text(name, value).unwrap_or(UNREADABLE.into());
        let options = match self.entries.list.last_mut() {
            Some(entry) => {
                entry.mistakes.push(misplaced_option(name, line));
                self.misplaced.get_or_insert(misplaced_option(name, line));
                &mut entry.options
            }
            None => &mut self.for_all,
        };
        options.insert(name.into(), OptionValue { text, line });
    }

    /// Adds the entry for one site. Its value is either a target or a map of options.
    fn add_entry(&mut self, key: &str, value: &Element<'_>, index: Option<usize>) {
        let line = self.line_of(key, index);
        let mut entry = SiteEntry::new(key, line);
        // A key that lacks its colon swallows the name of the first option.
        if let Some((_, rest)) = key.split_once([' ', '{']) {
            entry.assume_guards_in(rest, line);
        }

        let mut nested = Vec::new();
        let options: Vec<_> = match value {
            Element::Map(_) => members(value).collect(),
            Element::Null => Vec::new(),
            target => vec![("to", target)],
        };
        for (key, value) in options {
            let line = self.line_of_option(key, line);

            // A key that looks like a host or a path is another site, indented too far.
            if self.is_site(key) && !is_misspelled_option(key, value) {
                nested.push((key, value, (line - self.first_line) as usize));
            } else {
                entry.add_option(option_name(key), value, line);
            }
        }

        self.entries.list.push(entry);
        for (key, value, index) in nested {
            self.add_misplaced(key, value, Some(index));
        }
    }

    /// Returns whether a key in the place of an option looks like a host or a path.
    fn is_site(&self, key: &str) -> bool {
        (key.contains(['.', '/']) || self.hosts_with_paths.contains(key)) && !is_option(key)
    }

    /// Returns the line number of `key`. `index` is the position of its line, if that is known.
    fn line_of(&self, key: &str, index: Option<usize>) -> u64 {
        let found = self.by_key.get(key).or(self.by_key.get(leading_key(key)));
        let index = index.or(found.copied());
        self.first_line + index.unwrap_or_default() as u64
    }

    /// Returns the line number of an option among the lines nested under `entry`, or else the
    /// entry's own.
    fn line_of_option(&self, key: &str, entry: u64) -> u64 {
        let mut lines = self.lines.iter().skip((entry - self.first_line) as usize);
        let depth = lines.next().map_or(0, |line| indentation(line));
        let mut nested =
            lines.take_while(|line| indentation(line) > depth || line.trim().is_empty());
        let position = nested.position(|line| leading_key(line) == key);
        position.map_or(entry, |position| entry + 1 + position as u64)
    }
}

impl SiteEntry {
    fn new(key: &str, line: u64) -> Self {
        Self {
            key: key.into(),
            line,
            options: SiteOptions::new(),
            mistakes: Vec::new(),
        }
    }

    /// Adds each guard whose name occurs in an unreadable `text`, so that the site fails closed.
    fn assume_guards_in(&mut self, text: &str, line: u64) {
        for name in guards_in(text) {
            let text = UNREADABLE.into();
            let option = self.options.entry(name.into());
            option.or_insert(OptionValue { text, line });
        }
    }

    /// Adds a guard for an alias that cannot be resolved, and so may stand for any of them. One
    /// suffices for the site to fail closed.
    fn assume_some_guard(&mut self, line: u64) {
        self.assume_guards_in("auth-secret", line);
    }

    /// Adds an option, and records a mistake if it is invalid. Even an invalid one is kept, because
    /// it may be meant as a guard.
    fn add_option(&mut self, name: &str, value: &Element<'_>, line: u64) {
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
    /// site must then fail closed instead of losing a guard (an access rule).
    fn check_target(&mut self, text: &str, line: u64) {
        let is_invalid = || SiteTarget::parse(text).is_err();
        // An option without a space after its colon looks like `HOST:PORT`.
        let host = text.split_once(':').map(|(host, _)| host);
        let is_option = host.is_some_and(|host| option_names().any(|name| name == host));

        let message = if is_option || (guards_in(text).next().is_some() && is_invalid()) {
            self.assume_guards_in(text, line);
            "add a space after the colon of each option"
        } else if names(text, '*').next().is_some() && is_invalid() {
            self.assume_some_guard(line);
            "remove the characters before the * of the alias"
        } else {
            return;
        };
        self.mistakes
            .push(SiteMistake::new("", line, Reason::WrongType, message));
    }
}

fn misplaced_option(name: &str, line: u64) -> SiteMistake {
    let message = format!(
        "check the indentation: {} belongs under a site",
        quoted(name)
    );
    SiteMistake::new(name, line, Reason::UnknownField, message)
}

fn option_names() -> impl Iterator<Item = &'static str> {
    TARGET_OPTIONS.into_iter().chain(rows().map(|row| row.name))
}

/// Returns whether `key` is an option, possibly misspelled, and not a host.
fn is_option(key: &str) -> bool {
    let name = option_name(key).split(':').next().unwrap_or_default();

    // A scheme resembles no option, and finding that out for each site would slow down the start.
    if ["http", "https"].contains(&name) {
        return false;
    }
    !name.contains(['.', '/']) && nearest(name, option_names()).is_some()
}

/// Returns whether a key with a dot or a slash is still meant as an option.
fn is_misspelled_option(key: &str, value: &Element<'_>) -> bool {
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
fn option_name(key: &str) -> &str {
    match key.split_once('/') {
        Some((OWN_PREFIX | NGINX_PREFIX, name)) if !name.contains('/') => name,
        _ => key,
    }
}

/// Converts the value of the option `name` to annotation text. Returns `None` if that is
/// impossible.
fn annotation_text(name: &str, value: &Element<'_>) -> Option<String> {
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

fn members<'e>(element: &'e Element<'_>) -> impl Iterator<Item = (&'e str, &'e Element<'e>)> {
    let entries = match element {
        Element::Map(entries) => &entries[..],
        _ => &[],
    };
    entries.iter().map(|(key, value)| (&**key, value))
}

fn indentation(line: &str) -> usize {
    line.len() - line.trim_start().len()
}

/// Returns the words of a line, without its brackets, commas and comment.
fn words(line: &str) -> impl Iterator<Item = &str> {
    let all = line.split(|c: char| c.is_whitespace() || ",{}[]".contains(c));
    all.take_while(|word| !word.starts_with('#'))
}

/// Returns the key with which `text` starts, without quotes.
fn leading_key(text: &str) -> &str {
    let text = text.trim_start_matches([' ', '\t', '-']);
    let word = text.split_whitespace().next().unwrap_or_default();
    let word = word.split('{').next().unwrap_or_default();
    let key = word.rsplit_once(':').map_or(word, |(key, _)| key);
    key.trim_matches(['"', '\''])
}
