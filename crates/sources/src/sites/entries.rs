//! Reads the entries of a `Sites` document as they are written, each with its line.
//!
//! Only the shape is checked here. Options become annotations, and are judged as such.

use std::collections::BTreeMap;
use std::sync::Arc;

use ahash::AHashMap;
use portcullis_base::diagnostics::{Reason, quoted};
use portcullis_store::annotations::{NGINX_PREFIX, OWN_PREFIX, rows};
use portcullis_store::manifest::{ManifestDocument, with_written_scalars};
use portcullis_store::near_misses::words::nearest;
use portcullis_store::objects::Element;

use super::{SiteLocation, SiteTarget, headers};

/// The options that describe the target, like the flags of `portcullis proxy`.
pub const TARGET_OPTIONS: [&str; 8] = [
    "to",
    "files",
    "fallback",
    "strip-prefix",
    "preserve-host",
    "target-ca",
    "target-fingerprint",
    "target-name",
];

/// An option's value as annotation text, and its line.
#[derive(Clone)]
pub struct OptionValue {
    pub text: Arc<str>,
    pub line: u64,
}

pub type SiteOptions = BTreeMap<Arc<str>, OptionValue>;

#[derive(Clone)]
pub struct SiteEntry {
    pub location: SiteLocation,
    pub line: u64,
    pub options: SiteOptions,
}

pub struct SiteMistake {
    /// The site's key, or empty for a mistake outside of entries.
    pub site: String,
    /// The option's name, or empty if the mistake concerns the whole entry.
    pub option: String,
    pub line: u64,
    pub reason: Reason,
    pub message: String,
}

/// The content of a document.
#[derive(Default)]
pub struct SiteEntries {
    pub list: Vec<SiteEntry>,
    pub mistakes: Vec<SiteMistake>,
}

impl SiteEntry {
    /// Creates a mistake in `option`, or in the whole entry if that is empty.
    pub fn mistake(&self, option: &str, reason: Reason, message: impl Into<String>) -> SiteMistake {
        SiteMistake {
            site: self.location.to_string(),
            option: option.into(),
            line: self.options.get(option).map_or(self.line, |it| it.line),
            reason,
            message: message.into(),
        }
    }

    pub fn texts(&self) -> impl Iterator<Item = (&str, &str)> {
        self.options.iter().map(|(name, it)| (&**name, &*it.text))
    }
}

/// Reads a `Sites` document. Returns `None` for a document of another kind, or with a syntax error.
pub fn read(document: &ManifestDocument<'_>) -> Option<SiteEntries> {
    let element = document.content.as_ref().ok()?;
    let is_site_file = match element.get_str("kind") {
        // A document with a `spec` is a Kubernetes object whose kind only resembles `Sites`.
        Some(kind) => nearest(kind.trim(), ["Sites"]).is_some() && element.get("spec").is_none(),
        None => element.get("sites").is_some(),
    };
    if !is_site_file {
        return None;
    }

    let written = with_written_scalars(document.text, element);
    let mut reader = SitesReader::new(document);
    reader.add_document(written.as_ref().unwrap_or(element));
    Some(reader.entries)
}

/// Returns a document that has only `entries`.
pub fn to_document(entries: &[SiteEntry]) -> Element<'_> {
    let sites = entries.iter().map(|entry| {
        let options = entry
            .texts()
            .map(|(name, text)| (name.into(), Element::text(text)));
        (
            entry.location.to_string().into(),
            Element::Map(options.collect()),
        )
    });
    Element::map([
        ("kind", Element::text("Sites")),
        ("sites", Element::Map(sites.collect())),
    ])
}

struct SitesReader<'a> {
    lines: Vec<&'a str>,
    first_line: u64,
    /// The index of the least indented line that starts with each key.
    by_key: AHashMap<&'a str, usize>,
    entries: SiteEntries,
}

impl<'a> SitesReader<'a> {
    fn new(document: &ManifestDocument<'a>) -> Self {
        let lines: Vec<_> = document.text.lines().collect();
        let mut by_key = AHashMap::new();
        for (index, line) in lines.iter().enumerate() {
            let known = by_key.entry(leading_key(line)).or_insert(index);
            if indentation(line) < indentation(lines[*known]) {
                *known = index;
            }
        }
        Self {
            by_key,
            lines,
            first_line: document.line,
            entries: SiteEntries::default(),
        }
    }

