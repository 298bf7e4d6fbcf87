//! Finds what the author of a misspelled word or type probably meant, for messages.

mod kinds;
pub mod words;

pub use self::kinds::{intended_kind, is_damaged_kind, is_settings, untyped};
