//! The end of a certificate whose Secret or namespace was deleted.
//!
//! Deleting a Secret is how an operator withdraws a key, for example after a leak. So the same
//! grace period applies wherever that key is served, and no hold extends it.

use portcullis_base::clock::Timestamp;
use portcullis_base::diagnostics::ObjectRef;
use portcullis_base::names::object::ObjectName;
use portcullis_certs::map::Binding;
use portcullis_store::Changes;

use super::gate::{RenewalGate, is_issued};
use crate::Compiled;
use crate::report::Subject;

impl RenewalGate<'_> {
    /// How many seconds the certificate of a deleted Secret stays in use.
    pub(super) fn grace(&self) -> i64 {
        i64::try_from(self.settings.secret_grace_period.as_secs()).unwrap_or(i64::MAX)
    }

    /// When the certificate of a deleted Secret leaves service. `None` while the Secret exists.
    pub(crate) fn end_of_grace(&self, binding: &Binding) -> Option<Timestamp> {
        let since = binding.missing_since?;

        // A new generation adds the issued certificates after its first compile.
        let secret = binding.certificate.secret.as_ref()?;
        let least = i64::from(is_issued(secret));
        Some(since + self.grace().max(least))
    }

    /// The last second in which `binding` can stay in place of another certificate.
    pub(crate) fn last_second_of(&self, binding: &Binding) -> Timestamp {
        let expiry = binding.certificate.pair.accepted_until;
        self.end_of_grace(binding)
            .map_or(expiry, |end| end.min(expiry))
    }

    /// Starts or continues the grace period of `binding`. Returns `None` after its end.
    pub(super) fn after_deletion(&self, mut binding: Binding) -> Option<Binding> {
        // A start in the future is from a wrong clock, and would keep the key in service until then.
        let since = binding.missing_since.unwrap_or(self.now);
        binding.missing_since = Some(since.min(self.now));

        let is_over = self
            .end_of_grace(&binding)
            .is_some_and(|end| self.now >= end);
        (!is_over).then_some(binding)
    }

    /// Returns `binding`, unless its Secret was deleted and the grace period is over.
    pub(crate) fn unless_withdrawn(&self, binding: Binding) -> Option<Binding> {
        // An issued certificate leaves the store when no host asks for it, which withdraws nothing.
        let secret = binding.certificate.secret.as_ref()?;
        if !is_issued(secret) && self.store.secret(secret).is_none() {
            return self.after_deletion(binding);
        }

        Some(Binding {
            missing_since: None,
            ..binding
        })
    }

    /// Whether the certificate is from a namespace that was deleted and created again. Its key
    /// belongs to the previous owner.
    ///
    /// A replica that lags can see the old objects change into the new ones, without a deletion.
    pub(crate) fn is_of_earlier_namespace(&self, binding: &Binding) -> bool {
        let certificate = &binding.certificate;
        let (Some(name), Some(created)) = (&certificate.secret, certificate.secret_created) else {
            return false;
        };
        if self.creation_of(name) == Some(created) {
            return false;
        }

        let namespace = self.store.namespace(&name.namespace);
        namespace.is_some_and(|namespace| namespace.metadata.created > Some(created))
    }

    pub(crate) fn creation_of(&self, secret: &ObjectName) -> Option<Timestamp> {
        self.store.secret(secret)?.metadata.created
    }
}

/// The places that serve a previous certificate whose Secret or Namespace has changed. No object has to refer to
/// the Secret of a previous certificate, so the store cannot name them.
pub(crate) fn affected_places(changes: &Changes, previous: &Compiled) -> Vec<Subject> {
    if changes.secrets.is_empty() && changes.namespaces.is_empty() {
        return Vec::new();
    }

    let is_affected = |binding: &Binding| {
        binding.certificate.secret.as_ref().is_some_and(|secret| {
            changes.secrets.contains(secret) || changes.namespaces.contains(&secret.namespace)
        })
    };

    let mut affected = Vec::new();
    let map = &previous.snapshot.certificates;
    for host in &previous.certificates.hosts_with_last_good {
        if map.get(host).is_some_and(|all| all.iter().any(is_affected)) {
            affected.push(Subject::Certificates(host.clone()));
        }
    }
    if map.default.iter().any(is_affected) {
        affected.push(Subject::DefaultCertificate);
    }
    for (kind, name) in previous
        .routing
        .gateways
        .parents_with_last_good(is_affected)
    {
        affected.push(Subject::Listeners(ObjectRef::new(*kind, name)));
    }
    affected
}