    fn add_document(&mut self, document: &Element<'_>) {
        const EXPECTED: &str = "expected sites: and below it lines such as example.com: 3000";

        for (key, value) in members(document) {
            let line = self.line_of(key);
            match (key, value) {
                ("sites", Element::Map(_) | Element::Null) => {
                    for (key, value) in members(value) {
                        self.add_entry(key, value);
                    }
                }
                ("sites" | "site", _) => self.reject("", line, Reason::WrongType, EXPECTED),
                // Keys with `x-` hold anchors, as in a Compose file.
                _ if ["kind", "apiVersion"].contains(&key) || key.starts_with("x-") => {}
                _ => self.reject("", line, Reason::UnknownField, misplaced(key)),
            }
        }

        let is_cut_off = members(document).all(|(key, _)| key != "sites");
        if is_cut_off && self.entries.mistakes.is_empty() {
            self.reject("", self.first_line, Reason::MissingField, EXPECTED);
        }

        // YAML reads `<<: &name` as an empty merge, which would drop the options that were meant.
        let is_anchor = |line: &&str| line.trim_start().starts_with("<<: &");
        if let Some(index) = self.lines.iter().position(is_anchor) {
            let message = "write * instead of & to use an anchor";
            self.reject(
                "",
                self.first_line + index as u64,
                Reason::WrongType,
                message,
            );
        }
    }

    /// Adds the entry for one site. Its value is either a target or a map of options.
    fn add_entry(&mut self, key: &str, value: &Element<'_>) {
        let line = self.line_of(key);
        // `files` is also a plausible name for a machine.
        let is_target = |text: String| SiteTarget::parse(&text).is_ok();
        let is_host = nearest(key, ["files", "fallback"]).is_some()
            && (matches!(value, Element::Map(_)) || scalars(key, value).is_some_and(is_target));
        if is_option(key) && !is_host || key == "sites" {
            return self.reject("", line, Reason::UnknownField, misplaced(key));
        }
        let location = match SiteLocation::parse(key) {
            Ok(location) => location,
            Err(message) => return self.reject(key, line, Reason::InvalidHost, message),
        };

        let mut entry = SiteEntry {
            location,
            line,
            options: SiteOptions::new(),
        };
        let options = match value {
            Element::Map(_) => members(value).collect(),
            Element::Null => {
                let message = "the site is empty: add a target, or indent its options";
                return self.reject(key, line, Reason::MissingField, message);
            }
            Element::String(text) if starts_with_option(text) => {
                let message = "add a space after the colon of each option";
                return self.reject(key, line, Reason::WrongType, message);
            }
            target => vec![("to", target)],
        };
        let nested = self.nested_lines(line);
        for (key, value) in options {
            let name = option_name(key);
            let line = nested.get(key).copied().unwrap_or(line);
            let text = option_text(name, value).unwrap_or_else(|(reason, message)| {
                let mistake = entry.mistake(name, reason, message);
                self.entries.mistakes.push(SiteMistake { line, ..mistake });
                String::new()
            });
            let text = text.into();
            entry
                .options
                .insert(name.into(), OptionValue { text, line });
        }
        self.entries.list.push(entry);
    }

    fn reject(&mut self, site: &str, line: u64, reason: Reason, message: impl Into<String>) {
        self.entries.mistakes.push(SiteMistake {
            site: site.into(),
            option: String::new(),
            line,
            reason,
            message: message.into(),
        });
    }

    fn line_of(&self, key: &str) -> u64 {
        // A key that starts no line may come from a merge.
        let candidates = [key, leading_key(key), "<<"];
        let index = candidates.iter().find_map(|it| self.by_key.get(it));
        self.first_line + index.copied().unwrap_or_default() as u64
    }

    /// Returns the first line number of each key that is nested under the line `entry`.
    fn nested_lines(&self, entry: u64) -> AHashMap<&'a str, u64> {
        let mut lines = self.lines.iter().skip((entry - self.first_line) as usize);
        let depth = lines.next().map_or(0, |line| indentation(line));
        let nested = lines.take_while(|line| indentation(line) > depth || line.trim().is_empty());

        let mut numbers = AHashMap::new();
        for (line, number) in nested.zip(entry + 1..) {
            numbers.entry(leading_key(line)).or_insert(number);
        }
        numbers
    }
}

/// Returns the message for a key with the wrong indentation.
fn misplaced(key: &str) -> String {
    let place = match key {
        "sites" => return "the file has this heading already: remove the line".into(),
        _ if is_option(key) || key == "<<" => "a site",
        _ => "sites",
    };
    format!(
        "check the indentation: {} belongs directly under {place}",
        quoted(key)
    )
}

