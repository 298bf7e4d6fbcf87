//! Mistakes in a line, a block or the whole file of a manifest. They depend only on its text.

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
    /// The line is indented differently, together with the lines nested in it.
    IndentBlock,
    OutdentBlock,
    /// A dash is missing, or is added.
    Dash,
    WrongType,
    EmptyValue,
    ValueTypo,
    ValueCase,
    /// The line is repeated together with the lines nested in it.
    DuplicateBlock,
    /// The lines that are nested in it are lost.
    EmptyBlock,

    EmptyFile,
    /// A copy of the document, perhaps with a varied line, is in a file whose name sorts first.
    CopiedFile,
    /// Such a copy is pasted above the document.
    PastedAbove,
}

impl Mistake {
    /// The mistakes in a line or a block, which an API server validates.
    pub const ALL: [Self; 14] = [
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
        Self::DuplicateBlock,
        Self::EmptyBlock,
    ];
}

pub struct Slip {
    pub mistake: Mistake,
    /// The number of the varied line in the set-up's file.
    pub line_number: usize,
    pub varied_line: String,
    pub manifest: String,
    /// The content of an additional file, whose name sorts first.
    pub copy: Option<String>,
}

impl Slip {
    /// Applies `mistake` to the line at `index`. Returns `None` if it is not possible there.
    pub fn new(setup: &Setup, index: usize, mistake: Mistake) -> Option<Self> {
        let end = match mistake {
            Mistake::IndentBlock | Mistake::OutdentBlock | Mistake::EmptyBlock => {
                block_end(&setup.lines, index)?
            }
            Mistake::DuplicateBlock => block_end(&setup.lines, index).unwrap_or(index + 1),
            _ => index + 1,
        };

        let block = &setup.lines[index..end];
        let mut lines: Vec<_> = setup.lines.iter().map(|line| line.text.clone()).collect();
        match mistake {
            Mistake::DuplicateBlock => {
                lines.splice(end..end, block.iter().map(|line| line.text.clone()));
            }
            Mistake::EmptyBlock => _ = lines.drain(index + 1..end),
            _ => {
                for line in &mut lines[index..end] {
                    *line = vary(line, mistake)?;
                }
            }
        }

        Some(Self {
            mistake,
            line_number: block[0].number,
            varied_line: lines[index].clone(),
            manifest: lines.join("\n") + "\n",
            copy: None,
        })
    }

    /// Returns the mistakes that affect a whole file. `kubectl create` refuses each: it finds no
    /// object, or the same one twice.
    pub fn whole_file_mistakes(setup: &Setup) -> Vec<Self> {
        let correct = setup.manifest();
        let whole = |mistake, manifest| Self {
            mistake,
            line_number: 0,
            varied_line: String::new(),
            manifest,
            copy: None,
        };

        // A copy is left as it is, gets another value, or is older than a guard.
        let mut copies = vec![whole(Mistake::CopiedFile, correct.clone())];
        for (index, line) in setup.lines.iter().enumerate() {
            let key = line.text.split(':').next().unwrap_or_default();
            if ["kind", "  namespace"].contains(&key) || !line.is_guard && !line.is_target {
                continue;
            }

            copies.extend(Self::new(setup, index, Mistake::ValueTypo));
            if ["annotations", "filters", "frontend"].contains(&key.trim_start()) {
                copies.extend(Self::new(setup, index, Mistake::EmptyBlock));
            }
        }

        let mut slips = vec![whole(Mistake::EmptyFile, String::new())];
        for copy in copies {
            slips.push(Self {
                mistake: Mistake::PastedAbove,
                manifest: format!("{}---\n{correct}", copy.manifest),
                varied_line: copy.varied_line.clone(),
                copy: None,
                ..copy
            });
            slips.push(Self {
                mistake: Mistake::CopiedFile,
                manifest: correct.clone(),
                copy: Some(copy.manifest),
                ..copy
            });
        }
        slips
    }
}

/// Returns the index after the lines that are nested in the one at `index`, if there are any.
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
        _ => unreachable!("{mistake:?} varies no line"),
    }
}

/// Returns the first run of three or more letters that is not a `$NAME`.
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

/// Lowercases a word with capitals, and gives any other word a capital.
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

/// Adds or removes the quotes around numbers and booleans, and the brackets around other values.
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

/// Gives a number more digits than a port can have, and removes a path's slash.
fn mistype(value: &str) -> Option<String> {
    if is_number(value) {
        return Some(format!("{value}800"));
    }
    match value.strip_prefix('/') {
        Some("") | None => swap_letters(value),
        Some(relative) => Some(relative.into()),
    }
}
