//! Reads the entries of a `Sites` document as they are written, each with its line and its
//! mistakes.
//!
//! A key with the wrong indentation is an error, but still counts where it was meant. Otherwise a
//! site would be served without its guard.
//!
//! `options` reads the options of one entry. `damaged` takes over if the parsed document is missing
//! or misleading, and `anchors` tells it what an alias stands for.

mod anchors;
mod damaged;
mod options;

use std::collections::BTreeMap;

use ahash::{AHashMap, AHashSet};
use portcullis_base::diagnostics::{Reason, quoted};
use portcullis_store::manifest::ManifestDocument;
use portcullis_store::near_misses::words::nearest;
use portcullis_store::objects::Element;

use self::anchors::{Anchors, anchors_in};
pub use self::damaged::{is_continuation, read_continuation};
pub use self::options::TARGET_OPTIONS;
use self::options::{UNREADABLE, annotation_text, is_misspelled_option, is_option, option_name};
use super::SiteTarget;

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
    /// Whether the entry only suffers from a mistake that is somewhere else.
    is_consequence: bool,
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
            is_consequence: false,
        }
    }
}

/// Reads a `Sites` document, even if its kind is misspelled or its YAML is broken. Returns `None`
/// for a document of another kind.
pub fn read(document: &ManifestDocument<'_>) -> Option<SiteEntries> {
    if !is_meant_as_sites(document) {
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

fn is_meant_as_sites(document: &ManifestDocument<'_>) -> bool {
    match &document.content {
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
    }
}

struct SitesReader<'a> {
    lines: Vec<&'a str>,
    first_line: u64,
    /// The index of the first line that starts with each key.
    by_key: AHashMap<&'a str, usize>,
    /// The hosts of the keys that have a path.
    hosts_with_paths: AHashSet<&'a str>,
    anchor_names: AHashSet<&'a str>,
    entries: SiteEntries,
    /// Misplaced options before the first entry, which may be meant for every entry.
    for_all: SiteOptions,
    /// The first misplaced option after an entry, which is a reason to read the lines instead.
    misplaced: Option<SiteMistake>,
    /// The anchors so far, while the document is read by its lines.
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
            anchor_names: anchors_in(document.text).collect(),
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
            Element::String(name) if self.is_bare_alias(name) => {
                let message = format!("write * before {} to use that anchor", quoted(name));
                let mistake = SiteMistake::new("", line, Reason::WrongType, message);
                entry.mistakes.push(mistake);
                entry.assume_some_guard(line);
                Vec::new()
            }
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

    /// Returns whether a site's value is an alias without its `*`.
    fn is_bare_alias(&self, value: &str) -> bool {
        self.anchor_names.contains(value) && SiteTarget::parse(value).is_err()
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
}

fn misplaced_option(name: &str, line: u64) -> SiteMistake {
    let message = format!(
        "check the indentation: {} belongs under a site",
        quoted(name)
    );
    SiteMistake::new(name, line, Reason::UnknownField, message)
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
