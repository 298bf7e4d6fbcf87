//! Secrets and ConfigMaps for code that writes them back: with their original data, and the version
//! that a write replaces.

use std::collections::BTreeMap;
use std::fmt;

use zeroize::Zeroizing;

use super::metadata::decode_map;
use super::secret::{decode_type, decode_values};
use super::{Diagnostics, Element, Field, ObjectName};

/// Secret data, which is zeroized on drop. `Debug` prints only the length.
#[derive(Clone, PartialEq, Eq)]
pub struct SecretBytes(Zeroizing<Vec<u8>>);

impl SecretBytes {
    pub fn as_slice(&self) -> &[u8] {
        &self.0
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl From<&[u8]> for SecretBytes {
    fn from(bytes: &[u8]) -> Self {
        Self(Zeroizing::new(bytes.to_vec()))
    }
}

impl From<&str> for SecretBytes {
    fn from(text: &str) -> Self {
        text.as_bytes().into()
    }
}

impl From<String> for SecretBytes {
    fn from(text: String) -> Self {
        Self(Zeroizing::new(text.into_bytes()))
    }
}

impl From<Vec<u8>> for SecretBytes {
    fn from(bytes: Vec<u8>) -> Self {
        Self(Zeroizing::new(bytes))
    }
}

impl fmt::Debug for SecretBytes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} secret bytes", self.0.len())
    }
}

/// An opaque version, like `resourceVersion` in Kubernetes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ResourceVersion(pub String);

/// The parts of a Secret that a write must preserve.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RawSecret {
    pub name: ObjectName,
    /// `type`.
    pub kind: String,
    pub labels: BTreeMap<String, String>,
    pub annotations: BTreeMap<String, String>,
    pub data: BTreeMap<String, SecretBytes>,
    /// The first ServiceAccount among the owner references, for garbage collection by the API
    /// server.
    pub owner: Option<ServiceAccountRef>,
    /// The remaining owner references, as they were read.
    pub other_owners: Vec<serde_json::Value>,
    /// `None` if the Secret does not exist yet.
    pub version: Option<ResourceVersion>,
}

impl RawSecret {
    pub fn new(name: ObjectName, kind: &str) -> Self {
        Self {
            name,
            kind: kind.to_owned(),
            labels: BTreeMap::new(),
            annotations: BTreeMap::new(),
            data: BTreeMap::new(),
            owner: None,
            other_owners: Vec::new(),
            version: None,
        }
    }

    /// Decodes a Secret that will be changed and written back.
    ///
    /// The data is decoded strictly, because a write would drop an unreadable value. Errors never
    /// quote it.
    pub fn decode(
        name: ObjectName,
        document: &Element<'_>,
        version: ResourceVersion,
    ) -> Result<Self, String> {
        let root = Field::root(document);
        let mut found = Diagnostics::new();
        let mut data = BTreeMap::new();
        // Go writes an empty value as null, which `decode_values` skips. Every key therefore starts
        // out empty, so that it is not lost.
        for map in ["data", "stringData"].map(|key| root.member(key)) {
            for (key, _) in map.all_entries() {
                data.insert(key.to_owned(), SecretBytes::from(""));
            }
        }
        for (key, value) in decode_values(&root, &mut found) {
            data.insert(key, SecretBytes(value));
        }
        if let Some(first) = found.into_list().first() {
            return Err(format!("{} is not base64", first.field));
        }

        // The CA makes one ServiceAccount the owner of its Secret, and uses the UID to detect that
        // the account was re-created. Other owners, including further ServiceAccounts, are only
        // preserved.
        let mut owner = None;
        let mut other_owners = Vec::new();
        for reference in document.items_at(["metadata", "ownerReferences"]) {
            if owner.is_none()
                && reference.get_str("kind") == Some("ServiceAccount")
                && let Some(account) = reference.get_str("name")
            {
                owner = Some(ServiceAccountRef {
                    name: ObjectName::new(name.namespace.clone(), account),
                    uid: reference.get_str("uid").unwrap_or_default().to_owned(),
                });
            } else if let Ok(reference) = serde_json::to_value(reference) {
                other_owners.push(reference);
            }
        }

        Ok(Self {
            name,
            kind: decode_type(&root, &mut Diagnostics::new()),
            labels: metadata_map(document, "labels"),
            annotations: metadata_map(document, "annotations"),
            data,
            owner,
            other_owners,
            version: Some(version),
        })
    }

    /// Returns the value for `key`, which is empty if the key is missing.
    pub fn bytes(&self, key: &str) -> &[u8] {
        self.data.get(key).map_or(&[], SecretBytes::as_slice)
    }
}

/// The parts of a ConfigMap that a write must preserve.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RawConfigMap {
    pub name: ObjectName,
    pub labels: BTreeMap<String, String>,
    pub data: BTreeMap<String, String>,
    pub version: Option<ResourceVersion>,
}

impl RawConfigMap {
    pub fn decode(name: ObjectName, document: &Element<'_>, version: ResourceVersion) -> Self {
        let data = decode_map(&Field::root(document), "data", &mut Diagnostics::new());
        Self {
            name,
            labels: metadata_map(document, "labels"),
            data,
            version: Some(version),
        }
    }
}

/// A ServiceAccount.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ServiceAccountRef {
    pub name: ObjectName,
    /// The UID, which is empty if the store has no UIDs.
    pub uid: String,
}

/// Returns an object's `labels` or `annotations`, without invalid entries.
pub fn metadata_map(document: &Element<'_>, key: &str) -> BTreeMap<String, String> {
    decode_map(
        &Field::root(document).member("metadata"),
        key,
        &mut Diagnostics::new(),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn data_is_decoded_strictly_and_never_quoted() {
        let decode = |data: &str| {
            let text = format!(r#"{{"data": {data}}}"#);
            RawSecret::decode(
                ObjectName::new("a", "b"),
                &serde_json::from_str(&text).unwrap(),
                ResourceVersion("1".into()),
            )
        };
        let secret = decode(r#"{"key": "a2\nV5", "empty": null}"#).unwrap();
        assert_eq!(
            secret.data,
            [("key".into(), "key".into()), ("empty".into(), "".into())].into()
        );
        for invalid in [r#"{"key": "secret!"}"#, r#"{"key": 1234}"#] {
            assert_eq!(decode(invalid).unwrap_err(), "data.key is not base64");
        }
    }
}
