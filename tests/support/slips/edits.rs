//! The slips in one line of a manifest. They depend only on its text.

use std::ops::Range;

use super::{Line, Setup, indentation};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mistake {
    KeyTypo,
    /// A singular key for a plural one, or the reverse.
    KeyPlural,
    KeyCase,
    Indent,
    Outdent,
    /// The line moves together with those nested in it.
    IndentBlock,
    OutdentBlock,
    /// A dash is missing, or is added.
    Dash,
    WrongType,
    EmptyValue,
    ValueTypo,
    ValueCase,
}

impl Mistake {
    pub const ALL: [Self; 12] = [
        Self::KeyTypo,
        Self::KeyPlural,
        Self::KeyCase,
        Self::Indent,
        Self::Outdent,
        Self::IndentBlock,
        Self::OutdentBlock,
        Self::Dash,
        Self::WrongType,
        Self::EmptyValue,
        Self::ValueTypo,
        Self::ValueCase,
    ];

    fn changes_value(self) -> bool {
        matches!(
            self,
            Self::WrongType | Self::EmptyValue | Self::ValueTypo | Self::ValueCase
        )
    }
}

pub struct Slip {
    pub mistake: Mistake,
    /// The number of the varied line in the set-up's file.
    pub line_number: usize,
    pub varied_line: String,
    pub manifest: String,
    /// A varied line has the role `guard`.
    pub touches_guard: bool,
    /// The value of a line with the role `target` is varied. A misspelled or misplaced key leaves
    /// its value readable.
    pub hides_target: bool,
}

impl Slip {
    /// Returns `None` if the line at `index` offers no occasion for this mistake.
    pub fn new(setup: &Setup, index: usize, mistake: Mistake) -> Option<Self> {
        let end = match mistake {
            Mistake::IndentBlock | Mistake::OutdentBlock => block_end(&setup.lines, index)?,
            _ => index + 1,
        };

        let mut lines: Vec<_> = setup.lines.iter().map(|line| line.text.clone()).collect();
        for line in &mut lines[index..end] {
            *line = vary(line, mistake)?;
        }

        Some(Self {
            mistake,
            line_number: setup.lines[index].number,
            varied_line: lines[index].clone(),
            manifest: lines.join("\n") + "\n",
            touches_guard: setup.lines[index..end].iter().any(|line| line.is_guard),
            hides_target: setup.lines[index].is_target && mistake.changes_value(),
        })
    }
}

/// The index after the lines that are nested in the one at `index`, if there are any.
fn block_end(lines: &[Line], index: usize) -> Option<usize> {
    // A list can have the indentation of its key, so a dash counts as half a level.
    let depth =
        |line: &Line| indentation(&line.text) + usize::from(Parts::of(&line.text).has_dash());
    let nested = lines[index + 1..]
        .iter()
        .take_while(|line| depth(line) > depth(&lines[index]))
        .count();
    (nested > 0).then_some(index + 1 + nested)
}

/// A line in the form `  - key: value`. Each part can be empty.
struct Parts<'a> {
    /// The indentation and the dash.
    prefix: &'a str,
    key: &'a str,
    value: &'a str,
}

impl<'a> Parts<'a> {
    fn of(line: &'a str) -> Self {
        let content = line.trim_start_matches([' ', '-']);
        let prefix = &line[..line.len() - content.len()];
        let (key, value) = match content.split_once(':') {
            Some((key, value)) if !key.starts_with(['{', '[']) => (key, value.trim_start()),
            _ => ("", content),
        };
        Self { prefix, key, value }
    }

    fn has_dash(&self) -> bool {
        self.prefix.contains('-')
    }
}

fn vary(line: &str, mistake: Mistake) -> Option<String> {
    let parts = Parts::of(line);
    let Parts { prefix, key, value } = parts;
    let with_key = |new: String| format!("{prefix}{new}{}", &line[prefix.len() + key.len()..]);
    let with_value = |new: String| format!("{}{new}", &line[..line.len() - value.len()]);

    match mistake {
        Mistake::KeyTypo => swap_letters(key).map(with_key),
        Mistake::KeyPlural => toggle_plural(key).map(with_key),
        Mistake::KeyCase => change_case(key).map(with_key),
        Mistake::Indent | Mistake::IndentBlock => Some(format!("  {line}")),
        Mistake::Outdent | Mistake::OutdentBlock => line.strip_prefix("  ").map(Into::into),
        Mistake::Dash if parts.has_dash() => Some(line.replacen('-', " ", 1)),
        Mistake::Dash => {
            let outer = prefix.strip_prefix("  ").unwrap_or(prefix);
            Some(format!("{outer}- {}", line.trim_start()))
        }
        _ if value.is_empty() => None,
        Mistake::WrongType => change_type(value).map(with_value),
        Mistake::EmptyValue => Some(with_value(String::new()).trim_end().into()),
        Mistake::ValueTypo => mistype(value).map(with_value),
        Mistake::ValueCase => change_case(value).map(with_value),
    }
}

/// The first run of three or more letters that is not a `$NAME`.
fn first_word(text: &str) -> Option<Range<usize>> {
    let mut start = 0;
    for word in text.split(|c: char| !c.is_ascii_alphabetic()) {
        if word.len() >= 3 && !text[..start].ends_with('$') {
            return Some(start..start + word.len());
        }
        start += word.len() + 1;
    }
    None
}

fn swap_letters(text: &str) -> Option<String> {
    let mut bytes = text.as_bytes().to_vec();
    let last_pair = first_word(text)?
        .skip(1)
        .rfind(|at| bytes[at - 1] != bytes[*at])?;
    bytes.swap(last_pair - 1, last_pair);
    String::from_utf8(bytes).ok()
}

fn toggle_plural(key: &str) -> Option<String> {
    first_word(key)?;
    match key.strip_suffix('s') {
        Some(singular) => Some(singular.into()),
        None => Some(format!("{key}s")),
    }
}

/// A word with capitals loses them, and any other gets one.
fn change_case(text: &str) -> Option<String> {
    let word = first_word(text)?;
    let mut text = text.to_owned();
    if text[word.clone()].contains(char::is_uppercase) {
        text[word].make_ascii_lowercase();
    } else {
        text[word.start..=word.start].make_ascii_uppercase();
    }
    Some(text)
}

fn is_number(value: &str) -> bool {
    value.parse::<u32>().is_ok() || value.starts_with('$') && value.ends_with("PORT")
}

/// Numbers and booleans gain or lose their quotes, and other values their brackets.
fn change_type(value: &str) -> Option<String> {
    if value == "|" {
        return None;
    }
    if let Some(items) = value.strip_prefix('[') {
        return items.strip_suffix(']').map(Into::into);
    }

    let bare = value.trim_matches('"');
    if !is_number(bare) && !["true", "false", "on"].contains(&bare) {
        Some(format!("[{value}]"))
    } else if bare == value {
        Some(format!("\"{value}\""))
    } else {
        Some(bare.into())
    }
}

/// A number gets more digits than a port can have, and a path loses its slash.
fn mistype(value: &str) -> Option<String> {
    if is_number(value) {
        return Some(format!("{value}800"));
    }
    match value.strip_prefix('/') {
        Some("") | None => swap_letters(value),
        Some(relative) => Some(relative.into()),
    }
}
