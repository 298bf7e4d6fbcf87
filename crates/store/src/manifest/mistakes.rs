//! The likely causes of YAML errors, each with its line in the document.

use portcullis_base::document::Element;
use portcullis_settings::yaml::{NO_BREAK_SPACE, has_no_break_space, no_break_space_line};

/// Finds a typical copy-and-paste or typing mistake near the `reported` line. The parser reports
/// such a mistake on its own line or an adjacent one.
pub fn mistake_near(chunk: &str, reported: u64) -> Option<(u64, &'static str)> {
    (1..=reported + 1)
        .zip(chunk.lines())
        .skip_while(|(number, _)| number + 1 < reported)
        .find_map(|(number, line)| Some((number, likely_mistake(line)?)))
        // After a no-break space, the parser can read many lines as one string before it fails.
        .or_else(|| Some((no_break_space_line(chunk)?, NO_BREAK_SPACE)))
}

/// Returns whether a key is indented with no-break spaces. That is valid YAML, but it moves the key
/// out of its mapping, so a guard could be lost.
pub fn has_misplaced_key(element: &Element<'_>) -> bool {
    match element {
        Element::Map(entries) => entries
            .iter()
            .any(|(key, value)| has_no_break_space(key) || has_misplaced_key(value)),
        Element::List(items) => items.iter().any(has_misplaced_key),
        _ => false,
    }
}

/// Describes a line that looks wrong but can be valid, for example inside a block scalar.
fn likely_mistake(line: &str) -> Option<&'static str> {
    let text = line.trim();
    // En and em dashes count too, because they look like the hyphens of `---`. The length is in
    // bytes, so one such dash is enough, while one hyphen is a list item.
    let is_dashes = text
        .chars()
        .all(|char| matches!(char, '-' | '\u{2013}' | '\u{2014}'))
        && text.len() > 1;
    let lacks_space = |(key, value): (&str, &str)| {
        key.starts_with(char::is_alphabetic)
            && !key.contains(' ')
            && value.starts_with(|first: char| first.is_alphanumeric() || first == '"')
    };

    if line.trim_start_matches(' ').starts_with('\t') {
        Some("the line is indented with a tab: YAML requires spaces")
    } else if has_no_break_space(line) {
        Some(NO_BREAK_SPACE)
    } else if text.starts_with("```") {
        Some("the line is a Markdown code fence: remove it")
    } else if is_dashes && line.trim_end() != "---" {
        Some("documents are separated by exactly --- at the start of a line: correct the line")
    } else if text.starts_with("{{") || text.contains(": {{") {
        Some("the line is part of a template: render it first, for example with helm template")
    } else if text
        .trim_start_matches("- ")
        .split_once(':')
        .is_some_and(lacks_space)
    {
        Some("a key needs a space after its colon: add one")
    } else {
        None
    }
}

/// Finds the start of a second object in one document.
pub fn missing_separator(chunk: &str) -> Option<(u64, &'static str)> {
    let repeated = |key: &str| {
        (1_u64..)
            .zip(chunk.lines())
            .filter(|(_, line)| line.starts_with(key))
            .nth(1)
    };
    let (line, _) = repeated("apiVersion:")?.min(repeated("kind:")?);
    Some((
        line,
        "another object starts here: put a line with --- before it",
    ))
}