fn option_names() -> impl Iterator<Item = &'static str> {
    let own = TARGET_OPTIONS.into_iter().chain(headers::OPTIONS);
    own.chain(rows().map(|row| row.name))
}

/// Returns whether `key` is an option, possibly misspelled, and not a host.
fn is_option(key: &str) -> bool {
    let name = option_name(key);
    !name.contains(['.', '/']) && nearest(name, option_names()).is_some()
}

/// Returns whether `text` is an option without a space after its colon, which looks like `HOST:PORT`.
fn starts_with_option(text: &str) -> bool {
    text.split_once(':')
        .is_some_and(|(start, _)| option_names().any(|name| name == start))
}

/// Strips the annotation prefix, because an annotation may be pasted with it.
fn option_name(key: &str) -> &str {
    match key.split_once('/') {
        Some((OWN_PREFIX | NGINX_PREFIX, name)) if !name.contains('/') => name,
        _ => key,
    }
}

/// Returns the annotation text of an option, or what is wrong with its shape.
fn option_text(name: &str, value: &Element<'_>) -> Result<String, (Reason, String)> {
    let unknown = |message: String| Err((Reason::UnknownField, message));
    if name.contains([' ', ':', '<']) {
        return unknown("write a colon and a space between an option and its value".into());
    }
    if name.contains(['.', '/']) {
        return match name.rsplit('/').next().filter(|it| is_option(it)) {
            Some(meant) => unknown(format!("unknown option; did you mean {meant}?")),
            None => unknown(misplaced(name)),
        };
    }
    let own = TARGET_OPTIONS.into_iter().chain(headers::OPTIONS);
    if let Some(meant) = nearest(name, own).filter(|meant| *meant != name) {
        return unknown(format!("unknown option; did you mean {meant}?"));
    }
    if headers::OPTIONS.contains(&name) {
        return header_lines(name, value).map_err(|message| (Reason::InvalidValue, message));
    }

    // A lost value must not remove an inherited guard.
    let text = scalars(name, value).ok_or_else(|| {
        let message = format!(
            "expected a value, found {}; to unset it, write \"\"",
            value.shape()
        );
        (Reason::WrongType, message)
    })?;

    // YAML has several words for a switch, and an annotation only one pair.
    let is_on = match &*text.to_ascii_lowercase() {
        "true" | "on" | "yes" | "y" => true,
        "false" | "off" | "no" | "n" => false,
        _ => return Ok(text),
    };
    let expects = |word| rows().any(|row| row.name == name && row.expects.contains(word));
    Ok(if expects("`on`") {
        if is_on { "on" } else { "off" }.into()
    } else if expects("`true`") || ["strip-prefix", "preserve-host"].contains(&name) {
        is_on.to_string()
    } else {
        text
    })
}

/// Turns a map of headers into one line for each.
fn header_lines(option: &str, value: &Element<'_>) -> Result<String, String> {
    let lines = match value {
        Element::Map(fields) if !fields.is_empty() => {
            let mut lines = String::new();
            for (name, value) in members(value) {
                let Some(text) = scalars(name, value) else {
                    return Err(format!(
                        "{} has no value; to remove the header, write \"\"",
                        quoted(name)
                    ));
                };
                lines += &format!("{name}: {}\n", text.trim().replace(['\r', '\n'], " "));
            }
            lines
        }
        Element::String(lines) => lines.to_string(),
        _ => return Err("expected a map such as { X-Robots-Tag: noindex }".into()),
    };
    headers::validate(option, &lines)?;
    Ok(lines)
}

/// Joins the scalars in `value`. Returns `None` if it has anything else.
fn scalars(name: &str, value: &Element<'_>) -> Option<String> {
    match value {
        Element::String(text) => Some(text.to_string()),
        Element::Integer(number) => Some(number.to_string()),
        Element::Number(bits) => Some(f64::from_bits(*bits).to_string()),
        Element::Bool(is_true) => Some(is_true.to_string()),
        Element::List(items) if !items.is_empty() => {
            let text_of = |item| scalars(name, item).filter(|text| !text.is_empty());
            let texts: Option<Vec<_>> = items.iter().map(text_of).collect();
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

/// Returns the key with which `text` starts, without quotes.
fn leading_key(text: &str) -> &str {
    let text = text.trim_start_matches([' ', '\t', '-']);
    let word = text.split_whitespace().next().unwrap_or_default();
    let word = word.split('{').next().unwrap_or_default();
    let key = word.rsplit_once(':').map_or(word, |(key, _)| key);
    key.trim_matches(['"', '\''])
}
