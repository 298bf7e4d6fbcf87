//! API keys (`api-key-secret`). Each key has a name, which the backend receives instead of the key.

use std::collections::{BTreeMap, HashMap};
use std::fmt;
use std::sync::{Arc, LazyLock};

use aws_lc_rs::digest::{Context, SHA256};
use http::header::AUTHORIZATION;
use http::{HeaderName, HeaderValue};
use portcullis_base::digests::Sha256;
use portcullis_base::fields::{FieldValue, Fields};
use portcullis_base::names::object::ObjectName;

/// Shorter keys could be guessed.
pub const MIN_LENGTH: usize = 16;
/// Longer values are taken to be other data in the Secret, and are not hashed.
pub const MAX_LENGTH: usize = 512;

/// The API keys that a route accepts, and the header fields that carry them.
#[derive(Clone, Debug, PartialEq)]
pub struct ApiKeyAuth {
    pub secret: ObjectName,
    pub keys: Arc<ApiKeys>,
    /// The request field with the key.
    pub field: HeaderName,
    /// The request field in which the backend gets the key's name.
    pub name_field: HeaderName,
}

impl ApiKeyAuth {
    /// Returns whether the key follows `Bearer` in `Authorization`, which can also carry
    /// credentials for other rules.
    pub fn is_bearer(&self) -> bool {
        self.field == AUTHORIZATION
    }

    /// Extracts the key from one value of [`Self::field`].
    pub fn key_in<'a>(&self, line: FieldValue<'a>) -> Option<&'a [u8]> {
        let scheme: &[u8] = if self.is_bearer() { b"bearer " } else { b"" };
        let (start, key) = line.as_bytes().split_at_checked(scheme.len())?;
        start.eq_ignore_ascii_case(scheme).then(|| key.trim_ascii())
    }

    pub fn is_offered(&self, headers: &Fields) -> bool {
        headers
            .get_all(&self.field)
            .any(|line| self.key_in(line).is_some())
    }
}

/// The names of API keys, by salted digest. The lookup time does not depend on how much of a key is
/// correct.
#[derive(Default)]
pub struct ApiKeys {
    names: HashMap<Sha256, HeaderValue>,
    /// The number of values that are not valid keys, or have several names.
    pub unusable: usize,
    /// A digest of the keys and their names. After a change, each route compares its keys with the
    /// previous ones, which must not take longer for a long list.
    content: [u8; 32],
}

/// Identifies a key in all Secrets, within one process.
#[derive(Clone, Copy)]
pub struct ApiKeyId(Sha256);

impl ApiKeys {
    /// Builds the table from pairs of name and key. Whitespace around a key, such as a file's
    /// trailing newline, is ignored.
    pub fn new<'a>(entries: impl ExactSizeIterator<Item = (&'a str, &'a [u8])>) -> Self {
        let count = entries.len();
        let mut names = BTreeMap::new();
        for (name, key) in entries.map(|(name, key)| (name, key.trim_ascii())) {
            if !is_valid_key(key) {
                continue;
            }

            // A key with several names identifies none of them.
            names
                .entry(digest(key))
                .and_modify(|name| *name = None)
                .or_insert(name_as_value(name));
        }

        let mut usable = HashMap::new();
        let mut content = Context::new(&SHA256);
        for (digest, name) in names {
            if let Some(name) = name {
                // No name contains a line break.
                for part in [digest.as_bytes(), name.as_bytes(), b"\n"] {
                    content.update(part);
                }
                usable.insert(digest, name);
            }
        }
        Self {
            unusable: count - usable.len(),
            names: usable,
            content: Sha256::from_output(content.finish()).0,
        }
    }

    pub fn is_empty(&self) -> bool {
        self.names.is_empty()
    }

    /// Returns the identifier and name of `key`, if it is valid.
    pub fn find(&self, key: &[u8]) -> Option<(ApiKeyId, &HeaderValue)> {
        if key.len() > MAX_LENGTH {
            return None;
        }
        let (digest, name) = self.names.get_key_value(&digest(key))?;
        Some((ApiKeyId(*digest), name))
    }

    /// Whether `other` has each of these keys.
    pub fn is_within(&self, other: &Self) -> bool {
        self == other || self.names.keys().all(|key| other.names.contains_key(key))
    }

    pub fn contains(&self, key: ApiKeyId) -> bool {
        self.names.contains_key(&key.0)
    }
}

impl PartialEq for ApiKeys {
    fn eq(&self, other: &Self) -> bool {
        (self.content, self.unusable) == (other.content, other.unusable)
    }
}

impl Eq for ApiKeys {}

impl fmt::Debug for ApiKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ApiKeys")
            .field("count", &self.names.len())
            .finish_non_exhaustive()
    }
}

fn is_valid_key(key: &[u8]) -> bool {
    (MIN_LENGTH..=MAX_LENGTH).contains(&key.len()) && key.iter().all(u8::is_ascii_graphic)
}

fn name_as_value(name: &str) -> Option<HeaderValue> {
    if name.is_empty() || !name.bytes().all(|byte| byte.is_ascii_graphic()) {
        return None;
    }
    HeaderValue::from_bytes(name.as_bytes()).ok()
}

fn digest(key: &[u8]) -> Sha256 {
    static SALT: LazyLock<[u8; 16]> = LazyLock::new(|| {
        let mut salt = [0; 16];
        // If this fails, there is no salt, but a client still cannot choose the digest of its
        // guess.
        let _ = aws_lc_rs::rand::fill(&mut salt);
        salt
    });

    let mut context = Context::new(&SHA256);
    context.update(&*SALT);
    context.update(key);

    Sha256::from_output(context.finish())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_long_printable_keys_with_one_name_are_usable() {
        let (longest, too_long) = ("k".repeat(MAX_LENGTH), "k".repeat(MAX_LENGTH + 1));
        let entries = [
            ("shortest", "0123456789abcdef\n", true),
            ("longest", &longest, true),
            ("short", "0123456789abcde", false),
            ("long", &too_long, false),
            ("empty", "", false),
            ("spaces", "0123456789 abcdef", false),
            ("no name", "0123456789abcdefg", false),
            ("one", "of-two-names-0123", false),
            ("two", "of-two-names-0123", false),
        ];
        let keys = ApiKeys::new(entries.iter().map(|(name, key, _)| (*name, key.as_bytes())));
        for (name, key, is_usable) in entries {
            let found = keys
                .find(key.trim().as_bytes())
                .map(|(_, name)| name.to_str().unwrap());
            assert_eq!(found, is_usable.then_some(name), "{name}");
        }
        assert_eq!(keys.unusable, 7);
        assert!(keys.find(b"0123456789abcdeF").is_none());
    }
}
