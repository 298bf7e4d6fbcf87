//! Ownership of the Secrets and ConfigMaps that the CA writes outside its storage namespace.
//!
//! Installations with different storage namespaces have different Leases, so each has a leader. To
//! keep them from endlessly replacing each other's objects, every write labels its object. An
//! object without labels is taken over, because Citadel and earlier releases set none.
//!
//! The root ConfigMap determines the [`NamespaceOwner`] of its namespace. Only one installation can create
//! it, and account Secrets follow it, so that a namespace's certificates and roots come from the
//! same CA.

use std::collections::BTreeMap;

use super::authority::Authority;
use super::bundle::RootBundle;
use super::store::{Namespace, RawSecret};

/// The namespace label that assigns a namespace to the CA with that storage namespace.
pub const ENVIRONMENT_LABEL: &str = "ca.istio.io/env";
/// The storage namespace of the last writer.
const NAMESPACE_LABEL: &str = "portcullis.dev/ca-namespace";
/// A digest of the last writer's signing key. If an object has the current digest but other roots,
/// those cannot come from an earlier key.
const KEY_LABEL: &str = "portcullis.dev/ca-key";
/// Appended to the digest when a write has replaced such roots. The first time, they may just be a
/// manual edit.
const RESTORED: &str = "-restored";

/// Set on the root ConfigMaps that a CA service maintains, to [`HOLDS`] or [`YIELDS`].
const SERVICE_LABEL: &str = "portcullis.dev/ca-claim";
const HOLDS: &str = "holds";
/// The namespace has not opted in, so a CA that issues Secrets there may take the ConfigMap.
const YIELDS: &str = "yields";

type ObjectLabels = BTreeMap<String, String>;

/// Another CA that writes the same object.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OtherWriter {
    #[error(
        "it belongs to the CA with the storage namespace {0}: remove one of the CAs or assign the \
         namespace with the label {ENVIRONMENT_LABEL}; if that CA no longer exists, remove the \
         label {NAMESPACE_LABEL}"
    )]
    Installation(String),
    /// A writer that leaves this CA's labels in place, as Citadel and istiod do.
    #[error("another CA keeps replacing it: stop that CA, then remove the label {KEY_LABEL}")]
    Unknown,
}

/// Whether an object that differs from the expected one may be written.
#[derive(Debug, PartialEq, Eq)]
pub enum ObjectOwnership {
    Own,
    /// The object belongs to the other CA that its namespace is assigned to.
    Assigned,
    Contested(OtherWriter),
}

/// Who owns a namespace's root ConfigMap.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NamespaceOwner {
    /// No CA with other roots owns it.
    Open,
    /// The owner is unknown until the next reconciliation.
    Pending,
    /// The CA with this storage namespace, which has other roots.
    Foreign(String),
}

/// The owner of each namespace. The default, which is used if the ConfigMaps cannot be read,
/// restricts nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NamespaceOwners(pub(crate) Option<BTreeMap<String, NamespaceOwner>>);

impl NamespaceOwners {
    /// Marks every namespace's owner as unknown until the next run.
    pub(crate) fn pending() -> Self {
        // A namespace without an entry is pending.
        Self(Some(BTreeMap::new()))
    }

    /// Returns the namespace owner that applies to a Secret. A labeled Secret has an owner of its
    /// own, so the namespace does not restrict it.
    pub fn on(&self, secret: Option<&RawSecret>, namespace: Option<&Namespace>) -> &NamespaceOwner {
        let has_owner = secret.is_some_and(|secret| secret.labels.contains_key(NAMESPACE_LABEL));
        match (&self.0, namespace) {
            (Some(claims), Some(namespace)) if !has_owner => claims
                .get(namespace.name())
                .unwrap_or(&NamespaceOwner::Pending),
            _ => &NamespaceOwner::Open,
        }
    }
}

/// This installation as a writer: it labels its objects, and recognizes them by their labels.
pub struct InstallationWriter<'a> {
    storage_namespace: &'a str,
    authority: &'a Authority,
}

impl<'a> InstallationWriter<'a> {
    pub fn new(storage_namespace: &'a str, authority: &'a Authority) -> Self {
        Self {
            storage_namespace,
            authority,
        }
    }

