//! Tracks which Secrets the gateway may read with `secret-access: granted`, and therefore why a
//! Secret is missing (`docs/adr/0084-secrets-by-grant.md`).

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use portcullis_base::diagnostics::{Finding, Reason, Repair, SecretGrant};
use portcullis_base::names::kind::Kind;
use portcullis_base::names::object::{is_label, is_subdomain};

use crate::Store;
use crate::objects::ObjectName;

/// The Kubernetes source's knowledge of which Secrets it may access.
#[derive(Clone, Debug, Default)]
pub struct Grants {
    /// The gateway's ServiceAccount, if it is known.
    pub account: Option<ObjectName>,
    /// The Secrets that the gateway's own objects and settings refer to.
    pub referenced: Arc<BTreeSet<ObjectName>>,
    are_required: bool,
    /// Namespaces that grant all their Secrets.
    namespaces: BTreeSet<Arc<str>>,
    /// For Secrets outside those namespaces, whether each is granted by name.
    names: BTreeMap<ObjectName, bool>,
    /// The denied names that may be listed, but not watched.
    without_watch: BTreeSet<ObjectName>,
    /// The Secrets that holds refer to and for which the API server has responded.
    answered_holds: Arc<BTreeSet<ObjectName>>,
}

/// An update of [`Grants`].
#[derive(Clone, Debug)]
pub enum GrantChange {
    /// The source reads only what is granted. This precedes the first compile.
    Required,
    Account(ObjectName),
    Referenced(Arc<BTreeSet<ObjectName>>),
    /// Whether the namespace is known to grant all its Secrets.
    Namespace(Arc<str>, bool),
    /// Whether the Secret is granted. `None` if the source no longer requests it by name.
    Name(ObjectName, Option<bool>),
    /// The Secret that was just reported as denied lacks only the `watch` verb.
    WithoutWatch(ObjectName),
    /// The Secrets that holds refer to and that the source has sent, unless they are denied or do
    /// not exist.
    AnsweredHolds(Arc<BTreeSet<ObjectName>>),
}

impl Grants {
    /// Returns the referenced Secrets to which the API server denies access, sorted.
    pub fn missing(&self) -> impl Iterator<Item = &ObjectName> {
        let referenced = self.referenced.iter();
        referenced.filter(|name| self.is_granted(name) == Some(false))
    }

    /// Returns `None` until the API server has responded.
    fn is_granted(&self, name: &ObjectName) -> Option<bool> {
        if !self.are_required || self.namespaces.contains(&name.namespace) {
            return Some(true);
        }
        self.names.get(name).copied()
    }

    /// Applies a change to the RBAC grants for Secrets, and returns the Secrets whose
    /// [`MissingSecretReason`] may have changed.
    fn apply(&mut self, change: GrantChange) -> Vec<ObjectName> {
        match change {
            // This precedes the first compile, so no Secret has a reason yet.
            GrantChange::Required => {
                self.are_required = true;
                Vec::new()
            }
            GrantChange::Account(account) => {
                // The suggested fix for a denied Secret names the ServiceAccount.
                self.account = Some(account);
                self.missing().cloned().collect()
            }
            GrantChange::Referenced(names) => {
                let before = std::mem::replace(&mut self.referenced, names);

                // If grants are not required, a missing Secret simply does not exist. Otherwise,
                // only the newly referenced Secrets can have a new reason.
                if !self.are_required {
                    return Vec::new();
                }
                self.referenced.difference(&before).cloned().collect()
            }
            GrantChange::Namespace(namespace, is_granted) => {
                if is_granted {
                    self.namespaces.insert(namespace.clone());
                } else {
                    self.namespaces.remove(&namespace);
                }
                in_namespace(&self.referenced, &namespace)
                    .cloned()
                    .collect()
            }
            // A hold keeps a previous certificate in service. This set only says for which of their
            // Secrets the API server has responded, and is not part of any reason.
            GrantChange::AnsweredHolds(names) => {
                self.answered_holds = names;
                Vec::new()
            }
            GrantChange::WithoutWatch(name) => {
                self.without_watch.insert(name.clone());
                vec![name]
            }
            GrantChange::Name(name, is_granted) => {
                // If only `watch` is missing, a `WithoutWatch` change follows this one.
                self.without_watch.remove(&name);
                match is_granted {
                    Some(is_granted) => self.names.insert(name.clone(), is_granted),
                    None => self.names.remove(&name),
                };
                vec![name]
            }
        }
    }
}

