//! YAML parser options for all files that Portcullis reads, and checks for mistakes that are common
//! to them.

use portcullis_base::document::Element;
use serde_saphyr::Options;
use serde_saphyr::options::DuplicateKeyPolicy;

/// Returns the default options, without the two limits that reject ordinary files: consecutive
/// comments, and aliases per anchor. The limits on the size of the expanded document remain.
pub fn options() -> Options {
    let mut options = Options::default();
    options.emit_comments = false;
    // Templates often quote numbers and booleans.
    options.coerce_quoted_scalars = true;
    if let Some(budget) = &mut options.budget {
        budget.enforce_alias_anchor_ratio = false;
    }
    options
}

/// Parses a document in which keys may be repeated, as happens when a chart writes an annotation
/// from both its template and its values. Returns `None` if a key has different values, because one
/// of them may be a guard.
pub fn parse_with_repeats(
    text: &str,
    mut options: Options,
) -> Result<Option<Element<'_>>, serde_saphyr::Error> {
    options.duplicate_keys = DuplicateKeyPolicy::PassThrough;
    let mut document: Element<'_> = serde_saphyr::from_str_with_options(text, options)?;
    if document.merge_repeated_keys() {
        return Ok(Some(document));
    }
    document.wipe();
    Ok(None)
}

/// The message for the line that [`no_break_space_line`] finds.
pub const NO_BREAK_SPACE: &str = "the line has a no-break space (U+00A0): replace it with a space";

/// Returns whether the line has a no-break space, as copied from a web page, where YAML needs a
/// space.
pub fn has_no_break_space(line: &str) -> bool {
    let content = line.trim_start_matches([' ', '-']);
    !content.starts_with('#') && (content.starts_with('\u{a0}') || content.contains(":\u{a0}"))
}

/// Returns the first line for which [`has_no_break_space`] is true, counted from 1. Such a line is
/// valid inside a string, so use this only to explain a document that is known to be wrong.
pub fn no_break_space_line(text: &str) -> Option<u64> {
    let (number, _) = (1..)
        .zip(text.lines())
        .find(|(_, line)| has_no_break_space(line))?;
    Some(number)
}