    /// Decides whether this installation may write an object that has these labels and roots.
    pub fn ownership(
        &self,
        labels: &ObjectLabels,
        roots: &RootBundle,
        namespace: Option<&Namespace>,
    ) -> ObjectOwnership {
        // Citadel and earlier releases set no labels, so such an object is taken over.
        let Some(writer) = writer_of(labels) else {
            return ObjectOwnership::Own;
        };

        if writer == self.storage_namespace {
            // Unrelated roots may be a manual edit once. If they return, another CA writes them.
            let was_restored = labels.get(KEY_LABEL) == Some(&(self.key() + RESTORED));
            if was_restored && are_unrelated(roots, self.authority.roots()) {
                return ObjectOwnership::Contested(OtherWriter::Unknown);
            }
            return ObjectOwnership::Own;
        }

        // Between two installations, the namespace's label decides.
        match namespace.and_then(|namespace| namespace.metadata.labels.get(ENVIRONMENT_LABEL)) {
            Some(assigned) if assigned == self.storage_namespace => ObjectOwnership::Own,
            Some(assigned) if assigned == writer => ObjectOwnership::Assigned,
            _ => ObjectOwnership::Contested(OtherWriter::Installation(writer.to_owned())),
        }
    }

    /// Labels an object for a write that replaces the `replaced` roots.
    pub fn mark(&self, labels: &mut ObjectLabels, replaced: &RootBundle) {
        let mut key = self.key();
        if labels.get(KEY_LABEL) == Some(&key) && are_unrelated(replaced, self.authority.roots()) {
            key += RESTORED;
        }
        labels.insert(
            NAMESPACE_LABEL.to_owned(),
            self.storage_namespace.to_owned(),
        );
        labels.insert(KEY_LABEL.to_owned(), key);
    }

    /// Returns whether this installation was the last to write an object.
    pub fn wrote(&self, labels: &ObjectLabels) -> bool {
        labels
            .get(NAMESPACE_LABEL)
            .is_some_and(|writer| writer == self.storage_namespace)
    }

    /// Returns whether a CA service of this installation maintains a ConfigMap.
    pub fn serves(&self, labels: &ObjectLabels) -> bool {
        self.wrote(labels) && labels.contains_key(SERVICE_LABEL)
    }

    /// Returns the namespace owner that a root ConfigMap with these labels and roots indicates.
    pub fn namespace_owner(&self, labels: &ObjectLabels, roots: &RootBundle) -> NamespaceOwner {
        match labels.get(NAMESPACE_LABEL) {
            Some(writer) if !self.wrote(labels) && are_unrelated(roots, self.authority.roots()) => {
                NamespaceOwner::Foreign(writer.clone())
            }
            _ => NamespaceOwner::Open,
        }
    }

    /// Puts the current roots into `field` and labels the Secret.
    pub fn with_roots(&self, mut secret: RawSecret, field: &str) -> RawSecret {
        let replaced = RootBundle::from_pem_lossy(secret.bytes(field));
        self.mark(&mut secret.labels, &replaced);
        secret
            .data
            .insert(field.to_owned(), self.authority.roots().to_pem().into());
        secret
    }

    fn key(&self) -> String {
        self.authority.signer().key_digest()
    }
}

/// Returns the storage namespace of the installation that last wrote an object.
pub fn writer_of(labels: &ObjectLabels) -> Option<&str> {
    labels.get(NAMESPACE_LABEL).map(String::as_str)
}

/// Labels a root ConfigMap as maintained by a CA service. Returns whether the label changed.
pub fn set_service_label(labels: &mut ObjectLabels, yields: bool) -> bool {
    let value = if yields { YIELDS } else { HOLDS };
    labels
        .insert(SERVICE_LABEL.to_owned(), value.to_owned())
        .is_none_or(|before| before != value)
}

pub fn is_yielded(labels: &ObjectLabels) -> bool {
    labels
        .get(SERVICE_LABEL)
        .is_some_and(|value| value == YIELDS)
}

/// Returns whether an object belongs to another mesh: this installation did not write it, and it
/// has none of the `own` roots.
pub fn belongs_to_another_mesh(
    labels: &ObjectLabels,
    roots: &RootBundle,
    storage_namespace: &str,
    own: &RootBundle,
) -> bool {
    labels
        .get(NAMESPACE_LABEL)
        .is_none_or(|writer| writer != storage_namespace)
        && are_unrelated(roots, own)
}

/// Returns whether `roots` is non-empty and shares no key with `own`.
pub fn are_unrelated(roots: &RootBundle, own: &RootBundle) -> bool {
    !roots.is_empty() && !roots.iter().any(|root| own.has_key_of(root))
}

#[cfg(test)]
mod tests;
