//! Timestamps of the JSON API.

use std::fmt;

use portcullis_base::clock::Timestamp;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// A time that is serialized as RFC 3339, or as null if it is out of range.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Rfc3339Time(pub Timestamp);

impl Serialize for Rfc3339Time {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.0.to_rfc3339().serialize(serializer)
    }
}

/// An unreadable time becomes the epoch, so that an unreadable expiry counts as past.
impl<'de> Deserialize<'de> for Rfc3339Time {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = Option::<String>::deserialize(deserializer)?;
        let time = text.as_deref().and_then(Timestamp::from_rfc3339);
        Ok(Self(time.unwrap_or(Timestamp::EPOCH)))
    }
}

impl fmt::Display for Rfc3339Time {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.to_rfc3339().unwrap_or_default())
    }
}
