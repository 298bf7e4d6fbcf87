//! Quoting for the commands that users copy from the output.

use std::ffi::OsStr;

use portcullis_base::text::printable;

/// Quotes a word for a shell if necessary.
pub fn shell(word: impl AsRef<OsStr>) -> String {
    let text = printable(word.as_ref().display());
    let plain = |c: char| c.is_ascii_alphanumeric() || "/._-+=".contains(c);
    if !text.is_empty() && text.chars().all(plain) {
        text
    } else {
        format!("'{}'", text.replace('\'', r"'\''"))
    }
}
