//! Reads a `Sites` document that is not valid YAML, or whose layout YAML has misread. Each entry is
//! parsed separately, so that a broken one does not affect the others.

use ahash::AHashSet;
use portcullis_base::diagnostics::Reason;
use portcullis_store::manifest::{ManifestDocument, documents};
use portcullis_store::objects::{Element, ReadyPolicy};

use super::anchors::{Aliases, aliases_in, anchors_in, empty_anchor};
use super::options::{is_option, option_name};
use super::{
    SiteEntries, SiteEntry, SiteMistake, SitesReader, indentation, leading_key, members,
    misplaced_option, words,
};
use crate::refusals::{self, is_content, without_separator};
use crate::sites::SiteLocation;

/// Returns whether the document after a `Sites` document is the rest of it, after a stray `---`.
pub fn is_continuation(document: &ManifestDocument<'_>) -> bool {
    let stands_alone = match &document.content {
        Ok(element) => {
            let has = |key| element.get(key).is_some();
            has("kind") || has("sites") || ReadyPolicy::is_meant(element)
        }
        // A document over the parser's limits must not be parsed again, and the lines of a damaged
        // Secret must not become the keys in messages.
        Err(fault) => fault.reason == Reason::TooComplex || document.text.contains("apiVersion"),
    };

    let mut lines = without_separator(document.text).lines();
    let first = lines.find(|line| is_content(line));
    !stands_alone && first.is_some_and(|line| indentation(line) > 0)
}

/// Adds the rest of a `Sites` document to its `entries`, because guards are inherited across the
/// stray `---`.
pub fn read_continuation(entries: SiteEntries, document: &ManifestDocument<'_>) -> SiteEntries {
    let mut reader = SitesReader::new(document);
    reader.entries = entries;
    let separator_lines = usize::from(document.text.starts_with("---"));
    reader.add_lines_from(separator_lines);

    let message = "this ends the document within its sites: remove the ---";
    let mistake = SiteMistake::new("", document.line, Reason::InvalidYaml, message);
    reader.entries.mistakes.push(mistake);
    reader.finish()
}

