//! Readers for the fields of rules.

use http::HeaderName;
use portcullis_base::diagnostics::quoted;

use crate::objects::{Diagnostics, Element, Field};

/// Message about a value that closes its rule.
pub type Unsupported = Box<str>;

pub(super) fn list<'a>(field: &'a Field<'a>) -> impl Iterator<Item = Field<'a>> + use<'a> {
    // A value that is not a list yields no items. It needs no diagnostic here, because the check in
    // `gateway_fields` reports it and closes the rule or listener.
    field.items(&mut Diagnostics::new())
}

pub(super) fn text<'a>(field: &Field<'a>, key: &str) -> Option<&'a str> {
    field.element().text_at([key])
}

pub(super) fn header_name(text: &str) -> Result<HeaderName, Unsupported> {
    HeaderName::from_bytes(text.as_bytes())
        .map_err(|_| format!("{} is not the name of a header field", quoted(text)).into())
}

pub(super) fn header_names(listed: &Field<'_>) -> Result<Vec<HeaderName>, Unsupported> {
    let name = |item: Field<'_>| match item.element() {
        Element::String(name) => header_name(name),
        _ => Err("the name of a header field is invalid".into()),
    };
    list(listed).map(name).collect()
}

/// `None` if the field is missing.
pub(super) fn number<T: TryFrom<i64>>(field: &Field<'_>) -> Result<Option<T>, Unsupported> {
    let number = match field.element() {
        Element::Null => return Ok(None),
        Element::Integer(number) => T::try_from(*number).ok(),
        _ => None,
    };
    number
        .map(Some)
        .ok_or_else(|| format!("{field} is not a number in the allowed range").into())
}
