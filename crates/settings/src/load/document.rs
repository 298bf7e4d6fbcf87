//! Parser for settings files in YAML or JSON, with line numbers.

use std::fmt;
use std::path::Path;

use serde::Deserialize;
use serde::de::{DeserializeOwned, Deserializer, MapAccess, Visitor};
use serde_saphyr::options::DuplicateKeyPolicy;
use serde_saphyr::{Spanned, UserMessageFormatter};

use super::LoadError;
use crate::value::Raw;
use crate::yaml;

pub(super) struct SettingEntry {
    pub key: String,
    pub value: Raw,
    /// The line number, starting at 1, or 0 if it is unknown.
    pub line: u64,
}

pub(super) struct SettingsDocument {
    pub entries: Vec<SettingEntry>,
    /// The file is a ConfigMap manifest.
    pub is_manifest: bool,
    /// The file contains only whitespace, comments or `---`, and not even an empty map.
    pub is_blank: bool,
}

/// Parses a flat map of settings or a ConfigMap manifest. An empty file is valid.
pub(super) fn parse(file: &Path, text: &str) -> Result<SettingsDocument, LoadError> {
    // `kind` is not a setting, so it identifies a manifest. Syntax errors are reported by the
    // second read below.
    let kind = read::<KindHeader>(file, text)
        .ok()
        .and_then(|header| header.kind);
    let is_manifest = kind.is_some();

    let entries = match kind {
        None => read::<Option<SettingEntries>>(file, text)?,
        Some(kind) if kind.value == "ConfigMap" => read::<ConfigMapManifest>(file, text)?.data,
        Some(kind) => {
            let message = "expected a map of settings or a ConfigMap, but found a different kind";
            return Err(LoadError::Syntax {
                file: file.to_owned(),
                line: kind.referenced.line(),
                message: message.into(),
            });
        }
    };

    // A failed command, as in `render > settings.yaml`, leaves a blank file. The caller rejects
    // that on a reload, because the defaults would lift all restrictions. A ConfigMap without
    // `data` is deliberate.
    let is_blank = !is_manifest && entries.is_none();
    let entries = entries.map(|entries| entries.0).unwrap_or_default();

    // YAML does not treat a no-break space as indentation, so it silently becomes part of a key.
    if let Some(entry) = entries
        .iter()
        .find(|entry| yaml::has_no_break_space(&entry.key))
    {
        return Err(no_break_space(file, entry.line));
    }
    Ok(SettingsDocument {
        entries,
        is_manifest,
        is_blank,
    })
}

fn no_break_space(file: &Path, line: u64) -> LoadError {
    LoadError::Syntax {
        file: file.to_owned(),
        line,
        message: yaml::NO_BREAK_SPACE.into(),
    }
}

/// Deserializes the file, keeping values such as `off` or `010` as text.
fn read<T: DeserializeOwned>(file: &Path, text: &str) -> Result<T, LoadError> {
    let mut options = yaml::options();
    options.strict_booleans = true;
    options.with_snippet = false;
    options.leading_zero_numbers_as_strings = true;
    options.allow_numeric_underscores = false;

    // A key may be repeated if it has the same value each time.
    if let Ok(Some(_)) = yaml::parse_with_repeats(text, options.clone()) {
        options.duplicate_keys = DuplicateKeyPolicy::FirstWins;
    }

    serde_saphyr::from_str_with_options(text, options).map_err(|error| {
        if let Some(line) = yaml::no_break_space_line(text) {
            return no_break_space(file, line);
        }

        let line = error.location().map_or(0, |location| location.line());
        let message = error.render_with_formatter(&UserMessageFormatter);
        // `LoadError` already contains the position.
        let message = message
            .rsplit_once(" at line ")
            .map_or(&*message, |(message, _)| message);
        LoadError::Syntax {
            file: file.to_owned(),
            line,
            message: message.to_owned(),
        }
    })
}

/// Used to detect manifests.
#[derive(Deserialize)]
struct KindHeader {
    kind: Option<Spanned<String>>,
}

/// `v1 ConfigMap`.
#[derive(Deserialize)]
struct ConfigMapManifest {
    data: Option<SettingEntries>,
}

struct SettingEntries(Vec<SettingEntry>);

impl<'de> Deserialize<'de> for SettingEntries {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(EntriesVisitor)
    }
}

struct EntriesVisitor;

impl<'de> Visitor<'de> for EntriesVisitor {
    type Value = SettingEntries;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a map of settings")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<SettingEntries, A::Error> {
        let mut entries = Vec::new();
        while let Some(key) = map.next_key::<Spanned<String>>()? {
            let value = map.next_value()?;
            entries.push(SettingEntry {
                line: key.referenced.line(),
                key: key.value,
                value,
            });
        }
        Ok(SettingEntries(entries))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_can_be_repeated_with_the_same_value() {
        let count = |text| {
            parse(Path::new("s"), text)
                .map(|document| document.entries.len())
                .ok()
        };
        assert_eq!(count("a: 1\na: 1\n"), Some(1));
        assert_eq!(count("a: 1\na: 1\na: 2\n"), None);
    }

    #[test]
    fn a_no_break_space_is_named() {
        for text in ["a: 1\nb:\u{a0}2\n", "a: 1\n\u{a0}b: 2\n", "a:\n-\u{a0}b\n"] {
            let error = parse(Path::new("s"), text).err().unwrap();
            assert_eq!(error.to_string(), format!("s:2: {}", yaml::NO_BREAK_SPACE));
        }
        assert!(parse(Path::new("s"), "a: 'Note:\u{a0}b'\n").is_ok());
    }

    #[test]
    fn comments_and_aliases_can_be_many() {
        let aliases: String = (0..200)
            .map(|number| format!("key{number}: *same\n"))
            .collect();
        let text = format!("list:\n{}- &same a\n{aliases}", "# note\n".repeat(400));
        assert_eq!(
            parse(Path::new("settings.yaml"), &text)
                .map(|it| it.entries.len())
                .ok(),
            Some(201)
        );
    }
}