impl SitesReader<'_> {
    /// Returns a mistake if the parsed `document` does not show what its lines mean.
    pub(super) fn layout_fault(&self, document: &Element<'_>, text: &str) -> Option<SiteMistake> {
        if let Some(mistake) = empty_anchor(text, self.first_line) {
            return Some(mistake);
        }

        // The sites have become part of the previous key.
        if document.get("sites").is_none() && self.entries.list.is_empty() {
            let line = self.first_line + self.start_of_sites()? as u64;
            let message = "expected sites: at the start of a line, before the first site";
            return Some(SiteMistake::new("", line, Reason::WrongType, message));
        }

        // Only the lines show which site a misplaced option follows, and which anchor it has left.
        // Inside braces, indentation has no meaning.
        let mistake = self.misplaced.clone()?;
        let is_in_braces = self.lines[self.start_of_sites()?].contains('{');
        (!is_in_braces).then_some(mistake)
    }

    /// Replaces the entries with those that the lines show. `fault` is the reason to do so.
    pub(super) fn read_by_lines(&mut self, fault: SiteMistake) {
        self.entries = SiteEntries::default();
        if let Some(index) = self.start_of_sites() {
            // Before `sites:`, each key with `x-` holds anchors.
            let is_same_key = |_: &&str, next: &&str| !next.trim_start().starts_with("x-");
            for part in self.lines[..=index].chunk_by(is_same_key) {
                self.anchors.define(&part.join("\n"));
            }
            self.add_lines_from(index + 1);

            // In flow style, entries can start on the same line.
            let aliases = self.anchors.resolve(self.lines[index]);
            self.add_hidden_sites(self.lines[index], &aliases, index);
        }

        // The fault is only reported if no entry explains it. A repeated key is reported with its
        // site, like any mistake in an entry.
        let is_sound = |entry: &SiteEntry| entry.mistakes.iter().all(|it| it.is_consequence);
        let mut keys = AHashSet::new();
        let mut list = self.entries.list.iter();
        if list.all(|entry| is_sound(entry) && keys.insert(&entry.key)) {
            self.entries.mistakes.push(fault);
        }
    }

    /// Returns the index of the line `sites:`, even if it has a typo. Without one, the line before
    /// the first site takes its place.
    fn start_of_sites(&self) -> Option<usize> {
        if let Some(index) = self.find_line(|line| line.starts_with("sites:")) {
            return Some(index);
        }

        let is_mistyped = |line: &str| line.trim_end().trim_end_matches(':').ends_with("sites");
        if let Some(index) = self.find_line(is_mistyped) {
            return Some(index);
        }

        let first_site = self.find_line(|line| self.starts_with_site(line))?;
        first_site.checked_sub(1)
    }

    fn find_line(&self, is_wanted: impl Fn(&str) -> bool) -> Option<usize> {
        let mut lines = self.lines.iter();
        lines.position(|line| is_content(line) && is_wanted(line))
    }

    /// Adds the entries in the lines from `first` on.
    fn add_lines_from(&mut self, first: usize) {
        let starts = self.entry_starts(first);
        let ends = starts.iter().copied().skip(1).chain([self.lines.len()]);

        // The first line of the last site. Its anchors include the options that follow it with too
        // little indentation.
        let mut site = first;
        for (start, end) in starts.iter().copied().zip(ends) {
            if !is_option_or_merge(leading_key(self.lines[start])) {
                self.anchors.define(&self.lines[site..start].join("\n"));
                site = start;
            }
            if !self.lines[start].starts_with("kind:") {
                self.add_text(&self.lines[start..end].join("\n"), start);
            }
        }
    }

    /// Returns the indexes of the lines at which an entry starts.
    fn entry_starts(&self, first: usize) -> Vec<usize> {
        let mut starts = Vec::new();
        // The indentation of the first entry, which the others should have too.
        let mut entry_depth = None;
        // The indentation of the current entry's options, once it has one.
        let mut option_depth = None;

        for (index, line) in self.lines.iter().enumerate().skip(first) {
            if !is_content(line) || (!starts.is_empty() && cannot_start_entry(line)) {
                continue;
            }

            let depth = indentation(line);
            let is_at_entry_depth = depth <= *entry_depth.get_or_insert(depth);

            // A site that is indented too far is an entry too. Among options, however, a line that
            // looks like a site can be part of a value.
            let is_among_options = option_depth.is_some_and(|options| depth >= options);
            let is_site = !is_among_options && self.starts_with_site(line);

            if is_at_entry_depth || is_site {
                starts.push(index);
                option_depth = None;
            } else {
                option_depth.get_or_insert(depth);
            }
        }
        starts
    }

    fn starts_with_site(&self, line: &str) -> bool {
        let word = line.split_whitespace().next().unwrap_or_default();
        self.as_site_key(word).is_some()
    }

    /// Returns the key if `word` is a site with its colon.
    fn as_site_key<'w>(&self, word: &'w str) -> Option<&'w str> {
        let key = word.strip_suffix(':')?.trim_matches(['"', '\'']);
        self.is_site(key).then_some(key)
    }

    /// Adds an entry from its lines. `index` is the position of its first line in the document.
    fn add_text(&mut self, text: &str, index: usize) {
        let start = self.first_line + index as u64;
        let key = leading_key(text);
        let aliases = self.anchors.resolve(text);

        let mistake = match parse_entry(text, start, &aliases) {
            Ok(entry) => return self.add_entries(&entry, Some(index)),
            Err(mistake) => mistake,
        };

        let mut entry = SiteEntry::new(key, start);
        entry.add_apparent_options(text, &aliases);
        entry.mistakes = vec![mistake];

        // The previous entry continues with an option that has lost its indentation, or after a
        // stray `---`.
        match self.entries.list.last_mut() {
            Some(previous) if is_option_or_merge(key) || cannot_start_entry(text) => {
                previous.options.append(&mut entry.options);
                previous.mistakes.append(&mut entry.mistakes);
            }
            _ => self.entries.list.push(entry),
        }
        self.add_hidden_sites(text, &aliases, index);
    }

    /// Adds an invalid entry for each further site in the unreadable `text`, whose first line is at
    /// `index`. Without one, a parent path or a wildcard would serve that site without its guard.
    fn add_hidden_sites(&mut self, text: &str, aliases: &Aliases, index: usize) {
        let own_key = leading_key(text);
        let start = self.first_line + index as u64;

        // Any of the guards in the text may belong to any of its sites.
        let mut guarded = SiteEntry::new("", start);
        guarded.assume_guards_with(text, aliases);

        for (line, content) in (start..).zip(text.lines()) {
            for word in words(content) {
                // An invalid key would close paths on every host, which is too much for a word that
                // may be part of a value.
                if let Some(key) = self.as_site_key(word)
                    && key != own_key
                    && SiteLocation::parse(key).is_ok()
                {
                    let message = "the site cannot be read: start a line with it, under sites";
                    self.entries.list.push(SiteEntry {
                        key: key.into(),
                        line,
                        options: guarded.options.clone(),
                        mistakes: vec![SiteMistake::new("", line, Reason::InvalidYaml, message)],
                    });
                }
            }
        }
    }
}

