//! Decides which replaced key pairs become predecessors, and when they are forgotten.

use std::sync::Arc;

use portcullis_base::names::object::ObjectName;
use portcullis_certs::gate::Flaw;
use portcullis_certs::map::{CertificateBinding, ServedCertificate};
use portcullis_store::Changes;

use super::gate::RenewalGate;
use super::predecessors::{Predecessor, Predecessors};
use super::renewal_warnings::RenewalWarning;

/// How many seconds a replaced key pair is kept.
const DURATION: i64 = 24 * 3600;

impl Predecessors {
    /// Adds the certificates that this compile has replaced, and forgets those that must not return.
    pub(crate) fn update(&mut self, gate: &RenewalGate<'_>, changes: &Changes, new_settings: bool) {
        for replaced in gate.renewed.take().into_values() {
            self.insert(replaced);
        }

        // No index leads from these causes to the Secrets that they affect.
        let is_due = self.next_end.is_some_and(|end| end <= gate.now);
        let has_revocation = changes.staples.iter().any(|it| gate.store.is_revoked(it));
        if is_due || has_revocation || new_settings || changes.all_hosts {
            for secret in self.by_secret.clone().keys() {
                self.prune(gate, secret);
            }
            self.next_end = self.iter().map(Predecessor::end).min();
        } else {
            for secret in &changes.secrets {
                self.prune(gate, secret);
            }
        }
    }

    fn prune(&mut self, gate: &RenewalGate<'_>, secret: &ObjectName) {
        let all = self.of(secret).iter();
        self.set(
            secret,
            all.filter_map(|old| gate.if_it_may_return(old)).collect(),
        );
    }
}

impl RenewalGate<'_> {
    /// Returns the predecessors of the certificate in `secret` that can be served again, oldest
    /// first.
    pub(super) fn predecessors_in(&self, secret: &ObjectName) -> impl Iterator<Item = Predecessor> {
        let all = self
            .previous
            .map_or(&[][..], |it| it.predecessors.of(secret));
        all.iter().filter_map(|old| self.if_it_may_return(old))
    }

    /// Remembers `old` if one of the `served` certificates is its renewal.
    pub(super) fn remember_key(
        &self,
        old: &CertificateBinding,
        served: &[CertificateBinding],
        has_warning: bool,
    ) {
        let ServedCertificate { pair, secret, .. } = &*old.certificate;
        let is_renewal = |new: &CertificateBinding| {
            new.certificate.secret == *secret
                && new.certificate.pair.fingerprint != pair.fingerprint
                && new.hold.is_none()
        };

        if let Some(secret) = secret
            && served.iter().any(is_renewal)
            && self.is_good(old)
            && !self.accepts_current(secret)
        {
            let mut renewed = self.renewed.borrow_mut();
            let key = (secret.clone(), pair.not_before, pair.fingerprint);
            let known = renewed.entry(key).or_insert_with(|| Predecessor {
                certificate: old.certificate.clone(),
                until: self.now + DURATION,
                has_warning: false,
                grace_end: None,
            });
            known.has_warning |= has_warning;
        }
    }

    /// Returns the warning for a certificate whose Secret had a renewal with a warning. It is needed
    /// after a second renewal, and by a new replica, which has seen neither.
    pub(crate) fn warning_from_predecessor(
        &self,
        current: &ServedCertificate,
    ) -> Option<RenewalWarning> {
        let old = self
            .predecessors_in(current.secret.as_ref()?)
            .find(|old| old.has_warning)?;
        let before = &old.certificate.pair;
        let flaw = Flaw::between(&before.lineage, &current.pair.lineage)
            .filter(|_| !self.is_for_cdn(&current.pair))?;
        Some(RenewalWarning {
            until: old.until,
            ..RenewalWarning::new(flaw, before, &current.pair, self.now)
        })
    }

    /// Returns `old` with the current state of its Secret, or `None` if it must be forgotten.
    /// Accepting the successor gives up the way back.
    fn if_it_may_return(&self, old: &Predecessor) -> Option<Predecessor> {
        let ServedCertificate {
            pair,
            secret,
            secret_created,
            ..
        } = &*old.certificate;
        let name = secret.as_ref()?;
        let binding = CertificateBinding::new(old.certificate.clone(), None);
        if old.end() <= self.now
            || !pair.is_accepted_at(self.now)
            || self.store.is_revoked(&pair.fingerprint)
            || self.is_of_earlier_namespace(&binding)
            || self.accepts_current(name)
        {
            return None;
        }

        let mut kept = old.clone();
        match self.store.secret(name) {
            // A new process adds the issued certificates only after its first compile.
            None if name.is_issued() => {}
            None => kept.grace_end = Some(old.grace_end.unwrap_or(self.now + self.grace())),
            Some(secret) => {
                kept.grace_end = None;
                // A hold is stored with the creation time of the Secret, which has been re-created.
                if secret.metadata.created != *secret_created {
                    kept.certificate = Arc::new(ServedCertificate {
                        secret_created: secret.metadata.created,
                        ..ServedCertificate::new(pair.clone(), Some(name.clone()))
                    });
                }
            }
        }
        (self.now < kept.end()).then_some(kept)
    }
}
