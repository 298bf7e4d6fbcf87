//! Responses that need no backend. They are often used to hide a backend, so an invalid value makes
//! the routes fail closed.

use http::{HeaderValue, StatusCode};

use super::readers;
use super::row::{
    AccessRole::Guard, AccessRole::OptionOf, Annotation, InvalidValue, OnInvalid::Closes,
    ValueReader, annotations,
};
use crate::routes::guards::GuardClass::ChecksRequest;

/// The maximum body size in bytes.
const MAX_BODY: usize = 64 << 10;

const STATUS: ValueReader<StatusCode> = ValueReader {
    expects: "a status code from 200 to 299 or from 400 to 599 (for 3xx, use `temporal-redirect`)",
    read: |value| {
        let is_allowed = |status: &StatusCode| matches!(status.as_u16(), 200..=299 | 400..=599);
        value
            .text
            .parse()
            .ok()
            .filter(is_allowed)
            .ok_or(InvalidValue::Value)
    },
};

const BODY: ValueReader<String> = ValueReader {
    expects: "text of at most 64 KiB",
    read: |value| {
        (value.text.len() <= MAX_BODY)
            .then(|| value.text.to_owned())
            .ok_or(InvalidValue::Value)
    },
};

const MEDIA_TYPE: ValueReader<HeaderValue> = ValueReader {
    expects: "a media type, optionally with parameters",
    read: |value| {
        let essence = readers::field_value(value.text)?
            .split(';')
            .next()
            .unwrap_or_default();
        let (kind, subtype) = essence
            .trim_end()
            .split_once('/')
            .ok_or(InvalidValue::Value)?;
        readers::token(kind).and(readers::token(subtype))?;
        // `parse` accepts only ASCII, but a quoted parameter may have any text.
        HeaderValue::from_bytes(value.text.as_bytes()).map_err(|_| InvalidValue::Value)
    },
};

pub const ROWS: &[Annotation] = annotations! {
    /// Responds with this status instead of forwarding requests, for example to show a maintenance
    /// page. The rules [don't need a backend](rules/backends.md#rules-without-a-backend). Access
    /// control applies first, and `permanent-redirect` and `temporal-redirect` take precedence. An
    /// `auth-url` request never gets a 2xx status from a fixed response.
    "fixed-response-status": STATUS => |stated, status| stated.response.status = Some(status),
        Closes, "200 if `fixed-response-body` is set, otherwise requests are forwarded", "503", Guard(ChecksRequest);

    /// Body of the fixed response. Leading and trailing whitespace is trimmed, and variables aren't
    /// expanded.
    "fixed-response-body": BODY => |stated, body| stated.response.body = Some(body),
        Closes, "empty", "<h1>Back soon</h1>";

    /// `Content-Type` of the fixed response.
    "fixed-response-content-type": MEDIA_TYPE => |stated, value| stated.response.content_type = Some(value),
        Closes, "`text/html` if the body starts with `<`, otherwise `text/plain`, both in UTF-8", "application/json", OptionOf(&["fixed-response-status", "fixed-response-body"]);
};
