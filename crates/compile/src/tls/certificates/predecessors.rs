//! Keeps replaced key pairs for a day, so that the operator can undo a renewal (ADR 119).
//!
//! A renewal overwrites the key in its Secret, so the gateway may have the only copy.

use std::sync::Arc;

use imbl::OrdMap;
use portcullis_base::clock::Timestamp;
use portcullis_base::names::object::ObjectName;
use portcullis_certs::map::ServedCertificate;

use crate::rechecks::earliest;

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

    pub(super) fn end(&self) -> Timestamp {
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
    pub(super) by_secret: OrdMap<ObjectName, Vec<Predecessor>>,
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

    pub(super) fn insert(&mut self, new: Predecessor) {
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

    pub(super) fn set(&mut self, secret: &ObjectName, all: Vec<Predecessor>) {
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
}
