//! Keeps replaced key pairs in memory for a day, so that the operator can undo a renewal (ADR 119).
//!
//! A renewal overwrites the key in its Secret, so the gateway may have the only copy.

use std::sync::Arc;

use imbl::OrdMap;
use portcullis_base::clock::Timestamp;
use portcullis_base::names::object::ObjectName;
use portcullis_certs::map::{CertificateBinding, ServedCertificate};
use portcullis_store::Changes;

use super::gate::RenewalGate;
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
    /// When the key is erased.
    pub until: Timestamp,
}

/// The predecessors of each Secret's certificate, oldest first. Clones share structure.
#[derive(Clone, Default)]
pub struct Predecessors {
    by_secret: OrdMap<ObjectName, Vec<Predecessor>>,
    /// When the next key is erased.
    pub(crate) next_end: Option<Timestamp>,
}

impl Predecessors {
    pub fn of(&self, secret: &ObjectName) -> &[Predecessor] {
        self.by_secret.get(secret).map_or(&[], Vec::as_slice)
    }

    pub fn iter(&self) -> impl Iterator<Item = &Predecessor> {
        self.by_secret.values().flatten()
    }

    /// Adds `new` as the latest predecessor in its Secret.
    pub fn push(&mut self, new: Predecessor) {
        let Some(secret) = new.certificate.secret.clone() else {
            return;
        };
        self.next_end = earliest(self.next_end, Some(new.until));

        let all = self.by_secret.entry(secret).or_default();
        all.retain(|old| old.certificate.pair.fingerprint != new.certificate.pair.fingerprint);
        all.push(new);
        if all.len() > MAX_PER_SECRET {
            all.remove(0);
        }
    }

    /// Adds the certificates that this compile has replaced, and erases those that must not return.
    pub(crate) fn update(&mut self, gate: &RenewalGate<'_>, changes: &Changes, new_settings: bool) {
        for certificate in gate.renewed.take().into_values() {
            let until = gate.now + DURATION;
            self.push(Predecessor { certificate, until });
        }

        // No index leads from these causes to the Secrets that they affect.
        let is_due = self.next_end.is_some_and(|end| end <= gate.now);
        let has_revocation = changes.staples.iter().any(|it| gate.store.is_revoked(it));
        if is_due || has_revocation || new_settings {
            for secret in self.by_secret.clone().keys() {
                self.prune(gate, secret);
            }
            self.next_end = self.iter().map(|old| old.until).min();
        } else {
            for secret in &changes.secrets {
                self.prune(gate, secret);
            }
        }
    }

    fn prune(&mut self, gate: &RenewalGate<'_>, secret: &ObjectName) {
        let all = self.of(secret);
        if all.iter().all(|old| gate.may_return(old)) {
            return;
        }

        let kept: Vec<_> = all
            .iter()
            .filter(|old| gate.may_return(old))
            .cloned()
            .collect();
        if kept.is_empty() {
            self.by_secret.remove(secret);
        } else {
            self.by_secret.insert(secret.clone(), kept);
        }
    }
}

impl RenewalGate<'_> {
    /// Returns the predecessors of the certificate in `secret` that can be served again, oldest
    /// first.
    pub(super) fn predecessors_in(
        &self,
        secret: &ObjectName,
    ) -> impl Iterator<Item = &Predecessor> {
        let all = self
            .previous
            .map_or(&[][..], |it| it.predecessors.of(secret));
        all.iter().filter(|old| self.may_return(old))
    }

    /// Remembers `old` if one of the `served` certificates is its renewal.
    pub(super) fn remember_key(&self, old: &CertificateBinding, served: &[CertificateBinding]) {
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
            let key = (secret.clone(), pair.not_before, pair.fingerprint);
            self.renewed
                .borrow_mut()
                .insert(key, old.certificate.clone());
        }
    }

    /// Deleting a Secret withdraws its keys, even if the gateway only sees it re-created. Accepting
    /// the successor gives up the way back.
    fn may_return(&self, old: &Predecessor) -> bool {
        let certificate = &old.certificate;
        let Some(secret) = certificate
            .secret
            .as_ref()
            .and_then(|it| self.store.secret(it))
        else {
            return false;
        };

        self.now < old.until
            && certificate.pair.is_accepted_at(self.now)
            && !self.store.is_revoked(&certificate.pair.fingerprint)
            && secret.metadata.created == certificate.secret_created
            && !self.accepts_current(&secret.metadata.name)
    }
}
