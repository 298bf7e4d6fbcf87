//! Names of Kubernetes objects.

use std::fmt;
use std::ops::Deref;
use std::sync::Arc;

use serde::Serialize;

/// Namespace and name behind one pointer, because many tables and indexes have a copy.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
pub struct ObjectName(Arc<NameParts>);

/// The content of an [`ObjectName`].
#[derive(PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
pub struct NameParts {
    /// Empty for cluster-scoped kinds.
    pub namespace: Arc<str>,
    pub name: Arc<str>,
}

impl ObjectName {
    pub fn new(namespace: impl Into<Arc<str>>, name: impl Into<Arc<str>>) -> Self {
        Self(Arc::new(NameParts {
            namespace: namespace.into(),
            name: name.into(),
        }))
    }

    /// Whether this is the path of a file that stands in for a Secret. No object can have such a
    /// name.
    pub fn is_path(&self) -> bool {
        self.namespace.is_empty() && self.name.starts_with('/')
    }

    /// Names the source of a certificate in a message: `Secret shop/tls`, `file /certs/tls.crt` or
    /// `issued:shop.example`.
    pub fn as_source(&self) -> String {
        if self.is_path() {
            format!("file {self}")
        } else if self.namespace.is_empty() {
            self.to_string()
        } else {
            format!("Secret {self}")
        }
    }
}

impl Deref for ObjectName {
    type Target = NameParts;

    fn deref(&self) -> &NameParts {
        &self.0
    }
}

impl fmt::Debug for ObjectName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ObjectName")
            .field("namespace", &self.namespace)
            .field("name", &self.name)
            .finish()
    }
}

impl fmt::Display for ObjectName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.namespace.is_empty() {
            write_plain(f, &self.namespace)?;
            f.write_str("/")?;
        }
        write_plain(f, &self.name)
    }
}

/// Escapes control characters: names in references are not validated before they are reported.
fn write_plain(f: &mut fmt::Formatter<'_>, name: &str) -> fmt::Result {
    if name.contains(char::is_control) {
        write!(f, "{}", name.escape_debug())
    } else {
        f.write_str(name)
    }
}

/// The protocol of a Service port.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum PortProtocol {
    Tcp,
    Udp,
}

/// Port of a Service: its number, its name, or the first in the list.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ServicePortRef {
    Number(u16),
    Name(String),
    First,
}

/// As written in an Ingress; empty for the first port.
impl fmt::Display for ServicePortRef {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Number(number) => number.fmt(f),
            Self::Name(name) => f.write_str(name),
            Self::First => Ok(()),
        }
    }
}

/// An RFC 1123 label: 1 to 63 lower-case letters, digits and `-`, the latter not at either end.
pub fn is_label(text: &str) -> bool {
    let inner = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    (1..=63).contains(&text.len())
        && text.bytes().all(inner)
        && !text.starts_with('-')
        && !text.ends_with('-')
}

/// An RFC 1123 subdomain as Kubernetes takes it for names: labels joined by `.`, at most 253
/// characters, where a single label may be longer than 63.
pub fn is_subdomain(text: &str) -> bool {
    let inner = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    let part = |part: &str| {
        !part.is_empty()
            && part.bytes().all(inner)
            && !part.starts_with('-')
            && !part.ends_with('-')
    };
    text.len() <= 253 && text.split('.').all(part)
}
