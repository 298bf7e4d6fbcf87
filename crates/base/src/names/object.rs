//! Names of Kubernetes objects.

use std::fmt;
use std::hash::{Hash, Hasher};
use std::ops::Deref;
use std::path::Path;
use std::sync::Arc;

use serde::Serialize;

use super::HostPattern;

/// A namespace and a name behind one pointer, because many tables and indexes hold a copy.
///
/// Mounted files and issued certificates are stored and reported alongside objects. Their
/// [`NameOrigin`] distinguishes them, so no manifest can refer to one, however it spells the name.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
pub struct ObjectName(Arc<NameParts>);

/// The content of an [`ObjectName`].
#[derive(PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct NameParts {
    /// Empty for cluster-scoped kinds, files and issued certificates.
    pub namespace: Arc<str>,
    pub name: Arc<str>,
    #[serde(skip)]
    pub origin: NameOrigin,
}

/// Where a named object, file or certificate comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum NameOrigin {
    /// The API server, or a folder of manifests.
    Object,
    /// A file that a setting names. Its name is its path.
    File,
    /// ACME or the local CA.
    Issuer,
}

/// The prefix that identifies an issued certificate in messages, metrics and stored holds.
const ISSUED: &str = "issued:";
/// The prefix for a spare: an issued certificate that replaces one whose renewal was missed.
const SPARE: &str = "spare:";

/// The name prefix of the objects that are generated from a site. No API server accepts it.
const SITE: &str = "site:";

/// The extension of the files that act as a Secret with passwords.
pub const PASSWORD_FILE: &str = ".htpasswd";

/// Returns the name of the objects that are generated from the site with this `key`.
pub fn site_name(key: &str) -> String {
    format!("{SITE}{key}")
}

/// Returns the site's key, such as `example.com/api`, if `name` belongs to an object that was
/// generated from a site.
pub fn site_key(name: &str) -> Option<&str> {
    // A Service name also has a digest of its targets, after `#`.
    name.strip_prefix(SITE)?.split('#').next()
}

impl NameParts {
    /// See [`site_key`].
    pub fn site(&self) -> Option<&str> {
        site_key(&self.name)
    }

    /// Returns what its author calls one of the object's annotations. A site has options instead.
    pub fn annotation_noun(&self) -> &'static str {
        match self.site() {
            Some(_) => "option",
            None => "annotation",
        }
    }
}

impl ObjectName {
    pub fn new(namespace: impl Into<Arc<str>>, name: impl Into<Arc<str>>) -> Self {
        Self::with_origin(NameOrigin::Object, namespace.into(), name.into())
    }

    pub fn of_file(path: impl AsRef<Path>) -> Self {
        let path = path.as_ref().to_string_lossy();
        Self::with_origin(NameOrigin::File, "".into(), path.into())
    }

    /// Returns the name of the certificate that the gateway issues for `host`.
    pub fn of_issued(host: &HostPattern) -> Self {
        Self::with_origin(
            NameOrigin::Issuer,
            "".into(),
            format!("{ISSUED}{host}").into(),
        )
    }

    /// Returns the name of the spare certificate for `host`.
    pub fn of_spare(host: &HostPattern) -> Self {
        Self::with_origin(
            NameOrigin::Issuer,
            "".into(),
            format!("{SPARE}{host}").into(),
        )
    }

    /// Restores a certificate's name from a stored hold. That format has no origin, so the origin
    /// is inferred from the name.
    pub fn of_stored(namespace: &str, name: &str) -> Self {
        let origin = match namespace {
            "" if name.starts_with('/') => NameOrigin::File,
            "" if name.starts_with(ISSUED) || name.starts_with(SPARE) => NameOrigin::Issuer,
            _ => NameOrigin::Object,
        };
        Self::with_origin(origin, namespace.into(), name.into())
    }

    fn with_origin(origin: NameOrigin, namespace: Arc<str>, name: Arc<str>) -> Self {
        Self(Arc::new(NameParts {
            namespace,
            name,
            origin,
        }))
    }

    /// Returns whether the origin is [`NameOrigin::File`].
    pub fn is_path(&self) -> bool {
        self.origin == NameOrigin::File
    }

    /// Returns whether the origin is [`NameOrigin::Issuer`].
    pub fn is_issued(&self) -> bool {
        self.origin == NameOrigin::Issuer
    }

    pub fn is_spare(&self) -> bool {
        self.is_issued() && self.name.starts_with(SPARE)
    }

    /// Returns the host if this is the name of a spare certificate.
    pub fn spare_host(&self) -> Option<HostPattern> {
        let host = self.name.strip_prefix(SPARE).filter(|_| self.is_issued())?;
        HostPattern::parse(host).ok()
    }

    /// Names the source of a certificate in a message: `Secret shop/tls`, `file /certs/tls.crt` or
    /// `issued:shop.example`.
    pub fn as_source(&self) -> String {
        match self.origin {
            NameOrigin::Object if self.name.ends_with(PASSWORD_FILE) => {
                format!("file {}", self.name)
            }
            NameOrigin::Object => format!("Secret {self}"),
            NameOrigin::File => format!("file {self}"),
            NameOrigin::Issuer => self.to_string(),
        }
    }
}

/// Service names are hashed on the request path, and including the origin would only slow that
/// down.
impl Hash for NameParts {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.namespace.hash(state);
        self.name.hash(state);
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
        if let Some(key) = self.site() {
            return write_plain(f, key);
        }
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

/// A reference to a Service port: by number, by name, or the first in the list.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ServicePortRef {
    Number(u16),
    Name(String),
    First,
}

/// Formats the port as it is written in an Ingress. The first port is an empty string.
impl fmt::Display for ServicePortRef {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Number(number) => number.fmt(f),
            Self::Name(name) => f.write_str(name),
            Self::First => Ok(()),
        }
    }
}

/// Returns whether `text` is an RFC 1123 label: 1 to 63 lowercase letters, digits and `-`, with no
/// `-` at either end.
pub fn is_label(text: &str) -> bool {
    let inner = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    (1..=63).contains(&text.len())
        && text.bytes().all(inner)
        && !text.starts_with('-')
        && !text.ends_with('-')
}

/// Returns whether `text` is an RFC 1123 subdomain as Kubernetes defines it for names: labels
/// joined by `.`, with at most 253 characters. A single label may be longer than 63.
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