impl SiteEntry {
    /// Adds the options that an unreadable `text` seems to have. They only decide which requests
    /// fail closed: those that an access rule (a guard) may have been meant for.
    fn add_apparent_options(&mut self, text: &str, aliases: &Aliases) {
        let key = self.key.clone();
        refusals::read_damaged(aliases.complete(text), |read| {
            for (name, value) in read.get(&key).into_iter().flat_map(members) {
                self.add_option(option_name(name), value, self.line);
            }
        });
        self.assume_guards_with(text, aliases);
    }

    /// Adds each guard that occurs in an unreadable `text`, or that its aliases may stand for.
    fn assume_guards_with(&mut self, text: &str, aliases: &Aliases) {
        self.assume_guards_in(aliases.complete(text), self.line);
        if let Aliases::Unknown = aliases {
            self.assume_some_guard(self.line);
        }
    }
}

/// Parses the lines of one entry, the first of which has the number `start`.
fn parse_entry<'t>(
    text: &'t str,
    start: u64,
    aliases: &Aliases,
) -> Result<Element<'t>, SiteMistake> {
    // The parser would accept these two, and lose the options that they are meant to add.
    if let Some(mistake) = empty_anchor(text, start) {
        return Err(mistake);
    }
    if leading_key(text) == "<<" {
        return Err(misplaced_option("<<", start));
    }

    match documents(text).next().map(|document| document.content) {
        Some(Ok(entry @ Element::Map(_))) => Ok(entry),
        // The parser has not seen the anchors, so its error would be about a correct alias.
        Some(Err(_)) if matches!(aliases, Aliases::Defined(_)) => {
            let message = "the site uses an alias, which cannot be read until the document's \
                           layout is repaired";
            Err(SiteMistake {
                is_consequence: true,
                ..SiteMistake::new("", start, Reason::InvalidYaml, message)
            })
        }
        Some(Err(fault)) => {
            let line = start + fault.line.saturating_sub(1);
            Err(SiteMistake::new("", line, fault.reason, fault.problem))
        }
        _ => {
            let message = "expected HOST: TARGET, without a dash and with a space after the colon";
            Err(SiteMistake::new("", start, Reason::WrongType, message))
        }
    }
}

/// Returns whether a line starts with punctuation, a port, an alias or an anchor. It then belongs
/// to the previous entry, whatever its indentation.
fn cannot_start_entry(line: &str) -> bool {
    let word = leading_key(line);
    let has_name = word.contains(|c: char| c.is_alphanumeric() || c == '*') || word == "<<";
    let is_port = word.parse::<u16>().is_ok();
    let is_reference = aliases_in(word).chain(anchors_in(word)).next().is_some();
    line.trim().starts_with(['}', ']']) || !has_name || is_port || is_reference
}

fn is_option_or_merge(key: &str) -> bool {
    key == "<<" || is_option(key)
}