/// The reason why the store lacks a Secret. It is displayed as the words after "Secret NAME".
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MissingSecretReason {
    NotFound(ObjectName),
    NotGranted {
        grant: SecretGrant,
        lacks_only_watch: bool,
    },
    /// The reference is new, for example in an Ingress that the webhook is reviewing.
    NotRead {
        grant: SecretGrant,
    },
}

impl MissingSecretReason {
    /// Returns the error for a reference to the Secret.
    pub fn error(&self, detail: String) -> Finding {
        Finding::error(self.reason(), detail).with_repair(self.repair())
    }

    pub fn repair(&self) -> Repair {
        match self {
            Self::NotFound(secret) => Repair::create(Kind::Secret, secret),
            Self::NotGranted { grant, .. } | Self::NotRead { grant } => {
                Repair::Grant(grant.clone().into())
            }
        }
    }

    pub fn reason(&self) -> Reason {
        match self {
            Self::NotGranted { .. } => Reason::SecretNotGranted,
            Self::NotFound(_) | Self::NotRead { .. } => Reason::SecretNotFound,
        }
    }
}

impl fmt::Display for MissingSecretReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NotFound(_) => "does not exist",
            Self::NotGranted {
                lacks_only_watch: true,
                ..
            } => "is granted to the gateway without the verb watch",
            Self::NotGranted { .. } => "is not granted to the gateway",
            Self::NotRead { .. } => "is not read yet, and may not be granted",
        })
    }
}

/// Returns whether an API server can have an object with this name. References are not always
/// validated.
pub fn is_api_name(name: &ObjectName) -> bool {
    is_label(&name.namespace) && is_subdomain(&name.name)
}

/// Returns the `names` that are in `namespace`.
pub fn in_namespace<'a>(
    names: &'a BTreeSet<ObjectName>,
    namespace: &'a str,
) -> impl Iterator<Item = &'a ObjectName> {
    let from = names.range(ObjectName::new(namespace, "")..);
    from.take_while(move |name| *name.namespace == *namespace)
}

impl Store {
    pub fn grants(&self) -> &Arc<Grants> {
        &self.grants
    }

    pub fn change_grants(&mut self, change: GrantChange) {
        for name in Arc::make_mut(&mut self.grants).apply(change) {
            if self.secret(&name).is_none() {
                self.touch_secret(&name);
            }
        }
    }

    /// Returns whether a hold's Secret may be missing only because the source has not read it yet.
    pub fn awaits_held_secret(&self, name: &ObjectName) -> bool {
        self.secret(name).is_none() && !self.grants.answered_holds.contains(name)
    }

    /// Returns why the Secret `name` is missing. Every diagnostic about a missing Secret uses this.
    pub fn missing_secret_reason(&self, name: &ObjectName) -> MissingSecretReason {
        let is_granted = self.grants.is_granted(name);
        if is_granted == Some(true) || !is_api_name(name) {
            return MissingSecretReason::NotFound(name.clone());
        }

        let grant = SecretGrant {
            secret: name.clone(),
            account: self.grants.account.clone(),
        };
        match is_granted {
            Some(_) => MissingSecretReason::NotGranted {
                grant,
                lacks_only_watch: self.grants.without_watch.contains(name),
            },
            None => MissingSecretReason::NotRead { grant },
        }
    }
}
