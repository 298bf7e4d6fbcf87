//! Warnings about documents that are probably not what their author meant. They never change what
//! is served.

mod kinds;
pub mod words;

pub use self::kinds::{intended_kind, untyped};
