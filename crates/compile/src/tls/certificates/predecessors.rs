//! Keeps replaced key pairs for a day, so that the operator can undo a renewal (ADR 119).
//!
//! A renewal overwrites the key in its Secret, so the gateway may have the only copy.

use std::sync::Arc;

use imbl::OrdMap;
use portcullis_base::clock::Timestamp;
use portcullis_base::names::object::ObjectName;
use portcullis_certs::gate::Flaw;
use portcullis_certs::map::{CertificateBinding, ServedCertificate};
use portcullis_store::Changes;

use super::gate::RenewalGate;
use super::renewal_warnings::RenewalWarning;
use crate::rechecks::earliest;

/// How many seconds a replaced key pair is kept.
const DURATION: i64 = 24 * 3600;
/// How many are kept for one Secret. One is not enough, because the first reaction to a bad renewal
/// is often to renew again.
const MAX_PER_SECRET: usize = 4;

/// A certificate that was served until its Secret got another one.
#[derive(Clone)]
pub struct Predecessor {
    pub certificate: Arc<ServedCertificate>,
    /// When the key is forgotten.
    pub until: Timestamp,
    /// Its successor came with a warning, so an undo is likely.
    pub has_warning: bool,
    /// The end of the grace period, while its Secret is deleted.
    pub grace_end: Option<Timestamp>,
}

impl Predecessor {
    /// Whether it must survive a stop and a rollout. The key of a mounted file is never copied.
    pub fn is_stored(&self) -> bool {
        self.has_warning && !self.certificate.secret.iter().any(ObjectName::is_path)
    }

    fn end(&self) -> Timestamp {
        self.grace_end.map_or(self.until, |end| end.min(self.until))
    }

    fn has_same_leaf(&self, other: &Self) -> bool {
        self.certificate.pair.fingerprint == other.certificate.pair.fingerprint
    }

    fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.certificate, &other.certificate)
            && (self.until, self.has_warning, self.grace_end)
                == (other.until, other.has_warning, other.grace_end)
    }
}

/// The predecessors of each Secret's certificate, oldest first. Clones share structure.
#[derive(Clone, Default)]
pub struct Predecessors {
    by_secret: OrdMap<ObjectName, Vec<Predecessor>>,
    /// When the next key is forgotten.
    pub(crate) next_end: Option<Timestamp>,
    /// Counts the changes to the stored ones, so that an ordinary renewal writes no state.
    pub stored_revision: u64,
}

impl Predecessors {
    pub fn of(&self, secret: &ObjectName) -> &[Predecessor] {
        self.by_secret.get(secret).map_or(&[], Vec::as_slice)
    }

    pub fn iter(&self) -> impl Iterator<Item = &Predecessor> {
        self.by_secret.values().flatten()
    }

    /// Adds a predecessor that another process has kept. Replicas see a renewal at different times,
    /// and agree on the earliest.
    pub fn restore(&mut self, mut other: Predecessor) {
        let mut known = other.certificate.secret.iter().flat_map(|it| self.of(it));
        if let Some(known) = known.find(|it| it.has_same_leaf(&other)) {
            if known.until <= other.until && (known.has_warning || !other.has_warning) {
                return;
            }
            other.until = other.until.min(known.until);
            other.has_warning |= known.has_warning;
        }
        self.insert(other);
    }

    fn insert(&mut self, new: Predecessor) {
        let Some(secret) = new.certificate.secret.clone() else {
            return;
        };

        let mut all = self.of(&secret).to_vec();
        all.retain(|old| !old.has_same_leaf(&new));
        all.insert(all.partition_point(|old| old.until <= new.until), new);

        // However often the operator renews again, the last certificate before the trouble stays.
        if all.len() > MAX_PER_SECRET {
            all.remove(usize::from(all[0].has_warning));
        }
        self.set(&secret, all);
    }

    fn set(&mut self, secret: &ObjectName, all: Vec<Predecessor>) {
        let before = self.of(secret);
        if before.len() == all.len() && before.iter().zip(&all).all(|(a, b)| a.is_same(b)) {
            return;
        }

        let affects_stored = before.iter().chain(&all).any(Predecessor::is_stored);
        self.stored_revision += u64::from(affects_stored);
        self.next_end = earliest(self.next_end, all.iter().map(Predecessor::end).min());
        if all.is_empty() {
            self.by_secret.remove(secret);
        } else {
            self.by_secret.insert(secret.clone(), all);
        }
    }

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
