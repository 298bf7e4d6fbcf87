//! Ownership of the Secrets and ConfigMaps that the CA writes outside its storage namespace.
//!
//! Installations with different storage namespaces have different Leases, so each has a leader. To keep them from
//! replacing each other's objects without end, every write labels its object. An object without labels is taken over,
//! because Citadel and earlier releases set none.

use std::collections::BTreeMap;

use aws_lc_rs::digest::{SHA256, digest};

use super::authority::Authority;
use super::bundle::RootBundle;
use super::store::{Namespace, RawSecret};

/// The label of a namespace that assigns it to the CA with this storage namespace.
pub const ENVIRONMENT_LABEL: &str = "ca.istio.io/env";
/// The storage namespace of the last writer.
const NAMESPACE_LABEL: &str = "portcullis.dev/ca-namespace";
/// A digest of its signing key. Other roots in an object with the current digest cannot stem from an earlier key.
const KEY_LABEL: &str = "portcullis.dev/ca-key";
/// Follows the digest if the write has replaced such roots. Once, they may be a manual edit.
const RESTORED: &str = "-restored";

type Labels = BTreeMap<String, String>;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OtherWriter {
    #[error(
        "it belongs to the CA with the storage namespace {0}: remove one of the CAs or assign the namespace with \
         the label {ENVIRONMENT_LABEL}; if that CA no longer exists, remove the label {NAMESPACE_LABEL}"
    )]
    Installation(String),
    /// Keeps the labels of this CA, as Citadel and istiod do.
    #[error("another CA keeps replacing it: stop that CA, then remove the label {KEY_LABEL}")]
    Unknown,
}

/// Whether an object that differs from the expected one may be written.
#[derive(Debug, PartialEq, Eq)]
pub enum Ownership {
    Own,
    /// It belongs to the CA to which its namespace is assigned.
    Assigned,
    Contested(OtherWriter),
}

/// This installation.
pub struct Writer<'a> {
    storage_namespace: &'a str,
    authority: &'a Authority,
}

impl<'a> Writer<'a> {
    pub fn new(storage_namespace: &'a str, authority: &'a Authority) -> Self {
        Self { storage_namespace, authority }
    }

    /// `roots` are those in the object.
    pub fn ownership(&self, labels: &Labels, roots: &RootBundle, namespace: Option<&Namespace>) -> Ownership {
        let assigned = namespace.and_then(|it| it.metadata.labels.get(ENVIRONMENT_LABEL)).map(String::as_str);
        match labels.get(NAMESPACE_LABEL).map(String::as_str) {
            Some(writer) if writer == self.storage_namespace => {
                let was_restored = labels.get(KEY_LABEL) == Some(&(self.key() + RESTORED));
                if was_restored && are_unrelated(roots, self.authority.roots()) {
                    Ownership::Contested(OtherWriter::Unknown)
                } else {
                    Ownership::Own
                }
            }
            None => Ownership::Own,
            Some(_) if assigned == Some(self.storage_namespace) => Ownership::Own,
            Some(writer) if assigned == Some(writer) => Ownership::Assigned,
            Some(writer) => Ownership::Contested(OtherWriter::Installation(writer.to_owned())),
        }
    }

    /// Labels an object for a write that replaces the roots `replaced`.
    pub fn mark(&self, labels: &mut Labels, replaced: &RootBundle) {
        let mut key = self.key();
        if labels.get(KEY_LABEL) == Some(&key) && are_unrelated(replaced, self.authority.roots()) {
            key += RESTORED;
        }
        labels.insert(NAMESPACE_LABEL.to_owned(), self.storage_namespace.to_owned());
        labels.insert(KEY_LABEL.to_owned(), key);
    }

    /// `field` is the key of the roots in the Secret.
    pub fn ownership_of_secret(
        &self,
        secret: Option<&RawSecret>,
        field: &str,
        namespace: Option<&Namespace>,
    ) -> Ownership {
        secret.map_or(Ownership::Own, |secret| {
            self.ownership(&secret.labels, &RootBundle::from_pem_lossy(secret.bytes(field)), namespace)
        })
    }

    /// Puts the current roots into `field` and labels the Secret.
    pub fn with_roots(&self, mut secret: RawSecret, field: &str) -> RawSecret {
        let replaced = RootBundle::from_pem_lossy(secret.bytes(field));
        self.mark(&mut secret.labels, &replaced);
        secret.data.insert(field.to_owned(), self.authority.roots().to_pem().into());
        secret
    }

    fn key(&self) -> String {
        let hash = digest(&SHA256, &self.authority.signer().public_key_info);
        let start = hash.as_ref().iter().take(8).fold(0_u64, |number, byte| number << 8 | u64::from(*byte));
        format!("{start:016x}")
    }
}

/// Whether another installation wrote an object, and its workloads trust none of the roots `own`.
pub fn is_of_another_mesh(
    labels: &Labels,
    roots: &RootBundle,
    storage_namespace: &str,
    own: &RootBundle,
) -> bool {
    labels.get(NAMESPACE_LABEL).is_some_and(|writer| writer != storage_namespace) && are_unrelated(roots, own)
}

/// Whether there are `roots`, and none has the key of one in `own`.
fn are_unrelated(roots: &RootBundle, own: &RootBundle) -> bool {
    let shares_key = roots.iter().any(|root| own.iter().any(|it| it.public_key_info == root.public_key_info));
    !roots.is_empty() && !shares_key
}

#[cfg(test)]
mod tests;
