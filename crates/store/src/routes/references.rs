//! References from a route set to other objects. The store indexes route sets by them, and sources
//! watch the objects.

use std::sync::Arc;

use portcullis_base::names::kind::Kind;
use portcullis_base::names::object::{ObjectName, is_subdomain};

use crate::TrustFile;

/// An object that a route set depends on.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Reference {
    pub kind: Kind,
    pub name: ObjectName,
    pub used_for: ReferenceUse,
}

/// The part to recompile when the object changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ReferenceUse {
    Certificates,
    /// Hosts and their routes.
    Routes,
}

/// Why an annotation cannot refer to an object. The message follows the name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SecretNameError {
    #[error("is not a valid name")]
    Malformed,
    #[error(
        "is in another namespace: use an object in the same namespace, or set \
         allow-cross-namespace-resources, which does not apply to the Gateway API"
    )]
    OtherNamespace,
    #[error(
        "is a path or in another namespace: write only the name, of a Secret in the same \
         namespace or of a CA file at the top of the folder"
    )]
    Path,
}

/// The namespaces that a reference may point into.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Namespaces {
    Own,
    Any,
}

/// Parses `NAME` or `NAMESPACE/NAME`. `namespace` is the referring object's namespace.
pub fn named_object(
    namespace: &Arc<str>,
    text: &str,
    allowed: Namespaces,
) -> Result<ObjectName, SecretNameError> {
    parse(namespace, text, allowed, is_subdomain)
}

/// Like [`named_object`], but also accepts the name of a CA file.
pub fn named_ca(
    namespace: &Arc<str>,
    text: &str,
    allowed: Namespaces,
) -> Result<ObjectName, SecretNameError> {
    let is_name = |name: &str| is_subdomain(name) || TrustFile::is_plain_name(name);
    parse(namespace, text, allowed, is_name).map_err(|error| match text.rsplit_once('/') {
        Some((_, file)) if TrustFile::is_plain_name(file) => SecretNameError::Path,
        _ => error,
    })
}

fn parse(
    namespace: &Arc<str>,
    text: &str,
    allowed: Namespaces,
    is_name: fn(&str) -> bool,
) -> Result<ObjectName, SecretNameError> {
    let (other, name) = text.split_once('/').unwrap_or((namespace, text));
    if !is_name(name) {
        return Err(SecretNameError::Malformed);
    }
    if *other == **namespace {
        return Ok(ObjectName::new(namespace.clone(), name));
    }

    if allowed == Namespaces::Own {
        return Err(SecretNameError::OtherNamespace);
    }
    if !is_subdomain(other) {
        return Err(SecretNameError::Malformed);
    }
    Ok(ObjectName::new(other, name))
}
