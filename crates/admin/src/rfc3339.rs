//! Timestamps of the JSON API.

use serde::{Serialize, Serializer};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

/// Serializes Unix seconds as RFC 3339, or null if they are out of range.
pub fn seconds<S: Serializer>(seconds: &i64, serializer: S) -> Result<S::Ok, S::Error> {
    let time = OffsetDateTime::from_unix_timestamp(*seconds).ok().and_then(|time| time.format(&Rfc3339).ok());
    time.serialize(serializer)
}

pub fn seconds_or_null<S: Serializer>(time: &Option<i64>, serializer: S) -> Result<S::Ok, S::Error> {
    match time {
        Some(time) => seconds(time, serializer),
        None => serializer.serialize_none(),
    }
}
